//! Model of a set with adds and removes. A read returns all elements.

use crate::Value;
use crate::history::value::FastMap;
use crate::history::{History, Kind, OperationId, Outcome};
use crate::model::rules::Rules;
use crate::model::{Call, CallsBuilder, Model, StateTable};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Op {
    Add(u32),
    Remove(u32),
    Read(Vec<u64>),
    /// A read that contains an element which is never added or removed. It is never legal.
    Impossible,
}

/// The model of one set. A state is a bit set of its elements.
#[derive(Clone, Debug)]
pub(crate) struct Set {
    initial: Vec<u64>,
    ops: Vec<Op>,
    /// Memory used by the bit sets of the reads.
    reads_bytes: usize,
    states: StateTable<Vec<u64>>,
}

impl Model for Set {
    fn initial(&mut self) -> u32 {
        let bytes = self.initial.len() * 8;
        self.states.intern(self.initial.clone(), bytes)
    }

    fn step(&mut self, state: u32, op: u32) -> Option<u32> {
        let current = self.states.get(state);
        let (element, present) = match &self.ops[op as usize] {
            Op::Read(read) => return (read == current).then_some(state),
            Op::Impossible => return None,
            Op::Add(element) => (*element as usize, true),
            Op::Remove(element) => (*element as usize, false),
        };
        let bit = 1 << (element % 64);
        if (current[element / 64] & bit != 0) == present {
            return Some(state);
        }
        let mut next = current.clone();
        next[element / 64] ^= bit;
        let bytes = next.len() * 8;
        Some(self.states.intern(next, bytes))
    }

    fn bytes(&self) -> usize {
        self.states.bytes() + self.reads_bytes
    }
}

/// Compiles the operations of one key into a model and its calls.
pub(crate) fn compile(history: &History, ids: &[OperationId], rules: &Rules) -> Result<(Set, Vec<Call>), OperationId> {
    let mut numbers: FastMap<&Value, u32> = FastMap::default();
    let initial_items = rules.init.items().unwrap_or_default();
    let changed = ids.iter().map(|id| history.operation(*id));
    let changed = changed.filter(|operation| matches!(operation.kind, Kind::Add | Kind::Remove));
    for value in initial_items.iter().chain(changed.map(|operation| &operation.value)) {
        let next = numbers.len() as u32;
        numbers.entry(value).or_insert(next);
    }
    let word_count = numbers.len().div_ceil(64);
    let bits = |items: &[Value]| {
        let mut bits = vec![0u64; word_count];
        for item in items {
            let number = numbers.get(item)?;
            bits[*number as usize / 64] |= 1 << (number % 64);
        }
        Some(bits)
    };
    let mut calls = CallsBuilder::new();
    for id in ids {
        let operation = history.operation(*id);
        let (op, pure) = match (operation.kind, operation.outcome, &operation.value) {
            (_, Outcome::Fail, _) | (Kind::Read, Outcome::Unknown, _) | (Kind::Read, _, Value::Any) => continue,
            (Kind::Read, _, _) if operation.level.is_eventual() && !rules.includes_eventual_reads => continue,
            (Kind::Read, _, Value::List(items) | Value::Set(items)) => {
                (bits(items).map_or(Op::Impossible, Op::Read), true)
            }
            (Kind::Read, _, Value::Absent) => (Op::Read(vec![0; word_count]), true),
            (Kind::Add, _, value) => (Op::Add(numbers[value]), false),
            (Kind::Remove, _, value) => (Op::Remove(numbers[value]), false),
            _ => return Err(*id),
        };
        calls.push(history, *id, op, pure);
    }
    let (ops, calls) = calls.finish();
    let initial = bits(initial_items).expect("elements of the initial value are numbered");
    let reads_bytes = ops.iter().map(|op| if let Op::Read(read) = op { size_of_val(read.as_slice()) } else { 0 }).sum();
    Ok((Set { initial, ops, reads_bytes, states: StateTable::new() }, calls))
}
