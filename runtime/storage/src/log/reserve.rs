//! The space reserve: disk space held back so that the node can still make progress on a full disk.
//!
//! The reserve is an otherwise unused file next to the data. When the disk is full, the file is deleted. The freed
//! space allows the flush that releases WAL segments, deletes, and the node's own leases, while client writes are
//! rejected until the reserve can be allocated again. The disk therefore never fills up so completely that data cannot
//! even be deleted.

use std::fs::{self, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The capacity and free space of a file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// Bytes available to this process.
    pub free_bytes: u64,
    /// Total size in bytes.
    pub total_bytes: u64,
}

impl Space {
    /// Measures the file system that holds `folder`.
    pub(crate) fn of_folder(folder: &Path) -> Option<Self> {
        let found = rustix::fs::statvfs(folder).ok()?;
        Some(Self { free_bytes: found.f_bavail * found.f_frsize, total_bytes: found.f_blocks * found.f_frsize })
    }

    /// Returns whether usage exceeds `percent`. Always false for 100, and if the space is unknown.
    pub(crate) fn is_used_beyond(self, percent: u8) -> bool {
        u128::from(self.total_bytes.saturating_sub(self.free_bytes)) * 100
            > u128::from(self.total_bytes) * u128::from(percent)
    }

    /// Returns how much can be written before usage exceeds `percent`. There is no limit if the space is unknown.
    pub(crate) fn free_bytes_below(self, percent: u8) -> u64 {
        let kept_free = self.total_bytes / 100 * u64::from(100u8.saturating_sub(percent));
        if self.total_bytes == 0 { u64::MAX } else { self.free_bytes.saturating_sub(kept_free) }
    }

    /// Returns whether to warn about low space: usage is within 5 percentage points of `full_percent`, at which writes
    /// are rejected. If that is 100, the free space must also be less than 64 times the reserve.
    pub(crate) fn is_low(self, full_percent: u8, reserve_bytes: u64) -> bool {
        self.is_used_beyond(full_percent - 5) && (full_percent < 100 || self.free_bytes < 64 * reserve_bytes)
    }
}

/// The reserve file.
#[derive(Debug)]
pub(crate) struct Reserve {
    path: PathBuf,
    pub(crate) bytes: u64,
}

impl Reserve {
    pub(crate) fn beside(tree: &Path, bytes: u64) -> Self {
        Self { path: tree.with_extension("reserve"), bytes }
    }

    /// Ensures that the reserve exists at its full size.
    ///
    /// # Errors
    /// Fails if there is not enough space. The reserve then takes none.
    pub(crate) fn fill(&self) -> io::Result<()> {
        // In a copy of the directory, the file may be sparse, or have a second name that would keep its blocks.
        let is_whole = |file: Metadata| file.len() == self.bytes && hole_bytes(&file) == 0 && file.nlink() == 1;
        if fs::metadata(&self.path).is_ok_and(is_whole) {
            return Ok(());
        }
        self.release();

        allocate(&self.path, self.bytes, self.bytes).inspect_err(|_| self.release())
    }

    /// Releases the reserved space.
    pub(crate) fn release(&self) {
        if let Err(error) = fs::remove_file(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::debug!("cannot remove the space reserve: {error}");
        }
    }
}

/// Allocates the blocks that a sparse file lacks, which changes none of its contents.
pub(super) fn fill_holes(path: &Path) -> io::Result<()> {
    let file = fs::metadata(path)?;
    match hole_bytes(&file) {
        0 => Ok(()),
        missing_bytes => allocate(path, file.len(), missing_bytes),
    }
}

fn hole_bytes(file: &Metadata) -> u64 {
    file.len().saturating_sub(file.blocks() * 512)
}

/// Allocates the first `bytes` of a file without writing them, because that many zeros would delay the next WAL syncs.
fn allocate(path: &Path, bytes: u64, missing_bytes: u64) -> io::Result<()> {
    // Check first: that is cheap, whereas allocating on a nearly full disk briefly takes space from other writers.
    let folder = path.parent().unwrap_or(Path::new("."));
    if Space::of_folder(folder).is_some_and(|space| space.free_bytes < missing_bytes + missing_bytes / 4) {
        return Err(io::ErrorKind::StorageFull.into());
    }

    let file = OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
    match rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, bytes).map_err(io::Error::from) {
        // Neither a file size limit on this process nor a file system without `fallocate` means a lack of space. In
        // those cases, rely on the check above.
        Err(error) if matches!(error.kind(), io::ErrorKind::FileTooLarge | io::ErrorKind::Unsupported) => Ok(()),
        allocated => allocated,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_thresholds_trigger_before_disk_is_full() {
        let with_free = |free_bytes| Space { free_bytes, total_bytes: 1_000 };
        assert_eq!([100, 90, 50].map(|percent| with_free(300).free_bytes_below(percent)), [300, 200, 0]);
        assert!(with_free(99).is_used_beyond(90) && !with_free(100).is_used_beyond(90));
        assert!(
            with_free(149).is_low(90, 0) && !with_free(150).is_low(90, 0),
            "the warning comes 5 percentage points earlier"
        );
        assert!(!with_free(0).is_used_beyond(100) && !Space::default().is_used_beyond(50));
        assert!(with_free(49).is_low(100, 1) && !with_free(50).is_low(100, 1) && !with_free(49).is_low(100, 0));
    }

    #[test]
    fn reserve_allocates_and_releases_its_space() {
        let folder = tempfile::tempdir().unwrap();
        let tree = folder.path().join("tree");
        let reserve = Reserve::beside(&tree, 40 << 20);
        let path = folder.path().join("tree.reserve");
        reserve.fill().unwrap();
        reserve.fill().unwrap();
        assert_eq!(fs::metadata(&path).unwrap().len(), 40 << 20);
        reserve.release();
        assert!(!path.exists());
        reserve.release();
        let huge = Reserve::beside(&tree, u64::MAX / 4);
        assert_eq!(huge.fill().unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert!(!path.exists(), "a reserve that does not fit leaves no file");
    }

    #[test]
    fn copied_reserve_is_allocated_again() {
        let folder = tempfile::tempdir().unwrap();
        let reserve = Reserve::beside(&folder.path().join("tree"), 1 << 20);
        fs::File::create(&reserve.path).unwrap().set_len(reserve.bytes).unwrap();
        reserve.fill().unwrap();
        assert!(fs::metadata(&reserve.path).unwrap().blocks() * 512 >= reserve.bytes, "a sparse file holds no space");

        fs::hard_link(&reserve.path, folder.path().join("copy")).unwrap();
        reserve.fill().unwrap();
        assert_eq!(fs::metadata(&reserve.path).unwrap().nlink(), 1, "a file with another name frees no space");
    }
}
