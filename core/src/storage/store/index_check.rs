//! Checks a partition's index against a recomputation from its data rows, for callers that hold both in memory.

use super::index::{
    HEADER_KEY, IndexHeader, Progress, encode_number, hash_entry_row, leaf_row, tombstone_count_row,
    tombstone_entry_row,
};
use crate::types::id::{GroupId, PartitionId, PartitionRef};
use crate::types::key_hash::KeyHash;
use crate::types::row::RowValue;
use alloc::collections::BTreeMap;
use bytes::Bytes;

/// The result of [`check_index`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IndexStatus {
    /// There are no index rows.
    Absent,
    /// The index needs a backfill. It is correct for the data rows that it claims to cover.
    Incomplete,
    /// The index is correct for all data rows.
    Complete,
    /// The index row with this key is missing, surplus or wrong.
    Wrong(Bytes),
}

/// Compares all rows of kind `Floor` of a partition with all its rows of kind `Data`. Both must be in key order.
pub fn check_index<'a>(
    partition: (GroupId, PartitionId),
    mut index: impl Iterator<Item = (&'a Bytes, &'a RowValue)>,
    data: impl Iterator<Item = (&'a Bytes, &'a RowValue)>,
) -> IndexStatus {
    let Some((first_key, first_value)) = index.next() else { return IndexStatus::Absent };
    let header = match IndexHeader::decode(first_value).filter(|_| first_key == HEADER_KEY) {
        None | Some(IndexHeader { progress: Progress::ClearedTo(_), .. }) => return IndexStatus::Incomplete,
        Some(header) => header,
    };
    let is_covered = |key: &Bytes| !matches!(&header.progress, Progress::IndexedTo(last) if key > last);
    let mut expected = recompute(partition.into(), header.seed, data.take_while(|(key, _)| is_covered(key)));
    let wrong = index.find(|(key, value)| expected.remove(*key).as_ref() != Some(value));
    match wrong.map(|(key, _)| key).or(expected.keys().next()) {
        Some(key) => IndexStatus::Wrong(key.clone()),
        None if header.progress == Progress::Complete => IndexStatus::Complete,
        None => IndexStatus::Incomplete,
    }
}

fn recompute<'a>(
    partition: PartitionRef,
    seed: Option<u64>,
    data: impl Iterator<Item = (&'a Bytes, &'a RowValue)>,
) -> BTreeMap<Bytes, RowValue> {
    let (mut rows, mut totals) = (BTreeMap::new(), BTreeMap::<Bytes, u64>::new());
    for (key, record) in data.filter_map(|(key, value)| Some((key, value.record()?))) {
        let summary = record.summary();
        if let Some(hash) = seed.map(|seed| KeyHash::of(seed, key)) {
            let entry_hash = hash.entry_hash(&summary);
            rows.insert(hash_entry_row(partition, hash.leaf(), key).key, encode_number(entry_hash));
            *totals.entry(leaf_row(partition, hash.leaf()).key).or_default() ^= entry_hash;
        }
        if record.is_deleted() {
            rows.insert(tombstone_entry_row(partition, summary.newest().hlc, key).key, RowValue::Bytes(Bytes::new()));
            *totals.entry(tombstone_count_row(partition).key).or_default() += 1;
        }
    }
    rows.extend(totals.into_iter().filter(|(_, total)| *total != 0).map(|(key, total)| (key, encode_number(total))));
    rows
}
