//! Oracle for convergence: compares every pair of reads that are marked final.

use std::collections::BTreeSet;

use quorate_checker::levels::Object;
use quorate_checker::{Kind, Operation, Outcome, Value};

use super::reference_models::{items, number};

/// Returns whether the final reads of one key have converged, or `None` if the history does not decide it.
pub(crate) fn has_converged(object: Object, key: u32, all: &[Operation]) -> Option<bool> {
    let of_key = || all.iter().filter(|call| call.key.0 == key);
    let marked = || of_key().filter(|call| call.kind == Kind::Read && call.is_final);
    let reads = || marked().filter(|read| read.outcome == Outcome::Ok);
    let writes = || of_key().filter(|call| call.kind != Kind::Read && call.outcome != Outcome::Fail);

    if matches!(object, Object::Register | Object::Text) {
        let text = |value: &Value| String::from_utf8_lossy(value.as_bytes().unwrap_or_default()).into_owned();
        let only_appends = writes().all(|write| write.kind == Kind::Append);
        // The generated keys start absent, and are never deleted.
        let lacks = |read: &Operation, write: &Operation| {
            read.value.is_absent() || only_appends && !text(&read.value).contains(&text(&write.value))
        };
        if reads().any(|read| writes().any(|write| write.end() < read.invoke && lacks(read, write))) {
            return Some(false);
        }
        if marked().next().is_some() && reads().next().is_none() {
            return None;
        }
    }

    // The writes that are needed to get from one result to the other. Any one of each list will do.
    let needed = |from: &Value, to: &Value| -> Vec<Vec<&Operation>> {
        let matching = |is_match: &dyn Fn(&Operation) -> bool| writes().filter(|write| is_match(write)).collect();
        match object {
            _ if from == to => Vec::new(),
            Object::Counter => vec![matching(&|add| number(&add.value) * (number(to) - number(from)) > 0)],
            Object::GrowOnlySet | Object::Set => {
                let [from, to] = [from, to].map(|value| BTreeSet::from_iter(items(value)));
                let kind = |item| if to.contains(item) { Kind::Add } else { Kind::Remove };
                let changed = from.symmetric_difference(&to);
                changed.map(|item| matching(&|write| (write.kind, &write.value) == (kind(item), item))).collect()
            }
            _ => vec![matching(&|write| write.value == *to || write.kind == Kind::Append)],
        }
    };
    let is_explained = |from: &Operation, to: &Operation| {
        let fits = |write: &&Operation| (from.invoke..=to.ret).any(|time| (write.invoke..=write.end()).contains(&time));
        needed(&from.value, &to.value).iter().all(|candidates| candidates.iter().any(fits))
    };
    if reads().any(|one| reads().any(|other| !is_explained(one, other) && !is_explained(other, one))) {
        return Some(false);
    }
    reads().all(|one| reads().all(|other| one.value == other.value)).then_some(true)
}
