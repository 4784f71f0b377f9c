//! A key as a Porcupine model: one text or number with read, write, compare-and-set and append.

use std::time::Duration;

use porcupine_rs::{CheckResult, Model, Operation, check_operations_timeout};
use quorate_checker::{FailedCas, History, Kind, Options, Outcome, Value, Verdict};

/// An operation's effect, or its intended effect if the outcome is unknown.
#[derive(Clone, Debug)]
pub enum Call {
    /// Sets the key's initial value. It precedes all other operations.
    Init(Value),
    Read(Value),
    Write(Value),
    Append(Value),
    /// The expected value, the new value, and whether the swap succeeded (`None` if unknown).
    Swap(Value, Value, Option<bool>),
}

#[derive(Clone, Debug)]
pub struct Register;

impl Model for Register {
    type State = State;
    type Op = Call;
    type Metadata = ();

    fn init() -> State {
        State(Value::Absent)
    }

    fn step(state: &State, call: &Call) -> (bool, State) {
        let equals = |value: &Value| state.0 == *value;
        match call {
            Call::Init(value) | Call::Write(value) => (true, State(value.clone())),
            Call::Read(value) => (equals(value), state.clone()),
            Call::Append(value) => {
                let texts = [&state.0, value].map(|value| value.as_bytes().unwrap_or_default());
                (true, State(Value::bytes(&texts.concat())))
            }
            Call::Swap(from, to, swapped) => {
                let matches = equals(from);
                (
                    swapped.is_none_or(|swapped| swapped == matches),
                    if matches { State(to.clone()) } else { state.clone() },
                )
            }
        }
    }
}

/// The state of a key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State(Value);

/// Converts the operations of each key. Returns `None` if any operation is unsupported.
pub fn operations_by_key(history: &History, options: &Options) -> Option<Vec<Vec<Operation<Register>>>> {
    let by_key = history.by_key();
    let mut keys = Vec::with_capacity(by_key.keys());
    for key in 0..by_key.keys() as u32 {
        let mut operations = Vec::new();
        for id in by_key.of(quorate_checker::KeyId(key)) {
            let operation = history.operation(*id);
            let value = operation.value.clone();
            let op = match (operation.kind, operation.outcome) {
                (Kind::Read, Outcome::Ok) if value != Value::Any => Call::Read(value),
                (Kind::Read, _) | (Kind::Write | Kind::Append, Outcome::Fail) => continue,
                (Kind::Write, _) => Call::Write(value),
                (Kind::Append, _) => Call::Append(value),
                (Kind::Cas, Outcome::Fail) if options.failed_cas == FailedCas::Never => continue,
                (Kind::Cas, outcome) => {
                    let swapped = (outcome != Outcome::Unknown).then_some(outcome == Outcome::Ok);
                    Call::Swap(operation.expected().clone(), value, swapped)
                }
                _ => return None,
            };
            let (call_time, return_time) = (operation.invoke, operation.end());
            operations.push(Operation { client_id: None, call_time, return_time, op, metadata: None });
        }
        if !options.init.is_absent() {
            let first = operations.iter().map(|operation| operation.call_time).min().unwrap_or_default();
            let op = Call::Init(options.init.clone());
            operations.push(Operation {
                client_id: None,
                call_time: first - 2,
                return_time: first - 1,
                op,
                metadata: None,
            });
        }
        keys.push(operations);
    }
    Some(keys)
}

/// Returns the peer's verdict. Keys are small, so they are checked sequentially, stopping at the first violation.
pub fn check(keys: &[Vec<Operation<Register>>], timeout: Duration) -> Verdict {
    let mut worst = Verdict::Ok;
    for operations in keys {
        match check_operations_timeout::<Register>(operations, timeout) {
            CheckResult::Ok => {}
            CheckResult::Unknown => worst = Verdict::Unknown,
            CheckResult::Illegal => return Verdict::Violation,
        }
    }
    worst
}
