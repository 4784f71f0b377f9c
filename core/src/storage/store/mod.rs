//! A node's storage: the log first, then the tree; used by hosts, not by protocols.
//!
//! An entry goes into the ledger before the goods go on the shelf, and the customer is served from the shelf alone.
//! [`Store::submit`] puts an operation's *operand* into the log, as one record. Once its batch is durable, and in log
//! order, [`Store::committed`] carries out the steps on what the tree holds, writes the results and the position that
//! they stand for in one tree batch, and only then reports the end. Reads and scans see applied rows only, so what a node
//! shows is durable.
//!
//! | file      | what it knows                                                                     |
//! |-----------|-----------------------------------------------------------------------------------|
//! | `tree`    | what is asked of the sorted table below the log, and how a range is cut in pieces |
//! | `step`    | what steps do to rows: the one place                                              |
//! | `operand` | an operation as a record of the log                                               |
//! | `replay`  | recovery                                                                          |
//! | `map`     | a tree in memory, which is also a store without a log                             |
//!
//! State: the log, the tree, and what waits for its batch. Recovery asks the tree how far it had come and replays the log
//! from there.
//!
//! What the log reports as lost acknowledged state is handed on in [`Opened::lost`]: whoever opened the store decides,
//! and until nodes can rejoin the answer is to stay out.

mod map;
mod operand;
mod replay;
mod step;
mod tree;

pub use map::MapTree;
pub(crate) use step::ends_of;
pub use tree::{Piece, Tree, TreeBatch};

use crate::io::storage_op::{Done, DurableState, Fact, SCAN_BYTES_MAX, Step, StoreError, StoreOp, StoreOutcome};
use crate::storage::wal::{self, Batch, BatchId, Committed, Disk, DiskError, Log, Lost, Prepare, Prepared, SegmentId};
use crate::types::chain_update::Update;
use crate::types::coverage::{Reached, marks, sometimes};
use crate::types::id::{LogPosition, StoreToken};
use crate::types::non_empty::Several;
use crate::types::row::{Row, RowKind, RowRange, RowValue};
use crate::types::version::Content;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;
use replay::Replay;
use serde::{Deserialize, Serialize};
use step::Changes;

/// What opening a store found.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "a loss that nobody looks at is a silent loss"]
pub struct Opened {
    /// The facts to recover the node from.
    pub facts: DurableState,
    /// Where the log ends.
    pub recovered: LogPosition,
    /// How many records were replayed.
    pub replayed: u64,
    /// Acknowledged state that cannot be read any more. Unless empty, this disk counts as lost: start blank.
    pub lost: Vec<Lost>,
    /// A torn tail was cut; nothing in it had been acknowledged.
    pub cut: Option<wal::Cut>,
}

/// Why a store could not be opened. Nothing that was readable before has been changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenError {
    /// The log could not.
    Log(wal::OpenError),
    /// The tree could not, or refused the replay.
    Tree(StoreError),
    /// A record of the log is whole but not one of ours: another version wrote it.
    Record {
        /// Where it stands.
        position: LogPosition,
    },
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log(error) => write!(f, "the log cannot be opened: {error}"),
            Self::Tree(error) => write!(f, "the tree cannot be opened: {error}"),
            Self::Record { position } => {
                write!(
                    f,
                    "record {position} of the log is not of a kind this version knows: was it written by a newer one?"
                )
            }
        }
    }
}
impl core::error::Error for OpenError {}

/// The disk or the tree failed: nothing more is acknowledged, and the node must recover from its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stopped;

impl fmt::Display for Stopped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the disk failed while writing: nothing more is acknowledged until the node recovers from it")
    }
}
impl core::error::Error for Stopped {}

/// See the module's page.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Store<T> {
    log: Log,
    tree: T,
    /// What the tree stands for.
    applied: LogPosition,
    waiting: VecDeque<Waiting>,
    /// There is no room for what would take some.
    is_full: bool,
    reached: Reached,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Waiting {
    position: LogPosition,
    token: StoreToken,
    steps: Several<Step>,
}

impl<T: Tree> Store<T> {
    /// Recovers from what a disk and a tree hold.
    ///
    /// # Errors
    /// [`OpenError`]; try again, or count the disk as lost.
    pub fn open<D: Disk + ?Sized>(disk: &mut D, tree: T, options: wal::Options) -> Result<(Self, Opened), OpenError> {
        let applied = tree.cut().map_err(OpenError::Tree)?.max(LogPosition(options.counts_from));
        let mut replay = Replay::new(tree, applied);
        let (log, recovered) =
            Log::open(disk, options, applied, &mut |record| replay.record(record)).map_err(OpenError::Log)?;
        let (tree, applied, mut reached) = replay.finish()?;
        let wal::Recovered { last, records, lost, cut } = recovered;
        sometimes!(reached, records > 0 && last.0 > records, "store: a replay behind what the tree has");
        sometimes!(reached, records == 0 && last > LogPosition::ZERO, "store: nothing to replay");
        let facts = facts(&tree).map_err(OpenError::Tree)?;
        let opened = Opened { facts, recovered: last, replayed: records, lost, cut };
        Ok((Self { log, tree, applied, waiting: VecDeque::new(), is_full: false, reached }, opened))
    }

    /// Asks for an operation. A read or scan ends at once; everything else ends in [`Self::committed`].
    ///
    /// # Panics
    /// When the steps of an operation lie in two partitions, or do not fit the kinds of their rows.
    pub fn submit(&mut self, token: StoreToken, op: StoreOp) -> Option<StoreOutcome> {
        let steps = match op {
            StoreOp::Read { row } => return Some(read(&self.tree, &row)),
            StoreOp::Scan { range, after, bytes_max } => {
                return Some(scan(&self.tree, range, after.as_ref(), bytes_max, self.applied()));
            }
            // The log has stopped: the host is about to recover this node.
            StoreOp::Apply { .. } if self.log.is_stopped() => {
                return Some(StoreOutcome::Failed { error: StoreError::Io });
            }
            StoreOp::Apply { steps } => steps,
        };
        if self.is_full {
            let grows = steps.iter().any(takes_room);
            sometimes!(self.reached, !grows, "store: a full disk takes a deletion or a row of the node's own");
            if let Some(done) = grows.then(|| held_already(&self.tree, &steps)).flatten() {
                sometimes!(self.reached, "store: a full disk has what it is to store");
                return Some(StoreOutcome::Applied { done, at: self.applied });
            }
            if grows {
                sometimes!(self.reached, "store: a full disk refuses a write before it is logged");
                return Some(StoreOutcome::Failed { error: StoreError::Full });
            }
        }
        let position = operand::append(&mut self.log, &steps);
        self.waiting.push_back(Waiting { position, token, steps });
        None
    }

    /// How these steps end where the tree holds already, durably, all that they bring: such a write needs no log. `None` for
    /// any other.
    pub fn holds(&self, steps: &Several<Step>) -> Option<StoreOutcome> {
        held_already(&self.tree, steps).map(|done| StoreOutcome::Applied { done, at: self.applied })
    }

    /// There is no room any more, or there is some again. Meanwhile what would take room is refused and never happens;
    /// reads, deletions and the node's own rows go on, or a full node could neither be emptied nor keep its promises.
    pub fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
        if !is_full {
            self.log.has_room_again();
        }
    }

    /// Whether writes are refused for want of room.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// One batch of everything that waits: see [`Log::seal`].
    pub fn seal(&mut self) -> Option<Batch> {
        self.log.seal()
    }

    /// A batch that proves the newest one durable, when the log has been idle: see [`Log::seal_mark`].
    pub fn seal_mark(&mut self) -> Option<Batch> {
        self.log.seal_mark()
    }

    /// Whether [`Self::seal_mark`] has something to prove.
    pub fn mark_due(&self) -> bool {
        self.log.mark_due()
    }

    /// A segment to make ahead of need: see [`Log::prepare`].
    pub fn prepare(&mut self) -> Option<Prepare> {
        self.log.prepare()
    }

    /// The end of a preparation: see [`Log::prepared`].
    pub fn prepared(&mut self, result: Result<(), DiskError>) -> Prepared {
        self.log.prepared(result)
    }

    /// The batch in flight has ended. What it made durable is applied; every operation that ended with it, either way,
    /// is appended to `ended` in the order of the log.
    ///
    /// # Errors
    /// [`Stopped`]: nothing is appended, nothing may be acknowledged, recover from the disk.
    pub fn committed(
        &mut self,
        batch: BatchId,
        result: Result<(), DiskError>,
        ended: &mut Vec<(StoreToken, StoreOutcome)>,
    ) -> Result<(), Stopped> {
        match self.log.committed(batch, result) {
            Committed::Synced(position) => self.apply(position, ended),
            Committed::Refused(synced) => {
                assert!(self.waiting.front().is_none_or(|waiting| waiting.position > synced));
                sometimes!(self.reached, self.waiting.len() > 1, "store: a full disk refuses several at once");
                self.refuse(StoreError::Full, ended);
                Ok(())
            }
            Committed::Stopped(_) => Err(Stopped),
        }
    }

    /// Nothing more will be written: every operation that waits ends, and nobody knows whether it happened. For a host
    /// that goes on reading after [`Stopped`].
    pub fn give_up(&mut self, ended: &mut Vec<(StoreToken, StoreOutcome)>) {
        self.refuse(StoreError::Io, ended);
    }

    /// Ends everything that waits. What a read wrote back and is held already is held all the same.
    fn refuse(&mut self, error: StoreError, ended: &mut Vec<(StoreToken, StoreOutcome)>) {
        for Waiting { token, steps, .. } in core::mem::take(&mut self.waiting) {
            ended.push((token, self.holds(&steps).unwrap_or(StoreOutcome::Failed { error })));
        }
    }

    fn apply(&mut self, synced: LogPosition, ended: &mut Vec<(StoreToken, StoreOutcome)>) -> Result<(), Stopped> {
        let count = self.waiting.iter().take_while(|waiting| waiting.position <= synced).count();
        if count == 0 {
            // A mark: nothing to apply, and the tree's own position may stay behind.
            sometimes!(self.reached, "store: a batch without records");
            return Ok(());
        }
        let (mut changes, mut before) = (Changes::default(), self.applied);
        for Waiting { token, steps, position } in self.waiting.drain(..count) {
            step::write_off(&mut self.tree, &mut changes, &steps, [before, position]).map_err(|_| Stopped)?;
            before = position;
            let outcome = step::outcome(&self.tree, &mut changes, steps, position);
            ended.push((token, outcome));
        }
        sometimes!(self.reached, !self.waiting.is_empty(), "store: more waits behind the batch");
        self.reached.join(changes.take_reached());
        self.tree.apply(changes.take(synced)).map_err(|_| Stopped)?;
        self.applied = synced;
        Ok(())
    }

    /// The tree has everything up to `applied` durably: the log gives up what nobody needs any more. Returns segments
    /// for the host to delete.
    pub fn flushed(&mut self, applied: LogPosition) -> Vec<SegmentId> {
        self.log.release(applied)
    }

    /// The rare branches of store and log since this was asked last.
    pub fn take_reached(&mut self) -> Reached {
        let mut reached = self.reached.take();
        reached.join(self.log.take_reached());
        reached
    }

    /// The position that reads and scans see: what was applied last.
    pub fn applied(&self) -> LogPosition {
        self.applied
    }

    /// How much of the log is durable, as peers are told.
    pub fn synced(&self) -> LogPosition {
        self.log.synced()
    }

    /// The segments of the log that a restart reads.
    pub fn segments(&self) -> impl Iterator<Item = SegmentId> {
        self.log.segments()
    }

    /// Bytes of the log that are not released.
    pub fn log_bytes(&self) -> u64 {
        self.log.bytes_held()
    }

    /// Bytes of operands that wait for a batch.
    pub fn bytes_waiting(&self) -> u64 {
        self.log.bytes_waiting()
    }

    /// The tree, for reading.
    pub fn tree(&self) -> &T {
        &self.tree
    }

    /// The tree, for its host's own upkeep (flushes); never for writing records.
    pub fn tree_mut(&mut self) -> &mut T {
        &mut self.tree
    }
}

/// The facts that a tree holds, and what it has lost: what a node recovers from.
///
/// # Errors
/// [`StoreError`]: a row cannot be read, or holds no fact.
pub fn facts<T: Tree + ?Sized>(tree: &T) -> Result<DurableState, StoreError> {
    let mut facts = DurableState { lost: tree.lost(), ..DurableState::default() };
    for kind in [RowKind::Fact, RowKind::Config] {
        let mut after = None;
        loop {
            let piece = tree.scan(RowRange::own(kind), after.as_ref(), SCAN_BYTES_MAX)?;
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
    Ok(facts)
}

/// What these merges come to where all that they bring is held already: they take no room then, and reads that write back
/// what they found go on.
fn held_already<T: Tree + ?Sized>(tree: &T, steps: &Several<Step>) -> Option<Several<Done>> {
    let held = |step: &Step| {
        let Step::Merge { row, record } = step else { return None };
        let held = tree.get(row).ok()??.into_record()?.summary();
        held.covers(&record.summary()).then(|| Done::Merged { old: held.clone(), new: held })
    };
    Several::of(steps.iter().map(held).collect::<Option<Vec<_>>>()?)
}

fn takes_room(step: &Step) -> bool {
    match step {
        Step::Merge { record, .. } => !record.is_deleted(),
        Step::Mint { put, .. } => put.content != Content::Tombstone,
        Step::Put { row, value } if row.range.kind == RowKind::Chain => {
            let content = Update::decode(value).and_then(|update| update.content);
            matches!(content, Some(Content::Value(_)))
        }
        Step::Put { row, .. } => !row.range.kind.is_own(),
        Step::Delete { .. }
        | Step::DeleteRange { .. }
        | Step::Expire { .. }
        | Step::Settle { .. }
        | Step::Fact(_)
        | Step::WriteOff(_) => false,
    }
}

/// Carries out an operation here and now, as a store without a log does: it has ended when this returns.
pub fn carry_out<T: Tree>(tree: &mut T, op: StoreOp) -> StoreOutcome {
    let applied = match tree.cut() {
        Ok(applied) => applied,
        Err(error) => return StoreOutcome::Failed { error },
    };
    let steps = match op {
        StoreOp::Apply { steps } => steps,
        StoreOp::Read { row } => return read(tree, &row),
        StoreOp::Scan { range, after, bytes_max } => return scan(tree, range, after.as_ref(), bytes_max, applied),
    };
    let mut changes = Changes::default();
    let at = applied.next();
    if let Err(error) = step::write_off(tree, &mut changes, &steps, [applied, at]) {
        return StoreOutcome::Failed { error };
    }
    let outcome = step::outcome(tree, &mut changes, steps, at);
    match tree.apply(changes.take(at)) {
        Ok(()) => outcome,
        Err(error) => StoreOutcome::Failed { error },
    }
}

fn read<T: Tree + ?Sized>(tree: &T, row: &Row) -> StoreOutcome {
    match tree.get(row) {
        Ok(value) => StoreOutcome::Found { value },
        Err(error) => StoreOutcome::Failed { error },
    }
}

fn scan<T: Tree + ?Sized>(
    tree: &T,
    range: RowRange,
    after: Option<&Bytes>,
    bytes_max: u32,
    at: LogPosition,
) -> StoreOutcome {
    match tree.scan(range, after, bytes_max.min(SCAN_BYTES_MAX)) {
        Ok(Piece { rows, resume, .. }) => StoreOutcome::Scanned { rows, resume, at },
        Err(error) => StoreOutcome::Failed { error },
    }
}

marks! {
    behind wal::RECOVERY_MARKS;
    "store: a batch without records",
    "store: a deletion replaces a value",
    "store: a key has too many values for one more",
    "store: a full disk has what it is to store",
    "store: a full disk refuses a write before it is logged",
    "store: a full disk refuses several at once",
    "store: a full disk takes a deletion or a row of the node's own",
    "store: a merge changes nothing",
    "store: a put stands beside others",
    "store: a replay behind what the tree has",
    "store: more waits behind the batch",
    "store: nothing to replay",
    "store: two writes of a key in one batch",
    "store: values that have ended are taken away",
    "store: what was lost is written off",
}
