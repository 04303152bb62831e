"""Generated stubs on the asyncio channel, against the Rust server."""

import asyncio
import gc
from concurrent.futures import ThreadPoolExecutor

import grpc
import iroh
import pytest
from fake import END, RESPONSE, frame
from probe import Note, ProbeStub
from support import ECHO, GREET, PATIENCE, fails

from blixard_rpc import _background, aio

every_shape = pytest.mark.parametrize("shape", ["Unary", "Download", "Upload", "Chat"])


def connect(ticket, **options):
    return aio.Channel(ticket, connect_timeout=PATIENCE, **options)


def start(channel, shape, note, **options):
    async def notes():
        yield note

    request = notes() if shape in ("Upload", "Chat") else note
    return getattr(ProbeStub(channel), shape)(request, **options)


def in_step_with_iroh(work):
    """Runs a coroutine on the loop of iroh, where it can act between any two turns."""
    return asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, _background.event_loop()))


async def responses(call):
    return [it async for it in call] if hasattr(call, "read") else [await call]


@every_shape
async def test_messages_metadata_and_statuses_arrive(ticket, shape):
    metadata = grpc.aio.Metadata(("x-a-bin", b"\xff"))
    async with connect(ticket) as channel:
        for data in b"", b"abc" * 400_000:
            call = start(channel, shape, Note(data=data, count=1), metadata=metadata)
            assert await responses(call) == [Note(data=data)]
            assert (await call.initial_metadata())["x-a-bin"] == b"\xff"
            assert "peer" in await call.trailing_metadata()
            assert await call.code() is grpc.StatusCode.OK
        with fails("NOT_FOUND", "naïve") as caught:
            await responses(start(channel, shape, Note(code=5)))
        assert caught.type is grpc.aio.AioRpcError
        assert "grpc-status-details-bin" in caught.value.trailing_metadata()


async def test_read_and_write(ticket):
    async with connect(ticket) as channel:
        call, done = ProbeStub(channel).Chat(), asyncio.Queue()
        call.add_done_callback(done.put_nowait)
        await call.wait_for_connection()
        for data in b"a", bytes(300_000):
            await call.write(Note(data=data))
            assert (await call.read()).data == data
        await call.done_writing()
        assert await call.read() is grpc.aio.EOF
        assert await done.get() is call
        with pytest.raises(asyncio.InvalidStateError):
            await call.write(Note())


async def test_plain_iterators(ticket):
    async with connect(ticket) as channel:
        assert (await ProbeStub(channel).Upload([Note(data=b"a")] * 3)).data == b"aaa"
        with fails("UNKNOWN", "ZeroDivisionError"):
            await ProbeStub(channel).Upload(Note(count=1 // n) for n in (1, 0))


@every_shape
async def test_silent_and_malformed_peers(fake, shape):
    async with connect(fake.ticket) as channel:
        with fails("DEADLINE_EXCEEDED"):
            await responses(start(channel, shape, Note(), timeout=0.2))
    fake.answer(lambda _: bytes(24))
    async with connect(fake.ticket) as channel:
        with fails("UNAVAILABLE" if shape == "Unary" else "INTERNAL", "version 0"):
            await responses(start(channel, shape, Note()))


@every_shape
@pytest.mark.parametrize("way", ["call", "task"])
async def test_cancellation_reaches_the_handler(ticket, hanging, shape, way):
    async with connect(ticket) as channel:
        call = start(channel, shape, Note(hang=True))
        task = asyncio.create_task(responses(call))
        await call.wait_for_connection()
        ended = await asyncio.to_thread(hanging)
        (call if way == "call" else task).cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert call.cancelled()
        assert await asyncio.to_thread(ended.wait, PATIENCE)


async def test_closing_with_grace_completes_calls_and_leaves_no_tasks(ticket):
    channel = connect(ticket)
    assert channel.get_state() is grpc.ChannelConnectivity.IDLE
    await channel.channel_ready()
    call = ProbeStub(channel).Unary(Note())
    await channel.close(PATIENCE)
    assert await call == Note()
    assert channel.get_state() is grpc.ChannelConnectivity.SHUTDOWN
    assert asyncio.all_tasks() == {asyncio.current_task()}


def test_event_loops_share_a_channel(ticket):
    async def chat():
        return await responses(start(channel, "Chat", Note()))

    channel = connect(ticket)
    with ThreadPoolExecutor(3) as pool:
        assert list(pool.map(asyncio.run, [chat() for _ in range(9)])) == [[Note()]] * 9
    asyncio.run(channel.close())


async def test_channels_share_an_endpoint(ticket):
    endpoint = await iroh.Endpoint.bind(iroh.EndpointOptions(preset=iroh.preset_minimal()))
    for _ in range(2):
        async with connect(ticket, endpoint=endpoint) as channel:
            trailers = await ProbeStub(channel).Unary(Note()).trailing_metadata()
            assert trailers["peer"] == str(endpoint.id())
    await endpoint.close()


async def test_more_calls_than_the_server_accepts(quickstart):
    async with connect(quickstart) as channel:
        greet = channel.unary_unary(GREET)
        greetings = await asyncio.gather(*(greet(b"\x0a\x04%04d" % n) for n in range(3000)))
        assert all(b"%04d" % n in greeting for n, greeting in enumerate(greetings))


async def test_early_cancellations_do_not_use_up_the_streams(fake):
    fake.answer(frame(RESPONSE), frame(END))
    async with connect(fake.ticket) as channel:
        await channel.channel_ready()
        echo = channel.stream_stream(ECHO)

        async def cancel_early():
            # The server allows 100 streams.
            for steps in [1, 2, 3] * 150:
                call = echo()
                for _ in range(steps):
                    await asyncio.sleep(0)
                call.cancel()

        await in_step_with_iroh(cancel_early())
        assert await responses(echo([], timeout=PATIENCE)) == []


async def test_the_cycle_collector_finds_no_streams_or_connections(quickstart):
    async def use():
        async with connect(quickstart) as channel:
            await channel.channel_ready()
            for steps in range(40):
                calls = [channel.stream_stream(path)([bytes(2)]) for path in (ECHO, "/a/b", ECHO)]
                for _ in range(steps):
                    await asyncio.sleep(0)
                calls[0].cancel()

    gc.collect()
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        await in_step_with_iroh(use())
        gc.collect()
        found = {type(it) for it in gc.garbage}
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
    assert not found & {iroh.Connection, iroh.BiStream, iroh.SendStream, iroh.RecvStream}
