//! One file on a simulated disk: its durable sectors, and the page cache in front of them.

use super::SECTOR_BYTES;
use bytes::{Bytes, BytesMut};
use quorate_core::storage::wal::SegmentId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(super) static ZEROS: [u8; SECTOR_BYTES as usize] = [0; SECTOR_BYTES as usize];
/// A shared buffer of zeros, as large as the largest read during recovery.
static ZERO_BUFFER: [u8; 256 << 10] = [0; 256 << 10];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Segment {
    pub(super) id: SegmentId,
    pub(super) bytes: u64,
    /// A sync reported success without persisting the dirty sectors.
    pub(super) has_faked_sync: bool,
    /// The sectors that survive a crash. Missing sectors read as zeros.
    pub(super) durable: BTreeMap<u64, Bytes>,
    /// The page cache, which reads consult first.
    pub(super) cache: Cache,
}

/// Cached sectors in order. A vector suffices, because most are written sequentially and removed by the next sync.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cache(pub(super) Vec<(u64, Cached)>);

impl Cache {
    fn put(&mut self, sector: u64, cached: Cached) {
        match self.0.last() {
            Some((last, _)) if sector <= *last => match self.search(sector) {
                Ok(at) => self.0[at].1 = cached,
                Err(at) => self.0.insert(at, (sector, cached)),
            },
            Some(_) | None => self.0.push((sector, cached)),
        }
    }

    pub(super) fn search(&self, sector: u64) -> Result<usize, usize> {
        self.0.binary_search_by_key(&sector, |(index, _)| *index)
    }

    fn get(&self, sector: u64) -> Option<&Cached> {
        self.search(sector).ok().map(|at| &self.0[at].1)
    }

    fn range(&self, first: u64, end: u64) -> &[(u64, Cached)] {
        let (from, to) =
            (self.0.partition_point(|(index, _)| *index < first), self.0.partition_point(|(index, _)| *index < end));
        &self.0[from..to]
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cached {
    pub(super) bytes: Bytes,
    /// Whether the next sync persists this sector. A cached sector that is not dirty was lost by a failed sync.
    pub(super) dirty: bool,
}

impl Segment {
    pub(super) fn sector(&self, sector: u64) -> &[u8] {
        let cached = self.cache.get(sector).map(|cached| &cached.bytes);
        cached.or_else(|| self.durable.get(&sector)).map_or(&ZEROS, |bytes| &bytes[..])
    }

    /// Returns `offset` shifted by `sectors`, clamped so that `length` bytes fit in the segment.
    pub(super) fn shifted_offset(&self, offset: u64, length: u64, sectors: i32) -> u64 {
        let moved = offset.saturating_add_signed(i64::from(sectors) * SECTOR_BYTES as i64);
        let latest = (self.bytes - length) / SECTOR_BYTES * SECTOR_BYTES;
        moved.min(latest + offset % SECTOR_BYTES).min(self.bytes - length)
    }

    pub(super) fn read(&self, offset: u64, length: u64) -> Bytes {
        let (first, end) = (offset / SECTOR_BYTES, (offset + length).div_ceil(SECTOR_BYTES));
        let is_unwritten = self.durable.range(first..end).next().is_none() && self.cache.range(first, end).is_empty();
        if is_unwritten && length <= ZERO_BUFFER.len() as u64 {
            return Bytes::from_static(&ZERO_BUFFER[..length as usize]);
        }
        let mut bytes = BytesMut::zeroed(((end - first) * SECTOR_BYTES) as usize);
        let mut put = |sector: u64, content: &Bytes| {
            let at = ((sector - first) * SECTOR_BYTES) as usize;
            bytes[at..at + SECTOR_BYTES as usize].copy_from_slice(content);
        };
        self.durable.range(first..end).for_each(|(sector, content)| put(*sector, content));
        self.cache.range(first, end).iter().for_each(|(sector, cached)| put(*sector, &cached.bytes));
        let skip = (offset - first * SECTOR_BYTES) as usize;
        bytes.freeze().slice(skip..skip + length as usize)
    }

    /// Writes at most `sectors_max` sectors.
    pub(super) fn write(&mut self, offset: u64, chunks: &[Bytes], sectors_max: u64) {
        let length: usize = chunks.iter().map(Bytes::len).sum();
        let first = offset / SECTOR_BYTES;
        let head = (offset % SECTOR_BYTES) as usize;
        let (end, sector_bytes) = (head + length, SECTOR_BYTES as usize);
        // A small batch is mostly padding, and whole sectors of padding need no buffer.
        let is_padding = |chunk: &&Bytes| end.is_multiple_of(sector_bytes) && ZERO_BUFFER.starts_with(chunk);
        let padding = chunks.last().filter(is_padding).map_or(0, |chunk| chunk.len() / sector_bytes * sector_bytes);
        // All other sectors share one buffer.
        let mut bytes = Vec::with_capacity((end - padding).next_multiple_of(sector_bytes));
        if head > 0 {
            bytes.extend_from_slice(&self.sector(first)[..head]);
        }
        for chunk in chunks {
            bytes.extend_from_slice(&chunk[..chunk.len().min(end - padding - bytes.len())]);
        }
        if !end.is_multiple_of(sector_bytes) {
            bytes.extend_from_slice(&self.sector(first + end as u64 / SECTOR_BYTES)[end % sector_bytes..]);
        }
        let mut rest = Bytes::from(bytes);
        for at in 0..(end.div_ceil(sector_bytes) as u64).min(sectors_max) {
            let bytes = if rest.is_empty() { Bytes::from_static(&ZEROS) } else { rest.split_to(sector_bytes) };
            self.cache.put(first + at, Cached { bytes, dirty: true });
        }
    }

    pub(super) fn sync(&mut self) {
        let dirty = self.cache.0.extract_if(.., |(_, cached)| cached.dirty);
        dirty.for_each(|(sector, cached)| persist(&mut self.durable, sector, cached.bytes));
        self.has_faked_sync = false;
    }

    /// Simulates a failed sync. See [`super::Fault::SyncFails`].
    pub(super) fn fail_sync(&mut self, persisted: u64, visible: bool) {
        let mut dirty_seen = 0;
        for (sector, cached) in std::mem::take(&mut self.cache.0) {
            let is_persisted = cached.dirty && persisted >> (dirty_seen % 64) & 1 == 1;
            dirty_seen += u32::from(cached.dirty);
            if is_persisted {
                persist(&mut self.durable, sector, cached.bytes);
            } else if visible {
                self.cache.put(sector, Cached { bytes: cached.bytes, dirty: false });
            }
        }
    }
}

pub(super) fn persist(durable: &mut BTreeMap<u64, Bytes>, sector: u64, bytes: Bytes) {
    // A missing sector reads as zeros, so do not store them. Padding is recognized by its address.
    if bytes.as_ptr() == ZEROS.as_ptr() || bytes[..] == ZEROS {
        // Most writes are appends, which need no lookup.
        if durable.last_key_value().is_some_and(|(last, _)| sector <= *last) {
            durable.remove(&sector);
        }
    } else {
        durable.insert(sector, bytes);
    }
}
