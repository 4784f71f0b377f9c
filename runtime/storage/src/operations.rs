//! A host's interface to either engine: it executes a node's storage operations.

use crate::tree::builtin::blobs;
use crate::{Engine, Failure};
use quorate_core::cluster::ClusterVersion;
use quorate_core::io::effect::Effect;
use quorate_core::io::storage_op::{LostRows, Step, StoreOp, StoreOutcome};
use quorate_core::storage::wal::Disk;
use quorate_core::types::id::StoreToken;
use quorate_core::types::non_empty::NonEmpty;
use quorate_core::types::row::Row;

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

    /// See [`crate::DiskStore::commit`].
    ///
    /// # Errors
    /// Returns a [`Failure`] if the node must stop.
    pub fn commit(&mut self, inline: bool, completions: &mut Vec<(StoreToken, StoreOutcome)>) -> Result<(), Failure> {
        match self {
            Self::Disk(store) => store.commit(inline, completions),
            Self::Memory(_) => Ok(()),
        }
    }

    /// See [`crate::DiskStore::collect`].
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
