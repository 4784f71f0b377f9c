//! Detects operations that lack a key although others have one. Checking them apart could hide a violation.

use super::ReadError;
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
