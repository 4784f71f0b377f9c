//! Numbers the elements of a set or queue, and records which operation inserted each and whether it is unique.

use super::{Broken, Key};
use crate::history::value::FastMap;
use crate::history::{Kind, OperationId, Outcome};
use crate::report::Anomaly;
use crate::{Value, explain};

/// Sentinel for a missing operation.
pub(super) const NOBODY: OperationId = OperationId::MAX;

/// One element.
#[derive(Clone, Copy, Debug)]
pub(super) struct Element {
    /// The operation that inserted it, or `NO_OPERATION` for an initial element.
    pub(super) putter: OperationId,
    /// Whether it was inserted exactly once and never removed by value. Only such elements can be tracked individually.
    pub(super) is_single: bool,
}

/// The elements of one key.
#[derive(Default)]
pub(super) struct Elements<'a> {
    numbers: FastMap<&'a Value, u32>,
    pub(super) all: Vec<Element>,
}

impl<'a> Elements<'a> {
    /// Registers an initial or inserted element. Returns `false` if it was already known, in which case it is no longer
    /// unique.
    pub(super) fn put(&mut self, value: &'a Value, putter: OperationId) -> bool {
        let next = self.all.len() as u32;
        let number = *self.numbers.entry(value).or_insert(next);
        if number == next {
            self.all.push(Element { putter, is_single: true });
            return true;
        }
        self.all[number as usize].is_single = false;
        false
    }

    pub(super) fn find(&self, value: &Value) -> Option<u32> {
        self.numbers.get(value).copied()
    }

    /// Builds the counterexample for a result that contains an element that was never inserted. It is an aborted read
    /// if an insertion of that element definitely failed.
    pub(super) fn never_put(key: &Key<'_>, answer: OperationId, value: &Value) -> Broken {
        let failed = key.ids.iter().copied().find(|id| {
            let operation = key.history.operation(*id);
            let puts = matches!(operation.kind, Kind::Add | Kind::Enqueue);
            puts && operation.outcome == Outcome::Fail && operation.value == *value
        });
        let anomaly = if failed.is_some() { Anomaly::AbortedRead } else { Anomaly::NeverWritten };
        let words = explain::never_put(key.history, answer, value, failed);
        Broken { anomaly, operations: [answer].into_iter().chain(failed).collect(), about: vec![value.clone()], words }
    }
}
