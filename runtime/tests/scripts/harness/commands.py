"""Runs commands. Arguments may be of any type, and `options` are those of `subprocess`."""

import shutil
import subprocess

from .checks import expect


def require(package: str, *programs: str) -> None:
    """Fails unless these programs of a system package are installed."""
    for program in programs:
        expect(shutil.which(program), f"{program} is missing: install {package}")


def attempt(*command: object, **options: object) -> subprocess.CompletedProcess[str]:
    """Runs a command that may fail, and captures its output."""
    options = {"input": "", **options}
    return subprocess.run(list(map(str, command)), capture_output=True, text=True, check=False, **options)


def run(*command: object, codes: tuple[int, ...] = (0,), **options: object) -> str:
    """Runs a command that must exit with one of `codes`. Returns its standard output."""
    done = attempt(*command, **options)
    expect(done.returncode in codes, f"{' '.join(done.args)} exited with {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout


def spawn(*command: object, **options: object) -> subprocess.Popen[str]:
    """Starts a command. By default, both of its outputs go to one pipe."""
    options = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, **options}
    return subprocess.Popen(list(map(str, command)), text=True, **options)


def finish(process: subprocess.Popen[str], also_accepted: str | None = None) -> str:
    """Waits for a command, which must succeed or be refused with the text `also_accepted`. Returns its output."""
    output, errors = process.communicate()
    is_ok = process.returncode == 0 or (also_accepted and also_accepted in output)
    expect(is_ok, f"{' '.join(process.args)} exited with {process.returncode}: {output}{errors or ''}")
    return output
