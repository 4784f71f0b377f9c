//! Node storage: a write-ahead log (WAL) in front of a sorted tree. Used by hosts, not by the protocols.
//!
//! [`Store::submit`] appends an operation to the log as one record. Once its batch is durable, [`Store::committed`]
//! applies the operations in log order, writes the results and their log position to the tree in one batch, and only
//! then reports completion. Reads and scans see only applied rows, so everything a node returns is durable.
//!
//! | file | contents |
//! |---|---|
//! | `tree` | the interface to the sorted tree, and how scans are paginated |
//! | `step` | the only implementation of each step's effect on rows |
//! | `buffer` | the rows that a batch of steps has changed |
//! | `index` | the rows of a partition's index: Merkle leaves, entry hashes and tombstones |
//! | `index_update`, `index_cache`, `index_check` | their maintenance, caching and verification |
//! | `operand` | the encoding of an operation as a log record |
//! | `replay`, `replay_losses` | recovery, and the rows that it cannot restore |
//! | `failed_writes` | the writes that must wait because a replay could still apply a failed one |
//! | `map` | an in-memory tree, also usable as a store without a log |
//!
//! State: the log, the tree, and the operations waiting for their batch. Recovery reads the tree's flushed position and
//! replays the log from there.
//!
//! Replay must give the result of the first execution. A transient read error is therefore no outcome of a logged
//! operation: the store stalls until [`Store::retry`] has applied it.
//!
//! If the log has lost acknowledged state, [`Opened::lost`] reports it and the caller decides what to do. The node must
//! not serve from that disk.

mod buffer;
mod expiry_index;
mod failed_writes;
mod index;
mod index_cache;
mod index_check;
#[cfg(test)]
mod index_tests;
mod index_update;
mod map;
mod operand;
mod replay;
mod replay_losses;
mod step;
mod tree;

pub(crate) use expiry_index::{decode_expiry_entry, decode_expiry_time};
pub use index::{HashUpdate, header_row};
pub(crate) use index::{
    decode_hash_entry, decode_leaf, decode_tombstone_count, decode_tombstone_entry, hash_entry_scan, header_scan,
    is_index_complete, leaves_scan, tombstone_count_row, tombstone_scan,
};
pub use index_check::{IndexStatus, check_index};
pub use map::MapTree;
pub use tree::{Piece, Tree, TreeBatch};

use crate::io::storage_op::{
    DurableState, Fact, LostRows, SCAN_BYTES_MAX, Step, StepOutcome, StoreError, StoreOp, StoreOutcome,
};
use crate::storage::wal::{self, Batch, BatchId, Committed, Disk, DiskError, Log, Lost, Prepare, Prepared, SegmentId};
use crate::types::chain_update::Update;
use crate::types::coverage::{Reached, sometimes};
use crate::types::id::{LogPosition, StoreToken};
use crate::types::limits::Limits;
use crate::types::non_empty::NonEmpty;
use crate::types::row::{RowKind, RowRange, RowValue};
use crate::types::version::Content;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;
use failed_writes::FailedWrites;
use index_cache::CachedTree;
use replay::Replay;
use serde::{Deserialize, Serialize};
use step::Changes;

/// The result of recovering a store.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "check `lost`, or data loss goes unnoticed"]
pub struct Opened {
    /// The durable node state to recover from.
    pub facts: DurableState,
    /// The last position in the log.
    pub recovered: LogPosition,
    /// Number of records replayed.
    pub replayed: u64,
    /// Acknowledged state that is no longer readable. If this is not empty, treat the disk as lost and start with empty
    /// state.
    pub lost: Vec<Lost>,
    /// The torn tail that was truncated, if any. It contained nothing acknowledged.
    pub cut: Option<wal::TornTail>,
}

/// An error while opening a store. Data that was readable before is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenError {
    /// The log could not be opened.
    Log(wal::OpenError),
    /// The tree could not be opened, or failed during replay.
    Tree(StoreError),
    /// A log record is intact but cannot be decoded: another version wrote it.
    Record {
        /// The record's position in the log.
        position: LogPosition,
    },
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log(error) => write!(f, "cannot open the log: {error}"),
            Self::Tree(error) => write!(f, "cannot open the tree: {error}"),
            Self::Record { position } => {
                write!(f, "log record {position} has an unknown format; it may have been written by a newer version")
            }
        }
    }
}
impl core::error::Error for OpenError {}

/// The disk or the tree failed. No further writes are acknowledged, and the node must recover from its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stopped;

impl fmt::Display for Stopped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a disk write failed; no further writes are acknowledged until the node recovers from its disk")
    }
}
impl core::error::Error for Stopped {}

/// A write-ahead log and the tree it is applied to. See the module documentation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Store<T> {
    log: Log,
    tree: CachedTree<T>,
    /// The last log position applied to the tree.
    applied: LogPosition,
    waiting: VecDeque<PendingOperation>,
    /// The disk is full, so writes that need space are rejected.
    is_full: bool,
    reached: Reached,
    failed: FailedWrites,
    #[serde(skip)]
    limits: Limits,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct PendingOperation {
    position: LogPosition,
    token: StoreToken,
    steps: NonEmpty<Step>,
}

impl<T: Tree> Store<T> {
    /// Recovers a store from the log on `disk` and from `tree`.
    ///
    /// # Errors
    /// Returns [`OpenError`] if recovery fails. Retry, or treat the disk as lost.
    pub fn open<D: Disk + ?Sized>(disk: &mut D, tree: T, options: wal::Options) -> Result<(Self, Opened), OpenError> {
        Self::open_with_limits(disk, tree, options, Limits::default())
    }

    /// Like [`Self::open`], for a node with lowered limits.
    ///
    /// # Errors
    /// As for [`Self::open`].
    pub fn open_with_limits<D: Disk + ?Sized>(
        disk: &mut D,
        tree: T,
        options: wal::Options,
        limits: Limits,
    ) -> Result<(Self, Opened), OpenError> {
        let applied = tree.cut().map_err(OpenError::Tree)?.max(LogPosition(options.counts_from));
        let flushed_facts = facts(&tree).map_err(OpenError::Tree)?;
        let tree = CachedTree::open(tree, &flushed_facts).map_err(OpenError::Tree)?;
        let mut replay = Replay::new(tree, applied, Changes::with_seed(options.salt, &limits));
        let (log, recovered) =
            Log::open(disk, options, applied, &mut |record| replay.apply_record(record)).map_err(OpenError::Log)?;
        let (tree, applied, mut reached) = replay.finish()?;
        let wal::Recovered { last, records, lost, cut } = recovered;
        sometimes!(reached, records > 0 && last.0 > records, "store: replay starts after the tree's flushed position");
        sometimes!(reached, records == 0 && last > LogPosition::ZERO, "store: nothing to replay");
        let facts = facts(&tree).map_err(OpenError::Tree)?;
        let opened = Opened { facts, recovered: last, replayed: records, lost, cut };
        let failed = FailedWrites::default();
        Ok((Self { log, tree, applied, waiting: VecDeque::new(), is_full: false, reached, failed, limits }, opened))
    }

    /// Sets the limits again in a store that has been deserialized.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Submits an operation. Reads, scans and writes that are not logged return their outcome immediately. All other
    /// writes complete in [`Self::committed`].
    ///
    /// # Panics
    /// Panics if the steps of an operation span two partitions, or do not match the kinds of their rows.
    pub fn submit(&mut self, token: StoreToken, op: StoreOp) -> Option<StoreOutcome> {
        let steps = match op {
            // The log has stopped, and the host is about to recover this node.
            StoreOp::Apply { .. } if self.log.is_stopped() => {
                return Some(StoreOutcome::Failed { error: StoreError::Io });
            }
            StoreOp::Apply { steps } => steps,
            op => return Some(read(&self.tree.inner, &op, self.applied)),
        };
        if self.failed.conflicts_with(&steps) {
            sometimes!(self.reached, "store: a write waits for a flush after a failed one");
            self.failed.request_flush(self.applied);
            return Some(StoreOutcome::Failed { error: StoreError::Io });
        }
        if self.is_full {
            let grows = steps.iter().any(needs_space);
            sometimes!(self.reached, !grows, "store: a full disk accepts a deletion or a node-local row");
            if let Some(done) = grows.then(|| already_stored(&self.tree, &steps)).flatten() {
                sometimes!(self.reached, "store: a full disk acknowledges a write it already has");
                return Some(StoreOutcome::Applied { done, at: self.applied });
            }
            if grows {
                sometimes!(self.reached, "store: a full disk rejects a write before logging it");
                return Some(StoreOutcome::Failed { error: StoreError::Full });
            }
        }
        let position = operand::append(&mut self.log, &steps);
        self.waiting.push_back(PendingOperation { position, token, steps });
        None
    }

    /// Returns the outcome of `steps` if the tree already holds all of their data durably, so that nothing needs to be
    /// logged. Otherwise returns `None`.
    pub fn holds(&self, steps: &NonEmpty<Step>) -> Option<StoreOutcome> {
        already_stored(&self.tree, steps).map(|done| StoreOutcome::Applied { done, at: self.applied })
    }

    /// Sets whether the disk is full. While it is, writes that need space are rejected and have no effect.
    ///
    /// Reads, deletions and writes to node-local rows continue. Otherwise a full node could neither free space nor
    /// persist its protocol state.
    pub fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
        if !is_full {
            self.log.on_space_available();
        }
    }

    /// Returns whether writes are rejected because the disk is full.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// Seals all waiting operations into one batch, unless the store is stalled. See [`Log::seal`].
    pub fn seal(&mut self) -> Option<Batch> {
        if self.is_stalled() { None } else { self.log.seal() }
    }

    /// Returns the steps of each operation that is not applied yet, in log order. Those of a sealed batch come first,
    /// one operation per record.
    pub fn waiting(&self) -> impl Iterator<Item = &NonEmpty<Step>> {
        self.waiting.iter().map(|operation| &operation.steps)
    }

    /// Seals a commit marker, which proves the last batch durable when the log is idle. See [`Log::seal_commit_marker`].
    pub fn seal_commit_marker(&mut self) -> Option<Batch> {
        if self.is_stalled() { None } else { self.log.seal_commit_marker() }
    }

    /// Returns whether a commit marker is due. See [`Self::seal_commit_marker`].
    pub fn is_commit_marker_due(&self) -> bool {
        self.log.is_commit_marker_due() && !self.is_stalled()
    }

    /// Returns a segment to preallocate, if one is needed. See [`Log::prepare`].
    pub fn prepare(&mut self) -> Option<Prepare> {
        self.log.prepare()
    }

    /// Reports the result of a segment preallocation. See [`Log::prepared`].
    pub fn prepared(&mut self, result: Result<(), DiskError>) -> Prepared {
        self.log.prepared(result)
    }

    /// Handles completion of the batch in flight and applies the operations it made durable. Appends each finished
    /// operation, successful or not, to `completed` in log order. A transient read error leaves the store stalled.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the disk or the tree failed. The caller must acknowledge nothing and recover from the
    /// disk.
    pub fn committed(
        &mut self,
        batch: BatchId,
        result: Result<(), DiskError>,
        completed: &mut Vec<(StoreToken, StoreOutcome)>,
    ) -> Result<(), Stopped> {
        match self.log.committed(batch, result) {
            Committed::Synced(position) => self.apply(position, completed),
            Committed::Refused(synced) => {
                assert!(self.waiting.front().is_none_or(|waiting| waiting.position > synced));
                sometimes!(
                    self.reached,
                    self.waiting.len() > 1,
                    "store: a full disk rejects multiple operations at once"
                );
                self.fail_waiting(StoreError::Full, completed);
                Ok(())
            }
            Committed::Stopped(_) => Err(Stopped),
        }
    }

    /// Returns whether a durable operation could not be applied because of a transient read error. No write completes
    /// until [`Self::retry`] succeeds.
    pub fn is_stalled(&self) -> bool {
        self.waiting.front().is_some_and(|waiting| waiting.position <= self.log.synced())
    }

    /// Continues to apply the durable operations of a stalled store.
    ///
    /// # Errors
    /// As for [`Self::committed`].
    pub fn retry(&mut self, completed: &mut Vec<(StoreToken, StoreOutcome)>) -> Result<(), Stopped> {
        self.apply(self.log.synced(), completed)
    }

    /// Fails every waiting operation with an indeterminate outcome, because nothing more will be written. For a host
    /// that keeps serving reads after [`Stopped`].
    pub fn abort_pending(&mut self, completed: &mut Vec<(StoreToken, StoreOutcome)>) {
        self.fail_waiting(StoreError::Io, completed);
    }

    /// Fails all waiting operations, except write-backs from reads whose data is already stored.
    fn fail_waiting(&mut self, error: StoreError, completed: &mut Vec<(StoreToken, StoreOutcome)>) {
        for PendingOperation { token, steps, .. } in core::mem::take(&mut self.waiting) {
            completed.push((token, self.holds(&steps).unwrap_or(StoreOutcome::Failed { error })));
        }
    }

    fn apply(&mut self, synced: LogPosition, completed: &mut Vec<(StoreToken, StoreOutcome)>) -> Result<(), Stopped> {
        let count = self.waiting.iter().take_while(|waiting| waiting.position <= synced).count();
        if count == 0 {
            // The batch is only a commit marker. There is nothing to apply, and the tree's position may lag.
            sometimes!(self.reached, "store: a batch has no records");
            return Ok(());
        }
        let operations = self.waiting.range(..count).map(|operation| &operation.steps);
        let mut changes = Changes::for_operations(self.log.salt(), &self.limits, operations);
        let mut before = self.applied;
        completed.reserve(count);
        for _ in 0..count {
            let &PendingOperation { token, ref steps, position } = &self.waiting[0];
            step::write_off(&mut self.tree, &mut changes, steps, [before, position]).map_err(|_| Stopped)?;
            let is_restore = step::begin_restore(&mut self.tree, &mut changes, steps, before).map_err(|_| Stopped)?;
            let result = match self.failed.conflicts_with(steps) {
                true => Err(StoreError::Corrupt),
                false => step::apply(&self.tree, &mut changes, steps),
            };
            if is_restore {
                self.tree.end_restore(result.is_ok().then_some(position)).map_err(|_| Stopped)?;
            }
            let outcome = match result {
                Ok(done) => StoreOutcome::Applied { done, at: position },
                Err(error @ StoreError::Corrupt) => {
                    self.failed.insert(steps, position);
                    StoreOutcome::Failed { error }
                }
                Err(StoreError::Io | StoreError::Full) => break,
            };
            completed.push((token, outcome));
            self.waiting.pop_front();
            before = position;
        }
        sometimes!(self.reached, before < synced, "store: a transient read error stalls a durable write");
        sometimes!(self.reached, !self.waiting.is_empty(), "store: more operations wait behind the committed batch");
        self.reached.join(changes.take_reached());
        if before > self.applied {
            self.tree
                .apply_with_hashes(changes.take(before), changes.hash_updates.as_deref_mut().unwrap_or_default())
                .map_err(|_| Stopped)?;
            self.applied = before;
        }
        Ok(())
    }

    /// Releases the log up to `applied`, which the tree has flushed durably. Returns the segments for the host to
    /// delete.
    pub fn flushed(&mut self, applied: LogPosition) -> Vec<SegmentId> {
        self.failed.on_flushed(applied);
        let mut surplus = self.log.release(applied);
        // The flush has taken space, and would otherwise return none for the compaction that frees the disk.
        if self.is_full {
            surplus.extend(self.log.release_spares());
        }
        surplus
    }

    /// Returns whether the host should flush the tree soon. After a write has failed on corrupt data, those that depend
    /// on it are refused until a flush.
    pub fn needs_flush(&self) -> bool {
        self.failed.needs_flush()
    }

    /// Returns the coverage points that the store and the log reached since the last call.
    pub fn take_reached(&mut self) -> Reached {
        let mut reached = self.reached.take();
        reached.join(self.log.take_reached());
        reached
    }

    /// Returns the last applied position, which is what reads and scans see.
    pub fn applied(&self) -> LogPosition {
        self.applied
    }

    /// Returns the durable log position, as advertised to peers.
    pub fn synced(&self) -> LogPosition {
        self.log.synced()
    }

    /// Returns the log segments that recovery would read.
    pub fn segments(&self) -> impl Iterator<Item = SegmentId> {
        self.log.segments()
    }

    /// Returns the number of log bytes not yet released.
    pub fn log_bytes(&self) -> u64 {
        self.log.bytes_held()
    }

    /// Returns the size in bytes of the encoded operations waiting for a batch.
    pub fn bytes_waiting(&self) -> u64 {
        self.log.bytes_waiting()
    }

    /// Returns the tree for reading.
    pub fn tree(&self) -> &T {
        &self.tree.inner
    }

    /// Returns the tree for maintenance by the host, such as flushes. Never use it to write records.
    pub fn tree_mut(&mut self) -> &mut T {
        &mut self.tree.inner
    }
}

/// Loads the state a node recovers from: the facts stored in `tree` and the rows it has lost.
///
/// # Errors
/// Returns [`StoreError`] if a row cannot be read or does not contain a fact, or if the facts are malformed.
pub fn facts<T: Tree + ?Sized>(tree: &T) -> Result<DurableState, StoreError> {
    scan_facts(tree.lost(), &|range, after| tree.scan(range, after, SCAN_BYTES_MAX))
}

/// Reads the page of a range that follows a key.
type PageReader<'a> = dyn Fn(RowRange, Option<&Bytes>) -> Result<Piece, StoreError> + 'a;

/// Like [`facts`], for any source of rows.
///
/// # Errors
/// As for [`facts`].
pub(crate) fn scan_facts(lost: Vec<LostRows>, scan: &PageReader<'_>) -> Result<DurableState, StoreError> {
    let mut facts = DurableState { lost, ..DurableState::default() };
    for kind in [RowKind::Fact, RowKind::Config] {
        let mut after = None;
        loop {
            let piece = scan(RowRange::own(kind), after.as_ref())?;
            for (_, value) in piece.rows {
                let RowValue::Bytes(bytes) = value else { return Err(StoreError::Corrupt) };
                facts.learn(Fact::decode(&bytes).ok_or(StoreError::Corrupt)?);
            }
            after = piece.resume;
            if after.is_none() {
                break;
            }
        }
    }
    if facts.is_well_formed() { Ok(facts) } else { Err(StoreError::Corrupt) }
}

/// Returns the results of `steps` if all of them are merges whose data is already stored. Such merges need no space, so
/// reads that write back their result keep working on a full disk.
fn already_stored<T: Tree + ?Sized>(tree: &T, steps: &NonEmpty<Step>) -> Option<NonEmpty<StepOutcome>> {
    let stored = |step: &Step| {
        let Step::Merge { row, record } = step else { return None };
        let stored = tree.get(row).ok()??.into_record()?;
        // The tombstone of an expired value has the value's summary.
        let removes_value =
            record.is_deleted() && stored.earliest_expiry().is_some() && stored.clone().join(record.clone()) != stored;
        let stored = stored.summary();
        (stored.covers(&record.summary()) && !removes_value)
            .then(|| StepOutcome::Merged { old: stored.clone(), new: stored })
    };
    NonEmpty::of(steps.iter().map(stored).collect::<Option<Vec<_>>>()?)
}

fn needs_space(step: &Step) -> bool {
    match step {
        Step::Merge { record, .. } => !record.is_deleted(),
        Step::AssignDot { put, .. } => put.content != Content::Tombstone,
        Step::Put { row, value } if row.range.kind == RowKind::Chain => {
            let content = Update::decode(value).and_then(|update| update.content);
            matches!(content, Some(Content::Value(_)))
        }
        Step::Put { row, .. } => !row.range.kind.is_own(),
        Step::Backfill(_) => true,
        Step::Purge { .. }
        | Step::DeleteRange { .. }
        | Step::Delete { .. }
        | Step::Expire { .. }
        | Step::Settle { .. }
        | Step::Fact(_)
        | Step::WriteOff(_)
        | Step::Restore(_) => false,
    }
}

/// Executes an operation synchronously on `tree`, without a log.
pub fn execute<T: Tree>(tree: &mut T, op: StoreOp) -> StoreOutcome {
    let applied = match tree.cut() {
        Ok(applied) => applied,
        Err(error) => return StoreOutcome::Failed { error },
    };
    let StoreOp::Apply { steps } = &op else { return read(tree, &op, applied) };
    let at = applied.next();
    if let Some(done) = step::overwrite_value(tree, steps, at) {
        return StoreOutcome::Applied { done: NonEmpty::one(done), at };
    }

    let mut changes = Changes::default();
    let mut run = || {
        step::write_off(tree, &mut changes, steps, [applied, at])?;
        let is_restore = step::begin_restore(tree, &mut changes, steps, applied)?;
        let result = step::apply(tree, &mut changes, steps);
        if is_restore {
            tree.end_restore(result.is_ok().then_some(at))?;
        }
        tree.apply(changes.take(at)).and(result)
    };
    run().map_or_else(|error| StoreOutcome::Failed { error }, |done| StoreOutcome::Applied { done, at })
}

/// Executes a read or a scan on a tree that has reached position `at`.
#[inline]
fn read<T: Tree + ?Sized>(tree: &T, op: &StoreOp, at: LogPosition) -> StoreOutcome {
    let found = |value| StoreOutcome::Found { value };
    let scanned = |Piece { rows, resume, .. }| StoreOutcome::Scanned { rows, resume, at };
    let outcome = match op {
        StoreOp::Read { row } => tree.get(row).map(found),
        StoreOp::ReadMetadata { row } => tree.get_metadata(row).map(found),
        StoreOp::Scan { range, after, bytes_max } => {
            tree.scan(*range, after.as_ref(), SCAN_BYTES_MAX.min(*bytes_max)).map(scanned)
        }
        StoreOp::ScanMetadata { range, after, bytes_max } => {
            tree.scan_metadata(*range, after.as_ref(), SCAN_BYTES_MAX.min(*bytes_max)).map(scanned)
        }
        StoreOp::ScanSpan { span, rows, bytes_max } => {
            tree.scan_span(span, *rows, SCAN_BYTES_MAX.min(*bytes_max)).map(scanned)
        }
        StoreOp::Apply { .. } => unreachable!("the caller executes writes"),
    };
    outcome.unwrap_or_else(|error| StoreOutcome::Failed { error })
}
