//! Direct method for queues in which each element is enqueued once.
//!
//! A valid order exists if and only if:
//! 1. No element is dequeued without being enqueued, dequeued twice, or dequeued before its enqueue began.
//! 2. There are no two elements such that the first was definitely enqueued before the second, but the second was
//!    definitely dequeued before the first, or the first was never dequeued.
//! 3. No dequeue returns empty although some element was definitely in the queue at every moment of its interval:
//!    definitely enqueued, and with its dequeue not yet begun.
//!
//! The order built here shows that the conditions suffice. An empty dequeue is placed at a point of its interval at
//! which no element is definitely in the queue. Elements that may be gone by then are ordered before it and the others
//! after it, so each *segment* between two such points is a queue history without empty dequeues. Within a segment, the
//! elements need an order that extends both "definitely enqueued before" and "definitely dequeued before". Without a
//! pair as in condition 2, these two interval orders form no cycle. Each operation is then placed at the latest start
//! among the operations that precede it.
//!
//! For an unordered queue, condition 2 does not apply.
//!
//! See Henzinger, Sezgin and Vafeiadis, *Aspect-oriented linearizability proofs* (CONCUR 2013), and Bouajjani, Emmi,
//! Enea and Hamza, *On reducing linearizability to state reachability* (ICALP 2015).

use super::elements::{Elements, NOBODY};
use super::{Broken, Key, Ruling, Stopped};
use crate::history::{Kind, NEVER, OperationId, Outcome, Time};
use crate::report::Anomaly;
use crate::{Value, explain};

/// The enqueue and dequeue of one element, with their time bounds.
#[derive(Clone, Copy, Debug)]
struct Way {
    put: OperationId,
    /// `NO_OPERATION` if the element is never dequeued.
    taken: OperationId,
    /// The earliest and latest time of the enqueue. The latest is no later than the end of the dequeue.
    put_from: Time,
    put_until: Time,
    /// The earliest and latest time of the dequeue, or `NEVER` if there is none. The earliest is no earlier than the
    /// start of the enqueue.
    taken_from: Time,
    taken_until: Time,
}

/// The state of a queue check.
struct Queue<'a> {
    key: &'a Key<'a>,
    is_ordered: bool,
    elements: Elements<'a>,
    /// For each element, the operation that dequeued it.
    taken: Vec<OperationId>,
    empty: Vec<OperationId>,
    /// Whether a dequeue has an unknown outcome, and so may have taken an element that no other dequeue returned.
    unknown_takes: bool,
    premise: Option<&'static str>,
    steps: usize,
}

/// Checks one FIFO queue.
pub(super) fn judge(key: &Key<'_>) -> Result<Ruling, Stopped> {
    judge_as(key, true)
}

/// Checks one unordered queue.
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
            return Err(Stopped::Open("the queue is not initially empty"));
        }
        for id in key.ids {
            key.tick(&mut queue.steps)?;
            let operation = key.history.operation(*id);
            if operation.kind == Kind::Enqueue && operation.outcome != Outcome::Fail {
                if operation.value.is_absent() {
                    return Err(Stopped::Open("an absent value was enqueued"));
                }
                if !queue.elements.put(&operation.value, *id) {
                    queue.premise = Some("an element was enqueued more than once");
                }
            }
        }
        queue.taken = vec![NOBODY; queue.elements.all.len()];
        Ok(queue)
    }

    /// Matches each dequeue with its element.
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
                    self.premise = Some("the whole queue was read");
                    continue;
                }
                (Kind::Dequeue, Outcome::Unknown) => {
                    self.unknown_takes = true;
                    continue;
                }
                (Kind::Dequeue, Outcome::Ok) => {}
                (Kind::Drain, _) => return Err(Stopped::Open("the history contains a drain")),
                _ => return Err(Stopped::Open("an operation is not supported by the model")),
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

    /// Returns the spans of all unique elements that were definitely in the queue.
    fn ways(&mut self) -> Result<Vec<Way>, Stopped> {
        let key = self.key;
        let mut ways = Vec::with_capacity(self.elements.all.len());
        for (element, taken) in self.elements.all.iter().zip(&self.taken) {
            key.tick(&mut self.steps)?;
            let (put_from, put_until) = (key.start(element.putter), key.end(element.putter));
            // An element whose enqueue has an unknown outcome and that was never dequeued need not have been in the
            // queue.
            if !element.is_single || *taken == NOBODY && put_until == NEVER {
                continue;
            }
            if *taken == NOBODY {
                if self.unknown_takes {
                    self.premise = Some(
                        "a dequeue with an unknown outcome may have taken an element that no other dequeue returned",
                    );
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

    /// Checks FIFO order: no element overtakes another.
    fn check_order(&mut self, ways: &[Way]) -> Result<(), Stopped> {
        let mut by_start: Vec<&Way> = ways.iter().collect();
        by_start.sort_unstable_by_key(|way| way.put_from);
        let mut by_end = by_start.clone();
        by_end.sort_unstable_by_key(|way| way.put_until);
        // Among the elements that were definitely enqueued earlier, the one that was dequeued last.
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

    /// Returns, for each empty dequeue, a time at which no element was definitely in the queue. The result is sorted by
    /// time.
    fn moments(&mut self, ways: &[Way]) -> Result<Vec<(Time, OperationId)>, Stopped> {
        let key = self.key;
        let mut inside: Vec<&Way> = ways.iter().filter(|way| way.put_until < way.taken_from).collect();
        inside.sort_unstable_by_key(|way| way.put_until);
        // Merge the spans into maximal intervals without gaps. At the two ends of an interval, none of its elements is
        // definitely in the queue.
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

    /// Builds the counterexample for an empty dequeue: a few elements that cover its interval, each time choosing the
    /// one that stays longest.
    fn never_empty(&self, id: OperationId, inside: &[&Way]) -> Stopped {
        let (start, end) = (self.key.start(id), self.key.end(id));
        let (mut cover, mut next, mut covered) = (Vec::new(), 0, start);
        while covered <= end {
            let mut longest: Option<&Way> = None;
            while next < inside.len() && inside[next].put_until < covered {
                longest = longest.filter(|known| known.taken_from >= inside[next].taken_from).or(Some(inside[next]));
                next += 1;
            }
            let longest = longest.filter(|way| way.taken_from > covered).expect("a merged interval has no gap");
            covered = longest.taken_from;
            cover.push(longest);
        }
        let about: Vec<Value> = cover.iter().map(|way| self.value(way)).collect();
        let calls = cover.iter().flat_map(|way| [way.put, way.taken]).filter(|id| *id != NOBODY);
        let operations: Vec<OperationId> = [id].into_iter().chain(calls).collect();
        let words = explain::never_empty(self.key.history, &operations, &about);
        Stopped::Broken(Broken { anomaly: Anomaly::NotEmpty, operations, about, words })
    }

    /// Builds the witness: operations are sorted by segment, then by a time at which they may have taken effect.
    fn order(&mut self, ways: &[Way], moments: &[(Time, OperationId)]) -> Result<Ruling, Stopped> {
        let key = self.key;
        let mut line: Vec<u32> = (0..ways.len() as u32).collect();
        if self.is_ordered {
            line = in_line(ways);
        }
        let mut placed: Vec<(Place, OperationId)> = Vec::with_capacity(ways.len() * 2 + moments.len());
        // For each segment, the time of the latest enqueue and the latest dequeue placed so far.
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

/// The position of an operation in the witness, compared field by field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    segment: usize,
    /// Whether this is the empty dequeue that ends the segment.
    is_empty: bool,
    at: Time,
    /// Whether this is a dequeue. At equal times, enqueues come first.
    is_taken: bool,
    rank: usize,
}

/// Returns the elements in a topological order of "definitely enqueued before" and "definitely dequeued before".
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
        // An element that began before the earliest end among the unordered elements has no predecessor left in that
        // relation.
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
        let number = ready.pop().expect("no element overtakes another, so the two orders form no cycle");
        is_placed[number as usize] = true;
        line.push(number);
    }
    line
}
