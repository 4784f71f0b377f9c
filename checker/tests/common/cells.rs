//! Reference models of every data type, and brute-force oracles for the total-order levels. They try every order and
//! share no code with the library.

use std::collections::BTreeSet;

use quorate_checker::levels::Object;
use quorate_checker::{History, Kind, Operation, Outcome, Value};

/// The state of one key. A state that is not known exactly is the set of its possibilities.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Plain {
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

pub(crate) fn initial(object: Object) -> Plain {
    match object {
        Object::Register => Plain::Value(Value::Absent),
        Object::Text => Plain::Text(None),
        Object::GrowOnlySet | Object::Set => Plain::Set(BTreeSet::new()),
        Object::Counter => Plain::Sum(0),
        Object::Queue => Plain::Queue(Vec::new()),
        Object::UnorderedQueue | Object::TotalQueue => Plain::Bags([Vec::new()].into()),
        Object::Mutex | Object::FencedLock => Plain::Lock(None, None),
        Object::Registers | Object::Named => unreachable!("this data type is not generated"),
    }
}

/// Returns every bag that results from removing one element.
fn one_less(bag: &[Value]) -> BTreeSet<Vec<Value>> {
    (0..bag.len()).map(|at| [&bag[..at], &bag[at + 1..]].concat()).collect()
}

/// Returns the state after a call, or `None` if the call's result is illegal in `state`.
pub(crate) fn apply(object: Object, held: &Plain, call: &Operation) -> Option<Plain> {
    let (kind, value, known) = (call.kind, &call.value, call.outcome == Outcome::Ok);
    Some(match held {
        Plain::Value(now) => match kind {
            Kind::Write => Plain::Value(value.clone()),
            Kind::Read if value == now => held.clone(),
            Kind::Cas if call.expected() == now => Plain::Value(value.clone()),
            _ => return None,
        },
        Plain::Text(now) => match kind {
            Kind::Write => Plain::Text(text(value)),
            Kind::Read if text(value) == *now => held.clone(),
            Kind::Cas if text(call.expected()) == *now => Plain::Text(text(value)),
            Kind::Append => {
                Plain::Text(Some(now.clone().unwrap_or_default() + &text(value).expect("an append has a text value")))
            }
            _ => return None,
        },
        Plain::Set(now) => {
            let mut next = now.clone();
            match kind {
                Kind::Add => drop(next.insert(value.clone())),
                Kind::Remove => drop(next.remove(value)),
                _ if items(value).into_iter().collect::<BTreeSet<_>>() == *now => {}
                _ => return None,
            }
            Plain::Set(next)
        }
        Plain::Sum(now) => match kind {
            Kind::Add => Plain::Sum(now + number(value)),
            _ if number(value) == *now => held.clone(),
            _ => return None,
        },
        Plain::Queue(now) => match kind {
            Kind::Enqueue => Plain::Queue([now.as_slice(), std::slice::from_ref(value)].concat()),
            Kind::Dequeue if known && value.is_absent() => now.is_empty().then(|| held.clone())?,
            Kind::Dequeue if known => Plain::Queue((now.first() == Some(value)).then(|| now[1..].to_vec())?),
            Kind::Dequeue => Plain::Queue(now.iter().skip(1).cloned().collect()),
            _ if known && items(value) != *now => return None,
            _ => Plain::Queue(Vec::new()),
        },
        Plain::Bags(bags) => {
            let next: BTreeSet<Vec<Value>> = bags
                .iter()
                .flat_map(|bag| match kind {
                    Kind::Enqueue => {
                        let mut bag = [bag.as_slice(), std::slice::from_ref(value)].concat();
                        bag.sort();
                        BTreeSet::from([bag])
                    }
                    Kind::Dequeue if known && value.is_absent() => bag.is_empty().then(Vec::new).into_iter().collect(),
                    Kind::Dequeue if known => {
                        let at = bag.iter().position(|item| item == value);
                        at.map(|at| [&bag[..at], &bag[at + 1..]].concat()).into_iter().collect()
                    }
                    Kind::Dequeue if bag.is_empty() => BTreeSet::from([Vec::new()]),
                    Kind::Dequeue => one_less(bag),
                    _ => {
                        let mut taken = items(value);
                        taken.sort();
                        (!known || taken == *bag).then(Vec::new).into_iter().collect()
                    }
                })
                .collect();
            if next.is_empty() {
                return None;
            }
            Plain::Bags(next)
        }
        Plain::Lock(holder, token) => match kind {
            Kind::Acquire if holder.is_some() => return None,
            // The token was never observed, so assume the smallest possible one.
            Kind::Acquire if !known => Plain::Lock(Some(call.client.0), *token),
            Kind::Acquire if object == Object::FencedLock => {
                let given = number(value);
                if token.is_some_and(|token| token >= given) {
                    return None;
                }
                Plain::Lock(Some(call.client.0), Some(given))
            }
            Kind::Acquire => Plain::Lock(Some(call.client.0), None),
            _ if *holder == Some(call.client.0) => Plain::Lock(None, *token),
            _ => return None,
        },
    })
}

/// Returns the calls that may have taken effect, in invocation order.
pub(crate) fn calls(history: &History) -> Vec<Operation> {
    let matters = |call: &&Operation| match (call.kind, call.outcome) {
        (_, Outcome::Fail) => false,
        (Kind::Read, outcome) => outcome == Outcome::Ok,
        _ => true,
    };
    let mut calls: Vec<Operation> = history.operations().iter().filter(matters).cloned().collect();
    // At equal invocation times, calls with an unknown outcome sort before completed ones.
    calls.sort_by_key(|call| (call.invoke, call.outcome != Outcome::Unknown, call.end()));
    calls
}

/// Returns whether some order of all completed calls and a subset of the unknown ones explains every result, with `a`
/// before `b` whenever `must_precede(a, b)`.
fn has_order(objects: &[Object], calls: &[Operation], must: &dyn Fn(usize, usize) -> bool) -> bool {
    fn place(
        objects: &[Object],
        calls: &[Operation],
        must: &dyn Fn(usize, usize) -> bool,
        done: u32,
        held: &[Plain],
        dead: &mut BTreeSet<(u32, Vec<Plain>)>,
    ) -> bool {
        let left = || (0..calls.len()).filter(|at| done >> at & 1 == 0);
        if left().all(|at| calls[at].outcome == Outcome::Unknown) {
            return true;
        }
        if !dead.insert((done, held.to_vec())) {
            return false;
        }
        left().any(|at| {
            if left().any(|other| calls[other].outcome == Outcome::Ok && must(other, at)) {
                return false;
            }
            let key = calls[at].key.0 as usize;
            let Some(next) = apply(objects[key], &held[key], &calls[at]) else { return false };
            let mut held = held.to_vec();
            held[key] = next;
            place(objects, calls, must, done | 1 << at, &held, dead)
        })
    }
    let held: Vec<Plain> = objects.iter().map(|object| initial(*object)).collect();
    place(objects, calls, must, 0, &held, &mut BTreeSet::new())
}

pub(crate) fn is_linearizable(objects: &[Object], calls: &[Operation]) -> bool {
    has_order(objects, calls, &|a, b| calls[a].end() < calls[b].invoke)
}

/// Returns whether `a` precedes `b` in one client's program order.
pub(crate) fn is_session(calls: &[Operation], a: usize, b: usize) -> bool {
    a < b && calls[a].client == calls[b].client
}

pub(crate) fn is_sequential(objects: &[Object], calls: &[Operation]) -> bool {
    has_order(objects, calls, &|a, b| is_session(calls, a, b))
}

pub(crate) fn is_sequential_per_key(objects: &[Object], calls: &[Operation]) -> bool {
    (0..objects.len() as u32).all(|key| {
        let of_key: Vec<Operation> = calls.iter().filter(|call| call.key.0 == key).cloned().collect();
        is_sequential(objects, &of_key)
    })
}
