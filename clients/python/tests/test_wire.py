"""The vectors of PROTOCOL.md, and heads that they do not cover."""

import contextlib
import random
import re

import pytest
from grpc import StatusCode
from support import ROOT

from blixard_rpc._wire import frames, heads
from blixard_rpc._wire.fields import field, read_prefixed, varint
from blixard_rpc._wire.frames import HELLO_ID, PING_ID, Kind
from blixard_rpc._wire.limits import Limits
from blixard_rpc._wire.status import Status, StatusError

ID = bytes.fromhex("0102030405068708890a0b0c0d0e0f10")
ADA, HELLO_ADA = b"\x0a\x03Ada", b"\x0a\x0bHello, Ada!"
LIMITS = Limits()


def read_vectors():
    block = (ROOT / "PROTOCOL.md").read_text("utf-8").split("```hex")[1].split("```")[0]
    _, *parts = re.split(r"([a-z-]+):", re.sub("#.*", "", block))
    return dict(zip(parts[::2], map(bytes.fromhex, parts[1::2]), strict=True))


def payload(name, kind, id=ID):
    vector = read_vectors()[name]
    assert frames.decode_header(vector[:24], None) == (kind, id, len(vector) - 24)
    return vector[24:]


def test_vectors_of_the_client_are_written():
    vectors = read_vectors()
    head = heads.encode_request(heads.encode_path("/demo.Greeter/Greet"), 5, [], 0)
    assert vectors["client-hello"] == frames.encode(Kind.PING, HELLO_ID, heads.encode_hello(2))
    assert vectors["ping"] == frames.encode(Kind.PING, PING_ID)
    assert vectors["request"] == frames.encode(Kind.REQUEST, ID, varint(len(head)) + head + ADA)
    assert vectors["cancel"] == frames.encode(Kind.ERROR, ID)
    assert vectors["stream-data"] == b"".join(frames.encode_messages(ID, [ADA, HELLO_ADA]))


def test_vectors_of_the_server_are_read():
    assert heads.decode_hello(payload("server-hello", Kind.PONG, HELLO_ID)) == (1024, False, 8192)
    assert payload("pong", Kind.PONG, PING_ID) == b""
    response = payload("response", Kind.RESPONSE)
    assert (read_prefixed(response, 0), response[1:]) == ((b"", 1), HELLO_ADA)
    status = heads.decode_status(payload("error", Kind.ERROR), LIMITS)
    assert status == Status(StatusCode.NOT_FOUND, "no such user")
    data = payload("stream-data", Kind.STREAM_DATA)
    assert list(frames.decode_messages(data)) == [ADA, HELLO_ADA]
    end = payload("stream-end", Kind.STREAM_END)
    assert heads.decode_response(end, LIMITS) == ((), (("rows", "2"),))


def test_the_limit_for_details_grows_with_that_for_metadata():
    head = field(1, 5) + field(6, bytes(48 << 10))
    assert not heads.decode_status(head, LIMITS).trailers
    assert heads.decode_status(head, Limits(metadata_bytes=64 << 10)).trailers


def test_default_limits_are_those_of_the_page():
    assert (LIMITS.receive.encoded_bytes, LIMITS.data_frame_bytes) == (10_567_696, 10_567_700)


@pytest.mark.parametrize(
    ("rest", "expected"),
    [
        (b"\x12\x81\x80\x00a", {"message": "a"}),
        (b"\x78\x01\x79" + bytes(8) + b"\x7a\x00\x7d" + bytes(4), {}),
        (field(1, 99), {"code": StatusCode.UNKNOWN}),
        (field(2, b"a" * 5000), {"message": "a" * 4096}),
        (field(4, field(2, bytes(40_000))), {}),
        (field(6, b"raw"), {"trailers": (("grpc-status-details-bin", b"raw"),)}),
        (field(7, field(1, b"a")), {"trailers": (("a", ""),)}),
        (field(7, field(1, b"a")) * 129, {}),
    ],
    ids=["padded", "unknown", "code", "text", "details", "raw", "large", "too-large"],
)
def test_unusual_statuses(rest, expected):
    status = heads.decode_status(field(1, 5) + rest, LIMITS)
    assert status == Status(StatusCode.NOT_FOUND)._replace(**expected)


def test_damaged_payloads_raise_only_statuses():
    rng = random.Random(1)
    payloads = [it[24:] for it in read_vectors().values() if it[24:]]
    for _ in range(5000):
        data = bytearray(rng.choice(payloads))
        data[rng.randrange(len(data))] = rng.randrange(256)
        for decode in (
            heads.decode_hello,
            lambda it: heads.decode_status(it, LIMITS),
            lambda it: heads.decode_response(it, LIMITS),
            lambda it: list(frames.decode_messages(it)),
        ):
            with contextlib.suppress(StatusError):
                decode(bytes(data))
