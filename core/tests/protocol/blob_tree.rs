//! A view of a test node's disk that keeps all values apart from their records, as a server does with large ones.
//! It also rejects lost rows.

use bytes::Bytes;
use quorate_core::io::storage_op::{LostRows, Restored, SpanRows, StoreError, WrittenOff};
use quorate_core::storage::store::{MapTree, Piece, Tree, TreeBatch};
use quorate_core::types::id::LogPosition;
use quorate_core::types::row::{Row, RowKind, RowRange, RowValue};
use quorate_core::types::span::{Span, successor};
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
    pub(super) lost: &'a mut Vec<LostRows>,
}

impl BlobTree<'_> {
    fn check(&self, span: &Span) -> Result<(), StoreError> {
        let mut lost = self.lost.iter().filter_map(|rows| Span::between(span.range, [&rows.first, &rows.last]));
        if lost.any(|lost| lost.intersection(span).is_some()) { Err(StoreError::Corrupt) } else { Ok(()) }
    }

    fn checked_scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        let piece = self.rows.scan(range, after, bytes_max)?;
        let from = after.map_or_default(|after| successor(after));
        self.check(&Span { range, from, to: piece.resume.as_deref().map(successor) }).map(|()| piece)
    }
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
        self.check(&Span::of_row(row))?;
        let value = self.rows.get(row)?;
        value.iter().try_for_each(|value| self.blobs.read(row.range, &row.key, value))?;
        Ok(value)
    }

    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        let piece = self.checked_scan(range, after, bytes_max)?;
        piece.rows.iter().try_for_each(|(key, value)| self.blobs.read(range, key, value))?;
        Ok(piece)
    }

    fn get_metadata(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        self.check(&Span::of_row(row))?;
        Ok(self.rows.value(row).map(metadata_of))
    }

    fn scan_metadata(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        let mut piece = Piece::default();
        for (key, value) in self.checked_scan(range, after, bytes_max)?.rows {
            let metadata = metadata_of(&value);
            let omitted_bytes = (value.bytes() - metadata.bytes()) as u64;
            piece.push_metadata(key, metadata, omitted_bytes, bytes_max);
        }
        Ok(piece)
    }

    fn scan_span(&self, span: &Span, wanted: SpanRows, bytes_max: u32) -> Result<Piece, StoreError> {
        let mut piece = self.rows.scan_span(span, SpanRows::All, bytes_max)?;
        if wanted == SpanRows::All {
            self.check(&span.before(piece.resume.as_deref().map(successor)))?;
        }

        let is_lost = |key: &Bytes| self.check(&Span::of_row(&span.range.row(key.clone()))).is_err();
        piece.rows.retain(|(key, _)| is_lost(key) == (wanted == SpanRows::Remains));
        piece.rows.iter_mut().for_each(|(_, value)| *value = metadata_of(value));
        Ok(piece)
    }

    fn lost(&self) -> Vec<LostRows> {
        self.lost.clone()
    }

    fn begin_restore(&mut self, Restored { span, .. }: &Restored) {
        for LostRows { number, first, last } in std::mem::take(self.lost) {
            self.lost.extend(LostRows::of_parts(number, &Vec::from_iter(span.remove_from([first, last]))));
        }
    }

    fn write_off(&mut self, _: &WrittenOff, _: LogPosition) -> Result<(), StoreError> {
        self.lost.clear();
        Ok(())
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
