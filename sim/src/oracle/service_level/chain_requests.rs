//! Decides whether a request on a chain must succeed.

use super::conditions::{QUORUM_SETTLE_TIME, SECOND, index, members};
use super::requests::Assessment;
use crate::exemption::Exemption;
use quorate_core::Service;

/// The time after a change from which a chain must serve, in one region and in several.
const SETTLE_TIME: u64 = 5 * SECOND;
const REGIONS_SETTLE_TIME: u64 = 10 * SECOND;

impl Assessment<'_> {
    /// Returns whether enough serving members of the chain are reachable, and the others can be removed if they are not.
    pub(super) fn is_chain_available(&self) -> bool {
        let Self { conditions, request, .. } = *self;
        let settle_time = if conditions.layout.regions() > 1 { REGIONS_SETTLE_TIME } else { SETTLE_TIME };
        let Some(nodes) = self.chain_quorum().filter(|_| self.has_settled(settle_time)) else { return false };
        let serving: Vec<usize> = self.replicas().chain().serving.into_iter().map(index).collect();
        let usable: Vec<usize> =
            serving.iter().copied().filter(|node| nodes.contains(node) && self.has_space(*node)).collect();
        let minimum = self.replicas().old_replicas().count().min(conditions.chain_members_min.into());

        let despite_slowness = minimum.max(2).min(self.replicas().old_replicas().count());

        // A member that answers late stays if the chain needs it, and even reads then wait for it.
        let is_late =
            |node: &usize| conditions.machines[*node].slow_links != 0 || conditions.machines[*node].is_charged;
        let has_late_member = self.replicas().replicas().any(|slot| is_late(&index(slot.node)));
        let needed = match (has_late_member, request.is_read) {
            (true, _) => despite_slowness,
            (false, true) => 1,
            (false, false) => minimum,
        };
        let is_noticed = !members(self.cluster).any(|node| conditions.has_mild_lag(node));

        usable.len() >= needed
            && (is_noticed || self.ignores(Exemption::MildSlowness))
            && (self.is_relayed_to(&usable) || self.ignores(Exemption::CutLinks))
            && (!request.has_ttl || self.has_head_with_right_clock(&usable, minimum))
            && (self.is_chain_fast_enough(&nodes, usable.len() >= despite_slowness)
                || self.ignores(Exemption::SlowHardware))
    }

    /// Returns the nodes around the coordinator that can serve in a chain, if they can remove the others from it.
    fn chain_quorum(&self) -> Option<Vec<usize>> {
        let Self { conditions, cluster, request, .. } = *self;
        let is_unconfirmed = |node: usize| node != request.via && conditions.machines[node].has_original_disk;
        let can_vote = |node: usize| {
            (!conditions.is_bad(node) || self.ignores(Exemption::SlowHardware))
                && (self.role(node) == Service::Full
                    || is_unconfirmed(node) && self.ignores(Exemption::UnconfirmedVoter))
        };
        conditions.voter_majority(request.via, cluster, can_vote)
    }

    /// Returns whether the coordinator reaches each of `nodes` directly or through one relay.
    fn is_relayed_to(&self, nodes: &[usize]) -> bool {
        let (conditions, via) = (self.conditions, self.request.via);
        let relays = || members(self.cluster).filter(|&relay| conditions.are_linked(via, relay));
        nodes.iter().all(|&node| relays().any(|relay| conditions.are_linked(relay, node)))
    }

    /// Returns whether the head can set an expiry time, or must have left its place to a member that can.
    fn has_head_with_right_clock(&self, usable: &[usize], minimum: usize) -> bool {
        let is_complete = usable.len() == self.replicas().replicas().count();
        self.are_all_clocks_right() && usable.iter().all(|&node| self.is_clock_trusted(node))
            || self.only_wrong_clock().is_some() && is_complete && usable.len() > minimum.max(1)
    }

    fn is_chain_fast_enough(&self, nodes: &[usize], can_spare: bool) -> bool {
        let Self { conditions, request, .. } = *self;
        // A bad disk delays nothing, because it leaves the chain, unless the chain needs it or the others are slow too.
        // A chain also waits for the only member that can take a replica, while that joins. One that rejoins is not needed.
        let joins =
            self.replicas().chain().joins.filter(|node| self.replicas().old_replicas().all(|slot| slot.node != *node));
        let is_target = |node: usize| self.is_prompt && joins.map(index) == Some(node);
        // If half of the members or more are slow, none is blamed.
        let up = || members(self.cluster).filter(|&node| conditions.is_up(node));
        let is_minority_slow = 2 * up().filter(|&node| conditions.is_bad(node)).count() < up().count();
        let is_blamed = |node: usize| {
            (is_minority_slow || conditions.is_broken(node))
                && nodes.iter().all(|&other| conditions.avoids(other, node))
        };
        let has_left = |node: usize| can_spare && !is_target(node) && is_blamed(node);
        let members = self.replicas().replicas().map(|slot| index(slot.node)).chain([request.via]);
        let members: Vec<usize> = members.filter(|&node| conditions.is_up(node) && !has_left(node)).collect();
        let slowest_sync = members.iter().map(|&node| conditions.machines[node].sync).max().unwrap_or(0);
        let hop = conditions.round_trip / 2 + 2 * slowest_sync + request.transfer_time;

        // After a change, neighbours exchange the configuration first, and an update that arrived too early is resent.
        let is_changing = request.at < conditions.replicas_since + QUORUM_SETTLE_TIME;
        let delay =
            u64::from(is_changing) * (self.chain_hops() * conditions.round_trip + 2 * conditions.timeouts.resend);
        self.chain_passes() * self.chain_hops() * hop + delay <= conditions.timeouts.request
            && (!self.is_prompt || self.chain_passes() == 1 && members.iter().all(|&node| conditions.is_fast(node)))
    }

    pub(super) fn chain_hops(&self) -> u64 {
        u64::from(self.info.replication_factor()) + 3
    }

    /// A coordinator waits somewhat longer than one pass before it tries a relay.
    pub(super) fn chain_passes(&self) -> u64 {
        let (conditions, via) = (self.conditions, self.request.via);
        let head = self.replicas().chain().head().map(index);
        // A head that no node reaches in time must have left the chain.
        let needs_relay = |head: usize| !conditions.are_linked(via, head) && conditions.component(via).contains(&head);
        if head.is_some_and(needs_relay) { 3 } else { 1 }
    }
}
