//! Tests of read leases: with different `lease` and `election_timeout` settings, and during moves.

use super::harness::{TestCluster, get, key, put, value};
use quorate_core::Input;
use quorate_core::cluster::{Change, PartitionChange, Step};
use quorate_core::io::message::{Body, ConfigLogMessage};
use quorate_core::types::config::{Config, Member};
use quorate_core::types::id::{Epoch, NodeId, PartitionId};
use quorate_core::types::time::Duration;
use std::collections::VecDeque;

const KEY: &str = "cas/k";

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn settings(lease_millis: u64, election_millis: u64) -> Config {
    Config { lease: millis(lease_millis), election_timeout: millis(election_millis), ..Config::default() }
}

fn leased() -> Config {
    settings(250, 300)
}

/// Starts three nodes with equal settings and writes `KEY`. Returns the cluster and the node IDs, leader first.
fn started(config: Config) -> (TestCluster, [u32; 3]) {
    let mut cluster = TestCluster::with(3, config);
    cluster.run_for(millis(10_000));
    cluster.put(1, KEY, "old");
    let first = leader(&cluster, 1);
    (cluster, [first, first % 3 + 1, (first + 1) % 3 + 1])
}

fn leader(cluster: &TestCluster, seen_by: u32) -> u32 {
    cluster.hosts[&seen_by].node.leader().1.expect("there is a leader").0
}

fn reconfigure(cluster: &mut TestCluster, id: u32, config: Config) {
    cluster.crash(id);
    cluster.restart_with(id, config);
    cluster.run_for(millis(100));
}

/// Reads until the node would have a lease. Returns whether the last read was answered without asking other replicas.
fn reads_under_lease(cluster: &mut TestCluster, id: u32) -> bool {
    for _ in 0..5 {
        cluster.submit(id, get(KEY));
        cluster.run_for(millis(100));
    }
    cluster.delivered.clear();
    assert_eq!(value(&cluster.get(id, KEY)), "old");
    cluster.delivered.iter().all(|kind| kind.name() != "Confirm")
}

/// Isolates `reader`, overwrites the key through `writer`, and checks that `reader` does not return the old value.
fn assert_no_stale_read(cluster: &mut TestCluster, reader: u32, writer: u32) {
    for other in cluster.ids().into_iter().filter(|other| *other != reader) {
        cluster.partition(&[reader], &[other]);
        cluster.lose_connection(other, reader);
    }
    let is_written = (0..400).any(|_| {
        let call = cluster.submit(writer, put(KEY, "new"));
        cluster.run_for(millis(100));
        cluster.responses.get(&call).is_some_and(|answer| value(answer) == "Stored")
    });
    assert!(is_written, "the other replicas continue without the reader");
    assert_ne!(cluster.execute(reader, get(KEY)).as_ref().map(value).as_deref(), Some("old"));
}

/// Adds a fourth node while every node reads, each from its own start time. Returns whether the moves complete.
fn rebalances_under_reads(config: Config, reads_start_after: [u64; 3]) -> bool {
    let (mut cluster, [leader, ..]) = started(config);
    cluster.add(4, 904);
    let incarnation = cluster.hosts[&4].node.sender().unwrap().incarnation;
    let member = Member::new(NodeId(4), "z", "r4");
    cluster.propose(leader, &Change::Admit { member, address: String::new(), incarnation });
    for elapsed in (0..20_000).step_by(50) {
        for (id, start) in (1..).zip(reads_start_after) {
            if elapsed >= start {
                for key in 0..4 {
                    cluster.submit(id, get(&format!("cas/{key}")));
                }
            }
        }
        cluster.run_for(millis(50));
    }
    let state = cluster.hosts[&leader].node.cluster().unwrap();
    state.is_member(NodeId(4)) && state.is_balanced()
}

#[test]
#[ignore = "slow"]
fn moves_complete_whenever_the_old_members_begin_to_read() {
    for start in (0..3_000).step_by(200) {
        assert!(rebalances_under_reads(leased(), [0, start, start]), "reads from {start} ms");
    }
}

#[test]
fn moves_complete_under_reads_if_a_lease_is_much_shorter_than_the_election_timeout() {
    for (lease, election) in [(250, 1_000), (50, 300)] {
        assert!(rebalances_under_reads(settings(lease, election), [0; 3]), "lease {lease} ms, election {election} ms");
    }
}

#[test]
fn waiting_exclusion_also_keeps_a_member_without_a_lease_from_getting_one() {
    let (mut cluster, [leader, holder, other]) = started(settings(1_000, 1_000));
    assert!(reads_under_lease(&mut cluster, holder));
    let group = cluster.hosts[&leader].node.cluster().unwrap().locate(&key(KEY)).unwrap().group;
    let exclude = |partition, node| PartitionChange {
        group,
        partition: PartitionId(partition),
        step: Step::Out { node: NodeId(node) },
    };
    cluster.propose(leader, &Change::Partitions(vec![exclude(0, holder), exclude(1, other)]));
    assert!(!reads_under_lease(&mut cluster, other));

    // Nobody repeats the proposal, so the block ends.
    cluster.run_for(millis(3_000));
    assert!(reads_under_lease(&mut cluster, other));
}

#[test]
fn longer_lease_on_a_reader_gives_no_stale_read() {
    let (mut cluster, [leader, reader, _]) = started(leased());
    reconfigure(&mut cluster, reader, settings(30_000, 300));
    reads_under_lease(&mut cluster, reader);
    assert_no_stale_read(&mut cluster, reader, leader);
}

#[test]
fn leader_with_a_shorter_lease_or_none_gives_no_stale_read() {
    for lease in [0, 250] {
        let (mut cluster, [leader, reader, other]) = started(settings(lease, 300));
        [reader, other].into_iter().for_each(|id| reconfigure(&mut cluster, id, settings(5_000, 300)));
        reads_under_lease(&mut cluster, reader);
        assert_no_stale_read(&mut cluster, reader, leader);
    }
}

#[test]
fn voters_with_a_shorter_election_timeout_give_no_stale_read() {
    let (mut cluster, [leader, second, third]) = started(settings(250, 3_000));
    reads_under_lease(&mut cluster, leader);
    // The leader still relies on their last heartbeat replies.
    [second, third].into_iter().for_each(|id| reconfigure(&mut cluster, id, settings(250, 300)));
    cluster.partition(&[leader], &[second, third]);
    // Reads keep asking for a lease while the others elect a leader and evict this one.
    [second, third].into_iter().for_each(|id| cluster.lose_connection(id, leader));
    let is_written = (0..100).any(|_| {
        cluster.submit(leader, get(KEY));
        let call = cluster.submit(second, put(KEY, "new"));
        cluster.run_for(millis(50));
        cluster.responses.get(&call).is_some_and(|answer| value(answer) == "Stored")
    });
    assert!(is_written);
    assert_ne!(cluster.execute(leader, get(KEY)).as_ref().map(value).as_deref(), Some("old"));
}

#[test]
fn candidate_with_a_shorter_lease_is_not_elected_while_a_lease_is_valid() {
    let config = settings(5_000, 300);
    let (mut cluster, [leader, voter, candidate]) = started(config.clone());
    // The leader never learns of the new settings.
    cluster.crash(candidate);
    cluster.partition(&[leader], &[candidate]);
    cluster.run_for(config.lease_horizon());
    cluster.restart_with(candidate, settings(50, 50));
    assert!(reads_under_lease(&mut cluster, leader));
    assert_no_stale_read(&mut cluster, leader, voter);
}

#[test]
fn leadership_moves_to_a_voter_with_other_settings_only_after_leases_expire() {
    let (mut cluster, [first, second, third]) = started(settings(5_000, 300));
    assert!(reads_under_lease(&mut cluster, first));
    [second, third].into_iter().for_each(|id| reconfigure(&mut cluster, id, leased()));
    let mut hand_over = |after| {
        cluster.run_for(after);
        cluster.handle(first, Input::HandOver);
        cluster.run_for(millis(100));
        leader(&cluster, second)
    };
    assert_eq!(hand_over(millis(500)), first);
    assert_ne!(hand_over(millis(6_000)), first);
}

#[test]
fn voter_set_with_other_settings_changes_only_after_leases_expire() {
    let (mut cluster, [leader, second, _]) = started(settings(5_000, 300));
    assert!(reads_under_lease(&mut cluster, leader));
    reconfigure(&mut cluster, second, leased());
    for id in [4, 5] {
        cluster.add(id, 900 + u64::from(id));
        let incarnation = cluster.hosts[&id].node.sender().unwrap().incarnation;
        let member = Member::new(NodeId(id), "z", format!("r{id}"));
        cluster.propose(leader, &Change::Admit { member, address: String::new(), incarnation });
    }
    let mut voters_after = |time| {
        cluster.run_for(time);
        cluster.hosts[&leader].node.cluster().unwrap().voters().len()
    };
    assert_eq!(voters_after(millis(3_000)), 3);
    assert_eq!(voters_after(millis(5_000)), 5);
}

#[test]
fn lease_from_a_leader_that_does_not_compare_settings_is_ignored() {
    let (mut cluster, [leader, reader, _]) = started(leased());
    reconfigure(&mut cluster, reader, settings(30_000, 300));
    cluster.pause(leader);
    cluster.submit(reader, get(KEY));
    cluster.run_for(millis(100));
    let request = cluster.queued_inputs(leader).iter().find_map(|input| match input {
        Input::Message { message, .. } => match message.body {
            Body::ConfigLog(ConfigLogMessage::AskLease { name }) => Some(name),
            _ => None,
        },
        _ => None,
    });
    let name = request.expect("the reader asks for a lease");
    cluster.resume(leader);
    cluster.inject(leader, reader, Body::ConfigLog(ConfigLogMessage::Lease { name, since: Epoch(0) }));
    assert!(!reads_under_lease(&mut cluster, reader));
}

#[test]
fn leases_stop_while_a_voter_differs_and_resume_when_it_is_equal_again() {
    let (mut cluster, [leader, reader, other]) = started(leased());
    for different in [settings(1_000, 300), settings(250, 400)] {
        assert!(reads_under_lease(&mut cluster, reader));
        reconfigure(&mut cluster, other, different);
        assert!(!reads_under_lease(&mut cluster, reader));
        assert_eq!(cluster.hosts[&leader].node.members_with_other_lease_settings(), [NodeId(other)]);
        reconfigure(&mut cluster, other, leased());
    }
    assert!(reads_under_lease(&mut cluster, reader));
}

/// Starts five nodes, of which three are voters. Returns a key that holds "old", and a non-voter replica of it.
fn with_non_voter_replica() -> (TestCluster, String, u32) {
    let mut cluster = TestCluster::with(5, Config { voters_max: 3, ..leased() });
    cluster.run_for(millis(10_000));
    let state = cluster.hosts[&1].node.cluster().unwrap();
    let reader = (1..=5).find(|&id| state.voters().iter().all(|voter| voter.node != NodeId(id))).unwrap();
    let key = (0..).map(|number| format!("cas/{number}")).find(|key| cluster.replicas(key).contains(&reader)).unwrap();
    cluster.put(1, &key, "old");
    (cluster, key, reader)
}

#[test]
fn non_voter_reads_under_a_lease() {
    let (mut cluster, key, reader) = with_non_voter_replica();
    for _ in 0..2 {
        for _ in 0..30 {
            cluster.submit(reader, get(&key));
            cluster.run_for(millis(100));
        }
        cluster.delivered.clear();
        for _ in 0..10 {
            assert_eq!(value(&cluster.get(reader, &key)), "old");
            cluster.run_for(millis(100));
        }
        let count = |name| cluster.delivered.iter().filter(|kind| kind.name() == name).count();
        assert_eq!(count("Confirm"), 0);
        assert_eq!(count("AskLease"), count("Lease"), "only the leader is asked");
        // The second round must find the new leader.
        let voter = cluster.hosts[&reader].node.cluster().unwrap().voters()[0].node.0;
        let leader = leader(&cluster, voter);
        cluster.handle(leader, Input::HandOver);
    }
}

#[test]
fn grants_that_arrive_after_the_next_request_keep_reads_local() {
    let (mut cluster, [_, reader, _]) = started(leased());
    let is_grant = |_, body: &Body| matches!(body, Body::ConfigLog(ConfigLogMessage::Lease { .. }));
    cluster.hold(is_grant);
    let mut delayed = VecDeque::new();
    for step in 0..300 {
        if step == 100 {
            cluster.delivered.clear();
        }
        cluster.submit(reader, get(KEY));
        cluster.run_for(millis(10));
        delayed.push_back(std::mem::take(&mut cluster.held));
        // Each grant takes 120 ms, which is more than the interval between requests.
        if delayed.len() > 12 {
            for (from, to, message) in delayed.pop_front().unwrap() {
                cluster.receive(to, from, message);
            }
        }
    }
    assert!(cluster.delivered.iter().all(|kind| kind.name() != "Confirm"));
}
