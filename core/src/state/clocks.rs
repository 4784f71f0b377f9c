//! What this node may do by its clocks: whether its wall stamps new writes ([`crate::walls`]), what it may give out
//! ([`crate::stamps`]), and what peers' clocks say.
//!
//! A harbour master who sets his watch: he looks at the other towers before he writes a time into the book, and a watch
//! that has run away he sets back in front of witnesses.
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
    /// Whether new writes may be stamped by this node's wall. Whoever watches is told when that changes.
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
            sometimes!(self, !is_trusted, "clocks: this node's wall is not trusted");
            sometimes!(self, is_trusted && told.is_some(), "clocks: this node's wall is trusted again");
            self.shared.trust_told = Some(is_trusted);
            self.notice(ClockNotice::Trust { is_trusted, ahead_micros });
        }
        trust
    }

    /// A peer's wall showed this at some time within the last `within`. True if writes that wait for a trusted wall may
    /// go on.
    pub(crate) fn hear_wall(&mut self, peer: NodeId, within: Duration, wall: WallTime) -> bool {
        assert!(peer != self.shared.me, "nobody is his own witness");
        let NodeState { walls, cluster, config, .. } = &mut *self.shared;
        let Some(ahead_micros) = walls.told(self.now, peer, within, wall, cluster, config) else {
            sometimes!(self, "clocks: what a peer's wall showed says nothing");
            return false;
        };
        self.notice(ClockNotice::Offset { peer, ahead_micros });
        let is_trusted = self.trust() == Trust::Trusted;
        if is_trusted {
            // A clock that has run away goes back now and does not wait for a write.
            self.set_clock_back();
        }
        is_trusted
    }

    /// The wall as stamps may use it: one that is not trusted shows nothing, and the hybrid clock only counts.
    pub(crate) fn stamping_wall(&mut self) -> WallTime {
        if self.trust() == Trust::Trusted { self.now.wall } else { WallTime::default() }
    }

    /// What time it is where it matters whether a value has ended: by this node's wall, and while that is in doubt by most
    /// others, if they are known.
    pub(crate) fn time(&mut self) -> Hlc {
        let ahead = match self.trust() {
            Trust::Doubted(Some(ahead)) => ahead,
            Trust::Doubted(None) | Trust::Unheard { .. } | Trust::Trusted => 0,
        };
        Hlc::of_wall(WallTime::from_micros(self.now.wall.as_micros().saturating_add_signed(-ahead)))
    }

    /// Asks for a longer lease of stamps and dots when it is time.
    pub(crate) fn renew_stamps(&mut self, wall: WallTime) {
        // A wall that shows nothing sets no clock back.
        if wall == self.now.wall {
            self.set_clock_back();
        }
        let NodeState { stamps, config, .. } = &mut *self.shared;
        if let Some(leases) = stamps.renewal(wall, config) {
            self.persist(Owner::Stamps, Fact::Leases(leases));
        }
    }

    /// Under a trusted wall a clock that has run away goes back, once the lower bound is durable. That is told before:
    /// after a crash nobody would know.
    fn set_clock_back(&mut self) {
        let NodeState { stamps, config, .. } = &mut *self.shared;
        if let Some((by, leases)) = stamps.set_back(self.now, config) {
            sometimes!(self, "clocks: a hybrid clock that had run away is set back");
            self.notice(ClockNotice::SetBack { by_micros: by.as_micros() });
            self.persist(Owner::Stamps, Fact::Leases(leases));
        }
    }

    /// The lease that was asked for has ended: true if stamps and dots may be given out under it.
    pub(crate) fn lease_ended(&mut self, outcome: &StoreOutcome) -> bool {
        let durable = is_durable(outcome);
        if durable {
            self.shared.stamps.leased();
        } else {
            self.shared.stamps.lease_failed();
        }
        durable
    }

    /// Follows a peer's hybrid clock, unless it runs too far ahead.
    pub(crate) fn observe(&mut self, peer: NodeId, clock: Hlc) {
        let NodeState { stamps, config, .. } = &mut *self.shared;
        if let Err(ahead) = stamps.observe(self.now.wall, clock, config) {
            sometimes!(self, "clocks: a peer's hybrid clock is too far ahead");
            self.notice(Notice::ClockRefused { peer, by_micros: ahead.by_micros });
        }
    }
}

marks! {
    "clocks: a hybrid clock that had run away is set back",
    "clocks: a peer's hybrid clock is too far ahead",
    "clocks: this node's wall is not trusted",
    "clocks: this node's wall is trusted again",
    "clocks: what a peer's wall showed says nothing",
}
