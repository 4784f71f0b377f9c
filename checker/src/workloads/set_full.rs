//! The `set-full` checker: tests that every element known to be in a set appears in reads and is never lost.
//!
//! An element is *known* once its add is acknowledged or a read that contains it completes. With reads ordered by
//! invocation, the last read that contains it and the last that omits it determine its status:
//! - *stable*: the last read that contains it is the later one. It is also *stale* if a read that omits it began after
//!   it was known.
//! - *lost*: the last read that omits it is the later one, and began after it was known.
//! - *never read*: no read began after it was known.
//!
//! Lost elements and duplicates within a read are violations. Stale elements are violations only if linearizability was
//! requested. If no element is stable, the history demonstrates nothing and the verdict is unknown.

use super::{Key, WorkloadResult};
use crate::format::print::pluralize;
use crate::history::value::FastMap;
use crate::history::{Kind, NEVER, OperationId, Outcome, Time};
use crate::linearizable::direct::Counterexample;
use crate::report::Anomaly;
use crate::{Value, explain};

struct Element<'a> {
    value: &'a Value,
    /// An add that took effect or may have. `None` for an element of the initial set.
    add: Option<OperationId>,
    known_at: Time,
    /// The rank, in invocation order, of the last read that contains the element.
    last_present: Option<usize>,
    /// The rank of the last read that omits the element. All later reads contain it.
    last_absent: Option<usize>,
}

struct Reads<'a> {
    ids: Vec<OperationId>,
    elements: Vec<Element<'a>>,
}

/// Checks one key.
pub(super) fn check_set_full(key: &Key<'_>, strict: bool) -> WorkloadResult {
    match Reads::collect(key) {
        Ok(reads) => reads.verdict(key, strict),
        Err(violation) => WorkloadResult { violation: Some(violation), ..WorkloadResult::default() },
    }
}

fn elements_of(value: &Value) -> &[Value] {
    value.items().unwrap_or_default()
}

impl<'a> Reads<'a> {
    fn collect(key: &Key<'a>) -> Result<Self, Counterexample> {
        let mut numbers: FastMap<&Value, usize> = FastMap::default();
        let mut elements: Vec<Element<'a>> = Vec::new();
        let mut register = |value: &'a Value, add: Option<OperationId>, known: Time| {
            let number = *numbers.entry(value).or_insert(elements.len());
            if number == elements.len() {
                elements.push(Element { value, add, known_at: known, last_present: None, last_absent: None });
            } else if known < elements[number].known_at {
                (elements[number].add, elements[number].known_at) = (add, known);
            }
        };
        for value in elements_of(&key.rules.init) {
            register(value, None, Time::MIN);
        }
        let mut ids = Vec::new();
        for id in key.ids {
            let operation = key.history.operation(*id);
            match (operation.kind, operation.outcome) {
                (Kind::Add, Outcome::Ok | Outcome::Unknown) => register(&operation.value, Some(*id), key.end(*id)),
                (Kind::Read, Outcome::Ok) if operation.value != Value::Any => ids.push(*id),
                _ => {}
            }
        }
        ids.sort_by_key(|id| (key.start(*id), *id));
        for element in &mut elements {
            element.last_absent = ids.len().checked_sub(1);
        }
        // Scan the reads backward: while each contains an element, the last one that omits it must be earlier.
        let mut seen_in = vec![usize::MAX; elements.len()];
        for (rank, id) in ids.iter().enumerate().rev() {
            let operation = key.history.operation(*id);
            for item in elements_of(&operation.value) {
                let Some(number) = numbers.get(item).copied() else { return Err(unexpected_element(key, *id, item)) };
                if std::mem::replace(&mut seen_in[number], rank) == rank {
                    return Err(duplicate_element(key, *id, item));
                }
                let element = &mut elements[number];
                element.last_present = element.last_present.or(Some(rank));
                element.known_at = element.known_at.min(operation.ret);
                if element.last_absent == Some(rank) {
                    element.last_absent = rank.checked_sub(1);
                }
            }
        }
        Ok(Reads { ids, elements })
    }

    fn verdict(self, key: &Key<'_>, strict: bool) -> WorkloadResult {
        let missed = |element: &&Element<'_>| {
            element.known_at != NEVER
                && element.last_absent.is_some_and(|rank| key.start(self.ids[rank]) > element.known_at)
        };
        let is_stable =
            |element: &&Element<'_>| element.last_present.is_some() && element.last_present > element.last_absent;
        let lost: Vec<_> = self.elements.iter().filter(missed).filter(|element| !is_stable(element)).collect();
        let stale: Vec<_> = self.elements.iter().filter(missed).filter(is_stable).collect();
        let stable = self.elements.iter().filter(is_stable).count();
        let known_count = self.elements.iter().filter(|element| element.known_at != NEVER).count();
        let mut result = WorkloadResult::default();
        result.notes.push(format!(
            "{}: {stable} stable, {} lost, {} never read; {} stale (missing from a read that began after it was \
             known)",
            pluralize(known_count, "known element"),
            lost.len(),
            known_count - stable - lost.len(),
            stale.len(),
        ));
        if let Some(longest) = stale.iter().max_by_key(|element| self.stale_for(key, element)) {
            let time = key.history.show_duration(self.stale_for(key, longest));
            result.notes.push(format!("longest stale time: {time}, for element {}", longest.value));
        }
        if !strict {
            result.notes.push("not checked: that reads are fresh, or agree on the order of adds".to_string());
        }
        let (offending, anomaly) = if lost.is_empty() { (&stale, Anomaly::Stale) } else { (&lost, Anomaly::Lost) };
        let first = offending.iter().min_by_key(|element| element.known_at).filter(|_| !lost.is_empty() || strict);
        result.violation = first.map(|element| self.missing_element(key, element, anomaly, offending.len()));
        result.unknown = (stable == 0 && result.violation.is_none()).then_some("no element is known to be stable");
        result
    }

    fn stale_for(&self, key: &Key<'_>, element: &Element<'_>) -> Time {
        element.last_absent.map_or(0, |rank| key.start(self.ids[rank]) - element.known_at)
    }

    /// Builds the violation for a lost or stale element, from the read that omits it, its add, and any read that
    /// contained it.
    fn missing_element(&self, key: &Key<'_>, element: &Element<'_>, anomaly: Anomaly, count: usize) -> Counterexample {
        let omitting_read = self.ids[element.last_absent.expect("a lost or stale element has a read that omits it")];
        let containing_read = element.last_present.map(|rank| self.ids[rank]);
        // An acknowledged add is the best evidence of when the element became known.
        let is_acknowledged = |id: &OperationId| key.history.operation(*id).outcome == Outcome::Ok;
        let containing_read =
            containing_read.filter(|_| anomaly == Anomaly::Stale || !element.add.as_ref().is_some_and(is_acknowledged));
        let known_by =
            self.first_read_containing(key, element).filter(|_| !element.add.as_ref().is_some_and(is_acknowledged));
        let mut operations = vec![omitting_read];
        operations.extend(element.add);
        for id in known_by.into_iter().chain(containing_read) {
            if !operations.contains(&id) {
                operations.push(id);
            }
        }
        let description =
            explain::lost_or_stale(key.history, omitting_read, element.add, element.value, anomaly, count);
        Counterexample { anomaly, operations, elements: vec![element.value.clone()], explanation: description }
    }

    fn first_read_containing(&self, key: &Key<'_>, element: &Element<'_>) -> Option<OperationId> {
        let contains_element =
            |id: &OperationId| elements_of(&key.history.operation(*id).value).contains(element.value);
        self.ids.iter().copied().filter(|id| key.end(*id) == element.known_at).find(contains_element)
    }
}

fn duplicate_element(key: &Key<'_>, read: OperationId, value: &Value) -> Counterexample {
    let description = explain::duplicate_element(key.history, read, value);
    Counterexample {
        anomaly: Anomaly::ShownTwice,
        operations: vec![read],
        elements: vec![value.clone()],
        explanation: description,
    }
}

fn unexpected_element(key: &Key<'_>, read: OperationId, value: &Value) -> Counterexample {
    let failed = key.ids.iter().copied().find(|id| {
        let operation = key.history.operation(*id);
        operation.kind == Kind::Add && operation.outcome == Outcome::Fail && operation.value == *value
    });
    let anomaly = if failed.is_some() { Anomaly::AbortedRead } else { Anomaly::NeverWritten };
    let description = explain::never_inserted(key.history, read, value, failed);
    let operations = [read].into_iter().chain(failed).collect();
    Counterexample { anomaly, operations, elements: vec![value.clone()], explanation: description }
}
