"""Replaces the loop with which iroh 1.2.0 copies outgoing data, one byte at a time.

That loop limits a process to a few MiB per second, and blocks the event loop meanwhile. It is
private to `iroh`, so only the version that the tests cover is changed.
"""

import contextlib
import ctypes
import functools
from importlib import metadata
from typing import Any

from iroh import iroh_ffi


@functools.cache
def install() -> None:
    with contextlib.suppress(metadata.PackageNotFoundError):
        if metadata.version("iroh") == "1.2.0":
            iroh_ffi._UniffiRustBufferBuilder.write = _write  # type: ignore[method-assign]


def _write(self: Any, value: bytes) -> None:
    data = bytes(value)
    with self._reserve(len(data)):
        ctypes.memmove(ctypes.addressof(self.rbuf.data.contents) + self.rbuf.len, data, len(data))
