"""The programs of each release run with the current libraries."""

import subprocess

import pytest
from build import OUTPUT, SELECTED, WORKSPACE

pytestmark = pytest.mark.parametrize("release", SELECTED)


def test_examples_print_what_their_release_expects(release, tmp_path):
    ran = subprocess.run([OUTPUT / release / "deps/examples"], cwd=tmp_path, capture_output=True)
    output = (ran.stdout + ran.stderr).decode()
    assert ran.returncode == 0, output
    assert "test quickstart ... ok" in output
    if "skipped: " in output:
        pytest.skip(output.split("skipped: ")[1].splitlines()[0])


def test_other_examples_succeed(release, tmp_path):
    tested = (WORKSPACE / release / "tests/examples.rs").read_text()
    others = {it.name for it in (OUTPUT / release / "examples").iterdir()}
    others = {it for it in others if f'"{it}"' not in tested}
    if not (WORKSPACE / release / "examples/node").exists():
        # The example only starts the node, which is a product of its own in this release.
        others.remove("node")
    assert "raft_cluster" in others
    for name in sorted(others):
        subprocess.check_call([OUTPUT / release / "examples" / name], cwd=tmp_path)


def test_valid_uses_of_the_macros_succeed(release):
    programs = sorted((OUTPUT / release / "pass").iterdir())
    assert len(programs) > 10
    for program in programs:
        subprocess.check_call([program])
