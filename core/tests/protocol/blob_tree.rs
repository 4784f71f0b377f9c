//! A view of a test node's disk that keeps all values apart from their records, as a server does with large ones.

use bytes::Bytes;
use quorate_core::io::storage_op::StoreError;
use quorate_core::storage::store::{MapTree, Piece, Tree, TreeBatch};
use quorate_core::types::id::LogPosition;
use quorate_core::types::row::{Row, RowKind, RowRange, RowValue};
use std::cell::Cell;
use std::collections::BTreeSet;

#[derive(Default)]
pub(crate) struct Blobs {
    /// The keys whose values are unreadable until their row is written.
    pub(crate) damaged: BTreeSet<Bytes>,
    /// The number of records whose values have been read.
    pub(crate) reads: Cell<usize>,
}

pub(super) struct BlobTree<'a> {
    pub(super) rows: &'a mut MapTree,
    pub(super) blobs: &'a mut Blobs,
}

impl Blobs {
    fn read(&self, range: RowRange, key: &Bytes, value: &RowValue) -> Result<(), StoreError> {
        if range.kind != RowKind::Data || value.record().is_none_or(|record| record.is_deleted()) {
            return Ok(());
        }
        self.reads.set(self.reads.get() + 1);
        if self.damaged.contains(key) { Err(StoreError::Corrupt) } else { Ok(()) }
    }
}

impl Tree for BlobTree<'_> {
    fn get(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        let value = self.rows.get(row)?;
        value.iter().try_for_each(|value| self.blobs.read(row.range, &row.key, value))?;
        Ok(value)
    }

    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        let piece = self.rows.scan(range, after, bytes_max)?;
        piece.rows.iter().try_for_each(|(key, value)| self.blobs.read(range, key, value))?;
        Ok(piece)
    }

    fn get_metadata(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        Ok(self.rows.value(row).map(metadata_of))
    }

    fn scan_metadata(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        let mut piece = Piece::default();
        for (key, value) in self.rows.scan(range, after, bytes_max)?.rows {
            let metadata = metadata_of(&value);
            let omitted_bytes = (value.bytes() - metadata.bytes()) as u64;
            piece.push_metadata(key, metadata, omitted_bytes, bytes_max);
        }
        Ok(piece)
    }

    fn apply(&mut self, batch: TreeBatch) -> Result<(), StoreError> {
        for (row, _) in batch.rows.iter().filter(|(row, _)| row.range.kind == RowKind::Data) {
            self.blobs.damaged.remove(&row.key);
        }
        self.rows.apply(batch)
    }

    fn cut(&self) -> Result<LogPosition, StoreError> {
        self.rows.cut()
    }
}

fn metadata_of(value: &RowValue) -> RowValue {
    value.record().map_or_else(|| value.clone(), |record| RowValue::Record(record.clone().with_empty_values()))
}
