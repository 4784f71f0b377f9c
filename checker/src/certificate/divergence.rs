//! Verifies counterexamples to convergence: two final reads that differ, or one that has lost a write of a register.

use super::{KeyVerifier, text};
use crate::Value;
use crate::history::{Kind, Operation, OperationId, Outcome};
use crate::model::ModelKind;

impl KeyVerifier<'_> {
    /// Returns whether `calls` are a read that is marked final, and another one or a write that contradicts it.
    pub(super) fn shows_divergence(&self, calls: &[OperationId]) -> bool {
        let [read, other] = calls else { return false };
        let (read, other) = (self.history.operation(*read), self.history.operation(*other));
        let is_final = |read: &Operation| {
            read.is_final && read.kind == Kind::Read && read.outcome == Outcome::Ok && read.value != Value::Any
        };
        let is_register = matches!(self.model, ModelKind::Register | ModelKind::Kv);
        match (is_final(read), is_final(other)) {
            (true, true) if is_register || matches!(self.model, ModelKind::Set | ModelKind::Counter) => {
                !self.may_lead_to(read, other) && !self.may_lead_to(other, read)
            }
            (true, false) => is_register && self.has_lost(read, other),
            _ => false,
        }
    }

    fn writes(&self) -> impl Iterator<Item = &Operation> {
        let all = self.ids.iter().map(|id| self.history.operation(*id));
        all.filter(|write| write.kind != Kind::Read && write.outcome != Outcome::Fail)
    }

    /// Returns whether each difference between two reads has a write that may take effect after one and before the other.
    fn may_lead_to(&self, from: &Operation, to: &Operation) -> bool {
        let has_write = |is_wanted: &dyn Fn(&Operation) -> bool| {
            self.writes()
                .any(|write| from.invoke.max(write.invoke) <= to.ret && from.invoke <= write.end() && is_wanted(write))
        };
        let number = |operation: &Operation| operation.value.as_integer().unwrap_or(0);
        let covers = |one: &Operation, other: &Operation, kind: Kind| {
            one.value.items().unwrap_or_default().iter().all(|item| {
                other.value.items().is_some_and(|items| items.contains(item))
                    || has_write(&|write| write.kind == kind && write.value == *item)
            })
        };
        match self.model {
            ModelKind::Set => covers(to, from, Kind::Add) && covers(from, to, Kind::Remove),
            ModelKind::Counter => {
                number(from) == number(to) || has_write(&|add| number(add).cmp(&0) == number(to).cmp(&number(from)))
            }
            _ => from.value == to.value || has_write(&|write| write.kind == Kind::Append || write.value == to.value),
        }
    }

    /// Returns whether `write` was acknowledged before `read` began, and no order of the writes explains its absence.
    fn has_lost(&self, read: &Operation, write: &Operation) -> bool {
        if write.kind == Kind::Read || write.outcome != Outcome::Ok || write.ret >= read.invoke {
            return false;
        }
        if self.writes().all(|other| other.kind == Kind::Append) {
            let (whole, part) = (text(&read.value).unwrap_or_default(), text(&write.value).unwrap_or_default());
            return !(0..=whole.len()).any(|at| whole[at..].starts_with(&part));
        }
        read.value == self.rules.init
            && self.writes().all(|other| {
                if other.kind == Kind::Append { read.value.is_absent() } else { other.value != read.value }
            })
    }
}
