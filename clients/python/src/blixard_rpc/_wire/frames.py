"""Frames, and the messages within them."""

import enum
import struct
from collections.abc import Iterator
from typing import NamedTuple

from .fields import read_prefixed, varint
from .limits import FRAME_BYTES, Limits
from .status import Malformed, TooLarge

VERSION = 1
HELLO_ID = b"hello\0\x80\0\x80\0\0\0\0\0\0\0"
PING_ID = b"ping\0\0\x80\0\x80\0\0\0\0\0\0\x01"
# Version, type, codec, flags, payload length, request id.
HEADER = struct.Struct(">BBBBI16s")


class Kind(enum.IntEnum):
    REQUEST = 1
    RESPONSE = 2
    ERROR = 3
    STREAM_DATA = 4
    STREAM_END = 5
    PING = 6
    PONG = 7


_PROTOBUF = 2
_CODECS: dict[int, int] = {
    kind: _PROTOBUF if kind in (Kind.REQUEST, Kind.RESPONSE, Kind.STREAM_DATA) else 0
    for kind in Kind
}


class Frame(NamedTuple):
    kind: int
    id: bytes
    payload: bytes


def encode(kind: Kind, id: bytes, payload: bytes = b"") -> bytes:
    return _header(kind, id, len(payload)) + payload


def encode_messages(id: bytes, messages: list[bytes]) -> Iterator[bytes]:
    """Yields the parts of StreamData frames, without copying. Small messages share a frame."""
    parts: list[bytes] = []
    size = 0
    for message in messages:
        prefix = varint(len(message))
        if parts and size + len(prefix) + len(message) > FRAME_BYTES:
            yield from (_header(Kind.STREAM_DATA, id, size), *parts)
            parts, size = [], 0
        parts += prefix, message
        size += len(prefix) + len(message)
    if parts:
        yield from (_header(Kind.STREAM_DATA, id, size), *parts)


def decode_header(header: bytes, limits: Limits | None) -> tuple[int, bytes, int]:
    """Returns the type, the id and the payload length. Without `limits`, those of a lane apply."""
    version, kind, codec, flags, size, id = HEADER.unpack(header)
    if version != VERSION or _CODECS.get(kind) != codec or flags:
        raise Malformed(f"a frame of version {version}, type {kind}, codec {codec}, flags {flags}")
    if size > FRAME_BYTES:
        if limits is None:
            raise Malformed("a frame above 64 KiB")
        if kind == Kind.STREAM_DATA:
            limit, option = limits.data_frame_bytes, limits.receive.option
        else:
            limit, option = limits.head_frame_bytes, "max_metadata_bytes"
        if size > limit:
            raise TooLarge("the size of a frame", size, limit, option)
    return kind, id, size


def decode_messages(payload: bytes) -> Iterator[bytes]:
    """Yields the messages of a StreamData frame."""
    message, at = read_prefixed(payload, 0)
    if len(payload) > max(at, FRAME_BYTES):
        raise TooLarge("the size of a batch of messages", len(payload), FRAME_BYTES)
    yield message
    while at < len(payload):
        message, at = read_prefixed(payload, at)
        yield message


def _header(kind: Kind, id: bytes, size: int) -> bytes:
    return HEADER.pack(VERSION, kind, _CODECS[kind], 0, size, id)
