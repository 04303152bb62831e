"""The parts of grpcio's interface that are the same with and without asyncio."""

import weakref
from typing import Any, ClassVar, Generic, NamedTuple, TypeVar

import grpc.aio

from ._background import check, obstacle
from ._call import CallState, Deserializer, Method, Serializer
from ._claims import claims_of
from ._credentials import authorize, plugins_of
from ._link.client import Client
from ._settings.grpc_options import OptionPairs, check_compression
from ._settings.options import Options, Settings
from ._wire.heads import encode_path
from ._wire.metadata import Metadata, validate

C = TypeVar("C", bound="BaseChannel")


class ClosedError(grpc.aio.UsageError, ValueError):
    """The channel is closed. grpcio raises one base class with asyncio, and the other without."""


class BaseChannel:
    """Owns a client, and closes it when no stub and no call refers to the channel any more."""

    def __init__(
        self,
        target: str,
        pairs: OptionPairs | None,
        compression: grpc.Compression | None,
        options: Options,
    ) -> None:
        check_compression(compression)
        self._settings = Settings(target, pairs, options)
        self._plugins = plugins_of(options.get("credentials"))
        self._url = f"https://{self._settings.target.key}"
        self._is_open = True
        self._open_client()

    def _open_client(self) -> None:
        self._client = Client(self._settings)
        self._finalizer = weakref.finalize(self, self._client.close)
        self._finalizer.atexit = False

    def _check_open(self) -> None:
        check(obstacle())
        if not self._is_open:
            raise ClosedError("Cannot invoke RPC on closed channel!")
        if not self._finalizer.alive:
            # The cycle collector clears weak references before it runs the `__del__` of an owner.
            self._open_client()


class Details(NamedTuple):
    """The settings of one call."""

    timeout: float | None
    metadata: Metadata | None
    credentials: grpc.CallCredentials | None
    wait_for_ready: bool | None

    def __repr__(self) -> str:
        return f"Details(timeout={self.timeout}, wait_for_ready={self.wait_for_ready}, ...)"


class BaseCallable(Generic[C]):
    """A method of a stub."""

    _streams_requests: ClassVar[bool] = False
    _streams_responses: ClassVar[bool] = False

    def __init__(
        self, channel: C, path: str | bytes, serializer: Serializer, deserializer: Deserializer
    ) -> None:
        self._channel = channel
        self._path = path if isinstance(path, str) else path.decode()
        shape = self._streams_requests, self._streams_responses
        self._method = Method(encode_path(self._path), serializer, deserializer, *shape)

    def _bind(
        self,
        request: Any = None,
        timeout: float | None = None,
        metadata: Metadata | None = None,
        credentials: grpc.CallCredentials | None = None,
        wait_for_ready: bool | None = None,
        compression: grpc.Compression | None = None,
        *,
        request_iterator: Any = None,
    ) -> tuple[Details, Any]:
        """Takes grpcio's arguments. Returns the details, and the request or its iterator."""
        self._channel._check_open()
        check_compression(compression)
        details = Details(timeout, metadata, credentials, wait_for_ready)
        return details, request_iterator if request is None else request

    def _start(self, details: Details, request: Any) -> CallState:
        channel, client = self._channel, self._channel._client
        pairs = validate(details.metadata) if details.metadata else []
        waits = bool(details.wait_for_ready)
        call = CallState(self._method, client.limits, details.timeout, pairs, waits)
        codec = self._method.serializer, self._method.deserializer
        call.claims = claims_of(self._path, *codec, request, self._streams_requests)
        if not self._streams_requests:
            call.write(request)
        if plugins := channel._plugins + plugins_of(details.credentials):
            authorize(call, plugins, channel._url + self._path)
        client.start(call)
        return call
