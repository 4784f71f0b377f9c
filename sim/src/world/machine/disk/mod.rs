//! A simulated disk, with the faults that real ones have.
//!
//! **What it is.** Segments of 512-byte sectors behind a page cache. A write changes the cache; a sync carries the
//! changed sectors of one segment to the platter; a read sees the cache, and the platter where the cache has nothing.
//! Sectors are atomic: a sector holds what was last written to it or what it held before, never a mixture. Making,
//! renaming and removing a segment is atomic and durable when the call returns, as the `Disk` trait demands of any
//! implementation; a crash during one is a crash before or after it. A sector that was never written reads as zeros
//! and costs no memory.
//!
//! **What a crash does.** The cache is gone. Of the sectors that were written and not synced, any subset in any
//! combination may have reached the platter: all, none, or every one decided on its own. Batches are thereby torn at
//! any sector, and a later write may survive where an earlier one does not.
//!
//! **What can go wrong before**, each a [`Fault`] armed for the next operation of its kind:
//! - a sync fails: some of the sectors have reached the platter, and the rest never will, though the cache calls them
//!   clean. Reads then show either what was written (ext4, XFS) or what the platter has (Btrfs); a later sync succeeds
//!   and means nothing for them;
//! - a write fails after some of its sectors; a read or the making of a segment fails;
//! - a write lands, or a read looks, some sectors beside the place it was meant for, and reports success.
//!
//! **What can be wrong for good**: a disk that is full ([`SimDisk::set_capacity`]); one whose syncs lie
//! ([`SimDisk::set_lying`]); a bit that turns ([`SimDisk::flip`]); a file that lost its end ([`SimDisk::truncate`]) or
//! is gone (`Disk::delete`); a disk that is empty ([`SimDisk::wipe`]) or was put back from an older copy
//! ([`SimDisk::restore`]).
//!
//! The disk draws nothing and decides nothing: faults are armed by whoever owns the schedule, and a crash asks the
//! closure it is given. Slowness is the host's affair: calls take no time here.
//!
//! Source: Rebello et al., *Can Applications Recover from fsync Failures?* (ATC 2020); Pillai et al., *All File Systems
//! Are Not Created Equal* (OSDI 2014); Bairavasundaram et al., *An Analysis of Data Corruption in the Storage Stack*
//! (FAST 2008), for misdirected writes and bit rot.

mod segment;

use bytes::{Bytes, BytesMut};
use quorate_core::storage::wal::{Disk, DiskError, SegmentId};
use quorate_core::types::shared::Shared;
use segment::{Cache, Segment, ZEROS, persist};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The unit that is written as a whole or not at all.
pub const SECTOR_BYTES: u64 = 512;

/// Something that goes wrong once, at the next operation of its kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    /// A segment is not made or recycled; nothing has changed.
    CreateFails,
    /// A write fails after this many of its sectors.
    WriteFails {
        /// How many sectors were written.
        sectors: u32,
        /// What it reports. Even space that was set aside can run out, on file systems that never overwrite.
        error: DiskError,
    },
    /// A sync reports failure and forgets what it should have written.
    SyncFails {
        /// Which unsynced sectors reach the platter all the same: bit `i % 64` for the i-th of them.
        persisted: u64,
        /// Whether reads still show the forgotten sectors, until the next crash.
        visible: bool,
    },
    /// A read fails.
    ReadFails,
    /// A write lands elsewhere in its segment.
    WriteMisdirected {
        /// How many sectors further on; backwards if negative. Clamped to the segment.
        sectors: i32,
    },
    /// A read looks elsewhere in its segment.
    ReadMisdirected {
        /// How many sectors further on; backwards if negative. Clamped to the segment.
        sectors: i32,
    },
}

/// A disk of one simulated node. See the [module](self) for the fault model.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SimDisk {
    /// In the order of their names.
    segments: Vec<Shared<Segment>>,
    capacity_bytes: u64,
    lying: bool,
    armed: Vec<Fault>,
    /// Faults that have happened since somebody asked.
    struck: Vec<Fault>,
    /// What it had called durable is not there, and nothing shows that.
    has_broken_its_word: bool,
    written_last: Option<(SegmentId, u64)>,
}

impl SimDisk {
    /// An empty disk that can hold segments of this size together.
    pub fn new(capacity_bytes: u64) -> Self {
        Self {
            segments: Vec::new(),
            capacity_bytes,
            lying: false,
            armed: Vec::new(),
            struck: Vec::new(),
            has_broken_its_word: false,
            written_last: None,
        }
    }

    /// Lets `fault` happen at the next operation of its kind. Faults of one kind happen in the order they were armed.
    pub fn arm(&mut self, fault: Fault) {
        self.armed.push(fault);
    }

    /// What was armed and has not happened yet never will.
    pub fn disarm(&mut self) {
        self.armed.clear();
    }

    /// The faults that have not happened yet.
    pub fn armed(&self) -> &[Fault] {
        &self.armed
    }

    /// The faults that have happened since this was asked last.
    pub fn take_struck(&mut self) -> Vec<Fault> {
        std::mem::take(&mut self.struck)
    }

    /// Changes how much the disk holds. Less than it holds now means that nothing more fits.
    pub fn set_capacity(&mut self, capacity_bytes: u64) {
        self.capacity_bytes = capacity_bytes;
    }

    /// Whether nothing more fits.
    pub fn is_full(&self) -> bool {
        self.bytes_used() >= self.capacity_bytes
    }

    /// From now on syncs report success and do nothing, or are honest again.
    pub fn set_lying(&mut self, lying: bool) {
        self.lying = lying;
    }

    /// The power fails: unsynced sectors survive in a subset that `below` draws (`below(n)` is in `0..n`). One crash in
    /// four loses all of them and one in four keeps all, since those are likely and a fair coin would never show them.
    pub fn crash(&mut self, mut below: impl FnMut(u64) -> u64) {
        match below(4) {
            0 => self.crash_keeping(|_, _| false),
            1 => self.crash_keeping(|_, _| true),
            _ => self.crash_keeping(|_, _| below(2) == 1),
        }
    }

    /// The power fails: exactly those unsynced sectors survive for which `keep` says so, asked in order.
    pub fn crash_keeping(&mut self, mut keep: impl FnMut(SegmentId, u64) -> bool) {
        for segment in &mut self.segments {
            let Segment { id, platter, cache, is_owed, .. } = segment.change();
            for (sector, cached) in cache.0.drain(..) {
                if cached.dirty && keep(*id, sector) {
                    persist(platter, sector, cached.bytes);
                } else {
                    self.has_broken_its_word |= cached.dirty && *is_owed;
                }
            }
            *is_owed = false;
        }
    }

    /// The sectors that were written and not synced, in order.
    pub fn unsynced(&self) -> impl Iterator<Item = (SegmentId, u64)> + '_ {
        self.segments.iter().flat_map(|segment| {
            let dirty = segment.cache.0.iter().filter(|(_, cached)| cached.dirty);
            dirty.map(|(sector, _)| (segment.id, *sector))
        })
    }

    /// The sectors that hold anything, in order: where rot is worth while.
    pub fn written(&self) -> impl Iterator<Item = (SegmentId, u64)> + '_ {
        self.segments.iter().flat_map(|segment| {
            let cached = segment.cache.0.iter().map(|(sector, _)| sector);
            let unpersisted = cached.filter(|sector| !segment.platter.contains_key(sector));
            let mut sectors: Vec<u64> = segment.platter.keys().chain(unpersisted).copied().collect();
            sectors.sort_unstable();
            sectors.into_iter().map(|sector| (segment.id, sector))
        })
    }

    /// The sector at which the latest write was meant to end.
    pub fn written_last(&self) -> Option<(SegmentId, u64)> {
        self.written_last
    }

    /// What a sector holds, to somebody whom no fault strikes; nothing if there is no such segment.
    pub fn sector(&self, segment: SegmentId, sector: u64) -> &[u8] {
        self.segment(segment).map_or(&[], |segment| segment.sector(sector))
    }

    /// A bit at rest turns, counted from the start of the segment. False if there is no such bit.
    pub fn flip(&mut self, segment: SegmentId, bit: u64) -> bool {
        let Ok(segment) = self.segment_mut(segment) else { return false };
        let (byte, mask) = (bit / 8, 1 << (bit % 8));
        if byte >= segment.bytes {
            return false;
        }
        let (sector, at) = (byte / SECTOR_BYTES, (byte % SECTOR_BYTES) as usize);
        let turned = |bytes: &Bytes| {
            let mut bytes = BytesMut::from(&bytes[..]);
            bytes[at] ^= mask;
            bytes.freeze()
        };
        let old = segment.platter.get(&sector).cloned().unwrap_or_else(|| Bytes::from_static(&ZEROS));
        persist(&mut segment.platter, sector, turned(&old));
        if let Ok(at) = segment.cache.place(sector) {
            let cached = &mut segment.cache.0[at].1;
            cached.bytes = turned(&cached.bytes);
        }
        true
    }

    /// A segment loses everything from `bytes` on. False if there is no such segment.
    pub fn truncate(&mut self, segment: SegmentId, bytes: u64) -> bool {
        let Ok(segment) = self.segment_mut(segment) else { return false };
        segment.bytes = segment.bytes.min(bytes);
        let sectors = segment.bytes.div_ceil(SECTOR_BYTES);
        segment.platter.split_off(&sectors);
        segment.cache.0.retain(|(sector, _)| *sector < sectors);
        true
    }

    /// The disk is replaced by an empty one.
    pub fn wipe(&mut self) {
        self.segments.clear();
        self.has_broken_its_word = false;
    }

    /// The content is put back to that of an older copy.
    pub fn restore(&mut self, older: &Self) {
        self.segments.clone_from(&older.segments);
        (self.has_broken_its_word, self.written_last) = (older.has_broken_its_word, older.written_last);
    }

    /// Whether something that it had called durable may be gone, with nothing to show it: a crash came after a sync that it
    /// had only pretended, or it has written or read in the wrong place.
    pub fn has_broken_its_word(&self) -> bool {
        self.has_broken_its_word
    }

    /// Bytes that the segments occupy.
    pub fn bytes_used(&self) -> u64 {
        self.segments.iter().map(|segment| u64::from(segment.id.bytes)).sum()
    }

    fn segment(&self, id: SegmentId) -> Result<&Segment, DiskError> {
        let at = self.segments.binary_search_by_key(&id, |segment| segment.id).map_err(|_| DiskError::Missing)?;
        Ok(&self.segments[at])
    }

    fn segment_mut(&mut self, id: SegmentId) -> Result<&mut Segment, DiskError> {
        let at = self.segments.binary_search_by_key(&id, |segment| segment.id).map_err(|_| DiskError::Missing)?;
        Ok(self.segments[at].change())
    }

    fn insert(&mut self, segment: Segment) -> Result<(), DiskError> {
        match self.segments.binary_search_by_key(&segment.id, |other| other.id) {
            // A name that exists already is refused by any file system.
            Ok(_) => Err(DiskError::Io),
            Err(at) => {
                self.segments.insert(at, Shared::new(segment));
                Ok(())
            }
        }
    }

    /// Takes the first armed fault that `is` recognises.
    fn strike(&mut self, is: impl Fn(&Fault) -> bool) -> Option<Fault> {
        let at = self.armed.iter().position(is)?;
        let fault = self.armed.remove(at);
        self.struck.push(fault.clone());
        Some(fault)
    }
}

impl Disk for SimDisk {
    fn list(&mut self) -> Result<Vec<SegmentId>, DiskError> {
        Ok(self.segments.iter().map(|segment| segment.id).collect())
    }

    fn create(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        if self.strike(|fault| matches!(fault, Fault::CreateFails)).is_some() {
            return Err(DiskError::Io);
        }
        let bytes = u64::from(segment.bytes);
        if self.bytes_used() + bytes > self.capacity_bytes {
            return Err(DiskError::Full);
        }
        self.insert(Segment { id: segment, bytes, platter: BTreeMap::new(), cache: Cache::default(), is_owed: false })
    }

    fn recycle(&mut self, from: SegmentId, to: SegmentId) -> Result<(), DiskError> {
        if self.strike(|fault| matches!(fault, Fault::CreateFails)).is_some() {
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
        if self.strike(|fault| matches!(fault, Fault::ReadFails)).is_some() {
            return Err(DiskError::Io);
        }
        let misdirected = self.strike(|fault| matches!(fault, Fault::ReadMisdirected { .. }));
        self.has_broken_its_word |= misdirected.is_some();
        let segment = self.segment(segment)?;
        let length = segment.bytes.saturating_sub(offset).min(bytes as u64);
        let offset = match misdirected {
            Some(Fault::ReadMisdirected { sectors }) => segment.beside(offset, length, sectors),
            Some(_) | None => offset,
        };
        Ok(segment.read(offset, length))
    }

    fn write(&mut self, segment: SegmentId, offset: u64, chunks: &[Bytes]) -> Result<(), DiskError> {
        let failing = self.strike(|fault| matches!(fault, Fault::WriteFails { .. }));
        let misdirected = self.strike(|fault| matches!(fault, Fault::WriteMisdirected { .. }));
        self.has_broken_its_word |= misdirected.is_some();
        let length: u64 = chunks.iter().map(|chunk| chunk.len() as u64).sum();
        self.written_last = Some((segment, offset.saturating_add(length).saturating_sub(1) / SECTOR_BYTES));
        let segment = self.segment_mut(segment)?;
        // The space was set aside when the segment was made: a file system would have to find more.
        if offset.checked_add(length).is_none_or(|end| end > segment.bytes) {
            return Err(DiskError::Full);
        }
        let offset = match misdirected {
            Some(Fault::WriteMisdirected { sectors }) => segment.beside(offset, length, sectors),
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
        let failing = self.strike(|fault| matches!(fault, Fault::SyncFails { .. }));
        let lying = self.lying;
        let segment = self.segment_mut(segment)?;
        if let Some(Fault::SyncFails { persisted, visible }) = failing {
            // What an earlier one had pretended is forgotten as well.
            let is_owed = segment.is_owed;
            segment.forget(persisted, visible);
            self.has_broken_its_word |= is_owed;
            return Err(DiskError::Io);
        }
        if lying {
            segment.is_owed = true;
        } else {
            segment.sync();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
