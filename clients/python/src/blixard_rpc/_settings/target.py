"""The target of a channel: a ticket or a key."""

import base64
import re
from dataclasses import dataclass, field

import iroh

from .._wire.fields import read_prefixed, read_varint

_PREFIX = "endpoint"
_KEY_BYTES = 32
_RELAY = 0
_SECRET_MARK = b"\0secret"
_SECRET_BYTES = 16
# A part of a ticket that is as long as its secret in base32, or a password or a token in a URL.
_MAY_BE_SECRET = re.compile(r"[a-z0-9]{26}|[@?#]")


@dataclass(frozen=True)
class Target:
    key: iroh.EndpointId
    # The URLs in the ticket of an earlier release may contain tokens.
    relays: list[str] = field(repr=False)
    addresses: list[str]
    secret: bytes | None = field(repr=False)


def parse_target(target: str) -> Target:
    if not isinstance(target, str):
        raise TypeError(f"the target must be a ticket or a key as str, not {type(target).__name__}")
    text = target.lstrip("\ufeff").strip().lower()
    try:
        if not text.startswith(_PREFIX):
            return Target(iroh.EndpointId.from_string(text), [], [], None)
        ticket = iroh.EndpointTicket.from_string(text)
        secret = _secret(_bytes(text), _bytes(str(ticket)))
    except (iroh.IrohError, ValueError):
        why = "is neither a ticket nor the key of a server"
        if text.startswith(_PREFIX):
            why = "is an incomplete or damaged ticket; copy it again"
        is_secret = text.startswith(_PREFIX) or _MAY_BE_SECRET.search(text)
        raise ValueError(f"{'the target' if is_secret else repr(target)} {why}") from None
    address = ticket.endpoint_addr()
    return Target(address.id(), _relays(ticket), address.direct_addresses(), secret)


def _bytes(ticket: str) -> bytes:
    text = ticket.removeprefix(_PREFIX)
    return base64.b32decode(text + "=" * (-len(text) % 8), casefold=True)


def _secret(data: bytes, known: bytes) -> bytes | None:
    """Returns the secret at the end of a ticket. iroh reads only the `known` bytes before it."""
    if data[:-_SECRET_BYTES].endswith(_SECRET_MARK):
        return data[-_SECRET_BYTES:]
    # Newer versions of iroh append the scopes of IPv6 addresses, which never begin with zero.
    if data.startswith(known + b"\0"):
        raise ValueError("the secret is damaged")
    return None


def _relays(ticket: iroh.EndpointTicket) -> list[str]:
    """Reads all relays, because the `iroh` package reports only the first.

    A ticket is postcard: version (1 byte), key (32), number of paths (varint), and the paths, each
    after its kind (1). iroh writes the relays first, with normalized URLs.
    """
    data = _bytes(str(ticket))
    _, at = read_varint(data, 1 + _KEY_BYTES)
    relays = []
    while at < len(data) and data[at] == _RELAY:
        url, at = read_prefixed(data, at + 1)
        relays.append(url.decode())
    return relays
