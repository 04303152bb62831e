"""The state of a call, which the caller shares with the event loop."""

import contextlib
import logging
import threading
import time
from collections.abc import Callable
from typing import Any, NamedTuple

from grpc import StatusCode

from ._claims import Claims
from ._monitor import MessageQueue, Monitor
from ._wire.limits import Limits
from ._wire.metadata import Pairs
from ._wire.status import Entry, Status, StatusError

Serializer = Callable[[Any], bytes] | None
Deserializer = Callable[[bytes], Any] | None

logger = logging.getLogger("blixard_rpc")


class Method(NamedTuple):
    encoded_path: bytes
    serializer: Serializer
    deserializer: Deserializer
    streams_requests: bool
    streams_responses: bool


class CallState:
    """A call of any shape. Any thread may use it, and `monitor` announces its changes."""

    def __init__(
        self,
        method: Method,
        limits: Limits,
        timeout: float | None,
        metadata: Pairs,
        wait_for_ready: bool,
    ) -> None:
        self.method = method
        self.limits = limits
        self.metadata = metadata
        self.wait_for_ready = wait_for_ready
        self.claims: Claims | None = None
        self.monitor = Monitor()
        # A single request stays outside the queue, so that it can be sent again.
        self.request = b""
        self.requests = MessageQueue(self.monitor)
        self.half_closed = False
        self.authorized = True
        self.connected = False
        # Separate, so that the callers who wait for a response are woken only once.
        self.connection_monitor = Monitor()
        self.initial_metadata: tuple[Entry, ...] | None = None
        self.encoded_response: bytes | None = None
        self.response: Any = None
        self.responses = MessageQueue(self.monitor)
        self.status = _PENDING
        self._aborted = False
        self._deadline = None if timeout is None else time.monotonic() + timeout
        self._callbacks: list[Callable[[], object]] = []
        # Reentrant, because a finalizer or a signal handler may cancel the call.
        self._lock = threading.RLock()

    def done(self) -> bool:
        return self.status is not _PENDING

    def cancelled(self) -> bool:
        return self.status is CANCELLED

    def has_head(self) -> bool:
        return self.initial_metadata is not None or self.done()

    def has_response(self) -> bool:
        return bool(self.responses) and not self._aborted

    def readable(self) -> bool:
        return bool(self.responses) or self.done()

    def has_begun(self) -> bool:
        return self.connected or self.done()

    def writable(self) -> bool:
        return not self.requests or self.done()

    def time_remaining(self) -> float | None:
        return None if self._deadline is None else max(0.0, self._deadline - time.monotonic())

    def block(self, condition: Callable[[], bool], timeout: float | None = None) -> bool:
        """Works like `Monitor.block`, for a condition that holds at the end of the call.

        It also enforces the deadline, because a finalizer can hold up the event loop.
        """

        def holds() -> bool:
            if self._deadline is not None and time.monotonic() > self._deadline + _OVERDUE_SECONDS:
                self.finish(EXPIRED)
            return condition()

        return self.monitor.block(holds, timeout)

    def write(self, request: object) -> bool:
        """Adds a request, and returns whether there is room for more. A failure ends the call."""
        try:
            message = self.method.serializer(request) if self.method.serializer else request
            if not isinstance(message, bytes):
                raise TypeError(f"expected bytes, not {type(message).__name__}")
            self.limits.send.check(message)
        except StatusError as error:
            self.finish(error.status)
        except Exception as error:
            self.finish(Status(StatusCode.INTERNAL, f"cannot serialize the request: {error!r}"))
        else:
            if self.method.streams_requests:
                return self.requests.put(message)
            self.request = message
        return False

    def half_close(self) -> None:
        self.half_closed = True
        self.monitor.notify()

    def outcome(self) -> Status:
        """Returns the status, after deserializing a single response in the caller's thread."""
        if self.status.code is StatusCode.OK and (message := self.encoded_response) is not None:
            with contextlib.suppress(StatusError):
                self.response = self.decode(message)
            self.encoded_response = None
        return self.status

    def decode(self, message: bytes) -> Any:
        """Deserializes a response. A failure ends the call, and raises `StatusError`."""
        try:
            return self.method.deserializer(message) if self.method.deserializer else message
        except Exception as cause:
            error = StatusError(StatusCode.INTERNAL, f"cannot deserialize the response: {cause!r}")
            self.finish(error.status)
            # The server's status may have arrived while the message was in the queue.
            self.status, self._aborted = error.status, True
            raise error from cause

    def on_done(self, callback: Callable[[], object]) -> bool:
        """Registers a callback for the end of the call. Returns `False` if the call has ended."""
        with self._lock:
            if not self.done():
                self._callbacks.append(callback)
            return not self.done()

    def cancel(self) -> bool:
        return self.finish(CANCELLED)

    def fail_requests(self, error: BaseException) -> None:
        """Ends the call after an exception in the caller's iterator."""
        if self.finish(Status(StatusCode.UNKNOWN, f"the request iterator raised {error!r}")):
            logger.warning("the request iterator raised an exception", exc_info=error)

    def finish(self, status: Status) -> bool:
        """Ends the call, and returns whether it was still in flight."""
        with self._lock:
            if self.done():
                return False
            self._aborted = status is CANCELLED
            self.status = status
        for callback in self._callbacks:
            callback()
        self._callbacks.clear()
        self.connection_monitor.notify()
        self.monitor.notify()
        return True


# Time in which the event loop can end an expired call with a more helpful message.
_OVERDUE_SECONDS = 0.5
_PENDING = Status(StatusCode.UNKNOWN, "the call is in flight")
# Programs compare the messages of local statuses, so these are the same as in grpcio.
CANCELLED = Status(StatusCode.CANCELLED, "Locally cancelled by application!")
EXPIRED = Status(StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded")
CLOSED = Status(StatusCode.CANCELLED, "Channel closed!")
