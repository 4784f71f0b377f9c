//! The set of a tree's blob files, and reads from them.
//!
//! The file `large.list` repeats their numbers, so that the scrub notices a missing one. It is derived and best effort.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError, RwLock, Weak};

use bytes::Bytes;
use lsm_tree::SeqNo;
use quorate_core::types::row::RowKind;
use tracing::debug;

use super::damage::BlobDamage;
use super::format::{FOLDER, Index, Pointer, path_in, read_index};
use crate::alarms::Alarms;
use crate::atomic_file::{self, Magic};
use crate::log::disk::is_transient;
use crate::tree::backend::Rows;
use crate::tree::builtin::tables::Tables;
use crate::tree::fault::{Fault, FaultKind, catch_faults};

pub(crate) const LIST: &str = "large.list";
const LIST_MAGIC: &Magic = b"QVALUES1";

/// See the module documentation.
pub(crate) struct BlobFiles {
    tree: PathBuf,
    pub(crate) damage: BlobDamage,
    /// The disk space of each file. A flush adds its file only once its tables are in use.
    files: Mutex<BTreeMap<u64, u64>>,
    disk_bytes: AtomicU64,
    next_number: AtomicU64,
    /// Each read holds a clone, from before it looks at the tables.
    readers: RwLock<Arc<()>>,
}

/// The blobs that the tables point to in one file, in order.
pub(super) struct LiveBlobs {
    pub(super) rows: Vec<(Bytes, Pointer)>,
    /// Where the file's blobs end, or `None` if its index is unreadable.
    pub(super) end: Option<u64>,
}

impl BlobFiles {
    /// Finds the files of the tree in `tree`. It changes nothing.
    pub(crate) fn open(tree: &Path, alarms: &Alarms) -> io::Result<Self> {
        let listed: Vec<u64> = atomic_file::read(&tree.join(LIST), LIST_MAGIC).unwrap_or_default();
        let present = match fs::read_dir(tree.join(FOLDER)) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Vec::new(),
            entries => entries?.collect::<io::Result<_>>()?,
        };
        let present = present.iter().filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
        let with_bytes = |number| (number, disk_bytes(&path_in(tree, number)));
        let files: BTreeMap<u64, u64> = listed.into_iter().chain(present.map(u64::from)).map(with_bytes).collect();
        Ok(Self {
            tree: tree.to_owned(),
            damage: BlobDamage::new(tree, alarms),
            disk_bytes: files.values().sum::<u64>().into(),
            next_number: files.keys().last().map_or(0, |last| last + 1).into(),
            files: Mutex::new(files),
            readers: RwLock::default(),
        })
    }

    /// Begins a scan of the rows as the tables hold them, and passes each through `resolve`.
    pub(crate) fn scan<T: 'static, I: Iterator<Item = lsm_tree::Result<(Bytes, Bytes)>> + Send + 'static>(
        self: &Arc<Self>,
        begin: impl FnOnce() -> I,
        resolve: fn(&Self, &[u8], Bytes) -> Result<T, Fault>,
    ) -> Result<Rows<T>, Fault> {
        let (reading, blobs) = (self.begin_read(), Arc::clone(self));
        let mut rows = catch_faults(|| Ok(begin()))?;
        let next = move || {
            // The scan owns the guard, so that its blobs outlast it.
            let _reading = &reading;
            let with_value = |(key, stored): (Bytes, Bytes)| resolve(&blobs, &key, stored).map(|value| (key, value));
            Some(catch_faults(|| rows.next().transpose()).transpose()?.and_then(with_value))
        };
        Ok(Box::new(std::iter::from_fn(next)))
    }

    pub(crate) fn folder(&self) -> PathBuf {
        self.tree.join(FOLDER)
    }

    pub(crate) fn path(&self, number: u64) -> PathBuf {
        path_in(&self.tree, number)
    }

    pub(crate) fn disk_bytes(&self) -> u64 {
        self.disk_bytes.load(Relaxed)
    }

    /// Returns the number and the disk space of each file, in order.
    pub(crate) fn list(&self) -> Vec<(u64, u64)> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner).clone().into_iter().collect()
    }

    pub(super) fn allocate_number(&self) -> u64 {
        self.next_number.fetch_add(1, Relaxed)
    }

    /// Adds a file, or measures it again.
    pub(crate) fn add(&self, number: u64) {
        let bytes = disk_bytes(&self.path(number));
        self.update(|files| files.insert(number, bytes).is_none());
    }

    pub(super) fn forget(&self, number: u64) {
        self.update(|files| files.remove(&number).is_some());
    }

    /// Applies a change, which returns whether the set of files is different afterwards.
    fn update(&self, change: impl FnOnce(&mut BTreeMap<u64, u64>) -> bool) {
        let mut files = self.files.lock().unwrap_or_else(PoisonError::into_inner);
        if change(&mut files)
            && let Err(error) = atomic_file::replace(&self.tree.join(LIST), LIST_MAGIC, &Vec::from_iter(files.keys()))
        {
            debug!("could not write the list of blob files: {error}");
        }
        self.disk_bytes.store(files.values().sum(), Relaxed);
    }

    /// Returns a guard that keeps the blobs readable that the tables point to from now on.
    pub(crate) fn begin_read(&self) -> Arc<()> {
        Arc::clone(&self.readers.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns a reference that is alive as long as one of the reads that have begun since the last call.
    pub(super) fn take_readers(&self) -> Weak<()> {
        Arc::downgrade(&std::mem::take(&mut *self.readers.write().unwrap_or_else(PoisonError::into_inner)))
    }

    /// Returns a row's value, which it reads if the table has only a pointer.
    pub(crate) fn resolve(&self, key: &[u8], stored: Bytes) -> Result<Bytes, Fault> {
        let Some(pointer) = Pointer::of_row(key, &stored) else { return Ok(stored) };
        let mut blob = vec![0; pointer.blob_bytes as usize];
        let read = File::open(self.path(pointer.file)).and_then(|file| file.read_exact_at(&mut blob, pointer.offset));
        read.and_then(|()| pointer.record_of(blob)).map_err(|error| self.report(key, pointer, error))
    }

    /// Like [`Self::resolve`], but prefers a pointer's metadata. Also returns the number of bytes that this leaves out.
    pub(crate) fn resolve_metadata(&self, key: &[u8], stored: Bytes) -> Result<(Bytes, u64), Fault> {
        match Pointer::of_row(key, &stored).and_then(|pointer| pointer.metadata(&stored)) {
            Some(metadata) => Ok(metadata),
            None => Ok((self.resolve(key, stored)?, 0)),
        }
    }

    /// Records a blob that cannot be read, unless a retry may help.
    pub(super) fn report(&self, key: &[u8], pointer: Pointer, error: io::Error) -> Fault {
        let fault = unreadable(error);
        if fault.kind != FaultKind::Passing {
            self.damage.insert(key, pointer, &fault);
        }
        fault
    }

    pub(super) fn index(&self, number: u64) -> io::Result<Index> {
        read_index(&File::open(self.path(number))?)
    }

    /// Returns the blobs of a file that are in use. Without its index, that takes a scan of all data rows.
    pub(super) fn live_blobs(&self, number: u64, tables: &dyn Tables) -> lsm_tree::Result<LiveBlobs> {
        let index = match self.index(number) {
            Ok(index) => index,
            Err(error) if is_transient(&error) => return Err(error.into()),
            Err(_) => {
                let rows = pointers(tables).filter(|row| !row.as_ref().is_ok_and(|(_, it)| it.file != number));
                return Ok(LiveBlobs { rows: rows.collect::<lsm_tree::Result<_>>()?, end: None });
            }
        };
        let mut live = LiveBlobs { rows: Vec::new(), end: index.last().map(|(_, extent)| extent.end) };
        for (key, _) in index.into_iter().filter(|(key, _)| !key.is_empty()) {
            live.rows.extend(pointer_into(number, tables, &key)?.map(|pointer| (key, pointer)));
        }
        Ok(live)
    }
}

pub(super) fn unreadable(error: io::Error) -> Fault {
    let fault = Fault::from(error);
    Fault { reason: format!("a large value is unreadable: {fault}"), ..fault }
}

/// Returns a row's pointer if it leads into this file.
pub(super) fn pointer_into(number: u64, tables: &dyn Tables, key: &[u8]) -> lsm_tree::Result<Option<Pointer>> {
    let pointer = tables.value(key, SeqNo::MAX)?.and_then(|value| Pointer::of_row(key, &value));
    Ok(pointer.filter(|pointer| pointer.file == number))
}

/// Scans the tables for pointers, in key order.
pub(super) fn pointers(tables: &dyn Tables) -> impl Iterator<Item = lsm_tree::Result<(Bytes, Pointer)>> + use<> {
    let rows = tables.rows(&[RowKind::Data as u8][..]..&[RowKind::Data as u8 + 1][..], SeqNo::MAX);
    rows.filter_map(|row| {
        row.map(|(key, value)| Pointer::of_row(&key, &value).map(|pointer| (Bytes::copy_from_slice(&key), pointer)))
            .transpose()
    })
}

fn disk_bytes(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |metadata| metadata.blocks() * 512)
}
