//! Handshake oracle: what a node tells its peers about its disk, when it begins to serve, and whom it must answer.
//!
//! A broken rule of the handshake shows only if a disk is rolled back at just that moment, so each is checked by itself.

use super::topics::{CONFIGURATION, CONNECTION, FACT, IDENTITY, MEMBER_STATE, PROPOSAL, RECEIVED, Topics};
use super::{Check, Subscriber, fact_in};
use crate::oracle::property::Property::{ClockForward, Handshake, PeerCatchUp};
use quorate_core::cluster::Change;
use quorate_core::io::effect::{MembershipNotice, Notice};
use quorate_core::io::message::{Body, ConfigLogMessage, IdentityMessage, IdentityRefusal, MembershipMessage, Message};
use quorate_core::io::storage_op::{Fact, Step};
use quorate_core::types::id::{Boot, Incarnation, LogPosition, NodeId};
use quorate_core::types::row::RowKind;
use quorate_core::types::version::Hlc;
use quorate_core::{IdentityStatus, Input};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The log position that each disk lineage of a node has claimed to start from.
pub(super) type Lineages = BTreeMap<(NodeId, u64), LogPosition>;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct HandshakeOracle {
    started_at: u64,
    wall_clock_at_start: Hlc,
    /// The node's status before the current step.
    status: Option<IdentityStatus>,
    /// The members at the start that have neither accepted this boot nor been reported unreachable.
    awaited: BTreeSet<NodeId>,
    is_forced: bool,
    /// The latest boot of each peer that this disk has recorded.
    recorded: BTreeMap<NodeId, (Incarnation, Boot)>,
    /// The boots that this process has accepted.
    accepted: BTreeSet<(NodeId, Incarnation, Boot)>,
    /// The introductions that it has received, by sender and nonce.
    introductions: BTreeMap<(NodeId, u64), Incarnation>,
    /// The highest position that the recorded boots of a peer have advertised.
    positions: BTreeMap<(NodeId, Incarnation), LogPosition>,
    /// The incarnations whose admission the node has applied.
    admitted: BTreeSet<(NodeId, Incarnation)>,
    /// The peers that the host has connected to while the node was joining.
    contacts: BTreeSet<NodeId>,
    /// The highest clock reading received.
    peer_clock: Hlc,
}

impl Subscriber for HandshakeOracle {
    const TOPICS: Topics = CONFIGURATION | CONNECTION | FACT | IDENTITY | MEMBER_STATE | PROPOSAL | RECEIVED;

    fn needs_step(&self, check: &Check<'_>) -> bool {
        self.status != Some(check.view.node.standing())
    }
}

impl HandshakeOracle {
    pub(super) fn on_started(&mut self, check: &Check<'_>) {
        self.started_at = check.now();
        self.wall_clock_at_start = Hlc::of_wall_clock(check.view.now.wall);
        self.awaited = check.cluster.members().map(|member| member.id).filter(|id| *id != check.id).collect();
        for fact in check.view.tree.of_kind(RowKind::Fact).filter_map(|(.., value)| fact_in(value)) {
            if let Fact::Peer { peer, known } = fact {
                self.recorded.insert(peer, (known.incarnation, known.boot));
            }
        }
    }

    pub(super) fn on_step(&mut self, check: &Check<'_>, lineages: &mut Lineages) {
        match check.input {
            Some(Input::Message { from, message }) => self.on_message(check, *from, message),
            Some(Input::PeerLost { peer }) => drop(self.awaited.remove(peer)),
            Some(Input::PeerBack { peer }) if self.status == Some(IdentityStatus::Joining) => {
                self.contacts.insert(*peer);
            }
            Some(Input::Propose { change: Change::Alone(_) }) => self.is_forced = true,
            _ => {}
        }
        if matches!(check.view.node.standing(), IdentityStatus::Finalizing | IdentityStatus::Member) {
            self.check_confirmation(check);
        }
        for notice in check.notices() {
            match notice {
                Notice::Membership(MembershipNotice::Down { node }) => drop(self.awaited.remove(node)),
                Notice::Configuration(_) if !check.has_forced_recovery => self.check_admissions(check),
                _ => {}
            }
        }
        for (to, body) in check.sent() {
            if let Body::Identity(message) = body {
                self.on_sent(check, to, message, lineages);
            }
        }
        for step in check.storage_steps() {
            if let Step::Fact(fact) = step
                && let Fact::PeerPositions(saved) = &**fact
            {
                saved.iter().for_each(|it| self.check_position(check, (it.peer, it.incarnation), it.position));
            }
        }
        self.status = Some(check.view.node.standing());
    }

    fn on_message(&mut self, check: &Check<'_>, from: NodeId, message: &Message) {
        let Message { sender, clock, body, .. } = message;
        self.peer_clock = self.peer_clock.max(*clock);
        let is_peer = from != check.id && check.cluster.is_member(from) && !check.has_forced_recovery;
        let has_sent = |is_answer: fn(&Body) -> bool| check.sent().any(|(to, body)| to == from && is_answer(body));
        match body {
            Body::Identity(IdentityMessage::Known { .. }) => drop(self.awaited.remove(&from)),
            Body::Identity(IdentityMessage::Introduce { nonce, .. }) => {
                self.introductions.insert((from, *nonce), sender.incarnation);
            }
            Body::Membership(MembershipMessage::Ping { .. })
                if check.is_from_current_member()
                    && !self.accepted.contains(&(from, sender.incarnation, sender.boot)) =>
            {
                let has_asked = has_sent(|body| matches!(body, Body::Identity(IdentityMessage::Stranger { .. })));
                check.require(PeerCatchUp, None, has_asked, || format!("does not ask {from} to introduce itself"));
            }
            Body::ConfigLog(ConfigLogMessage::Fetch { after })
                if is_peer && self.status == Some(IdentityStatus::Returning) && *after < check.cluster.epoch() =>
            {
                let has_answered = has_sent(|body| matches!(body, Body::ConfigLog(_)));
                check.require(PeerCatchUp, None, has_answered, || {
                    format!("has restarted, and does not send {from} the changes that it asks for")
                });
            }
            _ => {}
        }
        if !matches!(body, Body::Identity(_)) && self.recorded.get(&from) == Some(&(sender.incarnation, sender.boot)) {
            let position = self.positions.entry((from, sender.incarnation)).or_default();
            *position = sender.position.max(*position);
        }
    }

    fn on_sent(&mut self, check: &Check<'_>, to: NodeId, message: &IdentityMessage, lineages: &mut Lineages) {
        let incarnation_of = |nonce: u64| self.introductions.get(&(to, nonce)).copied();
        match *message {
            IdentityMessage::Introduce { lineage, recovered, .. } => {
                let first = *lineages.entry((check.id, lineage)).or_insert(recovered);
                check.require(Handshake, None, first == recovered, || {
                    format!("says that its unconfirmed disk began at {recovered:?}, after it has said {first:?}")
                });
                self.check_first_clock(check);
            }
            IdentityMessage::Known { boot, nonce } => {
                let Some(incarnation) = incarnation_of(nonce) else { return };
                self.recorded.insert(to, (incarnation, boot));
                self.accepted.insert((to, incarnation, boot));
            }
            IdentityMessage::Refused { nonce, reason: IdentityRefusal::StateLost { heard }, .. } => {
                incarnation_of(nonce).into_iter().for_each(|it| self.check_position(check, (to, it), heard));
            }
            IdentityMessage::AskIn { .. } if matches!(check.input, Some(Input::Tick)) => {
                let is_asked = |peer: &&NodeId| **peer == check.id || check.sent().any(|(to, _)| to == **peer);
                let missed = self.contacts.iter().find(|peer| !is_asked(peer));
                check.require(PeerCatchUp, None, missed.is_none(), || format!("does not ask {missed:?} to admit it"));
            }
            _ => {}
        }
    }

    /// Checks that the first message of a restarted node does not advertise the timestamps that it had only reserved.
    fn check_first_clock(&self, check: &Check<'_>) {
        if self.status.is_some_and(|status| status != IdentityStatus::Starting) {
            return;
        }
        let known = self.peer_clock.max(Hlc::of_wall_clock(check.view.now.wall));
        let sent = check.messages().map(|(_, message)| message.clock).max().unwrap_or(Hlc::ZERO);
        // A node waits for its wall clock to pass them, but no longer than the drift bound.
        let (ahead, drift_max) = (sent.since(self.wall_clock_at_start), check.view.config.clock_drift_max);
        let has_waited = check.now() >= self.started_at + ahead.min(drift_max).as_micros();
        check.require(ClockForward, None, sent <= known || has_waited, || {
            format!("starts with the clock reading {sent:?}, which neither its wall clock nor a peer has reached")
        });
    }

    fn check_position(&self, check: &Check<'_>, (peer, incarnation): (NodeId, Incarnation), remembered: LogPosition) {
        let is_current = check.cluster.is_member(peer)
            && check.cluster.admitted_incarnation(peer).is_none_or(|it| it.incarnation == incarnation);
        let Some(advertised) = self.positions.get(&(peer, incarnation)) else { return };
        if is_current && !check.has_forced_recovery {
            check.require(Handshake, None, remembered >= *advertised, || {
                format!("remembers {remembered:?} of {peer}, which has advertised {advertised:?}")
            });
        }
    }

    /// Checks the step in which a node that has joined or restarted becomes a member.
    fn check_confirmation(&self, check: &Check<'_>) {
        let config = check.view.config;
        let has_restarted = check.view.node.sender().is_some_and(|own| own.boot > Boot(config.counters_from + 1));
        match self.status {
            Some(IdentityStatus::Joining) => check.require(Handshake, None, !has_restarted, || {
                "has restarted since it asked to join, but serves without a confirmation of its disk".to_owned()
            }),
            Some(IdentityStatus::Returning) if !self.is_forced => {
                let has_waited = check.now() >= self.started_at + config.introduce_interval.as_micros();
                let awaited = self.awaited.iter().find(|peer| check.cluster.is_member(**peer));
                check.require(Handshake, None, has_waited || awaited.is_none(), || {
                    format!("serves after a restart without waiting for {awaited:?}, which may know of lost data")
                });
            }
            _ => {}
        }
    }

    fn check_admissions(&mut self, check: &Check<'_>) {
        let admission = |node: NodeId| Some((node, check.cluster.admitted_incarnation(node)?.incarnation));
        self.admitted.extend(check.cluster.member_rows().filter_map(|row| admission(row.member.id)));
        for &(node, incarnation) in &self.admitted {
            check.require(Handshake, None, check.cluster.was_admitted(node, incarnation), || {
                format!("has forgotten an earlier incarnation of {node}, and could admit a copy of its disk")
            });
        }
    }
}
