//! An open-addressing hash index from values to the writes that wrote them.
//!
//! A million values do not fit in the CPU cache, so the cost of a lookup is the memory it touches. Each slot is eight
//! bytes, half of which is a hash tag. The value itself, stored in its operation, is compared only if the tag matches.
//! Reads usually return a recent write, whose slot and operation are still cached.

use std::hash::{BuildHasher, BuildHasherDefault};

use crate::Value;
use crate::history::value::FoldedHasher;

/// A map from values to write indexes. It never grows, because the number of writes is known in advance.
#[derive(Debug)]
pub(crate) struct WriterIndex {
    /// Each slot holds the upper half of the hash and the index plus one, or 0 if it is empty.
    slots: Vec<u64>,
}

impl WriterIndex {
    /// Creates a table for `writes` entries, with a load factor of at most one half.
    pub(crate) fn with_capacity(writes: usize) -> Self {
        WriterIndex { slots: vec![0; (writes * 2).next_power_of_two().max(2)] }
    }

    /// Returns the index stored for `value`. If there is none, inserts `number` and returns `None`.
    pub(crate) fn find_or_insert<'v>(
        &mut self,
        value: &Value,
        number: u32,
        value_of: impl Fn(u32) -> &'v Value,
    ) -> Option<u32> {
        match self.slot(value, value_of) {
            Ok(found) => Some(found),
            Err((slot, tag)) => {
                self.slots[slot] = tag | (u64::from(number) + 1);
                None
            }
        }
    }

    /// Returns the index stored for `value`.
    pub(crate) fn find<'v>(&self, value: &Value, value_of: impl Fn(u32) -> &'v Value) -> Option<u32> {
        self.slot(value, value_of).ok()
    }

    /// Probes for `value`. Returns its index, or else the empty slot where it belongs and the hash tag to store there.
    #[inline]
    fn slot<'v>(&self, value: &Value, value_of: impl Fn(u32) -> &'v Value) -> Result<u32, (usize, u64)> {
        const TAG: u64 = 0xffff_ffff << 32;
        let hash = BuildHasherDefault::<FoldedHasher>::default().hash_one(value);
        let mask = self.slots.len() - 1;
        let mut at = hash as usize & mask;
        loop {
            let slot = self.slots[at];
            if slot == 0 {
                return Err((at, hash & TAG));
            }
            let number = (slot as u32).wrapping_sub(1);
            if (slot ^ hash) & TAG == 0 && value_of(number) == value {
                return Ok(number);
            }
            at = (at + 1) & mask;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_inserted_index_is_kept() {
        let values: Vec<Value> =
            (0..3_000).map(|n| if n % 2 == 0 { n.into() } else { Value::text(&format!("v{n}")) }).collect();
        let value_of = |number: u32| &values[number as usize];
        let mut writers = WriterIndex::with_capacity(values.len());
        for (value, number) in values.iter().zip(0..) {
            assert_eq!(writers.find(value, value_of), None);
            assert_eq!(writers.find_or_insert(value, number, value_of), None);
            assert_eq!(writers.find_or_insert(value, number + 1, value_of), Some(number));
        }
        let comparisons = std::cell::Cell::new(0);
        let counted = |number: u32| {
            comparisons.set(comparisons.get() + 1);
            value_of(number)
        };
        for (value, number) in values.iter().zip(0..) {
            assert_eq!(writers.find(value, counted), Some(number));
        }
        assert_eq!(comparisons.get(), 3_000, "a value must be compared only when its hash tag matches");
    }

    #[test]
    fn values_with_equal_hashes_are_distinguished() {
        // The hashes of these values collide in pairs: an integer with a fill of that length, and `Absent` with 1.
        let values = [Value::Int(5), Value::Fill { byte: 0, len: 5 }, Value::Absent, Value::Int(1)];
        let hash = |value: &Value| BuildHasherDefault::<FoldedHasher>::default().hash_one(value);
        assert_eq!((hash(&values[0]), hash(&values[2])), (hash(&values[1]), hash(&values[3])));
        let value_of = |number: u32| &values[number as usize];
        let mut writers = WriterIndex::with_capacity(values.len());
        for (value, number) in values.iter().zip(0..) {
            assert_eq!(writers.find_or_insert(value, number, value_of), None);
        }
        for (value, number) in values.iter().zip(0..) {
            assert_eq!(writers.find(value, value_of), Some(number));
        }
    }
}
