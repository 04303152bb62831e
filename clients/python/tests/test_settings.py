"""Defaults, and values of the caller that must not reach a server or an error message."""

import iroh
import pytest
from support import ROOT

from blixard_rpc import Channel
from blixard_rpc._settings.options import Settings
from blixard_rpc._settings.target import parse_target
from blixard_rpc._settings.tokens import Tokens
from blixard_rpc._wire import limits, metadata


def test_the_documents_have_the_defaults() -> None:
    settings = Settings(str(iroh.SecretKey.generate().public()), None, {"internet": True})
    page = (ROOT / "clients/python/README.md").read_text("utf-8")
    for name, value in {
        "connect_timeout": f"{settings.connect_timeout:g}",
        "ping_timeout": f"{settings.ping_timeout:g}",
        "max_message_bytes": f"{limits.MESSAGE_BYTES >> 20} MiB",
        "max_metadata_bytes": f"{settings.grpc.metadata_bytes >> 10} KiB",
    }.items():
        assert f"| `{name}` | {value} |" in page
        assert f"; {value} by default" in Channel.__doc__.split(f"{name}: ")[1].splitlines()[0]


def test_copied_headers_negotiate_no_compression() -> None:
    copied = [("grpc-accept-encoding", "gzip"), ("grpc-encoding", "gzip"), ("a", "b")]
    assert metadata.validate(copied) == [(b"a", b"b")]


def test_a_new_token_replaces_that_of_an_old_ticket() -> None:
    tokens = Tokens({"https://relay.example": "new"})
    assert tokens.assign("https://relay.example/?token=old").token == "new"
    assert tokens.assign("http://relay.example/?token=old").token == "old"


def test_a_key_is_not_looked_up_unasked() -> None:
    with pytest.raises(ValueError, match="internet=True"):
        Channel(str(iroh.SecretKey.generate().public()))


@pytest.mark.parametrize("url", ["https://u:secret/a@host", "host?token=secret", "endpointsecret"])
def test_errors_repeat_no_secret(url: str) -> None:
    with pytest.raises(ValueError, match="ticket") as target:
        parse_target(url)
    with pytest.raises(ValueError, match="URL") as relay:
        Tokens({url: "token"})
    assert "secret" not in f"{target.value} {relay.value}"
