//! Model of an unordered queue: each element is dequeued at most once, in any order. A drain removes and lists all
//! elements.
//!
//! A dequeue with an unknown outcome does not say which element it took. The state therefore keeps the elements in
//! enqueue order, with a marker where such a dequeue happened: it took one of the elements before the marker. The
//! choice stays open until a later result forces it. A state is consistent as long as every prefix has at least as many
//! elements as markers. Of equal elements the last is removed first, which leaves the most choices for the markers.

use crate::Value;
use crate::history::value::FastMap;
use crate::history::{History, Kind, OperationId, Outcome};
use crate::model::rules::Rules;
use crate::model::{Call, CallsBuilder, Model, StateTable};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Op {
    Enqueue(u32),
    /// Dequeued this element, or found the queue empty.
    Dequeue(Option<u32>),
    /// Dequeued an unknown element.
    DequeueAny,
    /// Drained exactly these elements, which are sorted.
    Drain(Vec<u32>),
    /// Drained all elements, with an unknown result.
    DrainAny,
}

/// Marker in the element list: one of the elements before it was dequeued.
const DEQUEUE_MARKER: u32 = u32::MAX;

/// The model of one unordered queue.
#[derive(Clone, Debug)]
pub(crate) struct Bag {
    initial: Vec<u32>,
    ops: Vec<Op>,
    states: StateTable<Vec<u32>>,
}

/// Returns whether every marker can be matched with a distinct element before it.
fn is_consistent(elements: &[u32]) -> bool {
    let mut unmatched = 0usize;
    elements.iter().all(|element| {
        let (next, enough) =
            if *element == DEQUEUE_MARKER { (unmatched.wrapping_sub(1), unmatched > 0) } else { (unmatched + 1, true) };
        unmatched = next;
        enough
    })
}

/// Returns whether every element is matched by a marker.
fn is_empty(elements: &[u32]) -> bool {
    elements.iter().filter(|element| **element == DEQUEUE_MARKER).count() * 2 == elements.len()
}

/// Removes the last occurrence of `element`. Returns `None` if there is none or the markers can no longer be matched.
fn remove_element(mut elements: Vec<u32>, element: u32) -> Option<Vec<u32>> {
    let at = elements.iter().rposition(|other| *other == element)?;
    elements.remove(at);
    is_consistent(&elements).then_some(elements)
}

/// Normalizes a state: sorts the elements between markers, since their order does not matter, and clears an empty
/// queue.
fn normalize(mut elements: Vec<u32>) -> Vec<u32> {
    if is_empty(&elements) {
        return Vec::new();
    }
    elements.split_mut(|element| *element == DEQUEUE_MARKER).for_each(<[u32]>::sort_unstable);
    elements
}

impl Bag {
    fn apply(&self, elements: &[u32], op: &Op) -> Option<Vec<u32>> {
        match op {
            Op::Enqueue(element) => Some([elements, &[*element]].concat()),
            Op::Dequeue(None) => is_empty(elements).then(Vec::new),
            Op::Dequeue(Some(element)) => remove_element(elements.to_vec(), *element),
            Op::DequeueAny => {
                let marked = [elements, &[DEQUEUE_MARKER]].concat();
                Some(if is_consistent(&marked) { marked } else { elements.to_vec() })
            }
            Op::Drain(all) => {
                let left =
                    all.iter().try_fold(elements.to_vec(), |elements, element| remove_element(elements, *element))?;
                is_empty(&left).then(Vec::new)
            }
            Op::DrainAny => Some(Vec::new()),
        }
    }
}

impl Model for Bag {
    fn initial(&mut self) -> u32 {
        let bytes = self.initial.len() * 4;
        self.states.intern(self.initial.clone(), bytes)
    }

    fn step(&mut self, state: u32, op: u32) -> Option<u32> {
        let next = normalize(self.apply(self.states.get(state), &self.ops[op as usize])?);
        let bytes = next.len() * 4;
        Some(self.states.intern(next, bytes))
    }

    fn bytes(&self) -> usize {
        self.states.bytes()
    }
}

/// Compiles the operations of one key into a model and its calls.
pub(crate) fn compile(history: &History, ids: &[OperationId], rules: &Rules) -> Result<(Bag, Vec<Call>), OperationId> {
    let mut numbers: FastMap<Value, u32> = FastMap::default();
    let mut number = |value: &Value| {
        let next = numbers.len() as u32;
        *numbers.entry(value.clone()).or_insert(next)
    };
    let mut initial: Vec<u32> = rules.init.items().unwrap_or_default().iter().map(&mut number).collect();
    initial.sort_unstable();
    let mut calls = CallsBuilder::new();
    for id in ids {
        let operation = history.operation(*id);
        let (op, pure) = match (operation.kind, operation.outcome, &operation.value) {
            (_, Outcome::Fail, _) => continue,
            (Kind::Enqueue, _, value) => (Op::Enqueue(number(value)), false),
            (Kind::Dequeue, Outcome::Unknown, _) => (Op::DequeueAny, false),
            (Kind::Dequeue, Outcome::Ok, Value::Absent) => (Op::Dequeue(None), true),
            (Kind::Dequeue, Outcome::Ok, value) => (Op::Dequeue(Some(number(value))), false),
            (Kind::Drain, Outcome::Unknown, _) | (Kind::Drain, _, Value::Any) => (Op::DrainAny, false),
            (Kind::Drain, Outcome::Ok, value) => {
                let items = if value.is_absent() { &[] } else { value.items().ok_or(*id)? };
                let mut all: Vec<u32> = items.iter().map(&mut number).collect();
                all.sort_unstable();
                (Op::Drain(all), false)
            }
            _ => return Err(*id),
        };
        calls.push(history, *id, op, pure);
    }
    let (ops, calls) = calls.finish();
    Ok((Bag { initial, ops, states: StateTable::new() }, calls))
}
