"""A cluster of `quorate serve` processes on loopback addresses. It works with the binaries of earlier releases too."""

import contextlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from .checks import wait_until
from .commands import run, spawn
from .network import Address, reserve
from .node import Node, Probe, StartFailure, wait_until_started

COMMAND_TIMEOUT = "90s"


class Cluster(contextlib.ExitStack):
    """Owns nodes, their ports and their directory until the `with` block ends. An exception prints the nodes' logs.

    `members` are the nodes that the cluster should have. A given `folder` is not removed. With `has_own_hosts`, each
    node gets its own address in 127.0.1.0/24, which needs Linux.
    """

    def __init__(self, binary: str | Path, size: int, folder: Path | None = None, has_own_hosts: bool = False) -> None:
        super().__init__()
        self.binary, self.has_own_hosts = os.path.abspath(shutil.which(binary) or binary), has_own_hosts
        self.folder = folder or Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.folder.mkdir(exist_ok=True)
        self._nodes: list[Node] = []
        self.members = [self.new_node() for _ in range(size)]

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        if isinstance(error, Exception) and not isinstance(error, StartFailure):
            print(*(node.log_tail() for node in self.members if node.log.exists()), sep="\n", file=sys.stderr)
        return super().__exit__(kind, error, traceback)

    def new_node(self, name: str | None = None, addresses_of: Node | None = None) -> Node:
        """Returns a node that is not yet configured or a member. By default, its name and addresses are unused."""
        number = len(self._nodes) + 1
        host = f"127.0.1.{(number - 1) % 254 + 1}" if self.has_own_hosts else "127.0.0.1"
        addresses = [*addresses_of.addresses().values()] if addresses_of else [reserve(self, host) for _ in range(3)]
        self._nodes.append(node := Node(name or f"n{number}", self.binary, self.folder, addresses))
        self.callback(node.end)
        return node

    def configure(self, *lines: str) -> None:
        """Writes minimal configuration files. `lines` are TOML: first dotted keys, then any tables."""

        def addresses(node: Node, prefix: str = "") -> list[str]:
            return [f"{prefix}{key} = '{address}'" for key, address in node.addresses().items()]

        for number, node in enumerate(self.members, 1):
            lines += ("[[member]]", f"id = {number}", *addresses(node))
        for node in self.members:
            own = [f"node.id = '{node}'", f"node.data_dir = '{node.data}'", *addresses(node, "listen.")]
            node.config.write_text("\n".join([*own, *lines, ""]))

    def generate(self, *flags: str, **values: int) -> None:
        """Writes the files with `quorate config new`, then changes the ports and the keys named in `values`."""
        self.run("config", "new", "--members", ",".join(f"{node}={node.client.host}" for node in self.members), *flags)
        changes = {}
        for index, node in enumerate(self.members):
            # Members on one host get the default ports plus 0, 10, 20 and so on.
            offset = 0 if self.has_own_hosts else 10 * index
            for port, address in zip((6379, 7400, 7401), node.addresses().values(), strict=True):
                changes[str(Address(address.host, port + offset))] = str(address)
            # Cluster clients learn their port from the slot map, so any will do.
            changes[f"{node.client.host}:{6380 + offset}"] = f"{node.client.host}:0"
        for node in self.members:
            text = re.sub(r"[\d.]+:\d+", lambda old: changes.get(old[0], old[0]), node.config.read_text())
            for key, value in values.items():
                text = re.sub(rf"(?m)^{key} = .*", f"{key} = {value}", text)
            node.config.write_text(text)
            if "--tls" in flags:
                node.use_https(self.folder / "tls/ca.crt")

    def bootstrap(self, probe: Probe = Node.is_ready, wrapper: Sequence[object] = ()) -> list[Node]:
        """Starts the members that do not run yet, for the first time. Returns all members once `probe` holds."""
        for node in self.members:
            if not node.process:
                node.start("cluster.bootstrap=true", wrapper=wrapper)
        wait_until_started(self.members, probe)
        return self.members

    def start_joiner(self, node: Node, binary: str | None = None, more_settings: Sequence[str] = ()) -> Node:
        """Configures and starts a node that asks the current members to admit it. Returns the node."""
        others = [member for member in self.members if member.name != node.name]
        settings = [f"cluster.seeds={','.join(str(member.peer) for member in others)}", *node.listen_settings()]
        if "\ncluster_client" in others[0].config.read_text():
            settings.append(f"listen.cluster_client={node.client.host}:0")
        settings += more_settings
        flags = ["--config", others[0].config, "--out", ".", "--force", *(f"--set={each}" for each in settings)]
        self.run("config", "join", f"{node}={node.client.host}", *flags)
        node.start(binary=binary)
        return node

    def retire(self, node: Node) -> None:
        """Waits until a running node knows that it was removed, and destroys it."""
        wait_until(f"{node} knows of its removal", lambda: "it was removed" in node.page("/readyz"))
        node.destroy()
        self.members.remove(node)

    def sees_all_in_sync(self, node: Node) -> bool:
        """Returns whether this node serves, and sees exactly the expected members, all in sync."""
        status = node.status()
        members = status.get("members", [])
        return (
            status.get("verdict") == "ok"
            and sorted(member["name"] for member in members) == sorted(map(str, self.members))
            and not any(member["rebuilding"] or member["leaving"] or not member["partitions"] for member in members)
        )

    def wait_until_healthy(self) -> None:
        """Waits until every member sees all members in sync."""
        wait_until("the cluster is healthy", lambda: all(map(self.sees_all_in_sync, self.members)), 90, 0.1)

    def run(self, *arguments: object) -> str:
        """Runs `quorate` in the cluster's directory. It must succeed. Returns its standard output."""
        return run(self.binary, *arguments, cwd=self.folder)

    def spawn(self, *arguments: object, **options: object) -> subprocess.Popen[str]:
        """Starts `quorate` in the cluster's directory. It is killed with the cluster at the latest."""
        process = self.enter_context(spawn(self.binary, *arguments, cwd=self.folder, **options))
        self.callback(process.kill)
        return process

    def command(self, via: Node, *arguments: object) -> subprocess.Popen[str]:
        """Starts a `quorate cluster` command that asks the member `via`."""
        return self.spawn("cluster", *arguments, "--within", COMMAND_TIMEOUT, "--config", via.config)


@contextlib.contextmanager
def healthy_cluster(binary: str | Path, size: int, folder: Path, partitions: int = 16) -> Iterator[Cluster]:
    """Yields a running cluster from `config new`, in which each node has its own host."""
    with Cluster(binary, size, folder, has_own_hosts=True) as cluster:
        cluster.generate(partitions=partitions)
        cluster.bootstrap(cluster.sees_all_in_sync)
        yield cluster


@contextlib.contextmanager
def running_nodes(binary: str | Path, engines: Sequence[str], lines: Sequence[str]) -> Iterator[list[Node]]:
    """Yields a ready node for each storage engine. `lines` are TOML lines with dotted keys."""
    with Cluster(binary, len(engines)) as cluster:
        cluster.configure("timeouts.request = '30s'", *lines)
        for node, engine in zip(cluster.members, engines, strict=True):
            node.config.write_text(f"storage.engine = '{engine}'\n{node.config.read_text()}")
        yield cluster.bootstrap()


def client_addresses(nodes: Sequence[Node]) -> str:
    """Returns the value of `--addr` for these nodes."""
    return ",".join(str(node.client) for node in nodes)
