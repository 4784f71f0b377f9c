//! Builds WAL segments with valid checksums from fuzzer input, and holds them on an in-memory disk.
//!
//! Each [part](crate::parts) of the input is a command byte and its argument. The batch layout mirrors
//! `core/src/storage/wal/format.rs`.

use std::collections::BTreeMap;
use std::mem;

use bytes::{Buf, BufMut, Bytes};
use crc32c::{crc32c, crc32c_append};
use quorate_core::storage::wal::{Disk, DiskError, Options, SegmentId};

use crate::SEPARATOR;

pub const MAGIC: [u8; 4] = *b"QWL2";
pub const MAGIC_OF_FORMAT_1: [u8; 4] = *b"QWL1";

/// Small limits, so that opening a log is fast.
pub const OPTIONS: Options = Options {
    segment_bytes: 4_096,
    batch_bytes_max: 4_096,
    record_bytes_max: 2_048,
    batch_records_max: 16,
    block_bytes: SECTOR_BYTES as u32,
    spare_segments_max: 1,
    salt: 1,
    counts_from: 0,
};

const SECTOR_BYTES: usize = 512;
const HEADER_BYTES: usize = 48;
const INDEX_BYTES: usize = 12;
/// Limits the size of a log, because a command of a few bytes can add a whole segment.
const COMMANDS_MAX: usize = 64;

/// Adds the argument as a record. Unassigned commands do the same.
const RECORD: u8 = 0;
/// Writes the added records as a batch. Without records, this is a commit marker.
const SEAL: u8 = 1;
/// Like `SEAL`, but first changes the header, so that the checksum covers invalid fields.
const SEAL_CHANGED: u8 = 2;
/// Changes bytes that are already in the segment, without repairing checksums.
const CORRUPT: u8 = 3;
/// Starts the next segment. An argument truncates the current one.
const NEXT_SEGMENT: u8 = 4;

/// A disk that never fails.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    pub segments: BTreeMap<SegmentId, Vec<u8>>,
}

#[derive(Default)]
struct Builder<'a> {
    magic: [u8; 4],
    disk: MemoryDisk,
    segment: Vec<u8>,
    records: Vec<&'a [u8]>,
    batches: u64,
    last_position: u64,
    previous_checksum: u32,
}

/// Builds a log by executing `commands`.
pub fn build(magic: [u8; 4], commands: &[&[u8]]) -> MemoryDisk {
    let mut builder = Builder { magic, ..Builder::default() };
    for (command, argument) in commands.iter().take(COMMANDS_MAX).filter_map(|part| part.split_first()) {
        match command % 8 {
            SEAL => builder.seal(&[]),
            SEAL_CHANGED => builder.seal(argument),
            CORRUPT => change(&mut builder.segment, argument),
            NEXT_SEGMENT => builder.finish_segment(argument),
            _ => builder.records.push(argument),
        }
    }
    if !builder.records.is_empty() {
        builder.seal(&[]);
    }
    builder.finish_segment(&[]);
    builder.disk
}

/// Returns the input that builds a log of `records`, with one batch for each and a final commit marker.
pub fn input_of(records: &[&[u8]]) -> Vec<u8> {
    let batches = records.iter().flat_map(|record| [[&[RECORD], *record].concat(), vec![SEAL]]);
    batches.chain([vec![SEAL]]).collect::<Vec<_>>().join(SEPARATOR)
}

/// Returns the records of a stored segment, or none if it has another format. The segment may be truncated.
pub fn records_of(magic: [u8; 4], mut segment: &[u8]) -> Vec<&[u8]> {
    let number = |bytes: &[u8], at: usize| (&bytes[at..]).get_u32_le() as usize;
    let mut records = Vec::new();
    while segment.len() >= HEADER_BYTES && segment.starts_with(&magic) {
        let Some((batch, rest)) = segment.split_at_checked(number(segment, 20)) else { break };
        let (index, mut payload) = batch[HEADER_BYTES..].split_at(number(batch, 44) * INDEX_BYTES);
        records.extend(index.chunks(INDEX_BYTES).filter_map(|entry| payload.split_off(..number(entry, 0))));
        segment = rest;
    }
    records
}

/// XORs `bytes` with `patch`, which starts with a two-byte offset.
fn change(bytes: &mut [u8], patch: &[u8]) {
    let Some((offset, mask)) = patch.split_first_chunk() else { return };
    let offset = usize::from(u16::from_le_bytes(*offset)) % bytes.len().max(1);
    bytes[offset..].iter_mut().zip(mask).for_each(|(byte, mask)| *byte ^= mask);
}

impl Builder<'_> {
    /// Returns the sequence number of the current segment, which is also its salt.
    fn sequence(&self) -> u64 {
        self.disk.segments.len() as u64 + 1
    }

    fn seal(&mut self, patch: &[u8]) {
        let records = mem::take(&mut self.records);
        let payload = records.concat();
        let bytes = (HEADER_BYTES + INDEX_BYTES * records.len() + payload.len()).next_multiple_of(SECTOR_BYTES);
        self.batches += 1;
        let mut batch = self.magic.to_vec();
        batch.put_u32_le(0);
        batch.put_u64_le(self.sequence());
        batch.put_u32_le(self.segment.len() as u32);
        batch.put_u32_le(bytes as u32);
        batch.put_u64_le(self.batches);
        batch.put_u64_le(self.last_position + 1);
        batch.put_u32_le(self.previous_checksum);
        batch.put_u32_le(records.len() as u32);
        for record in &records {
            batch.put_u32_le(record.len() as u32);
            batch.put_u32_le(0);
            batch.put_u32_le(crc32c(record));
        }
        change(&mut batch, patch);
        let magic_checksum = if batch[..4] == MAGIC_OF_FORMAT_1 { 0 } else { crc32c(&batch[..4]) };
        self.previous_checksum = crc32c_append(magic_checksum, &batch[8..]);
        batch[4..8].copy_from_slice(&self.previous_checksum.to_le_bytes());
        batch.extend(payload);
        batch.resize(bytes, 0);
        self.segment.extend(batch);
        self.last_position += records.len() as u64;
    }

    fn finish_segment(&mut self, argument: &[u8]) {
        let mut content = mem::take(&mut self.segment);
        let bytes = content.len().max(OPTIONS.segment_bytes as usize);
        content.resize(bytes, 0);
        if let Some(length) = argument.first_chunk() {
            content.truncate(u16::from_le_bytes(*length).into());
        }
        let id = SegmentId { sequence: self.sequence(), salt: self.sequence(), bytes: bytes as u32 };
        self.disk.segments.insert(id, content);
    }
}

impl MemoryDisk {
    fn content(&mut self, segment: SegmentId) -> Result<&mut Vec<u8>, DiskError> {
        self.segments.get_mut(&segment).ok_or(DiskError::Missing)
    }
}

impl Disk for MemoryDisk {
    fn list(&mut self) -> Result<Vec<SegmentId>, DiskError> {
        Ok(self.segments.keys().copied().collect())
    }

    fn create(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        self.segments.insert(segment, vec![0; segment.bytes as usize]);
        Ok(())
    }

    fn recycle(&mut self, from: SegmentId, to: SegmentId) -> Result<(), DiskError> {
        let content = self.segments.remove(&from).ok_or(DiskError::Missing)?;
        self.segments.insert(to, content);
        Ok(())
    }

    fn delete(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        self.segments.remove(&segment).map(drop).ok_or(DiskError::Missing)
    }

    fn len(&mut self, segment: SegmentId) -> Result<u64, DiskError> {
        Ok(self.content(segment)?.len() as u64)
    }

    fn read(&mut self, segment: SegmentId, offset: u64, bytes: usize) -> Result<Bytes, DiskError> {
        let rest = self.content(segment)?.get(offset as usize..).unwrap_or_default();
        Ok(Bytes::copy_from_slice(&rest[..bytes.min(rest.len())]))
    }

    fn write(&mut self, segment: SegmentId, offset: u64, chunks: &[Bytes]) -> Result<(), DiskError> {
        let (content, bytes) = (self.content(segment)?, chunks.concat());
        let end = offset as usize + bytes.len();
        content.resize(content.len().max(end), 0);
        content[offset as usize..end].copy_from_slice(&bytes);
        Ok(())
    }

    fn sync(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        self.content(segment).map(drop)
    }
}
