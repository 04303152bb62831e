"""Closed, silent and malformed peers. No call has a deadline, so that none hides a hang."""

import asyncio
import itertools

import pytest
from fake import DATA, END, ERROR, HELLO_ID, PING, PONG, RESPONSE, frame, keep
from support import GREET, eventually, fails

HEAD, MESSAGE, OK = frame(RESPONSE), frame(DATA, b"\x02ok"), frame(RESPONSE, b"\0ok")
NOT_ACCEPTED = frame(ERROR, b"\x08\x0e\x28\x01")

ON_A_STREAM = {
    "version": ("INTERNAL", frame(RESPONSE, version=2)),
    "type": ("INTERNAL", frame(9)),
    "codec": ("INTERNAL", frame(RESPONSE, codec=1)),
    "flag": ("INTERNAL", frame(RESPONSE, flags=1)),
    "no head": ("INTERNAL", MESSAGE),
    "two heads": ("INTERNAL", HEAD, HEAD),
    "bad head": ("INTERNAL", frame(RESPONSE, b"\xff")),
    "bad key": ("INTERNAL", frame(RESPONSE, b"\x0a\x03\x0a\x01\xff")),
    "code 0": ("INTERNAL", frame(ERROR)),
    "length": ("INTERNAL", HEAD, frame(DATA, b"\x05a")),
    "empty data": ("INTERNAL", HEAD, frame(DATA)),
    "huge head": ("RESOURCE_EXHAUSTED", frame(RESPONSE, size=65_537)),
    "huge data": ("RESOURCE_EXHAUSTED", HEAD, frame(DATA, size=2**32 - 1)),
    "huge batch": ("RESOURCE_EXHAUSTED", HEAD, frame(DATA, bytes(65_537))),
    "metadata": ("RESOURCE_EXHAUSTED", frame(RESPONSE, b"\x0a\x03\x0a\x01a" * 129)),
    "nothing": ("UNAVAILABLE",),
    "no end": ("UNAVAILABLE", HEAD, MESSAGE),
    "cut": ("UNAVAILABLE", HEAD, frame(DATA, size=9)),
    "cut large": ("UNAVAILABLE", HEAD, frame(DATA, size=900_000)),
    "no message": ("UNIMPLEMENTED", HEAD, frame(END)),
    "two messages": ("UNIMPLEMENTED", HEAD, MESSAGE, MESSAGE, frame(END)),
}
ON_A_LANE = {
    "version": frame(RESPONSE, version=2),
    "data": MESSAGE,
    "ping": frame(PING),
    "huge": frame(RESPONSE, size=65_537),
    "cut": frame(RESPONSE, size=9),
    "hello": frame(PONG, b"\xff", id=HELLO_ID),
}


@pytest.fixture
def channel(connect, fake):
    return connect(fake.ticket)


@pytest.fixture
def unary(channel):
    return channel.unary_unary(GREET)


@pytest.mark.parametrize("case", ON_A_STREAM)
def test_a_malformed_stream_ends_its_call(fake, channel, case):
    code, *frames = ON_A_STREAM[case]
    fake.answer(*frames, finish=True)
    with fails(code):
        channel.stream_unary(GREET)(iter([]))
    fake.answer(HEAD, MESSAGE, frame(END))
    assert channel.stream_unary(GREET)(iter([])) == b"ok"


@pytest.mark.parametrize("case", ON_A_LANE)
def test_a_malformed_lane_closes_its_connection(fake, unary, case):
    fake.answer(ON_A_LANE[case], finish=True)
    with fails("UNAVAILABLE"):
        unary(b"")
    eventually(fake.requests[0].connection.close_reason)
    assert "(code 1)" in fake.requests[0].connection.close_reason()
    fake.answer(OK)
    assert unary(b"") == b"ok"


def test_a_lane_that_ends(fake, unary):
    fake.answer(finish=True)
    with fails("UNAVAILABLE"):
        unary(b"")


def test_a_stream_that_is_reset(fake, channel):
    fake.handler = lambda request: request.send.reset(2)
    with fails("UNAVAILABLE"):
        next(channel.unary_stream(GREET)(b""))


def test_stray_frames_and_streams_are_ignored(fake, unary):
    async def handler(request):
        await request.reply(frame(PONG), frame(RESPONSE, b"\0no", id=b"x" * 16))
        for frames in [], [MESSAGE], [HEAD, MESSAGE, frame(END)]:
            request.send = keep(await request.connection.open_uni())
            await request.reply(*frames)

    fake.handler = handler
    assert unary(b"") == b"ok"


def test_the_probe_of_a_server_is_ignored(fake, unary):
    fake.answer(frame(PONG, id=b"quiet\0\x80\0\x80" + bytes(7)), OK)
    assert unary(b"") == b"ok"


@pytest.mark.parametrize("hello", [None, b"\xff", b"\x08\x02", b"\x08\x01\x28\x01"])
def test_no_usable_hello(connect, fake, hello):
    fake.hello = hello
    with fails("UNAVAILABLE", "cannot connect"):
        connect(fake.ticket, connect_timeout=0.5).unary_unary(GREET)(b"")


def test_a_response_stream_that_ends_within_its_first_frame(fake, unary):
    async def handler(request):
        request.send = keep(await request.connection.open_uni())
        await request.reply(frame(RESPONSE, size=9))
        await request.send.finish()

    fake.handler = handler
    with fails("UNAVAILABLE"):
        unary(b"")


def test_no_answer_to_pings(connect, fake):
    fake.answers_pings = False
    with fails("UNAVAILABLE", "pings"):
        connect(fake.ticket, ping_timeout=1).unary_unary(GREET)(b"")


def test_an_error_ends_an_upload_that_the_server_does_not_read(fake, channel):
    async def handler(request):
        await asyncio.sleep(0.2)
        await request.reply(frame(ERROR, b"\x08\x07"))
        await request.connection.closed()

    fake.handler = handler
    with fails("PERMISSION_DENIED"):
        channel.stream_unary(GREET)(itertools.repeat(bytes(100_000)))


@pytest.mark.parametrize("reason", [b"", b"a (code 5)"])
@pytest.mark.parametrize("code", range(7))
def test_close_codes_decide_about_retries(fake, unary, code, reason):
    async def handler(request):
        request.connection.close(code, reason)

    fake.handler = handler
    with fails("UNAVAILABLE"):
        unary(b"")
    assert len(fake.requests) == (3 if code in (2, 5, 6) else 1)


@pytest.mark.parametrize(
    ("shape", "frames", "attempts"),
    [
        ("unary_stream", [NOT_ACCEPTED], 3),
        ("unary_stream", [HEAD, NOT_ACCEPTED], 1),
        ("unary_stream", [frame(ERROR, b"\x08\x0e")], 1),
        ("stream_stream", [NOT_ACCEPTED], 1),
    ],
)
def test_only_calls_that_were_not_accepted_are_repeated(fake, channel, shape, frames, attempts):
    fake.answer(*frames)
    with fails("UNAVAILABLE"):
        next(getattr(channel, shape)(GREET)(b""))
    assert len({it.id for it in fake.requests}) == attempts


def test_retries_can_be_turned_off(connect, fake):
    fake.answer(NOT_ACCEPTED)
    with fails("UNAVAILABLE"):
        connect(fake.ticket, options=[("grpc.enable_retries", 0)]).unary_unary(GREET)(b"")
    assert len(fake.requests) == 1


def test_draining_keeps_calls_in_flight_and_moves_waiting_ones(fake, unary, in_background):
    fake.hello = b"\x08\x01\x18\x01"
    first = unary.future(b"")
    eventually(lambda: fake.requests)
    fake.answer(OK)
    waiting = [unary.future(b"") for _ in range(3)]
    in_background(fake.requests[0].reply(frame(PONG, b"\x08\x01\x28\x01", id=HELLO_ID)))
    assert [it.result() for it in waiting] == [b"ok"] * 3
    in_background(fake.requests[0].reply(OK))
    assert first.result() == b"ok"
    eventually(fake.requests[0].connection.close_reason)


def test_a_refused_connection_has_the_code_and_the_reason_of_the_server(fake, unary):
    fake.refusal = (256 + 7, b"stolen")
    with fails("PERMISSION_DENIED", "stolen"):
        unary(b"")
