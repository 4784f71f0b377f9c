//! The table index: lists the tables of an LSM tree and the range of rows that each may hold.
//!
//! The library stores this information only in the tables themselves, so it cannot tell what a missing or unreadable
//! table contained. With the index, such a loss is limited to a range of rows instead of the whole tree. The index
//! records the version of the tree that it describes, and is invalid for any other.

use quorate_core::types::id::LogPosition;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use lsm_tree::{AbstractTree, AnyTree, Slice, Table, TableId};
use serde::{Deserialize, Serialize};

use crate::atomic_file::{self, Magic};
use crate::fault::{Fault, fenced};
use crate::loss::Loss;

const MAGIC: &Magic = b"QTABLES1";

/// The table index of one version of a tree. See the module documentation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Catalogue {
    /// The library's id for this version of the tree.
    version: u64,
    /// The WAL position up to which the tree was flushed.
    pub(super) cut: LogPosition,
    /// The sorted runs. Tables within a run do not overlap, and rows in an earlier run shadow those in a later one.
    pub(super) runs: Vec<Vec<Entry>>,
}

/// The index entry of one table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) table: TableId,
    /// Checksum of the whole table file.
    pub(super) checksum: u128,
    /// The keys of its first and last partition row. `None` if it holds only the node's own metadata rows.
    pub(super) rows: Option<(Bytes, Bytes)>,
}

pub(super) fn path(tree: &Path) -> PathBuf {
    let mut path = tree.as_os_str().to_owned();
    path.push(".tables");
    path.into()
}

/// Returns the path of the marker file that records that a table was found corrupt.
fn suspicion(tree: &Path) -> PathBuf {
    tree.with_extension("suspect")
}

/// Records that a table is corrupt, so that the next start verifies all tables. A failure to record it is ignored,
/// because the corruption will be detected again.
pub(super) fn suspect(tree: &Path) {
    let _ = fs::write(suspicion(tree), []);
}

pub(super) fn is_suspected(tree: &Path) -> bool {
    suspicion(tree).exists()
}

/// Removes the corruption marker after all tables have been verified.
pub(super) fn acquit(tree: &Path) {
    let _ = fs::remove_file(suspicion(tree));
}

/// Replaces the old tree's index with the new tree's, before the new tree is renamed into place. If the new tree has no
/// index, deletes the old one so that it cannot be mistaken for the new tree's.
pub(super) fn exchange(old: &Path, new: &Path) -> io::Result<()> {
    match fs::rename(path(new), path(old)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => match fs::remove_file(path(old)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        },
        renamed => renamed,
    }
}

/// Returns the id of the tree version that the library will open.
fn current(tree: &Path) -> Option<u64> {
    Some(u64::from_le_bytes(*fs::read(tree.join("current")).ok()?.first_chunk()?))
}

impl Catalogue {
    /// Builds the index of a tree that is flushed up to `flushed`. Entries found in `known` are reused without reading
    /// their tables.
    pub(super) fn of(tree: &AnyTree, cut: LogPosition, known: Option<&Self>) -> Result<Self, Fault> {
        let is =
            |entry: &&Entry, table: &Table| entry.table == table.id() && entry.checksum == table.checksum().into_u128();
        let known = |table: &Table| known?.runs.iter().flatten().find(|entry| is(entry, table)).cloned();
        fenced(|| {
            let version = tree.current_version();
            let mut runs = Vec::new();
            for run in version.iter_levels().flat_map(|level| level.iter()) {
                let entries = run.iter().map(|table| known(table).map_or_else(|| entry(table), Ok));
                runs.push(entries.collect::<lsm_tree::Result<_>>()?);
            }
            Ok(Self { version: version.id(), cut, runs })
        })
    }

    /// Reads the index of the tree at `tree`. Returns `None` if it is missing, corrupt or describes another version.
    pub(super) fn read(tree: &Path) -> Option<Self> {
        atomic_file::read(&path(tree), MAGIC).filter(|found: &Self| Some(found.version) == current(tree))
    }

    /// Atomically replaces the index file.
    pub(super) fn write(&self, tree: &Path) -> io::Result<()> {
        atomic_file::replace(&path(tree), MAGIC, self)
    }
}

fn entry(table: &Table) -> lsm_tree::Result<Entry> {
    let mut parts = Loss::PARTS.map(|[from, to]| table.range(Slice::from(from)..Slice::from(to)));
    let name = |row: lsm_tree::InternalValue| Bytes::copy_from_slice(&row.key.user_key);
    let first = parts.iter_mut().find_map(Iterator::next).transpose()?.map(name);
    let last = parts.iter_mut().rev().find_map(DoubleEndedIterator::next_back).transpose()?.map(name);
    let rows = first.map(|first| (first.clone(), last.unwrap_or(first)));
    Ok(Entry { table: table.id(), checksum: table.checksum().into_u128(), rows })
}
