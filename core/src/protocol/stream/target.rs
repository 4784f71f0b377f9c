//! The target of streams: pulls several partitions at a time, within its windows, its rate limit and its share of time.
//!
//! State: one cursor row per partition, valid for one generation of the replica.

use super::pulls::{SentPull, SourceLoad, batch_bytes, has_room, time_share};
use crate::io::message::Body;
use crate::io::message::stream::{Batch, Pull, StreamMessage};
use crate::io::storage_op::{Step, StoreError, StoreOp, StoreOutcome};
use crate::state::context::{Context, NodeState};
use crate::types::codec;
use crate::types::coverage::sometimes;
use crate::types::id::{Epoch, Key, NodeId, Owner, PartitionRef, StoreToken};
use crate::types::limits::{Limit, Limits};
use crate::types::non_empty::NonEmpty;
use crate::types::row::{Row, RowKind, RowRange, RowValue};
use crate::types::time::{Duration, Instant};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StreamTarget {
    /// The generation of each new local replica, and whether its stream has ended.
    replicas: BTreeMap<PartitionRef, (Epoch, bool)>,
    waiting: VecDeque<PartitionRef>,
    streams: Vec<Stream>,
    wake_at: Option<Instant>,
    /// The next pull waits until this time, and delays the one after it by `time_owed`.
    pause_until: Instant,
    time_owed: Duration,
    /// Bytes of keys and values since the node started.
    pub(crate) received_bytes: u64,
    /// When the last batch was stored. Batches that wait for the same sync pay for it once.
    charged_until: Instant,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Stream {
    partition: PartitionRef,
    cursor: Cursor,
    /// Selects the source. It advances when one is silent.
    source_turn: usize,
    /// The source of the last pull, or the expected one before the first.
    source: NodeId,
    /// The pull whose batch is awaited.
    sent: Option<SentPull>,
    state: State,
}

/// The value of a cursor row, as postcard.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Cursor {
    generation: Epoch,
    after: Option<Key>,
    is_complete: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum State {
    Loading(StoreToken),
    /// The next pull is due at `at`, after `pulls` unanswered ones.
    Pulling {
        at: Instant,
        pulls: u32,
    },
    Storing {
        token: StoreToken,
        since: Instant,
        cursor: Cursor,
    },
}

impl StreamTarget {
    /// Notes which of these partitions have a new local replica.
    pub(crate) fn track(&mut self, shared: &NodeState, partitions: impl Iterator<Item = PartitionRef>) {
        for partition in partitions.filter(|partition| !shared.cluster.is_chain(partition.group)) {
            let replicas = shared.cluster.replicas(partition.group, partition.id);
            match replicas.pending_transfer(shared.me).filter(|_| replicas.needs_rebuild(shared.me)) {
                Some(generation) if self.replicas.get(&partition).is_some_and(|(known, _)| *known == generation) => {}
                Some(generation) => {
                    self.replicas.insert(partition, (generation, false));
                    self.waiting.push_back(partition);
                    self.wake_at = Some(Instant::ZERO);
                }
                None => drop(self.replicas.remove(&partition)),
            }
        }
    }

    /// Returns whether the rebuild of a partition still waits for its stream.
    pub(crate) fn is_streaming(&self, partition: PartitionRef) -> bool {
        self.replicas.get(&partition).is_some_and(|(_, has_ended)| !has_ended)
    }

    pub(super) fn check_invariants(&self, limits: &Limits) {
        assert!(self.streams.len() <= limits.get(Limit::Streams), "further partitions wait for a place");
        let streamed: BTreeSet<&PartitionRef> = self.streams.iter().map(|stream| &stream.partition).collect();
        assert_eq!(streamed.len(), self.streams.len(), "a partition has one stream, and so one cursor");
        let pending: BTreeSet<&PartitionRef> = streamed.into_iter().chain(&self.waiting).collect();
        assert!(pending.is_empty() || self.wake_at.is_some(), "unfinished streams keep their timer");
        let is_tracked = |partition| !self.is_streaming(partition) || pending.contains(&partition);
        assert!(self.replicas.keys().copied().all(is_tracked), "a rebuild never waits for a stream that will not run");
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.wake_at
    }

    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, is_serving: bool) {
        let now = cx.instant();
        if self.wake_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        let mut next = now + cx.shared.config.resend_interval;
        if is_serving {
            self.advance_streams(cx);
            self.start_streams(cx);
            let due = |stream: &Stream| if let State::Pulling { at, .. } = stream.state { Some(at) } else { None };
            let due = self.streams.iter().filter_map(due).map(|at| at.max(self.next_pull_at(cx)));
            // A pull that is due but was not sent waits for its window, which opens when a batch arrives.
            next = due.filter(|at| *at > now).fold(next, Instant::min);
        }
        if self.streams.is_empty() && self.waiting.is_empty() {
            cx.shared.stream_windows.clear();
        }
        self.wake_at = (!self.streams.is_empty() || !self.waiting.is_empty()).then_some(next);
    }

    fn next_pull_at(&self, cx: &Context<'_>) -> Instant {
        self.pause_until.max(cx.shared.rebuilds.next_request_at())
    }

    fn is_current(&self, stream: &Stream) -> bool {
        self.replicas.get(&stream.partition) == Some(&(stream.cursor.generation, false))
    }

    fn advance_streams(&mut self, cx: &mut Context<'_>) {
        let mut index = 0;
        while index < self.streams.len() {
            if self.advance(cx, index) {
                index += 1;
            } else {
                self.streams.remove(index);
            }
        }
    }

    /// Sends a stream's pull if it is due. Returns false if the stream gives up its place.
    fn advance(&mut self, cx: &mut Context<'_>, index: usize) -> bool {
        let stream = &self.streams[index];
        let State::Pulling { at, pulls } = stream.state else { return true };
        if !self.is_current(stream) {
            return false;
        }
        if stream.cursor.is_complete {
            self.replicas.insert(stream.partition, (stream.cursor.generation, true));
            return false;
        }
        if cx.instant() < at.max(self.next_pull_at(cx)) {
            return true;
        }
        let sources = sources(cx.shared, stream.partition);
        if sources.is_empty() || cx.shared.config.limits.is_reached(Limit::StreamPulls, pulls as usize) {
            self.waiting.push_back(stream.partition);
            return false;
        }
        let stream = &mut self.streams[index];
        if stream.sent.take().is_some() {
            sometimes!(cx, "stream: a source does not answer");
            stream.source_turn += 1;
        }
        let source = sources[stream.source_turn % sources.len()];
        stream.source = source;
        let Some(bytes_max) = batch_bytes(cx, source, self.load_of(source)) else { return true };
        let (stream, sent) = (&mut self.streams[index], SentPull::new(cx, source));
        let is_smallest = bytes_max as usize == cx.shared.config.limits.get(Limit::StreamBatchBytes);
        cx.shared.config.limits.record(Limit::StreamBatchBytes, is_smallest && stream.cursor.after.is_some());
        cx.send(source, Body::Stream(StreamMessage::Pull(stream.pull(cx.shared, bytes_max))));
        (stream.sent, stream.state) = (Some(sent), State::Pulling { at: sent.deadline(cx, pulls), pulls: pulls + 1 });
        self.pause_until = cx.instant() + core::mem::take(&mut self.time_owed);
        true
    }

    fn load_of(&self, source: NodeId) -> SourceLoad {
        let streams = || self.streams.iter().filter(|stream| stream.source == source);
        SourceLoad { streams: streams().count(), unanswered_pulls: streams().filter_map(|stream| stream.sent).count() }
    }

    fn start_streams(&mut self, cx: &mut Context<'_>) {
        for _ in 0..self.waiting.len() {
            let partition = self.waiting.pop_front().expect("the loop visits each waiting partition once");
            let Some(&(generation, false)) = self.replicas.get(&partition) else { continue };
            let (sources, source_turn) = (sources(cx.shared, partition), usize::from(partition.id.0));
            if sources.is_empty() && has_regional_source(cx.shared, partition) {
                // The rebuild can proceed, and must not wait for a region that is down.
                self.replicas.insert(partition, (generation, true));
                continue;
            }
            let is_ready = cx.is_screened(partition)
                && !cx.shared.damaged_partitions.contains_key(&partition)
                && !sources.is_empty()
                && self.streams.iter().all(|stream| stream.partition != partition);
            if !is_ready {
                self.waiting.push_back(partition);
                continue;
            }
            let source = sources[source_turn % sources.len()];
            if !has_room(cx, source, self.streams.len()) {
                return self.waiting.push_front(partition);
            }
            let state = State::Loading(cx.store(Owner::Stream, StoreOp::Read { row: cursor_row(partition) }));
            let cursor = Cursor { generation, after: None, is_complete: false };
            self.streams.push(Stream { partition, cursor, source_turn, source, sent: None, state });
        }
    }

    /// Updates the source's window, and restarts the timeouts of the batches that were queued behind this one.
    fn on_answered(&mut self, cx: &mut Context<'_>, answered: SentPull, bytes: usize) {
        answered.on_answered(cx, bytes);
        if !cx.link(answered.source).is_distant() {
            return;
        }
        for stream in &mut self.streams {
            if let (Some(sent), State::Pulling { at, pulls }) = (stream.sent, &mut stream.state)
                && sent.is_behind(&answered)
            {
                *at = sent.deadline(cx, *pulls);
            }
        }
    }

    pub(super) fn on_batch(&mut self, cx: &mut Context<'_>, from: NodeId, pull: &Pull, batch: Option<Batch>) {
        let is_awaited = |stream: &Stream| {
            matches!(stream.state, State::Pulling { .. })
                && self.is_current(stream)
                && !stream.cursor.is_complete
                && stream.pull(cx.shared, pull.bytes_max) == *pull
        };
        // A duplicate needs no action, and rows of an earlier epoch may have been deleted since.
        let Some(at) = self.streams.iter().position(is_awaited) else { return };
        if let Some(sent) = self.streams[at].sent.take().filter(|sent| sent.source == from) {
            self.on_answered(cx, sent, batch.as_ref().map_or(0, |batch| batch.rows.len()));
        }
        let (stream, PartitionRef { group, id: partition }) = (&mut self.streams[at], pull.partition);
        let rows = batch.as_ref().and_then(Batch::decode).unwrap_or_default();
        let are_valid = rows.iter().all(|(key, record)| cx.shared.cluster.is_record_of(pull.partition, key, record));
        let Some((batch, (last, _))) = batch.zip(rows.last()).filter(|_| are_valid) else {
            // Either there are no more rows, or the rebuild must fetch them from the other sources.
            (stream.cursor.is_complete, self.wake_at) = (true, Some(cx.instant()));
            return;
        };
        let cursor = Cursor { after: Some(last.clone()), is_complete: batch.is_last, ..stream.cursor };
        cx.shared.rebuilds.on_received(cx.now.monotonic, cx.shared.config.rebuild_rate, batch.rows.len());
        self.received_bytes +=
            rows.iter().map(|(key, record)| (key.bytes().len() + record.value_bytes()) as u64).sum::<u64>();
        let merges =
            rows.into_iter().map(|(key, record)| Step::Merge { row: Row::data(group, partition, key), record });
        let save_cursor = Step::Put { row: cursor_row(pull.partition), value: codec::encode(&cursor) };
        let steps = NonEmpty::of(merges.chain([save_cursor]).collect()).expect("the cursor is a step");
        stream.state =
            State::Storing { token: cx.store(Owner::Stream, StoreOp::Apply { steps }), since: cx.instant(), cursor };
    }

    pub(super) fn awaits(&self, token: StoreToken) -> bool {
        self.streams.iter().any(|stream| stream.awaits(token))
    }

    pub(super) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        let (now, resend) = (cx.instant(), cx.shared.config.resend_interval);
        let stream =
            self.streams.iter_mut().find(|stream| stream.awaits(token)).expect("the caller has checked the token");
        self.wake_at = Some(now);
        match (core::mem::replace(&mut stream.state, State::Pulling { at: now, pulls: 0 }), outcome) {
            (State::Loading(_), StoreOutcome::Found { value: Some(RowValue::Bytes(bytes)) }) => {
                let stored = postcard::from_bytes::<Cursor>(&bytes).ok();
                if let Some(cursor) = stored.filter(|stored| stored.generation == stream.cursor.generation) {
                    stream.cursor = cursor;
                }
            }
            // Without a cursor, the stream starts at the first key.
            (State::Loading(_), StoreOutcome::Found { .. } | StoreOutcome::Failed { .. }) => {}
            (State::Storing { since, cursor, .. }, StoreOutcome::Applied { .. }) => {
                sometimes!(cx, "stream: a batch is stored");
                stream.cursor = cursor;
                let busy = now.since(since.max(core::mem::replace(&mut self.charged_until, now)));
                let share = time_share(cx);
                let period = if share < 100 { busy.as_micros() * 100 / share } else { 0 };
                // Cap the pause: a stalled disk has already been idle.
                self.time_owed = self.time_owed + Duration::from_micros(period).min(resend);
            }
            // One unreadable row fails a whole batch. The rebuild stores records one by one.
            (State::Storing { .. }, StoreOutcome::Failed { error: StoreError::Corrupt }) => {
                stream.cursor.is_complete = true
            }
            (State::Storing { .. }, StoreOutcome::Failed { error: StoreError::Full | StoreError::Io }) => {
                stream.state = State::Pulling { at: now + cx.shared.config.request_timeout, pulls: 0 };
            }
            (state, outcome) => unreachable!("{state:?} cannot have the outcome {outcome:?}"),
        }
    }
}

impl Stream {
    fn awaits(&self, token: StoreToken) -> bool {
        matches!(self.state, State::Loading(issued) | State::Storing { token: issued, .. } if issued == token)
    }

    fn pull(&self, NodeState { cluster, .. }: &NodeState, bytes_max: u32) -> Pull {
        let epoch = cluster.partition_epoch(self.partition.group, self.partition.id);
        Pull { partition: self.partition, epoch, after: self.cursor.after.clone(), bytes_max }
    }
}

/// Returns the reachable in-sync replicas; only those of this node's region, if it has any, and the fast ones among those.
fn sources(shared: &NodeState, PartitionRef { group, id: partition }: PartitionRef) -> Vec<NodeId> {
    let NodeState { cluster, health, me, .. } = shared;
    let in_sync = cluster.replicas(group, partition).old_replicas().filter(|slot| slot.counted).map(|slot| slot.node);
    // A member with a broken disk cannot store the epoch of the move.
    let mut sources: Vec<NodeId> = in_sync.filter(|node| health.can_serve(*node)).collect();
    let rank = |node: &NodeId| (cluster.region(*node) != cluster.region(*me), !shared.health.is_preferred(*node));
    let best = sources.iter().map(rank).min();
    sources.retain(|node| Some(rank(node)) == best);
    sources
}

/// Returns whether a replica is reachable that is in sync only for its region. It serves a rebuild, but no stream.
fn has_regional_source(NodeState { cluster, health, me, .. }: &NodeState, partition: PartitionRef) -> bool {
    let mut others = cluster.replicas(partition.group, partition.id).replicas().map(|slot| slot.node);
    others.any(|node| node != *me && health.is_reachable(node) && cluster.is_in_sync_for_region(partition, node))
}

fn cursor_row(PartitionRef { group, id: partition }: PartitionRef) -> Row {
    RowRange { kind: RowKind::Progress, group, partition }.row(Bytes::from_static(b"streamed"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{PARTITION, assert_golden, key, stored};

    #[test]
    fn cursor_has_golden_bytes() {
        let cursor = Cursor { generation: Epoch(300), after: Some(key()), is_complete: true };
        assert_golden("stream_target", [("cursor", stored(&cursor_row(PARTITION), &codec::encode(&cursor)))]);
    }
}
