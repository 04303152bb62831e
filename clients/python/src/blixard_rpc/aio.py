"""The channel for asyncio."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Iterable
from typing import Any, ClassVar, Self, Unpack

import grpc.aio
from grpc import ChannelConnectivity

from . import _aio_call, _aio_interceptors
from ._background import check, obstacle
from ._base import BaseCallable, BaseChannel, Details
from ._call import Deserializer, Serializer
from ._monitor import defer
from ._settings.grpc_options import OptionPairs
from ._settings.options import Options

__all__ = ["Channel"]


class Channel(BaseChannel, grpc.aio.Channel):
    """A `grpc.aio.Channel` to a server on iroh, with the arguments of `blixard_rpc.Channel`.

    It also takes the `interceptors` of `grpc.aio`. Several event loops may share the channel.
    """

    def __init__(
        self,
        target: str,
        options: OptionPairs | None = None,
        compression: grpc.Compression | None = None,
        interceptors: Iterable[grpc.aio.ClientInterceptor] | None = None,
        **settings: Unpack[Options],
    ) -> None:
        self._interceptors = _aio_interceptors.Interceptors(interceptors or ())
        super().__init__(target, options, compression, settings)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    async def close(self, grace: float | None = None) -> None:
        """Closes the connection. Cancels the calls in flight at once, or after `grace` seconds."""
        self._is_open, client = False, self._client
        deadline = time.monotonic() + (grace or 0)
        try:
            if grace:
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(self._interceptors.finished(), grace)
        finally:
            self._interceptors.cancel()
            client.close(max(0.0, deadline - time.monotonic()))
        await client.dialer.monitor.wait(lambda: client.closed or obstacle())

    def get_state(self, try_to_connect: bool = False) -> ChannelConnectivity:
        state = self._client.dialer.state
        if try_to_connect:
            check(obstacle())
            defer(self._client.loop, self._client.dialer.connect)
        return state

    async def wait_for_state_change(self, last_observed_state: ChannelConnectivity) -> None:
        if last_observed_state is ChannelConnectivity.SHUTDOWN:
            self._check_open()
        await self._client.dialer.monitor.wait(lambda: self.get_state() is not last_observed_state)

    async def channel_ready(self) -> None:
        """Dials until the channel is connected."""
        while (state := self.get_state(try_to_connect=True)) is not ChannelConnectivity.READY:
            await self.wait_for_state_change(state)

    def unary_unary(
        self,
        method: str,
        request_serializer: Serializer = None,
        response_deserializer: Deserializer = None,
        _registered_method: bool | None = False,
    ) -> grpc.aio.UnaryUnaryMultiCallable[Any, Any]:
        return _UnaryUnary(self, method, request_serializer, response_deserializer)

    def unary_stream(
        self,
        method: str,
        request_serializer: Serializer = None,
        response_deserializer: Deserializer = None,
        _registered_method: bool | None = False,
    ) -> grpc.aio.UnaryStreamMultiCallable[Any, Any]:
        return _UnaryStream(self, method, request_serializer, response_deserializer)

    def stream_unary(
        self,
        method: str,
        request_serializer: Serializer = None,
        response_deserializer: Deserializer = None,
        _registered_method: bool | None = False,
    ) -> grpc.aio.StreamUnaryMultiCallable[Any, Any]:
        return _StreamUnary(self, method, request_serializer, response_deserializer)

    def stream_stream(
        self,
        method: str,
        request_serializer: Serializer = None,
        response_deserializer: Deserializer = None,
        _registered_method: bool | None = False,
    ) -> grpc.aio.StreamStreamMultiCallable[Any, Any]:
        return _StreamStream(self, method, request_serializer, response_deserializer)


class _Callable(BaseCallable[Channel]):
    _call_type: ClassVar[type[_aio_call.Call]]
    _intercepted_type: ClassVar[type[_aio_interceptors.Call]]

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        details, request = self._bind(*args, **kwargs)
        interceptors, shape = self._channel._interceptors, self._intercepted_type
        if shape not in interceptors.by_shape:
            return self._call(details, request)
        # Contrary to its annotations, grpcio shows the path as bytes.
        path: Any = self._path.encode()
        entries: Any = details.metadata or ()
        shown = grpc.aio.ClientCallDetails(
            path,
            details.timeout,
            _aio_call.Metadata(*entries),
            details.credentials,
            details.wait_for_ready,
        )
        return interceptors.call(shape, self._call_intercepted, shown, request)

    def _call_intercepted(self, shown: Any, request: Any) -> _aio_call.Call:
        codec = self._method.serializer, self._method.deserializer
        details = Details(shown.timeout, shown.metadata, shown.credentials, shown.wait_for_ready)
        return type(self)(self._channel, shown.method, *codec)._call(details, request)

    def _call(self, details: Details, request: Any) -> _aio_call.Call:
        requests = request if self._streams_requests else None
        return self._call_type(self._start(details, request), requests, self._channel)


class _UnaryUnary(_Callable, grpc.aio.UnaryUnaryMultiCallable):  # type: ignore[type-arg]
    _call_type = _aio_call.UnaryUnaryCall
    _intercepted_type = _aio_interceptors.UnaryUnaryCall


class _UnaryStream(_Callable, grpc.aio.UnaryStreamMultiCallable):  # type: ignore[type-arg]
    _call_type = _aio_call.UnaryStreamCall
    _intercepted_type = _aio_interceptors.UnaryStreamCall
    _streams_responses = True


class _StreamUnary(_Callable, grpc.aio.StreamUnaryMultiCallable):  # type: ignore[type-arg]
    _call_type = _aio_call.StreamUnaryCall
    _intercepted_type = _aio_interceptors.StreamUnaryCall
    _streams_requests = True


class _StreamStream(_Callable, grpc.aio.StreamStreamMultiCallable):  # type: ignore[type-arg]
    _call_type = _aio_call.StreamStreamCall
    _intercepted_type = _aio_interceptors.StreamStreamCall
    _streams_requests = _streams_responses = True
