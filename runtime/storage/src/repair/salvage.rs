//! Salvage: builds a new tree from the intact tables when corrupt ones prevent the library from opening the old tree.
//!
//! Intact tables and all blob files are hard-linked into the new tree, so nothing is copied. The row ranges that the other
//! tables may have held, and those of damaged blobs, are durably marked as lost there. The old tree is not modified.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::{AbstractTree, AnyTree, Cache, Checksum, Table};
use quorate_core::storage::store::Tree;

use crate::alarms::Alarms;
use crate::atomic_file::sync_parent_dir;
use crate::tree::builtin::blobs::{self, BlobFiles, DamagedBlob, damaged_blobs};
use crate::tree::builtin::file_checksum::checksum_of;
use crate::tree::builtin::table_path;
use crate::tree::fault::{Fault, FaultKind, catch_faults};
use crate::tree::loss::LostRange;
use crate::tree::lsm::{self, LsmOptions, LsmTree};
use crate::tree::metadata_backup::MetadataBackup;
use crate::tree::table_index::{TableEntry, TableIndex};

/// What a new tree lacks.
struct Damage {
    lost: Vec<LostRange>,
    /// The rows that point to a damaged blob. They are deleted, so that a rebuild can write them again.
    unreadable_rows: Vec<Bytes>,
}

/// Builds the new tree in the empty directory `new`. Returns false if no individual table or blob is corrupt, or if the
/// old tree has no valid table index.
pub(crate) fn salvage(old: &Path, new: &Path, backup: &MetadataBackup, options: &LsmOptions) -> Result<bool, Fault> {
    let Some(table_index) = TableIndex::read(old) else { return Ok(false) };
    // The library can open some tables that are corrupt inside. Verify checksums only if all tables open, or if they
    // must be read anyway.
    let has_blobs = old.join(blobs::FOLDER).exists() || old.join(blobs::LIST).exists();
    let damage = match adopt_intact_files(old, new, &table_index, options, has_blobs)? {
        None if !has_blobs => adopt_intact_files(old, new, &table_index, options, true)?,
        damage => damage,
    };
    let Some(Damage { lost, unreadable_rows }) = damage else { return Ok(false) };
    let alarms = Alarms::default();
    let mut tree = LsmTree::open_builtin(new, options, &alarms).map_err(|error| Fault::damaged(error.to_string()))?;
    // These deletions must be newer than any row. They do not hide the next batch, which cannot write a lost row.
    let after_all = tree.cut().map_err(|error| Fault::damaged(error.to_string()))?.max(table_index.cut).next();
    tree.backend().write(&mut unreadable_rows.into_iter().map(|key| (key, None)), after_all)?;
    tree.record_loss(backup, table_index.cut, lost)?;
    tree.flush(backup.cut)?;
    Ok(true)
}

/// Builds a tree in `new` from the tables that the old tree's index lists, without reading the old manifest. Returns
/// false unless all of them are intact. The result may be an earlier version of the old tree.
pub(crate) fn adopt_all_tables(old: &Path, new: &Path, options: &LsmOptions) -> Result<bool, Fault> {
    let Some(table_index) = TableIndex::read_any_version(old) else { return Ok(false) };
    Ok(adopt_intact_files(old, new, &table_index, options, true)?.is_none())
}

/// Adds the intact tables to a new tree, and all blob files. Returns `None` if nothing is damaged.
fn adopt_intact_files(
    old: &Path,
    new: &Path,
    table_index: &TableIndex,
    options: &LsmOptions,
    verify_checksums: bool,
) -> Result<Option<Damage>, Fault> {
    remove_dir_if_exists(new)?;
    let tree = catch_faults(|| lsm::library_config(new, options).open())?;
    let (mut all_intact, mut lost) = (true, Vec::new());
    // Add the oldest run first, because each new run shadows the earlier ones.
    for run in table_index.runs.iter().rev() {
        let mut intact = Vec::new();
        for entry in run {
            match adopt_table(old, new, entry, &tree, verify_checksums) {
                Ok(table) => intact.push(table),
                Err(fault) if fault.kind == FaultKind::Damaged => {
                    all_intact = false;
                    lost.extend(lost_range(old, entry, fault));
                }
                Err(fault) => return Err(fault),
            }
        }
        if !intact.is_empty() {
            catch_faults(|| tree.register_tables(&intact, None, None, &[], 0))?;
        }
    }
    link_blob_files(old, new)?;
    let damaged = if verify_checksums { damaged_blobs(new, &tree)? } else { Vec::new() };
    lost.extend(lost_blob_ranges(old, &damaged, &lost));
    let unreadable_rows: Vec<Bytes> = damaged.into_iter().map(|blob| blob.key).collect();
    Ok((!all_intact || !unreadable_rows.is_empty()).then_some(Damage { lost, unreadable_rows }))
}

/// Adds the blob files that exist to the new tree.
fn link_blob_files(old: &Path, new: &Path) -> io::Result<()> {
    let [from, to] = [old, new].map(|tree| BlobFiles::open(tree, &Alarms::default()));
    let (from, to) = (from?, to?);
    for (number, _) in from.list().into_iter().filter(|(number, _)| from.path(*number).is_file()) {
        fs::create_dir_all(to.folder())?;
        link_or_copy(&from.path(number), &to.path(number))?;
        to.add(number);
    }
    let Some((last, _)) = to.list().pop() else { return Ok(()) };
    sync_parent_dir(&to.path(last)).and_then(|()| sync_parent_dir(&to.folder()))
}

/// Returns one range for the damaged blobs of each file. Those that `known` covers are left out: a lost table uncovers
/// older rows, whose blobs may have been freed.
fn lost_blob_ranges(old: &Path, damaged: &[DamagedBlob], known: &[LostRange]) -> Vec<LostRange> {
    let mut by_file = BTreeMap::new();
    for DamagedBlob { key, file, fault } in damaged {
        if !known.iter().any(|loss| (&loss.first..=&loss.last).contains(&key)) {
            let path = blobs::path_in(&damaged_path(old), *file);
            let loss = || LostRange::new([key.clone(), key.clone()], path, fault.reason.clone());
            by_file.entry(file).or_insert_with(loss).last = key.clone();
        }
    }
    by_file.into_values().collect()
}

fn link_or_copy(from: &Path, to: &Path) -> io::Result<()> {
    // Not every file system supports hard links.
    fs::hard_link(from, to).or_else(|_| fs::copy(from, to).and_then(|_| fs::File::open(to)?.sync_all()))
}

/// Returns the lost range of a table, or `None` if it held only the node's own rows, which the metadata backup
/// restores.
fn lost_range(old: &Path, entry: &TableEntry, fault: Fault) -> Option<LostRange> {
    let (first, last) = entry.rows.clone()?;
    Some(LostRange::new([first, last], table_path(&damaged_path(old), entry.table), fault.reason))
}

fn adopt_table(
    old: &Path,
    new: &Path,
    entry: &TableEntry,
    tree: &AnyTree,
    verify_checksums: bool,
) -> Result<Table, Fault> {
    let (from, to) = (table_path(old, entry.table), table_path(new, entry.table));
    if verify_checksums && checksum_of(&from)? != entry.checksum {
        return Err(Fault::damaged("checksum mismatch"));
    }
    fs::metadata(&from)?;
    link_or_copy(&from, &to)?;
    let open = || open(&to, entry, tree);
    catch_faults(open).inspect_err(|_| drop(fs::remove_file(&to)))
}

fn open(path: &Path, entry: &TableEntry, tree: &AnyTree) -> lsm_tree::Result<Table> {
    let cache = Arc::new(Cache::with_capacity_bytes(1 << 20));
    let checksum = Checksum::from_raw(entry.checksum);
    let table = Table::recover(path.to_owned(), checksum, 0, tree.id(), cache, None, false, false)?;
    let has_expected_id = table.id() == entry.table;
    if has_expected_id { Ok(table) } else { Err(lsm_tree::Error::Unrecoverable) }
}

/// Returns the path to which an unusable tree is set aside.
pub(crate) fn damaged_path(folder: &Path) -> PathBuf {
    folder.with_extension("damaged")
}

/// Removes a directory if it exists.
pub(crate) fn remove_dir_if_exists(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Removes the old hard links of the files that the new tree has adopted. Otherwise their space would never be freed.
pub(crate) fn unlink_adopted_files(tree: &Path) {
    let inode = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    for folder in ["tables", blobs::FOLDER] {
        let Ok(files) = fs::read_dir(damaged_path(tree).join(folder)) else { continue };
        for old in files.filter_map(|entry| Some(entry.ok()?.path())) {
            let new = tree.join(folder).join(old.file_name().unwrap_or_default());
            if inode(&old).is_some() && inode(&old) == inode(&new) {
                // A leftover link only wastes space.
                let _ = fs::remove_file(&old);
            }
        }
    }
}
