//! A queue, each element put in once.
//!
//! An order exists exactly if
//! 1. nothing is taken that was not put in, nothing twice, nothing before its enqueue began;
//! 2. of no two elements the first was surely put in before the second, and the second surely taken before the first, or
//!    the first never;
//! 3. no answer "empty" has an interval at each moment of which some element was surely inside: put in for sure, and not
//!    yet begun to be taken.
//!
//! That the conditions suffice is shown by the order built here. An empty answer stands at a moment of its interval at
//! which no element is surely inside; elements that may be gone by then go before it, the others come after it, and so
//! each *segment* between two such moments is a queue without empty answers. There the elements need an order that
//! contains both "surely put in before" and "surely taken before"; without a pair as in 2 these two orders of intervals
//! make no cycle. Each call is then put at the latest start among those that come before it.
//!
//! For a queue without an order of its own (`unordered`) condition 2 falls away.
//!
//! Source: Henzinger, Sezgin, Vafeiadis, *Aspect-oriented linearizability proofs* (CONCUR 2013); Bouajjani, Emmi, Enea,
//! Hamza, *On reducing linearizability to state reachability* (ICALP 2015).

use super::elements::{Elements, NOBODY};
use super::{Broken, Key, Ruling, Stopped};
use crate::history::{Kind, NEVER, OperationId, Outcome, Time};
use crate::report::Anomaly;
use crate::{Value, explain};

/// An element's way through the queue.
#[derive(Clone, Copy, Debug)]
struct Way {
    put: OperationId,
    /// Nobody if it stays.
    taken: OperationId,
    /// When it was put in at the earliest and at the latest: not after it was taken.
    put_from: Time,
    put_until: Time,
    /// When it was taken at the earliest and at the latest: not before it was put in; never if it stays.
    taken_from: Time,
    taken_until: Time,
}

/// A queue while it is judged.
struct Queue<'a> {
    key: &'a Key<'a>,
    is_ordered: bool,
    elements: Elements<'a>,
    /// For each element who took it.
    taken: Vec<OperationId>,
    empty: Vec<OperationId>,
    /// Some dequeue may have taken an element that nobody else took.
    unknown_takes: bool,
    premise: Option<&'static str>,
    steps: usize,
}

/// Judges one key: first in, first out.
pub(super) fn judge(key: &Key<'_>) -> Result<Ruling, Stopped> {
    judge_as(key, true)
}

/// Judges one key, in no order.
pub(super) fn judge_unordered(key: &Key<'_>) -> Result<Ruling, Stopped> {
    judge_as(key, false)
}

fn judge_as(key: &Key<'_>, is_ordered: bool) -> Result<Ruling, Stopped> {
    let mut queue = Queue::of(key, is_ordered)?;
    queue.take()?;
    let ways = queue.ways()?;
    if queue.is_ordered {
        queue.check_order(&ways)?;
    }
    let moments = queue.moments(&ways)?;
    match queue.premise {
        Some(premise) => Err(Stopped::Open(premise)),
        None => queue.order(&ways, &moments),
    }
}

impl<'a> Queue<'a> {
    fn of(key: &'a Key<'a>, is_ordered: bool) -> Result<Self, Stopped> {
        let mut queue = Queue {
            key,
            is_ordered,
            elements: Elements::default(),
            taken: Vec::new(),
            empty: Vec::new(),
            unknown_takes: false,
            premise: None,
            steps: 0,
        };
        let holds_at_first = key.rules.init.items().is_some_and(|items| !items.is_empty());
        if holds_at_first {
            return Err(Stopped::Open("the queue holds something at first"));
        }
        for id in key.ids {
            key.tick(&mut queue.steps)?;
            let operation = key.history.operation(*id);
            if operation.kind == Kind::Enqueue && operation.outcome != Outcome::Fail {
                if operation.value.is_absent() {
                    return Err(Stopped::Open("nothing was put in as an element"));
                }
                if !queue.elements.put(&operation.value, *id) {
                    queue.premise = Some("an element was put in more than once");
                }
            }
        }
        queue.taken = vec![NOBODY; queue.elements.all.len()];
        Ok(queue)
    }

    /// Who took what.
    fn take(&mut self) -> Result<(), Stopped> {
        let key = self.key;
        for id in key.ids {
            key.tick(&mut self.steps)?;
            let operation = key.history.operation(*id);
            match (operation.kind, operation.outcome) {
                (_, Outcome::Fail) | (Kind::Enqueue, _) => continue,
                (Kind::Read, Outcome::Unknown) => continue,
                (Kind::Read, _) if operation.value == Value::Any => continue,
                (Kind::Read, _) => {
                    self.premise = Some("the queue was read as a whole");
                    continue;
                }
                (Kind::Dequeue, Outcome::Unknown) => {
                    self.unknown_takes = true;
                    continue;
                }
                (Kind::Dequeue, Outcome::Ok) => {}
                (Kind::Drain, _) => return Err(Stopped::Open("the queue was drained at once")),
                _ => return Err(Stopped::Open("a call that the model does not know")),
            }
            match &operation.value {
                Value::Absent => self.empty.push(*id),
                value => self.take_one(*id, value)?,
            }
        }
        Ok(())
    }

    fn take_one(&mut self, id: OperationId, value: &Value) -> Result<(), Stopped> {
        let Some(number) = self.elements.find(value) else {
            return Err(Stopped::Broken(Elements::never_put(self.key, id, value)));
        };
        let element = self.elements.all[number as usize];
        if !element.is_single {
            return Ok(());
        }
        let (history, about) = (self.key.history, vec![value.clone()]);
        let other = std::mem::replace(&mut self.taken[number as usize], id);
        if other != NOBODY {
            let words = explain::taken_twice(history, other, id, value);
            let operations = vec![other, id, element.putter];
            return Err(Stopped::Broken(Broken { anomaly: Anomaly::TakenTwice, operations, about, words }));
        }
        Ok(())
    }

    /// The ways of all elements that surely were in the queue and can be told apart.
    fn ways(&mut self) -> Result<Vec<Way>, Stopped> {
        let key = self.key;
        let mut ways = Vec::with_capacity(self.elements.all.len());
        for (element, taken) in self.elements.all.iter().zip(&self.taken) {
            key.tick(&mut self.steps)?;
            let (put_from, put_until) = (key.start(element.putter), key.end(element.putter));
            // What may never have been put in, and nobody took, need not have been there.
            if !element.is_single || *taken == NOBODY && put_until == NEVER {
                continue;
            }
            if *taken == NOBODY {
                if self.unknown_takes {
                    self.premise = Some("a dequeue of unknown outcome may have taken what nobody else took");
                    continue;
                }
                let (taken_from, taken_until) = (NEVER, NEVER);
                ways.push(Way { put: element.putter, taken: NOBODY, put_from, put_until, taken_from, taken_until });
                continue;
            }
            let (taken_from, taken_until) = (key.start(*taken), key.end(*taken));
            if taken_until < put_from {
                let value = &key.history.operation(element.putter).value;
                let words = explain::too_early(key.history, *taken, element.putter, value);
                let (operations, about) = (vec![*taken, element.putter], vec![value.clone()]);
                return Err(Stopped::Broken(Broken { anomaly: Anomaly::Torn, operations, about, words }));
            }
            ways.push(Way {
                put: element.putter,
                taken: *taken,
                put_from,
                put_until: put_until.min(taken_until),
                taken_from: taken_from.max(put_from),
                taken_until,
            });
        }
        Ok(ways)
    }

    /// No element overtakes another.
    fn check_order(&mut self, ways: &[Way]) -> Result<(), Stopped> {
        let mut by_start: Vec<&Way> = ways.iter().collect();
        by_start.sort_unstable_by_key(|way| way.put_from);
        let mut by_end = by_start.clone();
        by_end.sort_unstable_by_key(|way| way.put_until);
        // Of all that were surely put in before: the one that was taken last.
        let (mut last, mut next) = (None::<&Way>, 0);
        for way in by_start {
            self.key.tick(&mut self.steps)?;
            while by_end[next].put_until < way.put_from {
                last = last.filter(|known| known.taken_from >= by_end[next].taken_from).or(Some(by_end[next]));
                next += 1;
            }
            if let Some(first) = last
                && way.taken_until < first.taken_from
            {
                return Err(self.overtaken(first, way));
            }
        }
        Ok(())
    }

    fn value(&self, way: &Way) -> Value {
        self.key.history.operation(way.put).value.clone()
    }

    fn overtaken(&self, first: &Way, second: &Way) -> Stopped {
        let about = vec![self.value(first), self.value(second)];
        let operations = [second.taken, first.put, second.put, first.taken];
        let operations: Vec<OperationId> = operations.into_iter().filter(|id| *id != NOBODY).collect();
        let words = explain::overtaken(self.key.history, &operations, &about);
        Stopped::Broken(Broken { anomaly: Anomaly::OutOfOrder, operations, about, words })
    }

    /// For each empty answer, in order of time, a moment at which no element was surely inside.
    fn moments(&mut self, ways: &[Way]) -> Result<Vec<(Time, OperationId)>, Stopped> {
        let key = self.key;
        let mut inside: Vec<&Way> = ways.iter().filter(|way| way.put_until < way.taken_from).collect();
        inside.sort_unstable_by_key(|way| way.put_until);
        // Stretches without a gap. At its two ends nothing of a stretch is surely inside.
        let mut stretches: Vec<(Time, Time, usize)> = Vec::new();
        for (at, way) in inside.iter().enumerate() {
            key.tick(&mut self.steps)?;
            match stretches.last_mut() {
                Some((_, until, _)) if way.put_until < *until => *until = way.taken_from.max(*until),
                _ => stretches.push((way.put_until, way.taken_from, at)),
            }
        }
        let mut moments = Vec::with_capacity(self.empty.len());
        for id in &self.empty {
            let (start, end) = (key.start(*id), key.end(*id));
            let stretch = stretches.partition_point(|(from, ..)| *from < start).checked_sub(1).map(|at| stretches[at]);
            match stretch {
                Some((_, until, first)) if start < until => {
                    if end < until {
                        return Err(self.never_empty(*id, &inside[first..]));
                    }
                    moments.push((until, *id));
                }
                _ => moments.push((start, *id)),
            }
        }
        moments.sort_unstable();
        Ok(moments)
    }

    /// Few elements of a stretch that cover an empty answer: each time the one that stays longest.
    fn never_empty(&self, id: OperationId, inside: &[&Way]) -> Stopped {
        let (start, end) = (self.key.start(id), self.key.end(id));
        let (mut cover, mut next, mut covered) = (Vec::new(), 0, start);
        while covered <= end {
            let mut longest: Option<&Way> = None;
            while next < inside.len() && inside[next].put_until < covered {
                longest = longest.filter(|known| known.taken_from >= inside[next].taken_from).or(Some(inside[next]));
                next += 1;
            }
            let longest = longest.filter(|way| way.taken_from > covered).expect("a stretch has no gap");
            covered = longest.taken_from;
            cover.push(longest);
        }
        let about: Vec<Value> = cover.iter().map(|way| self.value(way)).collect();
        let calls = cover.iter().flat_map(|way| [way.put, way.taken]).filter(|id| *id != NOBODY);
        let operations: Vec<OperationId> = [id].into_iter().chain(calls).collect();
        let words = explain::never_empty(self.key.history, &operations, &about);
        Stopped::Broken(Broken { anomaly: Anomaly::NotEmpty, operations, about, words })
    }

    /// Everything in order: by segment, then by a moment at which the call may have taken effect.
    fn order(&mut self, ways: &[Way], moments: &[(Time, OperationId)]) -> Result<Ruling, Stopped> {
        let key = self.key;
        let mut line: Vec<u32> = (0..ways.len() as u32).collect();
        if self.is_ordered {
            line = in_line(ways);
        }
        let mut placed: Vec<(Place, OperationId)> = Vec::with_capacity(ways.len() * 2 + moments.len());
        // How far each segment is: when elements are put in, and when they are taken.
        let mut reached = vec![(Time::MIN, Time::MIN); moments.len() + 1];
        for (rank, number) in line.into_iter().enumerate() {
            key.tick(&mut self.steps)?;
            let way = &ways[number as usize];
            let segment = moments.partition_point(|(moment, _)| *moment < way.taken_from);
            let (put_at, taken_at) = &mut reached[segment];
            if !self.is_ordered {
                (*put_at, *taken_at) = (Time::MIN, Time::MIN);
            }
            *put_at = way.put_from.max(*put_at);
            *taken_at = way.taken_from.max(*taken_at).max(*put_at);
            placed.push((Place { segment, is_empty: false, at: *put_at, is_taken: false, rank }, way.put));
            if way.taken != NOBODY {
                placed.push((Place { segment, is_empty: false, at: *taken_at, is_taken: true, rank }, way.taken));
            }
        }
        for (segment, (_, id)) in moments.iter().enumerate() {
            let place = Place { segment, is_empty: true, at: 0, is_taken: false, rank: 0 };
            placed.push((place, *id));
        }
        placed.sort_unstable();
        Ok(Ruling::Order(placed.into_iter().map(|(_, id)| id).collect()))
    }
}

/// Where a call stands: compared field by field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    segment: usize,
    /// The empty answer that ends the segment.
    is_empty: bool,
    at: Time,
    /// At one moment elements are put in first.
    is_taken: bool,
    rank: usize,
}

/// The elements in an order that contains "surely put in before" and "surely taken before".
fn in_line(ways: &[Way]) -> Vec<u32> {
    let sorted = |time: fn(&Way) -> Time| {
        let mut numbers: Vec<u32> = (0..ways.len() as u32).collect();
        numbers.sort_unstable_by_key(|number| time(&ways[*number as usize]));
        numbers
    };
    let starts = [sorted(|way| way.put_from), sorted(|way| way.taken_from)];
    let ends = [sorted(|way| way.put_until), sorted(|way| way.taken_until)];
    let from: [fn(&Way) -> Time; 2] = [|way| way.put_from, |way| way.taken_from];
    let until: [fn(&Way) -> Time; 2] = [|way| way.put_until, |way| way.taken_until];
    let (mut begun, mut over) = ([0, 0], [0, 0]);
    let mut waits_for = vec![2u8; ways.len()];
    let mut is_placed = vec![false; ways.len()];
    let (mut ready, mut line) = (Vec::new(), Vec::with_capacity(ways.len()));
    while line.len() < ways.len() {
        // Whoever began before the first end among those not yet in line waits for nobody.
        for side in 0..2 {
            while over[side] < ways.len() && is_placed[ends[side][over[side]] as usize] {
                over[side] += 1;
            }
            let first_end = until[side](&ways[ends[side][over[side]] as usize]);
            while begun[side] < ways.len() && from[side](&ways[starts[side][begun[side]] as usize]) <= first_end {
                let number = starts[side][begun[side]];
                begun[side] += 1;
                waits_for[number as usize] -= 1;
                if waits_for[number as usize] == 0 {
                    ready.push(number);
                }
            }
        }
        let number = ready.pop().expect("no two elements overtake each other, so the orders make no cycle");
        is_placed[number as usize] = true;
        line.push(number);
    }
    line
}
