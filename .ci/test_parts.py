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
[ "$1" != --queue ] || { cat "queue_$2" 2>/dev/null || echo main; exit 0; }
[ "$1" != --inputs ] || { cat "inputs_$2" 2>/dev/null || echo .; exit 0; }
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
    subprocess.check_call(["git", "init", "-q"], cwd=tmp_path)
    commit(tmp_path)
    return tmp_path


def commit(root):
    script = "git add . && git -c user.name=test -c user.email= commit -qm test"
    subprocess.check_call(script, shell=True, cwd=root)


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
    ("name", "affected"),
    [
        ("a/code.rs", ["first"]),
        ("b/code.rs", ["second"]),
        ("a/page.md", []),
        ("b/page.md", ["second"]),
        ("b/other.md", []),
        ("c/code.rs", []),
    ],
)
def test_only_the_inputs_of_a_part_make_it_run_again(root, name, affected):
    assert run(root, inputs_first="a", inputs_second="b b/page.md")[0] == 0
    path = root / name
    path.parent.mkdir()
    for change in (
        lambda: path.write_text("new"),
        lambda: path.write_text("changed"),
        lambda: path.chmod(0o755),
    ):
        change()
        assert run(root)[:2] == (0, affected)
        commit(root)
        assert run(root)[:2] == (0, [])
    path.unlink()
    assert run(root)[:2] == (0, affected)


def waiting_for(name):
    return f"timeout 60 sh -c 'until [ -e {name} ]; do sleep 0.05; done'"


def test_queues_run_beside_each_other(root):
    first, second = f"touch a; {waiting_for('b')}", f"touch b; {waiting_for('a')}"
    assert run(root, first=first, second=second, queue_second="other")[0] == 0


def test_a_part_that_is_repeated_runs_before_the_part_that_needs_it(root):
    run(root)
    assert run(root, "--again", needs_first="second")[:2] == (0, ["second", "first"])


def test_a_terminated_run_ends_its_parts(root):
    assert run(root, first="echo $$ >pid; kill $PPID; sleep 600")[0] == 1
    status = f"/proc/{(root / 'target/pid').read_text().strip()}/status"
    script = f"while grep -q 'State:.[^Z]' {status}; do sleep 0.05; done"
    subprocess.check_call(script, shell=True, timeout=60)


def test_a_part_can_depend_on_the_commit(root):
    run(root, inputs_first="a HEAD", inputs_second="a")
    (root / "other").touch()
    commit(root)
    assert run(root)[:2] == (0, ["first"])


def test_an_idle_queue_has_the_lowest_priority(root):
    first, second = "chrt -p $$ | grep SCHED_IDLE", "chrt -p $$"
    assert run(root, first=first, second=second, queue_first="idle-one")[0] == 0


@pytest.mark.parametrize("order", [{"needs_first": "second"}, {"queue_first": "alone"}])
def test_a_part_waits_for_another_queue_if_it_must(root, order):
    scripts = {"first": "[ -e ended ]", "second": "sleep 0.5; touch ended"}
    assert run(root, queue_second="other", **scripts, **order)[:2] == (0, ["second", "first"])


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
