//! The format marker: the file `FORMAT` in a data directory records the formats of its WAL and its tree, and its disk
//! version, which is the highest cluster version whose rows it may hold.
//!
//! A node reads the marker before it writes anything, and rejects a directory whose marker it does not know. Releases
//! up to c59d46f wrote no marker, so without one the formats are read from the files themselves.
//!
//! Those releases also ignore the marker. They delete `log/*.new` as files before they open the WAL or the tree, and
//! stop if that fails. Raising the disk version therefore first creates a *guard*, an empty directory with such a name,
//! and then replaces the marker. Either one records the version, and the next start restores the other. Both are
//! outside the tree, so they survive its repair. Each version has its own guard, and a release spares only those that it
//! knows.
//!
//! Release 8616ce8 accepts only the exact text, so the marker has no checksum, and one flipped bit can make it name a
//! newer format. The checksummed file `FORMAT.copy` tells the two apart. Every later release must write it first.
//!
//! | copy | marker | result |
//! |---|---|---|
//! | unknown formats | any | refused: a newer release wrote it |
//! | any other | known formats | accepted, unless a flipped bit has swapped versions 2 and 3; 8616ce8 does not update the copy |
//! | known formats, or missing | missing, or not what a newer release would write | restored from the copy and the guard |
//! | known formats | newer formats | refused as damaged; a wrong repair could not be undone, so the operator deletes it |
//! | missing | newer formats | refused: either cause is possible |
//! | damaged | unknown | refused: either cause is possible |

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use quorate_core::cluster::ClusterVersion;
use quorate_core::storage::wal;
use rustix::io::Errno;

use crate::atomic_file::{self, Magic, sync_parent_dir};
use crate::log::disk::{DirectoryError, VERSION_GUARDS, is_transient};
use crate::tree::lsm;

const FILE: &str = "FORMAT";
const COPY: &str = "FORMAT.copy";
const COPY_MAGIC: &Magic = b"QFORMAT1";
/// Maximum bytes of an unknown marker that are read and shown.
const BYTES_MAX: u64 = 256;
const _: () =
    assert!(ClusterVersion::LATEST.0 == VERSION_GUARDS[VERSION_GUARDS.len() - 1].0, "a new version needs a guard");

/// What the marker and its copy say.
struct Marker {
    /// The disk version, if either file records one.
    version: Option<ClusterVersion>,
    /// Whether the marker exists and differs from every text that this release writes.
    is_damaged: bool,
    /// Whether both files are intact and agree.
    is_complete: bool,
}

impl Marker {
    fn is_up_to_date(&self, version: ClusterVersion) -> bool {
        self.is_complete && self.version == Some(version)
    }
}

/// Rejects a data directory whose marker may be that of a newer release.
pub fn check(data_dir: &Path) -> Result<(), DirectoryError> {
    read(data_dir).map(drop)
}

/// Returns the disk version of a data directory.
pub fn disk_version(data_dir: &Path) -> Result<ClusterVersion, DirectoryError> {
    let guarded = guards(data_dir).filter(|(_, path)| path.is_dir()).map(|(version, _)| version).max();
    Ok(read(data_dir)?.version.max(guarded).unwrap_or(ClusterVersion::INITIAL))
}

/// Durably raises the disk version of an open data directory to at least `version`, and returns the result. The call
/// can be repeated after an error or a crash.
///
/// # Panics
/// If this release does not support `version`.
pub fn raise(data_dir: &Path, version: ClusterVersion) -> Result<ClusterVersion, DirectoryError> {
    assert!(version <= ClusterVersion::LATEST, "this release could not open the directory again");
    let version = version.max(disk_version(data_dir)?);
    // A guard without its marker is synced again, because the attempt that created it may have failed before its sync.
    if let Some((_, path)) = guards(data_dir).find(|(guarded, _)| *guarded == version)
        && !(path.is_dir() && read(data_dir)?.is_up_to_date(version))
    {
        let created = if path.is_dir() { Ok(()) } else { fs::create_dir(&path) };
        let synced = created.and_then(|()| sync_parent_dir(&path));
        synced.map_err(|source| DirectoryError::Io { operation: "create", path, source })?;
    }
    write(data_dir).map(|()| version)
}

/// Writes the marker into a data directory that was opened in the current formats, unless it is up to date.
pub(crate) fn write(data_dir: &Path) -> Result<(), DirectoryError> {
    let version = disk_version(data_dir)?;
    if read(data_dir)?.is_up_to_date(version) {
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

/// Returns which of the marker and its copy are damaged. [`write()`] restores them.
pub(crate) fn damaged_files(data_dir: &Path) -> impl Iterator<Item = PathBuf> {
    // `check` reports a marker that cannot be restored.
    let marker = read(data_dir).is_ok_and(|marker| marker.is_damaged).then(|| data_dir.join(FILE));
    marker.into_iter().chain(Some(data_dir.join(COPY)).filter(|copy| atomic_file::is_damaged(copy, COPY_MAGIC)))
}

/// Returns whether a data directory has a marker, known or not.
pub(crate) fn exists(data_dir: &Path) -> bool {
    data_dir.join(FILE).exists()
}

/// Names the formats of the WAL and the tree that this release writes.
pub(crate) fn current() -> String {
    format!("log {}, tree {}", wal::FORMAT, lsm::FORMAT)
}

fn text(version: ClusterVersion) -> String {
    if version == ClusterVersion::INITIAL { current() } else { format!("{}, cluster {}", current(), version.0) }
}

fn guards(data_dir: &Path) -> impl Iterator<Item = (ClusterVersion, PathBuf)> {
    VERSION_GUARDS.into_iter().map(|(version, name)| (ClusterVersion(version), data_dir.join("log").join(name)))
}

/// Reads both files, and applies the table in the module documentation.
fn read(data_dir: &Path) -> Result<Marker, DirectoryError> {
    let refuse = |reason: String| {
        let source = io::Error::new(ErrorKind::InvalidData, reason);
        Err(DirectoryError::Io { operation: "use", path: data_dir.to_owned(), source })
    };
    let limit = || format!("this release reads up to \"{}\"; nothing was changed", text(ClusterVersion::LATEST));
    let copy: Option<String> = atomic_file::read(&data_dir.join(COPY), COPY_MAGIC);
    let copied = copy.as_ref().and_then(|copy| version_named_by(copy.as_bytes()));
    if let (Some(copy), None) = (&copy, copied) {
        let (copy, limit) = (copy.escape_debug(), limit());
        return refuse(format!("its file {COPY} says \"{copy}\", and {limit}; start the newer release that wrote it"));
    }
    let Some(found) = read_text(data_dir)? else {
        return Ok(Marker { version: copied, is_damaged: false, is_complete: false });
    };
    let (named, shown) = (version_named_by(found.trim_ascii()), found.trim_ascii().escape_ascii());
    if found.strip_suffix(b"\n").and_then(version_named_by).is_some() {
        if let Some(version) = version_before_flip(data_dir, named, copied) {
            return Ok(Marker { version: Some(version), is_damaged: true, is_complete: false });
        }
        return Ok(Marker { version: named, is_damaged: false, is_complete: named == copied });
    }
    let is_copy_damaged = copy.is_none() && data_dir.join(COPY).exists();
    if named.is_some() || !(is_copy_damaged || may_be_newer(found.trim_ascii())) {
        // A truncated marker can name a lower version than the disk has.
        return Ok(Marker { version: named.max(copied), is_damaged: true, is_complete: false });
    }
    let remedy = format!("delete {FILE}, and the next start restores it");
    refuse(match copy {
        Some(copy) => format!(
            "its file {FILE} is damaged: it says \"{shown}\", but its checksummed copy says \"{copy}\"; nothing was \
             changed; {remedy}"
        ),
        None => format!(
            "its file {FILE} says \"{shown}\", and {}; if a newer release has run on this directory, start that \
             release; otherwise the file is damaged: {remedy}",
            limit()
        ),
    })
}

/// Returns the true version if one flipped bit has turned the marker of version 2 into that of version 3, or back.
/// Version 3 is recorded by its guard, then by the copy and last by the marker, so no crash leaves these states.
///
/// No other two markers differ in one bit. A flip makes that of version 4 a newer format, or no marker at all.
fn version_before_flip(
    data_dir: &Path,
    named: Option<ClusterVersion>,
    copied: Option<ClusterVersion>,
) -> Option<ClusterVersion> {
    let (two, three) = (ClusterVersion(2), ClusterVersion(3));
    let is_guarded = guards(data_dir).any(|(version, path)| version == three && path.is_dir());
    if named == Some(three) {
        // The copy is ahead of the marker after a crash on the way to version 4.
        return (!is_guarded && copied < Some(three)).then_some(two);
    }
    let is_lowered = if is_guarded { copied.is_none() } else { copied == Some(three) };
    (named == Some(two) && is_lowered).then_some(three)
}

/// Returns the content of the marker, or `None` if there is no marker.
fn read_text(data_dir: &Path) -> Result<Option<Vec<u8>>, DirectoryError> {
    let (path, mut found) = (data_dir.join(FILE), Vec::new());
    match File::open(&path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut found)) {
        Ok(_) => Ok(Some(found)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        // A bad sector is damage like any other.
        Err(error) if Errno::from_io_error(&error) == Some(Errno::IO) => Ok(Some(Vec::new())),
        Err(source) => Err(DirectoryError::Io { operation: "read", path, source }),
    }
}

/// Returns the disk version that has exactly this text, if this release supports it.
fn version_named_by(found: &[u8]) -> Option<ClusterVersion> {
    let mut supported = (ClusterVersion::INITIAL.0..=ClusterVersion::LATEST.0).map(ClusterVersion);
    supported.find(|version| found == text(*version).as_bytes())
}

/// Returns whether the first line is a well-formed marker that has a higher number than ours, or more lines after it.
fn may_be_newer(found: &[u8]) -> bool {
    let found = String::from_utf8_lossy(found);
    let mut lines = found.lines();
    let mut fields = lines.next().unwrap_or_default().splitn(3, ", ");
    let ours = [("log ", wal::FORMAT.into()), ("tree ", lsm::FORMAT), ("cluster ", ClusterVersion::LATEST.0)];
    let is_higher = ours.map(|(name, ours)| match fields.next() {
        Some(field) => Some(field.strip_prefix(name)?.parse::<u32>().ok()? > ours),
        None => (name == "cluster ").then_some(false),
    });
    !is_higher.contains(&None) && (is_higher.contains(&Some(true)) || lines.next().is_some())
}

fn replace(data_dir: &Path, version: ClusterVersion) -> io::Result<()> {
    let (path, unfinished) = (data_dir.join(FILE), data_dir.join(format!("{FILE}-new")));
    atomic_file::replace(&data_dir.join(COPY), COPY_MAGIC, &text(version))?;
    sync_parent_dir(&path)?;
    let mut file = File::create(&unfinished)?;
    file.write_all(format!("{}\n", text(version)).as_bytes())?;
    file.sync_all()?;
    fs::rename(&unfinished, &path)?;
    sync_parent_dir(&path)
}
