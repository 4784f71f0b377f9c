//! Writes the blob file of one flush.
//!
//! The file gets its number as its name only when it is complete and synced, and that happens before the tables that
//! point into it become part of the tree.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;

use bytes::Bytes;

use super::files::BlobFiles;
use super::format::{Pointer, encode_index, is_data_row, to_blob};
use super::holes;
use crate::atomic_file::sync_parent_dir;
use crate::log::disk::is_transient;

/// A shorter blob stays in its table. It would share most of its blocks with others, and so could not be freed.
const BLOB_BYTES_MIN: usize = 8 << 10;
/// The file is synced in steps, because WAL syncs wait while the disk absorbs one.
const UNSYNCED_BYTES_MAX: u64 = 4 << 20;

/// See the module documentation. Dropping it deletes an unfinished file.
pub(crate) struct BlobWriter<'a> {
    files: &'a BlobFiles,
    is_enabled: bool,
    may_compress: bool,
    open: Option<OpenFile>,
    finished: Option<u64>,
}

struct OpenFile {
    number: u64,
    file: File,
    blobs: Vec<(Bytes, u32)>,
    written_bytes: u64,
    synced_bytes: u64,
}

impl<'a> BlobWriter<'a> {
    /// Returns a writer that leaves all rows in their tables unless `is_enabled`.
    pub(crate) fn new(files: &'a BlobFiles, is_enabled: bool, may_compress: bool) -> Self {
        Self { files, is_enabled, may_compress, open: None, finished: None }
    }

    /// Returns what the table stores for a row: its value, or a pointer to it.
    pub(crate) fn separate(&mut self, key: &Bytes, value: Bytes) -> io::Result<Bytes> {
        if !self.is_enabled || value.len() < BLOB_BYTES_MIN || !is_data_row(key) {
            return Ok(value);
        }
        let blob = to_blob(&value, self.may_compress);
        if blob.len() >= BLOB_BYTES_MIN && self.open.is_none() {
            self.create()?;
        }
        let Some(open) = self.open.as_mut().filter(|_| blob.len() >= BLOB_BYTES_MIN) else { return Ok(value) };
        let pointer = Pointer::new(open.number, open.written_bytes, &blob, &value);
        open.file.write_all(&blob)?;
        open.blobs.push((key.clone(), pointer.blob_bytes));
        open.written_bytes = pointer.extent().end;
        if open.written_bytes >= open.synced_bytes + UNSYNCED_BYTES_MAX {
            open.file.sync_data()?;
            open.synced_bytes = open.written_bytes;
        }
        Ok(pointer.encode(value))
    }

    /// Makes the file durable under its name.
    pub(crate) fn finish(&mut self) -> io::Result<()> {
        let Some(OpenFile { number, file, blobs, .. }) = &mut self.open else { return Ok(()) };
        file.write_all(&encode_index(blobs))?;
        file.sync_all()?;
        let (number, path) = (*number, self.files.path(*number));
        fs::rename(self.unfinished_path(), &path)?;
        (self.open, self.finished) = (None, Some(number));
        sync_parent_dir(&path)
    }

    /// Returns the number of the file, once it has its name.
    pub(crate) fn finished(&self) -> Option<u64> {
        self.finished
    }

    /// Creates the file, or disables the writer if the file system could not free its blobs.
    fn create(&mut self) -> io::Result<()> {
        fs::create_dir_all(self.files.folder())?;
        sync_parent_dir(&self.files.folder())?;
        let file = File::create(self.unfinished_path())?;
        if let Err(error) = holes::punch(&file, 0..1) {
            self.is_enabled = false;
            fs::remove_file(self.unfinished_path())?;
            return if is_transient(&error) { Err(error) } else { Ok(()) };
        }
        let number = self.files.allocate_number();
        self.open = Some(OpenFile { number, file, blobs: Vec::new(), written_bytes: 0, synced_bytes: 0 });
        Ok(())
    }

    fn unfinished_path(&self) -> PathBuf {
        self.files.folder().join("new")
    }
}

impl Drop for BlobWriter<'_> {
    fn drop(&mut self) {
        // This also removes the file that a crash has left. After a failure, the next flush overwrites it.
        let _ = fs::remove_file(self.unfinished_path());
    }
}
