//! A chain member's part in a scan: its unapplied updates, and the check of its membership.
//!
//! `protocol/scan/replica.rs` describes the steps.

use super::Chain;
use super::link::{Link, LinkState};
use super::read_queue::{ReadResult, UnconfirmedRead};
use crate::io::message::scan::RowsReply;
use crate::io::message::{Body, ScanMessage};
use crate::state::context::Context;
use crate::types::id::{NodeId, PartitionRef, RequestId};
use crate::types::limits::Limit;
use crate::types::version::Record;
use alloc::collections::BTreeMap;
use bytes::Bytes;

impl Chain {
    /// Returns the sequence numbers of the last committed and the last accepted update, if this node is a serving member.
    pub(crate) fn progress(&self, cx: &Context<'_>, partition: PartitionRef) -> Option<(u64, u64)> {
        let is_serving = |link: &&Link| link.stage == LinkState::Open && link.members.serving.contains(&cx.shared.me);
        self.links.get(&partition).filter(is_serving).map(|link| (link.committed, link.last_sequence()))
    }

    /// Returns the newest committed record of each wanted key that has an unapplied update.
    pub(crate) fn committed_records(
        &self,
        partition: PartitionRef,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> BTreeMap<Bytes, Record> {
        let link = self.links.get(&partition).expect("the caller has checked that this node serves the partition");
        let updates = link.updates.range(..=link.committed).map(|(_, entry)| &entry.update);
        let wanted = updates.filter(|update| is_wanted(update.key.bytes()));
        let mut records = BTreeMap::new();
        // In order, so that the last update of a key wins.
        records.extend(wanted.filter_map(|update| Some((update.key.bytes().clone(), update.record()?))));
        records
    }

    /// Sends a page that has been read, once this node's membership is certain.
    pub(crate) fn answer_scan(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        from: NodeId,
        request: RequestId,
        reply: RowsReply,
    ) {
        if self.progress(cx, partition).is_none() {
            return cx.send(from, Body::Scan(ScanMessage::Abandoned(request)));
        }
        let link = self.links.get_mut(&partition).expect("checked above");
        let unconfirmed = &mut link.pending_reads.unconfirmed;
        let mut pages = unconfirmed.iter().enumerate().filter(|(_, read)| matches!(read.result, ReadResult::Page(_)));
        if let Some((oldest, _)) = pages.next()
            && cx.shared.config.limits.is_reached(Limit::UnconfirmedPages, pages.count() + 1)
        {
            // Its coordinator resends the request, if it still waits.
            unconfirmed.remove(oldest);
        }
        self.answer_when_confirmed(cx, partition, UnconfirmedRead { from, request, result: ReadResult::Page(reply) });
        self.schedule_check_if_needed(cx);
    }
}
