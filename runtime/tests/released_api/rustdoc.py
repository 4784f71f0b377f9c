"""Reads the public API of the workspace's crates from rustdoc's JSON output, for `generate` and `.ci/api`.

quorate-node and quorate-cli are not released crates, so an item of theirs belongs to the crate that re-exports it.
Modules named `internal` are left out. Hidden items are included.
"""

import json
import os
import re
import subprocess
import tempfile
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

FORMAT = 57
UNRELEASED = ("quorate_node", "quorate_cli")
# JSON output is unstable. Only rustdoc gets RUSTC_BOOTSTRAP, because cargo would rebuild the dependencies for it.
WRAPPER = '#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc "$@"\n'
FLAGS = "-Z unstable-options --output-format json --document-hidden-items"

Json = dict[str, Any]


class FormatError(Exception):
    """The installed rustdoc writes another version of the JSON format."""


class Crate:
    """The rustdoc JSON of one crate. An id has a meaning only within one such document."""

    def __init__(self, file: Path, folder: Path) -> None:
        self.doc: Json = json.loads(file.read_text())
        if (found := self.doc["format_version"]) != FORMAT:
            raise FormatError(f"rustdoc writes JSON format {found}, but only {FORMAT} (Rust 1.95) is supported")
        self.name, self.folder = file.stem, folder
        own = (int(id) for id, summary in self.doc["paths"].items() if summary["crate_id"] == 0)
        self.ids = {(self.definition(id), self.kind(id)): id for id in own}

    def item(self, id: int) -> Json | None:
        """Returns None for an item of another crate."""
        return self.doc["index"].get(str(id))

    def definition(self, id: int) -> tuple[str, ...]:
        """The path at which an item is defined. Unlike the id, it is the same in the JSON of every crate."""
        return tuple(self.doc["paths"][str(id)]["path"])

    def kind(self, id: int) -> str:
        return self.doc["paths"][str(id)]["kind"]


@dataclass
class Export:
    """An item that a released crate offers."""

    # The crate that defines the item, or for an item from outside the workspace, the one that imports it.
    source: Crate
    id: int
    # False if another released crate or a dependency is responsible for the item's members and signature.
    is_own: bool
    # The cargo feature that the item needs.
    feature: str | None
    # Whether it is reached through a glob re-export, as the items of a `compat` module are.
    is_globbed: bool
    paths: list[str] = field(default_factory=list)


class Workspace:
    """The documented crates of a workspace."""

    def __init__(self, crates: list[Crate]) -> None:
        self.crates = {crate.name: crate for crate in crates}

    def released(self) -> list[Crate]:
        return [crate for crate in self.crates.values() if crate.name not in UNRELEASED]

    def exports(self, crate: Crate) -> list[Export]:
        """The items that `crate` offers, each with all of its public paths."""
        found: dict[tuple[str, int], Export] = {}

        def walk(owner: Crate, module: int, prefix: str, feature: str | None, is_globbed: bool) -> None:
            for child in map(owner.item, owner.item(module)["inner"]["module"]["items"]):
                target = child["inner"].get("use", child)
                if target["name"] == "internal":
                    continue
                source, id = self.resolve(owner, target["id"])
                item = source.item(id)
                is_module = item is not None and "module" in item["inner"]
                needed = feature_of(child) or feature
                if target.get("is_glob"):
                    if not is_module:
                        raise NotImplementedError(f"glob re-export of {target['source']} in {prefix}")
                    walk(source, id, prefix, needed, True)
                    continue
                is_own = item is not None and source.name in (crate.name, *UNRELEASED)
                path = f"{prefix}::{target['name']}"
                found.setdefault((source.name, id), Export(source, id, is_own, needed, is_globbed)).paths.append(path)
                if is_module and is_own:
                    walk(source, id, path, needed, is_globbed)

        walk(crate, crate.doc["root"], crate.name, None, False)
        return list(found.values())

    def resolve(self, crate: Crate, id: int) -> tuple[Crate, int]:
        """Finds an item in the JSON of the crate that defines it, if that is in the workspace."""
        if crate.item(id) is not None:
            return crate, id
        definition = crate.definition(id)
        source = self.crates.get(definition[0])
        return (source, source.ids[definition, crate.kind(id)]) if source else (crate, id)


def document(root: Path) -> Workspace:
    """Runs rustdoc on the libraries of the workspace in `root`, with their default features."""
    with tempfile.TemporaryDirectory() as temporary:
        wrapper = Path(temporary, "rustdoc")
        wrapper.write_text(WRAPPER)
        wrapper.chmod(0o755)
        env = {**os.environ, "RUSTDOC": str(wrapper), "RUSTDOCFLAGS": FLAGS}
        subprocess.run(["cargo", "doc", "--locked", "--workspace", "--lib", "--no-deps"], cwd=root, env=env, check=True)
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"], cwd=root))
    docs = Path(metadata["target_directory"], "doc")
    folders = {each["name"].replace("-", "_"): Path(each["manifest_path"]).parent for each in metadata["packages"]}
    return Workspace([Crate(docs / f"{name}.json", folder) for name, folder in sorted(folders.items())])


def feature_of(item: Json) -> str | None:
    gate = re.search(r'feature[^)]*?Some\(\\"([\w-]+)', json.dumps(item["attrs"]))
    return gate[1] if gate else None


def kind_of(tagged: str | Json) -> tuple[str, Any]:
    """The tag and the payload of one of rustdoc's enums."""
    return (tagged, None) if isinstance(tagged, str) else next(iter(tagged.items()))
