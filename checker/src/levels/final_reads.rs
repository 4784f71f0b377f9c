//! Final-read checks for sets and counters: everything that must be present is, and nothing that must be absent.
//!
//! A key's final reads are those marked in the history. If none is marked, they are each client's last read that began
//! after all acknowledged writes of the key had completed. A final read must contain everything that was acknowledged
//! before it began and definitely not removed, and nothing that was definitely removed. The only ordering assumed is
//! that a write precedes those that began after it completed. This relies on real time, so only a linearizable history
//! is guaranteed to pass.

use super::origin::read_sum;
use super::subset_sums::Sums;
use super::{Broken, Unjudged};
use crate::Value;
use crate::explain::describe;
use crate::history::value::FastMap;
use crate::history::{History, Kind, NEVER, Operation, OperationId, Outcome, Time};
use crate::model::rules::Rules;

/// Returns the final reads of one key.
pub(crate) fn of_key(history: &History, ids: &[OperationId]) -> Vec<OperationId> {
    let operation = |id: &OperationId| history.operation(*id);
    let is_read = |id: &&OperationId| {
        let operation = operation(id);
        operation.kind == Kind::Read && operation.outcome == Outcome::Ok && operation.value != Value::Any
    };
    let marked: Vec<OperationId> = ids.iter().filter(is_read).filter(|id| operation(id).is_final).copied().collect();
    if !marked.is_empty() {
        return marked;
    }
    let over = last_write(history, ids).map_or(Time::MIN, |id| operation(&id).ret);
    let mut last: FastMap<u32, OperationId> = FastMap::default();
    for id in ids.iter().filter(is_read).filter(|id| operation(id).invoke > over) {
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
pub(crate) fn judge(history: &History, ids: &[OperationId], rules: &Rules, counter: bool) -> Result<(), Unjudged> {
    let reads = of_key(history, ids);
    if reads.is_empty() && last_write(history, ids).is_some() {
        return Err(Unjudged::Unknown("no read began after all acknowledged writes had completed"));
    }
    reads
        .into_iter()
        .try_for_each(|read| if counter { sum(history, ids, rules, read) } else { elements(history, ids, rules, read) })
}

/// The adds and removes of one element.
#[derive(Default)]
struct Life {
    adds: Vec<(Time, Time, OperationId)>,
    removes: Vec<(Time, Time, OperationId)>,
}

fn elements(history: &History, ids: &[OperationId], rules: &Rules, read: OperationId) -> Result<(), Unjudged> {
    let asked = history.operation(read);
    let mut lives: FastMap<&Value, Life> = FastMap::default();
    // Initial elements count as added before everything else.
    const AT_FIRST: (Time, Time, OperationId) = (Time::MIN, Time::MIN, OperationId::MAX);
    for item in rules.init.items().unwrap_or_default() {
        lives.entry(item).or_default().adds.push(AT_FIRST);
    }
    for id in ids {
        let operation = history.operation(*id);
        // An operation that began after the read completed cannot affect it.
        if operation.outcome == Outcome::Fail || operation.invoke > asked.ret {
            continue;
        }
        let span = (operation.invoke, operation.end(), *id);
        match operation.kind {
            Kind::Add => lives.entry(&operation.value).or_default().adds.push(span),
            Kind::Remove => lives.entry(&operation.value).or_default().removes.push(span),
            _ => {}
        }
    }
    let shown: std::collections::BTreeSet<&Value> = asked.value.items().unwrap_or_default().iter().collect();
    let mut items: Vec<(&Value, Life)> = lives.into_iter().collect();
    items.sort_by_key(|(item, _)| *item);
    for (item, life) in items {
        let is_shown = shown.contains(item);
        let due = |(_, end, _): &&(Time, Time, OperationId)| *end < asked.invoke;
        let all_before =
            |spans: &[(Time, Time, OperationId)], start: Time| spans.iter().all(|(_, end, _)| *end < start);
        let must = life.adds.iter().filter(due).find(|(start, ..)| all_before(&life.removes, *start));
        let must_not = life.removes.iter().filter(due).find(|(start, ..)| all_before(&life.adds, *start));
        let broken = match (is_shown, must, must_not) {
            (false, Some((.., add)), _) => Some((*add, format!("{item} was added and never removed"))),
            (true, _, Some((.., remove))) => Some((*remove, format!("{item} was removed and never added again"))),
            _ => None,
        };
        if let Some((by, why)) = broken {
            let by = (by != OperationId::MAX).then_some(by);
            let how = by.map_or("it was in the initial set".to_string(), |by| describe(history, by));
            let words = format!("{} is a final read, but {why}: {how}", describe(history, read));
            return Err(Unjudged::Broken(Broken {
                words,
                operations: [Some(read), by].into_iter().flatten().collect(),
            }));
        }
    }
    Ok(())
}

fn sum(history: &History, ids: &[OperationId], rules: &Rules, read: OperationId) -> Result<(), Unjudged> {
    let asked = history.operation(read);
    let Some(shown) = read_sum(&asked.value) else { return Ok(()) };
    let adds = ids.iter().map(|id| history.operation(*id));
    let adds = adds.filter(|add| add.kind == Kind::Add && add.outcome != Outcome::Fail && add.invoke <= asked.ret);
    let is_certain = |add: &&Operation| add.end() != NEVER && add.ret < asked.invoke;
    let (certain, possible): (Vec<&Operation>, Vec<&Operation>) = adds.partition(is_certain);
    let amount = |add: &&Operation| add.value.as_integer();
    let base = certain.iter().filter_map(amount).fold(rules.init.as_integer().unwrap_or(0), i128::saturating_add);
    match Sums::of(base, possible.iter().filter_map(amount)).can_be(shown) {
        Some(true) => Ok(()),
        None => Err(Unjudged::Unknown("the increments have too many possible sums")),
        Some(false) => {
            let maybe = possible.len();
            let words = format!(
                "{} is a final read, but the increments acknowledged before it total {base}, and {maybe} more may \
                 have been applied",
                describe(history, read)
            );
            Err(Unjudged::Broken(Broken { words, operations: vec![read] }))
        }
    }
}
