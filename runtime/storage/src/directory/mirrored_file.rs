//! Mirrored files: the server's records of its last run, which cannot be derived from the WAL or the tree.
//!
//! Each is a checksummed file `NAME` with a second copy `NAME.copy`. The copy is read only if the file is damaged, because
//! release 8616ce8 does not update it. The server writes each record at every start, which repairs both.

use std::io;
use std::path::{Path, PathBuf};

use serde::{Serialize, de::DeserializeOwned};

use crate::atomic_file::{self, Magic, sync_parent_dir};

/// One record in a data directory.
#[derive(Debug)]
pub struct MirroredFile {
    name: &'static str,
    pub(crate) magic: &'static Magic,
    /// What happens without the record, and what the operator can do about it.
    pub(crate) when_lost: &'static str,
}

impl MirroredFile {
    /// The addresses that a member first had.
    pub const ADDRESSES: Self = Self {
        name: "addresses",
        magic: b"QADDRES1",
        when_lost: "this node assumes that its addresses are unchanged; if they are new, start it once with the old ones",
    };
    /// The lease and election timeouts of the last run.
    pub const LEASE_SETTINGS: Self = Self {
        name: "lease-settings",
        magic: b"QLEASES1",
        when_lost: "this node assumes that timeouts.lease and timeouts.election are unchanged; if they are new, stop it \
                    for the sum of the old values",
    };
    /// The member list of a node that joined through a seed.
    pub const MEMBERS: Self = Self {
        name: "members",
        magic: b"QMEMBER1",
        when_lost: "this node waits for the member list from a seed; set cluster.seeds to a running member",
    };
    pub(crate) const ALL: [Self; 3] = [Self::ADDRESSES, Self::LEASE_SETTINGS, Self::MEMBERS];

    /// Returns the paths of the file and of its copy.
    pub fn paths(&self, data_dir: &Path) -> [PathBuf; 2] {
        [data_dir.join(self.name), data_dir.join(format!("{}.copy", self.name))]
    }

    /// Reads the record. Returns `None` if the file is missing, or if it is damaged and has no intact copy.
    pub fn read<T: DeserializeOwned>(&self, data_dir: &Path) -> Option<T> {
        let [file, copy] = self.paths(data_dir);
        atomic_file::read(&file, self.magic).or_else(|| atomic_file::read(&copy, self.magic).filter(|_| file.exists()))
    }

    /// Durably writes the record to each of the two files that does not hold it yet.
    pub fn write<T: Serialize>(&self, data_dir: &Path, value: &T) -> io::Result<()> {
        self.paths(data_dir)
            .iter()
            .filter(|path| !atomic_file::holds(path, self.magic, value))
            .try_for_each(|path| atomic_file::replace(path, self.magic, value).and_then(|()| sync_parent_dir(path)))
    }
}
