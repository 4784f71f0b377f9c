//! Evidence oracle: each reply or grant that permits an answer belongs to the request that is answered.
//!
//! Stale evidence gives a wrong result only if the state has changed meanwhile, and a client then notices. This oracle
//! needs neither. It matches the messages that one process has received with those that it has sent.
//!
//! `raft.rs` does the same for votes and appends, `gc_rounds.rs` for GC, and `handoff.rs` for replayed hints.

use super::topics::{CHAIN, CLIENT, COORDINATOR, RAFT, REPLICA, Topics};
use super::{Check, Subscriber};
use crate::oracle::property::Property::{FreshConfirmation, FreshLease, FreshReply};
use quorate_core::Effect;
use quorate_core::io::effect::{ChainNotice, CoordinatorNotice, Notice, Outcome, PhaseKind};
use quorate_core::io::message::scan::RowsReply;
use quorate_core::io::message::{
    Body, ChainAnswer, ChainId, ChainMessage, ConfigLogMessage, ForwardMessage, RegionalReply, ReplicaReply, Round,
    ScanMessage,
};
use quorate_core::types::id::{CallId, Epoch, NodeId, PartitionRef, RequestId};
use quorate_core::types::version::Summary;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The last confirmation round that each node has begun for a chain in one epoch, in any of its boots.
pub(super) type UsedRounds = BTreeMap<(NodeId, PartitionRef), (Epoch, u64)>;

/// Follows one process. Times are in microseconds, on its own clock.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct EvidenceOracle {
    /// The latest round of each request, and the replies that the request has received.
    phases: BTreeMap<RequestId, (Round, Vec<Reply>)>,
    /// The request of each open call.
    calls: BTreeMap<CallId, RequestId>,
    /// The open confirmation round of each chain, and the members that have not confirmed it.
    confirmations: BTreeMap<PartitionRef, (Epoch, u64, BTreeSet<NodeId>)>,
    /// The end of the lease that each recent request would give, by its id.
    lease_requests: BTreeMap<u64, u64>,
    /// The end of each lease that has been granted, by its first epoch.
    leases: BTreeMap<Epoch, u64>,
    /// Whether the node was the leader after its last step. A leader grants itself leases, without a message.
    was_leader: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Reply {
    from: NodeId,
    round: Round,
    is_stored: bool,
    versions: Summary,
}

impl Subscriber for EvidenceOracle {
    const TOPICS: Topics = CHAIN | CLIENT | COORDINATOR | RAFT | REPLICA;

    fn needs_step(&self, check: &Check<'_>) -> bool {
        self.was_leader || check.view.node.leader().1 == Some(check.id)
    }
}

impl EvidenceOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>, used_rounds: &mut UsedRounds) {
        let is_leader = check.view.node.leader().1 == Some(check.id);
        if std::mem::replace(&mut self.was_leader, is_leader) || is_leader {
            self.leases.insert(Epoch(0), check.now() + check.view.config.lease.as_micros());
        }
        if let Some((from, body)) = check.received() {
            self.on_received(check, from, body);
        }
        for effect in check.effects {
            match effect {
                Effect::Send { to, message } => self.on_sent(check, *to, &message.body, used_rounds),
                Effect::Notice(notice) => self.on_notice(check, notice),
                Effect::Reply { call, response } => self.on_answered(check, *call, &response.outcome),
                Effect::Store { .. } => {}
            }
        }
    }

    fn on_received(&mut self, check: &Check<'_>, from: NodeId, body: &Body) {
        let mut add_reply = |round: &Round, is_stored: bool, versions: Summary| {
            if let Some((_, replies)) = self.phases.get_mut(&round.request) {
                replies.push(Reply { from, round: *round, is_stored, versions });
            }
        };
        match body {
            Body::ReplicaReply(ReplicaReply::Found { round, found })
            | Body::Region(RegionalReply::Found { round, found }) => add_reply(round, false, found.summary()),
            Body::ReplicaReply(ReplicaReply::Stored { round, held } | ReplicaReply::Deleted { round, held, .. })
            | Body::Region(RegionalReply::Stored { round, held } | RegionalReply::Deleted { round, held, .. }) => {
                add_reply(round, true, held.clone())
            }
            Body::Chain(ChainMessage::Confirmed { of, round }) => self.on_confirmed(check, from, *of, *round),
            Body::ConfigLog(ConfigLogMessage::Lease { name, since }) => {
                if let Some(&until) = self.lease_requests.get(name) {
                    self.leases.retain(|_, until| check.now() < *until);
                    let known = self.leases.entry(*since).or_default();
                    *known = until.max(*known);
                }
            }
            _ => {}
        }
    }

    fn on_sent(&mut self, check: &Check<'_>, to: NodeId, body: &Body, used_rounds: &mut UsedRounds) {
        match body {
            // Repairs have the phase 0, and a relay passes on the request of another node.
            Body::Replica(request) if request.round().phase > 0 && is_own(check, request.round().request) => {
                let round = request.round();
                self.phases.entry(round.request).or_insert((round, Vec::new())).0 = round;
            }
            // Probes have the round 0.
            &Body::Chain(ChainMessage::Confirm { of, round }) if round > 0 => {
                self.on_confirmation_requested(check, to, (of, round), used_rounds);
            }
            Body::ConfigLog(ConfigLogMessage::AskLease { name }) => {
                self.lease_requests.retain(|_, until| check.now() < *until);
                self.lease_requests.entry(*name).or_insert(check.now() + check.view.config.lease.as_micros());
            }
            _ => {}
        }
    }

    fn on_notice(&mut self, check: &Check<'_>, notice: &Notice) {
        match notice {
            Notice::Coordinator(
                CoordinatorNotice::Begun { call, request } | CoordinatorNotice::Joined { call, request },
            )
            | Notice::Chain(ChainNotice::Begun { call, request_id: request }) => {
                self.calls.insert(*call, *request);
            }
            Notice::Coordinator(CoordinatorNotice::PhaseDone { request, phase, summary, replicas, .. }) => {
                let peers = replicas.iter().filter(|replica| **replica != check.id);
                peers.for_each(|replica| self.check_counted(check, (*request, *phase), *replica, summary));
            }
            Notice::Chain(ChainNotice::AnsweredAlone { of }) => self.check_lease(check, *of),
            _ => {}
        }
    }

    /// Checks that a replica which counts toward the quorum of a phase has answered that phase.
    fn check_counted(
        &self,
        check: &Check<'_>,
        (request, phase): (RequestId, PhaseKind),
        replica: NodeId,
        sent: &Summary,
    ) {
        let has_answered = self.phases.get(&request).is_some_and(|(current, replies)| {
            replies.iter().filter(|reply| reply.from == replica).any(|reply| match phase {
                PhaseKind::Query => reply.round == *current && !reply.is_stored && sent.covers(&reply.versions),
                // A replica that has returned the record need not store it.
                PhaseKind::Store | PhaseKind::WriteBack if !reply.is_stored => reply.versions.covers(sent),
                PhaseKind::Store | PhaseKind::WriteBack => reply.round == *current,
            })
        });
        check.require(FreshReply, None, has_answered, || {
            format!("counts {replica} in the phase {phase:?} of {request:?}, without a reply to it")
        });
    }

    /// Checks that the result which a delegate or a chain member has sent goes to the call that has asked for it.
    fn on_answered(&mut self, check: &Check<'_>, call: CallId, outcome: &Outcome) {
        let (Some(own), Some((from, body))) = (self.calls.remove(&call), check.received()) else { return };
        let (Body::Forward(ForwardMessage::Ended { request, .. }) | Body::Chain(ChainMessage::Answer { request, .. })) =
            body
        else {
            return;
        };
        if !matches!(outcome, Outcome::Unavailable(_) | Outcome::Overloaded { .. } | Outcome::Unknown) {
            check.require(FreshReply, None, RequestId { slot: own.slot, ..*request } == own, || {
                format!("answers {own:?} with what {from} has sent for {request:?}")
            });
        }
    }

    /// Checks that a new round has a number that no earlier confirmation can carry.
    fn on_confirmation_requested(
        &mut self,
        check: &Check<'_>,
        member: NodeId,
        (of, round): (ChainId, u64),
        used_rounds: &mut UsedRounds,
    ) {
        let chain = PartitionRef::new(of.group, of.partition);
        if self.confirmations.get(&chain).is_some_and(|open| (open.0, open.1) == (of.epoch, round)) {
            return;
        }

        let is_new = used_rounds.insert((check.id, chain), (of.epoch, round)) < Some((of.epoch, round));
        check.require(FreshConfirmation, None, is_new || check.view.is_disk_damaged, || {
            format!("asks {member} to confirm round {round} of {of:?}, which an earlier confirmation may carry")
        });
        let members = check.cluster.replicas(of.group, of.partition).chain().serving;
        self.confirmations.insert(chain, (of.epoch, round, members.into_iter().filter(|it| *it != check.id).collect()));
    }

    /// Checks that a confirmation releases reads only if it is the last one of the open round.
    fn on_confirmed(&mut self, check: &Check<'_>, from: NodeId, of: ChainId, round: u64) {
        let open = self.confirmations.get_mut(&PartitionRef::new(of.group, of.partition));
        let is_complete = open.filter(|open| (open.0, open.1) == (of.epoch, round)).is_some_and(|(.., missing)| {
            missing.remove(&from);
            missing.is_empty()
        });

        let is_answered = check.effects.iter().any(is_result_of_read);
        check.require(FreshConfirmation, None, is_complete || !is_answered, || {
            format!("answers a read after {from} has confirmed round {round} of {of:?}, which completes no round")
        });
    }

    /// Checks that a read without a confirmation round rests on a lease that this process has asked for.
    fn check_lease(&self, check: &Check<'_>, of: ChainId) {
        let is_alone = check.cluster.replicas(of.group, of.partition).chain().serving == [check.id];
        let has_lease = self.leases.range(..=check.cluster.epoch()).any(|(_, until)| check.now() < *until);
        check.require(FreshLease, None, is_alone || has_lease, || {
            format!("answers a read of {of:?} alone, but no grant covers this time and its epoch")
        });
    }
}

fn is_own(check: &Check<'_>, request: RequestId) -> bool {
    check.view.node.sender().is_some_and(|own| (own.incarnation, own.boot) == (request.incarnation, request.boot))
}

fn is_result_of_read(effect: &Effect) -> bool {
    match effect {
        Effect::Send { message, .. } => matches!(
            message.body,
            Body::Chain(ChainMessage::Answer { answer: ChainAnswer::Found { .. } | ChainAnswer::Expiring(_), .. })
                | Body::Scan(ScanMessage::Reply(_, RowsReply::Rows(..)))
        ),
        Effect::Reply { response, .. } => matches!(response.outcome, Outcome::Values(_) | Outcome::Missing),
        Effect::Store { .. } | Effect::Notice(_) => false,
    }
}
