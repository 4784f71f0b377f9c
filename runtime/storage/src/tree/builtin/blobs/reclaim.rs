//! Frees the space of dead blobs by punching holes into their files, and deletes a file with its last blob.
//!
//! A blob is dead once the flushed tables no longer point to it, which no crash undoes. It is freed when the reads that
//! may have seen the pointer have ended. Nothing is copied, so this needs no free space and writes no row.
//!
//! The index of a file shrinks with its blobs: a shorter one is appended, and the old one is freed like a dead blob. A crash
//! in between leaves the file without a readable index, which loses nothing, and the next pass appends another.
//!
//! A sample estimates the garbage. If there is enough, a *pass* looks up every blob, a few files per step. It
//! leaves out a file with a row that it cannot read, so that a corrupt table keeps no other file from being freed.
//!
//! State: the progress of the pass, and the earlier readers. A restart loses nothing but that progress.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::{Arc, Weak};
use std::thread::sleep;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tracing::debug;

use super::files::{BlobFiles, LiveBlobs, pointer_into};
use super::format::{Index, encode_index, read_index};
use super::holes;
use crate::tree::backend::Progress;
use crate::tree::builtin::gradual_deletion::{READER_WAIT, STEP_BYTES};
use crate::tree::builtin::tables::Tables;
use crate::tree::fault::catch_faults;

/// The number of blocks that an estimate looks at, and how many of them must be garbage for a pass.
const SAMPLES: u64 = 128;
const GARBAGE_SAMPLES_MIN: u64 = 8;
/// Leveled compaction waits during a step.
const FILES_PER_STEP: usize = 8;
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// See the module documentation.
pub(crate) struct BlobReclaimer {
    files: Arc<BlobFiles>,
    tables: Arc<dyn Tables>,
    pass: Option<Pass>,
    earlier_readers: Vec<Weak<()>>,
}

struct Pass {
    /// The files that remain, last first.
    files: Vec<u64>,
    has_freed: bool,
}

impl BlobReclaimer {
    pub(crate) fn new(files: Arc<BlobFiles>, tables: Arc<dyn Tables>) -> Self {
        Self { files, tables, pass: None, earlier_readers: Vec::new() }
    }

    /// Returns whether a pass is unfinished, or would be worthwhile without a flush.
    pub(crate) fn is_pass_due(&self) -> bool {
        self.pass.is_some() || self.worthwhile_pass_bytes(|_| false).is_some()
    }

    /// Returns the estimated bytes that a pass would free once the keys for which `is_unflushed` holds are flushed, if
    /// that is a large enough share of the blobs.
    pub(crate) fn worthwhile_pass_bytes(&self, is_unflushed: impl Fn(&[u8]) -> bool) -> Option<u64> {
        let files = self.files.list();
        let stride = files.iter().map(|(_, bytes)| bytes).sum::<u64>() / SAMPLES + 1;
        let (mut offset, mut garbage_samples) = (stride / 2, 0);
        for (number, bytes) in files {
            // The scrub reports a file that cannot be read.
            let sampled = (offset < bytes).then(|| SampledFile::open(&self.files, number).ok()).flatten();
            while offset < bytes {
                if let Some(blobs) = sampled.as_ref().and_then(|sampled| sampled.blobs_near(offset, bytes)) {
                    let is_dead =
                        |key| is_unflushed(key) || matches!(pointer_into(number, &*self.tables, key), Ok(None));
                    garbage_samples += u64::from(blobs.iter().all(|(key, _)| is_dead(key)));
                }
                offset += stride;
            }
            offset -= bytes;
        }
        (garbage_samples >= GARBAGE_SAMPLES_MIN).then(|| garbage_samples * stride)
    }

    /// Runs one step of a pass, which it starts if that is worthwhile.
    pub(crate) fn step(&mut self) -> Progress {
        let mut pass = match self.pass.take() {
            Some(pass) => pass,
            None if self.is_pass_due() => Pass {
                files: self.files.list().into_iter().rev().map(|(number, _)| number).collect(),
                has_freed: false,
            },
            None => return Progress::Unchanged,
        };
        for _ in 0..FILES_PER_STEP {
            let Some(&number) = pass.files.last() else { break };
            let Some(has_freed) = self.reclaim_file(number) else {
                self.pass = Some(pass);
                return Progress::Postponed;
            };
            pass.has_freed |= has_freed;
            pass.files.pop();
        }
        // A pass that has freed nothing must not start the next one at once.
        let progress = if pass.has_freed || !pass.files.is_empty() { Progress::Changed } else { Progress::Unchanged };
        self.pass = Some(pass).filter(|pass| !pass.files.is_empty());
        progress
    }

    /// Frees the dead blobs of a file. Returns whether that gained space, or `None` if a read may still need them.
    pub(crate) fn reclaim_file(&mut self, number: u64) -> Option<bool> {
        // The scrub reports a table that cannot be read.
        let Ok(mut live) = catch_faults(|| self.files.live_blobs(number, &*self.tables)) else { return Some(false) };
        if !self.wait_for_readers() {
            return None;
        }
        let path = self.files.path(number);
        let blocks = || fs::metadata(&path).map_or(0, |metadata| metadata.blocks());
        let before = blocks();
        let mut freed = File::options().write(true).open(&path).and_then(|file| {
            // This comes first, because the new index needs space.
            free_dead_blobs(&file, &live)?;
            if shrink_index(&file, &mut live)? { free_dead_blobs(&file, &live) } else { Ok(()) }
        });
        if live.rows.is_empty() {
            self.files.forget(number);
            freed = fs::remove_file(&path);
        } else {
            self.files.add(number);
        }
        if let Err(error) = freed {
            debug!("could not free the dead values in {}: {error}", path.display());
        }
        Some(blocks() < before)
    }

    /// Returns whether all reads that have begun so far end in time.
    fn wait_for_readers(&mut self) -> bool {
        let began = Instant::now();
        self.earlier_readers.push(self.files.take_readers());
        loop {
            self.earlier_readers.retain(|readers| readers.strong_count() > 0);
            if self.earlier_readers.is_empty() || began.elapsed() >= READER_WAIT {
                return self.earlier_readers.is_empty();
            }
            sleep(POLL_INTERVAL);
        }
    }
}

/// A file whose blocks are being sampled.
struct SampledFile {
    file: File,
    metadata: fs::Metadata,
    index: Index,
}

impl SampledFile {
    fn open(files: &BlobFiles, number: u64) -> io::Result<Self> {
        let file = File::open(files.path(number))?;
        Ok(Self { metadata: file.metadata()?, index: read_index(&file)?, file })
    }

    /// Returns the blobs in the first allocated block after this share of the file, unless it could not be freed.
    fn blobs_near(&self, part: u64, whole: u64) -> Option<&[(Bytes, Range<u64>)]> {
        let offset = (u128::from(self.metadata.len()) * u128::from(part) / u128::from(whole)) as u64;
        let start = holes::next_data(&self.file, offset).ok()? / self.metadata.blksize() * self.metadata.blksize();
        let end = start + self.metadata.blksize();
        let can_be_freed = self.metadata.nlink() == 1 && end <= self.index.last()?.1.end;
        let first = self.index.partition_point(|(_, extent)| extent.end <= start);
        can_be_freed.then(|| &self.index[first..self.index.partition_point(|(_, extent)| extent.start < end)])
    }
}

/// Appends an index of the live blobs if that is much shorter than the file's, or the file has none. Returns whether it has.
fn shrink_index(file: &File, live: &mut LiveBlobs) -> io::Result<bool> {
    let metadata = file.metadata()?;
    let size = metadata.len();
    let Some(index) = index_of(live, size).filter(|_| metadata.nlink() == 1 && !live.rows.is_empty()) else {
        return Ok(false);
    };
    if live.end.is_some_and(|end| size.saturating_sub(end) < 2 * (index.len() as u64 + metadata.blksize())) {
        return Ok(false);
    }

    if let Err(error) = file.write_all_at(&index, size) {
        return file.set_len(size).and(Err(error));
    }
    file.sync_all()?;
    live.end = Some(size);
    Ok(true)
}

/// Encodes an index that starts at offset `end`. Returns `None` if a blob lies beyond that, or a gap has no valid length.
fn index_of(live: &LiveBlobs, end: u64) -> Option<Vec<u8>> {
    let gap = |from: u64, to: u64| Some((Bytes::new(), u32::try_from(to.checked_sub(from)?).ok()?));
    let mut entries = Vec::new();
    let mut offset = 0;
    for (key, pointer) in &live.rows {
        entries.extend([gap(offset, pointer.offset)?, (key.clone(), pointer.blob_bytes)]);
        offset = pointer.extent().end;
    }
    entries.push(gap(offset, end)?);
    entries.retain(|(_, bytes)| *bytes > 0);
    Some(encode_index(&entries))
}

/// Frees the blocks between the live blobs, in steps, because WAL syncs can wait for each.
fn free_dead_blobs(file: &File, LiveBlobs { rows, end }: &LiveBlobs) -> io::Result<()> {
    let metadata = file.metadata()?;
    // Another name, such as a hard link in an operator's copy, still needs the contents.
    if metadata.nlink() > 1 {
        return Ok(());
    }
    let (block_bytes, mut dead_from) = (metadata.blksize(), 0u64);
    for kept in rows.iter().map(|(_, pointer)| pointer.extent()).chain(end.map(|end| end..end)) {
        let (mut start, end) = (dead_from.next_multiple_of(block_bytes), kept.start / block_bytes * block_bytes);
        while start < end {
            let began = Instant::now();
            start = holes::next_data(file, start)?.min(end);
            let step = start..end.min(start + STEP_BYTES);
            start = step.end;
            if !step.is_empty() {
                holes::punch(file, step)?;
                // Leave the disk to others for half of the time.
                sleep(began.elapsed());
            }
        }
        dead_from = kept.end;
    }
    Ok(())
}
