//! A new tree of the tables that are whole, when the library cannot open the old one for the sake of some that are not.
//!
//! A fleet that goes on without the ships it has lost, and strikes them from no chart. Tables that are whole get a second
//! name in the new tree (a hard link, so nothing is copied); what the others may have held is lost and refused there, row
//! by row, durably. Nothing of the old tree is changed.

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

/// Makes the new tree in `new`, which is empty. False where no single table is to blame, or nobody knows what the tree
/// consisted of.
pub(super) fn salvage(old: &Path, new: &Path, ledger: &Ledger, options: &LsmOptions) -> Result<bool, Fault> {
    let Some(catalogue) = Catalogue::read(old) else { return Ok(false) };
    // The library opens some tables that are damaged inside. They are only to blame if all others are whole.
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

/// Puts the tables that are whole into a new tree. Returns what the others may have held; None where there are none.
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
    // The oldest first: each run that comes hides those before it.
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

/// What only a table of the node's own rows had is in the ledger.
fn loss(old: &Path, entry: &Entry, fault: Fault) -> Option<Loss> {
    let (first, last) = entry.rows.clone()?;
    Some(Loss::new([first, last], table_path(&aside(old), entry.table), fault.reason))
}

fn take(old: &Path, new: &Path, entry: &Entry, tree: &AnyTree, is_thorough: bool) -> Result<Table, Fault> {
    let (from, to) = (table_path(old, entry.table), table_path(new, entry.table));
    if is_thorough && checksum_of(&from)? != entry.checksum {
        return Err(Fault::damaged("its checksum does not fit: it is not what was written"));
    }
    fs::metadata(&from)?;
    // Not every file system has second names.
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

/// Where a tree is set aside that could not be used.
pub(super) fn aside(folder: &Path) -> PathBuf {
    folder.with_extension("damaged")
}

/// Takes a folder away, if it is there.
pub(super) fn clear(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Gives up the old names of tables that the new tree has taken over: with two names none of them would ever be free.
pub(super) fn give_up_old_names(tree: &Path) {
    let place = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    let Ok(tables) = fs::read_dir(aside(tree).join("tables")) else { return };
    for old in tables.filter_map(|entry| Some(entry.ok()?.path())) {
        let new = tree.join("tables").join(old.file_name().unwrap_or_default());
        if place(&old).is_some() && place(&old) == place(&new) {
            // What stays takes room and harms nobody.
            let _ = fs::remove_file(&old);
        }
    }
}
