//! The hash table of the memory engine.
//!
//! It is larger than the CPU's caches, so a lookup waits for two cache misses in turn: the entry, and then its value.
//! [`RowTable::warm_cpu_cache`] lets the misses of a whole batch overlap. See Chen et al., *Improving Hash Join
//! Performance through Prefetching* (ICDE 2004).

use std::hash::{BuildHasher, Hasher};
use std::hint::black_box;

use foldhash::fast::RandomState;
use hashbrown::HashTable;
use quorate_core::types::row::{Row, RowRange};
use smallvec::SmallVec;

use crate::packed::{PackedKey, PackedValue};

/// See the module documentation.
#[derive(Default)]
pub(crate) struct RowTable {
    entries: HashTable<(PackedKey, PackedValue)>,
    hasher: RandomState,
}

/// The two parts of a row's encoded key, which a lookup need not join.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct SplitKey<'a> {
    range: [u8; RowRange::ENCODED_BYTES],
    key: &'a [u8],
}

impl<'a> From<&'a Row> for SplitKey<'a> {
    fn from(row: &'a Row) -> Self {
        Self { range: row.range.encode(), key: &row.key }
    }
}

impl<'a> From<&'a PackedKey> for SplitKey<'a> {
    fn from(packed: &'a PackedKey) -> Self {
        let (range, key) = packed.split_first_chunk().expect("an encoded key starts with its range");
        Self { range: *range, key }
    }
}

impl SplitKey<'_> {
    fn hash(self, hasher: &RandomState) -> u64 {
        let [kind, range @ ..] = self.range;
        let mut hasher = hasher.build_hasher();
        hasher.write(self.key);
        hasher.write_u64(u64::from(kind) << 32 | u64::from(u32::from_ne_bytes(range)));
        hasher.finish()
    }

    fn matches(self, (stored, _): &(PackedKey, PackedValue)) -> bool {
        self == stored.into()
    }
}

impl RowTable {
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn get(&self, key: SplitKey<'_>) -> Option<&PackedValue> {
        self.entries.find(key.hash(&self.hasher), |entry| key.matches(entry)).map(|(_, value)| value)
    }

    pub(crate) fn get_mut(&mut self, key: SplitKey<'_>) -> Option<&mut PackedValue> {
        self.entries.find_mut(key.hash(&self.hasher), |entry| key.matches(entry)).map(|(_, value)| value)
    }

    /// Adds a row that the table does not have.
    pub(crate) fn insert_new(&mut self, key: PackedKey, value: PackedValue) {
        let hash = |key: &PackedKey| SplitKey::from(key).hash(&self.hasher);
        self.entries.insert_unique(hash(&key), (key, value), |(key, _)| hash(key));
    }

    /// Removes a row, and returns its key if it existed.
    pub(crate) fn remove(&mut self, key: SplitKey<'_>) -> Option<PackedKey> {
        let ((key, _), _) = self.entries.find_entry(key.hash(&self.hasher), |entry| key.matches(entry)).ok()?.remove();
        Some(key)
    }

    /// Reads the memory of these rows.
    pub(crate) fn warm_cpu_cache<'a>(&self, rows: impl Iterator<Item = &'a Row>) {
        let hashes: SmallVec<u64, 64> = rows.map(|row| SplitKey::from(row).hash(&self.hasher)).collect();
        // The shorter this loop, the more of its iterations the CPU runs at once. It therefore compares no keys.
        for hash in hashes {
            if let Some((key, value)) = self.entries.find(hash, |_| true) {
                black_box(key.first().copied());
                value.warm_cpu_cache();
            }
        }
    }
}
