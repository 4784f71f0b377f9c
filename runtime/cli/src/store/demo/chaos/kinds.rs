//! The fault kinds that the demo can inject, and which of them this machine supports.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

/// A kind of injected fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum Kind {
    /// SIGKILL, followed by a restart on the same data directory.
    Kill,
    /// SIGSTOP, followed by SIGCONT.
    Pause,
    /// A network partition that heals later.
    Cut,
    /// The reader of a node's log output stalls or closes the pipe.
    Log,
    /// No file can grow, as with a full disk or an exhausted quota.
    Full,
    /// A flipped bit in one data file, while the node is running or stopped.
    Flip,
    /// A wall-clock jump that is reverted later.
    Clock,
    /// A `Cut` that isolates one region from all others.
    Region,
    /// A `Cut` between two regions, which both still reach the others.
    RegionLink,
    /// A `Region` partition, during which one or all nodes of that region restart after a `Kill`.
    RegionRestart,
    /// A `Kill` of the Raft leader.
    Leader,
    /// A `Pause` of the Raft leader.
    LeaderPause,
    /// A one-way `Cut` of the Raft leader.
    LeaderCut,
}

impl Kind {
    pub(in super::super) const ALL: [Self; 13] = [
        Self::Kill,
        Self::Pause,
        Self::Cut,
        Self::Log,
        Self::Full,
        Self::Flip,
        Self::Clock,
        Self::Region,
        Self::RegionLink,
        Self::RegionRestart,
        Self::Leader,
        Self::LeaderPause,
        Self::LeaderCut,
    ];

    /// Returns the name used in `--faults` and in reports.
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
            Self::RegionLink => "region-link",
            Self::RegionRestart => "region-restart",
            Self::Leader => "leader",
            Self::LeaderPause => "leader-pause",
            Self::LeaderCut => "leader-cut",
        }
    }

    /// Returns the plural label that follows a count in reports.
    pub(in super::super) fn plural_label(self) -> &'static str {
        match self {
            Self::Kill => "kills",
            Self::Pause => "pauses",
            Self::Cut => "partitions",
            Self::Log => "log pipe faults",
            Self::Full => "full disks",
            Self::Flip => "flipped bits",
            Self::Clock => "clock jumps",
            Self::Region => "region partitions",
            Self::RegionLink => "region link cuts",
            Self::RegionRestart => "restarts in isolated regions",
            Self::Leader => "leader kills",
            Self::LeaderPause => "leader pauses",
            Self::LeaderCut => "leader partitions",
        }
    }

    /// Returns the underlying fault if this kind targets the leader, otherwise `None`.
    pub(super) fn leader_fault(self) -> Option<Self> {
        match self {
            Self::Leader => Some(Self::Kill),
            Self::LeaderPause => Some(Self::Pause),
            Self::LeaderCut => Some(Self::Cut),
            Self::Kill | Self::Pause | Self::Cut | Self::Log | Self::Full | Self::Flip | Self::Clock => None,
            Self::Region | Self::RegionLink | Self::RegionRestart => None,
        }
    }

    /// Returns the number of regions that the fault needs.
    pub(in super::super) fn regions_min(self) -> usize {
        match self {
            Self::RegionLink => 3,
            Self::Region | Self::RegionRestart => 2,
            Self::Kill | Self::Pause | Self::Cut | Self::Log | Self::Full | Self::Flip | Self::Clock => 1,
            Self::Leader | Self::LeaderPause | Self::LeaderCut => 1,
        }
    }

    /// Returns the reason why this machine cannot inject the fault, or `None` if it can.
    pub(in super::super) fn unsupported_reason(self) -> Option<&'static str> {
        match self {
            Self::Full if !cfg!(target_os = "linux") => Some("changing the limits of a running process requires Linux"),
            Self::Clock if find_libfaketime().is_none() => Some("libfaketime is not installed"),
            Self::Kill | Self::Pause | Self::Cut | Self::Log | Self::Full | Self::Flip | Self::Clock => None,
            Self::Region | Self::RegionLink | Self::RegionRestart => None,
            Self::Leader | Self::LeaderPause | Self::LeaderCut => None,
        }
    }
}

/// Looks for libfaketime, which gives a process its own wall clock, in the usual package locations.
pub(in super::super) fn find_libfaketime() -> Option<PathBuf> {
    let arch = std::env::consts::ARCH;
    let dirs = [
        format!("/usr/lib/{arch}-linux-gnu/faketime"),
        "/usr/lib64/faketime".to_owned(),
        "/usr/lib/faketime".to_owned(),
        "/usr/local/lib/faketime".to_owned(),
    ];
    dirs.iter().map(|dir| PathBuf::from(dir).join("libfaketimeMT.so.1")).find(|path| path.exists())
}

/// The enabled fault kinds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in super::super) struct Kinds(Vec<Kind>);

impl Kinds {
    pub(in super::super) fn has(&self, kind: Kind) -> bool {
        self.0.contains(&kind)
    }

    /// Returns whether faults are injected one at a time and their impact is measured. This is the case if any kind
    /// targets the leader.
    pub(in super::super) fn is_sequential(&self) -> bool {
        self.iter().any(|kind| kind.leader_fault().is_some())
    }

    pub(in super::super) fn iter(&self) -> impl Iterator<Item = Kind> {
        self.0.iter().copied()
    }

    /// Removes the kinds that this machine does not support and returns them, each with the reason.
    pub(in super::super) fn remove_unsupported(&mut self) -> Vec<(Kind, &'static str)> {
        let unsupported = self.0.iter().filter_map(|kind| Some((*kind, kind.unsupported_reason()?))).collect();
        self.0.retain(|kind| kind.unsupported_reason().is_none());
        unsupported
    }
}

impl FromStr for Kinds {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let mut kinds = Vec::new();
        for word in text.split(',').map(str::trim) {
            match Kind::ALL.into_iter().find(|kind| kind.name() == word) {
                Some(kind) => kinds.push(kind),
                None if word == "all" => kinds.extend(Kind::ALL.iter().filter(|kind| kind.leader_fault().is_none())),
                None => {
                    let names = Kind::ALL.map(Kind::name).join(", ");
                    return Err(format!("unknown fault '{word}'; expected one of {names}, all"));
                }
            }
        }
        let kinds = Kinds(kinds);
        let is_measured =
            |kind: Kind| matches!(kind.leader_fault().unwrap_or(kind), Kind::Kill | Kind::Pause | Kind::Cut);
        let other = kinds.iter().find(|kind| kinds.is_sequential() && !is_measured(*kind));
        match other {
            Some(other) => {
                Err(format!("leader faults can be combined with kill, pause and cut, but not '{}'", other.name()))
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

/// The set of fault kinds that were active during some interval, as a bit mask.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in super::super) struct ActiveFaults(u16);

impl ActiveFaults {
    pub(in super::super) fn of(kinds: impl IntoIterator<Item = Kind>) -> Self {
        Self(kinds.into_iter().fold(0, |bits, kind| bits | 1 << kind as u8))
    }

    #[must_use]
    pub(in super::super) fn has(self, kind: Kind) -> bool {
        self.union(Self::of([kind])) == self
    }

    pub(in super::super) fn union(self, other: Self) -> Self {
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
    fn kinds_parse_from_comma_separated_list() {
        assert_eq!("kill, cut".parse(), Ok(Kinds(vec![Kind::Kill, Kind::Cut])));
        assert_eq!("all".parse(), Ok(Kinds(Kind::ALL[..10].to_vec())));
        let error = "flood".parse::<Kinds>().unwrap_err();
        let names = "kill, pause, cut, log, full, flip, clock, region, region-link, region-restart, \
                     leader, leader-pause, leader-cut, all";
        assert_eq!(error, format!("unknown fault 'flood'; expected one of {names}"));
    }

    #[test]
    fn leader_faults_enable_sequential_mode() {
        let kinds = |text: &str| text.parse::<Kinds>().unwrap();
        assert!(!kinds("all").is_sequential() && !kinds("kill,cut").is_sequential());
        assert!(kinds("leader").is_sequential() && kinds("kill,pause,leader-cut").is_sequential());
        let error = "leader,all".parse::<Kinds>().unwrap_err();
        assert!(error.ends_with("but not 'log'"), "{error}");
    }
}
