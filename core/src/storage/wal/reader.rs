//! Batch reader for recovery: finds batches on a disk that may be corrupt anywhere.
//!
//! It determines where batches can start and which ones continue the log. The `recovery` module decides what that means
//! for the records. It buffers one window of the disk.

use alloc::vec::Vec;
use core::iter::successors;
use core::ops::Range;

use bytes::Bytes;

use super::format::{self, HEADER_BYTES, Header, SECTOR_BYTES};
use super::{BLOCK_BYTES_MAX, Disk, DiskError, SegmentId};
use crate::types::id::LogPosition;

/// Bounds on the read-ahead size, which doubles with each sequential read. A short log is thus not read to the end of
/// its segment, and a long one is read at disk speed.
const WINDOW_BYTES: Range<u64> = 8 << 10..256 << 10;

/// Maximum number of consecutive unreadable commit markers that recovery can pass without reporting a loss.
const UNREADABLE_MARKERS_MAX: u64 = 64;

/// A segment file found on the disk.
#[derive(Clone, Copy)]
pub(super) struct SegmentFile {
    pub(super) id: SegmentId,
    /// The number of readable bytes.
    pub(super) bytes: u64,
}

impl SegmentFile {
    pub(super) fn is_full_length(&self) -> bool {
        self.bytes == u64::from(self.id.bytes)
    }
}

/// A buffered reader, so that iterating over small batches does not cost one disk call each.
pub(super) struct Reader<'disk, D: ?Sized> {
    pub(super) disk: &'disk mut D,
    pub(super) segments: Vec<SegmentFile>,
    /// The magic of the format being read. Batches in other formats are ignored.
    magic: [u8; 4],
    window: Window,
    /// The current read-ahead size in bytes.
    read_ahead_bytes: u64,
    /// The batch that was read to detect the format, cached until it is requested.
    cached_batch: Option<Batch>,
}

#[derive(Default)]
struct Window {
    segment: usize,
    from: u64,
    bytes: Bytes,
}

impl<'disk, D: Disk + ?Sized> Reader<'disk, D> {
    pub(super) fn new(disk: &'disk mut D, segments: Vec<SegmentFile>) -> Self {
        Self {
            disk,
            segments,
            magic: format::MAGIC,
            window: Window::default(),
            read_ahead_bytes: WINDOW_BYTES.start,
            cached_batch: None,
        }
    }

    /// Switches the reader to batches of format 1.
    pub(super) fn for_format_1(self) -> Self {
        Self { magic: format::MAGIC_OF_FORMAT_1, cached_batch: None, ..self }
    }

    /// Returns exactly `count` bytes, or `None` if the segment is too short.
    pub(super) fn bytes(&mut self, segment: usize, offset: u64, count: u64) -> Result<Option<Bytes>, DiskError> {
        Ok(self.fill_window(segment, offset, count)?.map(|part| self.window.bytes.slice(part)))
    }

    /// Moves the window to cover the requested bytes, and returns their range within it.
    fn fill_window(&mut self, segment: usize, offset: u64, count: u64) -> Result<Option<Range<usize>>, DiskError> {
        let file = self.segments[segment];
        if offset.checked_add(count).is_none_or(|end| end > file.bytes) {
            return Ok(None);
        }
        let window_end = self.window.from + self.window.bytes.len() as u64;
        let inside = self.window.segment == segment && offset >= self.window.from && offset + count <= window_end;
        if !inside {
            let is_sequential = self.window.segment == segment && (self.window.from..=window_end).contains(&offset);
            self.read_ahead_bytes =
                if is_sequential { (2 * self.read_ahead_bytes).min(WINDOW_BYTES.end) } else { WINDOW_BYTES.start };
            let read_bytes = count.max(self.read_ahead_bytes).min(file.bytes - offset);
            let bytes = self.disk.read(file.id, offset, read_bytes as usize)?;
            self.window = Window { segment, from: offset, bytes };
        }
        let from = (offset - self.window.from) as usize;
        let to = from + count as usize;
        // A read that is shorter than the reported length indicates corruption, not the end of the segment.
        Ok((to <= self.window.bytes.len()).then_some(from..to))
    }

    /// Returns the batch at this offset, if there is a valid one.
    pub(super) fn batch(&mut self, segment: usize, offset: u64) -> Result<Option<Batch>, DiskError> {
        let cached_batch = self.cached_batch.take_if(|batch| (batch.segment, batch.offset()) == (segment, offset));
        if cached_batch.is_some() {
            return Ok(cached_batch);
        }
        let file = self.segments[segment];
        let Some(fixed) = self.fill_window(segment, offset, u64::from(HEADER_BYTES))? else { return Ok(None) };
        let (at, available_bytes) = (offset as u32, file.bytes - offset);
        // A search checks every sector, so borrow from the window instead of slicing it.
        let Some(length) = format::header_bytes(self.magic, &self.window.bytes[fixed], file.id, at, available_bytes)
        else {
            return Ok(None);
        };
        let Some(header_and_index) = self.bytes(segment, offset, u64::from(length))? else { return Ok(None) };
        let decoded = format::decode(self.magic, &header_and_index, file.id, at, available_bytes);
        Ok(decoded.map(|(header, checksum)| Batch { segment, header, checksum }))
    }

    /// Returns the log's format version if it is not the current one. The first batch of any segment determines it.
    pub(super) fn other_format(&mut self) -> Result<Option<u8>, DiskError> {
        for segment in 0..self.segments.len() {
            self.cached_batch = self.batch(segment, 0)?;
            if self.cached_batch.is_some() {
                return Ok(None);
            }
            let file = self.segments[segment];
            let Some(fixed) = self.bytes(segment, 0, u64::from(HEADER_BYTES))? else { continue };
            let Some(length) = format::claimed_bytes(&fixed, file.id, 0, file.bytes) else { continue };
            let Some(header_and_index) = self.bytes(segment, 0, u64::from(length))? else { continue };
            if let Some(number) = format::other_format(&header_and_index) {
                return Ok(Some(number));
            }
        }
        Ok(None)
    }

    /// Returns the batch that continues the log after `newest`. Tries the adjacent offset, then the start of each later
    /// segment, and finally searches past any corruption.
    pub(super) fn next_batch_after(
        &mut self,
        newest: Option<&Batch>,
        start: usize,
    ) -> Result<Option<Batch>, DiskError> {
        let (segment, offset) = newest.map_or((start, 0), |batch| (batch.segment, batch.end()));
        if segment >= self.segments.len() {
            return Ok(None);
        }
        if let Some(batch) = self.batch(segment, offset)?
            && follows_directly(newest, &batch)
        {
            return Ok(Some(batch));
        }
        if newest.is_some() {
            for later in segment + 1..self.segments.len() {
                if let Some(batch) = self.batch(later, 0)?
                    && follows_directly(newest, &batch)
                {
                    return Ok(Some(batch));
                }
            }
        }
        self.search(newest, segment, offset)
    }

    /// Searches from this offset to the end of the last segment for a batch that continues the log.
    fn search(&mut self, newest: Option<&Batch>, segment: usize, offset: u64) -> Result<Option<Batch>, DiskError> {
        let mut offset = offset;
        for segment in segment..self.segments.len() {
            while offset < self.segments[segment].bytes {
                if let Some(batch) = self.batch(segment, offset)?
                    && can_follow(newest, &batch)
                {
                    return Ok(Some(batch));
                }
                offset = self.skip_zero_sectors(segment, offset + u64::from(SECTOR_BYTES));
            }
            offset = 0;
        }
        Ok(None)
    }

    /// Skips the sectors in the window that start with a zero byte, since no magic does. This matters because every
    /// startup searches all preallocated, unwritten space.
    fn skip_zero_sectors(&self, segment: usize, offset: u64) -> u64 {
        let within = offset.checked_sub(self.window.from).filter(|_| self.window.segment == segment);
        let rest = within.and_then(|within| self.window.bytes.get(within as usize..)).unwrap_or_default();
        let blanks = rest.as_chunks::<{ SECTOR_BYTES as usize }>().0.iter().take_while(|sector| sector[0] == 0).count();
        offset + blanks as u64 * u64::from(SECTOR_BYTES)
    }

    /// Returns whether `batch`, whose first record follows the last of `newest`, was written after `newest`.
    ///
    /// Only unreadable commit markers can lie between the two, and their headers follow from `newest` and the block size.
    /// Without this check, a batch that an earlier recovery dropped would be accepted if its position happened to fit.
    pub(super) fn is_linked(&self, newest: &Batch, batch: &Batch) -> bool {
        let count = (batch.header.batch - newest.header.batch - 1).min(UNREADABLE_MARKERS_MAX) as usize;
        let is_linked_by_markers = |block_bytes: u32| {
            let next = |before: &Batch| {
                let marker_at = |location| self.commit_marker(before, batch.header.first, location, block_bytes);
                marker_at((before.segment, before.end())).or_else(|| marker_at((batch.segment, 0)))
            };
            successors(next(newest), next).take(count).any(|marker| marker.checksum == batch.header.previous)
        };
        // Format 1 has other checksums, and is only read once, to migrate it.
        batch.header.previous == newest.checksum
            || self.magic != format::MAGIC
            || (SECTOR_BYTES.ilog2()..=BLOCK_BYTES_MAX.ilog2()).any(|power| is_linked_by_markers(1 << power))
    }

    /// Returns the commit marker that follows `before` at an offset of a segment, or `None` if it ends beyond the segment.
    pub(super) fn commit_marker(
        &self,
        before: &Batch,
        first: LogPosition,
        (segment, offset): (usize, u64),
        block_bytes: u32,
    ) -> Option<Batch> {
        let file = self.segments[segment];
        // Align the next batch to a block, even if the log was written with a smaller block size before.
        let end = (offset + u64::from(SECTOR_BYTES)).next_multiple_of(u64::from(block_bytes));
        // The full size, because a truncated file may have lost the marker.
        if end > u64::from(file.id.bytes) {
            return None;
        }
        let header = Header {
            segment: file.id,
            offset: offset as u32,
            bytes: (end - offset) as u32,
            batch: before.header.batch + 1,
            first,
            previous: before.checksum,
            index: Vec::new(),
        };
        Some(Batch { segment, checksum: header.encode().1, header })
    }

    /// Returns whether a batch header of this segment starts here, even if its checksum is invalid.
    pub(super) fn has_batch_header(&mut self, segment: usize, offset: u64) -> Result<bool, DiskError> {
        let file = self.segments[segment];
        let fixed = self.bytes(segment, offset, u64::from(HEADER_BYTES))?;
        let available_bytes = file.bytes.saturating_sub(offset);
        Ok(fixed.is_some_and(|fixed| {
            format::header_bytes(self.magic, &fixed, file.id, offset as u32, available_bytes).is_some()
        }))
    }
}

/// A batch whose header and index are valid.
#[derive(Clone)]
pub(super) struct Batch {
    pub(super) segment: usize,
    pub(super) header: Header,
    pub(super) checksum: u32,
}

impl Batch {
    pub(super) fn offset(&self) -> u64 {
        u64::from(self.header.offset)
    }

    pub(super) fn end(&self) -> u64 {
        self.offset() + u64::from(self.header.bytes)
    }
}

/// Returns whether `batch` can come after `newest`, directly or with a gap. If there is no `newest`, any batch can.
///
/// A batch that an earlier recovery dropped as unreadable, but that is readable now, may fail one of the three checks: its
/// batch number or its positions have been reused, or its `previous` checksum does not match. Recovery reports a loss
/// before any that passes them.
fn can_follow(newest: Option<&Batch>, batch: &Batch) -> bool {
    newest.is_none_or(|newest| {
        let is_next = batch.header.batch == newest.header.batch + 1;
        batch.header.batch > newest.header.batch
            && batch.header.durable_position() >= newest.header.last()
            && (!is_next || batch.header.previous == newest.checksum)
    })
}

/// Returns whether `batch` can come after `newest` with no record missing in between.
fn follows_directly(newest: Option<&Batch>, batch: &Batch) -> bool {
    can_follow(newest, batch) && newest.is_none_or(|newest| batch.header.durable_position() == newest.header.last())
}
