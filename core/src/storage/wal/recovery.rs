//! WAL recovery: reads the log back and distinguishes a torn tail from data loss.
//!
//! Recovery reads the batches in order. If the next one is unreadable, it searches sector by sector, through all later
//! segments, for a batch that continues the log. If it finds one, durable data has been corrupted, and the positions
//! show exactly what is missing. If not, the log ends here, and the remainder is a torn tail that was being written at
//! the time of the crash.
//!
//! State: one window of the disk and at most one batch, held only while [`Log::open`] runs.

use crate::types::id::LogPosition;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::types::coverage::{Reached, sometimes};

use super::format::{self, Header, SECTOR_BYTES};
use super::log::RetainedSegment;
use super::reader::{Batch, Reader, SegmentFile};
use super::{Disk, DiskError, Log, Options, OptionsError, SegmentId};

/// Maximum number of losses reported individually. Beyond it the last entry is widened; such a disk is effectively
/// lost.
const LOST_MAX: usize = 1_024;

/// A record read back from the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Its position in the log.
    pub position: LogPosition,
    /// The label it was appended with.
    pub label: u32,
    /// Its content. This shares a read buffer as large as a batch, so copy anything that is kept for long.
    pub bytes: Bytes,
}

/// A range of records that were durable, possibly acknowledged, and are no longer readable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lost {
    /// The first lost position.
    pub first: LogPosition,
    /// The last lost position, or `None` if the loss extends from `first` to an unknown end.
    pub last: Option<LogPosition>,
    /// The label, if a single record is corrupt and its index entry is intact.
    pub label: Option<u32>,
}

/// A partially written batch that recovery truncated. Nothing in it had been acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TornTail {
    /// The segment that contained it.
    pub segment: SegmentId,
    /// Its offset in the segment.
    pub offset: u32,
    /// Its number of records, if its header was readable.
    pub records: Option<u32>,
}

/// The result of recovering a log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "check `lost`, or data loss goes unnoticed"]
pub struct Recovered {
    /// The newest position found, or 0 for an empty log.
    pub last: LogPosition,
    /// The number of records passed to the caller.
    pub records: u64,
    /// Corrupt acknowledged records above `applied`, oldest first. All other records were passed to the caller.
    ///
    /// The log remains usable, and reports the same losses until their segments are released. The store must decide
    /// whether the node can continue before it appends anything.
    pub lost: Vec<Lost>,
    /// The torn tail, if there was one.
    pub cut: Option<TornTail>,
}

/// An error while opening a log. Data that was readable before is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenError {
    /// The options are invalid.
    Options(OptionsError),
    /// The disk failed. Retry, or treat the disk as lost.
    Disk(DiskError),
    /// Another version wrote this log, in a format that this version cannot read.
    Format {
        /// The log's format version.
        theirs: u8,
    },
    /// Two segments have the same sequence number: files from different logs, or from a backup, were mixed.
    Mixed {
        /// The duplicated sequence number.
        sequence: u64,
    },
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Options(error) => error.fmt(f),
            Self::Disk(error) => error.fmt(f),
            Self::Format { theirs } => write!(
                f,
                "the log has format {theirs}, but this version reads format {}; start the version that wrote it, or \
                 move the log and tree directories away to start the node empty",
                format::FORMAT
            ),
            Self::Mixed { sequence } => write!(
                f,
                "two log segments have sequence number {sequence}; files from different logs or from a backup may \
                 be mixed"
            ),
        }
    }
}

impl core::error::Error for OpenError {}

impl From<DiskError> for OpenError {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

impl Log {
    /// Recovers the log on `disk`. Passes every readable record above `applied` to `on_record` in order, and durably
    /// truncates a torn tail. A disk without segments yields an empty log.
    ///
    /// `applied` is the position that the store has flushed durably. Records at or below it are skipped without being
    /// read, and new records get higher positions. Do not act on the records (reply, vote, acknowledge) until `open`
    /// returns `Ok`: only then are they known to be durable.
    pub fn open<D: Disk + ?Sized>(
        disk: &mut D,
        options: Options,
        applied: LogPosition,
        on_record: &mut dyn FnMut(Record),
    ) -> Result<(Self, Recovered), OpenError> {
        options.check().map_err(OpenError::Options)?;
        let segments = list_segments(disk)?;
        let mut reader = Reader::new(disk, segments);
        if let Some(version) = reader.other_format()? {
            return Err(OpenError::Format { theirs: version });
        }
        let mut scan = RecoveryScan::new(reader, applied);
        scan.recovered.last = LogPosition(options.counts_from);
        scan.run(on_record)?;
        scan.check_for_missing_tail();
        scan.finalize_tail(options.block_bytes)?;
        let log = scan.build_log(options);
        log.check_invariants();
        Ok((log, scan.recovered))
    }
}

/// Returns the format version of a log that [`Log::open`] cannot open because another release wrote it. Returns `None`
/// for the current format and for an empty log. Writes nothing.
///
/// # Errors
/// [`OpenError::Disk`] or [`OpenError::Mixed`].
pub fn foreign_format<D: Disk + ?Sized>(disk: &mut D) -> Result<Option<u8>, OpenError> {
    let segments = list_segments(disk)?;
    let mut reader = Reader::new(disk, segments);
    if let Some(version) = reader.other_format()? {
        return Ok(Some(version));
    }
    for segment in 0..reader.segments.len() {
        if reader.batch(segment, 0)?.is_some() {
            return Ok(None);
        }
    }
    // No segment starts with a readable batch. A corrupt format 1 log must not be mistaken for an empty one.
    Ok(reader.for_format_1().next_batch_after(None, 0)?.map(|_| 1))
}

/// Passes every readable record above `applied` of a format 1 log to `on_record`, in order. Distinguishes torn tails
/// from losses as [`Log::open`] does, but writes nothing.
///
/// # Errors
/// [`OpenError::Disk`] or [`OpenError::Mixed`].
pub fn read_format_1<D: Disk + ?Sized>(
    disk: &mut D,
    applied: LogPosition,
    on_record: &mut dyn FnMut(Record),
) -> Result<Recovered, OpenError> {
    let segments = list_segments(disk)?;
    let mut scan = RecoveryScan::new(Reader::new(disk, segments).for_format_1(), applied);
    scan.run(on_record)?;
    scan.check_for_missing_tail();
    Ok(scan.recovered)
}

fn list_segments<D: Disk + ?Sized>(disk: &mut D) -> Result<Vec<SegmentFile>, OpenError> {
    let mut ids = disk.list()?;
    ids.sort_unstable();
    let mut segments: Vec<SegmentFile> = Vec::with_capacity(ids.len());
    for id in ids {
        // No real log reaches the limit, and the numbers of later segments could overflow.
        if id.sequence > format::COUNTER_LIMIT
            || segments.last().is_some_and(|before| before.id.sequence == id.sequence)
        {
            return Err(OpenError::Mixed { sequence: id.sequence });
        }
        let bytes = disk.len(id)?.min(u64::from(id.bytes));
        segments.push(SegmentFile { id, bytes });
    }
    Ok(segments)
}

/// The state of a recovery scan.
struct RecoveryScan<'disk, D: ?Sized> {
    reader: Reader<'disk, D>,
    applied: LogPosition,
    /// Index of the first segment to read. Earlier ones contain nothing above `applied`.
    start: usize,
    /// The newest batch accepted.
    newest: Option<Batch>,
    /// The incompletely written batch that ended the scan. Its header still proves the earlier records durable.
    torn: Option<Batch>,
    /// The newest known position in each segment.
    last_position_by_segment: Vec<LogPosition>,
    recovered: Recovered,
    reached: Reached,
}

impl<'disk, D: Disk + ?Sized> RecoveryScan<'disk, D> {
    fn new(reader: Reader<'disk, D>, applied: LogPosition) -> Self {
        let last_position_by_segment = reader.segments.iter().map(|_| LogPosition::ZERO).collect();
        let recovered = Recovered { last: LogPosition::ZERO, records: 0, lost: Vec::new(), cut: None };
        let reached = Reached::default();
        Self { reader, applied, start: 0, newest: None, torn: None, last_position_by_segment, recovered, reached }
    }

    fn run(&mut self, on_record: &mut dyn FnMut(Record)) -> Result<(), DiskError> {
        self.start = self.find_start()?;
        sometimes!(self.reached, self.start > 0, "recovery: old segments are skipped without being read");
        while let Some(batch) = self.reader.next_batch_after(self.newest.as_ref(), self.start)? {
            sometimes!(
                self.reached,
                self.newest.as_ref().is_some_and(|newest| newest.segment < batch.segment),
                "recovery: the log continues in the next segment"
            );
            sometimes!(self.reached, batch.header.index.is_empty(), "recovery: a commit marker is read");
            if !self.process_batch(&batch, on_record)? {
                sometimes!(self.reached, "recovery: the newest batch is incomplete");
                self.recovered.last = batch.header.durable_position();
                self.torn = Some(batch);
                break;
            }
            self.last_position_by_segment[batch.segment] = batch.header.last();
            self.recovered.last = batch.header.last();
            self.newest = Some(batch);
        }
        Ok(())
    }

    /// Returns the last segment whose first record is already applied, so that earlier segments can be skipped. This is
    /// never a newly started segment, whose first batch may be torn.
    fn find_start(&mut self) -> Result<usize, DiskError> {
        for segment in (0..self.reader.segments.len()).rev() {
            let first = self.reader.batch(segment, 0)?;
            if first.is_some_and(|batch| batch.header.first <= self.applied) {
                return Ok(segment);
            }
        }
        Ok(0)
    }

    /// Passes the records of a batch to `on_record`. Returns `false` if the log ends before the batch.
    fn process_batch(&mut self, batch: &Batch, on_record: &mut dyn FnMut(Record)) -> Result<bool, DiskError> {
        let has_unapplied_records = batch.header.last() > self.applied;
        let corrupt = if has_unapplied_records { self.corrupt_records(batch)? } else { Vec::new() };
        let expected = self.newest.as_ref().map_or(self.applied, |newest| newest.header.last()).next();
        if batch.header.first > expected {
            sometimes!(self.reached, "recovery: batches are missing before a valid one");
            self.record_loss(Lost { first: expected, last: Some(batch.header.durable_position()), label: None });
        } else if batch.header.first == expected
            && batch.header.first > self.applied
            && self.newest.as_ref().is_some_and(|newest| !self.reader.is_linked(newest, batch))
        {
            // The batch may be one that an earlier recovery dropped, so nothing from here on is replayed.
            self.record_loss(Lost { first: expected, last: None, label: None });
            return Ok(false);
        }
        // A batch was durable if another one follows it, or if the store has flushed part of it.
        let was_durable = corrupt.is_empty()
            || batch.header.first <= self.applied
            || self.reader.next_batch_after(Some(batch), self.start)?.is_some();
        if !was_durable {
            return Ok(false);
        }
        sometimes!(
            self.reached,
            !has_unapplied_records && !batch.header.index.is_empty(),
            "recovery: a batch is already applied to the tree"
        );
        if has_unapplied_records {
            self.emit_records(batch, &corrupt, on_record)?;
        }
        Ok(true)
    }

    /// Returns the indexes of the records above `applied` that fail their checksums.
    fn corrupt_records(&mut self, batch: &Batch) -> Result<Vec<usize>, DiskError> {
        let Some(bytes) = self.reader.bytes(batch.segment, batch.offset(), u64::from(batch.header.bytes))? else {
            return Ok((0..batch.header.index.len()).collect());
        };
        let corrupt = record_locations(&batch.header).enumerate().filter(|(_, (position, from, entry))| {
            *position > self.applied && crc32c::crc32c(&bytes[*from..*from + entry.bytes as usize]) != entry.checksum
        });
        Ok(corrupt.map(|(at, _)| at).collect())
    }

    fn emit_records(
        &mut self,
        batch: &Batch,
        corrupt: &[usize],
        on_record: &mut dyn FnMut(Record),
    ) -> Result<(), DiskError> {
        let bytes = self.reader.bytes(batch.segment, batch.offset(), u64::from(batch.header.bytes))?;
        let mut corrupt = corrupt.iter().copied().peekable();
        for (at, (position, from, entry)) in record_locations(&batch.header).enumerate() {
            if corrupt.next_if_eq(&at).is_some() {
                sometimes!(self.reached, "recovery: a corrupt record is reported");
                self.record_loss(Lost { first: position, last: Some(position), label: Some(entry.label) });
            } else if position > self.applied {
                // The window may have moved during the search for a later batch, so these bytes may come from a second
                // read. Verify them again in case the disk returned different data.
                let record = bytes.as_ref().map(|bytes| bytes.slice(from..from + entry.bytes as usize));
                match record.filter(|record| crc32c::crc32c(record) == entry.checksum) {
                    Some(bytes) => {
                        self.recovered.records += 1;
                        on_record(Record { position, label: entry.label, bytes });
                    }
                    None => self.record_loss(Lost { first: position, last: Some(position), label: Some(entry.label) }),
                }
            }
        }
        Ok(())
    }

    fn record_loss(&mut self, lost: Lost) {
        let lost = Lost { first: lost.first.max(self.applied.next()), ..lost };
        if lost.last.is_some_and(|last| last < lost.first) {
            return;
        }
        if self.recovered.lost.len() < LOST_MAX {
            self.recovered.lost.push(lost);
        } else if let Some(last_loss) = self.recovered.lost.last_mut() {
            *last_loss = Lost { first: last_loss.first, last: lost.last, label: None };
        }
    }

    /// Reports an unbounded loss if the log ends before the store's flushed position, or if a segment at its end is
    /// truncated.
    fn check_for_missing_tail(&mut self) {
        let tail = self.newest.as_ref().map_or(0, |newest| newest.segment);
        let shortened =
            self.reader.segments[tail.min(self.reader.segments.len())..].iter().any(|s| !s.is_full_length());
        if shortened || self.recovered.last < self.applied {
            sometimes!(self.reached, "recovery: the log ends before the tree's flushed position");
            self.record_loss(Lost { first: self.recovered.last.next(), last: None, label: None });
        }
    }

    /// Finalizes the tail: makes the newest batch durable, writes a commit marker after it, and erases any torn batch
    /// that could reappear.
    ///
    /// The order matters. The marker must not be durable before the batch it covers, and until the marker is durable, a
    /// torn batch may be the only evidence of a loss.
    fn finalize_tail(&mut self, block_bytes: u32) -> Result<(), DiskError> {
        let stale_batch_locations = self.stale_batch_locations();
        stale_batch_locations.iter().try_for_each(|(segment, offset)| self.record_torn_tail(*segment, *offset))?;
        let mut has_commit_marker = false;
        if let Some(newest) = self.newest.clone() {
            // The batch just read may exist only in the page cache, in pages that a failed sync left marked clean. A
            // sync alone would not write them.
            let bytes = self.reader.bytes(newest.segment, newest.offset(), u64::from(newest.header.bytes))?;
            let id = self.reader.segments[newest.segment].id;
            self.reader.disk.write(id, newest.offset(), bytes.as_slice())?;
            self.reader.disk.sync(id)?;
            // A commit marker asserts that the log ends there. Do not write one if the extent of a loss is unknown, or
            // the next recovery would not detect the loss.
            let is_end_known = self.recovered.lost.iter().all(|lost| lost.last.is_some());
            has_commit_marker = is_end_known && self.write_commit_marker(&newest, block_bytes)?;
        }
        sometimes!(
            self.reached,
            has_commit_marker && self.recovered.lost.is_empty() && self.recovered.cut.is_some(),
            "recovery: a commit marker overwrites the torn tail"
        );
        sometimes!(
            self.reached,
            self.newest.is_some() && !has_commit_marker,
            "recovery: no commit marker is written after the newest batch"
        );
        if !has_commit_marker && !self.recovered.lost.is_empty() {
            sometimes!(self.reached, "recovery: a loss without a commit marker is left untouched");
            return Ok(());
        }
        for (segment, offset) in stale_batch_locations {
            let file = self.reader.segments[segment];
            let is_overwritten = self.newest.as_ref().is_some_and(|n| n.segment == segment && n.offset() == offset);
            if !is_overwritten && offset + u64::from(SECTOR_BYTES) <= file.bytes {
                sometimes!(self.reached, "recovery: the start of a later segment is cleared");
                // Write even if the sector reads as zeros: they may come from an earlier attempt whose sync failed.
                let zeros = Bytes::from_static(&[0; SECTOR_BYTES as usize]);
                self.reader.disk.write(file.id, offset, &[zeros])?;
                self.reader.disk.sync(file.id)?;
            }
        }
        Ok(())
    }

    /// Writes a commit marker after `newest`, overwriting any torn batch. The write is one sector and therefore atomic.
    /// Returns `false` if the segment has no space left.
    fn write_commit_marker(&mut self, newest: &Batch, block_bytes: u32) -> Result<bool, DiskError> {
        let (first, location) = (self.recovered.last.max(self.applied).next(), (newest.segment, newest.end()));
        let file = self.reader.segments[newest.segment];
        let marker = self.reader.commit_marker(newest, first, location, block_bytes);
        let Some(marker) = marker.filter(|marker| marker.end() <= file.bytes) else { return Ok(false) };
        let (encoded, _) = marker.header.encode();
        let padding = Bytes::from_static(&[0; SECTOR_BYTES as usize]).slice(encoded.len()..);
        self.reader.disk.write(file.id, newest.end(), &[encoded, padding])?;
        self.reader.disk.sync(file.id)?;
        self.newest = Some(marker);
        Ok(true)
    }

    /// Returns the locations where a stale batch could reappear, in segment order: after the newest batch, at the start
    /// of each later segment, and where the torn batch was found.
    fn stale_batch_locations(&self) -> Vec<(usize, u64)> {
        let tail = self.newest.as_ref().map(|newest| (newest.segment, newest.end()));
        let later = tail.map_or(0, |(segment, _)| segment + 1)..self.reader.segments.len();
        let torn = self.torn.as_ref().map(|torn| (torn.segment, torn.offset()));
        let stale_batch_locations = tail.into_iter().chain(later.map(|segment| (segment, 0))).chain(torn);
        let mut stale_batch_locations: Vec<(usize, u64)> = stale_batch_locations.collect();
        stale_batch_locations.sort_unstable();
        stale_batch_locations.dedup();
        stale_batch_locations
    }

    fn record_torn_tail(&mut self, segment: usize, offset: u64) -> Result<(), DiskError> {
        if self.recovered.cut.is_none() && self.reader.has_batch_header(segment, offset)? {
            let records = self.reader.batch(segment, offset)?.map(|batch| batch.header.index.len() as u32);
            sometimes!(self.reached, "recovery: a torn batch is truncated");
            let segment = self.reader.segments[segment].id;
            self.recovered.cut = Some(TornTail { segment, offset: offset as u32, records });
        }
        Ok(())
    }

    fn build_log(&self, options: Options) -> Log {
        let mut log = Log::empty(options);
        log.reached = self.reached;
        let segments = &self.reader.segments;
        log.synced = self.recovered.last.max(self.applied);
        log.appended = log.synced;
        log.sequence_next = segments.last().map_or(1, |newest| newest.id.sequence + 1);
        let in_use = self.newest.as_ref().map_or(0, |newest| newest.segment + 1);
        // Segments after the tail were preallocated and never used, or start with a truncated batch. Recycling renames
        // them, which durably invalidates their content. Those that cannot become spares go to the front and are freed
        // by the first release.
        for file in &segments[in_use..] {
            let is_recyclable = file.is_full_length() && file.id.bytes == log.options.segment_bytes;
            if is_recyclable && log.spares.len() < log.options.spare_segments_max as usize {
                sometimes!(log.reached, "recovery: an unused segment is kept as a spare");
                log.spares.push_back(file.id);
            } else {
                sometimes!(log.reached, "recovery: unused segments wait for the first release");
                log.retained.push_back(RetainedSegment {
                    id: file.id,
                    last: LogPosition::ZERO,
                    is_full_length: file.is_full_length(),
                });
            }
        }
        let mut last = LogPosition::ZERO;
        for (at, file) in segments[..in_use].iter().enumerate() {
            // Skipped segments contain nothing above `applied`.
            last = last.max(if at < self.start { self.applied } else { self.last_position_by_segment[at] });
            log.retained.push_back(RetainedSegment { id: file.id, last, is_full_length: file.is_full_length() });
        }
        log.batch_next = self.newest.as_ref().map_or(1, |batch| batch.header.batch + 1);
        if let Some(newest) = &self.newest {
            log.previous_checksum = newest.checksum;
            log.needs_commit_marker = !newest.header.index.is_empty();
            let tail = newest.end().next_multiple_of(u64::from(log.options.block_bytes));
            let file = segments[newest.segment];
            log.tail = (file.is_full_length() && tail <= file.bytes).then_some(tail as u32);
            sometimes!(log.reached, log.needs_commit_marker, "recovery: the newest batch still needs a commit marker");
        }
        log
    }
}

/// Returns the position, offset in the batch and index entry of each record. [`format::decode`] has checked that the
/// records fit.
fn record_locations(header: &Header) -> impl Iterator<Item = (LogPosition, usize, format::Entry)> {
    let start = (header.first, header.payload_offset() as usize);
    header.index.iter().scan(start, |(position, from), entry| {
        let item = (*position, *from, *entry);
        *position = position.next();
        *from += entry.bytes as usize;
        Some(item)
    })
}
