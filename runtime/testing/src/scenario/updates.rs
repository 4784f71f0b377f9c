//! Rust clients add unique entries to a set with `update`, on one key of any mode.
//!
//! A mode may refuse that. But the final set must have the entry of each update that has succeeded, and of none that was refused.

use std::collections::BTreeSet;

use futures::future::join_all;
use quorate_client::internal::connection::Reply;
use quorate_sim::Property::CommandEffect;

use super::connection::{Answer, Connection, Outcome, command, texts};
use super::context::{CheckResult, Context};

const KEYS: [&str; 4] = ["set", "lin:set", "sib:set", "cas:set"];

pub(super) async fn run(cx: &Context) -> CheckResult {
    let key = cx.pick(&KEYS);
    let updates = join_all((0..3).map(|_| run_client(cx, key))).await.concat();

    cx.sim.stable().await;
    let values = Connection::new(cx).call(command!("Q.SIBLINGS {key}")).await?.parse(texts)?;
    let set = union(&values.expect("a command without a fault has succeeded"));
    for (entry, answer) in updates {
        let is_present = set.contains(&entry);
        let holds = match answer.outcome {
            Outcome::Reply(_) => is_present,
            Outcome::Refused(_) => !is_present,
            Outcome::Indeterminate(_) => true,
        };
        cx.require(CommandEffect, holds, || {
            format!("the final set {} {entry} after {answer}", if is_present { "has" } else { "lacks" })
        })?;
    }
    Ok(())
}

/// Returns each update with its entry.
async fn run_client(cx: &Context, key: &str) -> Vec<(String, Answer)> {
    let client = cx.sim.connect().await;
    let mut updates = Vec::new();
    while cx.next_round().await {
        let entry = cx.next_number().to_string();
        let add = |values: &[Vec<u8>]| {
            let mut set = union(values);
            set.insert(entry.clone());
            Vec::from_iter(set).join(",").into_bytes()
        };
        let sent = cx.now();
        let outcome = Outcome::of_call(client.update(key, add).await.map(|_| Reply::SimpleString("OK".into())));

        let command = command!("update {key} {entry}");
        updates.push((entry, Answer { command, connection: None, number: 0, sent, received: cx.now(), outcome }));
    }
    updates
}

/// Returns the entries of all siblings.
fn union(values: &[impl AsRef<[u8]>]) -> BTreeSet<String> {
    let entries = values.iter().flat_map(|value| value.as_ref().split(|byte| *byte == b','));
    entries.map(|entry| entry.escape_ascii().to_string()).collect()
}
