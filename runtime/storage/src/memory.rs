//! `engine = "memory"`: rows in memory and no log, for comparison with stores that keep nothing on disk.
//!
//! A slate, wiped with the process. Every operation ends at once. A node that restarts on it has lost its identity
//! together with its data; its peers recognise that and refuse it, as they would refuse a wiped disk.
//!
//! Rows are found by their hash: in a sorted map of 100,000 keys that begin alike, comparing them was a fifth of all that a
//! write cost. Their order is made when somebody scans.

use std::collections::{BTreeSet, HashMap};
use std::ops::Bound;

use bytes::Bytes;
use quorate_core::io::storage_op::{Step, StoreError, StoreOp, StoreOutcome};
use quorate_core::storage::store::{Piece, Tree, TreeBatch, carry_out};
use quorate_core::types::id::LogPosition;
use quorate_core::types::row::{Row, RowRange, RowValue};
use quorate_core::types::version::Content;

/// A value that is longer has a read buffer of its own and is kept as it came; a shorter one is copied out of the
/// buffer that it shares with other requests.
const COPY_BELOW: usize = 16 * 1024;

/// So many names of rows may wait to be sorted, however few rows there are.
const UNSORTED_MIN: usize = 1_024;

/// See the module's page.
#[derive(Default)]
pub struct MemoryStore {
    rows: Rows,
}

#[derive(Default)]
struct Rows {
    held: HashMap<Row, RowValue>,
    /// The names of all that are held, but for those in `unsorted`.
    order: BTreeSet<Row>,
    /// Rows that have come since `order` was made; some may have gone again.
    unsorted: Vec<Row>,
    applied: LogPosition,
    /// How many keys have a value.
    keys: u64,
}

impl MemoryStore {
    /// Carries out an operation.
    pub fn submit(&mut self, mut op: StoreOp) -> StoreOutcome {
        let mut scans = matches!(op, StoreOp::Scan { .. });
        if let StoreOp::Apply { steps } = &mut op {
            std::iter::once(&mut steps.first).chain(&mut steps.more).for_each(detach);
            scans = steps.iter().any(|step| matches!(step, Step::DeleteRange { .. } | Step::Expire { .. }));
        }
        // Rows that come and go again must not fill the memory.
        if scans || self.rows.unsorted.len() > 2 * self.rows.held.len() + UNSORTED_MIN {
            self.rows.sort();
        }
        carry_out(&mut self.rows, op)
    }

    /// How many keys have a value.
    pub fn keys(&self) -> u64 {
        self.rows.keys
    }
}

impl Rows {
    fn sort(&mut self) {
        let held = &self.held;
        self.order.extend(self.unsorted.drain(..).filter(|row| held.contains_key(row)));
    }
}

impl Tree for Rows {
    fn get(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        Ok(self.held.get(row).cloned())
    }

    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        assert!(self.unsorted.is_empty(), "whoever scans sorts first");
        let mut piece = Piece::default();
        let from = match after {
            Some(after) => Bound::Excluded(range.row(after.clone())),
            None => Bound::Included(range.row(Bytes::new())),
        };
        for row in self.order.range((from, Bound::Unbounded)).take_while(|row| row.range == range) {
            if piece.push(row.key.clone(), self.held[row].clone(), bytes_max) {
                break;
            }
        }
        Ok(piece)
    }

    fn apply(&mut self, batch: TreeBatch) -> Result<(), StoreError> {
        for (row, value) in batch.rows {
            match value {
                Some(value) => match self.held.get_mut(&row) {
                    Some(held) => *held = value,
                    None => {
                        self.unsorted.push(row.clone());
                        self.held.insert(row, value);
                    }
                },
                None => {
                    self.held.remove(&row);
                    self.order.remove(&row);
                }
            }
        }
        self.applied = batch.applied;
        self.keys = self.keys.saturating_add_signed(batch.keys_more);
        Ok(())
    }

    fn cut(&self) -> Result<LogPosition, StoreError> {
        Ok(self.applied)
    }
}

/// What is kept for long keeps no read buffer alive.
fn detach(step: &mut Step) {
    let own = |row: &mut Row| row.key = Bytes::copy_from_slice(&row.key);
    match step {
        Step::Merge { row, record } => {
            own(row);
            *record = record.clone().detached(COPY_BELOW);
        }
        Step::Mint { row, put } => {
            own(row);
            if let Content::Value(value) = &mut put.content {
                *value = Bytes::copy_from_slice(value);
            }
        }
        Step::Put { row, value } => {
            own(row);
            *value = Bytes::copy_from_slice(value);
        }
        Step::Delete { .. }
        | Step::DeleteRange { .. }
        | Step::Expire { .. }
        | Step::Settle { .. }
        | Step::Fact(_)
        | Step::WriteOff(_) => {}
    }
}
