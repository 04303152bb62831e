"""Waiting that works alike for threads and for tasks."""

import asyncio
import contextlib
import threading
import time
from collections import deque
from collections.abc import Callable

from ._background import check, halt_at_exit, is_current, obstacle_to_blocking

_QUEUE_BYTES = 256 << 10
# Empty messages need memory, too.
_OVERHEAD_BYTES = 64


class Monitor:
    """Lets threads and tasks wait for a condition, which any thread may change.

    A waiter registers before it checks the condition for the last time, and `notify` follows each
    change, so no wake-up is lost. The operations of a deque are atomic.
    """

    def __init__(self) -> None:
        self._waiters: deque[asyncio.Future[None] | threading.Lock] = deque()

    def notify(self) -> None:
        for _ in range(len(self._waiters)):
            try:
                waiter = self._waiters.popleft()
            except IndexError:
                return
            if isinstance(waiter, asyncio.Future):
                _wake(waiter)
            else:
                waiter.release()

    async def wait(self, condition: Callable[[], object]) -> None:
        """Suspends the task until the condition holds."""
        while not condition():
            waiter = asyncio.get_running_loop().create_future()
            self._waiters.append(waiter)
            try:
                if not condition():
                    await waiter
            finally:
                self._forget(waiter)
        halt_at_exit()

    def block(self, condition: Callable[[], object], timeout: float | None = None) -> bool:
        """Blocks the thread until the condition holds. Returns `False` after `timeout` seconds."""
        deadline = time.monotonic() + (float("inf") if timeout is None else timeout)
        while not condition():
            if (remaining := deadline - time.monotonic()) <= 0:
                return False
            check(obstacle_to_blocking())
            waiter = threading.Lock()
            waiter.acquire()
            self._waiters.append(waiter)
            try:
                if not condition():
                    # Ctrl-C does not always interrupt the wait for a lock.
                    waiter.acquire(timeout=min(remaining, 0.5))
            finally:
                self._forget(waiter)
        halt_at_exit()
        return True

    def _forget(self, waiter: "asyncio.Future[None] | threading.Lock") -> None:
        if self._waiters:
            with contextlib.suppress(ValueError):
                self._waiters.remove(waiter)


class MessageQueue:
    """Messages from one producer, which waits for an empty queue once `put` reports it full."""

    def __init__(self, monitor: Monitor) -> None:
        self._monitor = monitor
        self._messages: deque[bytes] = deque()
        self._bytes_since_empty = 0

    def __len__(self) -> int:
        return len(self._messages)

    def put(self, message: bytes) -> bool:
        """Appends a message, and returns whether the queue has room for more."""
        self._messages.append(message)
        if len(self._messages) <= 1:
            self._bytes_since_empty = 0
            self._monitor.notify()
        self._bytes_since_empty += len(message) + _OVERHEAD_BYTES
        return self._bytes_since_empty < _QUEUE_BYTES

    def take(self) -> bytes:
        message = self._messages.popleft()
        if not self._messages:
            self._monitor.notify()
        return message


def call_in(
    loop: asyncio.AbstractEventLoop, function: Callable[..., object], *args: object
) -> None:
    """Calls a function in the thread of `loop`: at once if that is the current thread."""
    if asyncio._get_running_loop() is loop:
        function(*args)
    else:
        defer(loop, function, *args)


def defer(loop: asyncio.AbstractEventLoop, function: Callable[..., object], *args: object) -> None:
    """Schedules a function unless `loop` is closed. It takes no lock, so finalizers may call it."""
    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(function, *args)


def _wake(waiter: asyncio.Future[None]) -> None:
    """Wakes a task. iroh's thread does so once per turn, because switching threads is expensive."""
    loop, current = waiter.get_loop(), asyncio._get_running_loop()
    if current and current is not loop and is_current():
        if loop not in _batches:
            _batches[loop] = []
            current.call_soon(lambda: defer(loop, _resolve, *_batches.pop(loop)))
        _batches[loop].append(waiter)
    else:
        call_in(loop, _resolve, waiter)


def _resolve(*waiters: asyncio.Future[None]) -> None:
    for waiter in waiters:
        if not waiter.done():
            waiter.set_result(None)


_batches: dict[asyncio.AbstractEventLoop, list[asyncio.Future[None]]] = {}
