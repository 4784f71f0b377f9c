//! Tests of the log lines and metrics that the driver derives from a node's notices and state.

use std::sync::Arc;

use quorate_core::cluster::{Change, ClusterState, PartitionChange, Step};
use quorate_core::io::effect::{CoordinatorNotice, HintNotice, MembershipNotice, Notice, RepairNotice};
use quorate_core::types::config::{BootstrapConfig, Member};
use quorate_core::types::id::{ClusterId, EntryId, GroupId, PartitionId, Term};
use quorate_core::types::keyspace::{Keyspace, Mode};
use quorate_core::types::time::WallTime;
use tracing_subscriber::layer::SubscriberExt;

use super::*;
use crate::observe::log_tail::LogTail;
use crate::observe::metrics::Metrics;
use crate::view::{ClusterView, MemberView};

fn bootstrap() -> BootstrapConfig {
    let members = (1..=4).map(|id| Member::new(NodeId(id), "z", format!("r{id}"))).collect();
    BootstrapConfig::checked(ClusterId(1), members, 16, 3, vec![Keyspace::new("".into(), Mode::Lww, [3, 2, 2])])
        .unwrap()
}

fn cluster() -> Cluster {
    let member = |(id, name)| MemberView::from_address(NodeId(id), &format!("{name} h:1 h:2")).unwrap();
    let members = [(1, "ash"), (2, "birch"), (3, "cedar"), (4, "fir")].map(member).to_vec();
    let view = ClusterView::new("test".to_owned(), NodeId(1), bootstrap(), members);
    Cluster::new(view, Arc::new(Metrics::new("0", "0", "0")))
}

/// Runs `work` and returns the lines it logged, each as `event: text`.
fn capture_logs(work: impl FnOnce()) -> Vec<String> {
    let tail: &'static LogTail = Box::leak(Box::default());
    tracing::subscriber::with_default(tracing_subscriber::registry().with(tail), work);
    tail.lines().into_iter().map(|line| format!("{}: {}", line.event, line.text)).collect()
}

/// Returns the `ev` values of the log lines that `notices` produce.
fn events_of(notices: impl IntoIterator<Item = Notice>, cluster: &Cluster) -> Vec<String> {
    let (mut logger, now) =
        (NoticeLogger::default(), Now { monotonic: Instant::ZERO, wall: WallTime::from_micros(1_700_000_000_000_000) });
    let lines = capture_logs(|| notices.into_iter().for_each(|notice| logger.on_notice(notice, now, cluster)));
    lines.iter().map(|line| line.split_once(':').unwrap().0.to_owned()).collect()
}

fn assert_metrics_contain(cluster: &Cluster, lines: &[&str]) {
    let page = cluster.metrics.encode();
    for line in lines {
        assert!(page.lines().any(|served| served == *line), "{line}\n{page}");
    }
}

#[test]
fn repair_is_logged_from_first_difference_until_replicas_match() {
    let (cluster, with) = (cluster(), NodeId(2));
    let (equal, differed) = (RepairNotice::Equal { with }, RepairNotice::Differed { with, keys: 3 });
    let notices = [equal, differed, differed, equal, equal].map(Notice::from);
    assert_eq!(events_of(notices, &cluster), ["repair.start", "repair.diff", "repair.diff", "repair.done"]);
    events_of([CoordinatorNotice::RepairedInBackground.into()], &cluster);
    let lines = [
        r#"quorate_merkle_exchanges_total{result="equal"} 3"#,
        r#"quorate_merkle_exchanges_total{result="diff"} 2"#,
        "quorate_merkle_keys_repaired_total 6",
        "quorate_repair_last_completed_timestamp_seconds 1700000000",
        "quorate_read_repairs_total 1",
    ];
    assert_metrics_contain(&cluster, &lines);
}

#[test]
fn expired_and_refused_hints_are_reported_separately() {
    let cluster = cluster();
    let dropped = |(replica, is_late)| HintNotice::Everything { replica: NodeId(replica), is_late }.into();
    assert_eq!(events_of([(2, true), (2, true), (3, false)].map(dropped), &cluster), ["hint.expired", "hint.refused"]);
    let lines = [r#"quorate_hints_dropped_total{reason="age"} 2"#, r#"quorate_hints_dropped_total{reason="bytes"} 1"#];
    assert_metrics_contain(&cluster, &lines);
}

#[test]
fn suspicion_metric_follows_gossip_and_ignores_non_members() {
    use MembershipNotice::{Alive, Down, Suspected};
    let (cluster, [birch, cedar, non_member]) = (cluster(), [2, 3, 9].map(NodeId));
    let notices = [
        Suspected { node: birch },
        Down { node: birch },
        Suspected { node: cedar },
        Alive { node: cedar },
        Down { node: non_member },
    ];
    events_of(notices.map(Notice::from), &cluster);
    let lines = [
        r#"quorate_peer_suspicion{peer="birch"} 2"#,
        r#"quorate_peer_suspicion{peer="cedar"} 0"#,
        r#"quorate_peer_suspicion{peer="fir"} 0"#,
        r#"quorate_peer_state_changes_total{to="suspect"} 2"#,
        r#"quorate_peer_state_changes_total{to="down"} 1"#,
        r#"quorate_peer_state_changes_total{to="up"} 1"#,
    ];
    assert_metrics_contain(&cluster, &lines);
}

#[test]
fn same_leader_reappearing_is_not_counted_as_leader_change() {
    let (cluster, mut leadership) = (cluster(), LeaderTracker::default());
    let seen = [(0, None), (1, Some(2)), (1, Some(2)), (1, None), (1, Some(2)), (2, Some(3))];
    let lines = capture_logs(|| {
        for (term, leader) in seen {
            leadership.observe((Term(term), leader.map(NodeId)), &cluster);
        }
    });
    let logged_events: Vec<&str> = lines.iter().filter_map(|line| line.split(" the Raft leader").next()).collect();
    let (elected, lost) = ("leader.elected: birch is", "leader.lost: this node no longer sees birch as");
    assert_eq!(logged_events, [elected, lost, elected, lost, "leader.elected: cedar is"]);
    assert_metrics_contain(&cluster, &["quorate_config_leader_changes_total 2"]);
}

#[test]
fn move_steps_are_aggregated_and_member_changes_logged_immediately() {
    let (cluster, mut state) = (cluster(), ClusterState::bootstrapped(bootstrap()));
    let mut changes = ChangeReporter::starting_from(Some(&state));
    let (group, fir) = (GroupId(0), NodeId(4));
    let partitions_on_fir: Vec<PartitionId> = (0..16)
        .map(PartitionId)
        .filter(|&partition| state.replicas(group, partition).replica_on(fir).is_some())
        .collect();
    let mut commit = |change: Change| {
        let (rows, error) =
            state.rows_for(EntryId { term: Term(0), epoch: state.epoch().next() }, state.epoch(), &change);
        assert_eq!(error, None);
        rows.into_iter().for_each(|row| state.merge_row(row));
        changes.observe(&state, &cluster);
    };
    let lines = capture_logs(|| {
        commit(Change::Leave { node: fir, is_lost: false });
        for (step, pending) in [(Step::WriteBoth { replicas: [1, 2, 3].map(NodeId).to_vec() }, 12), (Step::UseNew, 0)] {
            for &partition in &partitions_on_fir {
                commit(Change::Partitions(vec![PartitionChange { group, partition, step: step.clone() }]));
            }
            assert_eq!(cluster.metrics.moves_pending.get(), pending);
        }
        commit(Change::Remove { node: fir });
    });
    let expected = [
        "epoch.change: fir is leaving  epoch=2",
        "epoch.change: 12 partitions started moving; 12 partitions finished moving  epoch=26  changes=24",
        "move.start: partition moves started  partitions=12",
        "move.done: partition moves completed  partitions=12  pending=0",
        "epoch.change: fir left  epoch=27",
        "peer.left: fir has left the cluster",
    ];
    assert_eq!(lines, expected);
    assert_eq!(cluster.metrics.epochs.changes().len(), 26, "the history keeps each change separately");
    assert_metrics_contain(&cluster, &[r#"quorate_peer_state_changes_total{to="left"} 1"#]);
}

#[test]
fn syncs_run_inline_only_after_fast_ones() {
    let (cluster, mut stalls) = (cluster(), StallMonitor::default());
    let [none, fast, slow] = [0, 1, 100].map(Duration::from_millis);
    let mut after = |slowest, in_progress| {
        stalls.on_syncs(Instant::ZERO, slowest, in_progress, &cluster.metrics);
        stalls.are_syncs_fast()
    };
    assert_eq!(
        [after(none, none), after(none, fast), after(fast, none), after(none, none)],
        [false, false, true, true]
    );
    assert_eq!(
        [after(fast, slow), after(slow, none), after(none, none), after(fast, fast)],
        [false, false, false, true]
    );
    stalls.on_commit(slow);
    stalls.on_commit(fast);
    assert!(!stalls.are_syncs_fast(), "a commit that syncs nothing is always fast");
}
