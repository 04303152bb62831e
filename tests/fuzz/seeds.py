"""Writes the seeds that are not in `corpus/`: `seeds.py FOLDER`."""

import base64
import gzip
import hashlib
import io
import json
import re
import ssl
import sys
import tarfile
import zlib
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

from blixard_rpc._wire import frames, heads
from blixard_rpc._wire.fields import Fields, field, varint
from blixard_rpc._wire.frames import Kind

ROOT = Path(__file__).resolve().parents[2]
# The base point of Ed25519 is a valid public key.
KEY = b"\x58" + b"\x66" * 31
RELAY = b"https://relay.example.org/?a=b&token=secret"
TICKET = b"\0" + KEY + b"\2\0" + varint(len(RELAY)) + RELAY + b"\1\0\x7f\0\0\1\7"
MESSAGE = field(1, b"hello")
COUNT = field(1, 2)
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"


def compressed(data: bytes) -> dict[bytes, bytes]:
    """Returns less than 256 bytes in each encoding. The frame of zstd has one raw block."""
    block = (len(data) << 3 | 1).to_bytes(3, "little") + data
    zstd = b"\x28\xb5\x2f\xfd\x20" + bytes([len(data)]) + block
    packed = {b"gzip": gzip.compress(data, mtime=0), b"deflate": zlib.compress(data), b"zstd": zstd}
    return {b"identity": data, **packed}


def message(*fields: tuple[int, int | bytes]) -> bytes:
    return b"".join(field(*it) for it in fields)


def corpus(target: str, pattern: str = "*") -> list[bytes]:
    return [it.read_bytes() for it in sorted((ROOT / "tests/fuzz/corpus" / target).glob(pattern))]


def sized(data: bytes) -> bytes:
    return varint(len(data)) + data


def ticket(content: bytes) -> bytes:
    return b"endpoint" + base64.b32encode(content).rstrip(b"=").lower()


def http2_frame(kind: int, flags: int, payload: bytes, stream: int = 0) -> bytes:
    return len(payload).to_bytes(3, "big") + bytes([kind, flags, 0, 0, 0, stream]) + payload


def cbor(value: object) -> bytes:
    """Encodes values with fewer than 24 parts. Bytes are items that are already encoded."""
    if isinstance(value, dict):
        return bytes([0xA0 + len(value)]) + b"".join(cbor(k) + cbor(v) for k, v in value.items())
    if isinstance(value, list):
        return bytes([0x80 + len(value)]) + b"".join(map(cbor, value))
    if isinstance(value, str):
        return bytes([0x60 + len(value)]) + value.encode()
    return value if isinstance(value, bytes) else bytes([value if isinstance(value, int) else 0xF6])


def commands() -> Iterator[bytes]:
    """Yields each variant of `support/command.rs` in CBOR, and a field that it lacks."""
    mark, large = b"\xd9\xd9\xf7", b"\x49\1" + bytes(8)
    for value in (
        "Clear",
        {"Text": "a"},
        {"Text": b"\x7f\x61a\x61b\xff"},
        {"Numbers": [b"\xc3" + large, b"\xc2" + large, b"\xfa\x3f\xc0\0\0", b"\xfa\x7f\xc0\0\0"]},
        {"Numbers": [b"\x38\x63", b"\x19\1\0", b"\xf9\x3c\0", b"\xfb\x3f" + b"\xb9" * 7]},
        {"Put": {"key": [1], "value": b"\x41a", "lease": mark + b"\xf6"}},
        {"Put": {"key": b"\x41a", mark + cbor("later"): 0}},
        {"Put": {"key": b"\x9f\1\xff", "later": 1}},
        {"Set": [["b", b"\xf5"], ["a", b"\xf4"]]},
        {"Map": {1: {"kind": "Open", "lease": mark + b"\xf6", "a": 1, "b": b"\x41\xff"}}},
        {"Map": {1: {"kind": "Open", "a": b"\x41a"}, "2": {"kind": "Later"}}},
        {"Json": {"a": [None, b"\xf5", "b", {}]}},
    ):
        yield cbor(value)


def serde_values() -> Iterator[bytes]:
    raw = b"\xa1\x78\x1e$serde_json::private::RawValue" + cbor('{"a": [1.50]}')
    yield from commands()
    yield from (cbor({"Json": raw}), cbor({"Map": {1: {"kind": "Open", "a": b"\xc4\x82\1\2"}}}))
    yield b'{"Put": {"key": [1], "later": 1}}'
    yield (
        b'{"Map": {"1": {"lease": null, "kind": "Open", "a": -1, "b": "\\n"}, '
        b'"2": {"kind": "Later", "c": 1e3}}}'
    )


def claims(path: str) -> Iterator[bytes]:
    """Yields the claims of a client with other types: an id, and an id with its outline."""
    hashed = 0x811C9DC5
    for byte in path.encode():
        hashed = (hashed ^ byte) * 0x01000193 % 2**32
    # The id does not cover the names at the end.
    outline = re.sub(rb"[\w $]*\Z", b"", corpus("outline", "Single")[0])
    digest = hashlib.sha1(bytes(16) + outline).digest()
    id = hashed.to_bytes(4, "big") + digest[:6] + digest[14:16]
    yield from (b"\1" + id, b"\2" + id + outline)


def nested() -> Iterator[tuple[bytes, bytes]]:
    """Yields each field of `Nested` in `support/messages.rs`, in protobuf and in postcard."""
    one, pair = field(1, 1), message((1, 1), (2, 2))
    # The second ticket repeats its IPv6 address with a flow label and a scope.
    ipv6 = b"\xfe\x80" + bytes(13) + b"\1\7"
    tickets = ticket(TICKET), ticket(b"\0" + KEY + b"\1\1\1" + ipv6 + b"\1" + ipv6 + b"\2\3")
    fields: list[list[tuple[int | bytes, bytes]]] = [
        [(field(1, it), sized(it)) for it in commands()],
        [(it, sized(it)) for it in tickets],
        [(message((1, 1), (2, b"a")), b"\1\1a")],
        [(field(1, one), b"\1\1\1")],
        [(message((1, b"-1"), (2, b"2")), b"\1\2")],
        [(message((1, pair), (2, pair)), b"\1\2\1\2")],
        [(one, b"\1\1")],
        [(one, b"\0\1"), (field(2, b"a"), b"\1\1a")],
        [(field(1, b"\1\2"), b"\2\1\2")],
        [(message((1, pair), (2, b"a")), b"\1\1\1a")],
        [(message((1, one), (2, field(1, pair))), b"\1\1\1\1\2")],
        [(field(1, b"\1\2"), b"\1\2")],
        [(message((1, b"a"), (2, b"b"), (3, b"c")), b"\1a\1b\1c")],
        [(b"[::1%2]:7", sized(b"[::1%2]:7"))],
        [(field(1, b"\0\1"), b"\2\0\1")],
        [(b"7", b"\0017")],
    ]
    for at, values in enumerate(fields):
        for protobuf, postcard in values:
            # A zero is an empty field, and a one precedes the only item.
            yield (
                field(at + 1, protobuf),
                bytes(at) + b"\1" + postcard + bytes(len(fields) - at - 1),
            )


def message_protobuf() -> Iterator[bytes]:
    yield from (b"\4" + it for it, _ in nested())
    yield from (b"\5" + it for it in commands())


def message_postcard() -> Iterator[bytes]:
    yield from (b"\4" + it for _, it in nested())


def raft() -> Iterator[bytes]:
    # The member 2 leads in the term 1, and the entry 4 is the last one.
    framed, vote, last, id = b"\xff" * 10, b"\1\1\2\1", b"\1\1\4", bytes(range(16))
    store, log_id = b"\0folder\0" + id, {"leader_id": 1, "index": 5}
    infos = (
        b"a?b?store=%b&a%%3D=%%26&?=c" % id.hex().encode(),
        b"?key=%b&tls=%b" % ((KEY.hex().encode(),) * 2),
        b"?iroh=%b,[::1]:7,https://example.org" % ticket(TICKET),
    )
    # The two type configurations differ in their nodes.
    for kind, node, named in (
        (0, b"\1a", {"addr": "a"}),
        (1, b"\1a\1b", {"raft_addr": "a", "data": "b"}),
    ):
        members, membership = b"\1\1\2\1\2" + node, {"configs": [[2]], "nodes": {2: named}}
        released = b"\0", b"\1\1\1a", b"\1\3\1a\1b\1\0", b"\2" + members
        whole = cbor({"log_id": log_id, "payload": {"Membership": membership}})
        for content in released:
            yield bytes([kind, 0]) + vote + last + b"\2\1\5" + content + b"\1\6\0" + last + store
        in_cbor = (b"\3" + it for it in commands())
        for content in *released, *in_cbor, b"\4\1\5\2" + members, b"\5" + whole:
            entries = (len(it).to_bytes(4, "big") + it for it in (b"\1\5" + content, b"\1\6\0"))
            yield (
                bytes([kind, 6 * kind]) + framed + vote + last * 2 + b"\1" + id + b"".join(entries)
            )
        stored = {"log_id": log_id, "membership": membership}
        meta = {"last_log_id": log_id, "last_membership": stored, "snapshot_id": ""}
        yield bytes([2 + kind]) + vote + last * 2 + members + b"\0" + store
        yield bytes([2 + kind]) + framed + vote + b"\1" + id + cbor(meta)
    for info in infos:
        notes = b"\0nb\0" + field(3, last + b"\1\2" + sized(info))
        yield from (b"\4" + vote + b"\1" + last + store + b"\1" + notes, b"\5" + info)
    for start in vote + last + b"\0" + last, vote + last + b"\0", b"\3" + vote:
        yield b"\4" + start + store + b"\0nb\0" + message((1, 100), (2, 1))


def head() -> Iterator[bytes]:
    for claim in claims("/a.B/C"):
        yield b"\0" + message((1, b"/a.B/C"), (6, claim), (7, 1))
    yield b"\2" + message((1, 5), (4, message((1, b"a/b"), (2, b"c"))), (8, bytes(range(32))))


def grpc_messages() -> Iterator[bytes]:
    for level, data in (0, MESSAGE), (9, MESSAGE), (9, Path(__file__).read_bytes()[:600]):
        packed = zlib.compress(data, level)
        yield b"\2\0" + (b"\1" + len(packed).to_bytes(4, "big") + packed) * 2


def grpc_stream() -> Iterator[bytes]:
    def headers(flags: int, *lines: bytes) -> bytes:
        pairs = (it.split(b" ", 1) for it in lines)
        block = b"".join(b"\0" + sized(name) + sized(value) for name, value in pairs)
        return http2_frame(1, flags | 4, block, 1)

    def data(flags: int, is_packed: bool, body: bytes) -> bytes:
        return http2_frame(0, flags, bytes([is_packed]) + len(body).to_bytes(4, "big") + body, 1)

    settings, grpc = http2_frame(4, 0, b""), b"content-type application/grpc"
    for method in "Put", "Note":
        path = f"/fuzz.v1.Fuzz/{method}"
        start = b":method POST", b":scheme http", b":authority a", b":path " + path.encode(), grpc
        for claim in claims(path):
            more = b"blixard-schema " + base64.b64encode(claim), b"blixard-line 1"
            call = PREFACE + settings + headers(0, *start, *more) + data(1, False, MESSAGE)
            yield b"\0\x40login: " + call + PREFACE + settings
    ok, done = (b":status 200", grpc), headers(1, b"grpc-status 0")
    failed = b"grpc-status 5", b"grpc-message a%20b", b"blixard-error-type-bin AAE", b"a-bin AAE"
    responses = [
        headers(0, *ok, b"grpc-encoding " + name) + data(0, body != MESSAGE, body) + done
        for name, body in compressed(MESSAGE).items()
    ]
    responses += [
        headers(1, *ok, *failed),
        headers(0, *ok, *failed) + data(0, False, MESSAGE) + headers(1, *failed),
        headers(0, b":status 502", b"content-type text/html") + data(0, False, b"a") + done,
        http2_frame(3, 0, b"\0\0\0\7", 1) + http2_frame(7, 0, bytes(8) + b"a"),
        b"login: " + PREFACE,
    ]
    # The first chunk has only the settings, for which the client waits.
    yield from (bytes([kind, 8]) + settings + it for kind in (1, 2, 3) for it in responses)
    yield b"\1\x40" + http2_frame(6, 0, bytes(8)) + settings + b"text"


def link_connection() -> Iterator[bytes]:
    hello, id = frames.encode(Kind.PING, frames.HELLO_ID, heads.encode_hello(0)), bytes(range(16))
    for method in "Put", "List", "Gather", "Chat", "Note":
        for encoding, body in compressed(COUNT if method == "List" else MESSAGE).items():
            pairs = []
            if encoding != b"identity":
                pairs = [(b"grpc-encoding", encoding), (b"grpc-accept-encoding", b"gzip, zstd")]
            packed = b"\1" + body if pairs else body
            head = heads.encode_request(heads.encode_path(f"/fuzz.v1.Fuzz/{method}"), 1, pairs, 999)
            yield (
                b"\x40" + hello + frames.encode(Kind.REQUEST, id, varint(len(head)) + head + packed)
            )
            call = frames.encode(Kind.REQUEST, id, head), *frames.encode_messages(id, [packed])
            yield b"\x40" + b"".join(call) + frames.encode(Kind.STREAM_END, id)
    # A hello with the ids of types, and calls with claims. The one-way calls are out of order.
    service = message((1, b"fuzz.v1.Fuzz"), (2, id))
    hello = heads.encode_hello(0) + message((4, service), (8, bytes(8)))
    for method in "Put", "Note":
        lane, path = frames.encode(Kind.PING, frames.HELLO_ID, hello), f"/fuzz.v1.Fuzz/{method}"
        for at, claim in enumerate([*claims(path), b""]):
            order = field(7, 2 - at) if method == "Note" else b""
            head = heads.encode_path(path) + field(6, claim) + order
            frame = frames.encode(Kind.REQUEST, bytes([at + 1]) * 16, sized(head) + MESSAGE)
            lane += frame[:3] + bytes([method == "Note"]) + frame[4:]
        yield b"\x40" + lane


def http1_connection() -> Iterator[bytes]:
    def request(verb: str, path: str, *headers: str, body: bytes = b"") -> bytes:
        start = f"{verb} /fuzz.v1.Fuzz/{path} HTTP/1.1", "host: a", "origin: https://example.org"
        return (
            "\r\n".join((*start, *headers, f"content-length: {len(body)}\r\n\r\n")).encode() + body
        )

    yield request(
        "OPTIONS", "Put", "access-control-request-method: POST", "access-control-request-headers: a"
    )
    for kind in "connect", "grpc-web":
        header = f"content-type: application/{kind}+proto"
        yield request("POST", "List", header, body=len(COUNT).to_bytes(5, "big") + COUNT)
    for codec, plain in ("json", b'{"text": "hello"}'), ("proto", MESSAGE):
        yield request("GET", f"Put?connect=v1&encoding={codec}&message={quote(plain)}")
        for encoding, data in compressed(plain).items():
            name, encoded = encoding.decode(), base64.urlsafe_b64encode(data).decode()
            yield request(
                "GET", f"Put?encoding={codec}&base64=1&compression={name}&message={encoded}"
            )
            framed = bytes([data != plain]) + len(data).to_bytes(4, "big") + data
            for method, kind, header, body in (
                ("Put", codec, "content-encoding", data),
                ("Chat", f"connect+{codec}", "connect-content-encoding", framed),
                ("Chat", f"grpc-web+{codec}", "grpc-encoding", framed),
                ("Put", "grpc-web-text", "grpc-encoding", base64.b64encode(framed)),
            ):
                headers = f"content-type: application/{kind}", f"{header}: {name}"
                more = "connect-timeout-ms: 100", "accept-encoding: gzip;q=0.5", "a-bin: AAE"
                yield request("POST", method, *headers, *more, body=body)


def http2_frames() -> Iterator[bytes]:
    frame = http2_frame
    yield from corpus("grpc_connection", "*-3")
    start = b"\3" + PREFACE + frame(4, 0, b"\0\6\0\0\1\0")
    yield start + frame(1, 0, b"\x41\4/a%b\0\x0a:auth") + frame(9, 4, b"ority\x82\x61\x5f")
    yield start + frame(1, 4, b"\x41\7a:1,b:2") * 3
    yield start + frame(1, 4, b"\x41\3a:1") * 2 + frame(1, 4, b"\x41\7a:1,b:2")
    yield start + frame(6, 1, bytes.fromhex("0b7ba2f08b9bfe54")) + frame(7, 0, bytes(300))


def transcode() -> Iterator[bytes]:
    for value in (
        {"i32": -1, "i64": "-9223372036854775808", "u32": "1.50e2", "u64": 2**64 - 1},
        {"s64": 1e18, "fixed": "7", "f32": 3.4e38, "f64": "-Infinity", "is_set": False},
        {"text": "é\n😀", "blob": "AP_-", "color": "GREEN", "numbers": [1, "-2"], "other": [{}]},
        {"next": {"left": "a"}, "children": [{"right": None}, {"color": 9, "isSet": None}]},
        {"byName": {"a": {}}, "byNumber": {"-1": "RED"}, "byFlag": {"true": "NaN"}},
        {"any": {"@type": "type.googleapis.com/fuzz.v1.All", "i32": 1}},
        {"any": {"value": "1s", "@type": "type.googleapis.com/google.protobuf.Duration"}},
        {"wait": "-1.5s", "at": "2001-02-03T04:05:06.789+01:00", "mask": "a.bC,d"},
        {"value": {"a": [1.5, None, True, "b", {}]}, "wrapped": "1"},
    ):
        yield b"\1" + json.dumps(value).encode()
    yield b'\4{"serde": {"a": [1, -2, 0.1, null, true, "b"]}, "serdes": [{"@cbor": "+X4A"}, 1e30]}'
    yield from (b"\4" + field(27, field(1, it)) for it in commands())
    for number in range(1, 29):
        yield b"\2" + field(number, 5)
        yield b"\0" + field(number, message((1, 1), (2, 5)))
    yield b"\0" + field(19, message((1, b"type.googleapis.com/fuzz.v1.All"), (2, field(1, 1))))


def schema() -> Iterator[bytes]:
    for pattern in "tests/fuzz/*.proto", "tests/framework/transport/grpc/imported/proto/**/*.proto":
        yield from (b"\0" + it.read_bytes() for it in sorted(ROOT.glob(pattern)))
    for encoding in "latin-1", "utf-16":
        source = '/* é */ message A { optional bytes a = 1 [default = "é"]; } // é'
        yield b"\0" + source.encode(encoding)
    files = Fields((ROOT / "rpc-build/tests/import/proto/protoc.binpb").read_bytes())
    yield from (b"\1" + it for it in files.repeated(1) if len(it) < 4096)
    # The numbers are those of descriptor.proto: fields with implicit presence, in a group and in a
    # list, and a service.
    implicit = message((1, b"a"), (3, 1), (4, 1), (5, 5), (8, field(21, field(1, 2))))
    group = message((1, b"b"), (3, 2), (4, 1), (5, 11), (6, b".p.A"), (8, field(21, field(5, 2))))
    repeated = message((1, b"c"), (3, 3), (4, 3), (5, 5))
    declared = message((1, b"A"), (2, implicit), (2, group), (2, repeated))
    service = message((1, b"S"), (2, message((1, b"M"), (2, b".p.A"), (3, b".p.A"))))
    for syntax in b"proto2", b"proto3", b"editions":
        yield b"\1" + message(
            (1, b"a.proto"), (2, b"p"), (4, declared), (6, service), (12, syntax), (14, 1000)
        )
    # An enum in a oneof, and a map.
    enum = message((1, b"E"), (2, message((1, b"X"), (2, 0))))
    choice = message((1, b"a"), (3, 1), (4, 1), (5, 14), (6, b".E"), (9, 0))
    key = message((1, b"key"), (3, 1), (4, 1), (5, 9))
    value = message((1, b"value"), (3, 2), (4, 1), (5, 14), (6, b".E"))
    entry = message((1, b"CEntry"), (2, key), (2, value), (7, field(7, 1)))
    entries = message((1, b"c"), (3, 3), (4, 3), (5, 11), (6, b".A.CEntry"))
    declared = message((1, b"A"), (2, choice), (2, entries), (3, entry), (8, field(1, b"o")))
    yield b"\1" + message((1, b"a.proto"), (4, declared), (5, enum), (12, b"proto3"))
    # Second imports: unchanged, extended, renamed, without the service, and unrelated.
    types = b"package p; message A {} enum E { X = 0; }"
    calls = b'package p; import "a.proto"; service S { rpc M(A) returns (A); } message C {}'
    for second in (
        types + b"|" + calls,
        types + b" message B {}",
        b"message Z {}|" + types,
        types + b"|" + calls.replace(b" S ", b" T "),
        types + b" message S {}",
        b"package q.type; message A {}",
    ):
        yield b"\2" + b"|".join((types, calls, second))
    yield b'\3\0// This file is @generated\ninclude!("p.rs"); include!("_.rs");'
    trait = b"trait T { fn m(&self, cx: &Context) {} }"
    yield b'\3\1#[iroh_service(package = "p", name = "T")] ' + trait
    yield b"\3\2" + field(1, message((1, b"b.proto"), (2, b"p"), (4, field(1, b"B"))))


def text() -> Iterator[bytes]:
    yield from (b"1.5", b"500ms", b"1d 2h 3m", b"PT1H", b"16 MiB", "“1s”".encode("utf-16"))
    yield from (b"http://[::1]:7/", b"dns:///example.org:443", b"unix:///run/a.sock", RELAY)
    yield from (KEY.hex().encode(), b"sha256:" + KEY.hex().encode())
    yield from (
        ticket(TICKET),
        b"local:name",
        b"local:///run/a.sock",
        b"ssh -T 'a b' \"./c\" d\\ e",
    )
    yield from (b"https://user:a%40b@example.org:7/?token=c#d", b"user:secret@example.org:7")
    yield b"http://user:secret@proxy.example.org:3128\n.example.com,192.0.2.0/24\nexample.org"
    yield b"00-" + b"1a" * 16 + b"-" + b"2b" * 8 + b"-01"
    yield from (b"a.v1.B,c.D,+", b"1=192.0.2.1\n2=[::1]\n3=localhost", b"node-1=example.org,::1")
    yield from (b"a.img\nb.img", b"a,b\nb=c\na", b"-max-time=1\n-other\n--\n-key")
    yield from (b"unix:/a,b", b"unix:/a, http://[::1]:7\ndns:example.org")
    yield from (b"HTTP/1.1 200 OK\r\nVia: a\r\n\r\nrest", b"\nHTTP/1.0  407\nno header\n\n")
    yield b"HTTP/1.1 100\r\n\r\nHTTP/1.1 103 Early Hints\na: b\n\nHTTP/1.1 200\n\nrest"


def config() -> Iterator[bytes]:
    retry = {"maxAttempts": 3, "initialBackoff": "0.1s", "maxBackoff": "1s", "backoffMultiplier": 2}
    for policy in (
        {"timeout": "1.5s", "waitForReady": True},
        {"retryPolicy": {**retry, "retryableStatusCodes": ["UNAVAILABLE", 8]}},
        {"hedgingPolicy": {"maxAttempts": "2", "hedgingDelay": "1s", "nonFatalStatusCodes": [14]}},
    ):
        method = {"name": [{"service": "a.B", "method": "C"}, {}], **policy}
        yield b"\0" + json.dumps({"methodConfig": [method]}).encode()
    yield b'\0{"retryThrottling": {"maxTokens": 10, "tokenRatio": 0.1}}'
    for section in (ROOT / "rpc/docs/runner.toml").read_bytes().split(b"\n\n"):
        lines = (it.removeprefix(b"# ").split(b"#")[0].strip() for it in section.splitlines())
        yield b"\1" + b"\n".join(lines)
    yield b'\1[iroh]\nrelays = ["%b"]\ncongestion = "bbr"\nmax_silence = "1m"' % RELAY
    yield from (b"\1[limits]\nmax_metadata_bytes = 9000", b'\1listen = "a"', b"\1FUZZED_MODE=grpc")
    certificate = (ROOT / "tests/compat/stored/format-1/relays/relay-ca.pem").read_text()
    yield from (b"\2" + certificate.encode(), b"\2" + ssl.PEM_cert_to_DER_cert(certificate))
    # An Ed25519 key of zeros in PKCS #8.
    yield b"\2" + bytes.fromhex("302e020100300506032b657004220420") + bytes(32)
    yield from (b"\3" + '{"a": [1]} {}'.encode(it) for it in ("utf-8", "utf-8-sig", "utf-16"))
    yield b'\4[a]\ntarget = "http://a:1"\ncert = "~/a"\nrelay_token_for = ["%b"]' % RELAY
    for host in b"Example.org.:80", b"[::1]:80", b"192.0.2.1":
        yield b'\5%b\n[page]\nhosts = ["example.org"]' % host


def stored() -> Iterator[bytes]:
    yield b"\0" + KEY + b"\4" + bytes(6) + KEY + b"\x10" + bytes(18)
    yield from (b'\0{"urls": ["%b"], "token": "a"}' % RELAY, b"\0blixard-01" + b"00" * 36)
    description = b'format = 1\nrelease = "0.1.0"\ncluster = "a"\ncreated = 2001-02-03T04:05:06Z\n'
    for format in tarfile.GNU_FORMAT, tarfile.PAX_FORMAT:
        out = io.BytesIO()
        with tarfile.open(fileobj=out, mode="w", format=format) as archive:
            for name, data in ("backup.toml", description), ("a/b" * 40, b""), ("BLAKE3SUMS", b"a"):
                info = tarfile.TarInfo(name)
                info.size = len(data)
                archive.addfile(info, io.BytesIO(data))
            yield b"\1" + out.getvalue()
    yield from (b"\2\6\0\1state", b"\3" + bytes(range(64)), b"\4" + RELAY)
    yield b"\4blixard-admission 1\npeer key=a name=%20\nremoved key=b role=admin\ntoken issuer=b"
    yield b"\x041 %b 127.0.0.1:1 [::1]:2 https://example.org\n" % KEY.hex().encode()
    yield b"\4blixard-revoked 1\n7\n%b\nsha256:%b\n" % ((KEY.hex().encode(),) * 2)
    yield b"\4nodes/1/machines.redb"


def macros() -> Iterator[bytes]:
    item = rb"^#\[(?:iroh_service|message|derive)(?:\((.*)\))?\]\n((?s:.*?)^\})"
    for path in sorted(ROOT.glob("tests/framework/codegen/ui/*/*.rs")):
        found = re.findall(item, path.read_bytes(), re.MULTILINE)
        yield from (seed for it in found if len(seed := b"\0".join(it)) <= 1024)


def python_client() -> Iterator[bytes]:
    yield from (it[1:] for it in corpus("head") + corpus("frame", "*-0"))
    yield from (*corpus("hello"), TICKET, KEY.hex().encode())


if __name__ == "__main__":
    for seeds in (
        serde_values,
        message_protobuf,
        message_postcard,
        raft,
        head,
        grpc_messages,
        grpc_stream,
        link_connection,
        http1_connection,
        http2_frames,
        transcode,
        schema,
        text,
        config,
        stored,
        macros,
        python_client,
    ):
        folder = Path(sys.argv[1], "cbor" if seeds is serde_values else seeds.__name__)
        folder.mkdir(parents=True, exist_ok=True)
        for index, seed in enumerate(seeds()):
            (folder / f"seed-{index}").write_bytes(seed)
