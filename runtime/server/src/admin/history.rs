//! `/v1/events` and `/v1/epochs`: recent log lines and configuration changes, oldest first. Both are empty after a
//! restart.

use super::Status;
use super::document::LogEntry;
use crate::observe::epoch_history::{EpochChange, PartitionSteps};
use crate::observe::log_tail::{LogLine, log_tail};
use serde_json::{Value, json};

/// Returns the log lines whose event name starts with `prefix`, in the format that `quorate cluster events` uses for
/// all nodes.
pub(super) fn events(status: &Status, prefix: &str) -> Value {
    let cluster = status.cluster();
    let event = |line: &LogLine| {
        let mut event = json!(log_line(line));
        event["node"] = cluster.own_name().into();
        event
    };
    let events: Vec<Value> =
        log_tail().lines().iter().filter(|line| line.event.starts_with(prefix)).map(event).collect();
    json!({ "schema": "quorate.events/1", "events": events })
}

pub(super) fn log_line(LogLine { time, level, event, text }: &LogLine) -> LogEntry {
    LogEntry { time: time.clone(), level: level.as_str().to_owned(), event: event.clone(), text: text.clone() }
}

pub(super) fn epochs(status: &Status) -> Value {
    let changes: Vec<Value> = status.metrics.epochs.changes().iter().map(change).collect();
    let cluster = status.cluster();
    json!({ "schema": "quorate.epochs/1", "epoch": cluster.epoch(), "seen_by": cluster.own_name(), "changes": changes })
}

fn change(change: &EpochChange) -> Value {
    let EpochChange { time, after, epoch, term, members, voters, amendments, steps } = change;
    let PartitionSteps { moves_begun, moves_done, moves_aborted, copies_out, copies_joining, copies_counted } = steps;
    let members = members.iter().map(|(name, member_change)| json!({ "name": name, "change": member_change.label() }));
    json!({
        "epoch": epoch, "after": after, "time": time, "summary": change.to_string(), "term": term,
        "members": members.collect::<Vec<_>>(), "voters": voters, "amendments": amendments,
        "moves": { "begun": moves_begun, "done": moves_done, "aborted": moves_aborted },
        "copies": { "out": copies_out, "joining": copies_joining, "counted": copies_counted },
    })
}
