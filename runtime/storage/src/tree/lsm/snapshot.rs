//! Snapshots of the LSM tree for reads on other threads, and the handling of read failures.

use quorate_core::types::id::LogPosition;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use quorate_core::io::storage_op::{SpanRows, StoreError};
use quorate_core::storage::store::Piece;
use quorate_core::types::row::{Row, RowKind, RowRange, RowValue};
use quorate_core::types::span::{Span, successor};

use super::expiry_front::Front;
use super::{Detail, Prefetched, decode, end_of_prefix};
use crate::tree::backend::{Backend, MetadataRows, with_nothing_omitted};
use crate::tree::fault::{Fault, FaultKind};
use crate::tree::loss::LostRange;

/// A snapshot of the tree at one log position, which another thread can read concurrently with the store.
pub struct TreeSnapshot {
    pub(super) backend: Arc<dyn Backend>,
    pub(super) lost: Arc<BTreeMap<u32, LostRange>>,
    pub(super) position: LogPosition,
    /// The known entries of the expiry index that the snapshot was taken for, if any.
    pub(super) expiry_front: Option<(RowRange, Arc<Front>)>,
}

/// What a scan returns of the records that are in blob files.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ScanDetail {
    Values,
    /// Their metadata, in pages that end where they would with the values.
    MetadataForStep,
    /// Their metadata, as much as fits in a page.
    Metadata,
}

/// A scan that has begun.
pub(crate) struct Cursor {
    range: RowRange,
    /// The encoded key at which it starts.
    from: BytesMut,
    rows: Result<MetadataRows, Fault>,
    detail: ScanDetail,
    /// The bounds and the wanted rows, if it is the scan of a span.
    span: Option<(Span, SpanRows)>,
}

impl TreeSnapshot {
    /// Returns the snapshot's log position.
    pub fn position(&self) -> LogPosition {
        self.position
    }

    /// Like `Tree::scan`, but reads the rows as of this snapshot.
    ///
    /// # Errors
    /// The same as for `Tree::scan`.
    pub fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        self.read_page(self.open(range, after, ScanDetail::Values), bytes_max)
    }

    /// Like `Tree::scan_metadata`, but reads the rows as of this snapshot.
    pub(crate) fn scan_metadata(
        &self,
        range: RowRange,
        after: Option<&Bytes>,
        bytes_max: u32,
    ) -> Result<Piece, StoreError> {
        self.read_page(self.open(range, after, ScanDetail::MetadataForStep), bytes_max)
    }

    /// Begins a scan without reading from the disk. The cursor keeps today's tables and memtables alive, so that no
    /// later flush or compaction can drop a row that it needs.
    pub(crate) fn open(&self, range: RowRange, after: Option<&Bytes>, detail: ScanDetail) -> Cursor {
        let mut from = BytesMut::from(&range.encode()[..]);
        if let Some(after) = after {
            from.extend_from_slice(after);
            // Appending a zero byte gives the smallest key greater than `after`.
            from.extend_from_slice(&[0]);
        }
        // Without an end, the scan would step over the deleted rows of all later partitions.
        let to = end_of_prefix(&range.encode());
        let front = self.expiry_front.as_ref().filter(|(index, _)| *index == range && after.is_none());
        let rows = match (front, detail) {
            (Some((_, front)), _) => self.expiry_entries(range, front, &to),
            (None, ScanDetail::Values) => self.backend.scan(&from, &to, self.position).map(with_nothing_omitted),
            (None, ScanDetail::MetadataForStep | ScanDetail::Metadata) => {
                self.backend.scan_metadata(&from, &to, self.position)
            }
        };
        Cursor { range, from, rows, detail, span: None }
    }

    /// Like [`Self::open`], for `Tree::scan_span`.
    pub(crate) fn open_span(&self, span: Span, wanted: SpanRows) -> Cursor {
        let [from, to] = span.encoded();
        let rows = self.backend.scan_metadata(&from, &to, self.position);
        Cursor {
            range: span.range,
            from: from.into(),
            rows,
            detail: ScanDetail::MetadataForStep,
            span: Some((span, wanted)),
        }
    }

    /// Returns the known entries of an expiry index, and then the others.
    fn expiry_entries(&self, range: RowRange, front: &Front, to: &[u8]) -> Result<MetadataRows, Fault> {
        let name = move |key: Bytes| range.row(key).encode();
        let known = front.keys.clone().into_iter().map(move |key| Ok((name(key), (Bytes::new(), 0))));
        let others =
            front.end.clone().map(|end| self.backend.scan_metadata(&name(end), to, self.position)).transpose()?;
        Ok(Box::new(known.chain(others.into_iter().flatten())))
    }

    /// Reads the first page of a cursor of this snapshot.
    pub(crate) fn read_page(
        &self,
        Cursor { range, from, rows, detail, span }: Cursor,
        bytes_max: u32,
    ) -> Result<Piece, StoreError> {
        let read = |rows: MetadataRows| {
            let mut piece = Piece::default();
            for row in rows {
                let (name, (value, omitted_bytes)) = row?;
                let omitted_bytes = if detail == ScanDetail::MetadataForStep { omitted_bytes } else { 0 };
                // Copy the key: a block is larger than most rows, and the result may be kept for a long time.
                let key = Bytes::copy_from_slice(&name[RowRange::ENCODED_BYTES..]);
                let value = match decode(range.kind, value) {
                    Ok(value) => value,
                    Err(error) => return Ok(Err(error)),
                };
                if piece.push_metadata(key, value, omitted_bytes, bytes_max) {
                    break;
                }
            }
            Ok(Ok(piece))
        };
        let mut to = range.encode().to_vec();
        to.resize(to.len() + Row::KEY_BYTES_MAX, 0xff);
        let piece = rows.and_then(read).map_err(|fault| on_read_failure(&*self.backend, [&from, &to], &fault))??;
        if let Some((span, wanted)) = span {
            return self.select(piece, &span, wanted);
        }
        let to = piece.resume.as_ref().map_or(to, |resume| range.row(resume.clone()).encode().to_vec());
        match self.lost.values().any(|loss| loss.affects(range, &from, &to)) {
            true => Err(StoreError::Corrupt),
            false => Ok(piece),
        }
    }

    /// Keeps the wanted rows of the first page of a span.
    fn select(&self, mut piece: Piece, span: &Span, wanted: SpanRows) -> Result<Piece, StoreError> {
        let examined = span.before(piece.resume.as_deref().map(successor));
        let losses: Vec<&LostRange> = self.lost.values().filter(|loss| loss.affects_span(&examined)).collect();
        if wanted == SpanRows::All && !losses.is_empty() {
            return Err(StoreError::Corrupt);
        }

        piece.rows.retain(|(key, _)| {
            let name = span.range.row(key.clone()).encode();
            losses.iter().any(|loss| loss.affects(span.range, &name, &name)) == (wanted == SpanRows::Remains)
        });
        Ok(piece)
    }

    /// Reads the metadata from `first` to `last`, which are in one range, unless they have more than `bytes_max` bytes.
    /// The caller checks that they are not lost.
    pub(crate) fn read_span(&self, [first, last]: [&Row; 2], bytes_max: usize) -> Option<Prefetched> {
        let (span, mut bytes) = (first.encode()..=last.encode(), 0);
        let mut read = Prefetched::default();
        // The caller then reads the rows one by one, which reports any error.
        for row in self.backend.scan_metadata(span.start(), &[span.end(), &[0][..]].concat(), self.position).ok()? {
            let (name, (value, _)) = row.ok()?;
            bytes = Some(bytes + name.len() + value.len()).filter(|bytes| *bytes <= bytes_max)?;
            read.rows.insert(name, Some(decode(first.range.kind, value).ok()?));
        }
        read.spans.push(span);
        Some(read)
    }

    /// Reads the newest value of a row, which may be newer than the snapshot. The caller checks that it is not lost.
    pub(crate) fn get_newest(&self, row: &Row, detail: Detail) -> Result<Option<RowValue>, StoreError> {
        get_newest(&*self.backend, row.range.kind, &row.encode(), detail)
    }
}

/// Reads the newest value of the row with the encoded key `name`.
pub(super) fn get_newest(
    backend: &dyn Backend,
    kind: RowKind,
    name: &[u8],
    detail: Detail,
) -> Result<Option<RowValue>, StoreError> {
    let found = match detail {
        Detail::Values => backend.get(name),
        Detail::Metadata => backend.get_metadata(name),
    };
    let found = found.map_err(|fault| on_read_failure(backend, [name, name], &fault))?;
    found.map(|found| decode(kind, found)).transpose()
}

/// Converts a failed read between the row keys `from` and `to` into a store error. For corruption, also raises an alarm
/// for the table responsible.
fn on_read_failure(backend: &dyn Backend, [from, to]: [&[u8]; 2], fault: &Fault) -> StoreError {
    match fault.kind {
        // A transient failure, such as too many open files or no memory. A later read may succeed.
        FaultKind::Passing => StoreError::Io,
        FaultKind::Refused | FaultKind::Damaged => {
            backend.report_corruption([from, to], fault);
            StoreError::Corrupt
        }
    }
}
