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

use super::{Key, Named};
use crate::format::print::counted;
use crate::history::value::FastMap;
use crate::history::{Kind, NEVER, OperationId, Outcome, Time};
use crate::linearizable::direct::Broken;
use crate::report::Anomaly;
use crate::{Value, explain};

struct Element<'a> {
    value: &'a Value,
    /// An add that took effect or may have. `None` for an element of the initial set.
    add: Option<OperationId>,
    known: Time,
    /// The rank, in invocation order, of the last read that contains the element.
    present: Option<usize>,
    /// The rank of the last read that omits the element. All later reads contain it.
    absent: Option<usize>,
}

struct Reads<'a> {
    ids: Vec<OperationId>,
    elements: Vec<Element<'a>>,
}

/// Checks one key.
pub(super) fn judge(key: &Key<'_>, strict: bool) -> Named {
    match Reads::of(key) {
        Ok(reads) => reads.verdict(key, strict),
        Err(broken) => Named { broken: Some(broken), ..Named::default() },
    }
}

fn shown(value: &Value) -> &[Value] {
    value.items().unwrap_or_default()
}

impl<'a> Reads<'a> {
    fn of(key: &Key<'a>) -> Result<Self, Broken> {
        let mut numbers: FastMap<&Value, usize> = FastMap::default();
        let mut elements: Vec<Element<'a>> = Vec::new();
        let mut put = |value: &'a Value, add: Option<OperationId>, known: Time| {
            let number = *numbers.entry(value).or_insert(elements.len());
            if number == elements.len() {
                elements.push(Element { value, add, known, present: None, absent: None });
            } else if known < elements[number].known {
                (elements[number].add, elements[number].known) = (add, known);
            }
        };
        for value in shown(&key.rules.init) {
            put(value, None, Time::MIN);
        }
        let mut ids = Vec::new();
        for id in key.ids {
            let operation = key.history.operation(*id);
            match (operation.kind, operation.outcome) {
                (Kind::Add, Outcome::Ok | Outcome::Unknown) => put(&operation.value, Some(*id), key.end(*id)),
                (Kind::Read, Outcome::Ok) if operation.value != Value::Any => ids.push(*id),
                _ => {}
            }
        }
        ids.sort_by_key(|id| (key.start(*id), *id));
        for element in &mut elements {
            element.absent = ids.len().checked_sub(1);
        }
        // Scan the reads backward: while each contains an element, the last one that omits it must be earlier.
        let mut seen_in = vec![usize::MAX; elements.len()];
        for (rank, id) in ids.iter().enumerate().rev() {
            let operation = key.history.operation(*id);
            for item in shown(&operation.value) {
                let Some(number) = numbers.get(item).copied() else { return Err(never_put(key, *id, item)) };
                if std::mem::replace(&mut seen_in[number], rank) == rank {
                    return Err(twice(key, *id, item));
                }
                let element = &mut elements[number];
                element.present = element.present.or(Some(rank));
                element.known = element.known.min(operation.ret);
                if element.absent == Some(rank) {
                    element.absent = rank.checked_sub(1);
                }
            }
        }
        Ok(Reads { ids, elements })
    }

    fn verdict(self, key: &Key<'_>, strict: bool) -> Named {
        let missed = |element: &&Element<'_>| {
            element.known != NEVER && element.absent.is_some_and(|rank| key.start(self.ids[rank]) > element.known)
        };
        let is_stable = |element: &&Element<'_>| element.present.is_some() && element.present > element.absent;
        let lost: Vec<_> = self.elements.iter().filter(missed).filter(|element| !is_stable(element)).collect();
        let stale: Vec<_> = self.elements.iter().filter(missed).filter(is_stable).collect();
        let stable = self.elements.iter().filter(is_stable).count();
        let sure = self.elements.iter().filter(|element| element.known != NEVER).count();
        let mut named = Named::default();
        named.told.push(format!(
            "{}: {stable} stable, {} lost, {} never read; {} stale (missing from a read that began after it was \
             known)",
            counted(sure, "known element"),
            lost.len(),
            sure - stable - lost.len(),
            stale.len(),
        ));
        if let Some(longest) = stale.iter().max_by_key(|element| self.stale_for(key, element)) {
            let time = key.history.clock().show(self.stale_for(key, longest));
            named.told.push(format!("longest stale time: {time}, for element {}", longest.value));
        }
        let (wrong, anomaly) = if lost.is_empty() { (&stale, Anomaly::Stale) } else { (&lost, Anomaly::Lost) };
        let first = wrong.iter().min_by_key(|element| element.known).filter(|_| !lost.is_empty() || strict);
        named.broken = first.map(|element| self.missing(key, element, anomaly, wrong.len()));
        named.unknown = (stable == 0 && named.broken.is_none()).then_some("no element is known to be stable");
        named
    }

    fn stale_for(&self, key: &Key<'_>, element: &Element<'_>) -> Time {
        element.absent.map_or(0, |rank| key.start(self.ids[rank]) - element.known)
    }

    /// Builds the violation for a lost or stale element, from the read that omits it, its add, and any read that
    /// contained it.
    fn missing(&self, key: &Key<'_>, element: &Element<'_>, anomaly: Anomaly, count: usize) -> Broken {
        let lacking = self.ids[element.absent.expect("a lost or stale element has a read that omits it")];
        let showing = element.present.map(|rank| self.ids[rank]);
        // An acknowledged add is the best evidence of when the element became known.
        let is_sure = |id: &OperationId| key.history.operation(*id).outcome == Outcome::Ok;
        let showing = showing.filter(|_| anomaly == Anomaly::Stale || !element.add.as_ref().is_some_and(is_sure));
        let known_by = self.first_to_show(key, element).filter(|_| !element.add.as_ref().is_some_and(is_sure));
        let mut operations = vec![lacking];
        operations.extend(element.add);
        for id in known_by.into_iter().chain(showing) {
            if !operations.contains(&id) {
                operations.push(id);
            }
        }
        let words = explain::lost(key.history, lacking, element.add, element.value, anomaly, count);
        Broken { anomaly, operations, about: vec![element.value.clone()], words }
    }

    fn first_to_show(&self, key: &Key<'_>, element: &Element<'_>) -> Option<OperationId> {
        let shows = |id: &OperationId| shown(&key.history.operation(*id).value).contains(element.value);
        self.ids.iter().copied().filter(|id| key.end(*id) == element.known).find(shows)
    }
}

fn twice(key: &Key<'_>, read: OperationId, value: &Value) -> Broken {
    let words = explain::shown_twice(key.history, read, value);
    Broken { anomaly: Anomaly::ShownTwice, operations: vec![read], about: vec![value.clone()], words }
}

fn never_put(key: &Key<'_>, read: OperationId, value: &Value) -> Broken {
    let failed = key.ids.iter().copied().find(|id| {
        let operation = key.history.operation(*id);
        operation.kind == Kind::Add && operation.outcome == Outcome::Fail && operation.value == *value
    });
    let anomaly = if failed.is_some() { Anomaly::AbortedRead } else { Anomaly::NeverWritten };
    let words = explain::never_put(key.history, read, value, failed);
    let operations = [read].into_iter().chain(failed).collect();
    Broken { anomaly, operations, about: vec![value.clone()], words }
}
