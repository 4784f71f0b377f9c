//! The directory of a backup that is being written, and the order of writes that makes it crash-safe.
//!
//! Every file is written under a temporary name, synced and then renamed, so a file with its final name is complete.
//! `unfinished.json` comes first and marks the directory as this backup's. `manifest.json` comes last, after the names
//! of all other files are durable.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::entry::Entry;
use super::file::Writer;
use super::manifest::{FileSummary, Hex, MANIFEST, Manifest, UNFINISHED, file_name};
use super::{advise, io_failure};
use crate::shared::exit::Failure;
use crate::store::transfer::tally::{Outcome, Tally};

/// A directory that this process has locked.
pub(super) struct Directory {
    pub(super) path: PathBuf,
    handle: File,
}

impl Directory {
    /// Creates or opens the directory. Returns it with the description of the unfinished backup in it, if there is one.
    pub(super) fn open(path: &Path) -> Result<(Self, Option<Manifest>), Failure> {
        let refuse = |reason: &str| Failure::usage(format!("{}: {reason}", path.display()));
        let handle = create_directory(path).and_then(|()| File::open(path)).map_err(|error| io_failure(path, error))?;
        match handle.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(refuse("another backup is writing to this directory")),
            // Some network file systems cannot lock a directory. The lock only guards against a mistake.
            Err(TryLockError::Error(_)) => {}
        }
        if path.join(MANIFEST).symlink_metadata().is_ok() {
            return Err(refuse("it already holds a finished backup; nothing was written; choose another --out"));
        }
        let unfinished = Manifest::read(&path.join(UNFINISHED))
            .map_err(|cause| advise(cause, "This backup cannot be resumed; choose another --out"))?;
        if unfinished.is_none() {
            for entry in fs::read_dir(path).map_err(|error| io_failure(path, error))? {
                let name = entry.map_err(|error| io_failure(path, error))?.file_name();
                // The root of a new ext4 volume is never empty.
                if name != *temporary_name(UNFINISHED) && name != "lost+found" {
                    return Err(refuse("it holds other files; nothing was written; choose a new or empty directory"));
                }
            }
        }
        Ok((Self { path: path.to_owned(), handle }, unfinished))
    }

    /// Records the start or resumption of a backup.
    pub(super) fn begin(&self, manifest: &Manifest) -> Result<(), Failure> {
        self.write_manifest(UNFINISHED, manifest)
    }

    /// Writes the file of a partition, with the entries that `list` passes to its argument.
    pub(super) fn save<T>(
        &self,
        backup: Hex,
        partition: u16,
        list: impl FnOnce(&mut dyn FnMut(&[Entry]) -> Result<(), Failure>) -> Result<T, Failure>,
    ) -> Result<(FileSummary, T), Failure> {
        let name = file_name(partition);
        let failed = |error| io_failure(&self.path.join(&name), error);
        let mut writer = self.create(&name).and_then(|file| Writer::new(file, backup, partition)).map_err(failed)?;
        let mut tally = Tally::default();
        let result = list(&mut |entries| {
            tally.list(entries.len() as u64);
            entries.iter().try_for_each(|entry| writer.push(entry)).map_err(failed)
        })?;

        let summary = writer.finish().map_err(failed)?;
        tally.record(Outcome::Copied, summary.keys);
        tally.assert_balanced();
        self.publish(&name).map_err(failed)?;
        Ok((summary, result))
    }

    /// Declares the backup complete. The contents of all its files must be durable.
    pub(super) fn finish(&self, manifest: &Manifest) -> Result<(), Failure> {
        self.sync()?;
        self.write_manifest(MANIFEST, manifest)?;
        let unfinished = self.path.join(UNFINISHED);
        fs::remove_file(&unfinished).map_err(|error| io_failure(&unfinished, error))
    }

    /// Durably removes files.
    pub(super) fn remove(&self, names: impl Iterator<Item = String>) -> Result<(), Failure> {
        for path in names.map(|name| self.path.join(name)) {
            fs::remove_file(&path).map_err(|error| io_failure(&path, error))?;
        }
        self.sync()
    }

    /// Creates the temporary file for `name`, in place of one that an interrupted attempt left.
    fn create(&self, name: &str) -> io::Result<File> {
        let path = self.path.join(temporary_name(name));
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => OpenOptions::new().write(true).create_new(true).mode(0o600).open(path),
        }
    }

    /// Gives a synced temporary file its final name.
    fn publish(&self, name: &str) -> io::Result<()> {
        fs::rename(self.path.join(temporary_name(name)), self.path.join(name))
    }

    fn write_manifest(&self, name: &str, manifest: &Manifest) -> Result<(), Failure> {
        let write = || {
            let mut file = self.create(name)?;
            file.write_all(manifest.to_text().as_bytes())?;
            file.sync_all()?;
            self.publish(name)
        };
        write().map_err(|error| io_failure(&self.path.join(name), error))?;
        self.sync()
    }

    fn sync(&self) -> Result<(), Failure> {
        self.handle.sync_all().map_err(|error| io_failure(&self.path, error))
    }
}

fn temporary_name(name: &str) -> String {
    format!("{name}.partial")
}

/// Creates a private directory and its missing parents, and makes their names durable.
fn create_directory(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let missing = path.ancestors().take_while(|ancestor| !ancestor.exists()).count();
    DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
    path.ancestors().skip(1).take(missing).try_for_each(|parent| File::open(parent)?.sync_all())
}
