r"""Puts written mutants behind run-time switches, by giving each function that one changes a further body.

The variable HUNT_MUTANT names the mutant that is on. Without it, the program behaves like the original.

>>> original = "const N: u8 = 1; fn f() -> u8 { N } fn g() {}"
>>> bodies = changed_bodies(original, original.replace("{ N }", "{ 0 }"))
>>> print(insert_switches(original, {"zero": bodies})[0])
const N: u8 = 1; fn f() -> u8 { match crate::active_mutant() {
"zero" => { 0 }
_ => { N } } } fn g() {}

A change outside the bodies, in a `const fn`, or in a function whose type follows from its body, has no switch:

>>> changed_bodies(original, original.replace("1", "2")) is None
True
>>> changed_bodies("const fn f() -> u8 { 1 }", "const fn f() -> u8 { 2 }") is None
True
>>> changed_bodies("fn f() -> impl Copy { 1 }", "fn f() -> impl Copy { 'a' }") is None
True
"""

import functools
from dataclasses import dataclass

from snippets import SEPARATOR, tokenize

VARIABLE = "HUNT_MUTANT"
# Appended to the root of each crate that has switches. The core is `no_std`.
ACTIVE_MUTANT = f"""
#[inline]
pub(crate) fn active_mutant() -> &'static str {{
    extern crate std;
    static NAME: std::sync::LazyLock<std::string::String> =
        std::sync::LazyLock::new(|| std::env::var("{VARIABLE}").unwrap_or_default());
    &NAME
}}
"""
DEPTH_CHANGES = {"(": 1, "[": 1, "{": 1, ")": -1, "]": -1, "}": -1}

# The mutated bodies in one file, by the index of their function.
Bodies = dict[int, str]


@dataclass
class Outline:
    """A file, divided into the bodies of its outermost functions and the rest."""

    # The start, the end and the tokens of each body, with its braces.
    bodies: list[tuple[int, int, list[str]]]
    # All other tokens, with an empty one in the place of each body.
    rest: list[str]


def changed_bodies(original: str, mutated: str) -> Bodies | None:
    """Returns the bodies in which two versions of a file differ, or None if they also differ elsewhere."""
    before, after = outline(original), outline(mutated)
    if before.rest != after.rest:
        return None
    pairs = enumerate(zip(before.bodies, after.bodies, strict=True))
    return {index: mutated[start:end] for index, ((_, _, old), (start, end, new)) in pairs if old != new}


def insert_switches(original: str, mutants: dict[str, Bodies]) -> tuple[str, list[tuple[str, range]]]:
    """Returns the file with the bodies of these mutants, and the mutant and the line numbers of each new body."""
    text, copied, lines = "", 0, []
    for index, (start, end, _) in enumerate(outline(original).bodies):
        arms = {name: bodies[index] for name, bodies in mutants.items() if index in bodies}
        if not arms:
            continue
        text += original[copied:start] + "{ match crate::active_mutant() {\n"
        for name, body in arms.items():
            first = text.count("\n") + 1
            lines.append((name, range(first, first + body.count("\n") + 1)))
            text += f'"{name}" => {body}\n'
        text += f"_ => {original[start:end]} }} }}"
        copied = end
    return text + original[copied:], lines


@functools.lru_cache(maxsize=256)
def outline(code: str) -> Outline:
    joined, spans = tokenize(code)
    tokens = joined.split(SEPARATOR)[1:-1]
    result, at = Outline([], []), 0
    while at < len(tokens):
        start = switchable_body(tokens, at)
        if start is None:
            result.rest.append(tokens[at])
            at += 1
            continue
        end = min(next_outside_brackets(tokens, start + 1, "}"), len(tokens) - 1)
        result.rest += [*tokens[at:start], ""]
        result.bodies.append((spans[start][0], spans[end][1], tokens[start : end + 1]))
        at = end + 1
    return result


def switchable_body(tokens: list[str], at: int) -> int | None:
    """Returns the index of the opening brace, if a function that may have several bodies begins at this token."""
    # Without a name, `fn` is the type of a function pointer.
    if tokens[at] != "fn" or not tokens[at + 1].isidentifier() or tokens[at - 1] == "const":
        return None
    start = next_outside_brackets(tokens, at, "{;")
    result_type = tokens[next_outside_brackets(tokens, at, "-{;") : start]
    return start if tokens[start : start + 1] == ["{"] and "impl" not in result_type else None


def next_outside_brackets(tokens: list[str], start: int, wanted: str) -> int:
    """Returns the index of the next token that is one of the `wanted` characters, or the number of tokens."""
    depth = 0
    for at in range(start, len(tokens)):
        if depth == 0 and len(tokens[at]) == 1 and tokens[at] in wanted:
            return at
        depth += DEPTH_CHANGES.get(tokens[at], 0)
    return len(tokens)
