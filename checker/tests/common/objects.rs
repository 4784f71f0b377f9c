//! Generates small random histories of texts, sets, counters and queues, with a brute-force oracle that tries every
//! order.

use std::sync::Arc;

use quorate_checker::{History, Kind, ModelKind, NEVER, Operation, Outcome, Value};

use super::Random;

/// The reference state. One list of small numbers represents all four data types.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Object(Option<Vec<i64>>);

fn list(items: &[i64]) -> Value {
    Value::List(Arc::new(items.iter().map(|item| Value::Int(*item)).collect()))
}

fn text(items: &[i64]) -> Value {
    Value::text(&items.iter().map(|item| format!("{item}.")).collect::<String>())
}

/// Returns what a read would return.
fn read_result(model: ModelKind, object: &Object) -> Value {
    let items = object.0.clone().unwrap_or_default();
    match model {
        ModelKind::Kv => object.0.as_ref().map_or(Value::Absent, |items| text(items)),
        ModelKind::Set => {
            let mut items = items;
            items.sort();
            items.dedup();
            list(&items)
        }
        ModelKind::Counter => Value::Int(items.iter().sum()),
        _ => list(&items),
    }
}

/// Returns the state after a call, or `None` if the call's result is illegal.
fn apply(model: ModelKind, object: &Object, call: &Operation, number: i64) -> Option<Object> {
    let mut items = object.0.clone().unwrap_or_default();
    match (call.kind, call.outcome) {
        (Kind::Read, _) => return (read_result(model, object) == call.value).then(|| object.clone()),
        (Kind::Write, _) => items = vec![number],
        (Kind::Append | Kind::Enqueue, _) => items.push(number),
        (Kind::Add, _) => items.push(number),
        (Kind::Remove, _) => items.retain(|item| *item != number),
        (Kind::Dequeue, outcome) => {
            let first = if items.is_empty() { None } else { Some(items.remove(0)) };
            if outcome == Outcome::Ok && first.map_or(Value::Absent, Value::Int) != call.value {
                return None;
            }
        }
        (Kind::Cas, outcome) => {
            let matches_expected = read_result(model, object) == *call.expected();
            return match outcome {
                Outcome::Fail => (!matches_expected).then(|| object.clone()),
                Outcome::Ok | Outcome::Unknown => matches_expected.then(|| Object(Some(vec![number]))),
            };
        }
        (Kind::Acquire | Kind::Release | Kind::Drain | Kind::Txn | Kind::Send | Kind::Poll | Kind::Generate, _) => {
            unreachable!("these data types do not support this operation")
        }
    }
    Some(Object(Some(items)))
}

pub(crate) fn is_linearizable(model: ModelKind, calls: &[(Operation, i64)], done: u32, object: &Object) -> bool {
    let remaining = || (0..calls.len()).filter(|at| done >> at & 1 == 0);
    if remaining().all(|at| calls[at].0.outcome == Outcome::Unknown) {
        return true;
    }
    remaining().any(|at| {
        let start = calls[at].0.invoke;
        let too_early = remaining().any(|other| calls[other].0.end() < start);
        !too_early
            && apply(model, object, &calls[at].0, calls[at].1)
                .is_some_and(|next| is_linearizable(model, calls, done | 1 << at, &next))
    })
}

pub(crate) fn generate_for_model(random: &mut Random, model: ModelKind) -> (History, Vec<(Operation, i64)>) {
    let mut history = History::new();
    let key = history.key("k");
    let mut planned: Vec<(i64, Operation, i64)> = Vec::new();
    let mut now = [0i64; 4];
    let wrong_percent = [0, 20][random.below(2) as usize];
    for _ in 0..1 + random.below(7) {
        let number = 1 + random.below(3) as i64;
        let at = random.below(4) as usize;
        let client = history.client(&format!("c{at}"));
        let start = now[at] + random.below(3) as i64;
        let end = start + random.below(4) as i64;
        now[at] = end + random.below(2) as i64;
        let (kind, value) = match (model, random.below(5)) {
            (_, 0 | 1) => (Kind::Read, Value::Absent),
            (ModelKind::Kv, 2) if random.chance(50) => (Kind::Cas, text(&[number])),
            (ModelKind::Kv, 2) => (Kind::Write, text(&[number])),
            (ModelKind::Kv, _) => (Kind::Append, text(&[number])),
            (ModelKind::Set, 2) => (Kind::Remove, Value::Int(number)),
            (ModelKind::Set | ModelKind::Counter, _) => (Kind::Add, Value::Int(number)),
            (_, 2) => (Kind::Dequeue, Value::Absent),
            _ => (Kind::Enqueue, Value::Int(number)),
        };
        let mut operation = Operation::new(client, key, kind, value, start, end);
        if random.chance(15) {
            operation = operation.unknown();
            now[at] += 1_000;
        }
        planned.push((start + random.below((end - start + 1) as u64) as i64, operation, number));
    }
    planned.sort_by_key(|(point, ..)| *point);
    let mut object = Object::default();
    for (_, operation, number) in &mut planned {
        if operation.kind == Kind::Cas {
            // Usually expect the current value.
            let current = read_result(model, &object);
            let expected = if random.chance(70) { current.clone() } else { text(&[*number]) };
            let Operation { client, key, value, invoke, ret, outcome, .. } = operation.clone();
            let swap = Operation::cas(client, key, expected.clone(), value, invoke, ret);
            *operation = match outcome {
                Outcome::Unknown => swap.unknown(),
                _ if expected == current => swap,
                _ => swap.failed(),
            };
        }
        if operation.kind == Kind::Read || operation.kind == Kind::Dequeue && operation.outcome == Outcome::Ok {
            operation.value = match operation.kind {
                Kind::Read => read_result(model, &object),
                _ => object.0.as_ref().and_then(|items| items.first()).map_or(Value::Absent, |item| Value::Int(*item)),
            };
        }
        if operation.outcome == Outcome::Ok || random.chance(50) {
            // An unknown-outcome swap whose expected value does not match has no effect.
            object = apply(model, &object, operation, *number).unwrap_or(object);
        }
        if operation.kind == Kind::Read && random.chance(wrong_percent) {
            operation.value = read_result(model, &Object(Some(vec![*number])));
        }
    }
    planned.retain(|(_, operation, _)| operation.kind != Kind::Read || operation.outcome == Outcome::Ok);
    planned.sort_by_key(|(point, operation, _)| if operation.ret == NEVER { *point } else { operation.ret });
    let calls: Vec<(Operation, i64)> = planned.into_iter().map(|(_, operation, number)| (operation, number)).collect();
    for (operation, _) in &calls {
        history.push(operation.clone());
    }
    (history, calls)
}
