//! The true state of machines and links, and the service that each node owes under it.
//!
//! A node's own claim can only add to what it owes: one that says that it is a full member must behave like one, and
//! one that says less is still held to what its reachable peers allow.

use crate::layout::Layout;
use crate::oracle::outcomes::request_time::longest_round_trips;
use quorate_core::Service;
use quorate_core::cluster::ClusterState;
use quorate_core::types::config::SLOW_WRITE_DEFAULT;
use quorate_core::types::id::NodeId;
use quorate_traces::{Fault, FaultRecord, Plan, Timeouts};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

pub(super) const SECOND: u64 = 1_000_000;
/// The time after which a node or link that has returned, or a clock that has stepped, counts toward a quorum.
pub(super) const RETURN_TIME: u64 = 3 * SECOND;
/// The time after which background work, and the status, must reflect a change.
pub(super) const QUORUM_SETTLE_TIME: u64 = 6 * SECOND;
/// The time for that, an election, and the changes that follow it.
pub(super) const LOG_SETTLE_TIME: u64 = 15 * SECOND;
/// The longest write and sync of a disk that is not slow.
pub(super) const FAST_SYNC_MAX: u64 = 30_000;

/// The state of one machine. A change of any field starts a new stable period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Machine {
    /// The generation of its process, if one is running.
    pub(crate) process: Option<u32>,
    /// Whether it is a bootstrap member whose disk was never lost or restored.
    pub(crate) has_original_disk: bool,
    /// The longest time that it takes to write and sync one batch.
    pub(crate) sync: u64,
    /// Whether its node has used the disk since that became slow or failed.
    pub(crate) has_met_slow_disk: bool,
    /// Whether its disk has no space for values.
    pub(crate) is_full: bool,
    /// The sum of the steps of its wall clock.
    pub(crate) clock_step: i64,
    /// Whether both its clocks have stopped for a while. The wall clock has caught up since, by a step.
    pub(crate) was_suspended: bool,
    /// One bit for each running machine that it can exchange messages with, at the usual latency.
    pub(crate) links: u128,
    /// One bit for each that it reaches more slowly.
    pub(crate) slow_links: u128,
    /// The least and the most that those links add to a round trip.
    pub(crate) lag: (u64, u64),
    /// Whether a fault touches it whose effect the other fields cannot describe. It then counts as dead.
    pub(crate) is_charged: bool,
}

impl Machine {
    /// The `sync` of a disk that has failed or hangs: longer than any timeout.
    pub(crate) const NO_SYNC: u64 = 60 * SECOND;

    /// Returns the state without the links to other machines.
    fn alone(self, node: usize) -> Self {
        Self { links: self.links & 1 << node, slow_links: 0, lag: (0, 0), ..self }
    }
}

/// The hardware and settings of a run, and the current state of its machines.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Conditions {
    pub(super) timeouts: Timeouts,
    pub(super) chain_members_min: u8,
    pub(super) layout: Layout,
    /// The longest round trip within a region, and the longest one anywhere.
    pub(super) local_round_trip: u64,
    pub(super) round_trip: u64,
    /// The bandwidth of the slowest link in bytes per second.
    bandwidth: u64,
    pub(super) machines: Vec<Machine>,
    /// The role that each node claims.
    pub(super) claims: Vec<Service>,
    /// The time of the last change of `claims` by a running node.
    pub(super) claims_since: u64,
    /// The time of the last change of `machines`.
    pub(super) since: u64,
    /// The time of the last change of each machine itself, and of each of its links.
    pub(super) changed_at: Vec<u64>,
    linked_at: Vec<Vec<u64>>,
    /// The time of the last change of any partition's replicas.
    pub(super) replicas_since: u64,
    /// The machines whose disk has been slow, and those whose disk has been full.
    pub(super) were_slow: BTreeSet<usize>,
    pub(super) were_full: BTreeSet<usize>,
    /// The machines whose wall clock has stepped, or has been outvoted by those that have.
    pub(super) had_wrong_clock: BTreeSet<usize>,
    /// The machines that get an old copy of their disk in this run.
    pub(super) restored: BTreeSet<usize>,
    /// Whether a disk has been full, a process has stopped or a link has been cut.
    pub(super) had_other_fault: bool,
    /// Whether a link has been slow, and whether a machine has been charged with a fault.
    pub(super) had_slow_link: bool,
    pub(super) had_charge: bool,
    /// The longest that any disk has taken for a batch.
    longest_sync: u64,
    /// The number of times that a fault has begun or ended.
    changes: u32,
}

impl Conditions {
    /// Returns `None` unless every delay of the hardware has a bound.
    pub(super) fn new(plan: &Plan, layout: Layout, region_bandwidth: u64, chain_members_min: u8) -> Option<Self> {
        let shape = &plan.shape;
        let restored =
            |record: &FaultRecord| if let Fault::Restore { n, .. } = record.fault { Some(index(n)) } else { None };
        let (net, regions) = (&shape.net, layout.regions());
        let (local_round_trip, round_trip) = longest_round_trips(net, &layout)?;
        let remote_bandwidth = if regions > 1 { region_bandwidth } else { 0 };
        Some(Self {
            timeouts: shape.timeouts.clone(),
            chain_members_min,
            layout,
            local_round_trip,
            round_trip,
            bandwidth: [remote_bandwidth, net.bandwidth].into_iter().filter(|&it| it > 0).min().unwrap_or(u64::MAX),
            machines: Vec::new(),
            claims: Vec::new(),
            claims_since: 0,
            since: 0,
            changed_at: Vec::new(),
            linked_at: Vec::new(),
            replicas_since: 0,
            were_slow: BTreeSet::new(),
            were_full: BTreeSet::new(),
            had_wrong_clock: BTreeSet::new(),
            restored: plan.faults.iter().filter_map(restored).collect(),
            had_other_fault: false,
            had_slow_link: false,
            had_charge: false,
            longest_sync: 0,
            changes: 0,
        })
    }

    /// Returns the longest write or round trip among the slow members that can still work, or 0 if there is none.
    pub(super) fn slow_step(&self) -> u64 {
        let usable = (0..self.machines.len()).filter(|&node| self.is_up(node) && self.is_usable(node));
        let step = |node: usize| {
            let machine = &self.machines[node];
            machine.lag.1.max(if self.is_fast(node) { 0 } else { machine.sync })
        };
        usable.map(step).max().unwrap_or(0)
    }

    /// Records a new state of the machines.
    pub(super) fn change(&mut self, at: u64, machines: Vec<Machine>) {
        let count = machines.len();
        self.changed_at.resize(count, at);
        self.linked_at.resize(count, vec![at; count]);
        for (node, (before, after)) in self.machines.iter().zip(&machines).enumerate() {
            if before.alone(node) != after.alone(node) {
                self.changed_at[node] = at;
            }
            let changed = (0..count).filter(|peer| (before.links ^ after.links) >> peer & 1 == 1);
            changed.for_each(|peer| self.linked_at[node][peer] = at);
        }
        self.changes += u32::from(!self.machines.is_empty());
        (self.machines, self.since) = (machines, at);
        self.longest_sync = self.machines.iter().map(|it| it.sync).fold(self.longest_sync, u64::max);

        self.had_slow_link |= self.machines.iter().any(|it| it.slow_links != 0);
        self.had_charge |= self.machines.iter().any(|it| it.is_charged);
        let up: Vec<usize> = (0..self.machines.len()).filter(|&node| self.is_up(node)).collect();
        let slow: Vec<usize> = up.iter().copied().filter(|&node| !self.is_fast(node)).collect();
        self.were_slow.extend(slow);
        self.were_full.extend(up.iter().filter(|&&node| self.machines[node].is_full));
        // If half of the clocks step, nothing tells the nodes which ones are right.
        let has_stepped = |node: &&usize| self.machines[**node].clock_step != 0;
        let is_ambiguous = 2 * up.iter().filter(has_stepped).count() >= up.len();
        self.had_wrong_clock.extend(up.iter().filter(|node| is_ambiguous || has_stepped(node)));
        self.had_other_fault |=
            self.machines.iter().any(|it| it.process != Some(0) || it.is_full) || self.cut_links(&up) > 0;
    }

    /// Returns whether a node or link that counts as dead has always been so. Only then is it sure to do nothing.
    pub(super) fn is_exact(&self) -> bool {
        !self.had_slow_link && !self.had_charge
    }

    /// Returns whether some disks have been slow, but each write has been far within the timeout, and nothing else has failed.
    pub(super) fn has_only_slow_disks(&self) -> bool {
        !self.were_slow.is_empty()
            && 4 * self.longest_sync < self.timeouts.request
            && self.is_exact()
            && !self.had_other_fault
    }

    /// Returns whether three faults have come and gone, so that a member may count as one that keeps stalling.
    pub(super) fn had_repeated_faults(&self) -> bool {
        self.changes >= 6
    }

    /// Returns whether both nodes, and the link between them, have been as they are for long enough before `at`.
    pub(super) fn are_steady(&self, a: usize, b: usize, at: u64) -> bool {
        at >= self.changed_at[a].max(self.changed_at[b]).max(self.linked_at[a][b]) + RETURN_TIME
    }

    pub(super) fn region(&self, node: usize) -> usize {
        self.layout.region(node as u32) as usize
    }

    pub(super) fn is_up(&self, node: usize) -> bool {
        self.machines[node].process.is_some()
    }

    pub(super) fn is_fast(&self, node: usize) -> bool {
        self.machines[node].sync <= FAST_SYNC_MAX
    }

    /// Returns whether a disk has failed, hangs, or is so slow that nodes with fast disks must do without it.
    pub(super) fn is_bad(&self, node: usize) -> bool {
        self.machines[node].sync > SLOW_WRITE_DEFAULT.as_micros().min(self.timeouts.request / 4) + FAST_SYNC_MAX
    }

    /// Returns whether a node has noticed that its disk completes no write at all.
    pub(super) fn is_broken(&self, node: usize) -> bool {
        self.machines[node].sync == Machine::NO_SYNC && self.machines[node].has_met_slow_disk
    }

    /// Returns whether a node's disk and links, however slow, leave time for one write within the request timeout.
    pub(super) fn is_usable(&self, node: usize) -> bool {
        // A write may wait for the batch in flight.
        2 * self.machines[node].sync + FAST_SYNC_MAX < self.timeouts.request
            && self.machines[node].lag.1 + self.round_trip < self.timeouts.request
    }

    /// Returns whether `node` must know the process of `peer`. Accepting a new one takes a write.
    pub(super) fn has_accepted(&self, node: usize, peer: usize) -> bool {
        node == peer || self.machines[peer].process == Some(0) || self.is_usable(node)
    }

    /// Returns whether a node has a link that is slow, but not so slow that its peers must notice.
    pub(super) fn has_mild_lag(&self, node: usize) -> bool {
        let limit = match self.layout.regions() {
            1 => self.timeouts.request / 4,
            _ => (self.timeouts.request / 2).max(4 * self.round_trip),
        };
        self.machines[node].slow_links != 0 && self.machines[node].lag.0 <= limit
    }

    /// Returns whether `observer` must know that the disk of `node` is bad, once the conditions are stable.
    pub(super) fn avoids(&self, observer: usize, node: usize) -> bool {
        let are_members = [observer, node].iter().all(|&it| self.claims[it] == Service::Full);
        self.is_bad(node)
            && self.machines[node].has_met_slow_disk
            && self.is_fast(observer)
            && self.are_linked(observer, node)
            && are_members
    }

    pub(super) fn is_full(&self, node: usize) -> bool {
        self.machines[node].is_full
    }

    /// Returns whether a node serves all requests, and its disk is fast and has space.
    pub(super) fn is_healthy(&self, node: usize) -> bool {
        self.claims[node] == Service::Full && self.is_fast(node) && !self.is_full(node)
    }

    /// Returns whether both nodes run, and are the same or have a working link.
    pub(super) fn are_linked(&self, a: usize, b: usize) -> bool {
        self.machines[a].links >> b & 1 == 1
    }

    /// Like [`Self::are_linked`], also if the link is slow.
    pub(super) fn are_connected(&self, a: usize, b: usize) -> bool {
        (self.machines[a].links | self.machines[a].slow_links) >> b & 1 == 1
    }

    pub(super) fn round_trip_between(&self, a: usize, b: usize) -> u64 {
        if self.region(a) == self.region(b) { self.local_round_trip } else { self.round_trip }
    }

    pub(super) fn transfer_time(&self, bytes: u64) -> u64 {
        bytes * SECOND / self.bandwidth
    }

    /// Returns the running nodes to which some path leads from `node`.
    pub(super) fn component(&self, node: usize) -> Vec<usize> {
        let all = 0..self.machines.len();
        let mut reached = self.machines[node].links;
        loop {
            let nodes: Vec<usize> = all.clone().filter(|other| reached >> other & 1 == 1).collect();
            let before = reached;
            nodes.iter().for_each(|&other| reached |= self.machines[other].links);
            if reached == before {
                return nodes;
            }
        }
    }

    /// Returns the number of pairs among `nodes` that have no working link.
    pub(super) fn cut_links(&self, nodes: &[usize]) -> usize {
        nodes.iter().map(|&a| nodes.iter().filter(|&&b| a < b && !self.are_linked(a, b)).count()).sum()
    }

    /// Returns the role that `node` must have once the conditions have been stable for `stable_for`.
    pub(super) fn role(&self, node: usize, cluster: &ClusterState, stable_for: u64) -> Service {
        if !self.is_up(node) || !cluster.is_member(NodeId(node as u32 + 1)) {
            return Service::None;
        }
        let claim = self.claims[node];
        if claim == Service::Full || !self.machines[node].has_original_disk || !self.is_fast(node) {
            return claim;
        }
        let confirms = |peer: usize| {
            let is_known = self.machines[peer].has_original_disk || self.claims[peer] == Service::Full;
            let is_steady = self.are_steady(node, peer, self.since + stable_for);
            self.are_linked(node, peer) && self.is_fast(peer) && is_known && is_steady
        };
        let region = || members(cluster).filter(|&peer| self.region(peer) == self.region(node));
        claim.max(if 2 * members(cluster).filter(|&peer| confirms(peer)).count() > cluster.members_len() {
            Service::Full
        } else if region().count() > 1 && region().all(confirms) {
            Service::Region
        } else if stable_for >= 5 * self.timeouts.request + SECOND {
            Service::LocalReads
        } else {
            Service::None
        })
    }

    /// Returns the full members with fast disks around `node`, if they can commit changes: they include a majority of the
    /// voters, and at most one link around them is cut.
    pub(super) fn log_quorum(&self, node: usize, cluster: &ClusterState, stable_for: u64) -> Option<Vec<usize>> {
        let can_vote = |other: usize| self.is_fast(other) && self.role(other, cluster, stable_for) == Service::Full;
        self.voter_majority(node, cluster, can_vote).filter(|_| self.cut_links(&self.component(node)) <= 1)
    }

    /// Returns the nodes around `node` that `can_vote`, if they include it and a majority of the voters.
    pub(super) fn voter_majority(
        &self,
        node: usize,
        cluster: &ClusterState,
        can_vote: impl Fn(usize) -> bool,
    ) -> Option<Vec<usize>> {
        let mut nodes = self.component(node);
        nodes.retain(|&other| can_vote(other));
        let voters = cluster.voters();
        let present =
            voters.iter().filter(|it| nodes.contains(&index(it.node)) && cluster.as_voter(it.node) == Some(**it));
        (nodes.contains(&node) && 2 * present.count() > voters.len()).then_some(nodes)
    }

    /// Returns the time within which SWIM declares a silent member down.
    pub(super) fn detection_time(&self) -> u64 {
        (2 * self.machines.len() as u64 + 12) * self.timeouts.probe
    }
}

pub(super) fn index(node: NodeId) -> usize {
    node.0 as usize - 1
}

pub(super) fn members(cluster: &ClusterState) -> impl Iterator<Item = usize> + '_ {
    cluster.members().map(|member| index(member.id))
}
