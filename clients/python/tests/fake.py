"""A server on iroh whose answers the tests write byte by byte."""

import asyncio
import contextlib
import struct
from dataclasses import dataclass

import iroh

REQUEST, RESPONSE, ERROR, DATA, END, PING, PONG = range(1, 8)
HELLO_ID = b"hello\0\x80\0\x80" + bytes(7)

# Keeps iroh's objects from the cycle collector; `_link/quic.py` has the reason.
_kept = []


def keep(handle):
    _kept.append(handle)
    return handle


def frame(kind, payload=b"", *, id=None, version=1, codec=None, flags=0, size=None):
    """Returns a function that encodes a frame for a request id."""
    codec = 2 * (kind in (REQUEST, RESPONSE, DATA)) if codec is None else codec
    header = struct.pack(">BBBBI", version, kind, codec, flags, size or len(payload))
    return lambda request_id: header + (id or request_id) + payload


@dataclass
class Request:
    connection: iroh.Connection
    send: iroh.SendStream
    id: bytes

    async def reply(self, *frames):
        await self.send.write_all(b"".join(encode(self.id) for encode in frames))


class FakeServer:
    """Answers hellos and pings, and passes each request to `handler`."""

    def __init__(self):
        self.hello = b"\x08\x01\x18\x40"
        self.answers_pings = True
        self.handler = None
        self.refusal = None
        self.requests = []
        self._tasks = []

    async def start(self):
        options = iroh.EndpointOptions(
            preset=iroh.preset_minimal(), bind_addr="127.0.0.1:0", alpns=[b"blixard-rpc/1"]
        )
        self._endpoint = keep(await iroh.Endpoint.bind(options))
        self.ticket = str(iroh.EndpointTicket.from_addr(self._endpoint.addr()))
        self._spawn(self._accept)

    async def close(self):
        for task in self._tasks:
            task.cancel()
        await asyncio.wait(self._tasks)
        await self._endpoint.close()

    def answer(self, *frames, finish=False):
        async def handler(request):
            await request.reply(*frames)
            if finish:
                await request.send.finish()

        self.handler = handler

    def _spawn(self, work, *args):
        async def run():
            with contextlib.suppress(iroh.IrohError):
                await work(*args)

        self._tasks.append(asyncio.create_task(run()))

    async def _accept(self):
        while incoming := keep(await self._endpoint.accept_next()):
            self._spawn(self._serve, incoming)

    async def _serve(self, incoming):
        connection = keep(await keep(await incoming.accept()).connect())
        if self.refusal:
            connection.close(*self.refusal)
        self._spawn(self._keep_alive, connection)
        while stream := keep(await connection.accept_bi()):
            self._spawn(self._read, connection, keep(stream.send()), keep(stream.recv()))

    async def _keep_alive(self, connection):
        # The `iroh` package sends its own keep-alives less often than the protocol requires.
        while True:
            await asyncio.sleep(0.5)
            connection.send_datagram(b"alive")

    async def _read(self, connection, send, recv):
        try:
            await self._read_frames(connection, send, recv)
        except iroh.IrohError:
            # Lets the client open another stream.
            await send.reset(0)

    async def _read_frames(self, connection, send, recv):
        while True:
            kind, size, id = struct.unpack(">xBxxI16s", await recv.read_exact(24))
            await recv.read_exact(size)
            request = Request(connection, send, id)
            if id == HELLO_ID:
                if self.hello is not None:
                    await request.reply(frame(PONG, self.hello))
            elif kind == PING and self.answers_pings:
                await request.reply(frame(PONG))
            elif kind == REQUEST:
                self.requests.append(request)
                if self.handler:
                    await self.handler(request)
