//! `/v1/status`: this node's view of the cluster, and its own health.
//!
//! The command line and the status page both read this report and show its messages verbatim.
//!
//! For other members, the report has only their reachability. Their data and load appear in their own reports, under
//! `node` in their member entry. `document.rs` defines the fields.

use super::document::{
    GcStatus, KeyspaceStatus, LinkStatus, LoadHistory, LoadStatus, MemberStatus, NewcomerStatus, NodeDetails,
    PartitionCounts, PendingKeyspace, RebuildProgress, RequestStats, StatusDocument,
};
use super::history::log_line;
use super::{Status, domains, process_stats};
use crate::build_info;
use crate::join_request::JoinRequest;
use crate::observe::health::{Health, ReplicationStatus, Verdict};
use crate::observe::load::{LatencySummary, LoadSample, merge_samples};
use crate::observe::log_tail::log_tail;
use crate::observe::metrics::NodeState;
use crate::peer::PeerState;
use crate::view::ClusterView;
use quorate_core::operator::first_unused_id;
use quorate_core::types::keyspace::Keyspace;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The window over which load is reported, in seconds.
const LOAD_SECONDS: usize = 10;

pub(super) fn report(status: &Status) -> Value {
    json!(document(status))
}

fn document(status: &Status) -> StatusDocument {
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
    let pending_keyspace = state.reservation().map(|reservation| PendingKeyspace {
        keyspace: keyspace(reservation.keyspace()),
        waits_for: state.unconfirmed_members().into_iter().map(|member| cluster.name_of(member)).collect(),
    });
    let mut keyspaces: Vec<KeyspaceStatus> = state.keyspaces().iter().map(keyspace).collect();
    let members = members(status, &cluster, &health);
    let mut critical_domains = Vec::new();
    // A node that is not serving knows little about the others.
    if matches!(status.metrics.node_state(), NodeState::Ready | NodeState::Draining) {
        let rated = status.metrics.keyspace_health();
        for keyspace in &mut keyspaces {
            keyspace.availability = rated.iter().find(|it| it.prefix == keyspace.prefix).map(|it| it.availability);
        }
        critical_domains = domains::critical(&cluster, &members, &status.metrics.impairments().limits);
        summary.extend(domains::summary_clause(&critical_domains).filter(|_| verdict != Verdict::Fail));
    }
    StatusDocument {
        schema: StatusDocument::SCHEMA.to_owned(),
        cluster: cluster.name().to_owned(),
        identity: cluster.identity().to_string(),
        epoch: cluster.epoch(),
        verdict: verdict.label().to_owned(),
        summary,
        seen_by: cluster.own_name().to_owned(),
        partitions: PartitionCounts {
            all: partitions.ok + partitions.quorum + partitions.lost,
            ok: partitions.ok,
            quorum: partitions.quorum,
            lost: partitions.lost,
            failures_tolerated: partitions.failures_tolerated,
            weakest: partitions.weakest,
        },
        keyspaces,
        critical_domains,
        pending_keyspace,
        cluster_version: state.version(),
        is_rebalancing_paused: state.is_rebalancing_paused(),
        members,
        newcomers: newcomers(&cluster, &health),
        log: log_tail().lines().iter().map(log_line).collect(),
    }
}

fn keyspace(Keyspace { prefix, mode, n, r, w, sloppy, regions, level }: &Keyspace) -> KeyspaceStatus {
    KeyspaceStatus {
        prefix: prefix.escape_ascii().to_string(),
        mode: mode.rules().name.to_owned(),
        n: *n,
        r: *r,
        w: *w,
        is_sloppy: *sloppy,
        regions: regions.clone(),
        level: level.map(|level| level.name().to_owned()),
        availability: None,
    }
}

fn newcomers(cluster: &ClusterView, health: &Health) -> Vec<NewcomerStatus> {
    let status = |request: &JoinRequest| {
        let JoinRequest { name, peer, client, admin, .. } = request.clone();
        let warnings = cluster.domains_of_joiner(first_unused_id(cluster.state()), request).warnings;
        NewcomerStatus { name, peer, client, admin, warnings }
    };
    health.newcomers.iter().map(status).collect()
}

/// `/v1/members`: the members in the format of `quorate cluster members`, without the per-node details.
pub(super) fn membership(status: &Status) -> Value {
    let (cluster, health) = (status.cluster(), status.metrics.health());
    let mut members: Vec<Value> = members(status, &cluster, &health).iter().map(|member| json!(member)).collect();
    members.iter_mut().filter_map(Value::as_object_mut).for_each(|member| drop(member.remove("node")));
    json!({
        "schema": "quorate.members/1",
        "epoch": cluster.epoch(),
        "seen_by": cluster.own_name(),
        "leader": status.metrics.copies().leader,
        "members": members,
        "newcomers": newcomers(&cluster, &health),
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
    json!({
        "schema": "quorate.metadata/1", "epoch": cluster.epoch(), "bootstrap": cluster.bootstrap(),
        "rows": Vec::from_iter(cluster.state().snapshot()), "later_rows": [],
    })
}

fn members(status: &Status, cluster: &ClusterView, health: &Health) -> Vec<MemberStatus> {
    let now = Instant::now();
    let (replicas, rebuilding) = (cluster.replicas(), cluster.rebuilding_counts());
    let limits = status.metrics.impairments().limits;
    let down = health.members.iter().filter(|other| other.way.state != PeerState::Up).map(|other| &other.name);
    let down: BTreeSet<&String> = down.collect();
    let is_up =
        |id| !limits.broken_disks.contains(&id) && cluster.member(id).is_some_and(|it| !down.contains(&it.name));
    let settings = status.metrics.shared_settings.get();
    let restores = settings.and_then(|all| all.get("cluster.down_after")).is_some_and(|time| time != "0s");
    let majority_note =
        |id| (!is_up(id) && !cluster.is_leaving(id)).then(|| cluster.majority_note(id, is_up, restores))?;

    let entries = cluster.members().iter().enumerate().map(|(at, member)| {
        let partitions = replicas.iter().filter(|replicas| replicas.contains(&member.name.as_str())).count();
        let (state, elapsed, link, node) = if at == cluster.me() {
            (PeerState::Up, Some(status.started.elapsed()), None, Some(node(status, health)))
        } else {
            // There is no information about other members until the node is running.
            let other = health.members.iter().find(|other| other.name == member.name);
            let since = other.and_then(|other| other.since);
            let stats = other.map_or_default(|other| other.way);
            let round_trip_us = stats.round_trip.map(|time| time.as_micros());
            let link = LinkStatus { round_trip_us, queued_bytes: stats.queued_bytes };
            (stats.state, since.map(|since| now.saturating_duration_since(since)), Some(link), None)
        };
        MemberStatus {
            id: member.id.0,
            name: member.name.clone(),
            peer: member.peer.clone(),
            client: format!("{}:{}", member.host, member.port),
            admin: member.admin.clone(),
            region: cluster.region_of(member.id).to_owned(),
            partitions: partitions as u64,
            weight: cluster.state().weight(member.id),
            is_voter: cluster.is_voter(member.id),
            is_leaving: cluster.is_leaving(member.id),
            is_lost: cluster.is_lost(member.id),
            rebuilding: rebuilding.get(&member.id).map_or(0, |&count| count as u64),
            note: majority_note(member.id).or_else(|| cluster.unused_region_note(member.id)),
            state: state.label().to_owned(),
            for_us: elapsed.map(micros),
            link,
            node,
        }
    });
    entries.collect()
}

/// Returns the details of this node.
fn node(status: &Status, health: &Health) -> NodeDetails {
    let metrics = &status.metrics;
    process_stats::update_process_metrics(metrics);
    let mut problems: Vec<String> =
        health.disk.iter().map(|alarm| format!("{}: {alarm}", alarm.kind.label())).collect();
    problems.extend(
        health.clock.iter().map(|reason| format!("clock: {reason}; its writes that need a timestamp are forwarded")),
    );
    problems.extend(metrics.not_serving().map(|condition| condition.to_string()));
    problems.extend(metrics.unconfirmed_restart().map(|restart| format!("it {restart}")));
    problems.extend(health.describe_finalization().map(|wait| format!("it {wait}")));
    let (peer_problems, mut notes) = metrics.peer_auth();
    problems.extend(peer_problems.into_iter().chain(status.security.reload_problems()));
    notes.extend(status.security.expiry_notes());
    notes.extend(metrics.admission_notes());
    notes.extend(region_sync_note(&status.cluster()));
    let maintenance = metrics.maintenance();
    problems.extend(maintenance.compaction_failures.iter().cloned());
    notes.extend(maintenance.notes());
    let mut settings = metrics.shared_settings.get().cloned().unwrap_or_default();
    settings.extend(status.security.cluster_wide_settings());
    if !status.is_alive(Instant::now()) {
        problems.push("stalled: the event loop has made no progress for 5 s".to_owned());
    }
    let seconds = metrics.load.seconds();
    let space = metrics.space();
    let (limits, cluster) = (metrics.impairments().limits, status.cluster());
    let me = cluster.members()[cluster.me()].id;
    let ReplicationStatus { kept_for, equal, leader } = metrics.copies();
    NodeDetails {
        state: metrics.node_state().label().to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        commit: Some(build_info::commit().to_owned()),
        supported_version: metrics.supported_version(),
        disk_version: metrics.disk_version(),
        pending_voters: metrics.pending_voters(),
        serving_peers: serving_peers(status),
        uptime_us: micros(status.started.elapsed()),
        problems,
        notes,
        is_refused: health.is_refused,
        is_bootstrapping: !health.awaited.is_empty(),
        is_disk_broken: limits.broken_disks.contains(&me),
        is_slow: limits.is_degraded(me),
        lost_keys: maintenance.lost_keys.clone(),
        settings,
        keys: unsigned(metrics.keys.get()),
        data_bytes: unsigned(metrics.tree_bytes.get() + metrics.wal_kept_bytes.get()),
        disk_free_bytes: space.free_bytes,
        disk_total_bytes: space.total_bytes,
        memory_bytes: unsigned(metrics.process_memory_bytes.get()),
        hinted_partitions: kept_for.into_iter().map(|(member, count)| (member, count as u64)).collect(),
        // Computed from the current cluster view, because tools act on this value and it must not be a second old.
        rebuilding: status.cluster().rebuilding_count() as u64,
        rebuild: maintenance.rebuild.map(|rebuild| RebuildProgress {
            replicas_left: rebuild.replicas_left as u64,
            bytes_per_second: rebuild.bytes_per_second,
            left_us: rebuild.time_left.map(micros),
        }),
        gc: GcStatus {
            tombstones: maintenance.tombstones,
            purged: maintenance.purged,
            blocked_by: maintenance.gc_blocked_by,
            lag_us: maintenance.gc_lag.as_micros() as u64,
            expiry_lag_us: maintenance.expiry_lag.as_micros() as u64,
        },
        leader,
        equal_us: equal.into_iter().map(|(member, at)| (member, micros(at.elapsed()))).collect(),
        repair_bytes: metrics.repair_bytes(),
        repair_keys: metrics.repair_keys.get(),
        clients: unsigned(metrics.clients_connected()),
        in_flight: unsigned(metrics.in_flight.get()),
        refused_commands: metrics.refusal_counts().into_iter().map(|(name, count)| (name.to_owned(), count)).collect(),
        load: load(&seconds[seconds.len().saturating_sub(LOAD_SECONDS)..]),
        minute: load_history(&seconds),
    }
}

fn region_sync_note(cluster: &ClusterView) -> Option<String> {
    let (state, me) = (cluster.state(), cluster.members()[cluster.me()].id);
    let count = state.each_changed_partition().filter(|partition| state.is_in_sync_for_region(*partition, me)).count();
    (count > 0).then(|| {
        format!("{count} replicas are restored for its region and count toward local levels; they wait only for another region")
    })
}

fn load(window: &[LoadSample]) -> LoadStatus {
    let sum = merge_samples(window);
    let stats = |LatencySummary { count, p50_micros, p99_micros }| RequestStats {
        count,
        p50_us: p50_micros,
        p99_us: p99_micros,
    };
    LoadStatus {
        seconds: window.len() as u64,
        reads: stats(sum.reads()),
        writes: stats(sum.writes()),
        failed: sum.failed,
    }
}

fn load_history(seconds: &[LoadSample]) -> LoadHistory {
    let series = |metric: fn(&LoadSample) -> u64| seconds.iter().map(metric).collect();
    LoadHistory {
        reads: series(|second| second.reads().count),
        writes: series(|second| second.writes().count),
        failed: series(|second| second.failed),
        reads_p99_us: series(|second| second.reads().p99_micros),
        writes_p99_us: series(|second| second.writes().p99_micros),
    }
}

/// Returns the ids of the members whose current incarnation has proved to this node that it serves.
pub(super) fn serving_peers(status: &Status) -> Vec<u32> {
    let cluster = status.cluster();
    let current = status.metrics.serving_peers().into_iter().filter(|&(peer, incarnation)| {
        let admitted = cluster.state().admitted_incarnation(peer);
        cluster.state().is_member(peer) && admitted.is_none_or(|admitted| admitted.incarnation == incarnation)
    });
    current.map(|(peer, _)| peer.0).collect()
}

fn unsigned(gauge: i64) -> u64 {
    gauge.try_into().unwrap_or(0)
}

fn micros(time: Duration) -> u64 {
    time.as_micros() as u64
}
