//! Clock handling shared by the protocols: wall-clock trust, timestamp leases and peers' clock readings.
//!
//! A node compares its wall clock with those of its peers before using it to timestamp writes. While the wall clock is
//! untrusted, the hybrid logical clock (HLC) advances only by logical ticks. An HLC that has run far ahead is set back
//! once the wall clock is trusted.
//!
//! State: none of its own.

use crate::cluster::ClusterState;
use crate::io::effect::{ClockNotice, Notice};
use crate::io::storage_op::{Fact, StoreOutcome};
use crate::state::clock_skew::{ClockSkew, RegionalClock, Trust};
use crate::state::context::{Context, NodeState, is_durable};
use crate::state::timestamps::TimestampAllocator;
use crate::types::config::Config;
use crate::types::coverage::sometimes;
use crate::types::id::{NodeId, Owner};
use crate::types::time::{ClockStatus, Duration, Now, WallTime};
use crate::types::version::Hlc;

impl Context<'_> {
    /// Returns whether this node's wall clock may timestamp new writes, and emits a notice when that changes.
    pub(crate) fn wall_clock_trust(&mut self) -> Trust {
        let NodeState { clock_skew, me, cluster, config, timestamps, restart, .. } = &mut *self.shared;
        let regional = &mut restart.regional_clock;
        let wall_clock_trust = decide_trust(self.now, clock_skew, regional, timestamps, *me, cluster, config);
        let (is_trusted, ahead_micros) = match wall_clock_trust {
            Trust::Trusted => (true, None),
            Trust::AwaitingPeers { .. } => return wall_clock_trust,
            Trust::Untrusted(ahead_micros) => (false, ahead_micros),
        };
        let reported = self.shared.reported_trust;
        if reported != Some(is_trusted) {
            sometimes!(self, !is_trusted, "clocks: the local wall clock is not trusted");
            sometimes!(self, is_trusted && reported.is_some(), "clocks: the local wall clock is trusted again");
            self.shared.reported_trust = Some(is_trusted);
            self.notice(ClockNotice::Trust { is_trusted, ahead_micros });
        }
        wall_clock_trust
    }

    /// Returns whether expired or deleted values may be removed by this node's wall clock. That cannot be undone, so a
    /// majority must have agreed with the clock.
    pub(crate) fn may_remove_by_wall_clock(&mut self) -> bool {
        self.wall_clock_trust() == Trust::Trusted
            && !matches!(self.shared.restart.regional_clock, RegionalClock::Agreed(_))
    }

    /// Records a reading of a peer's wall clock, taken at some point in the last `within`. Returns true if writes that
    /// are waiting for a trusted wall clock may proceed.
    pub(crate) fn on_peer_wall_clock(&mut self, peer: NodeId, within: Duration, wall_clock: WallTime) -> bool {
        assert!(peer != self.shared.me, "a node cannot check its wall clock against itself");
        let NodeState { clock_skew, cluster, config, .. } = &mut *self.shared;
        let Some(ahead_micros) = clock_skew.on_reading(self.now, peer, within, wall_clock, cluster, config) else {
            sometimes!(self, "clocks: a peer's wall-clock reading is unusable");
            return false;
        };
        self.notice(ClockNotice::Offset { peer, ahead_micros });
        let is_trusted = self.wall_clock_trust() == Trust::Trusted;
        if is_trusted {
            // Set a runaway HLC back now instead of waiting for the next write.
            self.set_hlc_back();
        }
        is_trusted
    }

    /// Returns the wall-clock time to use for timestamps. It is zero while the wall clock is untrusted, so the HLC
    /// advances only by logical ticks.
    pub(crate) fn wall_clock_for_timestamps(&mut self) -> WallTime {
        if self.wall_clock_trust() == Trust::Trusted { self.now.wall } else { WallTime::default() }
    }

    /// Returns the current time for TTL checks: the local wall clock or, while that is in doubt, the time according to
    /// the majority of peers, if known.
    pub(crate) fn ttl_now(&mut self) -> Hlc {
        Hlc::of_wall_clock(status_of(self.wall_clock_trust()).corrected(self.now.wall))
    }

    /// Persists an extension of the timestamp and dot leases if one is due.
    pub(crate) fn renew_timestamps(&mut self, wall_clock: WallTime) {
        // An untrusted wall clock is passed as zero and must not set the HLC back.
        if wall_clock == self.now.wall {
            self.set_hlc_back();
        }
        let NodeState { timestamps, config, .. } = &mut *self.shared;
        if let Some(leases) = timestamps.begin_renewal(wall_clock, config) {
            self.persist(Owner::Timestamps, Fact::Leases(leases));
        }
    }

    /// Sets a runaway HLC back; the wall clock must be trusted. The change takes effect once the lowered bound is
    /// durable. The notice is emitted first, because a crash could otherwise leave the change unreported.
    fn set_hlc_back(&mut self) {
        let NodeState { timestamps, config, .. } = &mut *self.shared;
        if let Some((by, leases)) = timestamps.begin_set_back(self.now, config) {
            sometimes!(self, "clocks: a runaway HLC is set back");
            self.notice(ClockNotice::SetBack { by_micros: by.as_micros() });
            self.persist(Owner::Timestamps, Fact::Leases(leases));
        }
    }

    /// Handles completion of a lease write. Returns true if timestamps and dots may be issued under the new lease.
    pub(crate) fn on_lease_stored(&mut self, outcome: &StoreOutcome) -> bool {
        let durable = is_durable(outcome);
        if durable {
            self.shared.timestamps.on_lease_durable();
        } else {
            self.shared.timestamps.on_lease_failed();
        }
        durable
    }

    /// Advances the HLC to a peer's reading, unless that reading is too far ahead.
    pub(crate) fn observe_peer_hlc(&mut self, peer: NodeId, clock: Hlc) {
        let NodeState { timestamps, config, .. } = &mut *self.shared;
        if let Err(ahead) = timestamps.observe(self.now.wall, clock, config) {
            sometimes!(self, "clocks: a peer's HLC is too far ahead");
            self.notice(Notice::ClockRefused { peer, by_micros: ahead.by_micros });
        }
    }
}

impl NodeState {
    /// Returns the verdict that an input at `now` would get on the wall clock, without recording it.
    pub(crate) fn clock_status(&self, now: Now, mut regional: RegionalClock) -> ClockStatus {
        let Self { clock_skew, me, cluster, config, timestamps, .. } = self;
        if clock_skew.is_agreed(now, config) {
            return ClockStatus::Trusted;
        }
        status_of(decide_trust(now, &mut clock_skew.clone(), &mut regional, timestamps, *me, cluster, config))
    }
}

/// Combines the say of the whole cluster on the wall clock with that of this node's region.
fn decide_trust(
    now: Now,
    clock_skew: &mut ClockSkew,
    regional: &mut RegionalClock,
    timestamps: &TimestampAllocator,
    me: NodeId,
    cluster: &ClusterState,
    config: &Config,
) -> Trust {
    let trust = clock_skew.trust(now, me, cluster, config);
    let has_say = match regional {
        RegionalClock::Unused => false,
        // A clock that is behind the timestamps of earlier boots has been set back, whatever the region says.
        RegionalClock::Awaited => trust == Trust::Trusted || timestamps.is_bound_passed(now.wall),
        RegionalClock::Agreed(_) => true,
    };
    if has_say && clock_skew.is_trusted_in_region(now, regional, me, cluster, config) { Trust::Trusted } else { trust }
}

const fn status_of(trust: Trust) -> ClockStatus {
    match trust {
        Trust::Trusted => ClockStatus::Trusted,
        Trust::AwaitingPeers { .. } | Trust::Untrusted(None) => ClockStatus::Unconfirmed,
        Trust::Untrusted(Some(ahead_micros)) => ClockStatus::Wrong { ahead_micros },
    }
}
