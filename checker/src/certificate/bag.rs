//! The verifiers' model of an unordered queue.
//!
//! The element taken by a dequeue with an unknown outcome is chosen lazily. Each such dequeue records how many elements
//! had been enqueued before it, and each must be matched with a distinct element among those.

use crate::Value;

/// The state of an unordered queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Bag<'a> {
    /// Every enqueued element in order, or `None` once a dequeue has returned it.
    enqueued: Vec<Option<&'a Value>>,
    /// For each dequeue of an unknown element, the number of elements enqueued before it, in ascending order.
    unknown_dequeues: Vec<usize>,
}

impl<'a> Bag<'a> {
    pub(super) fn from_slice(items: &'a [Value]) -> Self {
        Bag { enqueued: items.iter().map(Some).collect(), unknown_dequeues: Vec::new() }
    }

    pub(super) fn from_elements(items: impl Iterator<Item = &'a Value>) -> Self {
        Bag { enqueued: items.map(Some).collect(), unknown_dequeues: Vec::new() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.enqueued.len() * size_of::<Option<&Value>>() + self.unknown_dequeues.len() * size_of::<usize>()
    }

    pub(super) fn put(&mut self, value: &'a Value) {
        self.enqueued.push(Some(value));
    }

    /// Dequeues an unknown element, or nothing if none is available.
    pub(super) fn take_any(&mut self) {
        self.unknown_dequeues.push(self.enqueued.len());
        if !self.is_possible() {
            self.unknown_dequeues.pop();
        }
    }

    /// Dequeues the most recent occurrence of `value`, leaving earlier ones for the unknown dequeues that could take
    /// only those. Returns whether that is possible.
    pub(super) fn take(&mut self, value: &Value) -> bool {
        match self.enqueued.iter().rposition(|one| *one == Some(value)) {
            Some(at) => {
                self.enqueued[at] = None;
                self.is_possible()
            }
            None => false,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.enqueued.iter().flatten().count() == self.unknown_dequeues.len()
    }

    /// Returns whether every unknown dequeue can be matched with a distinct element enqueued before it.
    fn is_possible(&self) -> bool {
        let mut available = 0;
        let mut at = 0;
        self.unknown_dequeues.iter().enumerate().all(|(taken, until)| {
            available += self.enqueued[at..*until].iter().flatten().count();
            at = *until;
            available > taken
        })
    }
}
