"""Looks up the names of relays with the resolver of the system.

The `iroh` package asks public resolvers for a name that the system does not find, and has no
setting against that. It therefore learns only of relays that the system finds.
"""

import asyncio
import contextlib
import socket
from urllib.parse import urlsplit

from .._monitor import defer
from .._threads import spawn

# Time for which a client with other paths waits for a slow name server.
_OPTIONAL_SECONDS = 2.0


async def resolvable(urls: list[str], *, is_optional: bool) -> list[str]:
    """Returns the URLs whose host has an address."""
    lookups = [_look_up(urlsplit(url).hostname) for url in urls]
    await asyncio.wait(lookups, timeout=_OPTIONAL_SECONDS if is_optional else None)
    return [
        url for url, found in zip(urls, lookups, strict=True) if found.done() and found.result()
    ]


def _look_up(host: str | None) -> asyncio.Future[bool]:
    loop = asyncio.get_running_loop()
    found: asyncio.Future[bool] = loop.create_future()

    def run() -> None:
        addresses = None
        with contextlib.suppress(OSError, UnicodeError):
            addresses = socket.getaddrinfo(host, None)
        defer(loop, found.set_result, bool(addresses))

    try:
        spawn(run)
    except RuntimeError:
        # Python 3.12 starts no threads during the exit.
        run()
    return found
