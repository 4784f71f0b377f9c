//! The thread beside the syncs: makes and deletes segments of the log, and looks after room and directories.
//!
//! A caretaker on his round. Nothing here decides: what he saw goes back to the store.

use std::path::PathBuf;

use quorate_console::warn;
use quorate_core::storage::wal::{Disk, DiskError, Prepare, SegmentId};

use crate::disk::{Claim, DirectoryError};
use crate::reserve::{Reserve, Space};

/// What the second disk handle is for.
pub(super) enum Upkeep {
    Prepare(Prepare),
    Delete(SegmentId),
    /// Is there room, are these still our directories, and is what a restart reads still there? With `refill` the reserve
    /// is filled again if it can be.
    Look {
        refill: bool,
        segments: Vec<SegmentId>,
    },
    /// The reserve is needed.
    GiveUpReserve,
}

pub(super) enum UpkeepEnd {
    Prepared(Result<(), DiskError>),
    Looked { space: Option<Space>, reserve: ReserveState, claim: Result<(), DirectoryError>, missing: Vec<SegmentId> },
    Done,
}

/// How it stands with the reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReserveState {
    Whole,
    /// It is not to be filled now.
    GivenUp,
    /// There is no room for it.
    Refused,
}

/// What the second disk handle's thread looks after.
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
                    // It holds nothing that is needed; the next start releases it again.
                    warn!(ev = "disk.error", %segment, %error, "a log segment that is no longer needed could not be deleted");
                }
            }
            Upkeep::Look { refill, mut segments } => {
                let reserve = match refill.then(|| self.reserve.fill()) {
                    Some(Ok(())) => ReserveState::Whole,
                    None => ReserveState::GivenUp,
                    Some(Err(_)) => ReserveState::Refused,
                };
                let (space, claim) = (Space::around(&self.folder), self.claim.check());
                // Where nobody can look just now, nothing is missing.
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
