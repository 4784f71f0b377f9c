//! The members whose disk has failed, hangs or is much slower than others; see `protocol/health_reports.rs`.

use crate::io::message::DiskHealth;
use crate::types::config::Config;
use crate::types::id::NodeId;
use crate::types::time::{Duration, Instant};
use alloc::collections::{BTreeMap, BTreeSet};
use serde::{Deserialize, Serialize};

/// A slow disk is faulty only beside one that is this many times faster. Equal disks differ by a factor of two, because
/// a write may wait for the batch in flight.
const FAULTY_FACTOR: u64 = 4;
/// The lifetime of a peer's report, in check intervals.
const REPORT_INTERVALS: u64 = 6;

/// Like reachability, this view guides routing and proposals, and never affects correctness.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct FaultyDisks {
    /// The health of the local disk at the last check, or `None` if it had no recent write.
    pub(super) local: Option<DiskHealth>,
    /// The number of checks in a row that have contradicted it.
    pub(super) contrary_checks: u8,
    /// The last report of each peer, and its time.
    pub(super) reports: BTreeMap<NodeId, (DiskHealth, Instant)>,
    faulty: BTreeSet<NodeId>,
}

/// Returns the interval between checks of the disk.
pub(crate) fn check_interval(config: &Config) -> Duration {
    Duration::from_micros(config.request_timeout.as_micros().div_ceil(4))
}

/// Returns how long a peer's report counts. It is repeated at every check.
pub(super) fn report_lifetime(request_timeout: Duration) -> Duration {
    Duration::from_micros(request_timeout.as_micros().div_ceil(4)).times(REPORT_INTERVALS)
}

impl FaultyDisks {
    pub(super) fn contains(&self, member: NodeId) -> bool {
        self.faulty.contains(&member)
    }

    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> {
        self.faulty.iter().copied()
    }

    pub(super) fn has_local_failed(&self) -> bool {
        self.local == Some(DiskHealth::Failed)
    }

    /// Returns the members whose disk is *broken*: it has failed, or completes no write within `timeout`. Unlike a
    /// faulty disk, that needs no comparison.
    pub(super) fn broken(&self, me: NodeId, timeout: Duration) -> impl Iterator<Item = NodeId> {
        let reports = self.reports.iter().map(|(peer, (health, _))| (*peer, *health));
        let all = reports.chain(self.local.map(|health| (me, health)));
        all.filter(move |(_, health)| health.is_broken(timeout)).map(|(member, _)| member)
    }

    /// Returns the write time of a peer that has reported a slow disk, and otherwise zero.
    pub(super) fn slow_write_time(&self, peer: NodeId) -> Duration {
        if let Some(DiskHealth::Slow(time)) = self.report_of(peer) { time } else { Duration::ZERO }
    }

    /// Forgets what an earlier process of a peer has reported.
    pub(super) fn on_restarted(&mut self, peer: NodeId) {
        self.reports.remove(&peer);
        self.faulty.remove(&peer);
    }

    pub(super) fn report_of(&self, peer: NodeId) -> Option<DiskHealth> {
        self.reports.get(&peer).map(|(health, _)| *health)
    }

    /// Returns whether a peer's disk is much better than the local one.
    pub(super) fn is_better_than_local(&self, peer: NodeId) -> bool {
        is_much_better(self.report_of(peer), self.local)
    }

    /// Decides which disks are faulty: a peer's beside the local one, and the local one beside half of the reported ones.
    pub(super) fn compare(&mut self, me: NodeId) {
        let peers = || self.reports.keys().copied();
        let is_faulty = |peer: &NodeId| {
            let report = self.report_of(*peer);
            report == Some(DiskHealth::Failed) || is_much_better(self.local, report)
        };
        let better = peers().filter(|peer| self.is_better_than_local(*peer)).count();
        let is_local_faulty = self.has_local_failed() || better > 0 && 2 * better >= self.reports.len();
        self.faulty = peers().filter(is_faulty).chain(is_local_faulty.then_some(me)).collect();
    }
}

impl DiskHealth {
    fn is_broken(self, timeout: Duration) -> bool {
        match self {
            Self::Normal(_) => false,
            Self::Slow(time) => time >= timeout,
            Self::Failed => true,
        }
    }
}

fn is_much_better(one: Option<DiskHealth>, other: Option<DiskHealth>) -> bool {
    use DiskHealth::{Failed, Normal, Slow};
    match (one, other) {
        (Some(Failed), _) | (_, None | Some(Normal(_))) | (None, Some(Slow(_))) => false,
        (None | Some(Normal(_) | Slow(_)), Some(Failed)) => true,
        (Some(Normal(one) | Slow(one)), Some(Slow(other))) => one.as_micros() <= other.as_micros() / FAULTY_FACTOR,
    }
}
