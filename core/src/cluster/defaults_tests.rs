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
    assert_eq!(chain_minimum_change(state, NodeId(1), crate::types::config::CHAIN_MEMBERS_MIN_DEFAULT), None);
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

fn mark_default(state: &mut ClusterState) {
    commit(state, default_counts_change(state, NodeId(1), &["".into()]).unwrap());
}

#[test]
fn recorded_settings_have_golden_bytes() {
    let state = &mut cluster(2, 4);
    let changes = [
        ("chain_minimum", chain_minimum_change(state, NodeId(2), 3).unwrap()),
        ("default_counts", default_counts_change(state, NodeId(1), &["".into()]).unwrap()),
    ];
    changes.iter().for_each(|(_, change)| commit(state, change.clone()));

    let changes = changes.map(|(name, change)| (name, crate::types::codec::encode(&change)));
    crate::tests::assert_golden("settings", changes.into_iter().chain([("layout", state.layout().encode())]));
}

fn counts(state: &ClusterState) -> Vec<[u8; 3]> {
    state.keyspaces().iter().map(|keyspace| [keyspace.n, keyspace.r, keyspace.w]).collect()
}

fn one_replica() -> Amendment {
    Amendment::SetReplicas { prefix: "".into(), n: 1, regions: BTreeMap::new() }
}

#[test]
fn default_count_rises_to_three_with_the_change_that_admits_a_member() {
    let state = &mut cluster(1, 4);
    mark_default(state);
    assert_eq!(default_counts_change(state, NodeId(1), &["".into()]), None);
    assert!(!state.has_unconfirmed_single_copies());

    for (id, expected) in [(2, [2, 2, 2]), (3, [3, 2, 2]), (4, [3, 2, 2])] {
        admit(state, id);
        assert_eq!(counts(state), [expected]);
    }
    assert_eq!(state.partitions_below_default_count(), 4);
}

#[test]
fn cluster_that_has_grown_before_version_4_gets_three_replicas() {
    let state = &mut cluster(2, 3);
    admit(state, 3);
    assert_eq!(default_counts_change(state, NodeId(1), &["".into()]), None);
    amend(state, Amendment::Finalize { version: ClusterVersion(4) });
    assert_eq!(default_counts_change(state, NodeId(3), &["".into()]), None, "n3 is no initial member");
    mark_default(state);
    assert_eq!(counts(state), [[3, 2, 2]]);
}

#[test]
fn added_keyspace_grows_with_the_enclosing_one() {
    let state = &mut cluster(1, 4);
    mark_default(state);
    amend(state, Amendment::AddKeyspace(Keyspace::new("new:".into(), Mode::Lww, [1, 1, 1])));
    while let Some(round) = state.reservation().map(|open| open.round) {
        commit(state, Change::ConfirmPrefix { node: NodeId(1), round, is_empty: true });
    }
    admit(state, 2);
    assert_eq!(counts(state), [[2, 2, 2]; 2]);
}

#[test]
fn named_count_stays_when_the_cluster_grows() {
    for (version, is_marked) in [(3, false), (4, false), (4, true)] {
        let state = &mut cluster(1, version);
        if is_marked {
            mark_default(state);
        }
        assert_eq!(state.has_unconfirmed_single_copies(), !is_marked);
        assert!(!state.is_in_effect(&one_replica()));

        amend(state, one_replica());
        assert!(state.is_in_effect(&one_replica()) && !state.has_unconfirmed_single_copies());
        if version < 4 {
            amend(state, Amendment::Finalize { version: ClusterVersion(4) });
        }
        assert_eq!(default_counts_change(state, NodeId(1), &["".into()]), None);
        admit(state, 2);
        assert_eq!(counts(state), [[1, 1, 1]]);
    }
}
