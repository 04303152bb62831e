"""Owners of iroh's connections and streams, which convert iroh's errors to statuses.

The cycle collector must never free a connection or a stream of iroh. The collector can run within
a callback from iroh's thread, which holds the lock of the connection that the destructor needs.
Therefore only these classes refer to such objects, they release them explicitly, and `guarded`
removes them from tracebacks.
"""

import asyncio
import contextlib
import enum
import io
import re
import traceback
import types
from collections.abc import Awaitable, Coroutine, Generator, Iterable, Iterator
from typing import Any, TypeVar, cast

import iroh

from .._wire.frames import HEADER, Frame, decode_header
from .._wire.limits import FRAME_BYTES, Limits
from .._wire.status import Refused, Unavailable

T = TypeVar("T")

ALPN = b"blixard-rpc/1"
_STREAM_CANCELLED = 1
_ONE_WAY_STREAMS = 1024
# Limit for one read or write. The bindings copy the data several times. Copies of this size reuse
# their memory, while the system would have to map new pages for each copy of a large message.
_PIECE_BYTES = 256 << 10


class Close(enum.IntEnum):
    UNUSED = 0
    VIOLATION = 1
    TOO_MANY_CONNECTIONS = 2
    SILENT = 3
    DRAINED = 5
    UNKNOWN_KEY = 6


_NEVER_BEGUN = (Close.TOO_MANY_CONNECTIONS, Close.DRAINED, Close.UNKNOWN_KEY)
# A refusal has the sum of this number and its status code.
_REFUSED = 256
# The bindings report the code only as text, after the peer's reason if there is one.
_CLOSE_CODE = re.compile(r"closed by peer: (?:.* \(code (\d+)\)|(\d+))", re.DOTALL)


class Truncated(Unavailable):
    """A stream has ended within a frame."""


class Stream:
    """A stream of frames. Its owner must call `release` or `cancel`."""

    def __init__(self, stream: iroh.BiStream | iroh.RecvStream) -> None:
        self._send = stream.send() if isinstance(stream, iroh.BiStream) else None
        self._recv: iroh.RecvStream | None
        self._recv = stream.recv() if isinstance(stream, iroh.BiStream) else stream
        self._buffer = b""
        self._at = 0

    async def set_priority(self, priority: int) -> None:
        await guarded(_open(self._send).set_priority(priority))

    async def write(self, *parts: bytes) -> None:
        """Writes the concatenation of the parts."""
        for piece in _pieces(parts):
            await guarded(_open(self._send).write_all(piece))

    async def read(self, limits: Limits | None = None) -> Frame:
        """Returns the next frame. The end of the stream raises `Unavailable`."""
        header = await self._take(HEADER.size)
        if not header:
            raise Unavailable("the server ended the stream without a status")
        if len(header) == HEADER.size:
            kind, id, size = decode_header(header, limits)
            if len(payload := await self._take(size)) == size:
                return Frame(kind, id, payload)
        raise Truncated("the server ended the stream within a frame")

    def release(self) -> None:
        """Finishes the sending direction, and stops the other one with code 0."""
        self._send = self._recv = None

    async def cancel(self) -> None:
        try:
            with contextlib.suppress(Unavailable):
                await guarded(_open(self._send).reset(_STREAM_CANCELLED))
            with contextlib.suppress(Unavailable):
                await guarded(_open(self._recv).stop(_STREAM_CANCELLED))
        finally:
            self.release()

    async def _take(self, size: int) -> bytes:
        """Returns the next `size` bytes, or fewer at the end of the stream."""
        start = self._at
        self._at += size
        if self._at <= len(self._buffer):
            return self._buffer[start : self._at]
        taken = io.BytesIO()
        missing = size - taken.write(self._buffer[start:])
        while missing:
            if missing > FRAME_BYTES:
                more = await acquire(_open(self._recv).read_exact(min(missing, _PIECE_BYTES)))
            elif not (more := await acquire(_open(self._recv).read(FRAME_BYTES))):
                break
            self._buffer, self._at = more, taken.write(more[:missing])
            missing -= self._at
        return taken.getvalue()


class Quic:
    """A QUIC connection. Its owner must call `close`."""

    def __init__(self, connection: iroh.Connection) -> None:
        connection.set_max_concurrent_bi_streams(0)
        connection.set_max_concurrent_uni_streams(_ONE_WAY_STREAMS)
        self._connection: iroh.Connection | None = connection
        self._reason: str | None = None

    async def open(self) -> Stream:
        return Stream(await acquire(_open(self._connection).open_bi()))

    async def accept(self) -> Stream:
        return Stream(await acquire(_open(self._connection).accept_uni()))

    def received_packets(self) -> int:
        return _open(self._connection).stats().udp_rx_datagrams

    def failure(self) -> Unavailable | None:
        """Returns the error for calls without a response, if the connection is closed."""
        reason = self._connection.close_reason() if self._connection else self._reason
        if reason is None:
            return None
        code = _CLOSE_CODE.fullmatch(reason)
        number = int(code[1] or code[2]) if code else 0
        if 1 <= number - _REFUSED <= 16:
            return Refused(number - _REFUSED, f"the server has refused the connection: {reason}")
        if reason == "timed out":
            reason += "; the `iroh` package tolerates 30 s of silence, and `blixard proxy` more"
        never_begun = number in _NEVER_BEGUN
        return Unavailable(f"the connection has ended: {reason}", not_accepted=never_begun)

    def close(self, code: Close, reason: str) -> None:
        if self._connection:
            # After a violation, the server's claim that calls were never begun is not reliable.
            earlier = code is not Close.VIOLATION and self._connection.close_reason()
            self._reason = earlier or reason
            self._connection.close(code, reason.encode())
            self._connection = None


async def guarded(operation: Awaitable[T]) -> T:
    """Awaits an operation of iroh, whose errors become `Unavailable`."""
    try:
        return await operation
    except BaseException as error:
        traceback.clear_frames(error.__traceback__)
        if isinstance(error, iroh.IrohError):
            raise Unavailable(error.message()) from None
        raise


def acquire(operation: Coroutine[Any, Any, T]) -> Awaitable[T]:
    """Works like `guarded`, for an operation whose result must be freed even after a cancellation.

    The bindings report a result one turn of the event loop after they have produced it, and leak it
    if they are cancelled in between. A leaked stream counts against the server's limit forever.
    """
    return guarded(_drive(operation))


@types.coroutine
def _drive(operation: Coroutine[Any, Any, T]) -> Generator[Any, None, T]:
    """Steps through the operation as `await` does. A bare `yield` passes one turn of the loop."""
    try:
        while True:
            polled = operation.send(None)
            # If `polled` is still pending after this turn, no result exists yet.
            yield
            if not polled.done():
                yield polled
    except StopIteration as result:
        return cast(T, result.value)
    except asyncio.CancelledError:
        with contextlib.suppress(StopIteration, iroh.IrohError):
            while polled.done():
                polled = operation.send(None)
                yield
        raise
    finally:
        operation.close()


def _pieces(parts: Iterable[bytes | memoryview]) -> Iterator[bytes]:
    """Joins small parts and splits large ones, into pieces of up to `_PIECE_BYTES`."""
    piece: list[bytes | memoryview] = []
    room = _PIECE_BYTES
    for part in parts:
        while len(part) > room:
            view = memoryview(part)
            yield b"".join([*piece, view[:room]])
            piece, part, room = [], view[room:], _PIECE_BYTES
        piece.append(part)
        room -= len(part)
    yield b"".join(piece)


def _open(handle: T | None) -> T:
    if handle is None:
        raise Unavailable("the connection or the stream is closed")
    return handle
