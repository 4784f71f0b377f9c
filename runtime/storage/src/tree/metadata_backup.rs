//! The metadata backup: a second copy of the node's own rows and of the tree's flushed position.
//!
//! Client records are replicated on other nodes, but the rows that describe this node (its identity, boots, leases,
//! peers and data losses) are not. They are few and small, so they are also written here before each flush, together
//! with the WAL position that the flush covers. A tree that comes up behind this position has been corrupted or
//! replaced, even if it looks consistent.

use quorate_core::types::id::LogPosition;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_core::cluster::ClusterState;
use quorate_core::io::storage_op::{DurableState, Fact};
use serde::{Deserialize, Serialize};

use crate::atomic_file::{self, Magic};

pub(crate) const MAGIC: &Magic = b"QLEDGER1";
/// The highest valid log position in a stored file. No real log gets near it, and the margin above it keeps later
/// positions from overflowing.
pub(crate) const POSITION_MAX: LogPosition = LogPosition(3 << 62);

/// The contents of the metadata backup. See the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MetadataBackup {
    /// The WAL position up to which the tree was flushed, or was about to be, when this was written.
    pub(crate) cut: LogPosition,
    /// The node's own rows, as key and value.
    pub(crate) own: Vec<(Bytes, Bytes)>,
}

/// Returns the path of the backup file, next to the tree's directory.
pub(crate) fn path(tree: &Path) -> PathBuf {
    tree.with_extension("ledger")
}

impl MetadataBackup {
    /// Reads the backup. Returns `None` if it is missing or corrupt.
    pub(crate) fn read(tree: &Path) -> Option<Self> {
        atomic_file::read(&path(tree), MAGIC).filter(|backup: &Self| backup.cut <= POSITION_MAX)
    }

    /// Returns the configuration of the node's cluster, if it has a valid one.
    pub(crate) fn cluster(&self) -> Option<ClusterState> {
        let mut facts = DurableState::default();
        // The backup also holds lost ranges, whose bytes may happen to decode.
        let stored =
            self.own.iter().filter_map(|(name, value)| Fact::decode(value).filter(|fact| fact.row().encode() == name));
        stored.for_each(|fact| facts.learn(fact));

        let is_well_formed = facts.is_well_formed();
        let identity = facts.identity.filter(|_| is_well_formed)?;
        Some(ClusterState::recover(identity.bootstrap, facts.cluster))
    }

    /// Atomically and durably replaces the backup file.
    pub(crate) fn write(&self, tree: &Path) -> io::Result<()> {
        atomic_file::replace(&path(tree), MAGIC, self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn backup_with_an_impossible_position_is_not_read() {
        let folder = tempfile::tempdir().unwrap();
        let tree = folder.path().join("tree");
        MetadataBackup { cut: LogPosition(u64::MAX), own: Vec::new() }.write(&tree).unwrap();
        assert_eq!(MetadataBackup::read(&tree), None);
    }

    #[test]
    fn backup_is_read_intact_or_not_at_all() {
        let folder = tempfile::tempdir().unwrap();
        let tree = folder.path().join("tree");
        assert_eq!(MetadataBackup::read(&tree), None);
        let backup =
            MetadataBackup { cut: LogPosition(7), own: vec![(Bytes::from_static(b"a"), Bytes::from_static(b"b"))] };
        backup.write(&tree).unwrap();
        assert_eq!(MetadataBackup::read(&tree).as_ref(), Some(&backup));
        let intact = fs::read(path(&tree)).unwrap();
        for at in 0..intact.len() {
            let mut damaged = intact.clone();
            damaged[at] ^= 1;
            fs::write(path(&tree), damaged).unwrap();
            assert_eq!(MetadataBackup::read(&tree), None, "byte {at}");
            fs::write(path(&tree), &intact[..at]).unwrap();
            assert_eq!(MetadataBackup::read(&tree), None, "truncated to {at} bytes");
        }
    }
}
