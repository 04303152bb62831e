"""Calls in both directions between the release and the current build."""

import subprocess

import pytest
from peers import call_from_python, peer, running

pytestmark = pytest.mark.parametrize(
    ("client", "server"), [("released", "current"), ("current", "released")]
)


@pytest.fixture
def targets(server):
    """Starts the server, and returns its ticket and its URL."""
    with running(server, "serve") as process:
        yield process.stdout.readline().split()


def call(client, way, target):
    """Runs the checks of a client, and returns the outcome of the server's calls back."""
    return subprocess.check_output([peer(client), way, target], text=True)


@pytest.mark.parametrize("way", ["postcard", "protobuf", "grpc"])
def test_all_shapes_and_errors(client, way, targets):
    ticket, url = targets
    assert call(client, way, url if way == "grpc" else ticket).startswith("FAILED_PRECONDITION")


def test_unix_socket(client, server, tmp_path):
    with running(server, "socket", tmp_path / "s") as process:
        assert call(client, "connect", process.stdout.readline().strip()) == ""


def test_a_ticket_with_a_secret_outlasts_the_build_of_its_server(client, server, tmp_path):
    with running(client, "host", tmp_path / "key") as process:
        ticket = process.stdout.readline().strip()
    with running(server, "host", tmp_path / "key") as process:
        # The server prints its ticket when it is ready.
        assert process.stdout.readline()
        assert call(client, "connect", ticket) == ""
        assert call_from_python(client, ticket) == "OK"


def test_child_process(client, server):
    assert call(client, "child", peer(server)) == ""


def test_offered_services(client, targets):
    assert "called back" in call(client, "offer", targets[0])


def test_python_client(client, targets):
    assert call_from_python(client, targets[0]) == "OK"
