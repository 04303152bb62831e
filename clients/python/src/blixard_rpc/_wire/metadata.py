"""Metadata: its syntax, its limits and its encoding."""

import re
from collections.abc import Iterable

from .fields import Fields, field
from .status import Entry, Malformed, TooLarge

Metadata = Iterable[tuple[str | bytes, str | bytes]]
Pairs = list[tuple[bytes, bytes]]

_KEY = re.compile(rb"[a-z0-9_.-]+")
_TEXT = re.compile(rb"[ -~]*")
_RESERVED = re.compile(
    rb"connection|content-length|content-type|host|keep-alive|proxy-connection|te"
    rb"|transfer-encoding|upgrade|user-agent"
)
# grpcio replaces these entries with its own, so the caller's values never reach a server.
# The encodings would make the server expect and send compressed messages.
_OVERWRITTEN = (b"content-type", b"te", b"user-agent", b"grpc-accept-encoding", b"grpc-encoding")


def validate(metadata: Metadata) -> Pairs:
    """Checks the caller's metadata. An invalid entry would make the server close the connection."""
    pairs = []
    for entry in metadata:
        match entry:
            case (str(key) | bytes(key), str(value) | bytes(value)):
                pair = _to_bytes(key), _to_bytes(value)
            case _:
                raise TypeError("metadata must be a sequence of pairs: (str, str or bytes)")
        if pair[0] in _OVERWRITTEN:
            continue
        if mistake := _mistake(*pair):
            raise ValueError(f"invalid metadata {key!r}: {mistake}")
        pairs.append(pair)
    return pairs


def encode(number: int, pairs: Pairs, limit_bytes: int) -> bytes:
    _check_size(pairs, limit_bytes)
    return b"".join(field(number, field(1, key) + field(2, value)) for key, value in pairs)


def decode(entries: list[bytes], limit_bytes: int) -> tuple[Entry, ...]:
    pairs = [(entry.single(1), entry.single(2)) for entry in map(Fields, entries)]
    _check_size(pairs, limit_bytes)
    if any(_mistake(*pair) for pair in pairs):
        raise Malformed("invalid metadata")
    return tuple(
        Entry(key.decode(), value if key.endswith(b"-bin") else value.decode())
        for key, value in pairs
    )


def _to_bytes(text: str | bytes) -> bytes:
    return text.encode() if isinstance(text, str) else text


def _mistake(key: bytes, value: bytes) -> str | None:
    if not _KEY.fullmatch(key):
        return "a key consists of a-z, 0-9, '_', '-' and '.'"
    if _RESERVED.fullmatch(key):
        return "the key is reserved for HTTP/2"
    if not key.endswith(b"-bin") and not _TEXT.fullmatch(value):
        return "the value must be printable ASCII, unless the key ends in '-bin'"
    return None


def _check_size(pairs: Pairs, limit_bytes: int) -> None:
    option = "max_metadata_bytes"
    size = sum(len(key) + len(value) + 32 for key, value in pairs)
    if size > limit_bytes:
        raise TooLarge("the size of the metadata", size, limit_bytes, option)
    if len(pairs) > limit_bytes // 64:
        raise TooLarge("the number of metadata entries", len(pairs), limit_bytes // 64, option)
