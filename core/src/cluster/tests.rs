use super::*;
use crate::cluster::quorum::Verdict;
use crate::types::id::ClusterId;
use crate::types::keyspace::{Mode, Need};
use alloc::format;
use alloc::vec;
use bytes::Bytes;
use core::assert_matches;
use proptest::prelude::*;

const G: GroupId = GroupId(0);
const P: PartitionId = PartitionId(0);

fn member(id: u32) -> Member {
    Member::new(NodeId(id), "z", format!("r{id}"))
}
pub(super) fn keyspace(prefix: &'static str, n: u8) -> Keyspace {
    Keyspace::new(Bytes::from_static(prefix.as_bytes()), Mode::Register, [n, 1, 1])
}
pub(super) fn bootstrapped(members: u32, keyspaces: Vec<Keyspace>) -> ClusterState {
    let members = (1..=members).map(member).collect();
    let bootstrap = BootstrapConfig::checked(ClusterId(1), members, 16, 3, keyspaces).unwrap();
    ClusterState::bootstrapped(bootstrap)
}
fn five_members() -> ClusterState {
    bootstrapped(5, vec![keyspace("", 3)])
}
fn step(step: Step) -> Change {
    Change::Partitions(vec![PartitionChange { group: G, partition: P, step }])
}
pub(super) fn admit(id: u32, incarnation: u64) -> Change {
    Change::Admit { member: member(id), address: String::new(), incarnation: Incarnation(incarnation) }
}
fn write_both(replicas: [u32; 3]) -> Change {
    step(Step::WriteBoth { replicas: replicas.map(NodeId).into() })
}
/// Applies the next change and returns its error, if it is invalid.
pub(super) fn apply(state: &mut ClusterState, change: &Change) -> Result<(), ChangeError> {
    let (rows, error) = state.rows_for(EntryId { term: Term(0), epoch: state.epoch().next() }, state.epoch(), change);
    rows.into_iter().for_each(|row| state.merge_row(row));
    error.map_or(Ok(()), Err)
}
fn nodes(replicas: impl Iterator<Item = ReplicaSlot>) -> Vec<u32> {
    replicas.map(|replica| replica.node.0).collect()
}

#[test]
fn move_takes_two_steps_and_bumps_only_its_partition_epoch() {
    let mut state = five_members();
    assert_eq!(nodes(state.replicas(G, P).replicas()), [1, 2, 3]);
    apply(&mut state, &write_both([1, 2, 4])).unwrap();
    let replicas = state.replicas(G, P);
    assert_eq!((replicas.epoch, replicas.stage()), (Epoch(2), Stage::WriteBoth));
    assert_eq!(nodes(replicas.replicas()), [1, 2, 3, 4]);
    assert_eq!(
        replicas.replica_on(NodeId(4)),
        Some(ReplicaSlot { node: NodeId(4), generation: Epoch(2), counted: true })
    );
    let mut tally = replicas.tally(2);
    assert_eq!(tally.ack(NodeId(1)), Verdict::Pending);
    assert_eq!(tally.ack(NodeId(3)), Verdict::Pending, "the new set has only one ack");
    assert_eq!(tally.ack(NodeId(4)), Verdict::Reached);

    apply(&mut state, &step(Step::UseNew)).unwrap();
    let replicas = state.replicas(G, P);
    assert_eq!((replicas.epoch, nodes(replicas.replicas())), (Epoch(3), vec![1, 2, 4]));
    assert_eq!(state.replicas(G, PartitionId(1)).epoch, ClusterState::BOOTSTRAP_EPOCH);
    assert_eq!(state.epoch(), Epoch(3));
}

#[test]
fn aborted_move_keeps_the_old_replicas() {
    let mut state = five_members();
    apply(&mut state, &write_both([4, 5, 1])).unwrap();
    apply(&mut state, &step(Step::Abort)).unwrap();
    let replicas = state.replicas(G, P);
    assert_eq!(
        (replicas.epoch, nodes(replicas.replicas()), replicas.stage()),
        (Epoch(3), vec![1, 2, 3], Stage::Settled)
    );
}

#[test]
fn invalid_change_only_advances_the_epoch() {
    use ChangeError::*;
    let mut state = five_members();
    let partition = P;
    for (change, error) in [
        (step(Step::UseNew), Stage { partition, stage: super::Stage::Settled }),
        (step(Step::Abort), Stage { partition, stage: super::Stage::Settled }),
        (write_both([1, 2, 9]), NotAMember { node: NodeId(9) }),
        (write_both([1, 1, 2]), InvalidReplicas { partition }),
        (write_both([3, 2, 1]), InvalidReplicas { partition }),
        (step(Step::WriteBoth { replicas: vec![NodeId(1), NodeId(4)] }), InvalidReplicas { partition }),
        (
            step(Step::Count { node: NodeId(1), generation: Epoch(9) }),
            NoSuchCopy { node: NodeId(1), generation: Epoch(9) },
        ),
        (Change::Remove { node: NodeId(1) }, StillAReplica { node: NodeId(1) }),
        (Change::Remove { node: NodeId(9) }, NotAMember { node: NodeId(9) }),
    ] {
        let before = state.replicas(G, P).epoch;
        assert_eq!(apply(&mut state, &change), Err(error), "{change:?}");
        assert_eq!(state.replicas(G, P).epoch, before);
        assert!(!format!("{error}").is_empty());
    }
    let for_partition = |step: Step| PartitionChange { group: G, partition: P, step };
    let good = for_partition(Step::WriteBoth { replicas: [1, 2, 4].map(NodeId).into() });
    let entry = Change::Partitions(vec![good.clone(), for_partition(Step::UseNew)]);
    assert_eq!(
        apply(&mut state, &entry),
        Err(Partition { group: G, partition: P }),
        "steps are applied all or nothing"
    );
    assert_eq!(state.replicas(G, P).epoch, ClusterState::BOOTSTRAP_EPOCH);
    let elsewhere = PartitionChange { partition: PartitionId(99), ..good };
    let error = Partition { group: G, partition: PartitionId(99) };
    assert_eq!(apply(&mut state, &Change::Partitions(vec![elsewhere])), Err(error));
    assert_eq!(state.epoch(), Epoch(12));
}

#[test]
fn new_incarnation_starts_with_out_of_sync_replicas() {
    let mut state = five_members();
    apply(&mut state, &admit(2, 77)).unwrap();
    let admitted = AdmittedIncarnation { admitted: Epoch(2), incarnation: Incarnation(77) };
    assert_eq!(state.admitted_incarnation(NodeId(2)), Some(admitted));
    let replicas = state.replicas(G, P);
    assert_eq!(
        replicas.replica_on(NodeId(2)),
        Some(ReplicaSlot { node: NodeId(2), generation: Epoch(2), counted: false })
    );
    let mut tally = replicas.tally(2);
    assert_eq!(tally.unanswered().count(), 3, "an out-of-sync replica is still a target");
    tally.ack(NodeId(2));
    assert_eq!(tally.ack(NodeId(1)), Verdict::Pending, "its ack does not count");
    assert_eq!(tally.ack(NodeId(3)), Verdict::Reached);
    assert_eq!(apply(&mut state, &admit(2, 77)), Err(ChangeError::AdmittedBefore));

    // The replica has caught up; the step names its generation.
    apply(&mut state, &step(Step::Count { node: NodeId(2), generation: Epoch(2) })).unwrap();
    assert!(state.replicas(G, P).replica_on(NodeId(2)).unwrap().counted);
    // The disk is lost again, so the step for the earlier generation no longer applies.
    apply(&mut state, &admit(2, 78)).unwrap();
    assert!(!state.replicas(G, P).replica_on(NodeId(2)).unwrap().counted);
    let late = step(Step::Count { node: NodeId(2), generation: Epoch(2) });
    assert_matches!(apply(&mut state, &late), Err(ChangeError::NoSuchCopy { .. }));
}

#[test]
fn renewed_replica_stays_in_sync_and_only_such_a_replica_is_renewed() {
    let mut state = five_members();
    let renew = step(Step::Renew { node: NodeId(2) });
    assert_eq!(renew.min_version(), ClusterVersion(4));
    let finalize = Change::amend(Amendment::Finalize { version: ClusterVersion(4) }, state.epoch());
    apply(&mut state, &finalize).unwrap();

    apply(&mut state, &renew).unwrap();
    let renewed = ReplicaSlot { node: NodeId(2), generation: state.epoch(), counted: true };
    assert_eq!(state.replicas(G, P).replica_on(NodeId(2)), Some(renewed));

    apply(&mut state, &admit(2, 77)).unwrap();
    assert_matches!(apply(&mut state, &renew), Err(ChangeError::NoSuchCopy { .. }));
}

#[test]
fn replica_can_be_marked_out_only_while_another_is_in_sync() {
    let mut state = five_members();
    let out = |node| step(Step::Out { node: NodeId(node) });
    for generation in [2, 3] {
        // An out-of-sync replica gets a new generation too, because the others' records of its contents are no longer
        // valid.
        apply(&mut state, &out(2)).unwrap();
        let copy = ReplicaSlot { node: NodeId(2), generation: Epoch(generation), counted: false };
        assert_eq!(state.replicas(G, P).replica_on(NodeId(2)), Some(copy));
    }
    assert_matches!(apply(&mut state, &out(4)), Err(ChangeError::NoSuchCopy { .. }));
    apply(&mut state, &out(1)).unwrap();
    assert_eq!(apply(&mut state, &out(3)), Err(ChangeError::LastCopy { partition: P }));
}

#[test]
fn members_can_be_admitted_removed_and_readmitted() {
    let mut state = bootstrapped(3, vec![keyspace("", 3)]);
    apply(&mut state, &admit(7, 1)).unwrap();
    apply(&mut state, &admit(4, 1)).unwrap();
    let ids = |state: &ClusterState| state.members().map(|member| member.id.0).collect::<Vec<_>>();
    assert_eq!((ids(&state), state.members_len()), (vec![1, 2, 3, 4, 7], 5));
    apply(&mut state, &Change::Remove { node: NodeId(7) }).unwrap();
    assert_eq!((ids(&state), state.is_member(NodeId(7))), (vec![1, 2, 3, 4], false));
    let incarnation = Incarnation(1);
    assert_eq!(
        state.admitted_incarnation(NodeId(7)),
        Some(AdmittedIncarnation { admitted: Epoch(2), incarnation }),
        "a removed member's incarnation is still recorded"
    );
    apply(&mut state, &admit(7, 2)).unwrap();
    assert!(state.is_member(NodeId(7)));
}

#[test]
fn keyspaces_with_equal_replica_counts_share_a_group() {
    let state = bootstrapped(5, vec![keyspace("", 3), keyspace("a/", 2), keyspace("b/", 3), keyspace("c/", 1)]);
    assert_eq!(state.groups().collect::<Vec<_>>(), [(GroupId(0), 3), (GroupId(1), 2), (GroupId(2), 1)]);
    let group = |key: &'static str| {
        let key = Key::new(Bytes::from_static(key.as_bytes())).unwrap();
        state.locate(&key).unwrap().group.0
    };
    assert_eq!([group("x"), group("a/x"), group("b/x"), group("c/x")], [0, 1, 0, 2]);
    for (group, n) in state.groups() {
        for partition in 0..state.partitions() {
            let replicas = nodes(state.replicas(group, PartitionId(partition)).replicas());
            assert_eq!(replicas.len(), usize::from(n));
        }
    }
}

#[test]
fn learned_config_takes_effect_without_affecting_applied_changes() {
    let (mut ahead, mut behind) = (five_members(), five_members());
    apply(&mut ahead, &write_both([1, 2, 4])).unwrap();
    apply(&mut ahead, &step(Step::UseNew)).unwrap();
    let learned = ahead.config_of(G, P);
    assert!(behind.accepts_config(&learned));
    behind.merge_row(ClusterRow::Learned(learned.clone()));
    assert_eq!((behind.config_of(G, P), behind.epoch()), (learned.clone(), ClusterState::BOOTSTRAP_EPOCH));
    behind.merge_row(ClusterRow::Learned(PartitionConfig { epoch: Epoch(2), ..learned.clone() }));
    assert_eq!(behind.config_of(G, P), learned, "the highest epoch wins");
    // The pending change is validated against the applied changes, not against the learned row.
    apply(&mut behind, &write_both([1, 2, 4])).unwrap();
    assert_eq!(behind.config_of(G, P), learned);
    apply(&mut behind, &step(Step::UseNew)).unwrap();
    assert_eq!(behind, ahead, "both nodes end with equal metadata");

    let n = |change: fn(&mut PartitionConfig)| {
        let mut config = learned.clone();
        change(&mut config);
        config
    };
    for forged in [
        n(|config| config.group = GroupId(9)),
        n(|config| config.partition = PartitionId(99)),
        n(|config| config.old.clear()),
        n(|config| config.old[0] = config.old[1]),
        n(|config| config.old[0].generation = Epoch(900)),
        n(|config| config.epoch = ClusterState::BOOTSTRAP_EPOCH),
    ] {
        assert!(!ahead.accepts_config(&forged), "{forged:?}");
    }
}

fn change() -> impl Strategy<Value = Change> {
    let replicas = prop::collection::vec((1u32..7).prop_map(NodeId), 2..4);
    let step = prop_oneof![
        replicas.prop_map(|replicas| Step::WriteBoth { replicas }),
        Just(Step::UseNew),
        Just(Step::Abort),
        (1u32..7, 1u64..9)
            .prop_map(|(node, generation)| Step::Count { node: NodeId(node), generation: Epoch(generation) }),
    ];
    let partition = (0u8..2, 0u16..3, step).prop_map(|(group, partition, step)| PartitionChange {
        group: GroupId(group),
        partition: PartitionId(partition),
        step,
    });
    prop_oneof![
        1 => Just(Change::Nothing),
        2 => (1u32..8, 1u64..4).prop_map(|(id, incarnation)| admit(id, incarnation)),
        1 => (1u32..8).prop_map(|id| Change::Remove { node: NodeId(id) }),
        6 => prop::collection::vec(partition, 1..3).prop_map(Change::Partitions),
    ]
}

proptest! {
    /// Equal epochs mean equal metadata, replicas are on distinct members, and a partition has at most one move in
    /// progress. The metadata recovered from the persisted rows equals the original.
    #[test]
    fn any_sequence_of_changes_yields_valid_metadata(changes in prop::collection::vec(change(), 0..40)) {
        let mut state = bootstrapped(5, vec![keyspace("", 3), keyspace("two/", 2)]);
        let mut rows = ClusterRows::default();
        for change in &changes {
            let (new, _) = state.rows_for(EntryId { term: Term(0), epoch: state.epoch().next() }, state.epoch(), change);
            for row in new {
                rows.merge_row(row.clone());
                state.merge_row(row);
            }
            for (group, n) in state.groups() {
                for partition in 0..3 {
                    let config = state.config_of(group, PartitionId(partition));
                    prop_assert!(config.epoch == ClusterState::BOOTSTRAP_EPOCH || config.is_valid(n));
                    prop_assert!(config.epoch <= state.epoch());
                    for replica in config.old.iter().chain(&config.new) {
                        prop_assert!(state.is_member(replica.node), "every replica must be on a member: {config:?}");
                    }
                }
            }
        }
        let recovered = ClusterState::recover(state.bootstrap().clone(), Shared::new(rows));
        prop_assert_eq!(&recovered, &state);
        let written = postcard::to_vec(&state).unwrap();
        prop_assert_eq!(&postcard::from_bytes::<ClusterState>(&written).unwrap(), &state);
    }
}

#[test]
fn regional_quorum_covers_both_sides_of_a_move() {
    use crate::types::keyspace::Regional::{EachQuorum, LocalOne, LocalQuorum};
    // Nodes 1 and 3 are in region a, 2 and 4 in b, and 5 in c.
    let assign_region =
        |member: Member| Member { region: ["c", "a", "b", "a", "b"][member.id.0 as usize % 5].into(), ..member };
    let members = (1..=5).map(member).map(assign_region).collect();
    let bootstrap = BootstrapConfig::checked(ClusterId(1), members, 16, 3, vec![keyspace("", 3)]).unwrap();
    let mut state = ClusterState::bootstrapped(bootstrap);
    apply(&mut state, &write_both([1, 3, 2])).unwrap();
    apply(&mut state, &step(Step::UseNew)).unwrap();
    let is_quorum = |state: &ClusterState, level, coordinator, is_read, acks: &[u32]| {
        let tally = state.tally((G, P), Need::Regional(level), NodeId(coordinator), is_read);
        tally.map(|tally| tally.is_met_by(acks.iter().copied().map(NodeId)))
    };
    assert_eq!(is_quorum(&state, EachQuorum, 5, false, &[1, 3]), Some(false), "region b has not acked");
    assert_eq!(
        is_quorum(&state, EachQuorum, 5, false, &[1, 3, 2]),
        Some(true),
        "region c has no replicas and needs no ack"
    );
    assert_eq!(
        is_quorum(&state, LocalOne, 5, false, &[1, 3, 2]),
        None,
        "a local level is impossible in a region without replicas"
    );
    assert_eq!(is_quorum(&state, LocalQuorum, 1, false, &[1, 2]), Some(false));
    apply(&mut state, &write_both([1, 4, 5])).unwrap();
    for (level, coordinator, is_read, acks, expected) in [
        (EachQuorum, 1, false, &[1, 3, 2][..], false),
        (EachQuorum, 1, false, &[1, 3, 2, 4], false),
        (EachQuorum, 1, false, &[1, 3, 2, 4, 5], true),
        (LocalQuorum, 1, false, &[1], false),
        (LocalQuorum, 1, false, &[1, 3], true),
        // The old set has no replica in c, so one of its replicas in any region must take part.
        (LocalQuorum, 5, false, &[5], false),
        (LocalQuorum, 5, false, &[5, 2], true),
        (LocalQuorum, 5, true, &[5], false),
        (LocalQuorum, 5, true, &[5, 2], true),
    ] {
        assert_eq!(
            is_quorum(&state, level, coordinator, is_read, acks),
            Some(expected),
            "{level:?} coordinated by node {coordinator}: acks {acks:?}"
        );
    }
}

#[test]
fn stale_proposal_does_not_undo_later_changes() {
    let mut state = five_members();
    let late = [write_both([1, 2, 4]), admit(2, 77)];
    let known = state.epoch();
    apply(&mut state, &late[0]).unwrap();
    apply(&mut state, &step(Step::Abort)).unwrap();
    apply(&mut state, &late[1]).unwrap();
    apply(&mut state, &admit(2, 78)).unwrap();
    for change in late.iter().chain(&[Change::Remove { node: NodeId(2) }]) {
        let next = EntryId { term: Term(0), epoch: state.epoch().next() };
        assert_eq!(state.rows_for(next, known, change).1, Some(ChangeError::Stale), "{change:?}");
    }
    assert!(!format!("{}", ChangeError::Stale).is_empty());
}
