//! Read lease: lets a chain member serve reads locally.
//!
//! The Raft leader grants leases, and removes no member from a chain while its lease may still be valid. A holder
//! therefore knows that it is still a chain member without contacting any other node.
//!
//! A lease runs from the moment at which this node *requested* it, measured on its own clock, which keeps running while
//! the machine is suspended. It is checked after the value has been read, not before. It is valid only once the node
//! has applied every entry that the leader had appended at the time of the grant, because one of them may remove this
//! node.
//!
//! State: the expiry time and the outstanding request. Both are lost on restart.
//!
//! Source: Gray and Cheriton, *Leases* (SOSP 1989).

use crate::types::config::Config;
use crate::types::id::Epoch;
use crate::types::time::{Duration, Instant};
use serde::{Deserialize, Serialize};

/// This node's read lease and its outstanding renewal request.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Lease {
    until: Instant,
    /// The lease is valid only after this epoch has been applied.
    since: Epoch,
    /// The id and send time of the outstanding request.
    asked: Option<(u64, Instant)>,
}

impl Lease {
    /// Returns whether the lease is valid, that is, whether this node is still in every chain that it was in at epoch
    /// `applied`.
    pub(crate) fn holds(&self, now: Instant, read: Epoch) -> bool {
        now < self.until && read >= self.since
    }

    /// Returns whether it is time to request a renewal.
    pub(crate) fn is_ending(&self, now: Instant, config: &Config) -> bool {
        let part = Duration::from_micros(config.lease.as_micros() / 3);
        let is_asked = self.asked.is_some_and(|(_, at)| now < at + part);
        config.lease > Duration::ZERO && now + part + part >= self.until && !is_asked
    }

    /// Records that a lease was requested.
    pub(crate) fn ask(&mut self, now: Instant, name: u64) {
        self.asked = Some((name, now));
    }

    /// Records a grant. It is ignored unless it answers the outstanding request.
    pub(crate) fn given(&mut self, name: u64, since: Epoch, config: &Config) {
        if let Some((_, at)) = self.asked.take_if(|(asked, _)| *asked == name) {
            (self.until, self.since) = (at + config.lease, since);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_runs_from_the_question_and_only_for_who_has_read_enough() {
        let (config, mut lease) = (Config::default(), Lease::default());
        let at = |millis| Instant::ZERO + Duration::from_millis(millis);
        assert!(!lease.holds(at(0), Epoch(9)) && lease.is_ending(at(1_000), &config));
        lease.ask(at(1_000), 7);
        assert!(!lease.is_ending(at(1_010), &config), "only one request is outstanding at a time");
        lease.given(6, Epoch(4), &config);
        assert!(!lease.holds(at(1_010), Epoch(9)), "a grant for another request is ignored");
        lease.given(7, Epoch(4), &config);
        assert!(
            lease.holds(at(1_249), Epoch(4)) && !lease.holds(at(1_249), Epoch(3)) && !lease.holds(at(1_250), Epoch(4))
        );
        assert!(!lease.is_ending(at(1_050), &config) && lease.is_ending(at(1_100), &config));
    }
}
