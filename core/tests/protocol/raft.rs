//! Raft tests for the configuration log: committed changes survive leader crashes and network partitions.

use super::harness::{TestCluster, value};
use quorate_core::cluster::{Change, ClusterRow, ClusterState, Entry};
use quorate_core::io::message::{Body, ConfigLogMessage};
use quorate_core::types::config::{Config, Member};
use quorate_core::types::id::{EntryId, Epoch, Incarnation, NodeId, Term};
use quorate_core::types::time::Duration;
use quorate_core::{IdentityStatus, Input};

const SECOND: Duration = Duration::from_secs(1);

/// Returns a distinguishable change: the admission of node `id`.
fn admitting(id: u32, address: &str) -> Change {
    let member = Member::new(NodeId(id), "z", format!("r{id}"));
    Change::Admit { member, address: address.to_owned(), incarnation: Incarnation(u64::from(id)) }
}

fn state(cluster: &TestCluster, id: u32) -> &ClusterState {
    cluster.hosts[&id].node.cluster().unwrap()
}

/// Returns the leader that all of `ids` agree on.
fn leader(cluster: &TestCluster, ids: &[u32]) -> u32 {
    let views: Vec<_> = ids.iter().map(|id| cluster.hosts[id].node.leader()).collect();
    assert!(views.iter().all(|leader| *leader == views[0]), "{views:?}");
    views[0].1.expect("there is a leader").0
}

/// Admits and removes node `id`, which leaves a recognizable row in the cluster state.
fn admit_and_remove(cluster: &mut TestCluster, on: u32, id: u32, address: &str) {
    for change in [admitting(id, address), Change::Remove { node: NodeId(id) }] {
        cluster.propose(on, &change);
        cluster.run_for(Duration::from_millis(150));
    }
}

fn others(all: &[u32], except: u32) -> Vec<u32> {
    all.iter().copied().filter(|&id| id != except).collect()
}

#[test]
fn leader_is_elected_and_all_nodes_apply_committed_changes() {
    for nodes in [1, 3, 5, 7] {
        let mut cluster = TestCluster::with_raft(nodes);
        let all = cluster.ids();
        cluster.run_for(SECOND + SECOND);
        leader(&cluster, &all[..all.len().min(3)]);
        // Any node forwards a proposal to the leader. Non-voters learn of the change when a peer contacts them.
        for (at, &on) in all[..all.len().min(3)].iter().enumerate() {
            cluster.propose(on, &admitting(20 + at as u32, "a"));
            cluster.run_for(SECOND);
        }
        for &id in &all {
            for &peer in all.iter().filter(|&&peer| peer != id) {
                cluster.start_anti_entropy(peer);
            }
            cluster.run_for(SECOND);
            assert_eq!(state(&cluster, id), state(&cluster, 1), "{nodes} nodes");
            assert!(state(&cluster, id).is_member(NodeId(20)), "n{id} of {nodes}");
        }
    }
}

#[test]
fn proposal_reaches_a_leader_that_gets_nothing_from_its_follower() {
    for nodes in [3, 5] {
        let mut cluster = TestCluster::with_raft(nodes);
        cluster.run_for(SECOND + SECOND);
        let all = cluster.ids();
        let leader = leader(&cluster, &all);
        let follower = others(&all, leader)[0];
        cluster.block(follower, leader);
        cluster.lose_connection(follower, leader);

        for _ in 0..8 {
            cluster.run_for(Duration::from_millis(300));
            assert_eq!(cluster.hosts[&follower].node.leader().1, Some(NodeId(leader)));
            cluster.propose(follower, &admitting(20, "a"));
        }
        assert!(state(&cluster, leader).is_member(NodeId(20)), "{nodes} nodes");
    }
}

#[test]
fn committed_entries_survive_leader_crash() {
    let mut cluster = TestCluster::with_raft(3);
    cluster.run_for(SECOND);
    for round in 0..6 {
        let all = [1, 2, 3];
        let first = leader(&cluster, &all);
        admit_and_remove(&mut cluster, first, 10 + round, "a");
        cluster.crash(first);
        cluster.run_for(SECOND);
        let rest = others(&all, first);
        assert_ne!(leader(&cluster, &rest), first);
        admit_and_remove(&mut cluster, rest[0], 30 + round, "b");
        cluster.restart(first);
        cluster.run_for(SECOND);
        for id in all {
            let state = state(&cluster, id);
            let admitted = (0..=round).flat_map(|round| [10 + round, 30 + round]);
            assert!(admitted.into_iter().all(|id| state.member_row(NodeId(id)).is_some()), "n{id}");
        }
    }
}

#[test]
fn leader_transfers_leadership_before_stopping() {
    let mut cluster = TestCluster::with_raft(3);
    cluster.run_for(SECOND);
    let all = cluster.ids();
    for round in 20..24 {
        let first = leader(&cluster, &all);
        cluster.handle(first, Input::HandOver);
        cluster.run_for(Duration::from_millis(50));
        let second = leader(&cluster, &all);
        assert_ne!(second, first);
        cluster.crash(first);
        admit_and_remove(&mut cluster, second, round, "a");
        assert!(state(&cluster, second).member_row(NodeId(round)).is_some(), "the remaining nodes commit changes");
        cluster.restart(first);
        cluster.run_for(SECOND);
    }
    // With no other node up, the leader keeps its role.
    let last = leader(&cluster, &all);
    others(&all, last).into_iter().for_each(|id| cluster.crash(id));
    cluster.handle(last, Input::HandOver);
    cluster.run_for(Duration::from_millis(50));
    assert_eq!(cluster.hosts[&last].node.leader().1, Some(NodeId(last)));
}

#[test]
fn entry_of_isolated_leader_is_never_committed() {
    let mut cluster = TestCluster::with_raft(5);
    cluster.run_for(SECOND);
    let all = cluster.ids();
    let old = leader(&cluster, &all);
    let rest = others(&all, old);
    let before = state(&cluster, old).epoch();
    cluster.partition(&[old], &rest);
    cluster.propose(old, &admitting(20, "uncommitted"));
    cluster.run_for(SECOND + SECOND);
    assert_eq!(state(&cluster, old).epoch(), before);
    assert_eq!(cluster.hosts[&old].node.leader().1, None, "a leader without a majority steps down");
    cluster.propose(leader(&cluster, &rest), &admitting(21, "committed"));
    cluster.run_for(SECOND);
    let term = cluster.hosts[&rest[0]].node.leader().0;
    cluster.heal();
    cluster.run_for(SECOND);
    assert_eq!(cluster.hosts[&old].node.leader().0, term, "the old leader rejoins without raising the term");
    for id in all {
        assert_eq!(
            (state(&cluster, id).is_member(NodeId(20)), state(&cluster, id).is_member(NodeId(21))),
            (false, true)
        );
    }
}

#[test]
fn node_behind_compacted_log_catches_up_from_snapshot() {
    // Cases: a voter, a former leader with an unreplicated entry, and a non-voter.
    for (nodes, is_voter, has_led) in [(3, true, false), (3, true, true), (4, false, false)] {
        let mut cluster = TestCluster::with_raft(nodes);
        cluster.run_for(SECOND);
        let voters: Vec<u32> = state(&cluster, 1).voters().iter().map(|voter| voter.node.0).collect();
        let all = cluster.ids();
        let mut first = leader(&cluster, &voters);
        let follows = |id: &u32| *id != first && voters.contains(id) == is_voter;
        let away = if has_led { first } else { all.iter().copied().find(follows).unwrap() };
        if has_led {
            cluster.partition(&[away], &others(&all, away));
            cluster.propose(away, &admitting(99, "uncommitted"));
            cluster.run_for(Duration::from_millis(20));
        }
        cluster.crash(away);
        cluster.heal();
        if has_led {
            cluster.run_for(SECOND + SECOND);
            first = leader(&cluster, &others(&all, away));
        }
        for id in 20..26 {
            admit_and_remove(&mut cluster, first, id, &"x".repeat(300_000));
        }
        cluster.restart(away);
        cluster.run_for(SECOND + SECOND);
        cluster.start_anti_entropy(first);
        cluster.run_for(SECOND);
        assert_eq!(state(&cluster, away), state(&cluster, first));
        assert!(!state(&cluster, away).is_member(NodeId(99)));
        // It continues to follow the log after the snapshot.
        admit_and_remove(&mut cluster, first, 30, "a");
        cluster.run_for(SECOND);
        cluster.start_anti_entropy(first);
        cluster.run_for(SECOND);
        cluster.crash(away);
        cluster.restart(away);
        cluster.settle();
        assert_eq!(state(&cluster, away), state(&cluster, first));
    }
}

/// Section 7 of the Raft paper.
#[test]
fn snapshot_discards_conflicting_log_suffix() {
    let mut cluster = TestCluster::with_raft(3);
    cluster.run_for(SECOND);
    let deposed = leader(&cluster, &[1, 2, 3]);
    let rest = others(&[1, 2, 3], deposed);
    cluster.partition(&[deposed], &rest);
    (20..30).for_each(|id| cluster.propose(deposed, &admitting(id, "uncommitted")));
    cluster.run_for(SECOND + SECOND);
    let committed = state(&cluster, rest[0]).clone();
    let behind = |cluster: &TestCluster| {
        let facts = quorate_core::storage::store::facts(&cluster.hosts[&deposed].disk).unwrap();
        facts.entries.range(committed.epoch().next()..).count()
    };
    assert!(behind(&cluster) > 0, "the deposed leader has entries beyond the committed index");
    let (read, rows) = (committed.last_applied(), committed.snapshot().collect());
    cluster.inject(rest[0], deposed, Body::ConfigLog(ConfigLogMessage::State { read, rows }));
    assert_eq!((state(&cluster, deposed), behind(&cluster)), (&committed, 0));
}

#[test]
fn vote_and_acknowledged_entries_survive_crash() {
    // Delay one voter's writes. It must acknowledge nothing that is not on its disk.
    let mut cluster = TestCluster::with_raft(3);
    cluster.run_for(SECOND);
    let first = leader(&cluster, &[1, 2, 3]);
    let [slow, victim] = others(&[1, 2, 3], first)[..] else { panic!() };
    cluster.hosts.get_mut(&slow).unwrap().is_storage_stalled = true;
    cluster.crash(victim);
    let before = state(&cluster, first).epoch();
    cluster.propose(first, &admitting(20, "a"));
    cluster.run_for(Duration::from_millis(200));
    assert_eq!(state(&cluster, first).epoch(), before, "the entry is on two of three voters, but durable on only one");
    cluster.hosts.get_mut(&slow).unwrap().is_storage_stalled = false;
    cluster.release_storage(slow);
    cluster.run_for(SECOND);
    assert!(state(&cluster, first).is_member(NodeId(20)));
    cluster.crash(first);
    cluster.restart(victim);
    cluster.run_for(SECOND + SECOND);
    assert!(state(&cluster, victim).is_member(NodeId(20)), "the new leader has the committed entry");
}

#[test]
fn wiped_node_votes_again_after_readmission() {
    let mut cluster = TestCluster::with_raft(3);
    cluster.run_for(SECOND);
    let wiped_node = others(&[1, 2, 3], leader(&cluster, &[1, 2, 3]))[0];
    let rest = others(&[1, 2, 3], wiped_node);
    cluster.crash(wiped_node);
    cluster.restart_wiped(wiped_node, 777);
    cluster.run_for(SECOND);
    assert_eq!(cluster.hosts[&wiped_node].node.standing(), IdentityStatus::Joining);
    let incarnation = cluster.hosts[&wiped_node].node.sender().unwrap().incarnation;
    let member = Member::new(NodeId(wiped_node), "z", format!("r{wiped_node}"));
    cluster.propose(rest[0], &Change::Admit { member, address: String::new(), incarnation });
    cluster.run_for(Duration::from_secs(12));
    assert_eq!(cluster.hosts[&wiped_node].node.standing(), IdentityStatus::Member);
    let voters = state(&cluster, rest[0]).voters();
    let voter = voters.iter().find(|voter| voter.node.0 == wiped_node).expect("the node is a voter again");
    assert!(voter.admitted > Epoch(1));
    // The cluster now tolerates the failure of another voter.
    cluster.crash(rest[0]);
    cluster.run_for(SECOND);
    leader(&cluster, &[wiped_node, rest[1]]);
}

#[test]
fn wiped_replica_is_rebuilt_and_counts_toward_quorums() {
    for k in ["plain", "reg/x", "sib/x"] {
        // The last read must not wait for a replica that has crashed.
        let mut cluster = TestCluster::with(5, Config { has_partial_reads: false, ..Config::default() });
        cluster.run_for(SECOND);
        let replicas = cluster.replicas(k);
        let wiped_node = replicas[2];
        // One replica misses the write, and the replica that will be wiped has it.
        cluster.partition(&[replicas[1]], &[replicas[0], wiped_node]);
        cluster.put(replicas[0], k, "a");
        cluster.drop_in_flight();
        cluster.crash(wiped_node);
        cluster.heal();
        cluster.restart_wiped(wiped_node, 777);
        cluster.run_for(SECOND);
        let incarnation = cluster.hosts[&wiped_node].node.sender().unwrap().incarnation;
        let member = Member::new(NodeId(wiped_node), "z", format!("r{wiped_node}"));
        cluster.propose(replicas[0], &Change::Admit { member, address: String::new(), incarnation });
        cluster.run_for(Duration::from_secs(30));
        assert_eq!(cluster.hosts[&wiped_node].node.rebuilding_partitions(), 0, "{k}");
        assert!(cluster.stored_record(wiped_node, k).is_some(), "{k}");
        // The rebuilt replica has the write, so it forms a correct quorum with the replica that may have missed it.
        cluster.crash(replicas[0]);
        cluster.run_for(SECOND);
        assert_eq!(value(&cluster.get(wiped_node, k)), "a", "{k}");
    }
}

#[test]
fn rebuild_does_not_complete_with_too_few_sources() {
    let mut cluster = TestCluster::with_raft(5);
    cluster.run_for(SECOND);
    let replicas = cluster.replicas("reg/x");
    cluster.put(replicas[0], "reg/x", "a");
    replicas[1..].iter().for_each(|&wiped_node| cluster.crash(wiped_node));
    for (&wiped_node, lineage) in replicas[1..].iter().zip(777..) {
        cluster.restart_wiped(wiped_node, lineage);
        cluster.run_for(SECOND);
        let incarnation = cluster.hosts[&wiped_node].node.sender().unwrap().incarnation;
        let member = Member::new(NodeId(wiped_node), "z", format!("r{wiped_node}"));
        cluster.propose(replicas[0], &Change::Admit { member, address: String::new(), incarnation });
        cluster.run_for(Duration::from_millis(100));
    }
    cluster.run_for(Duration::from_secs(30));
    // Only one of three replicas is left, and it may have missed writes.
    replicas[1..].iter().for_each(|replica| assert!(cluster.hosts[replica].node.rebuilding_partitions() > 0));
}

#[test]
fn leader_removed_from_voters_steps_down() {
    let mut cluster = TestCluster::with_raft(5);
    cluster.run_for(SECOND);
    let all = cluster.ids();
    let old = leader(&cluster, &all);
    let rest: Vec<_> = state(&cluster, old).voters().iter().filter(|voter| voter.node.0 != old).copied().collect();
    cluster.propose(old, &Change::Voters(rest));
    cluster.run_for(Duration::from_millis(100));
    assert_eq!(cluster.hosts[&old].node.leader().1, None);
    cluster.run_for(SECOND + SECOND);
    // It is added to the voter set again, as a follower.
    assert_ne!(leader(&cluster, &all), old);
    assert!(state(&cluster, old).voters().iter().any(|voter| voter.node.0 == old));
}

#[test]
fn departing_leader_transfers_leadership_and_preserves_majority() {
    for nodes in [4, 5, 6] {
        let mut cluster = TestCluster::with_raft(nodes);
        cluster.run_for(SECOND);
        let voter = state(&cluster, 1).voters()[0].node.0;
        let old = leader(&cluster, &[voter]);
        cluster.delivered.clear();
        cluster.propose(old, &Change::Leave { node: NodeId(old), is_lost: false });
        let has_left = |_: &u32| {
            cluster.run_for(Duration::from_millis(10));
            !state(&cluster, old).is_member(NodeId(old))
        };
        (0..3_000).find(has_left).expect("the node leaves the cluster");
        assert!(cluster.delivered.iter().any(|kind| kind.name() == "TimeoutNow"));
        // Crash the next leader at that very moment.
        let rest: Vec<u32> = others(&cluster.ids(), old);
        let (term, next) = cluster.hosts[&rest[0]].node.leader();
        assert!(term > Term(0) && next != Some(NodeId(old)));
        cluster.crash(old);
        let lost = next.map_or(rest[0], |next| next.0);
        cluster.crash(lost);
        cluster.run_for(SECOND + SECOND);
        let on = others(&rest, lost)[0];
        cluster.propose(on, &admitting(20, "a"));
        cluster.run_for(SECOND);
        assert!(state(&cluster, on).is_member(NodeId(20)), "{nodes} nodes");
    }
}

#[test]
fn node_missing_committed_entry_is_not_elected() {
    let mut cluster = TestCluster::with_raft(3);
    cluster.run_for(SECOND);
    let all = cluster.ids();
    for id in 20..30 {
        let old = leader(&cluster, &all);
        let rest = others(&all, old);
        cluster.partition(&[rest[0]], &[old, rest[1]]);
        cluster.propose(old, &admitting(id, "a"));
        cluster.run_for(Duration::from_millis(100));
        cluster.crash(old);
        cluster.heal();
        cluster.run_for(SECOND + SECOND);
        rest.iter().for_each(|&on| {
            assert!(state(&cluster, on).is_member(NodeId(id)), "n{on} must know that n{id} was admitted")
        });
        cluster.propose(leader(&cluster, &rest), &Change::Remove { node: NodeId(id) });
        cluster.run_for(SECOND);
        cluster.restart(old);
        cluster.run_for(SECOND + SECOND);
    }
}

#[test]
fn proposal_without_leader_is_not_forwarded_in_a_loop() {
    let mut cluster = TestCluster::with_raft(5);
    cluster.run_for(SECOND);
    let all = cluster.ids();
    all[..3].iter().for_each(|&id| cluster.crash(id));
    cluster.run_for(SECOND + SECOND);
    cluster.delivered.clear();
    (0..20).for_each(|_| cluster.propose(5, &Change::Nothing));
    let proposals = cluster.delivered.iter().filter(|kind| kind.name() == "Propose").count();
    assert!((1..=20).contains(&proposals), "each proposal is forwarded at most once, got {proposals} messages");
}

#[test]
fn duplicate_ack_causes_no_retransmission() {
    let mut cluster = TestCluster::with_raft(3);
    cluster.run_for(SECOND);
    let first = leader(&cluster, &[1, 2, 3]);
    let [late, other] = others(&[1, 2, 3], first)[..] else { panic!() };
    cluster.propose(first, &Change::Nothing);
    cluster.partition(&[late], &[other]);
    // The ack for one entry is duplicated many times while the next entry is being sent.
    cluster.hosts.get_mut(&late).unwrap().is_storage_stalled = true;
    cluster.propose(first, &admitting(20, "a"));
    let up_to = Epoch(state(&cluster, first).epoch().0 - 1);
    let term = cluster.hosts[&first].node.leader().0;
    let duplicate_ack = Body::ConfigLog(ConfigLogMessage::Appended { term, is_fitting: true, up_to });
    cluster.delivered.clear();
    (0..100).for_each(|_| cluster.inject(late, first, duplicate_ack.clone()));
    let appends = cluster.delivered.iter().filter(|kind| kind.name() == "Append").count();
    assert!(appends <= 1, "{appends}");
}

#[test]
fn old_term_entry_is_not_committed_by_majority_alone() {
    let mut cluster = TestCluster::with_raft(5);
    cluster.run_for(SECOND);
    let all = cluster.ids();
    let first = leader(&cluster, &all);
    let rest = others(&all, first);
    let before = state(&cluster, first).epoch();
    // One voter gets an uncommitted entry and is the only one that can be elected next.
    cluster.partition(&[first], &rest[1..]);
    cluster.propose(first, &admitting(20, "a"));
    cluster.crash(first);
    cluster.heal();
    cluster.dropped_kind = Some("Append");
    while cluster.hosts[&rest[0]].node.leader().1 != Some(NodeId(rest[0])) {
        cluster.run_for(Duration::from_millis(10));
    }
    let term = cluster.hosts[&rest[0]].node.leader().0;
    let up_to = before.next();
    for &voter in &rest[1..] {
        let ack = ConfigLogMessage::Appended { term, is_fitting: true, up_to };
        cluster.inject(voter, rest[0], Body::ConfigLog(ack));
    }
    assert_eq!(state(&cluster, rest[0]).epoch(), before, "a node with a later entry could still be elected");
}

#[test]
fn vote_rejection_carries_voters_current_term() {
    let mut cluster = TestCluster::with_raft(3);
    cluster.run_for(SECOND);
    let first = leader(&cluster, &[1, 2, 3]);
    let [behind, gone] = others(&[1, 2, 3], first)[..] else { panic!() };
    // The node with the longest log is in an old term and cannot replicate its entry.
    cluster.partition(&[first], &[behind, gone]);
    cluster.propose(first, &admitting(20, "a"));
    cluster.crash(gone);
    cluster.run_for(SECOND);
    // A candidate gets the other node's vote in a later term, and crashes.
    let term = Term(cluster.hosts[&behind].node.leader().0.0 + 1);
    let last = EntryId { term, epoch: Epoch(100) };
    cluster.inject(
        gone,
        behind,
        Body::ConfigLog(ConfigLogMessage::RequestVote { term, last, pre_vote: false, is_called: false }),
    );
    cluster.run_for(SECOND);
    cluster.heal();
    cluster.run_for(SECOND + SECOND);
    assert_eq!(leader(&cluster, &[first, behind]), first, "only the node with the longer log can be elected");
}

#[test]
fn lagging_node_catches_up_from_unknown_incarnation() {
    let mut cluster = TestCluster::with_raft(5);
    cluster.run_for(SECOND);
    let all = cluster.ids();
    let first = leader(&cluster, &all);
    let [wiped_node, behind, ..] = others(&all, first)[..] else { panic!() };
    cluster.partition(&[behind], &others(&all, behind));
    cluster.crash(wiped_node);
    cluster.restart_wiped(wiped_node, 777);
    cluster.run_for(SECOND);
    let incarnation = cluster.hosts[&wiped_node].node.sender().unwrap().incarnation;
    let member = Member::new(NodeId(wiped_node), "z", format!("r{wiped_node}"));
    cluster.propose(first, &Change::Admit { member, address: String::new(), incarnation });
    cluster.run_for(SECOND + SECOND);
    // Only the readmitted node is reachable.
    cluster.heal();
    cluster.partition(&[behind], &others(&others(&all, behind), wiped_node));
    cluster.run_for(Duration::from_secs(20));
    assert_eq!(
        state(&cluster, behind).admitted_incarnation(NodeId(wiped_node)),
        state(&cluster, first).admitted_incarnation(NodeId(wiped_node))
    );
}

#[test]
fn snapshot_is_installed_despite_many_pending_writes() {
    let mut cluster = TestCluster::with_raft(3);
    cluster.run_for(Duration::from_secs(2));
    let last_read = |cluster: &TestCluster| cluster.hosts[&3].node.cluster().unwrap().last_applied();
    let EntryId { term, epoch: after } = last_read(&cluster);
    let term = Term(term.0 + 1);
    cluster.hosts.get_mut(&3).unwrap().is_storage_stalled = true;
    let entries = vec![Entry { term, known: after, change: Change::Nothing }; 1_100];
    cluster.inject(1, 3, Body::ConfigLog(ConfigLogMessage::Entries { after, entries }));
    let read = EntryId { term, epoch: Epoch(2_000) };
    cluster.inject(1, 3, Body::ConfigLog(ConfigLogMessage::State { read, rows: vec![ClusterRow::Applied(read)] }));
    cluster.release_storage(3);
    assert_eq!(last_read(&cluster), read);
}

#[test]
fn dead_voters_are_replaced_one_after_another() {
    let mut cluster = TestCluster::with(5, Config { voters_max: 3, ..Config::default() });
    cluster.run_for(Duration::from_secs(10));
    let mut alive = cluster.ids();
    for _ in 0..2 {
        let voters = |cluster: &TestCluster, seen_by| -> Vec<u32> {
            state(cluster, seen_by).voters().iter().map(|voter| voter.node.0).collect()
        };
        let dead = voters(&cluster, alive[0])[0];
        cluster.crash(dead);
        alive = others(&alive, dead);
        cluster.run_for(Duration::from_secs(20));
        assert!(voters(&cluster, alive[0]).contains(&dead), "a restart changes nothing");
        cluster.run_for(Duration::from_secs(30));
        let after = voters(&cluster, alive[0]);
        assert!(after.len() == 3 && after.iter().all(|id| alive.contains(id)), "{after:?}");
    }
    leader(&cluster, &alive);
}
