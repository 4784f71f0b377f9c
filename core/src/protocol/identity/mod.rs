//! Node identity and fencing: a node counts toward quorums only after its peers have confirmed its identity and its
//! disk.
//!
//! A copied disk carries the name of the node it was copied from, so names prove nothing. On every boot a node
//! introduces itself to every member. Members remember each peer's incarnation, its boot, and the log position that it
//! has advertised as durable. A node that returns without its disk, with an old copy of it, or as two processes at once
//! is detected and fenced, because its replies could omit writes that it had acknowledged.
//!
//! Bootstrap: a new node generates an incarnation and makes it durable. It does not serve until *every* member has
//! durably recorded that incarnation. From then on, each of them rejects a second bootstrap of the same member, for
//! example after its disk was wiped.
//!
//! Joining: a node with an empty disk that is not bootstrapping also generates an incarnation, and sends a join request
//! to every member. It does not serve until a committed configuration change admits it. That change supersedes any
//! earlier incarnation of the node. No incarnation is admitted twice.
//!
//! Restart: a later boot serves once a majority of the members, including itself, have confirmed that they know of no
//! data that it has lost. Every other reachable member that replies promptly must confirm too. An old copy of a disk
//! has forgotten both the writes it acknowledged and the dots it assigned, and one member that ran in the meantime is
//! enough to reject it before it serves. A node that is rejected, or has no identity, is fenced (`Blank`): it answers
//! no replica requests and reports the reason. Members that were declared lost are left out of the majority.
//!
//! Cluster version: a confirmed node serves from [`ClusterVersion::OLDEST_SERVED`](crate::cluster::ClusterVersion) on.
//! In a new cluster, or on the disks of an earlier release, it is `Finalizing` until then, and runs only SWIM and Raft.
//!
//! | file | contents |
//! |---|---|
//! | mod | this node's status, and which peers have accepted it |
//! | peers | which boots of its peers this node accepts or rejects |
//! | positions | the peers' log positions that survive a restart, and their limit |
//! | regional | what a restarted node serves without a majority |
//!
//! State: this node's status; the accepted boot of each peer (volatile: a restart asks again); each peer's recorded
//! identity (durable); each peer's advertised durable position (saved at intervals); and the peers that have accepted this boot.

mod peers;
mod positions;
mod regional;

use crate::cluster::{ClusterRow, ClusterState, Voter};
use crate::io::effect::{ConfigurationNotice, FenceReason, IdentityNotice, Unavailable};
use crate::io::message::{Body, IdentityMessage, IdentityRefusal, Sender};
use crate::io::storage_op::{DurableState, Fact, IdentityRecord, IdentityStage, KnownPeer, Lineage, StoreOutcome};
use crate::io::timers::IdentityTimer;
use crate::state::clock_skew::RegionalClock;
use crate::state::context::{Context, NodeState, is_durable};
use crate::state::restart::Service;
use crate::types::coverage::sometimes;
use crate::types::id::{Boot, Epoch, Incarnation, LogPosition, NodeId, Owner, StoreToken};
use crate::types::time::{Duration, Instant};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use peers::PeerLog;
use serde::{Deserialize, Serialize};

/// A node's identity status, which determines whether it may serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentityStatus {
    /// The boot counter is not durable yet. The node sends nothing.
    Starting,
    /// Bootstrapping: the incarnation is durable, but not all members have recorded it. Not serving yet.
    Bootstrapping,
    /// The incarnation is durable, and the node is requesting admission. Not serving yet.
    Joining,
    /// Restarted, and waiting for peers to confirm that it has lost no data. Not serving yet.
    Returning,
    /// Serves requests and counts toward quorums.
    Member,
    /// Fenced: serves no requests.
    Blank(FenceReason),
    /// A confirmed member of a cluster below [`ClusterVersion::OLDEST_SERVED`](crate::cluster::ClusterVersion). It votes, but
    /// serves no requests until the leader has finalized that version.
    Finalizing,
}

/// Maximum number of times the introduction interval doubles: from 250 ms to 8 s by default.
const MAX_BACKOFF_DOUBLINGS: u32 = 5;
/// The same limit while joining: up to 1 s by default.
const MAX_JOINING_BACKOFF_DOUBLINGS: u32 = 2;
/// How many request timeouts a restarted node waits to receive a configuration change that a peer has reported.
const CATCH_UP_REQUEST_TIMEOUTS: u64 = 8;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Identity {
    status: IdentityStatus,
    stage: IdentityStage,
    nonce: u64,
    lineage: Lineage,
    recovered: LogPosition,
    /// The members that have accepted this boot.
    accepted_by: BTreeSet<NodeId>,
    /// The highest epoch reported by those members, and a member that has it.
    most_advanced_peer: (Epoch, NodeId),
    recorded_peers: BTreeMap<NodeId, KnownPeer>,
    /// Log state per peer and incarnation. A new incarnation has a new disk and a new log.
    logs: BTreeMap<(NodeId, Incarnation), PeerLog>,
    /// The number of introduction rounds so far, capped at `MAX_BACKOFF_DOUBLINGS`.
    rounds: u32,
    /// Until this time, a restarted node waits for all reachable members, not only a majority.
    wait_for_all_until: Instant,
    /// Pending storage writes, and what each is for.
    pending: BTreeMap<StoreToken, PendingWrite>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum PendingWrite {
    /// This node's identity and boot counter. Once they are durable, it may send messages.
    Start,
    /// This node's full membership. Once it is durable, the node serves.
    Complete,
    /// A peer's incarnation and boot. Once they are durable, the peer is accepted.
    RecordPeer { peer: NodeId, known: KnownPeer, lineage: u64 },
    /// The confirmation that this disk has lost no data. Once it is durable, the node serves.
    Return,
    /// Like `Return`, but forced by an operator without a majority. This node then becomes the only voter.
    ForcedReturn(Voter),
    /// The end of this incarnation, so that later boots are fenced too.
    Fence,
    /// The confirmation by this node's region. Once it is durable, the node serves that region.
    RegionalReturn,
    /// The log positions of the other members.
    Positions,
    /// The boot counter once more, to measure the disk.
    Probe,
}

impl Identity {
    /// Restores the identity from durable state.
    pub(crate) fn recover(durable: &DurableState, recovered: LogPosition) -> Self {
        let stage = durable.identity.as_ref().expect("a recovered node has an identity record").stage;
        Self {
            status: IdentityStatus::Starting,
            stage,
            nonce: 0,
            lineage: durable.lineage,
            recovered,
            accepted_by: BTreeSet::new(),
            most_advanced_peer: (Epoch(0), NodeId(0)),
            recorded_peers: durable.peers.clone(),
            logs: durable.peer_positions.iter().map(PeerLog::recover).collect(),
            rounds: 0,
            wait_for_all_until: Instant::ZERO,
            pending: BTreeMap::new(),
        }
    }

    pub(crate) fn is_joining(&self) -> bool {
        self.stage == IdentityStage::Joining
    }

    pub(crate) fn status(&self) -> IdentityStatus {
        self.status
    }

    /// Returns whether this node takes part in Raft and SWIM as a full member.
    pub(crate) fn is_confirmed(&self) -> bool {
        matches!(self.status, IdentityStatus::Finalizing | IdentityStatus::Member)
    }

    /// Lets a confirmed node serve, if the cluster version allows that.
    pub(crate) fn serve_if_finalized(&mut self, cx: &mut Context<'_>) {
        if self.status == IdentityStatus::Finalizing && !cx.shared.awaits_finalization() {
            self.status = IdentityStatus::Member;
            cx.notice(IdentityNotice::Ready);
        }
    }

    /// Starts a new boot. The node sends nothing until the boot counter, and for a new incarnation the identity, are
    /// durable.
    pub(crate) fn start(&mut self, cx: &mut Context<'_>) {
        let random = cx.random_u64();
        self.nonce = cx.shared.lease_guard.boot_nonce(random, &cx.shared.config);
        if self.lineage.needs_renewal() {
            self.lineage = Lineage { mark: self.nonce, since: self.recovered, has_counted: false };
        }
        let boot = cx.shared.sender.boot;
        let unfinished = self.stage != IdentityStage::Member;
        sometimes!(cx, unfinished && self.has_restarted(cx), "identity: bootstrap or join resumes after a restart");
        // Persist both atomically: a boot counter without its identity would be attributed to another incarnation.
        let identity = unfinished.then(|| Fact::Identity(self.record(cx, self.stage)));
        let token = cx
            .persist_all(Owner::Identity, identity.into_iter().chain([Fact::Boot(boot), Fact::Lineage(self.lineage)]));
        self.pending.insert(token, PendingWrite::Start);
    }

    /// Issues a write that changes nothing.
    pub(crate) fn rewrite_boot(&mut self, cx: &mut Context<'_>) {
        let token = cx.persist(Owner::Identity, Fact::Boot(cx.shared.sender.boot));
        self.pending.insert(token, PendingWrite::Probe);
    }

    fn record(&self, cx: &Context<'_>, stage: IdentityStage) -> IdentityRecord {
        let incarnation = cx.shared.sender.incarnation;
        IdentityRecord { me: cx.shared.me, incarnation, bootstrap: cx.shared.cluster.bootstrap().clone(), stage }
    }

    /// Handles the outcome of a write. Returns this node as a voter once [`Self::force_return`] is complete.
    pub(crate) fn on_stored(
        &mut self,
        cx: &mut Context<'_>,
        token: StoreToken,
        outcome: StoreOutcome,
    ) -> Option<Voter> {
        let purpose = self.pending.remove(&token).expect("each storage operation completes exactly once");
        let forced = if let PendingWrite::ForcedReturn(voter) = purpose { Some(voter) } else { None };
        self.on_outcome(cx, purpose, is_durable(&outcome));
        forced.filter(|_| self.is_confirmed())
    }

    fn on_outcome(&mut self, cx: &mut Context<'_>, purpose: PendingWrite, durable: bool) {
        sometimes!(cx, !durable, "identity: write fails to become durable");
        match purpose {
            // The disk is full. Retry when the introduction timer fires.
            PendingWrite::Start | PendingWrite::Complete | PendingWrite::Return | PendingWrite::ForcedReturn(_)
                if !durable =>
            {
                self.introduce_later(cx)
            }
            PendingWrite::Start => {
                self.status = match self.stage {
                    IdentityStage::Bootstrapping => IdentityStatus::Bootstrapping,
                    IdentityStage::Joining => IdentityStatus::Joining,
                    IdentityStage::Member => IdentityStatus::Returning,
                };
                if let Some(reason) = self.fence_reason(cx) {
                    return self.fence(cx, reason);
                }
                // Connected peers reply immediately, so one interval is enough.
                self.wait_for_all_until = cx.instant() + cx.shared.config.introduce_interval;
                let epoch = cx.shared.cluster.epoch();
                cx.notice(ConfigurationNotice::Configured { epoch });
                self.announce(cx);
            }
            // The node may have been fenced while the write was pending.
            PendingWrite::Return | PendingWrite::ForcedReturn(_) | PendingWrite::RegionalReturn
                if self.status != IdentityStatus::Returning => {}
            PendingWrite::RegionalReturn if durable => {
                sometimes!(cx, "identity: restarted node serves its region");
                cx.shared.restart.limited = Service::Region;
                cx.shared.restart.boot_nonce = self.nonce;
                cx.shared.restart.regional_clock = RegionalClock::Awaited;
            }
            // After a failure, the next introduction round or the next write repeats these.
            PendingWrite::RegionalReturn | PendingWrite::Positions => {}
            PendingWrite::Probe => {}
            PendingWrite::Return | PendingWrite::ForcedReturn(_) => {
                (cx.shared.restart.limited, cx.shared.restart.unconfirmed_position) = (Service::None, None);
                self.status = IdentityStatus::Finalizing;
                self.serve_if_finalized(cx);
            }
            PendingWrite::Complete => {
                let was_joining = self.stage == IdentityStage::Joining;
                self.stage = IdentityStage::Member;
                if matches!(self.status, IdentityStatus::Blank(_)) {
                    return;
                }
                if was_joining && self.has_restarted(cx) {
                    sometimes!(cx, "identity: node admitted before its last restart waits for confirmation");
                    self.status = IdentityStatus::Returning;
                    return self.announce(cx);
                }
                self.status = IdentityStatus::Finalizing;
                self.serve_if_finalized(cx);
                if was_joining {
                    sometimes!(cx, "identity: joining node is admitted");
                    // The voters that have admitted it need not be a majority of the members.
                    cx.shared.restart.regional_clock = RegionalClock::Awaited;
                    self.rounds = 0;
                    self.introduce(cx);
                }
            }
            PendingWrite::RecordPeer { peer, known, lineage } if durable => {
                self.log_of(peer, known.incarnation).accepted_lineage = Some(lineage);
                self.accept(cx, peer, known);
            }
            // A peer is accepted only once it is recorded durably. It will repeat its introduction.
            PendingWrite::RecordPeer { .. } => {}
            // If the write has failed, the next boot is fenced when it reaches a member.
            PendingWrite::Fence => {}
        }
    }

    /// Sends introductions or join requests, depending on the status, and advances the status if possible.
    fn announce(&mut self, cx: &mut Context<'_>) {
        match self.status {
            IdentityStatus::Bootstrapping | IdentityStatus::Finalizing | IdentityStatus::Member => {
                self.introduce(cx);
                self.complete_bootstrap(cx);
            }
            IdentityStatus::Returning => {
                self.introduce(cx);
                self.complete_return(cx);
            }
            IdentityStatus::Joining => {
                self.request_join(cx);
                self.complete_joining(cx);
            }
            IdentityStatus::Starting | IdentityStatus::Blank(_) => {}
        }
    }

    /// Sends a join request to every member, and schedules a retry.
    fn request_join(&mut self, cx: &mut Context<'_>) {
        let members: Vec<_> = self.peers(cx).collect();
        for peer in members {
            let fingerprint = cx.shared.fingerprint;
            cx.send(peer, Body::Identity(IdentityMessage::AskIn { bootstrap: fingerprint }));
        }
        self.introduce_later(cx);
        self.rounds = (self.rounds + 1).min(MAX_BACKOFF_DOUBLINGS);
    }

    /// Returns every member except this node.
    fn peers<'a>(&self, cx: &'a Context<'_>) -> impl Iterator<Item = NodeId> + 'a {
        let me = cx.shared.me;
        cx.shared.cluster.members().map(|member| member.id).filter(move |id| *id != me)
    }

    /// Sends an introduction to every member that has not accepted this boot, and schedules a retry.
    fn introduce(&mut self, cx: &mut Context<'_>) {
        // No member contacts a node once it is removed, so one that cannot serve learns of that only from an answer.
        let awaits_removal = self.status == IdentityStatus::Returning && cx.shared.cluster.is_leaving(cx.shared.me);
        let unconfirmed: Vec<_> =
            self.peers(cx).filter(|id| awaits_removal || !self.accepted_by.contains(id)).collect();
        if unconfirmed.is_empty() {
            return sometimes!(cx, "identity: all members have already accepted this boot");
        }
        sometimes!(cx, self.rounds > 0, "identity: introduction is repeated");
        let is_max_backoff = self.rounds == MAX_BACKOFF_DOUBLINGS;
        sometimes!(cx, is_max_backoff, "identity: introduction backoff reaches its maximum");
        for peer in unconfirmed {
            self.introduce_to(cx, peer);
        }
        self.introduce_later(cx);
        self.rounds = (self.rounds + 1).min(MAX_BACKOFF_DOUBLINGS);
    }

    /// Lets a restarted node start serving once enough peers have confirmed that it has lost no data.
    fn complete_return(&mut self, cx: &mut Context<'_>) {
        if self.status != IdentityStatus::Returning {
            return;
        }
        let is_majority = cx.shared.cluster.is_member_majority(self.accepted_by.iter().copied().chain([cx.shared.me]));
        let have_all_replied =
            self.peers(cx).all(|peer| self.accepted_by.contains(&peer) || !cx.shared.health.is_reachable(peer));
        let is_write_pending = self
            .pending
            .values()
            .any(|purpose| matches!(purpose, PendingWrite::Return | PendingWrite::ForcedReturn(_)));
        if is_write_pending {
            return;
        }
        if !is_majority {
            return self.serve_without_majority(cx);
        }
        if self.catch_up_source(cx).is_some() {
            // A majority of an outdated member list need not be a majority of the current one.
            self.introduce_later(cx);
            return sometimes!(cx, "identity: restarted node has an outdated member list");
        }
        if have_all_replied || cx.instant() >= self.wait_for_all_until {
            sometimes!(cx, !have_all_replied, "identity: restarted node stops waiting for the remaining peers");
            self.persist_return(cx, PendingWrite::Return);
        }
    }

    /// Records that this boot serves. It then advertises newer log positions, so the next boot must start a new lineage
    /// to be compared with them.
    fn persist_return(&mut self, cx: &mut Context<'_>, purpose: PendingWrite) {
        let lineage = Fact::Lineage(Lineage { has_counted: true, ..self.lineage });
        let confirmed = cx.shared.restart.unconfirmed.map(|_| Fact::UnconfirmedLineage(None));
        let token = cx.persist_all(Owner::Identity, [lineage].into_iter().chain(confirmed));
        self.pending.insert(token, purpose);
    }

    /// Forced recovery: a restarted node serves without the majority that would confirm that its disk is current. That
    /// majority is gone, and the operator accepts the loss. A node that a peer has rejected stays fenced.
    pub(crate) fn force_return(&mut self, cx: &mut Context<'_>, voter: Voter) {
        let is_this_node = cx.shared.cluster.as_voter(cx.shared.me) == Some(voter);
        let is_pending =
            |purpose: &PendingWrite| matches!(purpose, PendingWrite::Return | PendingWrite::ForcedReturn(_));
        if self.status == IdentityStatus::Returning && is_this_node && !self.pending.values().any(is_pending) {
            self.persist_return(cx, PendingWrite::ForcedReturn(voter));
        }
    }

    /// Makes a peer that has just been heard the source of the catch-up, if it has the changes. The last one may be cut off.
    pub(crate) fn on_peer_ahead(&mut self, peer: NodeId, epoch: Epoch) {
        let (needed, source) = &mut self.most_advanced_peer;
        if self.status == IdentityStatus::Returning && epoch >= *needed && self.accepted_by.contains(&peer) {
            *source = peer;
        }
    }

    /// Returns the peer from which a restarted node must fetch configuration changes before it serves, and that peer's
    /// epoch.
    ///
    /// The wait is bounded: the peer may be gone, and without this node's vote the others may never commit the change.
    /// While no node is serving, none is detected as down either, so even a peer that appears reachable gets only a few
    /// request timeouts.
    pub(crate) fn catch_up_source(&self, cx: &Context<'_>) -> Option<(NodeId, Epoch)> {
        let (epoch, source) = self.most_advanced_peer;
        let is_behind = self.status == IdentityStatus::Returning && epoch > cx.shared.cluster.epoch();
        let timeouts = if cx.shared.health.is_reachable(source) { CATCH_UP_REQUEST_TIMEOUTS } else { 0 };
        let until =
            self.wait_for_all_until + Duration::from_micros(timeouts * cx.shared.config.request_timeout.as_micros());
        let is_within_deadline = cx.instant() < until;
        (is_behind && is_within_deadline).then_some((source, epoch))
    }

    /// Schedules the next round with exponential backoff, so that a member that is down for a week is not contacted
    /// four times a second.
    fn introduce_later(&self, cx: &mut Context<'_>) {
        if !cx.shared.timers.is_set(IdentityTimer::Introduce) {
            let rounds = match self.status {
                IdentityStatus::Returning => 0,
                // Keep the backoff short, because an operator may be waiting for the admission.
                IdentityStatus::Joining => self.rounds.min(MAX_JOINING_BACKOFF_DOUBLINGS),
                _ => self.rounds,
            };
            let wait = cx.shared.config.introduce_interval.as_micros() << rounds;
            let again = cx.instant() + Duration::from_micros(wait);
            cx.shared.timers.set(IdentityTimer::Introduce, again);
        }
    }

    fn introduce_to(&self, cx: &mut Context<'_>, peer: NodeId) {
        let fingerprint = cx.shared.fingerprint;
        let shown = cx.shared.restart.unconfirmed.filter(|_| !cx.shared.is_in_region(peer)).unwrap_or(self.lineage);
        let (nonce, Lineage { mark: lineage, since: recovered, .. }) = (self.nonce, shown);
        let introduce = IdentityMessage::Introduce { nonce, lineage, recovered, bootstrap: fingerprint };
        cx.send(peer, Body::Identity(introduce));
    }

    /// Handles a reconnected peer: a node that is waiting for acceptance introduces itself at once.
    pub(crate) fn on_peer_back(&self, cx: &mut Context<'_>, peer: NodeId) {
        let is_waiting = matches!(self.status, IdentityStatus::Bootstrapping | IdentityStatus::Returning);
        if is_waiting && !self.accepted_by.contains(&peer) && cx.shared.cluster.is_member(peer) {
            self.introduce_to(cx, peer);
        }
    }

    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, IdentityTimer::Introduce: IdentityTimer) {
        match self.status {
            IdentityStatus::Starting if self.pending.is_empty() => {
                sometimes!(
                    cx,
                    cx.shared.stores_issued > cx.shared.config.counters_from,
                    "identity: start is retried after a failed write"
                );
                self.start(cx);
            }
            IdentityStatus::Starting
            | IdentityStatus::Bootstrapping
            | IdentityStatus::Joining
            | IdentityStatus::Returning
            | IdentityStatus::Finalizing
            | IdentityStatus::Member
            | IdentityStatus::Blank(_) => {
                self.announce(cx);
            }
        }
    }

    /// Handles members that joined, rejoined with a new incarnation, or left.
    pub(crate) fn on_members_changed(&mut self, cx: &mut Context<'_>, members: &[NodeId]) {
        for &member in members {
            if member == cx.shared.me {
                match self.fence_reason(cx) {
                    Some(reason) => self.fence(cx, reason),
                    None => self.complete_joining(cx),
                }
                continue;
            }
            let (accepted, cluster) = (cx.shared.accepted_peers.get(&member), &cx.shared.cluster);
            let is_superseded = |&(incarnation, _): &(Incarnation, Boot)| !is_current(cluster, member, incarnation);
            if !cluster.is_member(member) || accepted.is_some_and(is_superseded) {
                sometimes!(cx, "identity: peer's incarnation is removed or replaced");
                cx.shared.accepted_peers.remove(&member);
                self.accepted_by.remove(&member);
            }
            self.logs.retain(|&(peer, logged), _| peer != member || is_current(&cx.shared.cluster, peer, logged));
            self.introduce_later(cx);
        }
    }

    /// Persists full membership if a committed change has admitted this incarnation.
    fn complete_joining(&mut self, cx: &mut Context<'_>) {
        let has_admission = is_admitted(&cx.shared.cluster, cx.shared.me, cx.shared.sender.incarnation);
        if self.status == IdentityStatus::Joining && has_admission && !self.is_completing() {
            self.persist_membership(cx);
        }
    }

    /// Returns whether this is not the first boot of this incarnation.
    fn has_restarted(&self, cx: &Context<'_>) -> bool {
        cx.shared.sender.boot > Boot(cx.shared.config.counters_from + 1)
    }

    fn is_completing(&self) -> bool {
        self.pending.values().any(|purpose| matches!(purpose, PendingWrite::Complete))
    }

    fn persist_membership(&mut self, cx: &mut Context<'_>) {
        // A bootstrapping node was confirmed by every member, and a first boot has nothing to lose. But an admitted
        // node may have served before this restart, and may now run on an older copy of its disk.
        let has_counted = self.stage == IdentityStage::Bootstrapping || !self.has_restarted(cx);
        let lineage = Lineage { has_counted, ..self.lineage };
        let facts = [Fact::Identity(self.record(cx, IdentityStage::Member)), Fact::Lineage(lineage)];
        let token = cx.persist_all(Owner::Identity, facts.into_iter());
        self.pending.insert(token, PendingWrite::Complete);
    }

    /// Returns the members that have not yet recorded this node's bootstrap. Empty once this node is a member.
    pub(crate) fn pending_bootstrap_members(&self, shared: &NodeState) -> Vec<NodeId> {
        let is_bootstrapping =
            self.stage == IdentityStage::Bootstrapping && !matches!(self.status, IdentityStatus::Blank(_));
        let others = shared.cluster.members().map(|member| member.id).filter(|&id| id != shared.me);
        others.filter(|id| is_bootstrapping && !self.accepted_by.contains(id)).collect()
    }

    /// Returns `Ok` if clients may be served, or else the error to send them.
    pub(crate) fn admits_clients(&self, cx: &mut Context<'_>) -> Result<(), Unavailable> {
        match self.status {
            IdentityStatus::Member => Ok(()),
            IdentityStatus::Starting
            | IdentityStatus::Bootstrapping
            | IdentityStatus::Returning
            | IdentityStatus::Finalizing => {
                sometimes!(cx, "identity: client request before the node is serving");
                Err(Unavailable::Starting)
            }
            IdentityStatus::Joining => {
                sometimes!(cx, "identity: client request before the node is admitted");
                Err(Unavailable::Blank)
            }
            IdentityStatus::Blank(_) => {
                sometimes!(cx, "identity: client request to a fenced node");
                Err(Unavailable::Blank)
            }
        }
    }

    /// Like [`Self::admits_clients`], for the coordinator, which knows the levels that a restarted node may serve.
    pub(crate) fn admits_quorum_clients(&self, cx: &mut Context<'_>) -> Result<(), Unavailable> {
        let is_limited = self.status == IdentityStatus::Returning && cx.shared.restart.limited != Service::None;
        if is_limited { Ok(()) } else { self.admits_clients(cx) }
    }

    /// Returns the reason to fence this incarnation, if the applied configuration has one: the node was removed, or its
    /// incarnation has ended. A new incarnation of a removed node may still ask to join.
    fn fence_reason(&self, cx: &Context<'_>) -> Option<FenceReason> {
        let (me, incarnation, cluster) = (cx.shared.me, cx.shared.sender.incarnation, &cx.shared.cluster);
        // No change records a bootstrap member's first incarnation, but a joining node is never that one.
        let is_same_incarnation = || {
            cluster
                .admitted_incarnation(me)
                .map_or(!self.is_joining(), |admission| admission.incarnation == incarnation)
        };
        if has_left(cluster, me) && (self.stage == IdentityStage::Member || is_same_incarnation()) {
            return Some(FenceReason::Removed);
        }
        cluster.was_replaced(me, incarnation).then_some(FenceReason::Replaced)
    }

    /// Handles an identity message. `epoch` is the sender's applied configuration epoch. Returns true for a join
    /// request from a node that was already admitted, which must be informed of that.
    pub(crate) fn on_message(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        (sender, epoch): (Sender, Epoch),
        message: IdentityMessage,
    ) -> bool {
        assert!(from != cx.shared.me, "a node never sends identity messages to itself");
        let boot = cx.shared.sender.boot;
        let is_this_boot = |about: Boot, nonce: u64| about == boot && nonce == self.nonce;
        match message {
            IdentityMessage::Introduce { nonce, lineage, recovered, bootstrap: fingerprint } => {
                let introduced = KnownPeer { incarnation: sender.incarnation, boot: sender.boot, nonce };
                self.on_introduce(cx, (from, epoch), introduced, (recovered, lineage), fingerprint);
            }
            IdentityMessage::AskIn { bootstrap: fingerprint } if fingerprint == cx.shared.fingerprint => {
                if cx.shared.cluster.was_admitted(from, sender.incarnation) {
                    sometimes!(cx, "identity: join request from an already admitted node");
                    return true;
                }
                sometimes!(cx, "identity: join request is received");
                // The previous incarnation is gone, or else it will introduce itself again.
                if cx.shared.accepted_peers.get(&from).is_some_and(|&(accepted, _)| accepted != sender.incarnation) {
                    cx.shared.accepted_peers.remove(&from);
                    self.accepted_by.remove(&from);
                    self.introduce_later(cx);
                }
                cx.notice(IdentityNotice::AsksIn { node: from, incarnation: sender.incarnation });
            }
            // The request is for a different cluster.
            IdentityMessage::AskIn { .. } => {}
            IdentityMessage::Known { boot, nonce } if is_this_boot(boot, nonce) => {
                self.most_advanced_peer = self.most_advanced_peer.max((epoch, from));
                cx.shared.health.on_accepted_by(from);
                let is_new = self.accepted_by.insert(from);
                sometimes!(cx, !is_new, "identity: duplicate acceptance from a peer");
                self.complete_bootstrap(cx);
                self.complete_return(cx);
            }
            IdentityMessage::Refused { boot, nonce, reason: IdentityRefusal::OtherIncarnation { .. } }
                if is_this_boot(boot, nonce)
                    && cx
                        .shared
                        .cluster
                        .admitted_incarnation(cx.shared.me)
                        .is_some_and(|admission| epoch < admission.admitted) =>
            {
                // The peer has not yet applied the change that admitted this node.
            }
            IdentityMessage::Refused { boot, nonce, reason } if is_this_boot(boot, nonce) => {
                self.fence(cx, FenceReason::Refused { by: from, reason });
            }
            IdentityMessage::Stranger { boot: about } if about == boot => {
                cx.shared.health.on_rejected_by(from);
                let had_accepted = self.accepted_by.remove(&from);
                sometimes!(cx, had_accepted, "identity: peer that accepted this boot has forgotten it");
                self.introduce_to(cx, from);
                self.introduce_later(cx);
            }
            // A late message about an earlier boot needs no action.
            IdentityMessage::Known { .. } | IdentityMessage::Refused { .. } | IdentityMessage::Stranger { .. } => {
                sometimes!(cx, "identity: message about an earlier boot");
            }
        }
        false
    }

    fn complete_bootstrap(&mut self, cx: &mut Context<'_>) {
        // Only bootstrap members must confirm; members admitted since then need not.
        let (me, cluster) = (cx.shared.me, &cx.shared.cluster);
        // Every acceptance leads here, so count before visiting all members. Only one with a row can have left.
        let accounted_for = self.accepted_by.len() + 1 + cluster.member_rows().count();
        if self.status != IdentityStatus::Bootstrapping || accounted_for < cluster.bootstrap().members().len() {
            return;
        }
        let mut bootstrap_members = cluster.bootstrap().members().iter().map(|member| member.id);
        let have_all_accepted =
            bootstrap_members.all(|id| id == me || !cluster.is_member(id) || self.accepted_by.contains(&id));
        if !have_all_accepted {
            return;
        }
        if self.is_completing() {
            return sometimes!(cx, "identity: bootstrap completion is already in progress");
        }
        self.persist_membership(cx);
    }

    /// Ends this incarnation for good, where a later boot would not be rejected again. The members that a forced recovery
    /// has given up could confirm one another and serve as a second cluster. An old disk would by then be excluded from
    /// the chain that has exposed it.
    pub(crate) fn fence_durably(&mut self, cx: &mut Context<'_>, reason: FenceReason) {
        let row = ClusterRow::Replaced(cx.shared.me, cx.shared.sender.incarnation);
        let token = cx.persist(Owner::Identity, Fact::Cluster(row));
        self.pending.insert(token, PendingWrite::Fence);
        self.fence(cx, reason);
    }

    fn fence(&mut self, cx: &mut Context<'_>, reason: FenceReason) {
        if !matches!(self.status, IdentityStatus::Blank(_)) {
            sometimes!(cx, self.status == IdentityStatus::Bootstrapping, "identity: node is rejected during bootstrap");
            self.status = IdentityStatus::Blank(reason);
            cx.shared.timers.cancel(IdentityTimer::Introduce);
            cx.notice(IdentityNotice::Blank(reason));
        }
    }

    /// Checks the invariants that need a pass over all peers.
    pub(crate) fn scan(&self, shared: &NodeState) {
        for (&peer, &(incarnation, _)) in &shared.accepted_peers {
            assert!(
                is_current(&shared.cluster, peer, incarnation),
                "an accepted peer is a member in its current incarnation"
            );
        }
    }

    pub(crate) fn invariants(&self, shared: &NodeState) {
        assert!(!self.accepted_by.contains(&shared.me));
        assert!(!shared.accepted_peers.contains_key(&shared.me));
        let sends_introductions =
            matches!(self.status, IdentityStatus::Bootstrapping | IdentityStatus::Returning) || self.is_confirmed();
        if sends_introductions && self.accepted_by.len() + 1 < shared.cluster.members_len() {
            assert!(
                shared.timers.is_set(IdentityTimer::Introduce),
                "introductions are retried until every member has accepted this boot"
            );
        }
        if self.is_confirmed() {
            assert!(
                self.stage == IdentityStage::Member,
                "a node serves only after bootstrap completes or a change admits it"
            );
        }
    }
}

fn has_left(cluster: &ClusterState, node: NodeId) -> bool {
    cluster.member_row(node).is_some_and(|row| !row.is_member())
}

/// Returns whether a committed change has admitted this incarnation, and no later one.
fn is_admitted(cluster: &ClusterState, node: NodeId, incarnation: Incarnation) -> bool {
    cluster.is_member(node)
        && cluster.admitted_incarnation(node).is_some_and(|admission| admission.incarnation == incarnation)
}

/// Returns whether a node is a member and `incarnation` is its current one.
fn is_current(cluster: &ClusterState, node: NodeId, incarnation: Incarnation) -> bool {
    cluster.is_member(node)
        && cluster.admitted_incarnation(node).is_none_or(|admission| admission.incarnation == incarnation)
}
