//! What a completion adds to its invocation.
//!
//! An answer completes what the call left open: the value of a read, of a write whose value the server chose, the old
//! value of a swap. What the call named itself stays as it was named.

use super::{NilReads, ReadError};
use crate::Value;
use crate::history::value::FastSet;
use crate::history::{History, Kind, Operation, OperationId, Outcome};

/// What was told when, as far as it matters in the end.
#[derive(Default)]
pub(crate) struct Told {
    /// Invocations that named no value where one is needed.
    open: FastSet<OperationId>,
    /// Invocations that named their key.
    with_key: FastSet<OperationId>,
    /// Is there a call that learned its value from its answer?
    late: bool,
    /// Completions of calls that named another value, and the line of the first.
    other: u64,
    other_line: u64,
}

impl Told {
    /// Takes what an invocation names.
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

    /// Does a completion repeat what the invocation named?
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

    /// At the end: nothing may be left open that matters.
    pub(crate) fn settle(self, history: &mut History, notes: &mut Vec<String>) -> Result<(), ReadError> {
        if self.other > 0 {
            notes.push(format!(
                "{} completions tell another value than their invocations (the first on line {}): the invocations count",
                self.other, self.other_line
            ));
        }
        let mut open: Vec<OperationId> = self.open.into_iter().collect();
        open.sort_unstable();
        for id in open {
            let operation = &mut history.operations_mut()[id as usize];
            let line = u64::from(operation.line);
            match (operation.kind, operation.outcome) {
                // It is not known what it did not find.
                (Kind::Cas, Outcome::Fail) => operation.set_error(Some("the old value is not known")),
                // Whatever it expected, it wrote this or nothing.
                (Kind::Cas, Outcome::Unknown) if operation.value != Value::Any => {
                    operation.kind = Kind::Write;
                    operation.set_expected(Value::Absent);
                }
                (Kind::Cas, _) => return Err(ReadError::at(line, "the value of a cas is a pair [old new]")),
                // A nil that is written is a value like any other, unless values come with the answers here.
                (_, Outcome::Unknown) if self.late => {
                    let reason = "a call of unknown outcome whose value was never told: it could explain any answer";
                    return Err(ReadError::at(line, reason));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// The old and the new value of a swap, as far as they are told.
fn swap(value: Value) -> (Option<Value>, Option<Value>) {
    match value {
        Value::List(both) if both.len() == 2 => (Some(both[0].clone()), Some(both[1].clone())),
        Value::Absent => (None, None),
        new => (None, Some(new)),
    }
}

/// Ends an operation with the value that its completion tells.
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
            // A call that may have happened may have told its value; a token is the word for what went wrong.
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
        // Older logs have the word for what went wrong in the place of the value.
        (Outcome::Fail, None) if matches!(value, Value::Token(_)) && operation.error().is_none() => {
            operation.set_error(Some(&value.to_string()));
        }
        (_, None) => {}
    }
    Ok(())
}
