"""Tests `cache.py` with a small program that has a dependency with a build script."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

HERE = Path(__file__).resolve().parent
MANIFEST = 'package = { name = "own", edition = "2024" }\ndependencies.httparse = "1"\n'


@pytest.fixture
def cache(tmp_path, monkeypatch):
    for name in ("BLIXARD_CI_CACHE", "CARGO_TARGET_DIR"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    return tmp_path / "blixard-ci"


def run_ci(root, text="first", manifest=MANIFEST):
    """Builds a new clone with the cache, and deletes the clone. Returns the compiled packages."""
    (root / "src").mkdir(parents=True)
    (root / "Cargo.toml").write_text(manifest)
    (root / "src/main.rs").write_text(f'fn main() {{ print!("{text}") }}')
    # With this time, cargo would accept any earlier build of the program.
    os.utime(root / "src/main.rs", (1, 1))
    shutil.copy(HERE.parents[1] / "Cargo.lock", root)
    script = "cargo fetch -q && git init -q && git add ."
    subprocess.check_call(script, shell=True, cwd=root)
    tool = [sys.executable, HERE / "cache.py"]
    is_used = subprocess.call([*tool, "restore"], cwd=root) == 0
    ran = subprocess.run(
        ["cargo", "run", "--color=never"], cwd=root, capture_output=True, text=True
    )
    assert ran.stdout == text, ran.stderr
    if is_used:
        subprocess.check_call([*tool, "save"], cwd=root)
    shutil.rmtree(root)
    return re.findall(r"Compiling (\S+)", ran.stderr)


def test_another_clone_compiles_only_our_own_crates(tmp_path, cache):
    assert run_ci(tmp_path / "a") == ["httparse", "own"]
    (archive,) = cache.iterdir()
    saved = archive.stat().st_mtime_ns
    assert b"/own/" not in subprocess.check_output(["tar", "-tf", archive])
    assert run_ci(tmp_path / "b", "second") == ["own"]
    assert archive.stat().st_mtime_ns == saved


def test_another_key_replaces_the_archive(tmp_path, cache):
    run_ci(tmp_path / "a")
    (first,) = cache.iterdir()
    (cache / "1.partial").touch()
    assert run_ci(tmp_path / "b", manifest=f"{MANIFEST}# changed") == ["httparse", "own"]
    (second,) = cache.iterdir()
    assert second != first


def test_a_damaged_archive_is_replaced(tmp_path, cache):
    run_ci(tmp_path / "a")
    (archive,) = cache.iterdir()
    content = bytearray(archive.read_bytes())
    content[len(content) // 2] ^= 1
    archive.write_bytes(content)
    assert run_ci(tmp_path / "b") == ["httparse", "own"]
    assert run_ci(tmp_path / "c") == ["own"]


def test_a_variable_turns_the_cache_off(tmp_path, cache, monkeypatch):
    monkeypatch.setenv("BLIXARD_CI_CACHE", "off")
    run_ci(tmp_path / "a")
    assert not cache.exists()
