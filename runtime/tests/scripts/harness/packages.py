"""Installs client libraries under target/clients. Each set of packages is installed once, in its own directory."""

import fcntl
import hashlib
import os
import sys
from pathlib import Path

from .commands import require, run
from .files import TARGET


def use_packages(*packages: str) -> None:
    """Makes packages from PyPI importable, in this script and in those that it starts."""
    pip = [sys.executable, "-m", "pip", "install", "--no-compile", "--upgrade", "--target"]
    folder = str(_install(sys.implementation.cache_tag, pip, packages))
    sys.path.insert(0, folder)
    os.environ["PYTHONPATH"] = folder


def use_npm_packages(*packages: str) -> None:
    """Makes packages from npm available to the Node.js programs that this script starts."""
    require("nodejs and npm", "node", "npm")
    npm = ["npm", "install", "--no-audit", "--no-fund", "--ignore-scripts", "--prefix"]
    os.environ["NODE_PATH"] = str(_install("node", npm, packages) / "node_modules")


def _install(runtime: str, command: list[str], packages: tuple[str, ...]) -> Path:
    folder = TARGET / "clients" / f"{runtime}-{hashlib.sha256(' '.join(packages).encode()).hexdigest()[:12]}"
    folder.mkdir(parents=True, exist_ok=True)
    with open(folder / "lock", "w") as lock:
        # Another script may be installing the same packages.
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "complete").exists():
            run(*command, folder, *packages)
            (folder / "complete").touch()
    return folder
