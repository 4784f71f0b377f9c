//! Merges a completion event into its invocation.
//!
//! A completion supplies what the invocation left open: the value of a read, the value of a write that the server
//! chose, or the old value of a swap. Anything that the invocation specified is kept, and a successful completion
//! must not contradict it.

use super::{NilReads, ReadError, reply};
use crate::Value;
use crate::history::value::FastSet;
use crate::history::{History, Kind, Operation, OperationId, Outcome};

/// Tracks which values and keys the invocations specified, for validation at the end of the history.
#[derive(Default)]
pub(crate) struct ValueTracker {
    /// Invocations that need a value but did not specify one.
    missing_value: FastSet<OperationId>,
    /// Invocations that specified their key.
    with_key: FastSet<OperationId>,
    /// Whether some operation got its value only from its completion.
    has_late_values: bool,
    /// Number of completions that have an acknowledgement in place of their value. The next field is the line of the
    /// first.
    mismatches: u64,
    first_mismatch_line: u64,
}

impl ValueTracker {
    /// Stores the value that an invocation specifies in `operation`. It is `None` for a delete.
    pub(crate) fn on_invoke(
        &mut self,
        id: OperationId,
        operation: &mut Operation,
        value: Option<Value>,
        has_key: bool,
    ) {
        if has_key {
            self.with_key.insert(id);
        }
        let Some(value) = value else { return };
        if operation.kind == Kind::Cas {
            let (old, new) = split_swap_value(value);
            operation.set_expected(old.unwrap_or(Value::Any));
            operation.value = new.unwrap_or(Value::Any);
        } else {
            operation.value = value;
        }
        let is_value_missing = match operation.kind {
            Kind::Cas => operation.expected() == &Value::Any || operation.value == Value::Any,
            kind => !kind.needs_no_value() && operation.value.is_absent(),
        };
        if is_value_missing {
            self.missing_value.insert(id);
        }
    }

    pub(crate) fn has_key(&self, id: OperationId) -> bool {
        self.with_key.contains(&id)
    }

    /// Returns whether a completion's value repeats that of the invocation.
    pub(crate) fn matches_invocation(&self, operation: &Operation, value: &Value) -> bool {
        match (operation.kind, value) {
            (Kind::Cas, Value::List(items)) if items.len() == 2 => {
                let old = operation.expected();
                (*old == items[0] || *old == Value::Any) && operation.value == items[1]
            }
            _ => operation.value == *value && !value.is_absent(),
        }
    }

    fn record_mismatch(&mut self, line: u64) {
        self.mismatches += 1;
        if self.mismatches == 1 {
            self.first_mismatch_line = line;
        }
    }

    /// Resolves the values that are still unspecified at the end of the history. Fails if one is needed for the
    /// verdict.
    pub(crate) fn finish(self, history: &mut History, notes: &mut Vec<String>) -> Result<(), ReadError> {
        if self.mismatches > 0 {
            notes.push(format!(
                "{} completions have a different value than their invocations (the first on line {}); the \
                 invocation values are used",
                self.mismatches, self.first_mismatch_line
            ));
        }
        let mut unresolved: Vec<OperationId> = self.missing_value.into_iter().collect();
        unresolved.sort_unstable();
        for id in unresolved {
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
                (_, Outcome::Unknown) if self.has_late_values => {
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
fn split_swap_value(value: Value) -> (Option<Value>, Option<Value>) {
    match value {
        Value::List(items) if items.len() == 2 => (Some(items[0].clone()), Some(items[1].clone())),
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
    tracker: &mut ValueTracker,
    line: u64,
) -> Result<(), String> {
    if operation.outcome == Outcome::Ok && operation.kind != Kind::Cas {
        reply::check_value(operation, &value)?;
    }
    match (operation.kind, operation.outcome) {
        (Kind::Cas, _) => return complete_swap(operation, id, value, tracker),
        // Older logs put the error name in the value position.
        (Kind::Dequeue, Outcome::Fail) if matches!(value, Value::Token(_)) && operation.error().is_none() => {
            operation.set_error(Some(&value.to_string()));
        }
        (_, Outcome::Fail) => {}
        (kind, Outcome::Unknown) => {
            // An indeterminate completion may still carry the value. A token in that position is an error name.
            let has_value = !value.is_absent() && !matches!(value, Value::Token(_));
            if has_value && !kind.value_comes_from_result() && tracker.missing_value.remove(&id) {
                operation.value = value;
                tracker.has_late_values = true;
            }
        }
        (Kind::Read, _) => operation.value = if value.is_absent() { nil.value() } else { value },
        (kind, _) if kind.needs_no_value() && kind != Kind::Release => operation.value = value,
        _ if value.is_absent() => {}
        (kind, _) if kind.value_comes_from_result() => operation.value = value,
        _ if operation.value.is_absent() => {
            operation.value = value;
            tracker.has_late_values |= tracker.missing_value.remove(&id);
        }
        _ if operation.value != value => tracker.record_mismatch(line),
        _ => {}
    }
    Ok(())
}

fn complete_swap(
    operation: &mut Operation,
    id: OperationId,
    value: Value,
    tracker: &mut ValueTracker,
) -> Result<(), String> {
    let pair = match &value {
        Value::List(items) if items.len() == 2 => Some((items[0].clone(), items[1].clone())),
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
            tracker.missing_value.remove(&id);
            if operation.outcome == Outcome::Ok {
                reply::check_argument("expected value", operation.expected(), &old)?;
                reply::check_argument("value", &operation.value, &new)?;
            }
        }
        // Older logs put the error name in the value position.
        (Outcome::Fail, None) if matches!(value, Value::Token(_)) && operation.error().is_none() => {
            operation.set_error(Some(&value.to_string()));
        }
        (Outcome::Ok, None) => reply::check_swap_result(&operation.value, &value)?,
        (Outcome::Fail, None) => reply::check_swap_failure(&operation.value, &value)?,
    }
    Ok(())
}
