//! Which segment of a log was written last, so that somebody notices when it is gone.
//!
//! A diary without its last page looks like one that ended a page earlier. A log finds out by itself what is missing
//! before its end, but not that there was more; so the newest segment is noted by its number, durably, before anything in
//! it counts as synced.
//!
//! State: the number noted, as it stands in the file `NEWEST`.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::atomic_file::{self, Magic, sync_folder};

const MAGIC: &Magic = b"QNEWEST1";

/// See the module's page.
#[derive(Debug)]
pub(crate) struct Newest {
    path: PathBuf,
    noted: Mutex<Option<u64>>,
}

impl Newest {
    /// As noted in this folder.
    pub(crate) fn read(folder: &Path) -> Self {
        let path = folder.join("NEWEST");
        let noted = Mutex::new(atomic_file::read(&path, MAGIC));
        Self { path, noted }
    }

    /// The number of the segment, if one was noted.
    pub(crate) fn number(&self) -> Option<u64> {
        *self.noted()
    }

    /// Something is written to this segment. Call it before anybody relies on that.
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

    /// The log itself gives this segment up. Call it before it does.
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
        // It changes after the file did, and in one step.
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
