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
pub(crate) struct ReadLease {
    expires_at: Instant,
    /// The lease is valid only after this epoch has been applied.
    min_epoch: Epoch,
    /// The id and send time of the outstanding request.
    pending_request: Option<(u64, Instant)>,
}

impl ReadLease {
    /// Returns whether the lease is valid, that is, whether this node is still in every chain that it was in at epoch
    /// `applied`.
    pub(crate) fn is_valid(&self, now: Instant, applied: Epoch) -> bool {
        now < self.expires_at && applied >= self.min_epoch
    }

    /// Returns whether it is time to request a renewal.
    pub(crate) fn needs_renewal(&self, now: Instant, config: &Config) -> bool {
        let third_of_lease = Duration::from_micros(config.lease.as_micros() / 3);
        let is_requested = self.pending_request.is_some_and(|(_, at)| now < at + third_of_lease);
        config.lease > Duration::ZERO && now + third_of_lease + third_of_lease >= self.expires_at && !is_requested
    }

    /// Records that a lease was requested.
    pub(crate) fn on_requested(&mut self, now: Instant, request_id: u64) {
        self.pending_request = Some((request_id, now));
    }

    /// Records a grant. It is ignored unless it answers the outstanding request.
    pub(crate) fn on_granted(&mut self, request_id: u64, min_epoch: Epoch, config: &Config) {
        if let Some((_, at)) = self.pending_request.take_if(|(pending_id, _)| *pending_id == request_id) {
            (self.expires_at, self.min_epoch) = (at + config.lease, min_epoch);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_runs_from_request_time_and_requires_applied_epoch() {
        let (config, mut lease) = (Config::default(), ReadLease::default());
        let at = |millis| Instant::ZERO + Duration::from_millis(millis);
        assert!(!lease.is_valid(at(0), Epoch(9)) && lease.needs_renewal(at(1_000), &config));
        lease.on_requested(at(1_000), 7);
        assert!(!lease.needs_renewal(at(1_010), &config), "only one request is outstanding at a time");
        lease.on_granted(6, Epoch(4), &config);
        assert!(!lease.is_valid(at(1_010), Epoch(9)), "a grant for another request is ignored");
        lease.on_granted(7, Epoch(4), &config);
        assert!(
            lease.is_valid(at(1_249), Epoch(4))
                && !lease.is_valid(at(1_249), Epoch(3))
                && !lease.is_valid(at(1_250), Epoch(4))
        );
        assert!(!lease.needs_renewal(at(1_050), &config) && lease.needs_renewal(at(1_100), &config));
    }
}
