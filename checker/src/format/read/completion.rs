//! Merges a completion event into its invocation.
//!
//! A completion supplies what the invocation left open: the value of a read, the value of a write that the server
//! chose, or the old value of a swap. Anything that the invocation specified is kept.

use super::{NilReads, ReadError};
use crate::Value;
use crate::history::value::FastSet;
use crate::history::{History, Kind, Operation, OperationId, Outcome};

/// Tracks which values and keys the invocations specified, for validation at the end of the history.
#[derive(Default)]
pub(crate) struct Told {
    /// Invocations that need a value but did not specify one.
    open: FastSet<OperationId>,
    /// Invocations that specified their key.
    with_key: FastSet<OperationId>,
    /// Whether some operation got its value only from its completion.
    late: bool,
    /// Number of completions whose value differs from their invocation's. The next field is the line of the first.
    other: u64,
    other_line: u64,
}

impl Told {
    /// Stores the value that an invocation specifies in `operation`.
    pub(crate) fn invoke(&mut self, id: OperationId, operation: &mut Operation, value: Value, has_key: bool) {
        if has_key {
            self.with_key.insert(id);
        }
        if operation.kind == Kind::Cas {
            let (old, new) = swap(value);
            operation.set_expected(old.unwrap_or(Value::Any));
            operation.value = new.unwrap_or(Value::Any);
        } else {
            operation.value = value;
        }
        let left_open = match operation.kind {
            Kind::Cas => operation.expected() == &Value::Any || operation.value == Value::Any,
            kind => !kind.needs_no_value() && operation.value.is_absent(),
        };
        if left_open {
            self.open.insert(id);
        }
    }

    pub(crate) fn has_key(&self, id: OperationId) -> bool {
        self.with_key.contains(&id)
    }

    /// Returns whether a completion's value repeats that of the invocation.
    pub(crate) fn is_what_was_invoked(&self, operation: &Operation, value: &Value) -> bool {
        match (operation.kind, value) {
            (Kind::Cas, Value::List(both)) if both.len() == 2 => {
                let old = operation.expected();
                (*old == both[0] || *old == Value::Any) && operation.value == both[1]
            }
            _ => operation.value == *value && !value.is_absent(),
        }
    }

    fn differs(&mut self, line: u64) {
        self.other += 1;
        if self.other == 1 {
            self.other_line = line;
        }
    }

    /// Resolves the values that are still unspecified at the end of the history. Fails if one is needed for the
    /// verdict.
    pub(crate) fn settle(self, history: &mut History, notes: &mut Vec<String>) -> Result<(), ReadError> {
        if self.other > 0 {
            notes.push(format!(
                "{} completions have a different value than their invocations (the first on line {}); the \
                 invocation values are used",
                self.other, self.other_line
            ));
        }
        let mut open: Vec<OperationId> = self.open.into_iter().collect();
        open.sort_unstable();
        for id in open {
            let operation = &mut history.operations_mut()[id as usize];
            let line = u64::from(operation.line);
            match (operation.kind, operation.outcome) {
                // The expected value is unknown, so the failure implies nothing.
                (Kind::Cas, Outcome::Fail) => operation.set_error(Some("the old value is not known")),
                // Whatever it expected, it wrote this value or had no effect.
                (Kind::Cas, Outcome::Unknown) if operation.value != Value::Any => {
                    operation.kind = Kind::Write;
                    operation.set_expected(Value::Absent);
                }
                (Kind::Cas, _) => return Err(ReadError::at(line, "the value of a cas must be a pair [old new]")),
                // A written nil is an ordinary value, unless this history reports values only in completions.
                (_, Outcome::Unknown) if self.late => {
                    let reason = "an operation with an unknown outcome never reported its value, so it could explain any \
                         result";
                    return Err(ReadError::at(line, reason));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Splits the value of a swap into its old and new value, as far as they are given.
fn swap(value: Value) -> (Option<Value>, Option<Value>) {
    match value {
        Value::List(both) if both.len() == 2 => (Some(both[0].clone()), Some(both[1].clone())),
        Value::Absent => (None, None),
        new => (None, Some(new)),
    }
}

/// Applies the value of a completion to its operation.
pub(crate) fn complete(
    operation: &mut Operation,
    id: OperationId,
    value: Value,
    nil: NilReads,
    told: &mut Told,
    line: u64,
) -> Result<(), ReadError> {
    match (operation.kind, operation.outcome) {
        (Kind::Cas, _) => return complete_swap(operation, id, value, told, line),
        (_, Outcome::Fail) => {}
        (kind, Outcome::Unknown) => {
            // An indeterminate completion may still carry the value. A token in that position is an error name.
            let is_told = !value.is_absent() && !matches!(value, Value::Token(_));
            if is_told && !kind.learns_its_value() && told.open.remove(&id) {
                operation.value = value;
                told.late = true;
            }
        }
        (Kind::Read, _) => operation.value = if value.is_absent() { nil.value() } else { value },
        (kind, _) if kind.needs_no_value() && kind != Kind::Release => operation.value = value,
        _ if value.is_absent() => {}
        (kind, _) if kind.learns_its_value() => operation.value = value,
        _ if operation.value.is_absent() => {
            operation.value = value;
            told.late |= told.open.remove(&id);
        }
        _ if operation.value != value => told.differs(line),
        _ => {}
    }
    Ok(())
}

fn complete_swap(
    operation: &mut Operation,
    id: OperationId,
    value: Value,
    told: &mut Told,
    line: u64,
) -> Result<(), ReadError> {
    let pair = match &value {
        Value::List(both) if both.len() == 2 => Some((both[0].clone(), both[1].clone())),
        _ => None,
    };
    match (operation.outcome, pair) {
        (Outcome::Unknown, _) => {}
        (_, Some((old, new))) => {
            if operation.value == Value::Any {
                operation.value = new.clone();
            }
            if matches!(operation.expected(), Value::Any | Value::Absent) {
                operation.set_expected(old.clone());
            }
            told.open.remove(&id);
            if *operation.expected() != old || operation.value != new {
                told.differs(line);
            }
        }
        // Older logs put the error name in the value position.
        (Outcome::Fail, None) if matches!(value, Value::Token(_)) && operation.error().is_none() => {
            operation.set_error(Some(&value.to_string()));
        }
        (_, None) => {}
    }
    Ok(())
}
