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
    heap: BinaryHeap<Reverse<u128>>,
    /// Keys that were pushed in ascending order, and so need no heap.
    in_order: VecDeque<u128>,
    events: Table<Option<E>>,
    /// Empty slots; the last is reused first. Snapshots include this list, because events with equal tie-breaks run in
    /// slot order.
    free: Vec<u32>,
    /// See [`Self::set_external`].
    external: Option<(u64, E)>,
}

impl<E> Default for Queue<E> {
    fn default() -> Self {
        Self {
            heap: BinaryHeap::new(),
            in_order: VecDeque::new(),
            events: Table::default(),
            free: Vec::new(),
            external: None,
        }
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
        match self.in_order.back() {
            Some(last) if key < *last => self.heap.push(Reverse(key)),
            Some(_) | None => self.in_order.push_back(key),
        }
    }

    /// Sets the one event that follows all others of its time. It takes no slot, so their order does not depend on how
    /// early it is set. Only [`Self::pop`] and [`Self::peek`] see it.
    pub(crate) fn set_external(&mut self, at: u64, event: E) {
        self.external = Some((at, event));
    }

    fn is_external_next(&self) -> bool {
        self.external.as_ref().is_some_and(|(at, _)| self.earliest_key().is_none_or(|key| *at < (key >> 64) as u64))
    }

    /// Removes and returns the earliest event.
    pub(crate) fn pop(&mut self) -> Option<(u64, E)> {
        if self.is_external_next() {
            return self.external.take();
        }
        let is_in_order_queue = self.earliest_key()? == self.in_order.front().copied().unwrap_or(u128::MAX);
        let key = if is_in_order_queue { self.in_order.pop_front() } else { self.heap.pop().map(|Reverse(key)| key) }?;
        let slot = key as u32;
        self.free.push(slot);
        let event = self.events[slot as usize].take().expect("every key refers to an event");
        Some(((key >> 64) as u64, event))
    }

    /// Returns the earliest event without removing it.
    pub(crate) fn peek(&self) -> Option<(u64, &E)> {
        if self.is_external_next() {
            return self.external.as_ref().map(|(at, event)| (*at, event));
        }
        let key = self.earliest_key()?;
        Some(((key >> 64) as u64, self.events[key as u32 as usize].as_ref()?))
    }

    fn earliest_key(&self) -> Option<u128> {
        let heap_min = self.heap.peek().map(|Reverse(key)| *key);
        heap_min.into_iter().chain(self.in_order.front().copied()).min()
    }

    /// Removes and returns all events that match `predicate`, earliest first.
    pub(crate) fn extract(&mut self, predicate: impl Fn(&E) -> bool) -> Vec<(u64, E)> {
        let events = &mut self.events;
        let is_match = |key: u128| events[key as u32 as usize].as_ref().is_some_and(&predicate);
        // Sort the keys, so that the order of the free slots does not depend on the heap's internal layout.
        let pending = self.heap.iter().map(|Reverse(key)| *key).chain(self.in_order.iter().copied());
        let mut keys: Vec<u128> = pending.filter(|key| is_match(*key)).collect();
        keys.sort_unstable();
        self.heap.retain(|Reverse(key)| keys.binary_search(key).is_err());
        self.in_order.retain(|key| keys.binary_search(key).is_err());
        let mut take = |key: u128| {
            self.free.push(key as u32);
            Some(((key >> 64) as u64, events[key as u32 as usize].take()?))
        };
        keys.into_iter().filter_map(&mut take).collect()
    }

    /// Returns whether any pending event matches `predicate`. Scans all events.
    pub(crate) fn any(&self, predicate: impl Fn(&E) -> bool) -> bool {
        self.events.iter().flatten().any(predicate)
    }

    /// Returns whether no events are pending.
    #[cfg(test)]
    fn is_empty(&self) -> bool {
        self.heap.is_empty() && self.in_order.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_ordered_by_time_then_tie_break() {
        let mut queue = Queue::default();
        for (at, tie, name) in [(5, 9, "d"), (5, 1, "c"), (0, 7, "a"), (u64::MAX, 0, "e"), (4, u32::MAX, "b")] {
            queue.push(at, tie, name);
        }
        let order: Vec<_> = std::iter::from_fn(|| queue.pop()).map(|(_, name)| name).collect();
        assert_eq!(order, ["a", "b", "c", "d", "e"]);
        assert!(queue.is_empty());
    }

    #[test]
    fn extracted_events_are_never_popped() {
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
