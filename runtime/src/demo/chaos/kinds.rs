//! The kinds of faults that a demo knows, and which of them this machine can have.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

/// One kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum Kind {
    /// SIGKILL, and a start on the same disk.
    Kill,
    /// SIGSTOP, and SIGCONT.
    Pause,
    /// Links that are cut, and healed.
    Cut,
    /// Whoever reads a node's log stops reading, or goes away.
    Log,
    /// No file can grow: what a full disk or a quota does.
    Full,
    /// One bit of one file, while the node runs or is stopped.
    Flip,
    /// A calendar that jumps, and jumps back.
    Clock,
    /// As `Cut`, of a whole region from all others.
    Region,
    /// As `Kill`, of whoever leads the configuration log.
    Leader,
    /// As `Pause`, of whoever leads it.
    LeaderPause,
    /// As `Cut`, in one direction, of whoever leads it.
    LeaderCut,
}

impl Kind {
    pub(in super::super) const ALL: [Self; 11] = [
        Self::Kill,
        Self::Pause,
        Self::Cut,
        Self::Log,
        Self::Full,
        Self::Flip,
        Self::Clock,
        Self::Region,
        Self::Leader,
        Self::LeaderPause,
        Self::LeaderCut,
    ];

    /// Its name for `--faults` and for reports.
    pub(in super::super) fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Pause => "pause",
            Self::Cut => "cut",
            Self::Log => "log",
            Self::Full => "full",
            Self::Flip => "flip",
            Self::Clock => "clock",
            Self::Region => "region",
            Self::Leader => "leader",
            Self::LeaderPause => "leader-pause",
            Self::LeaderCut => "leader-cut",
        }
    }

    /// What a number of them is called.
    pub(in super::super) fn counted(self) -> &'static str {
        match self {
            Self::Kill => "kills",
            Self::Pause => "pauses",
            Self::Cut => "cuts",
            Self::Log => "lost logs",
            Self::Full => "full disks",
            Self::Flip => "flipped bits",
            Self::Clock => "clock jumps",
            Self::Region => "cuts of a region",
            Self::Leader => "kills of the leader",
            Self::LeaderPause => "pauses of the leader",
            Self::LeaderCut => "cuts of the leader",
        }
    }

    /// What is done to whoever leads, if it is done to nobody else.
    pub(super) fn to_leader(self) -> Option<Self> {
        match self {
            Self::Leader => Some(Self::Kill),
            Self::LeaderPause => Some(Self::Pause),
            Self::LeaderCut => Some(Self::Cut),
            Self::Kill | Self::Pause | Self::Cut | Self::Log | Self::Full | Self::Flip | Self::Clock | Self::Region => {
                None
            }
        }
    }

    /// Why this machine cannot have it, if it cannot.
    pub(in super::super) fn missing(self) -> Option<&'static str> {
        match self {
            Self::Full if !cfg!(target_os = "linux") => Some("only Linux changes the limits of a running process"),
            Self::Clock if clock_library().is_none() => Some("libfaketime is not installed"),
            Self::Kill | Self::Pause | Self::Cut | Self::Log | Self::Full | Self::Flip | Self::Clock => None,
            Self::Region | Self::Leader | Self::LeaderPause | Self::LeaderCut => None,
        }
    }
}

/// The library that gives a process a calendar of its own, where packages put it.
pub(in super::super) fn clock_library() -> Option<PathBuf> {
    let arch = std::env::consts::ARCH;
    let places = [
        format!("/usr/lib/{arch}-linux-gnu/faketime"),
        "/usr/lib64/faketime".to_owned(),
        "/usr/lib/faketime".to_owned(),
        "/usr/local/lib/faketime".to_owned(),
    ];
    places.iter().map(|place| PathBuf::from(place).join("libfaketimeMT.so.1")).find(|path| path.exists())
}

/// Which kinds are on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in super::super) struct Kinds(Vec<Kind>);

impl Kinds {
    pub(in super::super) fn has(&self, kind: Kind) -> bool {
        self.0.contains(&kind)
    }

    /// Whether they come one at a time, and what each costs is measured: wherever the leader is struck.
    pub(in super::super) fn take_turns(&self) -> bool {
        self.iter().any(|kind| kind.to_leader().is_some())
    }

    pub(in super::super) fn iter(&self) -> impl Iterator<Item = Kind> {
        self.0.iter().copied()
    }

    /// Takes away what this machine cannot have, and returns it with the reason.
    pub(in super::super) fn drop_missing(&mut self) -> Vec<(Kind, &'static str)> {
        let missing = self.0.iter().filter_map(|kind| Some((*kind, kind.missing()?))).collect();
        self.0.retain(|kind| kind.missing().is_none());
        missing
    }
}

impl FromStr for Kinds {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let mut kinds = Vec::new();
        for word in text.split(',').map(str::trim) {
            match Kind::ALL.into_iter().find(|kind| kind.name() == word) {
                Some(kind) => kinds.push(kind),
                None if word == "all" => kinds.extend(Kind::ALL.iter().filter(|kind| kind.to_leader().is_none())),
                None => {
                    let names = Kind::ALL.map(Kind::name).join(", ");
                    return Err(format!("'{word}' is none of {names}, all"));
                }
            }
        }
        let kinds = Kinds(kinds);
        let is_measured = |kind: Kind| matches!(kind.to_leader().unwrap_or(kind), Kind::Kill | Kind::Pause | Kind::Cut);
        let other = kinds.iter().find(|kind| kinds.take_turns() && !is_measured(*kind));
        match other {
            Some(other) => {
                Err(format!("whoever strikes the leader may kill, pause and cut others, but not '{}'", other.name()))
            }
            None => Ok(kinds),
        }
    }
}

impl fmt::Display for Kinds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(|kind| kind.name()).collect::<Vec<_>>().join(","))
    }
}

/// Kinds of faults that were at work within some time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in super::super) struct AtWork(u16);

impl AtWork {
    pub(in super::super) fn of(kinds: impl IntoIterator<Item = Kind>) -> Self {
        Self(kinds.into_iter().fold(0, |bits, kind| bits | 1 << kind as u8))
    }

    #[must_use]
    pub(in super::super) fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(in super::super) fn names(self) -> Vec<&'static str> {
        Kind::ALL.into_iter().filter(|kind| self.0 & 1 << *kind as u8 != 0).map(Kind::name).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_are_read_from_a_list() {
        assert_eq!("kill, cut".parse(), Ok(Kinds(vec![Kind::Kill, Kind::Cut])));
        assert_eq!("all".parse(), Ok(Kinds(Kind::ALL[..8].to_vec())));
        let error = "flood".parse::<Kinds>().unwrap_err();
        let names = "kill, pause, cut, log, full, flip, clock, region, leader, leader-pause, leader-cut, all";
        assert_eq!(error, format!("'flood' is none of {names}"));
    }

    #[test]
    fn faults_take_turns_where_the_leader_is_struck() {
        let kinds = |text: &str| text.parse::<Kinds>().unwrap();
        assert!(!kinds("all").take_turns() && !kinds("kill,cut").take_turns());
        assert!(kinds("leader").take_turns() && kinds("kill,pause,leader-cut").take_turns());
        let error = "leader,all".parse::<Kinds>().unwrap_err();
        assert!(error.ends_with("but not 'log'"), "{error}");
    }
}
