//! Detects events whose value is missing or in a misnamed field. It would be taken for nil, which may match anything.

use super::ReadError;
use super::event::{Event, Phase, ValueField};
use super::lookalike::{Lookalike, UnknownFields, misnamed_field};
use crate::history::value::FastMap;
use crate::history::{Kind, Outcome};

/// Fails if an unknown field of one event seems to hold the value or key that the event lacks, or another result.
pub(super) fn check_field_names(event: &Event<'_>, unknown: &UnknownFields) -> Result<(), String> {
    // A list may hold the key itself.
    if let Some(name) = unknown.resembling(Lookalike::Key)
        && event.key().is_none()
        && event.value.items().is_none()
    {
        return Err(format!("the event has no key, and {}", misnamed_field(name, "key")));
    }
    let is_nil = match event.value.items() {
        Some([_, inner]) => inner.is_absent(),
        _ => event.value.is_absent(),
    };
    if let Some(name) = unknown.resembling(Lookalike::Value)
        && is_nil
        && (reports_result(event) || event.phase == Phase::Invoke && is_write(event))
    {
        let noun = if is_write(event) { "write" } else { "result" };
        return Err(format!("the {noun} has no value, and {}", misnamed_field(name, "value")));
    }
    let Phase::Completed(outcome) = event.phase else { return Ok(()) };
    // The completion of a write need not repeat its value.
    let is_nil = event.value_field == ValueField::Unused || is_nil && !is_write(event);
    unknown.claims.check(event.kind, outcome, is_nil)
}

/// Fails if the ordered events of a history lack values that the verdict depends on.
pub(super) fn check_values(events: &[Event<'_>]) -> Result<(), ReadError> {
    let error = |line, reason| Err(ReadError::at(line, format!("{reason}; the field must be named \"value\"")));
    if events.iter().all(|event| event.value.is_absent())
        && let Some(write) = events.iter().find(|event| is_write(event))
    {
        return error(write.line, "the write has no value, and neither has any other event");
    }
    let mut without_value = FastMap::default();
    for write in events.iter().filter(|event| is_write(event)) {
        let is_missing = write.value_field != ValueField::Present;
        match (write.phase, without_value.remove(&*write.client)) {
            (Phase::Invoke, _) if is_missing => drop(without_value.insert(&*write.client, write.line)),
            (Phase::Completed(Outcome::Ok), Some(line)) if is_missing => return error(line, "the write has no value"),
            _ => {}
        }
    }
    // Some recorders omit a nil value, so a single result without the field shows nothing.
    let results = || events.iter().filter(|event| reports_result(event));
    if results().all(|event| event.value_field != ValueField::Present)
        && let Some(result) = results().find(|event| event.value_field == ValueField::MaybeMisnamed)
    {
        return error(result.line, "the result has no value, and neither has any other result");
    }
    Ok(())
}

/// Returns whether the event must say what it writes. The pair of a compare-and-set is validated when it completes.
fn is_write(event: &Event<'_>) -> bool {
    event.kind != Kind::Cas && !event.kind.needs_no_value() && event.value_field != ValueField::Unused
}

fn reports_result(event: &Event<'_>) -> bool {
    event.phase == Phase::Completed(Outcome::Ok) && event.kind.value_comes_from_result() && event.kind != Kind::Acquire
}
