"""The settings of a channel."""

import os
from collections.abc import Mapping
from typing import TypedDict

import grpc
import iroh

from .._wire.limits import MESSAGE_BYTES, Limits
from .grpc_options import GrpcOptions, OptionPairs
from .keys import load_or_create_key
from .target import parse_target
from .tokens import Tokens

# Settings of the Rust client for which the `iroh` package has no interface.
_ONLY_IN_RUST = {"relay_ca", "relay_only", "public_dns", "max_silence", "congestion"}


class Options(TypedDict, total=False):
    """Keyword arguments of both channels, as described at `blixard_rpc.Channel`."""

    key_file: str | os.PathLike[str] | None
    endpoint: iroh.Endpoint | None
    credentials: grpc.CallCredentials | None
    internet: bool
    relay_token_for: Mapping[str, str] | None
    connect_timeout: float
    ping_timeout: float
    max_message_bytes: int
    max_metadata_bytes: int


class Settings:
    """Validated options, with their defaults."""

    def __init__(self, target: str, pairs: OptionPairs | None, options: Options) -> None:
        if missing := options.keys() & _ONLY_IN_RUST:
            raise TypeError(f"the `iroh` package lacks {min(missing)}: use `blixard proxy`")
        if "relay_token" in options:
            raise TypeError(
                "a token is sent only to a relay that you name, because a ticket can name any "
                "relay: write relay_token_for={url: token}"
            )
        if unknown := options.keys() - Options.__optional_keys__:
            known = ", ".join(Options.__annotations__)
            raise TypeError(f"unknown option {min(unknown)!r}; a channel takes {known}")
        self.target = parse_target(target)
        self.grpc = GrpcOptions(pairs)
        self.connect_timeout = options.get("connect_timeout", 10.0)
        self.ping_timeout = options.get("ping_timeout", 75.0)
        if not (self.connect_timeout > 0 and self.ping_timeout > 0):
            raise ValueError("connect_timeout and ping_timeout must be positive")
        self.limits = Limits(
            options.get("max_message_bytes", MESSAGE_BYTES),
            options.get("max_metadata_bytes", self.grpc.metadata_bytes),
            self.grpc.send_bytes,
            self.grpc.receive_bytes,
        )
        self.endpoint = options.get("endpoint")
        self.tokens = Tokens(options.get("relay_token_for") or {})
        if self.tokens and self.endpoint is not None:
            raise ValueError("an endpoint has its own relays: set the tokens in its RelayMap")
        self.internet = options.get("internet", False)
        if not isinstance(self.internet, bool):
            raise TypeError("internet must be True or False")
        if self.internet and self.endpoint is not None:
            raise ValueError("an endpoint has its own lookup: pass either internet or endpoint")
        if not (self.target.relays or self.target.addresses or self.internet or self.endpoint):
            raise ValueError(
                "a key has no address: pass the server's ticket, an endpoint that can find the "
                "key, or internet=True to ask the public lookup of n0"
            )
        key_file = options.get("key_file")
        if key_file is not None and self.endpoint is not None:
            raise ValueError("an endpoint has its own key: pass either key_file or endpoint")
        self.key = None if key_file is None else load_or_create_key(key_file)
