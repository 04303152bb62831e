"""Tests `.ci/check` in a repository whose parts are small scripts."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

CI = Path(__file__).resolve().parents[1]
PART = """# summary: A part.
# needs: {needs}
# queue: {queue}
# ci: {ci}
{variants}
cd target
echo "$(basename "$0")${{1:+-$1}}" >>runs
{script}
"""
CACHE = 'import sys; print(sys.argv[1], file=open("target/runs", "a"))'


@pytest.fixture
def root(tmp_path):
    for folder in (".ci/parts", ".ci/tools", "target"):
        (tmp_path / folder).mkdir(parents=True)
    shutil.copy(CI / "check", tmp_path / ".ci")
    (tmp_path / ".ci/tools/cache.py").write_text(CACHE)
    # The tests change the parts, which must not make their results invalid.
    (tmp_path / ".gitignore").write_text("/target\n/.ci/parts\n")
    subprocess.check_call(["git", "init", "-q"], cwd=tmp_path)
    commit(tmp_path)
    return tmp_path


def commit(root):
    script = "git add . && git -c user.name=test -c user.email= commit -qm test"
    subprocess.check_call(script, shell=True, cwd=root)


def check(root, *arguments, **settings):
    """Writes two parts. Returns the exit status, the parts that ran, and the output."""
    (root / "target/runs").write_text("")
    for name in ("first", "second"):
        defaults = {"needs": "", "queue": "main", "ci": "yes", "variants": ""}
        header = {key: settings.get(f"{key}_{name}", it) for key, it in defaults.items()}
        (root / ".ci/parts" / name).write_text(PART.format(script=settings.get(name, ""), **header))
    command = [sys.executable, root / ".ci/check", *arguments]
    ran = subprocess.run(command, capture_output=True, text=True)
    return ran.returncode, (root / "target/runs").read_text().split(), ran.stdout + ran.stderr


def run(root, *arguments, **settings):
    """Runs the release check. Returns the same, but only the summary, with single spaces."""
    status, ran, output = check(root, "--release", *arguments, **settings)
    return status, ran, " ".join(output.partition("== summary")[2].split())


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
    (root / name).write_text("/target\n/.ci/parts\n/more\n")
    assert run(root, "--keep")[:2] == (0, [])
    assert run(root)[:2] == (0, ["first", "second"])


def test_a_result_belongs_to_the_files_and_not_to_the_commit(root):
    run(root)
    path = root / "page.md"
    for change in (
        lambda: path.write_text("new"),
        lambda: path.write_text("changed"),
        lambda: path.chmod(0o755),
        path.unlink,
    ):
        change()
        assert run(root)[:2] == (0, ["first", "second"])
        assert not subprocess.check_output(["git", "diff", "--cached"], cwd=root)
        commit(root)
        assert run(root)[:2] == (0, [])


def test_a_result_belongs_to_the_compiler(root, monkeypatch):
    run(root)
    (root / "target/rustc").write_text("#!/bin/sh\necho rustc 9.0.0\n")
    (root / "target/rustc").chmod(0o755)
    monkeypatch.setenv("PATH", str(root / "target"), prepend=os.pathsep)
    assert run(root)[:2] == (0, ["first", "second"])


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
    arguments = ("--keep", "--again", "second")
    assert run(root, *arguments, needs_second="first", first="exit 1")[:2] == (1, ["first"])


def test_no_part_runs_on_a_mutant_or_with_a_weaker_setting(root, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("RAFT_ROUNDS", "1")
        assert run(root)[:2] == (1, [])
    (root / "target/mutant.patch").touch()
    assert run(root)[:2] == (1, [])


def test_a_part_in_the_terminal_gets_its_arguments_and_runs_alone(root, monkeypatch):
    monkeypatch.setenv("RAFT_ROUNDS", "1")
    settings = {"second": 'echo "$2"; exit 3', "needs_second": "first"}
    assert check(root, "second", "-k", "a b", **settings) == (3, ["second--k"], "a b\n")


def test_variants_are_parts_with_settings_of_their_own(root):
    variants = "# variant: a\n# needs: second\n# ci: no\n# variant: b"
    settings = {"variants_first": variants, "first": '[ "$1" != a ]'}
    assert check(root, "first", **settings)[:2] == (1, ["first-b", "first-a"])
    assert check(root, "first-b", **settings)[:2] == (0, ["first-b"])
    assert run(root, "first", **settings)[:2] == (1, ["first-b", "second", "first-a"])
    assert check(root, "--ci", **settings)[:2] == (0, ["restore", "first-b", "second", "save"])


@pytest.mark.parametrize("mistake", [{"ci_first": "perhaps"}, {"needs_first": "third"}])
def test_a_wrong_header_is_refused(root, mistake):
    status, ran, output = check(root, "--ci", **mistake)
    assert (status, ran) == (1, []) and "parts/first" in output


def test_ci_uses_no_earlier_result_and_saves_the_cache_only_after_success(root):
    assert check(root, "--ci")[:2] == (0, ["restore", "first", "second", "save"])
    assert check(root, "--ci", first="exit 1")[:2] == (1, ["restore", "first", "second"])


def test_ci_passes_if_the_cache_fails(root):
    (root / ".ci/tools/cache.py").write_text("raise OSError")
    assert check(root, "--ci")[:2] == (0, ["first", "second"])


def test_ci_ends_with_the_number_of_tests(root):
    first = """cat <<END
test a::slow ... ok <12.5s>
test a::left_out ... ignored, takes minutes
test result: ok. 1 passed; 0 failed; 1 ignored; 0 measured; 7 filtered out; finished in 12.50s
        PASS [  20.250s] (1/9) cli b::slower
     Summary [  30.000s] 13 tests run: 10 passed (1 slow), 2 failed, 1 timed out, 20 skipped
100 passed, 300 skipped in 1.00s
END"""
    (root / ".ci/parts/tests").write_text(
        PART.format(needs="", queue="main", ci="yes", variants="# variant: all", script=first)
    )
    lines = [" ".join(it.split()) for it in check(root, "--ci")[2].splitlines()]
    assert lines[-1] == "111 passed, 3 failed, 321 skipped"
    assert lines.index("20.2 cli b::slower") < lines.index("12.5 a::slow")
    assert "a::left_out" in lines and "total 0.0 of CPU" in lines


def test_the_parts_of_the_repository_have_valid_headers():
    listed = subprocess.check_output([sys.executable, CI / "check"], text=True)
    assert ["tests-framework", "CI"] in [it.split()[:2] for it in listed.splitlines()]
