//! Shared code of the fuzz targets: seed inputs, and the construction of files with valid checksums.

pub mod log;
pub mod seeds;

use xxhash_rust::xxh3::xxh3_64;

/// Separates the parts of an input. Unlike a length prefix, it stays valid when a mutation inserts or deletes bytes.
pub const SEPARATOR: &[u8] = b"\xf5|\xf5";

/// Splits an input into its parts. There is always at least one.
pub fn parts(mut data: &[u8]) -> Vec<&[u8]> {
    let mut parts = Vec::new();
    while let Some(at) = data.windows(SEPARATOR.len()).position(|window| window == SEPARATOR) {
        parts.push(&data[..at]);
        data = &data[at + SEPARATOR.len()..];
    }
    parts.push(data);
    parts
}

/// Returns `prefix`, the xxh3 checksum of `body`, and `body`. Atomic files and snapshots have this layout.
pub fn with_checksum(prefix: &[u8], body: &[u8]) -> Vec<u8> {
    [prefix, &xxh3_64(body).to_le_bytes(), body].concat()
}
