//! Read-only views of a WAL and an LSM tree.
//!
//! Opening either one normally writes to it: WAL recovery seals the tail, and the LSM library deletes the files that
//! its manifest does not list. These views take no lock and modify no file, so they are safe on the data directory of a
//! running node. What they read there may be out of date or inconsistent.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_core::storage::wal::{Disk, DiskError, SegmentId};

use crate::log::disk::{DirectoryError, parse_segment_name};
use crate::repair::recovery::{StartError, TABLES, is_table, is_tree_file};
use crate::tree::builtin::blobs;

/// The segments in a directory, as a [`Disk`] that discards all changes. A missing directory is an empty WAL.
pub(crate) struct LogView {
    folder: PathBuf,
    /// The cause of the last [`DiskError`].
    failure: Option<DirectoryError>,
}

/// A temporary directory of symbolic links to the files of a tree. The library can delete only the links, never the
/// files.
pub(crate) struct TreeView {
    folder: PathBuf,
}

impl LogView {
    pub(crate) fn new(folder: &Path) -> Self {
        Self { folder: folder.to_owned(), failure: None }
    }

    /// Replaces `error` with its underlying cause if a read of this WAL failed, because [`DiskError`] names neither the
    /// file nor the reason.
    pub(crate) fn explain(&mut self, error: impl Into<StartError>) -> StartError {
        self.failure.take().map_or_else(|| error.into(), StartError::Directory)
    }

    fn path(&self, segment: SegmentId) -> PathBuf {
        self.folder.join(format!("{segment}.wal"))
    }

    fn failed(&mut self, path: PathBuf, source: io::Error) -> DiskError {
        self.failure = Some(DirectoryError::Io { operation: "read", path, source });
        DiskError::Io
    }
}

impl Disk for LogView {
    fn list(&mut self) -> Result<Vec<SegmentId>, DiskError> {
        let names = names_in(&self.folder).map_err(|error| self.failed(self.folder.clone(), error))?;
        Ok(names.iter().filter_map(|name| parse_segment_name(name)).collect())
    }

    fn len(&mut self, segment: SegmentId) -> Result<u64, DiskError> {
        let path = self.path(segment);
        fs::metadata(&path).map(|metadata| metadata.len()).map_err(|error| self.failed(path, error))
    }

    fn read(&mut self, segment: SegmentId, offset: u64, bytes: usize) -> Result<Bytes, DiskError> {
        let path = self.path(segment);
        let mut buffer = Vec::with_capacity(bytes);
        let read = File::open(&path).and_then(|mut file| {
            file.seek(SeekFrom::Start(offset))?;
            file.take(bytes as u64).read_to_end(&mut buffer)
        });
        read.map(|_| buffer.into()).map_err(|error| self.failed(path, error))
    }

    fn create(&mut self, _: SegmentId) -> Result<(), DiskError> {
        Ok(())
    }

    fn recycle(&mut self, _: SegmentId, _: SegmentId) -> Result<(), DiskError> {
        Ok(())
    }

    fn delete(&mut self, _: SegmentId) -> Result<(), DiskError> {
        Ok(())
    }

    fn write(&mut self, _: SegmentId, _: u64, _: &[Bytes]) -> Result<(), DiskError> {
        Ok(())
    }

    fn sync(&mut self, _: SegmentId) -> Result<(), DiskError> {
        Ok(())
    }
}

impl TreeView {
    /// Links the files of the tree in `tree`. A missing tree yields an empty directory.
    pub(crate) fn of(tree: &Path) -> Result<Self, DirectoryError> {
        let failed = |operation, path: &Path| {
            let path = path.to_owned();
            move |source| DirectoryError::Io { operation, path, source }
        };
        let temporary = std::env::temp_dir();
        let view = Self::create_in(&temporary).map_err(failed("create a temporary directory in", &temporary))?;
        view.link(tree).map_err(failed("read", tree))?;
        Ok(view)
    }

    /// Returns the directory to open in place of the tree's own.
    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    fn create_in(temporary: &Path) -> io::Result<Self> {
        let folder = temporary.join(format!("quorate-inspect-{:016x}", getrandom::u64()?));
        DirBuilder::new().mode(0o700).create(&folder)?;
        Ok(Self { folder })
    }

    fn link(&self, tree: &Path) -> io::Result<()> {
        let tree = std::path::absolute(tree)?;
        for name in names_in(&tree)? {
            if is_tree_file(&name) && tree.join(&name).is_file() {
                // Copy these instead of linking: they are small, and a running node replaces them.
                fs::copy(tree.join(&name), self.folder.join(&name))?;
            }
        }
        symlink(tree.join(blobs::FOLDER), self.folder.join(blobs::FOLDER))?;
        let (tables, links) = (tree.join(TABLES), self.folder.join(TABLES));
        fs::create_dir(&links)?;
        for name in names_in(&tables)? {
            if is_table(&name) && tables.join(&name).is_file() {
                symlink(tables.join(&name), links.join(&name))?;
            }
        }
        Ok(())
    }
}

impl Drop for TreeView {
    fn drop(&mut self) {
        // A failure leaves only a few links in the system's temporary directory.
        let _ = fs::remove_dir_all(&self.folder);
        // A failed read leaves this marker next to the directory.
        crate::tree::table_index::clear_corruption_marker(&self.folder);
    }
}

/// Returns the names of a directory's entries, or none if it does not exist.
pub(crate) fn names_in(folder: &Path) -> io::Result<Vec<String>> {
    match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect(),
    }
}
