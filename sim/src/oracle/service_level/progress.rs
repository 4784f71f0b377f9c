//! Bounded liveness: under stable conditions, hints are replayed, replicas are rebuilt and voters are replaced in time.
//!
//! Each check finds the work that is outstanding although nothing prevents it. Work that stays outstanding for longer
//! than its bound is a violation. The bounds grow with the round trip and with the bytes written so far.

use super::conditions::{Conditions, LOG_SETTLE_TIME, QUORUM_SETTLE_TIME, SECOND, index, members};
use crate::exemption::Exemption;
use crate::keys::KeyInfo;
use crate::oracle::property::{CheckResult, Excusable, Property, fail_check, node_id_at};
use quorate_core::Service;
use quorate_core::cluster::{ClusterState, ReplicaSlot, Stage};
use quorate_core::types::id::PartitionRef;
use quorate_core::types::keyspace::Levels;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const HINT_ROUND_TRIPS: u64 = 12;
/// What a hint takes from the quota, besides its key and a fallback replica's value.
const HINT_OVERHEAD_BYTES: u64 = 32;
/// Three batches of the slowest disk. A replay waits for twice its last acknowledgement's time before it starts again.
const SLOW_ACK_TIME_MAX: u64 = 6 * SECOND;

/// The writes and round trips of a slow member that a piece of work may take in addition.
const SLOW_STEPS: u64 = 48;
const REBUILD_ROUND_TRIPS: u64 = 30;
/// The share of a link's bandwidth that a transfer must reach, as a divisor. A receiver gives it a quarter of its time.
const BANDWIDTH_DIVISOR: u64 = 8;
/// The time for which the leader waits before it replaces a silent voter.
const VOTER_SILENCE: u64 = 30 * SECOND;
/// The election timeouts for which a chain keeps out a member that was too slow.
const SLOW_BACKOFF_TIMEOUTS: u64 = 100;

/// Work that the cluster must complete on its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Work {
    Hints { holder: usize, target: usize },
    Rebuild { node: usize, partition: PartitionRef },
    DeadReplica { node: usize, partition: PartitionRef },
    LeavingReplica { node: usize, partition: PartitionRef },
    DeadChainMember { node: usize, partition: PartitionRef },
    DeadVoter { node: usize },
    CrowdedVoters { awaits_absent_member: bool },
    CrowdedReplica { node: usize, partition: PartitionRef },
    ScatteredChain { partition: PartitionRef },
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Progress {
    /// The time since which each piece of work has been outstanding and possible.
    outstanding: BTreeMap<Work, u64>,
    /// Whether some of it needs a slow member.
    has_slow_work: bool,
    /// The bytes of all writes so far.
    pub(super) bytes: u64,
    /// The time of each partition's last write.
    written_at: BTreeMap<PartitionRef, u64>,
    /// The quota that the hints for all those writes would take.
    hint_bytes: u64,
    /// See `Config::down_after`; 0 if it is off.
    pub(super) down_after: u64,
}

impl Progress {
    /// Checks the outstanding work at time `at`. `hints` lists each holder of hints with their target.
    pub(super) fn check(
        &mut self,
        at: u64,
        conditions: &Conditions,
        cluster: &ClusterState,
        hints: &[(usize, usize)],
    ) -> CheckResult {
        let mut work =
            if conditions.is_exact() { self.work_of_fast_members(at, conditions, cluster, hints) } else { Vec::new() };
        let fast_work = work.len();
        if !conditions.had_charge {
            work.extend(self.work_with_slow_members(conditions, cluster));
        }

        // The target of hints drops records of another epoch, which are sent again after a timeout.
        let earliest = |work: &Work| {
            conditions.since.max(if let Work::Hints { .. } = work { conditions.replicas_since } else { 0 })
        };
        let since = |work: &Work| self.outstanding.get(work).map_or(at, |&since| since.max(earliest(work)));
        self.outstanding = work.iter().map(|work| (*work, since(work))).collect();
        self.has_slow_work = work.len() > fast_work;
        let overdue = work.iter().enumerate().filter_map(|(number, &work)| {
            let (waited, is_slow) = (at - self.outstanding[&work], number >= fast_work);
            let allowance = if is_slow { SLOW_STEPS * conditions.slow_step() } else { 0 };
            let bound = self.bound(conditions, work) + allowance;
            let late_by = waited.checked_sub(bound + 1)?;
            let (exemption, is_excused) = match work {
                _ if is_slow => {
                    let written_at = self.last_write_to_moving_chain(cluster, work);
                    (Exemption::SlowJoiner, written_at.is_some_and(|written| at <= written + bound))
                }
                Work::CrowdedVoters { awaits_absent_member } => (Exemption::VacantVoter, awaits_absent_member),
                _ => (Exemption::AwaitedComparison, late_by < self.comparison_delay(conditions, work)),
            };
            let property = if is_slow { Property::SlowMemberUsed } else { work.property() };
            Some(((is_excused, work, is_slow), property, waited, exemption))
        });
        // One that is excused must not hide another.
        let first = overdue.min_by_key(|(order, ..)| *order);
        first.map_or(Ok(()), |((is_excused, work, _), property, waited, exemption)| {
            report(property, work, waited).excused_by(exemption, is_excused)
        })
    }

    fn work_of_fast_members(
        &self,
        at: u64,
        conditions: &Conditions,
        cluster: &ClusterState,
        hints: &[(usize, usize)],
    ) -> Vec<Work> {
        let stable_for = at - conditions.since;
        let is_ready = |node| conditions.role(node, cluster, stable_for) == Service::Full && conditions.is_fast(node);

        let possible = hints.iter().filter(|&&(a, b)| {
            conditions.are_linked(a, b)
                && is_ready(a)
                && is_ready(b)
                && !conditions.is_full(a)
                && !conditions.is_full(b)
        });
        let mut work: Vec<Work> = possible.map(|&(holder, target)| Work::Hints { holder, target }).collect();
        let quorum = members(cluster).find_map(|node| conditions.log_quorum(node, cluster, stable_for));
        if let Some(nodes) = &quorum {
            work.extend(
                cluster.each_partition().filter_map(|partition| rebuild_work(conditions, cluster, nodes, partition)),
            );
        }
        // The leader plans other changes only for the members that it reaches itself.
        if let Some(nodes) = quorum.filter(|nodes| conditions.cut_links(nodes) == 0) {
            work.extend(voter_work(conditions, cluster, &nodes));
            work.extend(scattered_chain(conditions, cluster, &nodes));
            for partition in cluster.each_partition() {
                work.extend(self.dead_replica(conditions, cluster, &nodes, partition));
                work.extend(leaving_replica(conditions, cluster, &nodes, partition));
                work.extend(crowded_replica(conditions, cluster, &nodes, partition));
            }
        }
        work
    }

    /// Returns the properties that have a deadline running.
    pub(super) fn awaited(&self) -> impl Iterator<Item = Property> {
        self.outstanding
            .keys()
            .map(|work| work.property())
            .chain(self.has_slow_work.then_some(Property::SlowMemberUsed))
    }

    pub(super) fn on_write(&mut self, at: u64, key: &KeyInfo, value_bytes: u64) {
        self.written_at.insert(key.partition, at);
        self.bytes += value_bytes;
        self.hint_bytes += key.key.bytes().len() as u64 + value_bytes + HINT_OVERHEAD_BYTES;
    }

    /// Returns the time of a chain's last write, if the work moves one of its replicas.
    fn last_write_to_moving_chain(&self, cluster: &ClusterState, work: Work) -> Option<u64> {
        let (Work::DeadReplica { partition, .. } | Work::LeavingReplica { partition, .. }) = work else { return None };
        self.written_at.get(&partition).copied().filter(|_| cluster.is_chain(partition.group))
    }

    /// Returns whether a holder may have stopped recording hints, for lack of space, or because of their size or age.
    fn may_lack_hints(&self, conditions: &Conditions, holder: usize) -> bool {
        conditions.were_full.contains(&holder)
            || conditions.machines.len() as u64 * self.hint_bytes > conditions.timeouts.hint_bytes_max.into()
            || conditions.since + QUORUM_SETTLE_TIME > conditions.timeouts.hint_age_max
    }

    /// Restarts the deadline of a node's hints for one target, because those that it holds next may all be new.
    pub(super) fn on_new_hint(&mut self, holder: usize, target: usize) {
        self.outstanding.remove(&Work::Hints { holder, target });
    }

    fn bound(&self, conditions: &Conditions, work: Work) -> u64 {
        let transfer = BANDWIDTH_DIVISOR * conditions.transfer_time(self.bytes);
        let rebuild = LOG_SETTLE_TIME + REBUILD_ROUND_TRIPS * conditions.round_trip + transfer;
        match work {
            Work::Hints { target, .. } => {
                let slow_ack = if conditions.were_slow.contains(&target) { 2 * SLOW_ACK_TIME_MAX } else { 0 };
                QUORUM_SETTLE_TIME + HINT_ROUND_TRIPS * conditions.round_trip + transfer + slow_ack
            }
            Work::Rebuild { .. } => rebuild + self.readmission_delay(conditions),
            Work::DeadReplica { .. } => conditions.detection_time() + self.down_after + rebuild,
            Work::LeavingReplica { .. } | Work::CrowdedReplica { .. } => rebuild,
            Work::DeadVoter { .. } => VOTER_SILENCE + LOG_SETTLE_TIME,
            Work::CrowdedVoters { .. } | Work::ScatteredChain { .. } | Work::DeadChainMember { .. } => LOG_SETTLE_TIME,
        }
    }

    /// Returns the time for which a backlog may wait for anti-entropy, which finds the missed writes that have no hints.
    fn comparison_delay(&self, conditions: &Conditions, work: Work) -> u64 {
        let Work::Hints { holder, .. } = work else { return 0 };
        // The holder takes its peers in turn, and jitter lengthens a round by up to a half.
        let rounds = (conditions.machines.len() as u64 - 1) * conditions.timeouts.repair * 3 / 2;
        if self.may_lack_hints(conditions, holder) {
            return rounds;
        }

        // The rounds after a rebuild count from the change of the replicas, even if a fault has begun or ended since.
        let passed = conditions.since.saturating_sub(conditions.replicas_since);
        if conditions.replicas_since > 0 { rounds.saturating_sub(passed) } else { 0 }
    }

    /// Returns the time for which a chain may keep out a member that has kept stalling, or whose disk was slow or full.
    pub(super) fn readmission_delay(&self, conditions: &Conditions) -> u64 {
        if conditions.were_slow.is_empty() && conditions.were_full.is_empty() && !conditions.had_repeated_faults() {
            0
        } else {
            SLOW_BACKOFF_TIMEOUTS * conditions.timeouts.election
        }
    }

    /// Returns a partition's only replica that is down or has a broken disk, if another member of its region can take it.
    pub(super) fn dead_replica(
        &self,
        conditions: &Conditions,
        cluster: &ClusterState,
        nodes: &[usize],
        partition: PartitionRef,
    ) -> Option<Work> {
        let is_enabled = self.down_after > 0;
        let replicas = cluster.replicas(partition.group, partition.id);
        let mut holders = replicas.old_replicas().map(|slot| index(slot.node));
        let node = holders.find(|&node| is_enabled && (!conditions.is_up(node) || conditions.is_broken(node)))?;
        let is_local = |peer: &usize| conditions.region(*peer) == conditions.region(node);
        let peers = || nodes.iter().copied().filter(is_local);
        let is_region_up = 2 * peers().count() > members(cluster).filter(is_local).count();
        let is_regional = cluster.keyspaces_of(partition.group).any(|keyspace| !keyspace.regions.is_empty());
        let set: Vec<usize> = replicas.old_replicas().map(|slot| index(slot.node)).collect();
        let counted: Vec<usize> = set.iter().copied().filter(|other| !is_regional || is_local(other)).collect();
        let has_spare = peers().any(|peer| {
            !conditions.is_full(peer) && !set.contains(&peer) && !conditions.layout.gains_majority(&counted, node, peer)
        });
        // That includes the target, for which a move waits while it is down.
        let mut others = replicas.replicas().filter(|slot| index(slot.node) != node);
        let are_others_ready = others.all(|slot| slot.counted && nodes.contains(&index(slot.node)));
        // A write that one replica has acknowledged may be on that member alone.
        let is_safe = cluster.keyspaces_of(partition.group).all(|keyspace| keyspace.w > 1 && !keyspace.sloppy);
        (is_region_up && is_safe && has_spare && are_others_ready).then_some(Work::DeadReplica { node, partition })
    }
}

/// Returns the replica that is out of sync, if it is the only one and can reach its sources among `nodes`.
fn rebuild_work(
    conditions: &Conditions,
    cluster: &ClusterState,
    nodes: &[usize],
    partition: PartitionRef,
) -> Option<Work> {
    let replicas = cluster.replicas(partition.group, partition.id);
    let node = index(replicas.old_replicas().find(|slot| !slot.counted)?.node);
    let is_rejoining = cluster.is_chain(partition.group) && replicas.chain().joins == Some(node_id_at(node));
    if replicas.stage() != Stage::Settled && !is_rejoining || !nodes.contains(&node) || conditions.is_full(node) {
        return None;
    }
    let sources = || replicas.old_replicas().filter(|slot| index(slot.node) != node);
    let is_available = |slot: ReplicaSlot| {
        slot.counted && nodes.contains(&index(slot.node)) && conditions.are_linked(node, index(slot.node))
    };
    let local = || sources().filter(|slot| conditions.region(index(slot.node)) == conditions.region(node));
    let has_local_levels =
        cluster.keyspaces_of(partition.group).all(|keyspace| keyspace.rules().levels == Levels::PerRequest);
    let is_regional = has_local_levels
        && local().count() > 0
        && !cluster.is_in_sync_for_region(partition, node_id_at(node))
        && local().all(is_available);
    (sources().count() > 1 && sources().all(is_available) || is_regional).then_some(Work::Rebuild { node, partition })
}

/// Returns the replica of a leaving member, if all members are among `nodes` and one with space can take it.
pub(super) fn leaving_replica(
    conditions: &Conditions,
    cluster: &ClusterState,
    nodes: &[usize],
    partition: PartitionRef,
) -> Option<Work> {
    let replicas = cluster.replicas(partition.group, partition.id);
    let node = index(replicas.old_replicas().find(|slot| cluster.is_leaving(slot.node))?.node);
    let is_target = |&other: &usize| {
        conditions.region(other) == conditions.region(node)
            && !conditions.is_full(other)
            && replicas.old_replicas().all(|slot| index(slot.node) != other)
    };
    (nodes.len() == cluster.members_len() && nodes.iter().any(is_target))
        .then_some(Work::LeavingReplica { node, partition })
}

/// Returns a chain that enters a region twice, if every replica of the cluster is in sync and among `nodes`.
fn scattered_chain(conditions: &Conditions, cluster: &ClusterState, nodes: &[usize]) -> Option<Work> {
    let replicas = |partition: PartitionRef| cluster.replicas(partition.group, partition.id);
    let is_complete =
        |partition| replicas(partition).replicas().all(|slot| slot.counted && nodes.contains(&index(slot.node)));
    if !cluster.each_partition().all(is_complete) {
        return None;
    }
    let is_scattered = |partition: &PartitionRef| {
        let mut visits: Vec<usize> =
            replicas(*partition).old_replicas().map(|slot| conditions.region(index(slot.node))).collect();
        visits.dedup();
        visits.iter().collect::<BTreeSet<_>>().len() < visits.len()
    };
    let mut chains = cluster.each_partition().filter(|partition| cluster.is_chain(partition.group));
    chains.find(is_scattered).map(|partition| Work::ScatteredChain { partition })
}

/// Returns a replica that one of `nodes` could take to a less crowded domain, if all are in sync and among `nodes`.
fn crowded_replica(
    conditions: &Conditions,
    cluster: &ClusterState,
    nodes: &[usize],
    partition: PartitionRef,
) -> Option<Work> {
    let replicas = cluster.replicas(partition.group, partition.id);
    if !replicas.replicas().all(|slot| slot.counted && nodes.contains(&index(slot.node))) {
        return None;
    }

    let holders: Vec<usize> = replicas.old_replicas().map(|slot| index(slot.node)).collect();
    let can_take = |node: &usize| !conditions.is_full(*node) && !cluster.is_leaving(node_id_at(*node));
    let targets: Vec<usize> = nodes.iter().copied().filter(can_take).collect();
    let keeps_regions = cluster.keyspaces_of(partition.group).any(|keyspace| !keyspace.regions.is_empty());
    conditions.layout.crowded(&holders, &targets, keeps_regions).map(|node| Work::CrowdedReplica { node, partition })
}

/// Returns the changes of the voters that are due, while `nodes` can commit them.
fn voter_work(conditions: &Conditions, cluster: &ClusterState, nodes: &[usize]) -> Vec<Work> {
    let voters: Vec<usize> = cluster.voters().iter().map(|voter| index(voter.node)).collect();
    let is_spare = |node: &usize| !voters.contains(node) && !cluster.is_leaving(node_id_at(*node));
    let spares: Vec<usize> = nodes.iter().copied().filter(is_spare).collect();

    let has_successor =
        |voter: usize| spares.iter().any(|&spare| !conditions.layout.gains_majority(&voters, voter, spare));
    let dead = voters.iter().filter(|&&voter| !conditions.is_up(voter) && has_successor(voter));
    // A swap first adds a voter, and must not depend on it.
    let can_swap = 2 * voters.iter().filter(|voter| nodes.contains(voter)).count() > voters.len() + 1;
    // In an even set, that voter would fill the place of a member that is down, so it must give no domain the majority.
    let absent: Vec<usize> = members(cluster).filter(|node| is_spare(node) && !conditions.is_up(*node)).collect();
    let may_join = |spare: &usize| {
        let gains = |&from: &usize| conditions.layout.gains_majority(&[&voters[..], &[from]].concat(), from, *spare);
        !voters.len().is_multiple_of(2) || absent.is_empty() || !absent.iter().all(gains)
    };
    let candidates: Vec<usize> = spares.iter().copied().filter(may_join).collect();
    let improves = |spares: &[usize]| can_swap && conditions.layout.crowded(&voters, spares, false).is_some();
    let swap = improves(&spares).then(|| Work::CrowdedVoters { awaits_absent_member: !improves(&candidates) });
    dead.map(|&node| Work::DeadVoter { node }).chain(swap).collect()
}

impl Work {
    fn property(self) -> Property {
        match self {
            Self::Hints { .. } => Property::HintDeadline,
            Self::Rebuild { .. } | Self::DeadReplica { .. } | Self::LeavingReplica { .. } => Property::RebuildDeadline,
            Self::DeadChainMember { .. } => Property::SlowMemberUsed,
            Self::ScatteredChain { .. } => Property::ChainPlacement,
            Self::DeadVoter { .. } | Self::CrowdedVoters { .. } => Property::VoterPlacement,
            Self::CrowdedReplica { .. } => Property::ReplicaSpread,
        }
    }
}

fn report(property: Property, work: Work, waited: u64) -> CheckResult {
    let name = |PartitionRef { group, id }: PartitionRef| format!("{group} {id}");
    let problem = match work {
        Work::Hints { holder, target } => {
            format!("{} still holds hints for {}", node_id_at(holder), node_id_at(target))
        }
        Work::Rebuild { node, partition } => format!("{} has not rebuilt {}", node_id_at(node), name(partition)),
        Work::DeadReplica { node, partition } => {
            format!("{} has not moved off the dead {}", name(partition), node_id_at(node))
        }
        Work::LeavingReplica { node, partition } => {
            format!("{} has not moved off the leaving {}", name(partition), node_id_at(node))
        }
        Work::ScatteredChain { partition } => format!("the chain of {} still enters a region twice", name(partition)),
        Work::DeadChainMember { node, partition } => {
            format!("the chain of {} still has the dead {}", name(partition), node_id_at(node))
        }
        Work::DeadVoter { node } => format!("the dead {} is still a voter", node_id_at(node)),
        Work::CrowdedVoters { .. } => "the voters still do not have the best spread".to_owned(),
        Work::CrowdedReplica { node, partition } => {
            format!("{} has not moved off {} to a less crowded domain", name(partition), node_id_at(node))
        }
    };
    fail_check(property, format!("{problem}, although nothing has stood in the way for {waited} µs"))
}
