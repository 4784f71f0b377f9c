//! Reads the keys and entry hashes of some Merkle leaves from a partition's hash index.
//!
//! A scan has no end key, so pages start small and double while their rows are wanted. The rows read are thus
//! proportional to the size of the leaves, whatever the size of the partition.

use crate::io::storage_op::{StoreOp, StoreOutcome};
use crate::state::context::NodeState;
use crate::state::merkle::{LEAVES, contains_leaf};
use crate::storage::store::{decode_hash_entry, hash_entry_scan, header_scan, is_index_complete};
use crate::types::id::{Key, PartitionRef};
use crate::types::limits::{Limit, Limits};
use crate::types::row::RowValue;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

const PAGE_BYTES_MIN: u32 = 512;
/// The size of an entry in a key list, apart from its key.
pub(super) const ENTRY_OVERHEAD_BYTES: usize = 10;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct LeafScan {
    partition: PartitionRef,
    /// Bitmap of the wanted leaves.
    pub(super) leaves: [u64; 4],
    /// The exclusive start and (`until`) inclusive end of the wanted keys. Only a scan of one leaf has either.
    pub(super) after: Option<Bytes>,
    until: Option<Key>,
    /// The size of the page in flight, or `None` while the header is being read.
    page_bytes: Option<u32>,
    /// The leaf, key and entry hash of each entry so far, in that order.
    entries: Vec<(usize, Key, u64)>,
    /// The size of `entries` as a key list.
    pub(super) bytes: usize,
}

/// The state of a [`LeafScan`] after a page.
pub(super) enum ScanStatus {
    Continues(StoreOp),
    Done,
    /// The index is incomplete or unreadable.
    NoIndex,
}

impl LeafScan {
    /// Returns a new scan and its first storage operation.
    pub(super) fn start(
        partition: PartitionRef,
        leaves: [u64; 4],
        after: Option<Bytes>,
        until: Option<Key>,
    ) -> (Self, StoreOp) {
        let scan = Self { partition, leaves, after, until, page_bytes: None, entries: Vec::new(), bytes: 0 };
        (scan, header_scan(partition))
    }

    pub(super) fn on_stored(&mut self, shared: &NodeState, outcome: &StoreOutcome) -> ScanStatus {
        let (seed, limits) = (shared.fingerprint, &shared.config.limits);
        let (rows, resume) = match outcome {
            StoreOutcome::Scanned { rows, resume, .. } => (rows, resume),
            StoreOutcome::Failed { .. } => return ScanStatus::NoIndex,
            StoreOutcome::Found { .. } | StoreOutcome::Applied { .. } => unreachable!("a scan returns rows or fails"),
        };
        let Some(page_bytes) = self.page_bytes else {
            return if is_index_complete(rows, Some(seed)) { self.seek(0, 0, limits) } else { ScanStatus::NoIndex };
        };
        match self.add_page(rows).filter(|_| resume.is_some()) {
            Some((leaf, key)) if limits.record(Limit::IndexPageBytes, self.is_wanted(leaf, &key)) => {
                self.read(leaf, key.bytes(), 2 * page_bytes, limits)
            }
            Some((leaf, _)) => self.seek(leaf + 1, page_bytes / 2, limits),
            None => ScanStatus::Done,
        }
    }

    /// Keeps the wanted entries of a page. Returns the leaf and key of its last row, if that is a hash entry.
    fn add_page(&mut self, rows: &[(Bytes, RowValue)]) -> Option<(usize, Key)> {
        let mut last = None;
        for row in rows {
            let (leaf, key, hash) = decode_hash_entry(row)?;
            if self.is_wanted(leaf, &key) {
                self.bytes += key.bytes().len() + ENTRY_OVERHEAD_BYTES;
                self.entries.push((leaf, key.clone(), hash));
            }
            last = Some((leaf, key));
        }
        last
    }

    fn is_wanted(&self, leaf: usize, key: &Key) -> bool {
        contains_leaf(&self.leaves, leaf) && self.until.as_ref().is_none_or(|until| key <= until)
    }

    /// Continues at the first wanted leaf that is not below `from`.
    fn seek(&mut self, from: usize, page_bytes: u32, limits: &Limits) -> ScanStatus {
        match (from..LEAVES).find(|leaf| contains_leaf(&self.leaves, *leaf)) {
            Some(leaf) => self.read(leaf, &self.after.clone().unwrap_or_default(), page_bytes, limits),
            None => ScanStatus::Done,
        }
    }

    fn read(&mut self, leaf: usize, after: &[u8], page_bytes: u32, limits: &Limits) -> ScanStatus {
        let page_bytes =
            *self.page_bytes.insert(page_bytes.max(PAGE_BYTES_MIN).min(limits.get(Limit::IndexPageBytes) as u32));
        ScanStatus::Continues(hash_entry_scan(self.partition, leaf, after, page_bytes))
    }

    /// Narrows an unfinished scan to what one key list can describe: the leaves that were read completely, or else the
    /// start of the first leaf. In the second case, returns the last key.
    pub(super) fn truncate(&mut self) -> Option<Key> {
        let (last_leaf, last_key, _) = self.entries.last().cloned().expect("only a scan with entries is truncated");
        let complete = select_leaves(&self.leaves, |leaf| leaf < last_leaf);
        if complete == [0; 4] {
            self.leaves = first_leaf(&self.leaves);
            return Some(last_key);
        }
        self.leaves = complete;
        self.entries.retain(|(leaf, ..)| *leaf < last_leaf);
        None
    }

    /// Returns the keys and their entry hashes.
    pub(super) fn into_keys(self) -> impl Iterator<Item = (Key, u64)> {
        self.entries.into_iter().map(|(_, key, hash)| (key, hash))
    }
}

/// Returns the bitmap with only the first of `leaves`.
pub(super) fn first_leaf(leaves: &[u64; 4]) -> [u64; 4] {
    let first = (0..LEAVES).find(|leaf| contains_leaf(leaves, *leaf));
    select_leaves(leaves, |leaf| Some(leaf) == first)
}

/// Returns the bitmap of those `leaves` that satisfy the condition.
pub(super) fn select_leaves(leaves: &[u64; 4], is_selected: impl Fn(usize) -> bool) -> [u64; 4] {
    let mut selected = [0; 4];
    for leaf in (0..LEAVES).filter(|leaf| contains_leaf(leaves, *leaf) && is_selected(*leaf)) {
        selected[leaf / 64] |= 1 << (leaf % 64);
    }
    selected
}
