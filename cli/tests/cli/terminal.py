"""Uses the console of the machine `web` through a pseudo-terminal."""

import os
import subprocess
import termios

ours, theirs = os.openpty()


def modes():
    """Leaves out the control flags, which can encode the same speed in several ways."""
    attributes = termios.tcgetattr(theirs)
    return attributes[:2] + attributes[3:]


before = modes()
console = subprocess.Popen(["blixard", "vm", "console", "web"], stdin=theirs, stdout=theirs, stderr=theirs)


def expect(text):
    seen = b""
    while text not in seen:
        seen += os.read(ours, 1)


expect(b"READY")
assert not termios.tcgetattr(theirs)[3] & (termios.ECHO | termios.ICANON | termios.ISIG)
os.write(ours, b"p")
expect(b"PONG")
os.write(ours, b"\x1d")
assert console.wait() == 0
assert modes() == before, (modes(), before)
