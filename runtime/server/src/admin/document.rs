//! The document of `/v1/status`, as the server writes it and the command line reads it.
//!
//! A reader may be of another release than the node. A field that an older release lacks gets its default, unknown
//! fields are ignored, and states are text, so that a reader can show one that it does not know. The JSON names are
//! released and never change. Times are in microseconds and sizes in bytes.
#![allow(missing_docs, reason = "most fields are described by their names")]

use std::collections::BTreeMap;

use quorate_core::cluster::ClusterVersion;
use serde::{Deserialize, Serialize};

use crate::observe::metrics::NodeState;
use crate::peer::PeerState;
use quorate_core::cluster::availability::Availability;

/// One node's view of the cluster, and its own health.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StatusDocument {
    pub schema: String,
    pub cluster: String,
    /// A `ClusterIdentity` as text.
    #[serde(default)]
    pub identity: String,
    pub epoch: u64,
    /// The label of a `Verdict`.
    pub verdict: String,
    pub summary: String,
    /// The name of the reporting node.
    pub seen_by: String,
    pub partitions: PartitionCounts,
    pub keyspaces: Vec<KeyspaceStatus>,
    /// Empty from a node that is not serving.
    #[serde(default)]
    pub critical_domains: Vec<DomainStatus>,
    pub pending_keyspace: Option<PendingKeyspace>,
    pub cluster_version: ClusterVersion,
    #[serde(default, rename = "rebalancing_paused")]
    pub is_rebalancing_paused: bool,
    pub members: Vec<MemberStatus>,
    pub newcomers: Vec<NewcomerStatus>,
    pub log: Vec<LogEntry>,
}

/// The partitions by availability, as in `PartitionHealth`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PartitionCounts {
    pub all: u64,
    pub ok: u64,
    pub quorum: u64,
    pub lost: u64,
    pub failures_tolerated: u64,
    pub weakest: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyspaceStatus {
    /// With escapes for bytes that are not printable ASCII.
    pub prefix: String,
    pub mode: String,
    pub n: u8,
    pub r: u8,
    pub w: u8,
    #[serde(rename = "sloppy")]
    pub is_sloppy: bool,
    pub regions: BTreeMap<String, u8>,
    pub level: Option<String>,
    /// `None` for a pending keyspace, and from a node that is not serving.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub availability: Option<Availability>,
}

/// A failure domain whose loss would stop requests, or changes of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DomainStatus {
    /// The label of a `DomainKind`.
    pub kind: String,
    pub name: String,
    pub members: Vec<String>,
    /// The prefixes of the keyspaces in which requests would fail.
    pub keyspaces: Vec<String>,
    pub loses_voter_majority: bool,
}

/// A keyspace whose prefix is reserved, but which is not in effect yet.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PendingKeyspace {
    #[serde(flatten)]
    pub keyspace: KeyspaceStatus,
    /// The members that have not confirmed the prefix.
    pub waits_for: Vec<String>,
}

/// A member, as the reporting node sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberStatus {
    pub id: u32,
    pub name: String,
    pub peer: String,
    pub client: String,
    pub admin: String,
    pub region: String,
    pub partitions: u64,
    pub weight: u16,
    #[serde(rename = "votes")]
    pub is_voter: bool,
    #[serde(rename = "leaving")]
    pub is_leaving: bool,
    #[serde(rename = "lost")]
    pub is_lost: bool,
    /// The number of its replicas that are not in sync.
    pub rebuilding: u64,
    pub note: Option<String>,
    /// The label of a `PeerState`.
    pub state: String,
    /// How long it has been in that state.
    pub for_us: Option<u64>,
    /// `None` for the reporting node.
    #[serde(flatten)]
    pub link: Option<LinkStatus>,
    /// What the member reports about itself. `None` for all but the reporting node, until reports are merged.
    pub node: Option<NodeDetails>,
}

/// The connection from the reporting node to a member.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LinkStatus {
    pub round_trip_us: Option<u64>,
    pub queued_bytes: u64,
}

/// A node's report about itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeDetails {
    /// The label of a `NodeState`.
    pub state: String,
    pub version: String,
    pub commit: Option<String>,
    pub supported_version: ClusterVersion,
    pub disk_version: ClusterVersion,
    pub pending_voters: Vec<u32>,
    /// The members whose current incarnation has proved to this node that it serves.
    pub serving_peers: Vec<u32>,
    pub uptime_us: u64,
    #[serde(rename = "troubles")]
    pub problems: Vec<String>,
    /// Unlike problems, these do not affect the verdict.
    pub notes: Vec<String>,
    /// Whether the node is permanently fenced with its current data.
    #[serde(rename = "refused")]
    pub is_refused: bool,
    #[serde(rename = "bootstrapping")]
    pub is_bootstrapping: bool,
    /// Whether its disk has failed, or completes no write within the request timeout.
    #[serde(rename = "disk_broken")]
    pub is_disk_broken: bool,
    /// Whether its disk is much slower than others, or all its links are slow.
    #[serde(rename = "slow")]
    pub is_slow: bool,
    /// The first ranges of keys that it has lost, and that no other replica can read either.
    pub lost_keys: Vec<String>,
    /// The settings that should be equal on all members.
    pub settings: BTreeMap<String, String>,
    pub keys: u64,
    pub data_bytes: u64,
    pub disk_free_bytes: u64,
    pub disk_total_bytes: u64,
    pub memory_bytes: u64,
    /// For each hint target, the number of partitions with hints.
    #[serde(rename = "kept_for")]
    pub hinted_partitions: BTreeMap<String, u64>,
    /// The number of its replicas that are not in sync.
    #[serde(rename = "refilling")]
    pub rebuilding: u64,
    pub rebuild: Option<RebuildProgress>,
    pub gc: GcStatus,
    pub leader: Option<String>,
    /// For each member that the last comparison found equal, the time since then.
    pub equal_us: BTreeMap<String, u64>,
    pub repair_bytes: u64,
    pub repair_keys: u64,
    pub clients: u64,
    pub in_flight: u64,
    /// The number of refusals of each unsupported command since the node started.
    pub refused_commands: BTreeMap<String, u64>,
    pub load: LoadStatus,
    pub minute: LoadHistory,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RebuildProgress {
    pub replicas_left: u64,
    pub bytes_per_second: u64,
    pub left_us: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct GcStatus {
    pub tombstones: u64,
    pub purged: u64,
    pub blocked_by: Vec<String>,
    pub lag_us: u64,
    pub expiry_lag_us: u64,
}

/// The client requests of the last `seconds`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LoadStatus {
    pub seconds: u64,
    pub reads: RequestStats,
    pub writes: RequestStats,
    pub failed: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestStats {
    pub count: u64,
    pub p50_us: u64,
    pub p99_us: u64,
}

/// One value for each second of the last minute.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LoadHistory {
    pub reads: Vec<u64>,
    pub writes: Vec<u64>,
    pub failed: Vec<u64>,
    pub reads_p99_us: Vec<u64>,
    pub writes_p99_us: Vec<u64>,
}

/// A node that asks to join.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NewcomerStatus {
    pub name: String,
    pub peer: String,
    pub client: String,
    pub admin: String,
    /// What is unusual about the failure domains that it would get.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogEntry {
    pub time: String,
    pub level: String,
    pub event: String,
    pub text: String,
}

impl StatusDocument {
    pub const SCHEMA: &str = "quorate.status/1";

    /// Returns the details of the reporting node, unless reports have been merged.
    pub fn own_details(&self) -> Option<&NodeDetails> {
        self.members.iter().find_map(|member| member.node.as_ref())
    }
}

impl MemberStatus {
    /// Returns `None` for a state that this release does not know.
    pub fn peer_state(&self) -> Option<PeerState> {
        PeerState::ALL.into_iter().find(|state| state.label() == self.state)
    }

    pub fn is_up(&self) -> bool {
        self.peer_state() == Some(PeerState::Up)
    }
}

impl NodeDetails {
    /// Returns `None` for a state that this release does not know.
    pub fn node_state(&self) -> Option<NodeState> {
        NodeState::ALL.iter().copied().find(|state| state.label() == self.state)
    }
}
