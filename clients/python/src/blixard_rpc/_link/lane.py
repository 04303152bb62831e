"""The lane: one stream that carries many small unary calls."""

import asyncio

from .._wire import frames
from .._wire.frames import Frame, Kind
from .quic import Stream

# The first frame of a response, and its one-way stream if it has one.
Answer = tuple[Frame, Stream | None]


class Lane:
    """Sends requests in batches, and matches them with their answers."""

    def __init__(self) -> None:
        self._waiting: dict[bytes, asyncio.Future[Answer | None]] = {}
        self._unsent: dict[bytes, bytes] = {}
        self._has_unsent = asyncio.Event()

    async def call(self, id: bytes, payload: bytes) -> Answer | None:
        """Sends a request. Returns `None` if the lane ends without an answer."""
        waiter: asyncio.Future[Answer | None] = asyncio.get_running_loop().create_future()
        self._waiting[id] = waiter
        self._queue(Kind.REQUEST, id, payload)
        try:
            return await waiter
        except asyncio.CancelledError:
            if waiter.cancelled():
                if self._unsent.pop(id, None) is None:
                    self._queue(Kind.ERROR, id, b"")
            elif (answer := waiter.result()) and answer[1]:
                await answer[1].cancel()
            raise
        finally:
            del self._waiting[id]

    def answer(self, frame: Frame, stream: Stream | None = None) -> bool:
        """Hands a response to its call. Returns `False` if no call waits for it."""
        waiter = self._waiting.get(frame.id)
        if waiter is None or waiter.done():
            return False
        waiter.set_result((frame, stream))
        return True

    def end(self) -> None:
        for waiter in self._waiting.values():
            if not waiter.done():
                waiter.set_result(None)

    async def write_to(self, stream: Stream) -> None:
        """Writes all frames that are ready at once, because each call into iroh is expensive."""
        while await self._has_unsent.wait():
            self._has_unsent.clear()
            batch, self._unsent = self._unsent, {}
            await stream.write(*batch.values())

    def _queue(self, kind: Kind, id: bytes, payload: bytes) -> None:
        self._unsent[id] = frames.encode(kind, id, payload)
        self._has_unsent.set()
