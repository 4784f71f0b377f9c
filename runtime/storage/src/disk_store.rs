//! The disk engine (`engine = "lsm"`): a write-ahead log (WAL), the LSM tree below it, and the threads that do their
//! blocking work.
//!
//! The driver collects writes into batches (group commit). The sync thread writes and syncs one batch at a time, and a
//! batch is durable only once that thread has reported it. When few records are waiting, the driver syncs the batch
//! itself, which is faster than waking a thread. A second thread keeps the next WAL segment ready, and a third flushes
//! and compacts.
//!
//! Scans run on their own thread, against a snapshot taken when they were submitted, because a partition may be large
//! and the driver must not block.
//!
//! Storage faults do not stop the node; each raises an alarm in [`Alarms`]:
//! - On a full disk, writes that need space are rejected until there is some again. Data that could not be flushed
//!   stays in the memtable and in the WAL.
//! - After an I/O error during a write, reads continue, but nothing is written until a restart. A failed sync is never
//!   retried, because the kernel may have discarded the dirty pages.
//! - Unreadable data fails row by row.
//!
//! State: the store; the disk handle (here, or at the sync thread together with the batch in flight); the memtable
//! being flushed; the snapshots that scans are reading; and whether the disk is full or has failed. Nothing is
//! acknowledged until [`DiskStore::collect`] or an inline commit has reported it.

mod maintenance;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use lsm_tree::SeqNo;
use quorate_console::{debug, warn};
use quorate_core::io::storage_op::{SCAN_BYTES_MAX, Step, StoreError, StoreOp, StoreOutcome};
use quorate_core::storage::store::{Opened, Piece, Store};
use quorate_core::storage::wal::{Batch, Disk, DiskError, Prepared};
use quorate_core::types::id::{LogPosition, StoreToken};
use quorate_core::types::row::RowRange;

use crate::alarms::{AlarmKind, Alarms};
use crate::compactor::{Compactor, TreeJob, TreeJobResult};
use crate::disk::{DirectoryError, DirectoryGuard};
use crate::expiring::ExpiringKeys;
use crate::fault::{Fault, FaultKind};
use crate::lsm::{LsmTree, TreeSnapshot};
use crate::recovery::{self, DiskOptions, StartError};
use crate::reserve::{Reserve, Space};
use crate::segments::{AllocatorJob, AllocatorResult, SegmentAllocator};
use crate::worker::{Priority, Wake, Worker};
use crate::write_stall::FlushBacklog;

/// A storage failure that must stop the process. All other faults are tolerated; see the module documentation.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The data directory was moved or replaced, so the next start would not find what is being written.
    #[error(transparent)]
    Exchanged(#[from] DirectoryError),
    /// The tree could not be flushed at shutdown.
    #[error("cannot flush the LSM tree: {0}")]
    Tree(Fault),
}

/// A snapshot of the storage statistics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StorageStats {
    /// Group commits so far, not counting commit markers.
    pub commits: u64,
    /// Group commits that ran on the driver's own thread.
    pub commits_inline: u64,
    /// Records in all group commits.
    pub records: u64,
    /// Bytes written to the WAL.
    pub log_bytes_written: u64,
    /// Bytes of WAL that a restart would read.
    pub log_bytes: u64,
    /// Flushes so far.
    pub flushes: u64,
    /// Compaction steps so far.
    pub compactions: u64,
    /// Total size of the tree's tables.
    pub tree_bytes: u64,
    /// Number of times that writes stalled waiting for a flush.
    pub stalls: u64,
    /// Number of keys that have a value.
    pub keys: u64,
    /// Overlapping tables at the top level of the tree. A growing number means that compaction lags.
    pub overlapping_tables: u64,
    /// File system space as last measured; zero before the first measurement.
    pub space: Space,
}

/// The disk engine. See the module documentation.
pub struct DiskStore<D> {
    store: Store<LsmTree>,
    /// The disk handle; `None` while the sync thread has it.
    disk: Option<D>,
    syncer: Worker<(D, Batch), SyncResult<D>>,
    preparer: Worker<AllocatorJob, AllocatorResult>,
    compactor: Worker<TreeJob, TreeJobResult>,
    scanner: Worker<ScanJob, ScanEnd>,
    /// The snapshot positions of the scans in progress, oldest first. Shadowed rows must be kept until these scans
    /// finish.
    scanning: VecDeque<LogPosition>,
    /// The WAL position covered by the memtable that is being flushed.
    flushing: Option<LogPosition>,
    /// The WAL position covered by the last completed flush.
    flushed: LogPosition,
    /// The WAL position of the last applied batch.
    applied: LogPosition,
    options: DiskOptions,
    stalled: bool,
    /// A batch that hit a full disk although it only overwrites allocated space. It will be retried.
    unwritten: Option<Batch>,
    /// When the last batch completed.
    last_batch: Instant,
    folder: PathBuf,
    alarms: Alarms,
    /// Whether writing has stopped after an I/O error.
    is_stopped: bool,
    /// Whether the last flush failed for lack of space and must be retried.
    must_retry_flush: bool,
    /// When the periodic check of space, tables and directories is next due.
    next_check: Instant,
    /// Whether that check is in progress.
    is_checking: bool,
    /// Whether the check in progress may have seen a reserve that has since been released.
    is_check_stale: bool,
    scrubbing: bool,
    /// Whether the metadata backup has been written since startup, or is being written.
    has_metadata_backup: bool,
    stats: StorageStats,
    /// Durations of the syncs completed since the last [`Self::take_syncs`].
    syncs: Vec<Duration>,
    /// When the sync thread received its current batch.
    syncing_since: Option<Instant>,
}

struct SyncResult<D> {
    disk: D,
    batch: Batch,
    result: Result<(), DiskError>,
    took: Duration,
}

/// A request to read one page of a scan.
struct ScanJob {
    token: StoreToken,
    snapshot: TreeSnapshot,
    range: RowRange,
    after: Option<Bytes>,
    bytes_max: u32,
}

type ScanEnd = (StoreToken, StoreOutcome);

impl<D: Disk + Send + 'static> DiskStore<D> {
    /// Recovers from `disk` and the tree in `tree_folder`.
    ///
    /// `second` is another handle to the same disk, used to create and delete segments concurrently with syncs. `wake`
    /// is called whenever [`Self::collect`] has something to collect. `claim` covers the directories that must not be
    /// replaced while the node runs. Faults are reported to `alarms`.
    ///
    /// # Errors
    /// Returns a [`StartError`] if the node must not serve.
    pub fn open(
        mut disk: D,
        second: D,
        tree_folder: &Path,
        options: DiskOptions,
        wake: &Wake,
        mut claim: DirectoryGuard,
        alarms: &Alarms,
    ) -> Result<(Self, Opened), StartError> {
        let (store, opened) = recovery::open(&mut disk, tree_folder, &options, alarms)?;
        claim.add(tree_folder)?;
        let mut tree_compactor = Compactor::new(store.tree().inner(), tree_folder, alarms)
            .with_version_counter(store.tree().version_counter());
        let reserve = Reserve::beside(tree_folder, options.memtable_bytes + u64::from(options.log.segment_bytes));
        let mut allocator = SegmentAllocator { disk: second, folder: tree_folder.to_owned(), claim, reserve };
        let applied = store.applied();
        let start = StartError::Thread;
        let syncer =
            Worker::start("log-sync", Priority::Foreground, Arc::clone(wake), write_and_sync).map_err(start)?;
        let allocate = move |job| allocator.run_job(job);
        let preparer =
            Worker::start("log-segments", Priority::Foreground, Arc::clone(wake), allocate).map_err(start)?;
        let compact = move |job| tree_compactor.run_job(job);
        let compactor = Worker::start("tree", Priority::Background, Arc::clone(wake), compact).map_err(start)?;
        let scanner = Worker::start("tree-scans", Priority::Background, Arc::clone(wake), scan).map_err(start)?;
        let store = Self {
            store,
            disk: Some(disk),
            syncer,
            preparer,
            compactor,
            scanner,
            scanning: VecDeque::new(),
            flushing: None,
            flushed: LogPosition::ZERO,
            applied,
            options,
            stalled: false,
            unwritten: None,
            last_batch: Instant::now(),
            folder: tree_folder.to_owned(),
            alarms: alarms.clone(),
            is_stopped: false,
            must_retry_flush: false,
            next_check: Instant::now(),
            is_checking: false,
            is_check_stale: false,
            scrubbing: false,
            has_metadata_backup: false,
            stats: StorageStats::default(),
            syncs: Vec::new(),
            syncing_since: None,
        };
        Ok((store, opened))
    }

    /// Submits an operation; see [`Store::submit`]. A scan completes in [`Self::collect`].
    pub fn submit(&mut self, token: StoreToken, op: StoreOp) -> Option<StoreOutcome> {
        let (range, after, bytes_max) = match op {
            StoreOp::Scan { range, after, bytes_max } => (range, after, bytes_max),
            // Reads write back what they found. A write of data that is already stored succeeds even after a disk
            // failure.
            StoreOp::Apply { steps } if self.is_stopped => {
                let refused = StoreOutcome::Failed { error: StoreError::Io };
                return Some(self.store.holds(&steps).unwrap_or(refused));
            }
            // Even a write that needs no new disk space occupies the memtable and the WAL until it is flushed.
            StoreOp::Apply { steps }
                if self.store.is_full() && self.is_flush_lagging() && !steps.iter().any(is_node_metadata) =>
            {
                let refused = StoreOutcome::Failed { error: StoreError::Full };
                return Some(self.store.holds(&steps).unwrap_or(refused));
            }
            op @ (StoreOp::Read { .. } | StoreOp::Apply { .. }) => return self.store.submit(token, op),
        };
        let snapshot = self.store.tree().snapshot();
        self.scanning.push_back(snapshot.position());
        self.scanner.send(ScanJob { token, snapshot, range, after, bytes_max });
        None
    }

    /// Returns the sequence number below which a tree flushed up to `position` may drop shadowed rows.
    ///
    /// The library drops a shadowed row regardless of the sequence number of the row that shadows it. While a scan
    /// reads a snapshot older than `position`, nothing may be dropped, since the scan may need a row of any age.
    ///
    /// A job queued before the scan was submitted is safe: jobs run in order, so when it runs, no row is newer than the
    /// scan's snapshot.
    fn gc_watermark(&self, position: LogPosition) -> SeqNo {
        if self.scanning.front().is_some_and(|oldest| *oldest < position) { 0 } else { position.0 + 1 }
    }

    /// Commits the pending writes as one batch.
    ///
    /// With `inline`, a small batch is written and synced immediately, and its completions are appended to
    /// `completions`. Otherwise the batch goes to the sync thread, and [`Self::collect`] returns the completions.
    ///
    /// # Errors
    /// Returns a [`Failure`] if the node must stop.
    pub fn commit(&mut self, inline: bool, completions: &mut Vec<(StoreToken, StoreOutcome)>) -> Result<(), Failure> {
        if self.is_stopped || self.must_wait() || !self.commit_delay().is_zero() {
            return Ok(());
        }
        let Some(batch) = self.store.seal() else { return Ok(()) };
        self.stats.commits += 1;
        self.stats.log_bytes_written += u64::from(batch.bytes());
        self.stats.records += u64::from(batch.records());
        let is_small = batch.records() <= INLINE_RECORDS_MAX && batch.bytes() <= INLINE_BYTES_MAX;
        if inline && is_small && !batch.allocates_segment() {
            self.stats.commits_inline += 1;
            let disk = self.disk.take().expect("a batch can be sealed only while none is in flight");
            let synced = write_and_sync((disk, batch));
            self.on_batch_synced(synced, completions);
            return Ok(());
        }
        self.send_to_sync_thread(batch);
        Ok(())
    }

    /// Returns how much longer [`Self::commit`] delays the pending writes because a flush lags. Returns zero if there
    /// is no delay, and also if only the end of the flush can help, since that wakes the driver.
    pub fn commit_delay(&self) -> Duration {
        match self.backlog() {
            Some(backlog) if self.store.bytes_waiting() > 0 => {
                backlog.batch_delay().saturating_sub(self.last_batch.elapsed())
            }
            Some(_) | None => Duration::ZERO,
        }
    }

    /// Appends a commit marker to an idle WAL, which proves that its last batch is durable; see [`Store::seal_commit_marker`].
    pub fn write_commit_marker(&mut self) {
        if !self.is_stopped
            && let Some(batch) = self.store.seal_commit_marker()
        {
            self.send_to_sync_thread(batch);
        }
    }

    /// Returns whether the last batch still needs a commit marker from [`Self::write_commit_marker`].
    pub fn is_commit_marker_due(&self) -> bool {
        !self.is_stopped && self.store.is_commit_marker_due()
    }

    /// Collects the results of the worker threads, and appends completed operations to `completions`.
    ///
    /// # Errors
    /// Returns a [`Failure`] if the node must stop.
    pub fn collect(&mut self, completions: &mut Vec<(StoreToken, StoreOutcome)>) -> Result<(), Failure> {
        while let Some(synced) = self.syncer.take() {
            self.on_batch_synced(synced, completions);
        }
        while let Some(end) = self.scanner.take() {
            self.scanning.pop_front().expect("a completed scan was in progress");
            completions.push(end);
        }
        while let Some(end) = self.preparer.take() {
            match end {
                AllocatorResult::Prepared(result) => self.on_segment_prepared(result, completions),
                AllocatorResult::Checked { space, reserve, claim, missing } => {
                    claim?;
                    self.on_space_checked(space, reserve);
                    self.on_segments_missing(missing);
                }
                AllocatorResult::Done => {}
            }
        }
        while let Some(end) = self.compactor.take() {
            self.on_tree_job_done(end, completions);
        }
        if Instant::now() >= self.next_check {
            self.run_periodic_checks();
        }
        Ok(())
    }

    fn on_segment_prepared(
        &mut self,
        result: Result<(), DiskError>,
        completions: &mut Vec<(StoreToken, StoreOutcome)>,
    ) {
        match self.store.prepared(result) {
            Prepared::Ready => {}
            Prepared::Full => self.on_disk_full("no space for the next WAL segment"),
            Prepared::Stopped => self.stop_writing("cannot create a WAL segment", completions),
        }
    }

    fn on_tree_job_done(&mut self, end: TreeJobResult, completions: &mut Vec<(StoreToken, StoreOutcome)>) {
        match end {
            TreeJobResult::Flushed(position) => {
                self.on_flushed(position);
                self.compactor.send(TreeJob::Compact { gc_watermark: self.gc_watermark(position) });
            }
            // The memtable is kept, and so is the part of the WAL that it covers.
            TreeJobResult::FlushFailed(fault) => {
                let reason = format!("cannot flush the LSM tree: {fault}");
                match fault.kind {
                    FaultKind::Passing => {
                        self.must_retry_flush = true;
                        self.on_disk_full(&reason);
                    }
                    FaultKind::Damaged | FaultKind::Refused => self.stop_writing(&reason, completions),
                }
            }
            // Compact one step at a time, so that a flush waits for at most one step.
            TreeJobResult::Compacted => {
                self.stats.compactions += 1;
                self.compactor.send(TreeJob::Compact { gc_watermark: self.gc_watermark(self.flushed) });
            }
            TreeJobResult::NothingToCompact => {}
            TreeJobResult::Scrubbed => self.scrubbing = false,
            TreeJobResult::MetadataBackedUp(is_written) => self.has_metadata_backup = is_written,
        }
    }

    fn on_flushed(&mut self, position: LogPosition) {
        self.flushing = self.flushing.filter(|wanted| *wanted > position);
        self.stats.flushes += 1;
        self.delete_flushed_segments(position);
        self.flushed = position;
    }

    /// Stops all writes after an I/O error. Pending writes may or may not survive a restart.
    fn stop_writing(&mut self, reason: &str, completions: &mut Vec<(StoreToken, StoreOutcome)>) {
        self.is_stopped = true;
        if !self.alarms.has(AlarmKind::WritingStopped) {
            self.alarms.raise(AlarmKind::WritingStopped, &self.folder, None, reason);
        }
        self.store.abort_pending(completions);
    }

    fn delete_flushed_segments(&mut self, position: LogPosition) {
        for segment in self.store.flushed(position) {
            self.preparer.send(AllocatorJob::Delete(segment));
        }
    }

    /// Flushes everything applied so far and waits for completion, so that the next start has nothing to replay.
    ///
    /// # Errors
    /// Returns a [`Failure`] if the flush fails. The next start then replays the WAL.
    pub fn flush_all(&mut self) -> Result<(), Failure> {
        if self.is_stopped {
            return Ok(());
        }
        if self.store.tree_mut().rotate_memtable() || self.must_retry_flush {
            self.send_flush(self.applied);
        }
        while self.flushing.is_some() {
            match self.compactor.take() {
                Some(TreeJobResult::FlushFailed(fault)) => return Err(Failure::Tree(fault)),
                Some(TreeJobResult::Flushed(position)) => self.on_flushed(position),
                // The node is shutting down, so do not follow up on other jobs.
                Some(
                    TreeJobResult::Compacted
                    | TreeJobResult::NothingToCompact
                    | TreeJobResult::Scrubbed
                    | TreeJobResult::MetadataBackedUp(_),
                ) => {}
                None => std::thread::sleep(Duration::from_millis(1)),
            }
        }
        Ok(())
    }

    /// Returns the durable position of the WAL.
    pub fn synced(&self) -> LogPosition {
        self.store.synced()
    }

    /// Returns whether the sync thread is working on a batch.
    pub fn is_syncing(&self) -> bool {
        self.disk.is_none()
    }

    /// Returns the duration of each WAL sync completed since the last call.
    pub fn take_syncs(&mut self) -> Vec<Duration> {
        std::mem::take(&mut self.syncs)
    }

    /// Returns how long the sync in progress has taken so far.
    pub fn syncing_for(&self) -> Duration {
        self.syncing_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Returns the number of keys that have a value.
    pub fn keys(&self) -> u64 {
        self.store.tree().keys()
    }

    pub(crate) fn expiring_keys(&self) -> ExpiringKeys {
        self.store.tree().expiring_keys()
    }

    /// Returns the bytes of writes that are waiting for the next batch.
    pub fn bytes_waiting(&self) -> u64 {
        self.store.bytes_waiting()
    }

    /// A snapshot of the storage statistics.
    pub fn stats(&self) -> StorageStats {
        let keys = self.keys();
        let overlapping_tables = self.store.tree().overlapping_tables() as u64;
        let (log_bytes, tree_bytes) = (self.store.log_bytes(), self.store.tree().table_bytes());
        StorageStats { log_bytes, keys, overlapping_tables, tree_bytes, ..self.stats }
    }

    fn send_to_sync_thread(&mut self, batch: Batch) {
        let disk = self.disk.take().expect("a batch can be sealed only while none is in flight");
        self.syncing_since = Some(Instant::now());
        self.syncer.send((disk, batch));
    }

    fn on_batch_synced(&mut self, synced: SyncResult<D>, completions: &mut Vec<(StoreToken, StoreOutcome)>) {
        let SyncResult { disk, batch, result, took } = synced;
        self.disk = Some(disk);
        self.last_batch = Instant::now();
        self.syncing_since = None;
        self.syncs.push(took);
        if result == Err(DiskError::Full) && !batch.allocates_segment() {
            // Copy-on-write file systems need new space even to overwrite. The batch's writes stay pending: neither
            // completed nor rejected.
            self.unwritten = Some(batch);
            return self.on_disk_full("no space to overwrite the WAL");
        }
        if self.store.committed(batch.id(), result, completions).is_err() {
            return match result {
                Err(_) => self.stop_writing("cannot write the WAL", completions),
                Ok(()) => self.stop_writing("cannot apply WAL records to the LSM tree", completions),
            };
        }
        if result == Err(DiskError::Full) {
            self.on_disk_full("no space for the WAL");
        }
        self.applied = self.store.applied();
        if let Some(prepare) = self.store.prepare() {
            self.preparer.send(AllocatorJob::Prepare(prepare));
        }
        self.checkpoint();
    }

    /// Starts a flush if the memtable is large or the WAL needs space. Runs between two batches.
    fn checkpoint(&mut self) {
        let log_bytes = self.store.log_bytes();
        let tree = self.store.tree_mut();
        // Start at half the limit, so that the WAL can keep growing during the flush.
        let due = tree.memtable_bytes() >= self.options.memtable_bytes || log_bytes >= self.options.log_bytes_max / 2;
        if due && self.flushing.is_none() && tree.rotate_memtable() {
            debug!(applied = self.applied.0, log_bytes, "flushing the tree");
            self.send_flush(self.applied);
        }
    }

    fn send_flush(&mut self, position: LogPosition) {
        self.flushing = Some(position);
        self.compactor.send(TreeJob::Flush {
            position,
            metadata_rows: self.store.tree().metadata_rows(),
            gc_watermark: self.gc_watermark(position),
        });
    }

    /// Returns whether writes must stall because a flush or compaction lags.
    fn must_wait(&mut self) -> bool {
        let must_stall = self.is_flush_lagging();
        if must_stall && !self.stalled {
            self.stats.stalls += 1;
            warn!(
                ev = "disk.slow",
                log_bytes = self.store.log_bytes(),
                "writes are stalled because the LSM tree flush is lagging"
            );
        }
        self.stalled = must_stall;
        must_stall
    }

    fn is_flush_lagging(&self) -> bool {
        self.backlog().is_some_and(|backlog| backlog.is_full())
    }

    /// Returns the data accumulated since the current flush began, or `None` if no flush is running.
    fn backlog(&self) -> Option<FlushBacklog> {
        self.flushing.map(|_| FlushBacklog {
            memtable_bytes: self.store.tree().memtable_bytes(),
            memtable_bytes_max: self.options.memtable_bytes,
            log_bytes: self.store.log_bytes(),
            log_bytes_max: self.options.log_bytes_max,
        })
    }
}

/// Maximum records in an inline commit. With so few, their clients are waiting and there is no other work to overlap
/// with the sync.
const INLINE_RECORDS_MAX: u32 = 2;
/// Maximum size of an inline commit. A larger batch takes longer to write than the sync thread takes to wake up.
const INLINE_BYTES_MAX: u32 = 128 << 10;

fn is_node_metadata(step: &Step) -> bool {
    step.range().kind.is_own()
}

fn write_and_sync<D: Disk>((mut disk, batch): (D, Batch)) -> SyncResult<D> {
    let started_at = Instant::now();
    let result = batch.write(&mut disk).and_then(|()| batch.sync(&mut disk));
    SyncResult { disk, batch, result, took: started_at.elapsed() }
}

fn scan(ScanJob { token, snapshot, range, after, bytes_max }: ScanJob) -> ScanEnd {
    let at = snapshot.position();
    let outcome = match snapshot.scan(range, after.as_ref(), bytes_max.min(SCAN_BYTES_MAX)) {
        Ok(Piece { rows, resume, .. }) => StoreOutcome::Scanned { rows, resume, at },
        Err(error) => StoreOutcome::Failed { error },
    };
    (token, outcome)
}
