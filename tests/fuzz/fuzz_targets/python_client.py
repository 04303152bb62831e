"""Gives each input to all parsers of the Python client, which may raise only their own errors."""

import base64
import sys
from contextlib import suppress

import atheris  # type: ignore[import-untyped]

with atheris.instrument_imports(include=["blixard_rpc"]):
    from blixard_rpc._settings import keys, target, tokens
    from blixard_rpc._wire import fields, frames, heads, limits, metadata, status

LIMITS = limits.Limits()


def frame(data: bytes) -> None:
    header = data[: frames.HEADER.size].ljust(frames.HEADER.size, b"\0")
    assert frames.decode_header(header, LIMITS)[2] <= LIMITS.data_frame_bytes
    kind, id, size = frames.decode_header(header, None)
    assert size <= limits.FRAME_BYTES
    assert frames.encode(frames.Kind(kind), id, bytes(size)).startswith(header)


def messages(data: bytes) -> None:
    decoded = list(frames.decode_messages(data))
    _, *parts = frames.encode_messages(frames.PING_ID, decoded)
    assert list(frames.decode_messages(b"".join(parts))) == decoded


def hello(data: bytes) -> None:
    assert heads.decode_hello(data).max_calls > 0


def response(data: bytes) -> None:
    limit = LIMITS.response_metadata_bytes
    for entries in heads.decode_response(data, LIMITS):
        encoded = metadata.encode(1, metadata.validate(entries), limit)
        assert metadata.decode(fields.Fields(encoded).repeated(1), limit) == entries


def error(data: bytes) -> None:
    decoded = heads.decode_status(data, LIMITS)
    assert decoded.code.name != "OK"
    assert len(decoded.message) <= LIMITS.response_metadata_bytes


def settings(data: bytes) -> None:
    with suppress(ValueError):
        keys._parse(data)
    # The encoded copy lets mutations reach the content of a ticket.
    ticket = "endpoint" + base64.b32encode(data).decode().rstrip("=")
    for text in data.decode(errors="replace"), ticket:
        with suppress(ValueError):
            for url in target.parse_target(text).relays:
                tokens.Tokens({"https://relay.example.org": "secret"}).assign(url)


def check(data: bytes) -> None:
    for parse in frame, messages, hello, response, error:
        with suppress(status.Malformed, status.TooLarge):
            parse(data)
    settings(data)


if __name__ == "__main__":
    atheris.Setup(sys.argv, check)
    atheris.Fuzz()
