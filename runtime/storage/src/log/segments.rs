//! The segment allocator: a thread that creates and deletes WAL segments concurrently with syncs, and checks disk space
//! and directories.
//!
//! It makes no decisions, and only reports its findings to the store.

use std::path::PathBuf;

use quorate_core::storage::wal::{Disk, DiskError, Prepare, SegmentId};
use tracing::warn;

use super::disk::{DirectoryError, DirectoryGuard};
use super::reserve::{Reserve, Space};

/// A job for the segment allocator.
pub(crate) enum AllocatorJob {
    Prepare(Prepare),
    Delete(SegmentId),
    /// Checks the free space, that the directories have not been replaced, and that the `segments` a restart would read
    /// still exist. With `refill`, also restores the space reserve if possible.
    Check {
        refill: bool,
        segments: Vec<SegmentId>,
    },
    /// Releases the space reserve, because the disk is full.
    ReleaseReserve,
}

pub(crate) enum AllocatorResult {
    Prepared(Result<(), DiskError>),
    Checked { space: Option<Space>, reserve: ReserveState, claim: Result<(), DirectoryError>, missing: Vec<SegmentId> },
    Done,
}

/// The state of the space reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReserveState {
    Allocated,
    /// Released, and no refill was requested.
    Released,
    /// There is not enough space to refill it.
    NoSpace,
}

/// The state of the segment allocator thread, which owns the second disk handle.
pub(crate) struct SegmentAllocator<D> {
    pub(crate) disk: D,
    pub(crate) folder: PathBuf,
    pub(crate) claim: DirectoryGuard,
    pub(crate) reserve: Reserve,
}

impl<D: Disk> SegmentAllocator<D> {
    pub(crate) fn run_job(&mut self, job: AllocatorJob) -> AllocatorResult {
        match job {
            AllocatorJob::Prepare(prepare) => return AllocatorResult::Prepared(prepare.execute(&mut self.disk)),
            AllocatorJob::Delete(segment) => {
                if let Err(error) = self.disk.delete(segment) {
                    // The segment holds no needed data, and the next start releases it again.
                    warn!(ev = "disk.error", %segment, %error, "cannot delete an obsolete WAL segment");
                }
            }
            AllocatorJob::Check { refill, mut segments } => {
                let reserve = match refill.then(|| self.reserve.fill()) {
                    Some(Ok(())) => ReserveState::Allocated,
                    None => ReserveState::Released,
                    Some(Err(_)) => ReserveState::NoSpace,
                };
                let (space, claim) = (Space::of_folder(&self.folder), self.claim.check());
                // If the directory cannot be listed right now, report no segment as missing.
                match self.disk.list() {
                    Ok(present) => segments.retain(|segment| !present.contains(segment)),
                    Err(_) => segments.clear(),
                }
                return AllocatorResult::Checked { space, reserve, claim, missing: segments };
            }
            AllocatorJob::ReleaseReserve => self.reserve.release(),
        }
        AllocatorResult::Done
    }
}
