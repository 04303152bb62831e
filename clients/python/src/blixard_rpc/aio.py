"""The channel for asyncio."""

from __future__ import annotations

import asyncio
from typing import Any, ClassVar, Self, Unpack

import grpc.aio
from grpc import ChannelConnectivity

from . import _aio_call
from ._base import BaseCallable, BaseChannel
from ._call import Deserializer, Serializer
from ._link.client import Client
from ._options import Options, Settings

__all__ = ["Channel"]


class Channel(BaseChannel, grpc.aio.Channel):
    """A `grpc.aio.Channel` to a server on iroh, with the arguments of `blixard_rpc.Channel`.

    Create, use and close it within one running event loop.
    """

    def __init__(self, target: str, **options: Unpack[Options]) -> None:
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:
            why = "create this channel in a coroutine, or use the blocking blixard_rpc.Channel"
            raise RuntimeError(why) from None
        super().__init__(Client(Settings(target, options), loop))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    async def close(self, grace: float | None = None) -> None:
        """Closes the connection. Cancels the calls in flight at once, or after `grace` seconds."""
        await self._client.close(grace)

    def get_state(self, try_to_connect: bool = False) -> ChannelConnectivity:
        if try_to_connect:
            self._client.dialer.connect()
        return self._client.dialer.state

    async def wait_for_state_change(self, last_observed_state: ChannelConnectivity) -> None:
        await self._client.dialer.monitor.wait(lambda: self.get_state() is not last_observed_state)

    async def channel_ready(self) -> None:
        """Dials until the channel is connected."""
        while (state := self.get_state(try_to_connect=True)) is not ChannelConnectivity.READY:
            if state is ChannelConnectivity.SHUTDOWN:
                raise grpc.aio.UsageError("the channel is closed")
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

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        return self._call_type(*self._start(*args, **kwargs), self._channel)


class _UnaryUnary(_Callable, grpc.aio.UnaryUnaryMultiCallable):  # type: ignore[type-arg]
    _call_type = _aio_call.UnaryUnaryCall


class _UnaryStream(_Callable, grpc.aio.UnaryStreamMultiCallable):  # type: ignore[type-arg]
    _call_type = _aio_call.UnaryStreamCall
    _streams_responses = True


class _StreamUnary(_Callable, grpc.aio.StreamUnaryMultiCallable):  # type: ignore[type-arg]
    _call_type = _aio_call.StreamUnaryCall
    _streams_requests = True


class _StreamStream(_Callable, grpc.aio.StreamStreamMultiCallable):  # type: ignore[type-arg]
    _call_type = _aio_call.StreamStreamCall
    _streams_requests = _streams_responses = True
