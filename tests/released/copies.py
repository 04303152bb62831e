"""Copies of the released sources that CI needs, so that its clone can be shallow.

After a release, add its commit to the file `releases`, and run this program. With `--check`, it
compares the copies with the history.
"""

import io
import lzma
import subprocess
import sys
import tarfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
RELEASES = (HERE / "releases").read_text().split()
KEPT = [
    "clients/python/src",
    "examples",
    "raft-cluster",
    "rpc-macros/Cargo.toml",
    "rpc-macros/src",
    "rpc/Cargo.toml",
    "rpc/docs",
    "rpc/src",
    "services/guest/nano.elf",
    "tests/examples.rs",
    "tests/ui/pass",
]
LEFT_OUT = [":!examples/browser/tests/", ":!*.png", ":!examples/node/tests/"]


def path_of(release: str) -> Path:
    return HERE / "sources" / f"{release}.tar.xz"


def from_history(release: str) -> bytes:
    """Returns the tar archive of a release."""
    git = ["git", "-C", str(ROOT)]
    paths = subprocess.check_output([*git, "ls-tree", "--name-only", release, *KEPT], text=True)
    return subprocess.check_output([*git, "archive", release, *paths.split(), *LEFT_OUT])


def unpack(archive: bytes) -> dict[str, bytes]:
    """Returns the files of an archive by their paths."""
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        return {it.name: file.read() for it in tar if it.isfile() and (file := tar.extractfile(it))}


if __name__ == "__main__":
    for release in RELEASES:
        if "--check" in sys.argv:
            if unpack(path_of(release).read_bytes()) != unpack(from_history(release)):
                sys.exit(f"{path_of(release)} differs from its commit")
        elif not path_of(release).exists():
            path_of(release).write_bytes(lzma.compress(from_history(release), preset=9))
