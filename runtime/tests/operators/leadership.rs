//! Checks the events and metrics that report a crashed Raft leader, and a leader that has lost its followers.

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::harness::{Machines, PATIENCE, quorate};

fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let until = Instant::now() + PATIENCE;
    while !is_so() {
        assert!(Instant::now() < until, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Waits until one of the nodes in `among` reports itself as leader, and returns its index.
fn leader(machines: &Machines, among: &[usize]) -> usize {
    let leads = |at: &usize| {
        let report: Value = serde_json::from_str(&machines.ask(*at, "/v1/status")).unwrap();
        report["members"][at]["node"]["leader"] == report["seen_by"]
    };
    let mut leader = None;
    wait_until("a leader is elected", || {
        leader = among.iter().copied().find(leads);
        leader.is_some()
    });
    leader.unwrap()
}

#[test]
fn a_lost_leader_shows_in_the_events_and_metrics_of_the_others() {
    let mut machines =
        Machines::start_with(&["n1", "n2", "n3"], |file| file.replace("partitions = 256", "partitions = 16"));
    let first = leader(&machines, &[0, 1, 2]);
    let (name, others) = (format!("n{}", first + 1), [1, 2].map(|next| (first + next) % 3));
    let changes = |machines: &Machines| machines.metric(others[0], "quorate_config_leader_changes_total");
    wait_until("the followers know the leader", || changes(&machines) > 0.0);
    let before = changes(&machines);
    machines.kill(first);
    wait_until("a new leader is elected", || changes(&machines) > before);
    let events = ["cluster", "events", "--of", "leader", "--admin", &machines.admins[others[0]]];
    let (_, said) = quorate(machines.folder.path(), &events);
    assert!(
        said.lines().any(|line| line.contains("leader.lost") && line.contains(&format!("{name} no longer leads"))),
        "{said}"
    );
    let suspicion = format!("quorate_peer_suspicion{{peer=\"{name}\"}}");
    wait_until("gossip suspects the old leader", || machines.metric(others[0], &suspicion) > 0.0);
    for series in [r#"{kind="ping",dir="out"}"#, r#"{kind="ack",dir="in"}"#] {
        wait_until(series, || machines.metric(others[0], &format!("quorate_gossip_messages_total{series}")) > 0.0);
    }
}

#[test]
fn an_entry_that_no_majority_has_written_shows_as_lag() {
    // A leader that cannot reach its followers stays leader for this long.
    let mut machines = Machines::start_with(&["n1", "n2", "n3"], |file| file + "\n[timeouts]\nelection = \"2s\"\n");
    let leader = leader(&machines, &[0, 1, 2]);
    let lag = |machines: &Machines| machines.metric(leader, "quorate_config_commit_lag_entries");
    wait_until("all entries are committed", || lag(&machines) == 0.0);
    machines.kill((leader + 1) % 3);
    machines.kill((leader + 2) % 3);
    machines.say(leader, "Q.EPOCH NEXT");
    wait_until("the entry is reported as uncommitted", || lag(&machines) > 0.0);
}
