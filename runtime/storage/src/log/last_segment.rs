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

use crate::atomic_file::{self, Magic, sync_parent_dir};

pub(crate) const FILE: &str = "NEWEST";
pub(crate) const MAGIC: &Magic = b"QNEWEST1";

/// The `NEWEST` file and its cached content.
#[derive(Debug)]
pub(crate) struct LastSegmentMarker {
    path: PathBuf,
    recorded: Mutex<Option<u64>>,
}

impl LastSegmentMarker {
    /// Reads the marker from `directory`.
    pub(crate) fn read(directory: &Path) -> Self {
        let path = directory.join(FILE);
        let recorded = Mutex::new(atomic_file::read(&path, MAGIC));
        Self { path, recorded }
    }

    /// Returns the recorded segment number, if any.
    pub(crate) fn number(&self) -> Option<u64> {
        *self.recorded()
    }

    /// Records that segment `number` has been written to. Call this before the write is acknowledged.
    pub(crate) fn record_write(&self, number: u64) -> io::Result<()> {
        let mut recorded = self.recorded();
        if recorded.is_some_and(|recorded| recorded >= number) {
            return Ok(());
        }
        atomic_file::replace(&self.path, MAGIC, &number)?;
        sync_parent_dir(&self.path)?;
        *recorded = Some(number);
        Ok(())
    }

    /// Clears the marker if it names segment `number`. Call this before the log deletes or recycles that segment.
    pub(crate) fn clear_if_last(&self, number: u64) -> io::Result<()> {
        let mut recorded = self.recorded();
        if *recorded != Some(number) {
            return Ok(());
        }
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => sync_parent_dir(&self.path)?,
        }
        *recorded = None;
        Ok(())
    }

    fn recorded(&self) -> MutexGuard<'_, Option<u64>> {
        // Poisoning is harmless: the value is updated in a single assignment, after the file.
        self.recorded.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_segment_is_recorded_until_it_is_released() {
        let directory = tempfile::tempdir().unwrap();
        let marker = LastSegmentMarker::read(directory.path());
        assert_eq!(marker.number(), None);
        for number in [3, 4, 2] {
            marker.record_write(number).unwrap();
        }
        assert_eq!(LastSegmentMarker::read(directory.path()).number(), Some(4));
        marker.clear_if_last(3).unwrap();
        assert_eq!(LastSegmentMarker::read(directory.path()).number(), Some(4));
        marker.clear_if_last(4).unwrap();
        assert_eq!((marker.number(), LastSegmentMarker::read(directory.path()).number()), (None, None));
    }
}
