//! What a node's storage operations end in: a log with a tree below it, or a map.
//!
//! | file         | what it knows                                                            |
//! |--------------|--------------------------------------------------------------------------|
//! | `disk_store` | the log, the tree, their threads; group commit, checkpoints, full disks  |
//! | `backlog`    | how writes are slowed while the tree falls behind                          |
//! | `lsm`        | rows, the record cache, the consistent cut, over a library's LSM tree    |
//! | `tender`     | flushes, compaction, and whether the tables are still what was written   |
//! | `keeper`     | segments made and deleted beside the syncs; room, and whose directory     |
//! | `trickle`    | tables are synced while they are written                                 |
//! | `mend`       | opening a tree that is damaged, exchanged or gone                        |
//! | `salvage`    | a new tree of the tables that are whole                                  |
//! | `loss`       | stretches of rows that are lost                                          |
//! | `catalogue`  | which tables there are, and which rows each may hold                     |
//! | `ledger`     | a second copy of the node's own rows, and how far the tree had come      |
//! | `fault`      | what the library's errors and panics mean                                |
//! | `space`      | how much room there is, and what is kept for the time when there is none |
//! | `marker`     | the file that names the formats of a data directory                      |
//! | `format_1`   | the records, facts and files of release 303aaef                          |
//! | `migration`  | rewriting format 1 in the current formats, safely across crashes         |
//! | `inspect`    | what a data directory holds, found out without changing it               |
//! | `read_only`  | views of a log and a tree that never write to them                       |
//! | `memory`     | a map without a log, for comparison                                      |
//! | `worker`     | a thread that does one blocking thing at a time                          |
//!
//! The rules of durability are not here: `quorate_core::store` and `quorate_core::wal` decide what is applied and
//! acknowledged when; this module gives them a disk, a tree and time.

mod backlog;
mod catalogue;
mod disk_store;
mod fault;
mod format_1;
pub(crate) mod inspect;
mod keeper;
mod ledger;
mod loss;
mod lsm;
pub(crate) mod marker;
mod memory;
mod mend;
pub(crate) mod migration;
mod read_only;
mod salvage;
mod space;
mod tender;
mod trickle;
mod worker;

pub use disk_store::{DiskStore, Failure, StorageFigures};
pub use fault::{Fault, is_fenced};
pub use lsm::{LsmOptions, LsmTree};
pub use memory::MemoryStore;
pub use mend::{DiskOptions, StartError};
pub use space::Space;
pub use worker::Wake;

use quorate_core::durable::{StoreOp, StoreOutcome};
use quorate_core::id::{LogPosition, StoreToken};
use quorate_core::wal::Disk;
use std::time::Duration;

/// A node's storage of either kind.
pub enum Engine<D> {
    /// A log and a tree.
    Disk(Box<DiskStore<D>>),
    /// A map.
    Memory(MemoryStore),
}

impl<D: Disk + Send + 'static> Engine<D> {
    /// Asks for an operation. `Some` when it has ended already.
    pub fn submit(&mut self, token: StoreToken, op: StoreOp) -> Option<StoreOutcome> {
        match self {
            Self::Disk(store) => store.submit(token, op),
            Self::Memory(store) => Some(store.submit(op)),
        }
    }

    /// How much of the log is durable; a map has no log and stays at nothing.
    pub fn synced(&self) -> LogPosition {
        match self {
            Self::Disk(store) => store.synced(),
            Self::Memory(_) => LogPosition(0),
        }
    }

    /// See [`DiskStore::commit`].
    ///
    /// # Errors
    /// [`Failure`]: stop.
    pub fn commit(&mut self, inline: bool, ended: &mut Vec<(StoreToken, StoreOutcome)>) -> Result<(), Failure> {
        match self {
            Self::Disk(store) => store.commit(inline, ended),
            Self::Memory(_) => Ok(()),
        }
    }

    /// See [`DiskStore::pause`].
    pub fn pause(&self) -> Duration {
        match self {
            Self::Disk(store) => store.pause(),
            Self::Memory(_) => Duration::ZERO,
        }
    }

    /// See [`DiskStore::collect`].
    ///
    /// # Errors
    /// [`Failure`]: stop.
    pub fn collect(&mut self, ended: &mut Vec<(StoreToken, StoreOutcome)>) -> Result<(), Failure> {
        match self {
            Self::Disk(store) => store.collect(ended),
            Self::Memory(_) => Ok(()),
        }
    }

    /// How long each sync of the log took that has ended since the last time, and the one under way so far.
    pub fn sync_times(&mut self) -> (Vec<Duration>, Duration) {
        match self {
            Self::Disk(store) => (store.take_syncs(), store.syncing_for()),
            Self::Memory(_) => (Vec::new(), Duration::ZERO),
        }
    }

    /// Whether a batch is on its way to the disk.
    pub fn is_syncing(&self) -> bool {
        match self {
            Self::Disk(store) => store.is_syncing(),
            Self::Memory(_) => false,
        }
    }

    /// See [`DiskStore::mark_due`].
    pub fn mark_due(&self) -> bool {
        match self {
            Self::Disk(store) => store.mark_due(),
            Self::Memory(_) => false,
        }
    }

    /// See [`DiskStore::mark`].
    pub fn mark(&mut self) {
        match self {
            Self::Disk(store) => store.mark(),
            Self::Memory(_) => {}
        }
    }

    /// See [`DiskStore::flush_all`].
    ///
    /// # Errors
    /// [`Failure`]: the next start replays the log instead.
    pub fn flush_all(&mut self) -> Result<(), Failure> {
        match self {
            Self::Disk(store) => store.flush_all(),
            Self::Memory(_) => Ok(()),
        }
    }

    /// How many keys have a value.
    pub fn keys(&self) -> u64 {
        match self {
            Self::Disk(store) => store.keys(),
            Self::Memory(store) => store.keys(),
        }
    }

    /// Figures for whoever watches.
    pub fn figures(&self) -> StorageFigures {
        match self {
            Self::Disk(store) => store.figures(),
            Self::Memory(store) => StorageFigures { keys: store.keys(), ..StorageFigures::default() },
        }
    }
}

#[cfg(test)]
mod conformance_tests;
#[cfg(test)]
mod damage_tests;
#[cfg(test)]
mod full_tests;
#[cfg(test)]
mod tests;
