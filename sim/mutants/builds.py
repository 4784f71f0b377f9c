"""Builds written mutants: as many as possible in one build, behind switches, and each of the others alone."""

import sys
from collections import defaultdict

from bodies import ACTIVE_MUTANT, Bodies, changed_bodies, insert_switches
from scratch import BuildError, Executable, Scratch
from snippets import Mutant, MutantError

# The new text of files, by path.
Changes = dict[str, str]


class Builds:
    """Some mutants in the copy of the workspace. Each is in `switched` or in `separate`, by its name."""

    def __init__(self, scratch: Scratch) -> None:
        self.scratch = scratch
        self.changes: dict[str, Changes] = {}
        self.switched: dict[str, dict[str, Bodies]] = {}
        self.separate: list[str] = []

    def add(self, mutant: Mutant) -> None:
        """Raises `MutantError` if the mutant does not apply."""
        changes = self.changes[mutant.name] = self.scratch.changes(mutant)
        files = self.scratch.sources.files
        bodies = {path: changed_bodies(files[path], text) if path in files else None for path, text in changes.items()}
        if None in bodies.values():
            self.separate.append(mutant.name)
        else:
            self.switched[mutant.name] = bodies

    def build_switched(self, arguments: list[str]) -> list[Executable]:
        """Runs cargo on the copy with all switches. A mutant whose body has an error becomes a separate one."""
        while True:
            owners = self.write({})
            try:
                return self.scratch.cargo(arguments)
            except BuildError as error:
                diagnostics = error.diagnostics
            broken = {owners[line] for diagnostic in diagnostics for line in diagnostic.lines if line in owners}
            if not broken:
                where = ", ".join(
                    f"{self.scratch.tree}/{path}:{line}" for path, line in sorted(diagnostics[0].lines)[:1]
                )
                sys.exit(f"error: {where}: {diagnostics[0].message}; no mutant is the cause, so run `cargo check`")
            for name in sorted(broken):
                del self.switched[name]
                self.separate.append(name)

    def build_separate(self, names: list[str], arguments: list[str]) -> list[Executable]:
        """Runs cargo on the copy with these mutants always on. Other files keep their switches, for a small rebuild."""
        self.write({path: text for name in names for path, text in self.changes[name].items()})
        return self.scratch.cargo(arguments)

    def check(self) -> dict[str, MutantError]:
        """Type-checks all mutants, and returns the errors."""
        arguments, errors = ["check", "--workspace"], {}
        self.build_switched(arguments)

        # One check serves separate mutants that have no file in common. If it fails, each gets its own.
        groups: list[list[str]] = []
        for name in self.separate:
            files = self.changes[name].keys()
            group = next((group for group in groups if all(files.isdisjoint(self.changes[it]) for it in group)), None)
            if group is None:
                groups.append(group := [])
            group.append(name)
        while groups:
            group = groups.pop()
            try:
                self.build_separate(group, arguments)
            except BuildError as error:
                if len(group) == 1:
                    errors[group[0]] = error
                else:
                    groups += [[name] for name in group]
        return errors

    def write(self, replaced: Changes) -> dict[tuple[str, int], str]:
        """Writes the copy, with switches in all files but the replaced ones. Returns the mutant of each added line."""
        by_file: dict[str, dict[str, Bodies]] = defaultdict(dict)
        for name, files in self.switched.items():
            for path, bodies in files.items():
                by_file[path][name] = bodies

        originals, changes, owners = self.scratch.sources.files, {}, {}
        for path, mutants in by_file.items():
            changes[path], ranges = insert_switches(originals[path], mutants)
            owners |= {(path, line): name for name, lines in ranges for line in lines}
        changes |= replaced
        for root in {path.partition("/src/")[0] + "/src/lib.rs" for path in by_file}:
            changes[root] = changes.get(root, originals[root]) + ACTIVE_MUTANT
        self.scratch.write(changes)
        return owners
