//! Leases: what a leader promises to the members of chains.
//!
//! It gives a lease only while nobody else can lead: a majority of the voters has heard it, and none of them votes for anybody else
//! before a while has passed since then. And whoever may still hold one is not left out of a chain; he gets no other meanwhile. A new
//! leader does not know what the one before has given, and waits for as long as a lease lasts.
//!
//! A leader that has asked another one to lead in its place gives no lease any more: that word may come at any time.
//!
//! All of this assumes equal settings; [`crate::lease_guard`] covers nodes whose settings differ.
//!
//! Source: Ongaro's thesis, 6.4.1, for the time in which nobody else can lead.

use super::{ConfigLog, Role};
use crate::cluster::Change;
use crate::io::message::{Body, ConfigLogMessage};
use crate::state::context::Context;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{Epoch, NodeId};
use crate::types::time::{Duration, Instant};
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

/// What a leader has given.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Granted {
    /// Since when it leads.
    since: Instant,
    /// Until when each member may hold a lease.
    until: BTreeMap<NodeId, Instant>,
    /// Until then these get none: they are to be left out of a chain.
    closing: BTreeMap<NodeId, Instant>,
    /// Somebody else was asked to lead.
    pub(super) has_called: bool,
}

impl Granted {
    pub(super) fn new(since: Instant) -> Self {
        Self { since, until: BTreeMap::new(), closing: BTreeMap::new(), has_called: false }
    }
}

impl ConfigLog {
    /// This node wants a lease, if somebody is known to lead.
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
            return sometimes!(cx, "granting: somebody gets no lease");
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

    /// Whether a change of the voter set could leave a majority that knows nothing of an outstanding lease. One change
    /// cannot, since adjacent majorities intersect, so it is enough to check the current voters before each.
    pub(super) fn must_keep_voters(&self, cx: &Context<'_>) -> bool {
        self.voters(cx.shared).iter().any(|voter| cx.lease_guard.is_unsafe_leader(voter.node, cx.instant()))
    }

    /// Whether nobody whom a change leaves out of a chain may still hold a lease.
    pub(super) fn may_leave_out(&mut self, cx: &mut Context<'_>, change: &Change) -> bool {
        let lease = cx.shared.config.lease;
        let left_out = cx.shared.cluster.left_out(change);
        if lease == Duration::ZERO || left_out.is_empty() {
            return true;
        }
        // Which members a step leaves out follows from what the changes before it say.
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
        sometimes!(cx, !may, "granting: somebody who is to be left out may still hold a lease");
        may
    }
}

marks! {
    "granting: somebody gets no lease",
    "granting: somebody who is to be left out may still hold a lease",
}
