"""Runs seeds or a test against a mutant, and checks that the mutant is what makes them fail."""

import json
import os
import re
import shlex
import shutil
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

from bodies import VARIABLE
from scratch import Executable
from snippets import Mutant, MutantError

DIVERGED = 5


@dataclass
class Shrunk:
    records: int
    events: int
    cpu_seconds: float


@dataclass
class Catch:
    """How a mutant was caught."""

    oracle: str
    # A command that repeats the failure, or else a description.
    replay: str
    seeds: int
    cpu_seconds: float
    seed: int | None = None
    shrunk: Shrunk | None = None


@dataclass
class Output:
    code: int
    stdout: str
    stderr: str
    cpu_seconds: float

    def records(self) -> list[dict]:
        return [json.loads(line) for line in self.stdout.splitlines() if line.startswith("{")]


@dataclass
class Program:
    """An executable with one switch on, or none."""

    path: Path
    mutant: str = ""

    def run(self, *arguments: object, folder: Path | None = None) -> Output:
        environment = os.environ | {VARIABLE: self.mutant, "QUORATE_FULL_TESTS": "1"}
        # Files instead of pipes allow `wait4`, which gives the CPU time of one child among several.
        with tempfile.TemporaryFile() as stdout, tempfile.TemporaryFile() as stderr:
            command = [self.path, *map(str, arguments)]
            child = subprocess.Popen(command, cwd=folder, env=environment, stdout=stdout, stderr=stderr)
            _, status, usage = os.wait4(child.pid, 0)
            child.returncode = os.waitstatus_to_exitcode(status)
            for file in (stdout, stderr):
                file.seek(0)
            texts = [file.read().decode(errors="replace") for file in (stdout, stderr)]
        return Output(child.returncode, *texts, usage.ru_utime + usage.ru_stime)

    def command(self, *arguments: object) -> str:
        return shlex.join([f"{VARIABLE}={self.mutant}", os.path.relpath(self.path), *map(str, arguments)])


@dataclass
class Sweep:
    """The result of seeds that ran until the first violation."""

    failure: dict | None
    seeds: int
    cpu_seconds: float


@dataclass
class SeedTrial:
    """Seeds against one mutant."""

    mutant: Mutant
    program: Program
    out: Path
    threads: int

    def catch(self, ranges: list[range], control: Program | None) -> Catch:
        """Runs each range in turn. The first failure must replay, and its seed must pass on the control."""
        seeds, cpu_seconds = 0, 0.0
        for each in ranges:
            sweep = self.sweep(self.program, each, self.out)
            seeds, cpu_seconds = seeds + sweep.seeds, cpu_seconds + sweep.cpu_seconds
            if sweep.failure:
                break
        else:
            raise MutantError(f"not found in {seeds} seeds")

        seed, oracle = int(sweep.failure["seed"], 0), sweep.failure["property"]
        replay = replay_arguments(self.out, seed)
        self.check_replay(replay, sweep.failure)
        if control and (failure := self.sweep(control, range(seed, seed + 1), self.out / "control").failure):
            raise MutantError(f"seed {seed:#x} of {self.mutant.scenario} also fails without it: {failure['property']}")
        if not {"*", oracle} & set(self.mutant.oracles):
            oracle += " (not an expected one)"
        return Catch(oracle, self.program.command(*replay), seeds, cpu_seconds, seed)

    def catch_divergence(self, seeds: range) -> Catch:
        """Checks that some seeds differ between two processes, and that the report says where."""
        flags = ["--seeds", f"{seeds.start}..{seeds.stop}", "--format=json", "--no-progress", "--shrink=0s"]
        done = self.program.run("sim", *flags, "--out", self.out)
        summary = json.loads(done.stdout) if done.stdout.startswith("{") else {}
        differed = summary.get("diverged", [])
        if not differed or done.code != DIVERGED:
            raise MutantError(f"{len(differed)} of {summary.get('run_twice')} seeds differed, code {done.code}")
        if "first differing event" not in done.stderr and "differ from the start" not in done.stderr:
            raise MutantError(f"the report does not say where the runs diverge: {done.stderr.strip()[-300:]}")
        text = f"{len(differed)} of {summary['run_twice']} run twice differed"
        return Catch("nondeterminism", text, summary["seeds"], done.cpu_seconds)

    def shrink(self, seed: int, seconds: int) -> Shrunk:
        """Shrinks a failing seed, and checks that the result replays."""
        out = self.out / "shrunk"
        sweep = self.sweep(self.program, range(seed, seed + 1), out, seconds)
        replay = replay_arguments(out, seed)
        lines = [json.loads(line) for line in Path(replay[1]).read_text().splitlines()]
        end = next(line for line in lines if "end" in line)
        self.check_replay(replay, lines[0]["expect"] | {"digest": end["digest"]})
        records = sum(1 for line in lines if {"op", "fault", "m"} & line.keys())
        return Shrunk(records, end["end"], sweep.cpu_seconds)

    def sweep(self, program: Program, seeds: range, out: Path, shrink_seconds: int = 0) -> Sweep:
        shutil.rmtree(out, ignore_errors=True)
        flags = ["--seeds", f"{seeds.start}..{seeds.stop}", "--scenario", self.mutant.scenario, "-j", self.threads]
        flags += ["--fail-fast=1", "--no-verify-determinism", f"--shrink={shrink_seconds}s", "--out", out]
        done = program.run("sim", *flags, "--format=jsonl", "--no-progress", "-q")
        lines = done.records()
        if not lines or lines[-1].get("t") != "summary":
            raise MutantError(f"the sweep ended with code {done.code}: {done.stderr.strip()[-300:]}")
        failures = [line for line in lines if line["t"] == "seed" and line["verdict"] == "violation"]
        first = min(failures, key=lambda line: int(line["seed"], 0), default=None)
        return Sweep(first, int(first["seed"], 0) - seeds.start + 1 if first else lines[-1]["seeds"], done.cpu_seconds)

    def check_replay(self, arguments: list[str], failure: dict) -> None:
        done = self.program.run(*arguments, "--format=json")
        again = json.loads(done.stdout) if done.stdout.startswith("{") else {}
        for field in ("verdict", "property", "digest"):
            if again.get(field) != failure[field]:
                raise MutantError(f"the replay differs: {field} {again.get(field)} instead of {failure[field]}")
        if done.code != 1:
            raise MutantError(f"the replay ended with code {done.code} instead of 1")


def replay_arguments(out: Path, seed: int) -> list[str]:
    """Returns the arguments of a failing seed's replay command in `failures.txt`."""
    for line in (out / "failures.txt").read_text().splitlines():
        if "quorate replay" in line and int(line.split()[0], 0) == seed:
            return shlex.split(line[line.index("quorate replay") :])[1:]
    raise MutantError(f"{out}/failures.txt has no replay command for seed {seed:#x}")


def digests(program: Program, out: Path) -> list[str]:
    """Returns the digest of each of a few default seeds."""
    done = program.run("sim", "--seeds=0..100", "--format=jsonl", "--no-progress", "-q", "--shrink=0s", "--out", out)
    lines = sorted(f"{line['seed']} {line['digest']}" for line in done.records() if line["t"] == "seed")
    if len(lines) != 100:
        raise MutantError(f"the sweep of {program.path} ended with code {done.code}: {done.stderr.strip()[-300:]}")
    return lines


def find_test(executables: list[Executable], package: str, name: str) -> Executable:
    """Returns the executable that has a test."""
    for executable in executables:
        is_candidate = executable.is_test and executable.package == package
        if is_candidate and ": test" in Program(executable.path).run("--list", name).stdout:
            return executable
    raise MutantError(f"{package} has no test {name}")


def check_test_passes(executable: Executable, name: str) -> None:
    done = Program(executable.path).run(name, "--include-ignored", folder=executable.folder)
    if done.code != 0:
        raise MutantError(f"the test {name} also fails without it: {done.stdout.strip()[-300:]}")


def catch_by_test(executable: Executable, name: str, mutant: Mutant) -> Catch:
    done = Program(executable.path, mutant.name).run(name, "--include-ignored", folder=executable.folder)
    if not re.search(rf"{re.escape(name)}\S* \.\.\. FAILED", done.stdout):
        raise MutantError(f"the test {name} does not fail: {(done.stdout or done.stderr).strip()[-300:]}")
    return Catch("test", f"{executable.package} {name}", 0, done.cpu_seconds)
