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

use super::{ConfigLog, Role};
use crate::cluster::Change;
use crate::io::message::{Body, ConfigLogMessage};
use crate::state::context::Context;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{Epoch, NodeId};
use crate::types::time::{Duration, Instant};
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

/// The leader's record of the leases that it has granted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Granted {
    /// The time at which this node became leader.
    since: Instant,
    /// The latest time at which each member's lease may be valid.
    until: BTreeMap<NodeId, Instant>,
    /// Members that are to be excluded from a chain, with the time until which they get no lease.
    closing: BTreeMap<NodeId, Instant>,
    /// Whether a leadership transfer has been started.
    pub(super) has_called: bool,
}

impl Granted {
    pub(super) fn new(since: Instant) -> Self {
        Self { since, until: BTreeMap::new(), closing: BTreeMap::new(), has_called: false }
    }
}

impl ConfigLog {
    /// Requests a read lease from the leader, if one is known.
    pub(crate) fn ask_for_lease(&mut self, cx: &mut Context<'_>) {
        let leads = matches!(self.role, Role::Leader(_));
        if let Some(leader) = self.known_leader().or(leads.then_some(cx.shared.me)) {
            let (now, name) = (cx.instant(), cx.draw());
            cx.shared.lease.ask(now, name);
            cx.send(leader, Body::ConfigLog(ConfigLogMessage::AskLease { name }));
        }
    }

    pub(super) fn on_ask_lease(&mut self, cx: &mut Context<'_>, from: NodeId, name: u64) {
        let (now, lease, patience) = (cx.instant(), cx.shared.config.lease, cx.shared.config.election_timeout);
        let since = self.book.last().epoch;
        let is_sure = self.heard_by_majority(cx).is_some_and(|sent| now + patience.clock_drift() < sent + patience);
        let is_mismatched = cx.lease_guard.is_mismatched(from)
            || self.voters(cx.shared).iter().any(|voter| cx.lease_guard.is_mismatched(voter.node));
        let Role::Leader(led) = &mut self.role else { return };
        let Granted { until, closing, has_called, .. } = &mut led.granted;
        if !is_sure || is_mismatched || *has_called || closing.get(&from).is_some_and(|until| now < *until) {
            return sometimes!(cx, "leases: a lease request is denied");
        }
        until.insert(from, now + lease + lease.clock_drift());
        cx.lease_guard.extend(now + lease + lease.clock_drift());
        cx.send(from, Body::ConfigLog(ConfigLogMessage::Lease { name, since }));
    }

    pub(super) fn on_lease(cx: &mut Context<'_>, from: NodeId, name: u64, since: Epoch) {
        // A leader of release 0.1.0 grants without comparing settings.
        if !cx.lease_guard.is_mismatched(from) {
            cx.shared.lease.given(name, since, &cx.shared.config);
        }
    }

    /// Assumes that a lease granted with this node's support may be valid for a full lease horizon from now.
    pub(super) fn expect_leases(cx: &mut Context<'_>) {
        cx.lease_guard.extend(cx.instant() + cx.shared.config.lease_horizon());
    }

    /// Returns whether a change of the voter set could leave a majority that knows nothing of an outstanding lease. One
    /// change cannot, since adjacent majorities intersect, so it is enough to check the current voters before each.
    pub(super) fn must_keep_voters(&self, cx: &Context<'_>) -> bool {
        self.voters(cx.shared).iter().any(|voter| cx.lease_guard.is_unsafe_leader(voter.node, cx.instant()))
    }

    /// Returns whether the leases of all members that a change would exclude from a chain have expired. Blocks the
    /// renewal of those that have not.
    pub(super) fn may_leave_out(&mut self, cx: &mut Context<'_>, change: &Change) -> bool {
        let lease = cx.shared.config.lease;
        let left_out = cx.shared.cluster.left_out(change);
        if lease == Duration::ZERO || left_out.is_empty() {
            return true;
        }
        // The excluded members can be determined only after all earlier entries have been applied.
        let is_read = cx.shared.cluster.epoch() == self.book.last().epoch;
        let (now, span) = (cx.instant(), lease + lease.clock_drift());
        let Role::Leader(led) = &mut self.role else { return false };
        let Granted { since, until, closing, .. } = &mut led.granted;
        let mut may = is_read && now >= *since + span;
        for node in left_out {
            if until.get(&node).is_some_and(|until| now < *until) {
                closing.insert(node, now + span + span);
                may = false;
            }
        }
        sometimes!(cx, !may, "leases: an exclusion waits because a lease may still be valid");
        may
    }
}

marks! {
    "leases: a lease request is denied",
    "leases: an exclusion waits because a lease may still be valid",
}
