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

use super::elements::{Elements, NOBODY};
use super::{Broken, Key, Ruling, Stopped};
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

struct Set<'a> {
    key: &'a Key<'a>,
    elements: Elements<'a>,
    values: Vec<&'a Value>,
    reads: Vec<Read>,
    /// The elements of all reads, concatenated, without duplicates within a read.
    shown: Vec<u32>,
    /// For each element, the rank of the first read that contains it.
    first: Vec<u32>,
    steps: usize,
}

/// Checks one set key.
pub(super) fn judge(key: &Key<'_>) -> Result<Ruling, Stopped> {
    let mut set = Set {
        key,
        elements: Elements::default(),
        values: Vec::new(),
        reads: Vec::new(),
        shown: Vec::new(),
        first: Vec::new(),
        steps: 0,
    };
    let premise = set.put_in()?;
    set.read_out()?;
    set.rank()?;
    let placed = set.places()?;
    match premise {
        Some(premise) => Err(Stopped::Open(premise)),
        None => Ok(Ruling::Order(key.in_order(placed))),
    }
}

impl<'a> Set<'a> {
    /// Numbers the elements. Returns the precondition that does not hold, if any.
    fn put_in(&mut self) -> Result<Option<&'static str>, Stopped> {
        let mut premise = None;
        let of_init = self.key.rules.init.items().unwrap_or_default();
        for value in of_init {
            if !self.put(value, NOBODY) {
                premise = Some("the initial value contains an element more than once");
            }
        }
        for id in self.key.ids {
            self.key.tick(&mut self.steps)?;
            let operation = self.key.history.operation(*id);
            match (operation.kind, operation.outcome) {
                (_, Outcome::Fail) | (Kind::Read, _) => {}
                (Kind::Add, _) if self.put(&operation.value, *id) => {}
                (Kind::Add, _) => premise = Some("an element was added more than once"),
                (Kind::Remove, _) => {
                    // Register it twice, so that a removed element is marked as not unique even if it was not known
                    // yet.
                    self.put(&operation.value, *id);
                    self.put(&operation.value, *id);
                    premise = Some("the history contains removals");
                }
                _ => return Err(Stopped::Open("an operation is not supported by the model")),
            }
        }
        self.first = vec![UNSEEN; self.values.len()];
        Ok(premise)
    }

    fn put(&mut self, value: &'a Value, putter: OperationId) -> bool {
        let is_new = self.elements.put(value, putter);
        self.values.extend(is_new.then_some(value));
        is_new
    }

    /// Converts each read's result to the numbers of its unique elements.
    fn read_out(&mut self) -> Result<(), Stopped> {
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
                value => value.items().ok_or(Stopped::Open("an operation is not supported by the model"))?,
            };
            let from = self.shown.len();
            let mark = self.reads.len() as u32 + 1;
            for item in items {
                key.tick(&mut self.steps)?;
                let Some(number) = self.elements.find(item) else {
                    return Err(Stopped::Broken(Elements::never_put(key, *id, item)));
                };
                let is_new = std::mem::replace(&mut seen_in[number as usize], mark) != mark;
                if is_new && self.elements.all[number as usize].is_single {
                    self.shown.push(number);
                }
            }
            let missing = |number: &usize| {
                let element = self.elements.all[*number];
                element.putter == NOBODY && element.is_single && seen_in[*number] != mark
            };
            let of_init = key.rules.init.items().map_or(0, <[Value]>::len);
            if let Some(number) = (0..of_init.min(self.values.len())).find(missing) {
                return Err(self.broken(Anomaly::Missing, vec![*id], number as u32, None));
            }
            if let Some(ended) = key.clock.ended(0, self.shown.capacity() * size_of::<u32>()) {
                return Err(Stopped::Ended(ended));
            }
            self.reads.push(Read { id: *id, from, until: self.shown.len(), rank: 0 });
        }
        Ok(())
    }

    /// Sorts the reads into a chain under inclusion.
    fn rank(&mut self) -> Result<(), Stopped> {
        self.reads.sort_by_key(|read| (read.until - read.from, self.key.start(read.id)));
        let mut seen_in = vec![0u32; self.values.len()];
        let mut rank = 0;
        for at in 0..self.reads.len() {
            let Read { from, until, .. } = self.reads[at];
            let mark = at as u32 + 1;
            // Number of elements shared with the previous read.
            let mut common = 0;
            for number in &self.shown[from..until] {
                self.key.tick(&mut self.steps)?;
                let seen = &mut seen_in[*number as usize];
                common += usize::from(*seen == mark - 1 && at > 0);
                *seen = mark;
            }
            if at > 0 {
                let before = &self.reads[at - 1];
                if common < before.until - before.from {
                    return Err(self.incomparable(at, &seen_in));
                }
                rank += u32::from(until - from > common);
            }
            self.reads[at].rank = rank;
            for number in &self.shown[from..until] {
                let first = &mut self.first[*number as usize];
                *first = rank.min(*first);
            }
        }
        Ok(())
    }

    /// Builds the counterexample for two reads of which neither contains the other.
    fn incomparable(&self, at: usize, seen_in: &[u32]) -> Stopped {
        let (one, other) = (&self.reads[at - 1], &self.reads[at]);
        let mark = at as u32 + 1;
        let lacking = |number: &&u32| seen_in[**number as usize] != mark;
        let of_one = self.shown[one.from..one.until]
            .iter()
            .find(lacking)
            .expect("the first read has an element that the second does not");
        let in_one: FastSet<u32> = self.shown[one.from..one.until].iter().copied().collect();
        let of_other = self.shown[other.from..other.until].iter().find(|number| !in_one.contains(number));
        let of_other =
            of_other.expect("the second read is at least as large, so it has an element that the first does not");
        self.broken(Anomaly::Incomparable, vec![one.id, other.id], *of_one, Some(*of_other))
    }

    /// Returns every operation with its position, or a violation if two positions contradict real time.
    fn places(&mut self) -> Result<Vec<(u32, Time, OperationId)>, Stopped> {
        let (key, ranks) = (self.key, self.reads.last().map_or(0, |read| read.rank + 1));
        let of_read = |rank: u32| 2 * rank + 1;
        let mut placed = Vec::with_capacity(self.reads.len() + self.values.len());
        placed.extend(self.reads.iter().map(|read| (of_read(read.rank), key.start(read.id), read.id)));
        for (element, first) in self.elements.all.iter().zip(&self.first) {
            let is_told_apart = element.putter != NOBODY && element.is_single;
            if is_told_apart && (*first != UNSEEN || key.end(element.putter) != NEVER) {
                placed.push((2 * ranks.min(*first), key.start(element.putter), element.putter));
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
                return Err(self.against_time(before, placed[at]));
            }
        }
        Ok(placed)
    }

    /// Builds the counterexample for an operation at a later position (`after`) that ended before `before` began, using
    /// an element that distinguishes them.
    fn against_time(&self, before: (u32, Time, OperationId), after: (u32, Time, OperationId)) -> Stopped {
        let rank = |place: u32| place / 2;
        let is_read = |place: u32| place % 2 == 1;
        let of_add = |id: OperationId| {
            self.elements.find(&self.key.history.operation(id).value).expect("the added element is registered")
        };
        let read_of = |rank: u32| self.reads[self.reads.partition_point(|read| read.rank < rank)].id;
        match (is_read(before.0), is_read(after.0)) {
            // A read is missing an element that was added before it began.
            (true, false) => self.broken(Anomaly::Missing, vec![before.2], of_add(after.2), None),
            // A read contains an element whose add began after the read ended.
            (false, true) => self.broken(Anomaly::Torn, vec![after.2], of_add(before.2), None),
            // The later of two reads contains fewer elements.
            (true, true) => {
                let newer = |number: &&u32| self.first[**number as usize] > rank(before.0);
                let read = self.reads.iter().find(|read| read.id == after.2).expect("the operation is a read");
                let lost = self.shown[read.from..read.until]
                    .iter()
                    .find(newer)
                    .expect("a read of higher rank has more elements");
                self.broken(Anomaly::Missing, vec![before.2, after.2], *lost, None)
            }
            // Some read contains the later of two adds but not the earlier.
            (false, false) => {
                let (shown, lacking) = (of_add(before.2), of_add(after.2));
                self.broken(Anomaly::Missing, vec![read_of(rank(before.0))], lacking, Some(shown))
            }
        }
    }

    /// Builds a counterexample from the reads and the adds of the elements that distinguish them, with the add of
    /// `culprit` first.
    fn broken(&self, anomaly: Anomaly, reads: Vec<OperationId>, culprit: u32, other: Option<u32>) -> Stopped {
        let (key, told) = (self.key, [Some(culprit), other].into_iter().flatten());
        let about: Vec<Value> = told.clone().map(|number| self.values[number as usize].clone()).collect();
        let adds = told.map(|number| self.elements.all[number as usize].putter).filter(|putter| *putter != NOBODY);
        let adds: Vec<OperationId> = adds.collect();
        let words = match anomaly {
            Anomaly::Incomparable => explain::incomparable(key.history, reads[0], reads[1], &about),
            Anomaly::Torn => explain::too_early(key.history, reads[0], adds[0], &about[0]),
            _ => explain::missing(key.history, &reads, &adds, &about),
        };
        Stopped::Broken(Broken { anomaly, operations: [reads, adds].concat(), about, words })
    }
}
