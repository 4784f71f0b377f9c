//! Micro-operations: the steps of a transaction.

use crate::Value;

/// The kind of a micro-operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MicroOpKind {
    Append,
    Write,
    Read,
}

/// Parses a micro-operation into its kind, key and value. Returns `None` if `step` is not a micro-operation.
pub(crate) fn parse_micro_op(step: &Value) -> Option<(MicroOpKind, &Value, &Value)> {
    let Value::List(parts) = step else { return None };
    let (name, key, value) = match parts.as_slice() {
        [name, key] => (name, key, &Value::Absent),
        [name, key, value] => (name, key, value),
        _ => return None,
    };
    let name = match name {
        Value::Token(token) => token.as_bytes(),
        other => other.as_bytes()?,
    };
    let kind = match name.trim_prefix(b":") {
        b"append" => MicroOpKind::Append,
        b"w" | b"write" => MicroOpKind::Write,
        b"r" | b"read" => MicroOpKind::Read,
        _ => return None,
    };
    Some((kind, key, value))
}
