//! The checksum of a whole file, read without the page cache.

use std::fs::File;
use std::io;
use std::path::Path;

use xxhash_rust::xxh3::Xxh3;

use super::direct_io;

/// Maximum bytes read per step of a checksum, and so of the scrub.
pub(super) const SCRUB_BYTES: usize = 1 << 20;

/// Computes the checksum of a whole file.
pub(crate) fn checksum_of(path: &Path) -> io::Result<u128> {
    let (file, mut offset, mut sum) = (direct_io::open(path)?, 0, Xxh3::new());
    while !hash_chunk(&file, &mut offset, &mut sum)? {}
    Ok(sum.digest128())
}

/// Feeds the [`SCRUB_BYTES`] at `offset` into a checksum, and advances the offset. Returns true at end of file.
pub(super) fn hash_chunk(file: &File, offset: &mut u64, sum: &mut Xxh3) -> io::Result<bool> {
    let chunk = direct_io::read(file, *offset, SCRUB_BYTES)?;
    sum.update(&chunk);
    *offset += chunk.len() as u64;
    Ok(chunk.len() < SCRUB_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksum_covers_a_file_of_any_length() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for length in [0, 1, direct_io::ALIGNMENT, SCRUB_BYTES, SCRUB_BYTES + 1] {
            let contents: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            std::fs::write(&file, &contents).unwrap();
            assert_eq!(checksum_of(file.path()).unwrap(), xxhash_rust::xxh3::xxh3_128(&contents), "{length}");
        }
    }
}
