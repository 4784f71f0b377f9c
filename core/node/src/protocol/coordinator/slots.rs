//! A slab of requests in flight. Each keeps its slot until it finishes, and the most recently freed slot is reused
//! first.
//!
//! Unlike the `slab` crate, it serializes the order of its free list. Slot numbers appear in messages, so a node
//! restored from a snapshot must allocate the same ones as the original.

use alloc::vec::Vec;
use core::ops::{Index, IndexMut};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Slots<T> {
    entries: Vec<Option<T>>,
    /// The free slots; the last one is used next.
    free: Vec<u32>,
}

impl<T> Default for Slots<T> {
    fn default() -> Self {
        Self { entries: Vec::new(), free: Vec::new() }
    }
}

impl<T> Slots<T> {
    /// Returns the slot that the next [`Self::insert`] will use.
    pub(super) fn vacant(&self) -> usize {
        self.free.last().map_or(self.entries.len(), |&slot| slot as usize)
    }

    pub(super) fn insert(&mut self, entry: T) {
        match self.free.pop() {
            Some(slot) => self.entries[slot as usize] = Some(entry),
            None => self.entries.push(Some(entry)),
        }
    }

    pub(super) fn remove(&mut self, slot: usize) -> T {
        let entry = self.entries[slot].take().expect("the slot to remove is occupied");
        self.free.push(slot as u32);
        entry
    }

    pub(super) fn get_mut(&mut self, slot: usize) -> Option<&mut T> {
        self.entries.get_mut(slot)?.as_mut()
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len() - self.free.len()
    }

    /// Iterates over the entries in slot order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (usize, &T)> {
        self.entries.iter().enumerate().filter_map(|(slot, entry)| Some((slot, entry.as_ref()?)))
    }

    /// Iterates over the entries in slot order.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (usize, &mut T)> {
        self.entries.iter_mut().enumerate().filter_map(|(slot, entry)| Some((slot, entry.as_mut()?)))
    }
}

impl<T> Index<usize> for Slots<T> {
    type Output = T;
    fn index(&self, slot: usize) -> &T {
        self.entries[slot].as_ref().expect("the indexed slot is occupied")
    }
}

impl<T> IndexMut<usize> for Slots<T> {
    fn index_mut(&mut self, slot: usize) -> &mut T {
        self.entries[slot].as_mut().expect("the indexed slot is occupied")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restored_table_allocates_the_same_slots() {
        let mut slots = Slots::default();
        (0..5).for_each(|entry| slots.insert(entry));
        for slot in [3, 0, 4] {
            assert_eq!(slots.remove(slot), slot);
        }
        let encoded = postcard::to_allocvec(&slots).unwrap();
        let mut restored: Slots<usize> = postcard::from_bytes(&encoded).unwrap();
        for table in [&mut slots, &mut restored] {
            let allocated: Vec<usize> = (0..4)
                .map(|entry| {
                    let slot = table.vacant();
                    table.insert(10 + entry);
                    assert_eq!(table[slot], 10 + entry);
                    slot
                })
                .collect();
            assert_eq!(allocated, [4, 0, 3, 5]);
            assert_eq!((table.len(), table.iter().count()), (6, 6));
        }
    }
}
