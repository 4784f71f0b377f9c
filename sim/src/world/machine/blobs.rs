//! The values that a simulated tree keeps apart from their records, as a real one does with large values.
//!
//! A read of metadata leaves them out, and they can be damaged while their record is intact.

use quorate_core::storage::store::{MapTree, TreeBatch};
use quorate_core::types::id::LogPosition;
use quorate_core::types::row::{Row, RowKind, RowValue};
use quorate_core::types::version::Record;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The damage of a tree's values, including what a crash could bring back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DamagedBlobs(Vec<DamagedBlob>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct DamagedBlob {
    row: Row,
    record: Record,
    /// The position of the batch that has written the row again.
    replaced_at: Option<LogPosition>,
}

/// Returns whether a record's values are kept apart. That holds for half of the versions, so most keys have both forms.
pub(super) fn is_blob(kind: RowKind, record: &Record) -> bool {
    let is_chosen = |ticks: u64| xxh3_64(&ticks.to_le_bytes()).is_multiple_of(2);
    kind == RowKind::Data && record.value_versions().max().is_some_and(|version| is_chosen(version.hlc.as_ticks()))
}

pub(super) fn metadata_of(kind: RowKind, value: RowValue) -> RowValue {
    match value {
        RowValue::Record(record) if is_blob(kind, &record) => RowValue::Record(record.with_empty_values()),
        RowValue::Record(_) | RowValue::Bytes(_) => value,
    }
}

impl DamagedBlobs {
    /// Returns the rows whose current values are unreadable.
    pub(super) fn rows(&self) -> impl Iterator<Item = &Row> {
        self.0.iter().filter(|blob| blob.replaced_at.is_none()).map(|blob| &blob.row)
    }

    pub(super) fn insert(&mut self, row: Row, record: Record) {
        self.0.push(DamagedBlob { row, record, replaced_at: None });
    }

    pub(super) fn remove(&mut self, row: &Row) {
        self.0.retain(|blob| blob.row != *row);
    }

    pub(super) fn on_applied(&mut self, batch: &TreeBatch) {
        for blob in self.0.iter_mut().filter(|blob| blob.replaced_at.is_none()) {
            blob.replaced_at = batch.rows.iter().any(|(row, _)| *row == blob.row).then_some(batch.applied);
        }
    }

    /// Keeps the damage of the values that `tree` holds after a crash. Replay writes the later ones anew.
    pub(super) fn on_rolled_back(&mut self, tree: &MapTree) {
        self.0.retain_mut(|blob| {
            let is_replaced = blob.replaced_at.take().is_some_and(|at| at <= tree.applied());
            !is_replaced && tree.value(&blob.row).and_then(RowValue::record) == Some(&blob.record)
        });
    }
}
