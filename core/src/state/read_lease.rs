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
//! A grant may take longer than the interval between requests. It still counts, from the time of its own request.
//!
//! State: the expiry time, the outstanding requests and the last grantor. All are lost on restart.
//!
//! Source: Gray and Cheriton, *Leases* (SOSP 1989).

use crate::types::config::Config;
use crate::types::id::{Epoch, NodeId};
use crate::types::time::{Duration, Instant};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// This node's read lease and its latest renewal request.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ReadLease {
    expires_at: Instant,
    /// The lease is valid only after this epoch has been applied.
    min_epoch: Epoch,
    /// The id and send time of the outstanding request.
    pending_request: Option<(u64, Instant)>,
}

/// The rest of the renewal state. It is separate because node recordings fix the fields of [`ReadLease`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct LeaseRenewals {
    /// The id and send time of earlier unanswered requests whose grant would still be valid, oldest first.
    superseded: Vec<(u64, Instant)>,
    /// The leader that granted the current lease.
    pub(crate) grantor: Option<NodeId>,
}

impl ReadLease {
    /// Returns whether the lease is valid, that is, whether this node is still in every chain that it was in at epoch
    /// `applied`.
    pub(crate) fn is_valid(&self, now: Instant, applied: Epoch) -> bool {
        now < self.expires_at && applied >= self.min_epoch
    }

    pub(crate) fn has_expired(&self, now: Instant) -> bool {
        now >= self.expires_at
    }

    /// Returns whether it is time to request a renewal.
    pub(crate) fn needs_renewal(&self, now: Instant, config: &Config) -> bool {
        let third_of_lease = Duration::from_micros(config.lease.as_micros() / 3);
        let is_requested = self.pending_request.is_some_and(|(_, at)| now < at + third_of_lease);
        config.lease > Duration::ZERO && now + third_of_lease + third_of_lease >= self.expires_at && !is_requested
    }

    /// Records that a lease was requested.
    pub(crate) fn on_requested(
        &mut self,
        renewals: &mut LeaseRenewals,
        now: Instant,
        request_id: u64,
        config: &Config,
    ) {
        renewals.superseded.extend(self.pending_request.replace((request_id, now)));
        renewals.superseded.retain(|&(_, at)| now < at + config.lease);
    }

    /// Records a grant. Returns false, and ignores it, unless it answers an outstanding request.
    pub(crate) fn on_granted(
        &mut self,
        renewals: &mut LeaseRenewals,
        request_id: u64,
        min_epoch: Epoch,
        config: &Config,
    ) -> bool {
        let is_answered = |&(id, _): &(u64, Instant)| id == request_id;
        let Some((_, at)) = renewals.superseded.iter().copied().chain(self.pending_request).find(is_answered) else {
            return false;
        };
        // The grant for an earlier request would shorten the lease.
        renewals.superseded.retain(|&(_, requested_at)| requested_at > at);
        self.pending_request.take_if(|request| is_answered(request));
        (self.expires_at, self.min_epoch) = (at + config.lease, min_epoch);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leased() -> Config {
        Config { lease: Duration::from_millis(250), ..Config::default() }
    }

    #[test]
    fn lease_runs_from_request_time_and_requires_applied_epoch() {
        let (config, mut lease) = (leased(), ReadLease::default());
        let renewals = &mut LeaseRenewals::default();
        let at = |millis| Instant::ZERO + Duration::from_millis(millis);
        assert!(!lease.is_valid(at(0), Epoch(9)) && lease.needs_renewal(at(1_000), &config));
        lease.on_requested(renewals, at(1_000), 7, &config);
        assert!(!lease.needs_renewal(at(1_010), &config), "a request is not repeated at once");
        lease.on_granted(renewals, 6, Epoch(4), &config);
        assert!(!lease.is_valid(at(1_010), Epoch(9)), "a grant for another request is ignored");
        lease.on_granted(renewals, 7, Epoch(4), &config);
        assert!(
            lease.is_valid(at(1_249), Epoch(4))
                && !lease.is_valid(at(1_249), Epoch(3))
                && !lease.is_valid(at(1_250), Epoch(4))
        );
        assert!(!lease.needs_renewal(at(1_050), &config) && lease.needs_renewal(at(1_100), &config));
    }

    #[test]
    fn late_grant_runs_from_its_own_request_and_never_shortens_the_lease() {
        let (config, mut lease, renewals) = (leased(), ReadLease::default(), &mut LeaseRenewals::default());
        let at = |millis| Instant::ZERO + Duration::from_millis(millis);
        for (request_id, millis) in [(1, 1_000), (2, 1_090), (3, 1_180)] {
            lease.on_requested(renewals, at(millis), request_id, &config);
        }
        assert!(lease.on_granted(renewals, 2, Epoch(4), &config));
        assert!(!lease.on_granted(renewals, 1, Epoch(4), &config));
        assert!(lease.is_valid(at(1_339), Epoch(4)) && !lease.is_valid(at(1_340), Epoch(4)));
        assert!(lease.on_granted(renewals, 3, Epoch(4), &config));
        assert!(lease.is_valid(at(1_429), Epoch(4)));
    }
}
