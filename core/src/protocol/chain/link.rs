//! A chain link: one member's replica of a partition, with the updates that it has accepted but not yet applied.

use super::early::EarlyUpdates;
use super::pending::{PendingUpdate, WriteState};
use super::read_queue::PendingReads;
use crate::cluster::ChainMembers;
use crate::io::message::{ChainId, ObservedValue};
use crate::types::chain_update::{ChainCheckpoint, Update, forget};
use crate::types::codec;
use crate::types::dedup::{ClientChanges, Clients, Verdict};
use crate::types::id::{Epoch, Key, NamedRequest, NodeId, RequestId};
use crate::types::limits::{Limit, Limits};
use crate::types::time::{Duration, Instant};
use crate::types::transaction::ChainWrite;
use crate::types::version::Content;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// This node's replica of one chain partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Link {
    /// Distinguishes this link from earlier ones for the same partition, whose storage completions must be ignored.
    pub(super) instance: u64,
    /// The replica's generation.
    pub(super) generation: Epoch,
    pub(super) chain: ChainId,
    pub(super) members: ChainMembers,
    pub(super) stage: LinkState,
    /// The checkpoint on disk.
    pub(super) checkpoint: ChainCheckpoint,
    /// The deduplication table of the applied updates.
    pub(super) clients: Clients,
    /// The checkpoint and table changes being written. At most one such write is in flight.
    pub(super) pending_checkpoint: Option<PendingCheckpoint>,
    /// All members have the updates up to this sequence number.
    pub(super) committed: u64,
    /// All updates up to this sequence number are on the local disk.
    pub(super) stored: u64,
    /// The unapplied updates: those after the checkpoint, without gaps.
    pub(super) updates: BTreeMap<u64, PendingUpdate>,
    /// Total bytes of `updates`.
    pub(super) unapplied_bytes: usize,
    /// For each key that `updates` changes, the sequence number of its latest change.
    newest: BTreeMap<Key, u64>,
    /// The results of recent requests, including those in `updates`.
    pub(super) requests: BTreeMap<RequestId, Verdict>,
    /// The results of the entries in `updates` that have a client-chosen id.
    pub(super) client_requests: BTreeMap<NamedRequest, Verdict>,
    /// The ids in `requests`, by sequence number.
    requests_by_sequence: BTreeMap<u64, RequestId>,
    /// Updates that arrived out of order.
    out_of_order: BTreeMap<u64, Update>,
    out_of_order_bytes: usize,
    /// Requests waiting for a read of their key, in arrival order.
    pub(super) awaiting_read: BTreeMap<Key, VecDeque<WriteRequest>>,
    pub(super) pending_reads: PendingReads,
    /// When the successor last responded, or was last sent an update while none was outstanding.
    pub(super) successor_seen_at: Instant,
    /// The last update sent to the successor. The next field is the last one that it reported receiving.
    pub(super) sent_up_to: u64,
    pub(super) successor_received: u64,
    /// The last update that the successor reported as durable.
    pub(super) successor_stored: u64,
    /// Stored as an option, which is what node recordings of release 0.2.0 have in this place.
    #[serde(with = "codec::none_if_default")]
    pub(super) flow: Flow,
    /// The earliest time to resend the uncommitted updates.
    pub(super) resend_at: Instant,
    /// When updates were last applied to the data rows.
    pub(super) applied_at: Instant,
    /// Since when update writes, or the reads that they need, have been failing on the local disk.
    pub(super) failing_since: Option<Instant>,
    /// The pending fetch of a joining successor: its id, the sequence number above which it needs writes, and the key
    /// to resume after.
    pub(super) pending_fetch: Option<(NodeId, u64, Option<Key>)>,
}

/// The state of a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum LinkState {
    /// The update log is being loaded from disk.
    Opening,
    /// The replica is fetching the writes that it missed.
    Joining(Joining),
    /// The replica has every acknowledged update.
    Open,
    /// Part of the replica is unreadable.
    Damaged,
    /// The log is loaded, and the predecessor has yet to say which of the last updates belong to the chain.
    Verifying,
    /// The replica takes updates, but serves nothing until it is known to have lost none.
    Comparing(Comparison),
}

/// The progress of a restarted member's comparison in one epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Comparison {
    /// The members that have not answered, and when they were last asked.
    pub(super) awaited: BTreeSet<NodeId>,
    pub(super) asked_at: Instant,
    /// The updates up to this sequence number may have been acknowledged.
    pub(super) required_up_to: u64,
}

/// The progress of a joining replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Joining {
    /// The replica has all writes up to this sequence number.
    pub(super) above: u64,
    /// Whether the updates that it never saw committed, and the rows that it cannot keep, have been deleted.
    pub(super) is_cleared: bool,
    /// Whether the base checkpoint is durable, so that it accepts updates. Earlier updates are covered by the fetched
    /// rows.
    pub(super) has_base: bool,
    /// The last key fetched. `has_all_rows` is set after the final chunk.
    pub(super) resume_after: Option<Key>,
    pub(super) has_all_rows: bool,
    /// The replica must have all updates up to this sequence number before it serves.
    pub(super) required_up_to: u64,
    /// The send time of the outstanding fetch request, if any.
    pub(super) requested_at: Option<Instant>,
    /// The wait before the fetch is resent. It grows with each retry, since the predecessor may be overloaded.
    pub(super) backoff: Duration,
    /// Whether a fetched chunk is being written.
    pub(super) is_writing: bool,
    /// The progress of an interrupted transfer.
    pub(super) copied: Option<CopiedKeys>,
}

/// The keys up to `last_key` have all writes up to the sequence number `up_to`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CopiedKeys {
    pub(super) last_key: Key,
    pub(super) up_to: u64,
}

/// A checkpoint being written, with the accompanying changes to the deduplication table.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PendingCheckpoint {
    pub(super) checkpoint: ChainCheckpoint,
    pub(super) clients: ClientChanges,
}

/// A write request that has no sequence number yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct WriteRequest {
    pub(super) from: NodeId,
    pub(super) request_id: RequestId,
    pub(super) named: Option<NamedRequest>,
    pub(super) write: ChainWrite,
}

/// What delays the flow of updates through a link.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Flow {
    /// The first update that is durable here but not on the successor, and since when.
    pub(super) successor_lag: Option<(u64, Instant)>,
    /// How long the bytes in transit may delay the successor's response, as of the last check.
    pub(super) transit: Duration,
    /// How long the last update took to become durable here.
    pub(super) write_time: Duration,
    /// Whether the chain is about to change its order. The head sequences no updates meanwhile.
    pub(super) is_reordering: bool,
    /// Whether the last write was too fast to overlap it with those of the other members.
    pub(super) is_disk_fast: bool,
    pub(super) early: EarlyUpdates,
    /// Whether the successor has dropped updates because it lacked the epoch, and has not reported its progress since.
    pub(super) has_dropped_updates: bool,
}

impl Link {
    pub(super) fn new(instance: u64, generation: Epoch, chain: ChainId, members: ChainMembers, now: Instant) -> Self {
        Self {
            instance,
            generation,
            chain,
            members,
            stage: LinkState::Opening,
            checkpoint: ChainCheckpoint::default(),
            clients: Clients::default(),
            pending_checkpoint: None,
            committed: 0,
            stored: 0,
            updates: BTreeMap::new(),
            unapplied_bytes: 0,
            newest: BTreeMap::new(),
            requests: BTreeMap::new(),
            client_requests: BTreeMap::new(),
            requests_by_sequence: BTreeMap::new(),
            out_of_order: BTreeMap::new(),
            out_of_order_bytes: 0,
            awaiting_read: BTreeMap::new(),
            pending_reads: PendingReads::default(),
            successor_seen_at: now,
            sent_up_to: 0,
            successor_received: 0,
            successor_stored: 0,
            flow: Flow::default(),
            resend_at: now,
            applied_at: now,
            failing_since: None,
            pending_fetch: None,
        }
    }

    /// Returns the sequence number of the last accepted update.
    pub(super) fn last_sequence(&self) -> u64 {
        self.updates.last_key_value().map_or(self.checkpoint.settled, |(sequence, _)| *sequence)
    }

    /// Returns whether `me` is the chain's only serving member.
    pub(super) fn is_alone(&self, me: NodeId) -> bool {
        self.members.serving == [me]
    }

    /// Returns whether the replica takes updates from its predecessor.
    pub(super) fn accepts_updates(&self) -> bool {
        match &self.stage {
            LinkState::Open | LinkState::Comparing(_) => true,
            LinkState::Joining(joining) => joining.has_base,
            LinkState::Opening | LinkState::Verifying | LinkState::Damaged => false,
        }
    }

    /// Returns the bytes of the durable updates that the successor is not known to have.
    pub(super) fn unreceived_bytes(&self) -> usize {
        let unreceived = self.updates.range(self.committed.max(self.successor_received) + 1..);
        unreceived.take_while(|(at, _)| **at <= self.stored).map(|(_, entry)| entry.update.bytes()).sum()
    }

    /// Returns the bytes of the durable updates that are not committed.
    pub(super) fn uncommitted_bytes(&self) -> usize {
        let uncommitted = self.updates.range(self.committed + 1..).take_while(|(at, _)| **at <= self.stored);
        uncommitted.map(|(_, entry)| entry.update.bytes()).sum()
    }

    /// Appends the next update.
    pub(super) fn append(&mut self, update: Update, requester: Option<(NodeId, Option<ObservedValue>)>) {
        let sequence = update.sequence();
        assert!(sequence == self.last_sequence() + 1, "updates must be consecutive");
        self.record_result(&update);
        self.client_requests.extend(update.named.map(|named| (named, Verdict::of_update(&update))));
        if update.content.is_some() {
            self.newest.insert(update.key.clone(), sequence);
        }
        self.unapplied_bytes += update.bytes();
        self.updates.insert(sequence, PendingUpdate::new(update, requester));
    }

    /// Returns the accepted or early update with a sequence number.
    pub(super) fn entry_mut(&mut self, at: u64) -> Option<&mut PendingUpdate> {
        self.updates.get_mut(&at).or_else(|| self.flow.early.updates.get_mut(&at))
    }

    /// Returns whether a head must not sequence updates for now.
    pub(super) fn is_paused(&self) -> bool {
        self.flow.is_reordering || !self.flow.early.updates.is_empty()
    }

    /// Records a request's result for deduplication.
    fn record_result(&mut self, update: &Update) {
        self.requests.insert(update.request_id, Verdict::of_update(update));
        self.requests_by_sequence.insert(update.sequence(), update.request_id);
    }

    /// Loads an update that has been applied. Its client's row may lack the fingerprint.
    pub(super) fn load_applied(&mut self, update: &Update) {
        self.record_result(update);
        if let Some(results) = update.named.and_then(|named| self.clients.results_mut(&named.client)) {
            results.add_fingerprint(update);
        }
    }

    /// Returns an incoming update if it is the next in sequence. Otherwise buffers it, space permitting, and returns
    /// `None`.
    pub(super) fn accept_or_buffer(&mut self, update: Update, limits: &Limits) -> Option<Update> {
        if update.sequence() == self.last_sequence() + 1 {
            return Some(update);
        }
        self.buffer(update, limits);
        None
    }

    /// Keeps an update that cannot be accepted yet, space permitting.
    pub(super) fn buffer(&mut self, update: Update, limits: &Limits) {
        let sequence = update.sequence();
        if sequence > self.last_sequence()
            && !limits.is_exceeded(Limit::OutOfOrderBytes, self.out_of_order_bytes + update.bytes())
        {
            self.out_of_order_bytes += update.bytes();
            if let Some(before) = self.out_of_order.insert(sequence, update) {
                self.out_of_order_bytes -= before.bytes();
            }
        }
    }

    /// Removes and returns the next update in sequence, if it is buffered.
    pub(super) fn pop_buffered(&mut self) -> Option<Update> {
        let last = self.last_sequence();
        while let Some(entry) = self.out_of_order.first_entry().filter(|entry| *entry.key() <= last + 1) {
            let update = entry.remove();
            self.out_of_order_bytes -= update.bytes();
            if update.sequence() == last + 1 {
                return Some(update);
            }
        }
        None
    }

    /// Discards the out-of-order updates, because the predecessor may have changed.
    pub(super) fn clear_buffered(&mut self) {
        (self.out_of_order_bytes, self.out_of_order) = (0, BTreeMap::new());
    }

    /// Returns the latest unapplied update that changes a key.
    pub(super) fn newest(&self, key: &Key) -> Option<&Update> {
        self.newest.get(key).map(|sequence| &self.updates[sequence].update)
    }

    /// Returns the latest unapplied update of each key that has one.
    pub(super) fn newest_updates(&self) -> impl Iterator<Item = &Update> {
        self.newest.values().map(|sequence| &self.updates[sequence].update)
    }

    /// Returns the latest committed but unapplied update that changes a key.
    pub(super) fn newest_committed(&self, key: &Key) -> Option<&Update> {
        let last = *self.newest.get(key)?;
        if last <= self.committed {
            return Some(&self.updates[&last].update);
        }
        let changes_key = |update: &&Update| update.key == *key && update.content.is_some();
        self.updates.range(..=self.committed).rev().map(|(_, entry)| &entry.update).find(changes_key)
    }

    /// Returns whether each key with a pending update exists. An update that is not known here to be committed may have
    /// been acknowledged already or may never be, so an uncommitted write counts and an uncommitted delete does not.
    pub(super) fn unapplied_keys(&self) -> BTreeMap<Key, bool> {
        let changes = self.updates.iter().filter_map(|(sequence, PendingUpdate { update, .. })| {
            let exists = matches!(update.content.as_ref()?, Content::Value(_));
            (exists || *sequence <= self.committed).then(|| (update.key.clone(), exists))
        });
        let mut keys = BTreeMap::new();
        // In order, so that the last change of a key wins.
        keys.extend(changes);
        keys
    }

    /// Returns whether enough updates have accumulated for the next write to apply them. Batching lets one checkpoint
    /// cover many updates.
    pub(super) fn should_apply(&self, limits: &Limits) -> bool {
        limits.is_reached(Limit::UnappliedUpdates, (self.committed - self.checkpoint.settled) as usize)
            || limits.is_reached(Limit::UnappliedBytes, self.unapplied_bytes)
    }

    /// Returns the checkpoint that results from applying all updates up to `settled`.
    pub(super) fn checkpoint_at(&self, settled: u64, limits: &Limits) -> PendingCheckpoint {
        let mut checkpoint = ChainCheckpoint { settled, ..self.checkpoint.clone() };
        let evicted = self.requests_by_sequence.range(..=settled.saturating_sub(limits.get(Limit::ChainStubs) as u64));
        evicted.for_each(|(_, request_id)| forget(&mut checkpoint.forgotten, request_id));
        let applied = self.updates.range(..=settled).map(|(_, entry)| &entry.update);
        let mut clients = self.clients.plan_changes(applied.clone(), &mut checkpoint.strangers, limits);
        for update in applied {
            if let Some(Some(results)) = update.named.and_then(|named| clients.get_mut(&named.client)) {
                results.add_fingerprint(update);
            }
        }
        PendingCheckpoint { checkpoint, clients }
    }

    /// Installs a checkpoint that has become durable, and drops the updates that it covers.
    pub(super) fn install_checkpoint(
        &mut self,
        PendingCheckpoint { checkpoint, clients }: PendingCheckpoint,
        limits: &Limits,
    ) {
        self.clients.apply(clients);
        for sequence in self.checkpoint.settled + 1..=checkpoint.settled {
            // A replica that has just joined does not hold these updates.
            let Some(entry) = self.updates.remove(&sequence) else { continue };
            self.unapplied_bytes -= entry.update.bytes();
            if let Some(named) = &entry.update.named {
                self.client_requests.remove(named);
            }
            if self.newest.get(&entry.update.key) == Some(&sequence) {
                self.newest.remove(&entry.update.key);
            }
        }
        let stubs = limits.get(Limit::ChainStubs) as u64;
        let kept = self.requests_by_sequence.split_off(&(checkpoint.settled.saturating_sub(stubs) + 1));
        for request_id in core::mem::replace(&mut self.requests_by_sequence, kept).values() {
            self.requests.remove(request_id);
        }
        self.checkpoint = checkpoint;
    }

    /// Returns whether the link needs periodic checks even without new requests.
    pub(super) fn has_work(&self) -> bool {
        self.stage != LinkState::Open
            || !self.updates.is_empty()
            || self.pending_reads.has_pending()
            || !self.awaiting_read.is_empty()
            || self.is_paused()
    }

    /// Discards all unapplied updates and the recorded results.
    pub(super) fn drop_updates(&mut self) {
        (self.updates, self.newest, self.unapplied_bytes) = Default::default();
        (self.requests, self.requests_by_sequence, self.client_requests, self.clients) = Default::default();
        (self.committed, self.stored) = (self.checkpoint.settled, self.checkpoint.settled);
    }

    /// Returns the ids of the requests whose results are recorded.
    pub(super) fn recorded_requests(&self) -> impl Iterator<Item = &RequestId> {
        self.requests.keys()
    }

    /// Updates the record of how long the successor has been lagging.
    pub(super) fn track_lag(&mut self, now: Instant) {
        let successor_stored = self.successor_stored.max(self.committed);
        self.flow.successor_lag = self.flow.successor_lag.filter(|(first, _)| successor_stored < *first);
        if self.stored > successor_stored {
            self.flow.successor_lag.get_or_insert((successor_stored + 1, now));
        }
    }

    /// Returns the updates whose write failed, and marks them as being written again.
    pub(super) fn take_failed(&mut self) -> Vec<u64> {
        if self.failing_since.is_none() {
            return Vec::new();
        }
        let failed = self.updates.iter_mut().filter(|(_, entry)| entry.disk == WriteState::Failed);
        failed.map(|(sequence, entry)| (entry.disk = WriteState::Writing, *sequence).1).collect()
    }

    /// Returns whether a joining replica has caught up and has persisted that fact.
    pub(super) fn is_join_durable(&self) -> bool {
        self.has_caught_up() && self.checkpoint.lacks.is_none()
    }

    /// Returns whether a joining replica has caught up, even if that is not persisted yet.
    pub(super) fn has_caught_up(&self) -> bool {
        matches!(&self.stage, LinkState::Joining(joining) if joining.has_all_rows && self.stored >= joining.required_up_to)
    }

    pub(super) fn check_invariants(&self) {
        assert!(self.checkpoint.settled <= self.committed || self.stage != LinkState::Open);
        assert!(
            self.committed <= self.stored && self.stored <= self.last_sequence(),
            "expected committed <= stored <= last accepted"
        );
        assert!(self.updates.first_key_value().is_none_or(|(first, _)| *first == self.checkpoint.settled + 1));
        assert!(self.updates.len() as u64 == self.last_sequence() - self.checkpoint.settled);
        let early = self.flow.early.updates.keys();
        assert!(
            early.zip(self.last_sequence() + 1..).all(|(at, next)| *at == next),
            "early updates follow without a gap"
        );
        assert!(self.unapplied_bytes == self.updates.values().map(|entry| entry.update.bytes()).sum::<usize>());
    }
}
