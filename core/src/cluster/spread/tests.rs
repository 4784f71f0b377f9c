//! The spread of replicas and voters after members join, and the domains that are critical under it.

use super::*;
use crate::cluster::{Change, ClusterState, Step, critical_domains};
use crate::types::config::BootstrapConfig;
use crate::types::id::{ClusterId, EntryId, Incarnation, NodeId, Term};
use crate::types::keyspace::{Keyspace, Mode, Regional};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};

/// Parses one word per member, with one letter each for its region, zone and rack.
fn members(layout: &str) -> Vec<Member> {
    let member = |(id, word): (u32, &str)| Member {
        region: word[..1].into(),
        ..Member::new(NodeId(id), &word[1..2], &word[2..])
    };
    (1..).zip(layout.split(' ')).map(member).collect()
}

fn keyspace(mode: Mode) -> Keyspace {
    Keyspace::new(bytes::Bytes::new(), mode, [3, 2, 2])
}

fn bootstrapped(members: &[Member], keyspace: Keyspace) -> ClusterState {
    let bootstrap = BootstrapConfig::checked(ClusterId(1), members.into(), 16, keyspace.n, vec![keyspace]);
    ClusterState::bootstrapped(bootstrap.unwrap())
}

fn apply(state: &mut ClusterState, change: &Change) {
    assert!(state.epoch().0 < 200, "the changes do not end");
    let (rows, error) = state.rows_for(EntryId { term: Term(1), epoch: state.epoch().next() }, state.epoch(), change);
    assert_eq!(error, None);
    rows.into_iter().for_each(|row| state.merge_row(row));
}

/// Bootstraps the first five members, and admits the others.
fn grown(members: &[Member]) -> ClusterState {
    let mut state = bootstrapped(&members[..5], keyspace(Mode::Lww));
    for member in members[5..].iter().cloned() {
        apply(&mut state, &Change::Admit { member, address: String::new(), incarnation: Incarnation(7) });
    }
    state
}

fn critical(state: &ClusterState, down: &[u32], hosts: &[&str]) -> Vec<String> {
    let hosts: BTreeMap<_, _> = (1..).map(NodeId).zip(hosts.iter().copied()).collect();
    let domains = critical_domains(state, |node| !down.contains(&node.0), &hosts, 1);
    domains.iter().filter(|it| !it.keyspaces.is_empty()).map(|it| format!("{} {}", it.kind.label(), it.name)).collect()
}

#[test]
fn replicas_and_voters_reach_the_best_of_all_spreads() {
    for seed in 0..100u32 {
        let bytes = xxhash_rust::xxh3::xxh3_64(&seed.to_le_bytes()).to_le_bytes();
        let words = bytes.map(|it| format!("{}{}{}", u32::from(it) % (1 + seed % 3), it / 6 % 3, it / 18 % 2));
        let all = members(&words.join(" "));
        let mut state = grown(&all);
        while let Some(voters) = state.next_voters(5, NodeId(1 + seed % 5), |_| true) {
            apply(&mut state, &Change::Voters(voters));
        }
        while let Some(Change::Partitions(mut steps)) = state.plan_moves(16, |_| true) {
            apply(&mut state, &Change::Partitions(steps.clone()));
            steps.iter_mut().for_each(|change| change.step = Step::UseNew);
            apply(&mut state, &Change::Partitions(steps));
        }

        let bit = |node: NodeId| 1u8 << (node.0 - 1);
        let spread = |set: u8| shared_pairs(all.iter().filter(|member| set & bit(member.id) > 0));
        let [three, five] = [3, 5].map(|size| (0..=u8::MAX).filter(|set| set.count_ones() == size).map(spread).min());
        assert_eq!(Some(spread(state.voters().iter().map(|voter| bit(voter.node)).sum())), five, "{words:?}");
        for partition in state.each_partition() {
            let replicas = state.replicas(partition.group, partition.id).old_replicas();
            assert_eq!(Some(spread(replicas.map(|replica| bit(replica.node)).sum())), three, "{words:?}");
        }
    }
}

#[test]
fn lagging_voter_is_not_removed_in_place_of_a_crowded_one() {
    let mut state = grown(&members("ea1 ea2 ea3 eb1 eb2 ec1"));
    let six = state.next_voters(5, NodeId(1), |_| true).unwrap();
    apply(&mut state, &Change::Voters(six));

    assert_eq!(state.next_voters(5, NodeId(1), |node| node.0 <= 3), None);
    let five = state.next_voters(5, NodeId(1), |node| node.0 <= 4).unwrap();
    assert!(five.iter().map(|voter| voter.node.0).eq([1, 2, 4, 5, 6]));
}

#[test]
fn zone_is_critical_once_another_is_down() {
    let state = bootstrapped(&members("ea1 ea2 eb1 eb2 ec1 ec2"), keyspace(Mode::Lww));
    assert!(critical(&state, &[], &[]).is_empty());
    assert_eq!(critical(&state, &[5], &[]), ["zone a", "zone b"]);
}

#[test]
fn host_is_critical_although_its_members_have_their_own_racks() {
    let all = members("ea1 ea2 ea3 ea4");
    let hosts = ["x", "x", "y", "z"];
    assert_eq!(critical(&bootstrapped(&all, keyspace(Mode::Lww)), &[], &hosts), ["host x"]);
    assert!(critical(&bootstrapped(&all, Keyspace { sloppy: true, ..keyspace(Mode::Lww) }), &[], &hosts).is_empty());
}

#[test]
fn chains_need_the_zone_with_most_voters() {
    let state = bootstrapped(&members("ea1 ea2 ea3 eb1 ec1"), keyspace(Mode::Chain));
    assert_eq!(critical(&state, &[], &[]), ["zone a"]);
}

#[test]
fn local_level_needs_only_the_regions_that_remain() {
    let at_level = |level| {
        let regions = [("e".into(), 3), ("u".into(), 3)].into();
        let keyspace = Keyspace { n: 6, regions, level: Some(level), ..keyspace(Mode::Lww) };
        critical(&bootstrapped(&members("ea1 ea2 eb1 ux1 uy1 uz1"), keyspace), &[], &[])
    };
    assert!(at_level(Regional::LocalOne).is_empty());
    assert_eq!(at_level(Regional::LocalQuorum), ["zone a"]);
    assert_eq!(at_level(Regional::EachQuorum), ["region e", "region u", "zone a"]);
}
