//! The released store: a write-ahead log in front of a released [`Tree`].

use crate::tree::{Adapter, Tree};
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use quorate_node::io::storage_op::{SCAN_BYTES_MAX, StoreError, StoreOutcome};
use quorate_node::storage::store::{self, OpenError, Stopped};
use quorate_node::storage::wal::{self, Batch, BatchId, Disk, DiskError, Lost, Prepare, Prepared, SegmentId};
use quorate_node::types::coverage::Reached;
use quorate_node::types::id::{self, LogPosition};
use quorate_node::types::non_empty::NonEmpty;
use quorate_node::v2::storage::{DurableState, Step, StoreOp, StoreToken, each_step};
use serde::{Deserialize, Serialize};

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

/// Converts the result of a recovery.
pub fn released_opened(store::Opened { facts, recovered, replayed, lost, cut }: store::Opened) -> Opened {
    Opened { facts: facts.into(), recovered, replayed, lost, cut }
}

/// A write-ahead log and the tree it is applied to.
///
/// [`Self::submit`] appends an operation to the log. Once its batch is durable, [`Self::committed`] applies it to the tree
/// and reports its completion. Reads see only applied rows.
///
/// If a read of the tree fails with [`StoreError::Io`], the operation and all later ones wait. A commit marker then stays
/// due, each attempt to seal a batch repeats the read, and the next batch reports the completions.
///
/// After an operation has failed with [`StoreError::Corrupt`], those that depend on it fail until [`Self::flushed`] has
/// passed it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Store<T> {
    inner: store::Store<Adapter<Box<T>>>,
    /// The steps that [`Self::waiting`] lends.
    waiting: VecDeque<NonEmpty<Step>>,
    /// The operations that a retry has finished, and (`has_retry_failed`) whether it stopped the store.
    retried: Vec<(id::StoreToken, StoreOutcome)>,
    has_retry_failed: bool,
}

impl<T: Tree> Store<T> {
    /// Recovers a store from the log on `disk` and from `tree`.
    ///
    /// # Errors
    /// Returns [`OpenError`] if recovery fails. Retry, or treat the disk as lost.
    pub fn open<D: Disk + ?Sized>(disk: &mut D, tree: T, options: wal::Options) -> Result<(Self, Opened), OpenError> {
        let (inner, opened) = store::Store::open(disk, Adapter(Box::new(tree)), options)?;
        Ok((
            Self { inner, waiting: VecDeque::new(), retried: Vec::new(), has_retry_failed: false },
            released_opened(opened),
        ))
    }

    /// Submits an operation. Reads, scans and writes that are not logged return their outcome immediately. All other
    /// writes complete in [`Self::committed`].
    ///
    /// # Panics
    /// Panics if the steps of an operation span two partitions, or do not match the kinds of their rows.
    pub fn submit(&mut self, token: StoreToken, op: StoreOp) -> Option<StoreOutcome> {
        let outcome = self.inner.submit(token.into(), op.clone().into());
        if let (None, StoreOp::Apply { steps }) = (&outcome, op) {
            self.waiting.push_back(steps);
        }
        outcome
    }

    /// Returns the outcome of `steps` if the tree already holds all of their data durably, so that nothing needs to be
    /// logged. Otherwise returns `None`.
    pub fn holds(&self, steps: &NonEmpty<Step>) -> Option<StoreOutcome> {
        self.inner.holds(&each_step(steps.clone()))
    }

    /// Returns the steps of each operation that is not applied yet, in log order. Those of a sealed batch come first,
    /// one operation per record.
    pub fn waiting(&self) -> impl Iterator<Item = &NonEmpty<Step>> {
        self.waiting.iter().skip(self.retried.len())
    }

    /// Handles completion of the batch in flight and applies the operations it made durable. Appends each finished
    /// operation, successful or not, to `completed` in log order.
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
        if self.has_retry_failed {
            return Err(Stopped);
        }
        let mut finished = core::mem::take(&mut self.retried);
        let result = self.inner.committed(batch, result, &mut finished);
        self.report(finished, completed);
        result
    }

    /// Fails every waiting operation with an indeterminate outcome, because nothing more will be written. For a host
    /// that keeps serving reads after [`Stopped`].
    pub fn abort_pending(&mut self, completed: &mut Vec<(StoreToken, StoreOutcome)>) {
        let mut finished = core::mem::take(&mut self.retried);
        self.inner.abort_pending(&mut finished);
        self.report(finished, completed);
    }

    fn report(
        &mut self,
        finished: Vec<(id::StoreToken, StoreOutcome)>,
        completed: &mut Vec<(StoreToken, StoreOutcome)>,
    ) {
        // After a failure of the tree, operations can leave the queue without an outcome.
        self.waiting.drain(..self.waiting.len() - self.inner.waiting().count());
        completed.extend(finished.into_iter().map(|(token, outcome)| (token.into(), outcome)));
    }

    /// Returns the tree for reading.
    pub fn tree(&self) -> &T {
        &self.inner.tree().0
    }

    /// Returns the tree for maintenance by the host, such as flushes. Never use it to write records.
    pub fn tree_mut(&mut self) -> &mut T {
        &mut self.inner.tree_mut().0
    }

    /// Sets whether the disk is full. While it is, writes that need space are rejected and have no effect.
    ///
    /// Reads, deletions and writes to node-local rows continue. Otherwise a full node could neither free space nor
    /// persist its protocol state.
    pub fn set_full(&mut self, is_full: bool) {
        self.inner.set_full(is_full)
    }

    /// Returns whether writes are rejected because the disk is full.
    pub fn is_full(&self) -> bool {
        self.inner.is_full()
    }

    /// Seals all waiting operations into one batch. See [`wal::Log::seal`].
    pub fn seal(&mut self) -> Option<Batch> {
        self.retry();
        self.inner.seal()
    }

    /// Seals a commit marker, which proves the last batch durable when the log is idle. See [`wal::Log::seal_commit_marker`].
    pub fn seal_commit_marker(&mut self) -> Option<Batch> {
        self.retry();
        // The batch that reports the retried operations is no marker if others have been submitted since.
        self.inner.seal_commit_marker().or_else(|| if self.retried.is_empty() { None } else { self.inner.seal() })
    }

    fn retry(&mut self) {
        if self.inner.is_stalled() {
            self.has_retry_failed |= self.inner.retry(&mut self.retried).is_err();
        }
    }

    /// Returns whether a commit marker is due. See [`Self::seal_commit_marker`].
    pub fn is_commit_marker_due(&self) -> bool {
        self.inner.is_commit_marker_due() || self.inner.is_stalled()
    }

    /// Returns a segment to preallocate, if one is needed. See [`wal::Log::prepare`].
    pub fn prepare(&mut self) -> Option<Prepare> {
        self.inner.prepare()
    }

    /// Reports the result of a segment preallocation. See [`wal::Log::prepared`].
    pub fn prepared(&mut self, result: Result<(), DiskError>) -> Prepared {
        self.inner.prepared(result)
    }

    /// Releases the log up to `applied`, which the tree has flushed durably. Returns the segments for the host to
    /// delete.
    pub fn flushed(&mut self, applied: LogPosition) -> Vec<SegmentId> {
        self.inner.flushed(applied)
    }

    /// Returns the coverage points that the store and the log reached since the last call.
    pub fn take_reached(&mut self) -> Reached {
        self.inner.take_reached()
    }

    /// Returns the last applied position, which is what reads and scans see.
    pub fn applied(&self) -> LogPosition {
        self.inner.applied()
    }

    /// Returns the durable log position, as advertised to peers.
    pub fn synced(&self) -> LogPosition {
        self.inner.synced()
    }

    /// Returns the log segments that recovery would read.
    pub fn segments(&self) -> impl Iterator<Item = SegmentId> {
        self.inner.segments()
    }

    /// Returns the number of log bytes not yet released.
    pub fn log_bytes(&self) -> u64 {
        self.inner.log_bytes()
    }

    /// Returns the size in bytes of the encoded operations waiting for a batch.
    pub fn bytes_waiting(&self) -> u64 {
        self.inner.bytes_waiting()
    }
}

/// Loads the state a node recovers from: the facts stored in `tree` and the rows it has lost.
///
/// # Errors
/// Returns [`StoreError`] if a row cannot be read or does not contain a fact.
pub fn facts<T: Tree + ?Sized>(tree: &T) -> Result<DurableState, StoreError> {
    store::scan_facts(tree.lost(), &|range, after| tree.scan(range.into(), after, SCAN_BYTES_MAX)).map(Into::into)
}

/// Executes an operation synchronously on `tree`, without a log.
pub fn execute<T: Tree>(tree: &mut T, op: StoreOp) -> StoreOutcome {
    store::execute(&mut Adapter(tree), op.into())
}
