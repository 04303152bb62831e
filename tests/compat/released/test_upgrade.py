"""A server of the release and its clients are upgraded in the order of the changelog."""

import subprocess
from contextlib import ExitStack, contextmanager

import pytest
from peers import call_from_python, peer, running

REFUSED = "PERMISSION_DENIED"


@pytest.fixture(autouse=True)
def folder_of_the_keys(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@contextmanager
def server(build, *whom):
    """Runs a server, always with the same key file, and yields its ticket."""
    with running(build, "host", "server.key", *whom) as process:
        yield process.stdout.readline().strip()


@contextmanager
def client(build, key_file, ticket):
    """Runs a client, and yields a function that returns the outcome of its next calls."""
    with running(build, "stay", key_file, ticket) as process:

        def call():
            print(file=process.stdin, flush=True)
            return process.stdout.readline().strip()

        yield call


def outcomes(build, ticket, key_file="client.key"):
    """Returns the outcomes of a new client in Rust, and of one in Python."""
    with client(build, key_file, ticket) as call:
        in_rust = call()
    return [in_rust, call_from_python(build, ticket, key_file)]


def check_works(*arguments):
    assert outcomes(*arguments) == ["OK", "OK"]


def check_refused(*arguments):
    for outcome in outcomes(*arguments):
        assert REFUSED in outcome


def test_a_server_without_a_rule_is_upgraded_without_a_failed_call():
    with ExitStack() as clients:
        with server("released") as old_ticket:
            old_client = clients.enter_context(client("released", "old.key", old_ticket))
            assert old_client() == "OK"
            check_works("released", old_ticket)

        # The server is upgraded first. The clients then get its new ticket, and are upgraded.
        with server("current", "everyone") as new_ticket:
            assert new_ticket != old_ticket
            assert old_client() == "OK"
            check_works("released", old_ticket)
            check_works("released", new_ticket)
            check_works("current", old_ticket)
            new_client = clients.enter_context(client("current", "new.key", new_ticket))
            assert new_client() == "OK"
            check_works("current", new_ticket)

        # The server can still go back.
        with server("released"):
            assert [old_client(), new_client()] == ["OK", "OK"]
            check_works("current", new_ticket)

        # In the end, the new ticket is the permission.
        with server("current"):
            assert new_client() == "OK"
            check_works("current", new_ticket)
            assert REFUSED in old_client()
            check_refused("released", old_ticket)
            check_refused("released", new_ticket)
            check_refused("current", old_ticket)


def test_a_server_with_a_rule_keeps_its_released_clients():
    key = subprocess.check_output([peer("released"), "key", "admitted.key"], text=True).strip()
    with server("released", key) as old_ticket:
        check_works("released", old_ticket, "admitted.key")
    with server("current", key) as new_ticket:
        for ticket in (old_ticket, new_ticket):
            check_works("released", ticket, "admitted.key")
            check_refused("released", ticket, "stranger.key")
