"""The event loop of the background thread. asyncio's own loop confirms the claims about order."""

import asyncio
import contextvars
import math
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import PATIENCE

from blixard_rpc import _background


def in_our_loop(work: object) -> object:
    return asyncio.run_coroutine_threadsafe(work, _background.event_loop()).result(PATIENCE)


both_loops = pytest.mark.parametrize("run", [asyncio.run, in_our_loop])


@both_loops
def test_callbacks_and_timers_run_in_order_unless_cancelled(run) -> None:
    async def work() -> list[object]:
        loop, seen = asyncio.get_running_loop(), []
        now = loop.time()
        never = loop.call_later(math.inf, seen.append, "never")
        loop.call_at(now + 0.02, seen.append, 4)
        loop.call_at(now + 0.01, seen.append, 3)
        loop.call_at(now, seen.append, "cancelled").cancel()
        loop.call_soon(seen.append, 1)
        loop.call_soon(seen.append, "cancelled").cancel()
        loop.call_soon_threadsafe(seen.append, 2)
        await asyncio.sleep(0.03)
        never.cancel()
        return seen

    assert run(work()) == [1, 2, 3, 4]


@both_loops
def test_a_busy_task_does_not_hold_up_timers(run) -> None:
    async def work() -> None:
        async with asyncio.timeout(0.01):
            while True:
                await asyncio.sleep(0)

    with pytest.raises(TimeoutError):
        run(work())


@both_loops
def test_tasks_have_the_context_of_their_caller(run) -> None:
    variable = contextvars.ContextVar("variable")

    async def work() -> int:
        await asyncio.sleep(0.001)
        return variable.get()

    variable.set(1)
    assert run(work()) == 1


def test_cancelled_timers_do_not_accumulate() -> None:
    async def work() -> int:
        loop, contexts = asyncio.get_running_loop(), []
        for _ in range(10_000):
            context = contextvars.Context()
            contexts.append(weakref.ref(context))
            loop.call_later(3600, print, context=context).cancel()
        return sum(it() is not None for it in contexts)

    assert in_our_loop(work()) < 1000


def test_the_loop_survives_an_exception(caplog) -> None:
    _background.event_loop().call_soon_threadsafe(divmod, 1, 0)
    in_our_loop(asyncio.sleep(0))
    assert "ZeroDivisionError" in caplog.text
    caplog.clear()


def test_no_wake_up_is_lost() -> None:
    def wake(_: int) -> bool:
        ran = threading.Event()
        _background.event_loop().call_soon_threadsafe(ran.set)
        return ran.wait(PATIENCE)

    with ThreadPoolExecutor(3) as pool:
        assert all(pool.map(wake, range(3000)))
