"""grpcio's interceptors for asyncio, and the calls that pass through them."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Iterable, Sequence
from functools import partial
from typing import Any, NamedTuple, Self

from grpc import StatusCode, aio

from ._aio_call import NO_MORE_REQUESTS, USES_ITERATOR, ResponseIterator
from ._call import CANCELLED
from ._monitor import Monitor, call_in, defer

Interceptor = Callable[..., Awaitable[Any]]
Start = Callable[[aio.ClientCallDetails, Any], aio.Call]


class Interceptors:
    """The interceptors of a channel, and the tasks in which they run."""

    def __init__(self, interceptors: Iterable[object]) -> None:
        self.by_shape: dict[type[Call], list[Interceptor]] = {}
        self._tasks: set[asyncio.Task[_Outcome]] = set()
        self._monitor = Monitor()
        for interceptor in interceptors:
            # As in grpcio, an object of several kinds intercepts only the first shape.
            for kind, method, shape in _KINDS:
                if isinstance(interceptor, kind):
                    self.by_shape.setdefault(shape, []).append(getattr(interceptor, method))
                    break
            else:
                raise ValueError(f"{interceptor!r} is not a client interceptor of grpc.aio")

    def call(
        self, shape: "type[Call]", start: Start, details: aio.ClientCallDetails, request: Any
    ) -> "Call":
        pipe = _Pipe() if request is None and issubclass(shape, _Writer) else None
        chain = _Chain(shape, start)
        task = asyncio.ensure_future(chain.run(self.by_shape[shape], details, pipe or request))
        self._tasks.add(task)
        task.add_done_callback(self._forget)
        return shape(task, pipe)

    async def finished(self) -> None:
        await self._monitor.wait(lambda: not self._tasks)

    def cancel(self) -> None:
        for task in self._tasks.copy():
            call_in(task.get_loop(), task.cancel)

    def _forget(self, task: "asyncio.Task[_Outcome]") -> None:
        self._tasks.discard(task)
        self._monitor.notify()


class Call(aio.Call):
    """Waits for the interceptors, and then stands for the call that they have made, if any."""

    def __init__(self, outcome: "asyncio.Future[_Outcome]", pipe: "_Pipe | None" = None) -> None:
        self._outcome = outcome
        self._pipe = pipe
        if pipe:
            _when_done(outcome, pipe.monitor.notify)

    def cancel(self) -> bool:
        return _cancel(self._outcome)

    def cancelled(self) -> bool:
        if call := _call_of(self._outcome):
            return call.cancelled()
        return self.done() and self._own_status().code() is StatusCode.CANCELLED

    def done(self) -> bool:
        return (_call_of(self._outcome) or self._outcome).done()

    def time_remaining(self) -> float | None:
        return call.time_remaining() if (call := _call_of(self._outcome)) else None

    def add_done_callback(self, callback: Callable[[Self], None]) -> None:
        _when_done(self._outcome, partial(callback, self))

    async def initial_metadata(self) -> Any:
        return await self._ask("initial_metadata")

    async def trailing_metadata(self) -> Any:
        return await self._ask("trailing_metadata")

    async def code(self) -> Any:
        return await self._ask("code")

    async def details(self) -> Any:
        return await self._ask("details")

    async def debug_error_string(self) -> Any:
        return await self._ask("debug_error_string")

    async def wait_for_connection(self) -> None:
        if call := (await asyncio.shield(self._outcome)).call:
            await call.wait_for_connection()

    async def _ask(self, accessor: str) -> Any:
        await asyncio.wait([self._outcome])
        if call := _call_of(self._outcome):
            return await getattr(call, accessor)()
        return getattr(self._own_status(), accessor)()

    def _own_status(self) -> aio.AioRpcError:
        """Returns the status after interceptors that have ended without returning a call."""
        empty = aio.Metadata(), aio.Metadata()
        if self._outcome.cancelled():
            return aio.AioRpcError(CANCELLED.code, *empty, CANCELLED.message)
        try:
            self._outcome.result()
        except aio.AioRpcError as error:
            return error
        return aio.AioRpcError(StatusCode.OK, *empty, "")


class _SingleResponse(Call):
    def __await__(self) -> Generator[Any, None, Any]:
        call, value = yield from self._outcome.__await__()
        return (yield from value.__await__()) if call else value


class _Reader(ResponseIterator, Call):
    _responses: AsyncIterator[Any] | None = None

    async def read(self) -> Any:
        try:
            if self._responses is None:
                self._responses = aiter((await self._outcome).value)
            return await anext(self._responses, aio.EOF)
        except asyncio.CancelledError:
            self.cancel()
            raise


class _Writer(Call):
    def __del__(self) -> None:
        if self._pipe and not self._pipe.closed:
            defer(self._outcome.get_loop(), _cancel, self._outcome)

    async def write(self, request: object) -> None:
        pipe = self._own_pipe()
        await pipe.monitor.wait(lambda: not pipe.requests or self.done())
        if self.done() or pipe.closed:
            if self._outcome.done() and not self._outcome.cancelled():
                self._outcome.result()
            raise asyncio.InvalidStateError(NO_MORE_REQUESTS)
        pipe.requests.append(request)
        pipe.monitor.notify()

    async def done_writing(self) -> None:
        pipe = self._own_pipe()
        pipe.closed = True
        pipe.monitor.notify()

    def _own_pipe(self) -> "_Pipe":
        if self._pipe is None:
            raise aio.UsageError(USES_ITERATOR)
        return self._pipe


class UnaryUnaryCall(_SingleResponse, aio.UnaryUnaryCall[Any, Any]):
    """An intercepted call with one request and one response."""


class UnaryStreamCall(_Reader, aio.UnaryStreamCall[Any, Any]):
    """An intercepted call with a stream of responses."""


class StreamUnaryCall(_Writer, _SingleResponse, aio.StreamUnaryCall[Any, Any]):
    """An intercepted call with a stream of requests."""


class StreamStreamCall(_Writer, _Reader, aio.StreamStreamCall[Any, Any]):
    """An intercepted call with two streams."""


class _Outcome(NamedTuple):
    # Source of the status and the metadata.
    call: aio.Call | None
    # The interceptor's result: a call, a response or an iterable of responses.
    value: Any


class _Chain:
    """The way of one call through the interceptors, each of which may continue several times."""

    def __init__(self, shape: type[Call], start: Start) -> None:
        self._shape, self._start = shape, start
        self._calls: list[aio.Call] = []

    async def run(
        self, interceptors: Sequence[Interceptor], details: aio.ClientCallDetails, request: Any
    ) -> _Outcome:
        try:
            value = await interceptors[0](partial(self._next, interceptors[1:]), details, request)
        except BaseException:
            for call in self._calls:
                call.cancel()
            raise
        if isinstance(value, aio.Call):
            return _Outcome(value, value)
        wraps_responses = self._calls and issubclass(self._shape, _Reader)
        return _Outcome(self._calls[-1] if wraps_responses else None, value)

    async def _next(
        self, rest: Sequence[Interceptor], client_call_details: aio.ClientCallDetails, request: Any
    ) -> aio.Call:
        call: aio.Call
        if rest:
            outcome = asyncio.get_running_loop().create_future()
            inner = _Chain(self._shape, self._start)
            outcome.set_result(await inner.run(rest, client_call_details, request))
            call = self._shape(outcome)
        else:
            call = self._start(client_call_details, request)
        self._calls = [*(it for it in self._calls if not it.done()), call]
        return call


class _Pipe:
    """Presents the requests of `write` to the interceptors as an iterator."""

    def __init__(self) -> None:
        self.requests: deque[object] = deque()
        self.closed = False
        self.monitor = Monitor()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> object:
        await self.monitor.wait(lambda: self.requests or self.closed)
        if not self.requests:
            raise StopAsyncIteration
        request = self.requests.popleft()
        self.monitor.notify()
        return request


def _call_of(outcome: asyncio.Future[_Outcome]) -> aio.Call | None:
    has_result = outcome.done() and not outcome.cancelled() and outcome.exception() is None
    return outcome.result().call if has_result else None


def _cancel(outcome: asyncio.Future[_Outcome]) -> bool:
    return (_call_of(outcome) or outcome).cancel()


def _when_done(outcome: asyncio.Future[_Outcome], callback: Callable[[], None]) -> None:
    if not outcome.done():
        outcome.add_done_callback(partial(_when_done, callback=callback))
    elif call := _call_of(outcome):
        call.add_done_callback(lambda _: callback())
    else:
        callback()


_KINDS: list[tuple[type, str, type[Call]]] = [
    (aio.UnaryUnaryClientInterceptor, "intercept_unary_unary", UnaryUnaryCall),
    (aio.UnaryStreamClientInterceptor, "intercept_unary_stream", UnaryStreamCall),
    (aio.StreamUnaryClientInterceptor, "intercept_stream_unary", StreamUnaryCall),
    (aio.StreamStreamClientInterceptor, "intercept_stream_stream", StreamStreamCall),
]
