"""Writes the seeds of the targets that have no corpus in `corpus/`: `seeds.py FOLDER`."""

import base64
import gzip
import io
import json
import re
import ssl
import sys
import tarfile
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

from blixard_rpc._wire import frames, heads
from blixard_rpc._wire.fields import Fields, field, varint
from blixard_rpc._wire.frames import Kind

ROOT = Path(__file__).resolve().parent.parent
# The base point of Ed25519 is a valid public key.
KEY = b"\x58" + b"\x66" * 31
RELAY = b"https://relay.example.org/?a=b&token=secret"
TICKET = b"\0" + KEY + b"\2\0" + varint(len(RELAY)) + RELAY + b"\1\0\x7f\0\0\1\7"
MESSAGE = field(1, b"hello")
COUNT = field(1, 2)


def compressed(data: bytes) -> dict[bytes, bytes]:
    """Returns less than 256 bytes in each encoding. The frame of zstd has one raw block."""
    block = (len(data) << 3 | 1).to_bytes(3, "little") + data
    zstd = b"\x28\xb5\x2f\xfd\x20" + bytes([len(data)]) + block
    return {b"identity": data, b"gzip": gzip.compress(data, mtime=0), b"zstd": zstd}


def message(*fields: tuple[int, int | bytes]) -> bytes:
    return b"".join(field(*it) for it in fields)


def corpus(target: str, pattern: str = "*") -> list[bytes]:
    return [it.read_bytes() for it in sorted((ROOT / "fuzz/corpus" / target).glob(pattern))]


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
    def frame(kind: int, flags: int, payload: bytes) -> bytes:
        return len(payload).to_bytes(3, "big") + bytes([kind, flags, 0, 0, 0, 0]) + payload

    yield from corpus("grpc_connection", "*-3")
    start = b"\3PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, b"\0\6\0\0\1\0")
    yield start + frame(1, 0, b"\x41\4/a%b\0\x0a:auth") + frame(9, 4, b"ority\x82\x61\x5f")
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
    for number in range(1, 27):
        yield b"\2" + field(number, 5)
        yield b"\0" + field(number, message((1, 1), (2, 5)))
    yield b"\0" + field(19, message((1, b"type.googleapis.com/fuzz.v1.All"), (2, field(1, 1))))


def schema() -> Iterator[bytes]:
    for pattern in "fuzz/*.proto", "tests/grpc/imported/proto/**/*.proto":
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
    yield b"endpoint" + base64.b32encode(TICKET).rstrip(b"=").lower()
    yield b"http://user:secret@proxy.example.org:3128\n.example.com,192.0.2.0/24\nexample.org"
    yield b"00-" + b"1a" * 16 + b"-" + b"2b" * 8 + b"-01"
    yield from (b"a.v1.B,c.D,+", b"1=192.0.2.1\n2=[::1]\n3=localhost", b"node-1=example.org,::1")
    yield from (b"a.img\nb.img", b"a,b\nb=c\na", b"-max-time=1\n-other\n--\n-key")
    yield from (b"unix:/a,b", b"unix:/a, http://[::1]:7\ndns:example.org")
    yield from (b"HTTP/1.1 200 OK\r\nVia: a\r\n\r\nrest", b"\nHTTP/1.0  407\nno header\n\n")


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
    certificate = (ROOT / "tests/stored/format-1/relays/relay-ca.pem").read_text()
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
    for path in sorted(ROOT.glob("tests/ui/*/*.rs")):
        found = re.findall(item, path.read_bytes(), re.MULTILINE)
        yield from (seed for it in found if len(seed := b"\0".join(it)) <= 1024)


def python_client() -> Iterator[bytes]:
    yield from (it[1:] for it in corpus("head") + corpus("frame", "*-0"))
    yield from (*corpus("hello"), TICKET, KEY.hex().encode())


if __name__ == "__main__":
    for seeds in (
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
        folder = Path(sys.argv[1], seeds.__name__)
        folder.mkdir(parents=True, exist_ok=True)
        for index, seed in enumerate(seeds()):
            (folder / f"seed-{index}").write_bytes(seed)
