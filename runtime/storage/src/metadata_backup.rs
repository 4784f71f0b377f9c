//! A second copy of what the tree must not lose: who this node is, and how far the tree had come.
//!
//! The card in the wallet of somebody who may lose his memory. Records of keys have other homes; the rows about the node
//! itself (its identity, boots, leases, peers, and what it has lost) have none. They are few and small, so before each
//! flush they are written here as well, with the position that they stand for. A tree that comes up with less than that
//! position has been damaged or exchanged, whatever it says itself.

use quorate_core::types::id::LogPosition;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::atomic_file::{self, Magic};

const MAGIC: &Magic = b"QLEDGER1";

/// See the module's page.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ledger {
    /// The tree had everything up to here when this was written, or was about to.
    pub(super) cut: LogPosition,
    /// The node's own rows: name and value.
    pub(super) own: Vec<(Bytes, Bytes)>,
}

/// Where it stands, beside the tree.
pub(super) fn path(tree: &Path) -> PathBuf {
    tree.with_extension("ledger")
}

impl Ledger {
    /// What was written last. None where there is none, or none that can be trusted.
    pub(super) fn read(tree: &Path) -> Option<Self> {
        atomic_file::read(&path(tree), MAGIC)
    }

    /// Replaces the file, durably.
    pub(super) fn write(&self, tree: &Path) -> io::Result<()> {
        atomic_file::replace(&path(tree), MAGIC, self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_ledger_comes_back_whole_or_not_at_all() {
        let folder = tempfile::tempdir().unwrap();
        let tree = folder.path().join("tree");
        assert_eq!(Ledger::read(&tree), None);
        let ledger = Ledger { cut: LogPosition(7), own: vec![(Bytes::from_static(b"a"), Bytes::from_static(b"b"))] };
        ledger.write(&tree).unwrap();
        assert_eq!(Ledger::read(&tree).as_ref(), Some(&ledger));
        let whole = fs::read(path(&tree)).unwrap();
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            fs::write(path(&tree), damaged).unwrap();
            assert_eq!(Ledger::read(&tree), None, "byte {at}");
            fs::write(path(&tree), &whole[..at]).unwrap();
            assert_eq!(Ledger::read(&tree), None, "{at} bytes");
        }
    }
}
