//! Tests of amendments on the metadata alone.

use super::tests::{admit, apply, bootstrapped, keyspace};
use super::*;
use alloc::vec;
use bytes::Bytes;
use core::assert_matches;

const FINALIZE: Amendment = Amendment::Finalize { version: ClusterVersion(2) };

fn amend(state: &mut ClusterState, amendment: Amendment) {
    assert_eq!(state.check_amendment(&amendment, state.epoch()), Ok(()));
    apply(state, &Change::amend(amendment, state.epoch())).unwrap();
}

fn finalized(members: u32) -> ClusterState {
    let mut state = bootstrapped(members, vec![keyspace("", 3)]);
    amend(&mut state, FINALIZE);
    state
}

fn weight(node: u32, weight: u16) -> Amendment {
    Amendment::SetWeight { node: NodeId(node), weight }
}

fn replicas(n: u8) -> Amendment {
    Amendment::SetReplicas { prefix: Bytes::new(), n, regions: BTreeMap::new() }
}

/// Completes every move that the rebalancer plans, and returns the number of replicas on each member.
fn rebalance(state: &mut ClusterState) -> Vec<usize> {
    while let Some(Change::Partitions(mut steps)) = state.plan_moves(64, |_| true) {
        apply(state, &Change::Partitions(steps.clone())).unwrap();
        steps.iter_mut().for_each(|change| change.step = Step::UseNew);
        apply(state, &Change::Partitions(steps)).unwrap();
    }
    let holds = |node, at: PartitionRef| state.replicas(at.group, at.id).replica_on(node).is_some();
    state.members().map(|member| state.each_partition().filter(|at| holds(member.id, *at)).count()).collect()
}

fn confirm(state: &mut ClusterState, nodes: &[u32]) {
    let round = state.reservation().unwrap().round;
    for &node in nodes {
        apply(state, &Change::ConfirmPrefix { node: NodeId(node), round, is_empty: true }).unwrap();
    }
}

#[test]
fn stored_encodings_of_version_2_are_frozen() {
    let mut state = finalized(4);
    let mut encodings = Vec::new();
    let prefix = Bytes::from_static(b"a");
    for amendment in [
        FINALIZE,
        Amendment::SetAddress { node: NodeId(1), address: "h".into() },
        weight(2, 7),
        Amendment::Pause,
        Amendment::Resume,
        Amendment::Abort,
        Amendment::SetLevels { prefix: prefix.clone(), r: 1, w: 2, level: None },
        replicas(2),
        Amendment::AddKeyspace(keyspace("a", 3)),
        Amendment::CancelKeyspace { prefix },
    ] {
        // The variant of the stored payload, the epoch and the amendment.
        encodings.push(alloc::format!("{:x}", crate::types::codec::encode(&(0_u8, Epoch(9), amendment))));
    }
    [weight(2, 7), replicas(2), Amendment::AddKeyspace(keyspace("a", 3))]
        .into_iter()
        .for_each(|one| amend(&mut state, one));
    confirm(&mut state, &[4]);
    encodings.push(alloc::format!("{:x}", crate::types::codec::encode(state.layout())));
    assert_eq!(
        encodings.join(" "),
        "00090002 000901010168 0009020207 000903 000904 000905 0009060161010200 000907000200 000908016101030101000000 \
         0009090161 0202050100010301010000000001020000010207000101016101030101000000050001040000"
    );
    assert_eq!(ClusterState::recover(state.bootstrap().clone(), state.rows().clone()).layout(), state.layout());
    assert_eq!((state.members_len(), state.member_rows().count()), (4, 0), "the layout's row is no member");
    // The last field, `initial_floors`, is optional.
    let current = encodings.last().unwrap();
    let stored = |layout: &str| crate::types::codec::encode(&layout);
    let mut bytes = crate::types::codec::encode(state.rows()).to_vec();
    let at = bytes.windows(stored(current).len()).position(|window| *window == *stored(current)).unwrap();
    bytes.splice(at..at + stored(current).len(), stored(current.strip_suffix("00").unwrap()));
    let rows = crate::types::shared::Shared::new(postcard::from_bytes::<ClusterRows>(&bytes).unwrap());
    assert_eq!(ClusterState::recover(state.bootstrap().clone(), rows).layout(), state.layout());
}

#[test]
fn amendment_is_void_before_finalization_and_after_another_change() {
    let initial = bootstrapped(4, vec![keyspace("", 3)]);
    assert_eq!(initial.check_amendment(&weight(1, 5), initial.epoch()), Err(AmendmentError::NeedsUpgrade));
    let planned_at = finalized(4).epoch();
    for other in
        [Change::amend(weight(2, 0), planned_at), admit(5, 1), Change::Leave { node: NodeId(4), is_lost: false }]
    {
        let mut state = finalized(4);
        apply(&mut state, &other).unwrap();
        assert_eq!(apply(&mut state, &Change::amend(weight(1, 5), planned_at)), Err(ChangeError::Stale), "{other:?}");
        assert_eq!(state.weight(NodeId(1)), ClusterState::DEFAULT_WEIGHT);
    }
}

#[test]
fn replicas_follow_weights_and_counts_as_previewed() {
    let mut state = finalized(4);
    for (amendment, expected) in [
        (weight(4, 0), [16, 16, 16, 0]),
        (weight(4, 100), [12; 4]),
        (replicas(1), [4; 4]),
        (weight(1, 500), [10, 2, 2, 2]),
        (replicas(4), [16; 4]),
    ] {
        let preview = state.preview(&amendment).unwrap();
        amend(&mut state, amendment.clone());
        assert!(!state.is_balanced(), "{amendment:?}");
        assert_eq!(rebalance(&mut state), expected, "{amendment:?}");
        assert_eq!(Vec::from_iter(preview.members.values().map(|(_, after)| *after)), expected, "{amendment:?}");
        assert!(state.is_balanced(), "{amendment:?}");
    }
    for amendment in [weight(1, 0), replicas(5)] {
        assert_matches!(state.preview(&amendment), Err(AmendmentError::TooFewMembers { .. }), "{amendment:?}");
    }
}

#[test]
fn abort_restores_the_replicas_and_holds_until_resumed() {
    for (amendment, expected) in [(weight(4, 0), [16, 16, 16, 0]), (replicas(2), [8; 4]), (replicas(4), [16; 4])] {
        let mut state = finalized(4);
        amend(&mut state, amendment);
        let moves = state.plan_moves(5, |_| true).unwrap();
        apply(&mut state, &moves).unwrap();
        assert_eq!(state.preview(&Amendment::Abort).unwrap().aborted, 5);
        amend(&mut state, Amendment::Abort);
        assert_eq!(rebalance(&mut state), [12; 4]);
        amend(&mut state, Amendment::Resume);
        assert_eq!(rebalance(&mut state), expected);
    }
}

#[test]
fn keyspace_needs_two_rounds_and_a_new_member_restarts_the_round() {
    let mut state = finalized(3);
    let [inside, outside] = ["a1", "b"].map(|key| Key::new(Bytes::from_static(key.as_bytes())).unwrap());
    amend(&mut state, Amendment::AddKeyspace(keyspace("a", 3)));
    assert!(!state.is_fenced(&inside));
    confirm(&mut state, &[1, 2, 3]);
    assert!(state.is_fenced(&inside) && !state.is_fenced(&outside));
    confirm(&mut state, &[1, 2]);
    apply(&mut state, &admit(4, 1)).unwrap();
    confirm(&mut state, &[3, 4]);
    assert_eq!(state.unconfirmed_members(), [1, 2].map(NodeId));
    confirm(&mut state, &[1, 2]);
    assert_eq!([&inside, &outside].map(|key| state.locate_served(key).unwrap().group), [GroupId(1), GroupId(0)]);
}
