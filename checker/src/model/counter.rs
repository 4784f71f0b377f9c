//! Model of a counter: numbers are added, and a read returns their sum as a 128-bit integer.

use crate::Value;
use crate::history::{History, Kind, OperationId, Outcome};
use crate::model::rules::Rules;
use crate::model::{Call, CallsBuilder, Model, StateTable};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Op {
    Add(i128),
    Read(i128),
}

/// The model of one counter. A state is the current sum.
#[derive(Clone, Debug)]
pub(crate) struct Counter {
    initial: i128,
    ops: Vec<Op>,
    states: StateTable<i128>,
}

impl Model for Counter {
    fn initial(&mut self) -> u32 {
        self.states.intern(self.initial, 0)
    }

    fn step(&mut self, state: u32, op: u32) -> Option<u32> {
        let sum = *self.states.get(state);
        match self.ops[op as usize] {
            Op::Add(number) => Some(self.states.intern(sum.checked_add(number)?, 0)),
            Op::Read(read) => (read == sum).then_some(state),
        }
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
) -> Result<(Counter, Vec<Call>), OperationId> {
    let mut calls = CallsBuilder::new();
    for id in ids {
        let operation = history.operation(*id);
        let (op, pure) = match (operation.kind, operation.outcome, &operation.value) {
            (_, Outcome::Fail, _) | (Kind::Read, Outcome::Unknown, _) | (Kind::Read, _, Value::Any) => continue,
            (Kind::Read, _, _) if operation.level.is_eventual() && !rules.includes_eventual_reads => continue,
            (Kind::Read, _, Value::Absent) => (Op::Read(0), true),
            (Kind::Read, _, value) => (Op::Read(value.as_integer().ok_or(*id)?), true),
            (Kind::Add, _, value) => (Op::Add(value.as_integer().ok_or(*id)?), false),
            _ => return Err(*id),
        };
        calls.push(history, *id, op, pure);
    }
    let (ops, calls) = calls.finish();
    let initial = rules.init.as_integer().unwrap_or(0);
    Ok((Counter { initial, ops, states: StateTable::new() }, calls))
}
