//! Thin-air check: finds values that no operation could have produced. They violate every level, for any data type.

use super::observed_writes::never_added;
use super::subset_sums::Sums;
use super::table::Object;
use super::{Broken, Unjudged};
use crate::Value;
use crate::explain::describe;
use crate::history::value::FastSet;
use crate::history::{History, Kind, OperationId, Outcome};
use crate::model::rules::{Role, Rules, role};
use crate::workloads::total_queue::unexpected;

/// Checks one key.
pub(crate) fn judge(history: &History, ids: &[OperationId], object: Object, rules: &Rules) -> Result<(), Unjudged> {
    match object {
        Object::Register => register(history, ids, rules).map_err(Unjudged::Broken),
        Object::GrowOnlySet | Object::Set => elements(history, ids, rules).map_err(Unjudged::Broken),
        Object::Queue | Object::UnorderedQueue | Object::TotalQueue => match unexpected(history, ids, rules) {
            None => Ok(()),
            Some((conflict, words)) => Err(Unjudged::Broken(Broken { words, operations: conflict.operations })),
        },
        Object::Counter => sums(history, ids, rules),
        // Text reads are checked when they are decomposed into their writes, and locks return no written values.
        Object::Text | Object::Mutex | Object::FencedLock | Object::Registers | Object::Named => Ok(()),
    }
}

/// Checks a register. A compare-and-set can write only if its expected value is itself possible.
fn register(history: &History, ids: &[OperationId], rules: &Rules) -> Result<(), Broken> {
    let mut there: FastSet<&Value> = FastSet::default();
    there.insert(&rules.init);
    let mut swaps = Vec::new();
    for id in ids {
        match role(history, *id, rules) {
            Role::Write(value) => drop(there.insert(value)),
            Role::Swap(expected, value) => swaps.push((expected, value)),
            Role::Nothing | Role::Observe(_) | Role::Differ(_) => {}
        }
    }
    loop {
        let before = swaps.len();
        swaps.retain(|(expected, value)| {
            let is_possible = there.contains(expected);
            if is_possible {
                there.insert(value);
            }
            !is_possible
        });
        if swaps.len() == before {
            break;
        }
    }
    let seen = ids.iter().copied().find(|&id| match role(history, id, rules) {
        Role::Observe(value) => !there.contains(value),
        Role::Swap(value, _) => history.operation(id).outcome == Outcome::Ok && !there.contains(value),
        Role::Nothing | Role::Write(_) | Role::Differ(_) => false,
    });
    match seen {
        None => Ok(()),
        Some(id) => {
            let words = format!("{}, but no operation could have written that value", describe(history, id));
            Err(Broken { words, operations: vec![id] })
        }
    }
}

/// Checks that every element read was added by an operation that did not fail.
fn elements(history: &History, ids: &[OperationId], rules: &Rules) -> Result<(), Broken> {
    let mut there: FastSet<&Value> = rules.init.items().unwrap_or_default().iter().collect();
    let operations = || ids.iter().map(|id| (*id, history.operation(*id)));
    let adds = operations().filter(|(_, operation)| operation.kind == Kind::Add && operation.outcome != Outcome::Fail);
    there.extend(adds.map(|(_, operation)| &operation.value));
    for (id, operation) in operations().filter(|(_, operation)| operation.outcome == Outcome::Ok) {
        let shown = if operation.kind == Kind::Read { operation.value.items().unwrap_or_default() } else { &[] };
        if let Some(item) = shown.iter().find(|item| !there.contains(item)) {
            return Err(never_added(history, ids, id, item));
        }
    }
    Ok(())
}

/// Checks that every counter value read is the sum of some subset of the increments.
fn sums(history: &History, ids: &[OperationId], rules: &Rules) -> Result<(), Unjudged> {
    let amounts = ids.iter().map(|id| history.operation(*id));
    let amounts = amounts.filter(|operation| operation.kind == Kind::Add && operation.outcome != Outcome::Fail);
    let amounts = amounts.filter_map(|operation| operation.value.as_integer());
    let sums = Sums::of(rules.init.as_integer().unwrap_or(0), amounts);
    for id in ids {
        let operation = history.operation(*id);
        if let (Kind::Read, Outcome::Ok, Some(read)) = (operation.kind, operation.outcome, read_sum(&operation.value)) {
            match sums.can_be(read) {
                Some(true) => {}
                Some(false) => {
                    let words = format!("{}, but no subset of the increments has that sum", describe(history, *id));
                    return Err(Unjudged::Broken(Broken { words, operations: vec![*id] }));
                }
                None => return Err(Unjudged::Unknown("the increments have too many possible sums")),
            }
        }
    }
    Ok(())
}

/// Returns the value of a counter read. An absent counter is 0.
pub(crate) fn read_sum(value: &Value) -> Option<i128> {
    if value.is_absent() { Some(0) } else { value.as_integer() }
}
