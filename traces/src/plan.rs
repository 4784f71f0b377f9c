//! Everything a run of a cluster depends on, as data.
//!
//! A plan is a script for a stage play: who plays, what the stage is like, who says what when, and what goes wrong when.
//! It holds the explicit times of all client operations and of all faults, so that each can be taken out alone and the
//! rest stays as it was. What is left to chance (latencies, which messages a lossy period loses) comes from streams that
//! are split from [`Plan::seed`], one per purpose and link.
//!
//! All times are whole microseconds of virtual time; there is no floating-point number in a plan.

use crate::directive::Directive;
use crate::fault::FaultRecord;
use crate::names::{self};
use crate::op::Op;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Mode;
use serde::{Deserialize, Serialize};

/// Everything a run depends on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The name of the scenario it was drawn for.
    pub scenario: String,
    /// Cluster, patience, network, disks, clocks, scheduler, phases.
    pub shape: Shape,
    /// Client operations, by time.
    pub ops: Vec<Op>,
    /// What goes wrong, by time.
    pub faults: Vec<FaultRecord>,
    /// What is decided about single messages, whatever the streams say.
    pub directives: Vec<Directive>,
}

/// The part of a plan that is not a schedule: the `cfg` line of a trace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Shape {
    /// What the streams are split from, and the nodes' own generators are seeded with.
    #[serde(with = "names::seed")]
    pub seed: u64,
    /// Members and keyspaces.
    pub cluster: Cluster,
    /// How patient nodes and clients are.
    pub patience: Patience,
    /// Latencies and order.
    pub net: NetworkPlan,
    /// Disk latencies and log sizes.
    pub disk: DiskPlan,
    /// One clock for each node, in order of their numbers.
    pub clocks: Vec<ClockPlan>,
    /// Who is next.
    pub scheduler: Scheduler,
    /// What is demanded, and when everything is healed.
    pub phases: Phases,
    /// A configuration service that replaces homes and lets nodes in. Without one the founding is all there is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServicePlan>,
    /// From where nodes and their logs count, as if they had served for years: at most 2^63.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub counters_from: u64,
    /// The same for epochs and terms. Not with a service that tells each node of every change.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub epochs_from: u64,
}

/// What a configuration service does: it lets in whoever asks, and once replaces one home of every partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServicePlan {
    /// Not before this time the homes are replaced.
    pub at: u64,
    /// How long after its commit each node is told of a change, one for each machine.
    pub told_after: Vec<u64>,
    /// Who is told of the replacement only when it is complete.
    #[serde(with = "names::nodes", default)]
    pub late: Vec<NodeId>,
    /// Every key is read and written back before the new homes take over. Otherwise what only the replaced home holds
    /// is lost, and a run must say so.
    pub copies: bool,
    /// The cluster decides on its changes itself: the service proposes them, and lets in whoever asks, as an operator would.
    #[serde(default)]
    pub proposes: bool,
    /// So often the cluster is asked to decide something that changes nothing, until everything heals; 0 is never. Then there
    /// is always something under way that an election could lose.
    #[serde(default)]
    pub chores: u64,
    /// Which node is to leave once its homes are replaced; 0 for none.
    #[serde(default)]
    pub leaves: u32,
    /// No homes are replaced: it only looks after members that have lost something.
    #[serde(default)]
    pub moves_nothing: bool,
    /// It gives an empty disk to whoever stays out, and starts a member again that cannot read some of its rows.
    #[serde(default)]
    pub mends: bool,
}

/// Who the members are and what they keep.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// How many nodes: `n1` to this number.
    pub nodes: u32,
    /// Homes per partition.
    pub rf: u8,
    /// Partitions: a power of two from 16 to 16,384.
    pub partitions: u16,
    /// Racks; node `i` stands in rack `i % racks`. 1 means that all stand together.
    pub racks: u32,
    /// Regions; node `i` stands in region `i % regions`. 1 means that there are none.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub regions: u32,
    /// What is kept, and how it is judged.
    pub keyspaces: Vec<KeyspacePlan>,
    /// When nodes that the founding does not know are created, blank: the one after the last founder first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub joins: Vec<u64>,
}

impl Cluster {
    /// All nodes of a run: founders, and those that are created later.
    pub fn machines(&self) -> u32 {
        self.nodes + self.joins.len() as u32
    }
}

/// All keys with one prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyspacePlan {
    /// The prefix.
    pub prefix: String,
    /// How conflicts are resolved.
    pub mode: Mode,
    /// Copies.
    pub n: u8,
    /// Homes that a read waits for.
    pub r: u8,
    /// Homes that a write waits for.
    pub w: u8,
    /// Others may stand in for homes that cannot be reached.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sloppy: bool,
    /// Copies in each region, in order of their numbers; spread over all of them where none is named.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<u8>,
    /// Whether its histories must be linearizable. True for every register; a scenario may demand it of others.
    pub linearizable: bool,
}

/// How patient nodes and clients are; microseconds unless the name says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Patience {
    /// A coordinator's time for a request.
    pub request: u64,
    /// Until a silent home is asked again.
    pub resend: u64,
    /// Between introductions of a new boot.
    pub introduce: u64,
    /// How far a stamp may run ahead.
    pub drift_max: u64,
    /// Dots per durable lease; a count.
    pub sequence_lease: u64,
    /// Requests that a coordinator works on at once; a count.
    pub in_flight_max: u32,
    /// Bytes of writes that may wait on a node before it takes in no other.
    #[serde(default = "waiting_bytes_max")]
    pub waiting_bytes_max: u64,
    /// Operation ids that a coordinator remembers; a count.
    pub remembered_max: u32,
    /// The longest value, in bytes.
    pub value_bytes_max: u32,
    /// Values that a key of siblings keeps before it takes no other; a count.
    #[serde(default = "siblings_max")]
    pub siblings_max: u16,
    /// Bytes of keys that a node notes for homes that were away.
    #[serde(default = "hint_bytes_max")]
    pub hint_bytes_max: u32,
    /// For how long a node notes by key what a home misses.
    #[serde(default = "hint_age_max")]
    pub hint_age_max: u64,
    /// Bytes of what a home has missed that one node may have on its way to it.
    #[serde(default = "hint_window_bytes")]
    pub hint_window_bytes: u32,
    /// How often a node compares what it holds with the next of its peers; never, if 0.
    #[serde(default)]
    pub repair: u64,
    /// How long a voter waits at least for a leader before it stands for election; 0 where nobody votes.
    #[serde(default)]
    pub election: u64,
    /// How many members vote at most.
    #[serde(default = "voters_max")]
    pub voters_max: u8,
    /// How often a node asks another one whether it is there; never, if 0.
    #[serde(default)]
    pub probe: u64,
    /// How long a member of a chain may answer reads alone after it has asked for that; never, if 0. See also
    /// [`Self::LEASE_PER_NODE`].
    #[serde(default, with = "lease")]
    pub lease: u64,
    /// How long a client waits for an answer before it gives up.
    pub client: u64,
}

impl Patience {
    /// A value of [`Self::lease`], written `"per-node"` in a trace: every process draws its own lease timeout, and an
    /// election timeout of at least [`Self::election`], from the plan's seed.
    pub const LEASE_PER_NODE: u64 = u64::MAX;
}

/// A lease in a trace: microseconds or `"per-node"`.
mod lease {
    use super::Patience;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};
    use serde_json::Value;

    const PER_NODE: &str = "per-node";

    pub(super) fn serialize<S: Serializer>(lease: &u64, to: S) -> Result<S::Ok, S::Error> {
        match *lease {
            Patience::LEASE_PER_NODE if to.is_human_readable() => to.serialize_str(PER_NODE),
            micros => to.serialize_u64(micros),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        if !from.is_human_readable() {
            return u64::deserialize(from);
        }
        let value = Value::deserialize(from)?;
        let lease = if value == PER_NODE { Some(Patience::LEASE_PER_NODE) } else { value.as_u64() };
        lease.ok_or_else(|| D::Error::custom("a lease is a number of microseconds or \"per-node\""))
    }
}

/// What nodes keep unless they are told otherwise, as in traces of the time before there were siblings.
const fn siblings_max() -> u16 {
    64
}

/// Likewise.
const fn waiting_bytes_max() -> u64 {
    256 << 20
}

/// Likewise.
const fn hint_bytes_max() -> u32 {
    64 << 20
}

/// Likewise.
const fn hint_age_max() -> u64 {
    3 * 3_600_000_000
}

/// Likewise.
const fn hint_window_bytes() -> u32 {
    256 << 10
}

/// Likewise.
const fn voters_max() -> u8 {
    5
}

/// How long something takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Latency {
    /// Anything between the two, each as likely.
    Uniform {
        /// The shortest.
        min: u64,
        /// The longest.
        max: u64,
    },
    /// A floor, and a memoryless wait with this mean.
    Exponential {
        /// The shortest.
        min: u64,
        /// Mean of what is added.
        mean: u64,
    },
    /// A floor, and a wait that is doubled again and again with a chance of one in four: a heavy tail up to `max`.
    HeavyTail {
        /// The shortest.
        min: u64,
        /// What is added most often.
        unit: u64,
        /// The longest.
        max: u64,
    },
}

/// The network when nothing is wrong with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkPlan {
    /// From one node to another.
    pub latency: Latency,
    /// Added between different racks.
    pub rack_penalty: u64,
    /// Added between different regions.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub region_penalty: u64,
    /// From a client to its node, and back.
    pub client_latency: Latency,
    /// Messages of one link keep their order, as on a TCP stream; otherwise each goes alone, as datagrams do.
    pub fifo: bool,
    /// Bytes per second of each link; 0 means that size does not matter.
    pub bandwidth: u64,
}

/// Disks and logs when nothing is wrong with them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskPlan {
    /// One write call.
    pub write: Latency,
    /// One sync call.
    pub sync: Latency,
    /// Size of a log segment.
    pub segment_bytes: u32,
    /// The longest batch.
    pub batch_bytes_max: u32,
    /// Alignment of batches.
    pub block_bytes: u32,
    /// Batches that the tree takes in before it is flushed.
    pub flush_after_batches: u32,
    /// How long a flush takes.
    pub flush: u64,
}

/// One node's clocks when the run begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClockPlan {
    /// How far the wall is ahead of true time; negative if behind.
    pub skew: i64,
    /// How much too fast both clocks run, in parts per million; -500,000 is half speed.
    pub drift_ppm: i64,
    /// The wall moves in steps of so many microseconds; 1 is a fine clock.
    pub tick: u64,
}

/// Which of the pending events comes next.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Scheduler {
    /// By time; events of one microsecond in an order drawn from a stream.
    Latency,
    /// Time moves in windows; within one, every pending event is as likely to be next.
    Uniform {
        /// Length of a window.
        window: u64,
    },
    /// Probabilistic concurrency testing: within a window the node with the highest priority goes first, and a few
    /// times in the run a node falls to the lowest.
    Pct {
        /// Length of a window.
        window: u64,
        /// At which event counts a priority changes.
        changes: Vec<u64>,
    },
    /// By time, but some messages are held back long.
    DelayBounded {
        /// How many in a million.
        per_million: u32,
        /// How long.
        by: u64,
    },
}

/// Who reads each key once everything is healed: a read repairs what it finds, and so may hide what is missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LastReads {
    /// Every home is asked, through one node after the other.
    #[default]
    Everywhere,
    /// One node does, as any client would through it.
    OneNode,
    /// Nobody.
    Nobody,
}

impl LastReads {
    fn is_usual(&self) -> bool {
        *self == Self::default()
    }
}

/// What is demanded of the run, and when.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Phases {
    /// When everything is healed: until then only safety is demanded.
    pub heal_at: u64,
    /// Within so long after healing, or after the last planned operation has ended if that is later, the cluster must serve, and
    /// have converged. `None`: safety only.
    pub live_within: Option<u64>,
    /// On every link the first question of each last read is lost: whoever is silent must be asked again.
    #[serde(default, skip_serializing_if = "is_false")]
    pub ask_twice: bool,
    /// Who reads each key once everything is healed.
    #[serde(default, skip_serializing_if = "LastReads::is_usual")]
    pub last_reads: LastReads,
    /// Nothing reads this. Older traces say so of runs in which disks may lie; now it follows from what such a disk does.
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
