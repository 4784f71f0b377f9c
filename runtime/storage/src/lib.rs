//! The storage engine of Quorate: a write-ahead log and an LSM tree on disk, or a map in memory.
//!
//! | module             | contents                                                                   |
//! |--------------------|----------------------------------------------------------------------------|
//! | `disk_store`       | the log, the tree and their threads: group commit, checkpoints, full disks |
//! | `disk`             | segment files of the write-ahead log, and the directory lock               |
//! | `segments`         | creates and deletes log segments in the background, and checks free space  |
//! | `last_segment`     | records the newest log segment, so that its loss is detected               |
//! | `lsm`              | rows, the record cache and snapshots, on top of a backend                  |
//! | `backend`          | the interface to the library that keeps the tables                         |
//! | `builtin`          | the default backend, on top of the `lsm-tree` crate                        |
//! | `memtable`         | its in-memory table                                                        |
//! | `unflushed`        | its active and sealed memtables, and reads across them and the tables      |
//! | `blobs`            | its files for large values                                                 |
//! | `rocks`            | the RocksDB backend, with the cargo feature `rocksdb`                      |
//! | `disk_engine`      | the choice of backend, and its record in a data directory                  |
//! | `compactor`        | flushes and compactions                                                    |
//! | `garbage`          | estimates the space of deleted rows, and finds tables that hold no others  |
//! | `gradual_deletion` | frees the space of replaced tables in small steps                          |
//! | `merge_control`    | stops a merge of all tables                                                |
//! | `scrub`            | verifies the checksums of tables and blob files                            |
//! | `direct_io`        | reads that bypass the page cache                                           |
//! | `read_pool`        | threads for reads that need the disk, and the prefetch for writes          |
//! | `sizing`           | the default size of the block cache, within `memory_limit`                 |
//! | `write_stall`      | slows writes down while flushes or compactions fall behind                 |
//! | `incremental_sync` | syncs tables while they are written                                        |
//! | `recovery`         | opens a tree that is damaged, replaced or missing                          |
//! | `salvage`          | builds a new tree from the intact tables                                   |
//! | `loss`             | row ranges that are lost                                                   |
//! | `table_index`      | the tables of a tree and their row ranges                                  |
//! | `table_trailer`    | checks a table's trailer before the library trusts it                      |
//! | `metadata_backup`  | a second copy of the node's own rows and of the flushed position           |
//! | `fault`            | classifies the errors and panics of `lsm-tree`                             |
//! | `alarms`           | active storage alarms, for logs, health checks and metrics                 |
//! | `reserve`          | free space, and the space reserved for a full disk                         |
//! | `marker`           | the formats and the disk version of a data directory                       |
//! | `format_1`         | the records, facts and files of release 303aaef                            |
//! | `migration`        | crash-safe migration from format 1 to the current formats                  |
//! | `inspect`          | examines a data directory without changing it                              |
//! | `stored_replicas`  | reads the keys in the data directory of a stopped node                     |
//! | `read_only`        | read-only views of a log and a tree                                        |
//! | `atomic_file`      | small checksummed files that are replaced atomically                       |
//! | `mirrored_file`    | the server's records, each with a second copy                              |
//! | `small_files`      | reports which small files of a data directory are damaged                  |
//! | `descriptors`      | the engine's share of the process's file descriptors                       |
//! | `expiring`         | the count of keys that have a TTL                                          |
//! | `memory`           | an in-memory engine without a log, for comparison                          |
//! | `worker`           | threads that run blocking jobs                                             |
//!
//! The durability rules are in `quorate_node::store` and `quorate_node::wal`, which decide when a write is applied and
//! acknowledged. This crate provides their files, tree and threads.

pub mod alarms;
pub mod atomic_file;
mod backend;
mod blobs;
mod builtin;
mod compactor;
mod compat;
pub mod descriptors;
mod direct_io;
pub mod disk;
mod disk_engine;
mod disk_store;
mod expiring;
mod fault;
mod format_1;
mod garbage;
mod gradual_deletion;
mod incremental_sync;
mod index_log;
pub mod inspect;
mod last_segment;
mod loss;
mod lsm;
pub mod marker;
mod memory;
mod memory_limit;
mod memtable;
mod merge_control;
mod metadata_backup;
pub mod migration;
mod mirrored_file;
mod operations;
mod pacing;
mod packed;
mod read_only;
mod read_pool;
mod recovery;
mod released;
mod reserve;
#[cfg(feature = "rocksdb")]
mod rocks;
mod row_table;
mod salvage;
mod scrub;
mod segments;
pub mod sizing;
mod small_files;
mod stored_replicas;
mod table_index;
mod table_trailer;
mod tables;
mod unflushed;
mod worker;
mod write_stall;

pub use disk_engine::DiskEngine;
pub use disk_store::{DiskReads, DiskStore, Failure, StorageStats};
pub use expiring::ExpiringKeys;
pub use fault::{Fault, is_catching_panics};
pub use lsm::{LsmOptions, LsmTree};
pub use memory::MemoryStore;
pub use recovery::{DiskOptions, StartError};
pub use reserve::Space;
pub use worker::Wake;

/// Items for `quorate-server` and the `quorate` binary. They are not part of the API.
#[doc(hidden)]
pub mod internal {
    pub use crate::memory_limit::memory_limit;
    pub use crate::mirrored_file::MirroredFile;
    pub use crate::operations::{Operations, open_store};
    pub use crate::small_files::describe_damage;
    pub use crate::stored_replicas::StoredReplicas;
}

use quorate_node::storage::wal::Disk;
use quorate_node::types::id::LogPosition;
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

#[cfg(all(test, target_os = "linux"))]
mod blob_tests;
#[cfg(test)]
mod conformance_tests;
#[cfg(test)]
mod corruption_tests;
#[cfg(test)]
mod disk_full_tests;
#[cfg(test)]
mod read_pool_tests;
#[cfg(test)]
mod reclaim_tests;
#[cfg(test)]
mod replay_tests;
#[cfg(all(test, feature = "rocksdb"))]
mod rocks_tests;
#[cfg(test)]
mod small_file_tests;
#[cfg(test)]
mod tests;
