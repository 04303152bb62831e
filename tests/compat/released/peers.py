"""Runs the peers of a build, which is `released` or `current`."""

import os
import subprocess
import sys
from contextlib import contextmanager

from build import OUTPUT, sources_of
from copies import HERE, ROOT


def peer(build):
    return OUTPUT / build / "released-peer"


@contextmanager
def running(build, *arguments):
    """Starts the peer in Rust, and ends it by closing its input."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([peer(build), *arguments], text=True, **pipes) as process:
        yield process
    assert process.returncode == 0


def call_from_python(build, ticket):
    """Runs `python_client.py`, and returns "OK" or its errors."""
    sources = (ROOT if build == "current" else sources_of("peers")) / "clients/python/src"
    ran = subprocess.run(
        [sys.executable, HERE / "python_client.py", ticket],
        env=os.environ | {"PYTHONPATH": str(sources)},
        stderr=subprocess.PIPE,
        text=True,
    )
    return ran.stderr if ran.returncode else "OK"
