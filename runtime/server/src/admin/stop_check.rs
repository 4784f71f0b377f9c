//! `/stopz`: whether every keyspace and the Raft voters keep their quorums if this node stops.
//! `/stopz/{host}` asks the same about all members of a host.
//!
//! The answer is this node's view at one moment, and reserves nothing: two nodes that are asked at once may both be
//! safe to stop, but not together. Nor does it see a cut link between two others; `cluster can-stop` asks them too.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{Path, State};
use axum::http::StatusCode;
use quorate_core::cluster::availability::{WriteLimits, failures_without};
use quorate_core::operator::{failures_without_host, host_of};
use quorate_core::types::id::NodeId;

use super::Status;
use super::status::serving_peers;
use crate::observe::health::MemberHealth;
use crate::observe::metrics::NodeState;
use crate::peer::PeerState;

/// The list of serving peers is renewed every second, so on a newer connection it may describe the previous process.
const PROOF_VALID_AFTER: Duration = Duration::from_secs(2);
/// A member that restarts in an idle cluster sends no proof that it serves. It has had ample time to start after this.
const PRESUMED_SERVING_AFTER: Duration = Duration::from_secs(30);

pub(super) async fn stopz(State(status): State<Arc<Status>>) -> (StatusCode, String) {
    respond(check(&status, Instant::now()))
}

/// The host is in the path, because an earlier release would ignore a query and answer for one node.
pub(super) async fn stopz_host(State(status): State<Arc<Status>>, Path(host): Path<String>) -> (StatusCode, String) {
    let unknown = || (StatusCode::NOT_FOUND, "unknown host: no member has it in its peer address\n".to_owned());
    check_host(&status, &host, Instant::now()).map_or_else(unknown, respond)
}

fn respond(verdict: Result<String, String>) -> (StatusCode, String) {
    match verdict {
        Ok(reason) => (StatusCode::OK, format!("safe to stop: {reason}\n")),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("not safe to stop: {reason}\n")),
    }
}

/// Returns the reason why it is safe to stop this node, or why it is not.
pub(super) fn check(status: &Status, now: Instant) -> Result<String, String> {
    let cluster = status.cluster();
    let name = cluster.own_name();
    // A node that cannot start, or hangs, must remain stoppable.
    if !status.is_alive(now)
        || !(status.metrics.is_ready_for_clients() || status.metrics.node_state() == NodeState::Draining)
    {
        return Ok(format!("{name} is not serving, so no quorum depends on it"));
    }

    let me = cluster.members()[cluster.me()].id;
    check_without(status, name, now, |serving, limits| {
        failures_without(cluster.state(), me, |member| serving.contains(&member), limits)
    })
}

/// Like [`check`], for all members of `host`. Returns `None` if it has none.
pub(super) fn check_host(status: &Status, host: &str, now: Instant) -> Option<Result<String, String>> {
    let cluster = status.cluster();
    if !status.is_alive(now) || !status.metrics.is_ready_for_clients() {
        return Some(Err(format!("{} is not serving, so it cannot tell; ask another member", cluster.own_name())));
    }

    let on_host = cluster.members().iter().filter(|member| host_of(&member.peer) == host);
    let (ids, names): (Vec<NodeId>, Vec<&str>) = on_host.map(|member| (member.id, member.name.as_str())).unzip();
    if ids.is_empty() {
        return None;
    }

    let me = cluster.members()[cluster.me()].id;
    Some(check_without(status, &format!("host {host} ({})", names.join(", ")), now, |serving, limits| {
        failures_without_host(cluster.state(), &ids, |member| member == me || serving.contains(&member), limits)
    }))
}

/// Explains the verdict on stopping `name`. `failures` derives it from the peers that serve.
fn check_without(
    status: &Status,
    name: &str,
    now: Instant,
    failures: impl FnOnce(&BTreeSet<NodeId>, &WriteLimits) -> Vec<String>,
) -> Result<String, String> {
    let cluster = status.cluster();
    let metrics = &status.metrics;
    let (health, proven) = (metrics.health(), serving_peers(status));
    let (mut serving, mut causes) = (BTreeSet::<NodeId>::new(), Vec::new());
    for peer in &health.members {
        let Some(member) = cluster.members().iter().find(|member| member.name == peer.name) else { continue };
        if let Some(cause) = why_not_serving(peer, proven.contains(&member.id.0), now) {
            causes.push(format!("{} {cause}", peer.name));
            continue;
        }
        serving.insert(member.id);
        if let count @ 1.. = cluster.replicas_out_of_sync(member.id) {
            causes.push(format!("{} has {count} replicas that are not in sync", peer.name));
        }
    }

    let impaired = metrics.impairments();
    causes.extend(impaired.full_disks.iter().map(|name| format!("{name} has a full disk")));
    causes.extend(impaired.faulty_disks.iter().map(|name| format!("{name} has a failed, hung or slow disk")));
    causes.extend(impaired.slow_links.iter().map(|name| format!("{name} has a slow link")));
    causes.extend(impaired.stalling.iter().map(|(name, _)| format!("{name} keeps stalling")));

    let failures = failures(&serving, &impaired.limits);
    if failures.is_empty() {
        return Ok(format!("without {name}, every keyspace and the Raft voters keep their quorums"));
    }
    if causes.is_empty() {
        causes.push("all other members serve".to_owned());
    }
    Err(format!("{}; without {name}, {}", causes.join(", "), failures.join("; ")))
}

fn why_not_serving(peer: &MemberHealth, has_proof: bool, now: Instant) -> Option<&'static str> {
    let connected_for = peer.since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since));
    let needed = if has_proof { PROOF_VALID_AFTER } else { PRESUMED_SERVING_AFTER };
    match peer.way.state {
        PeerState::Up if connected_for >= needed => None,
        PeerState::Up => Some("has just connected and may not be serving yet"),
        PeerState::Silent => Some("does not respond"),
        PeerState::Blank => Some("has lost its data and awaits readmission"),
        PeerState::Down => Some("is down"),
    }
}
