//! The format marker: the file `FORMAT` in a data directory records the formats of its WAL and its tree.
//!
//! A node reads the marker before it writes anything, and rejects a directory whose marker it does not know. Releases
//! up to c59d46f wrote no marker, so without one the formats are read from the files themselves.
//!
//! A release that introduces a format must do two things, durably, before it writes anything in that format:
//!
//! 1. Replace the marker.
//! 2. Move the WAL elsewhere and put a regular file named `log` in its place. Releases 303aaef and c59d46f ignore the
//!    marker, but they stop without writing when they cannot create that directory.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::Path;

use crate::atomic_file::sync_parent_dir;
use crate::disk::{DirectoryError, is_transient};
use crate::lsm;

const FILE: &str = "FORMAT";
/// Maximum bytes of an unknown marker that are read and shown.
const BYTES_MAX: u64 = 256;

/// Rejects a data directory that has an unknown marker.
pub fn check(data_dir: &Path) -> Result<(), DirectoryError> {
    let path = data_dir.join(FILE);
    let mut found = Vec::new();
    match File::open(&path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut found)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(source) => Err(DirectoryError::Io { operation: "read", path, source }),
        Ok(_) if found.trim_ascii() == current().as_bytes() => Ok(()),
        Ok(_) => {
            let reason = format!(
                "its file {FILE} says \"{}\", and this release reads \"{}\"; nothing was changed; start the newer \
                 release that wrote it",
                found.trim_ascii().escape_ascii(),
                current(),
            );
            let source = io::Error::new(ErrorKind::InvalidData, reason);
            Err(DirectoryError::Io { operation: "use", path: data_dir.to_owned(), source })
        }
    }
}

/// Returns whether a data directory has a marker, known or not.
pub(super) fn exists(data_dir: &Path) -> bool {
    data_dir.join(FILE).exists()
}

/// Writes the marker into a data directory that was opened in the current formats, unless it already has one.
pub fn write(data_dir: &Path) -> Result<(), DirectoryError> {
    let (path, unfinished) = (data_dir.join(FILE), data_dir.join(format!("{FILE}-new")));
    if exists(data_dir) {
        return Ok(());
    }
    let write = || {
        let mut file = File::create(&unfinished)?;
        file.write_all(format!("{}\n", current()).as_bytes())?;
        file.sync_all()?;
        fs::rename(&unfinished, &path)?;
        sync_parent_dir(&path)
    };
    match write() {
        // A full disk must not keep the node from serving reads. The next start writes the marker.
        Err(error) if is_transient(&error) => Ok(()),
        written => written.map_err(|source| DirectoryError::Io { operation: "write", path, source }),
    }
}

/// Returns the marker text for the formats that this release writes.
pub(super) fn current() -> String {
    format!("log {}, tree {}", quorate_core::storage::wal::FORMAT, lsm::FORMAT)
}
