//! The damaged blobs that are in use, until they can be read again, or the node has repaired or overwritten their rows.
//!
//! The node repairs a value online if its pointer has the record's metadata. Otherwise, and if that does not succeed, the
//! tree is marked as corrupt: the next start then gives up the rows, and their partitions are rebuilt.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::format::{Pointer, path_in};
use crate::alarms::{AlarmKind, Alarms};
use crate::tree::fault::Fault;
use crate::tree::table_index;

/// Beyond this many damaged values, a rebuild is faster than their repair.
const VALUES_MAX: usize = if cfg!(test) { 128 } else { 65_536 };
/// A value that is still damaged after this long probably has no intact copy.
const REPAIR_TIME_MAX: Duration = Duration::from_secs(600);

/// See the module documentation.
pub(crate) struct BlobDamage {
    tree: PathBuf,
    alarms: Alarms,
    state: Mutex<State>,
    /// Spares the event loop the lock.
    has_unreported: AtomicBool,
}

#[derive(Default)]
struct State {
    /// Each damaged blob by its key, and when it was found.
    blobs: BTreeMap<Bytes, (Pointer, Instant)>,
    unreported: BTreeSet<Bytes>,
    /// The files with an alarm, and whether `blobs` has all their known damage.
    files: BTreeMap<u64, bool>,
}

impl BlobDamage {
    pub(super) fn new(tree: &Path, alarms: &Alarms) -> Self {
        Self {
            tree: tree.to_owned(),
            alarms: alarms.clone(),
            state: Mutex::default(),
            has_unreported: AtomicBool::new(false),
        }
    }

    /// Records a damaged blob, and raises an alarm for its file.
    pub(super) fn insert(&self, key: &[u8], pointer: Pointer, fault: &Fault) {
        let mut state = self.state();
        let is_tracked = state.blobs.len() < VALUES_MAX;
        *state.files.entry(pointer.file).or_insert(true) &= is_tracked;
        self.alarms.raise(AlarmKind::Damaged, &path_in(&self.tree, pointer.file), Some(pointer.offset), &fault.reason);
        let key = Bytes::copy_from_slice(key);
        if is_tracked {
            state.blobs.entry(key.clone()).or_insert((pointer, Instant::now())).0 = pointer;
        }
        if !is_tracked || !pointer.has_metadata {
            return table_index::mark_corrupt(&self.tree);
        }

        state.unreported.insert(key);
        self.has_unreported.store(true, Relaxed);
    }

    pub(crate) fn take_unreported(&self) -> Vec<Bytes> {
        if !self.has_unreported.load(Relaxed) {
            return Vec::new();
        }
        let mut state = self.state();
        self.has_unreported.store(false, Relaxed);
        std::mem::take(&mut state.unreported).into_iter().collect()
    }

    /// Forgets the blobs that are no longer damaged or in use, and clears the alarms of the files that have no others.
    pub(super) fn forget_repaired(&self, mut is_repaired: impl FnMut(&[u8], Pointer) -> bool) {
        let mut repaired = self.state().blobs.clone();
        repaired.retain(|key, (pointer, _)| is_repaired(key, *pointer));

        let mut state = self.state();
        state.blobs.retain(|key, blob| repaired.get(key) != Some(blob));
        let in_use: BTreeSet<u64> = state.blobs.values().map(|(pointer, _)| pointer.file).collect();
        state.files.retain(|file, is_tracked| {
            let is_repaired = *is_tracked && !in_use.contains(file);
            if is_repaired {
                self.alarms.clear_at(AlarmKind::Damaged, &path_in(&self.tree, *file));
            }
            !is_repaired
        });

        let is_overdue = state.blobs.values().any(|(_, found_at)| found_at.elapsed() > REPAIR_TIME_MAX);
        drop(state);
        if is_overdue {
            table_index::mark_corrupt(&self.tree);
        }
    }

    /// Once all tracked blobs are repaired, returns a file that has had more. The caller must report its damage again.
    pub(super) fn take_untracked_file(&self) -> Option<u64> {
        let State { blobs, files, .. } = &mut *self.state();
        let (file, is_tracked) = files.iter_mut().find(|(_, is_tracked)| blobs.is_empty() && !**is_tracked)?;
        *is_tracked = true;
        Some(*file)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
