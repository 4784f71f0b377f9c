//! A set that only grows, each element added once.
//!
//! Answers of one set, in any order of it, show more and more: of two reads one shows all that the other shows. So the
//! reads form a chain by inclusion, and the chain tells the order: a read stands where its answer does, an add just before
//! the first read that shows it, or behind the last read if it took effect and none shows it. Adds of unknown outcome that
//! nobody saw go. An order of the calls must agree with these places, and any order that does explains every answer; so
//! there is one exactly if no call was over before one of an earlier place began.
//!
//! Reads are compared with their neighbour in the order of size alone, so all costs as much as reading the answers once,
//! and a sort of the calls.

use super::elements::{Elements, NOBODY};
use super::{Broken, Key, Ruling, Stopped};
use crate::history::value::FastSet;
use crate::history::{Kind, NEVER, OperationId, Outcome, Time};
use crate::report::Anomaly;
use crate::{Value, explain};

/// An answer: where its elements stand among those of all answers.
struct Read {
    id: OperationId,
    from: usize,
    until: usize,
    /// Reads that show the same have the same rank.
    rank: u32,
}

/// No read shows it.
const UNSEEN: u32 = u32::MAX;

struct Set<'a> {
    key: &'a Key<'a>,
    elements: Elements<'a>,
    values: Vec<&'a Value>,
    reads: Vec<Read>,
    /// The elements of all answers, one answer after the other, none twice in one.
    shown: Vec<u32>,
    /// For each element the rank of the first read that shows it.
    first: Vec<u32>,
    steps: usize,
}

/// Judges one key.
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
    /// Numbers the elements; the premise that does not hold, if any.
    fn put_in(&mut self) -> Result<Option<&'static str>, Stopped> {
        let mut premise = None;
        let of_init = self.key.rules.init.items().unwrap_or_default();
        for value in of_init {
            if !self.put(value, NOBODY) {
                premise = Some("an element was there more than once");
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
                    // Known twice, by its remove at the latest, and so told apart no more.
                    self.put(&operation.value, *id);
                    self.put(&operation.value, *id);
                    premise = Some("elements are removed");
                }
                _ => return Err(Stopped::Open("a call that the model does not know")),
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

    /// The answers, as numbers of elements that can be told apart.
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
                value => value.items().ok_or(Stopped::Open("a call that the model does not know"))?,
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

    /// Sorts the reads into a chain.
    fn rank(&mut self) -> Result<(), Stopped> {
        self.reads.sort_by_key(|read| (read.until - read.from, self.key.start(read.id)));
        let mut seen_in = vec![0u32; self.values.len()];
        let mut rank = 0;
        for at in 0..self.reads.len() {
            let Read { from, until, .. } = self.reads[at];
            let mark = at as u32 + 1;
            // How much of the read before is there.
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

    /// Of two reads neither shows all that the other does.
    fn incomparable(&self, at: usize, seen_in: &[u32]) -> Stopped {
        let (one, other) = (&self.reads[at - 1], &self.reads[at]);
        let mark = at as u32 + 1;
        let lacking = |number: &&u32| seen_in[**number as usize] != mark;
        let of_one =
            self.shown[one.from..one.until].iter().find(lacking).expect("it shows more than they have in common");
        let in_one: FastSet<u32> = self.shown[one.from..one.until].iter().copied().collect();
        let of_other = self.shown[other.from..other.until].iter().find(|number| !in_one.contains(number));
        let of_other = of_other.expect("it is at least as long, and lacks one");
        self.broken(Anomaly::Incomparable, vec![one.id, other.id], *of_one, Some(*of_other))
    }

    /// Every call with its place; or two that stand against time.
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
        // The call of all earlier places that began last.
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

    /// The call at the later place was over before the other began: the element that tells them apart.
    fn against_time(&self, before: (u32, Time, OperationId), after: (u32, Time, OperationId)) -> Stopped {
        let rank = |place: u32| place / 2;
        let is_read = |place: u32| place % 2 == 1;
        let of_add =
            |id: OperationId| self.elements.find(&self.key.history.operation(id).value).expect("it was put in");
        let read_of = |rank: u32| self.reads[self.reads.partition_point(|read| read.rank < rank)].id;
        match (is_read(before.0), is_read(after.0)) {
            // A read lacks what had been added before it began.
            (true, false) => self.broken(Anomaly::Missing, vec![before.2], of_add(after.2), None),
            // A read shows what was not yet added when it ended.
            (false, true) => self.broken(Anomaly::Torn, vec![after.2], of_add(before.2), None),
            // The later of two reads shows less.
            (true, true) => {
                let newer = |number: &&u32| self.first[**number as usize] > rank(before.0);
                let read = self.reads.iter().find(|read| read.id == after.2).expect("it is a read");
                let lost = self.shown[read.from..read.until].iter().find(newer).expect("a higher rank shows more");
                self.broken(Anomaly::Missing, vec![before.2, after.2], *lost, None)
            }
            // Some read shows the later of two adds alone.
            (false, false) => {
                let (shown, lacking) = (of_add(before.2), of_add(after.2));
                self.broken(Anomaly::Missing, vec![read_of(rank(before.0))], lacking, Some(shown))
            }
        }
    }

    /// What is told: the reads, and the adds of the elements that they tell apart, the first of them the culprit.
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
