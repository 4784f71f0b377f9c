//! The disk interface of the WAL: a few blocking calls and their exact guarantees.
//!
//! There are two implementations: files in a directory, and the simulator's disk with fault injection. The log relies
//! only on the guarantees documented here.

use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Identifies a segment. Never reused: a recycled file gets a new ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SegmentId {
    /// The segment's order in the log. Never reused; gaps are normal.
    pub sequence: u64,
    /// A number unique to this segment and unguessable outside the node. Every batch repeats it, so neither the old
    /// content of a recycled file nor bytes sent by a client can pass for a batch of this segment.
    pub salt: u64,
    /// The size of the segment in bytes. A shorter file has been truncated.
    pub bytes: u32,
}

impl fmt::Display for SegmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{:016x}-{:08x}", self.sequence, self.salt, self.bytes)
    }
}

/// The failure of a disk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskError {
    /// The disk is full. After [`Disk::create`], nothing was changed. [`Disk::write`] can also return it, on a file
    /// system that needs free space even to overwrite.
    Full,
    /// The segment does not exist.
    Missing,
    /// An I/O error. The operation may have taken effect fully, partly or not at all; only a read can tell.
    Io,
}

impl fmt::Display for DiskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Full => "no space left on the disk",
            Self::Missing => "the segment does not exist",
            Self::Io => "disk I/O error; the disk's state is unknown until the log is reopened",
        })
    }
}

impl core::error::Error for DiskError {}

/// A disk that stores segments. All calls block until they complete.
pub trait Disk {
    /// Lists the existing segments in any order, excluding any whose creation was interrupted by a crash.
    fn list(&mut self) -> Result<Vec<SegmentId>, DiskError>;

    /// Creates a segment of `segment.bytes` zeros. On success, its content and name are durable.
    fn create(&mut self, segment: SegmentId) -> Result<(), DiskError>;

    /// Renames segment `from` to `to`, which has the same size. The old content may remain. Durable on success; after a
    /// crash, one of the two names exists.
    fn recycle(&mut self, from: SegmentId, to: SegmentId) -> Result<(), DiskError>;

    /// Deletes a segment. It may reappear after a crash.
    fn delete(&mut self, segment: SegmentId) -> Result<(), DiskError>;

    /// Returns the actual length of a segment, which is `segment.bytes` unless it was truncated.
    fn len(&mut self, segment: SegmentId) -> Result<u64, DiskError>;

    /// Reads up to `bytes` bytes at `offset`. Returns fewer only at the end of the segment.
    fn read(&mut self, segment: SegmentId, offset: u64, bytes: usize) -> Result<Bytes, DiskError>;

    /// Writes the chunks consecutively at `offset`. Until [`Disk::sync`] succeeds, a crash may persist any subset of
    /// the sectors.
    fn write(&mut self, segment: SegmentId, offset: u64, chunks: &[Bytes]) -> Result<(), DiskError>;

    /// Makes all writes to the segment durable. After an error, bytes written since the last successful sync may be
    /// lost even if reads still return them, and a later successful sync does not cover them.
    fn sync(&mut self, segment: SegmentId) -> Result<(), DiskError>;
}
