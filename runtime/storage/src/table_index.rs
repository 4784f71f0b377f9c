//! Which tables a tree consists of, and which rows each may hold.
//!
//! The list on the inside of a cupboard's door. The library knows this only from the tables themselves, so of one that is
//! gone or cannot be opened nobody could say what it had; with the list its loss is a stretch of rows and not the whole
//! tree. It names the version of the tree that it describes and is worth nothing for any other.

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

/// See the module's page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Catalogue {
    /// The library's number of this version of the tree.
    version: u64,
    /// What the tree stood for.
    pub(super) cut: LogPosition,
    /// Tables of one run have no row in common. Rows of an earlier run hide those of a later one.
    pub(super) runs: Vec<Vec<Entry>>,
}

/// One table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) table: TableId,
    /// Of its whole file.
    pub(super) checksum: u128,
    /// The names of its first and last row of a partition; nothing where it has only the node's own.
    pub(super) rows: Option<(Bytes, Bytes)>,
}

pub(super) fn path(tree: &Path) -> PathBuf {
    let mut path = tree.as_os_str().to_owned();
    path.push(".tables");
    path.into()
}

/// Where it is noted that a table was found to be damaged.
fn suspicion(tree: &Path) -> PathBuf {
    tree.with_extension("suspect")
}

/// A table is damaged: the next start will look at all of them. Where that cannot be noted it will be found again.
pub(super) fn suspect(tree: &Path) {
    let _ = fs::write(suspicion(tree), []);
}

pub(super) fn is_suspected(tree: &Path) -> bool {
    suspicion(tree).exists()
}

/// All tables are what was written.
pub(super) fn acquit(tree: &Path) {
    let _ = fs::remove_file(suspicion(tree));
}

/// The new tree takes the name of the old one next: the list of the old one must not be taken for its own.
pub(super) fn exchange(old: &Path, new: &Path) -> io::Result<()> {
    match fs::rename(path(new), path(old)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => match fs::remove_file(path(old)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        },
        renamed => renamed,
    }
}

/// The number of the version that the library will open.
fn current(tree: &Path) -> Option<u64> {
    Some(u64::from_le_bytes(*fs::read(tree.join("current")).ok()?.first_chunk()?))
}

impl Catalogue {
    /// Of a tree as it is on disk, where it stands for `cut`. `known` saves reading tables that it names.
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

    /// The catalogue of the tree that stands there. None where it is of another version, or cannot be trusted.
    pub(super) fn read(tree: &Path) -> Option<Self> {
        atomic_file::read(&path(tree), MAGIC).filter(|found: &Self| Some(found.version) == current(tree))
    }

    /// Replaces the file.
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
