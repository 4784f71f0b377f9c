//! Direct method for counters: a read returns the sum of the amounts added before it.
//!
//! *Arbitrary amounts.* The lower bound of a read is the sum of the increments that definitely ended before it began
//! and the decrements that may have happened before it ended. The upper bound is symmetric. If one read ended before
//! another began, the same bounds apply to their difference. A read must also equal the initial value plus a multiple
//! of the greatest common divisor of all amounts. Breaking any of these conditions is a violation. Satisfying them
//! proves nothing, because subset sum is NP-complete.
//!
//! *Equal amounts.* The adds differ only in their intervals, so whenever an add must come next, the one that ends first
//! is as good as any. Adds with an unknown outcome have no end, so they are used only when no other add is available. A
//! read that equals the current sum is ordered as soon as it has begun. This greedy order fails only if one read, or a
//! pair of reads, shows less than was definitely added or more than may have been. Those reads are the counterexample.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::{Broken, Key, Ruling, Stopped};
use crate::certificate::{NUMBER_MAX, gcd};
use crate::history::value::FastMap;
use crate::history::{Kind, NEVER, OperationId, Outcome, Time};
use crate::report::Anomaly;
use crate::{Value, explain};

/// An add operation.
#[derive(Clone, Copy, Debug)]
struct Add {
    id: OperationId,
    start: Time,
    /// `NEVER` if the outcome is unknown.
    end: Time,
    amount: i128,
}

/// A read, with its value relative to the initial value.
#[derive(Clone, Copy, Debug)]
struct Read {
    id: OperationId,
    start: Time,
    end: Time,
    shown: i128,
}

struct Counter<'a> {
    key: &'a Key<'a>,
    adds: Vec<Add>,
    reads: Vec<Read>,
    steps: usize,
}

/// Checks one counter key.
pub(super) fn judge(key: &Key<'_>) -> Result<Ruling, Stopped> {
    let mut counter = Counter { key, adds: Vec::new(), reads: Vec::new(), steps: 0 };
    counter.read_in()?;
    counter.check_divisor()?;
    let amount = counter.adds.first().map_or(1, |add| add.amount);
    if amount == 0 || counter.adds.iter().any(|add| add.amount != amount) {
        counter.check_bounds()?;
        return Err(Stopped::Open("the added amounts are not all equal"));
    }
    counter.greedy(amount)
}

impl Counter<'_> {
    fn read_in(&mut self) -> Result<(), Stopped> {
        let key = self.key;
        let number = |value: &Value| value.as_integer().filter(|number| number.unsigned_abs() <= NUMBER_MAX);
        let first = number(&key.rules.init).unwrap_or(0);
        for id in key.ids {
            key.tick(&mut self.steps)?;
            let operation = key.history.operation(*id);
            let (id, start, end) = (*id, key.start(*id), key.end(*id));
            let is_read = match (operation.kind, operation.outcome, &operation.value) {
                (_, Outcome::Fail, _) | (Kind::Read, Outcome::Unknown, _) | (Kind::Read, _, Value::Any) => continue,
                (Kind::Read, ..) if operation.level.is_eventual() => continue,
                (kind, ..) => kind == Kind::Read,
            };
            match number(&operation.value) {
                Some(shown) if is_read => self.reads.push(Read { id, start, end, shown: shown - first }),
                None if is_read && operation.value.is_absent() => {
                    self.reads.push(Read { id, start, end, shown: -first });
                }
                Some(amount) => self.adds.push(Add { id, start, end, amount }),
                None => return Err(Stopped::Open("a value is not an integer or is too large to sum")),
            }
        }
        Ok(())
    }

    fn broken(&self, reads: Vec<OperationId>) -> Stopped {
        let words = explain::sum(self.key.history, self.key.ids, self.key.rules, &reads);
        Stopped::Broken(Broken { anomaly: Anomaly::Sum, operations: reads, about: Vec::new(), words })
    }

    /// Checks that each read is a multiple of the greatest common divisor of all amounts.
    fn check_divisor(&self) -> Result<(), Stopped> {
        let divisor = self.adds.iter().fold(0, |divisor, add| gcd(divisor, add.amount.unsigned_abs()));
        let odd = |read: &&Read| match divisor {
            0 => read.shown != 0,
            divisor => !read.shown.unsigned_abs().is_multiple_of(divisor),
        };
        match self.reads.iter().find(odd) {
            Some(read) => Err(self.broken(vec![read.id])),
            None => Ok(()),
        }
    }

    /// Checks each read against its lower and upper bound, and against the largest read that ended before it began.
    fn check_bounds(&mut self) -> Result<(), Stopped> {
        let key = self.key;
        self.reads.sort_unstable_by_key(|read| read.start);
        let mut by_read_end: Vec<usize> = (0..self.reads.len()).collect();
        by_read_end.sort_unstable_by_key(|at| self.reads[*at].end);
        let only =
            |sign: bool| self.adds.iter().copied().filter(move |add| (add.amount > 0) == sign).collect::<Vec<_>>();
        let [more, less] = [true, false].map(only);
        let begun = |adds: &[Add]| Sums::new(adds, |add| add.start);
        let over = |adds: &[Add]| Sums::new(adds, |add| add.end);
        let (more_begun, more_over, less_begun, less_over) = (begun(&more), over(&more), begun(&less), over(&less));
        let (mut greatest, mut next) = (None::<Read>, 0);
        for read in &self.reads {
            key.tick(&mut self.steps)?;
            let least = more_over.before(read.start) + less_begun.until(read.end);
            let most = more_begun.until(read.end) + less_over.before(read.start);
            if read.shown < least || read.shown > most {
                return Err(self.broken(vec![read.id]));
            }
            while self.reads[by_read_end[next]].end < read.start {
                let other = self.reads[by_read_end[next]];
                greatest = greatest.filter(|known| known.shown >= other.shown).or(Some(other));
                next += 1;
            }
            if let Some(earlier) = greatest.filter(|earlier| less.is_empty() && earlier.shown > read.shown) {
                return Err(self.broken(vec![earlier.id, read.id]));
            }
        }
        Ok(())
    }

    /// Builds the greedy order for adds of equal amounts, ordering each add as late as possible.
    fn greedy(&mut self, amount: i128) -> Result<Ruling, Stopped> {
        let key = self.key;
        self.adds.sort_unstable_by_key(|add| add.start);
        self.reads.sort_unstable_by_key(|read| read.start);
        // Index the reads by the number of adds that their value implies.
        let mut by_count: FastMap<u64, Vec<usize>> = FastMap::default();
        for (at, read) in self.reads.iter().enumerate().rev() {
            let Ok(count) = u64::try_from(read.shown / amount) else { return Err(self.broken(vec![read.id])) };
            by_count.entry(count).or_default().push(at);
        }
        // The operations that must take effect, sorted by end time. Adds are indexed after the reads.
        let required = self.adds.iter().filter(|add| add.end != NEVER).count();
        let mut ends: Vec<(Time, usize)> = self.reads.iter().enumerate().map(|(at, read)| (read.end, at)).collect();
        let of_adds = self.adds.iter().enumerate().filter(|(_, add)| add.end != NEVER);
        ends.extend(of_adds.map(|(at, add)| (add.end, self.reads.len() + at)));
        ends.sort_unstable();
        let mut is_placed = vec![false; self.reads.len() + self.adds.len()];
        let mut order = Vec::with_capacity(self.reads.len() + required);
        let (mut over, mut begun, mut count) = (0, 0, 0u64);
        let mut eligible: BinaryHeap<Reverse<(Time, usize)>> = BinaryHeap::new();
        loop {
            key.tick(&mut self.steps)?;
            while over < ends.len() && is_placed[ends[over].1] {
                over += 1;
            }
            let Some((deadline, holder)) = ends.get(over).copied() else { return Ok(Ruling::Order(order)) };
            let waiting = by_count.get_mut(&count);
            if let Some(at) = waiting.and_then(|reads| reads.pop_if(|at| self.reads[*at].start <= deadline)) {
                is_placed[at] = true;
                order.push(self.reads[at].id);
                continue;
            }
            while begun < self.adds.len() && self.adds[begun].start <= deadline {
                eligible.push(Reverse((self.adds[begun].end, begun)));
                begun += 1;
            }
            let Some(Reverse((_, at))) = eligible.pop() else {
                // Every add that may precede this read is already ordered, and there are too few.
                return Err(self.broken(vec![self.reads[holder].id]));
            };
            if let Some(reads) = by_count.get(&count).filter(|reads| !reads.is_empty()) {
                let stuck = self.reads[reads[reads.len() - 1]];
                return Err(self.too_many(&stuck));
            }
            is_placed[self.reads.len() + at] = true;
            order.push(self.adds[at].id);
            count += 1;
        }
    }

    /// Builds the counterexample for a read that shows fewer adds than definitely preceded it, either since the start
    /// or since an earlier read.
    fn too_many(&self, read: &Read) -> Stopped {
        let amount = self.adds.first().map_or(1, |add| add.amount);
        // The start times of the adds that definitely preceded the read, latest first. They tell how many began after
        // an earlier read ended.
        let mut before: Vec<Time> = self.adds.iter().filter(|add| add.end < read.start).map(|add| add.start).collect();
        before.sort_unstable_by_key(|start| Reverse(*start));
        let count = |read: &Read| read.shown / amount;
        if before.len() as i128 > count(read) {
            return self.broken(vec![read.id]);
        }
        let shows_too_much = |other: &&Read| {
            let since = before.partition_point(|start| *start > other.end) as i128;
            other.end < read.start && count(other) + since > count(read)
        };
        let other = self.reads.iter().find(shows_too_much).expect("an earlier read accounts for the excess");
        self.broken(vec![other.id, read.id])
    }
}

/// Prefix sums of amounts, ordered by a time of each add.
struct Sums(Vec<(Time, i128)>);

impl Sums {
    /// Builds the prefix sums. Adds whose `time` is `NEVER` are omitted.
    fn new(adds: &[Add], time: impl Fn(&Add) -> Time) -> Self {
        let mut sums: Vec<(Time, i128)> = adds.iter().map(|add| (time(add), add.amount)).collect();
        sums.retain(|(time, _)| *time != NEVER);
        sums.sort_unstable_by_key(|(time, _)| *time);
        let mut sum = 0;
        for (_, amount) in &mut sums {
            sum += *amount;
            *amount = sum;
        }
        Sums(sums)
    }

    fn up_to(&self, count: usize) -> i128 {
        count.checked_sub(1).map_or(0, |last| self.0[last].1)
    }

    fn before(&self, time: Time) -> i128 {
        self.up_to(self.0.partition_point(|(other, _)| *other < time))
    }

    fn until(&self, time: Time) -> i128 {
        self.up_to(self.0.partition_point(|(other, _)| *other <= time))
    }
}
