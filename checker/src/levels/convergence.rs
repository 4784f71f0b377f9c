//! Convergence: the reads of a key that are marked final must all return the same value.
//!
//! A write that had not completed when one final read began may take effect before another, so a difference that such
//! writes can explain leaves the verdict unknown. A linearizable history therefore never violates this check.
//!
//! The replicas of a register may agree on any written value, because last-writer-wins need not follow real time. They
//! must not agree on a value that shows an acknowledged write to have had no effect.

use std::collections::BTreeSet;

use super::final_reads::final_reads_of;
use super::origin::counter_value;
use super::table::Object;
use super::{LevelFailure, LevelViolation};
use crate::Value;
use crate::explain::describe;
use crate::history::{History, Kind, Operation, OperationId, Outcome};
use crate::model::rules::Rules;
use crate::report::KeyReport;
use crate::tally::{Check, Tally, Usage};

/// Returns whether the history marks the operation as a final read, whatever its outcome.
pub(super) fn is_marked_final(operation: &Operation) -> bool {
    operation.is_final && operation.kind == Kind::Read
}

/// Counts the keys whose final value the level `eventual` examines.
pub(crate) fn count_final_values(history: &History, keys: &[KeyReport], tally: &mut Tally) {
    let by_key = history.by_key();
    for key in keys {
        let ids = by_key.of(key.key);
        let mut operations = ids.iter().map(|id| history.operation(*id));
        let has_final_read = match Object::of(history, ids, key.model) {
            Object::Register | Object::Text => operations.clone().any(is_marked_final),
            Object::GrowOnlySet | Object::Set | Object::Counter => !final_reads_of(history, ids).is_empty(),
            // The elements of a queue are accounted for instead. The other objects do not have this level.
            Object::Queue | Object::UnorderedQueue | Object::TotalQueue => continue,
            Object::Registers | Object::Mutex | Object::FencedLock | Object::Named => continue,
        };

        // Replicas cannot diverge on a key that was never written.
        match operations.find(|write| write.kind != Kind::Read && write.outcome != Outcome::Fail) {
            _ if has_final_read => tally.record_checked(Check::Convergence, 1),
            None => tally.require(Check::Convergence),
            Some(write) => {
                let usage = Usage::Skipped("convergence needs a read marked final for each key that was written");
                tally.record(Check::Convergence, usage, write.line);
            }
        }
    }
}

/// Checks one register, text, set or counter.
pub(super) fn check_convergence(
    history: &History,
    ids: &[OperationId],
    object: Object,
    rules: &Rules,
) -> Result<(), LevelFailure> {
    let operations = || ids.iter().map(|id| (*id, history.operation(*id)));
    let marked = || operations().filter(|(_, read)| is_marked_final(read));
    if marked().next().is_none() {
        return Ok(());
    }
    let reads: Vec<_> = marked().filter(|(_, read)| read.outcome == Outcome::Ok && read.value != Value::Any).collect();
    let writes: Vec<_> =
        operations().filter(|(_, write)| write.kind != Kind::Read && write.outcome != Outcome::Fail).collect();
    let violation = |description, operations| Err(LevelFailure::Violation(LevelViolation { description, operations }));

    // Sets and counters have a check of their own for lost writes, which also knows unmarked final reads.
    if matches!(object, Object::Register | Object::Text) {
        if reads.is_empty() {
            return Err(LevelFailure::Unknown("no final read of a key returned a value"));
        }
        if let Some((read, write)) = reads.iter().find_map(|(id, read)| Some((*id, lost_write(read, &writes, rules)?)))
        {
            let (shown, lost) = (describe(history, read), describe(history, write));
            return violation(
                format!("{shown} is a final read, but {lost}, and that write was lost"),
                vec![read, write],
            );
        }
    }

    let mut result = Ok(());
    for (at, (one, first)) in reads.iter().enumerate() {
        for (other, second) in reads[at + 1..].iter().filter(|(_, second)| !is_same(object, first, second)) {
            if !may_change(object, first, second, &writes) && !may_change(object, second, first, &writes) {
                let (first, second) = (describe(history, *one), describe(history, *other));
                let description =
                    format!("the final reads differ, so the replicas have not converged: {first}, but {second}");
                return violation(description, vec![*one, *other]);
            }
            result =
                Err(LevelFailure::Unknown("the final reads differ, but a write may have taken effect between them"));
        }
    }
    result
}

/// Returns a write that was acknowledged before a final read of a register or text began, and has left no trace in it.
fn lost_write(read: &Operation, writes: &[(OperationId, &Operation)], rules: &Rules) -> Option<OperationId> {
    let all = || writes.iter().map(|(_, write)| write);
    let mut acknowledged = writes.iter().filter(|(_, write)| write.end() < read.invoke);
    let lost = if all().all(|write| write.kind == Kind::Append) {
        let text = text_of(&read.value);
        acknowledged.find(|(_, append)| !text.contains(&text_of(&append.value)))
    } else {
        let may_restore = |write: &Operation| match write.kind {
            Kind::Append => !read.value.is_absent(),
            _ => write.value == read.value,
        };
        acknowledged.next().filter(|_| read.value == rules.init && !all().any(|write| may_restore(write)))
    };
    lost.map(|(id, _)| *id)
}

fn text_of(value: &Value) -> String {
    match value.as_bytes() {
        // One character for each byte, so that bytes that are not UTF-8 stay distinct.
        Some(bytes) => bytes.iter().copied().map(char::from).collect(),
        None if value.is_absent() => String::new(),
        None => value.to_string(),
    }
}

fn elements(read: &Operation) -> BTreeSet<&Value> {
    read.value.items().unwrap_or_default().iter().collect()
}

fn is_same(object: Object, one: &Operation, other: &Operation) -> bool {
    match object {
        _ if one.value == other.value => true,
        Object::GrowOnlySet | Object::Set => elements(one) == elements(other),
        Object::Counter => counter_value(&one.value) == counter_value(&other.value),
        _ => false,
    }
}

/// Returns whether writes that take effect after the read `from` may lead to the result of the read `to`.
fn may_change(object: Object, from: &Operation, to: &Operation, writes: &[(OperationId, &Operation)]) -> bool {
    let between = || {
        let all = writes.iter().map(|(_, write)| *write);
        all.filter(|write| from.invoke <= to.ret && from.invoke <= write.end() && write.invoke <= to.ret)
    };
    match object {
        Object::GrowOnlySet | Object::Set => {
            let (before, after) = (elements(from), elements(to));
            let changes: BTreeSet<_> = between().map(|write| (write.kind, &write.value)).collect();
            after.difference(&before).all(|item| changes.contains(&(Kind::Add, item)))
                && before.difference(&after).all(|item| changes.contains(&(Kind::Remove, item)))
        }
        Object::Counter => {
            let direction = counter_value(&to.value).cmp(&counter_value(&from.value));
            between().any(|add| add.value.as_integer().cmp(&Some(0)) == direction)
        }
        _ => between().any(|write| write.kind == Kind::Append || write.value == to.value),
    }
}
