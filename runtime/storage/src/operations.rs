//! A host's interface to either engine: opening it, and executing a node's storage operations.

use crate::alarms::Alarms;
use crate::log::disk::DirectoryGuard;
use crate::tree::builtin::blobs;
use crate::{DiskEngine, DiskOptions, DiskStore, Engine, Failure, StartError, Wake};
use quorate_core::internal::released_opened;
use quorate_node::cluster::ClusterVersion;
use quorate_node::io::effect::Effect;
use quorate_node::io::storage_op::{LostRows, Step, StoreOp, StoreOutcome};
use quorate_node::storage::store::Opened;
use quorate_node::storage::wal::Disk;
use quorate_node::types::id::StoreToken;
use quorate_node::types::non_empty::NonEmpty;
use quorate_node::types::row::Row;
use std::path::Path;

impl<D: Disk + Send + 'static> DiskStore<D> {
    /// Recovers from `disk` and the tree in `tree_folder`.
    ///
    /// `second` is another handle to the same disk, used to create and delete segments concurrently with syncs. `wake`
    /// is called whenever [`Self::collect`] has something to collect. `claim` covers the directories that must not be
    /// replaced while the node runs. Faults are reported to `alarms`.
    ///
    /// # Errors
    /// Returns a [`StartError`] if the node must not serve.
    pub fn open(
        disk: D,
        second: D,
        tree_folder: &Path,
        options: DiskOptions,
        wake: &Wake,
        claim: DirectoryGuard,
        alarms: &Alarms,
    ) -> Result<(Self, quorate_core::storage::store::Opened), StartError> {
        Self::open_with_engine(DiskEngine::Lsm, [disk, second], tree_folder, options, wake, claim, alarms)
    }

    /// Like [`Self::open`], with a choice of engine. Call [`DiskEngine::record`] first, so that releases without that
    /// engine refuse the data directory.
    ///
    /// # Errors
    /// As for [`Self::open`].
    pub fn open_with_engine(
        engine: DiskEngine,
        disks: [D; 2],
        tree_folder: &Path,
        options: DiskOptions,
        wake: &Wake,
        claim: DirectoryGuard,
        alarms: &Alarms,
    ) -> Result<(Self, quorate_core::storage::store::Opened), StartError> {
        let (store, opened) = Self::recover(engine, disks, tree_folder, options, wake, claim, alarms)?;
        Ok((store, released_opened(opened)))
    }
}

impl<D: Disk + Send + 'static> Engine<D> {
    /// Reads the memory that the storage operations among these effects will need at once, so that their cache misses
    /// overlap. It changes no result.
    pub fn warm_cpu_cache(&self, effects: &[Effect]) {
        // On disk, a write touches its row only after the sync.
        let includes_writes = matches!(self, Self::Memory(_));
        let rows = effects.iter().filter_map(|effect| match effect {
            Effect::Store { op: StoreOp::Read { row } | StoreOp::ReadMetadata { row }, .. } => Some(row),
            Effect::Store { op: StoreOp::Apply { steps: NonEmpty { first: Step::Merge { row, .. }, .. } }, .. } => {
                includes_writes.then_some(row)
            }
            Effect::Store { .. } | Effect::Send { .. } | Effect::Reply { .. } | Effect::Notice(_) => None,
        });
        // A single lookup has nothing to overlap with.
        if rows.clone().nth(1).is_none() {
            return;
        }
        match self {
            Self::Disk(store) => store.warm_cpu_cache(rows),
            Self::Memory(store) => store.warm_cpu_cache(rows),
        }
    }

    /// Submits an operation. Returns its outcome if it completed immediately.
    pub fn submit(&mut self, token: StoreToken, op: StoreOp) -> Option<StoreOutcome> {
        match self {
            Self::Disk(store) => store.submit(token, op),
            Self::Memory(store) => Some(store.submit(op)),
        }
    }

    /// See [`DiskStore::commit`].
    ///
    /// # Errors
    /// Returns a [`Failure`] if the node must stop.
    pub fn commit(&mut self, inline: bool, completions: &mut Vec<(StoreToken, StoreOutcome)>) -> Result<(), Failure> {
        match self {
            Self::Disk(store) => store.commit(inline, completions),
            Self::Memory(_) => Ok(()),
        }
    }

    /// See [`DiskStore::collect`].
    ///
    /// # Errors
    /// Returns a [`Failure`] if the node must stop.
    pub fn collect(&mut self, completions: &mut Vec<(StoreToken, StoreOutcome)>) -> Result<(), Failure> {
        match self {
            Self::Disk(store) => store.collect(completions),
            Self::Memory(_) => Ok(()),
        }
    }

    /// Fails those of these point reads that still wait for a thread.
    pub fn abandon_reads(&mut self, reads: &[StoreToken], completions: &mut Vec<(StoreToken, StoreOutcome)>) {
        if let Self::Disk(store) = self {
            store.abandon_reads(reads, completions);
        }
    }

    /// Returns whether writes that need space are rejected.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Disk(store) if store.rejects_values())
    }

    /// Returns whether an I/O error has stopped all writes until the next start.
    pub fn has_disk_failed(&self) -> bool {
        matches!(self, Self::Disk(store) if store.is_stopped())
    }

    /// Returns the data rows whose value has proved unreadable since the last call, and which the node can repair.
    pub fn take_damaged_values(&mut self) -> Vec<Row> {
        match self {
            Self::Disk(store) => store.take_damaged_values(),
            Self::Memory(_) => Vec::new(),
        }
    }

    /// Returns the rows that the repair of a table has given up since the last call, and which the node must rebuild.
    pub fn take_lost_rows(&mut self) -> Vec<LostRows> {
        match self {
            Self::Disk(store) => store.take_lost_rows(),
            Self::Memory(_) => Vec::new(),
        }
    }

    /// Returns a message for each kind of compaction whose last step has failed.
    pub fn compaction_failures(&self) -> Vec<String> {
        match self {
            Self::Disk(store) => store.compaction_failures(),
            Self::Memory(_) => Vec::new(),
        }
    }

    /// Reports the disk version that the data directory durably records, so that the engine may use its formats.
    pub fn on_disk_version(&self, version: ClusterVersion) {
        if let Self::Disk(store) = self
            && version >= blobs::DISK_VERSION
        {
            store.allow_blob_files();
        }
    }
}

/// Like [`DiskStore::open_with_engine`], for a host of `quorate_node::Node`.
///
/// # Errors
/// Returns a [`StartError`] if the node must not serve.
pub fn open_store<D: Disk + Send + 'static>(
    engine: DiskEngine,
    disks: [D; 2],
    tree_folder: &Path,
    options: DiskOptions,
    wake: &Wake,
    claim: DirectoryGuard,
    alarms: &Alarms,
) -> Result<(DiskStore<D>, Opened), StartError> {
    DiskStore::recover(engine, disks, tree_folder, options, wake, claim, alarms)
}
