"""The heads of requests, responses and statuses, and the hello."""

import contextlib
from typing import NamedTuple

from grpc import StatusCode

from . import metadata
from .fields import Fields, field
from .frames import VERSION
from .limits import METADATA_BYTES, PATH_BYTES, SERVICES, Limits
from .status import Entry, Malformed, Status, TooLarge

_CODES = {code.value[0]: code for code in StatusCode}
_MAX_TIMEOUT_US = 2**64 - 1


class Hello(NamedTuple):
    """The fields of a server's hello that a client without postcard needs."""

    max_calls: int
    draining: bool
    max_metadata_bytes: int


def encode_hello(priority: int, secret: bytes | None = None) -> bytes:
    hello = field(1, VERSION) + field(2, priority) + field(3, 0) + field(5, False)
    return hello + field(9, secret) if secret else hello


def decode_hello(payload: bytes) -> Hello:
    hello = Fields(payload)
    if hello.integer(1) != VERSION or len(hello.repeated(4)) > SERVICES:
        raise Malformed("an invalid hello")
    return Hello(
        max_calls=max(hello.integer(3), 1),
        draining=bool(hello.integer(5)),
        max_metadata_bytes=max(hello.integer(6), METADATA_BYTES),
    )


def encode_path(path: str) -> bytes:
    """Returns the part of a `RequestHead` that all calls of a method share."""
    if not path.startswith("/") or len(path.encode()) > PATH_BYTES:
        raise ValueError(f"{path!r} is not a path such as /package.Service/Method, within 1 KiB")
    return field(1, path.encode())


def encode_request(
    path: bytes, timeout: float | None, pairs: metadata.Pairs, limit_bytes: int
) -> bytes:
    head = path
    if timeout is not None:
        head += field(2, int(min(timeout * 1e6, _MAX_TIMEOUT_US)))
    if pairs:
        head += metadata.encode(3, pairs, limit_bytes)
    return head


def decode_response(payload: bytes, limits: Limits) -> tuple[tuple[Entry, ...], tuple[Entry, ...]]:
    """Returns the initial and the trailing metadata."""
    if not payload:
        return (), ()
    head, limit = Fields(payload), limits.response_metadata_bytes
    return metadata.decode(head.repeated(1), limit), metadata.decode(head.repeated(2), limit)


def decode_status(payload: bytes, limits: Limits) -> Status:
    """Decodes a `StatusHead`. Its details become the trailer that `grpcio-status` reads."""
    head, limit = Fields(payload), limits.response_metadata_bytes
    code = _CODES.get(head.integer(1), StatusCode.UNKNOWN)
    if code is StatusCode.OK:
        raise Malformed("an error with the code OK")
    message = head.single(2)[: limit // 2].decode(errors="replace")
    trailers = metadata.decode(head.repeated(3), limit)
    with contextlib.suppress(TooLarge):
        trailers = metadata.decode(head.repeated(7), limit) or trailers

    # A `Detail` has the encoding of the `Any` in a `google.rpc.Status`.
    details = head.single(6) or b"".join(field(3, detail) for detail in head.repeated(4))
    if 0 < len(details) <= limits.details_bytes:
        if not head.single(6):
            details = field(1, code.value[0]) + field(2, message.encode()) + details
        trailers += (Entry("grpc-status-details-bin", details),)
    return Status(code, message, trailers, not_accepted=bool(head.integer(5)))
