//! Plans: all inputs of a simulated cluster run, as data.
//!
//! A plan describes the cluster and its environment, and lists every client operation and fault with an explicit time.
//! Any one of them can therefore be removed without affecting the rest. Random decisions, such as latencies and which
//! messages are lost, come from streams derived from the plan's seed, one per purpose and link.
//!
//! All times are whole microseconds of virtual time. A plan contains no floating-point numbers.

use crate::application::{ApplicationEvent, TaskFault};
use crate::directive::Directive;
use crate::environment::{ExperimentPlan, LayoutPlan};
use crate::fault::FaultRecord;
use crate::frontend::{ConnectionFault, FrontendInput, FrontendPlan};
use crate::names::{self};
use crate::op::Op;
use crate::operator::OperatorStep;
use crate::steps::StoredPlan;
use crate::trigger::TriggerPlan;
use crate::workload::{OutagePlan, RealisticPlan, ScanPlan, TransactionPlan};
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Mode;
use quorate_core::types::limits::{Limit, Limits};
use quorate_core::types::scaling::FixedLimit;
use serde::{Deserialize, Serialize};

/// All inputs of a run.
///
/// The fields after `faults` are its *steps*. [`Self::steps`] lists them one by one, as the lines of a trace do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredPlan", into = "StoredPlan")]
pub struct Plan {
    /// The name of the scenario it was generated for.
    pub scenario: String,
    /// The static configuration: cluster, timeouts, network, disks, clocks, scheduler and phases.
    pub shape: Shape,
    /// The client operations, sorted by time.
    pub ops: Vec<Op>,
    /// The faults, sorted by time.
    pub faults: Vec<FaultRecord>,
    /// Decisions about individual messages, which override the random streams.
    pub directives: Vec<Directive>,
    /// The operator's steps, sorted by time. They need a service with `proposes`.
    pub operator: Vec<OperatorStep>,
    /// The clients that list keys, page by page.
    pub scans: Vec<ScanPlan>,
    /// The `swap` operations that send a transaction instead of a compare-and-set.
    pub transactions: Vec<TransactionPlan>,
    /// Operations and faults that start at a transition of the cluster.
    pub triggers: Vec<TriggerPlan>,
    /// Members that fail for good at the end of the run. The others must serve as the status and `can-stop` claim.
    pub outages: Vec<OutagePlan>,
    /// The earliest time at which the cluster finalizes version 2, as a new cluster does. Attempts end when the faults heal.
    /// Without it or an operator, the cluster stays at version 1.
    pub finalize_at: Option<u64>,
    /// If set, the machines run a build that supports cluster version 3 rather than 2, and a cluster without an operator
    /// finalizes it from this time on.
    pub version3_at: Option<u64>,
    /// The same for cluster version 4.
    pub version4_at: Option<u64>,
    /// If set, the machines are connected like real ones, and must be as available as the manual says.
    pub realistic: Option<RealisticPlan>,
    /// The failure domains of the machines.
    pub layout: Option<LayoutPlan>,
    /// If set, the run is measured. Its linearizable keys are checked once at the end, because they have many operations.
    pub experiment: Option<ExperimentPlan>,
    /// Whether a reset, and the end of a process, close connections, which the peers notice at once. Otherwise both are
    /// silent, like a lost machine.
    pub has_closing_sockets: bool,
    /// Until the faults heal, a realistic connection drops a message that finds this many bytes in its send queue.
    pub send_queue_bytes: Option<u64>,
    /// If set, the data exceeds the nodes' caches: scans and most point reads take this long, and complete in any order.
    /// Otherwise they complete at once.
    pub slow_reads: Option<Latency>,
    /// The share of reads and scans that fail with a transient error until the faults heal, as when file descriptors run out.
    pub read_errors_per_million: Option<u32>,
    /// The share of a node's syncs after which one of its values becomes unreadable, until the faults heal. The metadata of
    /// the record stays intact.
    pub value_damage_per_million: Option<u32>,
    /// A disk that a fault slows down by this many microseconds or more completes nothing until that fault ends.
    pub disks_hang_from: Option<u64>,
    /// If set, the nodes collect tombstones of this age, once the cluster has version 2.
    pub gc_delay: Option<u64>,
    /// The nodes' `cluster.down_after`. It takes the place of that in [`Self::realistic`].
    pub down_after: Option<u64>,
    /// The nodes' `cluster.chain_members_min`, or `None` for 1.
    pub chain_members_min: Option<u8>,
    /// The nodes that have another `cluster.chain_members_min` than the rest.
    pub own_chain_minimums: Vec<(NodeId, u8)>,
    /// Whether the files of the initial members name no replica count, so that the cluster raises it as it grows. Needs an
    /// operator.
    pub has_default_counts: bool,
    /// If set, a chain partition tracks only this many clients, and each operation has a client id of its own.
    pub chain_clients_max: Option<u16>,
    /// The nodes' fixed limits on a size or a count that are lower than in a server, by name.
    pub limits: Vec<(String, u32)>,
    /// A write with an ID whose number is a multiple of this sends the request ID of a different write, or a client ID that
    /// no node has issued.
    pub wrong_ids_every: Option<u32>,
    /// A read of a sibling key whose number is a multiple of this sees only the newest value, as a Redis `GET` does, and
    /// gets a context for that value.
    pub newest_reads_every: Option<u32>,
    /// The names of the exemptions that the simulator does without.
    pub strict: Vec<String>,
    /// If set, the requests come from the server's front end, and its clients check the run in place of the oracles.
    pub frontend: Option<FrontendPlan>,
    /// Whether, in such a run, the oracles that need no operations check the nodes.
    pub has_node_oracles: bool,
    /// The nodes of such a run that have another `storage.max_value`, as during a rolling change.
    pub value_limits: Vec<(NodeId, u32)>,
    /// The faults that only the clients of such a run meet.
    pub connection_faults: Vec<ConnectionFault>,
    /// The faults that only the tasks of an application test meet.
    pub task_faults: Vec<TaskFault>,
    /// The inputs that the front ends gave to their nodes.
    pub frontend_inputs: Vec<FrontendInput>,
    /// The records of the application's side of a test.
    pub application: Vec<ApplicationEvent>,
}

impl Plan {
    /// Creates a plan without operations, faults or steps.
    pub fn new(scenario: impl Into<String>, shape: Shape) -> Self {
        Self {
            scenario: scenario.into(),
            shape,
            ops: Vec::new(),
            faults: Vec::new(),
            directives: Vec::new(),
            operator: Vec::new(),
            scans: Vec::new(),
            transactions: Vec::new(),
            triggers: Vec::new(),
            outages: Vec::new(),
            finalize_at: None,
            version3_at: None,
            version4_at: None,
            realistic: None,
            layout: None,
            experiment: None,
            has_closing_sockets: false,
            send_queue_bytes: None,
            slow_reads: None,
            read_errors_per_million: None,
            value_damage_per_million: None,
            disks_hang_from: None,
            gc_delay: None,
            down_after: None,
            chain_members_min: None,
            own_chain_minimums: Vec::new(),
            has_default_counts: false,
            chain_clients_max: None,
            limits: Vec::new(),
            wrong_ids_every: None,
            newest_reads_every: None,
            strict: Vec::new(),
            frontend: None,
            has_node_oracles: false,
            value_limits: Vec::new(),
            connection_faults: Vec::new(),
            task_faults: Vec::new(),
            frontend_inputs: Vec::new(),
            application: Vec::new(),
        }
    }

    /// Returns the `cluster.down_after` that applies, in microseconds, or 0 if it is off.
    pub fn effective_down_after(&self) -> u64 {
        self.down_after.or(self.realistic.map(|settings| settings.down_after)).unwrap_or(0)
    }

    /// Returns the nodes' fixed limits.
    ///
    /// # Errors
    /// Describes a limit that does not exist, or whose value is out of range.
    pub fn fixed_limits(&self) -> Result<Limits, String> {
        let clients = self.chain_clients_max.map(|clients| (Limit::ChainClients.name(), clients.into()));
        Limits::parse(self.limits.iter().map(|(name, value)| (name.as_str(), *value as usize)).chain(clients))
    }

    /// Returns a node's `cluster.chain_members_min`.
    pub fn chain_minimum(&self, node: NodeId) -> u8 {
        let own = self.own_chain_minimums.iter().find(|(n, _)| *n == node).map(|(_, members)| *members);
        own.or(self.chain_members_min).unwrap_or(1)
    }

    /// Returns a node's own `storage.max_value`, if it has one.
    pub fn value_limit(&self, node: NodeId) -> Option<usize> {
        self.value_limits.iter().find(|(n, _)| *n == node).map(|(_, bytes)| *bytes as usize)
    }

    /// Returns whether there are neither operator steps nor directives for messages.
    pub fn is_workload_only(&self) -> bool {
        self.operator.is_empty() && self.directives.is_empty()
    }
}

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
