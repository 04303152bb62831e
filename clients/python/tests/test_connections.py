"""Rust servers that stop, freeze, restart, or are behind a relay."""

import asyncio
import signal
import socket

import grpc
import iroh
import pytest
from probe import Note, ProbeStub
from support import (
    BLIXARD,
    ECHO,
    GREET,
    PATIENCE,
    PROGRAMS,
    QUICKSTART,
    eventually,
    fails,
    running,
    serving,
)

from blixard_rpc import aio


def serve(folder, number):
    """Starts a server with a fixed key. The key selects the port, so each test has its own."""
    path = folder / "server.key"
    path.touch(0o600)
    path.write_text(f"{number:064x}")
    return serving(QUICKSTART, "serve", path)


async def open_call(channel):
    call = channel.stream_stream(ECHO)(wait_for_ready=True)
    await call.write(b"")
    assert await call.read() == b""
    return call


async def test_a_frozen_server_ends_calls_without_a_deadline(tmp_path):
    with serve(tmp_path, 1) as server:
        async with aio.Channel(server.ticket) as channel:
            call = await open_call(channel)
            server.send_signal(signal.SIGSTOP)
            with fails("UNAVAILABLE"):
                await call.read()
            server.send_signal(signal.SIGCONT)
            await open_call(channel)


async def test_restart_after_a_crash(tmp_path):
    with serve(tmp_path, 2) as server:
        channel = aio.Channel(server.ticket)
        call = await open_call(channel)
    with serve(tmp_path, 2):
        async with channel:
            with fails("UNAVAILABLE"):
                await call.read()
            await open_call(channel)


async def test_restart_after_a_shutdown(tmp_path):
    with serve(tmp_path, 3) as server:
        channel = aio.Channel(server.ticket)
        greet = channel.unary_unary(GREET)
        assert await greet(b"", wait_for_ready=True)
        server.terminate()
        await channel.wait_for_state_change(grpc.ChannelConnectivity.READY)
        await asyncio.to_thread(server.wait)
    call = greet(b"", wait_for_ready=True)
    with serve(tmp_path, 3):
        async with channel:
            assert await call


@pytest.mark.parametrize(("wait", "code"), [(False, "UNAVAILABLE"), (True, "DEADLINE_EXCEEDED")])
def test_a_server_that_is_gone(connect, tmp_path, wait, code):
    with serve(tmp_path, 4 + wait) as server:
        greet = connect(server.ticket, connect_timeout=0.1).unary_unary(GREET)
    with fails(code):
        greet(b"", wait_for_ready=wait, timeout=0.5 if wait else None)


def test_a_ticket_with_only_a_relay(connect, probe, tmp_path):
    # The port is below those that the system assigns to other tests.
    address, config = ("127.0.0.1", 13340), tmp_path / "relay.toml"
    url = f"http://127.0.0.1:{address[1]}"
    config.write_text(f'enable_metrics = false\nhttp_bind_addr = "127.0.0.1:{address[1]}"')

    def listens():
        with socket.socket() as client:
            return client.connect_ex(address) == 0

    with running(PROGRAMS / "iroh-relay", "--config-path", config):
        eventually(listens)
        with serving(BLIXARD, "expose", probe.url, "--relay", url) as server:
            key = iroh.EndpointTicket.from_string(server.ticket).endpoint_addr().id()
            ticket = iroh.EndpointTicket.from_addr(iroh.EndpointAddr(key, url, []))
            with connect(str(ticket)) as channel:
                assert ProbeStub(channel).Unary(Note(), PATIENCE, wait_for_ready=True) == Note()
