//! The log's disk operations, represented as values that any thread can execute.

use crate::types::id::LogPosition;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Disk, DiskError, SegmentId};

/// Identifies a batch when its completion is reported. Increases over the lifetime of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BatchId(pub u64);

/// A request to allocate a segment, recycling a released one if available.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prepare {
    pub(super) segment: SegmentId,
    pub(super) recycled_from: Option<SegmentId>,
}

impl Prepare {
    /// Allocates the segment. Report the result with [`super::Log::prepared`].
    pub fn execute<D: Disk + ?Sized>(&self, disk: &mut D) -> Result<(), DiskError> {
        match self.recycled_from.map(|from| disk.recycle(from, self.segment)) {
            // The segment to recycle was already released, so it does not matter if it has been deleted.
            None | Some(Err(DiskError::Missing)) => disk.create(self.segment),
            Some(recycled) => recycled.map_err(as_partial_failure),
        }
    }
}

/// One group commit: all records that were queued when it was sealed.
///
/// Call [`Batch::write`], then [`Batch::sync`], then report to [`super::Log::committed`]. Stop at the first error. The
/// two calls are separate so that a host can time each one and the simulator can crash between them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    pub(super) id: BatchId,
    pub(super) prepare: Option<Prepare>,
    pub(super) segment: SegmentId,
    pub(super) offset: u32,
    pub(super) last: LogPosition,
    pub(super) records: u32,
    pub(super) bytes: u32,
    pub(super) chunks: Vec<Bytes>,
}

impl Batch {
    /// Returns the batch's ID.
    pub fn id(&self) -> BatchId {
        self.id
    }

    /// Returns the value that [`super::Log::synced`] will have once this batch is committed.
    pub fn last(&self) -> LogPosition {
        self.last
    }

    /// Returns whether the batch first allocates its segment, which takes as long as writing the whole segment.
    pub fn allocates_segment(&self) -> bool {
        self.prepare.is_some()
    }

    /// Returns the number of records, which is 0 for a commit marker.
    pub fn records(&self) -> u32 {
        self.records
    }

    /// Returns the number of bytes to write, including header and padding.
    pub fn bytes(&self) -> u32 {
        self.bytes
    }

    /// Writes the batch, first allocating its segment if needed. The data is not durable yet.
    ///
    /// If [`Batch::allocates_segment`] is true, `Full` means that the segment could not be allocated and nothing was
    /// written. Otherwise it means that the file system needs free space even to overwrite. Nothing was synced, so the
    /// write can be repeated: retry when space is available, and report nothing until then.
    pub fn write<D: Disk + ?Sized>(&self, disk: &mut D) -> Result<(), DiskError> {
        let Some(prepare) = &self.prepare else {
            return disk.write(self.segment, u64::from(self.offset), &self.chunks);
        };
        prepare.execute(disk)?;
        disk.write(self.segment, u64::from(self.offset), &self.chunks).map_err(as_partial_failure)
    }

    /// Makes the data from [`Batch::write`] durable. Never call it again after an error.
    pub fn sync<D: Disk + ?Sized>(&self, disk: &mut D) -> Result<(), DiskError> {
        disk.sync(self.segment).map_err(as_partial_failure)
    }
}

/// Maps `Full` to `Io`. The space was preallocated, so running out now is a partial failure. Only segment creation
/// fails cleanly.
fn as_partial_failure(error: DiskError) -> DiskError {
    match error {
        DiskError::Full | DiskError::Io => DiskError::Io,
        DiskError::Missing => DiskError::Missing,
    }
}
