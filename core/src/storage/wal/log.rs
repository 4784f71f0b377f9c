//! The WAL state machine: pending records, the batch in flight, the durable position and the retained segments.
//!
//! One batch is in flight at a time, and everything appended meanwhile goes into the next one. This implements group
//! commit, and is also why each batch proves that all earlier ones were durable.
//!
//! This module performs no I/O: [`Log::seal`] and [`Log::prepare`] return operations for the host to execute.

use crate::types::id::LogPosition;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::format::{Entry, Header, batch_bytes};
use super::payload::Payload;
use crate::types::coverage::{Reached, sometimes};

use super::{Batch, BatchId, DiskError, Options, Prepare, SegmentId};

/// Source of padding bytes, as long as the largest block.
static ZEROS: [u8; 65_536] = [0; 65_536];

/// The write-ahead log. See the [module documentation](super) for the design.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Log {
    pub(super) options: Options,
    /// Segments with unreleased records, oldest first.
    pub(super) retained: VecDeque<RetainedSegment>,
    /// Offset of the next batch in the newest segment. `None` if that segment accepts no more batches.
    pub(super) tail: Option<u32>,
    /// Released segments kept for recycling.
    pub(super) spares: VecDeque<SegmentId>,
    next_segment_state: NextSegment,
    pub(super) sequence_next: u64,
    pub(super) batch_next: u64,
    /// Checksum of the newest batch.
    pub(super) previous_checksum: u32,
    pub(super) synced: LogPosition,
    /// Position of the newest appended record.
    pub(super) appended: LogPosition,
    pending: Pending,
    in_flight: Option<InFlight>,
    /// The newest batch has records, and no later batch proves it durable yet.
    pub(super) needs_commit_marker: bool,
    stopped: bool,
    pub(super) reached: Reached,
}

/// A segment with unreleased records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RetainedSegment {
    pub(super) id: SegmentId,
    /// Upper bound on the positions of its records.
    pub(super) last: LogPosition,
    /// The file has its full length and may be recycled.
    pub(super) is_full_length: bool,
}

/// The allocation state of the next segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum NextSegment {
    /// Not requested yet.
    NotRequested,
    /// Being allocated.
    Preparing(Prepare),
    /// Allocated and ready for use.
    Ready(SegmentId),
    /// Allocation failed because the disk was full. Until space is freed, only a batch with records retries it.
    DiskFull,
}

/// Records waiting for the next batch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Pending {
    entries: VecDeque<Entry>,
    payload: Payload,
    bytes: u64,
}

/// The state changes to apply once the batch in flight is durable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct InFlight {
    id: BatchId,
    segment: SegmentId,
    /// Whether this is the first batch of its segment.
    starts_segment: bool,
    /// Whether the batch allocates that segment itself.
    allocates_segment: bool,
    end: u32,
    checksum: u32,
    last: LogPosition,
    records: u32,
}

/// The outcome of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Committed {
    /// All records up to this position are durable and can be applied and acknowledged.
    Synced(LogPosition),
    /// The disk was full and nothing was written. All records above this position, sealed or pending, are rejected, and
    /// their positions will be reused. Fail their operations, and append again when space may be available.
    Refused(LogPosition),
    /// The disk failed. The batch's records may or may not be present after [`Log::open`]; records queued behind it
    /// will not be. Acknowledge nothing above this position, and reopen the log from the disk.
    Stopped(LogPosition),
}

/// The outcome of a segment preallocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Prepared {
    /// The next segment is ready. A [`Log::seal`] that was waiting for it can be retried.
    Ready,
    /// The disk was full. No records are rejected yet: the batch that needs the segment retries the allocation.
    Full,
    /// The disk failed. Handle this like [`Committed::Stopped`].
    Stopped,
}

impl Log {
    /// Creates an empty log for a disk without segments.
    pub(super) fn empty(options: Options) -> Self {
        Self {
            options,
            retained: VecDeque::new(),
            tail: None,
            spares: VecDeque::new(),
            next_segment_state: NextSegment::NotRequested,
            sequence_next: 1,
            batch_next: 1,
            previous_checksum: 0,
            synced: LogPosition::ZERO,
            appended: LogPosition::ZERO,
            pending: Pending::default(),
            in_flight: None,
            needs_commit_marker: false,
            stopped: false,
            reached: Reached::default(),
        }
    }

    /// Queues the concatenation of `chunks` as one record and returns its position. The chunks are shared, not copied.
    /// The record is durable once [`Log::synced`] reaches that position.
    ///
    /// `label` survives corruption of the record's bytes, and recovery reports it with the loss. Use it to identify the
    /// data to repair (the partition).
    ///
    /// The record must not exceed [`Options::record_bytes_max`], and the log must not have stopped.
    pub fn append(&mut self, label: u32, chunks: &[Bytes]) -> LogPosition {
        self.append_with(label, |payload| chunks.iter().for_each(|chunk| payload.share(chunk)))
    }

    /// Like [`Self::append`], for a record that is encoded in place.
    pub(crate) fn append_with(&mut self, label: u32, write: impl FnOnce(&mut Payload)) -> LogPosition {
        assert!(!self.stopped, "cannot append to a stopped log; reopen it first");
        let (bytes, checksum) = self.pending.payload.append(write);
        assert!(
            bytes <= u64::from(self.options.record_bytes_max),
            "the store must keep records within record_bytes_max"
        );
        self.pending.entries.push_back(Entry { bytes: bytes as u32, label, checksum });
        self.pending.bytes += bytes;
        self.appended = self.appended.next();
        self.appended
    }

    /// Returns [`Options::salt`], which clients cannot guess.
    pub(crate) fn salt(&self) -> u64 {
        self.options.salt
    }

    /// Seals as many pending records as fit into one batch. Returns `None` if no records are pending, a batch is in
    /// flight, the next segment is still being allocated, or the log has stopped.
    pub fn seal(&mut self) -> Option<Batch> {
        if self.pending.entries.is_empty() { None } else { self.seal_batch() }
    }

    /// Returns whether a commit marker is due: the log is idle, and no later batch proves its newest records durable.
    ///
    /// After 10 ms in this state the host calls [`Log::seal_commit_marker`], so that corruption of those records is reported as
    /// data loss and not as a torn tail.
    pub fn is_commit_marker_due(&self) -> bool {
        let idle = self.pending.entries.is_empty() && self.in_flight.is_none() && !self.stopped;
        // On a full disk, do not retry segment allocation every few milliseconds just for a commit marker.
        self.needs_commit_marker
            && idle
            && (self.next_segment_state != NextSegment::DiskFull
                || self.free_bytes().is_some_and(|free_bytes| free_bytes > 0))
    }

    /// Seals a commit marker: an empty batch that proves all earlier ones durable. Returns `None` unless
    /// [`Log::is_commit_marker_due`] is true.
    pub fn seal_commit_marker(&mut self) -> Option<Batch> {
        if !self.is_commit_marker_due() {
            return None;
        }
        sometimes!(self.reached, "log: a commit marker follows the newest batch");
        self.seal_batch()
    }

    fn seal_batch(&mut self) -> Option<Batch> {
        if self.stopped || self.in_flight.is_some() {
            return None;
        }
        let (records, payload) = self.next_batch_size();
        sometimes!(
            self.reached,
            (records as usize) < self.pending.entries.len(),
            "log: pending records exceed one batch"
        );
        let bytes = batch_bytes(records, payload, self.options.block_bytes);
        let (segment, offset, starts_segment, prepare) = match self.free_bytes() {
            Some(free_bytes) if bytes <= free_bytes => (self.retained.back()?.id, self.tail?, false, None),
            Some(_) | None => {
                let (segment, prepare) = self.next_segment()?;
                (segment, 0, true, prepare)
            }
        };

        let index: Vec<Entry> = self.pending.entries.drain(..records as usize).collect();
        self.pending.bytes -= payload;
        let id = BatchId(self.batch_next);
        self.batch_next += 1;
        let first = self.synced.next();
        let header = Header {
            segment,
            offset,
            bytes: bytes as u32,
            batch: id.0,
            first,
            previous: self.previous_checksum,
            index,
        };
        let (encoded, checksum) = header.encode();
        let padding = bytes - u64::from(header.payload_offset()) - payload;
        let mut chunks = Vec::with_capacity(3);
        chunks.push(encoded);
        self.pending.payload.take(payload as usize, &mut chunks);
        chunks.push(Bytes::from_static(&ZEROS[..padding as usize]));

        let last = header.last();
        let end = offset + bytes as u32;
        self.in_flight = Some(InFlight {
            id,
            segment,
            starts_segment,
            allocates_segment: prepare.is_some(),
            end,
            checksum,
            last,
            records,
        });
        Some(Batch { id, prepare, segment, offset, last, records, bytes: bytes as u32, chunks })
    }

    /// Returns how many pending records fit in one batch, and their total size in bytes.
    fn next_batch_size(&self) -> (u32, u64) {
        let (mut records, mut payload) = (0, 0);
        for entry in &self.pending.entries {
            let grown = payload + u64::from(entry.bytes);
            let bytes = batch_bytes(records + 1, grown, self.options.block_bytes);
            if records == self.options.batch_records_max || bytes > u64::from(self.options.batch_bytes_max) {
                break;
            }
            (records, payload) = (records + 1, grown);
        }
        assert!(records > 0 || self.pending.entries.is_empty(), "one record always fits in a batch");
        (records, payload)
    }

    /// Returns the free bytes in the newest segment, or `None` if it accepts no more batches.
    fn free_bytes(&self) -> Option<u64> {
        let newest = self.retained.back()?;
        self.tail.map(|tail| u64::from(newest.id.bytes) - u64::from(tail))
    }

    /// Returns the segment for the next batch to start, with an allocation request if it does not exist yet. Returns
    /// `None` while it is being preallocated.
    fn next_segment(&mut self) -> Option<(SegmentId, Option<Prepare>)> {
        match &self.next_segment_state {
            NextSegment::Ready(segment) => {
                sometimes!(self.reached, "log: a batch starts a preallocated segment");
                Some((*segment, None))
            }
            NextSegment::Preparing(_) => {
                sometimes!(self.reached, "log: a batch waits for segment allocation");
                None
            }
            NextSegment::NotRequested | NextSegment::DiskFull => {
                if self.next_segment_state == NextSegment::DiskFull {
                    sometimes!(self.reached, "log: segment allocation is retried on a full disk");
                } else if !self.retained.is_empty() {
                    sometimes!(self.reached, "log: a batch allocates its own segment");
                }
                let prepare = self.new_segment();
                Some((prepare.segment, Some(prepare)))
            }
        }
    }

    fn new_segment(&mut self) -> Prepare {
        let sequence = self.sequence_next;
        self.sequence_next += 1;
        let salt = mix(self.options.salt ^ mix(sequence));
        let segment = SegmentId { sequence, salt, bytes: self.options.segment_bytes };
        let from = self.spares.pop_front();
        sometimes!(self.reached, from.is_some(), "log: a segment is recycled");
        Prepare { segment, recycled_from: from }
    }

    /// Returns a request to preallocate the next segment, once per segment, when the newest is more than half full.
    /// Execute it on any thread except the one that syncs.
    pub fn prepare(&mut self) -> Option<Prepare> {
        let starts_segment = self.in_flight.as_ref().is_some_and(|batch| batch.starts_segment);
        let half_full =
            self.free_bytes().is_some_and(|free_bytes| free_bytes < u64::from(self.options.segment_bytes / 2));
        if self.stopped || starts_segment || !half_full || self.next_segment_state != NextSegment::NotRequested {
            return None;
        }
        let prepare = self.new_segment();
        self.next_segment_state = NextSegment::Preparing(prepare.clone());
        Some(prepare)
    }

    /// Handles the result of the last [`Log::prepare`].
    pub fn prepared(&mut self, result: Result<(), DiskError>) -> Prepared {
        if self.stopped {
            return Prepared::Stopped;
        }
        let NextSegment::Preparing(prepare) =
            core::mem::replace(&mut self.next_segment_state, NextSegment::NotRequested)
        else {
            panic!("an allocation result was reported without a pending request");
        };
        match result {
            Ok(()) => {
                self.next_segment_state = NextSegment::Ready(prepare.segment);
                Prepared::Ready
            }
            Err(DiskError::Full) => {
                sometimes!(self.reached, "log: preallocation fails on a full disk");
                self.next_segment_state = NextSegment::DiskFull;
                Prepared::Full
            }
            Err(DiskError::Io | DiskError::Missing) => {
                sometimes!(self.reached, "log: preallocation fails with a disk error");
                self.stop();
                Prepared::Stopped
            }
        }
    }

    /// Reports that the disk has free space again. A failed segment allocation is then retried, even for a commit
    /// marker alone.
    pub fn on_space_available(&mut self) {
        if self.next_segment_state == NextSegment::DiskFull {
            self.next_segment_state = NextSegment::NotRequested;
        }
    }

    fn stop(&mut self) {
        self.stopped = true;
        self.discard_unsynced();
    }

    fn discard_unsynced(&mut self) {
        self.pending = Pending::default();
        self.in_flight = None;
        self.appended = self.synced;
    }

    /// Handles completion of the batch in flight. `result` is the result of its sync, or of its write if that failed.
    pub fn committed(&mut self, batch: BatchId, result: Result<(), DiskError>) -> Committed {
        if self.stopped {
            return Committed::Stopped(self.synced);
        }
        let in_flight = self.in_flight.take().expect("only a sealed batch is reported, and only once");
        assert!(in_flight.id == batch);
        match (result, in_flight.allocates_segment) {
            (Ok(()), _) => {
                self.on_batch_synced(&in_flight);
                Committed::Synced(self.synced)
            }
            (Err(DiskError::Full), true) => {
                sometimes!(self.reached, "log: a full disk rejects a batch");
                self.next_segment_state = NextSegment::DiskFull;
                self.discard_unsynced();
                Committed::Refused(self.synced)
            }
            // After a failed sync, lost pages may be marked clean, so a second sync would guarantee nothing.
            (Err(DiskError::Full), false) | (Err(DiskError::Io | DiskError::Missing), _) => {
                sometimes!(self.reached, "log: the disk fails and the log stops");
                self.stop();
                Committed::Stopped(self.synced)
            }
        }
    }

    fn on_batch_synced(&mut self, batch: &InFlight) {
        assert!(batch.last >= self.synced && batch.last <= self.appended);
        if batch.starts_segment {
            self.retained.push_back(RetainedSegment { id: batch.segment, last: batch.last, is_full_length: true });
            self.next_segment_state = NextSegment::NotRequested;
        }
        let newest = self.retained.back_mut().expect("a batch is always in a retained segment");
        newest.last = batch.last;
        self.tail = Some(batch.end);
        self.previous_checksum = batch.checksum;
        self.synced = batch.last;
        self.needs_commit_marker = batch.records > 0;
    }

    /// Returns the position up to which all records are durable.
    pub fn synced(&self) -> LogPosition {
        self.synced
    }

    /// Returns the position of the newest appended record. Records above [`Log::synced`] may still be rejected.
    pub fn appended(&self) -> LogPosition {
        self.appended
    }

    /// Returns whether the disk has failed. The log must then be reopened with [`Log::open`].
    pub fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// Returns the size in bytes of the pending records. A store limits this to bound the log's memory use.
    pub fn bytes_waiting(&self) -> u64 {
        self.pending.bytes
    }

    /// Releases the records up to `up_to`, which the store has flushed durably. Fully released segments are kept for
    /// reuse, up to [`Options::spare_segments_max`]. Returns the rest for the host to delete.
    pub fn release(&mut self, up_to: LogPosition) -> Vec<SegmentId> {
        assert!(up_to <= self.synced, "the store cannot have flushed records that are not durable in the log");
        let mut surplus = Vec::new();
        while let Some(oldest) = self.retained.front() {
            let in_use = self.retained.len() == 1 && self.tail.is_some();
            if in_use || oldest.last > up_to {
                break;
            }
            let is_recyclable = oldest.is_full_length && oldest.id.bytes == self.options.segment_bytes;
            if is_recyclable && self.spares.len() < self.options.spare_segments_max as usize {
                sometimes!(self.reached, "log: a released segment is kept for recycling");
                self.spares.push_back(oldest.id);
                self.on_space_available();
            } else {
                sometimes!(self.reached, "log: a released segment is deleted");
                surplus.push(oldest.id);
            }
            self.retained.pop_front();
        }
        surplus
    }

    /// Gives up the spare segments, and returns them for the host to delete.
    pub(crate) fn release_spares(&mut self) -> Vec<SegmentId> {
        self.spares.drain(..).collect()
    }

    pub(crate) fn take_reached(&mut self) -> Reached {
        self.reached.take()
    }

    /// Returns the segments that recovery would read. All of them must exist.
    pub fn segments(&self) -> impl Iterator<Item = SegmentId> {
        self.retained.iter().map(|retained| retained.id)
    }

    /// Returns the unreleased size of the log in bytes: older segments in full, and the newest up to its tail. When
    /// this exceeds the store's limit, flush and release.
    pub fn bytes_held(&self) -> u64 {
        let all: u64 = self.retained.iter().map(|retained| u64::from(retained.id.bytes)).sum();
        all - self.free_bytes().unwrap_or(0)
    }

    /// Asserts the invariants that hold between any two calls.
    pub fn check_invariants(&self) {
        assert!(self.synced <= self.appended);
        assert!(self.tail.is_none() || !self.retained.is_empty());
        let in_flight = self.in_flight.as_ref().map_or(0, |batch| u64::from(batch.records));
        assert_eq!(self.appended.0 - self.synced.0, in_flight + self.pending.entries.len() as u64);
        assert!(self.retained.iter().zip(self.retained.iter().skip(1)).all(|(older, newer)| older.last <= newer.last));
        assert!(
            self.retained
                .iter()
                .all(|retained| retained.last <= self.synced && retained.id.sequence < self.sequence_next)
        );
        if let Some(batch) = &self.in_flight {
            assert!(batch.last > self.synced || batch.records == 0);
            assert!(batch.starts_segment || Some(batch.segment) == self.retained.back().map(|retained| retained.id));
        }
    }
}

/// The SplitMix64 finalizer (Steele, Lea, Flood 2014). Mixes all bits, so that salts are unrelated.
fn mix(word: u64) -> u64 {
    let word = word.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}
