//! The format marker: the file `FORMAT` in a data directory records the formats of its WAL and its tree, and its disk
//! version, which is the highest cluster version whose rows it may hold.
//!
//! A node reads the marker before it writes anything, and rejects a directory whose marker it does not know. Releases
//! up to c59d46f wrote no marker, so without one the formats are read from the files themselves.
//!
//! Those releases also ignore the marker. They delete `log/*.new` as files before they open the WAL or the tree, and
//! stop if that fails. Raising the disk version therefore first creates a *guard*, an empty directory with such a name,
//! and then replaces the marker. Either one records the version, and the next start restores the other. Both are
//! outside the tree, so they survive its repair.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use quorate_core::cluster::ClusterVersion;

use crate::atomic_file::sync_parent_dir;
use crate::disk::{DirectoryError, VERSION_GUARD, is_transient};
use crate::lsm;

const FILE: &str = "FORMAT";
/// Maximum bytes of an unknown marker that are read and shown.
const BYTES_MAX: u64 = 256;
/// The disk version that the guard records.
const GUARDED: ClusterVersion = ClusterVersion(2);
const _: () = assert!(ClusterVersion::LATEST.0 == GUARDED.0, "a new cluster version needs its own guard");

/// Rejects a data directory that has an unknown marker.
pub fn check(data_dir: &Path) -> Result<(), DirectoryError> {
    read(data_dir).map(drop)
}

/// Returns the disk version of a data directory.
fn disk_version(data_dir: &Path) -> Result<ClusterVersion, DirectoryError> {
    let guarded = guard(data_dir).is_dir().then_some(GUARDED);
    Ok(read(data_dir)?.max(guarded).unwrap_or(ClusterVersion::INITIAL))
}

/// Durably raises the disk version of an open data directory to at least `version`, and returns the result. The call
/// can be repeated after an error or a crash.
///
/// # Panics
/// If this release does not support `version`.
pub fn raise(data_dir: &Path, version: ClusterVersion) -> Result<ClusterVersion, DirectoryError> {
    assert!(version <= ClusterVersion::LATEST, "this release could not open the directory again");
    let version = version.max(disk_version(data_dir)?);
    let path = guard(data_dir);
    // A guard without its marker is synced again, because the attempt that created it may have failed before its sync.
    if version == GUARDED && !(path.is_dir() && read(data_dir)? == Some(version)) {
        let created = if path.is_dir() { Ok(()) } else { fs::create_dir(&path) };
        let synced = created.and_then(|()| sync_parent_dir(&path));
        synced.map_err(|source| DirectoryError::Io { operation: "create", path, source })?;
    }
    write(data_dir).map(|()| version)
}

/// Writes the marker into a data directory that was opened in the current formats, unless it is up to date.
pub fn write(data_dir: &Path) -> Result<(), DirectoryError> {
    let version = disk_version(data_dir)?;
    if read(data_dir)? == Some(version) {
        return Ok(());
    }
    match replace(data_dir, version) {
        // A full disk must not keep the node from serving reads. The next start writes the marker.
        Err(error) if is_transient(&error) => Ok(()),
        written => {
            written.map_err(|source| DirectoryError::Io { operation: "write", path: data_dir.join(FILE), source })
        }
    }
}

/// Returns whether a data directory has a marker, known or not.
pub(super) fn exists(data_dir: &Path) -> bool {
    data_dir.join(FILE).exists()
}

/// Names the formats of the WAL and the tree that this release writes.
pub(super) fn current() -> String {
    format!("log {}, tree {}", quorate_core::storage::wal::FORMAT, lsm::FORMAT)
}

fn text(version: ClusterVersion) -> String {
    if version == ClusterVersion::INITIAL { current() } else { format!("{}, cluster {}", current(), version.0) }
}

fn guard(data_dir: &Path) -> PathBuf {
    data_dir.join("log").join(VERSION_GUARD)
}

/// Returns the disk version in the marker, or `None` if there is no marker.
fn read(data_dir: &Path) -> Result<Option<ClusterVersion>, DirectoryError> {
    let path = data_dir.join(FILE);
    let mut found = Vec::new();
    match File::open(&path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut found)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(DirectoryError::Io { operation: "read", path, source }),
        Ok(_) => {}
    }
    let mut supported = (ClusterVersion::INITIAL.0..=ClusterVersion::LATEST.0).map(ClusterVersion);
    supported.find(|version| found.trim_ascii() == text(*version).as_bytes()).map(Some).ok_or_else(|| {
        let reason = format!(
            "its file {FILE} says \"{}\", and this release reads up to \"{}\"; nothing was changed; start the newer \
             release that wrote it",
            found.trim_ascii().escape_ascii(),
            text(ClusterVersion::LATEST),
        );
        let source = io::Error::new(ErrorKind::InvalidData, reason);
        DirectoryError::Io { operation: "use", path: data_dir.to_owned(), source }
    })
}

fn replace(data_dir: &Path, version: ClusterVersion) -> io::Result<()> {
    let (path, unfinished) = (data_dir.join(FILE), data_dir.join(format!("{FILE}-new")));
    let mut file = File::create(&unfinished)?;
    file.write_all(format!("{}\n", text(version)).as_bytes())?;
    file.sync_all()?;
    fs::rename(&unfinished, &path)?;
    sync_parent_dir(&path)
}
