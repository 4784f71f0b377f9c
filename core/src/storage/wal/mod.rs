//! Write-ahead log (WAL) with group commit.
//!
//! Records are opaque byte strings, written in arrival order and acknowledged only once they are durable. After a
//! crash, a torn tail is truncated. A record that was durable and is now unreadable is never dropped silently, because
//! it may have been acknowledged.
//!
//! The log performs no I/O itself. [`Log::append`] queues records and [`Log::seal`] turns all queued records into one
//! [`Batch`]. The host executes the batch on any thread ([`Batch::write`], [`Batch::sync`]) and reports the result with
//! [`Log::committed`]. [`Log::open`] recovers a log from a disk.
//!
//! ```text
//! append* -> seal -> Batch -> write -> sync -> committed(Ok)         -> synced() advances
//!                                           -> committed(Err(Full))  -> records above synced() are rejected, the log continues
//!                                           -> committed(Err(..))    -> stopped: reopen the log from the disk
//! ```
//!
//! **Format.** The log is a sequence of *segments*: fixed-size files that are zero-filled and synced at creation, so
//! that later syncs never write file metadata. A segment's name consists of its sequence number, its size and a random
//! salt ([`SegmentId`]), so there is no segment header to lose. Batches are aligned to [`Options::block_bytes`], so no
//! write touches a block that holds acknowledged records.
//!
//! A batch consists of a header, an index (length, label and checksum of each record), the records and zero padding;
//! see the `format` module. Each header repeats the salt and its own offset. Stale data in a recycled file, a
//! misdirected write or a client's value therefore cannot be mistaken for a batch: clients do not know the salt.
//!
//! **Commit markers.** One batch is in flight at a time, and the next is sealed only when it is durable. A batch whose
//! first record is `n` therefore proves that all records below `n` were durable, and possibly acknowledged. The newest
//! batch has no such proof, so an idle log writes an empty batch as a commit marker ([`Log::seal_commit_marker`]).
//!
//! **Recovery.** [`Log::open`] reads the batches in order. Corruption followed by a later batch is *loss of
//! acknowledged state*. It is never truncated, and is reported in [`Recovered::lost`], by record and label if the index
//! is readable. Corruption with nothing after it is a torn tail and is truncated.
//!
//! Before `open` returns, it rewrites and syncs the newest batch. That batch may have been read from the page cache
//! without ever reaching the disk, because a failed sync can leave its pages marked clean. It then writes a commit
//! marker over whatever follows. The marker is one sector, so at every moment either the torn batch or the marker
//! proves the preceding records durable.
//!
//! **Limits.** The log cannot detect the loss of its newest batches or of whole segments if every later commit marker
//! is lost too. Peers that remember the node's durable position can.
//!
//! State: the unsealed records, the extent of the batch in flight, and the retained segments with their positions.
//! Nothing depends on a clock. Salts are derived from [`Options::salt`].
//!
//! See Gray and Reuter, *Transaction Processing* (1993), chapter 9 (log manager, group commit); Rebello et al., *Can
//! Applications Recover from fsync Failures?* (ATC 2020); and Alagappan et al., *Protocol-Aware Recovery for
//! Consensus-Based Storage* (FAST 2018), on distinguishing a torn tail from corruption.

mod batch;
mod disk;
mod format;
mod log;
pub(crate) mod payload;
mod reader;
mod recovery;

use core::fmt;

use serde::{Deserialize, Serialize};

pub use batch::{Batch, BatchId, Prepare};
pub use disk::{Disk, DiskError, SegmentId};
pub use format::FORMAT;
pub use log::{Committed, Log, Prepared};
pub use recovery::{Lost, OpenError, Record, Recovered, TornTail, foreign_format, read_format_1};

const BLOCK_BYTES_MAX: u32 = 65_536;

/// Size limits of a log. The host supplies them and validates them once, at configuration time, with
/// [`Options::check`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    /// Size of a new segment in bytes: a multiple of `block_bytes`, at most 2 GiB. Default 64 MiB, which is a hundred
    /// times the largest typical batch and takes about 0.1 s to zero-fill.
    pub segment_bytes: u32,
    /// Maximum batch size, including header and padding: at most `segment_bytes` and at most 64 MiB. Default 16 MiB.
    pub batch_bytes_max: u32,
    /// Maximum record size in bytes. One record always fits in a batch. Default 15.5 MiB, which is 0.5 MiB more than
    /// the maximum total size of one key's values.
    pub record_bytes_max: u32,
    /// Maximum number of records per batch, 1 to 65,536. Default 16,384. One sync easily covers hundreds of records;
    /// the limit bounds the index that recovery reads.
    pub batch_records_max: u32,
    /// Alignment of batches: a power of two from 512 to 65,536. Default 4,096, the page size of the host's cache and
    /// the sector size of most disks, so that a torn write cannot corrupt an adjacent batch. Segments written with
    /// another value remain readable.
    pub block_bytes: u32,
    /// Number of released segments kept for reuse. Default 4. Reuse costs a rename, whereas a new segment must be
    /// zero-filled.
    pub spare_segments_max: u32,
    /// Seed for the salts of segments created while the log is open. Random in production, and derived from the seed in
    /// a simulation. It must be unguessable for clients, and should differ each time the log is opened.
    pub salt: u64,
    /// The initial position: on an empty disk, positions start above it, and no store has a lower applied position.
    /// Default 0. See `Config::counters_from`.
    pub counts_from: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            batch_bytes_max: 16 << 20,
            record_bytes_max: (15 << 20) + (512 << 10),
            batch_records_max: 16_384,
            block_bytes: 4_096,
            spare_segments_max: 4,
            salt: 0,
            counts_from: 0,
        }
    }
}

/// An invalid or inconsistent setting in [`Options`]. The log was not opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OptionsError {
    /// `block_bytes` is not a power of two from 512 to 65,536.
    BlockBytes,
    /// `segment_bytes` is not a multiple of `block_bytes`, or is above 2 GiB.
    SegmentBytes,
    /// `batch_bytes_max` is above `segment_bytes` or above 64 MiB.
    BatchBytesMax,
    /// A batch with a single record of `record_bytes_max` exceeds `batch_bytes_max`.
    RecordBytesMax,
    /// `batch_records_max` is outside the range 1 to 65,536.
    BatchRecordsMax,
}

impl fmt::Display for OptionsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::BlockBytes => "block_bytes must be a power of two from 512 to 65536",
            Self::SegmentBytes => "segment_bytes must be a multiple of block_bytes and at most 2 GiB",
            Self::BatchBytesMax => "batch_bytes_max must be at most segment_bytes and at most 64 MiB",
            Self::RecordBytesMax => "a record of record_bytes_max must fit in batch_bytes_max with its header",
            Self::BatchRecordsMax => "batch_records_max must be from 1 to 65536",
        })
    }
}

impl core::error::Error for OptionsError {}

impl Options {
    /// Checks that the limits are valid and consistent.
    pub fn check(&self) -> Result<(), OptionsError> {
        if !self.block_bytes.is_power_of_two() || !(512..=BLOCK_BYTES_MAX).contains(&self.block_bytes) {
            return Err(OptionsError::BlockBytes);
        }
        if self.segment_bytes == 0
            || !self.segment_bytes.is_multiple_of(self.block_bytes)
            || self.segment_bytes > 2 << 30
        {
            return Err(OptionsError::SegmentBytes);
        }
        if self.batch_bytes_max > self.segment_bytes || self.batch_bytes_max > format::BATCH_BYTES_LIMIT {
            return Err(OptionsError::BatchBytesMax);
        }
        if self.batch_records_max == 0 || self.batch_records_max > format::BATCH_RECORDS_LIMIT {
            return Err(OptionsError::BatchRecordsMax);
        }
        let single_record_batch_bytes = format::batch_bytes(1, u64::from(self.record_bytes_max), self.block_bytes);
        if single_record_batch_bytes > u64::from(self.batch_bytes_max) {
            return Err(OptionsError::RecordBytesMax);
        }
        Ok(())
    }
}
