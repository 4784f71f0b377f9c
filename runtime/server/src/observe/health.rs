//! Cluster health as seen by one node.
//!
//! Health checks, `INFO`, metrics and the log all read this report, so they agree. The driver rewrites it on every
//! change, and other threads take a copy. It is informational only: no decision depends on it.

use crate::join_request::JoinRequest;
use crate::peer::{PeerLinkStats, PeerState};
use quorate_console::format::format_elapsed;
use quorate_core::cluster::availability::KeyspaceHealth;
use quorate_storage::alarms::Alarm;
use std::fmt;
use std::time::{Duration, Instant};

/// One node's report on the health of the cluster and of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The other members, sorted by ID.
    pub members: Vec<MemberHealth>,
    /// The members that bootstrap is waiting for, each as `name at address`. Empty once the cluster is bootstrapped.
    pub awaited: Vec<String>,
    /// Nodes that ask to be admitted and have never been members.
    pub newcomers: Vec<JoinRequest>,
    /// Partition health.
    pub partitions: PartitionHealth,
    /// This node is permanently fenced: it cannot serve with its current data and does not talk to other members.
    pub is_refused: bool,
    /// This node serves no requests until the leader has finalized a cluster version that this release serves.
    pub is_finalizing: bool,
    /// This node's disk alarms, most severe first. Filled in when the report is read.
    pub disk: Vec<Alarm>,
    /// The reason why this node's clock is not trusted to timestamp new writes. Filled in when the report is read.
    pub clock: Option<String>,
}

/// Partition counts by health.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionHealth {
    /// Partitions with all replicas reachable.
    pub ok: u64,
    /// Partitions with a majority of replicas reachable, but not all.
    pub quorum: u64,
    /// Partitions with less than a majority of replicas reachable.
    pub lost: u64,
    /// The number of additional nodes that may fail, in any combination, without any partition losing its majority.
    pub failures_tolerated: u64,
    /// The number of partitions that tolerate only `failures_tolerated` failures.
    pub weakest: u64,
}

/// The state of this node's replicas relative to those of other members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicationStatus {
    /// The members for which this node holds hints, each with the number of affected partitions.
    pub kept_for: Vec<(String, usize)>,
    /// The members whose data matched this node's, each with the time of the last match.
    pub equal: Vec<(String, Instant)>,
    /// The Raft leader, if this node knows it.
    pub leader: Option<String>,
}

/// The health of one other member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberHealth {
    /// The member's name.
    pub name: String,
    /// The stats of the connection to the member.
    pub way: PeerLinkStats,
    /// The time at which the member last became reachable or unreachable. Filled in when the report is written.
    pub since: Option<Instant>,
}

/// The overall availability of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Fully available.
    Ok,
    /// Fully available, with reduced redundancy.
    Degraded,
    /// Some keys cannot be read or written.
    Fail,
}

impl Verdict {
    /// Returns the machine-readable name.
    pub fn label(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Degraded => "degraded",
            Self::Fail => "fail",
        }
    }
}

impl Health {
    /// Returns whether every partition has a majority of its replicas, in every keyspace.
    pub fn has_quorum(&self) -> bool {
        self.partitions.lost == 0
    }

    /// Lists the unreachable members with their states, such as `n2 (silent), n3 (down)`. Returns an empty string if
    /// all are reachable.
    pub fn unreachable(&self) -> String {
        let unreachable = self.members.iter().filter(|member| member.way.state != PeerState::Up);
        let labels = unreachable.map(|member| format!("{} ({})", member.name, member.way.state.label()));
        labels.collect::<Vec<_>>().join(", ")
    }

    /// Describes the wait for the cluster version, if this node is in it. Completes a sentence whose subject is the node.
    pub(crate) fn describe_finalization(&self) -> Option<String> {
        const WAIT: &str = "waits for a leader to finalize the cluster version, which needs a majority of the voters";
        self.is_finalizing.then(|| match self.unreachable() {
            missing if missing.is_empty() => WAIT.to_owned(),
            missing => format!("{WAIT} (missing: {missing})"),
        })
    }

    /// Sets each member's `since`, keeping the value from `before` if its reachability has not changed.
    pub(crate) fn update_since(&mut self, before: &Self, now: Instant) {
        let is_up = |member: &MemberHealth| member.way.state == PeerState::Up;
        for member in &mut self.members {
            let known = before.members.iter().find(|known| known.name == member.name && is_up(known) == is_up(member));
            member.since = Some(known.and_then(|known| known.since).unwrap_or(now));
        }
    }

    /// Summarizes the health for an operator: which members are unreachable and for how long, which keys are available,
    /// and how many more failures are tolerated.
    pub fn summary(&self, now: Instant) -> (Verdict, String) {
        self.summary_with(&[], now)
    }

    /// Like [`Self::summary`], and names the keyspaces whose own levels need more than a majority gives.
    pub(crate) fn summary_with(&self, keyspaces: &[KeyspaceHealth], now: Instant) -> (Verdict, String) {
        let PartitionHealth { ok, quorum, lost, failures_tolerated, weakest } = self.partitions;
        let all = ok + quorum + lost;
        let unreachable = self.members.iter().filter(|member| member.way.state != PeerState::Up).map(|member| {
            let time = member.since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since));
            format!("{} {} for {}", member.name, member.way.state.label(), format_elapsed(time))
        });
        let mut parts: Vec<String> = unreachable.collect();
        if parts.is_empty() && quorum > 0 {
            parts.push(format!("replicas in {quorum} of {all} partitions are not in sync yet"));
        }
        let is_healthy = parts.is_empty() && lost == 0;
        if is_healthy {
            parts.push(match self.members.len() {
                0 => "the only member is up".to_owned(),
                others => format!("all {} members are up", others + 1),
            });
        }
        let mut text = parts.join(", ");
        let mut add = |more: String| text = if text.is_empty() { more } else { format!("{text}; {more}") };
        let failing: Vec<_> = keyspaces.iter().filter(|keyspace| keyspace.fails_despite_majority).collect();
        if !failing.is_empty() {
            if lost > 0 {
                add(format!("the keys in {lost} of {all} partitions have no quorum"));
            }
            for KeyspaceHealth { prefix, availability, .. } in failing {
                let failures = availability.describe_failures(all).expect("a failing keyspace has such a partition");
                add(format!("in keyspace \"{prefix}\" {failures}"));
            }
            return (Verdict::Fail, text);
        }
        if lost == 0 {
            if !is_healthy {
                add("every key can be read and written".to_owned());
            }
            let others = if is_healthy { "" } else { "other " };
            let tolerated = match failures_tolerated {
                0 => format!("no {others}member"),
                1 => format!("any one {others}member"),
                more => format!("any {more} {others}members"),
            };
            let share = if weakest == all { format!("all {all}") } else { format!("{weakest} of {all}") };
            let exception = |KeyspaceHealth { prefix, availability, .. }: &KeyspaceHealth| {
                let tolerated = match availability.failures_tolerated {
                    own if own >= failures_tolerated => return None,
                    0 => format!("no {others}member"),
                    own => format!("only {own}"),
                };
                Some(format!(", but at the levels of keyspace \"{prefix}\" {tolerated} may fail"))
            };
            let exceptions: String = keyspaces.iter().filter_map(exception).collect();
            add(format!("in {share} partitions {tolerated} may fail{exceptions}"));
        } else if lost == all {
            add("no quorum: requests that need a majority of all replicas fail".to_owned());
        } else {
            add(format!("the keys in {lost} of {all} partitions have no quorum, all other keys are available"));
        }
        let verdict = match (is_healthy, lost) {
            (true, _) => Verdict::Ok,
            (false, 0) => Verdict::Degraded,
            (false, _) => Verdict::Fail,
        };
        (verdict, text)
    }

    /// Describes all current problems on one line, or returns `None` if there are none.
    pub(crate) fn describe_problems(&self) -> Option<String> {
        let disk = (!self.disk.is_empty()).then(|| format!("this node's disk: {}", self.disk_state()));
        let clock =
            self.clock.as_ref().map(|reason| format!("{reason}, so it does not timestamp new writes in lww keyspaces"));
        let all: Vec<String> = self.describe_cluster_problems().into_iter().chain(disk).chain(clock).collect();
        (!all.is_empty()).then(|| all.join("; "))
    }

    /// Lists the distinct kinds of disk alarm, such as `disk-full, damaged`. Returns `ok` if there are none.
    pub(crate) fn disk_state(&self) -> String {
        let mut kinds: Vec<&str> = self.disk.iter().map(|alarm| alarm.kind.label()).collect();
        kinds.dedup();
        if kinds.is_empty() { "ok".to_owned() } else { kinds.join(", ") }
    }

    /// Describes the problems with other members on one line. Disk alarms are omitted because they are logged
    /// separately.
    pub(crate) fn describe_cluster_problems(&self) -> Option<String> {
        let unreachable = self.unreachable();
        let PartitionHealth { ok, quorum, lost, .. } = self.partitions;
        let all = ok + quorum + lost;
        match (unreachable.is_empty(), lost) {
            (true, 0) if quorum == 0 => None,
            (true, _) => Some(format!("{} of {all} partitions have an unavailable replica", quorum + lost)),
            (false, 0) => Some(format!("cannot reach {unreachable}; every partition has its quorum")),
            (false, _) => Some(format!("cannot reach {unreachable}; {lost} of {all} partitions have no quorum")),
        }
    }
}

impl fmt::Display for MemberHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PeerLinkStats { state, round_trip, queued_bytes, dropped } = self.way;
        write!(f, "{} {}", self.name, state.label())?;
        if let Some(round_trip) = round_trip {
            write!(f, ", round trip {} us", round_trip.as_micros())?;
        }
        write!(f, ", {queued_bytes} bytes queued, {dropped} messages dropped")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_storage::alarms::AlarmKind;

    #[test]
    fn problems_name_unreachable_members_and_affected_partitions() {
        let member = |name: &str, state| {
            let stats = PeerLinkStats { state, ..PeerLinkStats::default() };
            MemberHealth { name: name.to_owned(), way: stats, since: None }
        };
        let health = |second, third, partitions| {
            let members = vec![member("n2", second), member("n3", third)];
            Health { members, partitions, ..Health::default() }
        };
        let partition_health = |ok, quorum, lost| PartitionHealth { ok, quorum, lost, ..PartitionHealth::default() };
        for (health, expected) in [
            (health(PeerState::Up, PeerState::Up, partition_health(16, 0, 0)), None),
            (
                health(PeerState::Silent, PeerState::Up, partition_health(0, 16, 0)),
                Some("cannot reach n2 (silent); every partition has its quorum"),
            ),
            (
                health(PeerState::Silent, PeerState::Down, partition_health(4, 0, 12)),
                Some("cannot reach n2 (silent), n3 (down); 12 of 16 partitions have no quorum"),
            ),
        ] {
            assert_eq!(health.describe_problems().as_deref(), expected);
        }
        let full = Alarm {
            kind: AlarmKind::DiskFull,
            path: "log".into(),
            offset: None,
            reason: "No space left on device".to_owned(),
            since: std::time::SystemTime::UNIX_EPOCH,
        };
        let mut health = health(PeerState::Up, PeerState::Up, partition_health(16, 0, 0));
        health.disk = vec![full.clone(), full];
        assert_eq!(health.describe_problems().as_deref(), Some("this node's disk: disk-full"));
        assert_eq!(health.describe_cluster_problems(), None);
        health.clock = Some("this node's clock is 9.000 s behind most other members".to_owned());
        let expected = "this node's disk: disk-full; this node's clock is 9.000 s behind most other members, so it does not \
             timestamp new writes in lww keyspaces";
        assert_eq!(health.describe_problems().as_deref(), Some(expected));
        let stats = PeerLinkStats {
            round_trip: Some(quorate_core::types::time::Duration::from_micros(80)),
            ..Default::default()
        };
        let line = MemberHealth { name: "n2".to_owned(), way: stats, since: None }.to_string();
        assert_eq!(line, "n2 down, round trip 80 us, 0 bytes queued, 0 messages dropped");
    }
    #[test]
    fn summary_reports_unreachable_members_and_availability() {
        let begin = Instant::now();
        let after = |seconds| begin + Duration::from_secs(seconds);
        let health = |states: &[PeerState], ok, quorum, lost, failures_tolerated| {
            let members = states.iter().zip(["n2", "n3"]).map(|(&state, name)| {
                let stats = PeerLinkStats { state, ..PeerLinkStats::default() };
                MemberHealth { name: name.to_owned(), way: stats, since: None }
            });
            let weakest = if quorum > 0 { quorum } else { ok };
            let partitions = PartitionHealth { ok, quorum, lost, failures_tolerated, weakest };
            Health { members: members.collect(), partitions, ..Health::default() }
        };
        let mut before = Health::default();
        let (up, silent, down) = (PeerState::Up, PeerState::Silent, PeerState::Down);
        for (at, states, (ok, quorum, lost), tolerated, verdict, expected) in [
            (
                0,
                [up, up],
                (16, 0, 0),
                1,
                Verdict::Ok,
                "all 3 members are up; in all 16 partitions any one member may fail",
            ),
            (
                5,
                [up, up],
                (12, 4, 0),
                0,
                Verdict::Degraded,
                "replicas in 4 of 16 partitions are not in sync yet; every key can be read and written; in 4 of 16 \
                 partitions no other member may fail",
            ),
            (
                10,
                [up, silent],
                (0, 16, 0),
                0,
                Verdict::Degraded,
                "n3 silent for 0 s; every key can be read and written; in all 16 partitions no other member may fail",
            ),
            (
                51,
                [up, down],
                (0, 16, 0),
                0,
                Verdict::Degraded,
                "n3 down for 41 s; every key can be read and written; in all 16 partitions no other member may fail",
            ),
            (
                52,
                [down, down],
                (0, 0, 16),
                0,
                Verdict::Fail,
                "n2 down for 0 s, n3 down for 42 s; no quorum: requests that need a majority of all replicas fail",
            ),
            (
                900,
                [down, up],
                (4, 2, 10),
                0,
                Verdict::Fail,
                "n2 down for 14 min; the keys in 10 of 16 partitions have no quorum, all other keys are available",
            ),
        ] {
            let mut health = health(&states, ok, quorum, lost, tolerated);
            health.update_since(&before, after(at));
            assert_eq!(health.summary(after(at)), (verdict, expected.to_owned()));
            before = health;
        }
        let alone = health(&[], 16, 0, 0, 0);
        assert_eq!(alone.summary(begin).1, "the only member is up; in all 16 partitions no member may fail");
    }
}
