//! Which nodes must trust their wall clocks, and accept the timestamps of others.

use super::clock_history::READING_TTL;
use super::conditions::members;
use super::requests::Assessment;
use crate::exemption::Exemption;
use quorate_core::Service;

impl Assessment<'_> {
    /// Returns whether neither the clock of `node` nor most others are far off.
    pub(super) fn has_sane_clocks(&self, node: usize) -> bool {
        let far_off = || self.clocks.far_off_at(self.request.at);
        far_off().all(|other| other != node) && 2 * far_off().count() < self.cluster.members_len()
            || self.ignores(Exemption::WrongClock)
    }

    /// Returns the node whose clock is far off, if no other has ever been and most members can tell.
    pub(super) fn only_wrong_clock(&self) -> Option<usize> {
        let Self { conditions, cluster, clocks, .. } = *self;
        let (&node, (_, ended_at)) = clocks.far_off.first_key_value().filter(|_| clocks.far_off.len() == 1)?;
        let is_right = |peer: &usize| conditions.machines[*peer].clock_step == 0;
        let witnesses = members(cluster).filter(|&peer| conditions.are_linked(node, peer)).filter(is_right).count();
        let is_clear =
            members(cluster).filter(|peer| !is_right(peer)).eq([node]) && 2 * witnesses > cluster.members_len();
        (ended_at.is_none() && is_clear).then_some(node)
    }

    /// Returns whether every clock is right now.
    pub(super) fn are_all_clocks_right(&self) -> bool {
        self.conditions.machines.iter().all(|machine| machine.clock_step == 0) || self.ignores(Exemption::WrongClock)
    }

    pub(super) fn is_clock_trusted(&self, node: usize) -> bool {
        let Self { conditions, cluster, clocks, .. } = *self;
        let is_unconfirmed = clocks.awaits_confirmation(conditions, node);
        if !(clocks.has_stepped || is_unconfirmed) || self.ignores(Exemption::WrongClock) {
            return true;
        }
        let step = |node: usize| conditions.machines[node].clock_step;
        let agrees = |peer: &usize| conditions.are_linked(node, *peer) && step(*peer) == step(node);
        if 2 * members(cluster).filter(agrees).count() > cluster.members_len() {
            return true;
        }
        // The last reading of an unreachable peer may be from before a common step.
        let is_stale =
            |peer: usize| step(node) != 0 && !conditions.are_linked(node, peer) && self.stable_for() <= READING_TTL;
        let may_disagree = |&peer: &usize| step(peer) != step(node) || is_stale(peer);
        let may_be_overruled = 2 * members(cluster).filter(may_disagree).count() > cluster.members_len();
        let region = || members(cluster).filter(|&peer| conditions.region(peer) == conditions.region(node));
        let agreeing = region().filter(agrees).count();
        let has_regional_majority = agreeing > 1 && 2 * agreeing > region().count();
        let is_heard_by_others = conditions.component(node).iter().any(|&peer| step(peer) != step(node));
        if is_unconfirmed || may_be_overruled && (is_heard_by_others || self.stable_for() <= READING_TTL) {
            false
        } else if conditions.machines[node].process == Some(0) {
            // Only a first process is sure to have had the agreement of a majority before the step.
            step(node) == 0 || has_regional_majority
        } else {
            self.role(node) == Service::Region && has_regional_majority
        }
    }
}
