//! The shape of a plan: the cluster and its environment, which do not change during a run.

use crate::names;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Mode;
use serde::{Deserialize, Serialize};

/// The static configuration of a plan, stored in the `cfg` line of a trace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Shape {
    /// The seed of all random streams and of the nodes' own RNGs.
    #[serde(with = "names::seed")]
    pub seed: u64,
    /// The members and keyspaces.
    pub cluster: Cluster,
    /// The timeouts and limits of nodes and clients.
    #[serde(rename = "patience")]
    pub timeouts: Timeouts,
    /// Network latency and ordering.
    pub net: NetworkPlan,
    /// Disk latencies and log sizes.
    pub disk: DiskPlan,
    /// One clock per node, in order of node ID.
    pub clocks: Vec<ClockPlan>,
    /// The policy that picks the next event.
    pub scheduler: Scheduler,
    /// The time at which faults heal, and the liveness requirement.
    pub phases: Phases,
    /// A configuration service that replaces replicas and admits nodes. Without one, the bootstrap configuration never
    /// changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServicePlan>,
    /// The initial value of node counters and log positions, at most 2^63. A large value simulates years of service.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub counters_from: u64,
    /// The initial value of epochs and terms. Not allowed with a service that delivers changes to the nodes directly.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub epochs_from: u64,
}

impl Shape {
    /// Returns whether the cluster commits its changes through its own Raft log.
    pub fn has_raft(&self) -> bool {
        self.timeouts.election > 0 && self.service.as_ref().is_none_or(|service| service.proposes)
    }
}

/// The behavior of the simulated configuration service. It admits every node that asks, and replaces one replica of
/// every partition once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServicePlan {
    /// The earliest time at which the replicas are replaced.
    pub at: u64,
    /// For each machine, the delay between the commit of a change and its delivery to that node.
    pub told_after: Vec<u64>,
    /// The nodes that learn of the replacement only once it is complete.
    #[serde(with = "names::nodes", default)]
    pub late: Vec<NodeId>,
    /// Whether every key is read and written back before the new replicas take over. Otherwise data held only by the
    /// replaced replica is lost, and the run must report it.
    pub copies: bool,
    /// Whether changes go through the cluster's own Raft log. The service then only proposes changes and admissions, as
    /// an operator would.
    #[serde(default)]
    pub proposes: bool,
    /// The interval between no-op proposals until faults heal, or 0 for none. They keep an entry in flight that an
    /// election could lose.
    #[serde(default)]
    pub chores: u64,
    /// The node that leaves once its replicas are replaced, or 0 for none.
    #[serde(default)]
    pub leaves: u32,
    /// If set, no replicas are replaced. The service only handles members that have lost data.
    #[serde(default)]
    pub moves_nothing: bool,
    /// Whether the service acts as an operator: it gives fenced nodes an empty disk, and restarts members that have
    /// unreadable rows.
    #[serde(default)]
    pub mends: bool,
}

/// The members and keyspaces of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// The number of bootstrap nodes, named `n1` upward.
    pub nodes: u32,
    /// The replication factor: replicas per partition.
    pub rf: u8,
    /// The number of partitions: a power of two from 4 to 16,384.
    pub partitions: u16,
    /// The number of racks. Node `i` is in rack `i % racks`.
    pub racks: u32,
    /// The number of regions. Node `i` is in region `i % regions`; 1 disables regions.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub regions: u32,
    /// The keyspaces, and the consistency that each is checked for.
    pub keyspaces: Vec<KeyspacePlan>,
    /// The times at which nodes outside the bootstrap configuration start with an empty disk, in order of node ID.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub joins: Vec<u64>,
}

impl Cluster {
    /// Returns the total number of nodes in the run, including those that join later.
    pub fn machines(&self) -> u32 {
        self.nodes + self.joins.len() as u32
    }
}

/// A keyspace: all keys with one prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyspacePlan {
    /// The key prefix.
    pub prefix: String,
    /// How conflicts are resolved.
    pub mode: Mode,
    /// The number of replicas (N).
    pub n: u8,
    /// The read quorum (R).
    pub r: u8,
    /// The write quorum (W).
    pub w: u8,
    /// Whether quorums are sloppy, so that fallback nodes can replace unreachable replicas.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sloppy: bool,
    /// The number of replicas in each region, in region order. If empty, replicas are spread over all regions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<u8>,
    /// Whether its histories must be linearizable. Always true for registers; a scenario may require it of other modes.
    pub linearizable: bool,
}

/// The timeouts and limits of nodes and clients. Durations are in microseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Timeouts {
    /// The coordinator's request timeout.
    pub request: u64,
    /// The interval before a request is resent to a replica that has not answered.
    pub resend: u64,
    /// The interval between identity introductions after a restart.
    pub introduce: u64,
    /// The maximum distance that an HLC timestamp may be ahead of the wall clock.
    pub drift_max: u64,
    /// The number of dots per durable reservation.
    pub sequence_lease: u64,
    /// The maximum number of concurrent requests per coordinator.
    pub in_flight_max: u32,
    /// The maximum size in bytes of the writes waiting on a node. Further writes are rejected.
    #[serde(default = "waiting_bytes_max")]
    pub waiting_bytes_max: u64,
    /// The number of operation IDs that a coordinator remembers.
    pub remembered_max: u32,
    /// The maximum value size in bytes.
    pub value_bytes_max: u32,
    /// The maximum number of siblings per key.
    #[serde(default = "siblings_max")]
    pub siblings_max: u16,
    /// The maximum size in bytes of the hints on a node.
    #[serde(default = "hint_bytes_max")]
    pub hint_bytes_max: u32,
    /// The maximum time for which a node stores hints for an unreachable replica.
    #[serde(default = "hint_age_max")]
    pub hint_age_max: u64,
    /// The maximum number of bytes in flight from one node to a replica during hint replay.
    #[serde(default = "hint_window_bytes")]
    pub hint_window_bytes: u32,
    /// The anti-entropy interval, or 0 to disable it.
    #[serde(default)]
    pub repair: u64,
    /// The minimum Raft election timeout, or 0 to disable elections.
    #[serde(default)]
    pub election: u64,
    /// The maximum number of Raft voters.
    #[serde(default = "voters_max")]
    pub voters_max: u8,
    /// The SWIM probe interval, or 0 to disable probing.
    #[serde(default)]
    pub probe: u64,
    /// The duration of a chain member's read lease, measured from its request, or 0 to disable leases. See also
    /// [`Self::LEASE_PER_NODE`].
    #[serde(default, with = "lease")]
    pub lease: u64,
    /// The client's timeout.
    pub client: u64,
}

impl Timeouts {
    /// A special value of [`Self::lease`], written `"per-node"` in a trace. Each process then derives its own lease
    /// duration, and an election timeout of at least [`Self::election`], from the plan's seed.
    pub const LEASE_PER_NODE: u64 = u64::MAX;
}

/// Serializes a lease as microseconds or `"per-node"`.
mod lease {
    use super::Timeouts;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};
    use serde_json::Value;

    const PER_NODE: &str = "per-node";

    pub(super) fn serialize<S: Serializer>(lease: &u64, to: S) -> Result<S::Ok, S::Error> {
        match *lease {
            Timeouts::LEASE_PER_NODE if to.is_human_readable() => to.serialize_str(PER_NODE),
            micros => to.serialize_u64(micros),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        if !from.is_human_readable() {
            return u64::deserialize(from);
        }
        let value = Value::deserialize(from)?;
        let lease = if value == PER_NODE { Some(Timeouts::LEASE_PER_NODE) } else { value.as_u64() };
        lease.ok_or_else(|| D::Error::custom("lease must be a number of microseconds or \"per-node\""))
    }
}

/// The node's default, for traces that omit the field.
const fn siblings_max() -> u16 {
    64
}

/// The node's default, for traces that omit the field.
const fn waiting_bytes_max() -> u64 {
    256 << 20
}

/// The node's default, for traces that omit the field.
const fn hint_bytes_max() -> u32 {
    64 << 20
}

/// The node's default, for traces that omit the field.
const fn hint_age_max() -> u64 {
    3 * 3_600_000_000
}

/// The node's default, for traces that omit the field.
const fn hint_window_bytes() -> u32 {
    256 << 10
}

/// The node's default, for traces that omit the field.
const fn voters_max() -> u8 {
    5
}

/// A latency distribution.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Latency {
    /// Uniform between `min` and `max`.
    Uniform {
        /// The minimum.
        min: u64,
        /// The maximum.
        max: u64,
    },
    /// A minimum plus an exponentially distributed delay.
    Exponential {
        /// The minimum.
        min: u64,
        /// The mean of the added delay.
        mean: u64,
    },
    /// A minimum plus a delay that is repeatedly doubled with probability 1/4, which gives a heavy tail up to `max`.
    HeavyTail {
        /// The minimum.
        min: u64,
        /// The added delay before any doubling.
        unit: u64,
        /// The maximum.
        max: u64,
    },
}

/// The behavior of the network without faults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkPlan {
    /// The latency between two nodes.
    pub latency: Latency,
    /// The extra latency between racks.
    pub rack_penalty: u64,
    /// The extra latency between regions.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub region_penalty: u64,
    /// The latency between a client and its node, in either direction.
    pub client_latency: Latency,
    /// Whether each link preserves message order, like TCP. Otherwise messages are independent, like datagrams.
    pub fifo: bool,
    /// The bandwidth of each link in bytes per second, or 0 for unlimited.
    pub bandwidth: u64,
}

/// The behavior of disks and logs without faults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskPlan {
    /// The latency of a write.
    pub write: Latency,
    /// The latency of a sync.
    pub sync: Latency,
    /// The size of a log segment.
    pub segment_bytes: u32,
    /// The maximum batch size.
    pub batch_bytes_max: u32,
    /// The alignment of batches.
    pub block_bytes: u32,
    /// The number of batches applied to the tree between flushes.
    pub flush_after_batches: u32,
    /// The duration of a flush.
    pub flush: u64,
}

/// The state of one node's clocks at the start of the run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClockPlan {
    /// The offset of the wall clock from true time. Negative values are behind.
    pub skew: i64,
    /// The excess rate of both clocks in parts per million; -500,000 is half speed.
    pub drift_ppm: i64,
    /// The resolution of the wall clock in microseconds.
    pub tick: u64,
}

/// The policy that picks the next pending event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Scheduler {
    /// By time. Events in the same microsecond run in random order.
    Latency,
    /// Time advances in windows. Within a window, the next event is chosen uniformly at random.
    Uniform {
        /// The length of a window.
        window: u64,
    },
    /// Probabilistic concurrency testing (PCT). Within a window the node with the highest priority runs first, and at a
    /// few points in the run a node drops to the lowest priority.
    Pct {
        /// The length of a window.
        window: u64,
        /// The event counts at which a priority changes.
        changes: Vec<u64>,
    },
    /// By time, but some messages get a long extra delay.
    DelayBounded {
        /// The rate of delayed messages, per million.
        per_million: u32,
        /// The extra delay.
        by: u64,
    },
}

/// The final reads of each key after all faults have healed. Read repair can hide missing data, so some runs read less.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LastReads {
    /// Read from all replicas, through each node in turn.
    #[default]
    Everywhere,
    /// Read through one node, as an ordinary client would.
    OneNode,
    /// No final reads.
    Nobody,
}

impl LastReads {
    fn is_usual(&self) -> bool {
        *self == Self::default()
    }
}

/// The phases of a run and the requirements of each.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Phases {
    /// The time at which all faults heal. Until then, only safety is required.
    pub heal_at: u64,
    /// The time within which the cluster must serve requests and converge. It starts at healing or at the end of the
    /// last planned operation, whichever is later. `None` checks safety only.
    pub live_within: Option<u64>,
    /// Whether the first query of each final read is dropped on every link, which forces a retransmission.
    #[serde(default, skip_serializing_if = "is_false")]
    pub ask_twice: bool,
    /// The final reads after all faults have healed.
    #[serde(default, skip_serializing_if = "LastReads::is_usual")]
    pub last_reads: LastReads,
    /// Ignored. Older traces set it for runs whose disks may fake syncs; the simulator derives this from the disk's
    /// behavior.
    #[serde(default, skip_serializing_if = "is_false")]
    pub durability_void: bool,
}

fn one() -> u32 {
    1
}

fn is_one(number: &u32) -> bool {
    *number == 1
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

fn is_false(flag: &bool) -> bool {
    !flag
}
