//! Recognizes and normalizes the value of a transaction: a list of micro-operations such as `[:append 1 2]`.

use crate::Value;
use crate::history::parse_micro_op;

/// Returns whether the value is a non-empty list of micro-operations.
pub(super) fn is_transaction(value: &Value) -> bool {
    matches!(value, Value::List(steps) if !steps.is_empty() && steps.iter().all(|step| parse_micro_op(step).is_some()))
}

/// Converts the names of a transaction's micro-operations from keywords to strings.
pub(super) fn normalize_micro_operations(value: Value) -> Value {
    let Value::List(all) = &value else { return value };
    let normalized = all.iter().map(|micro| match micro {
        Value::List(parts) => match parts.as_slice() {
            [Value::Token(name), rest @ ..] => {
                let name = Value::text(name.strip_prefix(':').unwrap_or(name));
                Value::list([&[name], rest].concat())
            }
            _ => micro.clone(),
        },
        other => other.clone(),
    });
    Value::list(normalized.collect())
}
