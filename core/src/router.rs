//! Routes each input to the protocol that handles it.
//!
//! This is the only wiring between protocols: a protocol returns whatever another one needs to know, and the router
//! passes it on.

use crate::cluster::{Change, ClusterState};
use crate::io::input::Input;
use crate::io::message::{Body, Sender};
use crate::io::storage_op::StoreOutcome;
use crate::io::timers::Timer;
use crate::protocol::anti_entropy::Repair;
use crate::protocol::chain::Chain;
use crate::protocol::cleanup::Vacate;
use crate::protocol::config_apply::{Configuration, Reconfigured};
use crate::protocol::coordinator::{Caller, Coordinator, Heard};
use crate::protocol::data_loss::Losses;
use crate::protocol::hints::{self, Hints};
use crate::protocol::identity::{Identity, Standing};
use crate::protocol::raft::ConfigLog;
use crate::protocol::rebuild::Refill;
use crate::protocol::replica::Replica;
use crate::protocol::swim::Membership;
use crate::protocol::ttl::Expiry;
use crate::state::context::{Context, ToSelf};
use crate::types::id::{EntryId, Epoch, NodeId, Owner, StoreToken, Term};
use serde::{Deserialize, Serialize};

/// All protocols of a node. A new protocol needs a field here and an arm in each match that can address it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Protocols {
    pub(crate) identity: Identity,
    pub(crate) configuration: Configuration,
    pub(crate) config_log: ConfigLog,
    pub(crate) membership: Membership,
    pub(crate) coordinator: Coordinator,
    pub(crate) replica: Replica,
    pub(crate) hints: Hints,
    pub(crate) repair: Repair,
    pub(crate) refill: Refill,
    pub(crate) vacate: Vacate,
    pub(crate) expiry: Expiry,
    pub(crate) chain: Chain,
    pub(crate) losses: Losses,
}

impl Protocols {
    pub(crate) fn on_input(&mut self, cx: &mut Context<'_>, input: Input) {
        match input {
            Input::Client { call, request } => {
                let allowed = self.identity.admits_clients(cx);
                match Chain::keeps(cx.shared, &request.key) {
                    true => self.chain.on_client(cx, call, request, allowed),
                    false => self.coordinator.on_client(cx, Caller::Client(call), request, allowed),
                }
            }
            Input::Committed { epoch, change } => {
                let known = Epoch(epoch.0.saturating_sub(1));
                self.configuration.on_committed(cx, EntryId { term: Term(0), epoch }, known, change);
            }
            Input::Propose { change } => self.on_propose(cx, change),
            Input::ClientGone { call } => self.coordinator.on_client_gone(cx, call),
            Input::Message { from, message } => {
                cx.shared.liveness.spoke(from, cx.now.monotonic);
                if self.identity.admits(cx, from, &message) {
                    if message.epoch > cx.shared.cluster.epoch() {
                        self.config_log.on_behind(cx, from, message.epoch);
                    }
                    self.route(cx, from, (message.sender, message.epoch), message.body);
                } else if self.identity.has_left(cx, from, &message) {
                    self.config_log.on_fetch(cx, from, message.epoch);
                }
            }
            Input::Stored { token, outcome, synced } => {
                // Advertise the durable log position only as a full member. Earlier writes acknowledge nothing and may
                // be lost.
                if self.identity.standing() == Standing::Member {
                    cx.synced(synced);
                }
                cx.shared.hashes.ended(token, &outcome);
                self.on_stored(cx, token, outcome);
            }
            // Reachability only affects which peers are contacted. Quorums are decided by responses and deadlines
            // alone.
            Input::PeerLost { peer } => {
                cx.shared.liveness.lost(peer);
                self.coordinator.on_peer_lost(cx, peer);
                self.chain.on_peer_lost(cx);
            }
            Input::PeerBack { peer } => {
                cx.shared.liveness.heard(peer);
                self.identity.on_peer_back(cx, peer);
            }
            Input::PeerWall { peer, within, wall } => {
                if cx.hear_wall(peer, within, wall) {
                    self.coordinator.on_stamps(cx, true);
                }
            }
            Input::HandOver => drop(self.config_log.hand_over(cx)),
            Input::Compare => {
                let counts = self.identity.standing() == Standing::Member;
                self.repair.compare_now(cx, counts);
            }
            Input::Tick => {
                while let Some(timer) = cx.shared.timers.pop_due(cx.now.monotonic) {
                    self.on_timeout(cx, timer);
                }
            }
        }
    }

    fn on_propose(&mut self, cx: &mut Context<'_>, change: Change) {
        match (self.identity.standing(), &change) {
            (Standing::Member, _) => {
                if matches!(change, Change::Alone(_)) {
                    Identity::doubt_peers(cx);
                }
                self.config_log.propose(cx, change);
            }
            (Standing::Returning, Change::Alone(voter)) => self.identity.force_return(cx, *voter),
            // Only a member proposes. The caller sees that nothing changed and retries.
            _ => {}
        }
    }

    fn route(&mut self, cx: &mut Context<'_>, from: NodeId, sender: (Sender, Epoch), body: Body) {
        match body {
            Body::Identity(message) => {
                let (_, read) = sender;
                if self.identity.on_message(cx, from, sender, message) {
                    // The changes committed since bootstrap may not fit in one message.
                    self.config_log.on_fetch(cx, from, read.max(ClusterState::FOUNDED));
                }
            }
            Body::Configuration(message) => {
                if let Some(told) = self.configuration.on_message(cx, from, message) {
                    self.coordinator.on_home_configured(cx, &told);
                }
            }
            Body::Replica(asked) => {
                let Some(admitted) = self.replica.on_message(cx, from, asked) else { return };
                match self.hints.hold(cx, &admitted) {
                    Some(more) => self.replica.carry_out(cx, admitted, more),
                    None => Replica::no_room(cx, &admitted),
                }
            }
            Body::ReplicaReply(reply) => match self.coordinator.on_message(cx, from, reply) {
                Heard::Nothing => {}
                Heard::Newer(config) => self.configuration.learn(cx, from, config),
                Heard::Behind(group, partition) => self.configuration.on_behind(cx, from, group, partition),
            },
            Body::Forward(message) => self.coordinator.on_forward(cx, from, message),
            Body::Repair(message) => self.repair.on_message(cx, from, message),
            Body::Membership(message) => self.membership.on_message(cx, from, message),
            Body::Chain(message) => self.chain.on_message(cx, from, message),
            Body::ConfigLog(message) => {
                self.config_log.on_message(cx, from, message);
                self.act_by_changes(cx);
            }
            Body::Hint(message) => match self.hints.on_message(cx, from, message) {
                hints::Heard::Nothing => {}
                hints::Heard::Moved(config) => self.configuration.learn(cx, from, config),
                hints::Heard::Filled(place, life) => self.refill.filled(cx, from, place, life),
            },
        }
    }

    /// Passes committed Raft entries and snapshots on to be persisted and applied.
    fn act_by_changes(&mut self, cx: &mut Context<'_>) {
        if let Some((read, rows)) = self.config_log.take_state() {
            self.configuration.catch_up(cx, read, rows);
        }
        while self.configuration.has_room()
            && let Some((id, entry)) = self.config_log.decided(self.configuration.next(cx.shared))
        {
            self.configuration.on_committed(cx, id, entry.known, entry.change);
        }
    }

    pub(crate) fn on_said(&mut self, cx: &mut Context<'_>, said: ToSelf) {
        match said {
            ToSelf::Message(body) => {
                let (me, sender) = (cx.shared.me, (cx.shared.sender, cx.shared.cluster.epoch()));
                self.route(cx, me, sender, body);
            }
            ToSelf::Mint { request, version, held } => {
                let notes = self.hints.stand_in(cx, &held);
                self.coordinator.mint_for_homes(cx, request, version, notes);
            }
        }
    }

    fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        match token.owner {
            Owner::Identity => {
                if let Some(voter) = self.identity.on_stored(cx, token, outcome) {
                    self.on_propose(cx, Change::Alone(voter));
                }
            }
            Owner::Configuration => {
                let Reconfigured { partitions, members } = self.configuration.on_stored(cx, token, outcome);
                self.identity.on_members_changed(cx, &members);
                self.hints.on_reconfigured(cx, &partitions);
                self.refill.on_reconfigured(cx, &partitions);
                self.vacate.on_reconfigured(cx, &partitions);
                self.coordinator.on_reconfigured(cx, &partitions);
                self.chain.on_reconfigured(cx, &partitions);
                self.config_log.on_read(cx);
                self.act_by_changes(cx);
            }
            Owner::ConfigLog => {
                self.config_log.on_stored(cx, token, outcome);
                self.act_by_changes(cx);
            }
            Owner::Replica => self.replica.on_stored(cx, token, outcome),
            Owner::Coordinator => self.coordinator.on_minted(cx, token, outcome),
            Owner::Hints => self.hints.on_stored(cx, token, outcome),
            Owner::Repair => self.repair.on_stored(cx, token, outcome),
            Owner::Expiry => self.expiry.on_stored(cx, token, outcome),
            Owner::Vacate => self.vacate.on_stored(cx, token, outcome),
            Owner::Chain => self.chain.on_stored(cx, token, outcome),
            Owner::Losses => self.losses.on_stored(cx, token, &outcome),
            Owner::Host => unreachable!("the host must not deliver completions of its own storage operations"),
            Owner::Stamps => {
                let lease = cx.lease_ended(&outcome);
                self.coordinator.on_stamps(cx, lease);
            }
        }
    }

    fn on_timeout(&mut self, cx: &mut Context<'_>, timer: Timer) {
        let counts = self.identity.standing() == Standing::Member;
        match timer {
            Timer::Identity(timer) => {
                self.identity.on_timeout(cx, timer);
                if let Some((reader, epoch)) = self.identity.behind(cx) {
                    self.config_log.on_behind(cx, reader, epoch);
                }
            }
            Timer::Configuration(timer) => self.configuration.on_timeout(cx, timer),
            Timer::Coordinator(timer) => self.coordinator.on_timeout(cx, timer),
            Timer::Hints(timer) => {
                self.hints.on_equal(cx, self.repair.equal());
                self.hints.on_timeout(cx, timer, counts);
                self.repair.compare_with(cx, &self.hints.take_those_to_compare());
            }
            Timer::Repair(timer) => self.repair.on_timeout(cx, timer, counts),
            Timer::Expiry(timer) => self.expiry.on_timeout(cx, timer),
            Timer::Refill(timer) => {
                if let Some(change) = self.refill.on_timeout(cx, timer, counts) {
                    self.config_log.propose(cx, change);
                }
            }
            Timer::Chain(timer) => {
                if let Some(change) = self.chain.on_timeout(cx, timer, counts) {
                    self.config_log.propose(cx, change);
                }
                if self.chain.wants_lease(cx) {
                    self.config_log.ask_for_lease(cx);
                }
            }
            Timer::Vacate(timer) => {
                self.vacate.on_timeout(cx, timer, |place| self.hints.keeps_of(place));
                if let Some(change) = Vacate::goes(cx, self.hints.stands_in_for_some()).filter(|_| counts) {
                    self.config_log.propose(cx, change);
                }
            }
            Timer::Losses(timer) => {
                if let Some(change) = self.losses.on_timeout(cx, timer, counts) {
                    self.config_log.propose(cx, change);
                }
                if let Some(off) = self.losses.next(cx).filter(|_| counts) {
                    let notes = self.hints.have_holes(&off.partitions);
                    self.losses.write_off(cx, off, notes);
                }
            }
            Timer::Membership(timer) => self.membership.on_timeout(cx, timer, counts),
            Timer::ConfigLog(timer) => {
                self.config_log.on_timeout(cx, timer, counts);
                self.act_by_changes(cx);
            }
        }
    }
}
