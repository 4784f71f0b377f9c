//! What [`Health`] learns of the members' disks, and what it answers about them.

use super::faulty_disks::{check_interval, report_lifetime};
use super::{Health, Observations};
use crate::io::message::DiskHealth;
use crate::io::storage_op::StoreOutcome;
use crate::types::config::Config;
use crate::types::id::{NodeId, StoreToken};
use crate::types::time::{Duration, Instant};

/// The checks in a row after which a disk is slow, or normal again. One stall, or a pause of the process, gives fewer.
const CHECKS_TO_CHANGE: u8 = 3;
/// The lifetime of a measured write time, in check intervals.
const MEASUREMENT_INTERVALS: u64 = 2;
/// The lifetime of a peer's report of a full disk, in probe intervals.
const REPORT_PROBE_INTERVALS: u64 = 3;

impl Health {
    #[inline]
    pub(crate) fn on_write_issued(&mut self, token: StoreToken, now: Instant) {
        self.seen.write_times.on_issued(token, now);
    }

    #[inline]
    pub(crate) fn on_store_completed(&mut self, token: StoreToken, outcome: &StoreOutcome, now: Instant) {
        if let Some(time) = self.seen.write_times.on_completed(token, outcome, now) {
            self.seen.penalties.on_reply(self.me, time, self.timeouts.election, now);
            if matches!(self.own_disk(), Some(DiskHealth::Slow(time)) if time >= self.timeouts.request) {
                // `can-stop` takes a node with a broken disk for dispensable, so that must end before the next check.
                self.seen.faulty_disks.local = Some(DiskHealth::Slow(self.write_time(now)));
                self.compare_disks(now);
            }
        }
    }

    pub(crate) fn on_disk_failed(&mut self, now: Instant) {
        self.seen.faulty_disks.local = Some(DiskHealth::Failed);
        self.compare_disks(now);
    }

    pub(crate) fn on_disk_report(&mut self, peer: NodeId, health: DiskHealth, now: Instant) {
        self.seen.faulty_disks.reports.insert(peer, (health, now));
        self.compare_disks(now);
    }

    /// Records whether a member's disk is full. It may be the local one.
    pub(crate) fn on_space_report(&mut self, member: NodeId, is_full: bool, now: Instant) {
        if is_full {
            self.seen.full_disks.reported_at.insert(member, now);
        } else {
            self.seen.full_disks.reported_at.remove(&member);
        }
    }

    /// Drops the reports of full disks that have expired. Returns whether this node must repeat its own.
    pub(crate) fn check_space(&mut self, interval: Duration, now: Instant) -> bool {
        let reported_at = &mut self.seen.full_disks.reported_at;
        reported_at.retain(|member, at| *member == self.me || now < *at + interval.times(REPORT_PROBE_INTERVALS));
        reported_at.get(&self.me).is_some_and(|at| now >= *at + interval)
    }

    /// Measures the local disk, and compares it with those of the peers.
    pub(crate) fn check_disks(&mut self, config: &Config, now: Instant) {
        let lifetime = report_lifetime(config.request_timeout);
        self.seen.faulty_disks.reports.retain(|_, (_, at)| now < *at + lifetime);
        self.measure_disk(config, now);
        self.compare_disks(now);
    }

    /// Returns whether the checks must go on. If not, forgets the last measurement, which a later report must not be
    /// compared with.
    pub(crate) fn continues_checks(&mut self) -> bool {
        let Observations { faulty_disks: disks, write_times, .. } = &self.seen;
        let continues =
            self.is_measuring() || disks.has_local_failed() || !write_times.is_idle() || !disks.reports.is_empty();
        if !continues {
            self.seen.faulty_disks.local = None;
        }
        continues
    }

    /// Returns whether the next check needs a write of its own, because no other is in flight.
    pub(crate) fn needs_probe_write(&self) -> bool {
        self.is_measuring() && self.seen.write_times.is_idle() && !self.has_disk_failed()
    }

    /// Returns whether a member's disk completes writes within the request timeout. A full one can: it stores deletes
    /// and Raft entries.
    pub(crate) fn can_store(&self, member: NodeId) -> bool {
        !self.seen.broken_disks.contains(member)
    }

    pub(crate) fn broken_disks(&self) -> impl Iterator<Item = NodeId> {
        self.seen.broken_disks.members()
    }

    /// Returns whether a member can store values.
    pub(crate) fn has_space(&self, member: NodeId) -> bool {
        !self.seen.full_disks.contains(member)
    }

    pub(crate) fn knows_full_disks(&self) -> bool {
        !self.seen.full_disks.is_empty()
    }

    pub(crate) fn full_disks(&self) -> impl Iterator<Item = NodeId> {
        self.seen.full_disks.members()
    }

    /// Returns whether a member's disk has failed, or is much slower than the local one. The local one is compared with
    /// half of those that have reported.
    #[inline]
    pub(crate) fn has_faulty_disk(&self, member: NodeId) -> bool {
        self.seen.faulty_disks.contains(member)
    }

    #[inline]
    pub(crate) fn is_own_disk_faulty(&self) -> bool {
        self.has_faulty_disk(self.me)
    }

    pub(crate) fn is_own_disk_broken(&self) -> bool {
        !self.can_store(self.me)
    }

    /// Returns whether a peer's disk is much better than the local one.
    pub(crate) fn has_better_disk(&self, peer: NodeId) -> bool {
        self.seen.faulty_disks.is_better_than_local(peer)
    }

    /// Returns whether the local disk takes no write until the node restarts.
    pub(crate) fn has_disk_failed(&self) -> bool {
        self.seen.faulty_disks.has_local_failed()
    }

    pub(crate) fn is_disk_avoided(&self) -> bool {
        self.seen.is_disk_avoided
    }

    /// Returns the state of the local disk at the last check, or `None` if it had no recent write.
    pub(crate) fn own_disk(&self) -> Option<DiskHealth> {
        self.seen.faulty_disks.local
    }

    /// Returns the write time of a peer that has reported a slow disk, and otherwise zero.
    pub(crate) fn slow_write_time(&self, peer: NodeId) -> Duration {
        self.seen.faulty_disks.slow_write_time(peer)
    }

    /// Returns the time that a local write is expected to take.
    pub(crate) fn write_time(&self, now: Instant) -> Duration {
        self.seen.write_times.estimate(now)
    }

    /// Returns the age of the oldest local write in flight.
    pub(crate) fn oldest_write(&self, now: Instant) -> Duration {
        self.seen.write_times.waiting(now)
    }

    fn is_measuring(&self) -> bool {
        let disks = &self.seen.faulty_disks;
        let mut known = disks.reports.values().map(|(health, _)| *health).chain(disks.local);
        disks.contrary_checks > 0 || known.any(|health| matches!(health, DiskHealth::Slow(_)))
    }

    fn compare_disks(&mut self, now: Instant) {
        let Observations { faulty_disks, broken_disks, .. } = &mut self.seen;
        faulty_disks.compare(self.me);
        broken_disks.replace(faulty_disks.broken(self.me, self.timeouts.request), now);
    }

    fn measure_disk(&mut self, config: &Config, now: Instant) {
        let interval = check_interval(config);
        let limit = config.slow_write.map_or(interval, |limit| limit.min(interval));
        let time = self.write_time(now);
        let is_recent = self.seen.write_times.has_completed_within(interval.times(MEASUREMENT_INTERVALS), now);
        let disks = &mut self.seen.faulty_disks;
        let was_slow = match disks.local {
            Some(DiskHealth::Failed) => return,
            Some(DiskHealth::Slow(_)) => true,
            Some(DiskHealth::Normal(_)) | None => false,
        };

        // A disk near the limit would otherwise leave and rejoin its chains again and again.
        let is_contrary = if was_slow { time.times(2) < limit } else { time >= limit };
        disks.contrary_checks = if is_contrary { (disks.contrary_checks + 1) % CHECKS_TO_CHANGE } else { 0 };
        let is_slow = was_slow != (is_contrary && disks.contrary_checks == 0);
        disks.local = if is_slow {
            Some(DiskHealth::Slow(time.max(limit)))
        } else {
            is_recent.then_some(DiskHealth::Normal(time))
        };
    }
}
