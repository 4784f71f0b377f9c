//! Anti-entropy: replicas compare Merkle hashes in the background and repair any difference, whatever its cause and
//! whether or not the key is read.
//!
//! Each node compares itself with every other member in turn, by sending 16 hashes that cover all partitions that both
//! replicate. If the peer's hashes match, the round ends. Otherwise the comparison narrows to the differing partitions,
//! then to their leaves, then to the keys. For each key that one side lacks, a hint is created, and hinted handoff
//! delivers the record.
//!
//! | file | contents |
//! |---|---|
//! | mod | scheduling of rounds, and the responder's side |
//! | diff | one comparison, from the differing partitions down to the keys |
//!
//! Writes in flight cause transient differences all the time. Leaves are therefore compared twice, and a difference is
//! followed only if it is unchanged after a write would have completed.
//!
//! The Merkle hashes are kept in memory. After a restart they are first rebuilt from disk, one partition at a time.
//!
//! State: the current comparison and its progress, the pending storage reads, and the peers that were last found in
//! sync.
//!
//! See DeCandia et al., *Dynamo* (SOSP 2007), section 4.7.

mod diff;

use crate::io::effect::RepairNotice;
use crate::io::message::{Body, Compared, RepairMessage, Root};
use crate::io::storage_op::{StoreOp, StoreOutcome};
use crate::io::timers::RepairTimer;
use crate::state::context::{Context, NodeState};
use crate::state::merkle::{BRANCHES, Place};
use crate::types::coverage::{Marks, marks, sometimes};
use crate::types::id::{Key, NodeId, Owner, StoreToken};
use crate::types::time::{Duration, Instant};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;
use diff::{Matching, Sifting};
use serde::{Deserialize, Serialize};

/// Maximum bytes of records read per scan, to limit the delay for other users of the disk.
const PIECE_BYTES: u32 = 256 << 10;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Repair {
    /// The peer of the last scheduled round.
    last: NodeId,
    /// Peers with which a comparison was requested. They take priority over the schedule.
    wanted: BTreeSet<NodeId>,
    /// The comparison that this node initiated, if one is in progress.
    sifting: Option<Sifting>,
    at_disk: BTreeMap<StoreToken, Purpose>,
    /// The peers whose last comparison found no difference, with the time at which it began.
    equal: BTreeMap<NodeId, Instant>,
}

/// The purpose of a pending storage read.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Purpose {
    /// Rebuilding a partition's Merkle hashes after a restart.
    Sums(Place),
    /// Listing the keys of the leaves that differ.
    List,
    /// Comparing local records with a peer's key list.
    Match(Box<Matching>),
}

impl Repair {
    /// Handles a timer. A node that is not serving yet (`is_serving` is false) starts no comparison.
    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, timer: RepairTimer, counts: bool) {
        match timer {
            RepairTimer::Round => {
                if counts {
                    self.round(cx);
                }
                self.later(cx);
            }
            RepairTimer::LookAgain => self.ask_leaves(cx),
        }
    }

    /// Starts comparing this node with every other member in turn, regardless of the schedule, even if periodic repair
    /// is disabled.
    pub(crate) fn compare_now(&mut self, cx: &mut Context<'_>, counts: bool) {
        let me = cx.shared.me;
        self.wanted = cx.shared.cluster.members().map(|member| member.id).filter(|&node| node != me).collect();
        if counts {
            self.round(cx);
        }
        self.later(cx);
    }

    /// Requests comparisons with the given replicas, ahead of the schedule.
    pub(crate) fn compare_with(&mut self, cx: &mut Context<'_>, homes: &BTreeSet<NodeId>) {
        if !self.wanted.is_superset(homes) {
            self.wanted.extend(homes);
            self.round(cx);
            self.later(cx);
        }
    }

    /// Schedules the next round, with jitter so that replicas do not all compare at the same time.
    pub(crate) fn later(&self, cx: &mut Context<'_>) {
        let interval = cx.shared.config.repair_interval.as_micros();
        let wait = match (self.wanted.is_empty(), interval) {
            // Requested comparisons are pending. Retry after a timeout, because a message may be lost.
            (false, _) => cx.shared.config.request_timeout,
            (true, 0) => return,
            (true, _) => Duration::from_micros(interval / 2 + cx.draw() % interval),
        };
        let at = cx.instant() + wait;
        cx.shared.timers.set(RepairTimer::Round, at);
    }

    /// Ends the current comparison, and starts the next requested one if there is any.
    fn ended(&mut self, cx: &mut Context<'_>) {
        self.sifting = None;
        if !self.wanted.is_empty() {
            self.round(cx);
        }
    }

    fn round(&mut self, cx: &mut Context<'_>) {
        let (now, patience) = (cx.instant(), cx.shared.config.request_timeout);
        if self.sifting.as_ref().is_some_and(|sifting| !sifting.is_stuck(now, patience)) {
            return;
        }
        self.sifting = None;
        if !self.reads_sums() {
            self.read_sums(cx);
        }
        if self.reads_sums() {
            // The hashes are still being rebuilt, so there is nothing to compare yet.
            return;
        }
        let Some(peer) = self.next_peer(cx) else { return };
        if !self.wanted.remove(&peer) {
            self.last = peer;
        }
        let sums = sums(cx, peer);
        self.sifting = Some(Sifting::new(peer, now));
        cx.send(peer, Body::Repair(RepairMessage::Compare { sums }));
    }

    /// Returns a reachable requested peer, or else the member after the peer of the last round.
    fn next_peer(&mut self, cx: &Context<'_>) -> Option<NodeId> {
        let me = cx.shared.me;
        let there = |&node: &NodeId| node != me && cx.shared.liveness.reachable(node);
        let members: Vec<NodeId> = cx.shared.cluster.members().map(|member| member.id).filter(there).collect();
        self.wanted.retain(|node| members.contains(node));
        let wanted = self.wanted.first();
        wanted.or_else(|| members.iter().find(|&&node| node > self.last)).or(members.first()).copied()
    }

    fn reads_sums(&self) -> bool {
        self.at_disk.values().any(|purpose| matches!(purpose, Purpose::Sums(_)))
    }

    /// Reads the next chunk of the first partition whose Merkle hashes are incomplete.
    fn read_sums(&mut self, cx: &mut Context<'_>) {
        let me = cx.shared.me;
        let is_open = |place: &Place| {
            let is_home = cx.shared.cluster.replicas(place.0, place.1).home(me).is_some();
            is_home && !cx.shared.cluster.is_chain(place.0) && cx.shared.hashes.is_open(*place)
        };
        let Some(place) = cx.shared.cluster.places().find(is_open) else { return };
        sometimes!(cx, "repair: Merkle hashes are rebuilt from disk");
        let op = cx.shared.hashes.next_piece(place, PIECE_BYTES);
        let token = cx.store(Owner::Repair, op);
        self.at_disk.insert(token, Purpose::Sums(place));
    }

    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        let purpose = self.at_disk.remove(&token).expect("storage completes each requested operation exactly once");
        let StoreOutcome::Scanned { rows, resume, at } = outcome else {
            sometimes!(cx, "repair: a partition cannot be read");
            // Exclude the partition from comparisons. Otherwise each one would stop at it and never reach the later
            // partitions.
            match purpose {
                Purpose::Sums(place) => {
                    cx.shared.hashes.give_up(place);
                    self.read_sums(cx);
                }
                Purpose::List => self.pass_over(cx),
                Purpose::Match(matching) => cx.shared.hashes.give_up(matching.place()),
            }
            return;
        };
        match purpose {
            Purpose::Sums(place) => {
                cx.shared.hashes.read(place, &rows, resume, at);
                self.read_sums(cx);
                if !self.reads_sums() {
                    self.ended(cx);
                }
            }
            Purpose::List => self.list(cx, &rows, resume),
            Purpose::Match(matching) => self.matched(cx, *matching, rows, resume),
        }
    }

    pub(crate) fn on_message(&mut self, cx: &mut Context<'_>, from: NodeId, message: RepairMessage) {
        match message {
            RepairMessage::Compare { sums: theirs } => {
                let ours = sums(cx, from);
                // A partition without hashes might differ, and the peer may lack its hashes too, so matching buckets
                // are not enough.
                let is_whole = knows_all(cx, from);
                let differs = |root: &Root| theirs.get(share(root.of)) != Some(&ours[share(root.of)]);
                let answer = match is_whole && ours == theirs {
                    true => RepairMessage::Equal,
                    false => RepairMessage::Roots { roots: roots(cx, from).filter(differs).collect(), is_whole },
                };
                cx.send(from, Body::Repair(answer));
            }
            RepairMessage::Equal => {
                if self.sifting.as_ref().is_some_and(|sifting| sifting.with == from) {
                    self.found_equal(cx);
                    self.ended(cx);
                }
            }
            RepairMessage::Roots { roots, is_whole } => self.on_roots(cx, from, &roots, is_whole),
            RepairMessage::Ask { of, sums } => {
                if let Some(tree) = compared(cx, from, of) {
                    let ours = tree.branches();
                    let differing: Vec<usize> = (0..BRANCHES).filter(|&at| sums.get(at) != Some(&ours[at])).collect();
                    let branches = differing.iter().fold(0, |bits, at| bits | 1 << at);
                    let sums = differing.into_iter().flat_map(|at| tree.branch(at)).collect();
                    cx.send(from, Body::Repair(RepairMessage::Leaves { of, branches, sums }));
                }
            }
            RepairMessage::Leaves { of, branches, sums } => self.on_leaves(cx, from, of, branches, &sums),
            RepairMessage::List { of, leaves, after, until, keys } => {
                if compared(cx, from, of).is_some() {
                    let matching = Matching::new(from, of, leaves, until, keys);
                    self.read_on(cx, matching, after.map(Key::into_bytes));
                }
            }
            RepairMessage::Listed { of } => self.on_listed(cx, from, of),
        }
    }

    /// Records that the current comparison found no difference.
    fn found_equal(&mut self, cx: &mut Context<'_>) {
        let &Sifting { with, began, .. } = self.sifting.as_ref().expect("a comparison is in progress");
        self.equal.insert(with, began);
        cx.notice(RepairNotice::Equal { with });
    }

    /// Returns the peers whose last comparison found no difference, with the time at which it began.
    pub(crate) fn equal(&self) -> &BTreeMap<NodeId, Instant> {
        &self.equal
    }

    pub(crate) fn scan(&self, shared: &NodeState) {
        let is_on = shared.config.repair_interval > Duration::ZERO;
        assert!(
            !is_on || shared.timers.is_set(RepairTimer::Round),
            "the round timer must be set while periodic repair is enabled"
        );
    }
}

/// Returns the partitions of which this node and `peer` are both in-sync replicas, with no move in progress. Chains are
/// excluded, because their contents follow from their update sequence numbers.
fn common<'a>(cx: &'a Context<'_>, peer: NodeId) -> impl Iterator<Item = Compared> + 'a {
    cx.shared.cluster.places().filter_map(move |(group, partition)| {
        let replicas = cx.shared.cluster.replicas(group, partition);
        let is_compared = !cx.shared.cluster.is_chain(group) && replicas.are_compared(cx.shared.me, peer);
        is_compared.then_some(Compared { group, partition, epoch: replicas.epoch })
    })
}

/// Returns whether this node has Merkle hashes for every partition that it shares with `peer`.
fn knows_all(cx: &Context<'_>, peer: NodeId) -> bool {
    common(cx, peer).all(|of| cx.shared.hashes.tree((of.group, of.partition)).is_some())
}

/// Returns the index of the bucket hash that a partition contributes to.
fn share(of: Compared) -> usize {
    usize::from(of.partition.0) % BRANCHES
}

/// Returns the bucket hashes of all partitions shared with `peer`. A partition without hashes is omitted, so the
/// buckets differ and the nodes go on to compare the other partitions.
fn sums(cx: &Context<'_>, peer: NodeId) -> Vec<u64> {
    let mut sums = Vec::from([0u64; BRANCHES]);
    for Root { of, sum } in roots(cx, peer) {
        let place = u64::from(of.group.0) << 16 | u64::from(of.partition.0);
        // Multiply by an odd constant that depends on the partition, so that equal partitions do not cancel out.
        let number = (sum ^ of.epoch.0).wrapping_mul(0x9e37_79b9_7f4a_7c15 ^ place << 1);
        let share = &mut sums[share(of)];
        *share = share.wrapping_add(number);
    }
    sums
}

fn roots<'a>(cx: &'a Context<'_>, peer: NodeId) -> impl Iterator<Item = Root> + 'a {
    let sum =
        move |of: Compared| cx.shared.hashes.tree((of.group, of.partition)).map(|tree| Root { of, sum: tree.root() });
    common(cx, peer).filter_map(sum)
}

/// Returns a partition's Merkle tree, if both this node and `peer` replicate it and the epoch matches.
fn compared<'a>(cx: &'a Context<'_>, peer: NodeId, of: Compared) -> Option<&'a crate::state::merkle::HashTree> {
    let is_known = cx.shared.cluster.groups().any(|(group, _)| group == of.group)
        && of.partition.0 < cx.shared.cluster.partitions();
    let replicas = is_known.then(|| cx.shared.cluster.replicas(of.group, of.partition))?;
    let are_homes = replicas.home(cx.shared.me).is_some() && replicas.home(peer).is_some();
    (are_homes && replicas.epoch == of.epoch).then(|| cx.shared.hashes.tree((of.group, of.partition)))?
}

/// Starts a scan of the next chunk of a partition's records.
fn scan(cx: &mut Context<'_>, of: Compared, after: Option<Bytes>) -> StoreToken {
    let range = crate::types::row::RowRange::data(of.group, of.partition);
    cx.store(Owner::Repair, StoreOp::Scan { range, after, bytes_max: PIECE_BYTES })
}

marks! {
    "repair: a partition cannot be read",
    "repair: Merkle hashes are rebuilt from disk",
}

/// The coverage tables of this module.
pub(crate) const TABLES: &[&Marks] = &[&MARKS, &diff::MARKS];
