"""Servers that only a relay reaches, and the tokens of relays."""

import base64
import socket

import iroh
import pytest
from probe import Note, ProbeStub
from support import BLIXARD, PATIENCE, PROGRAMS, eventually, fails, running, serving

from blixard_rpc import aio
from blixard_rpc._link.endpoint import _shared
from blixard_rpc._settings.tokens import Relay, Tokens

TOKEN = "a1" * 32


@pytest.fixture(scope="module")
def relayed(probe, tmp_path_factory, worker_id):
    """Starts a relay that needs a token, and a server without UDP. Yields the key and the URL."""
    folder = tmp_path_factory.mktemp("relay")
    config, token = folder / "relay.toml", folder / "token"
    # The port is below those that the system assigns to other tests.
    port = 13340 + (0 if worker_id == "master" else int(worker_id.removeprefix("gw")))
    config.write_text(
        f'enable_metrics = false\nhttp_bind_addr = "127.0.0.1:{port}"\n'
        f'access.shared_token = ["{TOKEN}"]'
    )
    token.touch(0o600)
    token.write_text(TOKEN)

    def listens():
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", port)) == 0

    with running(PROGRAMS / "iroh-relay", "--config-path", config):
        eventually(listens)
        url = f"http://127.0.0.1:{port}/"
        flags = "--relay", url, "--relay-only", "--relay-token-file", token, "--allow-everyone"
        with serving(BLIXARD, "expose", probe.url, *flags) as server:
            yield iroh.EndpointTicket.from_string(server.ticket).endpoint_addr().id(), url


def ticket_of(key, *urls):
    paths = b"".join(bytes([0, len(url)]) + url.encode() for url in urls)
    data = b"\0" + key.to_bytes() + bytes([len(urls)]) + paths
    return "endpoint" + base64.b32encode(data).decode().rstrip("=")


def call(channel):
    return ProbeStub(channel).Unary(Note(), timeout=PATIENCE)


def test_each_way_to_pass_a_token(connect, relayed):
    key, url = relayed
    for token in TOKEN, f"\ufeff{TOKEN}\r\n":
        assert call(connect(ticket_of(key, url), relay_token_for={url: token})) == Note()
    assert call(connect(ticket_of(key, f"{url}?token={TOKEN}"))) == Note()


def test_one_relay_of_the_ticket_suffices(connect, relayed):
    key, url = relayed
    ticket = ticket_of(key, "http://127.0.0.1:13339/", url, "http://127.0.0.1:14000/")
    assert call(connect(ticket, relay_token_for={url: TOKEN})) == Note()


async def test_channels_share_a_key(connect, relayed, ticket, tmp_path):
    options = {"key_file": tmp_path / "key", "connect_timeout": PATIENCE}
    options["relay_token_for"] = {relayed[1]: TOKEN}
    direct, first = connect(ticket, **options), connect(ticket_of(*relayed), **options)
    async with aio.Channel(ticket_of(*relayed), **options) as second:
        for _ in range(2):
            assert call(direct) == call(first) == await call(second)
    direct.close()
    assert call(first) == Note()
    first.close()
    assert call(connect(ticket_of(*relayed), **options)) == Note()


@pytest.mark.parametrize(
    ("query", "options", "text"),
    [
        ("", {}, "need a token in relay_token_for"),
        ("?token=secret", {}, "refuse the token"),
        ("", {"relay_token_for": {"https://other.example": TOKEN}}, "relay_token_for"),
    ],
)
def test_errors_name_the_relay_and_hide_the_token(connect, relayed, query, options, text):
    key, url = relayed
    with fails("UNAVAILABLE", text) as caught:
        call(connect(ticket_of(key, url + query), connect_timeout=1, **options))
    assert all(it in caught.value.details() for it in (url, "certificate", "blixard proxy"))
    assert "secret" not in caught.value.details()


@pytest.mark.parametrize(
    ("url", "token"),
    [
        ("https://a.example/", None),
        ("http://localhost.:1/", None),
        ("http://[::1]/", None),
        ("http://a.example/", None),
        ("http://127.0.0.1.example/", None),
        ("http://own.example./path", "bound"),
        ("http://own.example:81/", None),
    ],
)
def test_only_named_relays_get_a_token(url, token):
    assert Tokens({"http://OWN.example:80": "bound"}).assign(url) == Relay(url, token)


def test_iroh_learns_no_name_that_the_system_does_not_find(connect, relayed, monkeypatch):
    key, url = relayed
    unknown, look_up = "http://relay.invalid/", socket.getaddrinfo

    def find(host, port):
        if host == "relay.invalid":
            raise socket.gaierror
        return look_up(host, port)

    monkeypatch.setattr(socket, "getaddrinfo", find)
    with fails("UNAVAILABLE", f"{unknown} has no address"):
        call(connect(ticket_of(key, unknown)))
    channel = connect(ticket_of(key, unknown, url), relay_token_for={url: TOKEN})
    assert call(channel) == Note()
    assert list(_shared[channel._client.dialer.endpoint._identity]._tokens) == [url]
