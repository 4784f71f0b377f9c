//! Startup recovery of the LSM tree.
//!
//! A tree that the library cannot open, or that is behind its metadata backup, is corrupt, replaced or missing. The
//! node must then neither crash in a loop nor serve the stale rows that the lost data shadowed. If all keyspaces are
//! replicated, a tree is also repaired for damage that the running node has left: in a blob, or in a table of RocksDB.
//! A corrupt table that opens is left to `disk_store/table_repair.rs`, which keeps its intact blocks. The options, in order:
//!
//! 1. The WAL still has every record from the first: a new tree is built from it, and nothing is lost.
//! 2. Only the manifest is damaged: a new tree is built from the tables in the table index, and nothing is lost.
//! 3. Some tables are intact and the row ranges of the others are known: a new tree is built from the intact ones, and
//!    durably marks those ranges as lost (`salvage`). RocksDB does not have this option.
//! 4. The metadata backup has the node's own rows: a new tree holds them and marks every other row as lost. In this
//!    case and the previous one, the node stays up and serves its clients from the other replicas, and the affected
//!    local replicas count as lost.
//! 5. None of these apply: the node must not start, and reports which file is at fault.
//!
//! Replay can find damage too, and then marks the rows that it cannot restore as lost. The tree is flushed and opened a
//! second time, which repairs it as above.
//!
//! The old tree is set aside as `tree.damaged`, and is deleted only when the next damaged tree takes its place. A new
//! tree is complete on disk before it is renamed into place, so a crash at any point leaves one of the two.

use quorate_core::types::id::LogPosition;
use std::fs;
use std::io;
use std::path::Path;

use quorate_core::io::storage_op::StoreError;
use quorate_core::storage::store::{OpenError, Opened, Store, Tree};
use quorate_core::storage::wal::{self, Disk, DiskError};
use tracing::{error, warn};
use xxhash_rust::xxh3::xxh3_128;

use super::salvage::{adopt_all_tables, damaged_path, remove_dir_if_exists, salvage, unlink_adopted_files};
use crate::alarms::{AlarmKind, Alarms};
use crate::atomic_file::sync_parent_dir;
use crate::log::disk::DirectoryError;
use crate::tree::builtin::blobs::{self, damaged_blobs};
use crate::tree::builtin::file_checksum::checksum_of;
use crate::tree::builtin::table_path;
use crate::tree::disk_engine::DiskEngine;
use crate::tree::fault::{Fault, FaultKind, catch_faults};
use crate::tree::loss::LostRange;
use crate::tree::lsm::{LsmOptions, LsmTree, TreeOpenError, library_config};
use crate::tree::metadata_backup::MetadataBackup;
#[cfg(feature = "rocksdb")]
use crate::tree::rocks::Rocks;
use crate::tree::table_index::{self, TableIndex};

/// Options of the disk engine.
#[derive(Clone, Debug)]
pub struct DiskOptions {
    /// Options of the WAL.
    pub log: wal::Options,
    /// Options of the LSM tree.
    pub tree: LsmOptions,
    /// Size above which the memtable is sealed and flushed.
    pub memtable_bytes: u64,
    /// Maximum size of the WAL. The tree is flushed before it is reached, and writes stall if the flush does not finish
    /// in time.
    pub log_bytes_max: u64,
    /// Disk usage in percent above which writes are rejected. With 100, they are rejected only once the disk is full.
    pub full_percent: u8,
}

/// A failure to open a store. No previously readable data has been modified.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The tree could not be opened.
    #[error("cannot open the LSM tree in {folder}: {error}")]
    Tree {
        /// The tree's directory.
        folder: String,
        /// The cause.
        error: TreeOpenError,
    },
    /// The WAL could not be opened, or it does not match the tree.
    #[error(transparent)]
    Store(#[from] OpenError),
    /// A directory could not be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// A worker thread could not be started.
    #[error("cannot start a storage thread: {0}")]
    Thread(std::io::Error),
}

impl StartError {
    /// Returns whether the files are corrupt, so that restarting will not help.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Store(error) => {
                matches!(error, OpenError::Log(wal::OpenError::Mixed { .. }) | OpenError::Tree(StoreError::Corrupt))
            }
            Self::Directory(error) => error.is_data_loss(),
            Self::Tree { error: TreeOpenError::Fault(fault), .. } => fault.kind == FaultKind::Damaged,
            Self::Tree { error: TreeOpenError::Format { .. }, .. } | Self::Thread(_) => false,
        }
    }

    /// Returns whether the error will go away once there is free disk space.
    pub fn is_out_of_space(&self) -> bool {
        match self {
            Self::Store(error) => *error == OpenError::Log(wal::OpenError::Disk(DiskError::Full)),
            Self::Directory(error) => error.is_resource_exhausted(),
            Self::Tree { error: TreeOpenError::Fault(fault), .. } => fault.kind == FaultKind::Passing,
            Self::Tree { error: TreeOpenError::Format { .. }, .. } | Self::Thread(_) => false,
        }
    }
}

/// The library's file that names the current version of the tree.
pub(crate) const CURRENT: &str = "current";
/// The library's directory of tables.
pub(crate) const TABLES: &str = "tables";

/// Opens the store from the tree in `folder` and the WAL on `disk`, repairing the tree if necessary and possible.
pub(crate) fn open<D: Disk>(
    engine: DiskEngine,
    disk: &mut D,
    folder: &Path,
    options: &DiskOptions,
    alarms: &Alarms,
) -> Result<(Store<LsmTree>, Opened), StartError> {
    let (store, opened) = open_with_repair(engine, disk, folder, options, alarms)?;
    if !store.tree().has_replay_losses() || !opened.lost.is_empty() {
        return Ok((store, opened));
    }
    // The node acts on these losses, so a later replay must not find others in their place.
    store.tree().flush(store.applied()).map_err(|fault| start_error(folder, fault))?;
    drop(store);
    // A damaged blob has not marked the tree, but its row can no longer be repaired by itself.
    table_index::mark_corrupt(folder);
    // The damage that remains raises its alarms again.
    alarms.clear(AlarmKind::Damaged);
    let (store, reopened) = open_with_repair(engine, disk, folder, options, alarms)?;
    Ok((store, Opened { replayed: opened.replayed, cut: opened.cut, ..reopened }))
}

fn open_with_repair<D: Disk>(
    engine: DiskEngine,
    disk: &mut D,
    folder: &Path,
    options: &DiskOptions,
    alarms: &Alarms,
) -> Result<(Store<LsmTree>, Opened), StartError> {
    engine.check_tree(folder)?;
    let backup = MetadataBackup::read(folder);
    let flushed = backup.as_ref().map_or(LogPosition::ZERO, |backup| backup.cut);
    let fault = match prepare(engine, folder, backup.as_ref(), &options.tree) {
        Ok(()) => match open_without_repair(engine, disk, folder, options, alarms) {
            Ok((tree_position, store, opened)) => {
                // A crash during a flush leaves the tree behind its metadata backup, but then the WAL has the rest.
                if tree_position >= flushed || (opened.lost.is_empty() && opened.recovered >= flushed) {
                    return Ok((store, opened));
                }
                Fault::damaged(format!("it ends at record {tree_position}, but had reached record {flushed}"))
            }
            Err(error) => fault_of(error)?,
        },
        Err(fault) => fault,
    };
    if fault.kind != FaultKind::Damaged {
        return Err(start_error(folder, fault));
    }
    error!(ev = "disk.corrupt", "the LSM tree in {} is unusable: {fault}", folder.display());
    let new = folder.with_extension("new");
    if !rebuild_from_wal(engine, disk, folder, &new, flushed, options)? {
        let Some(backup) = &backup else { return Err(start_error(folder, fault)) };
        let is_salvaged = engine == DiskEngine::Lsm
            && (rebuild_manifest(disk, folder, &new, flushed, options)?
                || salvage(folder, &new, backup, &options.tree).map_err(|fault| start_error(&new, fault))?);
        if !is_salvaged {
            create_with_all_rows_lost(engine, folder, &new, backup, options, &fault)?;
        }
    }
    replace_tree(folder, &new).map_err(|error| start_error(folder, error.into()))?;
    unlink_adopted_files(folder);
    table_index::clear_corruption_marker(folder);
    open_without_repair(engine, disk, folder, options, alarms).map(|(_, store, opened)| (store, opened))
}

pub(crate) fn open_tree(
    engine: DiskEngine,
    folder: &Path,
    options: &DiskOptions,
    alarms: &Alarms,
) -> Result<LsmTree, TreeOpenError> {
    match engine {
        DiskEngine::Lsm => LsmTree::open_builtin(folder, &options.tree, alarms),
        #[cfg(feature = "rocksdb")]
        DiskEngine::RocksDb => {
            let backend = Rocks::open(folder, &options.tree, options.memtable_bytes, alarms)?;
            LsmTree::with_backend(std::sync::Arc::new(backend), &options.tree, alarms)
        }
    }
}

/// Opens the store without any repair. Also returns the tree's position before the WAL was replayed.
fn open_without_repair<D: Disk>(
    engine: DiskEngine,
    disk: &mut D,
    folder: &Path,
    options: &DiskOptions,
    alarms: &Alarms,
) -> Result<(LogPosition, Store<LsmTree>, Opened), StartError> {
    let failed = |error| StartError::Tree { folder: folder.display().to_string(), error };
    let tree = open_tree(engine, folder, options, alarms).map_err(failed)?;
    let tree_position = tree.cut().map_err(OpenError::Tree)?;
    // Refresh the table index in case the next start finds corruption. If it cannot be written, such a loss only covers
    // more keys.
    tree.backend().index_tables(tree_position);
    let (store, opened) = Store::open(disk, tree, options.log.clone())?;
    Ok((tree_position, store, opened))
}

/// Returns the fault if the error concerns the tree, and the error itself otherwise.
fn fault_of(error: StartError) -> Result<Fault, StartError> {
    match error {
        StartError::Tree { error: TreeOpenError::Fault(fault), .. } => Ok(fault),
        StartError::Store(OpenError::Tree(StoreError::Corrupt)) => {
            Ok(Fault::damaged("some of its rows cannot be read"))
        }
        other => Err(other),
    }
}

pub(crate) fn start_error(folder: &Path, fault: Fault) -> StartError {
    StartError::Tree { folder: folder.display().to_string(), error: TreeOpenError::Fault(fault) }
}

/// Builds a complete tree from the WAL alone. Returns false if the WAL does not start at the first record, or ends
/// before the position that the old tree had reached.
fn rebuild_from_wal<D: Disk>(
    engine: DiskEngine,
    disk: &mut D,
    folder: &Path,
    new: &Path,
    flushed: LogPosition,
    options: &DiskOptions,
) -> Result<bool, StartError> {
    remove_dir_if_exists(new).map_err(|error| start_error(new, error.into()))?;
    // Discard alarms here: they are raised again when the tree is opened under its final name.
    let alarms = Alarms::default();
    let (_, store, opened) = open_without_repair(engine, disk, new, options, &alarms)?;
    let recovered = opened.recovered;
    if !opened.lost.is_empty() || recovered < flushed || recovered == LogPosition::ZERO {
        return Ok(false);
    }
    store.tree().flush(recovered).map_err(|fault| start_error(new, fault))?;
    warn!(
        ev = "disk.corrupt",
        records = opened.replayed,
        "rebuilt {} from the WAL; no data was lost",
        folder.display()
    );
    Ok(true)
}

/// Builds a complete tree from the tables of one whose manifest is damaged. Returns false if the manifest is intact, or
/// if those tables and the WAL together do not reach the position that the old tree had reached.
fn rebuild_manifest<D: Disk>(
    disk: &mut D,
    folder: &Path,
    new: &Path,
    flushed: LogPosition,
    options: &DiskOptions,
) -> Result<bool, StartError> {
    if check_manifest(folder).is_ok()
        || !adopt_all_tables(folder, new, &options.tree).map_err(|fault| start_error(new, fault))?
    {
        return Ok(false);
    }
    // Discard alarms here: they are raised again when the tree is opened under its final name.
    let (_, _, opened) = open_without_repair(DiskEngine::Lsm, disk, new, options, &Alarms::default())?;
    if !opened.lost.is_empty() || opened.recovered < flushed {
        return Ok(false);
    }
    warn!(ev = "disk.corrupt", "rebuilt {} from its tables; no data was lost", folder.display());
    Ok(true)
}

/// Builds a tree that holds the node's own rows and marks all others as lost.
fn create_with_all_rows_lost(
    engine: DiskEngine,
    folder: &Path,
    new: &Path,
    backup: &MetadataBackup,
    options: &DiskOptions,
    fault: &Fault,
) -> Result<(), StartError> {
    remove_dir_if_exists(new).map_err(|error| start_error(new, error.into()))?;
    let failed = |error| StartError::Tree { folder: new.display().to_string(), error };
    let alarms = Alarms::default();
    let mut tree = open_tree(engine, new, options, &alarms).map_err(failed)?;
    let lost = LostRange::everything(damaged_path(folder), fault.reason.clone());
    tree.record_loss(backup, backup.cut, vec![lost]).map_err(|fault| start_error(new, fault))?;
    tree.flush(backup.cut).map_err(|fault| start_error(new, fault))
}

/// Sets the old tree aside and renames the new one into its place.
fn replace_tree(folder: &Path, new: &Path) -> io::Result<()> {
    if fs::symlink_metadata(folder).is_ok() {
        remove_dir_if_exists(&damaged_path(folder))?;
        fs::rename(folder, damaged_path(folder))?;
    }
    table_index::replace_index(folder, new)?;
    fs::rename(new, folder)?;
    sync_parent_dir(folder)
}

/// Finishes a tree replacement that a crash interrupted, and checks the tree before it is opened. If corruption was
/// recorded earlier and other nodes can restore the data, that includes the checksums of its files.
fn prepare(
    engine: DiskEngine,
    folder: &Path,
    backup: Option<&MetadataBackup>,
    options: &LsmOptions,
) -> Result<(), Fault> {
    let new = folder.with_extension("new");
    let has_manifest = new.join(if engine == DiskEngine::Lsm { CURRENT } else { "CURRENT" }).exists();
    if fs::symlink_metadata(folder).is_err() && has_manifest && damaged_path(folder).exists() {
        replace_tree(folder, &new)?;
    }
    let is_suspect = table_index::is_marked_corrupt(folder) && backup.is_some_and(is_fully_replicated);
    match engine {
        DiskEngine::Lsm => {
            // Files left by a file manager, a backup tool or an operator would confuse the library.
            move_foreign_files(folder, folder, is_tree_file)?;
            move_foreign_files(folder, &folder.join(TABLES), is_table)?;
            check_manifest(folder)?;
            if is_suspect { check_blobs(folder, options) } else { Ok(()) }
        }
        #[cfg(feature = "rocksdb")]
        DiskEngine::RocksDb if is_suspect => Rocks::check_tables(folder),
        #[cfg(feature = "rocksdb")]
        DiskEngine::RocksDb => Ok(()),
    }
}

/// Returns whether `name` is a valid file name in the library's directory of tables.
pub(crate) fn is_table(name: &str) -> bool {
    name.parse::<u64>().is_ok()
}

/// Returns whether `name` is one that the library uses in a tree's directory.
pub(crate) fn is_tree_file(name: &str) -> bool {
    let is_version = name.strip_prefix('v').is_some_and(is_table);
    [CURRENT, TABLES, "blobs", blobs::FOLDER].contains(&name)
        || name.starts_with(blobs::LIST)
        || is_version
        || name.starts_with(".tmp")
}

fn move_foreign_files(tree: &Path, folder: &Path, is_ours: impl Fn(&str) -> bool) -> io::Result<()> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        // A directory among the tables is foreign, whatever its name.
        let is_folder = folder != tree && entry.file_type()?.is_dir();
        if name.to_str().is_some_and(&is_ours) && !is_folder {
            continue;
        }
        let foreign_dir = tree.with_extension("strangers");
        fs::create_dir_all(&foreign_dir)?;
        let mut to = (0..).map(|number| foreign_dir.join(format!("{number}-{}", name.to_string_lossy())));
        let to = to.find(|to| fs::symlink_metadata(to).is_err()).expect("some number is unused");
        fs::rename(entry.path(), &to)?;
        warn!(
            ev = "disk.corrupt",
            "{} does not belong to the LSM tree; moved it to {}",
            entry.path().display(),
            to.display()
        );
    }
    Ok(())
}

/// Verifies the checksums of all blobs, unless a table that points to them may be corrupt.
fn check_blobs(folder: &Path, options: &LsmOptions) -> Result<(), Fault> {
    let Some(table_index) = TableIndex::read(folder) else { return Ok(()) };
    for table in table_index.runs.iter().flatten() {
        match checksum_of(&table_path(folder, table.table)).map_err(Fault::from) {
            Ok(checksum) if checksum == table.checksum => {}
            Err(fault) if fault.kind != FaultKind::Damaged => return Err(fault),
            Ok(_) | Err(_) => return Ok(()),
        }
    }
    let tree = catch_faults(|| library_config(folder, options).open())?;
    if let Some(damaged) = damaged_blobs(folder, &tree)?.first() {
        return Err(Fault::damaged(format!("{}: {}", blobs::path_in(folder, damaged.file).display(), damaged.fault)));
    }
    table_index::clear_corruption_marker(folder);
    Ok(())
}

/// Returns whether every partition of every keyspace has more than one replica.
fn is_fully_replicated(backup: &MetadataBackup) -> bool {
    // The backup is as old as the last flush, so a reduction that had only begun then may be complete.
    backup.cluster().is_some_and(|state| state.replicas_min() > 1 && state.keyspaces().iter().all(|it| it.n > 1))
}

/// Verifies the checksum of the manifest (the list of tables). The library writes it but never checks it, and a wrong
/// manifest means a wrong tree.
pub(crate) fn check_manifest(folder: &Path) -> Result<(), Fault> {
    let current = match fs::read(folder.join(CURRENT)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            // With tables but no manifest, the library would create a new tree and discard them.
            let has_tables = fs::read_dir(folder.join(TABLES)).is_ok_and(|mut tables| tables.next().is_some());
            return if has_tables { Err(Fault::damaged(format!("{CURRENT} is missing"))) } else { Ok(()) };
        }
        current => current?,
    };
    let parts = || Some((current.first_chunk::<8>()?, current.get(8..)?.first_chunk::<16>()?));
    let Some((version, checksum)) = parts() else { return Err(Fault::damaged(format!("{CURRENT} is truncated"))) };
    let name = format!("v{}", u64::from_le_bytes(*version));
    let manifest = fs::read(folder.join(&name)).map_err(|error| {
        let fault = Fault::from(error);
        Fault { reason: format!("{name}: {}", fault.reason), ..fault }
    })?;
    if xxh3_128(&manifest).to_le_bytes() != *checksum {
        return Err(Fault::damaged(format!("{name} or {CURRENT}: checksum mismatch")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::cluster::{Amendment, ClusterState, ClusterVersion};
    use quorate_core::io::storage_op::{Fact, IdentityRecord, IdentityStage};
    use quorate_core::types::config::{BootstrapConfig, Member};
    use quorate_core::types::id::{ClusterId, EntryId, Incarnation, NodeId, Term};
    use quorate_core::types::keyspace::{Keyspace, Mode};

    #[test]
    fn replica_count_comes_from_the_current_cluster_state() {
        let members = [1, 2].map(|id| Member::new(NodeId(id), "z", format!("r{id}"))).to_vec();
        let keyspaces = vec![Keyspace::new("".into(), Mode::Lww, [2, 1, 1])];
        let bootstrap = BootstrapConfig::checked(ClusterId(1), members, 16, 2, keyspaces).unwrap();
        let mut state = ClusterState::bootstrapped(bootstrap.clone());
        let identity =
            IdentityRecord { me: NodeId(1), incarnation: Incarnation(1), bootstrap, stage: IdentityStage::Member };
        for (amendment, expected) in [
            (Amendment::Finalize { version: ClusterVersion::LATEST }, true),
            (Amendment::SetReplicas { prefix: "".into(), n: 1, regions: [].into() }, false),
        ] {
            let entry = EntryId { term: Term(1), epoch: state.epoch().next() };
            let (rows, _) =
                state.rows_for(entry, state.epoch(), &quorate_core::cluster::Change::amend(amendment, state.epoch()));
            rows.into_iter().for_each(|row| state.merge_row(row));
            let facts = state.snapshot().map(Fact::Cluster).chain([Fact::Identity(identity.clone())]);
            let own = facts.map(|fact| (fact.row().encode(), fact.encode())).collect();
            assert_eq!(is_fully_replicated(&MetadataBackup { cut: LogPosition(1), own }), expected);
        }
    }
}
