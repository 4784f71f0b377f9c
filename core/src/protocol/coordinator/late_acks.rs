//! Late acks: tracks answered writes that some replicas have not acknowledged, and creates hints for those that stay
//! silent.
//!
//! The client is answered as soon as a quorum has the write, but the request lingers until the other acks are
//! overdue. The replicas that have not acked by then are reported to a replica that has the write, which records a hint and
//! replays it later. Replicas known to be unreachable are not waited for.
//!
//! State: none of its own. A lingering write keeps its key and its tally, but not its value.

use super::Coordinator;
use super::pending::{PendingRequest, Phase, RequestKind, Write};
use super::resends::reply_timeout;
use crate::cluster::quorum::Tally;
use crate::io::message::{Body, HintMessage};
use crate::io::timers::CoordinatorTimer;
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::{Key, NodeId};
use crate::types::limits::Limit;
use crate::types::version::{Content, Summary};
use alloc::vec::Vec;
use bytes::Bytes;

impl Coordinator {
    /// Starts waiting for late acks after a write has been answered.
    pub(super) fn await_late_acks(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest, sent: Summary) {
        let Phase::Store { tally, record, .. } = &pending.phase else {
            unreachable!("the request is in its store phase")
        };
        let is_response_possible = tally.unanswered().any(|target| cx.shared.health.is_reachable(target.node));
        sometimes!(
            cx,
            !is_response_possible && tally.missing().next().is_some(),
            "late acks: a replica is known to be unreachable"
        );
        if !is_response_possible || cx.shared.config.limits.is_reached(Limit::LingeringWrites, self.lingering) {
            return self.finish_with_hints(cx, pending);
        }
        let timeout = reply_timeout(cx, tally.missing(), record.value_bytes());
        if timeout > cx.shared.config.resend_interval {
            cx.shared.timers.set(CoordinatorTimer::Request(pending.request), cx.instant() + timeout);
        }
        let bytes = pending.write_bytes();
        let phase = core::mem::replace(&mut pending.phase, Phase::Finished);
        let Phase::Store { tally, .. } = phase else { unreachable!("checked above") };
        pending.phase = Phase::AwaitLateAcks { sent, tally };
        if let RequestKind::Write(Write { content: Content::Value(value), .. }) = &mut pending.kind {
            *value = Bytes::new();
        }
        self.write_bytes -= bytes;
        self.lingering += 1;
    }

    /// Handles a replica's response to an answered write. `stored` is `None` for a refusal.
    pub(super) fn on_late_response(
        &mut self,
        cx: &mut Context<'_>,
        pending: &mut PendingRequest,
        from: NodeId,
        stored: Option<&Summary>,
    ) {
        let Phase::AwaitLateAcks { sent, tally } = &mut pending.phase else { unreachable!("checked by the caller") };
        match stored {
            Some(stored) if stored.covers(sent) => tally.ack(from),
            Some(_) => return,
            None => tally.nack(from),
        };
        if tally.unanswered().next().is_none() {
            self.finish_with_hints(cx, pending);
        }
    }

    /// Finishes a write, and creates hints for the replicas that have not acked it.
    pub(super) fn finish_with_hints(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        if let Phase::Store { tally, .. } | Phase::AwaitLateAcks { tally, .. } = &pending.phase {
            request_hints(cx, &pending.key, tally);
        }
        self.finish(cx, pending);
    }
}

/// Asks one replica that has the write, preferably this node, to hold hints for those that may have missed it.
fn request_hints(cx: &mut Context<'_>, key: &Key, tally: &Tally) {
    let replicas: Vec<NodeId> = tally.missing().collect();
    if replicas.is_empty() {
        return;
    }
    let me = cx.shared.me;
    if let Some(hint_holder) =
        tally.acked().min_by_key(|&replica| (replica != me, !cx.shared.health.is_reachable(replica)))
    {
        sometimes!(cx, hint_holder != me, "late acks: another node is asked to hold the hint");
        cx.send(hint_holder, Body::Hint(HintMessage::Keep { key: key.clone(), replicas }));
    }
}
