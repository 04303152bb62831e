"""Keeps the compiled dependencies between runs of CI: `cache.py restore` and `cache.py save`.

The cache is one archive in `$XDG_CACHE_HOME/blixard-ci`, by default below `~/.cache`. It belongs
to the lock files, the root manifest and the compiler. `BLIXARD_CI_CACHE=off` turns it off.

Cargo puts all files of a package into `PROFILE/build/PACKAGE`. The archive has only the folders of
packages from the registry, so our own crates are always compiled. The name of the archive contains
its checksum, so a damaged or incomplete archive is never unpacked.

`restore` ends with the status 0 if `save` should follow the run.
"""

import hashlib
import os
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

TARGET = Path("target")
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "blixard-ci"
# A change of features adds files without changing the key. Above this size, the cache starts anew.
MAX_BYTES = 6 << 30


def restore() -> int:
    if os.environ.get("BLIXARD_CI_CACHE") == "off":
        return 1
    if build_folders():
        print("cache: not used, because target/ already has builds")
        return 1
    for archive in archives():
        try:
            unpack(archive)
        except (OSError, ValueError, subprocess.CalledProcessError) as error:
            print(f"cache: deleting {archive}: {error}")
            archive.unlink()
        else:
            print(f"cache: restored the compiled dependencies from {archive}")
            break
    return 0


def unpack(archive: Path) -> None:
    if not archive.stem.endswith(f"-{checksum(archive)}"):
        raise ValueError("the checksum is wrong")
    TARGET.mkdir(exist_ok=True)
    # Cargo sees the files only when they are complete.
    with tempfile.TemporaryDirectory(dir=TARGET, prefix=".cache-") as scratch:
        subprocess.check_call(["tar", "-xf", archive, "-C", scratch])
        for folder in build_folders(Path(scratch)):
            destination = TARGET / folder.relative_to(scratch)
            destination.parent.mkdir(parents=True, exist_ok=True)
            folder.rename(destination)


def save() -> int:
    names = registry_packages()
    folders = [it for build in build_folders() for it in build.iterdir() if it.name in names]
    changed = max((it.stat().st_mtime for folder in folders for it in folder.rglob("*")), default=0)
    if not folders or any(it.stat().st_mtime > changed for it in archives()):
        return 0
    shutil.rmtree(CACHE, ignore_errors=True)
    CACHE.mkdir(parents=True)
    partial = CACHE / f"{os.getpid()}.partial"
    try:
        # Cargo compares the times of files, whose fractions of a second only this format keeps.
        command = ["tar", "--format=posix", "-cf", str(partial), "-C", str(TARGET), "-T", "-"]
        listed = "".join(f"{it.relative_to(TARGET)}\n" for it in folders)
        subprocess.run(command, input=listed, text=True, check=True)
        size_bytes = partial.stat().st_size
        if size_bytes <= MAX_BYTES:
            partial.rename(CACHE / f"{key()}-{checksum(partial)}.tar")
            print(f"cache: saved {size_bytes >> 20} MiB of compiled dependencies in {CACHE}")
        else:
            print(f"cache: not saved, because {size_bytes >> 20} MiB are above the limit")
    finally:
        partial.unlink(missing_ok=True)
    return 0


def archives() -> list[Path]:
    return list(CACHE.glob(f"{key()}-*.tar"))


def build_folders(target: Path = TARGET) -> list[Path]:
    """Returns folders such as `debug/build` and `lints/wasm32-unknown-unknown/debug/build`."""
    return [it for depth in range(4) for it in target.glob("[!.]*/" * depth + "debug/build")]


def registry_packages() -> set[str]:
    """Returns the names that belong to packages of the registry, and to no other package."""
    packages = [it for lock in lock_files() for it in tomllib.loads(lock.read_text())["package"]]
    others = {it["name"] for it in packages if not it.get("source", "").startswith("registry+")}
    return {it["name"] for it in packages} - others


def key() -> str:
    digest = hashlib.sha256(subprocess.check_output(["rustc", "-vV"]))
    for path in (Path("Cargo.toml"), *lock_files()):
        digest.update(path.read_bytes())
    return digest.hexdigest()[:16]


def lock_files() -> list[Path]:
    names = subprocess.check_output(["git", "ls-files", "*Cargo.lock"], text=True)
    return [Path(it) for it in names.splitlines()]


def checksum(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()[:32]


if __name__ == "__main__":
    if sys.argv[1:] not in (["restore"], ["save"]):
        sys.exit(__doc__)
    try:
        sys.exit(restore() if sys.argv[1] == "restore" else save())
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"cache: not used: {error}")
