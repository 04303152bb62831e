"""Rust servers that stop, freeze or restart."""

import asyncio
import signal

import grpc
import pytest
from support import (
    ECHO,
    GREET,
    QUICKSTART,
    fails,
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


async def test_calls_outlast_a_silence_that_retires_their_connection(tmp_path):
    with serve(tmp_path, 6) as server:
        async with aio.Channel(server.ticket) as channel:
            call = await open_call(channel)
            server.send_signal(signal.SIGSTOP)
            await channel.wait_for_state_change(grpc.ChannelConnectivity.READY)
            await call.write(b"")
            server.send_signal(signal.SIGCONT)
            await open_call(channel)
            assert await call.read() == b""
