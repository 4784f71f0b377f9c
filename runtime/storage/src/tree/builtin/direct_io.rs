//! Reads that bypass the page cache where the file system allows it.
//!
//! Through the page cache, a check would verify the copy in memory instead of the disk, and would evict the pages that
//! clients need.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::Bytes;

/// Direct I/O needs offsets and buffers that are aligned to the disk's logical block size, which is at most this.
pub(crate) const ALIGNMENT: usize = 4_096;

pub(crate) fn open(path: &Path) -> io::Result<File> {
    let file = File::open(path)?;
    // A file system without direct I/O is read through the page cache.
    let _ = set_direct(&file, true);
    Ok(file)
}

/// Reads `length` bytes at `offset`, or fewer at the end of the file.
pub(crate) fn read(file: &File, offset: u64, length: usize) -> io::Result<Bytes> {
    let skipped = (offset % ALIGNMENT as u64) as usize;
    let (start, span) = (offset - skipped as u64, (skipped + length).next_multiple_of(ALIGNMENT));
    let mut buffer = vec![0; span + ALIGNMENT];
    let padding = buffer.as_ptr().addr().wrapping_neg() % ALIGNMENT;
    let mut filled = 0;
    while filled < skipped + length {
        let mut read = || file.read_at(&mut buffer[padding + filled..padding + span], start + filled as u64);
        let count = match read() {
            // A file system may refuse only the read, for example at the unaligned offset after a short one.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                set_direct(file, false).and_then(|()| read())?
            }
            read => read?,
        };
        if count == 0 {
            break;
        }
        filled += count;
    }
    Ok(Bytes::from(buffer).slice(padding + skipped..padding + filled.clamp(skipped, skipped + length)))
}

#[cfg(target_os = "linux")]
fn set_direct(file: &File, is_direct: bool) -> io::Result<()> {
    use rustix::fs::{OFlags, fcntl_setfl};
    Ok(fcntl_setfl(file, if is_direct { OFlags::DIRECT } else { OFlags::empty() })?)
}

#[cfg(not(target_os = "linux"))]
fn set_direct(_: &File, _: bool) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_part_of_a_file_is_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let contents: Vec<u8> = (0..10_000).map(|at| (at % 251) as u8).collect();
        std::fs::write(&file, &contents).unwrap();
        for (offset, length) in [(0, 0), (0, 4_096), (1, 4_096), (5_000, 5_000), (9_999, 7), (10_000, 1), (20_000, 1)] {
            let expected = &contents[offset.min(10_000)..(offset + length).min(10_000)];
            assert_eq!(read(&open(file.path()).unwrap(), offset as u64, length).unwrap(), expected, "{offset}");
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn page_cache_is_bypassed_where_that_is_supported() {
        use rustix::fs::{Mode, OFlags, fcntl_getfl};
        let table = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&table, vec![7; 4 * ALIGNMENT]).unwrap();
        let is_supported = rustix::fs::open(table.path(), OFlags::DIRECT, Mode::empty()).is_ok();
        let file = open(table.path()).unwrap();
        assert_eq!(read(&file, 100, ALIGNMENT).unwrap().len(), ALIGNMENT);
        assert_eq!(fcntl_getfl(&file).unwrap().contains(OFlags::DIRECT), is_supported);
    }
}
