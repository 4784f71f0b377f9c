//! Who is who: a node counts only while its peers know it as the one it says it is.
//!
//! A copied disk names the node that it was copied from, so names prove nothing. Every boot introduces itself to every
//! member, and members remember whom they have dealt with: which life (incarnation) of a node, which boot of it, and how
//! much of its log it had called durable. A node that comes back without its disk, with an old copy of it, or twice at once
//! is recognised and stays out: its answers could deny writes that it had acknowledged.
//!
//! Founding: a new node draws its life, makes it durable, and counts for nothing until *every* member has durably
//! remembered it. From then on a second founding of the same member (its disk was wiped and somebody started it as
//! new) is refused by each of them.
//!
//! A node with an empty disk that founds nothing draws a life as well, and asks every member to be let in with it. Until a
//! committed change says so it counts for nothing ("joining"); then it is a member like any other, and whatever life the
//! members knew of it before is over. No life is let in twice.
//!
//! Every later boot counts once it is known: a majority of the members, itself included, must have said that they know of
//! nothing that it has lost, and so must everybody else who can be reached and answers soon. An old copy of a disk remembers
//! neither what its owner had acknowledged since nor which names it had given to writes, and one member that ran meanwhile is
//! enough to refuse it before it says a word. Refused, or without an identity, a node is *blank*: it answers no phase and says
//! why.
//!
//! Where this ends: what a peer has called durable is remembered in memory only, so an old copy of a disk is recognised as
//! long as one member has run since the copy's owner last spoke. A copy taken in the same boot, put back while the whole
//! cluster is without power, passes for what it was. Whoever restores a node has to take the identity out of the copy.
//!
//! | file | what it knows |
//! |---|---|
//! | mod | how far this node has come with its life, and who knows it |
//! | peers | whom it takes its peers for: which boots it hears, and which it refuses |
//!
//! State: our own standing; which boots of our peers we accept (volatile: a restart asks again); what we remember of
//! them (durable); how much they had called durable (volatile); who has accepted this boot of ours.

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

/// What a node may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// Its boot counter is not durable yet: it says nothing.
    Starting,
    /// Its life is durable, but not all members have remembered it: it counts for nothing.
    Founding,
    /// Its life is durable, and it asks to be let in with it: it counts for nothing.
    Joining,
    /// It has started again, and its peers have not said yet that it has lost nothing: it counts for nothing.
    Returning,
    /// It counts.
    Member,
    /// It stays out.
    Blank(BlankReason),
}

/// The wait between introductions doubles this often: from a quarter of a second to 8 s by default.
const ROUNDS_DOUBLED_MAX: u32 = 5;
/// And so often while a node asks to be let in: up to 1 s by default.
const JOINING_DOUBLED_MAX: u32 = 2;
/// A node that is back waits so many times a request's time to be told of a change that it has heard of.
const READER_ANSWERS_WITHIN: u64 = 8;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Identity {
    standing: Standing,
    stage: IdentityStage,
    nonce: u64,
    lineage: Lineage,
    recovered: LogPosition,
    /// Members that have accepted this boot.
    known_by: BTreeSet<NodeId>,
    /// Who of them has read most of the changes of the cluster, and how far.
    reader: (Epoch, NodeId),
    remembered: BTreeMap<NodeId, KnownPeer>,
    /// By life: the next one has another disk, and a log that begins anew.
    logs: BTreeMap<(NodeId, Incarnation), PeerLog>,
    /// Rounds of introductions so far, up to [`ROUNDS_DOUBLED_MAX`].
    rounds: u32,
    /// Until then a node that has started again waits for everybody who can be reached.
    patient_until: Instant,
    /// What is being made durable, and what is done with it then.
    pending: BTreeMap<StoreToken, Purpose>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Purpose {
    /// Our identity and boot: then we may speak.
    Start,
    /// We are a member for good: then we count.
    Complete,
    /// A peer's life: then it may know that we know it.
    Remember { peer: NodeId, known: KnownPeer, lineage: u64 },
    /// That nobody knows of anything that this disk has lost: then we count.
    Return,
    /// The same on an operator's order, without a majority: then this node becomes the only voter.
    ForcedReturn(Voter),
}

impl Identity {
    /// A node as its durable state left it.
    pub(crate) fn recover(durable: &DurableState, recovered: LogPosition) -> Self {
        let stage = durable.identity.as_ref().expect("a node with a life").stage;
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

    /// Whether an input may change who we are, whom we accept, or who knows us.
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

    /// A new boot begins: nothing is said before its counter, and for a new life the identity, are durable.
    pub(crate) fn start(&mut self, cx: &mut Context<'_>) {
        let random = cx.draw();
        self.nonce = cx.lease_guard.boot_nonce(random, &cx.shared.config);
        if self.lineage.is_over() {
            self.lineage = Lineage { mark: self.nonce, since: self.recovered, has_counted: false };
        }
        let boot = cx.shared.sender.boot;
        let unfinished = self.stage != IdentityStage::Member;
        sometimes!(cx, unfinished && self.is_started_again(cx), "identity: a founding goes on after a restart");
        // Both or none: a boot that is counted for a life which is not on the disk would be another life's.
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
        let purpose = self.pending.remove(&token).expect("storage ends what was asked for, once");
        let forced = if let Purpose::ForcedReturn(voter) = purpose { Some(voter) } else { None };
        self.on_outcome(cx, purpose, is_durable(&outcome));
        forced.filter(|_| self.standing == Standing::Member)
    }

    fn on_outcome(&mut self, cx: &mut Context<'_>, purpose: Purpose, durable: bool) {
        sometimes!(cx, !durable, "identity: could not be made durable");
        match purpose {
            // The disk is full before we have begun. Try again when we introduce ourselves.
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
                // Whoever is connected answers at once.
                self.patient_until = cx.instant() + cx.shared.config.introduce_interval;
                let epoch = cx.shared.cluster.epoch();
                cx.notice(ConfigurationNotice::Configured { epoch });
                self.speak(cx);
            }
            // Refused meanwhile, perhaps.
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
                    sometimes!(cx, "identity: a node that was let in before its last start is looked at first");
                    self.standing = Standing::Returning;
                    return self.speak(cx);
                }
                self.standing = Standing::Member;
                cx.notice(IdentityNotice::Ready);
                if asked {
                    sometimes!(cx, "identity: a node that asked was let in");
                    self.rounds = 0;
                    self.introduce(cx);
                }
            }
            Purpose::Remember { peer, known, lineage } if durable => {
                self.log_of(peer, known.incarnation).disk = Some(lineage);
                self.accept(cx, peer, known);
            }
            // It counts once it is remembered; it will introduce itself again.
            Purpose::Remember { .. } => {}
        }
    }

    /// Says what there is to say in our standing: who we are, or that we want to be let in.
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

    /// Asks every member to be let in, and does so again later.
    fn ask_in(&mut self, cx: &mut Context<'_>) {
        let members: Vec<_> = self.peers(cx).collect();
        for peer in members {
            let founding = cx.shared.fingerprint;
            cx.send(peer, Body::Identity(IdentityMessage::AskIn { founding }));
        }
        self.introduce_later(cx);
        self.rounds = (self.rounds + 1).min(ROUNDS_DOUBLED_MAX);
    }

    /// Every member but ourselves.
    fn peers<'a>(&self, cx: &'a Context<'_>) -> impl Iterator<Item = NodeId> + 'a {
        let me = cx.shared.me;
        cx.shared.cluster.members().map(|member| member.id).filter(move |id| *id != me)
    }

    /// Tells every member that has not accepted this boot who we are, and does so again later.
    fn introduce(&mut self, cx: &mut Context<'_>) {
        let strangers: Vec<_> = self.peers(cx).filter(|id| !self.known_by.contains(id)).collect();
        if strangers.is_empty() {
            return sometimes!(cx, "identity: nobody is left to be told");
        }
        sometimes!(cx, self.rounds > 0, "identity: an introduction is repeated");
        let is_rarest = self.rounds == ROUNDS_DOUBLED_MAX;
        sometimes!(cx, is_rarest, "identity: introductions have become as rare as they get");
        for peer in strangers {
            self.introduce_to(cx, peer);
        }
        self.introduce_later(cx);
        self.rounds = (self.rounds + 1).min(ROUNDS_DOUBLED_MAX);
    }

    /// A node that has started again counts once nobody knows of anything that it has lost.
    fn complete_return(&mut self, cx: &mut Context<'_>) {
        let is_majority = 2 * (self.known_by.len() + 1) > cx.shared.cluster.members_len();
        let have_all_spoken =
            self.peers(cx).all(|peer| self.known_by.contains(&peer) || !cx.shared.liveness.reachable(peer));
        let is_at_disk = self.pending.values().any(|purpose| matches!(purpose, Purpose::Return));
        if self.standing != Standing::Returning || !is_majority || is_at_disk {
            return;
        }
        if self.behind(cx).is_some() {
            // A majority of the members that there were once need not be one of those of now.
            self.introduce_later(cx);
            return sometimes!(cx, "identity: a node that is back does not know yet who the members are");
        }
        if have_all_spoken || cx.instant() >= self.patient_until {
            sometimes!(cx, !have_all_spoken, "identity: a node that is back waits no longer for the last ones");
            // Before it counts: what it tells its peers from then on is more than the next boot may be judged by otherwise.
            let lineage = Lineage { has_counted: true, ..self.lineage };
            let token = cx.persist(Owner::Identity, Fact::Lineage(lineage));
            self.pending.insert(token, Purpose::Return);
        }
    }

    /// Forced recovery: a restarted node serves without the majority that would confirm that its disk is current. That
    /// majority is gone, and the operator accepts the loss. A node that a peer has refused stays fenced.
    pub(crate) fn force_return(&mut self, cx: &mut Context<'_>, voter: Voter) {
        let is_this_node = cx.shared.cluster.as_voter(cx.shared.me) == Some(voter);
        let is_pending = |purpose: &Purpose| matches!(purpose, Purpose::Return | Purpose::ForcedReturn(_));
        if self.standing == Standing::Returning && is_this_node && !self.pending.values().any(is_pending) {
            let token = cx.persist(Owner::Identity, Fact::Lineage(Lineage { has_counted: true, ..self.lineage }));
            self.pending.insert(token, Purpose::ForcedReturn(voter));
        }
    }

    /// Whom a node that is back has to ask what has changed meanwhile, before it counts. Not for ever: whoever spoke of a change
    /// may be gone, and without this node's vote the others may never find out what it was. Where nobody counts, nobody finds out
    /// who is gone either: so a member that is taken to be there has some requests' time to tell, and no longer.
    pub(crate) fn behind(&self, cx: &Context<'_>) -> Option<(NodeId, Epoch)> {
        let (epoch, reader) = self.reader;
        let is_behind = self.standing == Standing::Returning && epoch > cx.shared.cluster.epoch();
        let patience = if cx.shared.liveness.reachable(reader) { READER_ANSWERS_WITHIN } else { 0 };
        let until = self.patient_until + Duration::from_micros(patience * cx.shared.config.request_timeout.as_micros());
        let can_tell = cx.instant() < until;
        (is_behind && can_tell).then_some((reader, epoch))
    }

    /// Waits twice as long each round: a member that is down for a week is not asked four times a second.
    fn introduce_later(&self, cx: &mut Context<'_>) {
        if !cx.shared.timers.is_set(IdentityTimer::Introduce) {
            let rounds = match self.standing {
                Standing::Returning => 0,
                // Its operator may be waiting until it hears that it was let in.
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

    /// There is a way to a peer again: whoever waits to be known need not wait for the next round.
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
                    "identity: a boot is tried once more"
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

    /// Members came, came back in a new life, or left.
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
                sometimes!(cx, "identity: a life of a peer is over");
                cx.shared.accepted.remove(&member);
                self.known_by.remove(&member);
            }
            self.logs.retain(|&(peer, life), _| peer != member || is_current(&cx.shared.cluster, peer, life));
            self.introduce_later(cx);
        }
    }

    /// Whether a change has let us in; then we are a member once that is durable.
    fn complete_joining(&mut self, cx: &mut Context<'_>) {
        let is_in = is_let_in(&cx.shared.cluster, cx.shared.me, cx.shared.sender.incarnation);
        if self.standing == Standing::Joining && is_in && !self.is_completing() {
            self.complete(cx);
        }
    }

    /// Whether this is not the first boot of this life.
    fn is_started_again(&self, cx: &Context<'_>) -> bool {
        cx.shared.sender.boot > Boot(cx.shared.config.counters_from + 1)
    }

    fn is_completing(&self) -> bool {
        self.pending.values().any(|purpose| matches!(purpose, Purpose::Complete))
    }

    fn complete(&mut self, cx: &mut Context<'_>) {
        // A founder was looked at by everybody, and a new life has nothing to lose yet. One that was let in may have counted
        // before this start, and stand on an older copy.
        let has_counted = self.stage == IdentityStage::Founding || !self.is_started_again(cx);
        let lineage = Lineage { has_counted, ..self.lineage };
        let facts = [Fact::Identity(self.record(cx, IdentityStage::Member)), Fact::Lineage(lineage)];
        let token = cx.persist_all(Owner::Identity, facts.into_iter());
        self.pending.insert(token, Purpose::Complete);
    }

    /// Members that have not remembered this founding yet; nobody once this node is a member.
    pub(crate) fn awaited(&self, shared: &NodeState) -> Vec<NodeId> {
        let is_founding = self.stage == IdentityStage::Founding && !matches!(self.standing, Standing::Blank(_));
        let others = shared.cluster.members().map(|member| member.id).filter(|&id| id != shared.me);
        others.filter(|id| is_founding && !self.known_by.contains(id)).collect()
    }

    /// Whether clients may be served; if not, what they are told.
    pub(crate) fn admits_clients(&self, cx: &mut Context<'_>) -> Result<(), Unavailable> {
        match self.standing {
            Standing::Member => Ok(()),
            Standing::Starting | Standing::Founding | Standing::Returning => {
                sometimes!(cx, "identity: asked by a client before it counts");
                Err(Unavailable::Starting)
            }
            Standing::Joining => {
                sometimes!(cx, "identity: asked by a client before it was let in");
                Err(Unavailable::Blank)
            }
            Standing::Blank(_) => {
                sometimes!(cx, "identity: asked by a client although it was refused");
                Err(Unavailable::Blank)
            }
        }
    }

    /// Whether the changes that were read leave this life no place: it has left, or one that came after it, or it asks for a place that
    /// it has had. Another one may ask to be let in.
    fn why_over(&self, cx: &Context<'_>) -> Option<BlankReason> {
        let (me, incarnation, cluster) = (cx.shared.me, cx.shared.sender.incarnation, &cx.shared.cluster);
        let is_its = || cluster.life(me).is_none_or(|life| life.incarnation == incarnation);
        if has_left(cluster, me) && (self.stage == IdentityStage::Member || is_its()) {
            return Some(BlankReason::Removed);
        }
        (self.asks_in() && cluster.was_replaced(me, incarnation)).then_some(BlankReason::Replaced)
    }

    /// `epoch` is how far the sender has read the changes of the cluster. True if it asks to be let in and was already: it has
    /// to hear of that.
    pub(crate) fn on_message(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        (sender, epoch): (Sender, Epoch),
        message: IdentityMessage,
    ) -> bool {
        assert!(from != cx.shared.me, "nobody introduces himself to himself");
        let boot = cx.shared.sender.boot;
        let is_ours = |about: Boot, nonce: u64| about == boot && nonce == self.nonce;
        match message {
            IdentityMessage::Introduce { nonce, lineage, recovered, founding } => {
                let introduced = KnownPeer { incarnation: sender.incarnation, boot: sender.boot, nonce };
                self.on_introduce(cx, (from, epoch), introduced, (recovered, lineage), founding);
            }
            IdentityMessage::AskIn { founding } if founding == cx.shared.fingerprint => {
                if cx.shared.cluster.was_admitted(from, sender.incarnation) {
                    sometimes!(cx, "identity: a node asks to be let in that was already");
                    return true;
                }
                sometimes!(cx, "identity: a node asks to be let in");
                // Whoever had its place before is gone, or will introduce itself again.
                if cx.shared.accepted.get(&from).is_some_and(|&(accepted, _)| accepted != sender.incarnation) {
                    cx.shared.accepted.remove(&from);
                    self.known_by.remove(&from);
                    self.introduce_later(cx);
                }
                cx.notice(IdentityNotice::AsksIn { node: from, incarnation: sender.incarnation });
            }
            // It means another cluster.
            IdentityMessage::AskIn { .. } => {}
            IdentityMessage::Known { boot, nonce } if is_ours(boot, nonce) => {
                self.reader = self.reader.max((epoch, from));
                let is_news = self.known_by.insert(from);
                sometimes!(cx, !is_news, "identity: a peer says twice that it knows us");
                self.complete_founding(cx);
                self.complete_return(cx);
            }
            IdentityMessage::Refused { boot, nonce, reason: IdentityRefusal::OtherIncarnation { .. } }
                if is_ours(boot, nonce)
                    && cx.shared.cluster.life(cx.shared.me).is_some_and(|life| epoch < life.admitted) =>
            {
                // It does not know yet who was let in.
            }
            IdentityMessage::Refused { boot, nonce, reason } if is_ours(boot, nonce) => {
                self.become_blank(cx, BlankReason::Refused { by: from, reason });
            }
            IdentityMessage::Stranger { boot: about } if about == boot => {
                let knew_us = self.known_by.remove(&from);
                sometimes!(cx, knew_us, "identity: a peer that knew us has forgotten us");
                self.introduce_to(cx, from);
                self.introduce_later(cx);
            }
            // About an earlier boot of ours: a late message that concerns nobody.
            IdentityMessage::Known { .. } | IdentityMessage::Refused { .. } | IdentityMessage::Stranger { .. } => {
                sometimes!(cx, "identity: word about an earlier boot");
            }
        }
        false
    }

    fn complete_founding(&mut self, cx: &mut Context<'_>) {
        // A member that was let in meanwhile has no part in it.
        let (me, cluster) = (cx.shared.me, &cx.shared.cluster);
        let mut founders = cluster.founding().members().iter().map(|member| member.id);
        let everybody = founders.all(|id| id == me || !cluster.names(id) || self.known_by.contains(&id));
        if self.standing != Standing::Founding || !everybody {
            return;
        }
        if self.is_completing() {
            return sometimes!(cx, "identity: the founding is being completed already");
        }
        self.complete(cx);
    }

    fn become_blank(&mut self, cx: &mut Context<'_>, reason: BlankReason) {
        if !matches!(self.standing, Standing::Blank(_)) {
            sometimes!(cx, self.standing == Standing::Founding, "identity: refused before it was founded");
            self.standing = Standing::Blank(reason);
            cx.shared.timers.cancel(IdentityTimer::Introduce);
            cx.notice(IdentityNotice::Blank(reason));
        }
    }

    /// Looks at every peer.
    pub(crate) fn scan(&self, shared: &NodeState) {
        for (&peer, &(incarnation, _)) in &shared.accepted {
            assert!(is_current(&shared.cluster, peer, incarnation), "who is heard is a member, in its present life");
        }
    }

    pub(crate) fn invariants(&self, shared: &NodeState) {
        assert!(!self.known_by.contains(&shared.me));
        assert!(!shared.accepted.contains_key(&shared.me));
        let speaks = matches!(self.standing, Standing::Founding | Standing::Returning | Standing::Member);
        if speaks && self.known_by.len() + 1 < shared.cluster.members_len() {
            assert!(shared.timers.is_set(IdentityTimer::Introduce), "whoever does not know us is told again");
        }
        if self.standing == Standing::Member {
            assert!(
                self.stage == IdentityStage::Member,
                "a node counts only when everybody knows it, or a change says so"
            );
        }
    }
}

fn has_left(cluster: &ClusterState, node: NodeId) -> bool {
    cluster.member_row(node).is_some_and(|row| !row.is_member())
}

/// Whether a change has admitted this life of a node, and none a later one.
fn is_let_in(cluster: &ClusterState, node: NodeId, incarnation: Incarnation) -> bool {
    cluster.names(node) && cluster.life(node).is_some_and(|life| life.incarnation == incarnation)
}

/// Whether a node is a member, and this the life that it is one in.
fn is_current(cluster: &ClusterState, node: NodeId, incarnation: Incarnation) -> bool {
    cluster.names(node) && cluster.life(node).is_none_or(|life| life.incarnation == incarnation)
}

marks! {
    "identity: a boot is tried once more",
    "identity: a founding goes on after a restart",
    "identity: a life of a peer is over",
    "identity: a node asks to be let in",
    "identity: a node asks to be let in that was already",
    "identity: a node that is back does not know yet who the members are",
    "identity: a node that is back waits no longer for the last ones",
    "identity: a node that asked was let in",
    "identity: a node that was let in before its last start is looked at first",
    "identity: a peer says twice that it knows us",
    "identity: a peer that knew us has forgotten us",
    "identity: an introduction is repeated",
    "identity: asked by a client although it was refused",
    "identity: asked by a client before it counts",
    "identity: asked by a client before it was let in",
    "identity: could not be made durable",
    "identity: introductions have become as rare as they get",
    "identity: nobody is left to be told",
    "identity: refused before it was founded",
    "identity: the founding is being completed already",
    "identity: word about an earlier boot",
}

/// The tables of marks of this folder.
pub(crate) const TABLES: &[&Marks] = &[&MARKS, &peers::MARKS];
