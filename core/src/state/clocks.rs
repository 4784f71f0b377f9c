//! Clock handling shared by the protocols: wall-clock trust, timestamp leases and peers' clock readings.
//!
//! A node compares its wall clock with those of its peers before using it to timestamp writes. While the wall clock is
//! untrusted, the hybrid logical clock (HLC) advances only by logical ticks. An HLC that has run far ahead is set back
//! once the wall clock is trusted.
//!
//! State: none of its own.

use crate::io::effect::{ClockNotice, Notice};
use crate::io::storage_op::{Fact, StoreOutcome};
use crate::state::clock_skew::Trust;
use crate::state::context::{Context, NodeState, is_durable};
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{NodeId, Owner};
use crate::types::time::{Duration, WallTime};
use crate::types::version::Hlc;

impl Context<'_> {
    /// Returns whether this node's wall clock may timestamp new writes, and emits a notice when that changes.
    pub(crate) fn trust(&mut self) -> Trust {
        let NodeState { walls, cluster, config, .. } = &mut *self.shared;
        let trust = walls.trust(self.now, cluster, config);
        let (is_trusted, ahead_micros) = match trust {
            Trust::Trusted => (true, None),
            Trust::Unheard { .. } => return trust,
            Trust::Doubted(ahead_micros) => (false, ahead_micros),
        };
        let told = self.shared.trust_told;
        if told != Some(is_trusted) {
            sometimes!(self, !is_trusted, "clocks: the local wall clock is not trusted");
            sometimes!(self, is_trusted && told.is_some(), "clocks: the local wall clock is trusted again");
            self.shared.trust_told = Some(is_trusted);
            self.notice(ClockNotice::Trust { is_trusted, ahead_micros });
        }
        trust
    }

    /// Records a reading of a peer's wall clock, taken at some point in the last `within`. Returns true if writes that
    /// are waiting for a trusted wall clock may proceed.
    pub(crate) fn hear_wall(&mut self, peer: NodeId, within: Duration, wall: WallTime) -> bool {
        assert!(peer != self.shared.me, "a node cannot check its wall clock against itself");
        let NodeState { walls, cluster, config, .. } = &mut *self.shared;
        let Some(ahead_micros) = walls.told(self.now, peer, within, wall, cluster, config) else {
            sometimes!(self, "clocks: a peer's wall-clock reading is unusable");
            return false;
        };
        self.notice(ClockNotice::Offset { peer, ahead_micros });
        let is_trusted = self.trust() == Trust::Trusted;
        if is_trusted {
            // Set a runaway HLC back now instead of waiting for the next write.
            self.set_clock_back();
        }
        is_trusted
    }

    /// Returns the wall-clock time to use for timestamps. It is zero while the wall clock is untrusted, so the HLC
    /// advances only by logical ticks.
    pub(crate) fn stamping_wall(&mut self) -> WallTime {
        if self.trust() == Trust::Trusted { self.now.wall } else { WallTime::default() }
    }

    /// Returns the current time for TTL checks: the local wall clock or, while that is in doubt, the time according to
    /// the majority of peers, if known.
    pub(crate) fn time(&mut self) -> Hlc {
        let ahead = match self.trust() {
            Trust::Doubted(Some(ahead)) => ahead,
            Trust::Doubted(None) | Trust::Unheard { .. } | Trust::Trusted => 0,
        };
        Hlc::of_wall(WallTime::from_micros(self.now.wall.as_micros().saturating_add_signed(-ahead)))
    }

    /// Persists an extension of the timestamp and dot leases if one is due.
    pub(crate) fn renew_stamps(&mut self, wall: WallTime) {
        // An untrusted wall clock is passed as zero and must not set the HLC back.
        if wall == self.now.wall {
            self.set_clock_back();
        }
        let NodeState { stamps, config, .. } = &mut *self.shared;
        if let Some(leases) = stamps.renewal(wall, config) {
            self.persist(Owner::Stamps, Fact::Leases(leases));
        }
    }

    /// Sets a runaway HLC back; the wall clock must be trusted. The change takes effect once the lowered bound is
    /// durable. The notice is emitted first, because a crash could otherwise leave the change unreported.
    fn set_clock_back(&mut self) {
        let NodeState { stamps, config, .. } = &mut *self.shared;
        if let Some((by, leases)) = stamps.set_back(self.now, config) {
            sometimes!(self, "clocks: a runaway HLC is set back");
            self.notice(ClockNotice::SetBack { by_micros: by.as_micros() });
            self.persist(Owner::Stamps, Fact::Leases(leases));
        }
    }

    /// Handles completion of a lease write. Returns true if timestamps and dots may be issued under the new lease.
    pub(crate) fn lease_ended(&mut self, outcome: &StoreOutcome) -> bool {
        let durable = is_durable(outcome);
        if durable {
            self.shared.stamps.leased();
        } else {
            self.shared.stamps.lease_failed();
        }
        durable
    }

    /// Advances the HLC to a peer's reading, unless that reading is too far ahead.
    pub(crate) fn observe(&mut self, peer: NodeId, clock: Hlc) {
        let NodeState { stamps, config, .. } = &mut *self.shared;
        if let Err(ahead) = stamps.observe(self.now.wall, clock, config) {
            sometimes!(self, "clocks: a peer's HLC is too far ahead");
            self.notice(Notice::ClockRefused { peer, by_micros: ahead.by_micros });
        }
    }
}

marks! {
    "clocks: a runaway HLC is set back",
    "clocks: a peer's HLC is too far ahead",
    "clocks: the local wall clock is not trusted",
    "clocks: the local wall clock is trusted again",
    "clocks: a peer's wall-clock reading is unusable",
}
