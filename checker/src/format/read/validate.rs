//! Rejects histories that parse but are ambiguous, because a guess could hide a violation.

use super::ReadError;
use super::events::Event;
use crate::history::{History, Kind, Operation, Outcome};

/// Fails if exactly one operation has no key while several others have one: it would be checked on its own key. More
/// such operations may really use the empty key, so for them it returns a warning.
pub(super) fn check_keys(history: &History) -> Result<Option<String>, ReadError> {
    let Some(unnamed) = history.keys().find("").filter(|_| history.keys().len() > 1) else { return Ok(None) };
    let needs_key = |operation: &&Operation| {
        operation.outcome != Outcome::Fail && !matches!(operation.kind, Kind::Txn | Kind::Send | Kind::Poll)
    };
    let operations = || history.operations().iter().filter(needs_key);
    let mut keyless = operations().filter(|operation| operation.key.0 == unnamed);
    match (keyless.next(), keyless.next()) {
        (Some(operation), None) if operations().count() > 2 => Err(ReadError::at(
            u64::from(operation.line),
            "the operation has no key, but all others have one; add its key",
        )),
        (Some(first), _) if operations().any(|operation| operation.key.0 != unnamed) => Ok(Some(format!(
            "warning: operations without a key (first on line {}) are checked together, apart from all named keys",
            first.line
        ))),
        _ => Ok(None),
    }
}

/// Fails if there are writes but no event has a value, as when the value field is misspelt.
pub(super) fn check_values(events: &[Event<'_>]) -> Result<(), ReadError> {
    if events.iter().any(|event| !event.value.is_absent()) {
        return Ok(());
    }
    match events.iter().find(|event| matches!(event.kind, Kind::Write | Kind::Append | Kind::Enqueue)) {
        Some(write) => Err(ReadError::at(
            write.line,
            "the write has no value, and neither has any other event; the field must be named \"value\"",
        )),
        None => Ok(()),
    }
}
