"""One attempt of a call, on the lane or on a stream of its own."""

import asyncio
import contextlib
import itertools
import os

from grpc import StatusCode

from .._call import CallState
from .._wire import frames, heads
from .._wire.fields import read_prefixed, varint
from .._wire.frames import Frame, Kind
from .._wire.limits import FRAME_BYTES
from .._wire.status import Malformed, Status, StatusError, Unavailable
from .connection import Connection
from .quic import Stream

_ids = itertools.count(int.from_bytes(os.urandom(8)) << 64 | 1)


async def exchange(connection: Connection, call: CallState) -> Status:
    """Sends the requests of a call, delivers its responses, and returns its status."""
    claims = call.claims
    if claims is None:
        return await _exchange(connection, call, b"")
    is_known = claims.id in connection.compared
    status = await _exchange(connection, call, claims.later if is_known else claims.first)
    if claims.is_asked(status) and not (call.method.streams_requests or call.has_head()):
        status = await _exchange(connection, call, claims.again)
    if call.initial_metadata is not None:
        connection.compared.add(claims.id)
    return status


async def _exchange(connection: Connection, call: CallState, claim: bytes) -> Status:
    id, method = next(_ids).to_bytes(16), call.method
    try:
        limit = min(call.limits.request_metadata_bytes, connection.max_metadata_bytes)
        head = heads.encode_request(
            method.encoded_path + claim, call.time_remaining(), call.metadata, limit
        )
        if not (method.streams_requests or method.streams_responses):
            prefixed = varint(len(head)) + head
            if len(prefixed) + len(call.request) <= FRAME_BYTES:
                return await _on_lane(connection, call, id, prefixed + call.request)
        return await _on_stream(connection, call, id, head)
    except Unavailable as error:
        return (connection.quic.failure() or error).status
    except StatusError as error:
        return error.status


async def _on_lane(connection: Connection, call: CallState, id: bytes, payload: bytes) -> Status:
    answer = await connection.lane.call(id, payload)
    if answer is None:
        raise connection.failure()
    frame, stream = answer
    if stream:
        try:
            return await _receive(call, stream, frame)
        except BaseException:
            await stream.cancel()
            raise
        finally:
            stream.release()
    if frame.kind == Kind.ERROR:
        return heads.decode_status(frame.payload, call.limits)
    head, at = read_prefixed(frame.payload, 0)
    call.initial_metadata, trailers = heads.decode_response(head, call.limits)
    message = frame.payload[at:]
    call.limits.receive.check(message)
    call.encoded_response = message
    return Status(StatusCode.OK, "", trailers)


async def _on_stream(connection: Connection, call: CallState, id: bytes, head: bytes) -> Status:
    stream = await connection.quic.open()
    # The server may answer before it has read the whole request.
    sender = asyncio.create_task(_send(call, stream, id, head))
    complete = False
    try:
        status = await _receive(call, stream, await stream.read(call.limits))
        complete = sender.done()
        return status
    finally:
        if complete:
            stream.release()
        else:
            sender.cancel()
            await stream.cancel()


async def _send(call: CallState, stream: Stream, id: bytes, head: bytes) -> None:
    parts = [frames.encode(Kind.REQUEST, id, head)]
    # If a write fails, the other direction has the reason.
    with contextlib.suppress(Unavailable):
        while not call.done():
            if call.method.streams_requests:
                # Read first, because another thread may add a request and then half-close.
                is_last = call.half_closed
                messages = [call.requests.take() for _ in range(len(call.requests))]
            else:
                is_last, messages = True, [call.request]
            parts += frames.encode_messages(id, messages)
            if is_last:
                await stream.write(*parts, frames.encode(Kind.STREAM_END, id))
                return
            await stream.write(*parts)
            parts.clear()
            await call.monitor.wait(lambda: call.requests or call.half_closed)


async def _receive(call: CallState, stream: Stream, first: Frame) -> Status:
    if first.kind == Kind.ERROR:
        return heads.decode_status(first.payload, call.limits)
    if first.kind != Kind.RESPONSE:
        raise Malformed(f"a frame of type {first.kind} instead of a response")
    call.initial_metadata, _ = heads.decode_response(first.payload, call.limits)
    call.monitor.notify()

    single, has_room = None, True
    while (frame := await stream.read(call.limits)).kind == Kind.STREAM_DATA:
        for message in frames.decode_messages(frame.payload):
            call.limits.receive.check(message)
            if call.method.streams_responses:
                if not has_room:
                    await call.monitor.wait(lambda: not call.responses)
                has_room = call.responses.put(message)
            elif single is None:
                single = message
            else:
                raise StatusError(StatusCode.UNIMPLEMENTED, "the server sent several responses")

    if frame.kind == Kind.ERROR:
        return heads.decode_status(frame.payload, call.limits)
    if frame.kind != Kind.STREAM_END:
        raise Malformed(f"a frame of type {frame.kind} within a response")
    _, trailers = heads.decode_response(frame.payload, call.limits)
    if not call.method.streams_responses:
        if single is None:
            raise StatusError(StatusCode.UNIMPLEMENTED, "the server sent no response")
        call.encoded_response = single
    return Status(StatusCode.OK, "", trailers)
