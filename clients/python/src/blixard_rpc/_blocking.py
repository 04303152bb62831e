"""The blocking channel."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from typing import Any, Self, Unpack

import grpc

from ._background import CLOSE_SECONDS, check, obstacle, obstacle_to_blocking
from ._base import BaseCallable, BaseChannel
from ._blocking_call import Call
from ._call import CallState, Deserializer, Serializer
from ._settings.grpc_options import OptionPairs
from ._settings.options import Options
from ._threads import Callbacks, spawn


class Channel(BaseChannel, grpc.Channel):
    """A `grpc.Channel` to a server on iroh. Threads may share it.

    The first call connects, and later calls reconnect when necessary.

    Args:
        target: The ticket of the server. A key alone needs `internet` or `endpoint`.
        options: grpcio's pairs of name and value, such as `grpc.max_receive_message_length`.
        compression: Has no effect, and causes a warning.
        credentials: `grpc.CallCredentials` for all calls.
        key_file: File with the secret key of the client, which is created if it is missing.
            Without a file, each channel has a new key.
        endpoint: An `iroh.Endpoint` from which to dial. The channel does not close it.
        internet: Whether to use the address lookup and all public relays of n0.
        relay_token_for: Tokens by the URL of their relay. No other relay receives them.
        connect_timeout: Seconds for one attempt to connect; 10 by default.
        ping_timeout: Seconds for the server's answer to a ping; 75 by default.
        max_message_bytes: Limit for a message; 10 MiB by default, at most 1 GiB.
        max_metadata_bytes: Limit for metadata; 8 KiB by default, at most 128 KiB.

    Raises:
        ValueError: The target or an option is invalid.
        KeyFileError: The key file cannot be used.
        RuntimeError: iroh cannot run in this process, such as after a fork or under gevent.
    """

    def __init__(
        self,
        target: str,
        options: OptionPairs | None = None,
        compression: grpc.Compression | None = None,
        **settings: Unpack[Options],
    ) -> None:
        super().__init__(target, options, compression, settings)
        self._callbacks = Callbacks()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Cancels the calls in flight, and closes the connection."""
        self._is_open, client = False, self._client
        if not client.closed:
            client.close()
            if not obstacle_to_blocking():
                client.dialer.monitor.block(lambda: client.closed, CLOSE_SECONDS)

    def subscribe(
        self, callback: Callable[[grpc.ChannelConnectivity], None], try_to_connect: bool = False
    ) -> None:
        """Reports the current connectivity and each change, in another thread."""
        check(obstacle())
        dialer, listener = self._client.dialer, self._callbacks.wrap(callback)

        def add() -> None:
            dialer.listeners[callback] = listener
            listener(dialer.state)
            if try_to_connect:
                dialer.connect()

        self._client.loop.call_soon_threadsafe(add)

    def unsubscribe(self, callback: Callable[[grpc.ChannelConnectivity], None]) -> None:
        self._client.loop.call_soon_threadsafe(self._client.dialer.listeners.pop, callback, None)

    def unary_unary(
        self,
        method: str,
        request_serializer: Serializer = None,
        response_deserializer: Deserializer = None,
        _registered_method: bool | None = False,
    ) -> grpc.UnaryUnaryMultiCallable[Any, Any]:
        return _UnaryUnary(self, method, request_serializer, response_deserializer)

    def unary_stream(
        self,
        method: str,
        request_serializer: Serializer = None,
        response_deserializer: Deserializer = None,
        _registered_method: bool | None = False,
    ) -> grpc.UnaryStreamMultiCallable[Any, Any]:
        return _UnaryStream(self, method, request_serializer, response_deserializer)

    def stream_unary(
        self,
        method: str,
        request_serializer: Serializer = None,
        response_deserializer: Deserializer = None,
        _registered_method: bool | None = False,
    ) -> grpc.StreamUnaryMultiCallable[Any, Any]:
        return _StreamUnary(self, method, request_serializer, response_deserializer)

    def stream_stream(
        self,
        method: str,
        request_serializer: Serializer = None,
        response_deserializer: Deserializer = None,
        _registered_method: bool | None = False,
    ) -> grpc.StreamStreamMultiCallable[Any, Any]:
        return _StreamStream(self, method, request_serializer, response_deserializer)


class _Callable(BaseCallable[Channel]):
    def _call(self, *args: Any, **kwargs: Any) -> Any:
        details, request = self._bind(*args, **kwargs)
        state = self._start(details, request)
        if self._streams_requests:
            spawn(_feed, state, request)
        return Call(state, self._channel, self._channel._callbacks)


class _SingleResponse(_Callable):
    future = _Callable._call

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        return self.with_call(*args, **kwargs)[0]

    def with_call(self, *args: Any, **kwargs: Any) -> tuple[Any, grpc.Call]:
        call = self._call(*args, **kwargs)
        try:
            return call.result(), call
        finally:
            # Ctrl-C also cancels the handler.
            call.cancel()


class _UnaryUnary(_SingleResponse, grpc.UnaryUnaryMultiCallable):  # type: ignore[type-arg]
    pass


class _UnaryStream(_Callable, grpc.UnaryStreamMultiCallable):  # type: ignore[type-arg]
    _streams_responses = True
    __call__ = _Callable._call


class _StreamUnary(_SingleResponse, grpc.StreamUnaryMultiCallable):  # type: ignore[type-arg]
    _streams_requests = True


class _StreamStream(_Callable, grpc.StreamStreamMultiCallable):  # type: ignore[type-arg]
    _streams_requests = _streams_responses = True
    __call__ = _Callable._call


def _feed(state: CallState, requests: Any) -> None:
    try:
        if hasattr(requests, "__next__"):
            # grpcio does not need `__iter__`.
            requests = map(next, itertools.repeat(requests))
        for request in requests:
            if not state.write(request):
                state.monitor.block(state.writable)
            if state.done():
                return
        state.half_close()
    except BaseException as error:
        state.fail_requests(error)
