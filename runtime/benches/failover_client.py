"""The redis-py equivalent of failover_client.js. Arguments: the ports."""

import sys
import threading
import time

from redis.cluster import ClusterNode, RedisCluster
from redis.exceptions import RedisError

cluster = RedisCluster(startup_nodes=[ClusterNode("127.0.0.1", int(port)) for port in sys.argv[1:]])
last, longest = time.monotonic(), 0.0


def write() -> None:
    global last, longest
    number = 0
    while True:
        number += 1
        try:
            cluster.set(f"gap{number % 997}", "x")
        except (RedisError, OSError):
            continue  # the write failed, so the gap continues
        now = time.monotonic()
        last, longest = now, max(longest, now - last)


threading.Thread(target=write, daemon=True).start()
for _ in sys.stdin:
    print(max(longest, time.monotonic() - last) * 1000, flush=True)
    longest = 0.0
