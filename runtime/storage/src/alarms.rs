//! Storage alarms: the current disk problems of a node, as reported in the log, health checks, metrics and client
//! errors.
//!
//! Storage threads raise each alarm once and clear it when the condition ends; any thread may read them. Alarms are
//! informational only. The storage engine itself decides which operations to reject.
//!
//! State: the active alarms, at most `ALARMS_MAX`, the total number raised, and the failures of compaction. Those are no
//! [`AlarmKind`], because the stored data is intact and requests succeed.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use tracing::{error, info, warn};

/// Maximum number of active alarms kept. Further alarms are only counted and logged.
const ALARMS_MAX: usize = 64;

/// The kind of alarm, which determines what still works and how the alarm is cleared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmKind {
    /// Disk space is low. All operations still work.
    SpaceLow,
    /// The disk is full. Writes are rejected with `DiskFull`; reads and deletes still work. Clears when space is freed.
    DiskFull,
    /// Some data is unreadable. This node rejects requests for it, and the other replicas serve them.
    Damaged,
    /// A disk write failed. Reads still work; writes are rejected until the node restarts.
    WritingStopped,
}

impl AlarmKind {
    /// All kinds, least severe first.
    pub const ALL: [Self; 4] = [Self::SpaceLow, Self::DiskFull, Self::Damaged, Self::WritingStopped];

    /// Returns the name used in metric labels and health checks.
    pub fn label(self) -> &'static str {
        match self {
            Self::SpaceLow => "space-low",
            Self::DiskFull => "disk-full",
            Self::Damaged => "damaged",
            Self::WritingStopped => "writing-stopped",
        }
    }

    /// Describes the impact on clients.
    pub fn impact(self) -> &'static str {
        match self {
            Self::SpaceLow => "writes will be rejected when the remaining space is used up",
            Self::DiskFull => "writes are rejected, reads and deletes still work",
            Self::Damaged => "requests for the unreadable data fail on this node and are served by the other replicas",
            Self::WritingStopped => "reads still work, writes are rejected until a restart",
        }
    }

    /// Describes the remedy for an operator.
    pub fn advice(self) -> &'static str {
        match self {
            Self::SpaceLow | Self::DiskFull => "free space or enlarge the disk; no restart is needed",
            Self::Damaged => {
                "check the disk; data that has other replicas is restored automatically; if that has not begun in ten minutes, restart this member"
            }
            Self::WritingStopped => "check the disk and how it is mounted, then restart this node",
        }
    }

    /// Returns the log event name.
    fn event(self) -> &'static str {
        match self {
            Self::SpaceLow | Self::DiskFull => "disk.low",
            Self::Damaged => "disk.corrupt",
            Self::WritingStopped => "disk.error",
        }
    }
}

/// One active alarm. Its `Display` text includes the path and the reason once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alarm {
    /// The kind of alarm.
    pub kind: AlarmKind,
    /// The affected file or directory.
    pub path: PathBuf,
    /// The byte offset in the file, if known.
    pub offset: Option<u64>,
    /// The error from the operating system or the integrity check.
    pub reason: String,
    /// The wall-clock time at which the alarm was raised.
    pub since: SystemTime,
}

impl fmt::Display for Alarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.path.display())?;
        if let Some(offset) = self.offset {
            write!(f, " at byte {offset}")?;
        }
        write!(f, ": {}; {}; {}", self.reason, self.kind.impact(), self.kind.advice())
    }
}

/// The alarms of a node. Cheap to clone, and shared by all of its threads.
#[derive(Clone, Debug, Default)]
pub struct Alarms(Arc<Mutex<AlarmState>>);

#[derive(Debug, Default)]
struct AlarmState {
    active: Vec<Alarm>,
    /// The error of each kind of compaction whose last step has failed.
    compaction_failures: BTreeMap<&'static str, String>,
}

impl Alarms {
    /// Raises and logs an alarm unless it is already active. Returns whether it is new.
    ///
    /// Alarms are identified by kind and path. `WritingStopped` applies to the whole disk, so it is raised only once
    /// for all paths.
    pub fn raise(&self, kind: AlarmKind, path: &Path, offset: Option<u64>, reason: impl Into<String>) -> bool {
        let alarm = Alarm { kind, path: path.to_owned(), offset, reason: reason.into(), since: SystemTime::now() };
        let mut state = self.state();
        let applies_to_all_paths = kind == AlarmKind::WritingStopped;
        if state.active.iter().any(|known| known.kind == kind && (applies_to_all_paths || known.path == alarm.path)) {
            return false;
        }
        if state.active.len() < ALARMS_MAX {
            state.active.push(alarm.clone());
        }
        drop(state);
        match kind {
            AlarmKind::SpaceLow | AlarmKind::DiskFull => warn!(ev = kind.event(), "{alarm}"),
            AlarmKind::Damaged | AlarmKind::WritingStopped => error!(ev = kind.event(), "{alarm}"),
        }
        true
    }

    /// Clears all alarms of this kind.
    pub fn clear(&self, kind: AlarmKind) {
        let mut state = self.state();
        let before = state.active.len();
        state.active.retain(|alarm| alarm.kind != kind);
        let cleared = before - state.active.len();
        drop(state);
        if cleared > 0 {
            info!(ev = kind.event(), trouble = kind.label(), "disk alarm cleared");
        }
    }

    /// Clears the alarm of this kind for one path.
    pub(crate) fn clear_at(&self, kind: AlarmKind, path: &Path) {
        let mut state = self.state();
        let before = state.active.len();
        state.active.retain(|alarm| alarm.kind != kind || alarm.path != path);
        let was_cleared = state.active.len() < before;
        drop(state);
        if was_cleared {
            info!(ev = kind.event(), trouble = kind.label(), path = %path.display(), "disk alarm cleared");
        }
    }

    /// Returns the active alarms, most severe first.
    pub fn active(&self) -> Vec<Alarm> {
        let mut active = self.state().active.clone();
        active.sort_by_key(|alarm| std::cmp::Reverse(alarm.kind));
        active
    }

    /// Returns whether an alarm of this kind is active.
    pub fn has(&self, kind: AlarmKind) -> bool {
        self.state().active.iter().any(|alarm| alarm.kind == kind)
    }

    /// Returns whether an alarm of this kind is active for this path.
    pub(crate) fn has_at(&self, kind: AlarmKind, path: &Path) -> bool {
        self.state().active.iter().any(|alarm| alarm.kind == kind && alarm.path == path)
    }

    pub(crate) fn begin_compaction_failure(&self, work: &'static str, error: String) {
        let message =
            format!("compaction is failing: {work} {error}; it is retried, and no data is affected; check the disk");
        if self.state().compaction_failures.insert(work, message.clone()).is_none() {
            warn!(ev = "disk.compaction", "{message}");
        }
    }

    pub(crate) fn end_compaction_failure(&self, work: &'static str) {
        if self.state().compaction_failures.remove(work).is_some() {
            info!(ev = "disk.compaction", "{work} works again");
        }
    }

    pub(crate) fn compaction_failures(&self) -> Vec<String> {
        self.state().compaction_failures.values().cloned().collect()
    }

    fn state(&self) -> MutexGuard<'_, AlarmState> {
        // Poisoning is harmless: every update is complete when the lock is released, even by a panic.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarm_is_raised_once_and_cleared_by_kind() {
        let alarms = Alarms::default();
        let table = Path::new("tree/tables/7");
        assert!(alarms.raise(AlarmKind::Damaged, table, Some(4_096), "checksum mismatch"));
        assert!(!alarms.raise(AlarmKind::Damaged, table, None, "again"));
        assert!(alarms.raise(AlarmKind::WritingStopped, table, None, "Input/output error"));
        assert!(!alarms.raise(AlarmKind::WritingStopped, Path::new("log"), None, "Input/output error"));
        assert_eq!(alarms.active()[0].kind, AlarmKind::WritingStopped, "the most severe alarm comes first");
        let text = alarms.active()[1].to_string();
        assert!(
            text.starts_with("tree/tables/7 at byte 4096: checksum mismatch; requests for the unreadable data"),
            "{text}"
        );
        alarms.clear(AlarmKind::Damaged);
        assert!(!alarms.has(AlarmKind::Damaged) && alarms.has(AlarmKind::WritingStopped));
    }
}
