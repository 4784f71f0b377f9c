//! Durable marker of a log's last segment, used to detect the loss of that segment.
//!
//! The log detects gaps before its end by itself, but a log without its last segment looks like one that ended earlier.
//! The number of the newest segment is therefore recorded durably before any write to it counts as synced.
//!
//! State: the recorded segment number, mirrored in the file `NEWEST`.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::atomic_file::{self, Magic, sync_folder};

const MAGIC: &Magic = b"QNEWEST1";

/// The `NEWEST` file and its cached content.
#[derive(Debug)]
pub(crate) struct Newest {
    path: PathBuf,
    noted: Mutex<Option<u64>>,
}

impl Newest {
    /// Reads the marker from `directory`.
    pub(crate) fn read(folder: &Path) -> Self {
        let path = folder.join("NEWEST");
        let noted = Mutex::new(atomic_file::read(&path, MAGIC));
        Self { path, noted }
    }

    /// Returns the recorded segment number, if any.
    pub(crate) fn number(&self) -> Option<u64> {
        *self.noted()
    }

    /// Records that segment `number` has been written to. Call this before the write is acknowledged.
    pub(crate) fn is_written(&self, number: u64) -> io::Result<()> {
        let mut noted = self.noted();
        if noted.is_some_and(|noted| noted >= number) {
            return Ok(());
        }
        atomic_file::replace(&self.path, MAGIC, &number)?;
        sync_folder(&self.path)?;
        *noted = Some(number);
        Ok(())
    }

    /// Clears the marker if it names segment `number`. Call this before the log deletes or recycles that segment.
    pub(crate) fn is_given_up(&self, number: u64) -> io::Result<()> {
        let mut noted = self.noted();
        if *noted != Some(number) {
            return Ok(());
        }
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => sync_folder(&self.path)?,
        }
        *noted = None;
        Ok(())
    }

    fn noted(&self) -> MutexGuard<'_, Option<u64>> {
        // Poisoning is harmless: the value is updated in a single assignment, after the file.
        self.noted.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_segment_is_remembered_until_the_log_gives_it_up() {
        let folder = tempfile::tempdir().unwrap();
        let newest = Newest::read(folder.path());
        assert_eq!(newest.number(), None);
        for number in [3, 4, 2] {
            newest.is_written(number).unwrap();
        }
        assert_eq!(Newest::read(folder.path()).number(), Some(4));
        newest.is_given_up(3).unwrap();
        assert_eq!(Newest::read(folder.path()).number(), Some(4));
        newest.is_given_up(4).unwrap();
        assert_eq!((newest.number(), Newest::read(folder.path()).number()), (None, None));
    }
}
