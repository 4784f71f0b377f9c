//! The encoding of blob files and of the pointers into them. Integers are little-endian.
//!
//! ```text
//! file      blob ... | index | offset of the index u64 | XXH3 of the index u64
//! blob      an encoded record, or its LZ4 block if that is shorter
//! index     the key and the length of each blob, in order; postcard. A stretch of dead blobs may have one entry, without a key.
//! pointer   0xff | file u64 | offset u64 | length of the blob u32 | length of the record u32 | XXH3 of the blob u64
//!           | metadata
//! metadata  the encoded record with empty values. Release 0.3.0 does not write it, and ignores it.
//! ```
//!
//! No record starts with 0xff. A read needs only the pointer; the index spares reclaiming and scrubbing a scan of the tree.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut, Bytes};
use quorate_core::types::row::RowKind;
use quorate_core::types::version::Record;
use xxhash_rust::xxh3::xxh3_64;

/// The directory of the blob files in that of a tree. The library cleans up `blobs`, and names that start with `v`.
pub(crate) const FOLDER: &str = "large";
const POINTER_TAG: u8 = 0xff;
/// The size of a pointer before its metadata.
const POINTER_BYTES: usize = 33;
const TRAILER_BYTES: u64 = 16;

/// What a table holds in place of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pointer {
    pub(crate) file: u64,
    pub(super) offset: u64,
    pub(super) blob_bytes: u32,
    record_bytes: u32,
    checksum: u64,
    pub(super) has_metadata: bool,
}

/// The key of each blob in a file, and its place.
pub(super) type Index = Vec<(Bytes, Range<u64>)>;

pub(crate) fn path_in(tree: &Path, number: u64) -> PathBuf {
    tree.join(FOLDER).join(number.to_string())
}

/// Returns whether the row with this encoded key may be kept in a blob file.
pub(super) fn is_data_row(key: &[u8]) -> bool {
    key.first() == Some(&(RowKind::Data as u8))
}

/// Returns the blob for a record. Compression must save an eighth, to be worth its cost in each read.
pub(super) fn to_blob(record: &Bytes, may_compress: bool) -> Bytes {
    let compressed = may_compress.then(|| lz4_flex::block::compress(record));
    compressed.filter(|blob| blob.len() < record.len() / 8 * 7).map_or_else(|| record.clone(), Bytes::from)
}

impl Pointer {
    pub(super) fn new(file: u64, offset: u64, blob: &[u8], record: &[u8]) -> Self {
        Self {
            file,
            offset,
            blob_bytes: blob.len() as u32,
            record_bytes: record.len() as u32,
            checksum: xxh3_64(blob),
            has_metadata: true,
        }
    }

    /// Returns `None` if the row holds its value itself.
    pub(super) fn of_row(key: &[u8], value: &[u8]) -> Option<Self> {
        let mut fields = value.strip_prefix(&[POINTER_TAG]).filter(|_| is_data_row(key))?;
        Some(Self {
            file: fields.try_get_u64_le().ok()?,
            offset: fields.try_get_u64_le().ok()?,
            blob_bytes: fields.try_get_u32_le().ok()?,
            record_bytes: fields.try_get_u32_le().ok()?,
            checksum: fields.try_get_u64_le().ok()?,
            has_metadata: !fields.is_empty(),
        })
    }

    /// Returns the metadata in the row that this pointer was read from, and the number of bytes that it leaves out.
    pub(super) fn metadata(self, row: &Bytes) -> Option<(Bytes, u64)> {
        let metadata = self.has_metadata.then(|| row.slice(POINTER_BYTES..))?;
        let omitted_bytes = u64::from(self.record_bytes).checked_sub(metadata.len() as u64)?;
        Some((metadata, omitted_bytes))
    }

    /// Encodes the pointer to this encoded record.
    pub(super) fn encode(self, record: Bytes) -> Bytes {
        let mut out = vec![POINTER_TAG];
        out.put_u64_le(self.file);
        out.put_u64_le(self.offset);
        out.put_u32_le(self.blob_bytes);
        out.put_u32_le(self.record_bytes);
        out.put_u64_le(self.checksum);
        // An invalid record gets no metadata, so that its reads fail as they do without a blob.
        out.put(Record::decode(record).map_or_default(|record| record.with_empty_values().encode()));
        out.into()
    }

    pub(super) fn extent(self) -> Range<u64> {
        self.offset..self.offset + u64::from(self.blob_bytes)
    }

    pub(super) fn verify(self, blob: &[u8]) -> io::Result<()> {
        if xxh3_64(blob) == self.checksum { Ok(()) } else { Err(invalid("checksum mismatch")) }
    }

    /// Verifies the bytes that were read, and returns their record.
    pub(super) fn record_of(self, blob: Vec<u8>) -> io::Result<Bytes> {
        self.verify(&blob)?;
        if self.blob_bytes == self.record_bytes {
            return Ok(blob.into());
        }
        lz4_flex::block::decompress(&blob, self.record_bytes as usize).map(Bytes::from).map_err(invalid)
    }
}

/// Returns the end of a file whose blobs have these keys and lengths.
pub(super) fn encode_index(blobs: &[(Bytes, u32)]) -> Vec<u8> {
    let mut out = postcard::to_vec(blobs).expect("serializing plain data cannot fail");
    let checksum = xxh3_64(&out);
    out.put_u64_le(blobs.iter().map(|(_, bytes)| u64::from(*bytes)).sum());
    out.put_u64_le(checksum);
    out
}

pub(super) fn read_index(file: &File) -> io::Result<Index> {
    let truncated = || invalid("the file is truncated");
    let end = file.metadata()?.len().checked_sub(TRAILER_BYTES).ok_or_else(truncated)?;
    let mut trailer = [[0; 8]; 2];
    file.read_exact_at(trailer.as_flattened_mut(), end)?;
    let [start, checksum] = trailer.map(u64::from_le_bytes);
    let mut encoded = vec![0; end.checked_sub(start).ok_or_else(truncated)? as usize];
    file.read_exact_at(&mut encoded, start)?;
    if xxh3_64(&encoded) != checksum {
        return Err(invalid("checksum mismatch"));
    }
    let blobs: Vec<(Bytes, u32)> = postcard::from_bytes(&encoded).map_err(|_| invalid("its index is malformed"))?;
    let place = |end: &mut u64, (key, bytes): (Bytes, u32)| {
        let start = std::mem::replace(end, *end + u64::from(bytes));
        Some((key, start..*end))
    };
    Ok(blobs.into_iter().scan(0, place).collect())
}

fn invalid(reason: impl ToString) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pointer_and_index_have_golden_bytes() {
        let pointer = Pointer { file: 1, offset: 2, blob_bytes: 3, record_bytes: 4, checksum: 5, has_metadata: false };
        let golden = b"\xff\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\x04\0\0\0\x05\0\0\0\0\0\0\0";
        let metadata = [&[2][..], &[0; 28]].concat();
        assert_eq!(pointer.encode([&metadata[..], b"value"].concat().into()), [&golden[..], &metadata].concat());
        assert_eq!(Pointer::of_row(&[RowKind::Data as u8], golden), Some(pointer));
        assert_eq!(Pointer::of_row(&[RowKind::Chain as u8], golden), None);
        let index = b"\x02\x01a\xac\x02\x02bc\x05";
        let golden = [&index[..], &305u64.to_le_bytes(), &xxh3_64(index).to_le_bytes()].concat();
        assert_eq!(encode_index(&[("a".into(), 300), ("bc".into(), 5)]), golden);
    }
}
