//! The command table, used by dispatch, by `COMMAND` and by the checks that run before a command executes.
//!
//! To add a command, add a row here and its handler in the file for that kind of command. Names are matched bytewise
//! after conversion to lower case.

mod client_list;
mod cluster;
mod connection;
mod data;
mod describe;
mod explain;
mod info;
mod listing;
mod operator;
mod overview;
mod scripts;
mod server;
mod single_key;
mod slowlog;
mod steps;
mod strings;
mod transaction;
mod ttl;

pub(super) use connection::finish_login;
pub(super) use steps::parse as parse_step;
pub(super) use transaction::queue;

use super::command::Action::{Admin, Connection, Handshake, Immediate, Read, ReadThenWrite, Script, Write};
use super::command::{Action, Command};
use super::exchange::Access;

const NO_KEY: [i32; 3] = [0, 0, 0];
pub(super) const ONE_KEY: [i32; 3] = [1, 1, 1];
const ALL_KEYS: [i32; 3] = [1, -1, 1];
const KEY_VALUE_PAIRS: [i32; 3] = [1, -1, 2];

const fn row(
    name: &'static str,
    arity: i32,
    action: Action,
    keys: [i32; 3],
    group: &'static str,
    summary: &'static str,
) -> Command {
    Command { name, arity, action, keys, group, summary }
}

/// All commands. `GET` and `SET` come first because lookup is linear and they dominate busy pipelines.
pub(super) static COMMANDS: &[Command] = &[
    row(
        "get",
        2,
        Read(data::get),
        ONE_KEY,
        "string",
        "Returns the value of a key, at the keyspace's consistency level.",
    ),
    row(
        "set",
        -3,
        Write(strings::set),
        ONE_KEY,
        "string",
        "Sets a value, at the keyspace's consistency level: [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]; in chain \
         keyspaces [NX | XX | IFEQ v] [GET].",
    ),
    row(
        "del",
        -2,
        ReadThenWrite(data::del),
        ALL_KEYS,
        "generic",
        "Deletes keys one by one and returns how many existed: exactly for chain keys, otherwise by a read before \
         each delete.",
    ),
    row("unlink", -2, ReadThenWrite(data::del), ALL_KEYS, "generic", "Alias of DEL."),
    row("exists", -2, Read(data::exists), ALL_KEYS, "generic", "Returns how many of the keys exist."),
    row(
        "mget",
        -2,
        Read(data::mget),
        ALL_KEYS,
        "string",
        "Returns the values of multiple keys. Each is read independently.",
    ),
    row(
        "mset",
        -3,
        Write(data::mset),
        KEY_VALUE_PAIRS,
        "string",
        "Sets multiple values. Each is written independently, so the command is not atomic.",
    ),
    row("strlen", 2, Read(strings::step), ONE_KEY, "string", "Returns the length of a value."),
    row("type", 2, Read(strings::step), ONE_KEY, "generic", "Returns 'string', or 'none' for a missing key."),
    row(
        "setnx",
        3,
        Write(strings::step),
        ONE_KEY,
        "string",
        "Sets a value only if the key does not exist. Chain keyspaces only.",
    ),
    row(
        "getset",
        3,
        Write(strings::step),
        ONE_KEY,
        "string",
        "Sets a value and returns the previous one. Chain keyspaces only.",
    ),
    row(
        "getdel",
        2,
        Write(strings::step),
        ONE_KEY,
        "string",
        "Deletes a key and returns its value. Chain keyspaces only.",
    ),
    row(
        "delex",
        -2,
        Write(strings::step),
        ONE_KEY,
        "string",
        "Deletes a key if it has the given value or version: [IFEQ v | VERSION v]. Returns 1 if deleted, otherwise \
         0. Chain keyspaces only.",
    ),
    row("append", 3, Write(strings::step), ONE_KEY, "string", "Appends bytes to a value. Chain keyspaces only."),
    row("incr", 2, Write(strings::step), ONE_KEY, "string", "Increments an integer by 1. Chain keyspaces only."),
    row("decr", 2, Write(strings::step), ONE_KEY, "string", "Decrements an integer by 1. Chain keyspaces only."),
    row(
        "incrby",
        3,
        Write(strings::step),
        ONE_KEY,
        "string",
        "Increments an integer by the given amount. Chain keyspaces only.",
    ),
    row(
        "decrby",
        3,
        Write(strings::step),
        ONE_KEY,
        "string",
        "Decrements an integer by the given amount. Chain keyspaces only.",
    ),
    row("setex", 4, Write(strings::step), ONE_KEY, "string", "Sets a value with a TTL in seconds."),
    row("psetex", 4, Write(strings::step), ONE_KEY, "string", "Sets a value with a TTL in milliseconds."),
    row(
        "expire",
        -3,
        ReadThenWrite(strings::step),
        ONE_KEY,
        "generic",
        "Sets a key's TTL in seconds, or deletes the key if the TTL is not positive: [NX | XX | GT | LT]. Rejected \
         while the key has siblings.",
    ),
    row("pexpire", -3, ReadThenWrite(strings::step), ONE_KEY, "generic", "Like EXPIRE, in milliseconds."),
    row(
        "expireat",
        -3,
        ReadThenWrite(strings::step),
        ONE_KEY,
        "generic",
        "Like EXPIRE, with a Unix timestamp in seconds.",
    ),
    row(
        "pexpireat",
        -3,
        ReadThenWrite(strings::step),
        ONE_KEY,
        "generic",
        "Like EXPIRE, with a Unix timestamp in milliseconds.",
    ),
    row(
        "persist",
        2,
        ReadThenWrite(strings::step),
        ONE_KEY,
        "generic",
        "Removes a key's TTL. Rejected while the key has siblings, unless the newest has no TTL.",
    ),
    row(
        "ttl",
        2,
        Read(strings::step),
        ONE_KEY,
        "generic",
        "Returns a key's remaining TTL in seconds: -1 if it has no TTL, -2 if it does not exist.",
    ),
    row("pttl", 2, Read(strings::step), ONE_KEY, "generic", "Like TTL, in milliseconds."),
    row(
        "getex",
        -2,
        ReadThenWrite(strings::step),
        ONE_KEY,
        "string",
        "Returns a value and changes its TTL: [EX s | PX ms | EXAT s | PXAT ms | PERSIST].",
    ),
    row("getrange", 4, Read(strings::step), ONE_KEY, "string", "Returns a substring: start end."),
    row("substr", 4, Read(strings::step), ONE_KEY, "string", "Alias of GETRANGE."),
    row(
        "setrange",
        4,
        Write(strings::step),
        ONE_KEY,
        "string",
        "Overwrites part of a value: offset bytes. Chain keyspaces only.",
    ),
    row(
        "incrbyfloat",
        3,
        Write(strings::step),
        ONE_KEY,
        "string",
        "Adds a decimal number, exactly to 17 places. Chain keyspaces only.",
    ),
    row("msetnx", -3, Write(strings::msetnx), KEY_VALUE_PAIRS, "string", "Like SETNX; accepts only one key."),
    row("getbit", 3, Read(strings::step), ONE_KEY, "string", "Returns one bit of a value."),
    row(
        "setbit",
        4,
        Write(strings::step),
        ONE_KEY,
        "string",
        "Sets one bit and returns the previous one. Chain keyspaces only.",
    ),
    row("bitcount", -2, Read(strings::step), ONE_KEY, "string", "Counts the set bits: [start end [BYTE | BIT]]."),
    row(
        "bitpos",
        -3,
        Read(strings::step),
        ONE_KEY,
        "string",
        "Finds the first set or clear bit: bit [start [end [BYTE | BIT]]].",
    ),
    row("expiretime", 2, Read(strings::step), ONE_KEY, "generic", "Like TTL, as a Unix timestamp in seconds."),
    row("pexpiretime", 2, Read(strings::step), ONE_KEY, "generic", "Like TTL, as a Unix timestamp in milliseconds."),
    row("touch", -2, Read(data::exists), ALL_KEYS, "generic", "Alias of EXISTS: keys are never evicted."),
    row(
        "multi",
        1,
        Immediate(transaction::multi),
        NO_KEY,
        "transactions",
        "Starts a transaction, which is atomic for string commands on one chain key.",
    ),
    row(
        "exec",
        1,
        Connection(transaction::exec),
        NO_KEY,
        "transactions",
        "Executes the transaction. Several keys need redis.non_atomic_multi.",
    ),
    row("discard", 1, Connection(transaction::discard), NO_KEY, "transactions", "Abandons the transaction."),
    row(
        "watch",
        -2,
        Read(transaction::watch),
        ALL_KEYS,
        "transactions",
        "Makes EXEC do nothing if a chain key changes. Accepts only one key.",
    ),
    row("unwatch", 1, Connection(transaction::unwatch), NO_KEY, "transactions", "Forgets the watched key."),
    row(
        "eval",
        -3,
        Script(Access::ReadThenWrite, scripts::eval),
        NO_KEY,
        "scripting",
        "Runs a Lua script atomically on at most one chain key: script numkeys [key] [arg ...].",
    ),
    row(
        "evalsha",
        -3,
        Script(Access::ReadThenWrite, scripts::eval),
        NO_KEY,
        "scripting",
        "Like EVAL, with the SHA-1 hash of a cached script.",
    ),
    row(
        "eval_ro",
        -3,
        Script(Access::Read, scripts::eval),
        NO_KEY,
        "scripting",
        "Like EVAL, but the script may not write.",
    ),
    row(
        "evalsha_ro",
        -3,
        Script(Access::Read, scripts::eval),
        NO_KEY,
        "scripting",
        "Like EVALSHA, but the script may not write.",
    ),
    row(
        "script",
        -2,
        Connection(scripts::script),
        NO_KEY,
        "scripting",
        "Manages this node's cache of scripts: LOAD script | EXISTS hash ... | FLUSH.",
    ),
    row(
        "q.get",
        -2,
        Read(data::q_get),
        ONE_KEY,
        "quorate",
        "Reads a key: [CTX c] [LEVEL l | R n] [TIMEOUT ms] [META] [CLUSTER id].",
    ),
    row(
        "q.put",
        -3,
        Write(data::q_put),
        ONE_KEY,
        "quorate",
        "Writes a key: [CTX c] [LEVEL l | W n] [TTL ms | PXAT ms] [ID client seq] [VERSION v] [TIMEOUT ms] [META] \
         [CLUSTER id] [RESTORE].",
    ),
    row(
        "q.del",
        -2,
        Write(data::q_del),
        ONE_KEY,
        "quorate",
        "Deletes a key: [CTX c] [LEVEL l | W n] [ID client seq] [VERSION v] [TIMEOUT ms] [META] [CLUSTER id].",
    ),
    row(
        "q.cas",
        -4,
        Write(strings::cas),
        ONE_KEY,
        "quorate",
        "Compare-and-set. Sets a value if the key is missing, or has the given value or version: NIL|value|VALUE \
         v|VERSION v new [TTL ms] [ID client seq]. Returns 1 if set, otherwise 0. Chain keyspaces only.",
    ),
    row(
        "q.register",
        1,
        Immediate(server::register),
        NO_KEY,
        "quorate",
        "Returns a new client id. In chain keyspaces, a write with ID client seq is applied at most once, even if \
         it is retried on other nodes.",
    ),
    row(
        "q.siblings",
        -2,
        Read(data::q_siblings),
        ONE_KEY,
        "quorate",
        "Returns all concurrent values (siblings) of a key. Takes the options of Q.GET.",
    ),
    row(
        "q.version",
        -2,
        Read(data::q_version),
        ONE_KEY,
        "quorate",
        "Returns the version of a key's value or deletion. Takes the options of Q.GET.",
    ),
    row(
        "q.held",
        2,
        Read(data::q_held),
        ONE_KEY,
        "quorate",
        "Describes this node's own replica of a key, without the values. Used by `quorate key explain`.",
    ),
    row(
        "q.missed",
        2,
        Read(data::q_missed),
        ONE_KEY,
        "quorate",
        "Lists the replicas for which this node holds a hint for the key. Used by `quorate key explain`.",
    ),
    row(
        "q.waitsync",
        3,
        Read(data::q_waitsync),
        ONE_KEY,
        "quorate",
        "Waits until every replica has a key's current version and returns it, or fails after the given number of \
         milliseconds.",
    ),
    row(
        "q.explain",
        2,
        Read(explain::explain),
        ONE_KEY,
        "quorate",
        "Returns a key's placement and consistency guarantees.",
    ),
    row(
        "q.consistency",
        -1,
        Immediate(connection::consistency),
        NO_KEY,
        "quorate",
        "Returns or sets this connection's default consistency levels, each a level name, 'keyspace' or a number of \
         replicas: [l] | [READ l] [WRITE l].",
    ),
    row(
        "q.session",
        -1,
        Connection(connection::session),
        NO_KEY,
        "quorate",
        "Enables monotonic reads and read-your-writes on this connection. Returns a token with which another \
         connection can resume the session: [TOKEN t].",
    ),
    row(
        "q.goaway",
        1,
        Connection(connection::goaway),
        NO_KEY,
        "quorate",
        "Asks for a last TRYAGAIN error when the node stops. Requests that have no reply before it were not executed.",
    ),
    row(
        "q.repair",
        1,
        Admin(server::repair),
        NO_KEY,
        "quorate",
        "Starts anti-entropy between this node and every other member. `quorate cluster repair` runs this on all \
         nodes and waits.",
    ),
    row(
        "q.cluster",
        1,
        Immediate(overview::overview),
        NO_KEY,
        "quorate",
        "Reports cluster health as this node sees it: verdict, summary, epoch, leader, partitions, members and the smallest write quorum.",
    ),
    row(
        "q.epoch",
        -1,
        Immediate(server::epoch),
        NO_KEY,
        "quorate",
        "Returns the latest configuration epoch known to this node. NEXT also proposes a no-op configuration \
         change: [NEXT].",
    ),
    row(
        "q.admit",
        -2,
        Admin(operator::admit),
        NO_KEY,
        "quorate",
        "Admits the named node, which must have sent a join request: name [NEW]. NEW never replaces a member. \
         `quorate cluster add` and `replace` run this and wait.",
    ),
    row(
        "q.recover",
        2,
        Admin(operator::recover),
        NO_KEY,
        "quorate",
        "Forces recovery after a loss beyond the cluster's fault tolerance: ALONE|COPIES. `quorate cluster recover` \
         runs both steps in order.",
    ),
    row(
        "q.rejoin",
        2,
        Admin(operator::rejoin),
        NO_KEY,
        "quorate",
        "Makes this node, which must have the given name and be fenced, set its data aside and request readmission. \
         Used by `quorate cluster replace`.",
    ),
    row(
        "q.remove",
        -2,
        Admin(operator::remove),
        NO_KEY,
        "quorate",
        "Removes a member once its data has moved to other members: name [LOST]. LOST is refused for a running \
         member. `quorate cluster remove` runs this and waits.",
    ),
    row(
        "q.upgrade",
        2,
        Admin(operator::upgrade),
        NO_KEY,
        "quorate",
        "Raises this node's disk format to the given cluster version, which rules out a rollback. `quorate cluster \
         upgrade` runs this on all members.",
    ),
    row(
        "q.amend",
        3,
        Admin(operator::amend),
        NO_KEY,
        "quorate",
        "Proposes an online change, unless the layout has changed since the given epoch: epoch json. Used by `quorate \
         cluster keyspace`, `weight`, `drain`, `rebalance` and `upgrade`.",
    ),
    row("ping", -1, Immediate(server::ping), NO_KEY, "connection", "Returns PONG, or its argument."),
    row("echo", 2, Immediate(server::echo), NO_KEY, "connection", "Returns its argument."),
    row(
        "hello",
        -1,
        Handshake(connection::hello),
        NO_KEY,
        "connection",
        "Selects the protocol version: [2|3 [AUTH name password] [SETNAME name]].",
    ),
    row(
        "auth",
        -2,
        Handshake(connection::auth),
        NO_KEY,
        "connection",
        "Authenticates the connection: [user] password.",
    ),
    row("acl", -2, Immediate(connection::acl), NO_KEY, "connection", "ACL WHOAMI returns the connection's user."),
    row("quit", -1, Handshake(connection::quit), NO_KEY, "connection", "Closes the connection."),
    row("reset", 1, Handshake(connection::reset), NO_KEY, "connection", "Resets the connection to its initial state."),
    row(
        "client",
        -2,
        Connection(connection::client),
        NO_KEY,
        "connection",
        "Configures this connection, and lists or kills others.",
    ),
    row("select", 2, Immediate(server::select), NO_KEY, "connection", "Accepts only 0, the only database."),
    row(
        "readonly",
        1,
        Immediate(server::accept),
        NO_KEY,
        "cluster",
        "Accepted and ignored: every node serves every key.",
    ),
    row(
        "readwrite",
        1,
        Immediate(server::accept),
        NO_KEY,
        "cluster",
        "Accepted and ignored: every node serves every key.",
    ),
    row(
        "asking",
        1,
        Immediate(server::accept),
        NO_KEY,
        "cluster",
        "Accepted and ignored: every node serves every key.",
    ),
    row("info", -1, Immediate(info::info), NO_KEY, "server", "Returns information and statistics about this node."),
    row(
        "command",
        -1,
        Immediate(describe::command),
        NO_KEY,
        "server",
        "Describes the supported commands: [COUNT | LIST | DOCS | INFO | GETKEYS].",
    ),
    row(
        "config",
        -2,
        Immediate(server::config),
        NO_KEY,
        "server",
        "CONFIG GET returns a few settings. All configuration is done in quorate.toml.",
    ),
    row(
        "scan",
        -2,
        Immediate(listing::scan),
        NO_KEY,
        "generic",
        "Lists keys a page at a time: cursor [MATCH pattern] [COUNT n] [TYPE type] [OWN | LOCAL].",
    ),
    row("keys", 2, Immediate(listing::keys), NO_KEY, "generic", "Lists the keys that match a pattern, up to 16 MiB."),
    row(
        "q.scan",
        -2,
        Immediate(listing::q_scan),
        NO_KEY,
        "quorate",
        "Lists keys with a cursor that is valid on any node: cursor [MATCH pattern] [COUNT n] [LEVEL l] [TIMEOUT ms] \
         [PARTITION p] [VALUES] [COMPLETE] [CLUSTER id].",
    ),
    row("dbsize", 1, Immediate(listing::dbsize), NO_KEY, "server", "Counts the keys by listing them."),
    row("flushdb", -1, Admin(listing::flush), NO_KEY, "server", "Deletes all keys, one by one: [ASYNC | SYNC]."),
    row("flushall", -1, Admin(listing::flush), NO_KEY, "server", "Alias of FLUSHDB."),
    row("slowlog", -2, Admin(slowlog::slowlog), NO_KEY, "server", "Shows slow commands: GET [n] | LEN | RESET."),
    row(
        "memory",
        -2,
        Read(strings::memory),
        [2, 2, 1],
        "server",
        "MEMORY USAGE returns the size of a key and its value.",
    ),
    row("role", 1, Immediate(server::role), NO_KEY, "server", "Returns 'master': every node accepts writes."),
    row(
        "time",
        1,
        Immediate(server::time),
        NO_KEY,
        "server",
        "Returns this node's wall-clock time or, if that is wrong, an estimate of its peers' time.",
    ),
    row(
        "cluster",
        -2,
        Immediate(cluster::cluster),
        NO_KEY,
        "cluster",
        "Describes the cluster topology and key placement.",
    ),
];

/// Length of the longest command name.
const NAME_BYTES_MAX: usize = 13;

/// Looks up a command by name, ignoring case.
pub(super) fn lookup(name: &[u8]) -> Option<&'static Command> {
    let mut lower = [0; NAME_BYTES_MAX];
    let lower = lower.get_mut(..name.len())?;
    for (to, from) in lower.iter_mut().zip(name) {
        *to = from.to_ascii_lowercase();
    }
    COMMANDS.iter().find(|command| command.name.as_bytes() == lower)
}

/// Returns the index of a command in the table.
pub(super) fn row_of(command: &'static Command) -> usize {
    (std::ptr::from_ref(command).addr() - COMMANDS.as_ptr().addr()) / size_of::<Command>()
}

#[cfg(test)]
mod tests {
    use super::super::decode::{Bounds, Decoder};
    use super::super::unsupported::Unsupported;
    use super::*;

    #[test]
    fn every_command_is_found_by_its_name() {
        for command in COMMANDS {
            assert!(command.name.len() <= NAME_BYTES_MAX);
            let found = lookup(command.name.to_ascii_uppercase().as_bytes()).unwrap();
            assert!(std::ptr::eq(found, command), "{} is listed twice", command.name);
            assert!(
                Unsupported::new(command.name.as_bytes()).name == "unknown",
                "{} is listed as both supported and unsupported",
                command.name
            );
            let has_keys = command.keys != NO_KEY || matches!(command.action, Script(..));
            assert_eq!(command.action.access().is_some(), has_keys, "{}", command.name);
        }
        for unknown in [&b""[..], b"ge", b"gett", b"get\0", b"q.case", b"a very long name indeed", b"\xff"] {
            assert!(lookup(unknown).is_none());
        }
    }

    /// To regenerate the page, run `QUORATE_WRITE_DOCS=1 cargo test -p quorate-server --lib page_matches_table`.
    #[test]
    fn commands_page_matches_table() {
        let mut page = String::from(
            "# Commands\n\n\
             The commands that a node accepts on its client port, using the Redis protocol. `COMMAND DOCS` returns \
             the same descriptions.\n\
             For consistency levels, sessions, regions and siblings, see [Consistency](consistency.md).\n\
             For the rights that they need, see [Security](security.md#users).\n\
             [Listing keys](listing.md) and [Redis tools](redis.md#tools) have details. A key has 1 to 4,096 bytes: \
             unlike in Redis, it cannot be empty.\n",
        );
        for group in ["string", "generic", "transactions", "scripting", "quorate", "connection", "cluster", "server"] {
            page.push_str(&format!("\n## {group}\n\n| command | description |\n|---|---|\n"));
            let rows = COMMANDS.iter().filter(|command| command.group == group);
            rows.for_each(|command| {
                let summary = command.summary.replace('|', "\\|");
                page.push_str(&format!("| `{}` | {summary} |\n", command.name.to_uppercase()));
            });
        }
        assert!(COMMANDS.iter().all(|command| page.contains(&format!("`{}`", command.name.to_uppercase()))));
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/commands.md");
        if std::env::var_os("QUORATE_WRITE_DOCS").is_some() {
            std::fs::write(&path, &page).expect("commands.md is writable");
        }
        let on_disk = std::fs::read_to_string(&path).expect("commands.md exists");
        assert!(on_disk == page, "commands.md is out of date; regenerate it with QUORATE_WRITE_DOCS=1");
    }

    #[test]
    fn key_positions_follow_table() {
        for (line, expected) in [
            (&["get", "k"][..], &[1][..]),
            (&["mget", "a", "b", "c"], &[1, 2, 3]),
            (&["mset", "a", "1", "b", "2"], &[1, 3]),
            (&["q.put", "k", "v", "level", "one"], &[1]),
            (&["ping"], &[]),
            (&["eval", "s", "2", "a", "b", "c"], &[3, 4]),
            (&["eval", "s", "9223372036854775807"], &[]),
            (&["memory", "doctor"], &[]),
            (&["echo", "x"], &[]),
        ] {
            let command = lookup(line[0].as_bytes()).unwrap();
            let (line, mut decoder) = (line.join(" ") + "\r\n", Decoder::default());
            decoder.step(line.as_bytes(), Bounds { frame_bytes_max: 99, args_max: 9, skip_bytes_max: 0 }).unwrap();
            assert_eq!(
                command.key_positions(&decoder.request(line.as_bytes())).collect::<Vec<_>>(),
                expected,
                "{line:?}"
            );
        }
    }
}
