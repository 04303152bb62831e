"""Decides which relay receives which token, by the rules in docs/NETWORKS.md."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from urllib.parse import parse_qsl, urlencode, urlsplit

_PORTS = {"http": 80, "https": 443}


@dataclass
class Relay:
    """A relay of a ticket. The URL contains no token."""

    url: str
    token: str | None = field(repr=False)


class Tokens:
    """The tokens of the relays that the user has named."""

    def __init__(self, bound: Mapping[str, str]) -> None:
        if not isinstance(bound, Mapping):
            raise TypeError("relay_token_for must map the URLs of relays to their tokens")
        self._bound = {_origin(url): _parse(token) for url, token in bound.items()}
        if not all(scheme in _PORTS and host for scheme, host, _ in self._bound):
            raise ValueError("the keys of relay_token_for must be URLs with http:// or https://")

    def __bool__(self) -> bool:
        return bool(self._bound)

    def assign(self, url: str) -> Relay:
        parts = urlsplit(url)
        query = parse_qsl(parts.query, keep_blank_values=True)
        if (in_url := dict(query).get("token")) is not None:
            url = parts._replace(query=urlencode([it for it in query if it[0] != "token"])).geturl()
        # The token in an old ticket may have been replaced.
        return Relay(url, self._bound.get(_origin(url)) or in_url)


def _parse(token: str) -> str:
    if not isinstance(token, str):
        raise TypeError(f"the token of a relay must be a str, not {type(token).__name__}")
    token = token.lstrip("\ufeff").strip()
    if not (token and token.isascii() and token.isprintable()):
        raise ValueError("the token of a relay must be one line of printable ASCII characters")
    return token


def _origin(url: str) -> tuple[str, str, int | None]:
    try:
        parts = urlsplit(url)
        port = parts.port or _PORTS.get(parts.scheme)
    except ValueError:
        # The original error repeats the port, which may be a part of a password.
        raise ValueError("the URL of a relay has an invalid host or port") from None
    return parts.scheme, (parts.hostname or "").rstrip("."), port
