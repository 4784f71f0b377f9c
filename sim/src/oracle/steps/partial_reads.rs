//! Partial read oracle: a read that has asked only a quorum turns to the other replicas in time, and some reads ask all.

use super::topics::{COORDINATOR, Topics};
use super::{Check, Subscriber};
use crate::oracle::Property::{Available, ReadsRepair};
use quorate_core::io::effect::{CoordinatorNotice, Notice};
use quorate_core::io::message::{Body, ReplicaRefusal, ReplicaReply};
use quorate_core::types::coverage::CoveragePoint;
use quorate_core::types::id::{CallId, NodeId, RequestId};
use quorate_core::{Effect, Input};
use serde::{Deserialize, Serialize};

/// The coverage point that announces a partial read.
const IS_PARTIAL: CoveragePoint = CoveragePoint::named("coordinator: a read asks only a quorum");
/// The manual promises that one read in 31 asks all replicas.
const CONSECUTIVE_MAX: u32 = 30;

/// Follows one process.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PartialReadOracle {
    /// The unanswered reads that have not asked their spare.
    open: Vec<PartialRead>,
    consecutive: u32,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct PartialRead {
    call: CallId,
    request: RequestId,
    /// The peers that were asked, and have not replied.
    awaited: Vec<NodeId>,
    /// An in-sync replica of the local region that was not asked.
    spare: NodeId,
    started_at: u64,
}

impl Subscriber for PartialReadOracle {
    const TOPICS: Topics = COORDINATOR;

    fn needs_step(&self, _: &Check<'_>) -> bool {
        !self.open.is_empty()
    }
}

impl PartialReadOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        self.open.retain(|read| !read.has_moved_on(check));
        self.open.iter_mut().for_each(|read| read.check_wait(check));

        let Some(Input::Client { request, .. }) = check.input else { return };
        let Some(read) = request.as_key().filter(|request| request.command.is_read()) else { return };
        for notice in check.notices() {
            if let &Notice::Coordinator(CoordinatorNotice::Begun { call, request }) = notice {
                self.on_begun(check, (call, request), check.keys.index_of(read.key.bytes()));
            }
        }
    }

    fn on_begun(&mut self, check: &Check<'_>, (call, request): (CallId, RequestId), key: usize) {
        if !check.has_reached(IS_PARTIAL) {
            self.consecutive = 0;
            return;
        }
        self.consecutive += 1;
        check.require(ReadsRepair, key, self.consecutive <= CONSECUTIVE_MAX, || {
            format!("has asked all replicas in none of its last {} reads", self.consecutive)
        });

        let awaited: Vec<NodeId> = recipients(check, request).collect();
        let is_spare = |node: NodeId| {
            node != check.id && !awaited.contains(&node) && check.cluster.region(node) == check.cluster.region(check.id)
        };
        let mut replicas = check.replicas(key).into_iter().flat_map(|all| all.old_replicas());
        if let Some(slot) = replicas.find(|slot| slot.counted && is_spare(slot.node)) {
            self.open.push(PartialRead { call, request, awaited, spare: slot.node, started_at: check.now() });
        }
    }
}

impl PartialRead {
    fn has_moved_on(&self, check: &Check<'_>) -> bool {
        check.effects.iter().any(|effect| matches!(effect, Effect::Reply { call, .. } if *call == self.call))
            || matches!(check.input, Some(Input::ClientGone { call }) if *call == self.call)
            || recipients(check, self.request).any(|node| node == self.spare)
            || check.is_reconfigured()
    }

    fn check_wait(&mut self, check: &Check<'_>) {
        let mut has_failed = matches!(check.input, Some(Input::PeerLost { peer }) if self.awaited.contains(peer));
        if let Some((from, Body::ReplicaReply(reply))) = check.received()
            && reply.round().request == self.request
        {
            let is_refusal = matches!(reply, ReplicaReply::Refused { refusal: ReplicaRefusal::StorageFailed, .. });
            has_failed =
                is_refusal && self.awaited.contains(&from) && check.is_admitted_message() && !check.has_forced_recovery;
            self.awaited.retain(|peer| *peer != from);
        }

        let waited = check.now() - self.started_at;
        let is_overdue = check.has_run_timers() && waited >= check.view.config.resend_interval.as_micros();
        check.require(Available, None, !has_failed && !is_overdue, || {
            format!("has no answer to a read after {waited} µs, but does not ask the replica {}", self.spare)
        });
    }
}

fn recipients(check: &Check<'_>, request: RequestId) -> impl Iterator<Item = NodeId> {
    let is_own = move |body: &Body| matches!(body, Body::Replica(sent) if sent.round().request == request);
    check.sent().filter(move |(_, body)| is_own(body)).map(|(to, _)| to)
}
