//! Decides whether a request must succeed, must fail, or may do either.

use super::conditions::{Conditions, LOG_SETTLE_TIME, QUORUM_SETTLE_TIME, SECOND, index, members};
use crate::exemption::Exemption;
use crate::keys::KeyInfo;
use quorate_node::Service;
use quorate_node::cluster::{ClusterState, Metadata, ReplicaSlot, Replicas};
use quorate_node::types::keyspace::{Need, Regional, Versions};
use quorate_traces::Level;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The time for which the last reading of an unreachable peer's clock still counts.
const READING_TTL: u64 = 10 * SECOND;

/// The exemptions that can lift the duty to serve a request.
pub(super) const EXEMPTIONS: [Exemption; 6] = [
    Exemption::Settling,
    Exemption::SlowHardware,
    Exemption::FullReplicas,
    Exemption::WrongClock,
    Exemption::CutLinks,
    Exemption::UnconfirmedVoter,
];

/// A request that has reached its coordinator.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Request {
    pub(super) op: u32,
    pub(super) key: usize,
    pub(super) via: usize,
    pub(super) need: Need,
    pub(super) level: Level,
    pub(super) is_read: bool,
    pub(super) is_delete: bool,
    pub(super) at: u64,
    /// The time that its value, and those queued before it, take to cross the slowest link.
    pub(super) transfer_time: u64,
    /// Whether it writes a value to a chain that must first exclude a member with a full disk.
    pub(super) meets_full_member: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Duty {
    Serve,
    RefuseAtOnce,
    /// Too few full members have a replica, so success would rest on a disk that no majority has confirmed.
    RefuseLevel,
}

/// What is known about the steps of wall clocks since the start of the run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ClockHistory {
    /// The nodes whose clock was further off than a region can vouch for: by how much at most, and when that ended.
    far_off: BTreeMap<usize, (u64, Option<u64>)>,
    /// Whether any wall clock has stepped.
    has_stepped: bool,
}

impl ClockHistory {
    pub(super) fn record(&mut self, conditions: &Conditions) {
        for (node, machine) in conditions.machines.iter().enumerate() {
            let error = machine.clock_step.unsigned_abs();
            self.has_stepped |= error > 0;
            if error > conditions.timeouts.drift_max / 2 {
                let known = self.far_off.entry(node).or_default();
                *known = (known.0.max(error), None);
            } else if let Some((_, ended_at)) = self.far_off.get_mut(&node) {
                ended_at.get_or_insert(conditions.since);
            }
        }
    }

    /// Returns the nodes whose clock is far off, or whose timestamps from such a time may still lie ahead.
    fn far_off_at(&self, at: u64) -> impl Iterator<Item = usize> {
        let current = self
            .far_off
            .iter()
            .filter(move |(_, (error, ended_at))| ended_at.is_none_or(|end| at < end + error + READING_TTL));
        current.map(|(node, _)| *node)
    }
}

/// One request, under one configuration.
pub(super) struct Assessment<'a> {
    pub(super) conditions: &'a Conditions,
    pub(super) clocks: &'a ClockHistory,
    pub(super) cluster: &'a ClusterState,
    pub(super) request: &'a Request,
    pub(super) info: &'a KeyInfo,
    /// The exemption to do without, in order to find out whether it alone has excused a failure.
    pub(super) without: Option<Exemption>,
}

impl Assessment<'_> {
    pub(super) fn duty(&self) -> Option<Duty> {
        let Self { conditions, request, info, .. } = *self;
        if info.is_chained() {
            return (self.has_settled(LOG_SETTLE_TIME) && self.is_chain_available()).then_some(Duty::Serve);
        }
        if self.has_settled(QUORUM_SETTLE_TIME) && self.is_quorum_available() {
            return Some(Duty::Serve);
        }
        // Fallback replicas may serve a request for which its own replicas are too few.
        if info.keyspace.sloppy {
            return None;
        }
        let component = conditions.component(request.via);
        // A node that reaches no other doubts its own health, and probes more slowly.
        let is_known = self.stable_for() >= conditions.detection_time()
            && component.len() > 1
            && conditions.claims[request.via] == Service::Full
            && component.iter().all(|&node| conditions.is_fast(node) && conditions.claims[node] == Service::Full);
        let mut local = self.replicas().replicas().filter(|slot| self.is_local(index(slot.node)));
        let is_valid = !request.need.is_local() || local.next().is_some();
        if is_known && is_valid && !self.has_quorum(|slot| component.contains(&index(slot.node))) {
            return Some(Duty::RefuseAtOnce);
        }
        let is_full = |node: usize| conditions.claims[node] == Service::Full && component.contains(&node);
        let is_checked = matches!(request.need, Need::Homes(2..)) && self.stable_for() >= QUORUM_SETTLE_TIME;
        (is_checked && !self.has_quorum(|slot| is_full(index(slot.node)))).then_some(Duty::RefuseLevel)
    }

    fn ignores(&self, exemption: Exemption) -> bool {
        self.without == Some(exemption)
    }

    fn has_settled(&self, time: u64) -> bool {
        self.stable_for() >= time || self.ignores(Exemption::Settling)
    }

    /// Returns whether the request may fail on full disks. A delete of some siblings sends the remaining ones, and a read
    /// may write its result back.
    fn needs_space(&self) -> bool {
        let Self { request, info, .. } = *self;
        if info.versions == Versions::Home && !request.is_read {
            return true;
        }
        let is_one = matches!(request.need, Need::Homes(1) | Need::Regional(Regional::LocalOne));
        // If two of three refuse a write-back, they are a quorum.
        let can_ask_refusers = || {
            let is_near = |slot: ReplicaSlot| {
                let node = index(slot.node);
                self.is_local(node) && self.conditions.are_linked(request.via, node) && self.is_counted(slot)
            };
            info.versions != Versions::Home
                && request.need == Need::Homes(2)
                && self.replicas().replicas().filter(|slot| is_near(*slot)).count() == 3
                && self.replicas().replicas().count() == 3
        };
        !(request.is_delete || request.is_read && (info.is_chained() || is_one || can_ask_refusers()))
    }

    fn has_space(&self, node: usize) -> bool {
        !self.conditions.is_full(node) || !self.needs_space() || self.ignores(Exemption::FullReplicas)
    }

    fn stable_for(&self) -> u64 {
        self.request.at.saturating_sub(self.conditions.since)
    }

    fn role(&self, node: usize) -> Service {
        self.conditions.role(node, self.cluster, self.stable_for())
    }

    fn replicas(&self) -> Replicas<'_> {
        self.cluster.replicas(self.info.partition.group, self.info.partition.id)
    }

    fn is_local(&self, node: usize) -> bool {
        self.conditions.region(node) == self.conditions.region(self.request.via)
    }

    /// Returns whether the write takes its timestamp from a wall clock.
    fn uses_clock(&self) -> bool {
        !self.request.is_read && !self.info.is_register
    }

    fn is_quorum_available(&self) -> bool {
        let Self { conditions, request, info, .. } = *self;
        let via = request.via;
        if !self.takes_part(via) || self.uses_clock() && !self.is_clock_trusted(via) {
            return false;
        }
        // Any replica that it can reach may be chosen to assign the dot of a sibling, and then coordinates the write.
        let may_assign_dot = |slot: &ReplicaSlot| {
            info.versions == Versions::Home
                && !request.is_read
                && conditions.are_linked(via, index(slot.node))
                && !conditions.avoids(via, index(slot.node))
                && (self.is_local(index(slot.node)) || !request.need.is_local())
        };
        let assigners: Vec<ReplicaSlot> = self.replicas().replicas().filter(may_assign_dot).collect();
        // One that does not serve the level declines, after the coordinator has introduced itself.
        let declining = assigners.iter().filter(|slot| !self.takes_part(index(slot.node))).count();
        let delay = declining as u64 * (2 * conditions.timeouts.resend + 3 * conditions.round_trip);
        let has_quorum_from = |coordinator: usize| {
            self.has_quorum(|slot| {
                let node = index(slot.node);
                conditions.are_linked(coordinator, node)
                    && self.answers_in_time(node, delay)
                    && self.is_counted(slot)
                    && self.has_space(node)
            })
        };
        let is_ready = |slot: &ReplicaSlot| {
            let node = index(slot.node);
            // An old disk that no peer could detect assigns some dots again, and those writes fail.
            let may_reuse_dots = conditions.restored.contains(&node) && !conditions.machines[node].has_original_disk;
            self.answers_in_time(node, delay)
                && (!self.takes_part(node) || !may_reuse_dots && self.is_clock_trusted(node) && has_quorum_from(node))
        };
        has_quorum_from(via) && assigners.iter().all(is_ready) && (assigners.is_empty() || declining < assigners.len())
    }

    /// Returns whether the replicas that `counts` accepts satisfy the level, in both sets of a move.
    fn has_quorum(&self, counts: impl Fn(ReplicaSlot) -> bool) -> bool {
        let is_enough = |set: &[ReplicaSlot]| {
            let in_region = |region: usize| {
                let local = set.iter().filter(|slot| self.conditions.region(index(slot.node)) == region);
                (local.clone().filter(|slot| counts(**slot)).count(), local.count())
            };
            let has_majority = |node: usize| {
                let (have, all) = in_region(self.conditions.region(node));
                2 * have > all
            };
            match self.request.need {
                Need::Homes(needed) => set.iter().filter(|slot| counts(**slot)).count() >= usize::from(needed),
                Need::Regional(Regional::LocalOne) => in_region(self.conditions.region(self.request.via)).0 > 0,
                Need::Regional(Regional::LocalQuorum) => has_majority(self.request.via),
                Need::Regional(Regional::EachQuorum) => set.iter().all(|slot| has_majority(index(slot.node))),
            }
        };
        let new: Vec<ReplicaSlot> = self.replicas().new_replicas().collect();
        is_enough(&self.replicas().old_replicas().collect::<Vec<_>>()) && (new.is_empty() || is_enough(&new))
    }

    /// Returns whether the role and the clock of a node let it coordinate or answer the request.
    fn takes_part(&self, node: usize) -> bool {
        let Request { via, need, is_read, .. } = *self.request;
        let is_one = matches!(need, Need::Homes(1) | Need::Regional(Regional::LocalOne))
            && !self.info.is_register
            && !matches!(self.request.level, Level::Quorum | Level::All);
        let is_allowed = match self.role(node).min(self.role(via)) {
            Service::Full => true,
            Service::Region => (is_one || need.is_local()) && self.is_local(node),
            Service::LocalReads => is_one && is_read && node == via,
            Service::None => false,
        };
        // A replica refuses timestamps far ahead of its clock, even those of a read repair.
        is_allowed && (self.info.is_register || self.has_sane_clocks(node))
    }

    /// Returns whether neither the clock of `node` nor most others are far off.
    fn has_sane_clocks(&self, node: usize) -> bool {
        let far_off = || self.clocks.far_off_at(self.request.at);
        far_off().all(|other| other != node) && 2 * far_off().count() < self.cluster.members_len()
            || self.ignores(Exemption::WrongClock)
    }

    fn is_counted(&self, slot: ReplicaSlot) -> bool {
        let is_regional = matches!(self.request.need, Need::Regional(_))
            && self.cluster.is_in_sync_for_region(self.info.partition, slot.node)
            && self.role(self.request.via) != Service::LocalReads;
        (slot.counted || is_regional) && self.takes_part(index(slot.node))
    }

    /// Returns whether a replica's link and disk leave time for every phase, for one resend, and for `delay`.
    fn answers_in_time(&self, node: usize, delay: u64) -> bool {
        let Self { conditions, request, info, .. } = *self;
        if self.ignores(Exemption::SlowHardware) {
            return true;
        }
        // A node stores a change of the replicas before it acts on it, which a slow disk leaves no time for.
        let is_changing = request.at < conditions.replicas_since + QUORUM_SETTLE_TIME;
        if is_changing && !(conditions.is_fast(node) && conditions.is_fast(request.via)) {
            return false;
        }
        // A batch waits for the one in flight.
        let write_time = |node: usize| 2 * conditions.machines[node].sync;
        // A read may query, fetch and repair. A register or sibling write may be preceded by a query and a forward.
        let phases = if info.versions == Versions::Clock && !request.is_read { 1 } else { 3 };
        let phase = conditions.round_trip_between(request.via, node) + write_time(node) + request.transfer_time;
        // The coordinator may first have to renew its timestamp bound, after a renewal that began too early for it.
        phases * phase + 2 * write_time(request.via) + conditions.timeouts.resend + delay <= conditions.timeouts.request
    }

    fn is_clock_trusted(&self, node: usize) -> bool {
        let Self { conditions, cluster, clocks, .. } = *self;
        if !clocks.has_stepped || self.ignores(Exemption::WrongClock) {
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
        if may_be_overruled && (is_heard_by_others || self.stable_for() <= READING_TTL) {
            false
        } else if conditions.machines[node].process == Some(0) {
            // Only a first process is sure to have had the agreement of a majority before the step.
            step(node) == 0 || has_regional_majority
        } else {
            self.role(node) == Service::Region && has_regional_majority
        }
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
        let is_connected =
            conditions.cut_links(&conditions.component(request.via)) <= 1 || self.ignores(Exemption::CutLinks);
        conditions.voter_majority(request.via, cluster, can_vote).filter(|_| is_connected)
    }

    /// Returns whether enough serving members of the chain are reachable, and the others can be removed if they are not.
    fn is_chain_available(&self) -> bool {
        let Self { conditions, request, .. } = *self;
        let Some(nodes) = self.chain_quorum() else { return false };
        let serving = self.replicas().chain().serving;
        let usable =
            serving.iter().filter(|&&member| nodes.contains(&index(member)) && self.has_space(index(member))).count();
        let minimum = self.replicas().old_replicas().count().min(conditions.chain_members_min.into());

        // A bad disk delays nothing, because it leaves the chain, unless the chain needs it or the others are slow too.
        let has_left = |node: usize| usable >= minimum && nodes.iter().all(|&other| conditions.avoids(other, node));
        let members = self.replicas().replicas().map(|slot| index(slot.node)).chain([request.via]);
        let slowest_sync = members
            .filter(|&node| conditions.is_up(node) && !has_left(node))
            .map(|node| conditions.machines[node].sync)
            .max();
        let hops = u64::from(self.info.replication_factor()) + 3;
        let hop = conditions.round_trip / 2 + 2 * slowest_sync.unwrap_or(0) + request.transfer_time;

        // A coordinator waits somewhat longer than one pass before it tries a relay.
        let passes =
            if serving.first().is_none_or(|&head| conditions.are_linked(request.via, index(head))) { 1 } else { 3 };
        // After a change, neighbours exchange the configuration first, and an update that arrived too early is resent.
        let is_changing = request.at < conditions.replicas_since + QUORUM_SETTLE_TIME;
        let delay = u64::from(is_changing) * (hops * conditions.round_trip + 2 * conditions.timeouts.resend);
        (passes * hops * hop + delay <= conditions.timeouts.request || self.ignores(Exemption::SlowHardware))
            && usable >= if request.is_read { 1 } else { minimum }
    }
}
