"""Runs the calls of a channel: deadlines, cancellation and transparent retries."""

import asyncio

from grpc import StatusCode

from .. import _background
from .._call import CLOSED, EXPIRED, CallState, logger
from .._monitor import call_in, defer
from .._settings.options import Settings
from .._wire.status import Status, StatusError
from .dialer import Dialer
from .exchange import exchange

_ATTEMPTS = 3


class Client:
    """The core of both channels. Any thread may call its public methods."""

    def __init__(self, settings: Settings) -> None:
        self.loop = _background.event_loop()
        self.limits = settings.limits
        self.dialer = Dialer(settings)
        # The monitor of the dialer announces the change.
        self.closed = False
        self._attempts = _ATTEMPTS if settings.grpc.retries else 1
        self._calls: dict[CallState, asyncio.Task[None]] = {}
        self._closing: asyncio.Task[None] | None = None
        _background.closers.add(self._begin_closing)

    def start(self, call: CallState) -> None:
        defer(self.loop, self._start, call)

    def close(self, grace: float | None = None) -> None:
        """Begins to close. Calls in flight are cancelled after `grace` seconds."""
        defer(self.loop, self._begin_closing, grace)

    def _begin_closing(self, grace: float | None = None) -> asyncio.Task[None]:
        if self._closing is None:
            self._closing = self.loop.create_task(self._close(grace))
        elif not grace:
            for call in self._calls:
                call.finish(CLOSED)
        return self._closing

    async def _close(self, grace: float | None) -> None:
        if grace and self._calls:
            await asyncio.wait(self._calls.values(), timeout=grace)
        for call in self._calls:
            call.finish(CLOSED)
        if self._calls:
            await asyncio.wait(self._calls.values())
        try:
            await self.dialer.close()
        finally:
            _background.closers.discard(self._begin_closing)
            self.closed = True
            self.dialer.monitor.notify()

    def _start(self, call: CallState) -> None:
        timeout = call.time_remaining()
        if self._closing or timeout == 0:
            call.finish(CLOSED if self._closing else EXPIRED)
        if not call.on_done(lambda: call_in(self.loop, self._interrupt, call)):
            return
        timer = self.loop.call_later(timeout, self._expire, call) if timeout else None

        def clean_up(_: object) -> None:
            del self._calls[call]
            if timer:
                timer.cancel()

        task = self._calls[call] = self.loop.create_task(self._run(call))
        task.add_done_callback(clean_up)

    def _expire(self, call: CallState) -> None:
        advice = "" if call.connected else self.dialer.endpoint.relay_advice()
        call.finish(EXPIRED._replace(message=EXPIRED.message + advice))

    def _interrupt(self, call: CallState) -> None:
        if (task := self._calls.get(call)) and task is not asyncio.current_task():
            task.cancel()

    async def _run(self, call: CallState) -> None:
        try:
            await call.connection_monitor.wait(lambda: call.authorized)
            for _ in range(self._attempts):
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
        # The answer can overtake the timer within one turn of the loop.
        call.finish(EXPIRED if call.time_remaining() == 0 else status)


def _may_retry(call: CallState, status: Status) -> bool:
    return (
        status.not_accepted
        and status.code is StatusCode.UNAVAILABLE
        and call.initial_metadata is None
        and not call.method.streams_requests
    )
