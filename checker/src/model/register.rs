//! Model of a register with writes, deletes and compare-and-sets.
//!
//! A state is the number of the current value. All values that are never observed share one number, because no result
//! can distinguish them.

use crate::Value;
use crate::history::value::FastMap;
use crate::history::{History, OperationId};
use crate::model::rules::{Role, Rules, role};
use crate::model::{Call, CallsBuilder, Model};

/// An operation on a register, with its values numbered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Op {
    Write(u32),
    Swap(u32, u32),
    Observe(u32),
    Differ(u32),
}

/// The model of one register, with its distinct operations.
#[derive(Clone, Debug)]
pub(crate) struct Register {
    ops: Vec<Op>,
    initial: u32,
    swaps: bool,
}

/// The number shared by all values that are never observed.
const UNOBSERVED: u32 = 0;
const INITIAL: u32 = 1;

impl Register {
    pub(crate) fn op(&self, op: u32) -> Op {
        self.ops[op as usize]
    }

    /// Returns a copy of the model with a different initial value.
    pub(crate) fn with_initial(&self, initial: u32) -> Self {
        Register { initial, ..self.clone() }
    }
}

impl Model for Register {
    fn initial(&mut self) -> u32 {
        self.initial
    }

    fn step(&mut self, state: u32, op: u32) -> Option<u32> {
        match self.ops[op as usize] {
            Op::Write(value) => Some(value),
            Op::Swap(expected, value) => (state == expected).then_some(value),
            Op::Observe(value) => (state == value).then_some(state),
            Op::Differ(value) => (state != value).then_some(state),
        }
    }

    fn overwrites(&self, op: u32) -> bool {
        matches!(self.ops[op as usize], Op::Write(_))
    }

    fn always_overwrites(&self) -> bool {
        true
    }

    fn has_swaps(&self) -> bool {
        self.swaps
    }

    fn bytes(&self) -> usize {
        0
    }
}

/// Compiles the operations of one register key into a model and its calls.
pub(crate) fn compile(
    history: &History,
    ids: &[OperationId],
    rules: &Rules,
) -> Result<(Register, Vec<Call>), OperationId> {
    let mut numbers: FastMap<&Value, u32> = FastMap::default();
    numbers.insert(&rules.init, INITIAL);
    for id in ids {
        if let Role::Observe(value) | Role::Differ(value) | Role::Swap(value, _) = role(history, *id, rules) {
            let next = numbers.len() as u32 + 1;
            numbers.entry(value).or_insert(next);
        }
    }
    let number = |value| numbers.get(value).copied().unwrap_or(UNOBSERVED);
    let mut calls = CallsBuilder::new();
    for id in ids {
        let (op, pure) = match role(history, *id, rules) {
            Role::Nothing => continue,
            Role::Write(value) => (Op::Write(number(value)), false),
            Role::Swap(expected, value) => (Op::Swap(number(expected), number(value)), false),
            Role::Observe(value) => (Op::Observe(number(value)), true),
            Role::Differ(value) => (Op::Differ(number(value)), true),
        };
        calls.push(history, *id, op, pure);
    }
    let (ops, calls) = calls.finish();
    let swaps = ops.iter().any(|op| matches!(op, Op::Swap(..)));
    Ok((Register { ops, initial: INITIAL, swaps }, calls))
}
