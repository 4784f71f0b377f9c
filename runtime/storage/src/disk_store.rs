//! `engine = "lsm"`: the log, the tree below it, and the threads that do their blocking work.
//!
//! The driver collects what is to be written; the sync thread writes and syncs one batch at a time, and only what it has
//! reported is durable. When nobody else is waiting the driver syncs by itself, which is faster than waking a thread. A
//! second thread keeps the next log segment ready, and a third flushes and compacts.
//!
//! Scans are read by a thread of their own, as of the moment when they were asked for: a partition may be large, and the
//! driver waits for nobody.
//!
//! Trouble below ends nothing above it. Without space, writes that need some are refused until there is some again; what
//! the tree could not flush stays in its memtable and in the log. Once the disk has failed while something was written,
//! reads go on and nothing is written until a restart: a sync that failed is never tried again, since the system may have
//! forgotten what it was to write. What cannot be read is refused row by row. All of it stands on the board ([`Troubles`]).
//!
//! State: the store; where the disk handle is just now (here, or with the sync thread together with the batch in
//! flight); which memtable is being flushed; the moments that scans still read; whether room or the disk is gone.
//! Nothing is acknowledged before [`DiskStore::collect`] or an inline commit has said so.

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

use crate::alarms::{TroubleKind, Troubles};
use crate::compactor::{Tender, TreeEnd, TreeJob};
use crate::disk::{Claim, DirectoryError};
use crate::fault::{Fault, FaultKind};
use crate::lsm::{LsmTree, Moment};
use crate::recovery::{self, DiskOptions, StartError};
use crate::reserve::{Reserve, Space};
use crate::segments::{Keeper, Upkeep, UpkeepEnd};
use crate::worker::{Haste, Wake, Worker};
use crate::write_stall::Backlog;

/// Why the process must end. Everything else is borne: see the module's page.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// What is written does not go where the next start will look.
    #[error(transparent)]
    Exchanged(#[from] DirectoryError),
    /// The tree could not be flushed at the end.
    #[error("the tree could not be written out: {0}")]
    Tree(Fault),
}

/// Figures for whoever watches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StorageFigures {
    /// Group commits so far, marks not counted.
    pub commits: u64,
    /// Group commits that the driver's own thread carried out.
    pub commits_inline: u64,
    /// Records in them.
    pub records: u64,
    /// Bytes written to the log.
    pub log_bytes_written: u64,
    /// Bytes of log that a restart would read.
    pub log_bytes: u64,
    /// Flushes so far.
    pub flushes: u64,
    /// Steps of compaction so far.
    pub compactions: u64,
    /// Bytes of the tree's tables.
    pub tree_bytes: u64,
    /// How often writes waited for a flush.
    pub stalls: u64,
    /// Keys that have a value.
    pub keys: u64,
    /// Overlapping tables at the top of the tree: more of them mean that compaction lags.
    pub overlapping_tables: u64,
    /// Room on the file system, as last looked; nothing before that.
    pub space: Space,
}

/// See the module's page.
pub struct DiskStore<D> {
    store: Store<LsmTree>,
    /// Here, unless the sync thread has it.
    disk: Option<D>,
    syncer: Worker<(D, Batch), Synced<D>>,
    preparer: Worker<Upkeep, UpkeepEnd>,
    tender: Worker<TreeJob, TreeEnd>,
    scanner: Worker<ScanJob, ScanEnd>,
    /// The moments that scans under way read, oldest first: what newer rows hide must stay until they end.
    scanning: VecDeque<LogPosition>,
    /// What the memtable that is being flushed stands for.
    flushing: Option<LogPosition>,
    /// What the newest flush stands for.
    flushed: LogPosition,
    /// What the newest batch applied stands for.
    applied: LogPosition,
    options: DiskOptions,
    stalled: bool,
    /// A batch that found no room although it only overwrites: it is written again.
    unwritten: Option<Batch>,
    /// When the last batch ended.
    last_batch: Instant,
    folder: PathBuf,
    troubles: Troubles,
    /// The disk failed while something was written.
    is_stopped: bool,
    /// The last flush found no room and is to be asked for again.
    flush_again: bool,
    /// When to look after room, tables and directories next.
    next_round: Instant,
    /// Such a look, or a step of the scrub, is under way.
    looking: bool,
    /// The look under way may have seen a reserve that is given up since.
    look_is_old: bool,
    scrubbing: bool,
    /// The ledger was written since the start, or is being written.
    is_remembered: bool,
    figures: StorageFigures,
    /// How long each took that ended since somebody asked.
    syncs: Vec<Duration>,
    /// When the sync thread was given what it works on.
    syncing_since: Option<Instant>,
}

struct Synced<D> {
    disk: D,
    batch: Batch,
    result: Result<(), DiskError>,
    took: Duration,
}

/// One piece of a scan.
struct ScanJob {
    token: StoreToken,
    moment: Moment,
    range: RowRange,
    after: Option<Bytes>,
    bytes_max: u32,
}

type ScanEnd = (StoreToken, StoreOutcome);

impl<D: Disk + Send + 'static> DiskStore<D> {
    /// Recovers from `disk` and the tree in `tree_folder`. `second` is another handle of the same disk, for making and
    /// deleting segments beside the syncs. `wake` is called whenever [`Self::collect`] has something to collect. `claim` is on
    /// the directories that must stay ours, and what is wrong is told on the board `troubles`.
    ///
    /// # Errors
    /// [`StartError`]; the node must not serve.
    pub fn open(
        mut disk: D,
        second: D,
        tree_folder: &Path,
        options: DiskOptions,
        wake: &Wake,
        mut claim: Claim,
        troubles: &Troubles,
    ) -> Result<(Self, Opened), StartError> {
        let (store, opened) = recovery::open(&mut disk, tree_folder, &options, troubles)?;
        claim.add(tree_folder)?;
        let mut tree_tender = Tender::new(store.tree().inner(), tree_folder, troubles);
        let reserve = Reserve::beside(tree_folder, options.memtable_bytes + u64::from(options.log.segment_bytes));
        let mut keeper = Keeper { disk: second, folder: tree_folder.to_owned(), claim, reserve };
        let applied = store.applied();
        let start = StartError::Thread;
        let syncer = Worker::start("log-sync", Haste::Now, Arc::clone(wake), carry_out).map_err(start)?;
        let keep = move |job| keeper.work(job);
        let preparer = Worker::start("log-segments", Haste::Now, Arc::clone(wake), keep).map_err(start)?;
        let tend = move |job| tree_tender.work(job);
        let tender = Worker::start("tree", Haste::Later, Arc::clone(wake), tend).map_err(start)?;
        let scanner = Worker::start("tree-scans", Haste::Later, Arc::clone(wake), scan).map_err(start)?;
        let store = Self {
            store,
            disk: Some(disk),
            syncer,
            preparer,
            tender,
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
            troubles: troubles.clone(),
            is_stopped: false,
            flush_again: false,
            next_round: Instant::now(),
            looking: false,
            look_is_old: false,
            scrubbing: false,
            is_remembered: false,
            figures: StorageFigures::default(),
            syncs: Vec::new(),
            syncing_since: None,
        };
        Ok((store, opened))
    }

    /// Asks for an operation: see [`Store::submit`]. A scan ends in [`Self::collect`].
    pub fn submit(&mut self, token: StoreToken, op: StoreOp) -> Option<StoreOutcome> {
        let (range, after, bytes_max) = match op {
            StoreOp::Scan { range, after, bytes_max } => (range, after, bytes_max),
            // A read writes back what it found, and what is held already is held, whatever became of the disk.
            StoreOp::Apply { steps } if self.is_stopped => {
                let refused = StoreOutcome::Failed { error: StoreError::Io };
                return Some(self.store.holds(&steps).unwrap_or(refused));
            }
            // Even what takes no room of its own is in memory and in the log until it is flushed.
            StoreOp::Apply { steps } if self.store.is_full() && self.lags() && !steps.iter().any(is_own) => {
                let refused = StoreOutcome::Failed { error: StoreError::Full };
                return Some(self.store.holds(&steps).unwrap_or(refused));
            }
            op @ (StoreOp::Read { .. } | StoreOp::Apply { .. }) => return self.store.submit(token, op),
        };
        let moment = self.store.tree().moment();
        self.scanning.push_back(moment.position());
        self.scanner.send(ScanJob { token, moment, range, after, bytes_max });
        None
    }

    /// Below which number a tree that stands for `cut` may drop what newer rows hide. The library drops a hidden row
    /// whatever the number of the one that hides it, so while a scan reads as of before the cut nothing may go: a row of
    /// any age may be the one that it must meet.
    ///
    /// A job that was handed over before a scan was asked for does no harm: no row is above what the scan sees when that
    /// job runs, since jobs run in order.
    fn expired(&self, cut: LogPosition) -> SeqNo {
        if self.scanning.front().is_some_and(|oldest| *oldest < cut) { 0 } else { cut.0 + 1 }
    }

    /// Commits what waits. With `inline` a batch of few records is carried out here and now and its ends are appended
    /// to `ended`; otherwise the batch goes to the sync thread, and [`Self::collect`] brings the ends.
    ///
    /// # Errors
    /// [`Failure`]: stop.
    pub fn commit(&mut self, inline: bool, ended: &mut Vec<(StoreToken, StoreOutcome)>) -> Result<(), Failure> {
        if self.is_stopped || self.must_wait() || !self.pause().is_zero() {
            return Ok(());
        }
        let Some(batch) = self.store.seal() else { return Ok(()) };
        self.figures.commits += 1;
        self.figures.log_bytes_written += u64::from(batch.bytes());
        self.figures.records += u64::from(batch.records());
        let is_small = batch.records() <= INLINE_RECORDS_MAX && batch.bytes() <= INLINE_BYTES_MAX;
        if inline && is_small && !batch.makes_segment() {
            self.figures.commits_inline += 1;
            let disk = self.disk.take().expect("no batch is in flight, or there would be none to seal");
            let synced = carry_out((disk, batch));
            self.end(synced, ended);
            return Ok(());
        }
        self.hand_over(batch);
        Ok(())
    }

    /// How long [`Self::commit`] still waits for the tree before it takes what waits. Nothing when there is nothing to
    /// wait for, and when only the end of a flush helps: that wakes whoever commits.
    pub fn pause(&self) -> Duration {
        match self.backlog() {
            Some(backlog) if self.store.bytes_waiting() > 0 => {
                backlog.pause().saturating_sub(self.last_batch.elapsed())
            }
            Some(_) | None => Duration::ZERO,
        }
    }

    /// Proves the newest batch durable, for a log that has been idle: see [`Store::seal_mark`].
    pub fn mark(&mut self) {
        if !self.is_stopped
            && let Some(batch) = self.store.seal_mark()
        {
            self.hand_over(batch);
        }
    }

    /// Whether [`Self::mark`] has something to prove.
    pub fn mark_due(&self) -> bool {
        !self.is_stopped && self.store.mark_due()
    }

    /// Takes what the threads have finished; the ends of operations are appended to `ended`.
    ///
    /// # Errors
    /// [`Failure`]: stop.
    pub fn collect(&mut self, ended: &mut Vec<(StoreToken, StoreOutcome)>) -> Result<(), Failure> {
        while let Some(synced) = self.syncer.take() {
            self.end(synced, ended);
        }
        while let Some(end) = self.scanner.take() {
            self.scanning.pop_front().expect("a scan that ends was under way");
            ended.push(end);
        }
        while let Some(end) = self.preparer.take() {
            match end {
                UpkeepEnd::Prepared(result) => self.prepared(result, ended),
                UpkeepEnd::Looked { space, reserve, claim, missing } => {
                    claim?;
                    self.looked(space, reserve);
                    self.make_up_for(missing);
                }
                UpkeepEnd::Done => {}
            }
        }
        while let Some(end) = self.tender.take() {
            self.tended(end, ended);
        }
        if Instant::now() >= self.next_round {
            self.go_round();
        }
        Ok(())
    }

    fn prepared(&mut self, result: Result<(), DiskError>, ended: &mut Vec<(StoreToken, StoreOutcome)>) {
        match self.store.prepared(result) {
            Prepared::Ready => {}
            Prepared::Full => self.run_full("there is no room for the next segment of the log"),
            Prepared::Stopped => self.stop_writing("a segment of the log could not be made", ended),
        }
    }

    fn tended(&mut self, end: TreeEnd, ended: &mut Vec<(StoreToken, StoreOutcome)>) {
        match end {
            TreeEnd::Flushed(cut) => {
                self.is_flushed(cut);
                self.tender.send(TreeJob::Compact { expired: self.expired(cut) });
            }
            // The memtable stays, and so does the log behind it.
            TreeEnd::NotFlushed(fault) => {
                let reason = format!("the tree could not be flushed: {fault}");
                match fault.kind {
                    FaultKind::Passing => {
                        self.flush_again = true;
                        self.run_full(&reason);
                    }
                    FaultKind::Damaged | FaultKind::Refused => self.stop_writing(&reason, ended),
                }
            }
            // A step at a time, so that a flush need not wait for more than one.
            TreeEnd::Compacted => {
                self.figures.compactions += 1;
                self.tender.send(TreeJob::Compact { expired: self.expired(self.flushed) });
            }
            TreeEnd::NothingToCompact => {}
            TreeEnd::Scrubbed => self.scrubbing = false,
            TreeEnd::Remembered(is_written) => self.is_remembered = is_written,
        }
    }

    fn is_flushed(&mut self, cut: LogPosition) {
        self.flushing = self.flushing.filter(|wanted| *wanted > cut);
        self.figures.flushes += 1;
        self.release(cut);
        self.flushed = cut;
    }

    /// The disk failed while something was written. What waits may or may not be there after a restart.
    fn stop_writing(&mut self, reason: &str, ended: &mut Vec<(StoreToken, StoreOutcome)>) {
        self.is_stopped = true;
        if !self.troubles.has(TroubleKind::WritingStopped) {
            self.troubles.begin(TroubleKind::WritingStopped, &self.folder, None, reason);
        }
        self.store.give_up(ended);
    }

    fn release(&mut self, cut: LogPosition) {
        for segment in self.store.flushed(cut) {
            self.preparer.send(Upkeep::Delete(segment));
        }
    }

    /// Flushes everything applied so far and waits for it, so that the next start has nothing to replay.
    ///
    /// # Errors
    /// [`Failure`]: the next start replays the log instead.
    pub fn flush_all(&mut self) -> Result<(), Failure> {
        if self.is_stopped {
            return Ok(());
        }
        if self.store.tree_mut().exchange_memtable() || self.flush_again {
            self.send_flush(self.applied);
        }
        while self.flushing.is_some() {
            match self.tender.take() {
                Some(TreeEnd::NotFlushed(fault)) => return Err(Failure::Tree(fault)),
                Some(TreeEnd::Flushed(cut)) => self.is_flushed(cut),
                // There is no time left for the others.
                Some(TreeEnd::Compacted | TreeEnd::NothingToCompact | TreeEnd::Scrubbed | TreeEnd::Remembered(_)) => {}
                None => std::thread::sleep(Duration::from_millis(1)),
            }
        }
        Ok(())
    }

    /// How much of the log is durable.
    pub fn synced(&self) -> LogPosition {
        self.store.synced()
    }

    /// Whether a batch is with the sync thread.
    pub fn is_syncing(&self) -> bool {
        self.disk.is_none()
    }

    /// How long each sync of the log took that has ended since the last time.
    pub fn take_syncs(&mut self) -> Vec<Duration> {
        std::mem::take(&mut self.syncs)
    }

    /// How long the sync under way has taken so far.
    pub fn syncing_for(&self) -> Duration {
        self.syncing_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// How many keys have a value.
    pub fn keys(&self) -> u64 {
        self.store.tree().keys()
    }

    /// Bytes that wait for a batch.
    pub fn bytes_waiting(&self) -> u64 {
        self.store.bytes_waiting()
    }

    /// Figures for whoever watches.
    pub fn figures(&self) -> StorageFigures {
        let keys = self.keys();
        let overlapping_tables = self.store.tree().overlapping_tables() as u64;
        let (log_bytes, tree_bytes) = (self.store.log_bytes(), self.store.tree().table_bytes());
        StorageFigures { log_bytes, keys, overlapping_tables, tree_bytes, ..self.figures }
    }

    fn hand_over(&mut self, batch: Batch) {
        let disk = self.disk.take().expect("no batch is in flight, or there would be none to seal");
        self.syncing_since = Some(Instant::now());
        self.syncer.send((disk, batch));
    }

    fn end(&mut self, synced: Synced<D>, ended: &mut Vec<(StoreToken, StoreOutcome)>) {
        let Synced { disk, batch, result, took } = synced;
        self.disk = Some(disk);
        self.last_batch = Instant::now();
        self.syncing_since = None;
        self.syncs.push(took);
        if result == Err(DiskError::Full) && !batch.makes_segment() {
            // Some file systems take new room for what overwrites. What the batch holds is neither done nor refused.
            self.unwritten = Some(batch);
            return self.run_full("there is no room to write the log");
        }
        if self.store.committed(batch.id(), result, ended).is_err() {
            return match result {
                Err(_) => self.stop_writing("the log could not be written", ended),
                Ok(()) => self.stop_writing("the tree does not take what the log has", ended),
            };
        }
        if result == Err(DiskError::Full) {
            self.run_full("there is no room for the log");
        }
        self.applied = self.store.applied();
        if let Some(prepare) = self.store.prepare() {
            self.preparer.send(Upkeep::Prepare(prepare));
        }
        self.checkpoint();
    }

    /// Between two batches: exchanges the memtable when it is large, or when the log needs the room.
    fn checkpoint(&mut self) {
        let log_bytes = self.store.log_bytes();
        let tree = self.store.tree_mut();
        // Half, so that the log can go on while the flush runs.
        let due = tree.memtable_bytes() >= self.options.memtable_bytes || log_bytes >= self.options.log_bytes_max / 2;
        if due && self.flushing.is_none() && tree.exchange_memtable() {
            debug!(applied = self.applied.0, log_bytes, "flushing the tree");
            self.send_flush(self.applied);
        }
    }

    fn send_flush(&mut self, cut: LogPosition) {
        self.flushing = Some(cut);
        self.tender.send(TreeJob::Flush { cut, own: self.store.tree().own(), expired: self.expired(cut) });
    }

    /// Whether writes must wait because a flush or compaction lags.
    fn must_wait(&mut self) -> bool {
        let waits = self.lags();
        if waits && !self.stalled {
            self.figures.stalls += 1;
            warn!(ev = "disk.slow", log_bytes = self.store.log_bytes(), "writes wait: the tree's flush lags behind");
        }
        self.stalled = waits;
        waits
    }

    fn lags(&self) -> bool {
        self.backlog().is_some_and(|backlog| backlog.is_full())
    }

    /// How much has come since the flush under way began; `None` while there is none.
    fn backlog(&self) -> Option<Backlog> {
        self.flushing.map(|_| Backlog {
            memtable_bytes: self.store.tree().memtable_bytes(),
            memtable_bytes_max: self.options.memtable_bytes,
            log_bytes: self.store.log_bytes(),
            log_bytes_max: self.options.log_bytes_max,
        })
    }
}

/// Few records: somebody waits for each of them, and nobody else is there to be served meanwhile.
const INLINE_RECORDS_MAX: u32 = 2;
/// A larger batch takes longer to write than the sync thread takes to wake.
const INLINE_BYTES_MAX: u32 = 128 << 10;

fn is_own(step: &Step) -> bool {
    step.range().kind.is_own()
}

fn carry_out<D: Disk>((mut disk, batch): (D, Batch)) -> Synced<D> {
    let begun = Instant::now();
    let result = batch.write(&mut disk).and_then(|()| batch.sync(&mut disk));
    Synced { disk, batch, result, took: begun.elapsed() }
}

fn scan(ScanJob { token, moment, range, after, bytes_max }: ScanJob) -> ScanEnd {
    let at = moment.position();
    let outcome = match moment.scan(range, after.as_ref(), bytes_max.min(SCAN_BYTES_MAX)) {
        Ok(Piece { rows, resume, .. }) => StoreOutcome::Scanned { rows, resume, at },
        Err(error) => StoreOutcome::Failed { error },
    };
    (token, outcome)
}
