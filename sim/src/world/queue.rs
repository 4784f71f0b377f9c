//! The event queue: a priority queue of packed keys over a table of events.
//!
//! A key packs the time, a tie-break and the slot into one `u128`, so ordering two events takes one comparison. The
//! tie-break derives from the seed, so simultaneous events run in a pseudo-random order, and each seed explores a
//! different one.
//!
//! For up to a few thousand pending events, the binary heap is the fastest structure in the standard library. Most
//! distant events (planned operations and timeouts) are pushed in order, and go to a separate FIFO queue. That costs no
//! comparisons and keeps the heap small.

use crate::table::Table;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

/// The pending events, earliest first.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(bound(deserialize = "E: Clone + Deserialize<'de>"))]
pub(crate) struct Queue<E> {
    keys: BinaryHeap<Reverse<u128>>,
    /// Keys that were pushed in ascending order, and so need no heap.
    line: VecDeque<u128>,
    events: Table<Option<E>>,
    /// Empty slots; the last is reused first. Snapshots include this list, because events with equal tie-breaks run in
    /// slot order.
    free: Vec<u32>,
}

impl<E> Default for Queue<E> {
    fn default() -> Self {
        Self { keys: BinaryHeap::new(), line: VecDeque::new(), events: Table::default(), free: Vec::new() }
    }
}

impl<E: Clone> Queue<E> {
    /// Adds an event. Of two simultaneous events, the one with the lower `tie` comes first.
    pub(crate) fn push(&mut self, at: u64, tie: u32, event: E) {
        let slot = match self.free.pop() {
            Some(slot) => {
                self.events[slot as usize] = Some(event);
                slot
            }
            None => {
                self.events.push(Some(event));
                self.events.len() as u32 - 1
            }
        };
        let key = u128::from(at) << 64 | u128::from(tie) << 32 | u128::from(slot);
        match self.line.back() {
            Some(last) if key < *last => self.keys.push(Reverse(key)),
            Some(_) | None => self.line.push_back(key),
        }
    }

    /// Removes and returns the earliest event.
    pub(crate) fn pop(&mut self) -> Option<(u64, E)> {
        let in_line = self.soonest()? == self.line.front().copied().unwrap_or(u128::MAX);
        let key = if in_line { self.line.pop_front() } else { self.keys.pop().map(|Reverse(key)| key) }?;
        let slot = key as u32;
        self.free.push(slot);
        let event = self.events[slot as usize].take().expect("every key refers to an event");
        Some(((key >> 64) as u64, event))
    }

    /// Returns the earliest event without removing it.
    pub(crate) fn peek(&self) -> Option<(u64, &E)> {
        let key = self.soonest()?;
        Some(((key >> 64) as u64, self.events[key as u32 as usize].as_ref()?))
    }

    fn soonest(&self) -> Option<u128> {
        let heaped = self.keys.peek().map(|Reverse(key)| *key);
        heaped.into_iter().chain(self.line.front().copied()).min()
    }

    /// Removes and returns all events that match `predicate`, earliest first.
    pub(crate) fn extract(&mut self, which: impl Fn(&E) -> bool) -> Vec<(u64, E)> {
        let events = &mut self.events;
        let is_taken = |key: u128| events[key as u32 as usize].as_ref().is_some_and(&which);
        // Sort the keys, so that the order of the free slots does not depend on the heap's internal layout.
        let pending = self.keys.iter().map(|Reverse(key)| *key).chain(self.line.iter().copied());
        let mut keys: Vec<u128> = pending.filter(|key| is_taken(*key)).collect();
        keys.sort_unstable();
        self.keys.retain(|Reverse(key)| keys.binary_search(key).is_err());
        self.line.retain(|key| keys.binary_search(key).is_err());
        let mut take = |key: u128| {
            self.free.push(key as u32);
            Some(((key >> 64) as u64, events[key as u32 as usize].take()?))
        };
        keys.into_iter().filter_map(&mut take).collect()
    }

    /// Returns whether any pending event matches `predicate`. Scans all events.
    pub(crate) fn any(&self, which: impl Fn(&E) -> bool) -> bool {
        self.events.iter().flatten().any(which)
    }

    /// Returns whether no events are pending.
    #[cfg(test)]
    fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.line.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_come_by_time_then_by_tie() {
        let mut queue = Queue::default();
        for (at, tie, name) in [(5, 9, "d"), (5, 1, "c"), (0, 7, "a"), (u64::MAX, 0, "e"), (4, u32::MAX, "b")] {
            queue.push(at, tie, name);
        }
        let order: Vec<_> = std::iter::from_fn(|| queue.pop()).map(|(_, name)| name).collect();
        assert_eq!(order, ["a", "b", "c", "d", "e"]);
        assert!(queue.is_empty());
    }

    #[test]
    fn what_is_taken_out_never_comes() {
        let mut queue = Queue::default();
        (0..20u64).for_each(|at| queue.push(at / 2, 0, at));
        let taken: Vec<u64> = queue.extract(|event| event % 3 == 0).into_iter().map(|(_, event)| event).collect();
        assert_eq!(taken, [0, 3, 6, 9, 12, 15, 18]);
        queue.push(3, 1, 99);
        let rest: Vec<u64> = std::iter::from_fn(|| queue.pop()).map(|(_, event)| event).collect();
        assert_eq!(rest.len(), 14);
        assert!(rest.iter().all(|event| *event == 99 || event % 3 != 0));
    }
}
