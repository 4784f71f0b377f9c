"""Loopback addresses, and the requests that a script sends to a node."""

import contextlib
import json
import re
import socket
import ssl
import sys
import urllib.error
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from .checks import expect, wait_until
from .resp import Client, Reply


class Address(NamedTuple):
    """A socket address, which prints as HOST:PORT."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"


def reserve(stack: contextlib.ExitStack, host: str = "127.0.0.1") -> Address:
    """Returns a free address. On Linux it stays reserved until `stack` is closed, also while its server is down."""
    # Linux never assigns a bound port to another socket, but lets a server bind it if both set SO_REUSEADDR.
    held = stack.enter_context(socket.socket())
    held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    held.bind((host, 0))
    address = Address(*held.getsockname())
    if sys.platform != "linux":
        held.close()
    return address


class Endpoint:
    """The client and admin ports of a node. Each request opens a new connection. It prints as the node's name."""

    def __init__(self, name: str, client: Address, admin: Address) -> None:
        self.name, self.client, self.admin = name, client, admin
        self._scheme, self._tls = "http", ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self._tls)
        self._opener = urllib.request.build_opener(*handlers)

    def __str__(self) -> str:
        return self.name

    def use_https(self, ca_file: Path) -> None:
        """Requests admin pages over TLS from now on."""
        self._scheme = "https"
        self._tls.load_verify_locations(ca_file)

    def call(self, *words: object, timeout: float = 60) -> Reply:
        """Sends one command. Raises an error reply."""
        with Client(self.client, timeout) as client:
            return client.call(*words)

    def call_with_retry(self, *words: object) -> Reply:
        """Repeats a command until it succeeds."""
        return wait_until(f"{self} answers {words[:2]}", lambda: [self.call(*words, timeout=10)])[0]

    def pipeline(self, commands: Sequence[Sequence[object]], depth: int = 100) -> list[Reply]:
        """Sends commands in overlapping pipelines of `depth`, and returns all replies, including errors."""
        with Client(self.client) as client:
            client.allow_overlap()
            batches = (commands[at : at + depth] for at in range(0, len(commands), depth))
            return [reply for batch in batches for reply in client.pipeline(batch)]

    def replicas_of(self, key: str) -> list[str]:
        """Returns the names of a key's replicas, in chain order."""
        reply = self.call("Q.EXPLAIN", key)
        return [replica[replica.index(b"name") + 1].decode() for replica in reply[reply.index(b"homes") + 1]]

    def http(self, path: str, timeout: float = 30) -> str:
        """Returns an admin page. Raises `OSError` unless the request succeeds."""
        with self._opener.open(f"{self._scheme}://{self.admin}{path}", timeout=timeout) as response:
            return response.read().decode()

    def page(self, path: str) -> str:
        """Returns an admin page, whatever its status, or an empty string if the node does not respond."""
        try:
            return self.http(path, 5)
        except urllib.error.HTTPError as error:
            return error.read().decode()
        except OSError:
            return ""

    def is_ready(self) -> bool:
        """Returns whether /readyz succeeds."""
        with contextlib.suppress(OSError):
            return bool(self.http("/readyz", 5))
        return False

    def status(self) -> dict:
        """Returns /v1/status, or an empty dictionary if the node does not respond."""
        return json.loads(self.page("/v1/status") or "{}")

    def own_status(self) -> dict:
        """Returns the node's own entry in /v1/status."""
        return next(member["node"] for member in json.loads(self.http("/v1/status"))["members"] if member["node"])

    def metric(self, name: str) -> float:
        """Returns the metric `quorate_NAME`. A node updates its metrics once a second."""
        found = re.search(rf"^quorate_{re.escape(name)} (\S+)", self.http("/metrics"), re.MULTILINE)
        expect(found, f"{self} has no metric quorate_{name}")
        return float(found[1])
