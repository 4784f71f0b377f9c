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
