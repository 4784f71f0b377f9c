//! Granting of read leases to chain members by the Raft leader.
//!
//! A leader grants a lease only while no other leader can be elected: a majority of the voters has acknowledged a
//! recent heartbeat, and none of them votes for another candidate within an election timeout of it. A member whose
//! lease may still be valid is not excluded from a chain, and gets no renewal while its exclusion is pending. A new
//! leader does not know its predecessor's grants, so it waits one lease duration before excluding any member.
//!
//! A leader that has started a leadership transfer grants no more leases, because the transfer message may arrive at
//! any time.
//!
//! All of this assumes equal settings; `LeaseGuard` covers nodes whose settings differ.
//!
//! Source: Ongaro's thesis, section 6.4.1, for the period in which no other leader can be elected.

use super::{Raft, Role};
use crate::cluster::Change;
use crate::io::message::{Body, ConfigLogMessage};
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::{Epoch, NodeId};
use crate::types::time::{Duration, Instant};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The leader's record of the leases that it has granted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct LeaseGrants {
    /// The time at which this node became leader.
    leader_since: Instant,
    /// The latest time at which each member's lease may be valid.
    expiry: BTreeMap<NodeId, Instant>,
    /// Members that are to be excluded from a chain, with the time until which they get no lease.
    blocked_until: BTreeMap<NodeId, Instant>,
    /// Whether a leadership transfer has been started.
    pub(super) is_transferring: bool,
}

impl LeaseGrants {
    pub(super) fn new(since: Instant) -> Self {
        Self { leader_since: since, expiry: BTreeMap::new(), blocked_until: BTreeMap::new(), is_transferring: false }
    }
}

impl Raft {
    /// Requests a read lease from the leader.
    pub(crate) fn request_lease(&mut self, cx: &mut Context<'_>) {
        let candidates = self.possible_leaders(cx);
        if candidates.is_empty() {
            return;
        }
        let (now, request_id) = (cx.instant(), cx.random_u64());
        cx.shared.lease.on_requested(&mut cx.shared.lease_renewals, now, request_id, &cx.shared.config);
        for node in candidates {
            cx.send(node, Body::ConfigLog(ConfigLogMessage::AskLease { name: request_id }));
        }
    }

    /// Returns the nodes to ask for a lease. Only voters get heartbeats, so any other member finds the leader by asking
    /// all voters, and stays with the one that answers for as long as its leases last.
    fn possible_leaders(&self, cx: &Context<'_>) -> Vec<NodeId> {
        if !Self::is_enabled(cx) || self.is_voter(cx.shared, cx.shared.me) {
            let (_, leader) = self.leader(cx.shared);
            return leader.into_iter().collect();
        }
        match cx.shared.lease_renewals.grantor {
            Some(grantor) if !cx.shared.lease.has_expired(cx.instant()) => Vec::from([grantor]),
            Some(_) | None => self.voters(cx.shared).iter().map(|voter| voter.node).collect(),
        }
    }

    pub(super) fn on_lease_request(&mut self, cx: &mut Context<'_>, from: NodeId, request_id: u64) {
        let (now, lease, timeout) = (cx.instant(), cx.shared.config.lease, cx.shared.config.election_timeout);
        let min_epoch = self.log.last().epoch;
        let is_leadership_confirmed =
            self.majority_heartbeat_time(cx).is_some_and(|sent| now + timeout.clock_drift() < sent + timeout);
        let is_mismatched = cx.shared.lease_guard.is_mismatched(from)
            || self.voters(cx.shared).iter().any(|voter| cx.shared.lease_guard.is_mismatched(voter.node));
        let Role::Leader(leader) = &mut self.role else { return };
        let LeaseGrants { expiry: until, blocked_until, is_transferring, .. } = &mut leader.granted;
        if !is_leadership_confirmed
            || is_mismatched
            || *is_transferring
            || blocked_until.get(&from).is_some_and(|until| now < *until)
        {
            return sometimes!(cx, "leases: a lease request is denied");
        }
        until.insert(from, now + lease + lease.clock_drift());
        cx.shared.lease_guard.extend(now + lease + lease.clock_drift());
        cx.send(from, Body::ConfigLog(ConfigLogMessage::Lease { name: request_id, since: min_epoch }));
    }

    pub(super) fn on_lease(cx: &mut Context<'_>, from: NodeId, request_id: u64, min_epoch: Epoch) {
        if !cx.shared.lease_guard.is_mismatched(from)
            && cx.shared.lease.on_granted(&mut cx.shared.lease_renewals, request_id, min_epoch, &cx.shared.config)
        {
            cx.shared.lease_renewals.grantor = Some(from);
        }
    }

    /// Assumes that a lease granted with this node's support may be valid for a full lease horizon from now.
    pub(super) fn expect_leases(cx: &mut Context<'_>) {
        cx.shared.lease_guard.extend(cx.instant() + cx.shared.config.lease_horizon());
    }

    /// Returns whether a change of the voter set could leave a majority that knows nothing of an outstanding lease. One
    /// change cannot, since adjacent majorities intersect, so it is enough to check the current voters before each.
    pub(super) fn must_keep_voters(&self, cx: &Context<'_>) -> bool {
        self.voters(cx.shared).iter().any(|voter| cx.shared.lease_guard.is_unsafe_leader(voter.node, cx.instant()))
    }

    /// Returns whether the leases of all members that a change would exclude from a chain have expired. If not, none
    /// of them gets a lease until the change has been proposed again.
    pub(super) fn can_exclude(&mut self, cx: &mut Context<'_>, known: Epoch, change: &Change) -> bool {
        let (lease, applied) = (cx.shared.config.lease, cx.shared.cluster.epoch());
        let excluded = cx.shared.cluster.excluded_by(change);
        // An entry that is not applied yet may create a chain, or make a member serve one.
        let is_all_applied = applied == self.log.last().epoch;
        let may_exclude_others = match change {
            // A step is stale if its partition has changed after `known`.
            Change::Partitions(_) => known > applied,
            _ => !is_all_applied && matches!(change, Change::Admit { .. } | Change::Leave { is_lost: true, .. }),
        };
        if lease == Duration::ZERO || excluded.is_empty() && !may_exclude_others {
            return true;
        }

        let (now, max_duration) = (cx.instant(), lease + lease.clock_drift());
        let Role::Leader(leader) = &mut self.role else { return false };
        let LeaseGrants { leader_since, expiry: until, blocked_until, .. } = &mut leader.granted;
        let mut is_safe = is_all_applied && now >= *leader_since + max_duration;
        if excluded.iter().any(|node| until.get(node).is_some_and(|until| now < *until)) {
            // Block those without a lease too, or the members could take turns at holding one forever. A chain repeats
            // its proposal after a little more than an election timeout, which may be much longer than a lease.
            let retry = cx.shared.config.election_timeout + cx.shared.config.election_timeout;
            let block_end = now + (max_duration + max_duration).max(retry);
            blocked_until.extend(excluded.into_iter().map(|node| (node, block_end)));
            is_safe = false;
        }
        sometimes!(cx, !is_safe, "leases: an exclusion waits because a lease may still be valid");
        is_safe
    }
}
