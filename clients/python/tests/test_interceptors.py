"""Interceptors of the asyncio channel. Tests with `library` also run on grpcio."""

import asyncio

import pytest
from grpc import StatusCode, aio
from probe import Note, ProbeStub
from support import PATIENCE, fails
from test_aio import connect, every_shape, responses, start

KINDS = {
    "intercept_unary_unary": aio.UnaryUnaryClientInterceptor,
    "intercept_unary_stream": aio.UnaryStreamClientInterceptor,
    "intercept_stream_unary": aio.StreamUnaryClientInterceptor,
    "intercept_stream_stream": aio.StreamStreamClientInterceptor,
}


def chain(*functions):
    """Returns interceptors that apply the functions to calls of all shapes."""
    return [
        type("Interceptor", (kind,), {method: staticmethod(function)})()
        for function in functions
        for method, kind in KINDS.items()
    ]


def marks(value):
    async def intercept(proceed, details, request):
        assert details.method.startswith(b"/probe.Probe/")
        details.metadata.add("trail-mark", value)
        return await proceed(details, request)

    return intercept


async def doubled(notes):
    async for note in notes:
        yield Note(data=note.data * 2)


@every_shape
async def test_order_statuses_and_callbacks(library, shape):
    async with library.aio(interceptors=chain(marks("1"), marks("2"))) as channel:
        call, done = start(channel, shape, Note(count=1)), asyncio.Queue()
        call.add_done_callback(done.put_nowait)
        assert await responses(call) == [Note()]
        assert (await call.trailing_metadata()).get_all("trail-mark") == ["1", "2"]
        assert await done.get() is call
        assert call.done() and not call.cancel()
        with fails("NOT_FOUND"):
            await responses(start(channel, shape, Note(code=5)))


async def test_both_streams_can_be_replaced(library):
    async def double(proceed, details, requests):
        return doubled(await proceed(details, doubled(requests)))

    async with library.aio(interceptors=chain(double, double)) as channel:
        call = ProbeStub(channel).Chat()
        await call.write(Note(data=b"a"))
        assert (await call.read()).data == b"a" * 16
        await call.done_writing()
        assert await call.read() is aio.EOF
        assert "time" in await call.trailing_metadata()
        with pytest.raises(asyncio.InvalidStateError):
            await call.write(Note())


async def test_retries_and_answers_without_a_call(library):
    async def retry(proceed, details, request):
        assert await (await proceed(details, request)).code() is StatusCode.NOT_FOUND
        return await proceed(details, Note())

    async def cache(proceed, details, request):
        return await proceed(details, request) if request.code else Note(data=b"cached")

    async with library.aio(interceptors=chain(retry, cache)) as channel:
        call = ProbeStub(channel).Unary(Note(code=5))
        assert (await call).data == b"cached"
        assert await call.code() is StatusCode.OK
        assert await call.trailing_metadata() == aio.Metadata()


@every_shape
async def test_exceptions_reach_the_caller(library, shape):
    async def fail(*_):
        raise KeyError

    async with library.aio(interceptors=chain(marks("1"), fail)) as channel:
        with pytest.raises(KeyError):
            await responses(start(channel, shape, Note()))


@every_shape
@pytest.mark.parametrize("way", ["cancel", "close"])
async def test_cancellation_ends_the_interceptor_and_its_call(ticket, hanging, shape, way):
    async def linger(proceed, details, request):
        await proceed(details, request)
        await asyncio.Event().wait()

    async with connect(ticket, interceptors=chain(linger)) as channel:
        call = start(channel, shape, Note(hang=True))
        ended = await asyncio.to_thread(hanging)
        call.cancel() if way == "cancel" else await channel.close()
        assert await call.code() is StatusCode.CANCELLED
        assert await asyncio.to_thread(ended.wait, PATIENCE)


@pytest.mark.parametrize("shape", ["Download", "Chat"])
async def test_dropping_a_stream_cancels_it(ticket, hanging, shape):
    async with connect(ticket, interceptors=chain(marks("1"))) as channel:
        call = start(channel, shape, Note(hang=True))
        ended = await asyncio.to_thread(hanging)
        del call
        assert await asyncio.to_thread(ended.wait, PATIENCE)


async def test_closing_with_grace_waits_for_interceptors(ticket):
    channel = connect(ticket, interceptors=chain(marks("1")))
    call = ProbeStub(channel).Unary(Note())
    await channel.close(PATIENCE)
    assert await call == Note()


async def test_other_objects_are_refused(library):
    with pytest.raises(ValueError, match="nterceptor"):
        library.aio(interceptors=[object()])
