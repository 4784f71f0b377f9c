//! Detects operations that lack a key although others have one. Checking them apart could hide a violation.

use super::ReadError;
use crate::history::{History, Kind, Operation, Outcome};

/// How operations came to have the empty key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EmptyKey {
    /// They have no key field.
    Missing,
    /// Their CSV field is blank, which is also how most programs write an empty string.
    Blank,
    /// The input names the empty string as a key.
    Named,
}

/// Fails if an operation has no key while another on the same type of object has one. If the empty key may be meant,
/// returns a warning instead.
pub(super) fn check_keys(history: &History, empty_key: EmptyKey) -> Result<Option<String>, ReadError> {
    let Some(unnamed) = history.keys().find("").filter(|_| history.keys().len() > 1) else { return Ok(None) };
    let operations = || history.operations().iter().filter(|operation| needs_key(operation));
    let keyed = operations().filter(|operation| operation.key.0 != unnamed);
    let keyed_types = keyed.fold(0, |types, operation| types | object_type(operation.kind));
    let keyless = || {
        operations().filter(|operation| operation.key.0 == unnamed && keyed_types & object_type(operation.kind) != 0)
    };
    let Some(first) = keyless().next() else { return Ok(None) };
    let may_be_meant = match empty_key {
        EmptyKey::Missing => false,
        // A key that is really in use is both written and read.
        EmptyKey::Blank => keyless().any(|other| other.kind.observes_state() != first.kind.observes_state()),
        EmptyKey::Named => true,
    };
    if !may_be_meant {
        return Err(missing_key(u64::from(first.line)));
    }
    Ok(Some(format!(
        "warning: operations without a key (first on line {}) are checked together, apart from all named keys",
        first.line
    )))
}

/// Returns the error for an operation without a key among operations that have one.
pub(super) fn missing_key(line: u64) -> ReadError {
    ReadError::at(line, "the operation has no key, but others have one; add its key, or \"\" for the empty key")
}

/// Returns whether the operation can affect the verdict of a key.
fn needs_key(operation: &Operation) -> bool {
    match (operation.kind, operation.outcome) {
        (Kind::Txn, _) | (Kind::Read, Outcome::Unknown) => false,
        (kind, outcome) => outcome != Outcome::Fail || kind == Kind::Cas,
    }
}

/// Returns a bit that is shared by the kinds that can operate on the same object.
fn object_type(kind: Kind) -> u32 {
    match kind {
        Kind::Read | Kind::Write | Kind::Cas | Kind::Append | Kind::Add | Kind::Remove => Kind::Read.bit(),
        Kind::Enqueue | Kind::Dequeue | Kind::Drain => Kind::Enqueue.bit(),
        Kind::Acquire | Kind::Release => Kind::Acquire.bit(),
        Kind::Send | Kind::Poll => Kind::Send.bit(),
        Kind::Txn | Kind::Generate => kind.bit(),
    }
}
