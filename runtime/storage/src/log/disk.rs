//! File-backed [`Disk`] for the write-ahead log: a directory of segment files.
//!
//! Each segment is a file named `SEQUENCE-SALT-SIZE.wal` (hexadecimal), readable only by its owner. It is created with
//! the extension `.new`, filled with zeros, synced and renamed, and then the directory is synced. A listed segment is
//! therefore always complete, and later syncs need not update the file size or block map. The zeros are actually
//! written because preallocated blocks are flagged as unwritten, and clearing that flag is another metadata update.
//!
//! Large values are written in place with one `writev`. Small chunks are first gathered into one buffer, because
//! copying a few hundred bytes is cheaper than another `iovec` entry. Short and interrupted writes are continued. The
//! full I/O error is kept for the operator ([`FileDisk::last_failure`]).
//!
//! A sync succeeds only if the file is still at its path, so no write is acknowledged into a directory that was
//! deleted, moved or replaced while the node was running.
//!
//! The number of the newest segment is recorded in the file `NEWEST`. Without it, a log that lost its last segment
//! would look complete.
//!
//! State: one open file, for the most recently used segment. Only one process may use the directory: the lock is on the
//! directory itself, so it holds under any path and even if files in it are deleted. Each thread may have its own
//! handle ([`FileDisk::clone_handle`]).

use std::fmt;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, IoSlice, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::storage::wal::{Disk, DiskError, SegmentId};
use tracing::warn;

use super::last_segment::LastSegmentMarker;
use super::reserve::fill_holes;
use crate::alarms::{AlarmKind, Alarms};
use crate::atomic_file::sync_parent_dir;

/// The entries in a log directory that keep older releases from opening it, by disk version. The module `marker`
/// creates them.
pub(crate) const VERSION_GUARDS: [(u32, &str); 3] =
    [(2, "cluster-version-2.new"), (3, "cluster-version-3.new"), (4, "cluster-version-4.new")];
/// A similar entry for the RocksDB engine. The module `disk_engine` creates it.
pub(crate) const ROCKSDB_GUARD: &str = "engine-rocksdb.new";
/// Chunks up to this length are gathered in one buffer before they are written.
const GATHER_BYTES_MAX: usize = 2_048;
/// Chunk size for zero-filling a segment. Each chunk is synced separately, because log writes stall while the disk is
/// flushing one.
const ZERO_FILL_CHUNK_BYTES: usize = 1 << 20;

/// An exclusive lock on a directory, held until dropped.
///
/// It consists of two locks. The lock on the directory itself holds regardless of what happens to the files in it. The
/// lock file `LOCK` identifies the holder.
#[derive(Debug)]
pub struct DirectoryLock {
    /// The locks are released when these files are closed, including when the process is killed.
    _file: File,
    _directory: File,
}

/// The reason why a directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// Another process is using the directory. Nothing was modified.
    #[error("{} is in use by another process ({holder}); stop it, or choose another data directory", path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
        /// The contents of the lock file, which identify the other process.
        holder: String,
    },
    /// A file system operation failed.
    #[error("cannot {operation} {}: {source}", path.display())]
    Io {
        /// The operation that failed.
        operation: &'static str,
        /// The affected file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The newest log segment is missing, and its contents are unknown.
    #[error("the log in {} is missing its newest segment (number {number}), which may have held acknowledged state; restore the \
         file, or replace this member", path.display())]
    NewestMissing {
        /// The directory.
        path: PathBuf,
        /// The sequence number of the missing segment.
        number: u64,
    },
    /// The directory was deleted, moved or replaced while this process was using it.
    #[error("{} was deleted, moved or replaced while this process was using it. Restore the original directory, then \
         restart the node", path.display())]
    Exchanged {
        /// The directory.
        path: PathBuf,
    },
}

impl DirectoryError {
    /// Returns whether the error means that acknowledged data was lost.
    pub fn is_data_loss(&self) -> bool {
        matches!(self, Self::NewestMissing { .. })
    }

    /// Returns whether the error is transient: a retry will succeed once disk space, memory or a file descriptor is
    /// available.
    pub fn is_resource_exhausted(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_transient(source))
    }
}

/// Detects when a directory is deleted, moved or replaced. Changes to the files inside it are allowed.
#[derive(Debug, Default)]
pub struct DirectoryGuard(Vec<(PathBuf, File)>);

impl DirectoryGuard {
    /// Records the current identity of the directory at `path`.
    ///
    /// # Errors
    /// Fails if the directory cannot be opened.
    pub fn add(&mut self, path: &Path) -> Result<(), DirectoryError> {
        let opened = File::open(path);
        let file = opened.map_err(|source| DirectoryError::Io { operation: "open", path: path.to_owned(), source })?;
        self.0.push((path.to_owned(), file));
        Ok(())
    }

    /// Checks that each path still refers to the same directory.
    ///
    /// # Errors
    /// Returns [`DirectoryError::Exchanged`] if one does not: data written by this process would not be found at that
    /// path.
    pub fn check(&self) -> Result<(), DirectoryError> {
        let replaced = self.0.iter().find(|(path, file)| !is_at_path(file, path));
        replaced.map_or(Ok(()), |(path, _)| Err(DirectoryError::Exchanged { path: path.clone() }))
    }
}

/// Returns whether `path` refers to the open `file`. Returns `true` if that cannot be determined right now.
fn is_at_path(file: &File, path: &Path) -> bool {
    // Request only the device and inode numbers. On Linux 6.13 and later, querying a file's timestamps makes the kernel
    // record the next change with nanosecond precision. Every log write would then go through the journal, which makes
    // commits 50% slower.
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{AtFlags, CWD, Statx, StatxFlags, statx};
        let identity = |of: Statx| (of.stx_dev_major, of.stx_dev_minor, of.stx_ino);
        if let Ok(by_path) = statx(CWD, path, AtFlags::empty(), StatxFlags::INO)
            && let Ok(by_handle) = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::INO)
        {
            return identity(by_path) == identity(by_handle);
        }
    }
    match (fs::metadata(path), file.metadata()) {
        #[cfg(unix)]
        (Ok(by_path), Ok(by_handle)) => {
            use std::os::unix::fs::MetadataExt;
            (by_path.dev(), by_path.ino()) == (by_handle.dev(), by_handle.ino())
        }
        (Err(error), _) => error.kind() != ErrorKind::NotFound && error.kind() != ErrorKind::NotADirectory,
        _ => true,
    }
}

/// Returns whether an error only means that disk space, file descriptors or memory ran out. Nothing was modified, and a
/// later retry can succeed.
pub(crate) fn is_transient(error: &io::Error) -> bool {
    // `EMFILE`, `ENFILE` and `ENOMEM`, matched by their raw error numbers instead of by `ErrorKind`.
    const EXHAUSTED_ERRNOS: [i32; 3] = [24, 23, 12];
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge)
        || error.raw_os_error().is_some_and(|number| EXHAUSTED_ERRNOS.contains(&number))
}

impl DirectoryLock {
    /// Locks a directory and its `LOCK` file. If the directory is already locked, the error identifies the holder.
    pub fn acquire(directory: &Path) -> Result<Self, DirectoryError> {
        let path = directory.join("LOCK");
        let io_error = |operation, source| DirectoryError::Io { operation, path: path.clone(), source };
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        restrict_to_owner(&mut options);
        let mut file = options.open(&path).map_err(|error| io_error("open", error))?;
        let directory_file = File::open(directory).map_err(|error| io_error("open", error))?;
        for lock in [&directory_file, &file] {
            match lock.try_lock() {
                Ok(()) => {}
                Err(TryLockError::WouldBlock) => {
                    let mut holder = String::new();
                    // The holder's name only improves the message, so a read error is ignored.
                    let _ = (&file).take(64).read_to_string(&mut holder);
                    let holder = holder.trim().to_owned();
                    return Err(DirectoryError::InUse { path: directory.to_owned(), holder });
                }
                Err(TryLockError::Error(error)) => return Err(io_error("lock", error)),
            }
        }
        let holder_line = format!("process {}\n", std::process::id());
        match file.set_len(0).and_then(|()| file.write_all(holder_line.as_bytes())) {
            // A full disk must not prevent reads, and the holder's name is only informational.
            Err(error) if !is_transient(&error) => return Err(io_error("write", error)),
            _ => {}
        }
        Ok(Self { _file: file, _directory: directory_file })
    }

    /// Returns whether any process holds the directory's lock. Does not create or write any file.
    pub fn is_held(directory: &Path) -> bool {
        let file = File::open(directory.join("LOCK"));
        file.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }
}

/// The details of a failed disk operation.
#[derive(Debug)]
pub struct Failure {
    /// The operation that failed.
    pub operation: &'static str,
    /// The affected file.
    pub path: PathBuf,
    /// The underlying I/O error.
    pub error: io::Error,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot {} {}: {}", self.operation, self.path.display(), self.error)
    }
}

/// The segments of one log, stored as files in a directory.
#[derive(Debug)]
pub struct FileDisk {
    directory: Arc<Directory>,
    open: Option<(SegmentId, File, PathBuf)>,
    failure: Option<Failure>,
    gathered: Vec<u8>,
}

#[derive(Debug)]
struct Directory {
    path: PathBuf,
    /// The open directory, used to make renames durable.
    handle: File,
    _lock: DirectoryLock,
    newest: LastSegmentMarker,
    alarms: Alarms,
}

impl FileDisk {
    /// Opens and locks a directory, creating it if necessary. Removes incomplete segments left by a crash.
    /// Later disk failures are raised on `alarms`.
    pub fn open(path: &Path, alarms: &Alarms) -> Result<Self, DirectoryError> {
        let io_error = |operation, source| DirectoryError::Io { operation, path: path.to_owned(), source };
        make_directory(path).map_err(|error| io_error("create", error))?;
        let lock = DirectoryLock::acquire(path)?;
        for entry in fs::read_dir(path).map_err(|error| io_error("list", error))? {
            let entry = entry.map_err(|error| io_error("list", error))?.path();
            let is_guard =
                VERSION_GUARDS.iter().any(|(_, name)| entry.ends_with(name)) || entry.ends_with(ROCKSDB_GUARD);
            if entry.extension().is_some_and(|extension| extension == "new") && !is_guard {
                fs::remove_file(&entry).map_err(|error| io_error("clean up", error))?;
            }
        }
        let handle = File::open(path).map_err(|error| io_error("open", error))?;
        let (newest, alarms) = (LastSegmentMarker::read(path), alarms.clone());
        let directory = Directory { path: path.to_owned(), handle, _lock: lock, newest, alarms };
        let mut disk = Self { directory: Arc::new(directory), open: None, failure: None, gathered: Vec::new() };
        // The error is ignored here because the next caller of `list` reports it.
        let segments = disk.list().unwrap_or_default();
        for path in segments.iter().map(|segment| disk.path(*segment, "wal")) {
            // A copy of a segment may be sparse. The deletes that free a full disk need its blocks.
            if let Err(error) = fill_holes(&path) {
                warn!(ev = "disk.low", "cannot allocate {}: {error}; writes to it need free space", path.display());
            }
        }
        let exists = |number: &u64| segments.iter().any(|segment| segment.sequence == *number);
        match disk.directory.newest.number().filter(|number| !exists(number)) {
            Some(number) => Err(DirectoryError::NewestMissing { path: path.to_owned(), number }),
            None => Ok(disk),
        }
    }

    /// Returns another handle to the same directory, for use by another thread. The lock is released when the last
    /// handle is dropped.
    #[must_use]
    pub fn clone_handle(&self) -> Self {
        Self { directory: Arc::clone(&self.directory), open: None, failure: None, gathered: Vec::new() }
    }

    /// Returns the most recent failure on this handle, if any. It has the details for the operator that [`DiskError`]
    /// lacks.
    pub fn last_failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    fn path(&self, segment: SegmentId, extension: &str) -> PathBuf {
        self.directory.path.join(format!("{segment}.{extension}"))
    }

    /// Returns the file of a segment, opening it if necessary.
    fn file(&mut self, segment: SegmentId) -> Result<(&mut File, &Path), DiskError> {
        if self.open.as_ref().is_none_or(|(open, ..)| *open != segment) {
            let path = self.path(segment, "wal");
            let opened = OpenOptions::new().read(true).write(true).open(&path);
            let file = opened.map_err(|error| self.record_failure("open", path.clone(), error))?;
            self.open = Some((segment, file, path));
        }
        let (_, file, path) = self.open.as_mut().expect("the segment file was just opened");
        Ok((file, path))
    }

    fn record_failure(&mut self, operation: &'static str, path: PathBuf, error: io::Error) -> DiskError {
        let kind = match error.kind() {
            _ if is_transient(&error) => DiskError::Full,
            ErrorKind::NotFound => DiskError::Missing,
            // After any other error, the outcome of the operation is unknown.
            _ => DiskError::Io,
        };
        // Writing goes on if a segment cannot be deleted, or the periodic check cannot list them.
        if kind != DiskError::Full && !matches!(operation, "delete" | "list") {
            let reason = format!("cannot {operation}: {error}");
            self.directory.alarms.raise(AlarmKind::WritingStopped, &path, None, reason);
        }
        self.failure = Some(Failure { operation, path, error });
        kind
    }

    /// Durably renames a complete file. After an error, the file may have either name.
    fn rename(&mut self, from: &Path, to: PathBuf) -> Result<(), DiskError> {
        let renamed = fs::rename(from, &to).and_then(|()| self.directory.handle.sync_all());
        renamed.map_err(|error| {
            self.record_failure("rename", to, error);
            DiskError::Io
        })
    }
}

impl Disk for FileDisk {
    fn list(&mut self) -> Result<Vec<SegmentId>, DiskError> {
        let path = self.directory.path.clone();
        let names = fs::read_dir(&path).and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
        let names: Vec<_> = names.map_err(|error| self.record_failure("list", path, error))?;
        Ok(names.iter().filter_map(|name| parse_segment_name(name.to_str()?)).collect())
    }

    fn create(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        let (unfinished, path) = (self.path(segment, "new"), self.path(segment, "wal"));
        if path.exists() {
            return Err(self.record_failure("create", path, ErrorKind::AlreadyExists.into()));
        }
        if let Err(error) = write_zeros(&unfinished, segment.bytes as usize) {
            // Free the space now if possible. If this fails, the file is removed at the next start.
            let _ = fs::remove_file(&unfinished);
            return Err(self.record_failure("zero-fill", unfinished, error));
        }
        self.rename(&unfinished, path)
    }

    fn recycle(&mut self, from: SegmentId, to: SegmentId) -> Result<(), DiskError> {
        let (old, path) = (self.path(from, "wal"), self.path(to, "wal"));
        if !old.exists() {
            return Err(DiskError::Missing);
        }
        if from.bytes != to.bytes || self.len(from)? != u64::from(to.bytes) || path.exists() {
            return Err(self.record_failure("recycle", old, ErrorKind::InvalidInput.into()));
        }
        self.open = None;
        let cleared = self.directory.newest.clear_if_last(from.sequence);
        cleared.map_err(|error| self.record_failure("update the NEWEST marker for segment", old.clone(), error))?;
        self.rename(&old, path)
    }

    fn delete(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        self.open = self.open.take().filter(|(open, ..)| *open != segment);
        let path = self.path(segment, "wal");
        let removed = self.directory.newest.clear_if_last(segment.sequence).and_then(|()| fs::remove_file(&path));
        removed.map_err(|error| self.record_failure("delete", path, error))
    }

    fn len(&mut self, segment: SegmentId) -> Result<u64, DiskError> {
        let path = self.path(segment, "wal");
        let metadata = fs::metadata(&path).map_err(|error| self.record_failure("stat", path, error))?;
        Ok(metadata.len())
    }

    fn read(&mut self, segment: SegmentId, offset: u64, bytes: usize) -> Result<Bytes, DiskError> {
        let available = self.len(segment)?.saturating_sub(offset);
        let bytes = available.min(bytes as u64);
        let mut buffer = Vec::with_capacity(bytes as usize);
        let (file, _) = self.file(segment)?;
        let read = file.seek(SeekFrom::Start(offset)).and_then(|_| file.take(bytes).read_to_end(&mut buffer));
        read.map_err(|error| self.record_failure("read", self.path(segment, "wal"), error))?;
        Ok(buffer.into())
    }

    fn write(&mut self, segment: SegmentId, offset: u64, chunks: &[Bytes]) -> Result<(), DiskError> {
        let length: u64 = chunks.iter().map(|chunk| chunk.len() as u64).sum();
        if offset.checked_add(length).is_none_or(|end| end > u64::from(segment.bytes)) {
            // A write must never grow the file, because the additional space is not preallocated.
            return Err(self.record_failure("write", self.path(segment, "wal"), ErrorKind::FileTooLarge.into()));
        }
        let mut gathered = std::mem::take(&mut self.gathered);
        let (file, _) = self.file(segment)?;
        let written =
            file.seek(SeekFrom::Start(offset)).and_then(|_| write_chunks(file, chunks, length as usize, &mut gathered));
        // Shrink the buffer so that one large batch does not hold its memory forever.
        gathered.clear();
        gathered.shrink_to(ZERO_FILL_CHUNK_BYTES);
        self.gathered = gathered;
        written.map_err(|error| self.record_failure("write", self.path(segment, "wal"), error))
    }

    fn sync(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        let (file, path) = self.file(segment)?;
        let synced = file.sync_data().and_then(|()| match is_at_path(file, path) {
            true => Ok(()),
            false => {
                Err(io::Error::other("the file is no longer at its path: the directory was deleted, moved or replaced"))
            }
        });
        let recorded = synced.and_then(|()| match self.directory.newest.record_write(segment.sequence) {
            // If the disk is full, the next sync updates `NEWEST` instead. The data is durable either way.
            Err(error) if is_transient(&error) => Ok(()),
            recorded => recorded,
        });
        recorded.map_err(|error| self.record_failure("sync", self.path(segment, "wal"), error))
    }
}

/// Writes chunks consecutively. Small chunks are gathered into one buffer; large ones are written without copying.
fn write_chunks(file: &mut impl Write, chunks: &[Bytes], length: usize, gathered: &mut Vec<u8>) -> io::Result<()> {
    gathered.clear();
    gathered.reserve(length.min(ZERO_FILL_CHUNK_BYTES));
    let is_small = |chunk: &&Bytes| chunk.len() <= GATHER_BYTES_MAX;
    chunks.iter().filter(is_small).for_each(|chunk| gathered.extend_from_slice(chunk));
    let mut slices = Vec::new();
    let (mut from, mut to) = (0, 0);
    for chunk in chunks {
        if is_small(&chunk) {
            to += chunk.len();
        } else {
            slices.push(IoSlice::new(&gathered[from..to]));
            slices.push(IoSlice::new(chunk));
            from = to;
        }
    }
    slices.push(IoSlice::new(&gathered[from..to]));
    write_all_vectored(file, &mut slices)
}

/// Writes all slices, continuing after short writes and interrupts.
fn write_all_vectored(file: &mut impl Write, mut slices: &mut [IoSlice<'_>]) -> io::Result<()> {
    // Skip leading empty slices: writing 0 bytes would be mistaken for `WriteZero`.
    IoSlice::advance_slices(&mut slices, 0);
    while !slices.is_empty() {
        match file.write_vectored(slices) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(written) => IoSlice::advance_slices(&mut slices, written),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Creates a zero-filled file and syncs its contents, but not its directory entry.
fn write_zeros(path: &Path, bytes: usize) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true);
    restrict_to_owner(&mut options);
    let mut file = options.open(path)?;
    let zeros = vec![0; bytes.min(ZERO_FILL_CHUNK_BYTES)];
    let mut left = bytes;
    while left > 0 {
        let chunk_bytes = left.min(zeros.len());
        file.write_all(&zeros[..chunk_bytes])?;
        file.sync_data()?;
        left -= chunk_bytes;
    }
    // Drop the zeros from the page cache. They are cached in pages as large as the chunks, and every commit would
    // traverse a whole page. The call is only advisory, so an error is ignored.
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
    file.sync_all()
}

/// Parses a segment file name. Returns `None` for any other file.
pub(crate) fn parse_segment_name(name: &str) -> Option<SegmentId> {
    let mut parts = name.strip_suffix(".wal")?.splitn(3, '-');
    let mut number = || u64::from_str_radix(parts.next()?, 16).ok();
    let (sequence, salt, bytes) = (number()?, number()?, number()?);
    let segment = SegmentId { sequence, salt, bytes: bytes.try_into().ok()? };
    // Accept only the canonical spelling, so that no two names map to the same segment.
    (format!("{segment}.wal") == name).then_some(segment)
}

#[cfg(unix)]
fn restrict_to_owner(options: &mut OpenOptions) {
    use std::os::unix::fs::OpenOptionsExt;
    options.mode(0o600);
}

#[cfg(not(unix))]
fn restrict_to_owner(_: &mut OpenOptions) {}

/// Creates a directory and its missing ancestors, accessible only to their owner. Syncs the parent of each, because a
/// new name is durable only then.
pub(crate) fn make_directory(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    if let Some(parent) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        make_directory(parent)?;
    }
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    {
        use std::os::unix::fs::DirBuilderExt;
        builder.mode(0o700);
    }
    builder.create(path)?;
    sync_parent_dir(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A writer that accepts only a few bytes per call and is often interrupted.
    #[derive(Default)]
    struct ShortWriter {
        written: Vec<u8>,
        calls: usize,
    }

    impl Write for ShortWriter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.calls += 1;
            if self.calls.is_multiple_of(3) {
                return Err(ErrorKind::Interrupted.into());
            }
            let accepted = bytes.len().min(self.calls * 100);
            self.written.extend_from_slice(&bytes[..accepted]);
            Ok(accepted)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn short_writes_and_interrupts_are_continued() {
        let sizes = [0, 1, 2_048, 2_049, 10_000, 0, 5, 5_000, 3, 0];
        let chunks: Vec<Bytes> = sizes.iter().enumerate().map(|(at, size)| vec![at as u8; *size].into()).collect();
        let mut file = ShortWriter::default();
        let length = sizes.iter().sum();
        write_chunks(&mut file, &chunks, length, &mut Vec::new()).expect("all bytes are eventually written");
        assert!(file.calls > 10 && file.written == chunks.concat());
    }

    #[test]
    fn zero_length_write_is_an_error() {
        struct Full;
        impl Write for Full {
            fn write(&mut self, _: &[u8]) -> io::Result<usize> {
                Ok(0)
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let result = write_chunks(&mut Full, &[Bytes::from_static(b"x")], 1, &mut Vec::new());
        assert_eq!(result.map_err(|error| error.kind()), Err(ErrorKind::WriteZero));
    }

    #[test]
    fn only_canonical_segment_names_are_parsed() {
        let segment = SegmentId { sequence: 7, salt: u64::MAX, bytes: 4_096 };
        assert_eq!(parse_segment_name("0000000000000007-ffffffffffffffff-00001000.wal"), Some(segment));
        for name in [
            "LOCK",
            "7-ffffffffffffffff-00001000.wal",
            "0000000000000007-FFFFFFFFFFFFFFFF-00001000.wal",
            "0000000000000007-ffffffffffffffff-100001000.wal",
            "0000000000000007-ffffffffffffffff-00001000-1.wal",
            "0000000000000007-ffffffffffffffff-00001000.new",
            "-+-.wal",
        ] {
            assert_eq!(parse_segment_name(name), None, "{name}");
        }
    }
}
