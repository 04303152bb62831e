"""Threads for the user's code, which may block and make calls.

They are daemon threads. Those of an executor would delay the exit, and would take no more work
once the main thread has ended.
"""

import contextvars
import queue
import threading
from collections.abc import Callable
from functools import partial

from ._background import halt_at_exit
from ._call import logger

_IDLE_SECONDS = 1.0


class Callbacks:
    """Runs callbacks in order, in a thread that ends when it is idle."""

    def __init__(self) -> None:
        self._queue: queue.SimpleQueue[Callable[[], object]] = queue.SimpleQueue()
        self._running = threading.Lock()

    def wrap(self, callback: Callable[..., object]) -> Callable[..., None]:
        """Returns a function that queues the callback, with the current context variables."""
        return partial(self._submit, contextvars.copy_context().run, callback)

    def _submit(self, callback: Callable[..., object], *args: object) -> None:
        self._queue.put(partial(callback, *args))
        self._start()

    def _start(self) -> None:
        if not self._queue.empty() and self._running.acquire(blocking=False):
            try:
                spawn(self._run)
            except RuntimeError:
                # Python 3.12 starts no threads during the exit.
                self._running.release()

    def _run(self) -> None:
        try:
            while True:
                _invoke(self._queue.get(timeout=_IDLE_SECONDS))
        except queue.Empty:
            pass
        finally:
            self._running.release()
            # A callback that was queued before the release has started no thread.
            self._start()


def spawn(function: Callable[..., object], *args: object) -> None:
    """Runs a function in a new thread, with the current context variables."""
    run = contextvars.copy_context().run
    threading.Thread(None, run, "blixard-rpc-worker", (function, *args), daemon=True).start()


def _invoke(callback: Callable[[], object]) -> None:
    halt_at_exit()
    try:
        callback()
    except Exception:
        logger.exception("a callback raised an exception")
