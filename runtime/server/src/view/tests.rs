//! Tests of reachability and partition health as members fail, join and leave.

use super::*;
use quorate_core::cluster::Change;
use quorate_core::types::config::{Founding, Member};
use quorate_core::types::id::{ClusterId, EntryId, Epoch, Incarnation, Term};
use quorate_core::types::keyspace::{Keyspace, Mode};

fn member(id: u32) -> MemberView {
    let (name, host, peer) = (format!("n{id}"), "127.0.0.1".to_owned(), format!("127.0.0.1:{}", 8000 + id));
    MemberView {
        id: NodeId(id),
        name,
        host,
        port: 7000 + id as u16,
        peer,
        peer_port: 8000 + id as u16,
        admin: String::new(),
    }
}

fn cluster() -> Cluster {
    let domain = |id: u32| Member::new(NodeId(id), "z", format!("r{id}"));
    let keyspace = Keyspace::new("".into(), Mode::Lww, [3, 2, 2]);
    let founding = Founding::checked(ClusterId(1), [1, 2, 3].map(domain).to_vec(), 16, 3, vec![keyspace]).unwrap();
    let view = ClusterView::new("test".to_owned(), NodeId(1), founding, [3, 1, 2].map(member).to_vec());
    Cluster::new(view, Arc::new(Metrics::new("0", "0", "0")))
}

fn tell(cluster: &Cluster, ways: &[(u32, PeerState)]) {
    let way = |&(id, state)| (NodeId(id), PeerFigures { state, ..PeerFigures::default() });
    cluster.set_peers(ways.iter().map(way));
}

fn counted(cluster: &Cluster) -> (String, String) {
    let text = cluster.metrics.encode();
    let value = |name: &str| text.lines().find(|line| line.starts_with(name)).unwrap().to_owned();
    (value("quorate_cluster_members{state=\"down\"}"), value("quorate_cluster_failures_tolerated "))
}

#[test]
fn members_come_and_go_and_who_is_new_has_not_been_reached_yet() {
    let cluster = cluster();
    assert!([1, 2, 3].iter().all(|&id| cluster.is_reachable(NodeId(id))));
    tell(&cluster, &[(2, PeerState::Up), (3, PeerState::Silent)]);
    cluster.set_members([1, 2, 3, 9].map(member).to_vec());
    assert!(cluster.is_reachable(NodeId(2)) && !cluster.is_reachable(NodeId(3)));
    assert!(!cluster.is_reachable(NodeId(9)));
    assert_eq!(counted(&cluster).0, "quorate_cluster_members{state=\"down\"} 2");
    tell(&cluster, &[(2, PeerState::Up), (3, PeerState::Down), (9, PeerState::Up)]);
    assert_eq!(cluster.view().members()[3].port, 7009);
    cluster.set_members([1, 2, 3].map(member).to_vec());
    tell(&cluster, &[(2, PeerState::Up), (3, PeerState::Down), (9, PeerState::Down)]);
    assert_eq!(counted(&cluster).0, "quorate_cluster_members{state=\"down\"} 1", "an unknown peer is not counted");
    assert_eq!(counted(&cluster).1, "quorate_cluster_failures_tolerated 0");
}

#[test]
fn a_partition_is_as_well_as_its_worst_keyspace() {
    let cluster = cluster();
    let lost = |cluster: &Cluster| cluster.metrics.health().partitions.lost;
    tell(&cluster, &[(2, PeerState::Up), (3, PeerState::Silent)]);
    assert_eq!((lost(&cluster), counted(&cluster).0.ends_with(" 1")), (0, true));
    tell(&cluster, &[(2, PeerState::Down), (3, PeerState::Silent)]);
    assert_eq!(lost(&cluster), 16);
    assert_eq!(cluster.metrics.health().unreachable(), "n2 (down), n3 (silent)");
    tell(&cluster, &[(2, PeerState::Up), (3, PeerState::Up)]);
    assert_eq!((lost(&cluster), cluster.metrics.health().trouble()), (0, None));
}

#[test]
fn a_member_that_is_away_weakens_the_partitions_that_it_keeps() {
    let members = (1..=5).map(|id| Member::new(NodeId(id), "z", format!("r{id}"))).collect();
    let keyspace = Keyspace::new("".into(), Mode::Lww, [3, 2, 2]);
    let founding = Founding::checked(ClusterId(1), members, 16, 3, vec![keyspace]).unwrap();
    let view = ClusterView::new("test".to_owned(), NodeId(1), founding, (1..=5).map(member).collect());
    let spared = |health: PartitionHealth| (health.failures_tolerated, health.weakest);
    assert_eq!(spared(view.health(|_| true)), (1, 16));
    let kept = view.homes().iter().filter(|homes| homes.contains(&"n5")).count() as u64;
    assert!(kept < 16);
    assert_eq!(spared(view.health(|node| node != NodeId(5))), (0, kept));
}

#[test]
fn a_copy_that_is_not_whole_yet_answers_for_nothing() {
    let cluster = cluster();
    tell(&cluster, &[(2, PeerState::Up), (3, PeerState::Up)]);
    assert_eq!(cluster.metrics.health().partitions.ok, 16);
    let mut state = cluster.view().state.clone();
    let member = Member::new(NodeId(3), "z", "r3".to_owned());
    let change = Change::Admit { member, address: String::new(), incarnation: Incarnation(77) };
    let entry = EntryId { term: Term(1), epoch: Epoch(state.epoch().0 + 1) };
    let (rows, error) = state.rows_of(entry, state.epoch(), &change);
    assert_eq!(error, None);
    rows.into_iter().for_each(|row| state.learn(row));
    cluster.set_state(state);
    let PartitionHealth { ok, quorum, failures_tolerated, .. } = cluster.metrics.health().partitions;
    assert_eq!((ok, quorum, failures_tolerated), (0, 16, 0));
}

#[test]
fn an_address_names_a_member_or_nobody() {
    let view = MemberView::from_address(NodeId(4), "n4 10.0.0.4:7000 cache.example:6379").unwrap();
    assert_eq!((view.name.as_str(), view.host.as_str(), view.port), ("n4", "cache.example", 6379));
    assert_eq!((view.peer.as_str(), view.peer_port), ("10.0.0.4:7000", 7000));
    for wrong in ["", "n4", "n4 10.0.0.4:7000", "n4 10.0.0.4 h:1", "n4 a:1 b:2 c:3 d:4", "n4 a:1 :2", "n4 a:1 b:99999"]
    {
        assert_eq!(MemberView::from_address(NodeId(4), wrong), None, "{wrong}");
    }
}

#[test]
fn a_member_is_not_taken_for_one_that_has_asked_for_its_place_and_is_gone() {
    let cluster = cluster();
    cluster.asks_in(NodeId(3), Incarnation(77), "");
    tell(&cluster, &[(2, PeerState::Up), (3, PeerState::Up)]);
    assert_eq!(cluster.metrics.health().unreachable(), "n3 (blank)");
    cluster.asks_no_more(NodeId(3));
    tell(&cluster, &[(2, PeerState::Up), (3, PeerState::Up)]);
    assert!(cluster.is_reachable(NodeId(3)) && cluster.admitting("n3").is_none());
}

#[test]
fn a_node_reaches_itself_unless_it_stays_out() {
    let cluster = cluster();
    tell(&cluster, &[(1, PeerState::Down)]);
    assert!(cluster.is_reachable(NodeId(1)));
    cluster.set_standing(Standing::Joining);
    assert!(!cluster.is_reachable(NodeId(1)));
    assert_eq!(counted(&cluster).1, "quorate_cluster_failures_tolerated 0");
}
