"""Habits, options and credentials of grpcio programs. Tests with `library` also run on grpcio."""

import asyncio
import contextvars
import queue
import threading
import time

import grpc
import pytest
import test_aio
from probe import Note, ProbeStub
from support import PATIENCE, fails
from test_blocking import every_shape, responses, start

variable = contextvars.ContextVar("variable", default="")


def adds(key, value):
    return grpc.metadata_call_credentials(lambda it, answer: answer([(key, value(it))], None))


def test_forwarded_metadata(library):
    metadata = [("user-agent", "a"), ("content-type", "application/grpc"), (b"x-a", b"1")]
    with library.blocking() as channel:
        call = ProbeStub(channel).Download(Note(count=1), metadata=metadata)
        assert call.next() == Note()
        assert ("x-a", "1") in call.initial_metadata()
        assert (list(call), call.debug_error_string()) == ([], "")


def test_iterators_need_only_next_and_see_context_variables(library):
    class Notes:
        def __next__(self):
            next(turns)
            return Note(data=variable.get().encode())

    turns = iter(range(2))
    variable.set("a")
    with library.blocking() as channel:
        assert ProbeStub(channel).Upload(Notes()).data == b"aa"


def test_callbacks_see_context_variables(library):
    seen = queue.Queue()
    variable.set("b")
    with library.blocking() as channel:
        call = ProbeStub(channel).Unary.future(Note())
        call.add_done_callback(lambda _: seen.put(variable.get()))
        assert seen.get(timeout=PATIENCE) == "b"


def test_a_deserializer_may_block(library):
    with library.blocking() as channel:
        method = channel.unary_unary(
            "/probe.Probe/Unary", None, lambda _: ProbeStub(channel).Unary(Note())
        )
        assert method(b"") == Note()


@every_shape
def test_message_limits_are_exact_and_separate(library, shape):
    note = Note(data=bytes(98), count=1)
    for direction, size in ("send", note.ByteSize()), ("receive", 100):
        option = f"grpc.max_{direction}_message_length"
        with library.blocking([(option, size)]) as channel:
            assert responses(start(ProbeStub(channel), shape, note), shape)
        with library.blocking([(option, size - 1)]) as channel, fails("RESOURCE_EXHAUSTED"):
            responses(start(ProbeStub(channel), shape, note), shape)


async def test_raised_limits(library):
    options = [("grpc.max_receive_message_length", -1), ("grpc.max_metadata_size", 1 << 20)]
    async with library.aio(options) as channel:
        call = ProbeStub(channel).Unary(Note(padding=11 << 20), metadata=[("x-a", "a" * 30_000)])
        assert len((await call).data) == 11 << 20


@every_shape
async def test_credentials_add_metadata(library, shape):
    credentials = grpc.composite_call_credentials(
        adds("trail-method", lambda it: it.method_name),
        adds("trail-service", lambda it: it.service_url.split("/", 3)[3]),
    )
    expected = {("trail-method", shape), ("trail-service", "probe.Probe")}
    with library.blocking() as channel:
        call = start(ProbeStub(channel), shape, Note(), credentials=credentials)
        responses(call, shape)
        assert expected <= set(call.trailing_metadata())
    async with library.aio() as channel:
        call = test_aio.start(channel, shape, Note(), credentials=credentials)
        await test_aio.responses(call)
        assert expected <= set(await call.trailing_metadata())


def test_credentials_of_the_channel_and_of_the_call(connect, ticket):
    stub = ProbeStub(connect(ticket, credentials=adds("x-a", lambda _: "1")))
    _, call = stub.Unary.with_call(Note(), credentials=adds("x-b", lambda _: "2"))
    assert {("x-a", "1"), ("x-b", "2")} <= set(call.initial_metadata())


def test_credentials_that_fail_or_hang(library):
    refusing = grpc.metadata_call_credentials(lambda _, answer: answer((), ValueError("expired")))
    released = threading.Event()
    with library.blocking() as channel:
        unary = ProbeStub(channel).Unary
        for credentials in refusing, adds("x-a", lambda _: 1 / 0), adds("X", lambda _: "a"):
            with fails("UNAVAILABLE"):
                unary(Note(), credentials=credentials)
        with fails("DEADLINE_EXCEEDED"):
            unary(Note(), 0.1, credentials=adds("x-a", lambda _: str(released.wait())))
        released.set()


async def test_use_after_the_end(library):
    async with library.aio() as channel:
        stub = ProbeStub(channel)
        cancelled, failed = stub.Chat(), stub.Chat(timeout=0.05)
        cancelled.cancel()
        for call in cancelled, failed:
            assert await call.code() is not grpc.StatusCode.OK
            with pytest.raises(asyncio.InvalidStateError):
                await call.write(Note())
    with pytest.raises(grpc.aio.UsageError):
        await stub.Unary(Note())
    with pytest.raises(grpc.aio.UsageError):
        await channel.channel_ready()


async def test_busy_users_of_a_stream_let_other_tasks_run(library):
    async with library.aio() as channel:
        call = ProbeStub(channel).Chat()
        for step in [lambda: call.write(Note())] * 20 + [call.read] * 20:
            ran = asyncio.Event()
            asyncio.get_running_loop().call_soon(ran.set)
            time.sleep(0.002)
            await step()
            assert ran.is_set()
