//! Incremental sync: flushes a table file to disk while it is being written.
//!
//! The LSM library writes a whole table to the page cache and syncs it at the end. That is tens of megabytes at once,
//! and until the disk has absorbed them every log sync, and so every client write, has to wait. A helper thread
//! therefore syncs the partial file repeatedly.
//!
//! This is best effort. If an incremental sync fails, the library still syncs the whole table and sees the same error.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

/// Approximate maximum of unsynced bytes per table.
const MAX_UNSYNCED_BYTES: u64 = 1 << 20;
/// How often the file size is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Syncs a file as it grows, until it is dropped.
pub(super) struct IncrementalSync(Option<(Sender<()>, JoinHandle<()>)>);

impl IncrementalSync {
    pub(super) fn start(path: &Path) -> Self {
        Self::with(path, File::sync_data)
    }

    fn with(path: &Path, sync: impl Fn(&File) -> io::Result<()> + Send + 'static) -> Self {
        let Ok(file) = File::open(path) else { return Self(None) };
        let (stop, stopped) = channel::<()>();
        let sync_loop = move || {
            let mut synced = 0;
            while stopped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let bytes = file.metadata().map_or(0, |metadata| metadata.len());
                if bytes >= synced + MAX_UNSYNCED_BYTES && sync(&file).is_ok() {
                    synced = bytes;
                }
            }
        };
        Self(Builder::new().name("tree-sync".to_owned()).spawn(sync_loop).ok().map(|thread| (stop, thread)))
    }
}

impl Drop for IncrementalSync {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            // The panic hook has already reported any panic.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_is_synced_each_time_that_it_has_grown_enough() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (report, synced) = channel();
        let _sync = IncrementalSync::with(file.path(), move |file| {
            report.send(file.metadata()?.len()).unwrap();
            Ok(())
        });
        for bytes in [MAX_UNSYNCED_BYTES, 3 * MAX_UNSYNCED_BYTES] {
            file.as_file().set_len(bytes - 1).and_then(|()| file.as_file().set_len(bytes)).unwrap();
            assert!(synced.recv_timeout(Duration::from_secs(120)).unwrap() >= bytes - 1);
        }
    }
}
