//! The progress of a scrub's pass, and the file `tree.scrub`, from which it resumes after a restart.
//!
//! The file is derived and best effort: without it, a start begins a new pass. It is therefore removed while damage is known,
//! so that the next start finds that again, and is not written for a tree whose pass takes seconds.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use serde::Serialize;
use serde::de::DeserializeOwned;
use tracing::debug;

use crate::alarms::{AlarmKind, Alarms};
use crate::atomic_file::{self, Magic};

pub(crate) const DEFAULT_INTERVAL: Duration = Duration::from_hours(7 * 24);
pub(crate) const BYTES_PER_SECOND: usize = 8 << 20;
/// The size of a tree from which its progress is saved.
const SAVED_FROM_BYTES: u64 = if cfg!(test) { 16 << 20 } else { 64 << 20 };

/// A pass, and its position in the terms of one backend.
pub(crate) struct ScrubPass<P> {
    pub(crate) position: P,
    /// Since 1970.
    started_at: Duration,
    saved: Option<(Duration, P)>,
    path: PathBuf,
    magic: &'static Magic,
}

impl<P: Clone + PartialEq + Serialize + DeserializeOwned> ScrubPass<P> {
    /// Resumes the saved pass over the tree in `folder`, or else begins one at `start`.
    pub(crate) fn resume(folder: &Path, magic: &'static Magic, start: P) -> Self {
        let path = folder.with_extension("scrub");
        let saved: Option<(Duration, P)> = atomic_file::read(&path, magic);
        let (started_at, position) = saved.clone().unwrap_or((now(), start));
        Self { position, started_at, saved, path, magic }
    }

    /// Begins the next pass at `start` if it is due. A clock that was far ahead does not postpone it.
    pub(crate) fn restart_if_due(&mut self, interval: Duration, start: impl FnOnce() -> P) {
        if now().abs_diff(self.started_at) >= interval {
            self.started_at = now();
            self.position = start();
        }
    }

    pub(crate) fn save(&mut self, tree_bytes: u64, alarms: &Alarms) {
        let is_saved = tree_bytes >= SAVED_FROM_BYTES && !alarms.has(AlarmKind::Damaged);
        let wanted = is_saved.then(|| (self.started_at, self.position.clone()));
        if wanted == self.saved {
            return;
        }

        let result = match &wanted {
            Some(progress) => atomic_file::replace(&self.path, self.magic, progress),
            None => fs::remove_file(&self.path),
        };
        if let Err(error) = result {
            debug!("could not save the progress of the scrub: {error}");
        }
        self.saved = wanted;
    }
}

fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}
