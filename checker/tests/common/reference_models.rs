//! Reference models of every data type, and brute-force oracles for the total-order levels. They try every order and
//! share no code with the library.

use std::collections::BTreeSet;

use quorate_checker::levels::Object;
use quorate_checker::{History, Kind, Operation, Outcome, Value};

/// The state of one key. A state that is not known exactly is the set of its possibilities.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum ModelState {
    Value(Value),
    Text(Option<String>),
    Set(BTreeSet<Value>),
    Sum(i128),
    Queue(Vec<Value>),
    Bags(BTreeSet<Vec<Value>>),
    Lock(Option<u32>, Option<i128>),
}

pub(crate) fn items(value: &Value) -> Vec<Value> {
    match value {
        Value::List(items) | Value::Set(items) => items.to_vec(),
        _ => Vec::new(),
    }
}

pub(crate) fn text(value: &Value) -> Option<String> {
    value.as_bytes().map(|bytes| String::from_utf8(bytes.to_vec()).expect("generated texts are UTF-8"))
}

pub(crate) fn number(value: &Value) -> i128 {
    match value {
        Value::Int(number) => i128::from(*number),
        _ => 0,
    }
}

pub(crate) fn initial(object: Object) -> ModelState {
    match object {
        Object::Register => ModelState::Value(Value::Absent),
        Object::Text => ModelState::Text(None),
        Object::GrowOnlySet | Object::Set => ModelState::Set(BTreeSet::new()),
        Object::Counter => ModelState::Sum(0),
        Object::Queue => ModelState::Queue(Vec::new()),
        Object::UnorderedQueue | Object::TotalQueue => ModelState::Bags([Vec::new()].into()),
        Object::Mutex | Object::FencedLock => ModelState::Lock(None, None),
        Object::Registers | Object::Named => unreachable!("this data type is not generated"),
    }
}

/// Returns every bag that results from removing one element.
fn without_one(bag: &[Value]) -> BTreeSet<Vec<Value>> {
    (0..bag.len()).map(|at| [&bag[..at], &bag[at + 1..]].concat()).collect()
}

/// Returns the state after a call, or `None` if the call's result is illegal in `state`.
pub(crate) fn apply(object: Object, state: &ModelState, call: &Operation) -> Option<ModelState> {
    let (kind, value, has_result) = (call.kind, &call.value, call.outcome == Outcome::Ok);
    Some(match state {
        ModelState::Value(current) => match kind {
            Kind::Write => ModelState::Value(value.clone()),
            Kind::Read if value == current => state.clone(),
            Kind::Cas if call.expected() == current => ModelState::Value(value.clone()),
            _ => return None,
        },
        ModelState::Text(current) => match kind {
            Kind::Write => ModelState::Text(text(value)),
            Kind::Read if text(value) == *current => state.clone(),
            Kind::Cas if text(call.expected()) == *current => ModelState::Text(text(value)),
            Kind::Append => ModelState::Text(Some(
                current.clone().unwrap_or_default() + &text(value).expect("an append has a text value"),
            )),
            _ => return None,
        },
        ModelState::Set(current) => {
            let mut next = current.clone();
            match kind {
                Kind::Add => drop(next.insert(value.clone())),
                Kind::Remove => drop(next.remove(value)),
                _ if items(value).into_iter().collect::<BTreeSet<_>>() == *current => {}
                _ => return None,
            }
            ModelState::Set(next)
        }
        ModelState::Sum(current) => match kind {
            Kind::Add => ModelState::Sum(current + number(value)),
            _ if number(value) == *current => state.clone(),
            _ => return None,
        },
        ModelState::Queue(current) => match kind {
            Kind::Enqueue => ModelState::Queue([current.as_slice(), std::slice::from_ref(value)].concat()),
            Kind::Dequeue if has_result && value.is_absent() => current.is_empty().then(|| state.clone())?,
            Kind::Dequeue if has_result => {
                ModelState::Queue((current.first() == Some(value)).then(|| current[1..].to_vec())?)
            }
            Kind::Dequeue => ModelState::Queue(current.iter().skip(1).cloned().collect()),
            _ if has_result && items(value) != *current => return None,
            _ => ModelState::Queue(Vec::new()),
        },
        ModelState::Bags(bags) => {
            let next: BTreeSet<Vec<Value>> = bags
                .iter()
                .flat_map(|bag| match kind {
                    Kind::Enqueue => {
                        let mut bag = [bag.as_slice(), std::slice::from_ref(value)].concat();
                        bag.sort();
                        BTreeSet::from([bag])
                    }
                    Kind::Dequeue if has_result && value.is_absent() => {
                        bag.is_empty().then(Vec::new).into_iter().collect()
                    }
                    Kind::Dequeue if has_result => {
                        let at = bag.iter().position(|item| item == value);
                        at.map(|at| [&bag[..at], &bag[at + 1..]].concat()).into_iter().collect()
                    }
                    Kind::Dequeue if bag.is_empty() => BTreeSet::from([Vec::new()]),
                    Kind::Dequeue => without_one(bag),
                    _ => {
                        let mut taken = items(value);
                        taken.sort();
                        (!has_result || taken == *bag).then(Vec::new).into_iter().collect()
                    }
                })
                .collect();
            if next.is_empty() {
                return None;
            }
            ModelState::Bags(next)
        }
        ModelState::Lock(holder, token) => match kind {
            Kind::Acquire if holder.is_some() => return None,
            // The token was never observed, so assume the smallest possible one.
            Kind::Acquire if !has_result => ModelState::Lock(Some(call.client.0), *token),
            Kind::Acquire if object == Object::FencedLock => {
                let new_token = number(value);
                if token.is_some_and(|token| token >= new_token) {
                    return None;
                }
                ModelState::Lock(Some(call.client.0), Some(new_token))
            }
            Kind::Acquire => ModelState::Lock(Some(call.client.0), None),
            _ if *holder == Some(call.client.0) => ModelState::Lock(None, *token),
            _ => return None,
        },
    })
}

/// Returns the calls that may have taken effect, in invocation order.
pub(crate) fn calls(history: &History) -> Vec<Operation> {
    let is_relevant = |call: &&Operation| match (call.kind, call.outcome) {
        (_, Outcome::Fail) => false,
        (Kind::Read, outcome) => outcome == Outcome::Ok,
        _ => true,
    };
    let mut calls: Vec<Operation> = history.operations().iter().filter(is_relevant).cloned().collect();
    // At equal invocation times, calls with an unknown outcome sort before completed ones.
    calls.sort_by_key(|call| (call.invoke, call.outcome != Outcome::Unknown, call.end()));
    calls
}

/// Returns whether some order of all completed calls and a subset of the unknown ones explains every result, with `a`
/// before `b` whenever `must_precede(a, b)`.
fn has_order(objects: &[Object], calls: &[Operation], must_precede: &dyn Fn(usize, usize) -> bool) -> bool {
    fn search(
        objects: &[Object],
        calls: &[Operation],
        must_precede: &dyn Fn(usize, usize) -> bool,
        done: u32,
        state: &[ModelState],
        visited: &mut BTreeSet<(u32, Vec<ModelState>)>,
    ) -> bool {
        let remaining = || (0..calls.len()).filter(|at| done >> at & 1 == 0);
        if remaining().all(|at| calls[at].outcome == Outcome::Unknown) {
            return true;
        }
        if !visited.insert((done, state.to_vec())) {
            return false;
        }
        remaining().any(|at| {
            if remaining().any(|other| calls[other].outcome == Outcome::Ok && must_precede(other, at)) {
                return false;
            }
            let key = calls[at].key.0 as usize;
            let Some(next) = apply(objects[key], &state[key], &calls[at]) else { return false };
            let mut state = state.to_vec();
            state[key] = next;
            search(objects, calls, must_precede, done | 1 << at, &state, visited)
        })
    }
    let state: Vec<ModelState> = objects.iter().map(|object| initial(*object)).collect();
    search(objects, calls, must_precede, 0, &state, &mut BTreeSet::new())
}

pub(crate) fn is_linearizable(objects: &[Object], calls: &[Operation]) -> bool {
    has_order(objects, calls, &|a, b| calls[a].end() < calls[b].invoke)
}

/// Returns whether `a` precedes `b` in one client's program order.
pub(crate) fn is_program_order(calls: &[Operation], a: usize, b: usize) -> bool {
    a < b && calls[a].client == calls[b].client
}

pub(crate) fn is_sequential(objects: &[Object], calls: &[Operation]) -> bool {
    has_order(objects, calls, &|a, b| is_program_order(calls, a, b))
}

pub(crate) fn is_sequential_per_key(objects: &[Object], calls: &[Operation]) -> bool {
    (0..objects.len() as u32).all(|key| {
        let of_key: Vec<Operation> = calls.iter().filter(|call| call.key.0 == key).cloned().collect();
        is_sequential(objects, &of_key)
    })
}
