//! The partition index: rows that the store derives from a partition's data rows.
//!
//! All are of kind [`RowKind::Index`], and their keys start with a tag. Numbers are big-endian `u64`.
//!
//! | row | key | value |
//! |---|---|---|
//! | header | 0 | an [`IndexHeader`], postcard |
//! | Merkle leaf | 1, leaf | XOR of the leaf's entry hashes; absent if 0 |
//! | tombstone count | 2 | number of tombstone entries; absent if 0 |
//! | hash entry | 3, leaf, key | the record's entry hash |
//! | tombstone entry | 4, HLC timestamp, key | empty |
//!
//! Leaves and the count are the *totals*. The header says which data rows the other rows describe. Without a header
//! they mean nothing, so deleting it discards the index.
//!
//! The *expiry index*, of kind [`RowKind::Expiry`], is derived too: one empty row for each record with a TTL, whose key is
//! the earliest expiry time and then the record's key. It exists at every cluster version, and a backfill corrects it.

use crate::io::storage_op::StoreOp;
use crate::types::codec;
use crate::types::id::{Key, PartitionRef};
use crate::types::key_hash::LEAVES;
use crate::types::row::{Row, RowKind, RowRange, RowValue};
use crate::types::version::Hlc;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

const HEADER: u8 = 0;
const LEAF: u8 = 1;
const TOMBSTONE_COUNT: u8 = 2;
const HASH_ENTRY: u8 = 3;
const TOMBSTONE_ENTRY: u8 = 4;

pub(super) const HEADER_KEY: &[u8] = &[HEADER];
/// Number of totals per partition.
pub(super) const TOTALS: usize = LEAVES + 1;
/// The size of a page that holds all totals and the header of a complete index.
pub(super) const TOTALS_PAGE_BYTES: u32 = 10 * TOTALS as u32 + 16;

/// The keys of the leaf rows, so that a write need not allocate one.
static LEAF_KEYS: [[u8; 2]; LEAVES] = {
    let mut keys = [[LEAF, 0]; LEAVES];
    let mut leaf = 0;
    while leaf < LEAVES {
        keys[leaf][1] = leaf as u8;
        leaf += 1;
    }
    keys
};

/// The first row of an index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct IndexHeader {
    /// The seed of the Merkle hashes. `None` if there are no leaves and hash entries, as for a chain.
    pub(super) seed: Option<u64>,
    pub(super) progress: Progress,
}

/// A write's change to a complete index: the key's hash entry and its Merkle leaf. It stands for two rows, which a tree
/// can encode without allocating them.
#[derive(Clone, Debug)]
pub struct HashUpdate {
    pub(super) partition: PartitionRef,
    pub(super) key: Bytes,
    pub(super) leaf: usize,
    pub(super) entry_hash: u64,
    /// The XOR of the old and the new entry hash.
    pub(super) delta: u64,
    /// The leaf's new hash, which the index cache fills in.
    pub(super) leaf_hash: u64,
}

impl HashUpdate {
    /// Passes the encoded key and the value of both rows to `sink`. `name` is a reusable buffer.
    #[inline]
    pub fn encode(&self, name: &mut alloc::vec::Vec<u8>, mut sink: impl FnMut(&[u8], Option<&[u8]>)) {
        const TAG: usize = RowRange::ENCODED_BYTES;
        let mut prefix = [self.leaf as u8; TAG + 2];
        prefix[..TAG].copy_from_slice(&index_range(self.partition).encode());

        prefix[TAG] = LEAF;
        sink(&prefix, (self.leaf_hash != 0).then_some(&self.leaf_hash.to_be_bytes()));

        prefix[TAG] = HASH_ENTRY;
        name.clear();
        name.extend_from_slice(&prefix);
        name.extend_from_slice(&self.key);
        sink(name, Some(&self.entry_hash.to_be_bytes()));
    }
}

/// The durable cursor of a backfill.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Progress {
    /// The rows of a discarded index are deleted up to this index key. No data row is indexed.
    ClearedTo(Bytes),
    /// The data rows up to and including this key are indexed.
    IndexedTo(Bytes),
    Complete,
    /// All data rows are indexed, and the expiry index has no outdated entry up to this one.
    PrunedTo(Bytes),
}

impl IndexHeader {
    pub(super) fn encode(&self) -> RowValue {
        RowValue::Bytes(codec::encode(self))
    }

    pub(super) fn decode(value: &RowValue) -> Option<Self> {
        let RowValue::Bytes(bytes) = value else { return None };
        postcard::from_bytes(bytes).ok()
    }

    /// Returns whether the data row with this key is indexed.
    pub(super) fn covers(&self, key: &Bytes) -> bool {
        match &self.progress {
            Progress::ClearedTo(_) => false,
            Progress::IndexedTo(last) => key <= last,
            Progress::Complete | Progress::PrunedTo(_) => true,
        }
    }
}

/// Returns the scan of the first index row, which is the header if there is one.
pub(crate) fn header_scan(partition: PartitionRef) -> StoreOp {
    StoreOp::Scan { range: index_range(partition), after: None, bytes_max: 1 }
}

/// Returns the scan of the header and, if the index is complete, of all its leaves.
pub(crate) fn leaves_scan(partition: PartitionRef) -> StoreOp {
    StoreOp::Scan { range: index_range(partition), after: None, bytes_max: TOTALS_PAGE_BYTES }
}

/// Returns whether `rows` start with the header of a complete index with this seed.
pub(crate) fn is_index_complete(rows: &[(Bytes, RowValue)], seed: Option<u64>) -> bool {
    let header = rows.first().filter(|(key, _)| key == HEADER_KEY).and_then(|(_, value)| IndexHeader::decode(value));
    header == Some(IndexHeader { seed, progress: Progress::Complete })
}

/// Returns the leaf and its hash, if the row is a Merkle leaf.
pub(crate) fn decode_leaf((key, value): &(Bytes, RowValue)) -> Option<(usize, u64)> {
    total_slot(key).filter(|slot| *slot < LEAVES).zip(decode_number(value))
}

/// Returns a scan of hash entries that starts in `leaf`, after the key `after`. It continues into later leaves and
/// other index rows.
pub(crate) fn hash_entry_scan(partition: PartitionRef, leaf: usize, after: &[u8], bytes_max: u32) -> StoreOp {
    let Row { range, key } = hash_entry_row(partition, leaf, after);
    StoreOp::Scan { range, after: Some(key), bytes_max }
}

/// Returns the leaf, the record's key and its entry hash, if the row is a hash entry.
pub(crate) fn decode_hash_entry((index_key, value): &(Bytes, RowValue)) -> Option<(usize, Key, u64)> {
    let [HASH_ENTRY, leaf, ..] = index_key[..] else { return None };
    Some((leaf.into(), Key::new(index_key.slice(2..)).ok()?, decode_number(value)?))
}

/// Returns a scan of tombstone entries, oldest first. While a discarded index is being cleared, an entry may have no
/// tombstone.
pub(crate) fn tombstone_scan(partition: PartitionRef, after: Option<Bytes>, bytes_max: u32) -> StoreOp {
    let after = after.unwrap_or(Bytes::from_static(&[TOMBSTONE_ENTRY]));
    StoreOp::Scan { range: index_range(partition), after: Some(after), bytes_max }
}

/// Returns the tombstone's timestamp and key in the key of a tombstone entry.
pub(crate) fn decode_tombstone_entry(index_key: &Bytes) -> Option<(Hlc, Key)> {
    let (ticks, key) = index_key.strip_prefix(&[TOMBSTONE_ENTRY])?.split_first_chunk()?;
    Some((Hlc::from_ticks(u64::from_be_bytes(*ticks))?, Key::new(index_key.slice_ref(key)).ok()?))
}

/// Returns the row with the number of tombstone entries. It is absent if there are none.
pub(crate) fn tombstone_count_row(partition: PartitionRef) -> Row {
    index_range(partition).row(Bytes::from_static(&[TOMBSTONE_COUNT]))
}

/// Decodes the value of a [`tombstone_count_row`].
pub(crate) fn decode_tombstone_count(value: &RowValue) -> u64 {
    decode_number(value).unwrap_or(0)
}

pub(super) fn index_range(PartitionRef { group, id: partition }: PartitionRef) -> RowRange {
    RowRange { kind: RowKind::Index, group, partition }
}

/// Returns the row of the header of a partition's index.
pub fn header_row(partition: PartitionRef) -> Row {
    index_range(partition).row(Bytes::from_static(HEADER_KEY))
}

pub(super) fn leaf_row(partition: PartitionRef, leaf: usize) -> Row {
    index_range(partition).row(Bytes::from_static(&LEAF_KEYS[leaf]))
}

pub(super) fn hash_entry_row(partition: PartitionRef, leaf: usize, key: &[u8]) -> Row {
    index_range(partition).row([&[HASH_ENTRY, leaf as u8], key].concat().into())
}

pub(super) fn tombstone_entry_row(partition: PartitionRef, deleted_at: Hlc, key: &[u8]) -> Row {
    index_range(partition).row([&[TOMBSTONE_ENTRY][..], &deleted_at.as_ticks().to_be_bytes(), key].concat().into())
}

/// Returns the position of a row among the totals, if it is one. The leaves come first.
pub(super) fn total_slot(index_key: &[u8]) -> Option<usize> {
    match *index_key {
        [LEAF, leaf] => Some(leaf.into()),
        [TOMBSTONE_COUNT] => Some(LEAVES),
        _ => None,
    }
}

pub(super) fn encode_total(total: u64) -> Option<RowValue> {
    (total != 0).then(|| encode_number(total))
}

pub(super) fn encode_number(number: u64) -> RowValue {
    RowValue::Bytes(Bytes::copy_from_slice(&number.to_be_bytes()))
}

pub(super) fn decode_number(value: &RowValue) -> Option<u64> {
    let RowValue::Bytes(bytes) = value else { return None };
    Some(u64::from_be_bytes(bytes[..].try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::storage_op::{Backfill, Step};
    use crate::storage::store::MapTree;
    use crate::tests::{PARTITION, VALUE, assert_golden, record, stored, tombstone};

    #[test]
    fn rows_have_golden_bytes() {
        let mut tree = MapTree::default();
        for (key, record) in [("apple", record()), ("pear", tombstone())] {
            let row = RowRange::data(PARTITION.group, PARTITION.id).row(key.into());
            tree.execute(StoreOp::step(Step::Merge { row, record }));
        }
        tree.execute(StoreOp::step(Step::Backfill(Backfill {
            partition: PARTITION,
            seed: Some(300),
            bytes_max: 1 << 20,
        })));
        let line = |name, key: &Bytes, value: &RowValue| {
            let RowValue::Bytes(value) = value else { panic!("an index row holds no record") };
            (name, stored(&index_range(PARTITION).row(key.clone()), value))
        };
        let names = ["header", "leaf", "tombstone_count", "hash_entry", "tombstone_entry"];
        let rows = tree.rows(index_range(PARTITION)).map(|(key, value)| line(names[usize::from(key[0])], key, value));
        let header = |name, progress| line(name, &HEADER_KEY.into(), &IndexHeader { seed: None, progress }.encode());
        let unfinished =
            [header("cleared_to", Progress::ClearedTo(VALUE)), header("indexed_to", Progress::IndexedTo(VALUE))];
        assert_golden("index", rows.chain(unfinished));
    }
}
