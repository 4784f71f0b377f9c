//! Requests that meet full disks.
//!
//! A value that too few replicas have space for is refused before it is sent. One that was sent before the reports
//! arrived may be on a minority, and a read that finds it cannot write it back. Such a read asks the replicas that
//! refused: if they are a quorum, their result is as valid as that of any other.

use super::admission::Admitted;
use super::pending::{PendingRequest, Query};
use super::{Coordinator, Phase, RequestKind, Write};
use crate::cluster::quorum::{Tally, Verdict};
use crate::io::message::QueryDetail;
use crate::state::context::Context;
use crate::types::id::PartitionRef;
use crate::types::version::Content;

/// A read starts no further query after this many phases, because the replicas that refused may disagree too.
const PHASES_MAX: u32 = 6;

impl Coordinator {
    /// Repeats the query of a read whose write-back has failed. Returns false if that cannot help.
    pub(super) fn query_full_replicas(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) -> bool {
        let (RequestKind::Get { .. }, Phase::Store { tally: refused, write_back: true, .. }) =
            (&pending.kind, &pending.phase)
        else {
            return false;
        };
        let refused: Tally = refused.clone();
        let mut tally = Self::new_tally(cx, pending);
        for other in refused.acked().chain(refused.unanswered().map(|target| target.node)) {
            tally.nack(other);
        }
        if tally.verdict() == Verdict::Unreachable || pending.phase_number >= PHASES_MAX {
            return false;
        }
        self.begin_phase(cx, pending, Phase::Query(Query::new(tally, QueryDetail::Record, cx.instant())));
        true
    }
}

/// Returns whether a request is a put whose level cannot be met without a full disk.
pub(super) fn lacks_space(cx: &Context<'_>, admitted: &Admitted) -> bool {
    let is_put = matches!(admitted.kind, RequestKind::Write(Write { content: Content::Value(_), .. }));
    // A fallback may have space.
    if !cx.shared.health.knows_full_disks() || !is_put || admitted.is_sloppy {
        return false;
    }
    let partition = PartitionRef::new(admitted.group, admitted.partition);
    let tally = cx.shared.cluster.scaled_tally(partition, (admitted.need, admitted.scaling), cx.shared.me, false);
    tally
        .is_some_and(|mut tally| cx.shared.health.full_disks().any(|member| tally.nack(member) == Verdict::Unreachable))
}
