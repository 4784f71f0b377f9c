//! Tests of the metadata and the rebalancer with many members.

use super::tests::{admit, apply};
use super::*;
use crate::types::id::ClusterId;
use crate::types::keyspace::Mode;
use alloc::{format, vec};
use bytes::Bytes;

fn initial(members: u32, partitions: u16, keyspaces: Vec<Keyspace>) -> ClusterState {
    let members = (1..=members).map(|id| Member::new(NodeId(id), "z", format!("r{}", id % 10))).collect();
    let rf = keyspaces.iter().map(|keyspace| keyspace.n).max().unwrap();
    ClusterState::bootstrapped(BootstrapConfig::checked(ClusterId(1), members, partitions, rf, keyspaces).unwrap())
}

fn forty_members(mode: Mode, quorums: [u8; 3]) -> ClusterState {
    initial(40, 512, vec![Keyspace::new(Bytes::new(), mode, quorums)])
}

fn finalized(mut state: ClusterState) -> ClusterState {
    let change = Change::amend(Amendment::Finalize { version: ClusterVersion::OLDEST_SERVED }, state.epoch());
    apply(&mut state, &change).unwrap();
    state
}

/// Starts moves until the limit of 4 allows no more, and returns their number.
fn start_moves(state: &mut ClusterState) -> usize {
    while let Some(change) = state.plan_moves(4, |_| true) {
        apply(state, &change).unwrap();
    }
    state.moves().count()
}

fn admit_abroad(state: &mut ClusterState, id: u32) {
    let member = Member { region: "abroad".into(), ..Member::new(NodeId(id), "z", "r1") };
    apply(state, &Change::Admit { member, address: String::new(), incarnation: Incarnation(1) }).unwrap();
}

#[test]
fn moves_are_limited_per_node() {
    let mut state = forty_members(Mode::Lww, [3, 2, 2]);
    (41..=80).for_each(|id| apply(&mut state, &admit(id, 1)).unwrap());
    let (mut state, mut waves) = (finalized(state), Vec::new());
    while let started @ 1.. = start_moves(&mut state) {
        waves.push(started);
        for Member { id, .. } in state.members() {
            assert!(state.moves().filter(|config| config.replicas().replica_on(*id).is_some()).count() <= 4, "{id}");
        }
        let finish =
            |it: &PartitionConfig| PartitionChange { group: it.group, partition: it.partition, step: Step::UseNew };
        let change = Change::Partitions(state.moves().map(finish).collect());
        apply(&mut state, &change).unwrap();
    }
    assert!(state.is_balanced());
    assert!(waves.iter().sum::<usize>() <= 800 && waves.len() <= 20, "half of 1,536 replicas must move: {waves:?}");
}

#[test]
fn target_is_awaited_only_if_requests_can_do_without_it() {
    for (mode, quorums, is_other_down, is_awaited) in [
        (Mode::Lww, [3, 2, 2], false, true),
        (Mode::Register, [3, 2, 2], false, true),
        (Mode::Lww, [3, 2, 2], true, false),
        (Mode::Lww, [3, 1, 3], false, false),
        (Mode::Lww, [2, 1, 1], false, false),
        (Mode::Chain, [3, 2, 2], false, false),
    ] {
        let (mut state, target) = (finalized(forty_members(mode, quorums)), NodeId(41));
        apply(&mut state, &admit(target.0, 1)).unwrap();
        assert_eq!(start_moves(&mut state), 4);
        let other = state.moves().flat_map(|config| &config.new).find(|it| it.node != target).unwrap().node;
        let change = state.next_moves_with_grace(
            4,
            |node| node != target && !(is_other_down && node == other),
            |_| true,
            &super::Impaired::default(),
        );
        let aborts = matches!(change, Some(Change::Partitions(steps)) if steps[0].step == Step::Abort);
        assert_eq!(aborts, !is_awaited, "{mode:?} {quorums:?} {is_other_down}");
    }
}

#[test]
fn member_count_and_regions_follow_changes_and_restarts() {
    let check = |state: &ClusterState, expected| {
        assert_eq!((state.members_len(), state.has_regions()), expected);
        assert_eq!(ClusterState::recover(state.bootstrap().clone(), state.rows().clone()), *state);
    };
    let mut state = finalized(forty_members(Mode::Lww, [3, 2, 2]));
    check(&state, (40, false));
    admit_abroad(&mut state, 41);
    check(&state, (41, true));
    apply(&mut state, &Change::Remove { node: NodeId(41) }).unwrap();
    check(&state, (40, false));
}

#[test]
fn fallbacks_are_the_first_of_each_region_in_a_full_sort() {
    let mut state = forty_members(Mode::Lww, [3, 2, 2]);
    (41..=50).for_each(|id| admit_abroad(&mut state, id));
    for PartitionRef { group, id: partition } in state.each_partition() {
        let is_replica = |id: &u32| state.replicas(group, partition).replica_on(NodeId(*id)).is_some();
        let mut sorted: Vec<u32> = (1..=50).filter(|id| !is_replica(id)).collect();
        sorted.sort_by_cached_key(|&id| {
            let shares_rack = id <= 40 && (1..=40).filter(is_replica).any(|replica| replica % 10 == id % 10);
            let input = [&id.to_le_bytes()[..], &[group.0], &partition.0.to_le_bytes()].concat();
            (shares_rack, xxhash_rust::xxh3::xxh3_64(&input))
        });
        let mut counts = [0; 2];
        sorted.retain(|id| {
            counts[usize::from(*id > 40)] += 1;
            counts[usize::from(*id > 40)] <= 5
        });
        assert_eq!(state.fallbacks(group, partition), sorted.into_iter().map(NodeId).collect::<Vec<_>>());
    }
}

#[test]
fn metadata_is_oversized_with_many_groups_of_many_partitions() {
    let groups = |count| (1..=count).map(|n| Keyspace::new(vec![n].into(), Mode::Lww, [n, 1, 1])).collect();
    assert!(!initial(8, 16_384, groups(7)).is_oversized());
    assert!(initial(8, 16_384, groups(8)).is_oversized());
}
