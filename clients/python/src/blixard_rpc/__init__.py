"""Channels for grpcio stubs that call blixard-rpc servers over iroh.

`Channel` blocks, and `aio.Channel` is for asyncio.
"""

from . import aio
from ._blocking import Channel
from ._settings.keys import KeyFileError, load_or_create_key

__all__ = ["Channel", "KeyFileError", "aio", "load_or_create_key"]
