//! What the error field of an operation says about its outcome.

use super::result_fields::has_seen_empty_queue;
use crate::Value;
use crate::history::{History, Kind, Operation, Outcome, is_no_error};

/// Infers the outcome of an operation that has an error field but no result. Returns `None` if the error does not say
/// whether the operation took effect.
pub(crate) fn outcome_of_error(error: &str) -> Option<Outcome> {
    if is_no_error(error) {
        return Some(Outcome::Ok);
    }
    let letters: String = error.chars().filter(char::is_ascii_alphabetic).map(|c| c.to_ascii_lowercase()).collect();
    ["timeout", "timedout", "deadlineexceeded"].iter().any(|word| letters.contains(word)).then_some(Outcome::Unknown)
}

/// Returns the full text of an error value.
pub(super) fn error_text(error: &Value) -> String {
    error.as_bytes().map_or_else(|| error.to_string(), |text| String::from_utf8_lossy(text).into_owned())
}

/// Returns a warning if a write is ok although it has an error. For a read, an error often only says "not found".
pub(super) fn contradiction(history: &History) -> Option<String> {
    let is_ok_write =
        |write: &&Operation| write.outcome == Outcome::Ok && write.kind != Kind::Read && !has_seen_empty_queue(write);
    let (line, error) =
        history.operations().iter().filter(is_ok_write).find_map(|write| Some((write.line, write.error()?)))?;
    let error = Value::text(error);
    Some(format!("warning: operations that are ok but have an error count as ok (first on line {line}: {error})"))
}
