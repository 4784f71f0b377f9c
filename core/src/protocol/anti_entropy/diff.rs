//! Merkle diff: narrows a mismatch with one peer from partitions to leaves to keys.
//!
//! The leaves of many partitions are compared at once, with one pause between the two passes. Key lists are read one at
//! a time. A distant peer may have several to answer, within a window.
//!
//! A key list covers some leaves within a key range. From the hash index, that is either whole leaves or a range of one
//! leaf. From the data rows, it is a range of all differing leaves. Either side may be the one without an index.

use super::leaf_scan::{ENTRY_OVERHEAD_BYTES, LeafScan, ScanStatus, first_leaf, select_leaves};
use super::{ReadPurpose, Repair, comparable_tree, has_all_hashes, may_use_index, scan_partition};
use crate::io::message::{Body, PartitionAtEpoch, RepairMessage, Root};
use crate::io::storage_op::StoreOutcome;
use crate::io::timers::RepairTimer;
use crate::state::context::Context;
use crate::state::merkle::{BRANCHES, HashTree, LEAVES, contains_leaf};
use crate::state::window::{Departure, Window};
use crate::types::coverage::sometimes;
use crate::types::id::{Key, NodeId, PartitionRef};
use crate::types::limits::Limit;
use crate::types::row::RowValue;
use crate::types::time::Instant;
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// State of a Merkle diff that this node initiated.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct MerkleDiff {
    pub(super) peer: NodeId,
    pub(super) started_at: Instant,
    /// Time of the last progress, used to detect a stalled diff.
    last_progress: Instant,
    /// Partitions whose roots differ, and whose comparison has not started.
    differing: VecDeque<PartitionAtEpoch>,
    partitions: Vec<PartitionDiff>,
    /// True if both nodes have hashes for every shared partition and every difference so far was transient, caused by a
    /// write in flight.
    is_in_sync: bool,
    /// Bytes of key lists.
    window: Window,
}

/// A partition that is being compared.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct PartitionDiff {
    of: PartitionAtEpoch,
    stage: Stage,
    /// Bitmap of the leaves that still differ. `after` is the last key listed so far.
    leaves: [u64; 4],
    after: Option<Bytes>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Stage {
    FirstPass,
    /// Holds the XOR of the local and remote leaf hashes in the first pass, as does `SecondPass`.
    Paused(Vec<u64>),
    SecondPass(Vec<u64>),
    /// The next key list waits for its turn.
    Queued,
    /// The next key list is being read. At most one partition is in this stage.
    Listing,
    Listed {
        departure: Departure,
        bytes: usize,
    },
}

impl MerkleDiff {
    pub(super) fn new(with: NodeId, began: Instant) -> Self {
        Self {
            peer: with,
            started_at: began,
            last_progress: began,
            differing: VecDeque::new(),
            partitions: Vec::new(),
            is_in_sync: true,
            window: Window::default(),
        }
    }

    pub(super) fn is_stalled(&self, cx: &Context<'_>) -> bool {
        cx.instant() > self.last_progress + self.window.timeout(cx.link(self.peer))
    }

    fn listing(&mut self) -> Option<&mut PartitionDiff> {
        self.partitions.iter_mut().find(|partition| matches!(partition.stage, Stage::Listing))
    }

    /// Asks for a partition's leaves. Returns false if it has changed its epoch or lost its hashes.
    fn request_leaves(&mut self, cx: &mut Context<'_>, of: PartitionAtEpoch) -> bool {
        let Some(hashes) = comparable_tree(cx, self.peer, of).map(HashTree::branches) else {
            self.is_in_sync = false;
            return false;
        };
        cx.send(self.peer, Body::Repair(RepairMessage::Ask { of, hashes }));
        true
    }

    /// Returns the partition whose key list is to be read now, if any.
    fn next_to_list(&mut self, cx: &Context<'_>) -> Option<&mut PartitionDiff> {
        let (mut lists, mut bytes_in_flight) = (0, 0);
        for partition in &self.partitions {
            match partition.stage {
                Stage::Listing => return None,
                Stage::Listed { bytes, .. } => (lists, bytes_in_flight) = (lists + 1, bytes_in_flight + bytes),
                Stage::FirstPass | Stage::Paused(_) | Stage::SecondPass(_) | Stage::Queued => {}
            }
        }
        let link = cx.link(self.peer);
        let (limits, next) =
            (&cx.shared.config.limits, self.partitions.iter_mut().find(|it| matches!(it.stage, Stage::Queued))?);
        let has_space = lists < link.scale()
            && !limits.is_reached(Limit::DiffLists, lists)
            && bytes_in_flight < self.window.size(link, limits.get(Limit::KeyListBytes));
        has_space.then_some(next)
    }

    /// Sends the key list that was being read.
    fn send_list(&mut self, cx: &mut Context<'_>, list: RepairMessage, bytes: usize) {
        let departure = self.window.departure(cx.instant());
        self.listing().expect("the caller has found the partition").stage = Stage::Listed { departure, bytes };
        self.last_progress = cx.instant();
        cx.send(self.peer, Body::Repair(list));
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
        // A peer with another configuration sends roots of another epoch, or none. Those partitions may differ.
        let are_comparable = !roots.is_empty() && roots.iter().all(|root| comparable_tree(cx, from, root.of).is_some());
        let is_complete = is_complete && are_comparable && has_all_hashes(cx, from);
        let Some(diff) = self.active_diff(cx, from) else { return };
        diff.differing = differing;
        diff.is_in_sync = is_complete;
        diff.partitions.clear();
        let listings = self.pending_reads.values_mut().filter(|purpose| purpose.is_listing());
        listings.for_each(|purpose| *purpose = ReadPurpose::Abandoned);
        self.advance_diff(cx);
    }

    /// Starts further partitions and the next key list, or ends the comparison.
    fn advance_diff(&mut self, cx: &mut Context<'_>) {
        let Some(diff) = &mut self.current_diff else { return };
        while !diff.differing.is_empty()
            && !cx.shared.config.limits.is_reached(Limit::DiffPartitions, diff.partitions.len())
            && let Some(of) = diff.differing.pop_front()
        {
            if diff.request_leaves(cx, of) {
                diff.partitions.push(PartitionDiff { of, stage: Stage::FirstPass, leaves: [0; 4], after: None });
            }
        }
        if let Some(partition) = diff.next_to_list(cx) {
            partition.stage = Stage::Listing;
            let (of, leaves, after) = (partition.of, partition.leaves, partition.after.clone());
            self.list_next_keys(cx, of, leaves, after);
        } else if diff.partitions.is_empty() {
            // Any differences were caused by writes in flight.
            if diff.is_in_sync {
                self.record_in_sync(cx);
            }
            self.finish_comparison(cx);
        }
    }

    /// Ends the pause of all partitions that have had their first pass.
    pub(super) fn start_second_pass(&mut self, cx: &mut Context<'_>) {
        // The timer may belong to an earlier comparison.
        let Some(diff) = self.current_diff.as_mut().filter(|diff| !diff.partitions.is_empty()) else { return };
        for mut partition in core::mem::take(&mut diff.partitions) {
            if let Stage::Paused(first_pass) = partition.stage {
                (partition.stage, diff.last_progress) = (Stage::SecondPass(first_pass), cx.instant());
                if !diff.request_leaves(cx, partition.of) {
                    continue;
                }
            }
            diff.partitions.push(partition);
        }
        self.advance_diff(cx);
    }

    pub(super) fn on_leaves(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        of: PartitionAtEpoch,
        branches: u16,
        hashes: &[u64],
    ) {
        let tree = comparable_tree(cx, from, of);
        let Some(differences) = tree.map(|tree| leaf_differences(tree, branches, hashes)) else { return };
        let Some(diff) = self.active_diff(cx, from) else { return };
        let Some(index) = diff.partitions.iter().position(|partition| partition.of == of) else { return };
        let partition = &mut diff.partitions[index];
        match &partition.stage {
            Stage::FirstPass if differences.iter().all(|&difference| difference == 0) => {
                diff.partitions.remove(index);
            }
            Stage::FirstPass => {
                partition.stage = Stage::Paused(differences);
                // Each reply moves the end of the pause, so that it is long enough for every partition.
                let second_pass_at =
                    cx.instant() + cx.shared.health.reply_timeout(from, cx.shared.config.resend_interval);
                cx.shared.timers.set(RepairTimer::LookAgain, second_pass_at);
            }
            Stage::SecondPass(before) => {
                diff.is_in_sync &= (0..LEAVES).all(|leaf| differences[leaf] == 0 || before[leaf] == 0);
                // A difference that changed between the passes comes from a write in flight. The next round checks that
                // leaf again.
                let is_persistent = |leaf: usize| differences[leaf] != 0 && differences[leaf] == before[leaf];
                (partition.leaves, partition.stage) = (select_leaves(&[u64::MAX; 4], is_persistent), Stage::Queued);
                if partition.leaves == [0; 4] {
                    sometimes!(cx, "merkle diff: a difference disappeared without repair");
                    diff.partitions.remove(index);
                } else {
                    self.in_sync_peers.remove(&from);
                }
            }
            // The reply is a duplicate.
            Stage::Paused(_) | Stage::Queued | Stage::Listing | Stage::Listed { .. } => {}
        }
        self.advance_diff(cx);
    }

    /// Skips the partition that is being listed, because it cannot be read locally.
    pub(super) fn skip_partition(&mut self, cx: &mut Context<'_>) {
        let Some(diff) = &mut self.current_diff else { return };
        let Some(&mut PartitionDiff { of, .. }) = diff.listing() else { return };
        diff.partitions.retain(|partition| partition.of != of);
        diff.is_in_sync = false;
        cx.shared.merkle.mark_unreadable(PartitionRef::new(of.group, of.partition));
        self.advance_diff(cx);
    }

    /// Starts to read the next key list.
    fn list_next_keys(&mut self, cx: &mut Context<'_>, of: PartitionAtEpoch, leaves: [u64; 4], after: Option<Bytes>) {
        if !may_use_index(cx, PartitionRef::new(of.group, of.partition)) {
            return self.scan_next_keys(cx, of, after);
        }
        let leaves = if after.is_some() { first_leaf(&leaves) } else { leaves };
        let (scan, op) = LeafScan::start(PartitionRef::new(of.group, of.partition), leaves, after, None);
        self.read(cx, op, ReadPurpose::ListIndexedKeys(Box::new(scan)));
    }

    pub(super) fn list_indexed_keys(&mut self, cx: &mut Context<'_>, mut scan: LeafScan, outcome: &StoreOutcome) {
        let Some(diff) = &mut self.current_diff else { return };
        diff.last_progress = cx.instant();
        let Some(partition) = diff.listing() else { return };
        let of = partition.of;
        let until = match scan.on_stored(cx.shared, outcome) {
            ScanStatus::NoIndex => return self.scan_next_keys(cx, of, scan.after),
            ScanStatus::Continues(op) if !cx.shared.config.limits.is_reached(Limit::KeyListBytes, scan.bytes) => {
                return self.read(cx, op, ReadPurpose::ListIndexedKeys(Box::new(scan)));
            }
            ScanStatus::Continues(_) => scan.truncate(),
            ScanStatus::Done => None,
        };
        sometimes!(cx, "merkle diff: keys are listed from the hash index");
        partition.after = until.clone().map(Key::into_bytes);
        if until.is_none() {
            partition.leaves = select_leaves(&partition.leaves, |leaf| !contains_leaf(&scan.leaves, leaf));
        }
        let after = scan.after.take().map(|key| Key::new(key).expect("a listed key is valid"));
        let (leaves, keys): (_, Vec<_>) = (scan.leaves, scan.into_keys().collect());
        let bytes = list_bytes(&keys);
        diff.send_list(cx, RepairMessage::List { of, leaves, after, until, keys }, bytes);
        self.advance_diff(cx);
    }

    /// Scans the next page of data rows for the leaves that differ.
    fn scan_next_keys(&mut self, cx: &mut Context<'_>, of: PartitionAtEpoch, after: Option<Bytes>) {
        let token = scan_partition(cx, of, after);
        self.pending_reads.insert(token, ReadPurpose::ListKeys);
    }

    pub(super) fn send_key_list(&mut self, cx: &mut Context<'_>, rows: &[(Bytes, RowValue)], resume: Option<Bytes>) {
        let Some(diff) = &mut self.current_diff else { return };
        let Some(&mut PartitionDiff { of, ref mut leaves, ref mut after, .. }) = diff.listing() else { return };
        let hashes = &cx.shared.merkle;
        let hashed = rows.iter().map(|(key, value)| (key, hashes.leaf_and_entry_hash(key, value)));
        let listed = hashed.filter(|(_, (leaf, _))| contains_leaf(leaves, *leaf));
        let key = |bytes: &Bytes| Key::new(bytes.clone()).expect("a data row has a valid key");
        let keys: Vec<_> = listed.map(|(name, (_, key_hash))| (key(name), key_hash)).collect();
        let bytes = list_bytes(&keys);
        let list = RepairMessage::List {
            of,
            leaves: *leaves,
            after: after.as_ref().map(key),
            until: resume.as_ref().map(key),
            keys,
        };
        if resume.is_none() {
            *leaves = [0; 4];
        }
        *after = resume;
        diff.send_list(cx, list, bytes);
        self.advance_diff(cx);
    }

    pub(super) fn on_listed(&mut self, cx: &mut Context<'_>, from: NodeId, of: PartitionAtEpoch) {
        let Some(diff) = self.active_diff(cx, from) else { return };
        let Some(index) = diff.partitions.iter().position(|partition| partition.of == of) else { return };
        let partition = &mut diff.partitions[index];
        // In any other stage, the reply is a duplicate.
        let Stage::Listed { departure, bytes } = partition.stage else { return };
        diff.window.on_ack(cx.link(from), cx.instant(), departure, bytes);
        if partition.after.is_some() || partition.leaves != [0; 4] {
            partition.stage = Stage::Queued;
        } else {
            diff.partitions.remove(index);
        }
        self.advance_diff(cx);
    }
}

/// Returns the XOR of the local and the remote hash of each leaf.
fn leaf_differences(tree: &HashTree, branches: u16, hashes: &[u64]) -> Vec<u64> {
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
    differences
}

fn list_bytes(keys: &[(Key, u64)]) -> usize {
    keys.iter().map(|(key, _)| key.bytes().len() + ENTRY_OVERHEAD_BYTES).sum()
}
