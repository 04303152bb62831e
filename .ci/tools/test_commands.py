"""Tests the test commands, and the build script of the programs."""

import functools
import json
import os
import re
import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
ALIASES = tomllib.loads((ROOT / ".cargo/config.toml").read_text())["alias"]
FRAMEWORK, EXTENDED = ALIASES["test-framework"], ALIASES["test-extended"]
OTHERS = set(re.findall(r"-p (\S+)", f"{FRAMEWORK} {EXTENDED}")) - {"blixard-test-features"}
SYSTEM = " --exclude ".join(["test --workspace --features blixard-test-features/nodes", *OTHERS])
WORKSPACE = "test --workspace"


@functools.cache
def units(command):
    """Returns what cargo would compile for a command. Equal keys mean the same compiled files."""
    arguments = ["cargo", *command.split(), "--locked", "--unit-graph", "-Zunstable-options"]
    env = os.environ | {"RUSTC_BOOTSTRAP": "1"}
    graph = json.loads(subprocess.check_output(arguments, cwd=ROOT, env=env))["units"]

    @functools.cache
    def key(index):
        unit = dict(graph[index])
        needed = sorted(key(it["index"]) for it in unit.pop("dependencies"))
        return hash((json.dumps(unit), *needed))

    return {key(index): unit for index, unit in enumerate(graph)}


def programs_of(command):
    tests = [it for it in units(command).values() if it["mode"] in ("test", "doctest")]
    return [(it["target"]["src_path"], it["mode"]) for it in tests]


def test_each_test_belongs_to_one_command():
    programs = [it for command in (FRAMEWORK, EXTENDED, SYSTEM) for it in programs_of(command)]
    assert sorted(programs) == sorted(programs_of(WORKSPACE))


@pytest.mark.parametrize("command", [FRAMEWORK, EXTENDED, SYSTEM])
def test_dependencies_are_compiled_once(command):
    others = [unit for key, unit in units(command).items() if key not in units(WORKSPACE)]
    again = [it for it in others if it["pkg_id"].startswith("registry+") or command != FRAMEWORK]
    names = sorted({it["pkg_id"].rpartition("#")[2] for it in again})
    assert not names, "add the missing features to tests/checks/features/Cargo.toml"


def test_the_framework_needs_neither_the_node_nor_an_engine_of_raft():
    for unit in units(FRAMEWORK).values():
        assert unit["target"]["name"] not in ("blixard_node", "openraft", "raft", "redb")
        assert not [it for it in unit["features"] if it.endswith("-host")]


@pytest.mark.parametrize("command", ["cargo test-framework", "tests/extended", "tests/system/run"])
def test_ci_runs_the_commands_of_the_readme(command):
    assert f"\n{command} " in (ROOT / "README.md").read_text()
    assert f" {command} ;;" in (ROOT / ".ci/parts/tests").read_text()


@pytest.mark.parametrize(
    ("arguments", "skips"),
    [
        ("", True),
        ("--skip name", True),
        ("--nocapture --color never --test-threads 2", True),
        ("--skip", True),
        ("name", False),
        ("--exact 1_gib", False),
        ("--skip one other", False),
    ],
)
def test_the_quick_command_skips_slow_tests_unless_it_has_a_name(tmp_path, arguments, skips):
    program = tmp_path / "debug/build/package/hash/out/tests-hash"
    program.parent.mkdir(parents=True)
    program.write_text('#!/bin/sh\necho "$@"')
    program.chmod(0o755)
    command = [ROOT / ".cargo/run", program, *arguments.split()]
    passed = subprocess.check_output(command, env=os.environ | {"BLIXARD_QUICK": "1"}, text=True)
    assert ("--skip=::load::" in passed) == skips


def test_only_a_release_build_follows_the_commit(tmp_path):
    def shell(script):
        env = {name: it for name, it in os.environ.items() if name != "BLIXARD_COMMIT"}
        env["CARGO_TARGET_DIR"] = "target"
        return subprocess.check_output(f"({script}) 2>&1", shell=True, cwd=tmp_path, env=env)

    shell("cargo init --name program --vcs git")
    shutil.copy(ROOT / "cli/build.rs", tmp_path)
    (tmp_path / "src/main.rs").write_text('fn main() { print!("{}", env!("BLIXARD_VERSION")) }')
    for is_first in (True, False):
        shell("git add . && git -c user.name=test -c user.email= commit --allow-empty -m test")
        assert (b"Compiling" in shell("cargo build")) == is_first
        assert shell("cargo run -q") == b"0.1.0+debug"
        assert shell("cargo run -q --release") == b"0.1.0+" + shell("git rev-parse HEAD")[:10]
