//! Removal: a delete that reports whether it has removed a value. At most one is told so for each value.
//!
//! A removal queries the key, and then stores a deletion above what it has found. Each replica reports the record that
//! the deletion has replaced there. That is a *vote* for a value if the record had seen nothing later than that value. A
//! replica gives only one deletion such a vote, and two majorities share a replica. So the removal with a majority of
//! the votes is the only one that may report the value as its own.
//!
//! Competing removals could split the votes, so that none wins. They are therefore forwarded to the key's first healthy
//! replica, which runs one at a time. That is only for liveness: nodes may disagree on the replica.
//!
//! A removal that has found a value but no majority has met a concurrent write, and begins again. If the value is gone
//! by then, and this removal may have been the cause, its outcome is unknown.
//!
//! Below a majority, or before cluster version 4, there are no votes. The answer is then what the query has found.
//!
//! State: the removals that wait for their turn, by key.

use super::pending::{PendingRequest, Phase, Purpose, RequestKind, Write};
use super::removal_votes::Removal;
use super::{Coordinator, admission};
use crate::io::effect::{ClientResponse, Outcome};
use crate::io::message::QueryDetail;
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::{Key, RequestId};
use crate::types::keyspace::Versions;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The removals of each key that this node coordinates.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RemovalQueues {
    queues: BTreeMap<Key, Queue>,
    /// The keys whose next removal may begin.
    ready: VecDeque<Key>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Queue {
    /// `None` between two removals.
    running: Option<RequestId>,
    /// Request ids rise in the order of arrival.
    waiting: BTreeSet<RequestId>,
    /// The last request that had arrived when the running one began. Its deletion can stand for those up to here.
    covers_up_to: RequestId,
}

impl RemovalQueues {
    /// Adds a request, and returns whether it may begin now.
    fn push(&mut self, key: &Key, request: RequestId) -> bool {
        if let Some(queue) = self.queues.get_mut(key) {
            queue.waiting.insert(request);
            return false;
        }
        self.queues
            .insert(key.clone(), Queue { running: Some(request), waiting: BTreeSet::new(), covers_up_to: request });
        true
    }

    /// Removes a request that has been answered or forwarded.
    pub(super) fn remove(&mut self, key: &Key, request: RequestId) {
        let Some(queue) = self.queues.get_mut(key) else { return };
        if queue.running.take_if(|running| *running == request).is_some() {
            self.ready.push_back(key.clone());
        }
        queue.waiting.remove(&request);
    }

    /// Returns the next request whose turn has come.
    fn pop_ready(&mut self) -> Option<RequestId> {
        while let Some(key) = self.ready.pop_front() {
            let queue = self.queues.get_mut(&key).expect("a ready key has a queue");
            if let Some(&last) = queue.waiting.last() {
                queue.covers_up_to = last;
                queue.running = queue.waiting.pop_first();
                return queue.running;
            }
            self.queues.remove(&key);
        }
        None
    }

    fn covered_by(&self, key: &Key, request: RequestId) -> Vec<RequestId> {
        let queue = self.queues.get(key).filter(|queue| queue.running == Some(request));
        queue.map_or_default(|queue| queue.waiting.range(..=queue.covers_up_to).copied().collect())
    }
}

impl PendingRequest {
    pub(super) fn removal(&mut self) -> Option<&mut Removal> {
        match &mut self.kind {
            RequestKind::Write(Write { purpose: Purpose::Removal(removal), .. }) => Some(removal),
            RequestKind::Write(_) | RequestKind::Get { .. } | RequestKind::Expire { .. } => None,
        }
    }
}

impl Coordinator {
    /// Begins a new removal, or one that a delegate has declined.
    pub(super) fn begin_removal(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        if pending.removal().is_some_and(|removal| removal.is_exact) {
            if let Some(delegate) = self.first_replica(cx, pending) {
                sometimes!(cx, "removal: a request is forwarded to the first replica");
                return self.forward_to(cx, pending, delegate);
            }
            if !self.removals.push(&pending.key, pending.request) {
                return sometimes!(cx, "removal: a request waits for its turn");
            }
        }
        self.begin_query(cx, pending, QueryDetail::Metadata);
    }

    pub(crate) fn has_ready_removals(&self) -> bool {
        !self.removals.ready.is_empty()
    }

    /// Begins the removals whose turn has come.
    pub(crate) fn begin_ready_removals(&mut self, cx: &mut Context<'_>) {
        while let Some(request) = self.removals.pop_ready() {
            self.with_request(request, |this, pending| this.begin_query(cx, pending, QueryDetail::Metadata))
                .expect("an answered request has left its queue");
        }
    }

    /// Records the result of a removal's query. Returns false if that has ended the request.
    pub(super) fn on_removal_queried(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) -> bool {
        let Phase::Query(query) = &pending.phase else { unreachable!("the request is in its query phase") };
        let has_value = query.record.as_ref().is_some_and(|record| record.values(cx.ttl_now()).is_some());
        let found = has_value.then(|| query.seen.clone());
        let removal = pending.removal().expect("the caller has checked the kind");

        if found.is_none() && removal.may_have_removed {
            sometimes!(cx, "removal: the votes are split");
            self.answer(cx, pending, admission::rejection(Outcome::Unknown, None));
            self.finish(cx, pending);
            return false;
        }
        removal.found = found;
        removal.replaced.clear();
        true
    }

    /// Decides a removal whose deletion is on a quorum. If `may_wait`, the votes of further replicas are awaited.
    pub(super) fn on_removal_stored(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, may_wait: bool) {
        let now = cx.ttl_now();
        let (RequestKind::Write(Write { purpose: Purpose::Removal(removal), .. }), Phase::Store { tally, .. }) =
            (&pending.kind, &pending.phase)
        else {
            unreachable!("the request is a removal in its store phase")
        };
        let has_value = removal.found.is_some();
        let has_removed = if removal.is_exact { removal.has_won(tally, now) } else { has_value };
        if has_removed {
            return self.acknowledge_removal(cx, pending, Outcome::Stored);
        }

        let expects_vote = tally.unanswered().any(|target| cx.shared.health.is_reachable(target.node));
        if removal.is_exact && may_wait && expects_vote && removal.candidates(now).next().is_some() {
            return sometimes!(cx, "removal: a quorum does not decide the vote");
        }
        if !has_value {
            return self.acknowledge_removal(cx, pending, Outcome::Missing);
        }
        sometimes!(cx, "removal: a concurrent write makes it begin again");
        self.begin_query(cx, pending, QueryDetail::Metadata);
    }

    /// Answers a removal, and those that wait behind it and would only repeat its deletion.
    fn acknowledge_removal(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, outcome: Outcome) {
        let covered = self.removals.covered_by(&pending.key, pending.request);
        let response = Self::write_response(pending, outcome);
        let level = (pending.need, pending.scaling, pending.is_sloppy);

        for request in covered {
            self.with_request(request, |this, waiting| {
                let RequestKind::Write(write) = &waiting.kind else { unreachable!("a removal is a write") };
                let is_superseded = write.versions == Versions::Replica || write.seen.newest() < response.version;
                if is_superseded && (waiting.need, waiting.scaling, waiting.is_sloppy) == level {
                    sometimes!(cx, "removal: one deletion answers several requests");
                    this.answer(cx, waiting, ClientResponse { outcome: Outcome::Missing, ..response.clone() });
                    this.finish(cx, waiting);
                }
            });
        }
        self.acknowledge(cx, pending, response);
    }
}
