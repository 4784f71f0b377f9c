//! Interprets each operation as a constraint on a register, according to the history's rules.

use crate::Value;
pub use crate::history::FailedCas;
use crate::history::{FailedSwap, History, Kind, NEVER, OperationId, Outcome, TIME_MIN, Time};

/// Checker settings that are not part of the history itself.
#[derive(Clone, Debug)]
pub(crate) struct Rules {
    pub(crate) init: Value,
    pub(crate) failed_cas: FailedCas,
    /// Whether reads at an eventual consistency level also impose constraints. Used for the weaker levels.
    pub(crate) includes_eventual_reads: bool,
}

/// How the checker determined which write a result came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Identity {
    /// By the value alone.
    Value,
    /// By the version in the result, if a write of the key carries the same version.
    Version,
}

/// The constraint that an operation imposes on a register key.
pub(crate) enum Role<'a> {
    /// No constraint.
    Nothing,
    /// The operation wrote the value, or may have.
    Write(&'a Value),
    /// The operation replaced the first value with the second, or may have.
    Swap(&'a Value, &'a Value),
    /// The operation observed the value.
    Observe(&'a Value),
    /// The operation observed some value other than this one.
    Differ(&'a Value),
}

/// Returns the role of an operation on a register key.
#[inline]
pub(crate) fn role<'a>(history: &'a History, id: OperationId, rules: &Rules) -> Role<'a> {
    let operation = history.operation(id);
    match (operation.kind, operation.outcome) {
        (Kind::Read, Outcome::Ok) if matches!(operation.value, Value::Any) => Role::Nothing,
        (Kind::Read, Outcome::Ok) if operation.level.is_eventual() && !rules.includes_eventual_reads => Role::Nothing,
        (Kind::Read, Outcome::Ok) => Role::Observe(&operation.value),
        (Kind::Write, Outcome::Ok | Outcome::Unknown) => Role::Write(&operation.value),
        (Kind::Cas, Outcome::Ok | Outcome::Unknown) => Role::Swap(operation.expected(), &operation.value),
        (Kind::Cas, Outcome::Fail) => match operation.failed_swap(rules.failed_cas) {
            FailedSwap::Nothing => Role::Nothing,
            FailedSwap::Saw(seen) => Role::Observe(seen),
            FailedSwap::Differed => Role::Differ(operation.expected()),
        },
        _ => Role::Nothing,
    }
}

/// Returns the start and end of an operation. An operation with an unknown outcome never ends.
pub(crate) fn interval(history: &History, id: OperationId) -> (Time, Time) {
    let operation = history.operation(id);
    assert!(operation.invoke >= TIME_MIN);
    (operation.invoke, if operation.outcome == Outcome::Unknown { NEVER } else { operation.ret })
}
