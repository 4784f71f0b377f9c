//! Holes in files: frees their blocks, and finds those that remain. Only Linux is supported.

use std::fs::File;
use std::io;
use std::ops::Range;

/// Frees the whole blocks within `bytes`, and zeroes the rest of them.
#[cfg(target_os = "linux")]
pub(super) fn punch(file: &File, bytes: Range<u64>) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    Ok(fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, bytes.start, bytes.end - bytes.start)?)
}

/// Returns the first offset from `offset` on that is not in a hole.
#[cfg(target_os = "linux")]
pub(super) fn next_data(file: &File, offset: u64) -> io::Result<u64> {
    Ok(rustix::fs::seek(file, rustix::fs::SeekFrom::Data(offset))?)
}

#[cfg(not(target_os = "linux"))]
pub(super) fn punch(_: &File, _: Range<u64>) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(not(target_os = "linux"))]
pub(super) fn next_data(_: &File, offset: u64) -> io::Result<u64> {
    Ok(offset)
}
