"""Values of the caller that must not reach a server or an error message."""

import pytest

from blixard_rpc._settings.target import parse_target
from blixard_rpc._settings.tokens import Tokens
from blixard_rpc._wire import metadata


def test_copied_headers_negotiate_no_compression() -> None:
    copied = [("grpc-accept-encoding", "gzip"), ("grpc-encoding", "gzip"), ("a", "b")]
    assert metadata.validate(copied) == [(b"a", b"b")]


def test_a_new_token_replaces_that_of_an_old_ticket() -> None:
    tokens = Tokens("new", {})
    assert tokens.assign("https://relay.example/?token=old").token == "new"
    assert tokens.assign("http://relay.example/?token=old").token == "old"


@pytest.mark.parametrize("url", ["https://u:secret/a@host", "host?token=secret", "endpointsecret"])
def test_errors_repeat_no_secret(url: str) -> None:
    with pytest.raises(ValueError, match="ticket") as target:
        parse_target(url)
    with pytest.raises(ValueError, match="URL") as relay:
        Tokens(None, {url: "token"})
    assert "secret" not in f"{target.value} {relay.value}"
