//! Anti-entropy: replicas compare Merkle hashes in the background and repair any difference, whatever its cause and
//! whether or not the key is read.
//!
//! Each node compares itself with its co-replicas in turn, by sending 16 hashes that cover all partitions that both
//! replicate. If the peer's hashes match, the round ends. Otherwise the comparison narrows to the differing partitions,
//! then to their leaves, then to the keys. For each key that one side lacks, a hint is created, and hinted handoff
//! delivers the record.
//!
//! | file | contents |
//! |---|---|
//! | mod | scheduling of rounds, and the responder's side |
//! | diff | one comparison, from the differing partitions down to the keys |
//! | comparison | the responder's comparison of a key list |
//! | leaf_scan | reading the keys of some leaves from the hash index |
//!
//! Writes in flight cause transient differences all the time. Leaves are therefore compared twice, and a difference is
//! followed only if it is unchanged after a write would have completed.
//!
//! The Merkle hashes are kept in memory. After a restart they are first loaded from the stored leaves. Wherever a
//! partition has no complete index, its data rows are scanned instead.
//!
//! State: the current comparison and its progress, the pending storage reads, and the peers that were last found in
//! sync.
//!
//! See DeCandia et al., *Dynamo* (SOSP 2007), section 4.7.

mod comparison;
mod diff;
mod leaf_scan;

use crate::io::effect::RepairNotice;
use crate::io::message::{Body, PartitionAtEpoch, RepairMessage, Root};
use crate::io::storage_op::{StoreError, StoreOp, StoreOutcome};
use crate::io::timers::RepairTimer;
use crate::state::context::{Context, NodeState};
use crate::state::merkle::BRANCHES;
use crate::storage::store::{decode_leaf, is_index_complete, leaves_scan};
use crate::types::coverage::sometimes;
use crate::types::id::{Key, NodeId, Owner, PartitionRef, StoreToken};
use crate::types::limits::Limit;
use crate::types::time::{Duration, Instant};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;
use comparison::KeyListComparison;
use diff::MerkleDiff;
use leaf_scan::LeafScan;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Repair {
    /// The peer of the last scheduled round.
    last_peer: NodeId,
    /// Peers with which a comparison was requested. They take priority over the schedule.
    requested_peers: BTreeSet<NodeId>,
    /// The comparison that this node initiated, if one is in progress.
    current_diff: Option<MerkleDiff>,
    pending_reads: BTreeMap<StoreToken, ReadPurpose>,
    /// The peers whose last comparison found no difference, with the time at which it began.
    in_sync_peers: BTreeMap<NodeId, Instant>,
}

/// The purpose of a pending storage read.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum ReadPurpose {
    /// Rebuilding a partition's Merkle hashes after a restart.
    LoadHashes(PartitionRef),
    /// Listing the keys of the leaves that differ.
    ListKeys,
    /// Comparing local records with a peer's key list.
    CompareKeys(Box<KeyListComparison>),
    /// The comparison has moved on, or its rows may have been deleted. If it is still needed, it stalls and is repeated.
    Abandoned,
    /// Loading a partition's stored Merkle leaves.
    LoadLeaves(PartitionRef),
    /// Like `ListKeys`, from the hash index.
    ListIndexedKeys(Box<LeafScan>),
    /// Like `CompareKeys`, from the hash index.
    CompareIndexedKeys(Box<(KeyListComparison, LeafScan)>),
    /// Like `CompareKeys`, with a limit on the number of further pages.
    CompareFirstKeys(Box<KeyListComparison>, u32),
}

impl ReadPurpose {
    fn is_listing(&self) -> bool {
        matches!(self, Self::ListKeys | Self::ListIndexedKeys(_))
    }
}

impl Repair {
    /// Handles a timer. A node that is not serving yet (`is_serving` is false) starts no comparison.
    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, timer: RepairTimer, is_serving: bool) {
        match timer {
            RepairTimer::Round => {
                if is_serving {
                    self.start_round(cx);
                }
                self.schedule_round(cx);
            }
            RepairTimer::LookAgain => self.start_second_pass(cx),
        }
    }

    /// Starts comparing this node with every other member in turn, regardless of the schedule, even if periodic repair
    /// is disabled.
    pub(crate) fn compare_now(&mut self, cx: &mut Context<'_>, is_serving: bool) {
        let me = cx.shared.me;
        self.requested_peers = cx.shared.cluster.members().map(|member| member.id).filter(|&node| node != me).collect();
        if is_serving {
            self.start_round(cx);
        }
        self.schedule_round(cx);
    }

    /// Requests comparisons with the given replicas, ahead of the schedule.
    pub(crate) fn compare_with(&mut self, cx: &mut Context<'_>, replicas: &BTreeSet<NodeId>) {
        if !self.requested_peers.is_superset(replicas) {
            self.requested_peers.extend(replicas);
            self.start_round(cx);
            self.schedule_round(cx);
        }
    }

    /// Schedules the next round, with jitter so that replicas do not all compare at the same time.
    pub(crate) fn schedule_round(&self, cx: &mut Context<'_>) {
        let interval = cx.shared.config.repair_interval.as_micros();
        let wait = match (self.requested_peers.is_empty(), interval) {
            // Requested comparisons are pending. Retry after a timeout, because a message may be lost.
            (false, _) => cx.shared.config.request_timeout,
            (true, 0) => return,
            (true, _) => Duration::from_micros(interval / 2 + cx.random_u64() % interval),
        };
        let at = cx.instant() + wait;
        cx.shared.timers.set(RepairTimer::Round, at);
    }

    /// Ends the current comparison, and starts the next requested one if there is any.
    fn finish_comparison(&mut self, cx: &mut Context<'_>) {
        self.current_diff = None;
        if !self.requested_peers.is_empty() {
            self.start_round(cx);
        }
    }

    fn start_round(&mut self, cx: &mut Context<'_>) {
        if self.current_diff.as_ref().is_some_and(|diff| !diff.is_stalled(cx)) {
            return;
        }
        self.current_diff = None;
        self.load_missing_hashes(cx);
        if self.is_loading_hashes() {
            // The hashes are still being rebuilt, so there is nothing to compare yet.
            return;
        }
        let Some(peer) = self.next_peer(cx) else { return };
        if !self.requested_peers.remove(&peer) {
            self.last_peer = peer;
        }
        let hashes = bucket_hashes(cx, peer);
        self.current_diff = Some(MerkleDiff::new(peer, cx.instant()));
        cx.send(peer, Body::Repair(RepairMessage::Compare { hashes }));
    }

    /// Returns a reachable requested peer, or else the co-replica after the peer of the last round.
    fn next_peer(&mut self, cx: &Context<'_>) -> Option<NodeId> {
        let me = cx.shared.me;
        let is_candidate = |&node: &NodeId| node != me && cx.shared.health.is_reachable(node);
        let mut members: Vec<NodeId> =
            cx.shared.cluster.members().map(|member| member.id).filter(is_candidate).collect();
        self.requested_peers.retain(|node| members.contains(node));
        if self.requested_peers.is_empty() {
            let co_replicas = co_replicas(cx);
            // The other members have nothing that could differ, and must not appear to be overdue for repair.
            let unrelated = members.extract_if(.., |node| !co_replicas.contains(node));
            self.in_sync_peers.extend(unrelated.map(|node| (node, cx.instant())));
        }
        let requested = self.requested_peers.first();
        requested.or_else(|| members.iter().find(|&&node| node > self.last_peer)).or(members.first()).copied()
    }

    /// Starts to load the Merkle hashes that are missing, unless that is in progress.
    pub(crate) fn load_missing_hashes(&mut self, cx: &mut Context<'_>) {
        if !self.is_loading_hashes() {
            self.load_hashes(cx);
        }
    }

    fn is_loading_hashes(&self) -> bool {
        self.pending_reads
            .values()
            .any(|purpose| matches!(purpose, ReadPurpose::LoadHashes(_) | ReadPurpose::LoadLeaves(_)))
    }

    /// Reads the next chunk of the first partition whose Merkle hashes are incomplete.
    fn load_hashes(&mut self, cx: &mut Context<'_>) {
        let Some(partition) = hashed_partitions(cx).find(|at| cx.shared.merkle.needs_scan(*at)) else { return };
        sometimes!(cx, "repair: Merkle hashes are rebuilt from disk");
        if cx.shared.merkle.is_invalidated(partition) {
            // From now on, their results could not be told from current ones.
            self.pending_reads.values_mut().for_each(|purpose| *purpose = ReadPurpose::Abandoned);
        }
        let op = cx.shared.merkle.next_scan(partition, &cx.shared.config.limits);
        if matches!(op, StoreOp::ScanMetadata { after: None, .. }) && may_use_index(cx, partition) {
            self.read(cx, leaves_scan(partition), ReadPurpose::LoadLeaves(partition));
        } else {
            self.read(cx, op, ReadPurpose::LoadHashes(partition));
        }
    }

    fn read(&mut self, cx: &mut Context<'_>, op: StoreOp, purpose: ReadPurpose) {
        self.pending_reads.insert(cx.store(Owner::Repair, op), purpose);
    }

    fn on_leaves_read(&mut self, cx: &mut Context<'_>, partition: PartitionRef, outcome: StoreOutcome) {
        match outcome {
            StoreOutcome::Scanned { rows, at, .. } if is_index_complete(&rows, Some(cx.shared.fingerprint)) => {
                sometimes!(cx, "repair: Merkle hashes are loaded from stored leaves");
                cx.shared.merkle.add_chunk(partition, rows.iter().filter_map(decode_leaf), None, at);
            }
            StoreOutcome::Scanned { .. } | StoreOutcome::Failed { .. } => {
                if !cx.shared.merkle.is_invalidated(partition) {
                    let op = cx.shared.merkle.next_scan(partition, &cx.shared.config.limits);
                    return self.read(cx, op, ReadPurpose::LoadHashes(partition));
                }
            }
            StoreOutcome::Found { .. } | StoreOutcome::Applied { .. } => unreachable!("a scan returns rows or fails"),
        }
        self.continue_loading(cx);
    }

    fn continue_loading(&mut self, cx: &mut Context<'_>) {
        self.load_hashes(cx);
        if !self.is_loading_hashes() {
            self.finish_comparison(cx);
        }
    }

    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        use StoreOutcome::{Applied, Failed, Found, Scanned};
        let purpose =
            self.pending_reads.remove(&token).expect("storage completes each requested operation exactly once");
        sometimes!(cx, matches!(outcome, Failed { .. }), "repair: a partition cannot be read");
        match (purpose, outcome) {
            (_, Found { .. } | Applied { .. }) => unreachable!("a scan returns rows or fails"),
            (ReadPurpose::Abandoned, Scanned { .. } | Failed { .. }) => {}
            // The partition stays in the comparisons. A later round repeats the read, as does a rebuild that needs hashes.
            (_, Failed { error: StoreError::Io | StoreError::Full }) => {}
            (ReadPurpose::LoadLeaves(partition), outcome) => self.on_leaves_read(cx, partition, outcome),
            (ReadPurpose::ListIndexedKeys(scan), outcome) => self.list_indexed_keys(cx, *scan, &outcome),
            (ReadPurpose::CompareIndexedKeys(state), outcome) => self.compare_indexed_keys(cx, *state, &outcome),
            (ReadPurpose::LoadHashes(partition), Scanned { rows, resume, at }) => {
                cx.shared.merkle.on_scanned(partition, &rows, resume, at);
                self.continue_loading(cx);
            }
            (ReadPurpose::ListKeys, Scanned { rows, resume, .. }) => self.send_key_list(cx, &rows, resume),
            (ReadPurpose::CompareKeys(comparison), Scanned { rows, resume, .. }) => {
                self.compare_scanned_keys(cx, *comparison, rows, resume, None)
            }
            (ReadPurpose::CompareFirstKeys(comparison, pages_left), Scanned { rows, resume, .. }) => {
                self.compare_scanned_keys(cx, *comparison, rows, resume, Some(pages_left))
            }
            // Exclude a partition with unreadable data from comparisons. Otherwise each one would stop at it and never
            // reach the later partitions.
            (ReadPurpose::LoadHashes(partition), Failed { error: StoreError::Corrupt }) => {
                cx.shared.merkle.mark_unreadable(partition);
                self.load_hashes(cx);
            }
            (ReadPurpose::ListKeys, Failed { error: StoreError::Corrupt }) => self.skip_partition(cx),
            (
                ReadPurpose::CompareKeys(comparison) | ReadPurpose::CompareFirstKeys(comparison, _),
                Failed { error: StoreError::Corrupt },
            ) => cx.shared.merkle.mark_unreadable(comparison.partition()),
        }
    }

    pub(crate) fn on_message(&mut self, cx: &mut Context<'_>, from: NodeId, message: RepairMessage) {
        match message {
            RepairMessage::Compare { hashes: remote_hashes } => {
                let local_hashes = bucket_hashes(cx, from);
                // A partition without hashes might differ, and the peer may lack its hashes too, so matching buckets
                // are not enough.
                let is_complete = has_all_hashes(cx, from);
                let differs = |root: &Root| {
                    remote_hashes.get(bucket_index(root.of)) != Some(&local_hashes[bucket_index(root.of)])
                };
                let answer = match is_complete && local_hashes == remote_hashes {
                    true => RepairMessage::Equal,
                    false => {
                        RepairMessage::Roots { roots: roots(cx, from).filter(differs).collect(), is_whole: is_complete }
                    }
                };
                cx.send(from, Body::Repair(answer));
            }
            RepairMessage::Equal => {
                if self.current_diff.as_ref().is_some_and(|diff| diff.peer == from) {
                    self.record_in_sync(cx);
                    self.finish_comparison(cx);
                }
            }
            RepairMessage::Roots { roots, is_whole: is_complete } => self.on_roots(cx, from, &roots, is_complete),
            RepairMessage::Ask { of, hashes } => {
                if let Some(tree) = comparable_tree(cx, from, of) {
                    let local_hashes = tree.branches();
                    let differing: Vec<usize> =
                        (0..BRANCHES).filter(|&at| hashes.get(at) != Some(&local_hashes[at])).collect();
                    let branches = differing.iter().fold(0, |bits, at| bits | 1 << at);
                    let hashes = differing.into_iter().flat_map(|at| tree.branch(at)).collect();
                    cx.send(from, Body::Repair(RepairMessage::Leaves { of, branches, hashes }));
                }
            }
            RepairMessage::Leaves { of, branches, hashes } => self.on_leaves(cx, from, of, branches, &hashes),
            RepairMessage::List { of, leaves, after, until, keys } => {
                if comparable_tree(cx, from, of).is_some() {
                    let comparison = KeyListComparison::new(from, of, leaves, until, keys);
                    self.on_key_list(cx, comparison, after.map(Key::into_bytes));
                }
            }
            RepairMessage::Listed { of } => self.on_listed(cx, from, of),
        }
    }

    /// Records that the current comparison found no difference.
    fn record_in_sync(&mut self, cx: &mut Context<'_>) {
        let &MerkleDiff { peer: with, started_at: began, .. } =
            self.current_diff.as_ref().expect("a comparison is in progress");
        self.in_sync_peers.insert(with, began);
        cx.notice(RepairNotice::Equal { with });
    }

    /// Returns the peers whose last comparison found no difference, with the time at which it began.
    pub(crate) fn in_sync_peers(&self) -> &BTreeMap<NodeId, Instant> {
        &self.in_sync_peers
    }

    pub(crate) fn check_invariants(&self, shared: &NodeState) {
        let is_enabled = shared.config.repair_interval > Duration::ZERO;
        assert!(
            !is_enabled || shared.timers.is_set(RepairTimer::Round),
            "the round timer must be set while periodic repair is enabled"
        );
    }
}

/// Returns the partitions for which this node keeps Merkle hashes. Chains are excluded, because their contents follow
/// from their update sequence numbers.
fn hashed_partitions<'a>(cx: &'a Context<'_>) -> impl Iterator<Item = PartitionRef> + 'a {
    cx.shared.local_partitions.iter().filter(|partition| !cx.shared.cluster.is_chain(partition.group))
}

/// Returns the nodes that replicate any of those partitions.
fn co_replicas(cx: &Context<'_>) -> BTreeSet<NodeId> {
    let replicas = |partition: PartitionRef| cx.shared.cluster.replicas(partition.group, partition.id).replicas();
    hashed_partitions(cx).flat_map(replicas).map(|replica| replica.node).collect()
}

/// Returns whether a complete index can stand for a partition's data. That of a damaged one may describe lost rows.
fn may_use_index(cx: &Context<'_>, partition: PartitionRef) -> bool {
    !cx.shared.damaged_partitions.contains_key(&partition)
}

/// Returns the hashed partitions of which this node and `peer` are both in-sync replicas, with no move in progress.
fn shared_partitions<'a>(cx: &'a Context<'_>, peer: NodeId) -> impl Iterator<Item = PartitionAtEpoch> + 'a {
    hashed_partitions(cx).filter_map(move |PartitionRef { group, id: partition }| {
        let replicas = cx.shared.cluster.replicas(group, partition);
        let is_compared = replicas.is_anti_entropy_pair(cx.shared.me, peer);
        is_compared.then_some(PartitionAtEpoch { group, partition, epoch: replicas.epoch })
    })
}

/// Returns whether this node has Merkle hashes for every partition that it shares with `peer`.
fn has_all_hashes(cx: &Context<'_>, peer: NodeId) -> bool {
    shared_partitions(cx, peer).all(|of| cx.shared.merkle.tree(PartitionRef::new(of.group, of.partition)).is_some())
}

/// Returns the index of the bucket hash that a partition contributes to.
fn bucket_index(of: PartitionAtEpoch) -> usize {
    usize::from(of.partition.0) % BRANCHES
}

/// Returns the bucket hashes of all partitions shared with `peer`. A partition without hashes is omitted, so the
/// buckets differ and the nodes go on to compare the other partitions.
fn bucket_hashes(cx: &Context<'_>, peer: NodeId) -> Vec<u64> {
    let mut buckets = Vec::from([0u64; BRANCHES]);
    for Root { of, sum } in roots(cx, peer) {
        let partition_id = u64::from(of.group.0) << 16 | u64::from(of.partition.0);
        // Multiply by an odd constant that depends on the partition, so that equal partitions do not cancel out.
        let number = (sum ^ of.epoch.0).wrapping_mul(0x9e37_79b9_7f4a_7c15 ^ partition_id << 1);
        let bucket = &mut buckets[bucket_index(of)];
        *bucket = bucket.wrapping_add(number);
    }
    buckets
}

fn roots<'a>(cx: &'a Context<'_>, peer: NodeId) -> impl Iterator<Item = Root> + 'a {
    let root_of = move |of: PartitionAtEpoch| {
        cx.shared.merkle.tree(PartitionRef::new(of.group, of.partition)).map(|tree| Root { of, sum: tree.root() })
    };
    shared_partitions(cx, peer).filter_map(root_of)
}

/// Returns a partition's Merkle tree, if both this node and `peer` replicate it and the epoch matches.
fn comparable_tree<'a>(
    cx: &'a Context<'_>,
    peer: NodeId,
    of: PartitionAtEpoch,
) -> Option<&'a crate::state::merkle::HashTree> {
    let is_known = cx.shared.cluster.groups().any(|(group, _)| group == of.group)
        && of.partition.0 < cx.shared.cluster.partitions();
    let replicas = is_known.then(|| cx.shared.cluster.replicas(of.group, of.partition))?;
    let are_replicas = replicas.replica_on(cx.shared.me).is_some() && replicas.replica_on(peer).is_some();
    (are_replicas && replicas.epoch == of.epoch)
        .then(|| cx.shared.merkle.tree(PartitionRef::new(of.group, of.partition)))?
}

/// Starts a scan of the next chunk of a partition's records.
fn scan_partition(cx: &mut Context<'_>, of: PartitionAtEpoch, after: Option<Bytes>) -> StoreToken {
    let range = crate::types::row::RowRange::data(of.group, of.partition);
    let bytes_max = cx.shared.config.limits.chunk_bytes(Limit::KeyListBytes, after.is_some());
    cx.store(Owner::Repair, StoreOp::ScanMetadata { range, after, bytes_max })
}
