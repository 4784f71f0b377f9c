//! Workload steps: scans, transactions and outages, and the lines in which a trace stores them and a plan's settings.

use crate::application::{ApplicationEvent, TaskFault};
use crate::environment::{ExperimentPlan, LayoutPlan, MemberPlan};
use crate::frontend::{ConnectionFault, FrontendInput, FrontendPlan};
use crate::names::{self, Blob};
use crate::op::{Level, Ttl};
use crate::shape::Latency;
use crate::trigger::TriggerPlan;
use quorate_core::types::id::NodeId;
use serde::{Deserialize, Serialize};

/// The line of a trace that sets a field of [`crate::Plan`], or adds an element to it. The fields have the documentation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) enum WorkloadStep {
    /// Only read, as is `Version3`.
    Finalize {
        at: u64,
    },
    Scan(ScanPlan),
    Transaction(TransactionPlan),
    SlowReads(Latency),
    Gc {
        delay: u64,
    },
    Trigger(TriggerPlan),
    WrongIds {
        every: u32,
    },
    ReadErrors {
        per_million: u32,
    },
    Version3 {
        at: u64,
    },
    Version4 {
        at: u64,
    },
    NewestReads {
        every: u32,
    },
    Realistic(RealisticPlan),
    Layout(LayoutPlan),
    Experiment(ExperimentPlan),
    Strict(String),
    ClosingSockets {},
    SendQueue {
        bytes: u64,
    },
    Uplink {
        bytes: u64,
    },
    ChainMembersMin(u8),
    Outage(OutagePlan),
    DownAfter(u64),
    DisksHangFrom(u64),
    Frontend(FrontendPlan),
    FrontendInput(FrontendInput),
    ConnectionFault(ConnectionFault),
    ValueDamage {
        per_million: u32,
    },
    ChainClientsMax(u16),
    ValueLimit {
        #[serde(with = "names::node")]
        n: NodeId,
        bytes: u32,
    },
    Limit {
        name: String,
        value: u32,
    },
    NodeOracles {},
    TaskFault(TaskFault),
    Application(ApplicationEvent),
    OwnChainMembersMin {
        #[serde(with = "names::node")]
        n: NodeId,
        members: u8,
    },
    DefaultCounts {},
    FirstVersion(u32),
    Unindexed {
        until: u64,
    },
}

/// A failure that never heals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OutagePlan {
    /// The member that fails.
    #[serde(with = "names::node")]
    pub n: NodeId,
    /// The way in which it fails.
    pub kind: OutageKind,
}

/// The way in which a member fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OutageKind {
    /// Its process ends.
    Stop,
    /// Its process runs on, and every write fails.
    FailedDisk,
    /// Its process runs on, and no write completes.
    HungDisk,
}

impl std::fmt::Display for OutagePlan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.kind {
            OutageKind::Stop => write!(f, "{} stops", self.n),
            OutageKind::FailedDisk => write!(f, "the disk of {} fails", self.n),
            OutageKind::HungDisk => write!(f, "the disk of {} hangs", self.n),
        }
    }
}

/// The settings of a run on realistic hardware.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RealisticPlan {
    /// The bandwidth of each link between two regions in bytes per second, or 0 for unlimited.
    pub region_bandwidth: u64,
    /// The time after which the replicas of a dead member are moved, or 0 for never.
    #[serde(default)]
    pub down_after: u64,
}

/// A scan, with a client of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ScanPlan {
    /// The start time.
    pub at: u64,
    /// The coordinators. Each request goes to the next one.
    #[serde(with = "names::nodes")]
    pub via: Vec<NodeId>,
    /// The maximum number of keys per page.
    pub limit: u32,
    /// Whether pages include values.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub values: bool,
    /// The consistency level.
    #[serde(default)]
    pub level: Level,
    /// If set, only the partition with this number is scanned, in every placement group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<u16>,
    /// If set, only the keys that start with these bytes are listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<Blob>,
}

/// A transaction on the chain key of one operation. The operation gives its time, client, coordinator and retries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TransactionPlan {
    /// The operation's number. The transaction is ignored unless the plan has a `swap` with this number.
    pub of: u32,
    /// The steps, which take effect together.
    pub steps: Vec<KeyStep>,
    /// Whether the key must still have the version that the client last saw.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub watch: bool,
    /// With `watch`, the number of an earlier `get` that stands for the `WATCH`. It counts only if it found the
    /// key missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<u32>,
    /// Whether the client asks for the result of each step.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub results: bool,
}

/// One step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum KeyStep {
    /// Reads the key.
    Read,
    /// Writes a value if the condition holds. Without a TTL, the value never expires.
    Set(KeyCondition, Blob, Option<Ttl>),
    /// Deletes the value if the condition holds.
    Delete(KeyCondition),
    /// Adds to an integer, and keeps its TTL.
    Add(i64),
    /// Appends to the value, and keeps its TTL.
    Append(Blob),
    /// Gives the value a TTL in microseconds.
    Expire(u64),
    /// Removes the value's TTL.
    Persist,
}

/// A condition on the value of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum KeyCondition {
    /// No condition.
    Always,
    /// The key has no value.
    Absent,
    /// The key has this value.
    Equals(Blob),
}

impl ScanPlan {
    /// Creates a scan of all keys without their values, at the default level.
    pub fn new(at: u64, via: Vec<NodeId>, limit: u32) -> Self {
        Self { at, via, limit, values: false, level: Level::Keyspace, partition: None, prefix: None }
    }

    /// Checks that a cluster of `machines` nodes and `partitions` partitions can run the scan.
    ///
    /// # Errors
    /// Describes the first invalid field.
    pub fn check(&self, machines: u32, partitions: u16) -> Result<(), String> {
        if self.via.is_empty() || self.via.iter().any(|node| !(1..=machines).contains(&node.0)) {
            return Err(format!("scan.via must name one or more of n1 to n{machines}"));
        }
        if self.limit == 0 {
            return Err("scan.limit must be at least 1".into());
        }
        match self.partition.is_some_and(|partition| partition >= partitions) {
            true => Err(format!("scan.partition must be below {partitions}")),
            false => Ok(()),
        }
    }
}

impl TransactionPlan {
    /// Creates a transaction that neither watches the key nor asks for results.
    pub fn new(of: u32, steps: Vec<KeyStep>) -> Self {
        Self { of, steps, watch: false, since: None, results: false }
    }
}

impl WorkloadStep {
    /// The field that identifies each kind of step in a trace file.
    pub(crate) const FIELDS: [&str; 36] = [
        "finalize",
        "scan",
        "transaction",
        "slow-reads",
        "gc",
        "trigger",
        "wrong-ids",
        "read-errors",
        "version3",
        "version4",
        "newest-reads",
        "realistic",
        "layout",
        "experiment",
        "strict",
        "closing-sockets",
        "send-queue",
        "uplink",
        "chain-members-min",
        "outage",
        "down-after",
        "disks-hang-from",
        "frontend",
        "frontend-input",
        "connection-fault",
        "value-damage",
        "chain-clients-max",
        "value-limit",
        "limit",
        "node-oracles",
        "task-fault",
        "application",
        "own-chain-members-min",
        "default-counts",
        "first-version",
        "unindexed",
    ];
}

impl std::fmt::Display for WorkloadStep {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Finalize { .. } => f.write_str("finalize cluster version 2"),
            Self::Version3 { .. } => f.write_str("finalize cluster version 3"),
            Self::FirstVersion(version) => write!(f, "begin at cluster version {version}"),
            Self::Unindexed { until } => write!(f, "the disks have no index until {until} µs"),
            Self::Version4 { .. } => f.write_str("finalize cluster version 4"),
            Self::Scan(ScanPlan { via, limit, level, partition, prefix, .. }) => {
                let mut scope = partition.map_or("all keys".to_owned(), |partition| format!("partition {partition}"));
                if let Some(prefix) = prefix {
                    scope += &format!(" with prefix \"{}\"", prefix.0.escape_ascii());
                }
                let via: Vec<String> = via.iter().map(NodeId::to_string).collect();
                write!(f, "scan {scope} at level {level:?}, {limit} per page, via {}", via.join(", "))
            }
            Self::Transaction(TransactionPlan { of, steps, watch, .. }) => {
                let steps = serde_json::to_string(steps).expect("steps always serialize");
                write!(f, "op {of} is the transaction {steps}{}", if *watch { " on a watched version" } else { "" })
            }
            Self::Trigger(trigger) => trigger.fmt(f),
            Self::Frontend(_) => f.write_str("the requests were recorded at the server's front end"),
            Self::FrontendInput(FrontendInput { n, .. }) => write!(f, "{n} gets an input from its front end"),
            Self::ConnectionFault(fault) => fault.fmt(f),
            Self::TaskFault(fault) => fault.fmt(f),
            Self::Application(event) => event.fmt(f),
            Self::Realistic(RealisticPlan { region_bandwidth, down_after }) => {
                write!(
                    f,
                    "realistic connections, {region_bandwidth} bytes/s between regions, down_after {down_after} µs"
                )
            }
            Self::Layout(LayoutPlan { members, .. }) => {
                let describe = |it: &MemberPlan| format!("{} ({}, {})", it.name, it.zone, it.rack);
                let names: Vec<String> = members.iter().map(|it| describe(it).escape_debug().to_string()).collect();
                write!(f, "n1 to n{} stand for {}", names.len(), names.join(", "))
            }
            Self::Experiment(_) => f.write_str("the delays and think times of an experiment"),
            Self::ChainMembersMin(members) => write!(f, "a chain needs {members} members for a write"),
            Self::OwnChainMembersMin { n, members } => write!(f, "{n} has chain_members_min = {members}"),
            Self::DefaultCounts {} => f.write_str("nobody has chosen the replica counts"),
            Self::ChainClientsMax(clients) => write!(f, "a chain tracks {clients} client ids"),
            Self::ValueLimit { n, bytes } => write!(f, "{n} limits values to {bytes} bytes"),
            Self::Limit { name, value } => write!(f, "the limit {} is lowered to {value}", name.escape_debug()),
            Self::NodeOracles {} => f.write_str("oracles check the nodes"),
            Self::DownAfter(micros) => write!(f, "replicas move off a member that is down for {micros} µs"),
            Self::DisksHangFrom(micros) => write!(f, "a disk that is slower by {micros} µs hangs"),
            Self::Outage(outage) => write!(f, "at the end, {outage}"),
            Self::Strict(name) => write!(f, "the exemption {} is turned off", name.escape_debug()),
            Self::ClosingSockets {} => f.write_str("peers notice a crash or a reset at once"),
            Self::SendQueue { bytes } => write!(f, "a send queue overflows at {bytes} bytes"),
            Self::Uplink { bytes } => write!(f, "each machine sends {bytes} bytes per second"),
            Self::WrongIds { every } => write!(f, "one write in {every} sends a wrong request ID"),
            Self::NewestReads { every } => write!(f, "one read in {every} sees only the newest sibling"),
            Self::Gc { delay } => write!(f, "tombstones are collected after {delay} µs"),
            Self::ValueDamage { per_million } => write!(f, "a value is damaged after {per_million} of a million syncs"),
            Self::ReadErrors { per_million } => write!(f, "{per_million} of a million reads and scans fail"),
            Self::SlowReads(latency) => {
                let latency = serde_json::to_string(latency).expect("a latency always serializes");
                write!(f, "reads that miss the cache take {latency} µs")
            }
        }
    }
}
