//! The checked properties, and the types that report their violation.

use quorate_node::types::id::NodeId;
use quorate_node::types::version::Summary;
use serde::{Deserialize, Serialize};

/// Defines `Property` from a table. Each entry has a description (exactly one line, also shown to users), a variant,
/// the name used in output and traces, and either `disks`, if a lying or silently rolled-back disk excuses a violation,
/// or `always`, if the property must hold in every run.
macro_rules! properties {
    ($(#[doc = $meaning:literal] $property:ident $name:literal $excuse:ident,)*) => {
        /// A property that the simulator checks.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum Property {
            $(#[doc = $meaning] $property,)*
        }

        impl Property {
            /// Every property.
            pub const ALL: &'static [Self] = &[$(Self::$property,)*];

            /// Returns the name used in output and traces.
            pub fn name(self) -> &'static str {
                match self { $(Self::$property => $name,)* }
            }

            /// Returns a one-sentence description.
            pub fn meaning(self) -> &'static str {
                match self { $(Self::$property => $meaning.trim_start(),)* }
            }

            /// Returns whether the property is waived once a disk has lost durable data without being detected.
            pub fn leans_on_disks(self) -> bool {
                match self { $(Self::$property => properties!(@ $excuse),)* }
            }
        }
    };
    (@ disks) => { true };
    (@ always) => { false };
}

properties! {
    /// No two writes share a dot, and no version has two different contents.
    UniqueDots "unique-dots" disks,
    /// Data that was durable on a disk is recovered when its node restarts.
    NothingVanishes "nothing-vanishes" disks,
    /// A node's hybrid logical clock never goes back, even across restarts, and stays near its wall clock.
    ClockForward "clock-forward" disks,
    /// New writes get timestamps only from wall clocks that a majority has agreed with.
    TrustedStamps "trusted-stamps" disks,
    /// A new timestamp exceeds every clock value the node received before the request, except those far in the future.
    StampsFollow "stamps-follow" always,
    /// No write is acknowledged if a version with a far-future timestamp hides it.
    HiddenAck "hidden-ack" disks,
    /// After all faults have healed, all replicas of each key are equal.
    Converges "converges" always,
    /// In a healed cluster, two ordinary reads repair every replica that answers in time.
    ReadsRepair "reads-repair" disks,
    /// The history of every key that is configured to be linearizable is linearizable.
    Linearizable "linearizable" disks,
    /// A quorum query reports every write that a quorum had stored before the query began.
    QuorumsMeet "quorums-meet" disks,
    /// An acknowledged write is durable on as many replicas as its consistency level requires.
    DurableAck "durable-ack" disks,
    /// Quorum reads never go back, and see every write that was acknowledged before they began.
    MonotonicReads "monotonic-reads" disks,
    /// A local quorum sees what a local quorum of its region, or an each_quorum, acknowledged or returned.
    RegionQuorum "region-quorum" disks,
    /// A read never returns less than the context that the client sent with it.
    SessionReads "session-reads" always,
    /// An operation takes effect at most once, however often its client retries.
    OneEffect "one-effect" always,
    /// The version that a replica reports for a key never decreases.
    VersionsForward "versions-forward" disks,
    /// Every acknowledged write survives, unless a later write legitimately replaces it.
    NoLostAck "no-lost-ack" disks,
    /// Hinted handoff delivers missed writes to a replica once it returns, without any reads.
    HintsArrive "hints-arrive" disks,
    /// A node's hint storage is bounded in bytes, even across restarts.
    HintBound "hint-bound" disks,
    /// A value expires at the deadline that its TTL sets, and not before.
    EndsOnTime "ends-on-time" disks,
    /// The Merkle hashes that replicas compare match the contents of their disks.
    HonestSums "honest-sums" disks,
    /// Anti-entropy between equal replicas detects that they are equal and transfers nothing.
    QuietAtRest "quiet-at-rest" disks,
    /// After all faults have healed, replicas converge without a message storm.
    NoStorm "no-storm" disks,
    /// An idle cluster sends no more messages than necessary.
    TrafficAtRest "traffic-at-rest" disks,
    /// All other members declare a crashed member dead within a bounded time.
    DetectionBound "detection-bound" disks,
    /// A member that has long been reachable is not considered dead, and a refuted claim never returns.
    NoFlapping "no-flapping" disks,
    /// A new replica is in sync only once it holds everything its sources held when it was created.
    WholeCopies "whole-copies" disks,
    /// A node stores only its own partitions, and expired or moved data eventually leaves its disk.
    NoLeftovers "no-leftovers" disks,
    /// A voter that has acknowledged a leader grants no vote while that leader's leases may be valid.
    VotesWait "votes-wait" always,
    /// Missed writes are sent to a replica no faster than it allows.
    PacedRepair "paced-repair" always,
    /// The bytes of the writes in flight at a node never exceed its limit.
    BoundedLoad "bounded-load" always,
    /// From one second into a network partition, each side serves every request it has the replicas for.
    Available "available" always,
    /// A node serves a local chain read only if it is a chain member in the latest configuration.
    MembersAlone "members-alone" disks,
    /// Every call is answered exactly once.
    AnsweredOnce "answered-once" always,
    /// No client request ends because of an epoch mismatch.
    NoStaleEpoch "no-stale-epoch" always,
    /// Every value that is read was written, and a failed write is never visible.
    NoInventedValue "no-invented-value" always,
    /// All nodes apply the same cluster changes in the same order, and each term has at most one leader.
    OneOrder "one-order" disks,
    /// After all faults have healed, the cluster serves requests within a bounded time.
    Liveness "liveness" disks,
    /// The write-ahead log reports data loss if and only if data was lost.
    HonestLog "honest-log" disks,
    /// A frame either arrives unchanged or is rejected.
    SoundFrames "sound-frames" always,
    /// No node panics.
    NoPanic "no-panic" always,
}

/// A set of properties, as a bit mask.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PropertySet(u64);

impl PropertySet {
    pub(crate) fn insert(&mut self, property: Property) {
        self.0 |= 1 << property as u32;
    }

    pub(crate) fn extend(&mut self, other: Self) {
        self.0 |= other.0;
    }

    pub(crate) fn contains(self, property: Property) -> bool {
        self.0 >> property as u32 & 1 == 1
    }
}

/// The coverage point for a disk that lost durable data without being detected. From then on, the properties that
/// rely on disks are not checked for the nodes and keys that it can affect.
pub const UNDETECTED_DISK_LOSS: &str = "disk: data reported as durable may be lost without detection";

/// A violation of a property.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// The violated property.
    pub property: Property,
    /// The key involved, if any.
    pub key: Option<String>,
    /// A description of the violation, in one or two sentences.
    pub words: String,
    /// The simulated time of the violation, in microseconds.
    pub at: u64,
    /// The client operations involved.
    pub ops: Vec<u32>,
}

/// A violation as an oracle reports it, before its time and names are filled in.
pub(crate) struct PendingViolation {
    pub(crate) property: Property,
    pub(crate) message: String,
    /// The number of the key involved.
    pub(crate) key: Option<usize>,
    /// The operation involved, as an index into the operation table.
    pub(crate) op: Option<u32>,
    /// The earlier operation that it should have observed.
    pub(crate) other: Option<u32>,
    /// Whether a lying disk excuses this violation.
    pub(crate) relies_on_disks: bool,
}

pub(crate) type CheckResult = Result<(), PendingViolation>;

pub(crate) fn fail_check(property: Property, message: impl Into<String>) -> CheckResult {
    let relies_on_disks = property.leans_on_disks();
    Err(PendingViolation { property, message: message.into(), key: None, op: None, other: None, relies_on_disks })
}

/// Converts a zero-based node index to its ID, e.g. 2 to `n3`.
pub(crate) fn node_id_at(node: usize) -> NodeId {
    NodeId(node as u32 + 1)
}

pub(crate) fn describe_versions(summary: impl Into<Summary>) -> String {
    let summary = summary.into();
    if summary.is_absent() { "nothing".to_owned() } else { format!("version {summary}") }
}
