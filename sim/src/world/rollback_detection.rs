//! Rollback detection model: tracks which peers would notice that a node's disk was restored from an older copy.
//!
//! An unmarked copy of a disk passes as current unless a peer remembers a later state of its node: a later boot number,
//! which peers store on disk, or a later log position, which they keep in memory. A restarted node becomes a full
//! member once a majority, including itself, knows of nothing that it has lost. A copy can therefore go undetected only
//! if that many nodes may have forgotten the later state, or never knew it. In that case the properties that rely on
//! disks are waived; in every other case they all apply.
//!
//! A node that serves only its region needs every other member of that region instead.
//!
//! Peers also save the log position from time to time. Here a peer that has restarted may have forgotten it. In realistic
//! runs, whose timing is known, one that had time to save it must not accept the copy (`service_level/positions.rs`).
//!
//! A WAL whose newest batch has rotted, with no intact commit marker after it, counts as such a copy too.
//!
//! What a peer remembers is derived from the messages delivered to it, not from what it reports.

use quorate_core::cluster::ClusterVersion;
use quorate_core::io::message::Sender;
use quorate_core::types::id::{Boot, Epoch, Incarnation, LogPosition};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Tracks what each node remembers about its peers. Kept only for plans in which a rollback can happen.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct RollbackDetection {
    /// Each node's knowledge of each peer, by observer and peer.
    known: BTreeMap<(usize, usize), PeerKnowledge>,
    rolled_back: BTreeMap<usize, RolledBackNode>,
    /// The incarnation in which each node was last a full member.
    member_incarnations: BTreeMap<usize, Incarnation>,
    /// The incarnation of each boot that has introduced itself, by nonce.
    introduced: BTreeMap<u64, Incarnation>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct PeerKnowledge {
    incarnation: Incarnation,
    /// The latest boot of that incarnation that the observer has accepted. Stored on its disk.
    boot: Boot,
    /// The boot that the observer currently accepts, and (`durable_position`) the highest log position that boot has
    /// reported as durable. Kept in memory.
    accepted: Option<Boot>,
    durable_position: LogPosition,
}

/// A node that runs on a rolled-back disk and is not yet a full member.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct RolledBackNode {
    incarnation: Incarnation,
    /// The log position that the copy reaches, and the boot that started on it.
    start: Option<(LogPosition, Boot)>,
    /// The peers that, at some time since the rollback, may have remembered no later state.
    vouchers: BTreeSet<usize>,
    /// The highest epoch known to any peer that has accepted the node since.
    known_epoch: Epoch,
    /// The cluster version on the copy.
    version: Option<ClusterVersion>,
    /// The nonce with which its latest boot has introduced itself.
    nonce: Option<u64>,
    /// Whether it has served its region, whose members have seen later positions since.
    has_served: bool,
}

impl RollbackDetection {
    /// Records that a node's disk was replaced by an older copy.
    pub(crate) fn on_rolled_back(&mut self, node: usize) {
        self.on_disk_lost(node);
        self.rolled_back.insert(node, RolledBackNode::default());
    }

    /// Records that a node's disk was lost, and with it the node's knowledge of its peers.
    pub(crate) fn on_disk_lost(&mut self, node: usize) {
        self.known.retain(|(observer, _), _| *observer != node);
        self.rolled_back.remove(&node);
    }

    /// Records that a process has started.
    pub(crate) fn on_started(&mut self, node: usize, nodes: usize, sender: Option<Sender>, version: ClusterVersion) {
        for ((observer, _), known) in &mut self.known {
            if *observer == node {
                (known.accepted, known.durable_position) = (None, LogPosition(0));
            }
        }
        let Self { known, rolled_back, member_incarnations, .. } = self;
        if sender.is_none_or(|sender| member_incarnations.get(&node) != Some(&sender.incarnation)) {
            // An incarnation that was never a full member has acknowledged nothing that it could lose.
            rolled_back.remove(&node);
        }
        let vouches =
            |observer: usize, peer: usize, incarnation: Incarnation, (recovered, boot): (LogPosition, Boot)| {
                let known = known.get(&(observer, peer)).copied().unwrap_or_default();
                known.incarnation != incarnation || (known.boot < boot && known.durable_position <= recovered)
            };
        if let (Some(candidate), Some(sender)) = (rolled_back.get_mut(&node), sender) {
            // The data that the copy lacks stays lost, however much is written afterwards.
            let recovered = candidate.start.map_or(sender.position, |(recovered, _)| recovered);
            let start = (recovered, sender.boot);
            (candidate.incarnation, candidate.start) = (sender.incarnation, Some(start));
            candidate.version.get_or_insert(version);
            let incarnation = candidate.incarnation;
            candidate
                .vouchers
                .extend((0..nodes).filter(|&observer| observer != node && vouches(observer, node, incarnation, start)));
        }
        for (&peer, candidate) in rolled_back.iter_mut().filter(|(peer, _)| **peer != node) {
            if candidate.start.is_some_and(|start| vouches(node, peer, candidate.incarnation, start)) {
                candidate.vouchers.insert(node);
            }
        }
    }

    /// Records that a boot introduces itself to a peer.
    pub(crate) fn introduced(&mut self, node: usize, incarnation: Incarnation, nonce: u64) {
        self.introduced.insert(nonce, incarnation);
        if let Some(candidate) = self.rolled_back.get_mut(&node) {
            candidate.nonce = Some(nonce);
        }
    }

    /// Records that a node starts to serve its region.
    pub(crate) fn on_serves_region(&mut self, node: usize) {
        if let Some(candidate) = self.rolled_back.get_mut(&node) {
            candidate.has_served = true;
        }
    }

    /// Records that `node`, which has applied the changes up to `applied_epoch`, accepts a boot of `peer`. The peer may
    /// have started another incarnation since.
    pub(crate) fn on_boot_accepted(
        &mut self,
        (node, applied_epoch): (usize, Epoch),
        peer: usize,
        (boot, nonce): (Boot, u64),
    ) {
        if let Some(candidate) = self.rolled_back.get_mut(&peer) {
            candidate.known_epoch = candidate.known_epoch.max(applied_epoch);
        }
        let Some(&incarnation) = self.introduced.get(&nonce) else { return };
        let known = self.known.entry((node, peer)).or_default();
        if known.incarnation != incarnation {
            *known = PeerKnowledge { incarnation, ..PeerKnowledge::default() };
        }
        (known.boot, known.accepted) = (known.boot.max(boot), Some(boot));
    }

    /// Records that `node` receives a message from `peer`.
    pub(crate) fn on_message(&mut self, node: usize, peer: usize, sender: &Sender) {
        // Boot numbers restart with each incarnation, and a late message from an earlier one is ignored.
        let is_accepted =
            |known: &&mut PeerKnowledge| (known.incarnation, known.accepted) == (sender.incarnation, Some(sender.boot));
        if let Some(known) = self.known.get_mut(&(node, peer)).filter(is_accepted) {
            known.durable_position = known.durable_position.max(sender.position);
        }
    }

    /// Returns each peer that `node` has heard from since its start, with the durable position that it has reported.
    pub(crate) fn known_positions(&self, node: usize) -> Vec<(usize, Incarnation, LogPosition)> {
        let known = self.known.range((node, 0)..=(node, usize::MAX));
        known.map(|(&(_, peer), known)| (peer, known.incarnation, known.durable_position)).collect()
    }

    /// Returns the incarnation and the log position of the copy on which the boot with `nonce` runs, if the disk of `node`
    /// was rolled back and has not served since.
    pub(crate) fn copy(&self, node: usize, nonce: u64) -> Option<(usize, Incarnation, LogPosition)> {
        let candidate = self.rolled_back.get(&node).filter(|it| it.nonce == Some(nonce) && !it.has_served)?;
        Some((node, candidate.incarnation, candidate.start?.0))
    }

    /// Returns whether `node` runs on a copy from a cluster version in which chain members compare their logs.
    pub(crate) fn compares_chains(&self, node: usize) -> bool {
        self.rolled_back.get(&node).is_some_and(|candidate| candidate.version >= Some(ClusterVersion(4)))
    }

    /// Returns the peers that may not remember the state that `node` has lost, if its disk was rolled back.
    pub(crate) fn vouchers(&self, node: usize) -> Option<&BTreeSet<usize>> {
        self.rolled_back.get(&node).map(|candidate| &candidate.vouchers)
    }

    /// Records that a node has become a full member. If its disk was rolled back, returns the number of peers that may
    /// not remember the lost state, and the highest epoch that it can have learned from them.
    pub(crate) fn on_became_member(&mut self, node: usize, incarnation: Incarnation) -> Option<(usize, Epoch)> {
        self.member_incarnations.insert(node, incarnation);
        self.rolled_back.remove(&node).map(|candidate| (candidate.vouchers.len(), candidate.known_epoch))
    }
}
