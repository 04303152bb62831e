"""Sizes, concurrent calls and backpressure."""

import itertools
import random
import time

import pytest
from probe import Note, ProbeStub
from support import ECHO, GREET, eventually, fails

MIB = 1 << 20


def test_sizes_around_the_largest_frame_of_a_lane(stub):
    for size in range(65_505, 65_540):
        assert len(stub.Unary(Note(data=bytes(size))).data) == size


def test_sizes_around_the_largest_read_and_write(stub) -> None:
    data = random.Random(0).randbytes(MIB)
    notes = [Note(data=data[:size]) for size in range(MIB // 4 - 100, MIB // 4 + 1)]
    assert all(stub.Unary(note) == note for note in notes)
    notes += Note(), Note(data=data), Note(data=b"a")
    assert list(stub.Chat(iter(notes))) == notes


def test_message_limit(connect, ticket, stub):
    assert len(stub.Unary(Note(data=bytes(10 * MIB))).data) == 10 * MIB
    for note in Note(data=bytes(11 * MIB)), Note(padding=11 * MIB):
        with fails("RESOURCE_EXHAUSTED", "max_message_bytes"):
            stub.Unary(note)
        with fails("RESOURCE_EXHAUSTED", "max_message_bytes"):
            list(stub.Chat(iter([note])))
    raised = ProbeStub(connect(ticket, max_message_bytes=11 * MIB))
    assert len(raised.Unary(Note(data=bytes(11 * MIB))).data) == 11 * MIB
    with fails("RESOURCE_EXHAUSTED"):
        ProbeStub(connect(ticket, max_message_bytes=100)).Unary(Note(padding=200))


def test_metadata_stays_within_the_limit_of_the_server(connect, quickstart):
    greet = connect(quickstart, max_metadata_bytes=128 << 10).unary_unary(GREET)
    assert greet(b"", metadata=[("a", "b" * (8192 - 33))])
    assert greet(b"", metadata=[("a", "b")] * 128)
    for metadata in [("a", "b" * (8192 - 32))], [("a", "b")] * 129:
        with fails("RESOURCE_EXHAUSTED", "max_metadata_bytes"):
            greet(b"", metadata=metadata)


def test_raised_metadata_limit(connect, ticket):
    stub = ProbeStub(connect(ticket, max_metadata_bytes=128 << 10))
    echoed = ("x-a", "b" * 30_000)
    _, call = stub.Unary.with_call(Note(), metadata=[echoed, ("c", "d" * 50_000)])
    assert echoed in call.initial_metadata()


@pytest.mark.parametrize("path", ["Greeter/Greet", "/" * 1025], ids=["relative", "long"])
def test_invalid_paths(connect, quickstart, path):
    with pytest.raises(ValueError, match="not a path"):
        connect(quickstart).unary_unary(path)


def test_calls_beyond_max_calls_wait(connect, fake):
    fake.hello = b"\x08\x01\x18\x02"
    method = connect(fake.ticket).unary_unary(GREET)
    calls = [method.future(b"") for _ in range(3)]
    eventually(lambda: len(fake.requests) >= 2)
    with fails("DEADLINE_EXCEEDED"):
        method(b"", timeout=0.2)
    assert sum(it.connection is fake.requests[0].connection for it in fake.requests) == 2
    calls[0].cancel()
    eventually(lambda: len(fake.requests) >= 3)


def test_a_slow_reader_slows_down_only_its_own_writer(connect, quickstart):
    channel, sent = connect(quickstart), []
    line = Note(data=b"a" * 100_000).SerializeToString()
    call = channel.stream_stream(ECHO)(sent.append(n) or line for n in itertools.count())
    assert next(call) == line
    count = 0
    while count < (count := len(sent)):
        assert count < 500
        time.sleep(0.3)
    assert channel.unary_unary(GREET)(b"")
    assert all(next(call) == line for _ in range(count + 10))
