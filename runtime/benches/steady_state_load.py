"""The load of `steady-state`: a client for one keyspace, which knows what each of its keys must hold.

Of ten requests, three overwrite a fixed set of keys, one reads such a key, two create a session with a TTL, two add a
job to a queue and two delete its oldest job. Sessions and jobs have ever new keys. Registers have no TTLs, so their
sessions are deleted like jobs, in half as many pairs of requests.
"""

import collections
import hashlib
import itertools
import os
import random
import time
from collections.abc import Sequence
from typing import NamedTuple

from harness import Client, ErrorReply, expect, wait_until
from harness.network import Address
from harness.resp import Reply

PREFIXES = {"lww": "", "siblings": "sib:", "register": "lin:", "chain": "cas:"}
NOISE = os.urandom(32 << 20)
SMALL_BYTES, LARGE_BYTES = (100, 1_900), (16_000, 48_000)
BATCH_REQUESTS = 20
BATCHES_PER_CONNECTION = 100
# A session may be present or absent this close to its expiry: a node's timestamps can run ahead of the clock.
EXPIRY_MARGIN_SECONDS = 2
REMOVED_KEYS_CHECKED = 10_000


class Value(NamedTuple):
    """A part of `NOISE`."""

    start: int
    size: int

    def content(self) -> bytes:
        return NOISE[self.start : self.start + self.size]


class Request(NamedTuple):
    command: str
    key: str
    value: Value | None = None
    options: tuple[object, ...] = ()

    def words(self) -> list[object]:
        return [self.command, self.key, *([self.value.content()] if self.value else []), *self.options]


class Workload:
    """Sends `rate` requests per second. Sessions and jobs live for `lifetime` seconds.

    The keys and values depend only on the mode and the numbers, so that two stores get the same ones.
    """

    def __init__(
        self, addresses: Sequence[Address], mode: str, rate: float, lifetime: int, large_share: float, is_quorate: bool
    ) -> None:
        self.mode, self.lifetime, self.large_share = mode, lifetime, large_share
        self.interval = BATCH_REQUESTS / rate
        # Without a context, an overwrite adds a sibling, or may lose to the timestamp of another coordinator.
        self.uses_contexts = is_quorate and mode in ("lww", "siblings")
        self.addresses = itertools.cycle(random.sample(addresses, len(addresses)))
        self.client: Client | None = None
        self.random = random.Random(mode)

        self.live: dict[str, Value] = {}
        self.contexts: dict[str, Reply] = {}
        # A failed attempt may take effect at any later time, so its value stays a valid answer.
        self.indeterminate: dict[str, set[Value]] = {}
        # The earliest expiry time of each live session, oldest first.
        self.expiries: collections.OrderedDict[str, float] = collections.OrderedDict()
        self.removed: list[str] = []

        self.batches = self.live_bytes = self.written_bytes = self.retries = 0
        self.latencies: collections.deque[float] = collections.deque()

    def run(self, seconds: float) -> None:
        """Sends all requests of that many seconds, even if it takes longer."""
        began = time.monotonic()
        while self.progress_seconds() < seconds:
            due = began + self.progress_seconds()
            time.sleep(max(0, due - time.monotonic()))
            requests, sent = self._next_batch(), time.monotonic()
            for request, (reply, answered) in self._send(requests).items():
                self.latencies.append(answered - due)
                self._on_reply(request, reply, sent)
            self.expire()
            self.batches += 1
            # Otherwise all clients would end up on the node that is never killed.
            if self.batches % BATCHES_PER_CONNECTION == 0:
                self._disconnect()

    def progress_seconds(self) -> float:
        return self.batches * self.interval

    def expire(self) -> None:
        """Forgets the sessions whose TTL has passed."""
        while self.expiries and next(iter(self.expiries.values())) < time.monotonic():
            self._remove(self.expiries.popitem(last=False)[0])

    def check_sessions(self) -> int:
        """Reads the sessions that have not expired. Returns their number."""
        return self._check([*reversed(self.expiries)])

    def check_at_rest(self) -> int:
        """Reads all live keys, and a sample of the deleted and expired ones. Returns their number."""
        return self._check([*self.live, *random.sample(self.removed, min(len(self.removed), REMOVED_KEYS_CHECKED))])

    def keys_max(self) -> int:
        """Returns the number of keys that a replica may hold once it has caught up."""
        return len(self.live) + sum(key not in self.live for key in self.indeterminate)

    def _next_batch(self) -> list[Request]:
        """Returns requests for distinct keys, so that their order does not matter."""

        def keys(kind: str, count: int, age: int = 0) -> list[str]:
            first = (self.batches - age) * count
            return [self._key(kind, number) for number in range(first, first + count) if number >= 0]

        lifetime_batches = max(1, round(self.lifetime / self.interval))
        if self.batches < 2 * lifetime_batches:
            users = keys("user", 6) + keys("user", 6, age=1)[:2]
        else:
            users = [self._key("user", number) for number in self.random.sample(range(6 * 2 * lifetime_batches), 8)]
        requests = [*map(self._overwrite, users[:6]), *(Request("GET", key) for key in users[6:])]

        queues = {"job": 4}
        if self.mode == "register":
            queues["session"] = 2
        else:
            requests += [Request("SET", key, self._value(), ("EX", self.lifetime)) for key in keys("session", 4)]
        for kind, count in queues.items():
            requests += [Request("SET", key, self._value()) for key in keys(kind, count)]
            requests += [Request("DEL", key) for key in keys(kind, count, age=lifetime_batches)]
        return requests

    def _key(self, kind: str, number: int) -> str:
        name = hashlib.sha256(b"%d" % number).hexdigest()[:24] if kind == "session" else f"{number:010}"
        return f"{PREFIXES[self.mode]}{kind}:{name}"

    def _value(self) -> Value:
        size = self.random.randint(*(LARGE_BYTES if self.random.random() < self.large_share else SMALL_BYTES))
        return Value(self.random.randrange(len(NOISE) - size), size)

    def _overwrite(self, key: str) -> Request:
        options = ("CTX", self.contexts[key]) if key in self.contexts else ()
        return Request("Q.PUT" if self.uses_contexts else "SET", key, self._value(), options)

    def _send(self, requests: list[Request]) -> dict[Request, tuple[Reply, float]]:
        """Returns each reply with its time. Repeats failed requests on the next node."""

        def attempt() -> bool:
            pending = [request for request in requests if request not in replies]
            try:
                if not self.client:
                    self.client = Client(next(self.addresses))
                    self.client.allow_overlap()
                received = self.client.pipeline([request.words() for request in pending])
            except OSError as error:
                received = [error] * len(pending)

            failure = None
            for request, reply in zip(pending, received, strict=True):
                if not isinstance(reply, OSError | ErrorReply):
                    replies[request] = reply, time.monotonic()
                    continue
                failure = reply
                self.retries += 1
                may_apply = self.client if isinstance(reply, OSError) else "indeterminate" in str(reply)
                if request.value and may_apply:
                    self.indeterminate.setdefault(request.key, set()).add(request.value)
            if failure:
                self._disconnect()
                raise failure
            return True

        replies = {}
        wait_until(f"requests for {self.mode} keys succeed", attempt, timeout=300, interval=0.02)
        return replies

    def _disconnect(self) -> None:
        if self.client:
            self.client.close()
        self.client = None

    def _on_reply(self, request: Request, reply: Reply, sent: float) -> None:
        command, key, value, options = request
        if command == "GET":
            self._check_reply(key, reply)
        elif command == "DEL":
            self._remove(key)
        else:
            self.live_bytes += value.size - self.live[key].size if key in self.live else len(key) + value.size
            self.written_bytes += len(key) + value.size
            self.live[key] = value
            if command == "Q.PUT":
                self.contexts[key] = reply
            elif "EX" in options:
                self.expiries[key] = sent + self.lifetime

    def _remove(self, key: str) -> None:
        self.live_bytes -= len(key) + self.live.pop(key).size
        self.removed.append(key)

    def _check(self, keys: list[str]) -> int:
        for at in range(0, len(keys), 100):
            for request, (reply, _) in self._send([Request("GET", key) for key in keys[at : at + 100]]).items():
                self._check_reply(request.key, reply)
        return len(keys)

    def _check_reply(self, key: str, reply: Reply) -> None:
        acknowledged = self.live.get(key)
        valid = {acknowledged, *self.indeterminate.get(key, ())}
        if key in self.expiries and self.expiries[key] < time.monotonic() + EXPIRY_MARGIN_SECONDS:
            valid.add(None)
        found = "is missing" if reply is None else f"has a wrong value of {len(reply)} bytes"
        expected = f"{acknowledged.size} bytes were acknowledged" if acknowledged else "it was deleted or has expired"
        expect(reply in [value and value.content() for value in valid], f"{key} {found}; {expected}")
