"""Whole programs: that of the README, and the ways in which a process ends."""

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
    program = "import asyncio, os, sys, threading, blixard_rpc" + ENDINGS[ending]
    command = [sys.executable, "-Wignore::DeprecationWarning", "-c", program, quickstart]
    result = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)
    assert (result.returncode, result.stderr) == (0, "")
