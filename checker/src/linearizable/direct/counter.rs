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

use super::{Counterexample, DirectOutcome, EarlyExit, KeyContext};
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
    delta: i128,
}

struct Counter<'a> {
    key: &'a KeyContext<'a>,
    adds: Vec<Add>,
    reads: Vec<Read>,
    steps: usize,
}

/// Checks one counter key.
pub(super) fn check(key: &KeyContext<'_>) -> Result<DirectOutcome, EarlyExit> {
    let mut counter = Counter { key, adds: Vec::new(), reads: Vec::new(), steps: 0 };
    counter.collect_operations()?;
    counter.check_divisor()?;
    let amount = counter.adds.first().map_or(1, |add| add.amount);
    if amount == 0 || counter.adds.iter().any(|add| add.amount != amount) {
        counter.check_bounds()?;
        return Err(EarlyExit::Inconclusive("the added amounts are not all equal"));
    }
    counter.greedy_order(amount)
}

impl Counter<'_> {
    fn collect_operations(&mut self) -> Result<(), EarlyExit> {
        let key = self.key;
        let number = |value: &Value| value.as_integer().filter(|number| number.unsigned_abs() <= NUMBER_MAX);
        let initial = number(&key.rules.init).unwrap_or(0);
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
                Some(observed) if is_read => self.reads.push(Read { id, start, end, delta: observed - initial }),
                None if is_read && operation.value.is_absent() => {
                    self.reads.push(Read { id, start, end, delta: -initial });
                }
                Some(amount) => self.adds.push(Add { id, start, end, amount }),
                None => return Err(EarlyExit::Inconclusive("a value is not an integer or is too large to sum")),
            }
        }
        Ok(())
    }

    fn violation(&self, reads: Vec<OperationId>) -> EarlyExit {
        let explanation = explain::impossible_sum(self.key.history, self.key.ids, self.key.rules, &reads);
        EarlyExit::Violation(Counterexample {
            anomaly: Anomaly::Sum,
            operations: reads,
            elements: Vec::new(),
            explanation,
        })
    }

    /// Checks that each read is a multiple of the greatest common divisor of all amounts.
    fn check_divisor(&self) -> Result<(), EarlyExit> {
        let divisor = self.adds.iter().fold(0, |divisor, add| gcd(divisor, add.amount.unsigned_abs()));
        let is_not_multiple = |read: &&Read| match divisor {
            0 => read.delta != 0,
            divisor => !read.delta.unsigned_abs().is_multiple_of(divisor),
        };
        match self.reads.iter().find(is_not_multiple) {
            Some(read) => Err(self.violation(vec![read.id])),
            None => Ok(()),
        }
    }

    /// Checks each read against its lower and upper bound, and against the largest read that ended before it began.
    fn check_bounds(&mut self) -> Result<(), EarlyExit> {
        let key = self.key;
        self.reads.sort_unstable_by_key(|read| read.start);
        let mut by_read_end: Vec<usize> = (0..self.reads.len()).collect();
        by_read_end.sort_unstable_by_key(|at| self.reads[*at].end);
        let with_sign =
            |sign: bool| self.adds.iter().copied().filter(move |add| (add.amount > 0) == sign).collect::<Vec<_>>();
        let [increments, decrements] = [true, false].map(with_sign);
        let by_start = |adds: &[Add]| PrefixSums::new(adds, |add| add.start);
        let by_end = |adds: &[Add]| PrefixSums::new(adds, |add| add.end);
        let (increments_by_start, increments_by_end, decrements_by_start, decrements_by_end) =
            (by_start(&increments), by_end(&increments), by_start(&decrements), by_end(&decrements));
        let (mut greatest, mut next) = (None::<Read>, 0);
        for read in &self.reads {
            key.tick(&mut self.steps)?;
            let lower_bound = increments_by_end.before(read.start) + decrements_by_start.until(read.end);
            let upper_bound = increments_by_start.until(read.end) + decrements_by_end.before(read.start);
            if read.delta < lower_bound || read.delta > upper_bound {
                return Err(self.violation(vec![read.id]));
            }
            while self.reads[by_read_end[next]].end < read.start {
                let other = self.reads[by_read_end[next]];
                greatest = greatest.filter(|known| known.delta >= other.delta).or(Some(other));
                next += 1;
            }
            if let Some(earlier) = greatest.filter(|earlier| decrements.is_empty() && earlier.delta > read.delta) {
                return Err(self.violation(vec![earlier.id, read.id]));
            }
        }
        Ok(())
    }

    /// Builds the greedy order for adds of equal amounts, ordering each add as late as possible.
    fn greedy_order(&mut self, amount: i128) -> Result<DirectOutcome, EarlyExit> {
        let key = self.key;
        self.adds.sort_unstable_by_key(|add| add.start);
        self.reads.sort_unstable_by_key(|read| read.start);
        // Index the reads by the number of adds that their value implies.
        let mut by_count: FastMap<u64, Vec<usize>> = FastMap::default();
        for (at, read) in self.reads.iter().enumerate().rev() {
            let Ok(count) = u64::try_from(read.delta / amount) else { return Err(self.violation(vec![read.id])) };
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
        let (mut next_end, mut next_add, mut count) = (0, 0, 0u64);
        let mut eligible: BinaryHeap<Reverse<(Time, usize)>> = BinaryHeap::new();
        loop {
            key.tick(&mut self.steps)?;
            while next_end < ends.len() && is_placed[ends[next_end].1] {
                next_end += 1;
            }
            let Some((deadline, deadline_owner)) = ends.get(next_end).copied() else {
                return Ok(DirectOutcome::Witness(order));
            };
            let waiting = by_count.get_mut(&count);
            if let Some(at) = waiting.and_then(|reads| reads.pop_if(|at| self.reads[*at].start <= deadline)) {
                is_placed[at] = true;
                order.push(self.reads[at].id);
                continue;
            }
            while next_add < self.adds.len() && self.adds[next_add].start <= deadline {
                eligible.push(Reverse((self.adds[next_add].end, next_add)));
                next_add += 1;
            }
            let Some(Reverse((_, at))) = eligible.pop() else {
                // Every add that may precede this read is already ordered, and there are too few.
                return Err(self.violation(vec![self.reads[deadline_owner].id]));
            };
            if let Some(reads) = by_count.get(&count).filter(|reads| !reads.is_empty()) {
                let stuck = self.reads[reads[reads.len() - 1]];
                return Err(self.too_many_adds_violation(&stuck));
            }
            is_placed[self.reads.len() + at] = true;
            order.push(self.adds[at].id);
            count += 1;
        }
    }

    /// Builds the counterexample for a read that shows fewer adds than definitely preceded it, either since the start
    /// or since an earlier read.
    fn too_many_adds_violation(&self, read: &Read) -> EarlyExit {
        let amount = self.adds.first().map_or(1, |add| add.amount);
        // The start times of the adds that definitely preceded the read, latest first. They tell how many began after
        // an earlier read ended.
        let mut before: Vec<Time> = self.adds.iter().filter(|add| add.end < read.start).map(|add| add.start).collect();
        before.sort_unstable_by_key(|start| Reverse(*start));
        let count = |read: &Read| read.delta / amount;
        if before.len() as i128 > count(read) {
            return self.violation(vec![read.id]);
        }
        let is_too_high = |other: &&Read| {
            let since = before.partition_point(|start| *start > other.end) as i128;
            other.end < read.start && count(other) + since > count(read)
        };
        let other = self.reads.iter().find(is_too_high).expect("an earlier read accounts for the excess");
        self.violation(vec![other.id, read.id])
    }
}

/// Prefix sums of amounts, ordered by a time of each add.
struct PrefixSums(Vec<(Time, i128)>);

impl PrefixSums {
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
        PrefixSums(sums)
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
