//! Salvage: builds a new tree from the intact tables when corrupt ones prevent the library from opening the old tree.
//!
//! Intact tables are hard-linked into the new tree, so nothing is copied. The row ranges that the other tables may have
//! held are durably marked as lost there. The old tree is not modified.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lsm_tree::{AbstractTree, AnyTree, Cache, Checksum, Table};

use crate::alarms::Alarms;
use crate::fault::{Fault, FaultKind, catch_faults};
use crate::loss::LostRange;
use crate::lsm::{self, LsmOptions, LsmTree};
use crate::metadata_backup::MetadataBackup;
use crate::scrub::{checksum_of, table_path};
use crate::table_index::{TableEntry, TableIndex};
use crate::table_trailer;

/// Builds the new tree in the empty directory `new`. Returns false if no individual table is corrupt, or if the old
/// tree has no valid table index.
pub(super) fn salvage(old: &Path, new: &Path, backup: &MetadataBackup, options: &LsmOptions) -> Result<bool, Fault> {
    let Some(table_index) = TableIndex::read(old) else { return Ok(false) };
    // The library can open some tables that are corrupt inside. Verify checksums only if all tables open.
    let lost = match adopt_intact_tables(old, new, &table_index, options, false)? {
        None => adopt_intact_tables(old, new, &table_index, options, true)?,
        lost => lost,
    };
    let Some(lost) = lost else { return Ok(false) };
    let alarms = Alarms::default();
    let mut tree = LsmTree::open(new, options, &alarms).map_err(|error| Fault::damaged(error.to_string()))?;
    tree.record_loss(backup, table_index.cut, lost)?;
    tree.flush(backup.cut)?;
    Ok(true)
}

/// Builds a tree in `new` from the tables that the old tree's index lists, without reading the old manifest. Returns
/// false unless all of them are intact. The result may be an earlier version of the old tree.
pub(super) fn adopt_all_tables(old: &Path, new: &Path, options: &LsmOptions) -> Result<bool, Fault> {
    let Some(table_index) = TableIndex::read_any_version(old) else { return Ok(false) };
    Ok(adopt_intact_tables(old, new, &table_index, options, true)?.is_none())
}

/// Adds the intact tables to a new tree. Returns the row ranges of the corrupt ones, or `None` if all are intact.
fn adopt_intact_tables(
    old: &Path,
    new: &Path,
    table_index: &TableIndex,
    options: &LsmOptions,
    verify_checksums: bool,
) -> Result<Option<Vec<LostRange>>, Fault> {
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
    Ok((!all_intact).then_some(lost))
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
    table_trailer::check(&from)?;
    // Not every file system supports hard links.
    if fs::hard_link(&from, &to).is_err() {
        fs::copy(&from, &to)?;
    }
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
pub(super) fn damaged_path(folder: &Path) -> PathBuf {
    folder.with_extension("damaged")
}

/// Removes a directory if it exists.
pub(super) fn remove_dir_if_exists(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Removes the old hard links of tables that the new tree has adopted. Otherwise their space would never be freed.
pub(super) fn unlink_adopted_tables(tree: &Path) {
    let inode = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    let Ok(tables) = fs::read_dir(damaged_path(tree).join("tables")) else { return };
    for old in tables.filter_map(|entry| Some(entry.ok()?.path())) {
        let new = tree.join("tables").join(old.file_name().unwrap_or_default());
        if inode(&old).is_some() && inode(&old) == inode(&new) {
            // A leftover link only wastes space.
            let _ = fs::remove_file(&old);
        }
    }
}
