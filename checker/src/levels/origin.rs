//! Thin-air check: finds values that no operation could have produced. They violate every level, for any data type.

use super::observed_writes::never_added;
use super::subset_sums::SubsetSums;
use super::table::Object;
use super::{LevelFailure, LevelViolation};
use crate::Value;
use crate::explain::describe;
use crate::history::value::FastSet;
use crate::history::{History, Kind, OperationId, Outcome};
use crate::model::rules::{Role, Rules, role};
use crate::workloads::total_queue::find_unexpected_element;

/// Checks one key.
pub(crate) fn check_thin_air(
    history: &History,
    ids: &[OperationId],
    object: Object,
    rules: &Rules,
) -> Result<(), LevelFailure> {
    match object {
        Object::Register => check_register(history, ids, rules).map_err(LevelFailure::Violation),
        Object::GrowOnlySet | Object::Set => check_set(history, ids, rules).map_err(LevelFailure::Violation),
        Object::Queue | Object::UnorderedQueue | Object::TotalQueue => {
            match find_unexpected_element(history, ids, rules) {
                None => Ok(()),
                Some((conflict, message)) => Err(LevelFailure::Violation(LevelViolation {
                    description: message,
                    operations: conflict.operations,
                })),
            }
        }
        Object::Counter => check_counter(history, ids, rules),
        // Text reads are checked when they are decomposed into their writes, and locks return no written values.
        Object::Text | Object::Mutex | Object::FencedLock | Object::Registers | Object::Named => Ok(()),
    }
}

/// Checks a register. A compare-and-set can write only if its expected value is itself possible.
fn check_register(history: &History, ids: &[OperationId], rules: &Rules) -> Result<(), LevelViolation> {
    let mut possible: FastSet<&Value> = FastSet::default();
    possible.insert(&rules.init);
    let mut swaps = Vec::new();
    for id in ids {
        match role(history, *id, rules) {
            Role::Write(value) => drop(possible.insert(value)),
            Role::Swap(expected, value) => swaps.push((expected, value)),
            Role::Nothing | Role::Observe(_) | Role::Differ(_) => {}
        }
    }
    loop {
        let before = swaps.len();
        swaps.retain(|(expected, value)| {
            let is_possible = possible.contains(expected);
            if is_possible {
                possible.insert(value);
            }
            !is_possible
        });
        if swaps.len() == before {
            break;
        }
    }
    let offender = ids.iter().copied().find(|&id| match role(history, id, rules) {
        Role::Observe(value) => !possible.contains(value),
        Role::Swap(value, _) => history.operation(id).outcome == Outcome::Ok && !possible.contains(value),
        Role::Nothing | Role::Write(_) | Role::Differ(_) => false,
    });
    match offender {
        None => Ok(()),
        Some(id) => {
            let message = format!("{}, but no operation could have written that value", describe(history, id));
            Err(LevelViolation { description: message, operations: vec![id] })
        }
    }
}

/// Checks that every element read was added by an operation that did not fail.
fn check_set(history: &History, ids: &[OperationId], rules: &Rules) -> Result<(), LevelViolation> {
    let mut possible: FastSet<&Value> = rules.init.items().unwrap_or_default().iter().collect();
    let operations = || ids.iter().map(|id| (*id, history.operation(*id)));
    let adds = operations().filter(|(_, operation)| operation.kind == Kind::Add && operation.outcome != Outcome::Fail);
    possible.extend(adds.map(|(_, operation)| &operation.value));
    for (id, operation) in operations().filter(|(_, operation)| operation.outcome == Outcome::Ok) {
        let observed = if operation.kind == Kind::Read { operation.value.items().unwrap_or_default() } else { &[] };
        if let Some(item) = observed.iter().find(|item| !possible.contains(item)) {
            return Err(never_added(history, ids, id, item));
        }
    }
    Ok(())
}

/// Checks that every counter value read is the sum of some subset of the increments.
fn check_counter(history: &History, ids: &[OperationId], rules: &Rules) -> Result<(), LevelFailure> {
    let amounts = ids.iter().map(|id| history.operation(*id));
    let amounts = amounts.filter(|operation| operation.kind == Kind::Add && operation.outcome != Outcome::Fail);
    let amounts = amounts.filter_map(|operation| operation.value.as_integer());
    let possible_sums = SubsetSums::of(rules.init.as_integer().unwrap_or(0), amounts);
    for id in ids {
        let operation = history.operation(*id);
        if let (Kind::Read, Outcome::Ok, Some(read)) =
            (operation.kind, operation.outcome, counter_value(&operation.value))
        {
            match possible_sums.is_possible(read) {
                Some(true) => {}
                Some(false) => {
                    let message = format!("{}, but no subset of the increments has that sum", describe(history, *id));
                    return Err(LevelFailure::Violation(LevelViolation {
                        description: message,
                        operations: vec![*id],
                    }));
                }
                None => return Err(LevelFailure::Unknown("the increments have too many possible sums")),
            }
        }
    }
    Ok(())
}

/// Returns the value of a counter read. An absent counter is 0.
pub(crate) fn counter_value(value: &Value) -> Option<i128> {
    if value.is_absent() { Some(0) } else { value.as_integer() }
}
