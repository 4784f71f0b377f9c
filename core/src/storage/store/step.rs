//! What the steps of an operation do to rows: one pure function, for every store there is.
//!
//! A bookkeeper's scratch pad. Steps read what the tree holds and what is on the pad already, and write on the pad alone;
//! the pad becomes one batch of the tree. A log's recovery and its first run, a store in memory, a simulated one and a
//! search through all schedules go through here, so none of them can have an opinion of its own about a merge.
//!
//! An operation whose third step fails has done nothing: what its first two wrote is wiped off.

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

/// What a batch in the making will change.
#[derive(Debug, Default)]
pub(super) struct Changes {
    rows: BTreeMap<Row, Option<RowValue>>,
    keys_more: i64,
    /// What the operation in the making has replaced here, oldest first; kept for one that may yet fail.
    undo: Option<Vec<(Row, Before)>>,
    reached: Reached,
}

/// What the changes said of a row before: nothing, or what it was to hold.
type Before = Option<Option<RowValue>>;

/// What is counted and listed of a record.
#[derive(Clone, Copy, Debug, Default)]
struct Standing {
    has_value: bool,
    /// When its first value ends.
    ends: Option<Hlc>,
}

impl Standing {
    fn of(record: Option<&Record>) -> Self {
        let Some(record) = record else { return Self::default() };
        Self { has_value: !record.is_deleted(), ends: record.ends() }
    }
}

impl Changes {
    /// Makes them a batch that stands for `applied`, and begins anew.
    pub(super) fn take(&mut self, applied: LogPosition) -> TreeBatch {
        let rows = core::mem::take(&mut self.rows).into_iter().collect();
        TreeBatch { rows, applied, keys_more: core::mem::take(&mut self.keys_more) }
    }

    /// The rare branches taken since this was asked last.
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

    /// Puts another record in a row, or none. Of data it is counted how many keys have a value, and listed which one ends
    /// first.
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
                sometimes!(self.reached, "store: two writes of a key in one batch");
                Ok(value.clone())
            }
            None => tree.get(row),
        }
    }

    /// Rows of a range as tree and changes have them together, cut where [`Piece::push`] says and nowhere else: a replay
    /// that finds the same rows divided otherwise between the two must cut at the same row.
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

/// Carries out the steps of one operation: all, or none when one of them fails.
///
/// # Errors
/// What could not be read. Nothing is known of what is there, so nothing may replace it.
pub(super) fn apply<T: Tree + ?Sized>(
    tree: &T,
    changes: &mut Changes,
    steps: Several<Step>,
) -> Result<Several<Done>, StoreError> {
    let Several { first, more } = steps;
    if more.is_empty() && !matches!(first, Step::Settle { .. }) {
        // Any other single step changes nothing before it can fail no more.
        return Ok(Several::one(one(tree, changes, first)?));
    }
    changes.undo = Some(Vec::new());
    let keys_more = changes.keys_more;
    let all = core::iter::once(first).chain(more).map(|step| one(tree, changes, step));
    let done: Result<Vec<Done>, StoreError> = all.collect();
    let undo = changes.undo.take().expect("set above");
    if done.is_err() {
        changes.take_back(undo);
        changes.keys_more = keys_more;
    }
    Ok(Several::of(done?).expect("as many ends as steps"))
}

/// As [`apply`], as the outcome of the operation.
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
            // What cannot be read can be taken away all the same, and was not counted.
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
        // Between two batches: see `write_off`.
        Step::WriteOff(_) => Ok(Done::Written),
    }
}

/// Has the tree refuse no longer what an operation writes off. What is in the making goes to the tree before that and stands for
/// `before`: whoever recovers divides the log into other batches, and must find the same.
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
    sometimes!(changes.reached, "store: what was lost is written off");
    tree.write_off(off, at)
}

/// Bytes before a record's key in the name of the row that says when its value ends.
const ENDS_BYTES: usize = 8;

/// When the value ends that a row of this name is about.
pub(crate) fn ends_of(name: &[u8]) -> Option<Hlc> {
    name.first_chunk().and_then(|ticks: &[u8; ENDS_BYTES]| Hlc::from_ticks(u64::from_be_bytes(*ticks)))
}

/// The row that says that a record of the data has a value which ends then.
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
    // Where the piece ends there may be more of the same.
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
        // Whatever became of the record, it was listed for this.
        changes.insert(name, None);
        if left.is_some() {
            next = next.into_iter().chain(Standing::of(left.as_ref()).ends).min();
            changes.replace(row, before, left);
        }
    }
    sometimes!(changes.reached, records > 0, "store: values that have ended are taken away");
    Ok(Done::Expired { records, next })
}

/// Updates go to the data, in their order. What cannot be read leaves all of them where they are.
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

/// What a row holds that holds records.
fn held_record<T: Tree + ?Sized>(tree: &T, changes: &mut Changes, row: &Row) -> Result<Option<Record>, StoreError> {
    match changes.get(tree, row)? {
        Some(RowValue::Record(record)) => Ok(Some(record)),
        // A row of this kind that holds no record was not written by us.
        Some(RowValue::Bytes(_)) => Err(StoreError::Corrupt),
        None => Ok(None),
    }
}

fn mint<T: Tree + ?Sized>(tree: &T, changes: &mut Changes, row: Row, put: &Put) -> Result<Done, StoreError> {
    let held = match held_record(tree, changes, &row)? {
        Some(Record::Siblings(siblings)) => Some(*siblings),
        // A key has one mode for ever.
        Some(Record::Stamped(_)) => return Err(StoreError::Corrupt),
        None => None,
    };
    let before = held
        .as_ref()
        .map_or_else(Standing::default, |held| Standing { has_value: !held.values().is_empty(), ends: held.ends() });
    // The disk is not the one that this node had: what was minted under this number before may stand elsewhere.
    let minted = Siblings::mint(held, put).ok_or(StoreError::Corrupt)?;
    if minted.seen.is_some() {
        let record = Record::from(minted.record.clone());
        sometimes!(changes.reached, minted.record.values().len() > 1, "store: a put stands beside others");
        changes.replace(row, before, Some(record));
    } else {
        sometimes!(changes.reached, "store: a key has too many values for one more");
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
