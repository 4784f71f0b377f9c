//! `/v1/status`: this node's view of the cluster, and its own health.
//!
//! The command line and the status page both read this report and show its messages verbatim.
//!
//! For other members, the report has only their reachability. Their data and load appear in their own reports, under
//! `node` in their member entry. Times are in microseconds and sizes in bytes.

use super::history::log_line;
use super::{Status, process_stats};
use crate::join_request::JoinRequest;
use crate::observe::health::{Health, ReplicationStatus};
use crate::observe::load::{LatencySummary, merge_samples};
use crate::observe::log_tail::log_tail;
use crate::observe::metrics::NodeState;
use crate::peer::PeerState;
use crate::view::ClusterView;
use quorate_node::cluster::ClusterVersion;
use quorate_node::types::keyspace::{Keyspace, Regional};
use serde_json::{Map, Value, json};
use std::time::{Duration, Instant};

/// The window over which load is reported, in seconds.
const LOAD_SECONDS: usize = 10;

pub(super) fn report(status: &Status) -> Value {
    let (cluster, health) = (status.cluster(), status.metrics.health());
    let (verdict, mut summary) = status.metrics.summary(cluster.own_name(), &health);
    let partitions = health.partitions;
    if !health.has_quorum() && status.metrics.node_state() == NodeState::Ready {
        let is_down = |name: &str| health.members.iter().any(|it| it.name == name && it.way.state != PeerState::Up);
        for region in cluster.regions_with_local_quorum(|member| !is_down(&cluster.name_of(member))) {
            summary += &format!("; local_quorum works in region {region}");
        }
    }
    let state = cluster.state();
    let pending_keyspace = state.reservation().map(|reservation| {
        let mut entry = keyspace(reservation.keyspace());
        entry["waits_for"] = state.unconfirmed_members().into_iter().map(|member| cluster.name_of(member)).collect();
        entry
    });
    json!({
        "schema": "quorate.status/1",
        "cluster": cluster.name(),
        "identity": cluster.identity().to_string(),
        "epoch": cluster.epoch(),
        "verdict": verdict.label(),
        "summary": summary,
        "seen_by": cluster.own_name(),
        "partitions": {
            "all": partitions.ok + partitions.quorum + partitions.lost,
            "ok": partitions.ok, "quorum": partitions.quorum, "lost": partitions.lost,
            "failures_tolerated": partitions.failures_tolerated, "weakest": partitions.weakest,
        },
        "keyspaces": state.keyspaces().iter().map(keyspace).collect::<Vec<_>>(),
        "pending_keyspace": pending_keyspace,
        "cluster_version": state.version().0,
        "rebalancing_paused": state.is_rebalancing_paused(),
        "members": members(status, &cluster, &health),
        "newcomers": health.newcomers.iter().map(newcomer).collect::<Vec<_>>(),
        "log": log_tail().lines().iter().map(log_line).collect::<Vec<_>>(),
    })
}

fn keyspace(Keyspace { prefix, mode, n, r, w, sloppy, regions, level }: &Keyspace) -> Value {
    json!({
        "prefix": prefix.escape_ascii().to_string(), "mode": mode.rules().name, "n": n, "r": r, "w": w,
        "sloppy": sloppy, "regions": regions, "level": level.map(Regional::name),
    })
}

fn newcomer(request: &JoinRequest) -> Value {
    json!({ "name": request.name, "peer": request.peer, "client": request.client, "admin": request.admin })
}

/// `/v1/members`: the members in the format of `quorate cluster members`, without the per-node details.
pub(super) fn membership(status: &Status) -> Value {
    let (cluster, health) = (status.cluster(), status.metrics.health());
    let mut members = members(status, &cluster, &health);
    members.iter_mut().filter_map(Value::as_object_mut).for_each(|member| drop(member.remove("node")));
    json!({
        "schema": "quorate.members/1",
        "epoch": cluster.epoch(),
        "seen_by": cluster.own_name(),
        "leader": status.metrics.copies().leader,
        "members": members,
        "newcomers": health.newcomers.iter().map(newcomer).collect::<Vec<_>>(),
    })
}

/// `/v1/ring`: the replicas of each partition. It changes only with the epoch.
pub(super) fn ring(status: &Status) -> Value {
    let cluster = status.cluster();
    json!({ "schema": "quorate.ring/1", "epoch": cluster.epoch(), "homes": cluster.replicas() })
}

/// `/v1/metadata`: everything needed to rebuild this node's `ClusterState`. It changes only with the epoch.
pub(super) fn metadata(status: &Status) -> Value {
    let cluster = status.cluster();
    let rows: Vec<_> = cluster.state().rows().all().collect();
    json!({ "schema": "quorate.metadata/1", "epoch": cluster.epoch(), "bootstrap": cluster.bootstrap(), "rows": rows })
}

fn members(status: &Status, cluster: &ClusterView, health: &Health) -> Vec<Value> {
    let now = Instant::now();
    let (replicas, rebuilding) = (cluster.replicas(), cluster.rebuilding_counts());
    let entries = cluster.members().iter().enumerate().map(|(at, member)| {
        let partitions = replicas.iter().filter(|replicas| replicas.contains(&member.name.as_str())).count();
        let mut entry = json!({
            "id": member.id.0, "name": member.name, "peer": member.peer,
            "client": format!("{}:{}", member.host, member.port), "admin": member.admin, "partitions": partitions,
            "region": cluster.region_of(member.id), "leaving": cluster.is_leaving(member.id),
            "votes": cluster.is_voter(member.id), "lost": cluster.is_lost(member.id),
            "weight": cluster.state().weight(member.id),
            "rebuilding": rebuilding.get(&member.id).unwrap_or(&0), "note": cluster.unused_region_note(member.id),
        });
        let details = if at == cluster.me() {
            json!({ "state": "up", "for_us": micros(status.started.elapsed()), "node": node(status, health) })
        } else {
            // There is no information about other members until the node is running.
            let other = health.members.iter().find(|other| other.name == member.name);
            let since = other.and_then(|other| other.since);
            let stats = other.map(|other| other.way).unwrap_or_default();
            json!({
                "state": stats.state.label(),
                "for_us": since.map(|since| micros(now.saturating_duration_since(since))),
                "round_trip_us": stats.round_trip.map(|time| time.as_micros()),
                "queued_bytes": stats.queued_bytes,
                "node": null,
            })
        };
        if let (Value::Object(entry), Value::Object(details)) = (&mut entry, details) {
            entry.extend(details);
        }
        entry
    });
    entries.collect()
}

/// Returns the details of this node.
fn node(status: &Status, health: &Health) -> Value {
    let metrics = &status.metrics;
    process_stats::update_process_metrics(metrics);
    let mut problems: Vec<String> =
        health.disk.iter().map(|alarm| format!("{}: {alarm}", alarm.kind.label())).collect();
    problems
        .extend(health.clock.iter().map(|reason| format!("clock: {reason}; new writes in lww keyspaces are rejected")));
    problems.extend(metrics.not_serving().map(|condition| condition.to_string()));
    let (peer_problems, mut notes) = metrics.peer_auth();
    problems.extend(peer_problems.into_iter().chain(status.security.reload_problems()));
    notes.extend(status.security.expiry_notes());
    notes.extend(metrics.admission_notes());
    let maintenance = metrics.maintenance();
    notes.extend(maintenance.notes());
    let mut settings = metrics.shared_settings.get().cloned().unwrap_or_default();
    settings.extend(status.security.cluster_wide_settings());
    if !status.is_alive(Instant::now()) {
        problems.push("stalled: the event loop has made no progress for 5 s".to_owned());
    }
    let seconds = metrics.load.seconds();
    let window = &seconds[seconds.len().saturating_sub(LOAD_SECONDS)..];
    let sum = merge_samples(window);
    let latency_json = |LatencySummary { count, p50_micros, p99_micros }| json!({ "count": count, "p50_us": p50_micros, "p99_us": p99_micros });
    let minute =
        |metric: &dyn Fn(&crate::observe::load::LoadSample) -> u64| seconds.iter().map(metric).collect::<Vec<_>>();
    let space = metrics.space();
    let ReplicationStatus { kept_for, equal, leader } = metrics.copies();
    let kept_for: Map<String, Value> = kept_for.into_iter().map(|(member, count)| (member, count.into())).collect();
    let equal = equal.into_iter().map(|(member, at)| (member, micros(at.elapsed()).into()));
    json!({
        "state": metrics.node_state().label(),
        "version": env!("CARGO_PKG_VERSION"),
        "commit": option_env!("QUORATE_COMMIT"),
        "supported_version": ClusterVersion::LATEST.0,
        "disk_version": metrics.disk_version().0,
        "pending_voters": metrics.pending_voters(),
        "serving_peers": serving_peers(status),
        "uptime_us": micros(status.started.elapsed()),
        "troubles": problems,
        // Unlike troubles, these do not affect the verdict.
        "notes": notes,
        "refused": health.is_refused,
        "bootstrapping": !health.awaited.is_empty(),
        "settings": settings,
        "keys": metrics.keys.get(),
        "data_bytes": metrics.tree_bytes.get() + metrics.wal_kept_bytes.get(),
        "disk_free_bytes": space.free_bytes,
        "disk_total_bytes": space.total_bytes,
        "memory_bytes": metrics.process_memory_bytes.get(),
        "kept_for": kept_for,
        // Computed from the current cluster view, because tools act on this value and it must not be a second old.
        "refilling": status.cluster().rebuilding_count(),
        "rebuild": maintenance.rebuild_json(),
        "gc": maintenance.gc_json(),
        "leader": leader,
        "equal_us": equal.collect::<Map<String, Value>>(),
        "repair_bytes": metrics.repair_bytes(),
        "repair_keys": metrics.repair_keys.get(),
        "clients": metrics.clients_connected(),
        "in_flight": metrics.in_flight.get(),
        "load": {
            "seconds": window.len(),
            "reads": latency_json(sum.reads()),
            "writes": latency_json(sum.writes()),
            "failed": sum.failed,
        },
        "minute": {
            "reads": minute(&|second| second.reads().count),
            "writes": minute(&|second| second.writes().count),
            "failed": minute(&|second| second.failed),
            "reads_p99_us": minute(&|second| second.reads().p99_micros),
            "writes_p99_us": minute(&|second| second.writes().p99_micros),
        },
    })
}

/// Returns the ids of the members whose current incarnation has proved to this node that it serves.
fn serving_peers(status: &Status) -> Vec<u32> {
    let cluster = status.cluster();
    let current = status.metrics.serving_peers().into_iter().filter(|&(peer, incarnation)| {
        let admitted = cluster.state().admitted_incarnation(peer);
        cluster.state().is_member(peer) && admitted.is_none_or(|admitted| admitted.incarnation == incarnation)
    });
    current.map(|(peer, _)| peer.0).collect()
}

fn micros(time: Duration) -> u64 {
    time.as_micros() as u64
}
