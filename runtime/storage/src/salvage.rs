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

use crate::alarms::Troubles;
use crate::compactor::{Tender, checksum_of, table_path};
use crate::fault::{Fault, FaultKind, fenced};
use crate::loss::Loss;
use crate::lsm::{self, LsmOptions, LsmTree};
use crate::metadata_backup::Ledger;
use crate::table_index::{Catalogue, Entry};

/// Builds the new tree in the empty directory `new`. Returns false if no individual table is corrupt, or if the old
/// tree has no valid table index.
pub(super) fn salvage(old: &Path, new: &Path, ledger: &Ledger, options: &LsmOptions) -> Result<bool, Fault> {
    let Some(catalogue) = Catalogue::read(old) else { return Ok(false) };
    // The library can open some tables that are corrupt inside. Verify checksums only if all tables open.
    let lost = match take_over(old, new, &catalogue, options, false)? {
        None => take_over(old, new, &catalogue, options, true)?,
        lost => lost,
    };
    let Some(lost) = lost else { return Ok(false) };
    let board = Troubles::default();
    let mut tree = LsmTree::open(new, options, &board).map_err(|error| Fault::damaged(error.to_string()))?;
    tree.lose(ledger, catalogue.cut, lost)?;
    tree.exchange_memtable();
    let ledger = Ledger { cut: ledger.cut, own: tree.own() };
    Tender::new(tree.inner(), new, &board).flush(ledger, 0)?;
    Ok(true)
}

/// Adds the intact tables to a new tree. Returns the row ranges of the corrupt ones, or `None` if all are intact.
fn take_over(
    old: &Path,
    new: &Path,
    catalogue: &Catalogue,
    options: &LsmOptions,
    is_thorough: bool,
) -> Result<Option<Vec<Loss>>, Fault> {
    clear(new)?;
    let tree = fenced(|| lsm::library(new, options).open())?;
    let (mut all_whole, mut lost) = (true, Vec::new());
    // Add the oldest run first, because each new run shadows the earlier ones.
    for run in catalogue.runs.iter().rev() {
        let mut whole = Vec::new();
        for entry in run {
            match take(old, new, entry, &tree, is_thorough) {
                Ok(table) => whole.push(table),
                Err(fault) if fault.kind == FaultKind::Damaged => {
                    all_whole = false;
                    lost.extend(loss(old, entry, fault));
                }
                Err(fault) => return Err(fault),
            }
        }
        if !whole.is_empty() {
            fenced(|| tree.register_tables(&whole, None, None, &[], 0))?;
        }
    }
    Ok((!all_whole).then_some(lost))
}

/// Returns the lost range of a table, or `None` if it held only the node's own rows, which the metadata backup
/// restores.
fn loss(old: &Path, entry: &Entry, fault: Fault) -> Option<Loss> {
    let (first, last) = entry.rows.clone()?;
    Some(Loss::new([first, last], table_path(&aside(old), entry.table), fault.reason))
}

fn take(old: &Path, new: &Path, entry: &Entry, tree: &AnyTree, is_thorough: bool) -> Result<Table, Fault> {
    let (from, to) = (table_path(old, entry.table), table_path(new, entry.table));
    if is_thorough && checksum_of(&from)? != entry.checksum {
        return Err(Fault::damaged("checksum mismatch"));
    }
    fs::metadata(&from)?;
    // Not every file system supports hard links.
    if fs::hard_link(&from, &to).is_err() {
        fs::copy(&from, &to)?;
    }
    let open = || open(&to, entry, tree);
    fenced(open).inspect_err(|_| drop(fs::remove_file(&to)))
}

fn open(path: &Path, entry: &Entry, tree: &AnyTree) -> lsm_tree::Result<Table> {
    let cache = Arc::new(Cache::with_capacity_bytes(1 << 20));
    let checksum = Checksum::from_raw(entry.checksum);
    let table = Table::recover(path.to_owned(), checksum, 0, tree.id(), cache, None, false, false)?;
    let is_that = table.id() == entry.table;
    if is_that { Ok(table) } else { Err(lsm_tree::Error::Unrecoverable) }
}

/// Returns the path to which an unusable tree is set aside.
pub(super) fn aside(folder: &Path) -> PathBuf {
    folder.with_extension("damaged")
}

/// Removes a directory if it exists.
pub(super) fn clear(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Removes the old hard links of tables that the new tree has adopted. Otherwise their space would never be freed.
pub(super) fn give_up_old_names(tree: &Path) {
    let place = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    let Ok(tables) = fs::read_dir(aside(tree).join("tables")) else { return };
    for old in tables.filter_map(|entry| Some(entry.ok()?.path())) {
        let new = tree.join("tables").join(old.file_name().unwrap_or_default());
        if place(&old).is_some() && place(&old) == place(&new) {
            // A leftover link only wastes space.
            let _ = fs::remove_file(&old);
        }
    }
}
