"""Servers without configuration files: `quorate demo`, Redis and Kvrocks. Each stops when its `with` block ends."""

import contextlib
import os
import re
import select
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from .checks import TIMEOUT_SECONDS, expect, wait_until
from .commands import require, spawn
from .network import Address, Endpoint, reserve
from .resp import Client


class Demo:
    """A `quorate demo` and its prompt. Its errors, with the log of a node that fails to start, go to stderr."""

    def __init__(self, binary: str | Path, size: int, *flags: str, orders_pipelines: bool = True) -> None:
        command = [binary, "demo", "-n", str(size), *flags]
        env = None if orders_pipelines else os.environ | {"QUORATE_REDIS_ORDERED_PIPELINES": "false"}
        # Unbuffered, so that `select` sees every line that has not been read.
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0, env=env)
        self.nodes: list[Endpoint] = []
        while not (line := self.read_line()).startswith("all"):
            if found := re.match(r"(n\d+) .*?-h (\S+) -p (\d+) .*?://[\d.]+:(\d+)", line):
                name, host, client, admin = found.groups()
                self.nodes.append(Endpoint(name, Address(host, int(client)), Address(host, int(admin))))
        expect(len(self.nodes) == size, f"the demo listed {len(self.nodes)} of {size} nodes")
        self.ports = [node.client.port for node in self.nodes]

    def __enter__(self) -> "Demo":
        return self

    def __exit__(self, *_: object) -> None:
        # The demo exits at the end of its input. With an empty history, it would report that it has no verdict.
        self.process.communicate(b"get nothing\n", TIMEOUT_SECONDS)

    def command(self, line: str) -> str:
        """Runs a prompt command such as `kill n1`, and returns its answer."""
        self.send(line)
        return self.read_line()

    def send(self, line: str) -> None:
        """Sends a prompt command without waiting. The caller must read its answer later."""
        self.process.stdin.write(f"{line}\n".encode())

    def read_line(self) -> str:
        """Returns the next line of the demo's output."""
        expect(select.select([self.process.stdout], [], [], TIMEOUT_SECONDS)[0], "the demo does not answer")
        expect(line := self.process.stdout.readline(), "the demo has exited")
        return line.decode().strip()


@contextlib.contextmanager
def redis_server(*flags: str) -> Iterator[tuple[int, int]]:
    """Yields the port and the process id of an empty Redis."""
    require("redis-server", "redis-server")
    with contextlib.ExitStack() as stack:
        folder, (host, port) = stack.enter_context(tempfile.TemporaryDirectory()), reserve(stack)
        command = ["redis-server", "--bind", host, "--port", port, "--save", "", "--dir", folder, *flags]
        with open(log := Path(folder, "log"), "w") as output:
            server = stack.enter_context(spawn(*command, stdout=output))
        stack.callback(server.kill)
        wait_until("Redis is ready", lambda: server.poll() is not None or "Ready to accept" in log.read_text())
        expect(server.poll() is None, f"redis-server did not start:\n{log.read_text()}")
        yield port, server.pid


@contextlib.contextmanager
def kvrocks_server(binary: str | Path, *flags: object) -> Iterator[tuple[Address, int, Path]]:
    """Yields the address, the process id and the directory of an empty Kvrocks."""

    def is_ready() -> bool:
        expect(server.poll() is None, f"Kvrocks did not start:\n{log.read_text()}")
        with Client(address) as client:
            return client.call("PING") == "PONG"

    with contextlib.ExitStack() as stack:
        folder, address = stack.enter_context(tempfile.TemporaryDirectory()), reserve(stack)
        command = [binary, "--bind", address.host, "--port", address.port, "--dir", folder, *flags]
        with open(log := Path(folder, "log"), "w") as output:
            server = stack.enter_context(spawn(*command, stdout=output))
        stack.callback(server.kill)
        wait_until("Kvrocks is ready", is_ready)
        yield address, server.pid, Path(folder)
