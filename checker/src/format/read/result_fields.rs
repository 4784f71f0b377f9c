//! Reconciles the fields of a completed operation with each other, in every format.
//!
//! A field that the check of the operation would not use must not report a result, because that result could be the
//! violation.

use super::micro_operations::is_transaction;
use crate::Value;
use crate::format::print::pluralize;
use crate::history::log_messages::Seek;
use crate::history::{History, Kind, NEVER, Operation, Outcome};

/// What other programs print for a missing value.
const NULL_WORDS: [&str; 9] = ["null", "nil", "none", "(nil)", "<nil>", "nan", "na", "n/a", "\\N"];

/// Turns a read that found no key, and a dequeue that found no element, into one that returned absent. Fails if an
/// operation that is ok has a field that would be dropped.
#[inline]
pub(super) fn reconcile(operation: &mut Operation) -> Result<(), String> {
    if operation.kind == Kind::Read && operation.has_missing_key_error() && !is_transaction(&operation.value) {
        if operation.outcome == Outcome::Fail || operation.outcome == Outcome::Ok && operation.value == Value::Any {
            (operation.outcome, operation.value) = (Outcome::Ok, Value::Absent);
        }
    } else if operation.outcome == Outcome::Fail && operation.ret != NEVER && operation.has_empty_queue_error() {
        (operation.outcome, operation.value) = (Outcome::Ok, Value::Absent);
    } else if operation.outcome != Outcome::Ok {
        return Ok(());
    }

    if matches!(operation.kind, Kind::Acquire | Kind::Release) && is_word(&operation.value, "false") {
        return Err(format!("the {} is ok but returned false; record it as failed", operation.kind.name()));
    }
    let checked = if operation.kind == Kind::Cas { operation.expected() } else { &operation.value };
    match operation.seen().filter(|seen| !is_blank(seen)) {
        Some(seen) if seen != checked || !matches!(operation.kind, Kind::Read | Kind::Cas) => Err(format!(
            "the {} is ok and saw {seen}, but \"seen\" is checked only for a cas that failed",
            operation.kind.name()
        )),
        _ => Ok(()),
    }
}

/// Fails if an operation other than a compare-and-set has an expected value.
pub(super) fn check_expected(kind: Kind, expected: &Value) -> Result<(), String> {
    if kind == Kind::Cas || is_blank(expected) {
        return Ok(());
    }
    Err(format!("the {} has the old or expected value {expected}, which is checked only for a cas", kind.name()))
}

/// Parses the text of a field that is true or false.
pub(super) fn parse_flag(name: &str, text: &str) -> Result<bool, String> {
    match text.trim_matches('"').to_ascii_lowercase().as_str() {
        "true" | "yes" | "1" => Ok(true),
        "false" | "no" | "0" | "" => Ok(false),
        other if is_null_word(other) => Ok(false),
        _ => Err(format!("\"{name}\" must be true or false, but is {text}")),
    }
}

/// Parses the field `seek`: true, false or a list of logs.
pub(super) fn parse_seek(value: &Value) -> Result<Option<Seek>, String> {
    match value.items() {
        Some(logs) => Ok(Some(Seek::Logs(logs.to_vec()))),
        None => Ok((!is_blank(value) && parse_flag("seek", &value.to_string())?).then_some(Seek::AllLogs)),
    }
}

/// Returns a note that counts the reads whose error says that the key does not exist.
pub(super) fn missing_key_note(history: &History) -> Option<String> {
    let mut reads = history.operations().iter().filter(|read| {
        read.has_missing_key_error() && read.kind == Kind::Read && read.outcome == Outcome::Ok && read.value.is_absent()
    });
    let line = reads.next()?.line;
    let count = pluralize(1 + reads.count(), "read");
    Some(format!("{count} of a key that does not exist (first on line {line}): checked as having read absent"))
}

/// Returns a note that counts the dequeues whose error says that the queue is empty.
pub(super) fn empty_queue_note(history: &History) -> Option<String> {
    if !history.contains_kind(Kind::Dequeue) {
        return None;
    }
    let mut dequeues = history.operations().iter().filter(|dequeue| has_seen_empty_queue(dequeue));
    let line = dequeues.next()?.line;
    let count = pluralize(1 + dequeues.count(), "dequeue");
    Some(format!("{count} with the error empty (first on line {line}): checked as having seen an empty queue"))
}

pub(super) fn has_seen_empty_queue(operation: &Operation) -> bool {
    operation.has_empty_queue_error() && operation.outcome == Outcome::Ok && operation.value.is_absent()
}

pub(super) fn is_null_word(text: &str) -> bool {
    NULL_WORDS.iter().any(|word| text.eq_ignore_ascii_case(word))
}

/// Returns whether the value is what recorders put in a field that does not apply.
pub(super) fn is_blank(value: &Value) -> bool {
    let text = value.as_bytes().and_then(|bytes| std::str::from_utf8(bytes).ok());
    matches!(value, Value::Absent | Value::Any) || text.is_some_and(|text| text.is_empty() || is_null_word(text))
}

/// Returns whether the value is `word` in any case, as a text, a keyword or a boolean.
pub(super) fn is_word(value: &Value, word: &str) -> bool {
    match value {
        Value::Token(token) => token.trim_start_matches(':').eq_ignore_ascii_case(word),
        value => value.as_bytes().is_some_and(|text| text.eq_ignore_ascii_case(word.as_bytes())),
    }
}
