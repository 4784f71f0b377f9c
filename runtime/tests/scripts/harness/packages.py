"""Installs client libraries under target/clients. Each set of packages is installed once, in its own directory."""

import fcntl
import hashlib
import os
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

from .commands import require, run
from .files import TARGET

CLIENTS = Path(__file__).resolve().parent.parent / "clients"


def use_packages(*packages: str) -> None:
    """Makes packages from PyPI importable, in this script and in those that it starts."""
    pip = [sys.executable, "-m", "pip", "install", "--no-compile", "--upgrade", "--target"]
    folder = str(_install(sys.implementation.cache_tag, " ".join(packages), lambda into: run(*pip, into, *packages)))
    sys.path.insert(0, folder)
    os.environ["PYTHONPATH"] = folder


def node_command(script: Path, manifest: Path = CLIENTS / "package.json") -> list[str | Path]:
    """Returns the command to run a script with the packages of an npm manifest, on the Node.js that it names."""

    def install(folder: Path) -> None:
        shutil.copy(manifest, folder)
        run("npm", "install", "--engine-strict", "--no-audit", "--no-fund", "--ignore-scripts", cwd=folder)

    require("Node.js 26", "node", "npm")
    # `import` finds packages only beside the script, or above it.
    return ["node", shutil.copy(script, _install("node", manifest.read_text(), install))]


def _install(runtime: str, packages: str, install: Callable[[Path], object]) -> Path:
    folder = TARGET / "clients" / f"{runtime}-{hashlib.sha256(packages.encode()).hexdigest()[:12]}"
    folder.mkdir(parents=True, exist_ok=True)
    with open(folder / "lock", "w") as lock:
        # Another script may be installing the same packages.
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "complete").exists():
            install(folder)
            (folder / "complete").touch()
    return folder
