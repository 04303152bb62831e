"""The objects that asyncio stubs return for calls."""

import abc
import asyncio
import contextlib
import contextvars
import time
from collections.abc import AsyncIterable, AsyncIterator, Callable, Generator, Iterable
from functools import partial
from typing import Any, Self

from grpc import StatusCode, aio

from ._base import BaseChannel
from ._call import CallState
from ._monitor import call_in, defer
from ._wire.status import StatusError

Requests = Iterable[object] | AsyncIterable[object]

NO_MORE_REQUESTS = "the call takes no more requests"
USES_ITERATOR = "the requests of this call come from an iterator"


class Metadata(aio.Metadata):
    """grpcio's metadata, whose text shows no values, because they can be credentials."""

    def __repr__(self) -> str:
        return f"Metadata({', '.join(f'{key}: ...' for key, _ in self)})"


_TURN_SECONDS = 0.001


class Call(aio.Call):
    """The status and the metadata of a call of any shape."""

    def __init__(self, state: CallState, requests: Requests | None, channel: BaseChannel) -> None:
        self._state = state
        self._pacer = _Pacer(state)
        self._channel = channel
        self._loop = asyncio._get_running_loop()
        self._has_iterator = requests is not None
        if requests is not None and not state.done():
            loop = asyncio.get_event_loop()
            feeder = loop.create_task(_feed(state, requests))
            state.on_done(lambda: call_in(loop, feeder.cancel))

    def cancel(self) -> bool:
        return self._state.cancel()

    def cancelled(self) -> bool:
        return self._state.outcome().code is StatusCode.CANCELLED

    def done(self) -> bool:
        return self._state.done()

    def time_remaining(self) -> float | None:
        return self._state.time_remaining()

    def add_done_callback(self, callback: Callable[[Self], None]) -> None:
        run = contextvars.copy_context().run
        schedule = partial(defer, self._loop or asyncio.get_event_loop(), run, callback, self)
        if not self._state.on_done(schedule):
            callback(self)

    async def initial_metadata(self) -> aio.Metadata:
        await self._state.monitor.wait(self._state.has_head)
        return Metadata(*self._state.initial_metadata or ())

    async def trailing_metadata(self) -> aio.Metadata:
        await self._state.monitor.wait(self.done)
        return Metadata(*self._state.outcome().trailers)

    async def code(self) -> StatusCode:
        await self._state.monitor.wait(self.done)
        return self._state.outcome().code

    async def details(self) -> str:
        await self._state.monitor.wait(self.done)
        return self._state.outcome().message

    async def debug_error_string(self) -> str:
        await self._state.monitor.wait(self.done)
        return self._state.outcome().debug_error_string()

    async def wait_for_connection(self) -> None:
        await self._state.connection_monitor.wait(self._state.has_begun)
        self._raise_if_failed()

    async def _wait(self, condition: Callable[[], bool]) -> None:
        """Waits for a condition. Cancelling the waiting task cancels the call."""
        try:
            await self._pacer.wait(condition)
        except asyncio.CancelledError:
            self.cancel()
            raise

    def _raise_if_failed(self, error: type[aio.AioRpcError] = aio.AioRpcError) -> None:
        state = self._state
        if state.done() and (status := state.outcome()).code is not StatusCode.OK:
            if state.cancelled():
                raise asyncio.CancelledError
            initial = Metadata(*state.initial_metadata or ())
            trailing = Metadata(*status.trailers)
            raise error(status.code, initial, trailing, status.message, status.debug_error_string())


class ResponseIterator(abc.ABC):
    """Iterates over the results of `read`."""

    @abc.abstractmethod
    async def read(self) -> Any:
        """Returns the next response, or `grpc.aio.EOF`."""

    def __aiter__(self) -> AsyncIterator[Any]:
        return self

    async def __anext__(self) -> Any:
        if (response := await self.read()) is aio.EOF:
            raise StopAsyncIteration
        return response


class _LateWriteError(aio.AioRpcError, asyncio.InvalidStateError):
    """A write to a call that has failed: the error that grpcio raises, with the call's status."""


class _SingleResponse(Call):
    def __await__(self) -> Generator[Any, None, Any]:
        yield from self._wait(self._state.done).__await__()
        self._raise_if_failed()
        return self._state.response


class _Reader(ResponseIterator, Call):
    def __del__(self) -> None:
        if not self.done():
            defer(self._channel._client.loop, self._state.cancel)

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
        state = self._state
        if state.done() or state.half_closed:
            if not state.cancelled():
                self._raise_if_failed(_LateWriteError)
            raise asyncio.InvalidStateError(NO_MORE_REQUESTS)
        has_room = state.write(request)
        await self._wait(lambda: (has_room and state.connected) or state.writable())
        self._raise_if_failed(_LateWriteError)

    async def done_writing(self) -> None:
        self._check_no_iterator()
        self._state.half_close()

    def _check_no_iterator(self) -> None:
        if self._has_iterator:
            raise aio.UsageError(USES_ITERATOR)


class UnaryUnaryCall(_SingleResponse, aio.UnaryUnaryCall[Any, Any]):
    """A call with one request and one response."""


class UnaryStreamCall(_Reader, aio.UnaryStreamCall[Any, Any]):
    """A call with a stream of responses. Dropping the object cancels the call."""


class StreamUnaryCall(_Writer, _SingleResponse, aio.StreamUnaryCall[Any, Any]):
    """A call with a stream of requests. Dropping the object before their end cancels the call."""

    def __del__(self) -> None:
        if not (self.done() or self._has_iterator or self._state.half_closed):
            defer(self._channel._client.loop, self._state.cancel)


class StreamStreamCall(_Writer, _Reader, aio.StreamStreamCall[Any, Any]):
    """A call with two streams. Dropping the object cancels the call."""


class _Pacer:
    """Waits for a call. A stream that is always ready still lets other tasks run."""

    def __init__(self, state: CallState) -> None:
        self._monitor = state.monitor
        self._turn_end = 0.0

    async def wait(self, condition: Callable[[], bool]) -> None:
        if condition():
            if time.monotonic() < self._turn_end:
                return
            await asyncio.sleep(0)
        await self._monitor.wait(condition)
        self._turn_end = time.monotonic() + _TURN_SECONDS


async def _feed(state: CallState, requests: Requests) -> None:
    pacer = _Pacer(state)

    async def write(request: object) -> bool:
        has_room = state.write(request)
        await pacer.wait(lambda: has_room or state.writable())
        return not state.done()

    try:
        await state.connection_monitor.wait(state.has_begun)
        if state.done():
            return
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
