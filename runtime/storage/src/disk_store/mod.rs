//! The disk engines (`lsm` and `rocksdb`): a write-ahead log (WAL), the LSM tree below it, and the threads that do their
//! blocking work.
//!
//! The driver collects writes into batches (group commit). The sync thread writes and syncs one batch at a time, and a
//! batch is durable only once that thread has reported it. When few records are waiting, the driver syncs the batch
//! itself, which is faster than waking a thread. Other threads keep the next WAL segment ready, flush, compact and scrub.
//!
//! Scans run on their own thread, against a snapshot taken when they were submitted, because a partition may be large
//! and the driver must not block. With [`DiskStore::start_read_pool`], so do all other reads from the disk.
//!
//! Storage faults do not stop the node; each raises an alarm in [`Alarms`]:
//! - On a full disk, writes that need space are rejected until there is some again. Data that could not be flushed
//!   stays in the memtable and in the WAL.
//! - After an I/O error during a write, reads continue, but nothing is written until a restart. A failed sync is never
//!   retried, because the kernel may have discarded the dirty pages.
//! - Unreadable data fails row by row, until its table is repaired.
//! - If a write cannot read a row for lack of file descriptors or memory, all writes wait until it can.
//!
//! State: the store; the disk handle (here, or at the sync thread together with the batch in flight); the memtable
//! being flushed; and whether the disk is full or has failed. Nothing is acknowledged until
//! [`DiskStore::collect`] or an inline commit has reported it.

mod compaction;
mod flush;
mod maintenance;
mod read_pool;
mod table_repair;
mod write_stall;

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::io::storage_op::{SCAN_BYTES_MAX, Step, StoreError, StoreOp, StoreOutcome};
use quorate_core::storage::store::{Opened, Piece, Store};
use quorate_core::storage::wal::{Batch, Disk, DiskError, Prepared};
use quorate_core::types::id::{LogPosition, StoreToken};
use quorate_core::types::row::{Row, RowRange};
use tracing::warn;

use crate::alarms::{AlarmKind, Alarms};
use crate::expiring::ExpiringKeys;
use crate::log::disk::{DirectoryError, DirectoryGuard};
use crate::log::reserve::{Reserve, Space};
use crate::log::segments::{AllocatorJob, AllocatorResult, SegmentAllocator};
use crate::repair::recovery::{self, DiskOptions, StartError};
use crate::tree::backend::{CompactionJob, Progress};
use crate::tree::disk_engine::DiskEngine;
use crate::tree::fault::Fault;
use crate::tree::lsm::{CountJob, CountResult, Cursor, Detail, LsmTree, ScanDetail, TreeSnapshot};
use crate::tree::{scrub_pass, sizing};
use crate::worker::{Priority, Wake, Worker};
use compaction::Compaction;
use flush::{FlushJob, FlushResult};
use read_pool::ReadPool;
use table_repair::TableRepair;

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
#[non_exhaustive]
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
    /// Total size of the tree's tables and blob files.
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

/// The number of rows and pages that a store could not find in memory, by the thread that then read them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskReads {
    /// Those read by the read pool.
    pub in_pool: u64,
    /// Those read by the driver, which did nothing else meanwhile.
    pub blocking: u64,
}

/// The disk engine. See the module documentation.
pub struct DiskStore<D> {
    store: Store<LsmTree>,
    /// The disk handle; `None` while a batch is in flight.
    disk: Option<D>,
    syncer: Worker<(D, Batch), SyncResult<D>>,
    preparer: Worker<AllocatorJob, AllocatorResult>,
    /// A batch that is synced, and waits for its prefetched rows.
    synced: Option<SyncResult<D>>,
    read_pool: Option<ReadPool>,
    /// Dropped before the next two, to interrupt their long jobs before their threads are joined.
    compaction: Compaction,
    flusher: Worker<FlushJob, FlushResult>,
    compactor: Worker<CompactionJob, Progress>,
    repair: TableRepair,
    /// Dropped after the store, which ends its job.
    counter: Worker<CountJob, CountResult>,
    scrubber: Worker<Duration, ()>,
    scrub_interval: Duration,
    scanner: Worker<ScanJob, ScanEnd>,
    /// The WAL position covered by the memtable that is being flushed.
    flushing: Option<LogPosition>,
    /// The WAL position of the last applied batch.
    applied: LogPosition,
    options: DiskOptions,
    stalled: bool,
    /// A batch that hit a full disk although it only overwrites allocated space. It will be retried.
    unwritten: Option<Batch>,
    /// When the last batch completed.
    last_batch: Instant,
    /// How long the next batch must wait after that one, because a compaction lags.
    compaction_delay: Duration,
    folder: PathBuf,
    alarms: Alarms,
    /// Whether writing has stopped after an I/O error.
    is_stopped: bool,
    /// Whether the last flush failed for lack of space and must be retried.
    must_retry_flush: bool,
    /// The earliest time for the next flush that a failed write asks for.
    next_requested_flush: Instant,
    /// When the periodic check of space, tables and directories is next due.
    next_check: Instant,
    /// Whether that check is in progress.
    is_checking: bool,
    /// Whether the check in progress may have seen a reserve that has since been released.
    is_check_stale: bool,
    /// Whether the last check found the space reserve allocated.
    has_reserve: bool,
    reserve_bytes: u64,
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
    cursor: Cursor,
    bytes_max: u32,
    /// The range, if this is its first page.
    first_of: Option<RowRange>,
}

struct ScanEnd {
    token: StoreToken,
    first_of: Option<RowRange>,
    at: LogPosition,
    page: Result<Piece, StoreError>,
}

impl<D: Disk + Send + 'static> DiskStore<D> {
    /// Recovers from the log and the tree in `tree_folder`. Call [`DiskEngine::record`] first, so that releases without
    /// that engine refuse the data directory.
    ///
    /// The two disks are handles to the same log. The second creates and deletes segments concurrently with syncs. `wake`
    /// is called whenever [`Self::collect`] has something to collect. `claim` covers the directories that must not be
    /// replaced while the node runs. Faults are reported to `alarms`.
    ///
    /// # Errors
    /// Returns a [`StartError`] if the node must not serve.
    pub fn open(
        engine: DiskEngine,
        [mut disk, second]: [D; 2],
        tree_folder: &Path,
        mut options: DiskOptions,
        wake: &Wake,
        mut claim: DirectoryGuard,
        alarms: &Alarms,
    ) -> Result<(Self, Opened), StartError> {
        let disk_bytes = tree_folder.ancestors().find_map(Space::of_folder).map(|space| space.total_bytes);
        options.log.segment_bytes = sizing::segment_bytes(disk_bytes, &options.log);
        let (store, opened) = recovery::open(engine, &mut disk, tree_folder, &options, alarms)?;
        claim.add(tree_folder)?;
        let [flushing, compacting, scrubbing] = [(); 3].map(|()| store.tree().backend());
        let (compaction, folder) = (Compaction::new(store.tree().backend()), tree_folder.to_owned());
        let table_bytes = sizing::table_bytes(disk_bytes);
        store.tree().backend().set_table_bytes(table_bytes);
        // One flush, one segment for deletes, and the rewrite of one table.
        let reserve_bytes = options.memtable_bytes + u64::from(options.log.segment_bytes) + table_bytes;
        let reserve = Reserve::beside(tree_folder, reserve_bytes);
        let mut allocator = SegmentAllocator { disk: second, folder: tree_folder.to_owned(), claim, reserve };
        let applied = store.applied();
        let start = StartError::Thread;
        let syncer =
            Worker::start("log-sync", Priority::Foreground, Arc::clone(wake), write_and_sync).map_err(start)?;
        let allocate = move |job| allocator.run_job(job);
        let preparer =
            Worker::start("log-segments", Priority::Foreground, Arc::clone(wake), allocate).map_err(start)?;
        let flush = move |job: FlushJob| job.run(&*flushing, &folder);
        let flusher = Worker::start("tree-flush", Priority::Background, Arc::clone(wake), flush).map_err(start)?;
        let compact = move |job| compacting.compact(job);
        let compactor =
            Worker::start("tree-compact", Priority::Background, Arc::clone(wake), compact).map_err(start)?;
        let scrub = move |interval| scrubbing.scrub(interval);
        let scrubber = Worker::start("tree-scrub", Priority::Background, Arc::clone(wake), scrub).map_err(start)?;
        let scanner = Worker::start("tree-scans", Priority::Background, Arc::clone(wake), scan).map_err(start)?;
        let counter =
            Worker::start("tree-count", Priority::Background, Arc::clone(wake), CountJob::run).map_err(start)?;
        let store = Self {
            store,
            disk: Some(disk),
            syncer,
            preparer,
            synced: None,
            read_pool: None,
            flusher,
            compactor,
            compaction,
            repair: TableRepair::new(),
            counter,
            reserve_bytes,
            scrubber,
            scrub_interval: scrub_pass::DEFAULT_INTERVAL,
            scanner,
            flushing: None,
            applied,
            options,
            stalled: false,
            unwritten: None,
            last_batch: Instant::now(),
            compaction_delay: Duration::ZERO,
            folder: tree_folder.to_owned(),
            alarms: alarms.clone(),
            is_stopped: false,
            must_retry_flush: false,
            next_requested_flush: Instant::now(),
            next_check: Instant::now(),
            is_checking: false,
            is_check_stale: false,
            has_reserve: false,
            scrubbing: false,
            has_metadata_backup: false,
            stats: StorageStats::default(),
            syncs: Vec::new(),
            syncing_since: None,
        };
        Ok((store, opened))
    }

    /// Starts `threads` threads for reads that need the disk. Such a read then completes in [`Self::collect`], and a
    /// write only after the rows that it merges into have been read. Without them, the caller's thread reads.
    ///
    /// # Errors
    /// Returns [`StartError::Thread`] if a thread cannot be started.
    ///
    /// # Panics
    /// Panics if the store already has a read pool.
    pub fn start_read_pool(&mut self, threads: NonZeroUsize, wake: &Wake) -> Result<(), StartError> {
        assert!(self.read_pool.is_none(), "the reads in progress in an earlier pool would never complete");
        let pool = ReadPool::start(self.store.tree(), threads.get(), Arc::clone(wake));
        self.read_pool = Some(pool.map_err(StartError::Thread)?);
        Ok(())
    }

    /// Sets the time from the start of one pass of the scrub to the next. The default is a week.
    pub fn set_scrub_interval(&mut self, interval: Duration) {
        self.scrub_interval = interval;
    }

    /// Submits an operation; see [`Store::submit`]. A scan completes in [`Self::collect`].
    pub fn submit(&mut self, token: StoreToken, op: StoreOp) -> Option<StoreOutcome> {
        let (range, after, bytes_max, detail) = match op {
            StoreOp::Scan { range, after, bytes_max } => (range, after, bytes_max, ScanDetail::Values),
            StoreOp::ScanMetadata { range, after, bytes_max } => (range, after, bytes_max, ScanDetail::Metadata),
            StoreOp::ScanSpan { span, rows, bytes_max } => {
                let snapshot = self.store.tree().snapshot();
                let cursor = snapshot.open_span(*span, rows);
                self.scanner.send(ScanJob { token, snapshot, cursor, bytes_max, first_of: None });
                return None;
            }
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
            op @ StoreOp::Apply { .. } => return self.store.submit(token, op),
            StoreOp::Read { row } => return self.read(token, row, Detail::Values),
            StoreOp::ReadMetadata { row } => return self.read(token, row, Detail::Metadata),
        };

        let snapshot = self.store.tree().snapshot_for(range);
        let cursor = snapshot.open(range, after.as_ref(), detail);
        self.scanner.send(ScanJob { token, snapshot, cursor, bytes_max, first_of: after.is_none().then_some(range) });
        None
    }

    fn read(&mut self, token: StoreToken, row: Row, detail: Detail) -> Option<StoreOutcome> {
        match &mut self.read_pool {
            Some(pool) => pool.read(self.store.tree_mut(), token, row, detail),
            None => Some(read_pool::to_outcome(self.store.tree().get_blocking(&row, detail))),
        }
    }

    pub(crate) fn take_damaged_values(&mut self) -> Vec<Row> {
        self.store.tree_mut().take_damaged_values()
    }

    pub(crate) fn warm_cpu_cache<'a>(&self, rows: impl Iterator<Item = &'a Row>) {
        self.store.tree().warm_cpu_cache(rows, |_| {});
    }

    pub(crate) fn abandon_reads(&mut self, reads: &[StoreToken], completions: &mut Vec<(StoreToken, StoreOutcome)>) {
        if let Some(pool) = self.read_pool.as_mut().filter(|_| !reads.is_empty()) {
            pool.abandon(self.store.tree_mut(), reads, completions);
        }
    }

    pub(crate) fn allow_blob_files(&self) {
        self.store.tree().backend().allow_blob_files();
    }

    pub(crate) fn rejects_values(&self) -> bool {
        self.store.is_full()
    }

    /// Commits the pending writes as one batch.
    ///
    /// With `inline`, a small batch is written and synced immediately, and its completions are appended to
    /// `completions`. Otherwise the batch goes to the sync thread, and [`Self::collect`] returns the completions.
    ///
    /// # Errors
    /// Returns a [`Failure`] if the node must stop.
    pub fn commit(&mut self, inline: bool, completions: &mut Vec<(StoreToken, StoreOutcome)>) -> Result<(), Failure> {
        if self.store.is_stalled() && self.last_batch.elapsed() >= READ_RETRY_DELAY {
            self.retry_stalled_writes(completions);
        }
        if self.is_stopped || self.must_wait() || !self.commit_delay().is_zero() {
            return Ok(());
        }
        let Some(batch) = self.store.seal() else { return Ok(()) };
        self.stats.commits += 1;
        self.stats.log_bytes_written += u64::from(batch.bytes());
        self.stats.records += u64::from(batch.records());
        if let Some(pool) = &mut self.read_pool {
            let operations = self.store.waiting().take(batch.records() as usize);
            pool.prefetch(self.store.tree(), operations);
        }
        let is_small = batch.records() <= INLINE_RECORDS_MAX && batch.bytes() <= INLINE_BYTES_MAX;
        if inline && is_small && !batch.allocates_segment() {
            self.stats.commits_inline += 1;
            let disk = self.disk.take().expect("a batch can be sealed only while none is in flight");
            self.synced = Some(write_and_sync((disk, batch)));
            self.collect_reads(completions);
            return Ok(());
        }
        self.send_to_sync_thread(batch);
        Ok(())
    }

    fn retry_stalled_writes(&mut self, completions: &mut Vec<(StoreToken, StoreOutcome)>) {
        self.last_batch = Instant::now();
        match self.store.retry(completions) {
            Ok(()) => self.applied = self.store.applied(),
            Err(_) => self.stop_writing("cannot apply WAL records to the LSM tree", completions),
        }
    }

    /// Returns how much longer [`Self::commit`] delays the pending writes because a flush or compaction lags, or a read
    /// must be repeated. Returns zero if there is no delay, and also if only the end of the flush can help, since that
    /// wakes the driver.
    pub fn commit_delay(&self) -> Duration {
        if self.store.is_stalled() {
            return READ_RETRY_DELAY;
        }
        let delay = self.backlog().map_or(Duration::ZERO, |backlog| backlog.batch_delay()).max(self.compaction_delay);
        if delay.is_zero() || self.store.bytes_waiting() == 0 {
            return Duration::ZERO;
        }
        delay.saturating_sub(self.last_batch.elapsed())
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
        if let Some(synced) = self.syncer.take() {
            self.synced = Some(synced);
        }
        self.collect_reads(completions);
        self.collect_scans(completions);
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
        self.collect_flushes(completions);
        self.advance_compaction();
        self.advance_repair(completions);
        self.scrubbing &= self.scrubber.take().is_none();
        if Instant::now() >= self.next_check {
            self.run_periodic_checks();
        }
        Ok(())
    }

    fn collect_scans(&mut self, completions: &mut Vec<(StoreToken, StoreOutcome)>) {
        while let Some(ScanEnd { token, first_of, at, page }) = self.scanner.take() {
            if let (Some(range), Ok(page)) = (first_of, &page) {
                self.store.tree().on_first_page(range, page, at);
            }
            let outcome = match page {
                Ok(Piece { rows, resume, .. }) => StoreOutcome::Scanned { rows, resume, at },
                Err(error) => StoreOutcome::Failed { error },
            };
            completions.push((token, outcome));
        }
    }

    /// Collects the results of the read pool, and applies the synced batch once it has all its rows.
    fn collect_reads(&mut self, completions: &mut Vec<(StoreToken, StoreOutcome)>) {
        if let Some(pool) = &mut self.read_pool {
            pool.collect(self.store.tree_mut(), completions);
            if let Some(synced) = &self.synced {
                pool.on_synced(self.store.tree(), self.store.waiting().take(synced.batch.records() as usize));
            }
            if pool.is_prefetching() {
                return;
            }
        }
        if let Some(synced) = self.synced.take() {
            self.on_batch_synced(synced, completions);
        }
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

    /// Stops all writes after an I/O error. Pending writes may or may not survive a restart.
    fn stop_writing(&mut self, reason: &str, completions: &mut Vec<(StoreToken, StoreOutcome)>) {
        self.is_stopped = true;
        if !self.alarms.has(AlarmKind::WritingStopped) {
            self.alarms.raise(AlarmKind::WritingStopped, &self.folder, None, reason);
        }
        self.store.abort_pending(completions);
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    /// Returns the durable position of the WAL.
    pub fn synced(&self) -> LogPosition {
        self.store.synced()
    }

    /// Returns whether a batch is in flight.
    pub fn is_syncing(&self) -> bool {
        self.disk.is_none()
    }

    /// Returns the duration of each WAL sync completed since the last call.
    pub(crate) fn take_syncs(&mut self) -> Vec<Duration> {
        std::mem::take(&mut self.syncs)
    }

    /// Returns how long the sync in progress has taken so far.
    pub(crate) fn syncing_for(&self) -> Duration {
        self.syncing_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Returns the number of keys that have a value.
    pub fn keys(&self) -> u64 {
        self.store.tree().keys()
    }

    /// Returns the number of reads that were not answered from memory.
    pub fn disk_reads(&self) -> DiskReads {
        let in_pool = self.read_pool.as_ref().map_or(0, ReadPool::completed);
        DiskReads { in_pool, blocking: self.store.tree().blocking_reads() }
    }

    pub(crate) fn compaction_failures(&self) -> Vec<String> {
        self.alarms.compaction_failures()
    }

    pub(crate) fn expiring_keys(&self) -> ExpiringKeys {
        self.store.tree().expiring_keys()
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
        self.compaction_delay = self.compaction.delay_after(batch.bytes());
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
            self.store.tree_mut().forget_prefetched();
            self.on_disk_full("no space for the WAL");
        }
        if self.store.is_stalled() {
            warn!(ev = "disk.slow", "writes wait until a row can be read; check the limits on open files and memory");
        }
        self.applied = self.store.applied();
        if let Some(prepare) = self.store.prepare() {
            self.preparer.send(AllocatorJob::Prepare(prepare));
        }
        self.checkpoint();
        if batch.records() <= PACED_RECORDS_MAX {
            self.pace_background_work();
        }
    }
}

/// The time between attempts to apply a write whose read has failed with a transient error.
const READ_RETRY_DELAY: Duration = Duration::from_millis(10);
/// Larger batches indicate a bulk load, which pacing would only slow down.
const PACED_RECORDS_MAX: u32 = 64;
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

fn scan(ScanJob { token, snapshot, cursor, bytes_max, first_of }: ScanJob) -> ScanEnd {
    ScanEnd {
        token,
        first_of,
        at: snapshot.position(),
        page: snapshot.read_page(cursor, bytes_max.min(SCAN_BYTES_MAX)),
    }
}
