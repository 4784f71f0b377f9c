"""Generates the command sequences of `differential`.

No result may depend on time. Every expiry is therefore in the past or hours away, and no two relative TTLs of a sequence
are close, since GT and LT would compare them to the millisecond.
"""
import dataclasses, hashlib, random

KEYS = ["a", "b", "{a}c]"]
I64_MAX = 2**63 - 1
NOT_INTEGERS = ["-0", "0100", "+1", "", " 1", "1 ", "1.0", "1e2", "x", "00", "-", I64_MAX + 1, -I64_MAX - 2]
INTEGERS = [0, 1, -1, 7, 100, I64_MAX, I64_MAX - 1, -I64_MAX, -I64_MAX - 1]
FLOATS = ["0.5", "-1.25", "3", "5.0e3", "1E-2", ".5", "5.", "+1.5", "-0", "0100", "0.1", "", " 1", "1 ", "1e", ".", "nan"]
VALUES = ["", "v", "hello world", "\r\n", "\x00\xff", "\xff\xff", "\x00", "10", "-3", "1.5", *NOT_INTEGERS[:3], *INTEGERS]
PATTERNS = ["*", "a", "?", "[ab]", "[^a]*", "[a-c]", "[c-a]", "{a}*", "*[\\]]", "\\a", "*c]", "[", "[]", "**b", "A", ""]
# Lua expressions. `r` is the reply of the script's last command, and `t` a text.
RESULTS = [
    "r", "r", "r", "{r, 7}", "type(r)", "{1, 2.9, -2.9, 'x', false, true, nil, 7}", "{{}, {r}}", "2^63, 1", "tonumber(t)",
    "redis.status_reply('FINE')", "redis.error_reply('MY problem')", "redis.error_reply('problem')", "{err = 'a b'}",
    "redis.sha1hex(t)", "#KEYS + #ARGV", "{unpack(ARGV)}", "cjson.encode({t, 10 / 4, {a = true}, {}})",
    "cjson.decode('[1.5, \"a\", {\"b\": null}, [2]]')", "{t:find('%d+')}", "{t:match('^(.-)(%d*)$')}", "{t:gsub('%W', '%%')}",
    "{pcall(error, t)}", "{pcall(redis.call, 'get')}", "redis.pcall('get', {})", "redis.pcall()", "error(t)", "nosuch",
    "string.format('%5.1f|%s', 1 / 3, 2^53)", "table.concat({t:byte(1, 3)}, t:rep(2))", "redis.replicate_commands()",
    "{xpcall(function() error('x', 0) end, string.upper)}", "redis.call('echo', 0.1)", "#redis.call('time')", "+",
]
INEXACT = ["TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME", "INCRBYFLOAT", "BITCOUNT", "BITPOS", "GETEX"]
# Absolute expiry times start in the year 2200, beyond every relative TTL.
ABSOLUTE_SECONDS_MIN = 7_258_118_400
TTL_STEP_SECONDS = 20_000


@dataclasses.dataclass
class Command:
    words: list[str]
    # Whether the client waits for all replies before it sends the next command.
    ends_pipeline: bool
    # Whether the rest of its group makes sense only with this command.
    is_required: bool


class Generator:
    def __init__(self, seed):
        self.random = random.Random(seed)
        self.protocol = self.pick(2, 3)
        self.pipelining = self.pick(0, 0.7, 1)
        self.keys = KEYS[: self.pick(1, 2, 3)]
        self.ttl_steps = self.random.sample(range(1, 5_000), 2_000)

    def sequence(self):
        """Returns groups of commands. Each group leaves the connection outside a transaction."""
        return [self.group() for _ in range(30)]

    def pick(self, *choices):
        return self.random.choice(choices)

    def chance(self, probability):
        return self.random.random() < probability

    def command(self, *words, is_required=False):
        name = words[0].lower() if self.chance(0.1) else words[0]
        # The client continues a SCAN before it sends anything else.
        ends_pipeline = words[0] == "SCAN" or not self.chance(self.pipelining)
        return Command([name, *map(str, words[1:])], ends_pipeline, is_required)

    def group(self):
        kind = self.random.random()
        if kind < 0.15:
            return self.script()
        if kind < 0.18:
            return [self.command("CLUSTER", self.pick("NODES", "SLOTS", "SHARDS", "INFO", "MYID"))]
        if kind < 0.76:
            return [self.data_command(self.keys)]
        if kind < 0.84:
            return self.transaction(self.pick(self.keys, [self.pick(*self.keys)]))
        if kind < 0.90:
            key = self.pick(*self.keys)
            between = [self.data_command(self.keys) for _ in range(self.pick(0, 1, 1, 2))]
            between += [self.command("UNWATCH")] if self.chance(0.1) else []
            return [self.command("WATCH", key, is_required=True), *between, *self.transaction([key])]
        if kind < 0.91:
            # Redis counts an expired key until something reads it.
            return [self.command("MGET", *KEYS, is_required=True), self.command("DBSIZE")]
        return [self.command(*(self.listing() if kind < 0.96 else self.connection_command()))]

    def script(self):
        """Returns a call of a script that sends a few commands on one key, and then computes a result."""
        key, lines = self.pick(*self.keys), ["local r, t = nil, ARGV[1]"]
        for _ in range(self.pick(0, 1, 1, 2, 4)):
            words = self.data_command([key]).words
            # Such a reply depends on the time, on rounding, or on the order of argument checks.
            is_comparable = words[0].upper() not in INEXACT and "extra" not in words
            quoted = ("'" + "".join(f"\\{ord(each):03}" for each in word) + "'" for word in words)
            lines += [f"r = redis.{self.pick('call', 'pcall')}({', '.join(quoted)})"] if is_comparable else []
        source = "\n".join([*lines, f"return {self.pick(*RESULTS)}"])
        arguments, suffix = [1, key, self.pick("", "v", "a 12", "10", "a/b\t")], self.pick("", "", "", "_RO")
        if self.chance(0.7):
            return [self.command(f"EVAL{suffix}", source, *arguments)]
        digest = hashlib.sha1(source.encode()).hexdigest()
        load = [self.command("SCRIPT", "LOAD", source, is_required=True)] if self.chance(0.8) else []
        return [*load, self.command("SCRIPT", "EXISTS", digest), self.command(f"EVALSHA{suffix}", digest, *arguments)]

    def transaction(self, keys):
        queued = [self.data_command(keys) for _ in range(self.pick(0, 1, 2, 3, 5))]
        if self.chance(0.2):
            odd = self.pick(["PING"], ["ECHO", "v"], ["MULTI"], ["WATCH", keys[0]], ["UNWATCH"], ["NOSUCH", "x"])
            queued.insert(self.random.randint(0, len(queued)), self.command(*odd))
        end = "DISCARD" if self.chance(0.1) else "EXEC"
        return [self.command("MULTI", is_required=True), *queued, self.command(end, is_required=True)]

    def data_command(self, keys):
        """Returns a command that names only these keys, sometimes with a wrong number of arguments."""
        key = self.pick(*keys)
        if self.chance(0.12):
            words = self.multi_key_command(keys)
        else:
            name, *arguments = self.pick(self.write, self.write, self.read, self.expiry_command)()
            words = [name, key, *arguments] + (["extra"] if self.chance(0.03) else [])
        return self.command(*(words[:-1] if self.chance(0.03) else words))

    def multi_key_command(self, keys):
        some = [self.pick(*keys) for _ in range(self.pick(1, 2, 3))]
        if self.chance(0.3):
            return ["MSET", *(word for key in some for word in (key, self.value()))]
        if self.chance(0.2):
            return ["MSETNX", some[0], self.value()]
        return [self.pick("MGET", "DEL", "UNLINK", "EXISTS", "TOUCH"), *some]

    def write(self):
        return self.pick(
            lambda: ["SET", self.value()],
            lambda: ["SET", self.value(), *self.options("NX", "XX", "GET", "KEEPTTL")],
            lambda: ["SET", self.value(), *self.options("NX", "XX", "GET", "KEEPTTL")],
            lambda: [self.pick("SETNX", "GETSET", "APPEND"), self.value()],
            lambda: self.pick(["SETEX", self.time("EX"), self.value()], ["PSETEX", self.time("PX"), self.value()]),
            lambda: [self.pick("INCR", "DECR", "GETDEL")],
            lambda: [self.pick("INCRBY", "DECRBY"), self.integer(*INTEGERS)],
            lambda: ["INCRBYFLOAT", self.pick(*FLOATS)],
            lambda: ["SETRANGE", self.integer(0, 1, 5, 30, -1, 2**29, I64_MAX), self.value()],
            lambda: ["SETBIT", self.bit_offset(), self.integer(0, 1, 0, 1, 2, -1)],
        )()

    def read(self):
        return self.pick(
            lambda: [self.pick("GET", "GET", "STRLEN", "TYPE")],
            lambda: [self.pick("GETRANGE", "SUBSTR"), self.index(), self.index()],
            lambda: ["GETBIT", self.bit_offset()],
            lambda: ["BITCOUNT", *self.bit_range()],
            lambda: ["BITPOS", self.integer(0, 1, 0, 1, 2), *self.bit_range()],
        )()

    def expiry_command(self):
        if self.chance(0.4):
            return [self.pick("TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME", "PERSIST")]
        if self.chance(0.3):
            return ["GETEX", *self.options("PERSIST")]
        name, unit = self.pick(("EXPIRE", "EX"), ("PEXPIRE", "PX"), ("EXPIREAT", "EXAT"), ("PEXPIREAT", "PXAT"))
        flags = [self.pick("NX", "XX", "GT", "LT", "gt", "lt", "NOPE") for _ in range(self.pick(0, 0, 1, 1, 2))]
        # Times that saturate are equal in Quorate, so they are not compared.
        return [name, self.time(unit, may_saturate=not flags), *flags]

    def options(self, *flags):
        words = []
        for _ in range(self.pick(0, 1, 1, 2, 2, 3)):
            unit = self.pick("EX", "PX", "EXAT", "PXAT")
            name, *argument = [self.pick(*flags)] if self.chance(0.55) else [unit, self.time(unit)]
            words += [name.lower() if self.chance(0.2) else name, *argument]
        return words

    def time(self, unit, may_saturate=True):
        scale = 1_000 if unit.startswith("P") else 1
        if self.chance(0.3):
            limits = [I64_MAX, I64_MAX // 1_000 * scale, I64_MAX // 1_000 * scale + 1] if may_saturate else []
            past = [1, 1_000_000_000 * scale] if unit.endswith("AT") else []
            return self.integer(0, -1, -I64_MAX - 1, -(I64_MAX // 1_000) - 1, *limits, *past)
        if unit.endswith("AT"):
            seconds = self.pick(ABSOLUTE_SECONDS_MIN, ABSOLUTE_SECONDS_MIN + 1, 253_402_300_799)
            return seconds * scale + self.pick(0, 1, 499, 500) % scale
        return self.ttl_steps.pop() * TTL_STEP_SECONDS * scale

    def listing(self):
        if self.chance(0.2):
            return [self.pick("FLUSHDB", "FLUSHALL"), *self.pick([], ["SYNC"], ["async"], ["x"], ["SYNC", "SYNC"])]
        if self.chance(0.4):
            return ["KEYS", self.pick(*PATTERNS)]
        options = [["MATCH", self.pick(*PATTERNS)], ["COUNT", self.integer(1, 10, 1_000, 0, -1)], ["MATCH"]]
        options.append(["TYPE", self.pick("string", "STRING", "hash")])
        chosen = self.random.sample(options, self.pick(0, 1, 2))
        return ["SCAN", self.pick(0, 0, 0, 0, "x"), *(word for option in chosen for word in option)]

    def connection_command(self):
        return self.pick(
            ["PING"], ["PING", self.value()], ["PING", "a", "b"], ["ECHO", self.value()], ["ECHO"],
            ["SELECT", self.integer(0)], ["AUTH", "x"], ["AUTH", "default", "x"], ["HELLO", self.integer(1, 4)],
            ["CLIENT", "SETNAME", self.pick("app", "", "a b")], ["CLIENT", "GETNAME"], ["ACL", "WHOAMI"],
            ["EXEC"], ["DISCARD"], ["UNWATCH"], ["WATCH"], ["NOSUCH"], ["NOSUCH", "a", "b"], ["DBSIZE", "x"], ["KEYS"],
            ["EVAL", "return 1", self.integer(0, 1, -1)], ["SCRIPT", "FLUSH"], ["COMMAND", "GETKEYS", "MSET", "a", "b"],
        )

    def value(self):
        return self.pick(*VALUES)

    def integer(self, *valid):
        return self.pick(*NOT_INTEGERS) if self.chance(0.12) else self.pick(*valid)

    def index(self):
        return self.integer(0, 0, 1, 2, 5, 9, 100, -1, -1, -2, -9, -100, I64_MAX, -I64_MAX - 1)

    def bit_offset(self):
        return self.integer(0, 1, 6, 7, 8, 15, 100, -1, 2**32, I64_MAX)

    def bit_range(self):
        return [self.index(), self.index(), self.pick("BIT", "BYTE", "bit", "x")][: self.pick(0, 1, 2, 2, 3, 3)]
