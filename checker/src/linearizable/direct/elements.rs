//! Elements by number: who put each in, and whether it can be told apart from all others.

use super::{Broken, Key};
use crate::history::value::FastMap;
use crate::history::{Kind, OperationId, Outcome};
use crate::report::Anomaly;
use crate::{Value, explain};

/// Stands for no operation.
pub(super) const NOBODY: OperationId = OperationId::MAX;

/// One element.
#[derive(Clone, Copy, Debug)]
pub(super) struct Element {
    /// Who put it in; nobody if it was there at first.
    pub(super) putter: OperationId,
    /// Was it put in once and never taken out by name? Only such elements can be told apart.
    pub(super) is_single: bool,
}

/// The elements of one key.
#[derive(Default)]
pub(super) struct Elements<'a> {
    numbers: FastMap<&'a Value, u32>,
    pub(super) all: Vec<Element>,
}

impl<'a> Elements<'a> {
    /// An element is there at first, or put in; false if it was known before, and now cannot be told apart.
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

    /// An answer shows an element that nobody put in: was there a call that would have, and definitely failed?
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
