//! Model of multiple registers as one object: a transaction reads and writes any of them atomically.
//!
//! Values may repeat, and a transaction reads its own earlier writes. The reads of a transaction with an unknown
//! outcome impose no constraint.

use crate::Value;
use crate::history::value::FastMap;
use crate::history::{History, Kind, Micro, OperationId, Outcome, micro};
use crate::model::rules::Rules;
use crate::model::{Call, Calls, Model, States};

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
    states: States<Vec<u32>>,
}

/// The number of the initial value.
const INITIAL: u32 = 0;

impl Model for Registers {
    fn initial(&mut self) -> u32 {
        self.states.number(vec![INITIAL; self.count], self.count * size_of::<u32>())
    }

    fn step(&mut self, state: u32, op: u32) -> Option<u32> {
        let mut held = self.states.get(state).clone();
        for step in &self.ops[op as usize] {
            match *step {
                Step::Read { register, value } if held[register as usize] != value => return None,
                Step::Read { .. } => {}
                Step::Write { register, value } => held[register as usize] = value,
            }
        }
        let bytes = held.len() * size_of::<u32>();
        Some(self.states.number(held, bytes))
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
    let mut calls = Calls::new();
    for id in ids {
        let operation = history.operation(*id);
        let steps = match (operation.kind, operation.outcome, &operation.value) {
            (Kind::Txn, Outcome::Fail, _) => continue,
            (Kind::Txn, _, Value::List(steps)) => steps,
            _ => return Err(*id),
        };
        let mut of_call = Vec::with_capacity(steps.len());
        for step in steps.iter() {
            let (does, register, value) = micro(step).ok_or(*id)?;
            let next = registers.len() as u32;
            let register = *registers.entry(register).or_insert(next);
            let mut number = || {
                let next = values.len() as u32;
                *values.entry(value).or_insert(next)
            };
            match does {
                Micro::Append => return Err(*id),
                Micro::Write => of_call.push(Step::Write { register, value: number() }),
                Micro::Read if operation.outcome == Outcome::Ok && *value != Value::Any => {
                    of_call.push(Step::Read { register, value: number() });
                }
                Micro::Read => {}
            }
        }
        if !of_call.is_empty() {
            let pure = of_call.iter().all(|step| matches!(step, Step::Read { .. }));
            calls.push(history, *id, of_call, pure);
        }
    }
    let (ops, calls) = calls.finish();
    Ok((Registers { count: registers.len(), ops, states: States::new() }, calls))
}
