"""Cleanup by a parent process, which works however the script ends and whatever its threads are doing.

The script continues in a child, with its own process group and its own TMPDIR. When it exits, or on Ctrl-C, SIGTERM or
SIGHUP, the parent kills the group and removes the directory. If the parent itself gets SIGKILL, the group is still
killed, but the directory remains.
"""

import contextlib
import os
import shutil
import signal
import sys
import tempfile
import threading
import time
from typing import NoReturn

from .checks import report_uncaught


def supervise() -> None:
    """Forks, and returns only in the child. The parent exits with the child's code."""
    signals = {signal.SIGINT, signal.SIGTERM, signal.SIGHUP}
    signals = {number for number in signals if signal.getsignal(number) != signal.SIG_IGN}
    # Delay these signals until the parent can handle them.
    signal.pthread_sigmask(signal.SIG_BLOCK, signals)
    folder = os.path.realpath(tempfile.mkdtemp(prefix="quorate-test-"))
    reader, writer = os.pipe()
    # The script is killed without warning, so it must not hold back output.
    sys.stdout.reconfigure(line_buffering=True)
    if script := os.fork():
        _wait_and_clean_up(script, folder, signals)
    os.setpgid(0, 0)
    os.close(writer)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, signals)
    os.environ["TMPDIR"] = tempfile.tempdir = folder
    sys.excepthook = report_uncaught
    # The read returns when the parent is gone.
    threading.Thread(target=lambda: os.read(reader, 1) or os.killpg(0, signal.SIGKILL), daemon=True).start()


def _wait_and_clean_up(script: int, folder: str, signals: set[int]) -> NoReturn:
    def on_signal(number: int, _frame: object) -> None:
        received.append(number)
        with contextlib.suppress(OSError):
            os.killpg(script, signal.SIGKILL)

    received = []
    # Both processes create the group, because either may run first.
    with contextlib.suppress(OSError):
        os.setpgid(script, script)
    for number in signals:
        signal.signal(number, on_signal)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, signals)
    code = os.waitstatus_to_exitcode(os.waitpid(script, 0)[1])
    # This fails once the group is empty. The loop is bounded, because a container may never reap its zombies.
    with contextlib.suppress(OSError):
        for _ in range(200):
            os.killpg(script, signal.SIGKILL)
            time.sleep(0.01)
    shutil.rmtree(folder, ignore_errors=True)
    if received:
        # A shell stops its own script only if the command died of the signal.
        signal.signal(received[0], signal.SIG_DFL)
        signal.raise_signal(received[0])
    os._exit(code if code >= 0 else 128 - code)
