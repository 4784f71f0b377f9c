"""Reads mutant files and applies their find/replace snippets to the workspace.

A snippet is matched by Rust tokens. Whitespace, comments and trailing commas are ignored, and no path or line is
recorded, so a mutant survives file moves, reformatting and edits to comments. Each snippet must match exactly once in
the `src` directories of the workspace.

>>> sources = Sources({"a.rs": "f(a, // why\\n  b,\\n);", "b.rs": "ff(a, b); g(); g();"})
>>> sources.mutate([("f(a, b)", "f(b, a)")])
{'a.rs': 'f(b, a);'}
>>> sources.mutate([("g()", "")])
Traceback (most recent call last):
snippets.MutantError: a snippet matches 2 times (b.rs, b.rs) instead of once: g()
>>> sources.mutate([("why", "")])
Traceback (most recent call last):
snippets.MutantError: a snippet matches 0 times instead of once: why
"""

from __future__ import annotations

import dataclasses
import pathlib
import re

CRATES = ["core", "checker", "traces", "sim", "runtime"]
TOKEN = re.compile(
    r"""(?P<ignored>//[^\n]*|/\*.*?\*/|,(?=(?:\s|//[^\n]*\n)*[)\]}]))"""
    r"""|b?r(?P<hashes>\#*)".*?"(?P=hashes)|"(?:\\.|[^"\\])*"|'(?:\\.[^']*|[^'\\])'|\w+|\S""",
    re.S,
)
SEPARATOR = "\0"


class MutantError(Exception):
    """The reason why a mutant could not be applied or was not caught."""


@dataclasses.dataclass
class Mutant:
    """A `*.mutant` or `*.patch` file. A patch has no edits: git applies it."""

    path: pathlib.Path
    oracles: list[str]
    scenario: str
    min_seeds: int
    test: str | None
    edits: list[tuple[str, str]]

    @property
    def name(self) -> str:
        return self.path.stem


def read_mutant(path: pathlib.Path) -> Mutant:
    """Parses the header and, unless the file is a patch, its snippets."""
    text = path.read_text()
    fields = dict(re.findall(r"^(\w+):[ \t]*(.*?)\s*$", text.split("\n--- ")[0], re.M))
    if "Oracle" not in fields:
        raise MutantError("the header has no `Oracle: ...` line")
    edits = []
    if path.suffix != ".patch":
        parts = re.split(r"^--- (find|replace)\n", text, flags=re.M)[1:]
        if not parts or parts[::2] != ["find", "replace"] * (len(parts) // 4):
            raise MutantError("expected one or more pairs of `--- find` and `--- replace` sections")
        edits = [(find.strip(), replace.strip()) for find, replace in zip(parts[1::4], parts[3::4])]
    return Mutant(
        path=path,
        oracles=[oracle.strip() for oracle in fields["Oracle"].split(",")],
        scenario=fields.get("Scenario", "default"),
        min_seeds=int(fields.get("Seeds", 0)),
        # `Story` is the older name of `Test`.
        test=fields.get("Test", fields.get("Story")),
        edits=edits,
    )


def tokenize(code: str) -> tuple[str, list[tuple[int, int]]]:
    """Returns the tokens, each between two separators, and the position of each in `code`."""
    tokens = [token for token in TOKEN.finditer(code) if not token["ignored"]]
    return SEPARATOR + "".join(token[0] + SEPARATOR for token in tokens), [token.span() for token in tokens]


class Sources:
    """Tokenized source files, by path."""

    def __init__(self, files: dict[str, str]) -> None:
        self.files = files
        self.tokens = {path: tokenize(code) for path, code in files.items()}

    @classmethod
    def read(cls, root: pathlib.Path) -> Sources:
        """Reads the `src` directory of every workspace crate."""
        patterns = [f"{crate}/{nested}src/**/*.rs" for crate in CRATES for nested in ["", "*/"]]
        paths = {path.relative_to(root) for pattern in patterns for path in root.glob(pattern)}
        paths = sorted(path for path in paths if not {"peers", "fuzz"} & set(path.parts))
        return cls({str(path): (root / path).read_text() for path in paths})

    def find(self, snippet: str) -> list[tuple[str, int, int]]:
        """Returns the path, start and end of every match."""
        needle, needle_spans = tokenize(snippet)
        matches = []
        for path, (tokens, spans) in self.tokens.items():
            at = tokens.find(needle) if needle_spans else -1
            while at >= 0:
                first = tokens.count(SEPARATOR, 0, at)
                matches.append((path, spans[first][0], spans[first + len(needle_spans) - 1][1]))
                at = tokens.find(needle, at + 1)
        return matches

    def mutate(self, edits: list[tuple[str, str]]) -> dict[str, str]:
        """Returns the new text of each file that the edits change."""
        located = []
        for find, replace in edits:
            matches = self.find(find)
            first_line = find.partition("\n")[0]
            if len(matches) != 1:
                paths = f" ({', '.join(path for path, _, _ in matches[:4])})" if matches else ""
                raise MutantError(f"a snippet matches {len(matches)} times{paths} instead of once: {first_line}")
            if tokenize(find)[0] == tokenize(replace)[0]:
                raise MutantError(f"a replacement changes nothing: {first_line}")
            located.append((*matches[0], replace))
        located.sort()
        for (path, _, end, _), (next_path, next_start, _, _) in zip(located, located[1:]):
            if path == next_path and next_start < end:
                raise MutantError(f"two snippets overlap in {path}")
        changed: dict[str, str] = {}
        for path, start, end, replace in reversed(located):
            code = changed.get(path, self.files[path])
            changed[path] = code[:start] + replace + code[end:]
        return changed
