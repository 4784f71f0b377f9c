//! Merkle hashes for anti-entropy: two replicas can check in a few bytes whether their copies of a partition are equal.
//!
//! Each key has an *entry hash*, computed from the key and its version summary. A partition's keys are assigned to 256
//! *leaves* by key hash. A leaf is the XOR of its entry hashes and the *root* is the XOR of all leaves. A write
//! therefore XORs the old entry hash out and the new one in, without reading any other key.
//!
//! The hashes are kept in memory and track the disk: every data operation is reported here when it is issued and when
//! it completes. After a restart they are rebuilt by scanning the disk in chunks while writes continue. A write that a
//! chunk already includes must not be counted again on completion, so every completion carries its log position.
//!
//! State: the hashes, and the writes that storage has not completed.
//!
//! Sources: Merkle, *A Digital Signature Based on a Conventional Encryption Function* (1987); Bellare, Micciancio, *A
//! New Paradigm for Collision-Free Hashing: Incrementality at Reduced Cost* (1997), for order-independent hashing.

use crate::io::storage_op::{Done, Step, StoreOp, StoreOutcome};
use crate::types::id::{GroupId, LogPosition, PartitionId, StoreToken};
use crate::types::row::{RowKind, RowRange, RowValue};
use crate::types::version::{Record, Summary};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Bound;
use serde::{Deserialize, Serialize};

/// Number of leaves per partition.
pub(crate) const LEAVES: usize = 256;

/// Number of branches per partition. Replicas exchange branch hashes first, and leaves only for the branches that
/// differ.
pub(crate) const BRANCHES: usize = 16;

/// A partition within a placement group.
pub(crate) type Place = (GroupId, PartitionId);

/// Returns two ranges that visit all partitions round-robin: those after `last`, then those up to and including it.
pub(crate) fn in_turn(last: Option<Place>) -> [(Bound<Place>, Bound<Place>); 2] {
    let behind = last.map_or(Bound::Unbounded, Bound::Excluded);
    let up_to = last.map_or(Bound::Excluded(Place::default()), Bound::Included);
    [(behind, Bound::Unbounded), (Bound::Unbounded, up_to)]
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
        (0..BRANCHES).map(|branch| self.branch(branch).fold(0, |sum, leaf| sum ^ leaf)).collect()
    }

    /// Returns a bitmap of the non-empty leaves, and their hashes.
    pub(crate) fn filled(&self) -> ([u64; 4], Vec<u64>) {
        let mut filled = [0; 4];
        (0..LEAVES).filter(|&leaf| self.leaf(leaf) != 0).for_each(|leaf| filled[leaf / 64] |= 1 << (leaf % 64));
        (filled, self.leaves.iter().copied().filter(|&sum| sum != 0).collect())
    }

    /// XORs an entry hash into a leaf, which adds it or removes it.
    fn turn(&mut self, leaf: usize, number: u64) {
        if self.leaves.is_empty() {
            self.leaves.resize(LEAVES, 0);
        }
        self.leaves[leaf] ^= number;
        self.root ^= number;
    }
}

/// Returns whether a leaf's bit is set in the bitmap.
pub(crate) fn has(leaves: &[u64; 4], leaf: usize) -> bool {
    leaves[leaf / 64] & 1 << (leaf % 64) != 0
}

/// The hash of a key, which determines its leaf and seeds its entry hash. The seed derives from the cluster, so an
/// outsider cannot choose colliding keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyHash(u64);

impl KeyHash {
    pub(crate) fn of(seed: u64, key: &[u8]) -> Self {
        Self(xxhash_rust::xxh3::xxh3_64_with_seed(key, seed))
    }

    pub(crate) fn leaf(self) -> usize {
        (self.0 >> 56) as usize
    }

    /// Returns the entry hash of this key with the given summary, or 0 if the key is absent.
    pub(crate) fn number(self, seen: &Summary) -> u64 {
        if seen.is_absent() { 0 } else { seen.hash(self.0) }
    }
}

/// The Merkle trees of all partitions on this node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Hashes {
    seed: u64,
    /// The disk was empty at the start of this boot, so a partition without a tree is empty.
    is_new: bool,
    trees: BTreeMap<Place, Known>,
    /// Exceptions to `is_new`: partitions that must be scanned.
    unknown: BTreeSet<Place>,
    /// Partitions with unreadable rows. No hashes are reported for them.
    unreadable: BTreeSet<Place>,
    /// Writes in flight, in token order.
    writing: VecDeque<Writing>,
}

/// A partition's tree, either complete or scanned up to some key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Known {
    tree: HashTree,
    /// Whether the scan is still in progress.
    is_open: bool,
    /// The chunks scanned so far, in order: the last key and the log position of each.
    read: Vec<(Option<Bytes>, LogPosition)>,
    /// Writes that completed while the next chunk was being read, and that the chunk may not include.
    meanwhile: Vec<Change>,
}

/// The effect of one write on a tree: `number` is XORed into `leaf`.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Change {
    key: Bytes,
    at: LogPosition,
    leaf: usize,
    number: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Writing {
    token: StoreToken,
    place: Place,
    key: Bytes,
}

impl Known {
    fn change(&mut self, change: Change) {
        let is_within = |(end, _): &&(Option<Bytes>, LogPosition)| end.as_ref().is_none_or(|end| change.key <= *end);
        let (at, last) = (change.at, self.read.last().map(|(_, seen)| *seen));
        match self.read.iter().find(is_within) {
            // The chunk already includes this write.
            Some((_, seen)) if at <= *seen => {}
            None if self.is_open => self.meanwhile.push(change),
            Some(_) | None => self.tree.turn(change.leaf, change.number),
        }
        // Writes complete in log order, so no write older than the scan can still arrive.
        if !self.is_open && last.is_some_and(|seen| at > seen) {
            self.read = Vec::new();
        }
    }
}

impl Hashes {
    pub(crate) fn new(seed: u64, is_new: bool) -> Self {
        Self { seed, is_new, ..Self::default() }
    }

    /// Tracks a storage operation that has been issued.
    pub(crate) fn issued(&mut self, token: StoreToken, op: &StoreOp) {
        let StoreOp::Apply { steps } = op else { return };
        let (Step::Merge { row, .. } | Step::Mint { row, .. }) = &steps.first else { return };
        if row.range.kind == RowKind::Data {
            let place = (row.range.group, row.range.partition);
            self.writing.push_back(Writing { token, place, key: row.key.clone() });
        }
    }

    /// Updates the hashes for a completed storage operation.
    pub(crate) fn ended(&mut self, token: StoreToken, outcome: &StoreOutcome) {
        let at = match self.writing.front() {
            Some(first) if first.token == token => 0,
            // Most operations complete in order, but a write that changes nothing may complete early.
            _ => match self.writing.binary_search_by_key(&token.number, |writing| writing.token.number) {
                Ok(at) => at,
                Err(_) => return,
            },
        };
        let Writing { place, key, .. } = self.writing.remove(at).expect("the index was just found");
        let StoreOutcome::Applied { done, at } = outcome else { return };
        let minted;
        let (old, new) = match &done.first {
            Done::Merged { old, new } => (old, new),
            Done::Minted(done) => {
                minted = done.record.summary();
                (&done.old, &minted)
            }
            Done::Written | Done::Expired { .. } | Done::Cleared { .. } => {
                unreachable!("a data write is a merge or a dot assignment")
            }
        };
        if old == new {
            return;
        }
        if self.was_empty(place) {
            self.trees.entry(place).or_default();
        }
        let Some(known) = self.trees.get_mut(&place) else { return };
        let hash = KeyHash::of(self.seed, &key);
        let (leaf, number) = (hash.leaf(), hash.number(old) ^ hash.number(new));
        known.change(Change { key, at: *at, leaf, number });
    }

    /// Returns a partition's tree, or `None` if it is unreadable or not fully scanned.
    pub(crate) fn tree(&self, place: Place) -> Option<&HashTree> {
        static EMPTY: HashTree = HashTree { root: 0, leaves: Vec::new() };
        match self.trees.get(&place) {
            Some(known) => (!known.is_open).then_some(&known.tree),
            None => self.was_empty(place).then_some(&EMPTY),
        }
    }

    /// Returns whether the disk was empty at the start of this boot and nothing has since required a scan of the
    /// partition.
    fn was_empty(&self, place: Place) -> bool {
        self.is_new && !self.unknown.contains(&place) && !self.unreadable.contains(&place)
    }

    /// Returns whether a partition still has to be scanned.
    pub(crate) fn is_open(&self, place: Place) -> bool {
        self.tree(place).is_none() && !self.unreadable.contains(&place)
    }

    /// Discards a partition's tree, so that it is scanned again.
    pub(crate) fn read_anew(&mut self, place: Place) {
        self.unreadable.remove(&place);
        self.trees.remove(&place);
        self.unknown.insert(place);
    }

    /// Marks a partition as unreadable after a chunk failed to read.
    pub(crate) fn give_up(&mut self, place: Place) {
        self.trees.remove(&place);
        self.unreadable.insert(place);
    }

    /// Returns the scan for the next chunk of a partition.
    pub(crate) fn next_piece(&mut self, place @ (group, partition): Place, bytes_max: u32) -> StoreOp {
        self.unknown.remove(&place);
        let known = self.trees.entry(place).or_default();
        known.is_open = true;
        // A scan issued now includes every write that has completed so far.
        known.meanwhile.clear();
        let after = known.read.last().and_then(|(end, _)| end.clone());
        StoreOp::Scan { range: RowRange::data(group, partition), after, bytes_max }
    }

    /// Adds a scanned chunk to the partition's tree.
    pub(crate) fn read(&mut self, place: Place, rows: &[(Bytes, RowValue)], resume: Option<Bytes>, at: LogPosition) {
        let known = self.trees.entry(place).or_default();
        for (key, value) in rows {
            let hash = KeyHash::of(self.seed, key);
            let seen = value.record().map_or(Summary::ABSENT, Record::summary);
            known.tree.turn(hash.leaf(), hash.number(&seen));
        }
        known.is_open = resume.is_some();
        known.read.push((resume, at));
        core::mem::take(&mut known.meanwhile).into_iter().for_each(|change| known.change(change));
    }

    /// Returns the leaf index of a key.
    pub(crate) fn leaf(&self, key: &[u8]) -> usize {
        KeyHash::of(self.seed, key).leaf()
    }

    /// Returns the leaf index and the entry hash of a row.
    pub(crate) fn number(&self, key: &[u8], value: &RowValue) -> (usize, u64) {
        let hash = KeyHash::of(self.seed, key);
        (hash.leaf(), hash.number(&value.record().map_or(Summary::ABSENT, Record::summary)))
    }

    /// Returns a partition's root hash, for checking against the disk contents. Returns `None` while a write is in
    /// flight.
    pub(crate) fn settled_root(&self, place: Place) -> Option<u64> {
        if self.writing.is_empty() { self.tree(place).map(HashTree::root) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::id::Owner;
    use crate::types::non_empty::Several;
    use crate::types::version::{Content, Version};
    use proptest::prelude::*;

    const PLACE: Place = (GroupId(0), PartitionId(3));

    fn record(ticks: u64) -> Record {
        let version: Version = alloc::format!("{ticks}.n1.i7.{ticks}").parse().unwrap();
        Record::stamped(version, Content::Tombstone)
    }

    /// The result of a scan: the rows, the resume key and the log position.
    type Seen = (Vec<(Bytes, RowValue)>, Option<Bytes>, LogPosition);

    /// A fake disk that applies writes immediately but reports them later, in order. Scan results are delayed too.
    #[derive(Default)]
    struct Disk {
        rows: BTreeMap<Bytes, RowValue>,
        at: u64,
        ended: VecDeque<(StoreToken, StoreOutcome)>,
        piece: Option<Seen>,
    }

    impl Disk {
        fn write(&mut self, hashes: &mut Hashes, key: u8) {
            self.at += 1;
            let (key, new) = (Bytes::copy_from_slice(&[key]), record(self.at));
            let token = StoreToken { owner: Owner::Replica, number: self.at };
            let row = RowRange::data(PLACE.0, PLACE.1).row(key.clone());
            hashes.issued(token, &StoreOp::step(Step::Merge { row, record: new.clone() }));
            let summary = new.summary();
            let old = self.rows.insert(key, RowValue::Record(new));
            let old = old.and_then(RowValue::into_record).map_or(Summary::ABSENT, |record| record.summary());
            let done = Several::one(Done::Merged { old, new: summary });
            self.ended.push_back((token, StoreOutcome::Applied { done, at: LogPosition(self.at) }));
        }

        fn end_one(&mut self, hashes: &mut Hashes) {
            if let Some((token, outcome)) = self.ended.pop_front() {
                hashes.ended(token, &outcome);
            }
        }

        /// Scans the next chunk now; the result is delivered later.
        fn look(&mut self, hashes: &mut Hashes) {
            if self.piece.is_some() || !hashes.is_open(PLACE) {
                return;
            }
            let StoreOp::Scan { after, .. } = hashes.next_piece(PLACE, 1) else { panic!("expected a scan") };
            let mut behind = self.rows.iter().filter(|(key, _)| after.as_ref().is_none_or(|after| *key > after));
            let rows: Vec<_> = behind.by_ref().take(2).map(|(key, value)| (key.clone(), value.clone())).collect();
            let resume = rows.last().map(|(key, _)| key.clone()).filter(|_| rows.len() == 2);
            self.piece = Some((rows, resume, LogPosition(self.at)));
        }

        fn arrive(&mut self, hashes: &mut Hashes) {
            if let Some((rows, resume, at)) = self.piece.take() {
                hashes.read(PLACE, &rows, resume, at);
            }
        }
    }

    #[test]
    fn nothing_is_said_of_what_cannot_be_read() {
        for is_new in [true, false] {
            let mut hashes = Hashes::new(5, is_new);
            assert_eq!(hashes.tree(PLACE).is_some(), is_new, "a new disk is empty");
            hashes.read_anew(PLACE);
            assert!(hashes.is_open(PLACE));
            hashes.give_up(PLACE);
            let mut disk = Disk::default();
            disk.write(&mut hashes, 1);
            disk.end_one(&mut hashes);
            assert!(hashes.tree(PLACE).is_none() && !hashes.is_open(PLACE));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]

        #[test]
        fn sums_are_those_of_the_disk_however_reading_and_writing_meet(
            before in proptest::collection::vec(0u8..8, 0..8),
            steps in proptest::collection::vec((0u8..4, 0u8..8), 0..60),
        ) {
            let mut disk = Disk::default();
            // Data written by an earlier boot is on the disk but not yet in the hashes.
            before.into_iter().for_each(|key| disk.write(&mut Hashes::new(5, false), key));
            disk.ended.clear();
            let mut hashes = Hashes::new(5, false);
            for (step, key) in steps {
                match step {
                    0 => disk.write(&mut hashes, key),
                    1 => disk.end_one(&mut hashes),
                    2 => disk.look(&mut hashes),
                    _ => disk.arrive(&mut hashes),
                }
            }
            while !disk.ended.is_empty() {
                disk.end_one(&mut hashes);
            }
            while disk.piece.is_some() || hashes.is_open(PLACE) {
                disk.arrive(&mut hashes);
                disk.look(&mut hashes);
            }
            let held = disk.rows.iter().fold(0, |sum, (key, value)| sum ^ hashes.number(key, value).1);
            prop_assert_eq!(hashes.settled_root(PLACE), Some(held));
        }
    }
}
