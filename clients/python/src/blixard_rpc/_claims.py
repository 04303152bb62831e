"""The claims in which calls tell a server the types of their stub."""

import functools
import hashlib
import sys
from typing import Any

from grpc import StatusCode

from ._wire import outline
from ._wire.fields import field
from ._wire.outline import Descriptor
from ._wire.status import Status

_ID, _IN_ADVANCE, _AGAIN = b"\x01", b"\x02", b"\x03"
# A proxy may put the outline into the headers of a gRPC call, beside the metadata.
_IN_ADVANCE_BYTES, _AGAIN_BYTES = 4096, 8192


class Claims:
    """The claims of a method, each as a field of a `RequestHead`."""

    def __init__(self, path: str, request: Descriptor, response: Descriptor, streams: bool) -> None:
        room_bytes = _IN_ADVANCE_BYTES if streams else _AGAIN_BYTES
        structure, texts = outline.encode(request, response, room_bytes)
        digest = hashlib.sha1(bytes(16) + structure, usedforsecurity=False).digest()
        self.id = outline.hash_name(path) + digest[:6] + digest[14:16]
        short = field(6, _ID + self.id)
        in_advance = field(6, _IN_ADVANCE + self.id + structure + texts)
        # A stream of requests cannot be sent again. A small outline saves a round trip.
        self.first = in_advance if streams or len(structure) <= outline.NAMED_BYTES else short
        self.later = in_advance if streams else short
        self.again = field(6, _AGAIN + self.id + structure + texts)

    def is_asked(self, status: Status) -> bool:
        """Returns whether the server needs the outline. No handler has seen such a call."""
        wanted = "blixard-schema-wanted", self.id.hex()
        return status.code is StatusCode.FAILED_PRECONDITION and wanted in status.trailers


def claims_of(
    path: str, serializer: Any, deserializer: Any, request: Any, streams: bool
) -> Claims | None:
    """Returns the claims of a call, or `None` unless it uses messages of the `protobuf` package."""
    sent = received = None
    if getattr(serializer, "__name__", None) == "SerializeToString":
        # The function does not know its class.
        sent = None if streams else getattr(request, "DESCRIPTOR", None)
        sent = sent or getattr(_declared(path, deserializer), "input_type", None)
    if getattr(deserializer, "__name__", None) == "FromString":
        received = _class_of(deserializer) or getattr(
            _declared(path, deserializer), "output_type", None
        )
    if sent is None and received is None:
        return None
    return _remembered(path, sent, received, streams)


_remembered = functools.lru_cache(maxsize=1024)(Claims)


def _class_of(deserializer: Any) -> Descriptor:
    return getattr(getattr(deserializer, "__self__", None), "DESCRIPTOR", None)


def _declared(path: str, deserializer: Any) -> Any:
    """Returns the descriptor of the method, which the module of a generated stub has registered."""
    pools = sys.modules.get("google.protobuf.descriptor_pool")
    response = _class_of(deserializer)
    candidates = [response.file.pool] if response else []
    service, _, name = path[1:].partition("/")
    for pool in candidates + ([pools.Default()] if pools else []):
        try:
            method = pool.FindServiceByName(service).methods_by_name[name]
        except KeyError:
            continue
        if response is None or method.output_type is response:
            return method
    return None
