//! The verifiers' model of an unordered queue.
//!
//! The element taken by a dequeue with an unknown outcome is chosen lazily. Each such dequeue records how many elements
//! had been enqueued before it, and each must be matched with a distinct element among those.

use crate::Value;

/// The state of an unordered queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Bag<'a> {
    /// Every enqueued element in order, or `None` once a dequeue has returned it.
    came: Vec<Option<&'a Value>>,
    /// For each dequeue of an unknown element, the number of elements enqueued before it, in ascending order.
    unseen: Vec<usize>,
}

impl<'a> Bag<'a> {
    pub(super) fn of(items: &'a [Value]) -> Self {
        Bag { came: items.iter().map(Some).collect(), unseen: Vec::new() }
    }

    pub(super) fn of_each(items: impl Iterator<Item = &'a Value>) -> Self {
        Bag { came: items.map(Some).collect(), unseen: Vec::new() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.came.len() * size_of::<Option<&Value>>() + self.unseen.len() * size_of::<usize>()
    }

    pub(super) fn put(&mut self, value: &'a Value) {
        self.came.push(Some(value));
    }

    /// Dequeues an unknown element, or nothing if none is available.
    pub(super) fn take_any(&mut self) {
        self.unseen.push(self.came.len());
        if !self.is_possible() {
            self.unseen.pop();
        }
    }

    /// Dequeues the most recent occurrence of `value`, leaving earlier ones for the unknown dequeues that could take
    /// only those. Returns whether that is possible.
    pub(super) fn take(&mut self, value: &Value) -> bool {
        match self.came.iter().rposition(|one| *one == Some(value)) {
            Some(at) => {
                self.came[at] = None;
                self.is_possible()
            }
            None => false,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.came.iter().flatten().count() == self.unseen.len()
    }

    /// Returns whether every unknown dequeue can be matched with a distinct element enqueued before it.
    fn is_possible(&self) -> bool {
        let mut there = 0;
        let mut at = 0;
        self.unseen.iter().enumerate().all(|(taken, until)| {
            there += self.came[at..*until].iter().flatten().count();
            at = *until;
            there > taken
        })
    }
}
