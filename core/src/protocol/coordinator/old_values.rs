//! Old values: the coordinator's part in tombstone GC (see `protocol/gc`).
//!
//! A value at or below the GC floor may have been deleted, and its tombstone purged. It is therefore stored only if a
//! replica has returned it under the current epoch. A request that holds one from another source, such as an earlier
//! epoch, a fallback or a client's retry, reads the key again. If the value is gone, the outcome is unknown.

use super::{Coordinator, PendingRequest, Phase, Query};
use crate::io::effect::Unavailable;
use crate::io::message::QueryDetail;
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::version::{Hlc, Record, Summary};

impl Coordinator {
    /// Starts the store phase of a record that no replica has returned under the current epoch.
    pub(super) fn store_or_verify(
        &mut self,
        cx: &mut Context<'_>,
        pending: &mut PendingRequest,
        record: Record,
        write_back: bool,
    ) {
        if record.has_value_up_to(pending.gc_floor(cx)) {
            sometimes!(cx, "coordinator: a value at or below the GC floor is read again");
            // A read simply starts again.
            pending.unverified = (!write_back).then(|| record.into());
            return self.begin_query(cx, pending, QueryDetail::Record);
        }
        let tally = Self::new_tally(cx, pending);
        self.begin_phase(cx, pending, Phase::Store { tally, record, write_back });
    }

    /// Continues a request that has read its key again, once a quorum has responded.
    pub(super) fn on_verification_quorum(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        let floor = pending.gc_floor(cx);
        let Phase::Query(query) = &pending.phase else { unreachable!("the request is in its query phase") };
        if let Some(record) = pending.unverified.take_if(|record| query.has_verified(record, floor)) {
            let tally = Self::new_tally(cx, pending);
            self.begin_phase(cx, pending, Phase::Store { tally, record: *record, write_back: false });
        } else if query.tally.unanswered().next().is_none() {
            let need = pending.need.at_least();
            self.fail(cx, pending, Unavailable::TooManyRefusals { have: 0, need });
        }
    }
}

impl PendingRequest {
    pub(super) fn gc_floor(&self, cx: &Context<'_>) -> Hlc {
        cx.shared.cluster.gc_floor(self.group, self.partition)
    }

    /// Returns whether the result of the query phase may be stored. Without fallbacks, all of it is from replicas.
    pub(super) fn may_store_result(&self, cx: &Context<'_>) -> bool {
        let Phase::Query(query) = &self.phase else { unreachable!("the request is in its query phase") };
        !self.is_sloppy || query.record.as_ref().is_none_or(|record| query.has_verified(record, self.gc_floor(cx)))
    }
}

impl Query {
    fn has_verified(&self, record: &Record, floor: Hlc) -> bool {
        record.value_versions().all(|version| version.hlc > floor || self.from_replicas.contains(&version))
    }

    /// Returns whether waiting for the part of a reader's context that is missing could be in vain, because every
    /// replica has responded and that part may have been purged.
    pub(super) fn may_lack_purged(&self, context: &Summary, floor: Hlc, is_sloppy: bool) -> bool {
        // A sibling context can combine purged events with newer ones. A fallback could hold the missing event, though.
        let has_newest = !is_sloppy && context.events().is_some() && self.seen.newest() >= context.newest();
        // A replica that has refused may still hold it.
        let is_complete = || {
            self.tally.unanswered().next().is_none()
                && !self.tally.missing().any(|replica| self.tally.counts_toward_quorum(replica))
        };
        floor > Hlc::ZERO && (context.newest().hlc <= floor || has_newest) && is_complete()
    }
}
