//! Model of a text value with writes, reads, compare-and-sets and appends.
//!
//! Only prefixes of observed texts can matter. The observed texts are therefore sorted, and a state is a prefix of one
//! of them: the index of the first observed text with that prefix, and a length. All other texts collapse into one
//! *unobservable* state, in which no read is legal until the value is overwritten. Concurrent appends then branch only
//! as far as some result agrees with them.

use std::borrow::Cow;

use crate::Value;
use crate::history::value::FastMap;
use crate::history::{FailedSwap, History, Kind, OperationId, Outcome};
use crate::model;
use crate::model::rules::Rules;
use crate::model::{Call, CallsBuilder, Model, StateTable};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Op {
    Put(Value),
    Append(Value),
    Swap(Value, Value),
    Get(Value),
    Differ(Value),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum State {
    Absent,
    /// The prefix of length `len` of observed text number `first`.
    Text {
        first: u32,
        len: u32,
    },
    Unobservable,
}

/// The model of one text key.
#[derive(Clone, Debug)]
pub(crate) struct Kv {
    init: Value,
    observed_texts: Vec<Vec<u8>>,
    ops: Vec<Op>,
    states: StateTable<State>,
    transitions: FastMap<(u32, u32), Option<u32>>,
}

fn text(value: &Value) -> Cow<'_, [u8]> {
    match value.as_bytes() {
        Some(bytes) => Cow::Borrowed(bytes),
        None => Cow::Owned(value.to_string().into_bytes()),
    }
}

impl Kv {
    /// Returns the state that holds exactly this value.
    fn state_of(&self, value: &Value) -> State {
        if value.is_absent() { State::Absent } else { self.extend(0, 0, &text(value)) }
    }

    /// Returns the state after appending to the prefix of length `len` that the observed texts from index `first`
    /// share.
    fn extend(&self, first: u32, len: u32, appended: &[u8]) -> State {
        let first = first as usize;
        let (prefix, len) =
            (&self.observed_texts.get(first).map_or(&[][..], |text| &text[..len as usize]), len as usize);
        let shares = |text: &Vec<u8>| text.starts_with(prefix);
        let range = &self.observed_texts[first..first + self.observed_texts[first..].partition_point(shares)];
        let at = range.partition_point(|text| &text[len..] < appended);
        match range.get(at) {
            Some(text) if text[len..].starts_with(appended) => {
                State::Text { first: (first + at) as u32, len: (len + appended.len()) as u32 }
            }
            _ => State::Unobservable,
        }
    }

    fn holds(&self, state: State, value: &Value) -> bool {
        match state {
            State::Absent => value.is_absent(),
            State::Text { first, len } => {
                !value.is_absent() && self.observed_texts[first as usize][..len as usize] == *text(value)
            }
            State::Unobservable => false,
        }
    }

    fn apply(&self, state: State, op: &Op) -> Option<State> {
        match op {
            Op::Put(value) => Some(self.state_of(value)),
            Op::Append(value) => Some(match state {
                State::Absent => self.extend(0, 0, &text(value)),
                State::Text { first, len } => self.extend(first, len, &text(value)),
                State::Unobservable => State::Unobservable,
            }),
            Op::Swap(expected, value) => self.holds(state, expected).then(|| self.state_of(value)),
            Op::Get(value) => self.holds(state, value).then_some(state),
            Op::Differ(value) => (!self.holds(state, value)).then_some(state),
        }
    }
}

impl Model for Kv {
    fn initial(&mut self) -> u32 {
        let state = self.state_of(&self.init.clone());
        self.states.intern(state, 0)
    }

    fn step(&mut self, state: u32, op: u32) -> Option<u32> {
        if let Some(known) = self.transitions.get(&(state, op)) {
            return *known;
        }
        let next = self.apply(*self.states.get(state), &self.ops[op as usize]);
        let next = next.map(|next| self.states.intern(next, 0));
        self.transitions.insert((state, op), next);
        next
    }

    fn overwrites(&self, op: u32) -> bool {
        matches!(self.ops[op as usize], Op::Put(_))
    }

    fn is_unobservable(&self, state: u32) -> bool {
        *self.states.get(state) == State::Unobservable
    }

    fn bytes(&self) -> usize {
        self.states.bytes() + self.transitions.len() * 32
    }
}

/// Compiles the operations of one key into a model and its calls.
pub(crate) fn compile(history: &History, ids: &[OperationId], rules: &Rules) -> Result<(Kv, Vec<Call>), OperationId> {
    let mut calls = CallsBuilder::new();
    let mut observed_texts: Vec<Vec<u8>> = vec![];
    let mut record_observed = |value: &Value| {
        if !value.is_absent() {
            observed_texts.push(text(value).into_owned());
        }
    };
    record_observed(&rules.init);
    for id in ids {
        let operation = history.operation(*id);
        let value = operation.value.clone();
        let (op, pure) = match (operation.kind, operation.outcome) {
            (Kind::Read, Outcome::Ok) if value == Value::Any => continue,
            (Kind::Read, Outcome::Ok) if operation.level.is_eventual() && !rules.includes_eventual_reads => continue,
            (Kind::Read, Outcome::Ok) => {
                record_observed(&value);
                (Op::Get(value), true)
            }
            (Kind::Read, _) => continue,
            (Kind::Cas, Outcome::Fail) => match operation.failed_swap(rules.failed_cas) {
                FailedSwap::Nothing => continue,
                FailedSwap::Saw(seen) => {
                    record_observed(seen);
                    (Op::Get(seen.clone()), true)
                }
                FailedSwap::Differed => {
                    record_observed(operation.expected());
                    (Op::Differ(operation.expected().clone()), true)
                }
            },
            (_, Outcome::Fail) => continue,
            (Kind::Write, _) => (Op::Put(value), false),
            (Kind::Append, _) => (Op::Append(value), false),
            (Kind::Cas, _) => {
                record_observed(operation.expected());
                (Op::Swap(operation.expected().clone(), value), false)
            }
            (Kind::Add | Kind::Remove | Kind::Enqueue | Kind::Dequeue, _)
            | (Kind::Acquire | Kind::Release | Kind::Drain | Kind::Txn | Kind::Send | Kind::Poll | Kind::Generate, _) =>
            {
                return Err(*id);
            }
        };
        calls.push(history, *id, op, pure);
    }
    observed_texts.sort_unstable();
    observed_texts.dedup();
    let (ops, calls) = calls.finish();
    let states = model::StateTable::new();
    Ok((Kv { init: rules.init.clone(), observed_texts, ops, states, transitions: FastMap::default() }, calls))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unobserved_prefix_is_unobservable_until_overwritten() {
        let kv = Kv {
            init: Value::Absent,
            observed_texts: ["", "a", "ab", "abc", "b"].map(|text| text.as_bytes().to_vec()).to_vec(),
            ops: Vec::new(),
            states: StateTable::new(),
            transitions: FastMap::default(),
        };
        let append =
            |state, text: &str| kv.apply(state, &Op::Append(Value::text(text))).expect("an append is always legal");
        let ab = append(append(State::Absent, "a"), "b");
        assert!(kv.holds(ab, &Value::text("ab")) && !kv.holds(ab, &Value::text("abc")));
        assert_eq!(ab, append(State::Absent, "ab"));
        assert_eq!(append(ab, "b"), State::Unobservable);
        assert_eq!(append(State::Unobservable, "a"), State::Unobservable);
        assert_eq!(kv.apply(State::Unobservable, &Op::Put(Value::text("ab"))), Some(ab));
        // An empty text is not the same as an absent value.
        assert!(!kv.holds(State::Absent, &Value::text("")));
        assert!(kv.holds(kv.state_of(&Value::text("")), &Value::text("")));
    }
}
