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
//! no replica requests and reports the reason.
//!
//! Limit: advertised durable positions are kept only in memory, so an old copy of a disk is detected only if some
//! member has been running since the disk's owner last sent a message. A copy taken during the same boot and restored
//! while the whole cluster is down goes undetected. An operator who restores a node must remove the identity from the
//! copy.
//!
//! | file | contents |
//! |---|---|
//! | mod | this node's status, and which peers have accepted it |
//! | peers | which boots of its peers this node accepts or rejects |
//!
//! State: this node's status; the accepted boot of each peer (volatile: a restart asks again); each peer's recorded
//! identity (durable); each peer's advertised durable position (volatile); and the peers that have accepted this boot.

mod peers;

use crate::cluster::{ClusterState, Voter};
use crate::io::effect::{BlankReason, ConfigurationNotice, IdentityNotice, Unavailable};
use crate::io::input::Input;
use crate::io::message::{Body, IdentityMessage, IdentityRefusal, Sender};
use crate::io::storage_op::{DurableState, Fact, IdentityRecord, IdentityStage, KnownPeer, Lineage, StoreOutcome};
use crate::io::timers::IdentityTimer;
use crate::state::context::{Context, NodeState, is_durable};
use crate::types::coverage::{Marks, marks, sometimes};
use crate::types::id::{Boot, Epoch, Incarnation, LogPosition, NodeId, Owner, StoreToken};
use crate::types::time::{Duration, Instant};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use peers::PeerLog;
use serde::{Deserialize, Serialize};

/// A node's identity status, which determines whether it may serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// The boot counter is not durable yet. The node sends nothing.
    Starting,
    /// Bootstrapping: the incarnation is durable, but not all members have recorded it. Not serving yet.
    Founding,
    /// The incarnation is durable, and the node is requesting admission. Not serving yet.
    Joining,
    /// Restarted, and waiting for peers to confirm that it has lost no data. Not serving yet.
    Returning,
    /// Serves requests and counts toward quorums.
    Member,
    /// Fenced: serves no requests.
    Blank(BlankReason),
}

/// Maximum number of times the introduction interval doubles: from 250 ms to 8 s by default.
const ROUNDS_DOUBLED_MAX: u32 = 5;
/// The same limit while joining: up to 1 s by default.
const JOINING_DOUBLED_MAX: u32 = 2;
/// How many request timeouts a restarted node waits to receive a configuration change that a peer has reported.
const READER_ANSWERS_WITHIN: u64 = 8;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Identity {
    standing: Standing,
    stage: IdentityStage,
    nonce: u64,
    lineage: Lineage,
    recovered: LogPosition,
    /// The members that have accepted this boot.
    known_by: BTreeSet<NodeId>,
    /// The highest epoch reported by those members, and the member that reported it.
    reader: (Epoch, NodeId),
    remembered: BTreeMap<NodeId, KnownPeer>,
    /// Log state per peer and incarnation. A new incarnation has a new disk and a new log.
    logs: BTreeMap<(NodeId, Incarnation), PeerLog>,
    /// The number of introduction rounds so far, capped at `MAX_BACKOFF_DOUBLINGS`.
    rounds: u32,
    /// Until this time, a restarted node waits for all reachable members, not only a majority.
    patient_until: Instant,
    /// Pending storage writes, and what each is for.
    pending: BTreeMap<StoreToken, Purpose>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Purpose {
    /// This node's identity and boot counter. Once they are durable, it may send messages.
    Start,
    /// This node's full membership. Once it is durable, the node serves.
    Complete,
    /// A peer's incarnation and boot. Once they are durable, the peer is accepted.
    Remember { peer: NodeId, known: KnownPeer, lineage: u64 },
    /// The confirmation that this disk has lost no data. Once it is durable, the node serves.
    Return,
    /// Like `Return`, but forced by an operator without a majority. This node then becomes the only voter.
    ForcedReturn(Voter),
}

impl Identity {
    /// Restores the identity from durable state.
    pub(crate) fn recover(durable: &DurableState, recovered: LogPosition) -> Self {
        let stage = durable.identity.as_ref().expect("a recovered node has an identity record").stage;
        Self {
            standing: Standing::Starting,
            stage,
            nonce: 0,
            lineage: durable.lineage,
            recovered,
            known_by: BTreeSet::new(),
            reader: (Epoch(0), NodeId(0)),
            remembered: durable.peers.clone(),
            logs: BTreeMap::new(),
            rounds: 0,
            patient_until: Instant::ZERO,
            pending: BTreeMap::new(),
        }
    }

    /// Returns whether an input can change this node's status, the peers it accepts, or the peers that accept it.
    pub(crate) fn is_concerned_by(input: &Input) -> bool {
        match input {
            Input::Message { message, .. } => matches!(message.body, Body::Identity(_)),
            Input::Stored { token, .. } => matches!(token.owner, Owner::Identity | Owner::Configuration),
            Input::Tick => true,
            Input::Committed { .. } | Input::Propose { .. } | Input::Client { .. } | Input::ClientGone { .. } => false,
            Input::PeerLost { .. } | Input::PeerBack { .. } | Input::PeerWall { .. } => false,
            Input::Compare | Input::HandOver => false,
        }
    }

    pub(crate) fn asks_in(&self) -> bool {
        self.stage == IdentityStage::Joining
    }

    pub(crate) fn standing(&self) -> Standing {
        self.standing
    }

    /// Starts a new boot. The node sends nothing until the boot counter, and for a new incarnation the identity, are
    /// durable.
    pub(crate) fn start(&mut self, cx: &mut Context<'_>) {
        let random = cx.draw();
        self.nonce = cx.lease_guard.boot_nonce(random, &cx.shared.config);
        if self.lineage.is_over() {
            self.lineage = Lineage { mark: self.nonce, since: self.recovered, has_counted: false };
        }
        let boot = cx.shared.sender.boot;
        let unfinished = self.stage != IdentityStage::Member;
        sometimes!(cx, unfinished && self.is_started_again(cx), "identity: bootstrap or join resumes after a restart");
        // Persist both atomically: a boot counter without its identity would be attributed to another incarnation.
        let identity = unfinished.then(|| Fact::Identity(self.record(cx, self.stage)));
        let token = cx
            .persist_all(Owner::Identity, identity.into_iter().chain([Fact::Boot(boot), Fact::Lineage(self.lineage)]));
        self.pending.insert(token, Purpose::Start);
    }

    fn record(&self, cx: &Context<'_>, stage: IdentityStage) -> IdentityRecord {
        let incarnation = cx.shared.sender.incarnation;
        IdentityRecord { me: cx.shared.me, incarnation, founding: cx.shared.cluster.founding().clone(), stage }
    }

    /// Handles the outcome of a write. Returns this node as a voter once [`Self::force_return`] is complete.
    pub(crate) fn on_stored(
        &mut self,
        cx: &mut Context<'_>,
        token: StoreToken,
        outcome: StoreOutcome,
    ) -> Option<Voter> {
        let purpose = self.pending.remove(&token).expect("each storage operation completes exactly once");
        let forced = if let Purpose::ForcedReturn(voter) = purpose { Some(voter) } else { None };
        self.on_outcome(cx, purpose, is_durable(&outcome));
        forced.filter(|_| self.standing == Standing::Member)
    }

    fn on_outcome(&mut self, cx: &mut Context<'_>, purpose: Purpose, durable: bool) {
        sometimes!(cx, !durable, "identity: write fails to become durable");
        match purpose {
            // The disk is full. Retry when the introduction timer fires.
            Purpose::Start | Purpose::Complete | Purpose::Return | Purpose::ForcedReturn(_) if !durable => {
                self.introduce_later(cx)
            }
            Purpose::Start => {
                self.standing = match self.stage {
                    IdentityStage::Founding => Standing::Founding,
                    IdentityStage::Joining => Standing::Joining,
                    IdentityStage::Member => Standing::Returning,
                };
                if let Some(reason) = self.why_over(cx) {
                    return self.become_blank(cx, reason);
                }
                // Connected peers reply immediately, so one interval is enough.
                self.patient_until = cx.instant() + cx.shared.config.introduce_interval;
                let epoch = cx.shared.cluster.epoch();
                cx.notice(ConfigurationNotice::Configured { epoch });
                self.speak(cx);
            }
            // The node may have been fenced while the write was pending.
            Purpose::Return | Purpose::ForcedReturn(_) if self.standing != Standing::Returning => {}
            Purpose::Return | Purpose::ForcedReturn(_) => {
                self.standing = Standing::Member;
                cx.notice(IdentityNotice::Ready);
            }
            Purpose::Complete => {
                let asked = self.stage == IdentityStage::Joining;
                self.stage = IdentityStage::Member;
                if matches!(self.standing, Standing::Blank(_)) {
                    return;
                }
                if asked && self.is_started_again(cx) {
                    sometimes!(cx, "identity: node admitted before its last restart waits for confirmation");
                    self.standing = Standing::Returning;
                    return self.speak(cx);
                }
                self.standing = Standing::Member;
                cx.notice(IdentityNotice::Ready);
                if asked {
                    sometimes!(cx, "identity: joining node is admitted");
                    self.rounds = 0;
                    self.introduce(cx);
                }
            }
            Purpose::Remember { peer, known, lineage } if durable => {
                self.log_of(peer, known.incarnation).disk = Some(lineage);
                self.accept(cx, peer, known);
            }
            // A peer is accepted only once it is recorded durably. It will repeat its introduction.
            Purpose::Remember { .. } => {}
        }
    }

    /// Sends introductions or join requests, depending on the status, and advances the status if possible.
    fn speak(&mut self, cx: &mut Context<'_>) {
        match self.standing {
            Standing::Founding | Standing::Member => {
                self.introduce(cx);
                self.complete_founding(cx);
            }
            Standing::Returning => {
                self.introduce(cx);
                self.complete_return(cx);
            }
            Standing::Joining => {
                self.ask_in(cx);
                self.complete_joining(cx);
            }
            Standing::Starting | Standing::Blank(_) => {}
        }
    }

    /// Sends a join request to every member, and schedules a retry.
    fn ask_in(&mut self, cx: &mut Context<'_>) {
        let members: Vec<_> = self.peers(cx).collect();
        for peer in members {
            let founding = cx.shared.fingerprint;
            cx.send(peer, Body::Identity(IdentityMessage::AskIn { founding }));
        }
        self.introduce_later(cx);
        self.rounds = (self.rounds + 1).min(ROUNDS_DOUBLED_MAX);
    }

    /// Returns every member except this node.
    fn peers<'a>(&self, cx: &'a Context<'_>) -> impl Iterator<Item = NodeId> + 'a {
        let me = cx.shared.me;
        cx.shared.cluster.members().map(|member| member.id).filter(move |id| *id != me)
    }

    /// Sends an introduction to every member that has not accepted this boot, and schedules a retry.
    fn introduce(&mut self, cx: &mut Context<'_>) {
        let strangers: Vec<_> = self.peers(cx).filter(|id| !self.known_by.contains(id)).collect();
        if strangers.is_empty() {
            return sometimes!(cx, "identity: all members have already accepted this boot");
        }
        sometimes!(cx, self.rounds > 0, "identity: introduction is repeated");
        let is_rarest = self.rounds == ROUNDS_DOUBLED_MAX;
        sometimes!(cx, is_rarest, "identity: introduction backoff reaches its maximum");
        for peer in strangers {
            self.introduce_to(cx, peer);
        }
        self.introduce_later(cx);
        self.rounds = (self.rounds + 1).min(ROUNDS_DOUBLED_MAX);
    }

    /// Lets a restarted node start serving once enough peers have confirmed that it has lost no data.
    fn complete_return(&mut self, cx: &mut Context<'_>) {
        let is_majority = 2 * (self.known_by.len() + 1) > cx.shared.cluster.members_len();
        let have_all_spoken =
            self.peers(cx).all(|peer| self.known_by.contains(&peer) || !cx.shared.liveness.reachable(peer));
        let is_at_disk = self.pending.values().any(|purpose| matches!(purpose, Purpose::Return));
        if self.standing != Standing::Returning || !is_majority || is_at_disk {
            return;
        }
        if self.behind(cx).is_some() {
            // A majority of an outdated member list need not be a majority of the current one.
            self.introduce_later(cx);
            return sometimes!(cx, "identity: restarted node has an outdated member list");
        }
        if have_all_spoken || cx.instant() >= self.patient_until {
            sometimes!(cx, !have_all_spoken, "identity: restarted node stops waiting for the remaining peers");
            // Persist this before serving: the node will then advertise newer log positions, so its next boot must
            // start a new lineage to be compared with them.
            let lineage = Lineage { has_counted: true, ..self.lineage };
            let token = cx.persist(Owner::Identity, Fact::Lineage(lineage));
            self.pending.insert(token, Purpose::Return);
        }
    }

    /// Forced recovery: a restarted node serves without the majority that would confirm that its disk is current. That
    /// majority is gone, and the operator accepts the loss. A node that a peer has rejected stays fenced.
    pub(crate) fn force_return(&mut self, cx: &mut Context<'_>, voter: Voter) {
        let is_this_node = cx.shared.cluster.as_voter(cx.shared.me) == Some(voter);
        let is_pending = |purpose: &Purpose| matches!(purpose, Purpose::Return | Purpose::ForcedReturn(_));
        if self.standing == Standing::Returning && is_this_node && !self.pending.values().any(is_pending) {
            let token = cx.persist(Owner::Identity, Fact::Lineage(Lineage { has_counted: true, ..self.lineage }));
            self.pending.insert(token, Purpose::ForcedReturn(voter));
        }
    }

    /// Returns the peer from which a restarted node must fetch configuration changes before it serves, and that peer's
    /// epoch.
    ///
    /// The wait is bounded: the peer may be gone, and without this node's vote the others may never commit the change.
    /// While no node is serving, none is detected as down either, so even a peer that appears reachable gets only a few
    /// request timeouts.
    pub(crate) fn behind(&self, cx: &Context<'_>) -> Option<(NodeId, Epoch)> {
        let (epoch, reader) = self.reader;
        let is_behind = self.standing == Standing::Returning && epoch > cx.shared.cluster.epoch();
        let patience = if cx.shared.liveness.reachable(reader) { READER_ANSWERS_WITHIN } else { 0 };
        let until = self.patient_until + Duration::from_micros(patience * cx.shared.config.request_timeout.as_micros());
        let can_tell = cx.instant() < until;
        (is_behind && can_tell).then_some((reader, epoch))
    }

    /// Schedules the next round with exponential backoff, so that a member that is down for a week is not contacted
    /// four times a second.
    fn introduce_later(&self, cx: &mut Context<'_>) {
        if !cx.shared.timers.is_set(IdentityTimer::Introduce) {
            let rounds = match self.standing {
                Standing::Returning => 0,
                // Keep the backoff short, because an operator may be waiting for the admission.
                Standing::Joining => self.rounds.min(JOINING_DOUBLED_MAX),
                _ => self.rounds,
            };
            let wait = cx.shared.config.introduce_interval.as_micros() << rounds;
            let again = cx.instant() + Duration::from_micros(wait);
            cx.shared.timers.set(IdentityTimer::Introduce, again);
        }
    }

    fn introduce_to(&self, cx: &mut Context<'_>, peer: NodeId) {
        let founding = cx.shared.fingerprint;
        let Self { nonce, lineage: Lineage { mark: lineage, since: recovered, .. }, .. } = *self;
        let introduce = IdentityMessage::Introduce { nonce, lineage, recovered, founding };
        cx.send(peer, Body::Identity(introduce));
    }

    /// Handles a reconnected peer: a node that is waiting for acceptance introduces itself at once.
    pub(crate) fn on_peer_back(&self, cx: &mut Context<'_>, peer: NodeId) {
        let waits = matches!(self.standing, Standing::Founding | Standing::Returning);
        if waits && !self.known_by.contains(&peer) && cx.shared.cluster.names(peer) {
            self.introduce_to(cx, peer);
        }
    }

    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, IdentityTimer::Introduce: IdentityTimer) {
        match self.standing {
            Standing::Starting if self.pending.is_empty() => {
                sometimes!(
                    cx,
                    cx.shared.stores_issued > cx.shared.config.counters_from,
                    "identity: start is retried after a failed write"
                );
                self.start(cx);
            }
            Standing::Starting
            | Standing::Founding
            | Standing::Joining
            | Standing::Returning
            | Standing::Member
            | Standing::Blank(_) => {
                self.speak(cx);
            }
        }
    }

    /// Handles members that joined, rejoined with a new incarnation, or left.
    pub(crate) fn on_members_changed(&mut self, cx: &mut Context<'_>, members: &[NodeId]) {
        for &member in members {
            if member == cx.shared.me {
                match self.why_over(cx) {
                    Some(reason) => self.become_blank(cx, reason),
                    None => self.complete_joining(cx),
                }
                continue;
            }
            let (accepted, cluster) = (cx.shared.accepted.get(&member), &cx.shared.cluster);
            let is_over = |&(incarnation, _): &(Incarnation, Boot)| !is_current(cluster, member, incarnation);
            if !cluster.names(member) || accepted.is_some_and(is_over) {
                sometimes!(cx, "identity: peer's incarnation is removed or replaced");
                cx.shared.accepted.remove(&member);
                self.known_by.remove(&member);
            }
            self.logs.retain(|&(peer, life), _| peer != member || is_current(&cx.shared.cluster, peer, life));
            self.introduce_later(cx);
        }
    }

    /// Persists full membership if a committed change has admitted this incarnation.
    fn complete_joining(&mut self, cx: &mut Context<'_>) {
        let is_in = is_let_in(&cx.shared.cluster, cx.shared.me, cx.shared.sender.incarnation);
        if self.standing == Standing::Joining && is_in && !self.is_completing() {
            self.complete(cx);
        }
    }

    /// Returns whether this is not the first boot of this incarnation.
    fn is_started_again(&self, cx: &Context<'_>) -> bool {
        cx.shared.sender.boot > Boot(cx.shared.config.counters_from + 1)
    }

    fn is_completing(&self) -> bool {
        self.pending.values().any(|purpose| matches!(purpose, Purpose::Complete))
    }

    fn complete(&mut self, cx: &mut Context<'_>) {
        // A bootstrapping node was confirmed by every member, and a first boot has nothing to lose. But an admitted
        // node may have served before this restart, and may now run on an older copy of its disk.
        let has_counted = self.stage == IdentityStage::Founding || !self.is_started_again(cx);
        let lineage = Lineage { has_counted, ..self.lineage };
        let facts = [Fact::Identity(self.record(cx, IdentityStage::Member)), Fact::Lineage(lineage)];
        let token = cx.persist_all(Owner::Identity, facts.into_iter());
        self.pending.insert(token, Purpose::Complete);
    }

    /// Returns the members that have not yet recorded this node's bootstrap. Empty once this node is a member.
    pub(crate) fn awaited(&self, shared: &NodeState) -> Vec<NodeId> {
        let is_founding = self.stage == IdentityStage::Founding && !matches!(self.standing, Standing::Blank(_));
        let others = shared.cluster.members().map(|member| member.id).filter(|&id| id != shared.me);
        others.filter(|id| is_founding && !self.known_by.contains(id)).collect()
    }

    /// Returns `Ok` if clients may be served, or else the error to send them.
    pub(crate) fn admits_clients(&self, cx: &mut Context<'_>) -> Result<(), Unavailable> {
        match self.standing {
            Standing::Member => Ok(()),
            Standing::Starting | Standing::Founding | Standing::Returning => {
                sometimes!(cx, "identity: client request before the node is serving");
                Err(Unavailable::Starting)
            }
            Standing::Joining => {
                sometimes!(cx, "identity: client request before the node is admitted");
                Err(Unavailable::Blank)
            }
            Standing::Blank(_) => {
                sometimes!(cx, "identity: client request to a fenced node");
                Err(Unavailable::Blank)
            }
        }
    }

    /// Returns the reason to fence this incarnation, if the applied configuration has one: the node was removed, or it
    /// is joining with an incarnation that was already replaced. A new incarnation of a removed node may still ask to
    /// join.
    fn why_over(&self, cx: &Context<'_>) -> Option<BlankReason> {
        let (me, incarnation, cluster) = (cx.shared.me, cx.shared.sender.incarnation, &cx.shared.cluster);
        let is_its = || cluster.life(me).is_none_or(|life| life.incarnation == incarnation);
        if has_left(cluster, me) && (self.stage == IdentityStage::Member || is_its()) {
            return Some(BlankReason::Removed);
        }
        (self.asks_in() && cluster.was_replaced(me, incarnation)).then_some(BlankReason::Replaced)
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
        let is_ours = |about: Boot, nonce: u64| about == boot && nonce == self.nonce;
        match message {
            IdentityMessage::Introduce { nonce, lineage, recovered, founding } => {
                let introduced = KnownPeer { incarnation: sender.incarnation, boot: sender.boot, nonce };
                self.on_introduce(cx, (from, epoch), introduced, (recovered, lineage), founding);
            }
            IdentityMessage::AskIn { founding } if founding == cx.shared.fingerprint => {
                if cx.shared.cluster.was_admitted(from, sender.incarnation) {
                    sometimes!(cx, "identity: join request from an already admitted node");
                    return true;
                }
                sometimes!(cx, "identity: join request is received");
                // The previous incarnation is gone, or else it will introduce itself again.
                if cx.shared.accepted.get(&from).is_some_and(|&(accepted, _)| accepted != sender.incarnation) {
                    cx.shared.accepted.remove(&from);
                    self.known_by.remove(&from);
                    self.introduce_later(cx);
                }
                cx.notice(IdentityNotice::AsksIn { node: from, incarnation: sender.incarnation });
            }
            // The request is for a different cluster.
            IdentityMessage::AskIn { .. } => {}
            IdentityMessage::Known { boot, nonce } if is_ours(boot, nonce) => {
                self.reader = self.reader.max((epoch, from));
                let is_news = self.known_by.insert(from);
                sometimes!(cx, !is_news, "identity: duplicate acceptance from a peer");
                self.complete_founding(cx);
                self.complete_return(cx);
            }
            IdentityMessage::Refused { boot, nonce, reason: IdentityRefusal::OtherIncarnation { .. } }
                if is_ours(boot, nonce)
                    && cx.shared.cluster.life(cx.shared.me).is_some_and(|life| epoch < life.admitted) =>
            {
                // The peer has not yet applied the change that admitted this node.
            }
            IdentityMessage::Refused { boot, nonce, reason } if is_ours(boot, nonce) => {
                self.become_blank(cx, BlankReason::Refused { by: from, reason });
            }
            IdentityMessage::Stranger { boot: about } if about == boot => {
                let knew_us = self.known_by.remove(&from);
                sometimes!(cx, knew_us, "identity: peer that accepted this boot has forgotten it");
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

    fn complete_founding(&mut self, cx: &mut Context<'_>) {
        // Only bootstrap members must confirm; members admitted since then need not.
        let (me, cluster) = (cx.shared.me, &cx.shared.cluster);
        let mut founders = cluster.founding().members().iter().map(|member| member.id);
        let everybody = founders.all(|id| id == me || !cluster.names(id) || self.known_by.contains(&id));
        if self.standing != Standing::Founding || !everybody {
            return;
        }
        if self.is_completing() {
            return sometimes!(cx, "identity: bootstrap completion is already in progress");
        }
        self.complete(cx);
    }

    fn become_blank(&mut self, cx: &mut Context<'_>, reason: BlankReason) {
        if !matches!(self.standing, Standing::Blank(_)) {
            sometimes!(cx, self.standing == Standing::Founding, "identity: node is rejected during bootstrap");
            self.standing = Standing::Blank(reason);
            cx.shared.timers.cancel(IdentityTimer::Introduce);
            cx.notice(IdentityNotice::Blank(reason));
        }
    }

    /// Checks the invariants that need a pass over all peers.
    pub(crate) fn scan(&self, shared: &NodeState) {
        for (&peer, &(incarnation, _)) in &shared.accepted {
            assert!(
                is_current(&shared.cluster, peer, incarnation),
                "an accepted peer is a member in its current incarnation"
            );
        }
    }

    pub(crate) fn invariants(&self, shared: &NodeState) {
        assert!(!self.known_by.contains(&shared.me));
        assert!(!shared.accepted.contains_key(&shared.me));
        let speaks = matches!(self.standing, Standing::Founding | Standing::Returning | Standing::Member);
        if speaks && self.known_by.len() + 1 < shared.cluster.members_len() {
            assert!(
                shared.timers.is_set(IdentityTimer::Introduce),
                "introductions are retried until every member has accepted this boot"
            );
        }
        if self.standing == Standing::Member {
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
fn is_let_in(cluster: &ClusterState, node: NodeId, incarnation: Incarnation) -> bool {
    cluster.names(node) && cluster.life(node).is_some_and(|life| life.incarnation == incarnation)
}

/// Returns whether a node is a member and `incarnation` is its current one.
fn is_current(cluster: &ClusterState, node: NodeId, incarnation: Incarnation) -> bool {
    cluster.names(node) && cluster.life(node).is_none_or(|life| life.incarnation == incarnation)
}

marks! {
    "identity: start is retried after a failed write",
    "identity: bootstrap or join resumes after a restart",
    "identity: peer's incarnation is removed or replaced",
    "identity: join request is received",
    "identity: join request from an already admitted node",
    "identity: restarted node has an outdated member list",
    "identity: restarted node stops waiting for the remaining peers",
    "identity: joining node is admitted",
    "identity: node admitted before its last restart waits for confirmation",
    "identity: duplicate acceptance from a peer",
    "identity: peer that accepted this boot has forgotten it",
    "identity: introduction is repeated",
    "identity: client request to a fenced node",
    "identity: client request before the node is serving",
    "identity: client request before the node is admitted",
    "identity: write fails to become durable",
    "identity: introduction backoff reaches its maximum",
    "identity: all members have already accepted this boot",
    "identity: node is rejected during bootstrap",
    "identity: bootstrap completion is already in progress",
    "identity: message about an earlier boot",
}

/// The coverage tables of this module.
pub(crate) const TABLES: &[&Marks] = &[&MARKS, &peers::MARKS];
