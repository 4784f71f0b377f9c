//! Suggests `--init` when a violation disappears with another initial value.
//!
//! The candidate is a value that the counterexample observed before anything wrote it. The history is then checked
//! again, so the suggestion is never a guess.

use crate::Value;
use crate::format::print::edn;
use crate::history::{History, Kind, MicroOpKind, Operation, OperationId, Outcome, parse_micro_op};

/// Maximum number of observations examined. Each costs a pass over the history.
const OBSERVATIONS_MAX: usize = 16;
/// Maximum length of a value that is worth typing.
const ARGUMENT_BYTES_MAX: usize = 80;

/// A register inside a transaction, or `None` for the operation's key; and a value.
type Access<'a> = (Option<&'a Value>, &'a Value);

/// Returns the remark for a violation shown by `evidence`, if `is_valid_with` accepts a value other than `current`.
pub(super) fn suggest_init(
    history: &History,
    evidence: &[OperationId],
    current: &Value,
    is_valid_with: impl FnOnce(Value) -> bool,
) -> Option<String> {
    let key = history.operation(*evidence.first()?).key;
    let observers = history.operations().iter().filter(|other| other.key == key && observed(other).next().is_some());
    let earliest = observers.min_by_key(|observer| observer.ret);
    // A search lists the operation that it could not explain last.
    let suspects = earliest.into_iter().chain(evidence.iter().rev().map(|id| history.operation(*id)));
    let observations = suspects.flat_map(|observer| observed(observer).map(move |access| (observer, access)));
    let init = observations
        .take(OBSERVATIONS_MAX)
        .find_map(|(observer, access)| implied_init(history, observer, access).filter(|init| init != current))?;
    remark(init, is_valid_with)
}

/// Like [`suggest_init`], for a stream, of which only the first illegal operation is known.
pub(super) fn suggest_stream_init(illegal: &Operation, is_valid_with: impl FnOnce(Value) -> bool) -> Option<String> {
    remark(observed(illegal).next()?.1.clone(), is_valid_with)
}

fn remark(init: Value, is_valid_with: impl FnOnce(Value) -> bool) -> Option<String> {
    let flag = flag(&init)?;
    is_valid_with(init).then(|| format!("with {flag} the verdict is ok"))
}

fn observed(operation: &Operation) -> impl Iterator<Item = Access<'_>> {
    let value = match (operation.kind, operation.outcome) {
        (Kind::Read, Outcome::Ok) => Some(&operation.value),
        (Kind::Cas, Outcome::Ok) => Some(operation.expected()),
        (Kind::Cas, Outcome::Fail) => operation.seen(),
        _ => None,
    };
    // The lists of transactions always start empty.
    let reads = steps(operation, MicroOpKind::Read)
        .filter(|(_, value)| operation.outcome == Outcome::Ok && value.items().is_none());
    value.map(|value| (None, value)).into_iter().chain(reads).filter(|(_, value)| **value != Value::Any)
}

fn steps(operation: &Operation, wanted: MicroOpKind) -> impl Iterator<Item = Access<'_>> {
    let all = operation.value.items().filter(|_| operation.kind == Kind::Txn).unwrap_or_default();
    all.iter()
        .filter_map(parse_micro_op)
        .filter_map(move |(kind, key, value)| (kind == wanted).then_some((Some(key), value)))
}

/// Returns the initial value that an observation implies, or `None` if a write explains it.
fn implied_init(history: &History, observer: &Operation, access: Access<'_>) -> Option<Value> {
    let may_precede = |other: &&Operation| {
        other.key == observer.key && other.outcome != Outcome::Fail && other.invoke <= observer.ret
    };
    let mut added = 0i128;
    for other in history.operations().iter().filter(may_precede) {
        match other.kind {
            Kind::Write | Kind::Cas if other.value == *access.1 => return None,
            Kind::Txn if steps(other, MicroOpKind::Write).any(|written| written == access) => return None,
            Kind::Add if other.end() < observer.invoke => added = added.checked_add(other.value.as_integer()?)?,
            _ => {}
        }
    }
    if added == 0 {
        return Some(access.1.clone());
    }
    // A counter that is too low has more likely lost an increment than started below zero.
    access.1.as_integer()?.checked_sub(added).filter(|init| *init >= 0).map(Value::integer)
}

/// Returns the flag that sets this initial value, quoted for a shell.
fn flag(init: &Value) -> Option<String> {
    let is_word = |text: &str| text.starts_with(char::is_alphabetic) && text.chars().all(char::is_alphanumeric);
    let flag = match (init, init.as_bytes().and_then(|bytes| std::str::from_utf8(bytes).ok())) {
        (Value::Int(number), _) => format!("--init {number}"),
        (Value::Absent, _) => "--init null".to_string(),
        (_, Some("")) => "--init ''".to_string(),
        (_, Some(text)) if is_word(text) && text != "null" => format!("--init {text}"),
        _ => format!("--init-edn '{}'", crate::escape(&edn(init)).replace('\'', r"'\''")),
    };
    (flag.len() <= ARGUMENT_BYTES_MAX).then_some(flag)
}
