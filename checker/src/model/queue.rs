//! Model of a FIFO queue. A dequeue on an empty queue returns nothing. A drain removes and lists all elements.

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
    /// Dequeued the front element, if any, with an unknown result.
    DequeueAny,
    /// Drained exactly these elements.
    Drain(Vec<u32>),
    /// Drained all elements, with an unknown result.
    DrainAny,
    Read(Vec<u32>),
}

/// The model of one queue. A state is the list of its elements.
#[derive(Clone, Debug)]
pub(crate) struct Queue {
    initial: Vec<u32>,
    ops: Vec<Op>,
    states: StateTable<Vec<u32>>,
}

impl Model for Queue {
    fn initial(&mut self) -> u32 {
        let bytes = self.initial.len() * 4;
        self.states.intern(self.initial.clone(), bytes)
    }

    fn step(&mut self, state: u32, op: u32) -> Option<u32> {
        let elements = self.states.get(state);
        let next = match &self.ops[op as usize] {
            Op::Enqueue(element) => [elements.as_slice(), &[*element]].concat(),
            Op::Dequeue(None) => return elements.is_empty().then_some(state),
            Op::Dequeue(Some(element)) => elements.strip_prefix(&[*element])?.to_vec(),
            Op::DequeueAny if elements.is_empty() => return Some(state),
            Op::DequeueAny => elements[1..].to_vec(),
            Op::Drain(all) if all != elements => return None,
            Op::Drain(_) | Op::DrainAny => Vec::new(),
            Op::Read(read) => return (read == elements).then_some(state),
        };
        let bytes = next.len() * 4;
        Some(self.states.intern(next, bytes))
    }

    fn bytes(&self) -> usize {
        self.states.bytes()
    }
}

/// Compiles the operations of one key into a model and its calls.
pub(crate) fn compile(
    history: &History,
    ids: &[OperationId],
    rules: &Rules,
) -> Result<(Queue, Vec<Call>), OperationId> {
    let mut numbers: FastMap<Value, u32> = FastMap::default();
    let mut number = |value: &Value| {
        let next = numbers.len() as u32;
        *numbers.entry(value.clone()).or_insert(next)
    };
    let initial = match &rules.init {
        Value::List(items) => items.iter().map(&mut number).collect(),
        _ => Vec::new(),
    };
    let mut calls = CallsBuilder::new();
    for id in ids {
        let operation = history.operation(*id);
        let (op, pure) = match (operation.kind, operation.outcome, &operation.value) {
            (_, Outcome::Fail, _) | (Kind::Read, Outcome::Unknown, _) | (Kind::Read, _, Value::Any) => continue,
            (Kind::Read, _, _) if operation.level.is_eventual() && !rules.includes_eventual_reads => continue,
            (Kind::Read, _, Value::List(items)) => (Op::Read(items.iter().map(&mut number).collect()), true),
            (Kind::Enqueue, _, value) => (Op::Enqueue(number(value)), false),
            (Kind::Dequeue, Outcome::Unknown, _) => (Op::DequeueAny, false),
            (Kind::Dequeue, Outcome::Ok, Value::Absent) => (Op::Dequeue(None), true),
            (Kind::Dequeue, Outcome::Ok, value) => (Op::Dequeue(Some(number(value))), false),
            (Kind::Drain, Outcome::Unknown, _) | (Kind::Drain, _, Value::Any) => (Op::DrainAny, false),
            (Kind::Drain, Outcome::Ok, value) => {
                let items = if value.is_absent() { &[] } else { value.items().ok_or(*id)? };
                (Op::Drain(items.iter().map(&mut number).collect()), false)
            }
            _ => return Err(*id),
        };
        calls.push(history, *id, op, pure);
    }
    let (ops, calls) = calls.finish();
    Ok((Queue { initial, ops, states: StateTable::new() }, calls))
}
