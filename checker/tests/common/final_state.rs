//! Oracle for the eventual level: checks the final state directly against the rules for what may be lost and what may
//! be read.

use std::collections::{BTreeMap, BTreeSet};

use quorate_checker::levels::Object;
use quorate_checker::{Kind, Operation, Outcome, Value};

use super::reference_models::{items, number};

/// Returns whether one key's final state is valid, or `None` if the history does not decide it.
pub(crate) fn is_final_state_valid(object: Object, key: u32, calls: &[Operation]) -> Option<bool> {
    let calls: Vec<&Operation> = calls.iter().filter(|call| call.key.0 == key).collect();
    let put =
        if matches!(object, Object::GrowOnlySet | Object::Set | Object::Counter) { Kind::Add } else { Kind::Enqueue };
    let puts: Vec<&Operation> = calls.iter().copied().filter(|call| call.kind == put).collect();
    let has_subset_sum = |amounts: &[i128], base: i128, wanted: i128| {
        (0u32..1 << amounts.len()).any(|some| {
            let chosen = amounts.iter().enumerate().filter(|(at, _)| some >> at & 1 == 1);
            base + chosen.map(|(_, amount)| amount).sum::<i128>() == wanted
        })
    };
    let ok = |kind: Kind| calls.iter().copied().filter(move |call| call.kind == kind && call.outcome == Outcome::Ok);
    let amounts: Vec<i128> = puts.iter().map(|put| number(&put.value)).collect();
    let is_thin_air = |observed: &Value| match object {
        Object::Counter => !has_subset_sum(&amounts, 0, number(observed)),
        _ => items(observed).iter().any(|item| !puts.iter().any(|put| put.value == *item)),
    };
    if ok(Kind::Read).chain(ok(Kind::Drain)).any(|call| is_thin_air(&call.value))
        || ok(Kind::Dequeue).any(|call| !call.value.is_absent() && !puts.iter().any(|put| put.value == call.value))
    {
        return Some(false);
    }
    if put == Kind::Enqueue {
        return is_total_queue_valid(object, &calls);
    }
    let is_final = |read: &Operation| {
        let marked = ok(Kind::Read).any(|read| read.is_final);
        let over = calls.iter().filter(|call| call.kind != Kind::Read && call.outcome == Outcome::Ok);
        let late = over.clone().all(|write| write.ret < read.invoke);
        let mut own = ok(Kind::Read).filter(|other| other.client == read.client);
        let last = own.next_back().is_some_and(|last| std::ptr::eq(last, read));
        if marked { read.is_final } else { late && last }
    };
    let mut finals = ok(Kind::Read).filter(|read| is_final(read)).peekable();
    if finals.peek().is_none() && calls.iter().any(|call| call.kind != Kind::Read && call.outcome == Outcome::Ok) {
        return None;
    }
    Some(finals.all(|read| {
        let begun: Vec<&&Operation> =
            calls.iter().filter(|call| call.kind != Kind::Read && call.invoke <= read.ret).collect();
        let over = |call: &Operation| call.outcome == Outcome::Ok && call.ret < read.invoke;
        if object == Object::Counter {
            let (certain, maybe): (Vec<&Operation>, Vec<&Operation>) =
                begun.iter().copied().copied().partition(|add| over(add));
            let maybe: Vec<i128> = maybe.iter().map(|add| number(&add.value)).collect();
            return has_subset_sum(&maybe, certain.iter().map(|add| number(&add.value)).sum(), number(&read.value));
        }
        let all: BTreeSet<&Value> = begun.iter().map(|call| &call.value).collect();
        let undone = |call: &Operation, by: Kind| {
            begun.iter().any(|other| other.kind == by && other.value == call.value && other.end() >= call.invoke)
        };
        let definitely = |item: &Value, kind: Kind, by: Kind| {
            begun.iter().any(|call| call.kind == kind && call.value == *item && over(call) && !undone(call, by))
        };
        let observed = items(&read.value);
        all.into_iter().all(|item| {
            let is_observed = observed.contains(item);
            let contradicted = if is_observed { (Kind::Remove, Kind::Add) } else { (Kind::Add, Kind::Remove) };
            !definitely(item, contradicted.0, contradicted.1)
        })
    }))
}

/// Returns whether every element enqueued before the last drain was delivered.
fn is_total_queue_valid(object: Object, calls: &[&Operation]) -> Option<bool> {
    let ok = |kind: Kind| calls.iter().copied().filter(move |call| call.kind == kind && call.outcome == Outcome::Ok);
    let unknown =
        |kind: Kind| calls.iter().filter(|call| call.kind == kind && call.outcome == Outcome::Unknown).count();
    let last_drain = ok(Kind::Drain).map(|drain| drain.invoke).max();
    let mut in_minus_out: BTreeMap<Value, i64> = BTreeMap::new();
    for put in ok(Kind::Enqueue).filter(|put| last_drain.is_none_or(|drain| put.ret < drain)) {
        *in_minus_out.entry(put.value.clone()).or_default() += 1;
    }
    for item in
        ok(Kind::Dequeue).map(|call| call.value.clone()).chain(ok(Kind::Drain).flat_map(|call| items(&call.value)))
    {
        *in_minus_out.entry(item).or_default() -= 1;
    }
    let lost: i64 = in_minus_out.values().filter(|count| **count > 0).sum();
    if lost == 0 {
        for put in ok(Kind::Enqueue).filter(|put| last_drain.is_some_and(|drain| put.ret >= drain)) {
            *in_minus_out.entry(put.value.clone()).or_default() += 1;
        }
        (object != Object::TotalQueue || in_minus_out.values().all(|count| *count <= 0)).then_some(true)
    } else if last_drain.is_none() || unknown(Kind::Drain) > 0 {
        None
    } else {
        Some(object != Object::TotalQueue && lost <= unknown(Kind::Dequeue) as i64)
    }
}
