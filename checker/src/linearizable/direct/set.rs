//! Direct method for grow-only sets in which each element is added once.
//!
//! In any valid order, each read contains everything that the previous read contained. The reads must therefore form a
//! chain under inclusion, and the chain determines the order: a read is positioned by its contents, and an add just
//! before the first read that contains it, or after the last read if it took effect and no read contains it. Unobserved
//! adds with an unknown outcome are dropped. A valid order must agree with these positions, and any order that does
//! explains every result. So one exists if and only if no operation ended before an operation at an earlier position
//! began.
//!
//! Each read is compared only with its neighbour in size order, so the cost is one pass over the results plus one sort
//! of the operations.

use super::elements::{Elements, NO_OPERATION};
use super::{Counterexample, DirectOutcome, EarlyExit, KeyContext};
use crate::history::value::FastSet;
use crate::history::{Kind, NEVER, OperationId, Outcome, Time};
use crate::report::Anomaly;
use crate::{Value, explain};

/// A read, with the range of its elements in `read_elements`.
struct Read {
    id: OperationId,
    from: usize,
    until: usize,
    /// Position in the inclusion chain. Reads with equal contents have equal ranks.
    rank: u32,
}

/// The rank of an element that no read contains.
const UNSEEN: u32 = u32::MAX;

struct SetCheck<'a> {
    key: &'a KeyContext<'a>,
    elements: Elements<'a>,
    values: Vec<&'a Value>,
    reads: Vec<Read>,
    /// The elements of all reads, concatenated, without duplicates within a read.
    read_elements: Vec<u32>,
    /// For each element, the rank of the first read that contains it.
    first_rank: Vec<u32>,
    steps: usize,
}

/// Checks one set key.
pub(super) fn check(key: &KeyContext<'_>) -> Result<DirectOutcome, EarlyExit> {
    let mut set = SetCheck {
        key,
        elements: Elements::default(),
        values: Vec::new(),
        reads: Vec::new(),
        read_elements: Vec::new(),
        first_rank: Vec::new(),
        steps: 0,
    };
    let premise = set.collect_elements()?;
    set.collect_reads()?;
    set.rank_reads()?;
    let placed = set.positions()?;
    match premise {
        Some(premise) => Err(EarlyExit::Inconclusive(premise)),
        None => Ok(DirectOutcome::Witness(key.sort_by_position(placed))),
    }
}

impl<'a> SetCheck<'a> {
    /// Numbers the elements. Returns the precondition that does not hold, if any.
    fn collect_elements(&mut self) -> Result<Option<&'static str>, EarlyExit> {
        let mut premise = None;
        let initial_items = self.key.rules.init.items().unwrap_or_default();
        for value in initial_items {
            if !self.insert(value, NO_OPERATION) {
                premise = Some("the initial value contains an element more than once");
            }
        }
        for id in self.key.ids {
            self.key.tick(&mut self.steps)?;
            let operation = self.key.history.operation(*id);
            match (operation.kind, operation.outcome) {
                (_, Outcome::Fail) | (Kind::Read, _) => {}
                (Kind::Add, _) if self.insert(&operation.value, *id) => {}
                (Kind::Add, _) => premise = Some("an element was added more than once"),
                (Kind::Remove, _) => {
                    // Register it twice, so that a removed element is marked as not unique even if it was not known
                    // yet.
                    self.insert(&operation.value, *id);
                    self.insert(&operation.value, *id);
                    premise = Some("the history contains removals");
                }
                _ => return Err(EarlyExit::Inconclusive("an operation is not supported by the model")),
            }
        }
        self.first_rank = vec![UNSEEN; self.values.len()];
        Ok(premise)
    }

    fn insert(&mut self, value: &'a Value, inserted_by: OperationId) -> bool {
        let is_new = self.elements.insert(value, inserted_by);
        self.values.extend(is_new.then_some(value));
        is_new
    }

    /// Converts each read's result to the numbers of its unique elements.
    fn collect_reads(&mut self) -> Result<(), EarlyExit> {
        let mut seen_in = vec![0u32; self.values.len()];
        let key = self.key;
        for id in key.ids {
            let operation = key.history.operation(*id);
            if operation.kind != Kind::Read || operation.outcome != Outcome::Ok || operation.level.is_eventual() {
                continue;
            }
            let items = match &operation.value {
                Value::Any => continue,
                Value::Absent => &[],
                value => value.items().ok_or(EarlyExit::Inconclusive("an operation is not supported by the model"))?,
            };
            let from = self.read_elements.len();
            let read_tag = self.reads.len() as u32 + 1;
            for item in items {
                key.tick(&mut self.steps)?;
                let Some(number) = self.elements.find(item) else {
                    return Err(EarlyExit::Violation(Elements::never_inserted(key, *id, item)));
                };
                let is_new = std::mem::replace(&mut seen_in[number as usize], read_tag) != read_tag;
                if is_new && self.elements.all[number as usize].is_unique {
                    self.read_elements.push(number);
                }
            }
            let missing = |number: &usize| {
                let element = self.elements.all[*number];
                element.inserted_by == NO_OPERATION && element.is_unique && seen_in[*number] != read_tag
            };
            let initial_count = key.rules.init.items().map_or(0, <[Value]>::len);
            if let Some(number) = (0..initial_count.min(self.values.len())).find(missing) {
                return Err(self.violation(Anomaly::Missing, vec![*id], number as u32, None));
            }
            if let Some(exhausted) = key.clock.exhausted_limit(0, self.read_elements.capacity() * size_of::<u32>()) {
                return Err(EarlyExit::Exhausted(exhausted));
            }
            self.reads.push(Read { id: *id, from, until: self.read_elements.len(), rank: 0 });
        }
        Ok(())
    }

    /// Sorts the reads into a chain under inclusion.
    fn rank_reads(&mut self) -> Result<(), EarlyExit> {
        self.reads.sort_by_key(|read| (read.until - read.from, self.key.start(read.id)));
        let mut seen_in = vec![0u32; self.values.len()];
        let mut rank = 0;
        for at in 0..self.reads.len() {
            let Read { from, until, .. } = self.reads[at];
            let read_tag = at as u32 + 1;
            // Number of elements shared with the previous read.
            let mut common = 0;
            for number in &self.read_elements[from..until] {
                self.key.tick(&mut self.steps)?;
                let seen = &mut seen_in[*number as usize];
                common += usize::from(*seen == read_tag - 1 && at > 0);
                *seen = read_tag;
            }
            if at > 0 {
                let before = &self.reads[at - 1];
                if common < before.until - before.from {
                    return Err(self.incomparable_violation(at, &seen_in));
                }
                rank += u32::from(until - from > common);
            }
            self.reads[at].rank = rank;
            for number in &self.read_elements[from..until] {
                let first = &mut self.first_rank[*number as usize];
                *first = rank.min(*first);
            }
        }
        Ok(())
    }

    /// Builds the counterexample for two reads of which neither contains the other.
    fn incomparable_violation(&self, at: usize, seen_in: &[u32]) -> EarlyExit {
        let (one, other) = (&self.reads[at - 1], &self.reads[at]);
        let read_tag = at as u32 + 1;
        let is_missing = |number: &&u32| seen_in[**number as usize] != read_tag;
        let of_one = self.read_elements[one.from..one.until]
            .iter()
            .find(is_missing)
            .expect("the first read has an element that the second does not");
        let in_one: FastSet<u32> = self.read_elements[one.from..one.until].iter().copied().collect();
        let of_other = self.read_elements[other.from..other.until].iter().find(|number| !in_one.contains(number));
        let of_other =
            of_other.expect("the second read is at least as large, so it has an element that the first does not");
        self.violation(Anomaly::Incomparable, vec![one.id, other.id], *of_one, Some(*of_other))
    }

    /// Returns every operation with its position, or a violation if two positions contradict real time.
    fn positions(&mut self) -> Result<Vec<(u32, Time, OperationId)>, EarlyExit> {
        let (key, ranks) = (self.key, self.reads.last().map_or(0, |read| read.rank + 1));
        let read_position = |rank: u32| 2 * rank + 1;
        let mut placed = Vec::with_capacity(self.reads.len() + self.values.len());
        placed.extend(self.reads.iter().map(|read| (read_position(read.rank), key.start(read.id), read.id)));
        for (element, first) in self.elements.all.iter().zip(&self.first_rank) {
            let is_unique_add = element.inserted_by != NO_OPERATION && element.is_unique;
            if is_unique_add && (*first != UNSEEN || key.end(element.inserted_by) != NEVER) {
                placed.push((2 * ranks.min(*first), key.start(element.inserted_by), element.inserted_by));
            }
        }
        placed.sort_unstable();
        // Among the operations at earlier positions, the one that began last.
        let (mut latest, mut next) = (None::<(u32, Time, OperationId)>, 0);
        for at in 0..placed.len() {
            key.tick(&mut self.steps)?;
            while placed[next].0 < placed[at].0 {
                latest = latest.filter(|known| known.1 >= placed[next].1).or(Some(placed[next]));
                next += 1;
            }
            if let Some(before) = latest
                && key.end(placed[at].2) < before.1
            {
                return Err(self.real_time_violation(before, placed[at]));
            }
        }
        Ok(placed)
    }

    /// Builds the counterexample for an operation at a later position (`after`) that ended before `before` began, using
    /// an element that distinguishes them.
    fn real_time_violation(&self, before: (u32, Time, OperationId), after: (u32, Time, OperationId)) -> EarlyExit {
        let rank = |position: u32| position / 2;
        let is_read = |position: u32| position % 2 == 1;
        let element_of_add = |id: OperationId| {
            self.elements.find(&self.key.history.operation(id).value).expect("the added element is registered")
        };
        let read_of = |rank: u32| self.reads[self.reads.partition_point(|read| read.rank < rank)].id;
        match (is_read(before.0), is_read(after.0)) {
            // A read is missing an element that was added before it began.
            (true, false) => self.violation(Anomaly::Missing, vec![before.2], element_of_add(after.2), None),
            // A read contains an element whose add began after the read ended.
            (false, true) => self.violation(Anomaly::Torn, vec![after.2], element_of_add(before.2), None),
            // The later of two reads contains fewer elements.
            (true, true) => {
                let newer = |number: &&u32| self.first_rank[**number as usize] > rank(before.0);
                let read = self.reads.iter().find(|read| read.id == after.2).expect("the operation is a read");
                let lost = self.read_elements[read.from..read.until]
                    .iter()
                    .find(newer)
                    .expect("a read of higher rank has more elements");
                self.violation(Anomaly::Missing, vec![before.2, after.2], *lost, None)
            }
            // Some read contains the later of two adds but not the earlier.
            (false, false) => {
                let (present, missing) = (element_of_add(before.2), element_of_add(after.2));
                self.violation(Anomaly::Missing, vec![read_of(rank(before.0))], missing, Some(present))
            }
        }
    }

    /// Builds a counterexample from the reads and the adds of the elements that distinguish them, with the add of
    /// `culprit` first.
    fn violation(&self, anomaly: Anomaly, reads: Vec<OperationId>, culprit: u32, other: Option<u32>) -> EarlyExit {
        let (key, element_numbers) = (self.key, [Some(culprit), other].into_iter().flatten());
        let about: Vec<Value> = element_numbers.clone().map(|number| self.values[number as usize].clone()).collect();
        let adds = element_numbers
            .map(|number| self.elements.all[number as usize].inserted_by)
            .filter(|inserted_by| *inserted_by != NO_OPERATION);
        let adds: Vec<OperationId> = adds.collect();
        let explanation = match anomaly {
            Anomaly::Incomparable => explain::incomparable(key.history, reads[0], reads[1], &about),
            Anomaly::Torn => explain::too_early(key.history, reads[0], adds[0], &about[0]),
            _ => explain::missing_element(key.history, &reads, &adds, &about),
        };
        EarlyExit::Violation(Counterexample {
            anomaly,
            operations: [reads, adds].concat(),
            elements: about,
            explanation,
        })
    }
}
