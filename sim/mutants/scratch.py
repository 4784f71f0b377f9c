"""A copy of the workspace under target/mutants, in which `hunt` and `mutate` change and build the sources."""

import fcntl
import json
import os
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from snippets import CRATES, Mutant, MutantError, Sources

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
# Builds the binary of `cargo sweep`.
SLIM_BUILD = ["build", "--profile=sweep", "--package=quorate-runtime", "--no-default-features"]


@dataclass
class Diagnostic:
    """An error of the compiler."""

    message: str
    # The path within the tree and the number of each line that the error points at.
    lines: set[tuple[str, int]]


class BuildError(MutantError):
    def __init__(self, diagnostics: list[Diagnostic]) -> None:
        super().__init__(f"it does not compile: {diagnostics[0].message}")
        self.diagnostics = diagnostics


@dataclass
class Executable:
    path: Path
    package: str
    folder: Path
    # The flag with which `cargo test` builds only targets of its kind and name.
    selector: str
    is_test: bool


class Scratch:
    """The copy, with one build directory for all of its states."""

    def __init__(self) -> None:
        self.base = TARGET / "mutants"
        self.tree, self.build, self.out = self.base / "tree", self.base / "build", self.base / "out"
        self.out.mkdir(parents=True, exist_ok=True)
        self.lock = (self.base / "lock").open("w")
        try:
            fcntl.flock(self.lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit(f"error: another run uses {self.base}; wait for it, or set CARGO_TARGET_DIR to another folder")
        # A snapshot of the sources, so that edits during a run do not affect it.
        self.original = self.base / "original"
        mirror(ROOT, self.original, {})
        self.sources = Sources.read(self.original)

    def write(self, changes: dict[str, str]) -> None:
        """Makes the copy equal to the original, except for these files."""
        mirror(self.original, self.tree, changes)

    def changes(self, mutant: Mutant) -> dict[str, str]:
        """Returns the new text of each file that a mutant changes."""
        if mutant.edits:
            return self.sources.mutate(mutant.edits)
        self.write({})
        # Stop git from treating the copy as part of the enclosing checkout.
        environment = dict(os.environ, GIT_CEILING_DIRECTORIES=str(self.base))
        command = ["git", "apply", "--whitespace=nowarn", "--numstat", "--apply", str(mutant.path.resolve())]
        done = subprocess.run(command, cwd=self.tree, env=environment, capture_output=True, text=True)
        if done.returncode != 0:
            raise MutantError("the patch does not apply: " + done.stderr.strip().partition("\n")[0])
        paths = [line.split("\t")[2] for line in done.stdout.splitlines()]
        return {path: (self.tree / path).read_text() for path in paths if (self.tree / path).exists()}

    def cargo(self, arguments: list[str]) -> list[Executable]:
        """Builds or checks the copy. Raises `BuildError` if its code is wrong, and exits on any other failure."""
        environment = dict(os.environ, CARGO_TARGET_DIR=str(self.build), CARGO_INCREMENTAL="1")
        if arguments[0] == "check":
            # Share the dependencies with the checkout. A wrapper gives the copy's own crates other file names.
            environment |= {"CARGO_TARGET_DIR": str(TARGET), "RUSTC_WORKSPACE_WRAPPER": shutil.which("env")}
        command = ["cargo", *arguments, "--locked", "--message-format=json"]
        done = subprocess.run(command, cwd=self.tree, env=environment, capture_output=True, text=True)
        records = [json.loads(line) for line in done.stdout.splitlines() if line.startswith("{")]
        if done.returncode == 0:
            return [executable(record) for record in records if record.get("executable")]

        messages = [record["message"] for record in records if record["reason"] == "compiler-message"]
        errors = [Diagnostic(each["message"], lines_of(each["spans"])) for each in messages if each["level"] == "error"]
        if not errors:
            sys.exit(f"{done.stderr}error: `{' '.join(command)}` has failed in {self.tree}")
        raise BuildError(errors)

    def keep(self, executables: list[Executable], name: str) -> Path | None:
        """Saves the binary `quorate`, if it was built, because the next build overwrites it."""
        built = next((each.path for each in executables if not each.is_test), None)
        if built is None:
            return None
        kept = self.base / "bin" / name
        kept.parent.mkdir(exist_ok=True)
        return shutil.copy2(built, kept)


def executable(artifact: dict) -> Executable:
    target, manifest = artifact["target"], Path(artifact["manifest_path"])
    selector = "--lib" if target["kind"] == ["lib"] else f"--{target['kind'][0]}={target['name']}"
    package = artifact["package_id"].rpartition("#")[2].partition("@")[0]
    return Executable(Path(artifact["executable"]), package, manifest.parent, selector, artifact["profile"]["test"])


def lines_of(spans: list[dict]) -> set[tuple[str, int]]:
    """Returns the lines of these spans, and of the macro calls that they come from."""
    lines = set()
    for span in spans:
        lines |= {(span["file_name"], line) for line in range(span["line_start"], span["line_end"] + 1)}
        if span["expansion"]:
            lines |= lines_of([span["expansion"]["span"]])
    return lines


def mirror(source: Path, copy: Path, changes: dict[str, str]) -> None:
    """Makes the copy equal to the source with these changes. It writes only files that differ, to keep builds small."""
    files = [source / "Cargo.toml", source / "Cargo.lock"]
    files += [file for crate in CRATES for file in (source / crate).rglob("*") if file.is_file()]
    contents = {file.relative_to(source): file.read_bytes() for file in files}
    contents |= {Path(path): text.encode() for path, text in changes.items()}
    for path, content in contents.items():
        destination = copy / path
        if not destination.exists() or destination.read_bytes() != content:
            destination.parent.mkdir(parents=True, exist_ok=True)
            destination.write_bytes(content)
    for file in [file for file in copy.rglob("*") if file.is_file()]:
        if file.relative_to(copy) not in contents:
            file.unlink()
