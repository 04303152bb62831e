"""The copy of the released sources that CI needs, so that its clone can be shallow.

After a release, write its commit into the file `commit`, and run this program. With `--check`, it
compares the copy with the history.
"""

import io
import lzma
import subprocess
import sys
import tarfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
ARCHIVE = HERE / "sources.tar.xz"
KEPT = [
    "Cargo.toml",
    "README.md",
    "clients/python/src",
    "docs/RAFT.md",
    "docs/TUTORIAL.md",
    "examples",
    "rpc-build/README.md",
    "rpc-macros/Cargo.toml",
    "rpc-macros/src",
    "rpc/Cargo.toml",
    "rpc/docs",
    "rpc/src",
    "services/guest/nano.elf",
]
LEFT_OUT = [":!examples/browser/tests/", ":!*.png"]


def from_history() -> bytes:
    """Returns the tar archive of the release."""
    commit = (HERE / "commit").read_text().strip()
    return subprocess.check_output(["git", "-C", ROOT, "archive", commit, *KEPT, *LEFT_OUT])


def unpack(archive: bytes) -> dict[str, bytes]:
    """Returns the files of an archive by their paths."""
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        return {it.name: file.read() for it in tar if it.isfile() and (file := tar.extractfile(it))}


def released_files() -> dict[str, bytes]:
    return unpack(ARCHIVE.read_bytes())


if __name__ == "__main__":
    if "--check" not in sys.argv:
        ARCHIVE.write_bytes(lzma.compress(from_history(), preset=9))
    elif released_files() != unpack(from_history()):
        sys.exit(f"{ARCHIVE} differs from its commit")
