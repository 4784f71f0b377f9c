//! Incremental sync: flushes table files to disk while they are being written.
//!
//! The LSM library writes a whole table to the page cache and syncs it at the end. That is tens of megabytes at once,
//! and until the disk has absorbed them every log sync, and so every client write, has to wait. A helper thread
//! therefore syncs the partial file repeatedly.
//!
//! This is best effort. If an incremental sync fails, the library still syncs the whole table and sees the same error.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

/// Approximate maximum of unsynced bytes per table.
const MAX_UNSYNCED_BYTES: u64 = 1 << 20;
/// How often the file size is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How many names are watched for new files, and how many files for growth. A flush and a compaction take their names from
/// one sequence, and each skips one when it starts.
const WATCHED_FILES: usize = 4;

/// Runs `write`, which creates some of `files` in order, and syncs each file as it grows.
pub(crate) fn with_incremental_sync<T>(files: impl Iterator<Item = PathBuf> + Send, write: impl FnOnce() -> T) -> T {
    with_sync_thread(files, File::sync_data, write)
}

fn with_sync_thread<T>(
    mut files: impl Iterator<Item = PathBuf> + Send,
    sync: impl Fn(&File) -> io::Result<()> + Send,
    write: impl FnOnce() -> T,
) -> T {
    let (done_sender, done) = channel::<()>();
    let sync_loop = move || {
        let (mut expected, mut open) = (VecDeque::new(), VecDeque::new());
        while done.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            expected.extend(files.by_ref().take(WATCHED_FILES - expected.len()));
            if let Some((at, file)) =
                expected.iter().enumerate().find_map(|(at, path)| Some((at, File::open(path).ok()?)))
            {
                expected.drain(..=at);
                open.push_front((file, 0));
                open.truncate(WATCHED_FILES);
            }
            for (file, synced) in &mut open {
                let bytes = file.metadata().map_or(0, |metadata| metadata.len());
                if bytes >= *synced + MAX_UNSYNCED_BYTES && sync(file).is_ok() {
                    *synced = bytes;
                }
            }
        }
    };
    thread::scope(|scope| {
        // If the thread cannot be spawned, write without incremental syncs.
        let _ = thread::Builder::new().name("tree-sync".to_owned()).spawn_scoped(scope, sync_loop);
        let written = write();
        drop(done_sender);
        written
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::io::Write;

    #[test]
    fn each_file_is_synced_while_it_is_written() {
        let folder = tempfile::tempdir().unwrap();
        let path = |number: u32| folder.path().join(number.to_string());
        let (sync_sender, synced) = channel();
        let sync = move |file: &File| {
            sync_sender.send(file.metadata()?.len()).unwrap();
            Ok(())
        };
        let written = with_sync_thread((1..).map(path), sync, || {
            let mut files = [1, 3, 4].map(|number| (number, File::create(path(number)).unwrap()));
            for pieces in 1..=3 {
                for (number, file) in &mut files {
                    file.write_all(&vec![0; MAX_UNSYNCED_BYTES as usize]).unwrap();
                    assert_eq!(synced.recv(), Ok(pieces * MAX_UNSYNCED_BYTES), "file {number}");
                }
            }
            "done"
        });
        assert_eq!((written, fs::read_dir(folder.path()).unwrap().count()), ("done", 3));
    }

    #[test]
    fn panic_in_write_propagates() {
        let panicking_write =
            || with_incremental_sync(std::iter::empty(), || panic!("simulated panic in the LSM library"));
        assert!(std::panic::catch_unwind(panicking_write).is_err());
    }
}
