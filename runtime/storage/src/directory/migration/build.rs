//! Builds the new tree and the new log of a migration, next to the old ones.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use lsm_tree::compaction::Leveled;
use lsm_tree::{AbstractTree, Guard, SeqNo};
use quorate_console::format::grouped;
use quorate_core::cluster::ClusterState;
use quorate_core::io::storage_op::{Fact, Step, StepOutcome, StoreOp, StoreOutcome};
use quorate_core::storage::store::{self, Store, Tree, TreeBatch};
use quorate_core::storage::wal;
use quorate_core::types::id::{Key, LogPosition, Owner, StoreToken};
use quorate_core::types::row::{Row, RowKind, RowValue};
use quorate_core::types::version::Record;
use tracing::info;

use super::Layout;
use crate::alarms::Alarms;
use crate::directory::format_1::{NodeState, OldStore, Summary};
use crate::log::disk::{FileDisk, is_transient, make_directory};
use crate::repair::recovery::{DiskOptions, StartError};
use crate::tree::fault::{Fault, FaultKind, catch_faults};
use crate::tree::lsm::{APPLIED_OF_FORMAT_1, LsmOptions, LsmTree, TreeOpenError};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The size of the new log's first segment. It holds one small record; the node then adds segments of normal size.
const SEGMENT_BYTES: u32 = 64 << 10;

/// Writes records into the new tree, one memtable at a time.
struct TreeWriter {
    tree: LsmTree,
    cluster: ClusterState,
    memtable_bytes: u64,
    /// The number of data rows in the tree, including tombstones.
    rows: u64,
    progress: Progress,
}

/// Periodically logs the progress of a phase.
struct Progress {
    verb: &'static str,
    done: u64,
    total: u64,
    logged_at: Instant,
}

/// Durably builds the new tree and log, and returns the number of data rows.
pub(super) fn build(
    layout: &Layout,
    old: &OldStore,
    summary: &Summary,
    node: &NodeState,
    options: &DiskOptions,
) -> Result<u64, StartError> {
    let failed = |error| layout.failed(error);
    let mut writer = TreeWriter::create(layout, summary, node, options).map_err(failed)?;
    old.read_tree(|key, record| writer.insert(key, record).map_err(failed))?;
    let reread = old.read_log(|key, record| writer.merge(key, record).map_err(failed))?;
    if reread.last != summary.last || !reread.lost.is_empty() {
        return Err(failed(io::Error::other("the old log gave different records when it was read again")));
    }
    let rows = writer.rows;
    let tree = writer.finish(node).map_err(failed)?;
    write_log(layout, tree, Fact::Boot(node.boot), options).map_err(failed)?;
    verify(layout, rows, &options.tree).map_err(failed)?;
    Ok(rows)
}

impl TreeWriter {
    fn create(layout: &Layout, summary: &Summary, node: &NodeState, options: &DiskOptions) -> io::Result<Self> {
        make_directory(&layout.new_tree)?;
        let mut tree = open_tree(&layout.new_tree, &options.tree)?;
        // Positions continue above the old log's, since a node's durable position never goes back.
        tree.apply(TreeBatch { applied: summary.last, ..TreeBatch::default() }).map_err(io::Error::other)?;
        let cluster = ClusterState::bootstrapped(node.identity.bootstrap.clone());
        let progress = Progress::new("copied", summary.records);
        Ok(Self { tree, cluster, memtable_bytes: options.memtable_bytes, rows: 0, progress })
    }

    /// Adds the record of a key that the tree does not have yet.
    fn insert(&mut self, key: Key, record: Record) -> io::Result<()> {
        let applied = self.tree.cut().map_err(io::Error::other)?.next();
        let keys_more = i64::from(!record.is_deleted());
        let rows = vec![(self.row_of(key)?, Some(RowValue::Record(record)))];
        self.tree.apply(TreeBatch { rows, applied, keys_more }).map_err(io::Error::other)?;
        self.rows += 1;
        self.on_record()
    }

    /// Merges a record with the tree's existing record for its key.
    fn merge(&mut self, key: Key, record: Record) -> io::Result<()> {
        let done = self.apply(Step::Merge { row: self.row_of(key)?, record })?;
        self.rows += u64::from(matches!(done, StepOutcome::Merged { old, .. } if old.is_absent()));
        self.on_record()
    }

    /// Adds the node's own rows, and flushes.
    fn finish(mut self, node: &NodeState) -> io::Result<LsmTree> {
        for fact in node.facts() {
            self.apply(Step::Fact(Box::new(fact)))?;
        }
        // Release 303aaef checks no format number and would overwrite the log. It stops first if this row is invalid.
        let position = self.tree.cut().map_err(io::Error::other)?;
        catch_faults(|| Ok(self.tree.inner().insert(APPLIED_OF_FORMAT_1, [], position.0))).map_err(io_error)?;
        self.flush()?;
        Ok(self.tree)
    }

    fn row_of(&self, key: Key) -> io::Result<Row> {
        let partition_ref =
            self.cluster.locate(&key).ok_or_else(|| io::Error::other("a stored key belongs to no keyspace"))?;
        Ok(Row::data(partition_ref.group, partition_ref.partition, key))
    }

    fn apply(&mut self, step: Step) -> io::Result<StepOutcome> {
        match store::execute(&mut self.tree, StoreOp::step(step)) {
            StoreOutcome::Applied { done, .. } => Ok(done.first),
            StoreOutcome::Failed { error } => Err(io::Error::other(error)),
            StoreOutcome::Found { .. } | StoreOutcome::Scanned { .. } => unreachable!("a step is applied or fails"),
        }
    }

    fn on_record(&mut self) -> io::Result<()> {
        self.progress.advance();
        if self.tree.memtable_bytes() >= self.memtable_bytes { self.flush() } else { Ok(()) }
    }

    /// Flushes, then compacts until nothing is due, so that the number of overlapping tables stays bounded.
    fn flush(&mut self) -> io::Result<()> {
        self.tree.rotate_memtable();
        let tree = self.tree.inner();
        let flushed = catch_faults(|| {
            // There are no readers, so every overwritten row can go.
            tree.flush(&tree.get_flush_lock(), SeqNo::MAX)?;
            loop {
                let before = tree.current_version().id();
                tree.compact(Arc::new(Leveled::default()), SeqNo::MAX)?;
                if tree.current_version().id() == before {
                    return Ok(());
                }
            }
        });
        flushed.map_err(io_error)
    }
}

impl Progress {
    fn new(verb: &'static str, total: u64) -> Self {
        Self { verb, done: 0, total, logged_at: Instant::now() }
    }

    fn advance(&mut self) {
        self.done += 1;
        if self.logged_at.elapsed() >= PROGRESS_INTERVAL {
            let (verb, done, total) = (self.verb, grouped(self.done), grouped(self.total));
            info!(ev = "disk.migrate", "{verb} {done} of at most {total} records");
            self.logged_at = Instant::now();
        }
    }
}

/// Writes a log whose only record, `fact`, follows the tree's position.
///
/// Recovery requires a log that reaches the tree's position. This one does not begin at record 1, so a damaged tree is
/// never rebuilt from it as if it held all the data.
fn write_log(layout: &Layout, tree: LsmTree, fact: Fact, options: &DiskOptions) -> io::Result<()> {
    let LogPosition(counts_from) = tree.cut().map_err(io::Error::other)?;
    let options = wal::Options {
        segment_bytes: SEGMENT_BYTES,
        batch_bytes_max: SEGMENT_BYTES,
        record_bytes_max: SEGMENT_BYTES / 2,
        counts_from,
        salt: options.log.salt,
        ..wal::Options::default()
    };
    let mut disk = FileDisk::open(&layout.new_log, &Alarms::default())
        .map_err(|error| with_cause(error.is_resource_exhausted(), error.to_string()))?;
    let (mut store, _) = Store::open(&mut disk, tree, options).map_err(io::Error::other)?;
    let outcome = store.submit(StoreToken { owner: Owner::Host, number: 0 }, StoreOp::step(Step::Fact(Box::new(fact))));
    assert!(outcome.is_none(), "a new log accepts a record");
    let batch = store.seal().expect("a record is waiting");
    batch.write(&mut disk).and_then(|()| batch.sync(&mut disk)).map_err(|error| match disk.last_failure() {
        Some(failure) => with_cause(is_transient(&failure.error), failure.to_string()),
        None => io::Error::other(error),
    })
}

/// Reopens the new tree and reads all of its data rows, before the old ones are deleted.
fn verify(layout: &Layout, rows: u64, options: &LsmOptions) -> io::Result<()> {
    let tree = open_tree(&layout.new_tree, options)?.inner();
    let mut progress = Progress::new("verified", rows);
    let read = catch_faults(|| {
        tree.prefix([RowKind::Data as u8], SeqNo::MAX, None).try_for_each(|row| row.key().map(|_| progress.advance()))
    });
    read.map_err(io_error)?;
    if progress.done != rows {
        return Err(io::Error::other(format!("{rows} records were copied, but the new tree has {}", progress.done)));
    }
    Ok(())
}

pub(super) fn open_tree(folder: &Path, options: &LsmOptions) -> io::Result<LsmTree> {
    // No record is read twice, so a record cache would only take memory.
    let options = LsmOptions { record_cache_bytes: 0, ..options.clone() };
    LsmTree::open(folder, &options, &Alarms::default()).map_err(|error| match error {
        TreeOpenError::Fault(fault) => io_error(fault),
        TreeOpenError::Format { .. } => io::Error::other(error),
    })
}

fn io_error(fault: Fault) -> io::Error {
    with_cause(fault.kind == FaultKind::Passing, fault.reason)
}

/// Builds an I/O error. Its kind decides whether the node waits for free space or exits.
fn with_cause(is_disk_full: bool, cause: String) -> io::Error {
    io::Error::new(if is_disk_full { ErrorKind::StorageFull } else { ErrorKind::Other }, cause)
}
