"""grpcio's `options` and `compression`. A setting that iroh cannot honour is reported."""

import json
import re
import warnings
from collections.abc import Iterable
from typing import Any

import grpc

from .._wire.limits import MAX_MESSAGE_BYTES, MAX_METADATA_BYTES, METADATA_BYTES

OptionPairs = Iterable[tuple[str | bytes, Any]]

# These tune TCP, HTTP/2, DNS, balancing and grpcio's internals. No call depends on them.
_TUNING = re.compile(
    r"grpc\.(http2[._].*|keepalive_.*|dns_.*|(experimental\.)?tcp_.*|so_reuseport|lb_policy_name"
    r"|use_local_subchannel_pool|enable_(http_proxy|channelz)|client_idle_timeout_ms"
    r"|max_(concurrent_streams|connection_.*|message_length)|min_reconnect_backoff_ms"
    r"|optimization_target|service_config_disable_resolution|per_rpc_retry_buffer_size)"
)


class GrpcOptions:
    """The options that have a meaning on iroh. `None` stands for a missing limit."""

    def __init__(self, options: OptionPairs | None) -> None:
        self._unused: dict[str, Any] = {}
        for option in options or ():
            match option:
                case (str(name) | bytes(name), value):
                    self._unused.setdefault(name if isinstance(name, str) else name.decode(), value)
                case _:
                    raise ValueError("options must be a sequence of pairs: (name, value)")

        self.send_bytes = self._size("max_send_message_length", MAX_MESSAGE_BYTES)
        self.receive_bytes = self._size("max_receive_message_length", MAX_MESSAGE_BYTES)
        self.metadata_bytes = max(
            self._size("max_metadata_size", MAX_METADATA_BYTES) or 0,
            self._size("absolute_max_metadata_size", MAX_METADATA_BYTES) or 0,
            METADATA_BYTES,
        )
        self.retries = bool(self._integer("enable_retries", 1))
        self.min_backoff = max(self._integer("initial_reconnect_backoff_ms", 50), 1) / 1000
        self.max_backoff = max(self._integer("max_reconnect_backoff_ms", 2000), 1) / 1000
        check_compression(self._integer("default_compression_algorithm", 0))
        _check_service_config(self._unused.pop("grpc.service_config", "{}"))
        for name in self._unused:
            if name.startswith("grpc.") and not _TUNING.fullmatch(name):
                _warn(f"the option {name}")

    def _integer(self, name: str, default: int) -> int:
        value = self._unused.pop(f"grpc.{name}", default)
        if not isinstance(value, int):
            raise TypeError(f"the option grpc.{name} must be an int, not {type(value).__name__}")
        return value

    def _size(self, name: str, max_bytes: int) -> int | None:
        if f"grpc.{name}" not in self._unused:
            return None
        size = self._integer(name, 0)
        return size if 0 <= size <= max_bytes else max_bytes


def check_compression(compression: grpc.Compression | int | None) -> None:
    if compression:
        _warn("compression")


def _check_service_config(text: str | bytes) -> None:
    try:
        has_policies = json.loads(text).get("methodConfig")
    except (AttributeError, TypeError, ValueError):
        raise ValueError("the option grpc.service_config must be a JSON object") from None
    if has_policies:
        raise ValueError(
            "blixard_rpc does not apply the methodConfig of grpc.service_config: "
            "use a channel of grpcio with `blixard proxy` and its --service-config"
        )


def _warn(setting: str) -> None:
    warnings.warn(f"{setting} has no effect in blixard_rpc", RuntimeWarning, stacklevel=1)
