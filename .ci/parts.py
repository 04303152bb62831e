"""Runs parts of `.ci/check`, keeps their logs and results, and prints one line for each part.

A check that cannot run prints `skipped: NAME: REASON`. This is a failure unless NAME is waived.
A part that has passed with the same inputs does not run again, so an interrupted run continues.
`.ci/check` names the inputs of each part, and the queue in which it runs beside other parts.
"""

import argparse
import contextlib
import hashlib
import json
import os
import re
import signal
import subprocess
import sys
import threading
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
    *("NETWORK_TESTS", "PAIRS", "RAFT_FAULTS", "RAFT_ROUNDS", "SCHEDULE_SEEDS", "SEEDS"),
    *("SERDE_PAIRS", "TRYBUILD", "UPDATE_COUNTS", "UPDATE_PROTO", "UPDATE_SNAPSHOTS"),
]
# The queue that runs after all others, and the beginning of the names of queues with low priority.
ALONE, IDLE = "alone", "idle-"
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
        return result if self.keeps_earlier or result.files == hash_inputs(part) else None

    def is_done(self, part: str) -> bool:
        result = self.get(part)
        return result is not None and result.is_accepted(self.waived)

    def run(self, part: str) -> None:
        log, record = self.folder / f"{part}.log", self.folder / f"{part}.json"
        report(f"== {part}: running; the output is in {os.path.relpath(log)}")
        began, files = time.monotonic(), hash_inputs(part)
        commit = git("describe", "--always", "--dirty").decode().strip()
        command = [*CHECK, part]
        if ask("--queue", part)[0].startswith(IDLE):
            has_chrt = subprocess.call("chrt --idle 0 true 2>/dev/null", shell=True) == 0
            command[:0] = ["chrt", "--idle", "0"] if has_chrt else ["nice", "-n", "19"]
        with log.open("wb") as file:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
            _, ended, used = os.wait4(process.pid, 0)
        status = process.returncode = os.waitstatus_to_exitcode(ended)
        output = log.read_text(errors="replace")
        seconds, skipped = round(time.monotonic() - began), skipped_in(output, part)
        cpu_seconds = round(used.ru_utime + used.ru_stime)
        result = Result(status, seconds, cpu_seconds, commit, files, skipped)
        record.write_text(json.dumps(asdict(result)))
        verdict = result.verdict(self.waived)
        causes = f"{causes_in(output)}\n" if verdict == "FAILED" else ""
        report(f"{causes}== {part}: {verdict} after {seconds} s")

    def forget(self, part: str) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        (self.folder / f"{part}.json").unlink(missing_ok=True)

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
                print(f"{part:<20} NOT RUN", *["since its inputs changed; see --keep"] * is_old)
        for name, reason in skipped.items():
            advice = "waived" if name in self.waived else f"to accept this, add --waive {name}"
            print(f"skipped: {name}: {reason} ({advice})")


class Schedule:
    """The parts that must run, each after the parts that it needs."""

    def __init__(self, results: Results, parts: list[str]) -> None:
        self.results = results
        # Programs that were built from other files would make a result worthless.
        self.current = Results(results.folder, results.waived, keeps_earlier=False)
        self.ended: dict[str, threading.Event] = {}
        self.is_interrupted = False
        self.requested = parts
        for part in parts:
            self.add(part)

    def add(self, part: str) -> None:
        for needed in ask("--needs", part):
            if needed in self.requested or not self.current.is_done(needed):
                self.add(needed)
        self.ended.setdefault(part, threading.Event())

    def run(self) -> None:
        """Runs each queue on a thread. A part waits only for earlier parts, so all parts end."""
        queues: dict[str, list[str]] = {}
        for part in self.ended:
            queues.setdefault(ask("--queue", part)[0], []).append(part)
        last = queues.pop(ALONE, [])
        threads = [
            threading.Thread(target=self.run_queue, args=[it], daemon=True)
            for it in queues.values()
        ]
        try:
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()
            self.run_queue(last)
        except KeyboardInterrupt:
            self.is_interrupted = True
            for process in descendants(os.getpid()):
                with contextlib.suppress(OSError):
                    os.kill(process, signal.SIGTERM)
            raise

    def run_queue(self, parts: list[str]) -> None:
        for part in parts:
            if self.is_interrupted:
                return
            try:
                self.run_part(part)
            except (OSError, subprocess.SubprocessError) as error:
                report(f"== {part}: not run: {error}")
            finally:
                self.ended[part].set()

    def run_part(self, part: str) -> None:
        self.results.forget(part)
        for needed in filter(self.ended.__contains__, ask("--needs", part)):
            self.ended[needed].wait()
            if not self.results.is_done(needed):
                report(f"== {part}: not run, because it needs {needed}")
                return
        self.results.run(part)


def descendants(process: int) -> list[int]:
    """The parts have no process groups, in which `sudo` could not ask for a password."""
    found = subprocess.run(["pgrep", "-P", str(process)], capture_output=True).stdout.split()
    return [it for child in map(int, found) for it in (child, *descendants(child))]


def report(text: str) -> None:
    """Prints with a single write, so that the lines of the queues do not mix."""
    print(f"{text}\n", end="", flush=True)


def ask(question: str, part: str) -> list[str]:
    return subprocess.check_output([*CHECK, question, part], text=True).split()


def skipped_in(output: str, part: str) -> dict[str, str]:
    """Returns the reasons of skipped checks. A check without a name has that of its part."""
    # The first form can follow the name of a Rust test. The second form is that of pytest.
    found = re.findall(r"(?:skipped:|SKIPPED \[\d+\]) (?:(\S+): )?(.*)", output)
    return {name or part: reason for name, reason in found}


def causes_in(output: str) -> str:
    """Returns the reports of failed Rust tests, and the end of the output."""
    of_cargo = r"^---- .*?(?=^---- |^failures:)"
    of_nextest = r"^ +(?:FAIL|TIMEOUT|SIG[A-Z]+) \[.*?(?=^ +(?:[A-Z]+|Summary) \[)"
    reports = re.findall(f"{of_cargo}|{of_nextest}", output, re.MULTILINE | re.DOTALL)
    lines = [line for text in [*reports, output] for line in text.splitlines()[-TAIL_LINES:]]
    return "\n".join(line[:400] for line in lines)


def hash_inputs(part: str) -> str:
    """Returns a hash of the compiler's version and of the files of a part, committed or not."""
    inputs = ask("--inputs", part)
    pages = [it for it in inputs if it.endswith(".md")]
    names = files_in(*inputs, ":!*.md") | (files_in(*pages) if pages else set())
    files = hashlib.sha256(subprocess.check_output(["rustc", "--version"]))
    if "HEAD" in inputs:
        files.update(git("rev-parse", "HEAD"))
    for name in sorted(names):
        if (path := ROOT / os.fsdecode(name)).is_file():
            content = path.read_bytes()
            is_program = path.stat().st_mode & 0o100
            files.update(b"%s\0%d\0%d\0%s" % (name, is_program, len(content), content))
    return files.hexdigest()


def files_in(*pathspecs: str) -> set[bytes]:
    options = ["-z", "--cached", "--others", "--exclude-standard"]
    return set(git("ls-files", *options, "--", *pathspecs).split(b"\0"))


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
    add("--keep", action="store_true", help="accept results from before their inputs changed")
    add("--status", action="store_true", help="only print the summary")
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
    if not options.status:
        Schedule(results, [it for it in parts if options.again or not results.is_done(it)]).run()
    results.summarize(parts)
    return 0 if all(map(results.is_done, parts)) else 1


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit("interrupted; the results of the finished parts are kept")
