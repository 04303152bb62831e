"""Runs the calls of a channel: deadlines, cancellation and transparent retries."""

import asyncio
import os

from grpc import StatusCode

from .._call import CallState, logger
from .._monitor import call_in
from .._options import Settings
from .._wire.status import Status, StatusError
from .dialer import Dialer
from .exchange import exchange

_ATTEMPTS = 3
_EXPIRED = Status(StatusCode.DEADLINE_EXCEEDED, "the deadline has passed")
_CLOSED = Status(StatusCode.CANCELLED, "the channel was closed")


class Client:
    """The core of both channels. Only `start` may be called outside the thread of `loop`."""

    _process: int | None = None

    def __init__(self, settings: Settings, loop: asyncio.AbstractEventLoop) -> None:
        Client._process = Client._process or os.getpid()
        self.loop = loop
        self.limits = settings.limits
        self.dialer = Dialer(settings)
        self._calls: dict[CallState, asyncio.Task[None]] = {}
        self._closing: asyncio.Task[None] | None = None
        self._check_usable()

    @classmethod
    def is_forked(cls) -> bool:
        """Returns whether iroh was started in a parent process, whose threads a fork lacks."""
        return cls._process != os.getpid()

    def start(self, call: CallState) -> None:
        self._check_usable()
        call_in(self.loop, self._start, call)

    async def close(self, grace: float | None = None) -> None:
        await asyncio.shield(self.begin_closing(grace))

    def begin_closing(self, grace: float | None = None) -> asyncio.Task[None]:
        if self._closing is None:
            self._closing = self.loop.create_task(self._close(grace))
        elif not grace:
            for call in self._calls:
                call.finish(_CLOSED)
        return self._closing

    def _check_usable(self) -> None:
        if self.is_forked():
            raise RuntimeError(
                "iroh does not survive a fork: create the first channel after the fork, "
                "or use the start method 'spawn'"
            )
        if self._closing or self.loop.is_closed():
            raise ValueError("the channel or its event loop is closed")

    async def _close(self, grace: float | None) -> None:
        if grace and self._calls:
            await asyncio.wait(self._calls.values(), timeout=grace)
        for call in self._calls:
            call.finish(_CLOSED)
        if self._calls:
            await asyncio.wait(self._calls.values())
        await self.dialer.close()

    def _start(self, call: CallState) -> None:
        timeout = call.time_remaining()
        if self._closing or timeout == 0:
            call.finish(_CLOSED if self._closing else _EXPIRED)
        if not call.on_done(lambda: call_in(self.loop, self._interrupt, call)):
            return
        timer = self.loop.call_later(timeout, call.finish, _EXPIRED) if timeout else None

        def clean_up(_: object) -> None:
            del self._calls[call]
            # The loop cancels all tasks when it shuts down.
            call.finish(_CLOSED)
            if timer:
                timer.cancel()

        task = self._calls[call] = self.loop.create_task(self._run(call))
        task.add_done_callback(clean_up)

    def _interrupt(self, call: CallState) -> None:
        if (task := self._calls.get(call)) and task is not asyncio.current_task():
            task.cancel()

    async def _run(self, call: CallState) -> None:
        try:
            for _ in range(_ATTEMPTS):
                connection = await self.dialer.connection(call.wait_for_ready)
                try:
                    call.connected = True
                    call.connection_monitor.notify()
                    status = await exchange(connection, call)
                finally:
                    connection.leave()
                if not _may_retry(call, status):
                    break
        except StatusError as error:
            status = error.status
        except Exception as error:
            logger.exception("a call failed unexpectedly")
            status = Status(StatusCode.INTERNAL, repr(error))
        call.finish(status)


def _may_retry(call: CallState, status: Status) -> bool:
    return (
        status.not_accepted
        and status.code is StatusCode.UNAVAILABLE
        and call.initial_metadata is None
        and not call.method.streams_requests
    )
