//! The true state of machines and links, and the service that each node owes under it.
//!
//! A node's own claim can only add to what it owes: one that says that it is a full member must behave like one, and
//! one that says less is still held to what its reachable peers allow.

use crate::layout::Layout;
use crate::oracle::request_time::longest_round_trips;
use quorate_node::Service;
use quorate_node::cluster::{ClusterState, ClusterVersion};
use quorate_node::types::id::NodeId;
use quorate_traces::{Fault, FaultRecord, Plan, Timeouts};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

pub(super) const SECOND: u64 = 1_000_000;
/// The time for the transport to report a silent peer, and for a restarted node to be confirmed.
pub(super) const QUORUM_SETTLE_TIME: u64 = 6 * SECOND;
/// The time for that, an election, and the changes that follow it.
pub(super) const LOG_SETTLE_TIME: u64 = 15 * SECOND;
/// The longest write and sync of a disk that is not slow.
const FAST_SYNC_MAX: u64 = 30_000;
/// The first cluster version in which a region serves on its own after a restart or a lost disk.
pub(super) const REGIONAL_VERSION: ClusterVersion = ClusterVersion(3);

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
    /// One bit for each running machine that it can exchange messages with.
    pub(crate) links: u128,
}

impl Machine {
    /// The `sync` of a disk that has failed or hangs: longer than any timeout.
    pub(crate) const NO_SYNC: u64 = 60 * SECOND;
}

/// The hardware and settings of a run, and the current state of its machines.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Conditions {
    pub(super) timeouts: Timeouts,
    pub(super) chain_members_min: u8,
    /// Whether the cluster version lets members compare their disks.
    pub(super) compares_disks: bool,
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
    /// The time of the last change of any partition's replicas.
    pub(super) replicas_since: u64,
    /// The machines whose disk has been slow, and those whose disk has been full.
    pub(super) were_slow: BTreeSet<usize>,
    pub(super) were_full: BTreeSet<usize>,
    /// The machines that get an old copy of their disk in this run.
    pub(super) restored: BTreeSet<usize>,
    /// Whether a disk has been full, a process has stopped or a link has been cut.
    pub(super) had_other_fault: bool,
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
            timeouts: shape.patience.clone(),
            chain_members_min,
            layout,
            local_round_trip,
            round_trip,
            bandwidth: [remote_bandwidth, net.bandwidth].into_iter().filter(|&it| it > 0).min().unwrap_or(u64::MAX),
            machines: Vec::new(),
            claims: Vec::new(),
            claims_since: 0,
            compares_disks: false,
            since: 0,
            replicas_since: 0,
            were_slow: BTreeSet::new(),
            were_full: BTreeSet::new(),
            restored: plan.faults.iter().filter_map(restored).collect(),
            had_other_fault: false,
        })
    }

    /// Adds the current state of the machines to the record of past faults.
    pub(super) fn record_faults(&mut self) {
        let up: Vec<usize> = (0..self.machines.len()).filter(|&node| self.is_up(node)).collect();
        let slow: Vec<usize> = up.iter().copied().filter(|&node| !self.is_fast(node)).collect();
        self.were_slow.extend(slow);
        self.were_full.extend(up.iter().filter(|&&node| self.machines[node].is_full));
        self.had_other_fault |=
            self.machines.iter().any(|it| it.process != Some(0) || it.is_full) || self.cut_links(&up) > 0;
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
        self.machines[node].sync > self.timeouts.request / 4 + FAST_SYNC_MAX
    }

    /// Returns whether `observer` must know that the disk of `node` is bad, once the conditions are stable.
    pub(super) fn avoids(&self, observer: usize, node: usize) -> bool {
        let are_members = [observer, node].iter().all(|&it| self.claims[it] == Service::Full);
        self.is_bad(node)
            && self.is_fast(observer)
            && self.are_linked(observer, node)
            && are_members
            && self.compares_disks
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
            self.are_linked(node, peer) && self.is_fast(peer) && is_known
        };
        let region = || members(cluster).filter(|&peer| self.region(peer) == self.region(node));
        claim.max(if 2 * members(cluster).filter(|&peer| confirms(peer)).count() > cluster.members_len() {
            Service::Full
        } else if cluster.version() >= REGIONAL_VERSION && region().count() > 1 && region().all(confirms) {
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
