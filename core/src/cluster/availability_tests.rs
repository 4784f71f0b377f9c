//! Compares the status and `can-stop` with a count of the quorums, in every state of a small cluster.

use super::ClusterState;
use super::availability::{Availability, WriteLimits, failures_without, keyspace_health};
use crate::types::config::{BootstrapConfig, Member};
use crate::types::id::{ClusterId, GroupId, NodeId, PartitionId};
use crate::types::keyspace::{Keyspace, Mode};
use alloc::vec::Vec;
use alloc::{format, vec};

const PARTITIONS: u16 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    Fine,
    Down,
    FullDisk,
    SlowDisk,
    BrokenDisk,
    SlowLink,
    Stalling,
}
use Condition::*;

struct Case<'a> {
    cluster: &'a ClusterState,
    chain_members_min: u8,
    /// Indexed by the member's id, minus one.
    conditions: Vec<Condition>,
}

impl Case<'_> {
    fn of(&self, member: NodeId) -> Condition {
        self.conditions[member.0 as usize - 1]
    }

    fn with(&self, change: impl Fn(NodeId, Condition) -> Condition) -> Self {
        let conditions = (1..).map(NodeId).zip(&self.conditions).map(|(id, it)| change(id, *it)).collect();
        Self { conditions, ..*self }
    }

    fn limits(&self) -> WriteLimits {
        let all = |condition| self.cluster.members().map(|it| it.id).filter(move |id| self.of(*id) == condition);
        WriteLimits {
            full_disks: all(FullDisk).collect(),
            faulty_disks: all(SlowDisk).collect(),
            broken_disks: all(BrokenDisk).collect(),
            slow_links: all(SlowLink).collect(),
            stalling: all(Stalling).map(|id| (id, 30)).collect(),
            chain_members_min: self.chain_members_min,
            ..WriteLimits::default()
        }
    }

    /// Returns the state in which every slow member has got worse.
    fn at_worst(&self) -> Self {
        self.with(|_, condition| match condition {
            SlowDisk => BrokenDisk,
            SlowLink | Stalling => Down,
            other => other,
        })
    }

    fn has_voter_majority(&self) -> bool {
        let voters = self.cluster.voters();
        2 * voters.iter().filter(|voter| !matches!(self.of(voter.node), Down | BrokenDisk)).count() > voters.len()
    }

    fn failing_partitions(&self, (group, keyspace): (GroupId, &Keyspace), is_write: bool) -> u64 {
        let serves = |id: &NodeId| self.of(*id) != Down && !(is_write && matches!(self.of(*id), FullDisk | BrokenDisk));
        let works = |partition| {
            let replicas = || self.cluster.replicas(group, PartitionId(partition)).replicas().map(|slot| slot.node);
            let count = match keyspace.sloppy {
                true => self.cluster.members().map(|member| member.id).filter(serves).count(),
                false => replicas().filter(serves).count(),
            } as u8;
            match keyspace.mode {
                Mode::Chain if count < keyspace.n && !self.has_voter_majority() => false,
                Mode::Chain => count >= if is_write { self.chain_members_min } else { 1 },
                Mode::Register => 2 * count > keyspace.n,
                _ => count >= if is_write { keyspace.w } else { keyspace.r },
            }
        };
        (0..PARTITIONS).filter(|partition| !works(*partition)).count() as u64
    }

    fn serves(&self, keyspace: (GroupId, &Keyspace)) -> bool {
        self.failing_partitions(keyspace, false) + self.failing_partitions(keyspace, true) == 0
    }

    fn keyspaces(&self) -> impl Iterator<Item = (GroupId, &Keyspace)> {
        self.cluster.groups().flat_map(|(group, _)| self.cluster.keyspaces_of(group).map(move |it| (group, it)))
    }
}

/// Calls `check` with every state of three and of four members, and those of five in which at most two are not fine.
fn for_all_states(keyspaces: &[Keyspace], check: impl Fn(&Case<'_>)) {
    let all = [Fine, Down, FullDisk, SlowDisk, BrokenDisk, SlowLink, Stalling];
    for (size, chain_members_min) in [(3, 1), (3, 2), (4, 2), (5, 1)] {
        let members = (1..=size).map(|id| Member::new(NodeId(id), "z", format!("r{id}"))).collect();
        let bootstrap = BootstrapConfig::checked(ClusterId(1), members, PARTITIONS, 3, keyspaces.into()).unwrap();
        let cluster = &ClusterState::bootstrapped(bootstrap);
        for number in 0..all.len().pow(size) {
            let conditions: Vec<_> = (0..size).map(|at| all[number / all.len().pow(at) % all.len()]).collect();
            if size < 5 || conditions.iter().filter(|it| **it != Fine).count() <= 2 {
                check(&Case { cluster, chain_members_min, conditions });
            }
        }
    }
}

fn default_keyspaces() -> Vec<Keyspace> {
    let modes = [("", Mode::Lww), ("lin:", Mode::Register), ("cas:", Mode::Chain)];
    modes.map(|(prefix, mode)| Keyspace::new(prefix.into(), mode, [3, 2, 2])).into()
}

#[test]
fn status_equals_a_count_of_the_quorums_after_removing_every_set_of_members() {
    let mut keyspaces = default_keyspaces();
    keyspaces.extend(vec![
        Keyspace::new("one:".into(), Mode::Lww, [3, 1, 1]),
        Keyspace::new("all:".into(), Mode::Lww, [3, 1, 3]),
        Keyspace { sloppy: true, ..Keyspace::new("any:".into(), Mode::Lww, [3, 2, 2]) },
    ]);
    for_all_states(&keyspaces, |case| {
        let mut removals: Vec<u32> = (0..1 << case.conditions.len()).collect();
        removals.sort_by_key(|set| set.count_ones());
        let at_worst = case.at_worst();
        let without = |set: u32| at_worst.with(|id, it| if set >> (id.0 - 1) & 1 == 1 { Down } else { it });

        let health = keyspace_health(case.cluster, |id| case.of(id) != Down, &case.limits());
        assert_eq!(health.len(), keyspaces.len());
        for (health, keyspace) in health.iter().zip(case.keyspaces()) {
            let smallest_fatal = removals.iter().find(|set| !without(**set).serves(keyspace)).unwrap();
            let expected = Availability {
                unreadable: case.failing_partitions(keyspace, false),
                unwritable: case.failing_partitions(keyspace, true),
                failures_tolerated: smallest_fatal.count_ones().saturating_sub(1).into(),
            };
            assert_eq!(health.availability, expected, "{:?} {:?}", health.prefix, case.conditions);
        }
    });
}

#[test]
fn member_can_stop_exactly_if_every_quorum_remains_without_it_and_the_slow_members() {
    for_all_states(&default_keyspaces(), |case| {
        for node in case.cluster.members().map(|member| member.id) {
            let rest = case.with(|id, it| if id == node { Down } else { it });
            // A node that stores nothing may have to stop for its repair, whatever ails the others.
            let excused = rest.with(|_, it| if it == Down { Down } else { Fine });
            let rest = rest.at_worst();
            let for_values = if matches!(case.of(node), FullDisk | BrokenDisk) { &excused } else { &rest };
            let for_votes = if case.of(node) == BrokenDisk { &excused } else { &rest };
            let is_safe = case.keyspaces().all(|it| for_values.serves(it)) && for_votes.has_voter_majority();

            let failures = failures_without(case.cluster, node, |id| case.of(id) != Down, &case.limits());
            assert_eq!(failures.is_empty(), is_safe, "{node:?} {:?}: {failures:?}", case.conditions);
        }
    });
}
