"""Opens the connections of a channel, and tracks its connectivity."""

import asyncio
import random
import time
from collections.abc import Callable

from grpc import ChannelConnectivity as State
from grpc import StatusCode

from .._monitor import Monitor
from .._settings.options import Settings
from .._wire.status import Refused, Status, StatusError, Unavailable
from . import fast_copy
from .connection import Connection
from .endpoint import Endpoint


class Dialer:
    """Keeps one connection for new calls. Calls that wait for it share each attempt."""

    def __init__(self, settings: Settings) -> None:
        fast_copy.install()
        self.state = State.IDLE
        self.monitor = Monitor()
        self.listeners: dict[object, Callable[[State], None]] = {}
        self._settings = settings
        self.endpoint = Endpoint(settings)
        self._current: Connection | None = None
        self._connections: set[Connection] = set()
        self._attempt: asyncio.Task[Status | None] | None = None
        self._persistent = False
        self._backoff = self._retry_at = 0.0

    async def connection(self, wait_for_ready: bool) -> Connection:
        """Returns a connection on which the caller has a place, until it calls `leave`."""
        while self.state is not State.SHUTDOWN:
            if connection := self._current:
                if await connection.enter():
                    return connection
            else:
                failure = await asyncio.shield(self._dial())
                if failure and (failure.code is not StatusCode.UNAVAILABLE or not wait_for_ready):
                    raise StatusError(failure.code, failure.message)
                if not (self._current or wait_for_ready):
                    raise Unavailable("the server closed the new connection")
        raise Unavailable("the channel is closed")

    def connect(self) -> None:
        """Dials in the background until the channel is ready."""
        if self.state not in (State.READY, State.SHUTDOWN):
            self._persistent = True
            self._dial()

    async def close(self) -> None:
        self._set_state(State.SHUTDOWN)
        if self._attempt:
            self._attempt.cancel()
            await asyncio.wait([self._attempt])
        for connection in list(self._connections):
            connection.close()
            await asyncio.wait([connection.task])
        await self.endpoint.close()

    def _dial(self) -> asyncio.Task[Status | None]:
        if self._attempt is None:
            self._attempt = asyncio.create_task(self._try())
        return self._attempt

    async def _try(self) -> Status | None:
        """Makes one attempt, and returns the reason if it fails."""
        code = StatusCode.UNAVAILABLE
        try:
            await asyncio.sleep(max(0.0, self._retry_at - time.monotonic()))
            self._set_state(State.CONNECTING)
            async with asyncio.timeout(self._settings.connect_timeout):
                self._current = await self._open()
        except TimeoutError:
            why = f"no answer within {self._settings.connect_timeout:g} s"
            why += self.endpoint.relay_advice()
        except Refused as error:
            code, why = error.status.code, str(error)
        except Exception as error:
            why = str(error)
            if "UnknownIssuer" in why:
                why = "a server with another key answers at this address; get a new ticket"
        else:
            for older in self._connections - {self._current}:
                older.note_newer_connection()
            self._backoff, self._persistent = 0.0, False
            self._set_state(State.READY)
            return None
        finally:
            self._attempt = None
        options = self._settings.grpc
        self._backoff = min(2 * self._backoff + options.min_backoff, options.max_backoff)
        self._retry_at = time.monotonic() + self._backoff * random.uniform(0.8, 1.2)
        self._set_state(State.TRANSIENT_FAILURE)
        self._redial()
        return Status(code, f"cannot connect to {self._settings.target.key.fmt_short()}: {why}")

    async def _open(self) -> Connection:
        quic = await self.endpoint.connect()
        secret = self._settings.target.secret
        connection = Connection(quic, secret, self._settings.ping_timeout, self._on_retired)
        self._connections.add(connection)
        connection.task.add_done_callback(lambda _: self._connections.discard(connection))
        try:
            await connection.ready()
        except BaseException:
            connection.close()
            raise
        return connection

    def _on_retired(self) -> None:
        if (connection := self._current) and connection.retired:
            self._current = None
            self._set_state(State.IDLE)
            self._redial()

    def _redial(self) -> None:
        # A new handshake reveals a restart to the calls that wait.
        waits = any(it.calls and it.is_suspected() for it in self._connections)
        if (waits or self._persistent) and self.state is not State.SHUTDOWN:
            self._dial()

    def _set_state(self, state: State) -> None:
        if self.state not in (state, State.SHUTDOWN):
            self.state = state
            self.monitor.notify()
            for listener in self.listeners.copy().values():
                listener(state)
