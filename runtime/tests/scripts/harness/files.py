"""The directories in which scripts work."""

import contextlib
import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

from .checks import TestFailure

TARGET = Path(os.environ.get("CARGO_TARGET_DIR", Path(__file__).resolve().parents[4] / "target")).resolve()


@contextlib.contextmanager
def workspace(name: str) -> Iterator[Path]:
    """Yields a temporary directory. After a failed check it is moved to target/failed, and the failure says so."""
    with tempfile.TemporaryDirectory(prefix=f"{name}-") as folder:
        try:
            yield Path(folder)
        except TestFailure as failure:
            (TARGET / "failed").mkdir(parents=True, exist_ok=True)
            raise TestFailure(f"{failure}\nlogs: {shutil.move(folder, TARGET / 'failed')}") from failure
