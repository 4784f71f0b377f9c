//! Gradual deletion: returns the space of replaced tables in small steps, on a thread of its own.
//!
//! A table is deleted on whichever thread drops its last handle, which may be one that a client waits for.
//! Freeing a large file can also occupy the disk for tens of milliseconds, above all with the mount option `discard`,
//! and WAL syncs wait meanwhile. This thread therefore keeps the file open until it is unlinked, and then
//! shortens it piece by piece.
//!
//! This is best effort. After any failure, the file is deleted all at once.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::table::Table;
use crate::worker::{Priority, Worker};

pub(crate) const STEP_BYTES: u64 = 4 << 20;
/// How long a reader may keep a replaced table before it has to free the file itself.
pub(crate) const READER_WAIT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// See the module documentation. Dropping it deletes the remaining tables at once.
pub(crate) struct GradualDeletion {
    /// `None` if the thread could not be started.
    worker: Option<Worker<Table, ()>>,
    is_stopping: Arc<AtomicBool>,
}

impl GradualDeletion {
    pub(crate) fn start() -> Self {
        let is_stopping = Arc::new(AtomicBool::new(false));
        let must_hurry = Arc::clone(&is_stopping);
        let delete = move |table: Table| {
            let path = Arc::clone(&table.path);
            let _ = delete(&path, || drop(table), &must_hurry);
        };
        let worker = Worker::start("tree-delete", Priority::Background, Arc::new(|| {}), delete).ok();
        Self { worker, is_stopping }
    }

    /// Takes over a table that the tree no longer lists, unless one step would free it.
    pub(crate) fn add(&self, table: &Table) {
        let Some(worker) = self.worker.as_ref().filter(|_| table.metadata.disk_bytes > STEP_BYTES) else { return };
        while worker.take().is_some() {}
        worker.send(table.clone());
    }
}

impl Drop for GradualDeletion {
    fn drop(&mut self) {
        self.is_stopping.store(true, Relaxed);
    }
}

/// Shortens a file once `release`, or a reader after it, has unlinked it.
fn delete(path: &Path, release: impl FnOnce(), must_hurry: &AtomicBool) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    release();
    let released_at = Instant::now();
    while path.exists() && released_at.elapsed() < READER_WAIT && !must_hurry.load(Relaxed) {
        sleep(POLL_INTERVAL);
    }
    let metadata = file.metadata()?;
    // The contents are still needed if the file has any name, such as a hard link in an operator's copy.
    let mut bytes = if metadata.nlink() == 0 { metadata.len() } else { 0 };
    while bytes > 0 && !must_hurry.load(Relaxed) {
        let began = Instant::now();
        bytes = bytes.saturating_sub(STEP_BYTES);
        file.set_len(bytes)?;
        // Leave the disk to others for half of the time.
        sleep(began.elapsed());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn file_is_shortened_only_once_it_has_no_name() {
        const BYTES: u64 = 2 * STEP_BYTES + 1;
        for (is_unlinked, has_second_name, left) in [(true, false, 0), (true, true, BYTES), (false, false, BYTES)] {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("table");
            let file = File::create(&path).unwrap();
            file.set_len(BYTES).unwrap();
            if has_second_name {
                fs::hard_link(&path, folder.path().join("copy")).unwrap();
            }
            let release = || {
                if is_unlinked {
                    fs::remove_file(&path).unwrap();
                }
            };
            delete(&path, release, &AtomicBool::new(false)).unwrap();
            assert_eq!(file.metadata().unwrap().len(), left, "{is_unlinked} {has_second_name}");
        }
    }
}
