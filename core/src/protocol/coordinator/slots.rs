//! A slab of requests in flight. Each keeps its slot until it finishes, and the most recently freed slot is reused
//! first.
//!
//! A handler takes a request out of its slot, so that it can borrow the coordinator too, and then puts it back or frees
//! the slot. The entries are boxed, so this moves only a pointer.
//!
//! Unlike the `slab` crate, it serializes the order of its free list. Slot numbers appear in messages, so a node
//! restored from a snapshot must allocate the same ones as the original.

use alloc::boxed::Box;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Slots<T> {
    entries: Vec<Option<Box<T>>>,
    /// The free slots; the last one is used next.
    free: Vec<u32>,
}

impl<T> Default for Slots<T> {
    fn default() -> Self {
        Self { entries: Vec::new(), free: Vec::new() }
    }
}

impl<T> Slots<T> {
    /// Returns an unused slot, for [`Self::put`] or [`Self::free`].
    pub(super) fn reserve(&mut self) -> u32 {
        self.free.pop().unwrap_or_else(|| {
            self.entries.push(None);
            self.entries.len() as u32 - 1
        })
    }

    /// Takes a slot's entry if it is the wanted one. The slot stays reserved.
    pub(super) fn take_if(&mut self, slot: u32, is_wanted: impl FnOnce(&T) -> bool) -> Option<Box<T>> {
        self.entries.get_mut(slot as usize)?.take_if(|entry| is_wanted(entry))
    }

    pub(super) fn put(&mut self, slot: u32, entry: Box<T>) {
        assert!(self.entries[slot as usize].replace(entry).is_none(), "a reserved slot is empty");
    }

    pub(super) fn free(&mut self, slot: u32) {
        self.free.push(slot);
    }

    /// Returns the number of slots that are occupied or reserved.
    pub(super) fn len(&self) -> usize {
        self.entries.len() - self.free.len()
    }

    /// Iterates over the entries in slot order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (usize, &T)> {
        self.entries.iter().enumerate().filter_map(|(slot, entry)| Some((slot, entry.as_deref()?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restored_slots_are_reused_in_the_same_order() {
        let mut slots = Slots::default();
        for entry in 0..4_u32 {
            let slot = slots.reserve();
            slots.put(slot, Box::new(entry));
        }
        assert_eq!(slots.take_if(1, |entry| *entry == 2), None);
        for slot in [2, 0, 3] {
            assert_eq!(slots.take_if(slot, |_| true), Some(Box::new(slot)));
            slots.free(slot);
        }

        let mut restored: Slots<u32> = postcard::from_bytes(&postcard::to_vec(&slots).unwrap()).unwrap();
        assert_eq!(restored.len(), 1);
        assert_eq!([(); 4].map(|()| restored.reserve()), [3, 0, 2, 4]);
    }
}
