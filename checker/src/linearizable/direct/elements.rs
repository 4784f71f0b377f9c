//! Numbers the elements of a set or queue, and records which operation inserted each and whether it is unique.

use super::{Counterexample, KeyContext};
use crate::history::value::FastMap;
use crate::history::{Kind, OperationId, Outcome};
use crate::report::Anomaly;
use crate::{Value, explain};

/// Sentinel for a missing operation.
pub(super) const NO_OPERATION: OperationId = OperationId::MAX;

/// One element.
#[derive(Clone, Copy, Debug)]
pub(super) struct Element {
    /// The operation that inserted it, or `NO_OPERATION` for an initial element.
    pub(super) inserted_by: OperationId,
    /// Whether it was inserted exactly once and never removed by value. Only such elements can be tracked individually.
    pub(super) is_unique: bool,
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
    pub(super) fn insert(&mut self, value: &'a Value, inserted_by: OperationId) -> bool {
        let next = self.all.len() as u32;
        let number = *self.numbers.entry(value).or_insert(next);
        if number == next {
            self.all.push(Element { inserted_by, is_unique: true });
            return true;
        }
        self.all[number as usize].is_unique = false;
        false
    }

    pub(super) fn find(&self, value: &Value) -> Option<u32> {
        self.numbers.get(value).copied()
    }

    /// Builds the counterexample for a result that contains an element that was never inserted. It is an aborted read
    /// if an insertion of that element definitely failed.
    pub(super) fn never_inserted(key: &KeyContext<'_>, observer: OperationId, value: &Value) -> Counterexample {
        let failed = key.ids.iter().copied().find(|id| {
            let operation = key.history.operation(*id);
            let is_insert = matches!(operation.kind, Kind::Add | Kind::Enqueue);
            is_insert && operation.outcome == Outcome::Fail && operation.value == *value
        });
        let anomaly = if failed.is_some() { Anomaly::AbortedRead } else { Anomaly::NeverWritten };
        let explanation = explain::never_inserted(key.history, observer, value, failed);
        Counterexample {
            anomaly,
            operations: [observer].into_iter().chain(failed).collect(),
            elements: vec![value.clone()],
            explanation,
        }
    }
}
