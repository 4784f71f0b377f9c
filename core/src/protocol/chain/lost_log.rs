//! A chain member's part in range repair (`protocol/range_repair`), and the repair of its update log.
//!
//! An open link has its checkpoint, its clients and its unapplied updates in memory, and writes the lost ones again. Lost
//! stubs stay lost, so their requests count as forgotten, as on a member that has just joined.
//!
//! A member that restarts with a lost log cannot tell which updates its rows lack, and is rebuilt. The last member waits for
//! an operator, and then continues from its data rows.

use super::Chain;
use super::early::EarlyStage;
use super::link::{Link, LinkState};
use super::pending::WriteState;
use crate::io::storage_op::Step;
use crate::state::context::Context;
use crate::types::chain_update::{ChainCheckpoint, forget, row_at};
use crate::types::dedup::row_of;
use crate::types::id::PartitionRef;
use crate::types::row::{Row, RowKind};
use crate::types::span::Span;
use alloc::vec::Vec;
use bytes::Bytes;

/// Steps, each with the key of its row.
type StepsByKey = Vec<(Bytes, Step)>;

/// Where the rows of a lost log come from.
#[derive(Clone, Copy)]
pub(crate) enum LogSource {
    Memory,
    /// The log is given up. The data rows have no update after this sequence number.
    Newest(u64),
}

impl Chain {
    /// Returns the last update that a repair of lost rows must include, or `None` if none can begin now.
    pub(crate) fn repair_base(&self, cx: &Context<'_>, partition: PartitionRef) -> Option<u64> {
        let link = self.links.get(&partition)?;
        let is_ready = match &link.stage {
            LinkState::Open => true,
            LinkState::Joining(joining) => joining.is_cleared,
            LinkState::Damaged => link.is_alone(cx.shared.me) && cx.shared.losses.has_lost(RowKind::Chain, partition),
            LinkState::Opening | LinkState::Verifying | LinkState::Comparing(_) => false,
        };
        is_ready.then(|| link.pending_checkpoint.as_ref().map_or(&link.checkpoint, |next| &next.checkpoint).settled)
    }

    pub(crate) fn has_log_in_memory(&self, partition: PartitionRef) -> bool {
        self.links.get(&partition).is_some_and(|link| link.stage == LinkState::Open)
    }

    /// Returns the write of the checkpoint, if one is needed, and those of the log's other rows by key. Returns `None` while
    /// the disk may differ from the memory.
    pub(crate) fn log_steps(
        &mut self,
        cx: &Context<'_>,
        span: &Span,
        source: LogSource,
    ) -> Option<(Option<Step>, StepsByKey)> {
        let (range, link) = (span.range, self.links.get_mut(&span.range.partition_ref())?);
        let put_checkpoint =
            |checkpoint: &ChainCheckpoint| Step::Put { row: row_at(range, 0), value: checkpoint.encode() };
        if let LogSource::Newest(newest) = source {
            let settled = newest.max(cx.shared.cluster.gc_floor(range.group, range.partition).as_ticks());
            let checkpoint = ChainCheckpoint { settled, ..ChainCheckpoint::default() };
            return Some((span.contains(&row_at(range, 0).key).then(|| put_checkpoint(&checkpoint)), Vec::new()));
        }

        let mut updates = link.updates.values().chain(link.flow.early.updates.values());
        let is_at_rest = link.pending_checkpoint.is_none() && link.flow.early.stage == EarlyStage::Expected;
        if link.stage != LinkState::Open || !is_at_rest || updates.any(|entry| entry.disk != WriteState::Durable) {
            return None;
        }

        let applied = link.requests.iter().filter(|(_, verdict)| verdict.sequence() <= link.checkpoint.settled);
        applied.for_each(|(request, _)| forget(&mut link.checkpoint.forgotten, request));

        let updates = link.updates.iter().chain(&link.flow.early.updates);
        let updates = updates.map(|(at, entry)| (row_at(range, *at), entry.update.encode()));
        let clients =
            link.clients.all().into_iter().map(|(client, results)| (row_of(range, &client), results.encode()));
        let put = |(row, value): (Row, Bytes)| (row.key.clone(), Step::Put { row, value });
        Some((Some(put_checkpoint(&link.checkpoint)), updates.chain(clients).map(put).collect()))
    }

    /// Gives up the local copies that cannot be repaired in place. The last member of a chain keeps serving its other rows.
    pub(crate) fn on_rows_lost(&mut self, cx: &mut Context<'_>, partitions: &[PartitionRef]) {
        for &partition in partitions {
            let is_unusable = |link: &Link| {
                link.stage == LinkState::Damaged || cx.shared.must_rebuild(partition) && !link.is_alone(cx.shared.me)
            };
            if self.links.get(&partition).is_some_and(is_unusable) {
                self.mark_damaged(cx, partition);
            }
        }
        self.schedule_check_if_needed(cx);
    }
}
