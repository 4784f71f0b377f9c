//! Keeps read leases safe when nodes have different `lease` or `election_timeout` settings.
//!
//! The holder of a lease, the leader that grants it, the voters and the next leader each use their own settings, so a
//! lease is safe only among nodes whose settings are equal. The Raft module enforces that:
//!
//! 1. A leader grants a lease only if the requester and all voters have its settings, and a node accepts one only from
//!    a leader that has its settings. Without a lease, a read is confirmed with the other replicas of the chain.
//! 2. While a lease may be outstanding, a voter ignores candidates with other settings, and a leader neither transfers
//!    leadership to such a voter nor changes a voter set that contains one.
//!
//! Settings are compared in the introduction that starts every boot: the low half of the boot nonce is a hash of its
//! high half and the two settings. A node handles messages only from boots that it has accepted, so the result is never
//! stale.
//!
//! The state is volatile. After a restart a node assumes that leases under its current settings are outstanding. A host
//! that changes the settings must first wait for [`Config::lease_horizon`] of the old ones.

use crate::types::config::Config;
use crate::types::id::NodeId;
use crate::types::time::Instant;
use alloc::collections::BTreeSet;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

const HASH_BITS: u64 = 0xffff_ffff;

/// The peers with other settings, and the time until which leases may be outstanding.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct LeaseGuard {
    /// False only in a node recorded by release 0.1.0, which must replay as it ran.
    is_enabled: bool,
    /// Peers whose last accepted boot has other settings.
    mismatched: BTreeSet<NodeId>,
    outstanding_until: Instant,
}

impl LeaseGuard {
    pub(crate) fn new() -> Self {
        Self { is_enabled: true, ..Self::default() }
    }

    /// Returns the nonce for a boot with these settings.
    pub(crate) fn boot_nonce(&self, random: u64, config: &Config) -> u64 {
        if !self.is_enabled {
            return random;
        }
        let high = random & !HASH_BITS;
        let parts = [high, config.lease.as_micros(), config.election_timeout.as_micros()].map(u64::to_le_bytes);
        high | xxh3_64(parts.as_flattened()) & HASH_BITS
    }

    /// Compares the settings of a newly accepted boot with this node's.
    pub(crate) fn on_accept(&mut self, peer: NodeId, nonce: u64, config: &Config) {
        if self.boot_nonce(nonce, config) == nonce {
            self.mismatched.remove(&peer);
        } else {
            self.mismatched.insert(peer);
        }
    }

    pub(crate) fn is_mismatched(&self, peer: NodeId) -> bool {
        self.mismatched.contains(&peer)
    }

    pub(crate) fn mismatched(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.mismatched.iter().copied()
    }

    /// Records that a lease under this node's settings may be valid until `until`.
    pub(crate) fn extend(&mut self, until: Instant) {
        self.outstanding_until = self.outstanding_until.max(until);
    }

    /// Returns whether `peer`, as leader, could evict a replica whose lease is still valid.
    pub(crate) fn is_unsafe_leader(&self, peer: NodeId, now: Instant) -> bool {
        self.is_mismatched(peer) && now < self.outstanding_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::assert_golden;
    use crate::types::time::Duration;

    #[test]
    fn boot_nonce_has_golden_bytes() {
        let (lease, election_timeout) = (Duration::from_millis(250), Duration::from_millis(300));
        let config = Config { lease, election_timeout, ..Config::default() };
        let nonce = LeaseGuard::new().boot_nonce(0x0123_4567_89ab_cdef, &config);
        assert_golden("lease", [("boot_nonce", nonce.to_be_bytes().to_vec().into())]);
    }
}
