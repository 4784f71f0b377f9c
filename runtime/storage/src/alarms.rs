//! Storage alarms: the current disk problems of a node, as reported in the log, health checks, metrics and client
//! errors.
//!
//! Storage threads raise each alarm once and clear it when the condition ends; any thread may read them. Alarms are
//! informational only. The storage engine itself decides which operations to reject.
//!
//! State: the active alarms, at most [`ALARMS_MAX`], and the total number raised.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use quorate_console::{error, info, warn};

/// Maximum number of active alarms kept. Further alarms are only counted and logged.
const TROUBLES_MAX: usize = 64;

/// The kind of alarm, which determines what still works and how the alarm is cleared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TroubleKind {
    /// Disk space is low. All operations still work.
    SpaceLow,
    /// The disk is full. Writes are rejected with `DiskFull`; reads and deletes still work. Clears when space is freed.
    DiskFull,
    /// Some data is unreadable. This node rejects requests for it, and the other replicas serve them.
    Damaged,
    /// A disk write failed. Reads still work; writes are rejected until the node restarts.
    WritingStopped,
}

impl TroubleKind {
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
    pub fn meaning(self) -> &'static str {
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
                "check the disk, then restart this member: data that has other replicas is rebuilt automatically"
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
pub struct Trouble {
    /// The kind of alarm.
    pub kind: TroubleKind,
    /// The affected file or directory.
    pub path: PathBuf,
    /// The byte offset in the file, if known.
    pub offset: Option<u64>,
    /// The error from the operating system or the integrity check.
    pub reason: String,
    /// The wall-clock time at which the alarm was raised.
    pub since: SystemTime,
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.path.display())?;
        if let Some(offset) = self.offset {
            write!(f, " at byte {offset}")?;
        }
        write!(f, ": {}; {}; {}", self.reason, self.kind.meaning(), self.kind.advice())
    }
}

/// The alarms of a node. Cheap to clone, and shared by all of its threads.
#[derive(Clone, Debug, Default)]
pub struct Troubles(Arc<Mutex<Board>>);

#[derive(Debug, Default)]
struct Board {
    now: Vec<Trouble>,
    ever: u64,
}

impl Troubles {
    /// Raises and logs an alarm unless it is already active. Returns whether it is new.
    ///
    /// Alarms are identified by kind and path. `WritingStopped` applies to the whole disk, so it is raised only once
    /// for all paths.
    pub fn begin(&self, kind: TroubleKind, path: &Path, offset: Option<u64>, reason: impl Into<String>) -> bool {
        let trouble = Trouble { kind, path: path.to_owned(), offset, reason: reason.into(), since: SystemTime::now() };
        let mut board = self.board();
        let is_for_all = kind == TroubleKind::WritingStopped;
        if board.now.iter().any(|known| known.kind == kind && (is_for_all || known.path == trouble.path)) {
            return false;
        }
        board.ever += 1;
        if board.now.len() < TROUBLES_MAX {
            board.now.push(trouble.clone());
        }
        drop(board);
        match kind {
            TroubleKind::SpaceLow | TroubleKind::DiskFull => warn!(ev = kind.event(), "{trouble}"),
            TroubleKind::Damaged | TroubleKind::WritingStopped => error!(ev = kind.event(), "{trouble}"),
        }
        true
    }

    /// Clears all alarms of this kind.
    pub fn end(&self, kind: TroubleKind) {
        let mut board = self.board();
        let before = board.now.len();
        board.now.retain(|trouble| trouble.kind != kind);
        let ended = before - board.now.len();
        drop(board);
        if ended > 0 {
            info!(ev = kind.event(), trouble = kind.label(), "disk alarm cleared");
        }
    }

    /// Clears the alarm of this kind for one path.
    pub fn end_at(&self, kind: TroubleKind, path: &Path) {
        let mut board = self.board();
        let before = board.now.len();
        board.now.retain(|trouble| trouble.kind != kind || trouble.path != path);
        let has_ended = board.now.len() < before;
        drop(board);
        if has_ended {
            info!(ev = kind.event(), trouble = kind.label(), path = %path.display(), "disk alarm cleared");
        }
    }

    /// Returns the active alarms, most severe first.
    pub fn now(&self) -> Vec<Trouble> {
        let mut now = self.board().now.clone();
        now.sort_by_key(|trouble| std::cmp::Reverse(trouble.kind));
        now
    }

    /// Returns whether an alarm of this kind is active.
    pub fn has(&self, kind: TroubleKind) -> bool {
        self.board().now.iter().any(|trouble| trouble.kind == kind)
    }

    /// Returns the number of alarms raised since startup.
    pub fn ever(&self) -> u64 {
        self.board().ever
    }

    fn board(&self) -> MutexGuard<'_, Board> {
        // Poisoning is harmless: every update is complete when the lock is released, even by a panic.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trouble_is_told_once_and_ends_with_its_kind() {
        let troubles = Troubles::default();
        let table = Path::new("tree/tables/7");
        assert!(troubles.begin(TroubleKind::Damaged, table, Some(4_096), "its checksum does not fit"));
        assert!(!troubles.begin(TroubleKind::Damaged, table, None, "again"));
        assert!(troubles.begin(TroubleKind::WritingStopped, table, None, "Input/output error"));
        assert!(!troubles.begin(TroubleKind::WritingStopped, Path::new("log"), None, "Input/output error"));
        assert_eq!(troubles.now()[0].kind, TroubleKind::WritingStopped, "the most severe alarm comes first");
        let text = troubles.now()[1].to_string();
        assert!(
            text.starts_with("tree/tables/7 at byte 4096: its checksum does not fit; requests for the unreadable data"),
            "{text}"
        );
        troubles.end(TroubleKind::Damaged);
        assert!(!troubles.has(TroubleKind::Damaged) && troubles.has(TroubleKind::WritingStopped));
        assert_eq!(troubles.ever(), 2);
    }
}
