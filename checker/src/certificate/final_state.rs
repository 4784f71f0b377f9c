//! Verifies counterexamples to eventual consistency: thin-air reads, and final reads with the wrong contents.

use std::collections::{BTreeSet, HashSet};

use super::KeyVerifier;
use super::record::HistoryVerifier;
use crate::Value;
use crate::history::{Kind, NEVER, Operation, OperationId, Outcome, Time};
use crate::model::ModelKind;
use crate::model::rules::{Role, role};
use crate::report::Anomaly;

/// Maximum number of distinct counter sums that are enumerated.
const SUMS_MAX: usize = 1 << 18;

impl HistoryVerifier<'_> {
    /// Returns whether one of `calls` returned a value that no operation can have produced.
    pub(crate) fn has_thin_air_read(&self, calls: &[OperationId]) -> bool {
        calls.iter().any(|id| {
            let key = &self.keys[self.history.operation(*id).key.0 as usize];
            match key.model {
                ModelKind::Register => key.observes_unwritten_value(*id),
                ModelKind::Set => key.returns_uninserted_element(*id) || key.misses_initial_element(*id),
                ModelKind::Counter => key.is_impossible_sum(*id, false),
                ModelKind::Queue | ModelKind::UnorderedQueue | ModelKind::TotalQueue => {
                    key.returns_uninserted_element(*id)
                }
                _ => false,
            }
        })
    }

    /// Returns whether `calls` show a final state that is missing an update, contains a removed element, or differs
    /// between replicas.
    pub(crate) fn has_wrong_final_state(&self, calls: &[OperationId]) -> bool {
        let of_key = |key: &KeyVerifier<'_>| {
            calls.iter().copied().filter(|id| key.ids.binary_search(id).is_ok()).collect::<Vec<_>>()
        };
        self.keys.iter().any(|key| {
            let calls = of_key(key);
            let final_read = calls.first().copied().filter(|id| key.is_final_read(*id));
            key.shows_divergence(&calls)
                || match key.model {
                    ModelKind::Set => final_read.is_some_and(|id| key.final_read_has_wrong_elements(id)),
                    ModelKind::Counter => final_read.is_some_and(|id| key.is_impossible_sum(id, true)),
                    ModelKind::Queue | ModelKind::UnorderedQueue | ModelKind::TotalQueue => {
                        key.violates_total_queue(Anomaly::Lost, &calls)
                    }
                    _ => false,
                }
        })
    }
}

impl<'a> KeyVerifier<'a> {
    fn key_operations(&self) -> impl Iterator<Item = &'a Operation> {
        let history = self.history;
        self.ids.iter().map(move |id| history.operation(*id))
    }

    /// Returns whether operation `id` observed a value that was never written. A swap counts as a write only if its
    /// expected value can have been present.
    fn observes_unwritten_value(&self, id: OperationId) -> bool {
        let mut possible_values: HashSet<&Value> = HashSet::from([&self.rules.init]);
        loop {
            let before = possible_values.len();
            for other in self.ids {
                match role(self.history, *other, self.rules) {
                    Role::Write(value) => _ = possible_values.insert(value),
                    Role::Swap(expected, value) if possible_values.contains(expected) => {
                        possible_values.insert(value);
                    }
                    _ => {}
                }
            }
            if possible_values.len() == before {
                break;
            }
        }
        match role(self.history, id, self.rules) {
            Role::Observe(value) => !possible_values.contains(value),
            Role::Swap(value, _) => {
                self.history.operation(id).outcome == Outcome::Ok && !possible_values.contains(value)
            }
            _ => false,
        }
    }

    /// Returns whether a read of a set without removals is missing an initial element.
    fn misses_initial_element(&self, id: OperationId) -> bool {
        let read = self.history.operation(id);
        let is_read = read.kind == Kind::Read && read.outcome == Outcome::Ok && read.value != Value::Any;
        let observed = read.value.items().unwrap_or_default();
        let initial_items = self.rules.init.items().unwrap_or_default();
        is_read
            && !self.key_operations().any(|call| call.kind == Kind::Remove)
            && !initial_items.iter().all(|item| observed.contains(item))
    }

    /// Returns whether the value read is not the sum of any subset of the added amounts. For a final read, the subset
    /// must include every add that was acknowledged before the read began.
    fn is_impossible_sum(&self, id: OperationId, is_final_sum: bool) -> bool {
        let read = self.history.operation(id);
        let observed = if read.value.is_absent() { Some(0) } else { read.value.as_integer() };
        let Some(observed) = observed.filter(|_| read.kind == Kind::Read && read.outcome == Outcome::Ok) else {
            return false;
        };
        let mut sums = BTreeSet::from([self.rules.init.as_integer().unwrap_or(0)]);
        let is_certain = |add: &Operation| is_final_sum && add.end() != NEVER && add.ret < read.invoke;
        let adds = self.key_operations().filter(|add| add.kind == Kind::Add && add.outcome != Outcome::Fail);
        for add in adds.filter(|add| !is_final_sum || add.invoke <= read.ret) {
            let amount = add.value.as_integer().unwrap_or(0);
            let more: BTreeSet<i128> = sums.iter().map(|sum| sum.saturating_add(amount)).collect();
            if is_certain(add) {
                sums = more;
            } else {
                sums.extend(more);
            }
            if sums.len() > SUMS_MAX {
                return false;
            }
        }
        !sums.contains(&observed)
    }

    /// Returns whether this is a final read. It must be marked as final or, if no read is marked, be its client's last
    /// read and start after all acknowledged writes.
    fn is_final_read(&self, id: OperationId) -> bool {
        let read = self.history.operation(id);
        let is_read =
            |call: &&Operation| call.kind == Kind::Read && call.outcome == Outcome::Ok && call.value != Value::Any;
        if self.key_operations().filter(is_read).any(|call| call.is_final) {
            return is_read(&read) && read.is_final;
        }
        let writes = self.key_operations().filter(|call| call.kind != Kind::Read && call.outcome == Outcome::Ok);
        let is_later =
            |call: &Operation| call.client == read.client && (call.invoke, call.ret) > (read.invoke, read.ret);
        is_read(&read)
            && writes.map(|write| write.ret).max().is_none_or(|last_write_end| read.invoke > last_write_end)
            && !self.key_operations().filter(is_read).any(is_later)
    }

    /// Returns whether a final read is missing an element that was definitely added last, or contains one that was
    /// definitely removed last.
    fn final_read_has_wrong_elements(&self, id: OperationId) -> bool {
        let read = self.history.operation(id);
        let observed = read.value.items().unwrap_or_default();
        let initial_items = self.rules.init.items().unwrap_or_default();
        let spans = |kind: Kind, item: &Value| -> Vec<(Time, Time)> {
            let is_relevant = |call: &&Operation| {
                call.kind == kind && call.value == *item && call.outcome != Outcome::Fail && call.invoke <= read.ret
            };
            let first = (kind == Kind::Add && initial_items.contains(item)).then_some((Time::MIN, Time::MIN));
            first
                .into_iter()
                .chain(self.key_operations().filter(is_relevant).map(|call| (call.invoke, call.end())))
                .collect()
        };
        let is_definitely_last = |these: &[(Time, Time)], others: &[(Time, Time)]| {
            let is_last =
                |(start, end): &(Time, Time)| *end < read.invoke && others.iter().all(|(_, other)| other < start);
            these.iter().any(is_last)
        };
        let changed = self.key_operations().filter(|call| call.kind != Kind::Read).map(|call| &call.value);
        let items: BTreeSet<&Value> = changed.chain(initial_items).collect();
        items.into_iter().any(|item| {
            let (adds, removes) = (spans(Kind::Add, item), spans(Kind::Remove, item));
            if observed.contains(item) {
                is_definitely_last(&removes, &adds)
            } else {
                is_definitely_last(&adds, &removes)
            }
        })
    }
}
