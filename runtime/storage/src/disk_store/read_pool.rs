//! The read pool: threads that read rows that are not in memory, so that the driver does not wait for the disk.
//!
//! It serves point reads, in any order. It also prefetches what a batch of writes will read, while that batch is being
//! synced. The store applies the batch only after both, and nothing else changes the tree meanwhile, so a prefetched row
//! cannot be out of date. Prefetching is best effort: the driver itself reads what is missing.
//!
//! Finding out which rows are cached costs a miss of the CPU's cache for each, and after the sync the store would pay that
//! again. So while all rows are cached, that check waits for the end of the sync.
//!
//! Prefetches go first, so that writes do not wait for a backlog of reads. A read joins a queued read of the same row,
//! which has not started and so sees every earlier write. Resent requests therefore add no work. A queued read
//! whose requests have all timed out is dropped.

use std::cell::RefCell;
use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet, VecDeque};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quorate_core::io::storage_op::{Step, StoreError, StoreOp, StoreOutcome};
use quorate_core::storage::store::{self, Piece, Tree, TreeBatch};
use quorate_core::types::id::{LogPosition, StoreToken};
use quorate_core::types::non_empty::NonEmpty;
use quorate_core::types::row::{Row, RowKind, RowRange, RowValue};
use quorate_core::types::version::Record;

use crate::tree::lsm::{Detail, LsmTree, Prefetched, TreeSnapshot};
use crate::worker::{Priority, Wake, Worker};

/// Maximum point reads in the pool. The driver does further ones itself, which slows down whoever sends them.
const READS_MAX: usize = 16_384;
/// Minimum rows per prefetch job. Most are found absent by a Bloom filter, which is faster than waking a thread.
const PREFETCH_ROWS_MIN: usize = 16;
/// The cached rows in a row after which the check waits. A miss then delays its batch by a read, so that must be rare.
const HITS_BEFORE_LATE_CHECK: usize = if cfg!(test) { 8 } else { 1_024 };
/// A larger row is not kept after its prefetch, to bound memory. The driver then finds it in the page cache.
const PREFETCH_ROW_BYTES_MAX: usize = 64 << 10;
/// A scan for sorted rows gives way to point reads once it has read this much for each, because those are then cheaper.
const SPAN_BYTES_PER_ROW: usize = 1 << 10;

/// See the module documentation.
pub(crate) struct ReadPool {
    /// Each job of the worker takes the most urgent one from `queue`.
    worker: Worker<(), Option<Done>>,
    queue: Arc<Mutex<Queue>>,
    threads: usize,
    /// The number of point reads and (`prefetches`) of prefetch jobs in progress.
    reads: usize,
    prefetches: usize,
    /// The number of jobs' rows and pages that have been read so far.
    completed: u64,
    /// The written rows that were cached, since the last batch that had one that was not.
    hits: usize,
    /// Whether the rows of the batch in flight have yet to be checked.
    is_check_due: bool,
}

/// The jobs that have not started.
#[derive(Default)]
struct Queue {
    prefetches: VecDeque<Job>,
    rows: VecDeque<(Row, Detail)>,
    /// The reads that wait for each of `rows`, by encoded row.
    readers: HashMap<(Bytes, Detail), Vec<StoreToken>>,
}

impl Queue {
    fn lock(queue: &Mutex<Self>) -> MutexGuard<'_, Self> {
        queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a read. Returns false if it has joined another.
    fn add_read(&mut self, token: StoreToken, row: &Row, detail: Detail) -> bool {
        let readers = self.readers.entry((row.encode(), detail)).or_default();
        readers.push(token);
        self.rows.extend((readers.len() == 1).then(|| (row.clone(), detail)));
        readers.len() == 1
    }

    /// Removes the reads for which only `abandoned` tokens wait.
    fn remove_reads(&mut self, abandoned: &HashSet<StoreToken>) -> Vec<(Row, Vec<StoreToken>)> {
        let mut removed = Vec::new();
        for (row, detail) in std::mem::take(&mut self.rows) {
            match self.readers.entry((row.encode(), detail)) {
                Entry::Occupied(readers) if readers.get().iter().all(|token| abandoned.contains(token)) => {
                    removed.push((row, readers.remove()));
                }
                _ => self.rows.push_back((row, detail)),
            }
        }
        removed
    }

    fn take(&mut self) -> Option<Job> {
        self.prefetches.pop_front().or_else(|| {
            let (row, detail) = self.rows.pop_front()?;
            Some(Job::Read(self.readers.remove(&(row.encode(), detail))?, row, detail))
        })
    }
}

impl Drop for ReadPool {
    fn drop(&mut self) {
        // The threads finish their jobs before they stop, and nobody waits for these any more.
        *Queue::lock(&self.queue) = Queue::default();
    }
}

enum Job {
    Read(Vec<StoreToken>, Row, Detail),
    Prefetch(Vec<Row>),
    /// Prefetches the rows of a transfer's batch with one scan, which mostly finds nothing.
    PrefetchSorted(TreeSnapshot, Vec<Row>),
    /// Prefetches for a step whose reads depend on what it finds, by running it without effect.
    Rehearse(TreeSnapshot, Step),
}

enum Done {
    Read(Vec<StoreToken>, Row, Detail, Result<Option<RowValue>, StoreError>),
    Prefetched(Prefetched),
}

impl ReadPool {
    pub(crate) fn start(tree: &LsmTree, threads: usize, wake: Wake) -> io::Result<Self> {
        let (reader, queue) = (tree.snapshot(), Arc::default());
        let jobs = Arc::clone(&queue);
        let work = move |()| {
            let job = Queue::lock(&jobs).take();
            job.map(|job| run(&reader, job))
        };
        let worker = Worker::start_pool("tree-reads", threads, Priority::Foreground, wake, work)?;
        Ok(Self { worker, queue, threads, reads: 0, prefetches: 0, completed: 0, hits: 0, is_check_due: false })
    }

    /// Submits a point read. Returns its outcome if the row is in memory.
    pub(crate) fn read(
        &mut self,
        tree: &mut LsmTree,
        token: StoreToken,
        row: Row,
        detail: Detail,
    ) -> Option<StoreOutcome> {
        let found = tree
            .get_from_memory(&row, detail)
            .or_else(|| tree.get_unflushed(&row))
            .or_else(|| (self.reads >= READS_MAX).then(|| tree.get_blocking(&row, detail)));
        if found.is_none() && Queue::lock(&self.queue).add_read(token, &row, detail) {
            self.reads += 1;
            tree.begin_fill(&row, token);
            self.worker.send(());
        }
        found.map(to_outcome)
    }

    /// Fails those of these reads that have not started, unless another read has joined them.
    pub(crate) fn abandon(
        &mut self,
        tree: &mut LsmTree,
        reads: &[StoreToken],
        completions: &mut Vec<(StoreToken, StoreOutcome)>,
    ) {
        let removed = Queue::lock(&self.queue).remove_reads(&reads.iter().copied().collect());
        for (row, tokens) in removed {
            self.reads -= 1;
            tree.end_fill(&row, tokens[0], None);
            completions.extend(tokens.into_iter().map(|token| (token, to_outcome(Err(StoreError::Io)))));
        }
    }

    /// Starts to read what the operations of a sealed batch will need.
    pub(crate) fn prefetch<'a>(&mut self, tree: &LsmTree, operations: impl Iterator<Item = &'a NonEmpty<Step>>) {
        let mut steps = Vec::new();
        for operation in operations {
            let sorted = sorted_merges(operation);
            steps.extend(operation.iter().skip(sorted.len()).filter(|_| tree.has_tables()));
            if !sorted.is_empty() {
                self.send_prefetch(Job::PrefetchSorted(tree.snapshot(), sorted));
            }
        }
        for step in &steps {
            if let Step::DeleteRange { .. } | Step::Backfill(_) | Step::Expire { .. } | Step::Settle { .. } = step {
                self.send_prefetch(Job::Rehearse(tree.snapshot_for(step.range()), Step::clone(step)));
            }
        }
        self.is_check_due = self.hits >= HITS_BEFORE_LATE_CHECK;
        if !self.is_check_due {
            self.prefetch_uncached(tree, steps.into_iter());
        }
    }

    /// Starts the reads that [`Self::prefetch`] has put off for the same operations, if it has.
    pub(crate) fn on_synced<'a>(&mut self, tree: &LsmTree, operations: impl Iterator<Item = &'a NonEmpty<Step>>) {
        if std::mem::take(&mut self.is_check_due) {
            let unsorted = |operation: &'a NonEmpty<Step>| operation.iter().skip(sorted_merges(operation).len());
            self.prefetch_uncached(tree, operations.flat_map(unsorted));
        }
    }

    fn prefetch_uncached<'a>(&mut self, tree: &LsmTree, steps: impl Iterator<Item = &'a Step>) {
        let mut missing = Vec::new();
        tree.warm_cpu_cache(steps.filter_map(row_read_by).inspect(|_| self.hits += 1), |row| missing.push(row.clone()));
        if !missing.is_empty() {
            self.hits = 0;
        }
        for rows in missing.chunks(missing.len().div_ceil(self.threads).max(PREFETCH_ROWS_MIN)) {
            self.send_prefetch(Job::Prefetch(rows.to_vec()));
        }
    }

    fn send_prefetch(&mut self, job: Job) {
        self.prefetches += 1;
        Queue::lock(&self.queue).prefetches.push_back(job);
        self.worker.send(());
    }

    pub(crate) fn is_prefetching(&self) -> bool {
        self.prefetches > 0
    }

    /// Returns the number of rows and pages that the pool has read.
    pub(crate) fn completed(&self) -> u64 {
        self.completed
    }

    /// Passes the threads' results to the tree, and appends the completed point reads to `completions`.
    pub(crate) fn collect(&mut self, tree: &mut LsmTree, completions: &mut Vec<(StoreToken, StoreOutcome)>) {
        while let Some(result) = self.worker.take() {
            // The job of an abandoned read finds the queue empty.
            let Some(done) = result else { continue };
            match done {
                Done::Read(tokens, row, detail, found) => {
                    (self.reads, self.completed) = (self.reads - 1, self.completed + 1);
                    tree.end_fill(
                        &row,
                        tokens[0],
                        found
                            .as_ref()
                            .ok()
                            .and_then(Option::as_ref)
                            .and_then(RowValue::record)
                            .filter(|record| detail.is_whole(record)),
                    );
                    let outcomes = std::iter::repeat_n(to_outcome(found), tokens.len());
                    completions.extend(tokens.into_iter().zip(outcomes));
                }
                Done::Prefetched(prefetched) => {
                    self.prefetches -= 1;
                    self.completed += (prefetched.rows.len() + prefetched.pages.len()) as u64;
                    tree.add_prefetched(prefetched);
                }
            }
        }
    }
}

pub(super) fn to_outcome(found: Result<Option<RowValue>, StoreError>) -> StoreOutcome {
    found.map_or_else(|error| StoreOutcome::Failed { error }, |value| StoreOutcome::Found { value })
}

fn run(reader: &TreeSnapshot, job: Job) -> Done {
    // Errors of a prefetch are ignored: the driver repeats the read, and reports its error to the right operation.
    match job {
        Job::Read(tokens, row, detail) => {
            let found = reader.get_newest(&row, detail);
            Done::Read(tokens, row, detail, found)
        }
        Job::Prefetch(rows) => Done::Prefetched(read_each(reader, &rows)),
        Job::PrefetchSorted(snapshot, rows) => {
            let span = snapshot.read_span([&rows[0], &rows[rows.len() - 1]], rows.len() * SPAN_BYTES_PER_ROW);
            Done::Prefetched(span.unwrap_or_else(|| read_each(reader, &rows)))
        }
        Job::Rehearse(snapshot, step) => {
            let mut recorder = Recorder::of(&snapshot);
            store::execute(&mut recorder, StoreOp::step(step));
            Done::Prefetched(recorder.read.into_inner())
        }
    }
}

fn read_each(reader: &TreeSnapshot, rows: &[Row]) -> Prefetched {
    let recorder = Recorder::of(reader);
    recorder.read.borrow_mut().rows.reserve(rows.len());
    rows.iter().for_each(|row| drop(recorder.get_metadata(row)));
    recorder.read.into_inner()
}

/// Returns the row that a step reads, if it reads only one.
fn row_read_by(step: &Step) -> Option<&Row> {
    match step {
        Step::Delete { row } | Step::Put { row, .. } => (row.range.kind == RowKind::Data).then_some(row),
        Step::Merge { row, .. } | Step::AssignDot { row, .. } | Step::Purge { row, .. } => Some(row),
        Step::DeleteRange { .. } | Step::Backfill(_) | Step::Expire { .. } | Step::Settle { .. } => None,
        Step::Fact(_) | Step::WriteOff(_) | Step::Restore(_) => None,
    }
}

/// Returns the rows of the merges that an operation starts with, if they are many and ascend within one range.
fn sorted_merges(operation: &NonEmpty<Step>) -> Vec<Row> {
    if operation.count() < PREFETCH_ROWS_MIN {
        return Vec::new();
    }
    let rows = operation.iter().map_while(|step| if let Step::Merge { row, .. } = step { Some(row) } else { None });
    let is_sorted = rows.clone().is_sorted_by(|a, b| a.range == b.range && a.key < b.key);
    if is_sorted { rows.cloned().collect() } else { Vec::new() }
}

/// A tree that keeps what is read from it and discards what is written.
struct Recorder<'a> {
    snapshot: &'a TreeSnapshot,
    read: RefCell<Prefetched>,
}

impl<'a> Recorder<'a> {
    fn of(snapshot: &'a TreeSnapshot) -> Self {
        Self { snapshot, read: RefCell::default() }
    }

    fn record(&self, row: &Row, detail: Detail) -> Result<Option<RowValue>, StoreError> {
        let value = self.snapshot.get_newest(row, detail)?;
        if value.as_ref().is_none_or(|value| value.bytes() <= PREFETCH_ROW_BYTES_MAX) {
            self.read.borrow_mut().rows.insert(row.encode(), value.clone());
        }
        Ok(value)
    }
}

impl Tree for Recorder<'_> {
    fn get(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        self.record(row, Detail::Values)
    }

    fn get_metadata(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        let metadata = self.record(row, Detail::Metadata)?;
        // A write keeps the siblings that it has not seen, and then needs their values.
        match &metadata {
            Some(RowValue::Record(record @ Record::Siblings(_))) if record.has_empty_value() => {
                self.get(row).or(Ok(metadata))
            }
            Some(_) | None => Ok(metadata),
        }
    }

    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        self.snapshot.scan(range, after, bytes_max)
    }

    fn scan_metadata(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        let page = self.snapshot.scan_metadata(range, after, bytes_max)?;
        let mut read = self.read.borrow_mut();
        // The count of keys with a TTL looks these up when they are deleted.
        let expiring = page.rows.iter().filter(|(_, value)| value.record().and_then(Record::earliest_expiry).is_some());
        read.rows.extend(expiring.map(|(key, value)| (range.row(key.clone()).encode(), Some(value.clone()))));
        read.pages.push(((range, after.cloned(), bytes_max), page.clone()));
        Ok(page)
    }

    fn apply(&mut self, _: TreeBatch) -> Result<(), StoreError> {
        Ok(())
    }

    fn cut(&self) -> Result<LogPosition, StoreError> {
        Ok(self.snapshot.position())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::id::{GroupId, Key, Owner, PartitionId};

    #[test]
    fn read_joins_a_queued_one_but_not_a_started_one_and_prefetches_go_first() {
        let row = Row::data(GroupId(0), PartitionId(0), Key::new("k".into()).unwrap());
        let token = |number| StoreToken { owner: Owner::Host, number };
        let mut queue = Queue::default();
        assert!(queue.add_read(token(1), &row, Detail::Values) && !queue.add_read(token(2), &row, Detail::Values));
        queue.prefetches.push_back(Job::Prefetch(Vec::new()));
        assert!(matches!(queue.take(), Some(Job::Prefetch(_))));
        assert!(matches!(queue.take(), Some(Job::Read(tokens, _, _)) if tokens == [token(1), token(2)]));
        assert!(queue.take().is_none() && queue.add_read(token(3), &row, Detail::Values));
    }

    #[test]
    fn read_is_dropped_only_if_all_its_requests_have_ended() {
        let [first, second] =
            ["a", "b"].map(|key| Row::data(GroupId(0), PartitionId(0), Key::new(key.into()).unwrap()));
        let token = |number| StoreToken { owner: Owner::Host, number };
        let mut queue = Queue::default();
        for (number, row) in [(1, &first), (2, &first), (3, &second)] {
            queue.add_read(token(number), row, Detail::Values);
        }
        assert_eq!(queue.remove_reads(&[token(1), token(3)].into()), [(second, vec![token(3)])]);
        assert!(matches!(queue.take(), Some(Job::Read(tokens, _, _)) if tokens == [token(1), token(2)]));
        assert!(queue.take().is_none());
    }
}
