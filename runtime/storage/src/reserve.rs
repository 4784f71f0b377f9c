//! Room that is kept for the time when there is none.
//!
//! A reserve canister. A file that nobody reads stands beside the data. When the disk is full it is given up, and what it held
//! carries the flush that frees the log, deletions and the node's own leases; writes of clients are refused until it can
//! be filled again. So the disk never fills to the last byte with data that cannot even be deleted.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use crate::disk::is_passing;

/// How much room there is on a file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// Bytes that this process may still use.
    pub free_bytes: u64,
    /// Bytes in all.
    pub total_bytes: u64,
}

impl Space {
    /// Of the file system that holds this folder.
    pub(super) fn around(folder: &Path) -> Option<Self> {
        let found = rustix::fs::statvfs(folder).ok()?;
        Some(Self { free_bytes: found.f_bavail * found.f_frsize, total_bytes: found.f_blocks * found.f_frsize })
    }

    /// Whether more of it is used than so many percent. Never beyond 100, nor where nothing is known.
    pub(super) fn is_used_beyond(self, percent: u8) -> bool {
        u128::from(self.total_bytes.saturating_sub(self.free_bytes)) * 100
            > u128::from(self.total_bytes) * u128::from(percent)
    }

    /// Whether a warning is due: a twentieth more, and writes are refused from `full_percent` on. With no such mark less
    /// than a twentieth is left, and less than would last for a while anyway.
    pub(super) fn is_low(self, full_percent: u8, reserve_bytes: u64) -> bool {
        self.is_used_beyond(full_percent - 5) && (full_percent < 100 || self.free_bytes < 64 * reserve_bytes)
    }
}

/// The file.
#[derive(Debug)]
pub(super) struct Reserve {
    path: PathBuf,
    pub(super) bytes: u64,
}

impl Reserve {
    pub(super) fn beside(tree: &Path, bytes: u64) -> Self {
        Self { path: tree.with_extension("reserve"), bytes }
    }

    /// Makes sure that it is there, whole.
    ///
    /// # Errors
    /// There is no room for it; then it takes none.
    pub(super) fn fill(&self) -> io::Result<()> {
        if fs::metadata(&self.path).is_ok_and(|found| found.len() == self.bytes) {
            return Ok(());
        }
        // Asking costs nothing; filling a full disk takes room from others for a moment.
        let folder = self.path.parent().unwrap_or(Path::new("."));
        if Space::around(folder).is_some_and(|space| space.free_bytes < self.bytes + self.bytes / 4) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        match self.allocate() {
            // A limit of this process on the length of files is no lack of space, and neither is a file system that can
            // set nothing aside: there the question above is all there is.
            Err(error) if matches!(error.kind(), io::ErrorKind::FileTooLarge | io::ErrorKind::Unsupported) => Ok(()),
            Err(error) => {
                self.give_up();
                Err(error)
            }
            Ok(()) => Ok(()),
        }
    }

    /// Sets the room aside without writing to it: so many zeros would hold up the next syncs of the log.
    fn allocate(&self) -> io::Result<()> {
        let file = OpenOptions::new().write(true).create(true).truncate(true).open(&self.path)?;
        Ok(rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, self.bytes)?)
    }

    /// Gives the room back.
    pub(super) fn give_up(&self) {
        if let Err(error) = fs::remove_file(&self.path)
            && error.kind() != io::ErrorKind::NotFound
            && !is_passing(&error)
        {
            quorate_console::debug!("the reserve cannot be removed: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_stand_before_the_end_of_the_disk() {
        let with_free = |free_bytes| Space { free_bytes, total_bytes: 1_000 };
        assert!(with_free(99).is_used_beyond(90) && !with_free(100).is_used_beyond(90));
        assert!(with_free(149).is_low(90, 0) && !with_free(150).is_low(90, 0), "a twentieth before");
        assert!(!with_free(0).is_used_beyond(100) && !Space::default().is_used_beyond(50));
        assert!(with_free(49).is_low(100, 1) && !with_free(50).is_low(100, 1) && !with_free(49).is_low(100, 0));
    }

    #[test]
    fn a_reserve_takes_its_room_and_gives_it_back() {
        let folder = tempfile::tempdir().unwrap();
        let tree = folder.path().join("tree");
        let reserve = Reserve::beside(&tree, 40 << 20);
        let path = folder.path().join("tree.reserve");
        reserve.fill().unwrap();
        reserve.fill().unwrap();
        assert_eq!(fs::metadata(&path).unwrap().len(), 40 << 20);
        reserve.give_up();
        assert!(!path.exists());
        reserve.give_up();
        let huge = Reserve::beside(&tree, u64::MAX / 4);
        assert_eq!(huge.fill().unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert!(!path.exists(), "what does not fit takes nothing");
    }
}
