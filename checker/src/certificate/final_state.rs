//! Verifies counterexamples to eventual consistency: thin-air reads, and final reads with the wrong contents.

use std::collections::{BTreeSet, HashSet};

use super::Key;
use super::record::Record;
use crate::Value;
use crate::history::{Kind, NEVER, Operation, OperationId, Outcome, Time};
use crate::model::ModelKind;
use crate::model::rules::{Role, role};
use crate::report::Anomaly;

/// Maximum number of distinct counter sums that are enumerated.
const SUMS_MAX: usize = 1 << 18;

impl Record<'_> {
    /// Returns whether one of `calls` returned a value that no operation can have produced.
    pub(crate) fn shows_thin_air(&self, calls: &[OperationId]) -> bool {
        calls.iter().any(|id| {
            let key = &self.keys[self.history.operation(*id).key.0 as usize];
            match key.model {
                ModelKind::Register => key.shows_what_nobody_wrote(*id),
                ModelKind::Set => key.shows_what_nobody_put(*id) || key.lost_what_was_there(*id),
                ModelKind::Counter => key.is_no_sum(*id, false),
                ModelKind::Queue | ModelKind::UnorderedQueue | ModelKind::TotalQueue => key.shows_what_nobody_put(*id),
                _ => false,
            }
        })
    }

    /// Returns whether `calls` show a final state that is missing an update or contains a removed element.
    pub(crate) fn ends_wrong(&self, calls: &[OperationId]) -> bool {
        let of_key =
            |key: &Key<'_>| calls.iter().copied().filter(|id| key.ids.binary_search(id).is_ok()).collect::<Vec<_>>();
        self.keys.iter().any(|key| {
            let calls = of_key(key);
            let last = calls.first().copied().filter(|id| key.is_final(*id));
            match key.model {
                ModelKind::Set => last.is_some_and(|id| key.ends_with_wrong_elements(id)),
                ModelKind::Counter => last.is_some_and(|id| key.is_no_sum(id, true)),
                ModelKind::Queue | ModelKind::UnorderedQueue | ModelKind::TotalQueue => {
                    key.breaks_total(Anomaly::Lost, &calls)
                }
                _ => false,
            }
        })
    }
}

impl<'a> Key<'a> {
    fn calls(&self) -> impl Iterator<Item = &'a Operation> {
        let history = self.history;
        self.ids.iter().map(move |id| history.operation(*id))
    }

    /// Returns whether operation `id` observed a value that was never written. A swap counts as a write only if its
    /// expected value can have been present.
    fn shows_what_nobody_wrote(&self, id: OperationId) -> bool {
        let mut there: HashSet<&Value> = HashSet::from([&self.rules.init]);
        loop {
            let before = there.len();
            for other in self.ids {
                match role(self.history, *other, self.rules) {
                    Role::Write(value) => drop(there.insert(value)),
                    Role::Swap(expected, value) if there.contains(expected) => drop(there.insert(value)),
                    _ => {}
                }
            }
            if there.len() == before {
                break;
            }
        }
        match role(self.history, id, self.rules) {
            Role::Observe(value) => !there.contains(value),
            Role::Swap(value, _) => self.history.operation(id).outcome == Outcome::Ok && !there.contains(value),
            _ => false,
        }
    }

    /// Returns whether a read of a set without removals is missing an initial element.
    fn lost_what_was_there(&self, id: OperationId) -> bool {
        let read = self.history.operation(id);
        let is_read = read.kind == Kind::Read && read.outcome == Outcome::Ok && read.value != Value::Any;
        let shown = read.value.items().unwrap_or_default();
        let at_first = self.rules.init.items().unwrap_or_default();
        is_read
            && !self.calls().any(|call| call.kind == Kind::Remove)
            && !at_first.iter().all(|item| shown.contains(item))
    }

    /// Returns whether the value read is not the sum of any subset of the added amounts. For a final read, the subset
    /// must include every add that was acknowledged before the read began.
    fn is_no_sum(&self, id: OperationId, is_last: bool) -> bool {
        let read = self.history.operation(id);
        let shown = if read.value.is_absent() { Some(0) } else { read.value.as_integer() };
        let Some(shown) = shown.filter(|_| read.kind == Kind::Read && read.outcome == Outcome::Ok) else {
            return false;
        };
        let mut sums = BTreeSet::from([self.rules.init.as_integer().unwrap_or(0)]);
        let surely = |add: &Operation| is_last && add.end() != NEVER && add.ret < read.invoke;
        let adds = self.calls().filter(|add| add.kind == Kind::Add && add.outcome != Outcome::Fail);
        for add in adds.filter(|add| !is_last || add.invoke <= read.ret) {
            let amount = add.value.as_integer().unwrap_or(0);
            let more: BTreeSet<i128> = sums.iter().map(|sum| sum.saturating_add(amount)).collect();
            if surely(add) {
                sums = more;
            } else {
                sums.extend(more);
            }
            if sums.len() > SUMS_MAX {
                return false;
            }
        }
        !sums.contains(&shown)
    }

    /// Returns whether this is a final read. It must be marked as final or, if no read is marked, be its client's last
    /// read and start after all acknowledged writes.
    fn is_final(&self, id: OperationId) -> bool {
        let read = self.history.operation(id);
        let is_read =
            |call: &&Operation| call.kind == Kind::Read && call.outcome == Outcome::Ok && call.value != Value::Any;
        if self.calls().filter(is_read).any(|call| call.is_final) {
            return is_read(&read) && read.is_final;
        }
        let writes = self.calls().filter(|call| call.kind != Kind::Read && call.outcome == Outcome::Ok);
        let is_later =
            |call: &Operation| call.client == read.client && (call.invoke, call.ret) > (read.invoke, read.ret);
        is_read(&read)
            && writes.map(|write| write.ret).max().is_none_or(|over| read.invoke > over)
            && !self.calls().filter(is_read).any(is_later)
    }

    /// Returns whether a final read is missing an element that was definitely added last, or contains one that was
    /// definitely removed last.
    fn ends_with_wrong_elements(&self, id: OperationId) -> bool {
        let read = self.history.operation(id);
        let shown = read.value.items().unwrap_or_default();
        let at_first = self.rules.init.items().unwrap_or_default();
        let spans = |kind: Kind, item: &Value| -> Vec<(Time, Time)> {
            let is_meant = |call: &&Operation| {
                call.kind == kind && call.value == *item && call.outcome != Outcome::Fail && call.invoke <= read.ret
            };
            let first = (kind == Kind::Add && at_first.contains(item)).then_some((Time::MIN, Time::MIN));
            first.into_iter().chain(self.calls().filter(is_meant).map(|call| (call.invoke, call.end()))).collect()
        };
        let stands = |these: &[(Time, Time)], others: &[(Time, Time)]| {
            let is_last =
                |(start, end): &(Time, Time)| *end < read.invoke && others.iter().all(|(_, other)| other < start);
            these.iter().any(is_last)
        };
        let changed = self.calls().filter(|call| call.kind != Kind::Read).map(|call| &call.value);
        let items: BTreeSet<&Value> = changed.chain(at_first).collect();
        items.into_iter().any(|item| {
            let (adds, removes) = (spans(Kind::Add, item), spans(Kind::Remove, item));
            if shown.contains(item) { stands(&removes, &adds) } else { stands(&adds, &removes) }
        })
    }
}
