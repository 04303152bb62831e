"""The parts of grpcio's interface that are the same with and without asyncio."""

import asyncio
import contextlib
import weakref
from collections.abc import Callable
from typing import Any, ClassVar, Generic, TypeVar

import grpc

from ._call import CallState, Deserializer, Method, Serializer
from ._link.client import Client
from ._wire.heads import encode_path
from ._wire.metadata import Metadata, validate

C = TypeVar("C", bound="BaseChannel")


class BaseChannel:
    """Owns a client, and closes it when no stub and no call refers to the channel any more."""

    def __init__(self, client: Client) -> None:
        self._client = client
        weakref.finalize(self, defer, client.loop, client.begin_closing).atexit = False


class BaseCallable(Generic[C]):
    """A method of a stub."""

    _streams_requests: ClassVar[bool] = False
    _streams_responses: ClassVar[bool] = False

    def __init__(
        self, channel: C, path: str, serializer: Serializer, deserializer: Deserializer
    ) -> None:
        self._channel = channel
        shape = self._streams_requests, self._streams_responses
        self._method = Method(encode_path(path), serializer, deserializer, *shape)

    def _start(
        self,
        request: Any = None,
        timeout: float | None = None,
        metadata: Metadata | None = None,
        credentials: grpc.CallCredentials | None = None,
        wait_for_ready: bool | None = None,
        compression: grpc.Compression | None = None,
        *,
        request_iterator: Any = None,
    ) -> tuple[CallState, Any]:
        """Starts a call with grpcio's arguments. Also returns its iterator of requests."""
        if credentials is not None:
            raise ValueError("call credentials are not supported: pass the token as metadata")
        client = self._channel._client
        pairs = validate(metadata) if metadata else []
        call = CallState(self._method, client.limits, timeout, pairs, bool(wait_for_ready))
        if not self._streams_requests:
            call.write(request)
        elif request is not None:
            request_iterator = request
        client.start(call)
        return call, request_iterator


def defer(loop: asyncio.AbstractEventLoop, function: Callable[[], object]) -> None:
    """Schedules a function for a finalizer, which may run in any thread and under any lock."""
    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(function)
