"""The programs of the release work with the current libraries, or have an upgrade step."""

import re
import subprocess
import tomllib

import pytest
from build import BREAKS, OUTPUT, RELEASED_TESTS, TEST_OF_EXAMPLES
from copies import ROOT, released_files
from programs import programs

FILES = released_files()
PROGRAMS = {program.name: program for program in programs(FILES)}
TIMEOUT_SECONDS = 120


@pytest.mark.parametrize("name", PROGRAMS)
def test_a_program_works_unless_it_is_listed(name, tmp_path):
    failure = failure_of(PROGRAMS[name], tmp_path)
    if name in BREAKS:
        assert failure, f"{name} works: remove it from tests/compat/released/breaks.toml"
    elif failure:
        remedy = f'make it work, or add `"{name}" = "STEP"` to tests/compat/released/breaks.toml'
        pytest.fail(f"{name} is broken: {remedy}\n{failure}", pytrace=False)


def test_each_break_has_its_step_in_the_changelog():
    version = tomllib.loads(FILES["Cargo.toml"].decode())["workspace"]["package"]["version"]
    unreleased, _ = (ROOT / "CHANGELOG.md").read_text().split(f"\n## {version}\n")
    steps = re.findall(r"(?ms)^### Upgrade steps.*?\n(.*?)(?=^#{2,3} |\Z)", unreleased)
    steps = " ".join(" ".join(steps).split())
    for name, step in BREAKS.items():
        assert name in PROGRAMS, f"the release has no program {name}"
        assert step.strip(), f"{name} needs an upgrade step"
        assert step in steps, f"the upgrade steps since {version} lack that of {name}"


def failure_of(program, folder):
    """Returns why a program fails, or None. An example with released tests runs in these."""
    path = OUTPUT / program.link
    if not path.exists():
        return path.with_suffix(".errors").read_text()
    if not program.runs:
        return None
    command = [path]
    released_tests = FILES[RELEASED_TESTS].decode()
    if program.is_example and (tests := re.findall(rf"\nfn ({path.name}\w*)\(\)", released_tests)):
        command = [TEST_OF_EXAMPLES, "--exact", *tests]
    try:
        ran = subprocess.run(
            command,
            cwd=folder,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=TIMEOUT_SECONDS,
        )
    except subprocess.TimeoutExpired as expired:
        return str(expired)
    output = (ran.stdout + ran.stderr).decode()
    assert "running 0 tests" not in output
    return f"{output}\nexit status {ran.returncode}" if ran.returncode else None
