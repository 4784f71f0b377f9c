"""One `quorate serve` process and its files."""

import shutil
import signal
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path

from .checks import TIMEOUT_SECONDS, TestFailure, expect, wait_until
from .commands import spawn
from .network import Address, Endpoint


class StartFailure(TestFailure):
    """A node did not start. The message includes its log."""


class Node(Endpoint):
    """A node of a `Cluster`. Its files are NAME.toml, NAME.log and NAME.data in the cluster's directory."""

    def __init__(self, name: str, binary: str | Path, folder: Path, addresses: Sequence[Address]) -> None:
        client, self.peer, admin = addresses
        super().__init__(name, client, admin)
        self.binary, self.folder = binary, folder
        self.config, self.log, self.data = (folder / f"{name}.{suffix}" for suffix in ("toml", "log", "data"))
        self.process: subprocess.Popen[str] | None = None

    def addresses(self) -> dict[str, Address]:
        """Returns the node's addresses by their keys in `[listen]`."""
        return {"client": self.client, "peer": self.peer, "admin": self.admin}

    def listen_settings(self) -> list[str]:
        """Returns the settings that make a node listen on these addresses."""
        return [f"listen.{key}={address}" for key, address in self.addresses().items()]

    def start(self, *settings: str, binary: str | None = None, wrapper: Sequence[object] = ()) -> None:
        """Starts the process with these KEY=VALUE settings, and does not wait. `wrapper` must not fork the node."""
        assert not self.process or self.process.poll() is not None, f"{self} is already running"
        flags = ["--config", self.config] * self.config.exists() + [f"--set={each}" for each in settings]
        with open(self.log, "a") as log:
            self.process = spawn(*wrapper, binary or self.binary, "serve", *flags, cwd=self.folder, stdout=log)

    def wait_until_ready(self, probe: "Probe" = Endpoint.is_ready, timeout: float = TIMEOUT_SECONDS) -> None:
        """Waits until `probe` holds for this node."""
        wait_until_started([self], probe, timeout)

    def end(self, how: int = signal.SIGKILL) -> int | None:
        """Sends a signal unless the process has exited, and returns its exit code."""
        if self.process:
            self.process.send_signal(how)
            return self.process.wait(TIMEOUT_SECONDS)
        return None

    def kill(self) -> None:
        """Sends SIGKILL, which leaves the latest writes in the WAL only. The node must not have exited by itself."""
        expect((code := self.end()) == -signal.SIGKILL, f"{self} exited with code {code}")

    def stop(self) -> None:
        """Sends SIGTERM, which flushes everything to the tree. The shutdown must succeed."""
        expect((code := self.end(signal.SIGTERM)) == 128 + signal.SIGTERM, f"{self} shut down with code {code}")

    def restart(self) -> None:
        """Kills the node if it runs, starts it, and waits until it is ready."""
        self.end()
        self.start()
        self.wait_until_ready()

    def destroy(self) -> None:
        """Kills the node and deletes its data."""
        self.kill()
        shutil.rmtree(self.data)

    def is_rebuilt(self) -> bool:
        """Returns whether the node has neither partitions to rebuild nor a damaged disk."""
        status = self.own_status()
        return not status["refilling"] and not any(item.startswith("damaged") for item in status["troubles"])

    def tables(self) -> list[Path]:
        """Returns the table files of either disk engine."""
        return [*self.data.glob("tree/tables/*"), *self.data.glob("tree/*.sst")]

    def log_tail(self) -> str:
        """Returns the end of the log, with a heading."""
        return "\n".join([f"--- {self.log.name}", *self.log.read_text(errors="replace").splitlines()[-15:]])


Probe = Callable[[Node], object]


def wait_until_started(nodes: Sequence[Node], probe: Probe, timeout: float = TIMEOUT_SECONDS) -> None:
    """Waits until `probe` holds for all nodes. Fails at once if one of them exits."""

    def have_started() -> bool:
        for node in nodes:
            expect(node.process.poll() is None, f"{node} exited with code {node.process.returncode}")
        return all(map(probe, nodes))

    try:
        wait_until(f"{', '.join(map(str, nodes))} can serve", have_started, timeout, interval=0.02)
    except TestFailure as failure:
        culprits = [node for node in nodes if node.process.poll() is not None] or nodes
        raise StartFailure("\n".join([str(failure), *map(Node.log_tail, culprits)])) from None
