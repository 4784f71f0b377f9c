//! The repair of one page of lost rows: asks the sources, reads the remains, and stores the result.

use crate::io::message::range_repair::{Page, PageRequest};
use crate::io::message::{Body, RangeRepairMessage, Sender};
use crate::io::storage_op::{Restored, SpanRows, Step, StoreOp, StoreOutcome};
use crate::protocol::chain::{Chain, LogSource, step_bytes};
use crate::state::context::{Context, NodeState};
use crate::state::health::round_trips::remote_transfer_time;
use crate::types::config::Config;
use crate::types::coverage::sometimes;
use crate::types::id::{Epoch, NodeId, Owner, PartitionRef, RequestId, StoreToken};
use crate::types::non_empty::NonEmpty;
use crate::types::row::{RowKind, RowRange, RowValue};
use crate::types::span::{Span, successor};
use crate::types::time::{Duration, Instant};
use crate::types::version::Record;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Job {
    /// The rows, and the losses that the job ends. The span shrinks to what all of its inputs cover.
    restored: Restored,
    epoch: Epoch,
    /// The merged records of the sources.
    records: BTreeMap<Bytes, Record>,
    /// Whether an in-sync source has lost nothing in the span.
    has_copy: bool,
    stage: Stage,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Stage {
    Asking {
        id: RequestId,
        awaited: BTreeSet<NodeId>,
        deadline: Instant,
    },
    /// Finding the newest sequence number in the data rows, for a chain that gives up its log.
    Measuring {
        token: StoreToken,
        newest: u64,
    },
    ReadingRemains {
        token: StoreToken,
        newest: u64,
    },
    Storing(StoreToken),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Restored,
    NoCopy(Span),
    TimedOut,
    /// The partition has changed, or a node or a disk is not ready.
    Postponed,
}

impl Job {
    pub(super) fn start(
        cx: &mut Context<'_>,
        chain: &Chain,
        span: Span,
        up_to: u32,
        timeouts: u32,
    ) -> Result<Self, Ending> {
        let partition = span.range.partition_ref();
        let Sender { incarnation, boot, .. } = cx.shared.sender;
        // A late reply must not answer a later request.
        let id = RequestId { incarnation, boot, counter: cx.random_u64(), slot: 0 };
        let awaited = if span.range.kind == RowKind::Data { sources(cx.shared, partition) } else { BTreeSet::new() };
        let is_chain = cx.shared.cluster.is_chain(partition.group);
        if !is_chain && !awaited.iter().all(|source| cx.shared.health.is_reachable(*source)) {
            return Err(Ending::Postponed);
        }

        let epoch = cx.shared.cluster.partition_epoch(partition.group, partition.id);
        let settled = chain.repair_base(cx, partition).unwrap_or(0);
        let bytes_max = cx.shared.config.hint_window_bytes.unbounded_shr(timeouts).max(1);
        let request = PageRequest { id, span: span.clone(), epoch, settled, bytes_max };
        for source in &awaited {
            cx.send(*source, Body::RangeRepair(RangeRepairMessage::Request(Box::new(request.clone()))));
        }
        cx.shared.losses.paused.extend(is_chain.then_some(partition));

        let has_copy = span.range.kind == RowKind::Chain && chain.has_log_in_memory(partition);
        let deadline = cx.instant() + awaited.iter().map(|source| timeout(cx, *source)).max().unwrap_or_default();
        let stage = Stage::Asking { id, awaited, deadline };
        let mut job = Self { restored: Restored { up_to, span }, epoch, records: BTreeMap::new(), has_copy, stage };
        job.end_asking_if_done(cx).map_or(Ok(job), Err)
    }

    pub(super) fn is_overdue(&self, cx: &Context<'_>) -> bool {
        matches!(self.stage, Stage::Asking { deadline, .. } if cx.instant() >= deadline || !self.is_current(cx))
    }

    pub(super) fn expects(&self, from: NodeId, reply_to: RequestId) -> bool {
        matches!(&self.stage, Stage::Asking { id, awaited, .. } if *id == reply_to && awaited.contains(&from))
    }

    pub(super) fn awaits(&self, wanted: StoreToken) -> bool {
        match self.stage {
            Stage::Asking { .. } => false,
            Stage::Measuring { token, .. } | Stage::ReadingRemains { token, .. } | Stage::Storing(token) => {
                token == wanted
            }
        }
    }

    pub(super) fn on_page(&mut self, cx: &mut Context<'_>, from: NodeId, page: Page) -> Option<Ending> {
        let (partition, span) = (self.partition(), self.restored.span.before(page.to));
        let bytes = page.rows.iter().map(|(key, record)| key.bytes().len() + record.len()).sum();
        cx.shared.rebuilds.on_received(cx.now.monotonic, cx.shared.config.rebuild_rate, bytes);
        for (key, record) in page.rows {
            let record =
                Record::decode(record).filter(|record| cx.shared.cluster.is_record_of(partition, &key, record));
            // A malformed page is treated as lost.
            let record = Record::joined(self.records.remove(key.bytes()), record?);
            self.records.insert(key.into_bytes(), record);
        }

        let is_in_sync = !cx.shared.cluster.replicas(partition.group, partition.id).needs_rebuild(from);
        self.restored.span = span;
        self.has_copy |= page.is_complete && is_in_sync;
        sometimes!(cx, !page.is_complete, "range repair: a source has lost the same rows");
        if let Stage::Asking { awaited, .. } = &mut self.stage {
            awaited.remove(&from);
        }
        self.end_asking_if_done(cx)
    }

    fn end_asking_if_done(&mut self, cx: &mut Context<'_>) -> Option<Ending> {
        let (partition, span) = (self.partition(), &self.restored.span);
        let is_chain = cx.shared.cluster.is_chain(partition.group);
        let is_waiting = matches!(&self.stage, Stage::Asking { awaited, .. } if !awaited.is_empty());
        if is_waiting && !(is_chain && self.has_copy) {
            return None;
        }
        if !self.is_current(cx) {
            return Some(Ending::Postponed);
        }

        // The members of a chain must agree on every key, and each has other remains.
        let may_decide =
            !is_chain || cx.shared.cluster.replicas(partition.group, partition.id).chain().head() == Some(cx.shared.me);
        if !(self.has_copy || may_decide && cx.shared.is_given_up(span)) {
            sometimes!(cx, "range repair: no replica can read the rows");
            return Some(Ending::NoCopy(span.clone()));
        }

        match span.range.kind == RowKind::Chain && !self.has_copy {
            true => self.measure(cx, Bytes::new(), 0),
            false => self.read_remains(cx, 0),
        }
        None
    }

    fn measure(&mut self, cx: &mut Context<'_>, from: Bytes, newest: u64) {
        let span = Span { range: RowRange { kind: RowKind::Data, ..self.restored.span.range }, from, to: None };
        self.stage = Stage::Measuring { token: scan(cx, span, SpanRows::All), newest };
    }

    fn read_remains(&mut self, cx: &mut Context<'_>, newest: u64) {
        self.stage = Stage::ReadingRemains { token: scan(cx, self.restored.span.clone(), SpanRows::Remains), newest };
    }

    pub(super) fn on_stored(
        &mut self,
        cx: &mut Context<'_>,
        chain: &mut Chain,
        outcome: StoreOutcome,
    ) -> Option<Ending> {
        match (&self.stage, outcome) {
            (Stage::Storing(_), StoreOutcome::Applied { .. }) => {
                sometimes!(cx, self.has_copy, "range repair: lost rows are restored");
                sometimes!(cx, !self.has_copy, "range repair: lost rows are given up");
                cx.shared.losses.on_restored(&self.restored);
                cx.shared.merkle.invalidate(self.partition());
                Some(Ending::Restored)
            }
            (_, StoreOutcome::Failed { .. }) => Some(Ending::Postponed),
            // An old value may be stored only in the epoch in which it was read; see `protocol/gc`.
            _ if !self.is_current(cx) => Some(Ending::Postponed),
            (&Stage::Measuring { newest, .. }, StoreOutcome::Scanned { rows, resume, .. }) => {
                let records = rows.iter().filter_map(|(_, value)| value.record());
                let newest = records.map(|record| record.summary().newest().hlc.as_ticks()).fold(newest, u64::max);
                match resume {
                    Some(last) => self.measure(cx, successor(&last), newest),
                    None => self.read_remains(cx, newest),
                }
                None
            }
            (&Stage::ReadingRemains { newest, .. }, StoreOutcome::Scanned { rows, resume, .. }) => {
                self.restored.span = self.restored.span.before(resume.map(|last| successor(&last)));
                let (first, fetched) = match self.restored.span.range.kind {
                    RowKind::Chain => {
                        let source = if self.has_copy { LogSource::Memory } else { LogSource::Newest(newest) };
                        let Some(steps) = chain.log_steps(cx, &self.restored.span, source) else {
                            return Some(Ending::Postponed);
                        };
                        steps
                    }
                    _ => (None, self.merges()),
                };
                self.store(cx, first, self.deletions(cx, rows).chain(fetched).collect());
                None
            }
            (stage, outcome) => unreachable!("{stage:?} cannot have the outcome {outcome:?}"),
        }
    }

    fn merges(&mut self) -> Vec<(Bytes, Step)> {
        let merge = |(key, record): (Bytes, Record)| {
            (key.clone(), Step::Merge { row: self.restored.span.range.row(key), record })
        };
        core::mem::take(&mut self.records).into_iter().map(merge).collect()
    }

    /// Deletes the remains that could be wrong. The others may hold a write that no source has.
    fn deletions(
        &self,
        cx: &Context<'_>,
        remains: Vec<(Bytes, RowValue)>,
    ) -> impl Iterator<Item = (Bytes, Step)> + use<> {
        let (range, has_copy) = (self.restored.span.range, self.has_copy);
        let (floor, is_chain) =
            (cx.shared.cluster.gc_floor(range.group, range.partition), cx.shared.cluster.is_chain(range.group));
        let is_suspect = move |value: &RowValue| match value {
            // The tombstone that has hidden such a value may be purged.
            RowValue::Record(record) => has_copy && (is_chain || record.has_value_up_to(floor)),
            RowValue::Bytes(_) => true,
        };
        let suspect = remains.into_iter().filter(move |(_, value)| is_suspect(value));
        suspect.map(move |(key, _)| (key.clone(), Step::Delete { row: range.row(key) }))
    }

    /// Stores the steps for as many keys of the span as fit in one WAL record, and `last` after them.
    fn store(&mut self, cx: &mut Context<'_>, last: Option<Step>, mut steps: Vec<(Bytes, Step)>) {
        steps.retain(|(key, _)| self.restored.span.contains(key));
        steps.sort_by(|(one, _), (other, _)| one.cmp(other));
        let mut bytes = last.as_ref().map_or(0, step_bytes);
        let excess = steps.iter().find(|(key, step)| {
            bytes += step_bytes(step);
            bytes > cx.shared.config.record_bytes_max as usize && *key != steps[0].0
        });
        self.restored.span = self.restored.span.before(excess.map(|(key, _)| key.clone()));

        let within = steps.into_iter().filter(|(key, _)| self.restored.span.contains(key));
        let more = within.map(|(_, step)| step).chain(last).collect();
        let steps = NonEmpty { first: Step::Restore(Box::new(self.restored.clone())), more };
        self.stage = Stage::Storing(cx.store(Owner::RangeRepair, StoreOp::Apply { steps }));
        cx.shared.merkle.invalidate(self.partition());
        // Later updates find the rows restored. If this write fails, the next page includes them.
        cx.shared.losses.paused.remove(&self.partition());
    }

    fn partition(&self) -> PartitionRef {
        self.restored.span.range.partition_ref()
    }

    fn is_current(&self, cx: &Context<'_>) -> bool {
        let partition = self.partition();
        cx.shared.cluster.partition_epoch(partition.group, partition.id) == self.epoch
            && !cx.shared.must_rebuild(partition)
    }
}

/// Returns the other replicas whose acknowledgements have counted.
fn sources(NodeState { cluster, me, .. }: &NodeState, partition: PartitionRef) -> BTreeSet<NodeId> {
    let replicas = cluster.replicas(partition.group, partition.id);
    let has_counted = |node: &NodeId| !replicas.needs_rebuild(*node) || cluster.is_in_sync_for_region(partition, *node);
    replicas.replicas().map(|slot| slot.node).filter(|node| node != me && has_counted(node)).collect()
}

fn timeout(cx: &Context<'_>, source: NodeId) -> Duration {
    match cx.shared.is_in_region(source) {
        true => cx.link(source).timeout(),
        false => cx.link(source).timeout() + remote_transfer_time(Config::VALUE_BYTES_LIMIT),
    }
}

fn scan(cx: &mut Context<'_>, span: Span, rows: SpanRows) -> StoreToken {
    let bytes_max = cx.shared.config.hint_window_bytes;
    cx.store(Owner::RangeRepair, StoreOp::ScanSpan { span: Box::new(span), rows, bytes_max })
}
