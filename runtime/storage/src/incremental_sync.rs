//! Tables reach the disk while they are written.
//!
//! A tap that drips into the drain instead of a bucket that is emptied into it. The library writes a whole table into the memory of
//! the system and syncs it at the end: tens of megabytes at once, and for as long as the disk takes them every sync of the log waits,
//! and every write of a client with it. So somebody stands beside, and syncs what has come so far again and again.
//!
//! It is a courtesy: where it fails, the library syncs the table as a whole, and meets the same trouble.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

/// So much of a table may wait in memory, roughly.
const WAITING_BYTES: u64 = 1 << 20;
/// It is looked so often how much that is.
const PAUSE: Duration = Duration::from_millis(2);

/// Does something that writes files, these one after the other.
pub(super) fn synced_meanwhile<T>(files: impl Iterator<Item = PathBuf> + Send, write: impl FnOnce() -> T) -> T {
    beside(files, File::sync_data, write)
}

fn beside<T>(
    mut files: impl Iterator<Item = PathBuf> + Send,
    sync: impl Fn(&File) -> io::Result<()> + Send,
    write: impl FnOnce() -> T,
) -> T {
    let (end, ended) = channel::<()>();
    let look = move || {
        let (mut next, mut open) = (files.next(), None);
        while ended.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
            if let Some(file) = next.as_ref().and_then(|path| File::open(path).ok()) {
                (next, open) = (files.next(), Some((file, 0)));
            }
            let Some((file, synced)) = &mut open else { continue };
            let Ok(bytes) = file.metadata().map(|metadata| metadata.len()) else { continue };
            if bytes >= *synced + WAITING_BYTES && sync(file).is_ok() {
                *synced = bytes;
            }
        }
    };
    thread::scope(|scope| {
        // Without a thread to spare it goes as it would without any.
        let _ = thread::Builder::new().name("tree-sync".to_owned()).spawn_scoped(scope, look);
        let written = write();
        drop(end);
        written
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::io::Write;

    #[test]
    fn each_file_is_synced_before_it_is_whole() {
        let folder = tempfile::tempdir().unwrap();
        let path = |number: u32| folder.path().join(number.to_string());
        let (said, synced) = channel();
        let sync = move |file: &File| {
            said.send(file.metadata()?.len()).unwrap();
            Ok(())
        };
        let written = beside((1..).map(path), sync, || {
            for number in 1..=3 {
                let mut file = File::create(path(number)).unwrap();
                for pieces in 1..=3 {
                    file.write_all(&vec![0; WAITING_BYTES as usize]).unwrap();
                    assert_eq!(synced.recv(), Ok(pieces * WAITING_BYTES), "file {number}");
                }
            }
            "done"
        });
        assert_eq!((written, fs::read_dir(folder.path()).unwrap().count()), ("done", 3));
    }

    #[test]
    fn what_fails_ends_as_it_would_alone() {
        let nothing = || synced_meanwhile(std::iter::empty(), || panic!("as the library does"));
        assert!(std::panic::catch_unwind(nothing).is_err());
    }
}
