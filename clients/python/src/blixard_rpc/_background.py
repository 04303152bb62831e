"""The thread that runs iroh for all channels, from the first channel to the exit of the process.

iroh aborts the process if it calls into an interpreter that is being finalized. No operation of
iroh may be pending by then, so none runs on an event loop that the program could abandon.
"""

import asyncio
import atexit
import contextlib
import os
import sys
import threading
import time
from collections.abc import Awaitable, Callable

from iroh import iroh_ffi

from ._loop import EventLoop

# Limit for the wait until channels are closed. A finalizer can hold up the thread for any time.
CLOSE_SECONDS = 10.0

# A function for each open channel, which closes the channel at the exit.
closers: set[Callable[[], Awaitable[None]]] = set()

_lock = threading.RLock()
_loop: asyncio.AbstractEventLoop | None = None
_process: int | None = None
_exiting_thread: int | None = None


def event_loop() -> asyncio.AbstractEventLoop:
    """Returns the event loop of the thread, which the first call starts."""
    global _loop, _process
    check(obstacle())
    with _lock:
        if _loop is None:
            loop = EventLoop()  # type: ignore[abstract]
            threading.Thread(target=loop.run_forever, name="blixard-rpc", daemon=True).start()
            _loop, _process = loop, os.getpid()
            _exempt_from_global_loop(_loop)
            atexit.register(id, _Exit())
        return _loop


def is_current() -> bool:
    return _loop is not None and asyncio._get_running_loop() is _loop


def obstacle() -> str | None:
    """Returns the reason why this process cannot make calls."""
    if _process not in (None, os.getpid()):
        return (
            "iroh does not survive a fork: create the first channel after the fork, "
            "or use the start method 'spawn'"
        )
    if _exiting_thread or sys.is_finalizing():
        halt_at_exit()
        return "iroh cannot run while the interpreter is finalized: make last calls with `atexit`"
    if (library := threading.get_ident.__module__.partition(".")[0]) in ("gevent", "eventlet"):
        return (
            f"the `iroh` package needs native threads, which {library} has replaced: "
            "use a channel of grpcio with `blixard proxy`"
        )
    return None


def obstacle_to_blocking() -> str | None:
    """Returns the reason why the current thread would wait for a call forever."""
    frame = sys._getframe()
    while frame.f_back:
        frame = frame.f_back
    # The cycle collector runs finalizers in any thread. iroh's threads enter through its bindings.
    if is_current() or frame.f_globals is vars(iroh_ffi):
        return "a finalizer cannot wait for a call in a thread of iroh: call from another thread"
    return obstacle()


def check(reason: str | None) -> None:
    if reason:
        raise RuntimeError(reason)


def halt_at_exit() -> None:
    """Stops a daemon thread once the exit closes the channels, as the interpreter soon would.

    Otherwise the thread would report cancelled calls. The interpreter aborts if it stops a thread
    in the middle of such output.
    """
    while _exiting_thread and _exiting_thread != threading.get_native_id() and not is_current():
        time.sleep(CLOSE_SECONDS)


class _Exit:
    """Closes the channels after the last `atexit` function, whenever that was registered.

    CPython releases the arguments of these functions after it has called all of them, and before
    it stops the daemon threads.
    """

    def __del__(self) -> None:
        global _exiting_thread
        if _loop and _process == os.getpid():
            _exiting_thread = threading.get_native_id()
            with contextlib.suppress(TimeoutError):
                asyncio.run_coroutine_threadsafe(_close_all(), _loop).result(CLOSE_SECONDS)


async def _close_all() -> None:
    await asyncio.gather(*(close() for close in closers.copy()))


def _exempt_from_global_loop(loop: asyncio.AbstractEventLoop) -> None:
    """Keeps `uniffi_set_event_loop` from diverting this thread's results (uniffi-rs#2961)."""
    if select := getattr(iroh_ffi, "_uniffi_get_event_loop", None):
        iroh_ffi._uniffi_get_event_loop = lambda: loop if is_current() else select()
