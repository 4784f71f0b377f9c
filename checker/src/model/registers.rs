//! Model of multiple registers as one object: a transaction reads and writes any of them atomically.
//!
//! Values may repeat, and a transaction reads its own earlier writes. The reads of a transaction with an unknown
//! outcome impose no constraint.

use crate::Value;
use crate::history::value::FastMap;
use crate::history::{History, Kind, MicroOpKind, OperationId, Outcome, parse_micro_op};
use crate::model::rules::Rules;
use crate::model::{Call, CallsBuilder, Model, StateTable};

/// One micro-operation, with its register and value numbered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Step {
    Read { register: u32, value: u32 },
    Write { register: u32, value: u32 },
}

/// The model of all registers. A state is the number of each register's value.
#[derive(Clone, Debug)]
pub(crate) struct Registers {
    count: usize,
    ops: Vec<Vec<Step>>,
    states: StateTable<Vec<u32>>,
}

/// The number of the initial value.
const INITIAL: u32 = 0;

impl Model for Registers {
    fn initial(&mut self) -> u32 {
        self.states.intern(vec![INITIAL; self.count], self.count * size_of::<u32>())
    }

    fn step(&mut self, state: u32, op: u32) -> Option<u32> {
        let mut values_held = self.states.get(state).clone();
        for step in &self.ops[op as usize] {
            match *step {
                Step::Read { register, value } if values_held[register as usize] != value => return None,
                Step::Read { .. } => {}
                Step::Write { register, value } => values_held[register as usize] = value,
            }
        }
        let bytes = values_held.len() * size_of::<u32>();
        Some(self.states.intern(values_held, bytes))
    }

    fn bytes(&self) -> usize {
        self.states.bytes()
    }
}

/// Compiles the transactions into a model and its calls.
pub(crate) fn compile(
    history: &History,
    ids: &[OperationId],
    rules: &Rules,
) -> Result<(Registers, Vec<Call>), OperationId> {
    let mut registers: FastMap<&Value, u32> = FastMap::default();
    let mut values = FastMap::from_iter([(&rules.init, INITIAL)]);
    let mut calls = CallsBuilder::new();
    for id in ids {
        let operation = history.operation(*id);
        let steps = match (operation.kind, operation.outcome, &operation.value) {
            (Kind::Txn, Outcome::Fail, _) => continue,
            (Kind::Txn, _, Value::List(steps)) => steps,
            _ => return Err(*id),
        };
        let mut compiled_steps = Vec::with_capacity(steps.len());
        for step in steps.iter() {
            let (kind, register, value) = parse_micro_op(step).ok_or(*id)?;
            let next = registers.len() as u32;
            let register = *registers.entry(register).or_insert(next);
            let mut number = || {
                let next = values.len() as u32;
                *values.entry(value).or_insert(next)
            };
            match kind {
                MicroOpKind::Append => return Err(*id),
                MicroOpKind::Write => compiled_steps.push(Step::Write { register, value: number() }),
                MicroOpKind::Read if operation.outcome == Outcome::Ok && *value != Value::Any => {
                    compiled_steps.push(Step::Read { register, value: number() });
                }
                MicroOpKind::Read => {}
            }
        }
        if !compiled_steps.is_empty() {
            let pure = compiled_steps.iter().all(|step| matches!(step, Step::Read { .. }));
            calls.push(history, *id, compiled_steps, pure);
        }
    }
    let (ops, calls) = calls.finish();
    Ok((Registers { count: registers.len(), ops, states: StateTable::new() }, calls))
}
