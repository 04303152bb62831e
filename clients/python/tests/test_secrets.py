"""Tickets with a secret, and values that no text shows."""

import base64

import iroh
import pytest
from probe import Note, ProbeStub
from support import GREET, PATIENCE, fails

from blixard_rpc import Channel, aio
from blixard_rpc._settings.target import parse_target


def test_only_the_whole_ticket_is_a_permission(connect, quickstart):
    assert connect(quickstart).unary_unary(GREET)(b"", timeout=PATIENCE)
    text = quickstart.removeprefix("endpoint")
    data = base64.b32decode(text + "=" * (-len(text) % 8), casefold=True)
    guessed = "endpoint" + base64.b32encode(data[:-16] + bytes(16)).decode().rstrip("=")
    for ticket in guessed, str(iroh.EndpointTicket.from_string(quickstart)):
        with fails("PERMISSION_DENIED", "ticket"):
            connect(ticket).unary_unary(GREET)(b"", timeout=PATIENCE, wait_for_ready=True)


def test_no_text_shows_a_ticket(quickstart):
    target = parse_target(quickstart)
    assert repr(target.secret) not in repr(target)
    cut = [quickstart[:-length] for length in range(1, 30)]
    for damaged in *cut, quickstart[1:], f"'{quickstart}'", quickstart[-30:], f"a:{quickstart}":
        with pytest.raises(ValueError, match="ticket") as caught:
            Channel(damaged)
        assert damaged[-20:] not in str(caught.value)


async def test_no_text_shows_a_value_of_metadata(stub, ticket):
    _, call = stub.Unary.with_call(Note())
    key = dict(call.trailing_metadata())["peer"]
    assert key not in f"{call!r} {call.trailing_metadata()}"
    async with aio.Channel(ticket, connect_timeout=PATIENCE) as channel:
        trailers = await ProbeStub(channel).Unary(Note()).trailing_metadata()
        assert "peer" in str(trailers)
        assert trailers["peer"] not in f"{trailers} {trailers!r}"
