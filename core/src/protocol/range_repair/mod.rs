//! Range repair: fetches the rows that a disk has lost from the other replicas, while the replica serves its other keys.
//!
//! The replica works through its lost spans, a page at a time. It asks every other in-sync replica, and each sends what it
//! can read, even if it is damaged itself. One storage operation merges the page, deletes the stale remains, and makes the
//! rows readable. Replicas therefore never wait for each other's repair, and a crash repeats at most one page.
//!
//! | keyspace | a page needs | reason |
//! |---|---|---|
//! | quorum | the answer of every source | any one of them may hold a write that only this replica had too |
//! | quorum | a new generation of the replica ([`ClusterStep::Renew`]) | a write that it has acknowledged may still be on its way to the sources, which then refuse its epoch; and its lost dots must not seem superseded |
//! | chain | one source that has lost nothing there | every serving member has every committed update |
//! | chain | a pause in applying updates | an update to a lost row is skipped, so the page must not be older |
//!
//! A chain's update log is written again from memory (`chain/lost_log.rs`).
//!
//! If every source has lost the rows too, they stay unreadable and are reported, and the replica tries again later. Once an
//! operator gives them up, it continues with the remains. In a chain only the head does, and the others then copy it.
//!
//! State: the next page of each damaged partition, and the pages in progress. The lost spans are in `state/losses.rs`.

mod job;
mod source;

use crate::cluster::{ReplicaSlot, Step as ClusterStep};
use crate::io::message::RangeRepairMessage;
use crate::io::storage_op::StoreOutcome;
use crate::protocol::chain::Chain;
use crate::state::context::{Context, NodeState};
use crate::types::id::{NodeId, PartitionRef, StoreToken};
use crate::types::limits::Limit;
use crate::types::row::{Row, RowKind, RowRange};
use crate::types::span::Span;
use crate::types::time::Instant;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use job::{Ending, Job};
use serde::{Deserialize, Serialize};
use source::Source;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct RangeRepair {
    jobs: BTreeMap<PartitionRef, Job>,
    cursors: BTreeMap<PartitionRef, Cursor>,
    source: Source,
}

/// The place of a partition's next page.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Cursor {
    /// The lost rows before this one have no intact copy.
    next: Option<Row>,
    not_before: Instant,
    /// Each page that has timed out halves the size of the next.
    timeouts: u32,
}

impl RangeRepair {
    /// Abandons the pages that are overdue, and starts those that are due. `newest_loss` is the number of the last one.
    pub(crate) fn advance(&mut self, cx: &mut Context<'_>, chain: &Chain, newest_loss: u32) {
        let now = cx.instant();
        let overdue = self.jobs.iter().filter(|(_, job)| job.is_overdue(cx));
        for partition in overdue.map(|(partition, _)| *partition).collect::<Vec<_>>() {
            self.end_job(cx, partition, Ending::TimedOut);
        }
        self.cursors.retain(|partition, _| cx.shared.damaged_partitions.contains_key(partition));

        for partition in cx.shared.damaged_partitions.keys().copied().collect::<Vec<_>>() {
            if now < cx.shared.rebuilds.next_request_at()
                || cx.shared.config.limits.is_reached(Limit::RangeRepairs, self.jobs.len())
            {
                return;
            }
            if let Some((span, timeouts)) = self.due_span(cx, chain, partition) {
                match Job::start(cx, chain, span, newest_loss, timeouts) {
                    Ok(job) => drop(self.jobs.insert(partition, job)),
                    Err(ending) => self.end_job(cx, partition, ending),
                }
            }
        }
    }

    /// Returns the lost rows to ask for now, and the number of recent timeouts.
    fn due_span(&mut self, cx: &Context<'_>, chain: &Chain, partition: PartitionRef) -> Option<(Span, u32)> {
        let cursor = self.cursors.entry(partition).or_default();
        if self.jobs.contains_key(&partition)
            || cx.instant() < cursor.not_before
            || cx.shared.must_rebuild(partition)
            || needs_new_generation(cx.shared, partition)
            || cx.shared.cluster.is_chain(partition.group) && chain.repair_base(cx, partition).is_none()
        {
            return None;
        }

        let ahead = cx.shared.repaired_ranges(partition).filter_map(|range| match &cursor.next {
            Some(next) if next.range == range => Some(Span { range, from: next.key.clone(), to: None }),
            next => next.as_ref().is_none_or(|next| next.range < range).then_some(Span::whole(range)),
        });
        let span = { ahead }.find_map(|within| cx.shared.losses.first_within(&within));
        if span.is_none() && cursor.next.take().is_some() {
            cursor.not_before = cx.instant() + cx.shared.config.request_timeout;
        }
        Some((span?, cursor.timeouts))
    }

    pub(crate) fn is_busy(&self, partition: PartitionRef) -> bool {
        self.jobs.contains_key(&partition)
    }

    pub(crate) fn on_message(
        &mut self,
        cx: &mut Context<'_>,
        chain: &Chain,
        from: NodeId,
        message: RangeRepairMessage,
    ) {
        match message {
            RangeRepairMessage::Request(request) => self.source.on_request(cx, chain, from, *request),
            RangeRepairMessage::Reply(id, page) => {
                // A late or repeated reply needs no action.
                let Some((&partition, job)) = self.jobs.iter_mut().find(|(_, job)| job.expects(from, id)) else {
                    return;
                };
                if let Some(ending) = job.on_page(cx, from, *page) {
                    self.end_job(cx, partition, ending);
                }
            }
        }
    }

    pub(crate) fn awaits(&self, token: StoreToken) -> bool {
        self.source.awaits(token) || self.jobs.values().any(|job| job.awaits(token))
    }

    /// Returns whether a page has been restored, so that the next one can start.
    pub(crate) fn on_stored(
        &mut self,
        cx: &mut Context<'_>,
        chain: &mut Chain,
        token: StoreToken,
        outcome: StoreOutcome,
    ) -> bool {
        let Some((&partition, job)) = self.jobs.iter_mut().find(|(_, job)| job.awaits(token)) else {
            self.source.on_stored(cx, token, outcome);
            return false;
        };
        let Some(ending) = job.on_stored(cx, chain, outcome) else { return false };
        let is_restored = ending == Ending::Restored;
        self.end_job(cx, partition, ending);
        is_restored
    }

    fn end_job(&mut self, cx: &mut Context<'_>, partition: PartitionRef, ending: Ending) {
        self.jobs.remove(&partition);
        cx.shared.losses.paused.remove(&partition);

        let cursor = self.cursors.entry(partition).or_default();
        match ending {
            Ending::Restored => cursor.timeouts = cursor.timeouts.saturating_sub(1),
            Ending::NoCopy(span) => {
                // An expiry row sorts after all data rows, and before the update log.
                let after_data = RowRange { kind: RowKind::Expiry, ..span.range };
                cursor.next = match &span.to {
                    Some(to) => Some(span.range.row(to.clone())),
                    None => (span.range.kind == RowKind::Data).then(|| after_data.row(bytes::Bytes::new())),
                };
                if cx.shared.is_in_sync(partition) {
                    cx.shared.losses.on_no_copy(span);
                }
            }
            Ending::TimedOut | Ending::Postponed => {
                cursor.next.take_if(|_| ending == Ending::Postponed);
                cursor.timeouts += u32::from(ending == Ending::TimedOut);
                // A chain applies its updates meanwhile.
                cursor.not_before = cx.instant() + cx.shared.config.resend_interval.times(2);
            }
        }
    }
}

/// Returns the step that the cluster must commit before the repair of a partition can continue.
pub(crate) fn required_step(shared: &NodeState, partition: PartitionRef) -> Option<ClusterStep> {
    let is_required =
        needs_new_generation(shared, partition) || shared.is_in_sync(partition) && shared.awaits_recovery(partition);
    is_required.then_some(ClusterStep::Renew { node: shared.me })
}

fn needs_new_generation(shared: &NodeState, partition: PartitionRef) -> bool {
    let own = shared.cluster.replicas(partition.group, partition.id).replica_on(shared.me);
    let is_damaged = |own: ReplicaSlot| shared.damaged_partitions.get(&partition) == Some(&own.generation);
    !shared.cluster.is_chain(partition.group)
        && own.is_some_and(is_damaged)
        && !shared.must_rebuild(partition)
        && shared.losses.has_lost(RowKind::Data, partition)
}
