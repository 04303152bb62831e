"""Runs parts of `.ci/check`, keeps their logs and results, and prints one line for each part.

A check that cannot run prints `skipped: NAME: REASON`. This is a failure unless NAME is waived.
A part that has passed with the same files does not run again, so an interrupted run continues.
"""

import argparse
import hashlib
import json
import os
import re
import subprocess
import sys
import time
from dataclasses import asdict, dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
CHECK = ["bash", str(ROOT / ".ci" / "check")]
# Exit status of a script that has skipped a check, as in automake.
SKIPPED = 77
# The patch that a killed run of the mutants leaves applied.
MUTANT = "target/mutant.patch"
# Variables that shorten a check, or make it accept any result.
WEAKENING = [
    *("NETWORK_TESTS", "RAFT_FAULTS", "RAFT_ROUNDS", "SCHEDULE_SEEDS", "SEEDS"),
    *("TRYBUILD", "UPDATE_COUNTS", "UPDATE_PROTO", "UPDATE_SNAPSHOTS"),
]
# Number of lines that are shown of a failed part.
TAIL_LINES = 60


@dataclass
class Result:
    """The outcome of a part."""

    status: int
    seconds: int
    cpu_seconds: int
    commit: str
    files: str
    skipped: dict[str, str]

    def verdict(self, waived: list[str]) -> str:
        if self.status != 0 and not (self.status == SKIPPED and self.skipped):
            return "FAILED"
        if self.skipped.keys() - waived:
            return "SKIPPED"
        return "waived" if self.skipped else "passed"

    def is_accepted(self, waived: list[str]) -> bool:
        return self.verdict(waived) in ("passed", "waived")


class Results:
    """A folder with a log and a result for each part."""

    def __init__(self, folder: Path, waived: list[str], keeps_earlier: bool) -> None:
        self.folder = folder
        self.waived = waived
        self.keeps_earlier = keeps_earlier

    def get(self, part: str) -> Result | None:
        """Returns the result of a part, if it is still valid."""
        try:
            result = Result(**json.loads((self.folder / f"{part}.json").read_text()))
        except (FileNotFoundError, ValueError, TypeError):
            return None
        return result if self.keeps_earlier or result.files == hash_files() else None

    def is_done(self, part: str) -> bool:
        result = self.get(part)
        return result is not None and result.is_accepted(self.waived)

    def run(self, part: str) -> None:
        log, record = self.folder / f"{part}.log", self.folder / f"{part}.json"
        self.folder.mkdir(parents=True, exist_ok=True)
        record.unlink(missing_ok=True)
        # Programs that were built from other files would make the result worthless.
        current = Results(self.folder, self.waived, keeps_earlier=False)
        for needed in subprocess.check_output([*CHECK, "--needs", part], text=True).split():
            if not current.is_done(needed):
                self.run(needed)
                if not self.is_done(needed):
                    print(f"== {part}: not run, because it needs {needed}", flush=True)
                    return
        print(f"== {part}: running; the output is in {os.path.relpath(log)}", flush=True)
        began, used, files = time.monotonic(), cpu_seconds(), hash_files()
        commit = git("describe", "--always", "--dirty").decode().strip()
        with log.open("wb") as file:
            status = subprocess.call(
                [*CHECK, part], stdin=subprocess.DEVNULL, stdout=file, stderr=file
            )
        output = log.read_text(errors="replace")
        seconds, skipped = round(time.monotonic() - began), skipped_in(output, part)
        result = Result(status, seconds, cpu_seconds() - used, commit, files, skipped)
        record.write_text(json.dumps(asdict(result)))
        verdict = result.verdict(self.waived)
        if verdict == "FAILED":
            print(causes_in(output))
        print(f"== {part}: {verdict} after {seconds} s", flush=True)

    def summarize(self, parts: list[str]) -> None:
        print(f"\n== summary; the logs are in {os.path.relpath(self.folder)}")
        skipped: dict[str, str] = {}
        for part in parts:
            if result := self.get(part):
                skipped |= result.skipped
                times = f"{result.seconds / 60:5.1f} min, {result.cpu_seconds / 60:4.1f} of CPU"
                line = f"{part:<20} {result.verdict(self.waived):<8} {times}  {result.commit}"
                print(line, *result.skipped, sep="  ")
            else:
                is_old = (self.folder / f"{part}.json").exists()
                print(f"{part:<20} NOT RUN", *["since the files changed; see --keep"] * is_old)
        for name, reason in skipped.items():
            advice = "waived" if name in self.waived else f"to accept this, add --waive {name}"
            print(f"skipped: {name}: {reason} ({advice})")


def skipped_in(output: str, part: str) -> dict[str, str]:
    """Returns the reasons of skipped checks. A check without a name has that of its part."""
    # The first form can follow the name of a Rust test. The second form is that of pytest.
    found = re.findall(r"(?:skipped:|SKIPPED \[\d+\]) (?:(\S+): )?(.*)", output)
    return {name or part: reason for name, reason in found}


def causes_in(output: str) -> str:
    """Returns the reports of failed Rust tests, and the end of the output."""
    reports = re.findall(r"^---- .*?(?=^---- |^failures:)", output, re.MULTILINE | re.DOTALL)
    lines = [line for text in [*reports, output] for line in text.splitlines()[-TAIL_LINES:]]
    return "\n".join(line[:400] for line in lines)


def hash_files() -> str:
    """Returns a hash of the work tree, including uncommitted changes."""
    files = hashlib.sha256(git("rev-parse", "HEAD^{tree}") + git("diff", "--binary", "HEAD"))
    for name in git("ls-files", "-z", "--others", "--exclude-standard").split(b"\0"):
        if (path := ROOT / os.fsdecode(name)).is_file():
            files.update(name + path.read_bytes())
    return files.hexdigest()


def cpu_seconds() -> int:
    """Returns the processor time of the parts that have ended."""
    return round(os.times().children_user + os.times().children_system)


def git(*arguments: str) -> bytes:
    return subprocess.check_output(["git", *arguments], cwd=ROOT)


def main() -> int:
    known = subprocess.check_output([*CHECK, "--list"], text=True).split()
    parser = argparse.ArgumentParser(
        "just release-check", description=__doc__, epilog=f"parts: {' '.join(known)}"
    )
    add = parser.add_argument
    add("parts", nargs="*", metavar="PART", help="default: all parts")
    add("--waive", action="append", default=[], metavar="NAME", help="accept a skipped check")
    add("--again", action="store_true", help="also run parts that have passed")
    add("--keep", action="store_true", help="accept results from before the files changed")
    add("--status", action="store_true", help="only print the summary")
    add("--no-summary", action="store_true", help="only run the parts")
    folder = ROOT / "target" / "release-check"
    add("--results", type=Path, default=folder, metavar="FOLDER", help="place of logs and results")
    options = parser.parse_intermixed_args()
    parts = options.parts or known
    if unknown := [it for it in parts if it not in known]:
        parser.error(f"unknown part {unknown[0]}; choose from: {' '.join(known)}")

    if not options.status and (ROOT / MUTANT).exists():
        sys.exit(f"the sources contain a mutant; run `git apply -R {MUTANT}`, and delete that file")
    if names := [it for it in WEAKENING if it in os.environ]:
        sys.exit(f"unset {names[0]}, which weakens a check")

    results = Results(options.results, options.waive, options.keep)
    for part in parts:
        if not options.status and (options.again or not results.is_done(part)):
            results.run(part)
    if not options.no_summary:
        results.summarize(parts)
    return 0 if all(map(results.is_done, parts)) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit("interrupted; the results of the finished parts are kept")
