"""Tests redis-py, in standalone and cluster mode with RESP 2 and 3, against each node whose port is given."""

import sys
import time

import redis
from redis.cluster import RedisCluster


def assert_error(call, message):
    try:
        call()
    except redis.ResponseError as error:
        assert message in str(error), error
    else:
        raise AssertionError(f"expected an error containing: {message}")


def meta(client, *args):
    """Runs a command with META. The reply is a map in RESP 3, and alternating names and values in RESP 2."""
    reply = client.execute_command(*args, "META")
    pairs = reply.items() if isinstance(reply, dict) else zip(reply[::2], reply[1::2])
    return {name.decode(): value for name, value in pairs}


def check_standalone(port, protocol):
    client = redis.Redis(port=port, protocol=protocol)
    assert client.set("py:a", "1") and client.get("py:a") == b"1"
    assert client.delete("py:a", "py:none") == 1 and client.get("py:a") is None
    pipe = client.pipeline(transaction=False)
    for number in range(100):
        pipe.set(f"py:{number}", number)
    for number in range(100):
        pipe.get(f"py:{number}")
    replies = pipe.execute()
    assert replies == [True] * 100 + [str(number).encode() for number in range(100)]
    assert client.mset({"py:x": "1", "py:y": "2"}) and client.exists("py:x", "py:y") == 2
    assert client.mget("py:x", "py:none", "py:y") == [b"1", None, b"2"]
    assert client.dbsize() >= 0 and client.client_id() > 0 and client.config_get("save") is not None
    assert client.info("quorate") and client.echo("so") == b"so"
    largest = b"x" * (1 << 20)
    assert client.set("py:large", largest) and client.get("py:large") == largest
    assert_error(lambda: client.set("py:large", largest + b"x"), "1048576")
    assert_error(lambda: client.set("py:a", "1", nx=True), "work only in chain keyspaces")
    check_atomic_commands(client)
    check_ttl(client)
    check_siblings(client, redis.Redis(port=port, protocol=protocol))
    check_merge_with_context(client)
    check_levels(client)
    check_connection_level(redis.Redis(port=port, protocol=protocol, single_connection_client=True))


def check_atomic_commands(client):
    client.delete("cas:a", "cas:n")
    assert client.set("cas:a", "1", nx=True) and client.set("cas:a", "2", nx=True) is None
    assert client.set("cas:a", "3", xx=True, get=True) == b"1" and client.getdel("cas:a") == b"3"
    assert client.set("cas:a", "4", xx=True) is None and not client.exists("cas:a")
    assert client.incr("cas:n") == 1 and client.incrby("cas:n", 41) == 42 and client.decr("cas:n") == 41
    assert client.append("cas:a", "so") == 2 and client.setnx("cas:a", "x") is False
    assert_error(lambda: client.incr("cas:a"), "not an integer")


def check_ttl(client):
    assert client.set("py:t", "1", ex=100) and 98 <= client.ttl("py:t") <= 100
    assert client.persist("py:t") and client.ttl("py:t") == -1 and not client.persist("py:t")
    assert client.expire("py:t", 50) and 48_000 < client.pttl("py:t") <= 50_000
    assert client.set("py:t", "2", keepttl=True) and client.ttl("py:t") > 40
    assert client.setex("py:t", 1, "3") and client.set("py:u", "1", px=50)
    time.sleep(0.06)
    assert client.get("py:u") is None and client.ttl("py:u") == -2 and not client.expire("py:u", 5)
    assert_error(lambda: client.set("lin:t", "1", ex=5), "register keyspaces do not support a TTL")


def check_siblings(one, other):
    one.delete("sib:k")
    assert one.set("sib:k", "a") and other.set("sib:k", "b")
    assert sorted(meta(one, "Q.GET", "sib:k")["values"]) == [b"a", b"b"]
    # This connection has read both siblings, so its write replaces both.
    assert one.set("sib:k", "ab") and other.get("sib:k") == b"ab"


def check_merge_with_context(client):
    client.delete("sib:m")
    for value in "ab":
        client.execute_command("Q.PUT", "sib:m", value, "TTL", 100_000)
    read = meta(client, "Q.GET", "sib:m")
    assert sorted(read["values"]) == [b"a", b"b"], read
    for change_ttl in (lambda: client.expire("sib:m", 50), lambda: client.pexpire("sib:m", 50), lambda: client.persist("sib:m")):
        assert_error(change_ttl, "2 unmerged siblings")
    client.execute_command("Q.PUT", "sib:m", "ab", "CTX", read["ctx"])
    assert client.execute_command("Q.SIBLINGS", "sib:m") == [b"ab"]
    assert client.expire("sib:m", 50) and 40 < client.ttl("sib:m") <= 50


def check_levels(client):
    written = meta(client, "Q.PUT", "py:l", "v", "LEVEL", "all")
    assert (written["level"], written["acks"]) == (b"all", 3), written
    for level, replicas in ((b"one", 1), (b"quorum", 2), (b"all", 3)):
        read = meta(client, "Q.GET", "py:l", "LEVEL", level)
        assert (read["values"], read["version"], read["level"]) == ([b"v"], written["version"], level), read
        assert len(read["via"]) == read["acks"] >= replicas, read
    assert_error(lambda: client.execute_command("Q.PUT", "py:l", "w", "W", 4), "LEVEL")
    assert_error(lambda: client.execute_command("Q.GET", "py:l", "LEVEL", "linearizable"), "LEVEL")
    assert meta(client, "Q.DEL", "py:l", "W", 3)["acks"] == 3
    assert meta(client, "Q.GET", "py:l", "R", 1)["values"] == []


def check_connection_level(client):
    client.execute_command("Q.CONSISTENCY", "READ", "one", "WRITE", "all")
    assert meta(client, "Q.PUT", "py:l", "v")["acks"] == 3
    assert meta(client, "Q.GET", "py:l")["level"] == b"one"


def check_cluster(port, protocol):
    client = RedisCluster(host="127.0.0.1", port=port, protocol=protocol)
    assert len(client.get_nodes()) == 3
    for number in range(100):
        assert client.set(f"pc:{number}", number)
    for number in range(100):
        assert client.get(f"pc:{number}") == str(number).encode()
    assert client.delete("pc:1") == 1
    pipe = client.pipeline()
    for number in range(50):
        pipe.set(f"pp:{number}", number)
        pipe.get(f"pp:{number}")
    assert pipe.execute()[1::2] == [str(number).encode() for number in range(50)]
    assert client.cluster_keyslot("foo") == 12182
    check_ttl(client)
    check_merge_with_context(client)
    check_levels(client)


for port in map(int, sys.argv[1:]):
    for protocol in (2, 3):
        check_standalone(port, protocol)
        check_cluster(port, protocol)
print(f"redis-py {redis.__version__} ok: standalone and cluster, RESP 2 and 3, {len(sys.argv) - 1} nodes")
