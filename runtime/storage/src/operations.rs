//! The server's interface to an engine, in the core's internal types. `compat` offers the same in the released ones.

use crate::alarms::Alarms;
use crate::log::disk::DirectoryGuard;
use crate::tree::builtin::blobs;
use crate::{DiskEngine, DiskOptions, DiskStore, Engine, Failure, StartError, Wake};
use quorate_node::cluster::ClusterVersion;
use quorate_node::io::effect::Effect;
use quorate_node::io::storage_op::{LostRows, Step, StoreOp, StoreOutcome};
use quorate_node::storage::store::Opened;
use quorate_node::storage::wal::Disk;
use quorate_node::types::id::StoreToken;
use quorate_node::types::non_empty::NonEmpty;
use quorate_node::types::row::Row;
use std::path::Path;

/// Executes a node's storage operations.
pub trait Operations {
    /// Reads the memory that the storage operations among these effects will need at once, so that their cache misses
    /// overlap. It changes no result.
    fn warm_cpu_cache(&self, effects: &[Effect]);

    /// Submits an operation. Returns its outcome if it completed immediately.
    fn issue(&mut self, token: StoreToken, op: StoreOp) -> Option<StoreOutcome>;

    /// See [`DiskStore::commit`].
    ///
    /// # Errors
    /// Returns a [`Failure`] if the node must stop.
    fn commit_writes(&mut self, inline: bool, completions: &mut Vec<(StoreToken, StoreOutcome)>)
    -> Result<(), Failure>;

    /// See [`DiskStore::collect`].
    ///
    /// # Errors
    /// Returns a [`Failure`] if the node must stop.
    fn collect_completions(&mut self, completions: &mut Vec<(StoreToken, StoreOutcome)>) -> Result<(), Failure>;

    /// Fails those of these point reads that still wait for a thread.
    fn abandon_reads(&mut self, reads: &[StoreToken], completions: &mut Vec<(StoreToken, StoreOutcome)>);

    /// Returns whether writes that need space are rejected.
    fn is_disk_full(&self) -> bool;

    /// Returns whether an I/O error has stopped all writes until the next start.
    fn has_disk_failed(&self) -> bool;

    /// Returns the data rows whose value has proved unreadable since the last call, and which the node can repair.
    fn take_damaged_values(&mut self) -> Vec<Row>;

    /// Returns the rows that the repair of a table has given up since the last call, and which the node must rebuild.
    fn take_lost_rows(&mut self) -> Vec<LostRows>;

    /// Returns a message for each kind of compaction whose last step has failed.
    fn compaction_failures(&self) -> Vec<String>;

    /// Reports the disk version that the data directory durably records, so that the engine may use its formats.
    fn on_disk_version(&self, version: ClusterVersion);
}

impl<D: Disk + Send + 'static> Operations for Engine<D> {
    fn warm_cpu_cache(&self, effects: &[Effect]) {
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

    fn issue(&mut self, token: StoreToken, op: StoreOp) -> Option<StoreOutcome> {
        match self {
            Self::Disk(store) => store.issue(token, op),
            Self::Memory(store) => Some(store.issue(op)),
        }
    }

    fn commit_writes(
        &mut self,
        inline: bool,
        completions: &mut Vec<(StoreToken, StoreOutcome)>,
    ) -> Result<(), Failure> {
        match self {
            Self::Disk(store) => store.commit_writes(inline, completions),
            Self::Memory(_) => Ok(()),
        }
    }

    fn collect_completions(&mut self, completions: &mut Vec<(StoreToken, StoreOutcome)>) -> Result<(), Failure> {
        match self {
            Self::Disk(store) => store.collect_completions(completions),
            Self::Memory(_) => Ok(()),
        }
    }

    fn abandon_reads(&mut self, reads: &[StoreToken], completions: &mut Vec<(StoreToken, StoreOutcome)>) {
        if let Self::Disk(store) = self {
            store.abandon_reads(reads, completions);
        }
    }

    fn is_disk_full(&self) -> bool {
        matches!(self, Self::Disk(store) if store.rejects_values())
    }

    fn has_disk_failed(&self) -> bool {
        matches!(self, Self::Disk(store) if store.is_stopped())
    }

    fn take_damaged_values(&mut self) -> Vec<Row> {
        match self {
            Self::Disk(store) => store.take_damaged_values(),
            Self::Memory(_) => Vec::new(),
        }
    }

    fn take_lost_rows(&mut self) -> Vec<LostRows> {
        match self {
            Self::Disk(store) => store.take_lost_rows(),
            Self::Memory(_) => Vec::new(),
        }
    }

    fn compaction_failures(&self) -> Vec<String> {
        match self {
            Self::Disk(store) => store.compaction_failures(),
            Self::Memory(_) => Vec::new(),
        }
    }

    fn on_disk_version(&self, version: ClusterVersion) {
        if let Self::Disk(store) = self
            && version >= blobs::DISK_VERSION
        {
            store.allow_blob_files();
        }
    }
}

/// Recovers a store; see [`DiskStore::open_with_engine`].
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
