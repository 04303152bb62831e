"""The event loop that all blocking channels share."""

import asyncio
import atexit
import threading
import weakref

from ._link.client import Client
from ._options import Settings

_lock = threading.Lock()
_loop: asyncio.AbstractEventLoop | None = None
_clients: weakref.WeakSet[Client] = weakref.WeakSet()


def open_client(settings: Settings) -> Client:
    global _loop
    with _lock:
        if _loop is None:
            _loop = asyncio.new_event_loop()
            threading.Thread(target=_loop.run_forever, name="blixard-rpc", daemon=True).start()
            # iroh must not call into an interpreter that is being finalized.
            atexit.register(lambda: close(*_clients))
        client = Client(settings, _loop)
        _clients.add(client)
        return client


def close(*clients: Client) -> None:
    if not Client.is_forked():
        for closing in [asyncio.run_coroutine_threadsafe(it.close(), it.loop) for it in clients]:
            closing.result()
