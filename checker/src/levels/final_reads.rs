//! Final-read checks for sets and counters: everything that must be present is, and nothing that must be absent.
//!
//! A key's final reads are those marked in the history. If none is marked, they are each client's last read that began
//! after all acknowledged writes of the key had completed. A final read must contain everything that was acknowledged
//! before it began and definitely not removed, and nothing that was definitely removed. The only ordering assumed is
//! that a write precedes those that began after it completed. This relies on real time, so only a linearizable history
//! is guaranteed to pass.

use super::origin::counter_value;
use super::subset_sums::SubsetSums;
use super::{LevelFailure, LevelViolation};
use crate::Value;
use crate::explain::describe;
use crate::history::value::FastMap;
use crate::history::{History, Kind, NEVER, Operation, OperationId, Outcome, Time};
use crate::model::rules::Rules;

/// Returns the final reads of one key.
pub(crate) fn final_reads_of(history: &History, ids: &[OperationId]) -> Vec<OperationId> {
    let operation = |id: &OperationId| history.operation(*id);
    let is_read = |id: &&OperationId| {
        let operation = operation(id);
        operation.kind == Kind::Read && operation.outcome == Outcome::Ok && operation.value != Value::Any
    };
    let marked: Vec<OperationId> = ids.iter().filter(is_read).filter(|id| operation(id).is_final).copied().collect();
    if !marked.is_empty() {
        return marked;
    }
    let writes_end = last_write(history, ids).map_or(Time::MIN, |id| operation(&id).ret);
    let mut last: FastMap<u32, OperationId> = FastMap::default();
    for id in ids.iter().filter(is_read).filter(|id| operation(id).invoke > writes_end) {
        let known = last.entry(operation(id).client.0).or_insert(*id);
        let when = |id: &OperationId| (operation(id).invoke, operation(id).ret);
        if when(known) <= when(id) {
            *known = *id;
        }
    }
    let mut all: Vec<OperationId> = last.into_values().collect();
    all.sort_unstable();
    all
}

/// Returns the acknowledged write that completed last.
fn last_write(history: &History, ids: &[OperationId]) -> Option<OperationId> {
    let writes = ids.iter().copied().filter(|id| {
        let operation = history.operation(*id);
        operation.kind != Kind::Read && operation.outcome == Outcome::Ok
    });
    writes.max_by_key(|id| history.operation(*id).ret)
}

/// Checks the final reads of one set or counter.
pub(crate) fn check_final_reads(
    history: &History,
    ids: &[OperationId],
    rules: &Rules,
    counter: bool,
) -> Result<(), LevelFailure> {
    let reads = final_reads_of(history, ids);
    if reads.is_empty() && last_write(history, ids).is_some() {
        return Err(LevelFailure::Unknown("no read began after all acknowledged writes had completed"));
    }
    reads.into_iter().try_for_each(|read| {
        if counter { check_counter_read(history, ids, rules, read) } else { check_set_read(history, ids, rules, read) }
    })
}

/// The adds and removes of one element.
#[derive(Default)]
struct ElementHistory {
    adds: Vec<(Time, Time, OperationId)>,
    removes: Vec<(Time, Time, OperationId)>,
}

fn check_set_read(
    history: &History,
    ids: &[OperationId],
    rules: &Rules,
    read: OperationId,
) -> Result<(), LevelFailure> {
    let final_read = history.operation(read);
    let mut by_element: FastMap<&Value, ElementHistory> = FastMap::default();
    // Initial elements count as added before everything else.
    const INITIAL_ADD: (Time, Time, OperationId) = (Time::MIN, Time::MIN, OperationId::MAX);
    for item in rules.init.items().unwrap_or_default() {
        by_element.entry(item).or_default().adds.push(INITIAL_ADD);
    }
    for id in ids {
        let operation = history.operation(*id);
        // An operation that began after the read completed cannot affect it.
        if operation.outcome == Outcome::Fail || operation.invoke > final_read.ret {
            continue;
        }
        let span = (operation.invoke, operation.end(), *id);
        match operation.kind {
            Kind::Add => by_element.entry(&operation.value).or_default().adds.push(span),
            Kind::Remove => by_element.entry(&operation.value).or_default().removes.push(span),
            _ => {}
        }
    }
    let observed: std::collections::BTreeSet<&Value> = final_read.value.items().unwrap_or_default().iter().collect();
    let mut items: Vec<(&Value, ElementHistory)> = by_element.into_iter().collect();
    items.sort_by_key(|(item, _)| *item);
    for (item, element) in items {
        let is_observed = observed.contains(item);
        let precedes_read = |(_, end, _): &&(Time, Time, OperationId)| *end < final_read.invoke;
        let all_before =
            |spans: &[(Time, Time, OperationId)], start: Time| spans.iter().all(|(_, end, _)| *end < start);
        let must = element.adds.iter().filter(precedes_read).find(|(start, ..)| all_before(&element.removes, *start));
        let must_not =
            element.removes.iter().filter(precedes_read).find(|(start, ..)| all_before(&element.adds, *start));
        let violation = match (is_observed, must, must_not) {
            (false, Some((.., add)), _) => Some((*add, format!("{item} was added and never removed"))),
            (true, _, Some((.., remove))) => Some((*remove, format!("{item} was removed and never added again"))),
            _ => None,
        };
        if let Some((by, why)) = violation {
            let by = (by != OperationId::MAX).then_some(by);
            let how = by.map_or("it was in the initial set".to_string(), |by| describe(history, by));
            let description = format!("{} is a final read, but {why}: {how}", describe(history, read));
            return Err(LevelFailure::Violation(LevelViolation {
                description,
                operations: [Some(read), by].into_iter().flatten().collect(),
            }));
        }
    }
    Ok(())
}

fn check_counter_read(
    history: &History,
    ids: &[OperationId],
    rules: &Rules,
    read: OperationId,
) -> Result<(), LevelFailure> {
    let final_read = history.operation(read);
    let Some(observed) = counter_value(&final_read.value) else { return Ok(()) };
    let adds = ids.iter().map(|id| history.operation(*id));
    let adds = adds.filter(|add| add.kind == Kind::Add && add.outcome != Outcome::Fail && add.invoke <= final_read.ret);
    let is_certain = |add: &&Operation| add.end() != NEVER && add.ret < final_read.invoke;
    let (certain, possible): (Vec<&Operation>, Vec<&Operation>) = adds.partition(is_certain);
    let amount = |add: &&Operation| add.value.as_integer();
    let base = certain.iter().filter_map(amount).fold(rules.init.as_integer().unwrap_or(0), i128::saturating_add);
    match SubsetSums::of(base, possible.iter().filter_map(amount)).is_possible(observed) {
        Some(true) => Ok(()),
        None => Err(LevelFailure::Unknown("the increments have too many possible sums")),
        Some(false) => {
            let maybe = possible.len();
            let description = format!(
                "{} is a final read, but the increments acknowledged before it total {base}, and {maybe} more may \
                 have been applied",
                describe(history, read)
            );
            Err(LevelFailure::Violation(LevelViolation { description, operations: vec![read] }))
        }
    }
}
