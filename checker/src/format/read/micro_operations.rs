//! Recognizes and normalizes the value of a transaction: a list of micro-operations such as `[:append 1 2]`.

use crate::Value;
use crate::history::log_messages::is_step;
use crate::history::{History, Kind, MicroOpKind, Operation, parse_micro_op};

/// Returns whether the value is a non-empty list of micro-operations.
pub(super) fn is_transaction(value: &Value) -> bool {
    matches!(value, Value::List(steps) if !steps.is_empty() && steps.iter().all(|step| parse_micro_op(step).is_some()))
}

/// Fails for a transaction of the Kafka workload.
pub(super) fn reject_log_transaction(kind: Kind, value: &Value) -> Result<(), &'static str> {
    let is_log_step = |step: &Value| is_step(step, Kind::Send) || is_step(step, Kind::Poll);
    if kind == Kind::Txn && value.items().is_some_and(|steps| steps.iter().any(is_log_step)) {
        return Err("kafka transactions are not supported; only send and poll are");
    }
    Ok(())
}

/// Turns all operations into transactions if reads hold only reading micro-operations, and writes only writing ones.
/// They are then no values of a register, whose reads return what was written. A history of writes alone stays as it is.
pub(super) fn rename_transactions(history: &mut History) {
    let fits = |operation: &Operation| {
        let mut steps = operation.value.items().unwrap_or_default().iter().filter_map(parse_micro_op);
        operation.kind == Kind::Txn
            || matches!(operation.kind, Kind::Read | Kind::Write | Kind::Append)
                && is_transaction(&operation.value)
                && steps.all(|(step, ..)| (step == MicroOpKind::Read) == (operation.kind == Kind::Read))
    };
    if (history.contains_kind(Kind::Read) || history.contains_kind(Kind::Txn)) && history.operations().iter().all(fits)
    {
        history.set_every_kind(Kind::Txn);
    }
}

/// Converts the names of a transaction's micro-operations from keywords to strings.
pub(super) fn normalize_micro_operations(value: Value) -> Value {
    let Value::List(all) = &value else { return value };
    let normalized = all.iter().map(|micro| match micro {
        Value::List(parts) => match parts.as_slice() {
            [Value::Token(name), rest @ ..] => {
                let name = Value::text(name.trim_prefix(':'));
                Value::list([&[name], rest].concat())
            }
            _ => micro.clone(),
        },
        other => other.clone(),
    });
    Value::list(normalized.collect())
}
