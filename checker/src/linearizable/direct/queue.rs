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

use super::elements::{Elements, NO_OPERATION};
use super::{Counterexample, DirectOutcome, EarlyExit, KeyContext};
use crate::history::{Kind, NEVER, OperationId, Outcome, Time};
use crate::report::Anomaly;
use crate::{Value, explain};

/// The enqueue and dequeue of one element, with their time bounds.
#[derive(Clone, Copy, Debug)]
struct ElementSpan {
    enqueue: OperationId,
    /// `NO_OPERATION` if the element is never dequeued.
    dequeue: OperationId,
    /// The earliest and latest time of the enqueue. The latest is no later than the end of the dequeue.
    enqueue_start: Time,
    enqueue_end: Time,
    /// The earliest and latest time of the dequeue, or `NEVER` if there is none. The earliest is no earlier than the
    /// start of the enqueue.
    dequeue_start: Time,
    dequeue_end: Time,
}

/// The state of a queue check.
struct QueueCheck<'a> {
    key: &'a KeyContext<'a>,
    is_ordered: bool,
    elements: Elements<'a>,
    /// For each element, the operation that dequeued it.
    dequeued_by: Vec<OperationId>,
    empty_dequeues: Vec<OperationId>,
    /// Whether a dequeue has an unknown outcome, and so may have taken an element that no other dequeue returned.
    has_unknown_dequeue: bool,
    premise: Option<&'static str>,
    steps: usize,
}

/// Checks one FIFO queue.
pub(super) fn check(key: &KeyContext<'_>) -> Result<DirectOutcome, EarlyExit> {
    check_queue(key, true)
}

/// Checks one unordered queue.
pub(super) fn check_unordered(key: &KeyContext<'_>) -> Result<DirectOutcome, EarlyExit> {
    check_queue(key, false)
}

fn check_queue(key: &KeyContext<'_>, is_ordered: bool) -> Result<DirectOutcome, EarlyExit> {
    let mut queue = QueueCheck::new(key, is_ordered)?;
    queue.match_dequeues()?;
    let spans = queue.element_spans()?;
    if queue.is_ordered {
        queue.check_order(&spans)?;
    }
    let empty_points = queue.find_empty_points(&spans)?;
    match queue.premise {
        Some(premise) => Err(EarlyExit::Inconclusive(premise)),
        None => queue.build_witness(&spans, &empty_points),
    }
}

impl<'a> QueueCheck<'a> {
    fn new(key: &'a KeyContext<'a>, is_ordered: bool) -> Result<Self, EarlyExit> {
        let mut queue = QueueCheck {
            key,
            is_ordered,
            elements: Elements::default(),
            dequeued_by: Vec::new(),
            empty_dequeues: Vec::new(),
            has_unknown_dequeue: false,
            premise: None,
            steps: 0,
        };
        let has_initial_items = key.rules.init.items().is_some_and(|items| !items.is_empty());
        if has_initial_items {
            return Err(EarlyExit::Inconclusive("the queue is not initially empty"));
        }
        for id in key.ids {
            key.tick(&mut queue.steps)?;
            let operation = key.history.operation(*id);
            if operation.kind == Kind::Enqueue && operation.outcome != Outcome::Fail {
                if operation.value.is_absent() {
                    return Err(EarlyExit::Inconclusive("an absent value was enqueued"));
                }
                if !queue.elements.insert(&operation.value, *id) {
                    queue.premise = Some("an element was enqueued more than once");
                }
            }
        }
        queue.dequeued_by = vec![NO_OPERATION; queue.elements.all.len()];
        Ok(queue)
    }

    /// Matches each dequeue with its element.
    fn match_dequeues(&mut self) -> Result<(), EarlyExit> {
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
                    self.has_unknown_dequeue = true;
                    continue;
                }
                (Kind::Dequeue, Outcome::Ok) => {}
                (Kind::Drain, _) => return Err(EarlyExit::Inconclusive("the history contains a drain")),
                _ => return Err(EarlyExit::Inconclusive("an operation is not supported by the model")),
            }
            match &operation.value {
                Value::Absent => self.empty_dequeues.push(*id),
                value => self.match_dequeue(*id, value)?,
            }
        }
        Ok(())
    }

    fn match_dequeue(&mut self, id: OperationId, value: &Value) -> Result<(), EarlyExit> {
        let Some(number) = self.elements.find(value) else {
            return Err(EarlyExit::Violation(Elements::never_inserted(self.key, id, value)));
        };
        let element = self.elements.all[number as usize];
        if !element.is_unique {
            return Ok(());
        }
        let (history, elements) = (self.key.history, vec![value.clone()]);
        let other = std::mem::replace(&mut self.dequeued_by[number as usize], id);
        if other != NO_OPERATION {
            let explanation = explain::taken_twice(history, other, id, value);
            let operations = vec![other, id, element.inserted_by];
            return Err(EarlyExit::Violation(Counterexample {
                anomaly: Anomaly::TakenTwice,
                operations,
                elements,
                explanation,
            }));
        }
        Ok(())
    }

    /// Returns the spans of all unique elements that were definitely in the queue.
    fn element_spans(&mut self) -> Result<Vec<ElementSpan>, EarlyExit> {
        let key = self.key;
        let mut spans = Vec::with_capacity(self.elements.all.len());
        for (element, taken) in self.elements.all.iter().zip(&self.dequeued_by) {
            key.tick(&mut self.steps)?;
            let (enqueue_start, enqueue_end) = (key.start(element.inserted_by), key.end(element.inserted_by));
            // An element whose enqueue has an unknown outcome and that was never dequeued need not have been in the
            // queue.
            if !element.is_unique || *taken == NO_OPERATION && enqueue_end == NEVER {
                continue;
            }
            if *taken == NO_OPERATION {
                if self.has_unknown_dequeue {
                    self.premise = Some(
                        "a dequeue with an unknown outcome may have taken an element that no other dequeue returned",
                    );
                    continue;
                }
                let (dequeue_start, dequeue_end) = (NEVER, NEVER);
                spans.push(ElementSpan {
                    enqueue: element.inserted_by,
                    dequeue: NO_OPERATION,
                    enqueue_start,
                    enqueue_end,
                    dequeue_start,
                    dequeue_end,
                });
                continue;
            }
            let (dequeue_start, dequeue_end) = (key.start(*taken), key.end(*taken));
            if dequeue_end < enqueue_start {
                let value = &key.history.operation(element.inserted_by).value;
                let explanation = explain::too_early(key.history, *taken, element.inserted_by, value);
                let (operations, elements) = (vec![*taken, element.inserted_by], vec![value.clone()]);
                return Err(EarlyExit::Violation(Counterexample {
                    anomaly: Anomaly::Torn,
                    operations,
                    elements,
                    explanation,
                }));
            }
            spans.push(ElementSpan {
                enqueue: element.inserted_by,
                dequeue: *taken,
                enqueue_start,
                enqueue_end: enqueue_end.min(dequeue_end),
                dequeue_start: dequeue_start.max(enqueue_start),
                dequeue_end,
            });
        }
        Ok(spans)
    }

    /// Checks FIFO order: no element overtakes another.
    fn check_order(&mut self, spans: &[ElementSpan]) -> Result<(), EarlyExit> {
        let mut by_start: Vec<&ElementSpan> = spans.iter().collect();
        by_start.sort_unstable_by_key(|span| span.enqueue_start);
        let mut by_end = by_start.clone();
        by_end.sort_unstable_by_key(|span| span.enqueue_end);
        // Among the elements that were definitely enqueued earlier, the one that was dequeued last.
        let (mut last, mut next) = (None::<&ElementSpan>, 0);
        for span in by_start {
            self.key.tick(&mut self.steps)?;
            while by_end[next].enqueue_end < span.enqueue_start {
                last = last.filter(|known| known.dequeue_start >= by_end[next].dequeue_start).or(Some(by_end[next]));
                next += 1;
            }
            if let Some(first) = last
                && span.dequeue_end < first.dequeue_start
            {
                return Err(self.overtaking_violation(first, span));
            }
        }
        Ok(())
    }

    fn value(&self, span: &ElementSpan) -> Value {
        self.key.history.operation(span.enqueue).value.clone()
    }

    fn overtaking_violation(&self, first: &ElementSpan, second: &ElementSpan) -> EarlyExit {
        let elements = vec![self.value(first), self.value(second)];
        let operations = [second.dequeue, first.enqueue, second.enqueue, first.dequeue];
        let operations: Vec<OperationId> = operations.into_iter().filter(|id| *id != NO_OPERATION).collect();
        let explanation = explain::overtaken(self.key.history, &operations, &elements);
        EarlyExit::Violation(Counterexample { anomaly: Anomaly::OutOfOrder, operations, elements, explanation })
    }

    /// Returns, for each empty dequeue, a time at which no element was definitely in the queue. The result is sorted by
    /// time.
    fn find_empty_points(&mut self, spans: &[ElementSpan]) -> Result<Vec<(Time, OperationId)>, EarlyExit> {
        let key = self.key;
        let mut inside: Vec<&ElementSpan> = spans.iter().filter(|span| span.enqueue_end < span.dequeue_start).collect();
        inside.sort_unstable_by_key(|span| span.enqueue_end);
        // Merge the spans into maximal intervals without gaps. At the two ends of an interval, none of its elements is
        // definitely in the queue.
        let mut intervals: Vec<(Time, Time, usize)> = Vec::new();
        for (at, span) in inside.iter().enumerate() {
            key.tick(&mut self.steps)?;
            match intervals.last_mut() {
                Some((_, until, _)) if span.enqueue_end < *until => *until = span.dequeue_start.max(*until),
                _ => intervals.push((span.enqueue_end, span.dequeue_start, at)),
            }
        }
        let mut empty_points = Vec::with_capacity(self.empty_dequeues.len());
        for id in &self.empty_dequeues {
            let (start, end) = (key.start(*id), key.end(*id));
            let interval = intervals.partition_point(|(from, ..)| *from < start).checked_sub(1).map(|at| intervals[at]);
            match interval {
                Some((_, until, first)) if start < until => {
                    if end < until {
                        return Err(self.never_empty_violation(*id, &inside[first..]));
                    }
                    empty_points.push((until, *id));
                }
                _ => empty_points.push((start, *id)),
            }
        }
        empty_points.sort_unstable();
        Ok(empty_points)
    }

    /// Builds the counterexample for an empty dequeue: a few elements that cover its interval, each time choosing the
    /// one that stays longest.
    fn never_empty_violation(&self, id: OperationId, inside: &[&ElementSpan]) -> EarlyExit {
        let (start, end) = (self.key.start(id), self.key.end(id));
        let (mut cover, mut next, mut covered) = (Vec::new(), 0, start);
        while covered <= end {
            let mut longest: Option<&ElementSpan> = None;
            while next < inside.len() && inside[next].enqueue_end < covered {
                longest =
                    longest.filter(|known| known.dequeue_start >= inside[next].dequeue_start).or(Some(inside[next]));
                next += 1;
            }
            let longest = longest.filter(|span| span.dequeue_start > covered).expect("a merged interval has no gap");
            covered = longest.dequeue_start;
            cover.push(longest);
        }
        let elements: Vec<Value> = cover.iter().map(|span| self.value(span)).collect();
        let calls = cover.iter().flat_map(|span| [span.enqueue, span.dequeue]).filter(|id| *id != NO_OPERATION);
        let operations: Vec<OperationId> = [id].into_iter().chain(calls).collect();
        let explanation = explain::never_empty(self.key.history, &operations, &elements);
        EarlyExit::Violation(Counterexample { anomaly: Anomaly::NotEmpty, operations, elements, explanation })
    }

    /// Builds the witness: operations are sorted by segment, then by a time at which they may have taken effect.
    fn build_witness(
        &mut self,
        spans: &[ElementSpan],
        empty_points: &[(Time, OperationId)],
    ) -> Result<DirectOutcome, EarlyExit> {
        let key = self.key;
        let mut sequence: Vec<u32> = (0..spans.len() as u32).collect();
        if self.is_ordered {
            sequence = topological_order(spans);
        }
        let mut placed: Vec<(Position, OperationId)> = Vec::with_capacity(spans.len() * 2 + empty_points.len());
        // For each segment, the time of the latest enqueue and the latest dequeue placed so far.
        let mut reached = vec![(Time::MIN, Time::MIN); empty_points.len() + 1];
        for (rank, number) in sequence.into_iter().enumerate() {
            key.tick(&mut self.steps)?;
            let span = &spans[number as usize];
            let segment = empty_points.partition_point(|(point, _)| *point < span.dequeue_start);
            let (enqueue_at, dequeue_at) = &mut reached[segment];
            if !self.is_ordered {
                (*enqueue_at, *dequeue_at) = (Time::MIN, Time::MIN);
            }
            *enqueue_at = span.enqueue_start.max(*enqueue_at);
            *dequeue_at = span.dequeue_start.max(*dequeue_at).max(*enqueue_at);
            placed.push((
                Position { segment, is_empty_dequeue: false, at: *enqueue_at, is_dequeue: false, rank },
                span.enqueue,
            ));
            if span.dequeue != NO_OPERATION {
                placed.push((
                    Position { segment, is_empty_dequeue: false, at: *dequeue_at, is_dequeue: true, rank },
                    span.dequeue,
                ));
            }
        }
        for (segment, (_, id)) in empty_points.iter().enumerate() {
            let position = Position { segment, is_empty_dequeue: true, at: 0, is_dequeue: false, rank: 0 };
            placed.push((position, *id));
        }
        placed.sort_unstable();
        Ok(DirectOutcome::Witness(placed.into_iter().map(|(_, id)| id).collect()))
    }
}

/// The position of an operation in the witness, compared field by field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    segment: usize,
    /// Whether this is the empty dequeue that ends the segment.
    is_empty_dequeue: bool,
    at: Time,
    /// Whether this is a dequeue. At equal times, enqueues come first.
    is_dequeue: bool,
    rank: usize,
}

/// Returns the elements in a topological order of "definitely enqueued before" and "definitely dequeued before".
fn topological_order(spans: &[ElementSpan]) -> Vec<u32> {
    let sorted = |time: fn(&ElementSpan) -> Time| {
        let mut numbers: Vec<u32> = (0..spans.len() as u32).collect();
        numbers.sort_unstable_by_key(|number| time(&spans[*number as usize]));
        numbers
    };
    let starts = [sorted(|span| span.enqueue_start), sorted(|span| span.dequeue_start)];
    let ends = [sorted(|span| span.enqueue_end), sorted(|span| span.dequeue_end)];
    let from: [fn(&ElementSpan) -> Time; 2] = [|span| span.enqueue_start, |span| span.dequeue_start];
    let until: [fn(&ElementSpan) -> Time; 2] = [|span| span.enqueue_end, |span| span.dequeue_end];
    let (mut next_start, mut next_end) = ([0, 0], [0, 0]);
    let mut waits_for = vec![2u8; spans.len()];
    let mut is_placed = vec![false; spans.len()];
    let (mut ready, mut sequence) = (Vec::new(), Vec::with_capacity(spans.len()));
    while sequence.len() < spans.len() {
        // An element that began before the earliest end among the unordered elements has no predecessor left in that
        // relation.
        for side in 0..2 {
            while next_end[side] < spans.len() && is_placed[ends[side][next_end[side]] as usize] {
                next_end[side] += 1;
            }
            let first_end = until[side](&spans[ends[side][next_end[side]] as usize]);
            while next_start[side] < spans.len()
                && from[side](&spans[starts[side][next_start[side]] as usize]) <= first_end
            {
                let number = starts[side][next_start[side]];
                next_start[side] += 1;
                waits_for[number as usize] -= 1;
                if waits_for[number as usize] == 0 {
                    ready.push(number);
                }
            }
        }
        let number = ready.pop().expect("no element overtakes another, so the two orders form no cycle");
        is_placed[number as usize] = true;
        sequence.push(number);
    }
    sequence
}
