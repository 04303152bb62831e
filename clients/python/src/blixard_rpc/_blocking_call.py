"""The object that a blocking stub returns for a call."""

import contextlib
from collections.abc import Callable
from types import TracebackType
from typing import Any, Self

import grpc

from ._base import BaseChannel
from ._call import CallState
from ._monitor import defer
from ._threads import Callbacks
from ._wire.status import Entry, StatusError


class Call(grpc.RpcError, grpc.Call, grpc.Future):  # type: ignore[type-arg]
    """A call, its future, its stream of responses and its error in one, as in grpcio.

    Dropping the object cancels the call.
    """

    def __init__(self, state: CallState, channel: BaseChannel, callbacks: Callbacks) -> None:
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
        while state.block(state.readable) and (not state.done() or state.has_response()):
            # Another thread may take the message first.
            with contextlib.suppress(StatusError, IndexError):
                return state.decode(state.responses.take())
        raise StopIteration if self.code() is grpc.StatusCode.OK else self

    next = __next__

    def initial_metadata(self) -> tuple[Entry, ...]:
        self._state.block(self._state.has_head)
        return self._state.initial_metadata or ()

    def trailing_metadata(self) -> tuple[Any, ...]:
        self._state.block(self._state.done)
        return self._state.outcome().trailers

    def code(self) -> grpc.StatusCode:
        self._state.block(self._state.done)
        return self._state.outcome().code

    def details(self) -> str:
        self._state.block(self._state.done)
        return self._state.outcome().message

    def debug_error_string(self) -> str:
        self._state.block(self._state.done)
        return self._state.outcome().debug_error_string()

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
        if not self._state.block(self._state.done, timeout):
            raise grpc.FutureTimeoutError
        if self.cancelled():
            raise grpc.FutureCancelledError
        return None if self._state.outcome().code is grpc.StatusCode.OK else self

    def traceback(self, timeout: float | None = None) -> TracebackType | None:
        with contextlib.suppress(Call):
            self.result(timeout)
        return self.__traceback__

    def add_callback(self, callback: Callable[[], None]) -> bool:
        return self._state.on_done(self._callbacks.wrap(callback))

    def add_done_callback(self, fn: Callable[[Self], None]) -> None:
        if not self.add_callback(lambda: fn(self)):
            fn(self)
