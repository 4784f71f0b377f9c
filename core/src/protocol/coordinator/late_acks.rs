//! Writes that were answered while some home had not acknowledged them: who stays silent has missed them.
//!
//! A delivery that was signed for at most doors. The client has its answer as soon as enough homes hold the write; the
//! request lingers until the others would be asked again. Whoever has not spoken by then is named to a home that holds the
//! write, which brings it to him later ([`crate::hints`]). Of a home that is known to be away nothing is waited for.
//!
//! State: none of its own; of such a write its key and who has acknowledged it are kept, its value is not.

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
    /// A write has ended for its client.
    pub(super) fn trail(&mut self, cx: &mut Context<'_>, request: RequestId, sent: Summary) {
        let has_room = self.lingering < TRAILING_MAX;
        let pending = self.pending(request).expect("only a request in flight is answered");
        let Phase::Store { tally, .. } = &pending.phase else { unreachable!("it was being stored") };
        let may_speak = tally.silent().any(|target| cx.shared.liveness.reachable(target.node));
        sometimes!(cx, !may_speak && tally.missing().next().is_some(), "trail: a home is known to be away");
        if !may_speak || !has_room {
            return self.let_go(cx, request);
        }
        let bytes = pending.written_bytes();
        let stored = core::mem::replace(&mut pending.phase, Phase::Mint);
        let Phase::Store { tally, .. } = stored else { unreachable!("seen above") };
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

    /// A home has acknowledged a write after its client had its answer, or will not (`held` is absent).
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

    /// Forgets a write; whichever home has not acknowledged it has missed it.
    pub(super) fn let_go(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let ended = self.take_out(cx, request);
        if let Phase::Store { tally, .. } | Phase::Trail { tally, .. } = ended.phase {
            missed(cx, ended.key, &tally);
        }
    }
}

/// Some homes may lack a write that others hold: one of those sees to it, this node if it can.
fn missed(cx: &mut Context<'_>, key: Key, tally: &Tally) {
    let homes: Vec<NodeId> = tally.missing().collect();
    if homes.is_empty() {
        return;
    }
    let me = cx.shared.me;
    if let Some(keeper) = tally.acked().min_by_key(|&home| (home != me, !cx.shared.liveness.reachable(home))) {
        sometimes!(cx, keeper != me, "trail: another node keeps what a home has missed");
        cx.send(keeper, Body::Hint(HintMessage::Keep { key, homes }));
    }
}

marks! {
    "trail: a home is known to be away",
    "trail: another node keeps what a home has missed",
}
