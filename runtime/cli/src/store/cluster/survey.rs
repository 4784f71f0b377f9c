//! Converts the documents of the admin endpoint into the core's types.

use quorate_core::cluster::{ClusterRow, ClusterState};
use quorate_core::operator::{Condition, Link, MemberReport, Newcomer, NodeReport, Survey};
use quorate_core::types::config::BootstrapConfig;
use quorate_core::types::id::{Epoch, NodeId};
use quorate_core::types::time::Duration;
use quorate_server::internal::status::{MemberStatus, NodeDetails, StatusDocument};
use quorate_server::observe::metrics::NodeState;
use quorate_server::peer::PeerState;
use quorate_storage::alarms::AlarmKind;
use serde_json::Value;

/// Reads one node's `/v1/status`.
pub(super) fn read_status(status: &StatusDocument) -> Survey {
    let mut survey = Survey::default();
    survey.seen_by = status.seen_by.clone();
    survey.epoch = Epoch(status.epoch);
    survey.members = status.members.iter().map(|member| read_member(member, survey.epoch)).collect();
    survey.newcomers =
        status.newcomers.iter().map(|entry| Newcomer::new(entry.name.clone(), entry.peer.clone())).collect();
    survey.partitions_without_quorum = status.partitions.lost;
    survey
}

/// Reads `/v1/metadata`. Returns `None` if it is invalid.
pub(super) fn read_metadata(body: &[u8]) -> Option<ClusterState> {
    let mut document: Value = serde_json::from_slice(body).ok()?;
    let raw: BootstrapConfig = serde_json::from_value(document.get_mut("bootstrap")?.take()).ok()?;
    let mut rows: Vec<ClusterRow> = serde_json::from_value(document.get_mut("rows")?.take()).ok()?;
    // Release 0.5.0 lists the rows of cluster version 3 separately.
    if let Some(later) = document.get_mut("later_rows") {
        let later: Vec<ClusterRow> = serde_json::from_value(later.take()).ok()?;
        // The layout in `rows` is then only the part that version 2 has.
        if later.iter().any(|row| matches!(row, ClusterRow::Layout(_))) {
            rows.retain(|row| !matches!(row, ClusterRow::Layout(_)));
        }
        rows.splice(0..0, later);
    }
    // Deserialization bypasses validation.
    let (members, keyspaces) = (raw.members().to_vec(), raw.keyspaces().to_vec());
    let bootstrap = BootstrapConfig::checked(raw.cluster(), members, raw.partitions(), raw.rf(), keyspaces).ok()?;
    let mut state = ClusterState::bootstrapped(bootstrap);
    rows.into_iter().for_each(|row| state.merge_row(row));
    let is_valid = state.changed_partitions().all(|(group, partition)| state.has_partition(group, partition));
    is_valid.then_some(state)
}

fn read_member(entry: &MemberStatus, epoch: Epoch) -> MemberReport {
    let link = match entry.peer_state() {
        Some(PeerState::Up) => Link::Up,
        Some(PeerState::Blank) => Link::Rejoining,
        Some(PeerState::Silent | PeerState::Down) | None => Link::Down,
    };
    let mut member = MemberReport::new(NodeId(entry.id), entry.name.clone(), entry.peer.clone(), link);
    member.is_voter = entry.is_voter;
    member.is_leaving = entry.is_leaving;
    member.is_lost = entry.is_lost;
    member.partitions = entry.partitions;
    member.rebuilding = entry.rebuilding;
    member.node = entry.node.as_ref().and_then(|node| read_node(node, epoch));
    member
}

fn read_node(entry: &NodeDetails, epoch: Epoch) -> Option<NodeReport> {
    let condition = match entry.node_state() {
        _ if entry.is_refused => Condition::Refused,
        Some(NodeState::Ready) => Condition::Serving,
        Some(NodeState::Blank) => Condition::Joining,
        Some(NodeState::Starting) if entry.is_bootstrapping => Condition::Bootstrapping,
        Some(NodeState::Starting) => Condition::Starting,
        // A node that is shutting down counts as one that does not answer.
        Some(NodeState::Draining) | None => return None,
    };
    let mut node = NodeReport::new(condition, epoch);
    node.leader = entry.leader.clone();
    node.pending_voters = entry.pending_voters.iter().copied().map(NodeId).collect();
    node.serving_peers = entry.serving_peers.iter().copied().map(NodeId).collect();
    node.rebuilding = entry.rebuilding;
    node.lost_keys = entry.lost_keys.clone();
    node.is_disk_full = entry.problems.iter().any(|problem| problem.starts_with(AlarmKind::DiskFull.label()));
    (node.is_disk_broken, node.is_slow) = (entry.is_disk_broken, entry.is_slow);
    // No setting of a server turns the rebalancer off.
    node.rebalances = true;
    node.uptime = Duration::from_micros(entry.uptime_us);
    node.supported_version = entry.supported_version;
    node.disk_version = entry.disk_version;
    Some(node)
}
