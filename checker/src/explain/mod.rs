//! One-sentence explanations of violations.

mod objects;
pub(crate) mod timeline;
mod verdicts;

use crate::Value;
use crate::history::{ClientId, History, Kind, OperationId, Outcome};
use crate::report::{Anomaly, Conflict};
pub(crate) use objects::{
    impossible_sum, incomparable, lock_conflict, missing_element, never_empty, never_inserted, not_held, overtaken,
    taken_twice, too_early,
};
pub(crate) use verdicts::{duplicate_element, duplicate_id, log_anomaly, lost_or_stale, version_regression};

/// Returns a client's name for use in a sentence. A numeric name gets a prefix, so that it is not mistaken for a value.
pub(crate) fn client_label(history: &History, client: ClientId) -> String {
    let name = crate::escape(history.client_name(client));
    let is_number = name.bytes().all(|byte| byte.is_ascii_digit());
    if is_number { format!("client {name}") } else { name.to_string() }
}

/// Describes an operation, for example `c2 read key reg/k3 → v4 at 1.902s`.
pub fn describe(history: &History, id: OperationId) -> String {
    let operation = history.operation(id);
    let (client, key) = (client_label(history, operation.client), &*crate::escape(history.key_name(operation.key)));
    // The word "key" keeps a numeric key from being mistaken for a value. A single object may have no key name.
    let key_phrase = |word: &str| if key.is_empty() { String::new() } else { format!("{word} key {key}") };
    let key = key_phrase("");
    let value = &operation.value;
    let action = match operation.kind {
        Kind::Read if key.is_empty() && value.is_absent() => "read nothing".to_string(),
        Kind::Read if key.is_empty() => format!("read {}", abbreviate(value)),
        Kind::Read => format!("read{key} → {}", abbreviate(value)),
        Kind::Write if *value == Value::Absent => format!("deleted{key}"),
        Kind::Write if key.is_empty() => format!("wrote {value}"),
        Kind::Write => format!("wrote{key} = {value}"),
        Kind::Cas if operation.outcome == Outcome::Fail => {
            let seen = operation.seen().map_or_default(|seen| format!(" (actual value {seen})"));
            format!("could not swap{key} from {} to {value}{seen}", operation.expected())
        }
        Kind::Cas => format!("swapped{key} from {} to {value}", operation.expected()),
        Kind::Append => format!("appended {value}{}", key_phrase(" to")),
        Kind::Add => format!("added {value}{}", key_phrase(" to")),
        Kind::Remove => format!("removed {value}{}", key_phrase(" from")),
        Kind::Enqueue => format!("enqueued {value}{}", key_phrase(" in")),
        Kind::Dequeue => format!("dequeued {value}{}", key_phrase(" from")),
        Kind::Acquire if value.is_absent() => format!("acquired{key}"),
        Kind::Acquire => format!("acquired{key} with token {value}"),
        Kind::Release => format!("released{key}"),
        Kind::Drain => format!("drained{key}: {}", abbreviate(value)),
        Kind::Txn => format!("committed {value}"),
        Kind::Send => format!("sent {value}{}", key_phrase(" to")),
        Kind::Poll => format!("polled{key}: {}", abbreviate(value)),
        Kind::Generate => format!("received the id {value}"),
    };
    match operation.outcome {
        Outcome::Unknown => format!("{client} may have {action} from {}", history.show_time(operation.invoke)),
        Outcome::Ok | Outcome::Fail => format!("{client} {action} at {}", history.show_time(operation.ret)),
    }
}

/// Formats a value, or only its element count if it is a long collection.
pub(crate) fn abbreviate(value: &Value) -> String {
    match value.items() {
        Some(items) if items.len() > LISTED_MAX => format!("({} elements)", items.len()),
        _ => value.to_string(),
    }
}

/// Maximum number of operations or elements listed in a sentence.
const LISTED_MAX: usize = 8;

/// Returns the explanation of a conflict on a register key.
pub(crate) fn explain_conflict(history: &History, conflict: &Conflict) -> String {
    let ids = &conflict.operations;
    let show = |id: OperationId| describe(history, id);
    let start = |id: OperationId| history.show_time(history.operation(id).invoke);
    let end = |id: OperationId| history.show_time(history.operation(id).end());
    match conflict.anomaly {
        Anomaly::NeverWritten => format!("{}, but that value was never written", show(ids[0])),
        Anomaly::AbortedRead => {
            format!("{}, but the only write of that value definitely failed ({})", show(ids[0]), show(ids[1]))
        }
        Anomaly::SwappedTwice => {
            format!(
                "{} and {}, but that value was written only once, so only one swap could replace it",
                show(ids[0]),
                show(ids[1])
            )
        }
        Anomaly::SwapCycle => {
            format!("{}, but the value it expected was written only by swaps that depend on this one", show(ids[0]))
        }
        Anomaly::Torn => format!(
            "{}, which ended before an operation that must precede it began: {} (invoked at {})",
            show(ids[0]),
            show(ids[1]),
            start(ids[1])
        ),
        Anomaly::Overlap => explain_overlap(history, ids),
        // Anomalies of other models get their explanations where they are detected.
        Anomaly::Missing
        | Anomaly::Incomparable
        | Anomaly::TakenTwice
        | Anomaly::OutOfOrder
        | Anomaly::NotEmpty
        | Anomaly::Sum
        | Anomaly::Lost
        | Anomaly::Stale
        | Anomaly::ShownTwice
        | Anomaly::GivenTwice
        | Anomaly::OffsetTwice
        | Anomaly::Duplicate
        | Anomaly::HeldTwice
        | Anomaly::NotHeld
        | Anomaly::TokenBack
        | Anomaly::VersionBack
        | Anomaly::VersionTwice => explain_overlap(history, ids),
        Anomaly::NoOrder if ids.len() <= LISTED_MAX => explain_overlap(history, ids),
        Anomaly::NoOrder => format!(
            "no order of the operations up to {} explains every result; the last to return was: {}",
            end(ids[ids.len() - 1]),
            show(ids[ids.len() - 1])
        ),
    }
}

/// Explains two blocks of operations that must each precede the other. The usual case is a stale read.
fn explain_overlap(history: &History, ids: &[OperationId]) -> String {
    let is_write = |id: &OperationId| matches!(history.operation(*id).kind, Kind::Write | Kind::Cas);
    let stale = ids.iter().find_map(|read| {
        let operation = history.operation(*read);
        // If no operation in the conflict wrote the value, it is the initial value.
        let initial = !ids.iter().any(|id| is_write(id) && history.operation(*id).value == operation.value);
        let newer = ids.iter().find(|newer| {
            let other = history.operation(**newer);
            is_write(newer)
                && other.value != operation.value
                && other.outcome == Outcome::Ok
                && other.ret < operation.invoke
                && (initial
                    || ids.iter().any(|id| {
                        let old = history.operation(*id);
                        is_write(id) && old.value == operation.value && old.end() < other.invoke
                    }))
        })?;
        (operation.kind == Kind::Read).then_some((*read, *newer))
    });
    if let Some((read, newer)) = stale {
        let newer = history.operation(newer);
        let newer_write =
            if newer.value.is_absent() { "delete".to_string() } else { format!("write of {}", newer.value) };
        let value = &history.operation(read).value;
        let restoring_action =
            if value.is_absent() { "deleted it".to_string() } else { format!("overwrote it with {value}") };
        return format!(
            "{}, but {}'s {newer_write} was acknowledged at {} and nothing {restoring_action} after that",
            describe(history, read),
            client_label(history, newer.client),
            history.show_time(newer.ret),
        );
    }
    let mut text = String::from("these operations cannot be ordered: ");
    for (at, id) in ids.iter().enumerate() {
        if at > 0 {
            text.push_str("; ");
        }
        text.push_str(&format!(
            "{} (invoked at {})",
            describe(history, *id),
            history.show_time(history.operation(*id).invoke)
        ));
    }
    text
}
