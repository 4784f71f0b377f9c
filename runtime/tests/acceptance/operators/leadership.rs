//! Checks the events and metrics that report a crashed Raft leader, and a leader that has lost its followers.

use super::{configure, start, start_with};
use crate::support::{Cluster, eventually, wait_until};

/// Waits until one of the nodes in `among` reports itself as leader, and returns its index.
fn leader(cluster: &Cluster, among: &[usize]) -> usize {
    let is_leader = |at: &usize| {
        let report = cluster[*at].json("/v1/status");
        report["members"][at]["node"]["leader"] == report["seen_by"]
    };
    eventually("a leader is elected", || among.iter().copied().find(is_leader))
}

#[test]
fn leader_loss_appears_in_follower_events_and_metrics() {
    let mut cluster = start(3);
    let first = leader(&cluster, &[0, 1, 2]);
    let (name, others) = (format!("n{}", first + 1), [1, 2].map(|next| (first + next) % 3));
    let changes = |cluster: &Cluster| cluster[others[0]].metric("quorate_config_leader_changes_total");
    wait_until("the followers know the leader", || changes(&cluster) > 0.0);
    let before = changes(&cluster);
    cluster[first].kill();
    wait_until("a new leader is elected", || changes(&cluster) > before);
    let (_, output) = cluster[others[0]].cluster_command("events --of leader");
    assert!(
        output
            .lines()
            .any(|line| line.contains("leader.lost")
                && line.contains(&format!("no longer sees {name} as the Raft leader"))),
        "{output}"
    );
    let suspicion = format!("quorate_peer_suspicion{{peer=\"{name}\"}}");
    wait_until("gossip suspects the old leader", || cluster[others[0]].metric(&suspicion) > 0.0);
    for series in [r#"{kind="ping",dir="out"}"#, r#"{kind="ack",dir="in"}"#] {
        wait_until(series, || cluster[others[0]].metric(&format!("quorate_gossip_messages_total{series}")) > 0.0);
    }
}

#[test]
fn uncommitted_entry_appears_as_commit_lag() {
    // A leader that cannot reach its followers stays leader for this long.
    let mut cluster = start_with(configure(3).set("timeouts.election", "2s"));
    let leader = leader(&cluster, &[0, 1, 2]);
    let lag = |cluster: &Cluster| cluster[leader].metric("quorate_config_commit_lag_entries");
    wait_until("all entries are committed", || lag(&cluster) == 0.0);
    cluster[(leader + 1) % 3].kill();
    cluster[(leader + 2) % 3].kill();
    cluster[leader].ask("Q.EPOCH NEXT");
    wait_until("the entry is reported as uncommitted", || lag(&cluster) > 0.0);
}
