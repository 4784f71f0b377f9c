//! What is wrong with a node's storage, for whoever tells people: the log, health checks, metrics, clients.
//!
//! A notice board. Storage threads pin up what they meet, once each, and take down what has passed; everybody reads it.
//! Nothing here decides anything: what is refused is refused by the storage itself, and the board says so.
//!
//! State: the notices that hold now, at most [`TROUBLES_MAX`], and how many there ever were.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use quorate_console::{error, info, warn};

/// So many are kept; further ones are counted and logged only.
const TROUBLES_MAX: usize = 64;

/// What kind of trouble it is: what still works, and who can end it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TroubleKind {
    /// Little space is left. Everything works.
    SpaceLow,
    /// No space is left: writes are refused as `DiskFull`, reads and deletions go on. It ends when space returns.
    DiskFull,
    /// Data cannot be read: it is refused here and served by the other homes.
    Damaged,
    /// The disk failed while something was written: reads go on, writes are refused until a restart.
    WritingStopped,
}

impl TroubleKind {
    /// Every kind, the mildest first.
    pub const ALL: [Self; 4] = [Self::SpaceLow, Self::DiskFull, Self::Damaged, Self::WritingStopped];

    /// Its name, for labels and checks.
    pub fn label(self) -> &'static str {
        match self {
            Self::SpaceLow => "space-low",
            Self::DiskFull => "disk-full",
            Self::Damaged => "damaged",
            Self::WritingStopped => "writing-stopped",
        }
    }

    /// What it means for those who use the node.
    pub fn meaning(self) -> &'static str {
        match self {
            Self::SpaceLow => "writes will be refused when the rest is used",
            Self::DiskFull => "writes are refused, reads and deletions go on",
            Self::Damaged => "what cannot be read is refused here and served by the other homes",
            Self::WritingStopped => "reads go on, writes are refused until a restart",
        }
    }

    /// What an operator can do.
    pub fn advice(self) -> &'static str {
        match self {
            Self::SpaceLow | Self::DiskFull => "free space or enlarge the disk; no restart is needed",
            Self::Damaged => {
                "check the disk, then restart this member: what others have copies of comes back by itself"
            }
            Self::WritingStopped => "check the disk and how it is mounted, then restart this node",
        }
    }

    /// What the log calls it.
    fn event(self) -> &'static str {
        match self {
            Self::SpaceLow | Self::DiskFull => "disk.low",
            Self::Damaged => "disk.corrupt",
            Self::WritingStopped => "disk.error",
        }
    }
}

/// One thing that is wrong. Its text names the file and the reason once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    /// What kind.
    pub kind: TroubleKind,
    /// The file or directory concerned.
    pub path: PathBuf,
    /// Where in the file, if that is known.
    pub offset: Option<u64>,
    /// What the system or the check said.
    pub reason: String,
    /// Since when, by the wall clock.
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

/// The board: cheap to clone, shared by all threads of a node.
#[derive(Clone, Debug, Default)]
pub struct Troubles(Arc<Mutex<Board>>);

#[derive(Debug, Default)]
struct Board {
    now: Vec<Trouble>,
    ever: u64,
}

impl Troubles {
    /// Notes a trouble and logs it, unless it is known: the same kind at the same path is one trouble, and a disk that has
    /// stopped all writes says nothing new by failing at other files too. Returns whether it is new.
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

    /// All troubles of this kind have passed.
    pub fn end(&self, kind: TroubleKind) {
        let mut board = self.board();
        let before = board.now.len();
        board.now.retain(|trouble| trouble.kind != kind);
        let ended = before - board.now.len();
        drop(board);
        if ended > 0 {
            info!(ev = kind.event(), trouble = kind.label(), "it has passed");
        }
    }

    /// One trouble has passed, of which nobody will hear again.
    pub fn end_at(&self, kind: TroubleKind, path: &Path) {
        let mut board = self.board();
        let before = board.now.len();
        board.now.retain(|trouble| trouble.kind != kind || trouble.path != path);
        let has_ended = board.now.len() < before;
        drop(board);
        if has_ended {
            info!(ev = kind.event(), trouble = kind.label(), path = %path.display(), "it has passed");
        }
    }

    /// What is wrong now, the gravest first.
    pub fn now(&self) -> Vec<Trouble> {
        let mut now = self.board().now.clone();
        now.sort_by_key(|trouble| std::cmp::Reverse(trouble.kind));
        now
    }

    /// Whether something of this kind is wrong now.
    pub fn has(&self, kind: TroubleKind) -> bool {
        self.board().now.iter().any(|trouble| trouble.kind == kind)
    }

    /// How many troubles there were since the start.
    pub fn ever(&self) -> u64 {
        self.board().ever
    }

    fn board(&self) -> MutexGuard<'_, Board> {
        // Every change is whole when the lock goes, also where a panic lets it go.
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
        assert_eq!(troubles.now()[0].kind, TroubleKind::WritingStopped, "the gravest first");
        let text = troubles.now()[1].to_string();
        assert!(text.starts_with("tree/tables/7 at byte 4096: its checksum does not fit; what cannot"), "{text}");
        troubles.end(TroubleKind::Damaged);
        assert!(!troubles.has(TroubleKind::Damaged) && troubles.has(TroubleKind::WritingStopped));
        assert_eq!(troubles.ever(), 2);
    }
}
