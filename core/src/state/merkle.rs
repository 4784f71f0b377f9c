//! Merkle hashes for anti-entropy: two replicas can check in a few bytes whether their copies of a partition are equal.
//!
//! Each key has an *entry hash*, computed from the key and its version summary. A partition's keys are assigned to 256
//! *leaves* by key hash. A leaf is the XOR of its entry hashes and the *root* is the XOR of all leaves. A write
//! therefore XORs the old entry hash out and the new one in, without reading any other key.
//!
//! The hashes are kept in memory and track the disk: every data operation is reported here when it is issued and when
//! it completes. After a restart they are loaded while writes continue: in one chunk from the stored leaves, or in many
//! from the data if the partition has no index. A write that a chunk already includes must not be counted again on
//! completion, so every completion carries its log position.
//!
//! State: the hashes, and the writes that storage has not completed.
//!
//! Sources: Merkle, *A Digital Signature Based on a Conventional Encryption Function* (1987); Bellare, Micciancio, *A
//! New Paradigm for Collision-Free Hashing: Incrementality at Reduced Cost* (1997), for order-independent hashing.

use crate::io::storage_op::{Step, StepOutcome, StoreOp, StoreOutcome};
use crate::types::id::{LogPosition, PartitionRef, StoreToken};
use crate::types::key_hash::KeyHash;
use crate::types::limits::{Limit, Limits};
use crate::types::partition_map::PartitionMap;
use crate::types::row::{RowKind, RowRange, RowValue};
use crate::types::version::{Record, Summary};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Bound;
use serde::{Deserialize, Serialize};

pub(crate) use crate::types::key_hash::LEAVES;

/// Number of branches per partition. Replicas exchange branch hashes first, and leaves only for the branches that
/// differ.
pub(crate) const BRANCHES: usize = 16;

/// Returns two ranges that visit all partitions round-robin: those after `last`, then those up to and including it.
pub(crate) fn round_robin_ranges(last: Option<PartitionRef>) -> [(Bound<PartitionRef>, Bound<PartitionRef>); 2] {
    let after_last = last.map_or(Bound::Unbounded, Bound::Excluded);
    let up_to = last.map_or(Bound::Excluded(PartitionRef::default()), Bound::Included);
    [(after_last, Bound::Unbounded), (Bound::Unbounded, up_to)]
}

/// The Merkle tree of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HashTree {
    root: u64,
    /// Not allocated until the first key is added.
    leaves: Vec<u64>,
}

impl HashTree {
    pub(crate) fn root(&self) -> u64 {
        self.root
    }

    pub(crate) fn leaf(&self, at: usize) -> u64 {
        self.leaves.get(at).copied().unwrap_or_default()
    }

    /// Returns the leaf hashes of a branch.
    pub(crate) fn branch(&self, at: usize) -> impl Iterator<Item = u64> + '_ {
        let width = LEAVES / BRANCHES;
        (at * width..(at + 1) * width).map(|leaf| self.leaf(leaf))
    }

    /// Returns the hash of each branch.
    pub(crate) fn branches(&self) -> Vec<u64> {
        (0..BRANCHES).map(|branch| self.branch(branch).fold(0, |hash, leaf| hash ^ leaf)).collect()
    }

    /// Returns a bitmap of the non-empty leaves, and their hashes.
    pub(crate) fn non_empty_leaves(&self) -> ([u64; 4], Vec<u64>) {
        let mut bitmap = [0; 4];
        (0..LEAVES).filter(|&leaf| self.leaf(leaf) != 0).for_each(|leaf| bitmap[leaf / 64] |= 1 << (leaf % 64));
        (bitmap, self.leaves.iter().copied().filter(|&hash| hash != 0).collect())
    }

    /// XORs an entry hash into a leaf, which adds it or removes it.
    fn toggle(&mut self, leaf: usize, entry_hash: u64) {
        if self.leaves.is_empty() {
            self.leaves.resize(LEAVES, 0);
        }
        self.leaves[leaf] ^= entry_hash;
        self.root ^= entry_hash;
    }
}

/// Returns whether a leaf's bit is set in the bitmap.
pub(crate) fn contains_leaf(leaves: &[u64; 4], leaf: usize) -> bool {
    leaves[leaf / 64] & 1 << (leaf % 64) != 0
}

/// The Merkle trees of all partitions on this node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct MerkleHashes {
    seed: u64,
    /// The disk was empty at the start of this boot, so a partition without a tree is empty.
    is_new: bool,
    trees: PartitionMap<PartitionTree>,
    /// Exceptions to `is_new`: partitions that must be scanned.
    unscanned: BTreeSet<PartitionRef>,
    /// Partitions with unreadable rows. No hashes are reported for them.
    unreadable: BTreeSet<PartitionRef>,
    /// Writes in flight, in token order.
    in_flight: VecDeque<InFlightWrite>,
}

/// A partition's tree, either complete or scanned up to some key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct PartitionTree {
    tree: HashTree,
    /// Whether the scan is still in progress.
    is_scanning: bool,
    /// The chunks scanned so far, in order: the last key and the log position of each.
    chunks: Vec<(Option<Bytes>, LogPosition)>,
    /// Writes that completed while the next chunk was being read, and that the chunk may not include.
    deferred: Vec<LeafChange>,
}

/// The effect of one write on a tree: `number` is XORed into `leaf`.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct LeafChange {
    key: Bytes,
    at: LogPosition,
    leaf: usize,
    number: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct InFlightWrite {
    token: StoreToken,
    partition: PartitionRef,
    key: Bytes,
}

impl PartitionTree {
    fn apply(&mut self, change: LeafChange) {
        let covers_key = |(end, _): &&(Option<Bytes>, LogPosition)| end.as_ref().is_none_or(|end| change.key <= *end);
        let (at, last) = (change.at, self.chunks.last().map(|(_, scanned_at)| *scanned_at));
        match self.chunks.iter().find(covers_key) {
            // The chunk already includes this write.
            Some((_, scanned_at)) if at <= *scanned_at => {}
            None if self.is_scanning => self.deferred.push(change),
            Some(_) | None => self.tree.toggle(change.leaf, change.number),
        }
        // Writes complete in log order, so no write older than the scan can still arrive.
        if !self.is_scanning && last.is_some_and(|scanned_at| at > scanned_at) {
            self.chunks = Vec::new();
        }
    }
}

impl MerkleHashes {
    pub(crate) fn new(seed: u64, is_new: bool) -> Self {
        Self { seed, is_new, ..Self::default() }
    }

    /// Tracks a storage operation that has been issued.
    pub(crate) fn on_issued(&mut self, token: StoreToken, op: &StoreOp) {
        let StoreOp::Apply { steps } = op else { return };
        // Writes of data rows come first in their operation.
        for step in steps.iter() {
            let (Step::Merge { row, .. } | Step::AssignDot { row, .. } | Step::Purge { row, .. }) = step else {
                return;
            };
            if row.range.kind != RowKind::Data {
                return;
            }
            let partition = PartitionRef::new(row.range.group, row.range.partition);
            self.in_flight.push_back(InFlightWrite { token, partition, key: row.key.clone() });
        }
    }

    /// Updates the hashes for a completed storage operation.
    pub(crate) fn on_completed(&mut self, token: StoreToken, outcome: &StoreOutcome) {
        let first = match self.in_flight.front() {
            None => return,
            Some(first) if first.token == token => 0,
            // Most operations complete in order, but a write that changes nothing may complete early.
            _ => self.in_flight.partition_point(|write| write.token.number < token.number),
        };
        let mut step = 0_usize;
        while self.in_flight.get(first).is_some_and(|write| write.token == token) {
            let write = if first == 0 { self.in_flight.pop_front() } else { self.in_flight.remove(first) };
            let write = write.expect("the index was just checked");
            match outcome {
                StoreOutcome::Applied { done, at } => {
                    self.on_written(write, step.checked_sub(1).map_or(&done.first, |later| &done.more[later]), *at);
                }
                // The rows are unchanged until a restart, which loads the hashes again.
                StoreOutcome::Failed { .. } => {}
                StoreOutcome::Found { .. } | StoreOutcome::Scanned { .. } => unreachable!("a write returns no rows"),
            }
            step += 1;
        }
    }

    fn on_written(&mut self, InFlightWrite { partition, key, .. }: InFlightWrite, done: &StepOutcome, at: LogPosition) {
        let minted;
        let (old, new) = match done {
            StepOutcome::Merged { old, new } | StepOutcome::Deleted { old, new } => (old, new),
            StepOutcome::Minted(done) => {
                minted = done.record.summary();
                (&done.old, &minted)
            }
            StepOutcome::Written | StepOutcome::Expired { .. } | StepOutcome::Cleared { .. } => {
                unreachable!("a data write is a merge, a purge or a dot assignment")
            }
        };
        if old == new {
            return;
        }
        let state = match self.was_empty(partition) {
            true => Some(self.trees.get_or_default(partition)),
            false => self.trees.get_mut(&partition),
        };
        let Some(state) = state else { return };
        let hash = KeyHash::of(self.seed, &key);
        let (leaf, number) = (hash.leaf(), hash.entry_hash(old) ^ hash.entry_hash(new));
        state.apply(LeafChange { key, at, leaf, number });
    }

    /// Returns a partition's tree, or `None` if it is unreadable or not fully scanned.
    pub(crate) fn tree(&self, partition: PartitionRef) -> Option<&HashTree> {
        static EMPTY: HashTree = HashTree { root: 0, leaves: Vec::new() };
        match self.trees.get(&partition) {
            Some(state) => (!state.is_scanning).then_some(&state.tree),
            None => self.was_empty(partition).then_some(&EMPTY),
        }
    }

    /// Returns whether the disk was empty at the start of this boot and nothing has since required a scan of the
    /// partition.
    fn was_empty(&self, partition: PartitionRef) -> bool {
        self.is_new && !self.unscanned.contains(&partition) && !self.unreadable.contains(&partition)
    }

    /// Returns whether a partition still has to be scanned.
    pub(crate) fn needs_scan(&self, partition: PartitionRef) -> bool {
        self.tree(partition).is_none() && !self.unreadable.contains(&partition)
    }

    /// Discards a partition's tree, so that it is scanned again.
    pub(crate) fn invalidate(&mut self, partition: PartitionRef) {
        self.unreadable.remove(&partition);
        self.trees.remove(&partition);
        self.unscanned.insert(partition);
    }

    /// Returns whether a partition was invalidated and its new scan has not begun. The result of any scan that is still in
    /// progress then describes rows that are gone, and is ignored.
    pub(crate) fn is_invalidated(&self, partition: PartitionRef) -> bool {
        self.unscanned.contains(&partition)
    }

    /// Marks a partition as unreadable after a chunk failed to read.
    pub(crate) fn mark_unreadable(&mut self, partition: PartitionRef) {
        if self.is_invalidated(partition) {
            return;
        }
        self.trees.remove(&partition);
        self.unreadable.insert(partition);
    }

    /// Returns the scan for the next chunk of a partition.
    pub(crate) fn next_scan(
        &mut self,
        partition_ref @ PartitionRef { group, id: partition }: PartitionRef,
        limits: &Limits,
    ) -> StoreOp {
        self.unscanned.remove(&partition_ref);
        let state = self.trees.get_or_default(partition_ref);
        state.is_scanning = true;
        // A scan issued now includes every write that has completed so far.
        state.deferred.clear();
        let after = state.chunks.last().and_then(|(end, _)| end.clone());
        let bytes_max = limits.chunk_bytes(Limit::HashScanBytes, after.is_some());
        StoreOp::ScanMetadata { range: RowRange::data(group, partition), after, bytes_max }
    }

    /// Adds a scanned chunk to the partition's tree.
    pub(crate) fn on_scanned(
        &mut self,
        partition: PartitionRef,
        rows: &[(Bytes, RowValue)],
        resume: Option<Bytes>,
        at: LogPosition,
    ) {
        let seed = self.seed;
        let hashes = rows.iter().map(|(key, value)| {
            let hash = KeyHash::of(seed, key);
            (hash.leaf(), hash.entry_hash(&value.record().map_or(Summary::ABSENT, Record::summary)))
        });
        self.add_chunk(partition, hashes, resume, at);
    }

    /// Adds a chunk to the partition's tree, given as leaves and the hashes to XOR into them.
    pub(crate) fn add_chunk(
        &mut self,
        partition: PartitionRef,
        hashes: impl Iterator<Item = (usize, u64)>,
        resume: Option<Bytes>,
        at: LogPosition,
    ) {
        if self.is_invalidated(partition) {
            return;
        }
        let state = self.trees.get_or_default(partition);
        hashes.for_each(|(leaf, hash)| state.tree.toggle(leaf, hash));
        state.is_scanning = resume.is_some();
        state.chunks.push((resume, at));
        core::mem::take(&mut state.deferred).into_iter().for_each(|change| state.apply(change));
    }

    /// Returns the leaf index of a key.
    pub(crate) fn leaf(&self, key: &[u8]) -> usize {
        KeyHash::of(self.seed, key).leaf()
    }

    /// Returns the leaf index and the entry hash of a row.
    pub(crate) fn leaf_and_entry_hash(&self, key: &[u8], value: &RowValue) -> (usize, u64) {
        let hash = KeyHash::of(self.seed, key);
        (hash.leaf(), hash.entry_hash(&value.record().map_or(Summary::ABSENT, Record::summary)))
    }

    /// Returns a partition's root hash, for checking against the disk contents. Returns `None` while a write is in
    /// flight.
    pub(crate) fn settled_root(&self, partition: PartitionRef) -> Option<u64> {
        if self.in_flight.is_empty() { self.tree(partition).map(HashTree::root) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::id::{GroupId, Owner, PartitionId};
    use crate::types::non_empty::NonEmpty;
    use crate::types::version::{Content, Version};
    use alloc::collections::BTreeMap;
    use proptest::prelude::*;

    const PARTITION: PartitionRef = PartitionRef::new(GroupId(0), PartitionId(3));

    fn record(ticks: u64) -> Record {
        let version: Version = alloc::format!("{ticks}.n1.i7.{ticks}").parse().unwrap();
        Record::versioned(version, Content::Tombstone)
    }

    #[test]
    fn late_result_of_a_scan_is_ignored_after_an_invalidation() {
        let rows = [(Bytes::from_static(b"deleted"), RowValue::Record(record(1)))];
        for has_failed in [true, false] {
            let mut hashes = MerkleHashes::new(1, false);
            hashes.next_scan(PARTITION, &Limits::default());
            hashes.invalidate(PARTITION);
            match has_failed {
                true => hashes.mark_unreadable(PARTITION),
                false => hashes.on_scanned(PARTITION, &rows, None, LogPosition(1)),
            }
            assert!(hashes.needs_scan(PARTITION), "failed: {has_failed}");
            hashes.next_scan(PARTITION, &Limits::default());
            hashes.on_scanned(PARTITION, &[], None, LogPosition(2));
            assert_eq!(hashes.settled_root(PARTITION), Some(0));
        }
    }

    /// The result of a scan: the rows, the resume key and the log position.
    type ScanResult = (Vec<(Bytes, RowValue)>, Option<Bytes>, LogPosition);

    /// A fake disk that applies writes immediately but reports them later, in order. Scan results are delayed too.
    #[derive(Default)]
    struct FakeDisk {
        rows: BTreeMap<Bytes, RowValue>,
        at: u64,
        completions: VecDeque<(StoreToken, StoreOutcome)>,
        pending_chunk: Option<ScanResult>,
    }

    impl FakeDisk {
        fn write(&mut self, hashes: &mut MerkleHashes, key: u8) {
            self.at += 1;
            let (key, new) = (Bytes::copy_from_slice(&[key]), record(self.at));
            let token = StoreToken { owner: Owner::Replica, number: self.at };
            let row = RowRange::data(PARTITION.group, PARTITION.id).row(key.clone());
            hashes.on_issued(token, &StoreOp::step(Step::Merge { row, record: new.clone() }));
            let summary = new.summary();
            let old = self.rows.insert(key, RowValue::Record(new));
            let old = old.and_then(RowValue::into_record).map_or(Summary::ABSENT, |record| record.summary());
            let done = NonEmpty::one(StepOutcome::Merged { old, new: summary });
            self.completions.push_back((token, StoreOutcome::Applied { done, at: LogPosition(self.at) }));
        }

        fn end_one(&mut self, hashes: &mut MerkleHashes) {
            if let Some((token, outcome)) = self.completions.pop_front() {
                hashes.on_completed(token, &outcome);
            }
        }

        /// Scans the next chunk now; the result is delivered later.
        fn look(&mut self, hashes: &mut MerkleHashes) {
            if self.pending_chunk.is_some() || !hashes.needs_scan(PARTITION) {
                return;
            }
            let StoreOp::ScanMetadata { after, .. } = hashes.next_scan(PARTITION, &Limits::default()) else {
                panic!("expected a scan")
            };
            let mut remaining = self.rows.iter().filter(|(key, _)| after.as_ref().is_none_or(|after| *key > after));
            let rows: Vec<_> = remaining.by_ref().take(2).map(|(key, value)| (key.clone(), value.clone())).collect();
            let resume = rows.last().map(|(key, _)| key.clone()).filter(|_| rows.len() == 2);
            self.pending_chunk = Some((rows, resume, LogPosition(self.at)));
        }

        fn arrive(&mut self, hashes: &mut MerkleHashes) {
            if let Some((rows, resume, at)) = self.pending_chunk.take() {
                hashes.on_scanned(PARTITION, &rows, resume, at);
            }
        }
    }

    #[test]
    fn unreadable_partition_has_no_tree() {
        for is_new in [true, false] {
            let mut hashes = MerkleHashes::new(5, is_new);
            assert_eq!(hashes.tree(PARTITION).is_some(), is_new, "a new disk is empty");
            hashes.invalidate(PARTITION);
            assert!(hashes.needs_scan(PARTITION));
            hashes.next_scan(PARTITION, &Limits::default());
            hashes.mark_unreadable(PARTITION);
            let mut disk = FakeDisk::default();
            disk.write(&mut hashes, 1);
            disk.end_one(&mut hashes);
            assert!(hashes.tree(PARTITION).is_none() && !hashes.needs_scan(PARTITION));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]

        #[test]
        fn root_matches_disk_for_any_interleaving_of_scans_and_writes(
            before in proptest::collection::vec(0u8..8, 0..8),
            steps in proptest::collection::vec((0u8..4, 0u8..8), 0..60),
        ) {
            let mut disk = FakeDisk::default();
            // Data written by an earlier boot is on the disk but not yet in the hashes.
            before.into_iter().for_each(|key| disk.write(&mut MerkleHashes::new(5, false), key));
            disk.completions.clear();
            let mut hashes = MerkleHashes::new(5, false);
            for (step, key) in steps {
                match step {
                    0 => disk.write(&mut hashes, key),
                    1 => disk.end_one(&mut hashes),
                    2 => disk.look(&mut hashes),
                    _ => disk.arrive(&mut hashes),
                }
            }
            while !disk.completions.is_empty() {
                disk.end_one(&mut hashes);
            }
            while disk.pending_chunk.is_some() || hashes.needs_scan(PARTITION) {
                disk.arrive(&mut hashes);
                disk.look(&mut hashes);
            }
            let expected_root = disk.rows.iter().fold(0, |hash, (key, value)| hash ^ hashes.leaf_and_entry_hash(key, value).1);
            prop_assert_eq!(hashes.settled_root(PARTITION), Some(expected_root));
        }
    }
}
