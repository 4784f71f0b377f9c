//! The write buffer of a tree batch: rows in the order of their first write, with a hash index and an undo log.
//!
//! Nothing that it returns depends on the seed of the hashes.

use crate::types::row::{Row, RowValue};
use alloc::vec::Vec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Up to this many rows are searched one by one.
const UNINDEXED_ROWS_MAX: usize = 8;
const EMPTY_SLOT: u32 = u32::MAX;

/// A row's new value, or `None` if it is deleted.
type Value = Option<RowValue>;

/// See the module documentation.
#[derive(Debug, Default)]
pub(super) struct WriteBuffer {
    rows: Vec<(Row, Value)>,
    /// Positions in `rows`, with linear probing. At most half of the slots are in use. Empty while there are few rows.
    slots: Vec<u32>,
    seed: u64,
    savepoint: Option<Savepoint>,
}

#[derive(Debug)]
struct Savepoint {
    rows: usize,
    /// The earlier values of those rows that have been overwritten since, oldest first.
    overwritten: Vec<(usize, Value)>,
}

impl WriteBuffer {
    /// Clients that do not know `seed` cannot choose keys that collide.
    pub(super) fn with_seed(seed: u64) -> Self {
        Self { seed, ..Self::default() }
    }

    /// Makes room for this many rows in an empty buffer, so that it need not grow step by step.
    pub(super) fn reserve(&mut self, rows: usize) {
        assert!(self.rows.is_empty(), "the new index would lack the earlier rows");
        self.rows.reserve(rows);
        if rows > UNINDEXED_ROWS_MAX {
            self.slots = alloc::vec![EMPTY_SLOT; (4 * rows).next_power_of_two()];
        }
    }

    pub(super) fn rows(&self) -> &[(Row, Value)] {
        &self.rows
    }

    pub(super) fn get(&self, row: &Row) -> Option<&Value> {
        self.find(row).ok().map(|at| &self.rows[at].1)
    }

    pub(super) fn insert(&mut self, row: Row, value: Value) {
        match self.find(&row) {
            Ok(at) => {
                let before = core::mem::replace(&mut self.rows[at].1, value);
                if let Some(savepoint) = self.savepoint.as_mut().filter(|savepoint| at < savepoint.rows) {
                    savepoint.overwritten.push((at, before));
                }
            }
            Err(slot) => {
                if let Some(slot) = slot {
                    self.slots[slot] = self.rows.len() as u32;
                }
                self.rows.push((row, value));
                if self.rows.len() > UNINDEXED_ROWS_MAX.max(self.slots.len() / 2) {
                    self.grow_index();
                }
            }
        }
    }

    /// Empties the buffer.
    pub(super) fn take(&mut self) -> Vec<(Row, Value)> {
        self.slots.clear();
        core::mem::take(&mut self.rows)
    }

    /// Starts to record the changes that [`Self::roll_back`] undoes.
    pub(super) fn set_savepoint(&mut self) {
        self.savepoint = Some(Savepoint { rows: self.rows.len(), overwritten: Vec::new() });
    }

    pub(super) fn release_savepoint(&mut self) {
        self.savepoint = None;
    }

    /// Returns to the savepoint, and releases it.
    pub(super) fn roll_back(&mut self) {
        let Savepoint { rows, overwritten } = self.savepoint.take().expect("a savepoint has been set");
        overwritten.into_iter().rev().for_each(|(at, before)| self.rows[at].1 = before);
        // The index holds the rows as if they were inserted in order, so no probe passes the slot of the last one.
        for at in (rows..self.rows.len()).rev() {
            let slot = self.probes(&self.rows[at].0).find(|slot| self.slots[*slot] == at as u32);
            if let Some(slot) = slot {
                self.slots[slot] = EMPTY_SLOT;
            }
        }
        self.rows.truncate(rows);
    }

    /// Returns the row's position, or else the slot for it if there is an index.
    fn find(&self, row: &Row) -> Result<usize, Option<usize>> {
        if self.slots.is_empty() {
            return self.rows.iter().position(|(written, _)| written == row).ok_or(None);
        }
        for slot in self.probes(row) {
            match self.slots[slot] {
                EMPTY_SLOT => return Err(Some(slot)),
                at if self.rows[at as usize].0 == *row => return Ok(at as usize),
                _ => {}
            }
        }
        unreachable!("half of the slots are empty")
    }

    /// Returns all slots, starting with the one that the row hashes to.
    fn probes(&self, Row { range, key }: &Row) -> impl Iterator<Item = usize> + use<> {
        let range = u64::from(range.packed()).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let (hash, count) = (xxh3_64_with_seed(key, self.seed ^ range) as usize, self.slots.len());
        (0..count).map(move |step| hash.wrapping_add(step) & (count - 1))
    }

    fn grow_index(&mut self) {
        self.slots = alloc::vec![EMPTY_SLOT; (8 * self.rows.len()).next_power_of_two()];
        for (at, (row, _)) in self.rows.iter().enumerate() {
            let slot = self.probes(row).find(|slot| self.slots[*slot] == EMPTY_SLOT).expect("most slots are empty");
            self.slots[slot] = at as u32;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::row::{RowKind, RowRange};
    use alloc::collections::BTreeMap;
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn row(number: u8) -> Row {
        RowRange::own(RowKind::ALL[usize::from(number % 2)]).row(alloc::vec![number / 2].into())
    }

    proptest! {
        #[test]
        fn holds_the_writes_that_were_not_rolled_back(
            seed: u64,
            reserved in 0..40_usize,
            operations in vec((vec(any::<(u8, Option<u8>)>(), 0..40), any::<bool>()), 0..12),
        ) {
            let (mut buffer, mut model) = (WriteBuffer::with_seed(seed), BTreeMap::new());
            buffer.reserve(reserved);
            for (writes, fails) in operations {
                let value = |byte| RowValue::Bytes(alloc::vec![byte].into());
                let writes = writes.into_iter().map(|(number, byte)| (row(number), byte.map(value)));
                buffer.set_savepoint();
                writes.clone().for_each(|(row, value)| buffer.insert(row, value));
                if fails {
                    buffer.roll_back();
                } else {
                    buffer.release_savepoint();
                    model.extend(writes);
                }
                prop_assert!((0..=u8::MAX).map(row).all(|row| buffer.get(&row) == model.get(&row)));
            }
            let mut rows = buffer.take();
            rows.sort_by(|(a, _), (b, _)| a.cmp(b));
            prop_assert!(rows.into_iter().eq(model));
            prop_assert!((0..=u8::MAX).all(|number| buffer.get(&row(number)).is_none()));
        }
    }
}
