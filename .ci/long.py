#!/usr/bin/env python3
"""Picks the long tests and the scripts of .ci/areas.toml, and runs the scripts.

    .ci/long.py run SELECTION         runs its scripts against $OTTLA; its long tests are for `cargo test`
    .ci/long.py plan SELECTION        lists its long tests and scripts, and what it leaves out
    .ci/long.py left-out SELECTION    lists only what it leaves out
    .ci/long.py areas SELECTION       prints the value of OTTLA_LONG for its long tests
    .ci/long.py check                 fails if a script or a long test belongs to no area, or a listed script is missing

SELECTION is `all`, the names of areas, or `commit`: as much as fits into LONG_MINUTES (15), chosen from the last commit alone.
Two thirds of that time go to its areas and to those that changed most in the four hours before it. Its hash picks the rest.
"""
import hashlib
import itertools
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
import tomllib
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any

ROOT = Path(__file__).resolve().parent.parent
TABLE: dict[str, Any] = tomllib.loads((ROOT / ".ci/areas.toml").read_text())
AREAS: dict[str, Any] = TABLE["areas"]
LONG_TEST = re.compile(r"(?:long_test!\(|long in )([A-Z]\w+)")
INTERRUPTS = (signal.SIGHUP, signal.SIGINT, signal.SIGTERM)
CHANGE_WINDOW_SECONDS = 4 * 3600
SCRIPTS_AT_ONCE = 3
MISSING_PREREQUISITE = 77
# Apache Kafka runs only briefly, so Java's optimizing compiler would cost more than it saves.
ENVIRONMENT = {"KAFKA_HEAP": "-Xmx700m -XX:TieredStopAtLevel=1", "OTTLA_ORACLE": str(ROOT / "tests/apache/launcher/kafka"), **os.environ}


@dataclass(frozen=True)
class Job:
    """A script, or without a command the long tests of its area."""

    area: str
    seconds: int
    command: str = ""
    is_alone: bool = False

    def __str__(self) -> str:
        return self.command or f"OTTLA_LONG={self.area} cargo test --workspace"


def all_jobs() -> Iterator[Job]:
    for name, area in AREAS.items():
        if "long_tests" in area:
            yield Job(name, area["long_tests"])
        yield from (Job(name, seconds, command) for seconds, command in area.get("scripts", []))
        yield from (Job(name, seconds, command, is_alone=True) for seconds, command in area.get("alone", []))


def git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=ROOT, text=True).strip()


def areas_of(file: str) -> set[str]:
    """Returns the areas with a part of this path, and those of the file's long tests."""
    by_path = {name for name, area in AREAS.items() if any(part in file for part in area["paths"])}
    has_source = file.endswith(".rs") and (ROOT / file).exists()
    markers = LONG_TEST.findall((ROOT / file).read_text()) if has_source else []
    return by_path | {marker.lower() for marker in markers}


def changed_lines(*commits: str) -> Counter[str]:
    """Counts by area. `commits` are options of `git log`."""
    lines: Counter[str] = Counter()
    for change in filter(None, git("log", *commits, "--numstat", "--no-renames", "--format=").splitlines()):
        added, removed, file = change.split("\t")
        for name in areas_of(file):
            # Git counts no lines of a binary file.
            lines[name] += 1 if added == "-" else int(added) + int(removed)
    return lines


def changed_areas() -> list[str]:
    """Returns those of the last commit first."""
    if git("rev-parse", "--is-shallow-repository") == "true":
        print("this clone is shallow, so its selection may differ from that of a full one", file=sys.stderr)
    since = int(git("log", "-1", "--format=%ct")) - CHANGE_WINDOW_SECONDS
    own = changed_lines("-1", "--diff-merges=first-parent")
    recent = changed_lines(f"--since=@{since}")
    return sorted(own | recent, key=lambda name: (-own[name], -recent[name], name))


def within_budget(jobs: list[Job], commit: str, changed: list[str], budget: int) -> list[Job]:
    shuffled = sorted(jobs, key=lambda job: hashlib.sha256(f"{commit} {job}".encode()).digest())
    # The changed areas take turns, so that one with many scripts does not crowd out the others. Long tests come before scripts.
    tests_first = sorted(shuffled, key=lambda job: bool(job.command))
    queues = [[job for job in tests_first if job.area == name] for name in changed]
    of_changes = [job for turn in itertools.zip_longest(*queues) for job in turn if job]
    chosen: list[Job] = []
    for candidates, limit in ((of_changes, budget * 2 // 3), (shuffled, budget)):
        for job in candidates:
            if job not in chosen and job.seconds + sum(one.seconds for one in chosen) <= limit:
                chosen.append(job)
    return chosen


def selected(selection: list[str]) -> list[Job]:
    jobs = list(all_jobs())
    if selection == ["commit"]:
        budget = round(60 * float(os.environ.get("LONG_MINUTES") or 15))
        return within_budget(jobs, git("rev-parse", "HEAD"), changed_areas(), budget)
    names = {name for word in selection for name in word.split(",")}
    if unknown := names - {"all", *AREAS}:
        sys.exit(f"no such area: {', '.join(sorted(unknown))}. The areas are {', '.join(AREAS)}.")
    return [job for job in jobs if job.area in names or "all" in names]


class Script:
    """A running script, in a process group of its own."""

    def __init__(self, job: Job) -> None:
        self.job = job
        self.started = time.monotonic()
        self.output: IO[bytes] = tempfile.TemporaryFile()  # noqa: SIM115
        self.process = subprocess.Popen(["bash", "-c", job.command], cwd=ROOT, env=ENVIRONMENT, stdin=subprocess.DEVNULL,
                                        stdout=self.output, stderr=subprocess.STDOUT, start_new_session=True)

    def is_overdue(self) -> bool:
        # A first run also downloads and builds what the script needs.
        return time.monotonic() - self.started > 1200 + 5 * self.job.seconds

    def end(self) -> None:
        """Ends what is left of its processes. They get some time to delete their files."""
        deadline = time.monotonic() + 10
        with suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGTERM)
            while time.monotonic() < deadline:
                time.sleep(0.1)
                self.process.poll()
                # It raises once the group is empty.
                os.killpg(self.process.pid, 0)
            os.killpg(self.process.pid, signal.SIGKILL)

    def report(self) -> bool:
        """Ends it, prints its result, and returns whether it failed."""
        status = self.process.poll()
        seconds = round(time.monotonic() - self.started)
        self.end()
        with self.output:
            self.output.seek(0)
            lines = self.output.read().decode(errors="replace").splitlines()
        has_failed = status not in (0, MISSING_PREREQUISITE)
        word = "FAIL" if has_failed else "PASS" if status == 0 else "SKIPPED"
        print(f"{word:7} {seconds:4} s  {self.job.area:12} {self.job}")
        if has_failed:
            details = [*lines[-60:], "it did not end" if status is None else f"status {status}"]
        else:
            details = [line for line in lines if "SKIPPED" in line] if status == 0 else lines[-1:]
        for line in details:
            print(f"    {line[:400]}")
        return has_failed


def run_together(jobs: list[Job], at_once: int) -> list[Job]:
    """Starts the longest first. Returns those that failed."""
    waiting = sorted(jobs, key=lambda job: job.seconds)
    running: list[Script] = []
    failed = []
    try:
        while waiting or running:
            while waiting and len(running) < at_once:
                running.append(Script(waiting.pop()))
            time.sleep(0.2)
            for script in [one for one in running if one.process.poll() is not None or one.is_overdue()]:
                running.remove(script)
                if script.report():
                    failed.append(script.job)
    finally:
        for script in running:
            script.end()
    return failed


def print_left_out(jobs: list[Job]) -> None:
    left_out = [job for job in all_jobs() if job not in jobs]
    for name in AREAS:
        parts = ["its long tests" for job in left_out if job.area == name and not job.command]
        if count := sum(1 for job in left_out if job.area == name and job.command):
            parts.append(f"{count} of its scripts")
        if parts:
            print(f"left out of {name}: {' and '.join(parts)}; `.ci/run {name}` runs them")


def interrupt(number: int, _: object) -> None:
    print("ending the scripts", file=sys.stderr)
    for later in INTERRUPTS:
        signal.signal(later, signal.SIG_IGN)
    sys.exit(128 + number)


def run(jobs: list[Job]) -> int:
    for number in INTERRUPTS:
        signal.signal(number, interrupt)
    failed = run_together([job for job in jobs if job.command and not job.is_alone], SCRIPTS_AT_ONCE)
    failed += run_together([job for job in jobs if job.is_alone], 1)
    if areas := areas_with_tests(jobs):
        print(f"These were only the scripts. The long tests run with: OTTLA_LONG={areas} cargo test --workspace")
    for job in failed:
        print(f"failed: {job}")
    return 1 if failed else 0


def areas_with_tests(jobs: list[Job]) -> str:
    return ",".join(job.area for job in jobs if not job.command)


def problems() -> Iterator[str]:
    jobs = list(all_jobs())
    commands = " ".join(job.command for job in jobs)
    files = [file for file in git("ls-files", "--cached", "--others", "--exclude-standard").splitlines() if (ROOT / file).exists()]
    named = set(re.findall(r"(?:tests|packaging|\.ci)/[\w./-]+", commands))
    launched = {f"{folder}/{name}.py" for folder, name in re.findall(r"(tests/\w+)/run (\w+)", commands)}
    unlisted: list[str] = TABLE["unlisted"]
    for file in files:
        is_unlisted = file in unlisted or any(folder.endswith("/") and file.startswith(folder) for folder in unlisted)
        if file.startswith("tests/") and os.access(ROOT / file, os.X_OK) and file not in named | launched and not is_unlisted:
            yield f"{file} is neither a script of an area nor unlisted"
    for path in [*named, *unlisted]:
        if not (ROOT / path).exists():
            yield f"{path} does not exist"
    for name, area in AREAS.items():
        yield from (f"{name} has the unknown key {key}" for key in area.keys() - {"paths", "long_tests", "scripts", "alone"})
        yield from (f"no path has {part}" for part in area["paths"] if not any(part in file for file in files))
    marked = {marker.lower() for file in files if file.endswith(".rs") for marker in LONG_TEST.findall((ROOT / file).read_text())}
    for name in sorted(marked ^ {job.area for job in jobs if not job.command}):
        yield f"{name} must have both `long_tests` and a `long_test!`, or neither"


def main() -> int:
    match sys.argv[1:]:
        case ["check"]:
            found = list(problems())
            for problem in found:
                print(f".ci/areas.toml: {problem}")
            return 1 if found else 0
        case ["areas", *selection] if selection:
            print(areas_with_tests(selected(selection)))
        case ["left-out", *selection] if selection:
            print_left_out(selected(selection))
        case ["plan", *selection] if selection:
            jobs = selected(selection)
            for job in jobs:
                print(f"{job.seconds:4} s  {job.area:12} {job}")
            print_left_out(jobs)
        case ["run", *selection] if selection:
            return run(selected(selection))
        case _:
            print(__doc__, file=sys.stderr)
            return 2
    return 0


if __name__ == "__main__":
    sys.exit(main())
