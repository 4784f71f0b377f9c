//! Tests of the metadata that keeps the defaults safe.

use super::*;
use crate::types::id::ClusterId;
use crate::types::keyspace::Mode;
use alloc::{format, vec};

fn member(id: u32) -> Member {
    Member::new(NodeId(id), "z", format!("r{id}"))
}

/// Returns a cluster with one chain keyspace, which has as many replicas as a configuration without a count gives it.
fn cluster(size: u8, version: u32) -> ClusterState {
    let n = size.min(3);
    let keyspaces = vec![Keyspace::new("".into(), Mode::Chain, [n, n / 2 + 1, n / 2 + 1])];
    let members = (1..=size.into()).map(member).collect();
    let bootstrap = BootstrapConfig::checked(ClusterId(1), members, 4, n, keyspaces).unwrap();
    let mut state = ClusterState::bootstrapped(bootstrap);
    amend(&mut state, Amendment::Finalize { version: ClusterVersion(version) });
    state
}

/// Applies a change. It and its rows pass through their stored forms.
fn commit(state: &mut ClusterState, change: Change) {
    fn stored<T: Serialize + serde::de::DeserializeOwned>(value: &T) -> T {
        postcard::from_bytes(&crate::types::codec::encode(value)).unwrap()
    }

    let entry = EntryId { epoch: state.epoch().next(), ..state.last_applied() };
    let (rows, error) = state.rows_for(entry, state.epoch(), &stored(&change));
    assert_eq!(error, None, "{change:?}");
    rows.iter().for_each(|row| state.merge_row(stored(row)));
}

fn amend(state: &mut ClusterState, amendment: Amendment) {
    commit(state, Change::amend(amendment, state.epoch()));
}

fn admit(state: &mut ClusterState, id: u32) {
    commit(state, Change::Admit { member: member(id), address: String::new(), incarnation: Incarnation(7) });
}

fn record_minimum(state: &mut ClusterState, id: u32, members: u8) {
    commit(state, chain_minimum_change(state, NodeId(id), members).unwrap());
}

#[test]
fn chain_minimum_is_the_highest_of_any_member() {
    let state = &mut cluster(3, 4);
    assert_eq!(chain_minimum_change(state, NodeId(1), CHAIN_MEMBERS_MIN_DEFAULT), None);
    for id in 1..=3 {
        assert_eq!(chain_members_min(state, 1), 2, "n{id} has not asked for less");
        record_minimum(state, id, 1);
    }
    assert_eq!([1, 2].map(|own| chain_members_min(state, own)), [1, 2]);

    admit(state, 4);
    assert_eq!(chain_members_min(state, 1), 2);
    record_minimum(state, 4, 3);
    assert_eq!(chain_members_min(state, 1), 3);
    commit(state, Change::Remove { node: NodeId(4) });
    assert_eq!(chain_members_min(state, 1), 1);
    record_minimum(state, 2, 2);
    assert_eq!(chain_members_min(state, 1), 2);
}

#[test]
fn chain_minimum_is_a_setting_of_each_node_before_version_4() {
    let state = cluster(3, 3);
    assert_eq!((chain_members_min(&state, 1), chain_minimum_change(&state, NodeId(1), 1)), (1, None));
}

/// Returns a cluster in which a chain has excluded its first two members in turn, and the third is declared lost.
fn chain_without_members() -> (ClusterState, [NodeId; 3]) {
    let mut state = cluster(5, 4);
    let members: [NodeId; 3] = first_chain(&state).serving.try_into().unwrap();
    for node in [members[0], members[1]] {
        let step = PartitionChange { group: GroupId(0), partition: PartitionId(0), step: Step::Out { node } };
        commit(&mut state, Change::Partitions(vec![step]));
    }
    commit(&mut state, Change::Leave { node: members[2], is_lost: true });
    (state, members)
}

fn first_chain(state: &ClusterState) -> ChainMembers {
    state.replicas(GroupId(0), PartitionId(0)).chain()
}

/// Returns the head of the first chain after a forced recovery.
fn recovered_head(mut state: ClusterState, is_up: impl Fn(NodeId) -> bool) -> Option<NodeId> {
    while let Some(change) = state.plan_data_loss(&is_up) {
        commit(&mut state, change);
    }
    first_chain(&state).head()
}

#[test]
fn recovery_waits_for_the_newest_copy_until_it_is_declared_lost() {
    let (mut state, [older, newest, lost]) = chain_without_members();
    let is_up = |node| node != newest && node != lost;
    assert_eq!(recovered_head(state.clone(), is_up), None);
    assert_eq!(Vec::from_iter(state.newest_copy_holders()), [newest]);
    assert_eq!(recovered_head(state.clone(), |_| true), Some(newest));

    commit(&mut state, Change::Leave { node: newest, is_lost: true });
    assert_eq!(recovered_head(state, is_up), Some(older));
}

#[test]
fn chain_without_members_does_not_move_away_from_its_newest_copy() {
    let (mut state, [older, newest, lost]) = chain_without_members();
    admit(&mut state, 6);
    [older, newest].into_iter().for_each(|node| amend(&mut state, Amendment::SetWeight { node, weight: 0 }));
    let is_up = |node| node != lost;
    while let Some(change) = state.plan_moves(64, is_up) {
        commit(&mut state, change);
    }
    assert_eq!(first_chain(&state), ChainMembers::default());
    assert_eq!(recovered_head(state, is_up), Some(newest));
}
