//! Read repair oracle: a read that needs no write-back sends its result to each replica that has replied without it,
//! before the response or within one resend interval after it.

use super::topics::{COORDINATOR, REPLICA, Topics};
use super::{Check, Subscriber};
use crate::oracle::property::Property::ReadsRepair;
use quorate_core::io::effect::{CoordinatorNotice, Notice, Outcome, PhaseKind};
use quorate_core::io::message::{Body, ReplicaReply, ReplicaRequest, Round};
use quorate_core::types::id::{CallId, NodeId, RequestId};
use quorate_core::types::limits::Limit;
use quorate_core::types::version::{Hlc, Summary};
use quorate_core::{Effect, Input};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ReadRepairOracle {
    answered: Vec<AnsweredRead>,
    /// The request counter, phase and sender of every reply. A read does not wait for a replica that has already replied.
    replies: BTreeSet<(u64, u32, NodeId)>,
    sent_bytes: usize,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct AnsweredRead {
    request: RequestId,
    /// The round of the reply that completed the query. It is unknown if that was the coordinator's own.
    round: Option<Round>,
    key: usize,
    result: Summary,
    repliers: Vec<NodeId>,
    lingers_until: u64,
}

impl Subscriber for ReadRepairOracle {
    const TOPICS: Topics = COORDINATOR | REPLICA;

    fn needs_step(&self, _: &Check<'_>) -> bool {
        !self.answered.is_empty()
    }
}

impl ReadRepairOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>, is_read: impl Fn(CallId) -> bool) {
        let reply = match check.received() {
            Some((
                from,
                Body::ReplicaReply(reply @ (ReplicaReply::Found { round, .. } | ReplicaReply::Refused { round, .. })),
            )) => {
                let is_first = self.replies.insert((round.request.counter, round.phase, from));
                (is_first && matches!(reply, ReplicaReply::Found { .. })).then_some((from, *round))
            }
            _ => None,
        };
        self.answered.retain(|read| check.now() < read.lingers_until);
        let (mut completed, mut due) = (None, Vec::new());
        for effect in check.effects {
            match effect {
                Effect::Notice(Notice::Coordinator(CoordinatorNotice::PhaseDone {
                    request,
                    key,
                    phase,
                    summary,
                    replicas: repliers,
                })) => {
                    completed = (*phase == PhaseKind::Query).then(|| AnsweredRead {
                        request: *request,
                        round: reply.map(|(_, round)| round).filter(|round| round.request == *request),
                        key: check.keys.index_of(key.bytes()),
                        result: summary.clone(),
                        repliers: repliers.clone(),
                        lingers_until: check.now() + check.view.config.resend_interval.as_micros(),
                    });
                }
                Effect::Reply { call, response } => {
                    let has_result = matches!(response.outcome, Outcome::Values(_) | Outcome::Missing);
                    due.extend(completed.take().filter(|_| has_result && is_read(*call)));
                }
                Effect::Notice(Notice::Configuration(_) | Notice::Identity(_)) => self.answered.clear(),
                Effect::Send { message, .. } => match &message.body {
                    Body::Replica(ReplicaRequest::Store { round: Round { phase: 0, .. }, record, .. }) => {
                        self.sent_bytes += record.value_bytes();
                    }
                    // The reply may have been turned away, because it comes from another boot.
                    Body::Identity(_) => self.answered.clear(),
                    _ => {}
                },
                Effect::Notice(_) | Effect::Store { .. } => {}
            }
        }
        if matches!(check.input, Some(Input::PeerLost { .. })) {
            self.answered.clear();
        }
        if let Some((from, round)) = reply.filter(|_| check.is_from_current_member())
            && let Some(read) = self.answered.iter().find(|read| read.round == Some(round))
        {
            self.require_repair(check, read, from);
        }
        for read in due {
            read.repliers.iter().for_each(|replier| self.require_repair(check, &read, *replier));
            // A read beyond that limit waits for no late reply.
            self.answered.extend((!check.has_crossed(Limit::LingeringReads)).then_some(read));
        }
    }

    fn require_repair(&self, check: &Check<'_>, read: &AnsweredRead, replier: NodeId) {
        let info = &check.keys[read.key];
        let is_peer_replica =
            replier != check.id && check.replicas(read.key).is_some_and(|all| all.replica_on(replier).is_some());
        let is_budget_spent =
            self.sent_bytes >= check.limit(Limit::ReadRepairBytes) || check.has_crossed(Limit::ReadRepairBytes);
        if !is_peer_replica || check.has_stored(replier, read.key, &read.result) || is_budget_spent {
            return;
        }
        // A fallback replica may return a value whose tombstone has been purged.
        if info.keyspace.sloppy && check.cluster.gc_floor(info.partition.group, info.partition.id) > Hlc::ZERO {
            return;
        }
        let is_sent = check.sent().any(|(to, body)| {
            matches!(body, Body::Replica(ReplicaRequest::Store { round, record, .. })
                if (to, round.request) == (replier, read.request) && record.summary().covers(&read.result))
        });
        check.require(ReadsRepair, read.key, is_sent, || {
            format!("has read version {}, but does not send it to {replier}, which replied without it", read.result)
        });
    }
}
