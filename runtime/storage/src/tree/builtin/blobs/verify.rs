//! Verifies the checksums of the blobs that are in use: in the background, and all at once when a tree is repaired.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::files::{BlobFiles, pointer_into, pointers, unreadable};
use super::format::{Pointer, path_in};
use crate::tree::builtin::direct_io;
use crate::tree::builtin::tables::Tables;
use crate::tree::fault::{Fault, FaultKind, catch_faults};

/// The progress of the scrub through the blob files.
pub(crate) struct BlobScrub {
    files: Arc<BlobFiles>,
    tables: Arc<dyn Tables>,
    /// The file being verified.
    current: u64,
    /// The remaining blobs of one file, last first.
    pending_blobs: Vec<(Bytes, Pointer)>,
}

/// A row whose blob cannot be read.
pub(crate) struct DamagedBlob {
    pub(crate) key: Bytes,
    pub(crate) file: u64,
    pub(crate) fault: Fault,
}

impl BlobScrub {
    pub(crate) fn new(files: Arc<BlobFiles>, tables: Arc<dyn Tables>) -> Self {
        Self { files, tables, current: 0, pending_blobs: Vec::new() }
    }

    /// Returns the numbers of the files, in order.
    pub(crate) fn files(&self) -> Vec<u64> {
        self.files.list().into_iter().map(|(number, _)| number).collect()
    }

    /// Verifies about `bytes` of a file, from where the last step ended. Returns whether the file is complete.
    pub(crate) fn step(&mut self, number: u64, mut bytes: usize) -> bool {
        if std::mem::replace(&mut self.current, number) != number || self.pending_blobs.is_empty() {
            self.pending_blobs.clear();
            // The scrub of the tables reports those that cannot be read.
            let Ok(live) = catch_faults(|| self.files.live_blobs(number, &*self.tables)) else { return true };
            if live.rows.is_empty() && self.files.path(number).try_exists().is_ok_and(|exists| !exists) {
                self.files.forget(number);
            }
            self.pending_blobs.extend(live.rows.into_iter().rev());
        }
        while bytes > 0
            && let Some((key, pointer)) = self.pending_blobs.pop()
        {
            bytes = bytes.saturating_sub(pointer.blob_bytes as usize);
            // The blob may have been freed since it was listed.
            if let Err(error) = verify(&self.files.path(pointer.file), pointer)
                && catch_faults(|| pointer_into(pointer.file, &*self.tables, &key)) == Ok(Some(pointer))
            {
                self.files.report(&key, pointer, error);
            }
        }
        self.pending_blobs.is_empty()
    }

    /// Ends the alarms of the files whose damaged blobs can be read again, or to which `newest_row` no longer points.
    pub(crate) fn recheck_damage(&mut self, newest_row: impl Fn(&[u8]) -> Result<Option<Bytes>, Fault>) {
        let mut failing_files = BTreeSet::new();
        self.files.damage.forget_repaired(|key, pointer| {
            if newest_row(key).is_ok_and(|row| row.and_then(|row| Pointer::of_row(key, &row)) != Some(pointer)) {
                return true;
            }
            // One failure keeps a file's alarm, and a bad sector can take seconds to fail.
            if !failing_files.contains(&pointer.file) && verify(&self.files.path(pointer.file), pointer).is_err() {
                failing_files.insert(pointer.file);
            }
            !failing_files.contains(&pointer.file)
        });

        if let Some(file) = self.files.damage.take_untracked_file() {
            self.pending_blobs.clear();
            self.step(file, usize::MAX);
        }
    }
}

/// Reads every blob that the tables of the tree in `tree` point to. Returns the damaged ones in key order.
pub(crate) fn damaged_blobs(tree: &Path, tables: &dyn Tables) -> Result<Vec<DamagedBlob>, Fault> {
    let (mut rows, mut damaged) = (catch_faults(|| Ok(pointers(tables)))?, Vec::new());
    while let Some((key, pointer)) = catch_faults(|| rows.next().transpose())? {
        match verify(&path_in(tree, pointer.file), pointer).map_err(unreadable) {
            Ok(()) => {}
            Err(fault) if fault.kind == FaultKind::Damaged => {
                damaged.push(DamagedBlob { key, file: pointer.file, fault });
            }
            Err(fault) => return Err(fault),
        }
    }
    Ok(damaged)
}

fn verify(path: &Path, pointer: Pointer) -> io::Result<()> {
    pointer.verify(&direct_io::read(&direct_io::open(path)?, pointer.offset, pointer.blob_bytes as usize)?)
}
