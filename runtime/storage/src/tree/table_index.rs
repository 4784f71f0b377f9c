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
use lsm_tree::TableId;
use serde::{Deserialize, Serialize};

use super::metadata_backup::POSITION_MAX;
use crate::atomic_file::{self, Magic};

pub(crate) const MAGIC: &Magic = b"QTABLES1";

/// The table index of one version of a tree. See the module documentation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TableIndex {
    /// The library's id for this version of the tree.
    pub(super) version: u64,
    /// The WAL position up to which the tree was flushed.
    pub(crate) cut: LogPosition,
    /// The sorted runs. Tables within a run do not overlap, and rows in an earlier run shadow those in a later one.
    pub(crate) runs: Vec<Vec<TableEntry>>,
}

/// The index entry of one table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TableEntry {
    pub(crate) table: TableId,
    /// Checksum of the whole table file.
    pub(crate) checksum: u128,
    /// The keys of its first and last partition row. `None` if it holds only the node's own metadata rows.
    pub(crate) rows: Option<(Bytes, Bytes)>,
}

pub(crate) fn path(tree: &Path) -> PathBuf {
    let mut path = tree.as_os_str().to_owned();
    path.push(".tables");
    path.into()
}

/// Returns the path of the marker file that records that a table was found corrupt.
fn corruption_marker_path(tree: &Path) -> PathBuf {
    tree.with_extension("suspect")
}

/// Records that a table is corrupt, so that the next start verifies all tables. A failure to record it is ignored,
/// because the corruption will be detected again.
pub(crate) fn mark_corrupt(tree: &Path) {
    let _ = fs::write(corruption_marker_path(tree), []);
}

pub(crate) fn is_marked_corrupt(tree: &Path) -> bool {
    corruption_marker_path(tree).exists()
}

/// Removes the corruption marker after all tables have been verified.
pub(crate) fn clear_corruption_marker(tree: &Path) {
    let _ = fs::remove_file(corruption_marker_path(tree));
}

/// Replaces the old tree's index with the new tree's, before the new tree is renamed into place. If the new tree has no
/// index, deletes the old one so that it cannot be mistaken for the new tree's.
pub(crate) fn replace_index(old: &Path, new: &Path) -> io::Result<()> {
    match fs::rename(path(new), path(old)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => match fs::remove_file(path(old)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        },
        renamed => renamed,
    }
}

/// Returns the id of the tree version that the library will open.
pub(crate) fn current_version(tree: &Path) -> Option<u64> {
    Some(u64::from_le_bytes(*fs::read(tree.join("current")).ok()?.first_chunk()?))
}

impl TableIndex {
    /// Reads the index of the tree at `tree`. Returns `None` if it is missing, corrupt or describes another version.
    pub(crate) fn read(tree: &Path) -> Option<Self> {
        Self::read_any_version(tree).filter(|found| Some(found.version) == current_version(tree))
    }

    /// Like [`Self::read`], but the index may describe an earlier version of the tree.
    pub(crate) fn read_any_version(tree: &Path) -> Option<Self> {
        atomic_file::read(&path(tree), MAGIC).filter(|found: &Self| found.cut <= POSITION_MAX)
    }

    /// Atomically replaces the index file.
    pub(crate) fn write(&self, tree: &Path) -> io::Result<()> {
        atomic_file::replace(&path(tree), MAGIC, self)
    }
}
