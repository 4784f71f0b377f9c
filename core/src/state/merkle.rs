//! Sums of what this node holds of each partition: two homes can tell in a few bytes whether they hold the same.
//!
//! Two grocers who weigh their shelves before they count tins. What is held of a key has a number that follows from the key
//! and from what was seen of it. A partition's keys fall into 256 *leaves* by their hash; a leaf is all its numbers together,
//! bit by bit, and the *root* all leaves. So a write takes the old number out and puts the new one in, and needs to know of
//! no other key.
//!
//! The sums are kept in memory and follow the disk: each operation on data passes here when it is asked for and when it has
//! ended. After a restart they are read from the disk once more, in pieces, while writes go on. What a piece has seen
//! already must not be counted again when its end is told, so every end says where in the log it stands.
//!
//! State: the sums, and the writes that storage has not ended.
//!
//! Sources: Merkle, *A Digital Signature Based on a Conventional Encryption Function* (1987); Bellare, Micciancio, *A New
//! Paradigm for Collision-Free Hashing: Incrementality at Reduced Cost* (1997), for sums that know no order.

use crate::io::storage_op::{Done, Step, StoreOp, StoreOutcome};
use crate::types::id::{GroupId, LogPosition, PartitionId, StoreToken};
use crate::types::row::{RowKind, RowRange, RowValue};
use crate::types::version::{Record, Summary};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Bound;
use serde::{Deserialize, Serialize};

/// How many leaves a partition has.
pub(crate) const LEAVES: usize = 256;

/// Sums are first told in so many branches, and then only where these differ.
pub(crate) const BRANCHES: usize = 16;

/// A partition of a group.
pub(crate) type Place = (GroupId, PartitionId);

/// All partitions in turn: those behind the one that was last, and then those up to it.
pub(crate) fn in_turn(last: Option<Place>) -> [(Bound<Place>, Bound<Place>); 2] {
    let behind = last.map_or(Bound::Unbounded, Bound::Excluded);
    let up_to = last.map_or(Bound::Excluded(Place::default()), Bound::Included);
    [(behind, Bound::Unbounded), (Bound::Unbounded, up_to)]
}

/// The sums of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HashTree {
    root: u64,
    /// Empty while there is nothing.
    leaves: Vec<u64>,
}

impl HashTree {
    pub(crate) fn root(&self) -> u64 {
        self.root
    }

    pub(crate) fn leaf(&self, at: usize) -> u64 {
        self.leaves.get(at).copied().unwrap_or_default()
    }

    /// The leaves of a branch.
    pub(crate) fn branch(&self, at: usize) -> impl Iterator<Item = u64> + '_ {
        let width = LEAVES / BRANCHES;
        (at * width..(at + 1) * width).map(|leaf| self.leaf(leaf))
    }

    /// Each branch in one number.
    pub(crate) fn branches(&self) -> Vec<u64> {
        (0..BRANCHES).map(|branch| self.branch(branch).fold(0, |sum, leaf| sum ^ leaf)).collect()
    }

    /// In which leaves there is something, a bit for each, and the sums of these.
    pub(crate) fn filled(&self) -> ([u64; 4], Vec<u64>) {
        let mut filled = [0; 4];
        (0..LEAVES).filter(|&leaf| self.leaf(leaf) != 0).for_each(|leaf| filled[leaf / 64] |= 1 << (leaf % 64));
        (filled, self.leaves.iter().copied().filter(|&sum| sum != 0).collect())
    }

    /// Puts a number in, or takes it out again.
    fn turn(&mut self, leaf: usize, number: u64) {
        if self.leaves.is_empty() {
            self.leaves.resize(LEAVES, 0);
        }
        self.leaves[leaf] ^= number;
        self.root ^= number;
    }
}

/// Whether a leaf is among these, a bit for each.
pub(crate) fn has(leaves: &[u64; 4], leaf: usize) -> bool {
    leaves[leaf / 64] & 1 << (leaf % 64) != 0
}

/// A key as the sums know it. Both numbers follow from the cluster, so that nobody outside can choose keys that meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyHash(u64);

impl KeyHash {
    pub(crate) fn of(seed: u64, key: &[u8]) -> Self {
        Self(xxhash_rust::xxh3::xxh3_64_with_seed(key, seed))
    }

    pub(crate) fn leaf(self) -> usize {
        (self.0 >> 56) as usize
    }

    /// What a key adds whose home has seen this; nothing where there is nothing.
    pub(crate) fn number(self, seen: &Summary) -> u64 {
        if seen.is_absent() { 0 } else { seen.hash(self.0) }
    }
}

/// See the module's page.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Hashes {
    seed: u64,
    /// The disk was empty when this boot began: what is not listed is empty.
    is_new: bool,
    trees: BTreeMap<Place, Known>,
    /// But for these.
    unknown: BTreeSet<Place>,
    /// Partitions of which something cannot be read: nothing is said of them.
    unreadable: BTreeSet<Place>,
    /// In order of their tokens.
    writing: VecDeque<Writing>,
}

/// What is known of a partition: all of it, or up to some key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Known {
    tree: HashTree,
    /// Some of it is still to be read.
    is_open: bool,
    /// Pieces that were read, in order: their last keys, and the moment that they show.
    read: Vec<(Option<Bytes>, LogPosition)>,
    /// Writes that have ended while the next piece is being read, and may have come too late for it.
    meanwhile: Vec<Change>,
}

/// What a write does to the sums.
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
            // The piece has seen it.
            Some((_, seen)) if at <= *seen => {}
            None if self.is_open => self.meanwhile.push(change),
            Some(_) | None => self.tree.turn(change.leaf, change.number),
        }
        // Storage ends writes in the order of the log: nothing older comes any more.
        if !self.is_open && last.is_some_and(|seen| at > seen) {
            self.read = Vec::new();
        }
    }
}

impl Hashes {
    pub(crate) fn new(seed: u64, is_new: bool) -> Self {
        Self { seed, is_new, ..Self::default() }
    }

    /// Storage is asked for something.
    pub(crate) fn issued(&mut self, token: StoreToken, op: &StoreOp) {
        let StoreOp::Apply { steps } = op else { return };
        let (Step::Merge { row, .. } | Step::Mint { row, .. }) = &steps.first else { return };
        if row.range.kind == RowKind::Data {
            let place = (row.range.group, row.range.partition);
            self.writing.push_back(Writing { token, place, key: row.key.clone() });
        }
    }

    /// Storage has ended something.
    pub(crate) fn ended(&mut self, token: StoreToken, outcome: &StoreOutcome) {
        let at = match self.writing.front() {
            Some(first) if first.token == token => 0,
            // Most ends come in order; what changes nothing may end at once.
            _ => match self.writing.binary_search_by_key(&token.number, |writing| writing.token.number) {
                Ok(at) => at,
                Err(_) => return,
            },
        };
        let Writing { place, key, .. } = self.writing.remove(at).expect("found just now");
        let StoreOutcome::Applied { done, at } = outcome else { return };
        let minted;
        let (old, new) = match &done.first {
            Done::Merged { old, new } => (old, new),
            Done::Minted(done) => {
                minted = done.record.summary();
                (&done.old, &minted)
            }
            Done::Written | Done::Expired { .. } | Done::Cleared { .. } => unreachable!("records merge"),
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

    /// The sums of a partition, unless they are still to be read.
    pub(crate) fn tree(&self, place: Place) -> Option<&HashTree> {
        static EMPTY: HashTree = HashTree { root: 0, leaves: Vec::new() };
        match self.trees.get(&place) {
            Some(known) => (!known.is_open).then_some(&known.tree),
            None => self.was_empty(place).then_some(&EMPTY),
        }
    }

    /// Whether nothing was there when this boot began, and nothing has been met since that would need to be read.
    fn was_empty(&self, place: Place) -> bool {
        self.is_new && !self.unknown.contains(&place) && !self.unreadable.contains(&place)
    }

    /// Whether the sums of a partition are still to be read.
    pub(crate) fn is_open(&self, place: Place) -> bool {
        self.tree(place).is_none() && !self.unreadable.contains(&place)
    }

    /// What was known of a partition says nothing any more.
    pub(crate) fn read_anew(&mut self, place: Place) {
        self.unreadable.remove(&place);
        self.trees.remove(&place);
        self.unknown.insert(place);
    }

    /// A piece of a partition cannot be read.
    pub(crate) fn give_up(&mut self, place: Place) {
        self.trees.remove(&place);
        self.unreadable.insert(place);
    }

    /// Which piece of a partition is to be read now.
    pub(crate) fn next_piece(&mut self, place @ (group, partition): Place, bytes_max: u32) -> StoreOp {
        self.unknown.remove(&place);
        let known = self.trees.entry(place).or_default();
        known.is_open = true;
        // Whatever has ended by now is seen by what is asked for now.
        known.meanwhile.clear();
        let after = known.read.last().and_then(|(end, _)| end.clone());
        StoreOp::Scan { range: RowRange::data(group, partition), after, bytes_max }
    }

    /// A piece was read.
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

    /// The leaf of a key.
    pub(crate) fn leaf(&self, key: &[u8]) -> usize {
        KeyHash::of(self.seed, key).leaf()
    }

    /// Of a row: its leaf, and its number.
    pub(crate) fn number(&self, key: &[u8], value: &RowValue) -> (usize, u64) {
        let hash = KeyHash::of(self.seed, key);
        (hash.leaf(), hash.number(&value.record().map_or(Summary::ABSENT, Record::summary)))
    }

    /// The root of a partition, for whoever checks it against what the disk holds; absent while something is being written.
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

    /// What a look at the disk has shown: rows, where to go on, and when it was.
    type Seen = (Vec<(Bytes, RowValue)>, Option<Bytes>, LogPosition);

    /// A disk that ends writes in order, some time after it has carried them out; and a reader whose pieces come late.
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

        /// Looks at the disk now; what is seen arrives later.
        fn look(&mut self, hashes: &mut Hashes) {
            if self.piece.is_some() || !hashes.is_open(PLACE) {
                return;
            }
            let StoreOp::Scan { after, .. } = hashes.next_piece(PLACE, 1) else { panic!("a scan") };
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
            // What an earlier boot has written is there, and nobody knows it.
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
