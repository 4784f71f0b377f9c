//! What one operation tells, under the rules of a history.

use crate::Value;
pub use crate::history::FailedCas;
use crate::history::{History, Kind, NEVER, OperationId, Outcome, TIME_MIN, Time};

/// What a judge has to know beyond the history.
#[derive(Clone, Debug)]
pub(crate) struct Rules {
    pub(crate) init: Value,
    pub(crate) failed_cas: FailedCas,
    /// Reads at an eventual level count too: for the weaker levels.
    pub(crate) eventual_too: bool,
}

/// How a judge told which write an answer came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Identity {
    /// By the value alone.
    Value,
    /// By the version that the answer carried, where a write of this key carries the same.
    Version,
}

/// What an operation of a register key means for the judge.
pub(crate) enum Role<'a> {
    /// It constrains nothing.
    Nothing,
    /// It wrote the value, or may have.
    Write(&'a Value),
    /// It replaced the first value by the second, or may have.
    Swap(&'a Value, &'a Value),
    /// It observed the value.
    Observe(&'a Value),
    /// It observed that the value was another one.
    Differ(&'a Value),
}

/// Reads one operation of a register key under the rules.
#[inline]
pub(crate) fn role<'a>(history: &'a History, id: OperationId, rules: &Rules) -> Role<'a> {
    let operation = history.operation(id);
    match (operation.kind, operation.outcome) {
        (Kind::Read, Outcome::Ok) if matches!(operation.value, Value::Any) => Role::Nothing,
        (Kind::Read, Outcome::Ok) if operation.level.is_eventual() && !rules.eventual_too => Role::Nothing,
        (Kind::Read, Outcome::Ok) => Role::Observe(&operation.value),
        (Kind::Write, Outcome::Ok | Outcome::Unknown) => Role::Write(&operation.value),
        (Kind::Cas, Outcome::Ok | Outcome::Unknown) => Role::Swap(operation.expected(), &operation.value),
        (Kind::Cas, Outcome::Fail) if rules.failed_cas == FailedCas::Mismatch && operation.tells_mismatch() => {
            match operation.seen() {
                Some(seen) if seen != operation.expected() => Role::Observe(seen),
                _ => Role::Differ(operation.expected()),
            }
        }
        _ => Role::Nothing,
    }
}

/// Start and end of an operation as the judges see them.
pub(crate) fn interval(history: &History, id: OperationId) -> (Time, Time) {
    let operation = history.operation(id);
    debug_assert!(operation.invoke >= TIME_MIN);
    (operation.invoke, if operation.outcome == Outcome::Unknown { NEVER } else { operation.ret })
}
