"""The target of a channel: a ticket or a key."""

import base64
from typing import NamedTuple

import iroh

from .._wire.fields import read_prefixed, read_varint

_PREFIX = "endpoint"
_KEY_BYTES = 32
_RELAY = 0


class Target(NamedTuple):
    key: iroh.EndpointId
    relays: list[str]
    addresses: list[str]


def parse_target(target: str) -> Target:
    if not isinstance(target, str):
        raise TypeError(f"the target must be a ticket or a key as str, not {type(target).__name__}")
    text = target.lstrip("\ufeff").strip().lower()
    try:
        if not text.startswith(_PREFIX):
            return Target(iroh.EndpointId.from_string(text), [], [])
        ticket = iroh.EndpointTicket.from_string(text)
    except iroh.IrohError:
        why = "is neither a ticket nor the key of a server"
        if text.startswith(_PREFIX):
            why = "is an incomplete or damaged ticket; copy it again"
        # A URL may contain a password or a token, and so may the ticket of an earlier release.
        is_secret = text.startswith(_PREFIX) or any(it in text for it in "@?#")
        raise ValueError(f"{'the target' if is_secret else repr(target)} {why}") from None
    address = ticket.endpoint_addr()
    return Target(address.id(), _relays(ticket), address.direct_addresses())


def _relays(ticket: iroh.EndpointTicket) -> list[str]:
    """Reads all relays, because the `iroh` package reports only the first.

    A ticket is postcard: version (1 byte), key (32), number of paths (varint), and the paths, each
    after its kind (1). iroh writes the relays first, with normalized URLs.
    """
    text = str(ticket).removeprefix(_PREFIX)
    data = base64.b32decode(text + "=" * (-len(text) % 8), casefold=True)
    _, at = read_varint(data, 1 + _KEY_BYTES)
    relays = []
    while at < len(data) and data[at] == _RELAY:
        url, at = read_prefixed(data, at + 1)
        relays.append(url.decode())
    return relays
