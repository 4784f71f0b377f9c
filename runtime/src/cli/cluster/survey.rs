//! Converts the documents of the admin endpoint into the core's types. Fields that release 0.1.0 lacks get defaults.

use quorate_node::cluster::{ClusterRow, ClusterState, ClusterVersion};
use quorate_node::operator::{Condition, Link, MemberReport, Newcomer, NodeReport, Survey};
use quorate_node::types::config::BootstrapConfig;
use quorate_node::types::id::{Epoch, NodeId};
use quorate_node::types::time::Duration;
use serde_json::Value;

use super::replica_status::{str_field, u64_field};

/// Reads one node's `/v1/status`.
pub(super) fn read_status(status: &Value) -> Survey {
    let list = |key: &str| status[key].as_array().into_iter().flatten();
    let mut survey = Survey::default();
    survey.seen_by = str_field(status, "seen_by").to_owned();
    survey.epoch = Epoch(u64_field(status, "epoch"));
    survey.members = list("members").map(|member| read_member(member, survey.epoch)).collect();
    let newcomer = |entry| Newcomer::new(str_field(entry, "name").to_owned(), str_field(entry, "peer").to_owned());
    survey.newcomers = list("newcomers").map(newcomer).collect();
    survey.partitions_without_quorum = status["partitions"]["lost"].as_u64().unwrap_or(u64::MAX);
    survey
}

/// Reads `/v1/metadata`. Returns `None` if it is invalid.
pub(super) fn read_metadata(body: &[u8]) -> Option<ClusterState> {
    let mut document: Value = serde_json::from_slice(body).ok()?;
    let raw: BootstrapConfig = serde_json::from_value(document.get_mut("bootstrap")?.take()).ok()?;
    let rows: Vec<ClusterRow> = serde_json::from_value(document.get_mut("rows")?.take()).ok()?;
    // Deserialization bypasses validation.
    let (members, keyspaces) = (raw.members().to_vec(), raw.keyspaces().to_vec());
    let bootstrap = BootstrapConfig::checked(raw.cluster(), members, raw.partitions(), raw.rf(), keyspaces).ok()?;
    let mut state = ClusterState::bootstrapped(bootstrap);
    rows.into_iter().for_each(|row| state.learn(row));
    let is_valid = state.changed_partitions().all(|(group, partition)| state.has_partition(group, partition));
    is_valid.then_some(state)
}

/// Reads a cluster version.
pub(super) fn read_version(value: &Value) -> ClusterVersion {
    read_u32(value).map_or(ClusterVersion::INITIAL, ClusterVersion)
}

fn read_u32(value: &Value) -> Option<u32> {
    value.as_u64()?.try_into().ok()
}

fn read_member(entry: &Value, epoch: Epoch) -> MemberReport {
    let link = match str_field(entry, "state") {
        "up" => Link::Up,
        "blank" => Link::Rejoining,
        _ => Link::Down,
    };
    let [name, address] = ["name", "peer"].map(|key| str_field(entry, key).to_owned());
    let mut member = MemberReport::new(NodeId(read_u32(&entry["id"]).unwrap_or_default()), name, address, link);
    [member.is_voter, member.is_leaving, member.is_lost] = ["votes", "leaving", "lost"].map(|key| entry[key] == true);
    member.partitions = u64_field(entry, "partitions");
    member.rebuilding = entry["rebuilding"].as_u64();
    member.node = read_node(&entry["node"], epoch);
    member
}

fn read_node(entry: &Value, epoch: Epoch) -> Option<NodeReport> {
    let condition = match str_field(entry, "state") {
        _ if entry["refused"] == true => Condition::Refused,
        "ready" => Condition::Serving,
        "blank" => Condition::Joining,
        "starting" if entry["bootstrapping"] == true => Condition::Bootstrapping,
        "starting" => Condition::Starting,
        // A node that is shutting down counts as one that does not answer.
        _ => return None,
    };
    let mut node = NodeReport::new(condition, epoch);
    node.leader = entry["leader"].as_str().map(str::to_owned);
    [node.pending_voters, node.serving_peers] = ["pending_voters", "serving_peers"]
        .map(|key| entry[key].as_array().into_iter().flatten().filter_map(read_u32).map(NodeId).collect());
    node.rebuilding = u64_field(entry, "refilling");
    node.uptime = Duration::from_micros(u64_field(entry, "uptime_us"));
    node.supported_version = read_version(&entry["supported_version"]);
    node.disk_version = read_version(&entry["disk_version"]);
    Some(node)
}
