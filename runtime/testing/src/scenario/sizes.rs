//! A client writes values that exceed the `storage.max_value` of some nodes, in every way, each to a new chain key.
//!
//! A reply must say what happened to the key. Only the coordinator's limit may refuse a whole value, and only for a value
//! that grows, the head's too.

use quorate_client::internal::connection::Reply;
use quorate_core::types::id::NodeId;
use quorate_sim::Property::{CommandEffect, CommandService};

use super::connection::{Command, Connection, Outcome, TOO_LARGE, command, eval, integer, items};
use super::context::{CheckResult, Context};

/// The limit of the nodes that have their own. No other workload reaches it.
pub(super) const LOW_LIMIT: u32 = 4_000;
/// Pipelined writes of this size are still combined.
const VALUE_BYTES: usize = 4_050;
const SET: &str = "return redis.call('set', KEYS[1], ARGV[1])";

pub(super) async fn run(cx: &Context) -> CheckResult {
    let mut writes = Vec::new();
    while cx.next_round().await {
        let key = format!("cas:size{}", cx.next_number());
        let (commands, grows) = new_write(cx, &key);
        let mut answer = Connection::new(cx).pipeline(commands).await?.pop().expect("each command has an answer");
        // The result of the write is the last in the reply of a transaction.
        if let Some(last) = answer.reply().and_then(items).and_then(<[_]>::last) {
            answer.outcome = Outcome::of(last.clone());
        }

        let (_, coordinator) = answer.connection.expect("a connection has sent it");
        let may_refuse =
            cx.plan.value_limit(NodeId(coordinator)).is_some() || grows && !cx.plan.value_limits.is_empty();
        cx.require(CommandService, may_refuse || !answer.is_refused_for(TOO_LARGE), || {
            format!("the limit of another node was applied: {answer}")
        })?;
        writes.push((key, answer));
    }

    cx.sim.stable().await;
    let reads = writes.iter().map(|(key, _)| command!("STRLEN {key}")).collect();
    for ((_, write), read) in writes.iter().zip(Connection::new(cx).pipeline(reads).await?) {
        let is_stored = read.parse(integer)? == Some(VALUE_BYTES as i64);
        let is_consistent = match &write.outcome {
            // Only a purge of another key can fail the watch of a missing one.
            Outcome::Reply(Reply::Null) => write.command[0] == "EXEC" && !is_stored,
            Outcome::Reply(_) => is_stored,
            Outcome::Refused(_) => !is_stored,
            Outcome::Indeterminate(_) => true,
        };
        cx.require(CommandEffect, is_consistent, || format!("the last write of a key was {write}, and then {read}"))?;
    }
    Ok(())
}

/// Returns commands whose last gives a missing key a large value, and whether the head computes that value.
fn new_write(cx: &Context, key: &str) -> (Vec<Command>, bool) {
    let value = "x".repeat(VALUE_BYTES);
    let (write, grows) = match cx.below(7) {
        0 => return (vec![command!("SET {key} small"), command!("SET {key} {value}")], false),
        1 => (command!("SET {key} {value}"), false),
        2 => (command!("SET {key} {value} NX"), false),
        3 => (command!("SETNX {key} {value}"), false),
        4 => (command!("APPEND {key} {value}"), true),
        _ => (eval(SET, command!("1 {key} {value}")), false),
    };
    let commands = match cx.below(3) {
        0 => vec![write],
        1 => vec![command!("MULTI"), command!("GET {key}"), write, command!("EXEC")],
        _ => vec![command!("WATCH {key}"), command!("MULTI"), write, command!("EXEC")],
    };
    (commands, grows)
}
