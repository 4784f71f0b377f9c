//! Model of a lock: one client holds it, and only that client can release it. A fenced lock returns, for each acquire,
//! a token greater than all earlier ones.
//!
//! An acquire with an unknown outcome is omitted if its client has no release that could follow it: nothing could
//! release the lock, so any valid order remains valid without it. Otherwise it may have taken effect, with an unknown
//! token.

use crate::Value;
use crate::history::value::FastMap;
use crate::history::{ClientId, History, Kind, Operation, OperationId, Outcome, Time};
use crate::model::{Call, CallsBuilder, Model, StateTable};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Op {
    /// An acquire, with the token that it returned if the lock is fenced.
    Acquire(ClientId, Option<i128>),
    Release(ClientId),
}

/// The lock holder and the last token issued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct State {
    holder: Option<ClientId>,
    token: Option<i128>,
}

/// The model of one lock.
#[derive(Clone, Debug)]
pub(crate) struct Lock {
    ops: Vec<Op>,
    states: StateTable<State>,
}

impl Model for Lock {
    fn initial(&mut self) -> u32 {
        self.states.intern(State { holder: None, token: None }, 0)
    }

    fn step(&mut self, state: u32, op: u32) -> Option<u32> {
        let State { holder, token } = *self.states.get(state);
        let next = match self.ops[op as usize] {
            Op::Acquire(client, new_token) => {
                let is_increasing = new_token.is_none() || new_token > token;
                (holder.is_none() && is_increasing)
                    .then_some(State { holder: Some(client), token: new_token.or(token) })
            }
            Op::Release(client) => (holder == Some(client)).then_some(State { holder: None, token }),
        };
        next.map(|next| self.states.intern(next, 0))
    }

    fn bytes(&self) -> usize {
        self.states.bytes()
    }
}

/// Compiles the operations of one lock into a model and its calls. Tokens are checked only if `fenced` is set.
pub(crate) fn compile(history: &History, ids: &[OperationId], fenced: bool) -> Result<(Lock, Vec<Call>), OperationId> {
    // For each client, the latest time at which it may have released the lock.
    let mut last_release: FastMap<ClientId, Time> = FastMap::default();
    for operation in ids.iter().map(|id| history.operation(*id)).filter(|one| one.kind == Kind::Release) {
        let last = last_release.entry(operation.client).or_insert(Time::MIN);
        *last = operation.end().max(*last);
    }
    let is_never_released =
        |acquire: &Operation| last_release.get(&acquire.client).is_none_or(|last| *last < acquire.invoke);
    let mut calls = CallsBuilder::new();
    for id in ids {
        let operation = history.operation(*id);
        let op = match (operation.kind, operation.outcome) {
            (_, Outcome::Fail) => continue,
            (Kind::Acquire, Outcome::Unknown) if is_never_released(operation) => continue,
            (Kind::Acquire, Outcome::Unknown) => Op::Acquire(operation.client, None),
            (Kind::Acquire, Outcome::Ok) if fenced => match &operation.value {
                Value::Absent | Value::Any => Op::Acquire(operation.client, None),
                token => Op::Acquire(operation.client, Some(token.as_ordinal().ok_or(*id)?)),
            },
            (Kind::Acquire, Outcome::Ok) => Op::Acquire(operation.client, None),
            (Kind::Release, _) => Op::Release(operation.client),
            _ => return Err(*id),
        };
        calls.push(history, *id, op, false);
    }
    let (ops, calls) = calls.finish();
    Ok((Lock { ops, states: StateTable::new() }, calls))
}
