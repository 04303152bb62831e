"""Whole programs: that of the README, unusual threads, and the ways in which a process ends."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from support import ECHO, GREET, PATIENCE, PROGRAMS, ROOT, output

ENDINGS = {
    "open channel": f"""
def requests():
    yield b""
    threading.Event().wait()
call = blixard_rpc.Channel(sys.argv[1]).stream_stream("{ECHO}")(requests(), wait_for_ready=True)
next(call)
""",
    "dropped channel": f"""
blixard_rpc.Channel(sys.argv[1]).unary_unary("{GREET}")(b"", wait_for_ready=True)
""",
    "open asyncio channel": f"""
async def main():
    call = blixard_rpc.aio.Channel(sys.argv[1]).stream_stream("{ECHO}")(wait_for_ready=True)
    await call.write(b"")
    await call.read()
asyncio.run(main())
""",
    "fork": f"""
greet = blixard_rpc.Channel(sys.argv[1]).unary_unary("{GREET}")
greet(b"", wait_for_ready=True)
if os.fork() == 0:
    try:
        greet(b"")
    except RuntimeError:
        os._exit(0)
    os._exit(1)
assert os.wait()[1] == 0
greet(b"", wait_for_ready=True)
""",
}

PRELUDE = f"""
import asyncio, atexit, gc, grpc, itertools, os, sys, threading, time
def connect(aio=False):
    import blixard_rpc
    module = blixard_rpc.aio if aio else blixard_rpc
    return module.Channel(sys.argv[1], connect_timeout={PATIENCE})
def greet(channel):
    return channel.unary_unary("{GREET}")
def flood(channel):
    return channel.stream_stream("{ECHO}")(itertools.repeat(b""))
def attempt(function):
    try:
        print(function() and "ok")
    except (RuntimeError, grpc.RpcError) as error:
        print(error)
class Owner:
    def __init__(self, channel):
        self.channel, self.cycle = channel, self
        greet(channel)(b"")
    def __del__(self):
        attempt(lambda: greet(self.channel)(b""))
        self.channel.close()
"""
# A part of the output, and the program.
SITUATIONS = {
    "abandoned event loop": (
        "ok",
        f"""
async def main():
    global call
    call = connect(aio=True).stream_stream("{ECHO}")()
    for _ in range(500):
        await call.write(b"")
    print("ok")
asyncio.new_event_loop().run_until_complete(main())
""",
    ),
    "daemon threads that read": (
        "ok",
        """
started = threading.Semaphore(0)
def read():
    for _ in flood(connect()):
        started.release()
async def call(channel):
    while await greet(channel)(b""):
        started.release()
for target in lambda: asyncio.run(call(connect(aio=True))), read:
    threading.Thread(target=target, daemon=True).start()
print(all(started.acquire() for _ in range(200)) and "ok")
""",
    ),
    "atexit before the import": (
        "ok\nok",
        """
async def call():
    return await greet(other)(b"")
atexit.register(attempt, lambda: greet(channel)(b""))
atexit.register(attempt, lambda: asyncio.run(call()))
channel, other = connect(), connect(aio=True)
""",
    ),
    "callback that never returns": (
        "ok",
        """
entered, channel = threading.Event(), connect()
channel.subscribe(lambda _: entered.set() or threading.Event().wait())
attempt(entered.wait)
""",
    ),
    "callback after the main thread": (
        "ok",
        """
def work():
    threading.main_thread().join()
    attempt(lambda: not grpc.channel_ready_future(channel).result())
channel = connect()
threading.Thread(target=work).start()
""",
    ),
    "finalizer at the exit": ("`atexit`", "owner = Owner(connect())"),
    "finalizer of a cycle": ("ok", "gc.disable(); Owner(connect()); gc.collect()"),
    "finalizer in the thread of iroh": (
        "a finalizer cannot wait",
        """
gc.disable()
channel = connect()
Owner(connect())
channel._client.loop.call_soon_threadsafe(gc.collect)
greet(channel)(b"")
""",
    ),
    "finalizer that waits for the caller": (
        "DEADLINE_EXCEEDED",
        """
channel, lock = connect(), threading.Lock()
with lock:
    channel._client.loop.call_soon_threadsafe(lock.acquire)
    attempt(lambda: greet(channel)(b"", timeout=0.1))
""",
    ),
    "stream of the parent process": (
        "fork",
        """
channel = connect()
call = flood(channel)
next(call)
if os.fork() == 0:
    attempt(lambda: list(call))
    channel.close()
    sys.exit()
assert os.wait()[1] == 0
""",
    ),
    "event loop of the package iroh": (
        "ok",
        """
import iroh
iroh.iroh_ffi.uniffi_set_event_loop(asyncio.new_event_loop())
attempt(lambda: greet(connect())(b""))
""",
    ),
    "gevent": (
        "blixard proxy",
        """
from gevent import monkey
monkey.patch_all(ssl=False)
attempt(connect)
""",
    ),
    "gevent after the first call": (
        "blixard proxy",
        """
from gevent import monkey
call = greet(connect())
call(b"")
monkey.patch_all(ssl=False)
attempt(lambda: call(b""))
""",
    ),
    "gevent with native threads": (
        "ok",
        """
from gevent import monkey
monkey.patch_all(ssl=False, thread=False, queue=False)
attempt(lambda: greet(connect())(b""))
""",
    ),
}


def run(program, ticket):
    """Returns the output of a program that must exit quietly."""
    command = [sys.executable, "-Wignore::DeprecationWarning", "-c", program, ticket]
    result = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)
    assert (result.returncode, result.stderr) == (0, "")
    return result.stdout


def test_the_first_program_of_the_readme(quickstart, tmp_path):
    page = (ROOT / "clients/python/README.md").read_text("utf-8")
    blocks = dict(re.findall(r"```(\w+)\n(.*?)```", page, re.DOTALL))
    (tmp_path / "greet.py").write_text(blocks["python"])
    path = f"{PROGRAMS}:{Path(sys.executable).parent}:{os.defpath}"
    env = os.environ | {"TICKET": quickstart, "PATH": path}
    for step in blocks["console"].split("$ ")[1:]:
        command, expected = step.split("\n", 1)
        assert output("sh", "-c", command, cwd=tmp_path, env=env) == expected.strip()


@pytest.mark.parametrize("ending", ENDINGS)
def test_programs_exit_quietly(quickstart, ending):
    run("import asyncio, os, sys, threading, blixard_rpc" + ENDINGS[ending], quickstart)


@pytest.mark.parametrize("situation", SITUATIONS)
def test_programs_work_or_learn_the_reason(quickstart, situation):
    expected, program = SITUATIONS[situation]
    assert expected in run(PRELUDE + program, quickstart)
