"""Failed checks, and waiting for conditions."""

import sys
import time
from collections.abc import Callable
from types import TracebackType
from typing import TypeVar

from .resp import ErrorReply

TIMEOUT_SECONDS = 120
T = TypeVar("T")


class TestFailure(Exception):
    """A failed check. If nothing catches it, the script prints `FAIL` and the message, and exits with 1."""


def expect(condition: object, failure: str) -> None:
    """Fails with this message unless the condition holds."""
    if not condition:
        raise TestFailure(failure)


def wait_until(
    description: str, condition: Callable[[], T], timeout: float = TIMEOUT_SECONDS, interval: float = 0.05
) -> T:
    """Polls `condition` until it returns a true value, and returns that. An I/O error or error reply is retried."""
    deadline = time.monotonic() + timeout
    while True:
        try:
            if found := condition():
                return found
            cause = ""
        except (OSError, ErrorReply) as error:
            cause = f": {error}"
        expect(time.monotonic() < deadline, f"timed out waiting until {description}{cause}")
        time.sleep(interval)


def report_uncaught(kind: type[BaseException], error: BaseException, traceback: TracebackType | None) -> None:
    """Prints a failed check as a message, and any other exception with its traceback."""
    if isinstance(error, TestFailure):
        print(f"FAIL  {error}")
    else:
        sys.__excepthook__(kind, error, traceback)
