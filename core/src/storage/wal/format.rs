//! The on-disk format of a WAL batch. No other module depends on the layout.
//!
//! All integers are little-endian. A batch starts at a multiple of 512 bytes within its segment:
//!
//! | offset | bytes | field | meaning |
//! |---|---|---|---|
//! | 0 | 4 | magic | `QWL` and the format number, `2` |
//! | 4 | 4 | checksum | crc32c of the magic and of offset 8 to the end of the index |
//! | 8 | 8 | salt | the segment's unique salt |
//! | 16 | 4 | offset | offset of this batch in the segment; detects misdirected writes |
//! | 20 | 4 | bytes | size of the batch including padding; the next batch follows |
//! | 24 | 8 | batch | batch number, increasing over the lifetime of the log |
//! | 32 | 8 | first | position of the first record; all earlier ones were durable (commit marker) |
//! | 40 | 4 | previous | checksum of the previous batch; a truncated batch never matches |
//! | 44 | 4 | records | number of records; 0 in a batch that is only a commit marker |
//! | 48 | 12 each | index | length, label and crc32c of each record |
//! | | | records | the records in order, then zeros up to `bytes` |
//!
//! Format 1 has the same layout, but its checksum excludes the magic and its records belong to an earlier store. It can
//! be read for migration but not opened. A bit flip in the magic invalidates the checksum, so corruption is never
//! mistaken for another format.
//!
//! The header checksum covers the record checksums, so a valid header identifies exactly which records are corrupt. The
//! decoder checks every size against the available space before it allocates.

use crate::types::id::LogPosition;
use alloc::vec::Vec;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::SegmentId;

/// Minimum alignment of batches under any block size. After corruption, recovery searches for batches at these offsets.
pub(super) const SECTOR_BYTES: u32 = 512;
/// Size of the fixed header that precedes the index.
pub(super) const HEADER_BYTES: u32 = 48;
/// Size of one index entry.
pub(super) const INDEX_BYTES: u32 = 12;
/// Maximum batch size under any configuration. Bounds allocations when reading an untrusted file.
pub(super) const BATCH_BYTES_LIMIT: u32 = 64 << 20;
/// Maximum number of records per batch under any configuration.
pub(super) const BATCH_RECORDS_LIMIT: u32 = 65_536;
/// Maximum position, batch number and segment sequence number that is accepted from a disk. No real log gets near it,
/// and the margin above it keeps the counters from overflowing once the log continues.
pub(super) const COUNTER_LIMIT: u64 = 3 << 62;

/// The current format version.
pub const FORMAT: u8 = 2;
pub(super) const MAGIC: [u8; 4] = *b"QWL2";
pub(super) const MAGIC_OF_FORMAT_1: [u8; 4] = *b"QWL1";
/// Header offset at which the checksummed data starts, apart from the magic.
const CHECKSUM_START: usize = 8;

/// Computes the checksum of header and index.
fn checksum_of(magic: [u8; 4], header: &[u8]) -> u32 {
    let magic_checksum = if magic == MAGIC_OF_FORMAT_1 { 0 } else { crc32c::crc32c(&magic) };
    crc32c::crc32c_append(magic_checksum, &header[CHECKSUM_START..])
}

/// Returns the size of a batch of `records` records totalling `payload` bytes, padded to `block_bytes`.
pub(super) fn batch_bytes(records: u32, payload: u64, block_bytes: u32) -> u64 {
    let unpadded = u64::from(HEADER_BYTES) + u64::from(INDEX_BYTES) * u64::from(records) + payload;
    unpadded.next_multiple_of(u64::from(block_bytes))
}

/// The index entry of one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) bytes: u32,
    pub(super) label: u32,
    pub(super) checksum: u32,
}

/// The header and index of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) segment: SegmentId,
    pub(super) offset: u32,
    pub(super) bytes: u32,
    pub(super) batch: u64,
    pub(super) first: LogPosition,
    pub(super) previous: u32,
    pub(super) index: Vec<Entry>,
}

impl Header {
    /// Returns the last position that was durable when this batch was sealed.
    pub(super) fn durable_position(&self) -> LogPosition {
        LogPosition(self.first.0 - 1)
    }

    /// Returns the position of the last record. For an empty batch, this is the last durable position.
    pub(super) fn last(&self) -> LogPosition {
        LogPosition(self.durable_position().0 + self.index.len() as u64)
    }

    /// Returns the offset of the first record from the start of the batch.
    pub(super) fn payload_offset(&self) -> u32 {
        HEADER_BYTES + INDEX_BYTES * self.index.len() as u32
    }

    /// Encodes header and index. Also returns their checksum, which the next batch stores as `previous`.
    pub(super) fn encode(&self) -> (Bytes, u32) {
        assert!(self.offset.is_multiple_of(SECTOR_BYTES) && self.bytes.is_multiple_of(SECTOR_BYTES));
        assert!(self.first > LogPosition::ZERO && self.index.len() <= BATCH_RECORDS_LIMIT as usize);
        let mut out = BytesMut::with_capacity(self.payload_offset() as usize);
        out.put_slice(&MAGIC);
        out.put_u32_le(0);
        out.put_u64_le(self.segment.salt);
        out.put_u32_le(self.offset);
        out.put_u32_le(self.bytes);
        out.put_u64_le(self.batch);
        out.put_u64_le(self.first.0);
        out.put_u32_le(self.previous);
        out.put_u32_le(self.index.len() as u32);
        for entry in &self.index {
            out.extend_from_slice([entry.bytes, entry.label, entry.checksum].map(u32::to_le_bytes).as_flattened());
        }
        assert_eq!(out.len(), self.payload_offset() as usize);
        let checksum = checksum_of(MAGIC, &out);
        out[4..8].copy_from_slice(&checksum.to_le_bytes());
        (out.freeze(), checksum)
    }
}

/// Validates the fixed header of a batch of `segment` at `offset`, and returns the size of header and index. Returns
/// `None` if it is invalid. Does not verify the checksum.
pub(super) fn header_bytes(
    magic: [u8; 4],
    fixed: &[u8],
    segment: SegmentId,
    offset: u32,
    available_bytes: u64,
) -> Option<u32> {
    if fixed.starts_with(&magic) { claimed_bytes(fixed, segment, offset, available_bytes) } else { None }
}

/// Like [`header_bytes`], but accepts any format version, since all share the same fixed header.
pub(super) fn claimed_bytes(fixed: &[u8], segment: SegmentId, offset: u32, available_bytes: u64) -> Option<u32> {
    let fixed: &[u8; HEADER_BYTES as usize] = fixed.first_chunk()?;
    let is_expected_batch = fixed[..3] == MAGIC[..3] && u64_at(fixed, 8) == segment.salt && u32_at(fixed, 16) == offset;
    let (bytes, records) = (u32_at(fixed, 20), u32_at(fixed, 44));
    // The checksum is not verified yet, so any field may be garbage.
    let bounded = bytes <= BATCH_BYTES_LIMIT && bytes.is_multiple_of(SECTOR_BYTES) && records <= BATCH_RECORDS_LIMIT;
    if !is_expected_batch || !bounded || u64::from(bytes) > available_bytes {
        return None;
    }
    let length = HEADER_BYTES + INDEX_BYTES * records;
    // A first position of 0 would underflow the durable position. The last position and the next batch number must not
    // overflow.
    let first = u64_at(fixed, 32);
    let is_in_range = (1..=COUNTER_LIMIT).contains(&first) && u64_at(fixed, 24) <= COUNTER_LIMIT;
    (length <= bytes && is_in_range).then_some(length)
}

/// Returns the format version if header and index are valid in a format other than the current one. `bytes` must have
/// the length returned by [`claimed_bytes`].
pub(super) fn other_format(bytes: &[u8]) -> Option<u8> {
    let magic: [u8; 4] = *bytes.first_chunk()?;
    let (digit, checksum) = (magic[3], u32_at(bytes, 4));
    (magic != MAGIC && checksum == checksum_of(magic, bytes)).then(|| digit.wrapping_sub(b'0'))
}

/// Decodes header and index, and also returns the checksum. `bytes` must have exactly the length returned by
/// [`header_bytes`].
pub(super) fn decode(
    magic: [u8; 4],
    bytes: &[u8],
    segment: SegmentId,
    offset: u32,
    available_bytes: u64,
) -> Option<(Header, u32)> {
    if header_bytes(magic, bytes, segment, offset, available_bytes)? as usize != bytes.len() {
        return None;
    }
    let checksum = u32_at(bytes, 4);
    if checksum_of(magic, bytes) != checksum {
        return None;
    }
    let index: Vec<Entry> = bytes[HEADER_BYTES as usize..]
        .as_chunks::<{ INDEX_BYTES as usize }>()
        .0
        .iter()
        .map(|entry| Entry { bytes: u32_at(entry, 0), label: u32_at(entry, 4), checksum: u32_at(entry, 8) })
        .collect();
    let header = Header {
        segment,
        offset,
        bytes: u32_at(bytes, 20),
        batch: u64_at(bytes, 24),
        first: LogPosition(u64_at(bytes, 32)),
        previous: u32_at(bytes, 40),
        index,
    };
    let payload: u64 = header.index.iter().map(|entry| u64::from(entry.bytes)).sum();
    (u64::from(header.payload_offset()) + payload <= u64::from(header.bytes)).then_some((header, checksum))
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    let mut word = [0; 4];
    word.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(word)
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    let mut word = [0; 8];
    word.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(word)
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    const SEGMENT: SegmentId = SegmentId { sequence: 1, salt: 0x5a17, bytes: 4_096 };

    fn header() -> Header {
        let entry = |label| Entry { bytes: 10, label, checksum: 77 };
        let index = vec![entry(1), entry(2)];
        Header { segment: SEGMENT, offset: 512, bytes: 512, batch: 9, first: LogPosition(40), previous: 5, index }
    }

    /// Returns the encoded header with one word replaced and the checksum recomputed, as an attacker would.
    fn forged(at: usize, word: u32) -> Vec<u8> {
        let mut bytes = header().encode().0.to_vec();
        bytes[at..at + 4].copy_from_slice(&word.to_le_bytes());
        let checksum = checksum_of(MAGIC, &bytes);
        bytes[4..8].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    #[test]
    fn header_round_trips() {
        let (bytes, checksum) = header().encode();
        assert_eq!(header_bytes(MAGIC, &bytes, SEGMENT, 512, 512), Some(HEADER_BYTES + 2 * INDEX_BYTES));
        assert_eq!(decode(MAGIC, &bytes, SEGMENT, 512, 512), Some((header(), checksum)));
        assert_eq!((header().durable_position(), header().last()), (LogPosition(39), LogPosition(41)));
    }

    #[test]
    fn every_bit_flip_in_header_or_index_is_detected() {
        let (bytes, _) = header().encode();
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(MAGIC, &flipped, SEGMENT, 512, 512), None, "bit {bit}");
        }
    }

    #[test]
    fn other_formats_are_distinguished_from_corruption() {
        let (bytes, _) = header().encode();
        let detect_format = |digit: u8, sum: fn(&[u8]) -> u32| {
            let mut bytes = bytes.to_vec();
            bytes[3] = digit;
            let sum = sum(&bytes);
            bytes[4..8].copy_from_slice(&sum.to_le_bytes());
            other_format(&bytes)
        };
        assert_eq!(detect_format(b'1', |bytes| crc32c::crc32c(&bytes[8..])), Some(1));
        assert_eq!(detect_format(b'3', |bytes| checksum_of(*b"QWL3", bytes)), Some(3));
        assert_eq!(detect_format(b'2', |bytes| checksum_of(MAGIC, bytes)), None, "the current format");
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(other_format(&flipped), None, "bit {bit}");
        }
    }

    #[test]
    fn invalid_fields_are_rejected_despite_valid_checksum() {
        let table = [
            ("wrong offset", 16, 1_024),
            ("size exceeds the available space", 20, 1_024),
            ("size is not a multiple of the sector size", 20, 500),
            ("size of zero", 20, 0),
            ("first position of zero", 32, 0),
            ("record count exceeds the limit", 44, BATCH_RECORDS_LIMIT + 1),
            ("index does not fit in the batch", 44, 100),
            ("record count is less than the index length", 44, 1),
            ("record is longer than the batch", 48, 500),
            ("sum of record lengths overflows a u32", 48, u32::MAX),
        ];
        for (case, at, word) in table {
            assert_eq!(decode(MAGIC, &forged(at, word), SEGMENT, 512, 512), None, "{case}");
        }
        assert!(
            decode(MAGIC, &forged(44, 2), SEGMENT, 512, 512).is_some(),
            "forging an unchanged field must yield a valid header"
        );
        for length in 0..header().encode().0.len() {
            assert_eq!(
                decode(MAGIC, &header().encode().0[..length], SEGMENT, 512, 512),
                None,
                "truncated to {length} bytes"
            );
        }
    }

    #[test]
    fn position_and_batch_number_near_the_maximum_are_rejected() {
        // Set only the high word of each field.
        for at in [28, 36] {
            assert_eq!(decode(MAGIC, &forged(at, u32::MAX), SEGMENT, 512, 512), None, "field at offset {at}");
        }
    }

    #[test]
    fn maximum_position_and_batch_number_are_rejected() {
        for (at, is_rejected) in [(24, true), (32, true), (40, false)] {
            let mut extreme = header().encode().0.to_vec();
            let width = if at == 40 { 4 } else { 8 };
            extreme[at..at + width].fill(0xff);
            let checksum = checksum_of(MAGIC, &extreme);
            extreme[4..8].copy_from_slice(&checksum.to_le_bytes());
            assert_eq!(decode(MAGIC, &extreme, SEGMENT, 512, 512).is_none(), is_rejected, "field at offset {at}");
        }
    }
}
