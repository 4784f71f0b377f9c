//! The storage engine of Quorate: a write-ahead log and an LSM tree on disk, or a map in memory.
//!
//! A module imports only from the rows above it.
//!
//! | module        | contents                                                                   |
//! |---------------|----------------------------------------------------------------------------|
//! | `alarms`      | active storage alarms, for logs, health checks and metrics                 |
//! | `atomic_file` | small checksummed files that are replaced atomically                       |
//! | `worker`      | threads that run blocking jobs                                             |
//! | `packed`      | compact keys and values for the hash tables that hold rows in memory       |
//! | `expiring`    | the count of keys that have a TTL                                          |
//! | `log`         | the files of the write-ahead log, and the free space for them              |
//! | `tree`        | the LSM tree below the log, and its backends                               |
//! | `repair`      | opens a tree at startup, and rebuilds one that is damaged                  |
//! | `directory`   | a data directory as a whole: formats, migration, read-only inspection      |
//! | `disk_store`  | the log, the tree and their threads: group commit, checkpoints, full disks |
//! | `memory`      | an in-memory engine without a log, for comparison                          |
//! | `operations`  | a host's interface to either engine                                        |
//!
//! The durability rules are in `quorate_core::store` and `quorate_core::wal`, which decide when a write is applied and
//! acknowledged. This crate provides their files, tree and threads.

pub mod alarms;
pub mod atomic_file;
mod directory;
mod disk_store;
mod expiring;
mod log;
mod memory;
mod operations;
mod packed;
mod repair;
mod tree;
mod worker;

pub use directory::mirrored_file::MirroredFile;
pub use directory::small_files::describe_damage;
pub use directory::stored_replicas::StoredReplicas;
pub use directory::{inspect, marker, migration};
pub use disk_store::{DiskReads, DiskStore, Failure, StorageStats};
pub use expiring::ExpiringKeys;
pub use log::disk;
pub use log::reserve::Space;
pub use memory::MemoryStore;
pub use repair::recovery::{DiskOptions, StartError};
pub use tree::disk_engine::DiskEngine;
pub use tree::fault::{Fault, is_catching_panics};
pub use tree::lsm::{LsmOptions, LsmTree};
pub use tree::{descriptors, sizing};
pub use worker::Wake;

use quorate_core::storage::wal::Disk;
use quorate_core::types::id::LogPosition;
use std::time::Duration;

/// A node's storage engine.
pub enum Engine<D> {
    /// A WAL and an LSM tree.
    Disk(Box<DiskStore<D>>),
    /// An in-memory map.
    Memory(MemoryStore),
}

impl<D: Disk + Send + 'static> Engine<D> {
    /// Returns the durable position of the WAL. The memory engine has no WAL and always returns zero.
    pub fn synced(&self) -> LogPosition {
        match self {
            Self::Disk(store) => store.synced(),
            Self::Memory(_) => LogPosition(0),
        }
    }

    /// See [`DiskStore::commit_delay`].
    pub fn commit_delay(&self) -> Duration {
        match self {
            Self::Disk(store) => store.commit_delay(),
            Self::Memory(_) => Duration::ZERO,
        }
    }

    /// Returns the duration of each WAL sync completed since the last call, and the elapsed time of the sync in
    /// progress.
    pub fn sync_times(&mut self) -> (Vec<Duration>, Duration) {
        match self {
            Self::Disk(store) => (store.take_syncs(), store.syncing_for()),
            Self::Memory(_) => (Vec::new(), Duration::ZERO),
        }
    }

    /// Returns whether a batch is being written and synced.
    pub fn is_syncing(&self) -> bool {
        match self {
            Self::Disk(store) => store.is_syncing(),
            Self::Memory(_) => false,
        }
    }

    /// See [`DiskStore::is_commit_marker_due`].
    pub fn is_commit_marker_due(&self) -> bool {
        match self {
            Self::Disk(store) => store.is_commit_marker_due(),
            Self::Memory(_) => false,
        }
    }

    /// See [`DiskStore::write_commit_marker`].
    pub fn write_commit_marker(&mut self) {
        match self {
            Self::Disk(store) => store.write_commit_marker(),
            Self::Memory(_) => {}
        }
    }

    /// See [`DiskStore::flush_all`].
    ///
    /// # Errors
    /// Returns a [`Failure`] if the flush fails. The next start then replays the WAL.
    pub fn flush_all(&mut self) -> Result<(), Failure> {
        match self {
            Self::Disk(store) => store.flush_all(),
            Self::Memory(_) => Ok(()),
        }
    }

    /// Returns the number of keys that have a value.
    pub fn keys(&self) -> u64 {
        match self {
            Self::Disk(store) => store.keys(),
            Self::Memory(store) => store.keys(),
        }
    }

    /// Returns the keys that have a TTL.
    pub fn expiring_keys(&self) -> ExpiringKeys {
        match self {
            Self::Disk(store) => store.expiring_keys(),
            Self::Memory(store) => store.expiring_keys(),
        }
    }

    /// See [`DiskStore::disk_reads`].
    pub fn disk_reads(&self) -> DiskReads {
        match self {
            Self::Disk(store) => store.disk_reads(),
            Self::Memory(_) => DiskReads::default(),
        }
    }

    /// Returns the storage statistics.
    pub fn stats(&self) -> StorageStats {
        match self {
            Self::Disk(store) => store.stats(),
            Self::Memory(store) => StorageStats { keys: store.keys(), ..StorageStats::default() },
        }
    }
}

#[cfg(test)]
mod tests;
