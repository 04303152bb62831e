"""The object that a blocking stub returns for a call."""

import contextlib
from collections.abc import Callable
from concurrent.futures import Executor
from types import TracebackType
from typing import Any, Self

import grpc

from ._base import BaseChannel, defer
from ._call import CallState, logger
from ._wire.status import Entry, StatusError


class Call(grpc.RpcError, grpc.Call, grpc.Future):  # type: ignore[type-arg]
    """A call, its future, its stream of responses and its error in one, as in grpcio.

    Dropping the object cancels the call.
    """

    def __init__(self, state: CallState, channel: BaseChannel, callbacks: Executor) -> None:
        super().__init__()
        self._state = state
        self._channel = channel
        self._callbacks = callbacks

    def __del__(self) -> None:
        if not self._state.done():
            defer(self._channel._client.loop, self._state.cancel)

    def __str__(self) -> str:
        return f"{self.code().name}: {self.details()}" if self.done() else "in flight"

    def __repr__(self) -> str:
        return f"<blixard_rpc call, {self}>"

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        state = self._state
        state.monitor.block(state.readable)
        if state.has_response():
            with contextlib.suppress(StatusError):
                return state.decode(state.responses.take())
        raise StopIteration if self.code() is grpc.StatusCode.OK else self

    def initial_metadata(self) -> tuple[Entry, ...]:
        self._state.monitor.block(self._state.has_head)
        return self._state.initial_metadata or ()

    def trailing_metadata(self) -> tuple[Any, ...]:
        self._state.monitor.block(self._state.done)
        return self._state.status.trailers

    def code(self) -> grpc.StatusCode:
        self._state.monitor.block(self._state.done)
        return self._state.status.code

    def details(self) -> str:
        self._state.monitor.block(self._state.done)
        return self._state.status.message

    def debug_error_string(self) -> str:
        return str(self)

    def time_remaining(self) -> float | None:  # type: ignore[override]
        return self._state.time_remaining()

    def cancel(self) -> bool:
        return self._state.cancel()

    def cancelled(self) -> bool:
        return self._state.cancelled()

    def done(self) -> bool:
        return self._state.done()

    def running(self) -> bool:
        return not self.done()

    is_active = running

    def result(self, timeout: float | None = None) -> Any:
        if self.exception(timeout):
            raise self
        return self._state.response

    def exception(self, timeout: float | None = None) -> Self | None:
        if not self._state.monitor.block(self._state.done, timeout):
            raise grpc.FutureTimeoutError
        if self.cancelled():
            raise grpc.FutureCancelledError
        return None if self._state.status.code is grpc.StatusCode.OK else self

    def traceback(self, timeout: float | None = None) -> TracebackType | None:
        with contextlib.suppress(Call):
            self.result(timeout)
        return self.__traceback__

    def add_callback(self, callback: Callable[[], None]) -> bool:
        return self._state.on_done(lambda: submit(self._callbacks, callback))

    def add_done_callback(self, fn: Callable[[Self], None]) -> None:
        if not self.add_callback(lambda: fn(self)):
            fn(self)


def submit(executor: Executor, callback: Callable[..., None], *args: object) -> None:
    """Runs a user's callback outside the event loop, so that it may block and make calls."""

    def run() -> None:
        try:
            callback(*args)
        except Exception:
            logger.exception("a callback raised an exception")

    # Executors refuse work while the interpreter exits.
    with contextlib.suppress(RuntimeError):
        executor.submit(run)
