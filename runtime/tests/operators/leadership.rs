//! Checks the events and metrics that report a crashed Raft leader, and a leader that has lost its followers.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::harness::{ProcessCluster, TIMEOUT, quorate};

fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Waits until one of the nodes in `among` reports itself as leader, and returns its index.
fn leader(machines: &ProcessCluster, among: &[usize]) -> usize {
    let is_leader = |at: &usize| {
        let report: Value = serde_json::from_str(&machines.http_get(*at, "/v1/status")).unwrap();
        report["members"][at]["node"]["leader"] == report["seen_by"]
    };
    let mut leader = None;
    wait_until("a leader is elected", || {
        leader = among.iter().copied().find(is_leader);
        leader.is_some()
    });
    leader.unwrap()
}

#[test]
fn leader_loss_appears_in_follower_events_and_metrics() {
    let mut machines =
        ProcessCluster::start_with(&["n1", "n2", "n3"], |file| file.replace("partitions = 256", "partitions = 16"));
    let first = leader(&machines, &[0, 1, 2]);
    let (name, others) = (format!("n{}", first + 1), [1, 2].map(|next| (first + next) % 3));
    let changes = |machines: &ProcessCluster| machines.metric(others[0], "quorate_config_leader_changes_total");
    wait_until("the followers know the leader", || changes(&machines) > 0.0);
    let before = changes(&machines);
    machines.kill(first);
    wait_until("a new leader is elected", || changes(&machines) > before);
    let events = ["cluster", "events", "--of", "leader", "--admin", &machines.admins[others[0]]];
    let (_, output) = quorate(machines.folder.path(), &events);
    assert!(
        output
            .lines()
            .any(|line| line.contains("leader.lost")
                && line.contains(&format!("no longer sees {name} as the Raft leader"))),
        "{output}"
    );
    let suspicion = format!("quorate_peer_suspicion{{peer=\"{name}\"}}");
    wait_until("gossip suspects the old leader", || machines.metric(others[0], &suspicion) > 0.0);
    for series in [r#"{kind="ping",dir="out"}"#, r#"{kind="ack",dir="in"}"#] {
        wait_until(series, || machines.metric(others[0], &format!("quorate_gossip_messages_total{series}")) > 0.0);
    }
}

#[test]
fn uncommitted_entry_appears_as_commit_lag() {
    // A leader that cannot reach its followers stays leader for this long.
    let mut machines =
        ProcessCluster::start_with(&["n1", "n2", "n3"], |file| file + "\n[timeouts]\nelection = \"2s\"\n");
    let leader = leader(&machines, &[0, 1, 2]);
    let lag = |machines: &ProcessCluster| machines.metric(leader, "quorate_config_commit_lag_entries");
    wait_until("all entries are committed", || lag(&machines) == 0.0);
    machines.kill((leader + 1) % 3);
    machines.kill((leader + 2) % 3);
    machines.send_command(leader, "Q.EPOCH NEXT");
    wait_until("the entry is reported as uncommitted", || lag(&machines) > 0.0);
}
