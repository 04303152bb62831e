"""The target and the settings of a channel."""

import os
from typing import TypedDict

import iroh

from ._keys import load_or_create_key
from ._wire.limits import MESSAGE_BYTES, METADATA_BYTES, Limits


class Options(TypedDict, total=False):
    """Keyword arguments of both channels, as described at `blixard_rpc.Channel`."""

    key_file: str | os.PathLike[str] | None
    endpoint: iroh.Endpoint | None
    connect_timeout: float
    ping_timeout: float
    max_message_bytes: int
    max_metadata_bytes: int


class Settings:
    """Validated options, with their defaults."""

    def __init__(self, target: str, options: Options) -> None:
        if unknown := options.keys() - Options.__optional_keys__:
            known = ", ".join(Options.__annotations__)
            raise TypeError(f"unknown option {min(unknown)!r}; a channel takes {known}")
        self.address = _parse_target(target)
        self.connect_timeout = options.get("connect_timeout", 10.0)
        self.ping_timeout = options.get("ping_timeout", 75.0)
        if not (self.connect_timeout > 0 and self.ping_timeout > 0):
            raise ValueError("connect_timeout and ping_timeout must be positive")
        self.limits = Limits(
            options.get("max_message_bytes", MESSAGE_BYTES),
            options.get("max_metadata_bytes", METADATA_BYTES),
        )
        self.endpoint = options.get("endpoint")
        key_file = options.get("key_file")
        if key_file is not None and self.endpoint is not None:
            raise ValueError("an endpoint has its own key: pass either key_file or endpoint")
        self.key = None if key_file is None else load_or_create_key(key_file)


def _parse_target(target: str) -> iroh.EndpointAddr:
    if not isinstance(target, str):
        raise TypeError(f"the target must be a ticket or a key as str, not {type(target).__name__}")
    text = target.lstrip("\ufeff").strip().lower()
    try:
        if text.startswith("endpoint"):
            return iroh.EndpointTicket.from_string(text).endpoint_addr()
        return iroh.EndpointAddr(iroh.EndpointId.from_string(text), None, [])
    except iroh.IrohError:
        why = "is neither a ticket nor the key of a server"
        if text.startswith("endpoint"):
            why = "is an incomplete or damaged ticket; copy it again"
        raise ValueError(f"{target!r} {why}") from None
