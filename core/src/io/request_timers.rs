//! The timers of the requests in flight. Nearly all are cancelled before they are due, so that must be cheap.
//!
//! A deadline is stored by the request's slot, and again in deadline order: in a queue if it is the latest so far, and
//! otherwise in a heap. Cancelling only clears the slot. The outdated entry is dropped when it comes to the front.

use crate::types::id::RequestId;
use crate::types::time::Instant;
use alloc::collections::{BinaryHeap, VecDeque};
use alloc::vec::Vec;
use core::cmp::Reverse;

/// A deadline, with the counter and the slot of its request.
type Entry = (Instant, u64, u32);

/// See the module documentation. The first entries of `queue` and `heap` are never outdated.
#[derive(Clone, Debug, Default)]
pub(super) struct RequestTimers {
    by_slot: Vec<Option<(Instant, RequestId)>>,
    queue: VecDeque<Entry>,
    heap: BinaryHeap<Reverse<Entry>>,
}

impl RequestTimers {
    pub(super) fn set(&mut self, request: RequestId, at: Instant) {
        let slot = request.slot as usize;
        if self.by_slot.len() <= slot {
            self.by_slot.resize(slot + 1, None);
        }
        if self.by_slot[slot].replace((at, request)).is_some() {
            self.drop_outdated();
        }

        let entry = (at, request.counter, request.slot);
        match self.queue.back() {
            Some(last) if entry < *last => self.heap.push(Reverse(entry)),
            Some(_) | None => self.queue.push_back(entry),
        }
    }

    pub(super) fn cancel(&mut self, request: RequestId) {
        if self.deadline(request).is_some() {
            self.by_slot[request.slot as usize] = None;
            self.drop_outdated();
        }
    }

    pub(super) fn deadline(&self, request: RequestId) -> Option<Instant> {
        let (at, holder) = self.by_slot.get(request.slot as usize)?.as_ref()?;
        (holder.counter == request.counter).then_some(*at)
    }

    #[inline]
    pub(super) fn earliest(&self) -> Option<(Instant, RequestId)> {
        let (_, _, slot) = self.queue.front().into_iter().chain(self.heap.peek().map(|Reverse(entry)| entry)).min()?;
        self.by_slot[*slot as usize]
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Instant, RequestId)> {
        self.by_slot.iter().flatten().copied()
    }

    fn drop_outdated(&mut self) {
        let is_outdated = |&(at, counter, slot): &Entry| {
            self.by_slot[slot as usize].is_none_or(|(set_for, request)| (set_for, request.counter) != (at, counter))
        };

        while self.queue.pop_front_if(|entry| is_outdated(entry)).is_some() {}
        while self.heap.peek().is_some_and(|Reverse(entry)| is_outdated(entry)) {
            self.heap.pop();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::id::{Boot, Incarnation};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn earliest_timer_is_the_minimum_of_all(steps in prop::collection::vec((0..12_u64, prop::option::of(0..6_u64)), 0..60)) {
            let mut timers = RequestTimers::default();
            for (counter, micros) in steps {
                let request = RequestId { incarnation: Incarnation(1), boot: Boot(1), counter, slot: counter as u32 % 5 };
                let at = micros.map(Instant::from_micros);
                match at {
                    Some(at) => timers.set(request, at),
                    None => timers.cancel(request),
                }
                prop_assert_eq!(timers.deadline(request), at);
                prop_assert_eq!(timers.earliest(), timers.iter().min());
            }
        }
    }
}
