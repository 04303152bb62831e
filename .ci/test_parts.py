"""Tests `parts.py` in a repository whose parts are small scripts."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

CHECK = """
cd "$(dirname "$0")/../target"
[ "$1" != --list ] || exec echo first second
[ "$1" != --needs ] || { cat "needs_$2" 2>/dev/null; exit 0; }
echo "$1" >>runs
[ ! -e "$1" ] || source "./$1"
"""


@pytest.fixture
def root(tmp_path):
    for folder in (".ci", "target"):
        (tmp_path / folder).mkdir()
    shutil.copy(Path(__file__).with_name("parts.py"), tmp_path / ".ci")
    (tmp_path / ".ci/check").write_text(CHECK)
    (tmp_path / ".gitignore").write_text("/target\n")
    script = "git init -q && git add . && git -c user.name=test -c user.email= commit -qm test"
    subprocess.check_call(script, shell=True, cwd=tmp_path)
    return tmp_path


def run(root, *arguments, **scripts):
    """Returns the exit status, the parts that ran, and the summary with single spaces."""
    for name, text in {"runs": "", "first": "", "second": "", **scripts}.items():
        (root / "target" / name).write_text(text)
    command = [sys.executable, root / ".ci/parts.py", *arguments]
    ran = subprocess.run(command, capture_output=True, text=True)
    summary = " ".join(ran.stdout.partition("== summary")[2].split())
    return ran.returncode, (root / "target/runs").read_text().split(), summary


def test_a_failure_stops_no_other_part_and_only_its_part_runs_again(root):
    status, ran, summary = run(root, first="exit 1")
    assert (status, ran) == (1, ["first", "second"])
    assert "first FAILED" in summary and "second passed" in summary
    assert run(root)[:2] == (0, ["first"])
    assert run(root)[:2] == (0, [])


def test_a_killed_run_continues_with_the_interrupted_part(root):
    run(root)
    assert run(root, "--again", second="kill -9 $PPID")[0] == -9
    status, ran, summary = run(root, "--status")
    assert (status, ran) == (1, []) and "second NOT RUN" in summary
    assert run(root)[:2] == (0, ["second"])


@pytest.mark.parametrize("name", [".gitignore", "new file"])
def test_results_of_other_files_count_only_on_request(root, name):
    run(root)
    (root / name).write_text("/target\n/more\n")
    assert run(root, "--keep")[:2] == (0, [])
    assert run(root)[:2] == (0, ["first", "second"])


@pytest.mark.parametrize(
    ("script", "name"),
    [
        ("echo 'skipped: advisories: no input'; exit 77", "advisories"),
        ("echo 'test a::b ... skipped: a::b: no input' >&2", "a::b"),
        ("echo 'skipped: no input'", "first"),
        ("echo 'SKIPPED [1] test_a.py:3: no input'", "test_a.py:3"),
    ],
)
def test_a_skipped_check_fails_unless_it_is_waived_by_name(root, script, name):
    status, _, summary = run(root, "--waive", "other", first=script)
    assert status == 1 and "first SKIPPED" in summary
    assert f"{name}: no input" in summary and f"--waive {name}" in summary
    status, ran, summary = run(root, "--waive", name)
    assert (status, ran) == (0, []) and "first waived" in summary and name in summary
    assert run(root, "--status")[0] == 1


@pytest.mark.parametrize("script", ["echo 'skipped: first: why'; exit 1", "exit 77"])
def test_a_failure_cannot_be_waived(root, script):
    assert run(root, "--waive", "first", first=script)[0] == 1


def test_an_unknown_part_is_refused_before_any_part_runs(root):
    assert run(root, "first", "third")[:2] == (2, [])


def test_a_part_never_uses_the_build_of_other_files(root):
    assert run(root, "second", needs_second="first")[:2] == (0, ["first", "second"])
    (root / "source").write_text("changed")
    assert run(root, "--keep", "--again", "second", first="exit 1")[:2] == (1, ["first"])


def test_no_part_runs_on_a_mutant_or_with_a_weaker_setting(root, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("RAFT_ROUNDS", "1")
        assert run(root)[:2] == (1, [])
    (root / "target/mutant.patch").touch()
    assert run(root)[:2] == (1, [])
