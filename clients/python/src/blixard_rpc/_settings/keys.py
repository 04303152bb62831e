"""Files of secret keys, in the format of `blixard key new`."""

import contextlib
import os
import re
import secrets
import shlex
import stat
from pathlib import Path

import iroh

_MAX_FILE_BYTES = 4096


class KeyFileError(Exception):
    """A key file cannot be read or created, holds no key, or is readable by other users."""


def load_or_create_key(path: str | os.PathLike[str]) -> iroh.SecretKey:
    """Reads a secret key from a file, which is created with a new key if it does not exist.

    `str(key.public())` is the key that servers see. The folder must exist, so that a disk that is
    not mounted does not result in a new key. An existing file is never changed.

    Raises:
        KeyFileError: The file cannot be used.
    """
    path = Path(path)
    try:
        if not os.path.lexists(path):
            _create(path)
        with path.open("rb") as file:
            key = _parse(file.read(_MAX_FILE_BYTES))
            if _is_private(os.fstat(file.fileno())):
                return key
        why = f"other users can access this secret key: run `chmod 600 {shlex.quote(str(path))}`"
    except FileNotFoundError:
        why = "it links to a missing file" if path.is_symlink() else "its folder does not exist"
    except (OSError, ValueError) as error:
        why = str(error)
    raise KeyFileError(f"cannot use the key file {path}: {why}")


def _parse(content: bytes) -> iroh.SecretKey:
    # Editors add white space and byte order marks, or save the text as UTF-16.
    text = content.decode(errors="replace").replace("\0", "").lstrip("\ufeff\ufffd").strip()
    if not re.fullmatch("[0-9a-fA-F]{64}", text):
        raise ValueError("it holds no key; allowed are 64 hexadecimal digits")
    return iroh.SecretKey.from_bytes(bytes.fromhex(text))


def _is_private(file: os.stat_result) -> bool:
    # The group may read a file of root, such as a mounted secret of Kubernetes.
    forbidden = 0o037 if file.st_uid == 0 else 0o077
    return os.name != "posix" or not stat.S_ISREG(file.st_mode) or not file.st_mode & forbidden


def _create(path: Path) -> None:
    """Creates the file, unless another process does so first. Readers never see a partial key."""
    draft = path.with_name(f"{path.name}.{secrets.token_hex(8)}.new")
    try:
        _write_new(draft)
        try:
            # Unlike a rename, a link does not replace a file.
            os.link(draft, path)
        except OSError:
            # Some file systems have no links.
            with contextlib.suppress(FileExistsError):
                _write_new(path)
    finally:
        draft.unlink(missing_ok=True)
    if os.name == "posix":
        folder = os.open(path.parent, os.O_RDONLY)
        try:
            os.fsync(folder)
        finally:
            os.close(folder)


def _write_new(path: Path) -> None:
    with open(path, "x", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        print(secrets.token_hex(32), file=file, flush=True)
        os.fsync(file.fileno())
