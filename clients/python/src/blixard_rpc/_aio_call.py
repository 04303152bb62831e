"""The objects that asyncio stubs return for calls."""

import asyncio
import contextlib
from collections.abc import AsyncIterable, AsyncIterator, Callable, Generator, Iterable
from typing import Any, Self

from grpc import StatusCode, aio

from ._base import BaseChannel, defer
from ._call import CallState
from ._monitor import call_in
from ._wire.status import StatusError

Requests = Iterable[object] | AsyncIterable[object]


class Call(aio.Call):
    """The status and the metadata of a call of any shape."""

    def __init__(self, state: CallState, requests: Requests | None, channel: BaseChannel) -> None:
        self._state = state
        self._channel = channel
        self._loop = loop = channel._client.loop
        self._has_iterator = requests is not None
        if requests is not None and not state.done():
            feeder = loop.create_task(_feed(state, requests))
            state.on_done(lambda: call_in(loop, feeder.cancel))

    def cancel(self) -> bool:
        return self._state.cancel()

    def cancelled(self) -> bool:
        return self._state.status.code is StatusCode.CANCELLED

    def done(self) -> bool:
        return self._state.done()

    def time_remaining(self) -> float | None:
        return self._state.time_remaining()

    def add_done_callback(self, callback: Callable[[Self], None]) -> None:
        if not self._state.on_done(lambda: defer(self._loop, lambda: callback(self))):
            callback(self)

    async def initial_metadata(self) -> aio.Metadata:
        await self._state.monitor.wait(self._state.has_head)
        return aio.Metadata(*self._state.initial_metadata or ())

    async def trailing_metadata(self) -> aio.Metadata:
        await self._state.monitor.wait(self.done)
        return aio.Metadata(*self._state.status.trailers)

    async def code(self) -> StatusCode:
        await self._state.monitor.wait(self.done)
        return self._state.status.code

    async def details(self) -> str:
        await self._state.monitor.wait(self.done)
        return self._state.status.message

    async def wait_for_connection(self) -> None:
        await self._state.connection_monitor.wait(lambda: self._state.connected or self.done())
        self._raise_if_failed()

    async def _wait(self, condition: Callable[[], bool]) -> None:
        """Waits for a condition. Cancelling the waiting task cancels the call."""
        try:
            await self._state.monitor.wait(condition)
        except asyncio.CancelledError:
            self.cancel()
            raise

    def _raise_if_failed(self) -> None:
        state, status = self._state, self._state.status
        if state.cancelled():
            raise asyncio.CancelledError
        if state.done() and status.code is not StatusCode.OK:
            initial = aio.Metadata(*state.initial_metadata or ())
            trailing = aio.Metadata(*status.trailers)
            raise aio.AioRpcError(status.code, initial, trailing, status.message)


class _SingleResponse(Call):
    def __await__(self) -> Generator[Any, None, Any]:
        yield from self._wait(self._state.done).__await__()
        self._raise_if_failed()
        return self._state.response


class _Reader(Call):
    def __del__(self) -> None:
        if not self.done():
            defer(self._loop, self._state.cancel)

    def __aiter__(self) -> AsyncIterator[Any]:
        return self

    async def __anext__(self) -> Any:
        if (response := await self.read()) is aio.EOF:
            raise StopAsyncIteration
        return response

    async def read(self) -> Any:
        state = self._state
        await self._wait(state.readable)
        if state.has_response():
            with contextlib.suppress(StatusError):
                return state.decode(state.responses.take())
        self._raise_if_failed()
        return aio.EOF


class _Writer(Call):
    async def write(self, request: object) -> None:
        self._check_no_iterator()
        self._raise_if_failed()
        if self.done() or self._state.half_closed:
            raise asyncio.InvalidStateError("the call takes no more requests")
        if not self._state.write(request):
            await self._wait(self._state.writable)
            self._raise_if_failed()

    async def done_writing(self) -> None:
        self._check_no_iterator()
        self._state.half_close()

    def _check_no_iterator(self) -> None:
        if self._has_iterator:
            raise aio.UsageError("the requests of this call come from an iterator")


class UnaryUnaryCall(_SingleResponse, aio.UnaryUnaryCall[Any, Any]):
    """A call with one request and one response."""


class UnaryStreamCall(_Reader, aio.UnaryStreamCall[Any, Any]):
    """A call with a stream of responses. Dropping the object cancels the call."""


class StreamUnaryCall(_Writer, _SingleResponse, aio.StreamUnaryCall[Any, Any]):
    """A call with a stream of requests. Dropping the object before their end cancels the call."""

    def __del__(self) -> None:
        if not (self.done() or self._has_iterator or self._state.half_closed):
            defer(self._loop, self._state.cancel)


class StreamStreamCall(_Writer, _Reader, aio.StreamStreamCall[Any, Any]):
    """A call with two streams. Dropping the object cancels the call."""


async def _feed(state: CallState, requests: Requests) -> None:
    async def write(request: object) -> bool:
        if not state.write(request):
            await state.monitor.wait(state.writable)
        return not state.done()

    try:
        if isinstance(requests, AsyncIterable):
            async for request in requests:
                if not await write(request):
                    return
        else:
            for request in requests:
                if not await write(request):
                    return
        state.half_close()
    except asyncio.CancelledError:
        state.cancel()
        raise
    except Exception as error:
        state.fail_requests(error)
