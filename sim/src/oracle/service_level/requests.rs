//! Decides whether a request must succeed, must fail, or may do either.
//!
//! A request that its coordinator can serve with a steady quorum has no settling time: what happens to other nodes, even
//! while it is open, does not lift its duty. One that depends on a single delegate or on a chain must wait until the store
//! has noticed the last change.

use super::clock_history::ClockHistory;
use super::conditions::{Conditions, FAST_SYNC_MAX, QUORUM_SETTLE_TIME, SECOND, index, members};
use crate::exemption::{Exemption, ExemptionSet};
use crate::keys::KeyInfo;
use quorate_core::Service;
use quorate_core::cluster::{ClusterState, ReplicaSlot, Replicas, Stage};
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::{Need, Regional, Versions};
use quorate_traces::Level;
use serde::{Deserialize, Serialize};

/// The bytes per second at which a node expects a value to reach another region, before it resends it.
const REMOTE_RATE_MIN: u64 = 250_000;
/// The time after a change from which a forwarded write must succeed.
const FORWARD_SETTLE_TIME: u64 = 4 * SECOND;

/// The most round trips and syncs of a quorum request: a query, a forward, a dot and a store.
pub(super) const PHASES_MAX: u64 = 4;

/// The exemptions that can lift the duty to serve a request.
pub(super) const EXEMPTIONS: [Exemption; 8] = [
    Exemption::Settling,
    Exemption::SlowHardware,
    Exemption::FullReplicas,
    Exemption::WrongClock,
    Exemption::CutLinks,
    Exemption::UnconfirmedVoter,
    Exemption::StalledDelegate,
    Exemption::MildSlowness,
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
    pub(super) has_ttl: bool,
    pub(super) at: u64,
    pub(super) bytes: u64,
    /// The head of its chain when it arrived, if it is a write that returns what it has found.
    pub(super) head: Option<NodeId>,
    /// The time that its value, and those queued before it, take to cross the slowest link.
    pub(super) transfer_time: u64,
    /// Whether it writes a value to a chain that must first exclude a member with a full disk.
    pub(super) meets_full_member: bool,
    /// Whether it is an `lww` write that another one has hidden, so that it is stored twice.
    pub(super) is_contended: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Duty {
    Serve,
    RefuseAtOnce,
    /// Too few full members have a replica, so success would rest on a disk that no majority has confirmed.
    RefuseLevel,
}

/// One request, under one configuration.
#[derive(Clone, Copy)]
pub(super) struct Assessment<'a> {
    pub(super) conditions: &'a Conditions,
    pub(super) clocks: &'a ClockHistory,
    pub(super) cluster: &'a ClusterState,
    pub(super) request: &'a Request,
    pub(super) info: &'a KeyInfo,
    /// Whether the coordinator has the latest configuration of the key's partition.
    pub(super) is_current: bool,
    /// The exemptions to do without, in order to find out whether they alone have excused a failure.
    pub(super) without: ExemptionSet,
    /// Whether to ask for service by fast nodes alone, whose latency has a bound.
    pub(super) is_prompt: bool,
}

/// What a replica does with a forwarded write.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Delegate {
    Serves,
    Declines,
    MayStall,
}

impl Assessment<'_> {
    pub(super) fn duty(&self) -> Option<Duty> {
        let Self { conditions, request, info, .. } = *self;
        if info.is_chained() {
            return self.is_chain_available().then_some(Duty::Serve);
        }
        if self.is_quorum_available() {
            return Some(Duty::Serve);
        }
        // Fallback replicas may serve a request for which its own replicas are too few.
        if info.keyspace.sloppy {
            return self.has_enough_fallbacks().then_some(Duty::Serve);
        }
        if !conditions.is_exact() {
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
        let is_checked = matches!(request.need, Need::Replicas(2..)) && self.stable_for() >= QUORUM_SETTLE_TIME;
        (is_checked && !self.has_quorum(|slot| is_full(index(slot.node)))).then_some(Duty::RefuseLevel)
    }

    pub(super) fn ignores(&self, exemption: Exemption) -> bool {
        self.without.contains(exemption)
    }

    pub(super) fn has_settled(&self, time: u64) -> bool {
        self.stable_for() >= time || self.ignores(Exemption::Settling)
    }

    fn are_steady(&self, a: usize, b: usize) -> bool {
        let is_steady = self.conditions.are_steady(a, b, self.request.at) || self.ignores(Exemption::Settling);
        is_steady && self.conditions.are_linked(a, b)
    }

    /// Returns whether the request may fail on full disks. A delete of some siblings sends the remaining ones, and a read
    /// may write its result back.
    fn needs_space(&self) -> bool {
        let Self { request, info, .. } = *self;
        if info.versions == Versions::Replica && !request.is_read {
            return true;
        }
        let is_one = matches!(request.need, Need::Replicas(1) | Need::Regional(Regional::LocalOne));
        // If two of three refuse a write-back, they are a quorum.
        let can_ask_refusers = || {
            let is_near = |slot: ReplicaSlot| {
                let node = index(slot.node);
                self.is_local(node) && self.conditions.are_linked(request.via, node) && self.is_counted(slot)
            };
            info.versions != Versions::Replica
                && request.need == Need::Replicas(2)
                && self.replicas().replicas().filter(|slot| is_near(*slot)).count() == 3
                && self.replicas().replicas().count() == 3
        };
        !(request.is_delete || request.is_read && (info.is_chained() || is_one || can_ask_refusers()))
    }

    pub(super) fn has_space(&self, node: usize) -> bool {
        !self.conditions.is_full(node) || !self.needs_space() || self.ignores(Exemption::FullReplicas)
    }

    pub(super) fn stable_for(&self) -> u64 {
        self.request.at.saturating_sub(self.conditions.since)
    }

    pub(super) fn role(&self, node: usize) -> Service {
        self.conditions.role(node, self.cluster, self.stable_for())
    }

    pub(super) fn replicas(&self) -> Replicas<'_> {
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
        // A node stores a change of the replicas before it acts on it.
        if !self.are_steady(via, via) || !self.is_allowed(via) || !conditions.is_fast(via) && !self.is_current {
            return false;
        }
        // A new member stores who its peers are before it accepts their replies, or hears that their disks are better.
        let meeting_time = conditions.machines[via].sync.saturating_mul(3);
        let may_be_unaware = conditions.is_bad(via)
            && !conditions.machines[via].has_original_disk
            && request.at < meeting_time.saturating_add(conditions.claims_since);
        let may_time_out = meeting_time >= conditions.timeouts.request && !self.ignores(Exemption::SlowHardware);
        if may_be_unaware && (self.is_prompt || may_time_out) {
            return false;
        }
        if request.is_read {
            return self.has_quorum_from(via, 0) && (self.takes_part(via) || self.only_wrong_clock() == Some(via));
        }

        let is_replica = self.replicas().old_replicas().any(|slot| index(slot.node) == via && slot.counted);
        let is_avoided = |peer: usize| peer == via || !conditions.are_linked(via, peer) || conditions.avoids(peer, via);
        let must_forward = info.versions == Versions::Replica && !is_replica
            || self.uses_clock() && self.only_wrong_clock() == Some(via)
            || conditions.is_bad(via) && members(self.cluster).all(is_avoided);
        // It goes on forwarding for a while after its disk has recovered.
        let may_forward = conditions.were_slow.contains(&via)
            && (!conditions.is_fast(via) || request.at < conditions.changed_at[via] + QUORUM_SETTLE_TIME);

        if !must_forward && !self.can_coordinate(via, 0) {
            return false;
        }
        !(must_forward || may_forward) || self.has_settled(FORWARD_SETTLE_TIME) && self.has_delegate()
    }

    /// Returns whether a forwarded write finds a replica that serves it, and can meet none that holds on to it.
    fn has_delegate(&self) -> bool {
        let Self { conditions, request, .. } = *self;
        let via = request.via;
        let may_be_chosen = |node: &usize| {
            let is_reached = conditions.are_linked(via, *node) && !conditions.avoids(via, *node)
                || conditions.are_connected(via, *node) && conditions.has_mild_lag(*node)
                || conditions.machines[*node].is_charged;
            *node != via && is_reached && (self.is_local(*node) || !request.need.is_local())
        };
        let candidates: Vec<usize> =
            self.replicas().replicas().map(|slot| index(slot.node)).filter(may_be_chosen).collect();

        // One declines after the coordinator has introduced itself.
        let declining = candidates.iter().filter(|node| self.delegate(**node, 0) == Delegate::Declines).count() as u64;
        let delay = declining * (2 * conditions.timeouts.resend + 3 * conditions.round_trip);
        let roles: Vec<Delegate> = candidates.iter().map(|node| self.delegate(*node, delay)).collect();
        // The coordinator checks the quorum itself before it forwards, and a register write asks one.
        let has_own_quorum = match self.info.is_register || request.is_delete {
            true => self.has_quorum_from(via, 0),
            false => self.has_quorum(|slot| conditions.are_linked(via, index(slot.node)) && self.is_counted(slot)),
        };
        has_own_quorum
            && roles.contains(&Delegate::Serves)
            && (!roles.contains(&Delegate::MayStall) || self.ignores(Exemption::StalledDelegate))
            && (!self.is_prompt || declining == 0)
    }

    fn delegate(&self, node: usize, delay: u64) -> Delegate {
        let Self { conditions, request, .. } = *self;
        let via = request.via;
        let is_reached = |slot: ReplicaSlot| {
            conditions.are_connected(node, index(slot.node)) || conditions.machines[index(slot.node)].is_charged
        };
        let is_in_sync = self.replicas().replicas().any(|slot| index(slot.node) == node && self.is_counted(slot));

        if !conditions.are_linked(via, node) {
            Delegate::MayStall
        } else if self.can_coordinate(node, delay + conditions.round_trip_between(via, node))
            && conditions.has_accepted(via, node)
            && is_in_sync
        {
            Delegate::Serves
        } else if conditions.is_fast(node)
            && (!self.is_allowed(node)
                || !self.has_quorum(is_reached)
                || self.uses_clock() && self.only_wrong_clock() == Some(node))
        {
            Delegate::Declines
        } else {
            Delegate::MayStall
        }
    }

    /// Returns whether a node can give a write its version, and store it on a quorum.
    fn can_coordinate(&self, node: usize, delay: u64) -> bool {
        let Self { conditions, info, .. } = *self;
        // An old disk that no peer could detect assigns some dots again, and those writes fail.
        let may_reuse_dots = conditions.restored.contains(&node) && !conditions.machines[node].has_original_disk;
        // It may first have to renew its timestamp bound, after a renewal that began too early for it.
        let delay = delay + 4 * conditions.machines[node].sync;
        self.takes_part(node)
            && (!self.uses_clock() || self.is_clock_trusted(node))
            && (info.versions != Versions::Replica
                || !may_reuse_dots && self.has_space(node) && self.answers_in_time(node, node, delay))
            && self.has_quorum_from(node, delay)
    }

    fn has_quorum_from(&self, coordinator: usize, delay: u64) -> bool {
        self.has_quorum(|slot| {
            let node = index(slot.node);
            self.are_steady(coordinator, node)
                && self.conditions.has_accepted(coordinator, node)
                && self.answers_in_time(coordinator, node, delay)
                && self.is_counted(slot)
                && self.has_space(node)
        })
    }

    /// Returns whether healthy members can stand in for the replicas that an `lww` request at the default level lacks.
    fn has_enough_fallbacks(&self) -> bool {
        let Self { conditions, request, info, cluster, .. } = *self;
        let Need::Replicas(needed) = request.need else { return false };
        let reached = || members(cluster).filter(|&node| conditions.are_linked(request.via, node));
        let is_sound = |node: usize| conditions.is_healthy(node) && self.answers_in_time(request.via, node, 0);
        (request.level, info.versions) == (Level::Keyspace, Versions::Clock)
            && self.has_settled(FORWARD_SETTLE_TIME)
            && conditions.is_exact()
            && self.are_all_clocks_right()
            && self.is_clock_trusted(request.via)
            && self.replicas().stage() == Stage::Settled
            && self.replicas().replicas().all(|slot| slot.counted)
            && reached().all(|node| is_sound(node) && conditions.machines[node].process == Some(0))
            && reached().count() >= usize::from(needed)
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
                Need::Replicas(needed) => set.iter().filter(|slot| counts(**slot)).count() >= usize::from(needed),
                Need::Regional(Regional::LocalOne) => in_region(self.conditions.region(self.request.via)).0 > 0,
                Need::Regional(Regional::LocalQuorum) => has_majority(self.request.via),
                Need::Regional(Regional::EachQuorum) => set.iter().all(|slot| has_majority(index(slot.node))),
            }
        };
        let new: Vec<ReplicaSlot> = self.replicas().new_replicas().collect();
        is_enough(&self.replicas().old_replicas().collect::<Vec<_>>()) && (new.is_empty() || is_enough(&new))
    }

    /// Returns whether the role of a node lets it coordinate or answer the request.
    fn is_allowed(&self, node: usize) -> bool {
        let Request { via, need, is_read, .. } = *self.request;
        let is_one = matches!(need, Need::Replicas(1) | Need::Regional(Regional::LocalOne))
            && !self.info.is_register
            && !matches!(self.request.level, Level::Quorum | Level::All);
        match self.role(node).min(self.role(via)) {
            Service::Full => true,
            Service::Region => (is_one || need.is_local()) && self.is_local(node),
            Service::LocalReads => is_one && is_read && node == via,
            Service::None => false,
        }
    }

    /// Returns whether its clock does too. A replica refuses timestamps far ahead of its clock, even those of a read repair.
    fn takes_part(&self, node: usize) -> bool {
        self.is_allowed(node) && (self.info.is_register || self.has_sane_clocks(node))
    }

    fn is_counted(&self, slot: ReplicaSlot) -> bool {
        let is_regional = matches!(self.request.need, Need::Regional(_))
            && self.cluster.is_in_sync_for_region(self.info.partition, slot.node)
            && self.role(self.request.via) != Service::LocalReads;
        (slot.counted || is_regional) && self.takes_part(index(slot.node))
    }

    /// Returns whether a replica's link and disk leave time for every phase, for one resend, and for `delay`.
    fn answers_in_time(&self, coordinator: usize, node: usize, delay: u64) -> bool {
        let Self { conditions, request, info, .. } = *self;
        if self.ignores(Exemption::SlowHardware) {
            return true;
        }
        // A node stores a change of the replicas before it acts on it, which a slow disk leaves no time for.
        let is_changing = request.at < conditions.replicas_since + QUORUM_SETTLE_TIME;
        if (is_changing || self.is_prompt) && !(conditions.is_fast(node) && conditions.is_fast(coordinator)) {
            return false;
        }
        // A batch waits for the one in flight.
        let write_time = |node: usize| 2 * conditions.machines[node].sync;
        // A read may query, fetch and repair. A register or sibling write may be preceded by a query and a forward.
        let is_blind = info.versions == Versions::Clock && !request.is_read;
        let phases = if is_blind { 1 + u64::from(request.is_contended) } else { 3 };
        // A change during the request costs three more: a refusal, the new configuration, and the phase again.
        let phases = phases + 3 * u64::from(request.at < conditions.replicas_since);
        let phase = conditions.round_trip_between(coordinator, node) + write_time(node) + request.transfer_time;
        phases * phase + conditions.timeouts.resend + delay <= conditions.timeouts.request
    }

    /// Returns the time that fast nodes may take for the request: its phases, and one hedge or resend.
    pub(super) fn prompt_time(&self) -> u64 {
        let Self { conditions, request, info, .. } = *self;
        let round_trip = if request.need.is_local() { conditions.local_round_trip } else { conditions.round_trip };
        let sync =
            conditions.machines.iter().map(|it| it.sync).filter(|sync| *sync <= FAST_SYNC_MAX).max().unwrap_or(0);
        let work = match info.is_chained() {
            true => self.chain_passes() * self.chain_hops() * (round_trip / 2 + 2 * sync),
            false => PHASES_MAX * (round_trip + 2 * sync) + 4 * sync,
        };
        let is_remote = round_trip > conditions.local_round_trip;
        let transfer = if is_remote { request.bytes * 1_000_000 / REMOTE_RATE_MIN } else { 0 };
        work + conditions.timeouts.resend.max(2 * conditions.round_trip) + transfer
    }
}
