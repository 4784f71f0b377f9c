//! The segment allocator: a thread that creates and deletes WAL segments concurrently with syncs, and checks disk space
//! and directories.
//!
//! It makes no decisions, and only reports its findings to the store.

use std::path::PathBuf;

use quorate_console::warn;
use quorate_core::storage::wal::{Disk, DiskError, Prepare, SegmentId};

use crate::disk::{Claim, DirectoryError};
use crate::reserve::{Reserve, Space};

/// A job for the segment allocator.
pub(super) enum Upkeep {
    Prepare(Prepare),
    Delete(SegmentId),
    /// Checks the free space, that the directories have not been replaced, and that the `segments` a restart would read
    /// still exist. With `refill`, also restores the space reserve if possible.
    Look {
        refill: bool,
        segments: Vec<SegmentId>,
    },
    /// Releases the space reserve, because the disk is full.
    GiveUpReserve,
}

pub(super) enum UpkeepEnd {
    Prepared(Result<(), DiskError>),
    Looked { space: Option<Space>, reserve: ReserveState, claim: Result<(), DirectoryError>, missing: Vec<SegmentId> },
    Done,
}

/// The state of the space reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReserveState {
    Whole,
    /// Released, and no refill was requested.
    GivenUp,
    /// There is not enough space to refill it.
    Refused,
}

/// The state of the segment allocator thread, which owns the second disk handle.
pub(super) struct Keeper<D> {
    pub(super) disk: D,
    pub(super) folder: PathBuf,
    pub(super) claim: Claim,
    pub(super) reserve: Reserve,
}

impl<D: Disk> Keeper<D> {
    pub(super) fn work(&mut self, job: Upkeep) -> UpkeepEnd {
        match job {
            Upkeep::Prepare(prepare) => return UpkeepEnd::Prepared(prepare.carry_out(&mut self.disk)),
            Upkeep::Delete(segment) => {
                if let Err(error) = self.disk.delete(segment) {
                    // The segment holds no needed data, and the next start releases it again.
                    warn!(ev = "disk.error", %segment, %error, "cannot delete an obsolete WAL segment");
                }
            }
            Upkeep::Look { refill, mut segments } => {
                let reserve = match refill.then(|| self.reserve.fill()) {
                    Some(Ok(())) => ReserveState::Whole,
                    None => ReserveState::GivenUp,
                    Some(Err(_)) => ReserveState::Refused,
                };
                let (space, claim) = (Space::around(&self.folder), self.claim.check());
                // If the directory cannot be listed right now, report no segment as missing.
                match self.disk.list() {
                    Ok(there) => segments.retain(|segment| !there.contains(segment)),
                    Err(_) => segments.clear(),
                }
                return UpkeepEnd::Looked { space, reserve, claim, missing: segments };
            }
            Upkeep::GiveUpReserve => self.reserve.give_up(),
        }
        UpkeepEnd::Done
    }
}
