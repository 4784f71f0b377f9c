"""Clients that run in the background."""

import contextlib
import itertools
import json
import random
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from .checks import expect, wait_until
from .cluster import Cluster
from .commands import attempt
from .node import Node
from .resp import ErrorReply, Reply

LINEARIZABLE_KEYS = [f"{prefix}k{number}" for prefix in ("lin:", "cas:") for number in range(8)]


@contextlib.contextmanager
def repeating(steps: Sequence[Callable[[], object]], pause: float = 0) -> Iterator[None]:
    """Repeats each step on its own thread until the block ends. Then raises the first exception of a step, if any."""

    def repeat(step: Callable[[], object]) -> None:
        while not stop.wait(pause):
            step()

    stop = threading.Event()
    with ThreadPoolExecutor(len(steps)) as pool:
        results = pool.map(repeat, steps)
        try:
            yield
        finally:
            stop.set()
        list(results)


class Load(contextlib.ExitStack):
    """Sends requests of every keyspace mode to random members while the `with` block runs."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__()
        self.cluster, self.history, self.acknowledged = cluster, [], []
        self.prefixes = ["", "sib:"]
        self._values, self._clients = itertools.count(), itertools.count()

    def __enter__(self) -> None:
        self.enter_context(repeating([self._send_one] * 3, pause=0.02))

    def wait_for_writes(self, count: int) -> None:
        """Waits until this many more writes are acknowledged."""
        goal = len(self.acknowledged) + count
        wait_until("writes are acknowledged", lambda: len(self.acknowledged) >= goal)

    def check(self) -> None:
        """Checks that the history is linearizable, and that every other acknowledged write is readable and listed."""
        cluster, nodes = self.cluster, itertools.cycle(self.cluster.members)
        has_put = any(each["f"] == "put" and each["r"] == "ok" for each in self.history)
        expect(self.acknowledged and has_put, "no write was acknowledged")
        for key in LINEARIZABLE_KEYS:
            wait_until(f"{key} can be read", lambda key=key: self._record(next(nodes), key, None))
        header = {"quorate_history": 1, "model": "kv", "clock": "ns"}
        lines = [header, *sorted(self.history, key=lambda each: each["inv"])]
        (cluster.folder / "history.jsonl").write_text("".join(json.dumps(line) + "\n" for line in lines))
        cluster.run("check", "history.jsonl")
        for key in self.acknowledged:
            while (reply := _request(next(nodes), "GET", key)) != key.encode():
                expect(isinstance(reply, Exception), f"the acknowledged write of {key} reads as {reply}")
                cluster.wait_until_healthy()

        def listed_keys() -> set[str]:
            done = attempt(cluster.binary, "keys", "--addr", next(nodes).client)
            return set(done.stdout.splitlines() if done.returncode == 0 else [])

        missing = set(self.acknowledged) - wait_until("the keys can be listed", listed_keys)
        expect(not missing, f"quorate keys omits {sorted(missing)[:5]}")

    def _send_one(self) -> None:
        node, value = random.choice(self.cluster.members[:]), f"v{next(self._values)}"
        if random.random() < 0.7:
            self._record(node, random.choice(LINEARIZABLE_KEYS), random.choice([value, None]))
        elif _request(node, "SET", key := random.choice(self.prefixes) + value, key) == "OK":
            self.acknowledged.append(key)

    def _record(self, node: Node, key: str, value: str | None) -> bool:
        """Writes `value`, or reads if it is `None`. Returns whether the request succeeded."""
        began = time.monotonic_ns()
        reply = _request(node, "SET", key, value) if value else _request(node, "GET", key)
        is_ok = not isinstance(reply, Exception)
        if value or is_ok:
            operation = {"f": "put" if value else "get", "v": value or (None if reply is None else reply.decode())}
            outcome = {"ret": time.monotonic_ns(), "r": "ok"} if is_ok else {"ret": None, "r": "info"}
            self.history.append({"p": f"c{next(self._clients)}", "k": key, "inv": began, **operation, **outcome})
        return is_ok


def _request(node: Node, *words: str) -> Reply | OSError:
    try:
        return node.call(*words, timeout=10)
    except (OSError, ErrorReply) as error:
        return error
