//! A simulated disk with realistic faults.
//!
//! **Model.** The disk holds segments of 512-byte sectors behind a page cache. A write changes the cache, a sync
//! persists the dirty sectors of one segment, and a read sees the cache first and then the platter. Sector writes are
//! atomic: a sector holds its new or its old contents, never a mixture. Creating, renaming and deleting a segment are
//! atomic, and durable when the call returns, as the `Disk` trait requires; a crash during one happens either before or
//! after it. A sector that was never written reads as zeros and takes no memory.
//!
//! **Crashes.** The cache is lost. Any subset of the unsynced sectors may have reached the platter: all, none, or each
//! one independently. A batch can thus be torn at any sector, and a later write may survive when an earlier one does
//! not.
//!
//! **Transient faults.** Each is a [`Fault`] that is armed for the next operation of its kind:
//! - A sync fails. Some sectors reach the platter and the others never will, although the cache marks them clean. Reads
//!   then return either the written data (ext4, XFS) or the platter's (Btrfs). A later sync succeeds without persisting
//!   them.
//! - A write fails after some of its sectors, or a read or the creation of a segment fails.
//! - A read or write is misdirected by some sectors, and reports success.
//!
//! **Persistent faults.** The disk is full ([`SimDisk::set_capacity`]), its syncs lie ([`SimDisk::set_lying`]), a bit
//! flips ([`SimDisk::flip`]), a file is truncated ([`SimDisk::truncate`]) or deleted (`Disk::delete`), or the disk is
//! wiped ([`SimDisk::wipe`]) or restored from an older copy ([`SimDisk::restore`]).
//!
//! The disk has no randomness of its own: the owner of the schedule arms the faults, and a crash consults the closure
//! that it is given. Calls take no time; the host models latency.
//!
//! See Rebello et al., *Can Applications Recover from fsync Failures?* (ATC 2020); Pillai et al., *All File Systems Are
//! Not Created Equal* (OSDI 2014); and, for misdirected writes and bit rot, Bairavasundaram et al., *An Analysis of
//! Data Corruption in the Storage Stack* (FAST 2008).

mod segment;

use bytes::{Bytes, BytesMut};
use quorate_core::storage::wal::{Disk, DiskError, SegmentId};
use quorate_core::types::shared::Shared;
use segment::{Cache, Segment, ZEROS, persist};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The size of a sector, the unit of atomic writes.
pub const SECTOR_BYTES: u64 = 512;

/// A one-time fault that affects the next operation of its kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    /// Creating or recycling a segment fails, and changes nothing.
    CreateFails,
    /// A write fails after some of its sectors.
    WriteFails {
        /// The number of sectors that are written.
        sectors: u32,
        /// The error returned. On copy-on-write file systems, even preallocated space can run out.
        error: DiskError,
    },
    /// A sync fails and discards the data that it should have written.
    SyncFails {
        /// The unsynced sectors that reach the platter anyway: bit `i % 64` stands for the i-th of them.
        persisted: u64,
        /// Whether reads still return the discarded sectors, until the next crash.
        visible: bool,
    },
    /// A read fails.
    ReadFails,
    /// A write goes to the wrong place in its segment.
    WriteMisdirected {
        /// The displacement in sectors, negative for backwards. Clamped to the segment.
        sectors: i32,
    },
    /// A read comes from the wrong place in its segment.
    ReadMisdirected {
        /// The displacement in sectors, negative for backwards. Clamped to the segment.
        sectors: i32,
    },
}

/// The disk of one simulated node. See the [module](self) for the fault model.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SimDisk {
    /// The segments, sorted by ID.
    segments: Vec<Shared<Segment>>,
    capacity_bytes: u64,
    lying: bool,
    armed: Vec<Fault>,
    /// The faults that were triggered since they were last collected.
    triggered: Vec<Fault>,
    /// Whether data reported as durable may be missing, with no sign of the loss.
    has_undetected_loss: bool,
    written_last: Option<(SegmentId, u64)>,
}

impl SimDisk {
    /// Creates an empty disk that can hold `capacity_bytes` of segments in total.
    pub fn new(capacity_bytes: u64) -> Self {
        Self {
            segments: Vec::new(),
            capacity_bytes,
            lying: false,
            armed: Vec::new(),
            triggered: Vec::new(),
            has_undetected_loss: false,
            written_last: None,
        }
    }

    /// Arms `fault` for the next operation of its kind. Faults of one kind trigger in the order in which they were
    /// armed.
    pub fn arm(&mut self, fault: Fault) {
        self.armed.push(fault);
    }

    /// Cancels all armed faults.
    pub(crate) fn disarm(&mut self) {
        self.armed.clear();
    }

    /// Returns the armed faults that have not been triggered yet.
    pub fn armed(&self) -> &[Fault] {
        &self.armed
    }

    /// Returns the faults triggered since the last call.
    pub(crate) fn take_triggered(&mut self) -> Vec<Fault> {
        std::mem::take(&mut self.triggered)
    }

    /// Sets the capacity. If it is below the current usage, no new segment fits.
    pub fn set_capacity(&mut self, capacity_bytes: u64) {
        self.capacity_bytes = capacity_bytes;
    }

    /// Returns whether the disk is full.
    pub fn is_full(&self) -> bool {
        self.bytes_used() >= self.capacity_bytes
    }

    /// Sets whether syncs report success without persisting anything.
    pub fn set_lying(&mut self, lying: bool) {
        self.lying = lying;
    }

    /// Simulates a power failure in which a random subset of the unsynced sectors survives. `below(n)` must return a
    /// number in `0..n`.
    ///
    /// One crash in four loses all unsynced sectors and one in four keeps all. Both cases are common in practice, and
    /// independent coin flips would almost never produce them.
    pub fn crash(&mut self, mut below: impl FnMut(u64) -> u64) {
        match below(4) {
            0 => self.crash_keeping(|_, _| false),
            1 => self.crash_keeping(|_, _| true),
            _ => self.crash_keeping(|_, _| below(2) == 1),
        }
    }

    /// Simulates a power failure in which exactly the unsynced sectors selected by `keep` survive. `keep` is called in
    /// sector order.
    pub fn crash_keeping(&mut self, mut keep: impl FnMut(SegmentId, u64) -> bool) {
        for segment in &mut self.segments {
            let Segment { id, durable: platter, cache, has_faked_sync, .. } = segment.make_mut();
            for (sector, cached) in cache.0.drain(..) {
                if cached.dirty && keep(*id, sector) {
                    persist(platter, sector, cached.bytes);
                } else {
                    self.has_undetected_loss |= cached.dirty && *has_faked_sync;
                }
            }
            *has_faked_sync = false;
        }
    }

    /// Returns the sectors that were written and not synced, in order.
    pub fn unsynced(&self) -> impl Iterator<Item = (SegmentId, u64)> + '_ {
        self.segments.iter().flat_map(|segment| {
            let dirty = segment.cache.0.iter().filter(|(_, cached)| cached.dirty);
            dirty.map(|(sector, _)| (segment.id, *sector))
        })
    }

    /// Returns the sectors that hold any data, in order. These are the useful targets for bit rot.
    pub fn written(&self) -> impl Iterator<Item = (SegmentId, u64)> + '_ {
        self.segments.iter().flat_map(|segment| {
            let cached = segment.cache.0.iter().map(|(sector, _)| sector);
            let unpersisted = cached.filter(|sector| !segment.durable.contains_key(sector));
            let mut sectors: Vec<u64> = segment.durable.keys().chain(unpersisted).copied().collect();
            sectors.sort_unstable();
            sectors.into_iter().map(|sector| (segment.id, sector))
        })
    }

    /// Returns the sector in which the latest write was meant to end.
    pub(crate) fn written_last(&self) -> Option<(SegmentId, u64)> {
        self.written_last
    }

    /// Returns the contents of a sector without triggering any fault, or an empty slice if the segment does not exist.
    pub fn sector(&self, segment: SegmentId, sector: u64) -> &[u8] {
        self.segment(segment).map_or(&[], |segment| segment.sector(sector))
    }

    /// Flips one stored bit, counted from the start of the segment. Returns `false` if there is no such bit.
    pub fn flip(&mut self, segment: SegmentId, bit: u64) -> bool {
        let Ok(segment) = self.segment_mut(segment) else { return false };
        let (byte, mask) = (bit / 8, 1 << (bit % 8));
        if byte >= segment.bytes {
            return false;
        }
        let (sector, at) = (byte / SECTOR_BYTES, (byte % SECTOR_BYTES) as usize);
        let flipped = |bytes: &Bytes| {
            let mut bytes = BytesMut::from(&bytes[..]);
            bytes[at] ^= mask;
            bytes.freeze()
        };
        let old = segment.durable.get(&sector).cloned().unwrap_or_else(|| Bytes::from_static(&ZEROS));
        persist(&mut segment.durable, sector, flipped(&old));
        if let Ok(at) = segment.cache.search(sector) {
            let cached = &mut segment.cache.0[at].1;
            cached.bytes = flipped(&cached.bytes);
        }
        true
    }

    /// Truncates a segment to `bytes` bytes. Returns `false` if there is no such segment.
    pub fn truncate(&mut self, segment: SegmentId, bytes: u64) -> bool {
        let Ok(segment) = self.segment_mut(segment) else { return false };
        segment.bytes = segment.bytes.min(bytes);
        let sectors = segment.bytes.div_ceil(SECTOR_BYTES);
        segment.durable.split_off(&sectors);
        segment.cache.0.retain(|(sector, _)| *sector < sectors);
        true
    }

    /// Replaces the disk with an empty one.
    pub fn wipe(&mut self) {
        self.segments.clear();
        self.has_undetected_loss = false;
    }

    /// Restores the contents of an older copy.
    pub fn restore(&mut self, older: &Self) {
        self.segments.clone_from(&older.segments);
        (self.has_undetected_loss, self.written_last) = (older.has_undetected_loss, older.written_last);
    }

    /// Returns whether data reported as durable may be gone without any sign, because a crash followed a lying sync, or
    /// a read or write was misdirected.
    pub(crate) fn has_undetected_loss(&self) -> bool {
        self.has_undetected_loss
    }

    /// Returns the bytes that the segments occupy.
    pub fn bytes_used(&self) -> u64 {
        self.segments.iter().map(|segment| u64::from(segment.id.bytes)).sum()
    }

    fn segment(&self, id: SegmentId) -> Result<&Segment, DiskError> {
        let at = self.segments.binary_search_by_key(&id, |segment| segment.id).map_err(|_| DiskError::Missing)?;
        Ok(&self.segments[at])
    }

    fn segment_mut(&mut self, id: SegmentId) -> Result<&mut Segment, DiskError> {
        let at = self.segments.binary_search_by_key(&id, |segment| segment.id).map_err(|_| DiskError::Missing)?;
        Ok(self.segments[at].make_mut())
    }

    fn insert(&mut self, segment: Segment) -> Result<(), DiskError> {
        match self.segments.binary_search_by_key(&segment.id, |other| other.id) {
            // Any file system refuses a name that already exists.
            Ok(_) => Err(DiskError::Io),
            Err(at) => {
                self.segments.insert(at, Shared::new(segment));
                Ok(())
            }
        }
    }

    /// Triggers and returns the first armed fault that `is_match` accepts.
    fn trigger(&mut self, is_match: impl Fn(&Fault) -> bool) -> Option<Fault> {
        let at = self.armed.iter().position(is_match)?;
        let fault = self.armed.remove(at);
        self.triggered.push(fault.clone());
        Some(fault)
    }
}

impl Disk for SimDisk {
    fn list(&mut self) -> Result<Vec<SegmentId>, DiskError> {
        Ok(self.segments.iter().map(|segment| segment.id).collect())
    }

    fn create(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        if self.trigger(|fault| matches!(fault, Fault::CreateFails)).is_some() {
            return Err(DiskError::Io);
        }
        let bytes = u64::from(segment.bytes);
        if self.bytes_used() + bytes > self.capacity_bytes {
            return Err(DiskError::Full);
        }
        self.insert(Segment {
            id: segment,
            bytes,
            durable: BTreeMap::new(),
            cache: Cache::default(),
            has_faked_sync: false,
        })
    }

    fn recycle(&mut self, from: SegmentId, to: SegmentId) -> Result<(), DiskError> {
        if self.trigger(|fault| matches!(fault, Fault::CreateFails)).is_some() {
            return Err(DiskError::Io);
        }
        let old = self.segment(from)?.clone();
        if from.bytes != to.bytes || old.bytes != u64::from(to.bytes) {
            return Err(DiskError::Io);
        }
        self.insert(Segment { id: to, ..old })?;
        self.delete(from)
    }

    fn delete(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        self.segment(segment)?;
        self.segments.retain(|other| other.id != segment);
        Ok(())
    }

    fn len(&mut self, segment: SegmentId) -> Result<u64, DiskError> {
        Ok(self.segment(segment)?.bytes)
    }

    fn read(&mut self, segment: SegmentId, offset: u64, bytes: usize) -> Result<Bytes, DiskError> {
        if self.trigger(|fault| matches!(fault, Fault::ReadFails)).is_some() {
            return Err(DiskError::Io);
        }
        let misdirected = self.trigger(|fault| matches!(fault, Fault::ReadMisdirected { .. }));
        self.has_undetected_loss |= misdirected.is_some();
        let segment = self.segment(segment)?;
        let length = segment.bytes.saturating_sub(offset).min(bytes as u64);
        let offset = match misdirected {
            Some(Fault::ReadMisdirected { sectors }) => segment.shifted_offset(offset, length, sectors),
            Some(_) | None => offset,
        };
        Ok(segment.read(offset, length))
    }

    fn write(&mut self, segment: SegmentId, offset: u64, chunks: &[Bytes]) -> Result<(), DiskError> {
        let failing = self.trigger(|fault| matches!(fault, Fault::WriteFails { .. }));
        let misdirected = self.trigger(|fault| matches!(fault, Fault::WriteMisdirected { .. }));
        self.has_undetected_loss |= misdirected.is_some();
        let length: u64 = chunks.iter().map(|chunk| chunk.len() as u64).sum();
        self.written_last = Some((segment, offset.saturating_add(length).saturating_sub(1) / SECTOR_BYTES));
        let segment = self.segment_mut(segment)?;
        // Space was allocated when the segment was created, so a write beyond its end would need more.
        if offset.checked_add(length).is_none_or(|end| end > segment.bytes) {
            return Err(DiskError::Full);
        }
        let offset = match misdirected {
            Some(Fault::WriteMisdirected { sectors }) => segment.shifted_offset(offset, length, sectors),
            Some(_) | None => offset,
        };
        match failing {
            Some(Fault::WriteFails { sectors, error }) => {
                segment.write(offset, chunks, u64::from(sectors));
                Err(error)
            }
            Some(_) | None => {
                segment.write(offset, chunks, u64::MAX);
                Ok(())
            }
        }
    }

    fn sync(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        let failing = self.trigger(|fault| matches!(fault, Fault::SyncFails { .. }));
        let lying = self.lying;
        let segment = self.segment_mut(segment)?;
        if let Some(Fault::SyncFails { persisted, visible }) = failing {
            // Data that an earlier, lying sync reported as durable is lost as well.
            let has_faked_sync = segment.has_faked_sync;
            segment.fail_sync(persisted, visible);
            self.has_undetected_loss |= has_faked_sync;
            return Err(DiskError::Io);
        }
        if lying {
            segment.has_faked_sync = true;
        } else {
            segment.sync();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
