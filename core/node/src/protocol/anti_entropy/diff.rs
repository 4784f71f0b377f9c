//! Merkle diff: narrows a mismatch with one peer from partitions to leaves to keys.
//!
//! A key list covers some leaves within a key range. From the hash index, that is either whole leaves or a range of one
//! leaf. From the data rows, it is a range of all differing leaves. Either side may be the one without an index.

use super::leaf_scan::{LeafScan, ScanStatus, first_leaf, select_leaves};
use super::{ReadPurpose, Repair, SCAN_CHUNK_BYTES, comparable_tree, has_all_hashes, may_use_index, scan_partition};
use crate::io::effect::RepairNotice;
use crate::io::message::{Body, HintMessage, PartitionAtEpoch, RepairMessage, Root};
use crate::io::storage_op::StoreOutcome;
use crate::io::timers::RepairTimer;
use crate::state::context::Context;
use crate::state::merkle::{BRANCHES, LEAVES, contains_leaf};
use crate::types::coverage::sometimes;
use crate::types::id::{Key, NodeId, PartitionRef};
use crate::types::row::RowValue;
use crate::types::time::{Duration, Instant};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The further pages of data that a node without an index reads for a list of whole leaves, or of one leaf. Each such
/// list could cost a scan of the partition. The node finds the remaining differences in the rounds that it initiates.
const UNINDEXED_PAGES_MAX: u32 = 16;

/// State of a Merkle diff that this node initiated.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct MerkleDiff {
    pub(super) peer: NodeId,
    pub(super) started_at: Instant,
    /// Time of the last progress, used to detect a stalled diff.
    last_progress: Instant,
    /// Partitions whose roots differ. The first one is being compared.
    differing: VecDeque<PartitionAtEpoch>,
    /// True if both nodes have hashes for every shared partition and every difference so far was transient, caused by a
    /// write in flight.
    is_in_sync: bool,
    /// XOR of the local and remote leaf hashes in the first of the two passes.
    first_pass: Option<Vec<u64>>,
    /// Bitmap of the leaves that still differ. `after` is the last key listed so far.
    leaves: [u64; 4],
    after: Option<Bytes>,
}

/// A peer's key list, held while this node scans the same key range to compare it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct KeyListComparison {
    from: NodeId,
    partition_id: PartitionAtEpoch,
    leaves: [u64; 4],
    until: Option<Key>,
    remote_hashes: BTreeMap<Key, u64>,
    /// Keys that are missing or different on the peer.
    missing_remotely: Vec<Key>,
    /// Keys that are missing or different on this node.
    missing_locally: Vec<Key>,
}

impl MerkleDiff {
    pub(super) fn new(with: NodeId, began: Instant) -> Self {
        Self {
            peer: with,
            started_at: began,
            last_progress: began,
            differing: VecDeque::new(),
            is_in_sync: true,
            first_pass: None,
            leaves: [0; 4],
            after: None,
        }
    }

    pub(super) fn is_stalled(&self, now: Instant, timeout: Duration) -> bool {
        now > self.last_progress + timeout
    }
}

impl KeyListComparison {
    pub(super) fn new(
        from: NodeId,
        of: PartitionAtEpoch,
        leaves: [u64; 4],
        until: Option<Key>,
        keys: Vec<(Key, u64)>,
    ) -> Self {
        let remote_hashes = keys.into_iter().collect();
        Self {
            from,
            partition_id: of,
            leaves,
            until,
            remote_hashes,
            missing_remotely: Vec::new(),
            missing_locally: Vec::new(),
        }
    }

    pub(super) fn partition(&self) -> PartitionRef {
        PartitionRef::new(self.partition_id.group, self.partition_id.partition)
    }

    /// Compares a local record's entry hash with the peer's.
    fn compare(&mut self, key: Key, local_hash: u64) {
        match self.remote_hashes.remove(&key) {
            Some(remote_hash) if remote_hash == local_hash => {}
            Some(_) => {
                self.missing_locally.push(key.clone());
                self.missing_remotely.push(key);
            }
            None => self.missing_remotely.push(key),
        }
    }
}

impl Repair {
    fn active_diff(&mut self, cx: &Context<'_>, with: NodeId) -> Option<&mut MerkleDiff> {
        let diff = self.current_diff.as_mut().filter(|diff| diff.peer == with)?;
        diff.last_progress = cx.instant();
        Some(diff)
    }

    pub(super) fn on_roots(&mut self, cx: &mut Context<'_>, from: NodeId, roots: &[Root], is_complete: bool) {
        let differing =
            roots.iter().filter(|root| comparable_tree(cx, from, root.of).is_some_and(|tree| tree.root() != root.sum));
        let differing: VecDeque<PartitionAtEpoch> = differing.map(|root| root.of).collect();
        let is_complete = is_complete && has_all_hashes(cx, from);
        let Some(diff) = self.active_diff(cx, from) else { return };
        diff.differing = differing;
        diff.is_in_sync = is_complete;
        self.next_partition(cx);
    }

    fn next_partition(&mut self, cx: &mut Context<'_>) {
        let Some(diff) = &mut self.current_diff else { return };
        (diff.first_pass, diff.after) = (None, None);
        let listings = self.pending_reads.values_mut().filter(|purpose| purpose.is_listing());
        listings.for_each(|purpose| *purpose = ReadPurpose::Abandoned);
        if diff.differing.is_empty() {
            // Any differences were caused by writes in flight.
            if diff.is_in_sync {
                self.record_in_sync(cx);
            }
            self.finish_comparison(cx);
        } else {
            self.request_leaves(cx);
        }
    }

    pub(super) fn request_leaves(&mut self, cx: &mut Context<'_>) {
        if let Some(MerkleDiff { peer: with, differing, .. }) = &self.current_diff
            && let Some(&of) = differing.front()
            && let Some(tree) = comparable_tree(cx, *with, of)
        {
            let hashes = tree.branches();
            cx.send(*with, Body::Repair(RepairMessage::Ask { of, hashes }));
        }
    }

    pub(super) fn on_leaves(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        of: PartitionAtEpoch,
        branches: u16,
        hashes: &[u64],
    ) {
        let Some(tree) = comparable_tree(cx, from, of) else { return };
        let mut remote_branches = hashes.chunks(LEAVES / BRANCHES);
        let mut differences = Vec::with_capacity(LEAVES);
        for branch in 0..BRANCHES {
            // The peer omits branches that match.
            let remote_leaves = if branches & 1 << branch != 0 { remote_branches.next() } else { None };
            let difference = |(at, local_hash): (usize, u64)| {
                remote_leaves.map_or(0, |remote_leaves| local_hash ^ remote_leaves.get(at).copied().unwrap_or(0))
            };
            differences.extend(tree.branch(branch).enumerate().map(difference));
        }
        let second_pass_at = cx.instant() + cx.shared.config.resend_interval;
        let Some(diff) = self.active_diff(cx, from).filter(|diff| diff.differing.front() == Some(&of)) else {
            return;
        };
        let Some(before) = diff.first_pass.take() else {
            if differences.iter().all(|&difference| difference == 0) {
                diff.differing.pop_front();
                return self.next_partition(cx);
            }
            diff.first_pass = Some(differences);
            return cx.shared.timers.set(RepairTimer::LookAgain, second_pass_at);
        };
        diff.is_in_sync &= (0..LEAVES).all(|leaf| differences[leaf] == 0 || before[leaf] == 0);
        // A difference that changed between the passes comes from a write in flight. The next round checks that leaf
        // again.
        let is_persistent = |leaf: &usize| differences[*leaf] != 0 && differences[*leaf] == before[*leaf];
        let mut leaves = [0; 4];
        (0..LEAVES).filter(is_persistent).for_each(|leaf| leaves[leaf / 64] |= 1 << (leaf % 64));
        diff.leaves = leaves;
        if leaves == [0; 4] {
            diff.differing.pop_front();
            sometimes!(cx, "merkle diff: a difference disappeared without repair");
            return self.next_partition(cx);
        }
        self.in_sync_peers.remove(&from);
        self.list_next_keys(cx, of, leaves, None);
    }

    /// Skips the current partition because it cannot be read locally.
    pub(super) fn skip_partition(&mut self, cx: &mut Context<'_>) {
        let Some(diff) = &mut self.current_diff else { return };
        let Some(of) = diff.differing.pop_front() else { return };
        diff.is_in_sync = false;
        cx.shared.merkle.mark_unreadable(PartitionRef::new(of.group, of.partition));
        self.next_partition(cx);
    }

    /// Starts to read the next key list.
    fn list_next_keys(&mut self, cx: &mut Context<'_>, of: PartitionAtEpoch, leaves: [u64; 4], after: Option<Bytes>) {
        if !may_use_index(cx, PartitionRef::new(of.group, of.partition)) {
            return self.scan_next_keys(cx, of, after);
        }
        // A duplicate message must not start a second listing.
        if !self.pending_reads.values().any(ReadPurpose::is_listing) {
            let leaves = if after.is_some() { first_leaf(&leaves) } else { leaves };
            let (scan, op) = LeafScan::start(PartitionRef::new(of.group, of.partition), leaves, after, None);
            self.read(cx, op, ReadPurpose::ListIndexedKeys(Box::new(scan)));
        }
    }

    pub(super) fn list_indexed_keys(&mut self, cx: &mut Context<'_>, mut scan: LeafScan, outcome: &StoreOutcome) {
        let Some(diff) = &mut self.current_diff else { return };
        let Some(&of) = diff.differing.front() else { return };
        diff.last_progress = cx.instant();
        let until = match scan.on_stored(cx.shared.fingerprint, outcome) {
            ScanStatus::NoIndex => return self.scan_next_keys(cx, of, scan.after),
            ScanStatus::Continues(op) if scan.bytes < SCAN_CHUNK_BYTES as usize => {
                return self.read(cx, op, ReadPurpose::ListIndexedKeys(Box::new(scan)));
            }
            ScanStatus::Continues(_) => scan.truncate(),
            ScanStatus::Done => None,
        };
        sometimes!(cx, "merkle diff: keys are listed from the hash index");
        diff.after = until.clone().map(Key::into_bytes);
        if until.is_none() {
            diff.leaves = select_leaves(&diff.leaves, |leaf| !contains_leaf(&scan.leaves, leaf));
        }
        let after = scan.after.take().map(|key| Key::new(key).expect("a listed key is valid"));
        let list = RepairMessage::List { of, leaves: scan.leaves, after, until, keys: scan.into_keys().collect() };
        cx.send(diff.peer, Body::Repair(list));
    }

    /// Scans the next page of data rows for the leaves that differ.
    fn scan_next_keys(&mut self, cx: &mut Context<'_>, of: PartitionAtEpoch, after: Option<Bytes>) {
        let token = scan_partition(cx, of, after);
        self.pending_reads.insert(token, ReadPurpose::ListKeys);
    }

    pub(super) fn send_key_list(&mut self, cx: &mut Context<'_>, rows: &[(Bytes, RowValue)], resume: Option<Bytes>) {
        let Some(MerkleDiff { peer: with, differing, leaves, after, last_progress, .. }) = &mut self.current_diff
        else {
            return;
        };
        let Some(&of) = differing.front() else { return };
        let hashes = &cx.shared.merkle;
        let hashed = rows.iter().map(|(key, value)| (key, hashes.leaf_and_entry_hash(key, value)));
        let listed = hashed.filter(|(_, (leaf, _))| contains_leaf(leaves, *leaf));
        let key = |bytes: &Bytes| Key::new(bytes.clone()).expect("a data row has a valid key");
        let keys = listed.map(|(name, (_, key_hash))| (key(name), key_hash)).collect();
        let list = RepairMessage::List {
            of,
            leaves: *leaves,
            after: after.as_ref().map(key),
            until: resume.as_ref().map(key),
            keys,
        };
        if resume.is_none() && cx.shared.uses_indexes() {
            *leaves = [0; 4];
        }
        (*after, *last_progress) = (resume, cx.instant());
        cx.send(*with, Body::Repair(list));
    }

    pub(super) fn on_listed(&mut self, cx: &mut Context<'_>, from: NodeId, of: PartitionAtEpoch) {
        let Some(diff) = self.active_diff(cx, from).filter(|diff| diff.differing.front() == Some(&of)) else {
            return;
        };
        let (leaves, after) = (diff.leaves, diff.after.clone());
        // At cluster version 1, every list covers all differing leaves.
        if after.is_some() || leaves != [0; 4] && cx.shared.uses_indexes() {
            self.list_next_keys(cx, of, leaves, after);
        } else {
            diff.differing.pop_front();
            self.next_partition(cx);
        }
    }

    /// Starts to read the local keys that a peer's key list covers.
    pub(super) fn on_key_list(&mut self, cx: &mut Context<'_>, comparison: KeyListComparison, after: Option<Bytes>) {
        let (partition, leaves, until) = (comparison.partition(), comparison.leaves, comparison.until.clone());
        // A key range of several leaves is scattered in the index, but contiguous in the data.
        let is_scattered = (after.is_some() || until.is_some()) && leaves != first_leaf(&leaves);
        if is_scattered || !may_use_index(cx, partition) {
            return self.scan_for_comparison(cx, comparison, after, None);
        }
        let (scan, op) = LeafScan::start(partition, leaves, after, until);
        self.read(cx, op, ReadPurpose::CompareIndexedKeys(Box::new((comparison, scan))));
    }

    pub(super) fn compare_indexed_keys(
        &mut self,
        cx: &mut Context<'_>,
        (mut comparison, mut scan): (KeyListComparison, LeafScan),
        outcome: &StoreOutcome,
    ) {
        match scan.on_stored(cx.shared.fingerprint, outcome) {
            ScanStatus::NoIndex => self.scan_for_comparison(cx, comparison, scan.after, Some(UNINDEXED_PAGES_MAX)),
            ScanStatus::Continues(op) => {
                self.read(cx, op, ReadPurpose::CompareIndexedKeys(Box::new((comparison, scan))))
            }
            ScanStatus::Done => {
                scan.into_keys().for_each(|(key, hash)| comparison.compare(key, hash));
                hint_differing_keys(cx, comparison);
            }
        }
    }

    /// Scans the next page of local records to compare with a peer's key list.
    fn scan_for_comparison(
        &mut self,
        cx: &mut Context<'_>,
        comparison: KeyListComparison,
        after: Option<Bytes>,
        pages_left: Option<u32>,
    ) {
        let token = scan_partition(cx, comparison.partition_id, after);
        let purpose = match pages_left {
            Some(pages_left) => ReadPurpose::CompareFirstKeys(Box::new(comparison), pages_left),
            None => ReadPurpose::CompareKeys(Box::new(comparison)),
        };
        self.pending_reads.insert(token, purpose);
    }

    pub(super) fn compare_scanned_keys(
        &mut self,
        cx: &mut Context<'_>,
        mut comparison: KeyListComparison,
        rows: Vec<(Bytes, RowValue)>,
        resume: Option<Bytes>,
        pages_left: Option<u32>,
    ) {
        let until = comparison.until.clone();
        let is_listed = |key: &Bytes| until.as_ref().is_none_or(|until| key <= until.bytes());
        for (name, value) in rows.into_iter().take_while(|(key, _)| is_listed(key)) {
            let (leaf, key_hash) = cx.shared.merkle.leaf_and_entry_hash(&name, &value);
            if !contains_leaf(&comparison.leaves, leaf) {
                continue;
            }
            comparison.compare(Key::new(name).expect("a data row has a valid key"), key_hash);
        }
        match resume.filter(is_listed) {
            Some(last) if pages_left == Some(0) => {
                comparison.remote_hashes.retain(|key, _| *key.bytes() <= last);
                hint_differing_keys(cx, comparison);
            }
            Some(after) => self.scan_for_comparison(cx, comparison, Some(after), pages_left.map(|pages| pages - 1)),
            None => hint_differing_keys(cx, comparison),
        }
    }
}

/// Creates a hint for each key that differs, so that hinted handoff repairs it, and acknowledges the key list.
fn hint_differing_keys(cx: &mut Context<'_>, comparison: KeyListComparison) {
    let KeyListComparison { from, partition_id: of, remote_hashes, missing_remotely, mut missing_locally, .. } =
        comparison;
    missing_locally.extend(remote_hashes.into_keys());
    sometimes!(cx, !missing_locally.is_empty(), "merkle diff: the local replica is missing a write");
    sometimes!(cx, !missing_remotely.is_empty(), "merkle diff: the remote replica is missing a write");
    cx.notice(RepairNotice::Differed { with: from, keys: (missing_locally.len() + missing_remotely.len()) as u64 });
    let me = cx.shared.me;
    for (holder, target, keys) in [(from, me, missing_locally), (me, from, missing_remotely)] {
        for key in keys {
            cx.send(holder, Body::Hint(HintMessage::Keep { key, replicas: Vec::from([target]) }));
        }
    }
    cx.send(from, Body::Repair(RepairMessage::Listed { of }));
}
