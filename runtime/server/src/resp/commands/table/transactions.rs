//! The commands for transactions and scripts.

use super::{ALL_KEYS, NO_KEY, row};
use crate::resp::command::Action::{Connection, Immediate, Read, Script};
use crate::resp::command::Command;
use crate::resp::commands::{scripts, transaction};
use crate::resp::exchange::Access;

pub(super) const ROWS: &[Command] = &[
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
];
