"""An event loop for tasks, futures and timers, without sockets.

Each poll of an operation of iroh takes a turn of the loop. A turn of asyncio's own loop polls a
selector, and each wake-up passes through a socket pair. iroh has its own thread for the network, so
this loop only waits for a lock.
"""

import asyncio
import contextlib
import heapq
import itertools
import logging
import threading
import time
from collections import deque
from collections.abc import Callable
from contextvars import Context, copy_context
from typing import Any, TypeVarTuple

Ts = TypeVarTuple("Ts")


class EventLoop(asyncio.AbstractEventLoop):
    """Runs callbacks in the same order as asyncio's loop, until the process ends."""

    def __init__(self) -> None:
        self._ready: deque[_Handle] = deque()
        # A heap. The number keeps the order of timers with the same time.
        self._timers: list[tuple[float, int, _Handle]] = []
        self._numbers = itertools.count()
        self._purge_above = _MIN_TIMERS
        # Other threads release this lock after they have added a callback. The release lasts until
        # the loop takes the lock again, so no wake-up is lost.
        self._asleep = threading.Lock()

    def run_forever(self) -> None:
        asyncio._set_running_loop(self)
        ready, timers = self._ready, self._timers
        while True:
            while timers and (timers[0][2].cancelled() or timers[0][0] <= time.monotonic()):
                ready.append(heapq.heappop(timers)[2])
            if not ready:
                pause = timers[0][0] - time.monotonic() if timers else _MAX_PAUSE_SECONDS
                self._asleep.acquire(timeout=max(0.0, min(pause, _MAX_PAUSE_SECONDS)))
            for _ in range(len(ready)):
                ready.popleft().run()

    def call_soon(
        self, callback: Callable[[*Ts], object], *args: *Ts, context: Context | None = None
    ) -> Any:
        self._ready.append(handle := _Handle(callback, args, context))
        return handle

    def call_soon_threadsafe(
        self, callback: Callable[[*Ts], object], *args: *Ts, context: Context | None = None
    ) -> Any:
        self._ready.append(handle := _Handle(callback, args, context))
        if self._asleep.locked():
            # Another thread may release the lock first.
            with contextlib.suppress(RuntimeError):
                self._asleep.release()
        return handle

    def call_at(
        self,
        when: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> Any:
        timers, handle = self._timers, _Handle(callback, args, context)
        if len(timers) > self._purge_above:
            # Most calls end long before their deadline, and leave a cancelled timer.
            timers[:] = sorted(it for it in timers if not it[2].cancelled())
            self._purge_above = 2 * len(timers) + _MIN_TIMERS
        heapq.heappush(timers, (when, next(self._numbers), handle))
        return handle

    def call_later(
        self,
        delay: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> Any:
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def time(self) -> float:
        return time.monotonic()

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        return asyncio.Task(coro, loop=self, **options)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        _logger.error(context["message"], exc_info=context.get("exception"))

    def get_debug(self) -> bool:
        return False

    def is_running(self) -> bool:
        return True

    def is_closed(self) -> bool:
        return False


class _Handle:
    """A callback that waits for its turn."""

    __slots__ = "_args", "_callback", "_context"

    def __init__(
        self, callback: Callable[..., object], args: tuple[object, ...], context: Context | None
    ) -> None:
        self._callback: Callable[..., object] | None = callback
        self._args = args
        self._context = copy_context() if context is None else context

    def cancel(self) -> None:
        self._callback, self._args = None, ()

    def cancelled(self) -> bool:
        return self._callback is None

    def run(self) -> None:
        if self._callback is not None:
            try:
                self._context.run(self._callback, *self._args)
            except BaseException:
                _logger.exception("a callback of the event loop raised an exception")


_logger = logging.getLogger("asyncio")
# Locks do not accept every timeout.
_MAX_PAUSE_SECONDS = 3600.0
# Number of timers up to which cancelled ones stay in the heap.
_MIN_TIMERS = 100
