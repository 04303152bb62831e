"""Programs, and helpers for assertions."""

import contextlib
import os
import subprocess
import time
from pathlib import Path

import grpc
import pytest

ROOT = Path(__file__).parents[3]
PROGRAMS = Path(os.environ.get("BLIXARD_PROGRAMS", ROOT / "target/debug"))
BLIXARD = PROGRAMS / "blixard"
QUICKSTART = PROGRAMS / "examples/quickstart"
GREET = "/quickstart.v1.Greeter/Greet"
ECHO = "/quickstart.v1.Greeter/Echo"
# Seconds for anything that must happen. No test depends on the speed of the machine.
PATIENCE = 90


@contextlib.contextmanager
def running(*command):
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def serving(*command):
    with running(*command) as process:
        process.ticket = process.stdout.readline().strip()
        assert process.ticket.startswith("endpoint")
        yield process


def output(*command, **options):
    return subprocess.check_output(command, text=True, timeout=PATIENCE, **options).strip()


@contextlib.contextmanager
def fails(code, text=""):
    with pytest.raises(grpc.RpcError) as caught:
        yield caught
    assert caught.value.code().name == code, caught.value
    assert text in caught.value.details()


def eventually(condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)
