"""Calls in both directions between each release and the current build."""

import os
import subprocess
import sys

import pytest
from build import OUTPUT, SELECTED, WITHOUT_OFFERS, WORKSPACE
from copies import HERE, ROOT

PAIRS = [pair for it in SELECTED for pair in [(it, "current"), ("current", it)]]
WITHOUT_PYTHON = ["aaa05ce", "70ceeb4"]


@pytest.fixture
def targets(server):
    """Starts the server, and returns its ticket and its URL."""
    command = [OUTPUT / server / "released-peer", "serve"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as it:
        yield it.stdout.readline().split()
    assert it.returncode == 0


def call(client, way, target):
    """Runs the checks of a client, and returns the outcome of the server's calls back."""
    return subprocess.check_output([OUTPUT / client / "released-peer", way, target], text=True)


@pytest.mark.parametrize(("client", "server"), PAIRS)
@pytest.mark.parametrize("way", ["postcard", "protobuf", "grpc"])
def test_all_shapes_and_errors(client, server, way, targets):
    ticket, url = targets
    refusal = "UNIMPLEMENTED" if server in WITHOUT_OFFERS else "FAILED_PRECONDITION"
    assert call(client, way, url if way == "grpc" else ticket).startswith(refusal)


@pytest.mark.parametrize(("client", "server"), [it for it in PAIRS if it[0] not in WITHOUT_OFFERS])
def test_offered_services(client, server, targets):
    expected = "cannot call clients" if server in WITHOUT_OFFERS else "called back"
    assert expected in call(client, "offer", targets[0])


@pytest.mark.parametrize(("client", "server"), [it for it in PAIRS if it[0] not in WITHOUT_PYTHON])
def test_python_client(client, targets):
    sources = (ROOT if client == "current" else WORKSPACE / client) / "clients/python/src"
    command = [sys.executable, HERE / "python_client.py", targets[0]]
    subprocess.check_call(command, env=os.environ | {"PYTHONPATH": str(sources)})
