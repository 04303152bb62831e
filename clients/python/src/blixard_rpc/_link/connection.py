"""A connection to a server: the hello, incoming frames, liveness and draining."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from .._wire import frames, heads
from .._wire.frames import HELLO_ID, PING_ID, Kind
from .._wire.limits import METADATA_BYTES
from .._wire.status import Malformed, Unavailable
from .lane import Lane
from .quic import Close, Quic, Stream, Truncated

_NORMAL, _CRITICAL = 1, 3
_TICK_SECONDS = 1.0
_SUSPECT_SECONDS = 3.5
_LANE_END_SECONDS = 5.0


class Connection:
    """A connection with one lane for calls and one for pings.

    A retired connection takes no new calls, and closes after its last call.
    """

    def __init__(
        self, quic: Quic, secret: bytes | None, ping_timeout: float, on_retired: Callable[[], None]
    ) -> None:
        self.quic = quic
        self.lane = Lane()
        self.max_metadata_bytes = METADATA_BYTES
        # The ids of the outlines that the server has accepted.
        self.compared: set[bytes] = set()
        self.retired = False
        self.calls = 0
        self._secret = secret
        self._ping_timeout = ping_timeout
        self._on_retired = on_retired
        self._places = asyncio.Semaphore(0)
        self._greeted = asyncio.Event()
        self._closed = asyncio.Event()
        self._silence = 0.0
        self._restart_silence = float("inf")
        self._ping_age: float | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._readers: set[asyncio.Task[None]] = set()
        self._lanes: list[Stream] = []
        self.task = asyncio.create_task(self._run())

    async def ready(self) -> None:
        """Waits for the server's hello."""
        await self._greeted.wait()
        if self.retired:
            raise self.failure()

    async def enter(self) -> bool:
        """Waits for a place among `max_calls`. Returns `False` if the connection has retired."""
        await self._places.acquire()
        if self.retired:
            # Wakes the next waiter.
            self._places.release()
            return False
        self.calls += 1
        return True

    def leave(self) -> None:
        self.calls -= 1
        self._places.release()
        if self.retired and not self.calls:
            self.close()

    def failure(self) -> Unavailable:
        return self.quic.failure() or Unavailable("the server takes no more calls")

    def is_suspected(self) -> bool:
        return self._silence >= _SUSPECT_SECONDS and not self._closed.is_set()

    def note_newer_connection(self) -> None:
        """Notes that the server is reachable, so that further silence here shows a restart."""
        self._restart_silence = min(self._restart_silence, self._silence + _SUSPECT_SECONDS)

    def close(self, code: Close = Close.UNUSED, reason: str = "it is no longer used") -> None:
        self.quic.close(code, reason)
        self._closed.set()
        self._retire(reason)

    def _retire(self, reason: str) -> None:
        if not self.retired:
            self.retired = True
            self._greeted.set()
            self._places.release()
            self._on_retired()
            if not self.calls:
                self.close(reason=reason)

    async def _run(self) -> None:
        try:
            self._spawn(self._tasks, self._start())
            await self._closed.wait()
        finally:
            self.close()
            self.lane.end()
            for stream in self._lanes:
                stream.release()
            tasks = self._tasks | self._readers
            for task in tasks:
                task.cancel()
            if tasks:
                await asyncio.wait(tasks)

    def _spawn(self, group: set[asyncio.Task[None]], work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        group.add(task)
        task.add_done_callback(group.discard)
        task.add_done_callback(self._check)

    def _check(self, task: asyncio.Task[None]) -> None:
        """Ends the connection if one of its tasks has failed."""
        if task.cancelled() or (error := task.exception()) is None or self._closed.is_set():
            return
        if type(error) is Unavailable:
            self._spawn(self._tasks, self._wind_down(str(error)))
        else:
            self.close(Close.VIOLATION, str(error))

    async def _wind_down(self, reason: str) -> None:
        """Delivers the responses that have arrived, after the end of a lane or of the connection.

        Otherwise a call with an unread response would count as never begun, and run twice.
        """
        self._retire(reason)
        while self._readers:
            await asyncio.wait(self._readers, timeout=_LANE_END_SECONDS)
            if self.quic.failure() is None:
                break
        self.lane.end()

    async def _start(self) -> None:
        # The server expects the secret of its ticket on the first stream.
        calls = await self._open_lane(_NORMAL, self._secret)
        pings = await self._open_lane(_CRITICAL)
        await pings.set_priority(_CRITICAL)
        self._spawn(self._readers, self._read_lane(calls, carries_calls=True))
        self._spawn(self._readers, self._read_lane(pings, carries_calls=False))
        self._spawn(self._readers, self._accept())
        self._spawn(self._tasks, self.lane.write_to(calls))
        await self._greeted.wait()
        await self._watch(pings)

    async def _open_lane(self, priority: int, secret: bytes | None = None) -> Stream:
        stream = await self.quic.open()
        self._lanes.append(stream)
        await stream.write(frames.encode(Kind.PING, HELLO_ID, heads.encode_hello(priority, secret)))
        return stream

    async def _read_lane(self, stream: Stream, *, carries_calls: bool) -> None:
        while True:
            frame = await stream.read()
            if frame.kind in (Kind.RESPONSE, Kind.ERROR):
                if carries_calls:
                    self.lane.answer(frame)
            elif frame.kind != Kind.PONG:
                raise Malformed(f"a frame of type {frame.kind} on a lane")
            elif frame.id == HELLO_ID:
                self._greet(heads.decode_hello(frame.payload))
            elif frame.id == PING_ID:
                self._ping_age = None

    def _greet(self, hello: heads.Hello) -> None:
        if hello.draining:
            self._retire("the server is shutting down")
        elif not self._greeted.is_set():
            self._places = asyncio.Semaphore(hello.max_calls)
            self.max_metadata_bytes = hello.max_metadata_bytes
            self._greeted.set()

    async def _accept(self) -> None:
        """Accepts a one-way stream, and hands it to its call. Another task accepts the next one."""
        stream = await self.quic.accept()
        self._spawn(self._readers, self._accept())
        taken = False
        try:
            frame = await stream.read()
            taken = frame.kind == Kind.RESPONSE and self.lane.answer(frame, stream)
        except Truncated:
            # The call that waits for this response may be unknown, so the connection must end.
            raise
        except Unavailable:
            pass
        finally:
            if not taken:
                stream.release()

    async def _watch(self, pings: Stream) -> None:
        """Checks liveness. It counts ticks, so that a blocked event loop is not seen as silence."""
        packets = 0
        while True:
            await asyncio.sleep(_TICK_SECONDS)
            before, packets = packets, self.quic.received_packets()
            if packets == before:
                self._silence += _TICK_SECONDS
            else:
                self._silence, self._restart_silence = 0.0, float("inf")
            if self._silence >= self._restart_silence:
                self.close(Close.SILENT, "the server has restarted")
            elif self.is_suspected():
                self._retire("the server is silent")

            if self._ping_age is not None:
                self._ping_age += _TICK_SECONDS
                if self._ping_age >= self._ping_timeout:
                    self.close(Close.SILENT, "the server does not answer pings")
            elif self.calls:
                self._ping_age = 0.0
                self._spawn(self._tasks, pings.write(frames.encode(Kind.PING, PING_ID)))
