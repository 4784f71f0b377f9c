//! Late acks: tracks answered writes that some replicas have not acknowledged, and creates hints for those that stay
//! silent.
//!
//! The client is answered as soon as a quorum has the write, but the request lingers until the next resend would be
//! due. The replicas that have not acked by then are reported to a replica that has the write, which records a hint and
//! replays it later. Replicas known to be unreachable are not waited for.
//!
//! State: none of its own. A lingering write keeps its key and its tally, but not its value.

use super::pending::{Goal, Phase};
use super::{Coordinator, TRAILING_MAX};
use crate::cluster::quorum::Tally;
use crate::io::message::{Body, HintMessage};
use crate::state::context::Context;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{Key, NodeId, RequestId};
use crate::types::version::Summary;
use alloc::vec::Vec;

impl Coordinator {
    /// Starts waiting for late acks after a write has been answered.
    pub(super) fn trail(&mut self, cx: &mut Context<'_>, request: RequestId, sent: Summary) {
        let has_room = self.lingering < TRAILING_MAX;
        let pending = self.pending(request).expect("only a request in flight can be answered");
        let Phase::Store { tally, .. } = &pending.phase else { unreachable!("the request is in its store phase") };
        let may_speak = tally.silent().any(|target| cx.shared.liveness.reachable(target.node));
        sometimes!(
            cx,
            !may_speak && tally.missing().next().is_some(),
            "late acks: a replica is known to be unreachable"
        );
        if !may_speak || !has_room {
            return self.let_go(cx, request);
        }
        let bytes = pending.written_bytes();
        let stored = core::mem::replace(&mut pending.phase, Phase::Mint);
        let Phase::Store { tally, .. } = stored else { unreachable!("checked above") };
        pending.phase = Phase::Trail { sent, tally };
        pending.goal = Goal::Get {
            blocking_repair: false,
            known: None,
            is_behind: false,
            newest_only: false,
            own_failed: false,
            own_only: false,
        };
        self.written_bytes -= bytes;
        self.lingering += 1;
    }

    /// Handles a replica's response to an answered write. `stored` is `None` for a refusal.
    pub(super) fn trail_heard(
        &mut self,
        cx: &mut Context<'_>,
        request: RequestId,
        from: NodeId,
        held: Option<&Summary>,
    ) {
        let pending = self.pending(request).expect("checked by the caller");
        let Phase::Trail { sent, tally } = &mut pending.phase else { unreachable!("checked by the caller") };
        match held {
            Some(held) if held.covers(sent) => tally.ack(from),
            Some(_) => return,
            None => tally.nack(from),
        };
        if tally.silent().next().is_none() {
            self.let_go(cx, request);
        }
    }

    /// Finishes a write, and creates hints for the replicas that have not acked it.
    pub(super) fn let_go(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let ended = self.take_out(cx, request);
        if let Phase::Store { tally, .. } | Phase::Trail { tally, .. } = ended.phase {
            missed(cx, ended.key, &tally);
        }
    }
}

/// Asks one replica that has the write, preferably this node, to hold hints for those that may have missed it.
fn missed(cx: &mut Context<'_>, key: Key, tally: &Tally) {
    let homes: Vec<NodeId> = tally.missing().collect();
    if homes.is_empty() {
        return;
    }
    let me = cx.shared.me;
    if let Some(keeper) = tally.acked().min_by_key(|&home| (home != me, !cx.shared.liveness.reachable(home))) {
        sometimes!(cx, keeper != me, "late acks: another node is asked to hold the hint");
        cx.send(keeper, Body::Hint(HintMessage::Keep { key, homes }));
    }
}

marks! {
    "late acks: a replica is known to be unreachable",
    "late acks: another node is asked to hold the hint",
}
