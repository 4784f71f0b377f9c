//! The choice between the disk engines, and its record in a data directory.
//!
//! Each library would take the other's tree for a damaged one, so the engine is checked before anything is written.
//! RocksDB is recorded by a *guard* in the log directory, which also stops earlier releases (see the module `marker`). It
//! is set aside together with the data, so a node that rejoins may change its engine. The files of the tree are a second
//! record.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use crate::atomic_file::sync_parent_dir;
use crate::log::disk::{DirectoryError, ROCKSDB_GUARD, parse_segment_name};

/// The library that keeps the tables below the WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DiskEngine {
    /// The built-in LSM tree.
    Lsm,
    /// RocksDB.
    #[cfg(feature = "rocksdb")]
    RocksDb,
}

const LSM: &str = "lsm";
const ROCKSDB: &str = "rocksdb";

impl DiskEngine {
    /// Returns the engine for a value of `storage.engine`, if this build has it.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            LSM => Some(Self::Lsm),
            #[cfg(feature = "rocksdb")]
            ROCKSDB => Some(Self::RocksDb),
            _ => None,
        }
    }

    /// Returns the engine's value of `storage.engine`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Lsm => LSM,
            #[cfg(feature = "rocksdb")]
            Self::RocksDb => ROCKSDB,
        }
    }

    /// Rejects a data directory of another engine, without writing anything.
    pub fn check(self, data_dir: &Path) -> Result<(), DirectoryError> {
        let log = data_dir.join("log");
        let found =
            log.join(ROCKSDB_GUARD).exists().then_some(ROCKSDB).or_else(|| engine_of_tree(&data_dir.join("tree")));
        let has_segments = || names_in(&log).any(|name| parse_segment_name(&name).is_some());
        self.expect(found.or_else(|| has_segments().then_some(LSM)), data_dir)
    }

    /// Returns the engine of a data directory, or an error if this build lacks it.
    pub(crate) fn of(data_dir: &Path) -> Result<Self, DirectoryError> {
        Self::Lsm.check(data_dir).map(|()| Self::Lsm).or_else(|error| Self::from_name(ROCKSDB).ok_or(error))
    }

    /// Like [`Self::check`], and durably records the engine. The caller has opened the log, and so holds its lock.
    pub fn record(self, data_dir: &Path) -> Result<(), DirectoryError> {
        self.check(data_dir)?;
        if self.name() != ROCKSDB {
            return Ok(());
        }
        let path = data_dir.join("log").join(ROCKSDB_GUARD);
        // The file keeps tools that skip empty directories from dropping the guard.
        let created = fs::create_dir_all(&path).and_then(|()| fs::write(path.join("keep"), []));
        let synced = created.and_then(|()| sync_parent_dir(&path));
        synced.map_err(|source| DirectoryError::Io { operation: "create", path, source })
    }

    /// Rejects a tree of another engine.
    pub(crate) fn check_tree(self, folder: &Path) -> Result<(), DirectoryError> {
        self.expect(engine_of_tree(folder), folder)
    }

    fn expect(self, found: Option<&str>, path: &Path) -> Result<(), DirectoryError> {
        let ours = self.name();
        let Some(theirs) = found.filter(|theirs| *theirs != ours) else { return Ok(()) };
        let build = if Self::from_name(theirs).is_some() { "" } else { " in a build with the cargo feature rocksdb" };
        let reason = format!(
            "it holds data of engine \"{theirs}\", but storage.engine is \"{ours}\"; nothing was changed; use \
             \"{theirs}\"{build}, or replace the node to change its engine"
        );
        let source = io::Error::new(ErrorKind::InvalidData, reason);
        Err(DirectoryError::Io { operation: "use", path: path.to_owned(), source })
    }
}

/// Returns the engine whose files are in `folder`. The built-in one comes first, because it tolerates foreign files.
fn engine_of_tree(folder: &Path) -> Option<&'static str> {
    let is_of_rocksdb = |name: String| name.starts_with("MANIFEST-") || name.ends_with(".sst");
    folder.join("tables").is_dir().then_some(LSM).or_else(|| names_in(folder).any(is_of_rocksdb).then_some(ROCKSDB))
}

/// Lists a directory. Errors are ignored, because opening the store reports them.
fn names_in(folder: &Path) -> impl Iterator<Item = String> {
    fs::read_dir(folder).into_iter().flatten().flatten().filter_map(|entry| entry.file_name().into_string().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn either_record_of_rocksdb_stops_the_built_in_engine() {
        for record in ["log/engine-rocksdb.new", "tree/MANIFEST-000005", "tree/000009.sst"] {
            let folder = tempfile::tempdir().unwrap();
            DiskEngine::Lsm.check(folder.path()).unwrap();
            fs::create_dir_all(folder.path().join(record)).unwrap();
            let error = DiskEngine::Lsm.check(folder.path()).unwrap_err();
            let message = error.to_string();
            assert!(!error.is_data_loss() && message.contains("holds data of engine \"rocksdb\""), "{message}");
            assert_eq!(message.contains("cargo feature"), !cfg!(feature = "rocksdb"), "{message}");
        }
    }
}
