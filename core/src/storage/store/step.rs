//! Step execution: one pure function that defines the effect of an operation on rows.
//!
//! Steps read through a write buffer to the tree, and write only to the buffer. The buffer then becomes one tree batch.
//! Normal execution, WAL replay, the in-memory store, the simulator and the exhaustive search all use this code, so
//! they cannot disagree about a merge.
//!
//! Operations are atomic: if a step fails, the earlier steps of that operation are rolled back.

use super::MARKS;
use super::tree::{Piece, Tree, TreeBatch};
use crate::io::storage_op::{Done, Fact, SCAN_BYTES_MAX, Step, StoreError, StoreOutcome};
use crate::types::chain_update::{STUB_BYTES_MAX, STUBS, Update, row_at};
use crate::types::coverage::{Reached, sometimes};
use crate::types::id::LogPosition;
use crate::types::non_empty::Several;
use crate::types::row::{Row, RowKind, RowRange, RowValue};
use crate::types::version::{Hlc, Put, Record, Siblings, Summary};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::{BufMut, Bytes, BytesMut};
use core::ops::Bound;

/// Write buffer for the tree batch being built.
#[derive(Debug, Default)]
pub(super) struct Changes {
    rows: BTreeMap<Row, Option<RowValue>>,
    keys_more: i64,
    /// Undo log of the current operation, oldest entry first. Present only if the operation may fail after a write.
    undo: Option<Vec<(Row, Before)>>,
    reached: Reached,
}

/// A row's previous entry in the write buffer, or `None` if it had no entry.
type Before = Option<Option<RowValue>>;

/// The properties of a record that the key count and the expiry index depend on.
#[derive(Clone, Copy, Debug, Default)]
struct Standing {
    has_value: bool,
    /// The earliest expiry time of its values.
    ends: Option<Hlc>,
}

impl Standing {
    fn of(record: Option<&Record>) -> Self {
        let Some(record) = record else { return Self::default() };
        Self { has_value: !record.is_deleted(), ends: record.ends() }
    }
}

impl Changes {
    /// Drains the buffer into a batch for log position `applied`.
    pub(super) fn take(&mut self, applied: LogPosition) -> TreeBatch {
        let rows = core::mem::take(&mut self.rows).into_iter().collect();
        TreeBatch { rows, applied, keys_more: core::mem::take(&mut self.keys_more) }
    }

    /// Returns the coverage points reached since the last call.
    pub(super) fn take_reached(&mut self) -> Reached {
        self.reached.take()
    }

    fn insert(&mut self, row: Row, value: Option<RowValue>) {
        match &mut self.undo {
            None => drop(self.rows.insert(row, value)),
            Some(undo) => {
                let before = self.rows.insert(row.clone(), value);
                undo.push((row, before));
            }
        }
    }

    /// Replaces or removes the record in a row. For data rows, also updates the key count and the expiry index.
    fn replace(&mut self, row: Row, before: Standing, record: Option<Record>) {
        if row.range.kind == RowKind::Data {
            let after = Standing::of(record.as_ref());
            self.keys_more += i64::from(after.has_value) - i64::from(before.has_value);
            if before.ends != after.ends {
                let listed = |ends| expiry_row(&row, ends);
                before.ends.map(listed).into_iter().for_each(|row| self.insert(row, None));
                let value = || Some(RowValue::Bytes(Bytes::new()));
                after.ends.map(listed).into_iter().for_each(|row| self.insert(row, value()));
            }
        }
        self.insert(row, record.map(RowValue::Record));
    }

    fn take_back(&mut self, undo: Vec<(Row, Before)>) {
        for (row, before) in undo.into_iter().rev() {
            match before {
                Some(value) => drop(self.rows.insert(row, value)),
                None => drop(self.rows.remove(&row)),
            }
        }
    }

    fn get<T: Tree + ?Sized>(&mut self, tree: &T, row: &Row) -> Result<Option<RowValue>, StoreError> {
        match self.rows.get(row) {
            Some(value) => {
                sometimes!(self.reached, "store: one batch writes a key twice");
                Ok(value.clone())
            }
            None => tree.get(row),
        }
    }

    /// Scans a range, overlaying the buffer on the tree. Only [`Piece::push`] decides where the page ends: replay may
    /// split the same rows differently between tree and buffer, and must end the page at the same row.
    fn scan<T: Tree + ?Sized>(
        &self,
        tree: &T,
        range: RowRange,
        after: Option<&Bytes>,
        bytes_max: u32,
    ) -> Result<Piece, StoreError> {
        let mut whole = Piece::default();
        let mut after = after.cloned();
        loop {
            let part = tree.scan(range, after.as_ref(), bytes_max)?;
            let until = part.resume;
            let mut rows: BTreeMap<Bytes, Option<RowValue>> =
                part.rows.into_iter().map(|(key, value)| (key, Some(value))).collect();
            let from = after.map_or(Bound::Included(Bytes::new()), Bound::Excluded);
            let changed = self.rows.range((from.map(|key| range.row(key)), Bound::Unbounded));
            let of_part = |(row, _): &(&Row, _)| row.range == range && until.as_ref().is_none_or(|end| row.key <= *end);
            rows.extend(changed.take_while(of_part).map(|(row, value)| (row.key.clone(), value.clone())));
            for (key, value) in rows {
                if let Some(value) = value
                    && whole.push(key, value, bytes_max)
                {
                    return Ok(whole);
                }
            }
            if until.is_none() {
                return Ok(whole);
            }
            after = until;
        }
    }
}

/// Applies the steps of one operation atomically.
///
/// # Errors
/// Fails if a row cannot be read. Its content is then unknown, so it must not be overwritten.
pub(super) fn apply<T: Tree + ?Sized>(
    tree: &T,
    changes: &mut Changes,
    steps: Several<Step>,
) -> Result<Several<Done>, StoreError> {
    let Several { first, more } = steps;
    if more.is_empty() && !matches!(first, Step::Settle { .. }) {
        // Any other single step writes only after its last possible failure, so it needs no undo log.
        return Ok(Several::one(one(tree, changes, first)?));
    }
    changes.undo = Some(Vec::new());
    let keys_more = changes.keys_more;
    let all = core::iter::once(first).chain(more).map(|step| one(tree, changes, step));
    let done: Result<Vec<Done>, StoreError> = all.collect();
    let undo = changes.undo.take().expect("the undo log was set above");
    if done.is_err() {
        changes.take_back(undo);
        changes.keys_more = keys_more;
    }
    Ok(Several::of(done?).expect("every step has a result"))
}

/// Calls [`apply`] and converts the result to a [`StoreOutcome`].
pub(super) fn outcome<T: Tree + ?Sized>(
    tree: &T,
    changes: &mut Changes,
    steps: Several<Step>,
    at: LogPosition,
) -> StoreOutcome {
    match apply(tree, changes, steps) {
        Ok(done) => StoreOutcome::Applied { done, at },
        Err(error) => StoreOutcome::Failed { error },
    }
}

fn one<T: Tree + ?Sized>(tree: &T, changes: &mut Changes, step: Step) -> Result<Done, StoreError> {
    match step {
        Step::Merge { row, record } => merge(tree, changes, row, record),
        Step::Mint { row, put } => mint(tree, changes, row, &put),
        Step::Put { row, value } => {
            changes.insert(row, Some(RowValue::Bytes(value)));
            Ok(Done::Written)
        }
        Step::Delete { row } => {
            // An unreadable row can still be deleted. It was not included in the key count.
            let held = if row.range.kind == RowKind::Data { changes.get(tree, &row).unwrap_or_default() } else { None };
            changes.replace(row, Standing::of(held.as_ref().and_then(RowValue::record)), None);
            Ok(Done::Written)
        }
        Step::DeleteRange { range, after, bytes_max } => {
            let piece = changes.scan(tree, range, after.as_ref(), bytes_max.min(SCAN_BYTES_MAX))?;
            for (key, held) in piece.rows {
                changes.replace(range.row(key), Standing::of(held.record()), None);
            }
            Ok(Done::Cleared { resume: piece.resume })
        }
        Step::Expire { range, by, bytes_max } => expire(tree, changes, range, by, bytes_max),
        Step::Settle { range, after, up_to } => settle(tree, changes, range, after, up_to),
        Step::Fact(fact) => {
            let row = fact.row();
            let held = match changes.get(tree, &row)? {
                Some(RowValue::Bytes(bytes)) => Some(Fact::decode(&bytes).ok_or(StoreError::Corrupt)?),
                Some(RowValue::Record(_)) => return Err(StoreError::Corrupt),
                None => None,
            };
            if held.is_none_or(|held| !held.outlasts(&fact)) {
                changes.insert(row, Some(RowValue::Bytes(fact.encode())));
            }
            Ok(Done::Written)
        }
        // Handled between two batches: see `write_off`.
        Step::WriteOff(_) => Ok(Done::Written),
    }
}

/// If the operation is a write-off, tells the tree to stop rejecting access to those lost rows.
///
/// First flushes the buffer to the tree at position `before`. Recovery splits the log into different batches and must
/// see the same state.
pub(super) fn write_off<T: Tree + ?Sized>(
    tree: &mut T,
    changes: &mut Changes,
    steps: &Several<Step>,
    [before, at]: [LogPosition; 2],
) -> Result<(), StoreError> {
    let Step::WriteOff(off) = &steps.first else { return Ok(()) };
    let batch = changes.take(before);
    if !batch.rows.is_empty() {
        tree.apply(batch)?;
    }
    sometimes!(changes.reached, "store: lost rows are written off");
    tree.write_off(off, at)
}

/// Length of the expiry timestamp that precedes the record's key in an expiry index key.
const ENDS_BYTES: usize = 8;

/// Returns the expiry time encoded in an expiry index key.
pub(crate) fn ends_of(name: &[u8]) -> Option<Hlc> {
    name.first_chunk().and_then(|ticks: &[u8; ENDS_BYTES]| Hlc::from_ticks(u64::from_be_bytes(*ticks)))
}

/// Returns the expiry index row for a data row with a value that expires at `expires_at`.
fn expiry_row(Row { range, key }: &Row, ends: Hlc) -> Row {
    let mut name = BytesMut::with_capacity(ENDS_BYTES + key.len());
    name.put_u64(ends.as_ticks());
    name.put_slice(key);
    RowRange { kind: RowKind::Expiry, ..*range }.row(name.freeze())
}

fn expire<T: Tree + ?Sized>(
    tree: &T,
    changes: &mut Changes,
    range: RowRange,
    by: Hlc,
    bytes_max: u32,
) -> Result<Done, StoreError> {
    let listed = RowRange { kind: RowKind::Expiry, ..range };
    let piece = changes.scan(tree, listed, None, bytes_max.min(SCAN_BYTES_MAX))?;
    // If the page is full, more expired entries may follow.
    let (mut ended, mut next, mut room) = (Vec::new(), piece.resume.map(|_| by), SCAN_BYTES_MAX as usize);
    for (name, _) in piece.rows {
        let ends = ends_of(&name).ok_or(StoreError::Corrupt)?;
        if ends > by || room == 0 {
            next = Some(ends);
            break;
        }
        let row = range.row(name.slice(ENDS_BYTES..));
        let held = held_record(tree, changes, &row)?;
        let before = Standing::of(held.as_ref());
        let left = held.map(|held| held.without_ended(by));
        room = room.saturating_sub(left.as_ref().map_or(0, Record::value_bytes));
        ended.push((listed.row(name), row, before, left));
    }
    let records = ended.len() as u32;
    for (name, row, before, left) in ended {
        // Remove the index entry even if the record has changed or is gone.
        changes.insert(name, None);
        if left.is_some() {
            next = next.into_iter().chain(Standing::of(left.as_ref()).ends).min();
            changes.replace(row, before, left);
        }
    }
    sometimes!(changes.reached, records > 0, "store: expired values are removed");
    Ok(Done::Expired { records, next })
}

/// Applies chain updates to the data rows in order. If any row is unreadable, none of the updates is applied.
fn settle<T: Tree + ?Sized>(
    tree: &T,
    changes: &mut Changes,
    range: RowRange,
    after: u64,
    up_to: u64,
) -> Result<Done, StoreError> {
    let data = RowRange { kind: RowKind::Data, ..range };
    for place in after + 1..=up_to {
        let row = row_at(range, place);
        let Some(RowValue::Bytes(bytes)) = changes.get(tree, &row)? else { return Err(StoreError::Corrupt) };
        let update = Update::decode(&bytes).ok_or(StoreError::Corrupt)?;
        if let Some(record) = update.record() {
            merge(tree, changes, data.row(update.key.bytes().clone()), record)?;
        }
        if let Some(forgotten) = update.place().checked_sub(STUBS).filter(|place| *place > 0) {
            changes.insert(row_at(range, forgotten), None);
        }
        if update.bytes() > STUB_BYTES_MAX {
            changes.insert(row, Some(RowValue::Bytes(update.into_stub().encode())));
        }
    }
    Ok(Done::Written)
}

/// Reads the record in a row of a kind that holds records.
fn held_record<T: Tree + ?Sized>(tree: &T, changes: &mut Changes, row: &Row) -> Result<Option<Record>, StoreError> {
    match changes.get(tree, row)? {
        Some(RowValue::Record(record)) => Ok(Some(record)),
        // Quorate never writes anything but a record to a row of this kind.
        Some(RowValue::Bytes(_)) => Err(StoreError::Corrupt),
        None => Ok(None),
    }
}

fn mint<T: Tree + ?Sized>(tree: &T, changes: &mut Changes, row: Row, put: &Put) -> Result<Done, StoreError> {
    let held = match held_record(tree, changes, &row)? {
        Some(Record::Siblings(siblings)) => Some(*siblings),
        // A key never changes its consistency mode.
        Some(Record::Stamped(_)) => return Err(StoreError::Corrupt),
        None => None,
    };
    let before = held
        .as_ref()
        .map_or_else(Standing::default, |held| Standing { has_value: !held.values().is_empty(), ends: held.ends() });
    // Fails if the disk is not the one this node had before: the same dot may already exist on another replica.
    let minted = Siblings::mint(held, put).ok_or(StoreError::Corrupt)?;
    if minted.seen.is_some() {
        let record = Record::from(minted.record.clone());
        sometimes!(changes.reached, minted.record.values().len() > 1, "store: a put creates a sibling");
        changes.replace(row, before, Some(record));
    } else {
        sometimes!(changes.reached, "store: a put exceeds the sibling limit");
    }
    Ok(Done::Minted(Box::new(minted)))
}

fn merge<T: Tree + ?Sized>(tree: &T, changes: &mut Changes, row: Row, came: Record) -> Result<Done, StoreError> {
    let held = held_record(tree, changes, &row)?;
    let old = held.as_ref().map_or(Summary::ABSENT, Record::summary);
    let before = Standing::of(held.as_ref());
    let merged = Record::joined(held, came);
    let new = merged.summary();
    if new != old {
        sometimes!(changes.reached, merged.is_deleted() && !old.is_absent(), "store: a deletion replaces a value");
        changes.replace(row, before, Some(merged));
    } else {
        sometimes!(changes.reached, "store: a merge changes nothing");
    }
    Ok(Done::Merged { old, new })
}
