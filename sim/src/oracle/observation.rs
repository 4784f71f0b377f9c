//! Observations: the events from which the oracles learn about a run. They see nothing else.

use super::chain_routing::ChainEvent;
use super::outcomes::durable::KeyWrite;
use super::outcomes::garbage::Leftover;
use super::outcomes::hints::HintBytes;
use super::outcomes::scans::AnsweredPage;
use super::outcomes::traffic::MessageCounts;
use super::property::Property;
use super::service_level::ServiceEvent;
use crate::history::OpRecord;
use bytes::Bytes;
use quorate_core::cluster::{ClusterState, PartitionConfig};
use quorate_core::io::effect::{ClientResponse, FenceReason, Outcome, PhaseKind};
use quorate_core::io::message::ConfigLogMessage;
use quorate_core::io::storage_op::Step;
use quorate_core::storage::store::MapTree;
use quorate_core::storage::wal;
use quorate_core::types::config::Config;
use quorate_core::types::id::{Boot, EntryId, Epoch, Incarnation, LogPosition, NodeId, PartitionRef, RequestId, Term};
use quorate_core::types::keyspace::Need;
use quorate_core::types::member_state::Rumour;
use quorate_core::types::row::{Row, RowRange};
use quorate_core::types::time::{Instant, Now};
use quorate_core::types::version::{Actor, Hlc, Record, Summary, Version};
use quorate_core::{Effect, Input, Node};
use quorate_traces::{Level, Ttl};
use std::collections::BTreeSet;

/// A running node, as the step oracles see it.
pub(crate) struct NodeView<'a> {
    pub(crate) index: usize,
    pub(crate) node: &'a Node,
    pub(crate) config: &'a Config,
    /// The node's durable rows.
    pub(crate) tree: &'a MapTree,
    /// The node's clocks at the real time `at`.
    pub(crate) now: Now,
    pub(crate) at: u64,
    /// Whether any disk of this machine was ever damaged, and whether rows of the current one became unreadable.
    pub(crate) is_disk_damaged: bool,
    pub(crate) has_lost_rows: bool,
    /// Whether the disk takes no more writes until a restart.
    pub(crate) has_disk_failed: bool,
    /// The node's GC delay in microseconds.
    pub(crate) gc_delay: u64,
    /// The `chain_members_min` that the plan gives each machine.
    pub(crate) chain_minimums: &'a [u8],
}

/// A step of a running node.
#[derive(Clone, Copy)]
pub(crate) enum NodeEvent<'a> {
    Started,
    /// The node has handled an input, which is `None` for a successful storage result.
    Handled {
        input: Option<&'a Input>,
        effects: &'a [Effect],
    },
    /// A batch has become durable.
    Wrote {
        records: &'a [RecordChange],
        has_raft_rows: bool,
    },
    /// The cluster has healed, and the node has no more hints for these members.
    HintsDrained {
        targets: &'a [NodeId],
    },
}

/// The record of a replica or a fallback replica, before and after a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordChange {
    pub(crate) row: Row,
    pub(crate) before: Option<Record>,
    pub(crate) after: Option<Record>,
}

/// One observation. Nodes are zero-based indexes; keys, operations and calls are identified by number.
pub(crate) enum Observation<'a> {
    /// A step of a node, for the step oracles.
    Node { view: &'a NodeView<'a>, event: NodeEvent<'a> },
    /// A probe that reports only violations has checked a property.
    Checked(Property),

    /// A client starts an operation. It has the required replicas (`need`), whether fallback replicas may count, the
    /// client's causal context and the TTL of the written value.
    OpStarted { op: u32, record: &'a OpRecord, need: Need, is_sloppy: bool, context: Option<Summary>, ttl: Option<Ttl> },
    /// An operation that has started sends the ID of the operation `reused`, or else one that was never issued.
    WrongId { op: u32, reused: Option<u32> },
    /// A client sends a call (one attempt) for an operation. Calls are numbered in this order.
    CallSent { op: u32 },
    /// A call arrives at its node.
    CallArrived { call: usize },
    /// The node that was processing a call has crashed.
    CallReset { call: usize },
    /// A node learns that the client has abandoned a call.
    CallAbandoned { call: usize },
    /// An operation has ended for its client, with the context that it received, if any, and all values that it read.
    OpEnded { op: u32, record: &'a OpRecord, seen: Option<Summary>, values: &'a [Bytes] },
    /// The client of a scan requests a page.
    PageRequested { scan: u32, level: Level },
    /// A coordinator answers the current request of a scan with a page.
    PageAnswered { scan: u32, answer: AnsweredPage<'a> },

    /// A coordinator started request number `counter` for a call.
    RequestAccepted { node: usize, call: usize, counter: u64 },
    /// A coordinator forwards one of its writes to another node, under the given request ID.
    Forwarded { node: usize, generation: u32, counter: u64, request_id: RequestId },
    /// A coordinator started a request for a forwarded write.
    ForwardedWriteAccepted { node: usize, counter: u64, request_id: RequestId },
    /// A node answers a call. `cluster` is its current configuration.
    Answered { node: usize, call: usize, response: &'a ClientResponse, cluster: Option<&'a ClusterState> },
    /// A node answers a call while handling a replica's epoch mismatch.
    AnsweredOnEpochMismatch { node: usize, call: usize, outcome: &'a Outcome },
    /// A coordinator assigned a version to one of its requests.
    VersionAssigned { node: usize, generation: u32, counter: u64, key: usize, version: Version },
    /// A coordinator withdrew the last version that it assigned to a request. That version will never be stored.
    VersionWithdrawn { node: usize, counter: u64, version: Version },
    /// A phase of a register request is complete. `by` is the coordinator and its request counter.
    PhaseDone { by: (usize, u64), key: usize, phase: PhaseKind, summary: Summary, repliers: &'a [Actor] },
    /// The query phase of any request has found these versions.
    Queried { by: (usize, u64), found: &'a Summary },
    /// A phase of any request has ended under this configuration of its partition. `regional` lists the repliers that
    /// are in sync only for their region.
    QuorumReached {
        by: (usize, u64),
        phase: PhaseKind,
        config: &'a PartitionConfig,
        regional: &'a [NodeId],
        repliers: &'a [NodeId],
    },
    /// A forwarded write arrives at its new coordinator.
    ForwardedWriteArrived { from: usize, to: usize, counter: u64 },
    /// The transport tells `node` the round trip to `peer`.
    RoundTripMeasured { node: usize, peer: usize, micros: u64 },
    /// A replica grants `node` a window for sending it missed writes.
    WindowGranted { node: usize, replica: usize },
    /// `node` sends the replica one record of `bytes` bytes.
    RecordSent { node: usize, replica: usize, number: u64, bytes: u64 },
    /// `node` receives the replica's acknowledgement of a record.
    RecordAcked { node: usize, replica: usize, number: u64 },
    /// A node reports that it is fenced.
    Fenced { node: usize, reason: FenceReason },
    /// A node's clocks after it has handled an input, at real time `at`.
    Clock { node: usize, at: u64, read: Now, clock: Hlc },
    /// A peer reads a node's clocks, at real time `at`.
    ClockRead { node: usize, at: u64, read: Now, round_trip: u64 },
    /// A node announces that it does not trust its wall clock.
    ClockDistrusted,
    /// A node has processed a message that carried the HLC value `clock`.
    ClockReceived { node: usize, read: Now, clock: Hlc },
    /// A node may now trust its clock on the word of its region, whose other members are `peers`.
    TrustsRegion { node: usize, peers: Vec<usize> },
    /// A node announces that its HLC will be reset once the reset is durable.
    ClockReset { node: usize, read: Now },
    /// A process sends a message with this incarnation and boot number.
    SentAs { node: usize, generation: u32, incarnation: Incarnation, boot: Boot },

    /// A replica is about to merge this content of a key under this version.
    Merging { key: usize, version: Version, content: u64 },
    /// A node submitted an operation with these key writes to its WAL.
    Logged { node: usize, writes: Vec<(u32, KeyWrite)> },
    /// A batch of the oldest `records` operations is being written to disk.
    Sealed { node: usize, records: u32 },
    /// The disk has synced the batch in flight.
    Synced { node: usize },
    /// The operation at this index in a node's queue, a range deletion, has ended with these keys dropped.
    RangeDeleted { node: usize, operation: usize, keys: &'a [u32] },
    /// A full disk has refused every operation that was not durable, and has written none of them.
    UnsyncedRefused { node: usize },
    /// A write-off has dropped its rows, although the other steps of its operation wait for a read.
    WriteOffStalled { node: usize },
    /// A node has lost everything that was not durable.
    UnsyncedLost { node: usize },
    /// A node's storage reports that it assigned a write's dot, and the versions it now holds for the key.
    DotAssigned { node: usize, key: usize, version: Version, held: &'a Summary },
    /// A node reports to others the versions that it holds for a key.
    VersionsReported { node: usize, key: usize, held: &'a Summary },
    /// A store has merged `incoming` into `old`, with the result `new`.
    MergeCompleted { node: usize, key: usize, old: &'a Summary, incoming: &'a Summary, new: &'a Summary },

    /// A replica is about to purge a tombstone under this partition epoch.
    Purging { key: usize, epoch: Epoch, tombstone: &'a Record },
    /// In a run with GC, a node holds or stores this record under this partition epoch.
    RecordHeld { node: usize, key: usize, epoch: Epoch, record: &'a Record },

    /// Damage is about to be injected into a node's disk.
    DiskDamaged { node: usize, extent: DamageExtent },
    /// A logged write of a key has failed on unreadable rows. A replay may apply it, unless a flush comes first.
    WriteFailed { node: usize, key: usize },
    /// A node's record of a key has become unreadable.
    RecordDamaged { node: usize, key: usize },
    /// A node became a full member on a stale copy of its disk, although all but `vouchers` peers remember a later
    /// state of it.
    ServingFromStaleDisk { node: usize, vouchers: usize },
    /// A node starts on a disk that lied: data reported as durable may be gone, with no sign of the loss.
    UndetectedDiskLoss { node: usize, has_leases: bool, compares_chains: bool },
    /// An operator has told `node` to continue without a majority, accepting that acknowledged writes may be lost.
    DataLossAccepted { node: usize },
    /// A node's disk is replaced by an empty one or by an earlier copy.
    DiskReplaced { node: usize, is_empty: bool },
    /// A process has started, with the losses that its WAL reports and whether it recovered its state from disk.
    Started { node: usize, lost: &'a [wal::Lost], recovered: bool },
    /// A WAL ends before its last durable position without reporting a loss, and no fault excuses that.
    WalTruncated { node: usize, synced: LogPosition, recovered: LogPosition },
    /// A copy of a node's WAL was recovered after batches that it had dropped became readable again.
    StaleBatchesReturned {
        node: usize,
        expected: &'a [wal::Record],
        found: &'a [wal::Record],
        has_new_loss: bool,
        /// Whether a dropped batch cannot be told from one that follows lost batches.
        is_ambiguous: bool,
    },
    /// A node has replayed its WAL up to the position that its tree had `before` the crash.
    Replayed {
        node: usize,
        before: &'a MapTree,
        after: &'a MapTree,
        /// The rows that the tree reports as lost.
        lost: &'a BTreeSet<Row>,
        /// The ranges in which a read or a step may have failed.
        damaged: &'a BTreeSet<RowRange>,
        /// The replayed steps that had failed on unreadable rows.
        failed: &'a [Step],
    },
    /// The versions of a key that a node has recovered from its disk.
    Recovered { node: usize, key: usize, held: &'a Summary },
    /// A node cannot open its store.
    OpenFailed { node: usize, reason: String },

    /// A key's replicas are now `old`, and it is moving to `new` unless that is empty.
    ReplicasChanged { key: usize, old: Vec<u32>, new: Vec<u32> },
    /// A node has applied cluster changes, resulting in this configuration.
    ConfigApplied { node: usize, cluster: &'a ClusterState },
    /// A chain member serves a read locally.
    LocalChainRead { node: usize, place: PartitionRef },
    /// A chain's tail reports an update as committed, but `member` lacks it.
    ChainUpdateMissing { node: usize, member: usize, place: u64 },
    /// A node serves a chain-replicated key in the latest epoch, and holds its updates up to position `held`.
    ServingChain { node: usize, key: usize, held: u64 },
    /// A step of a chain request or of its update.
    Chain(ChainEvent<'a>),
    /// A process was elected Raft leader.
    Elected { node: usize, generation: u32, term: Term },
    /// The last entry that a node has applied, and the last entry of its Raft log.
    RaftLogEnd { node: usize, read: EntryId, last: EntryId },
    /// A voter sends a Raft message when its monotonic clock shows `read`. `beat` identifies the heartbeat that it has
    /// just received.
    RaftMessageSent { node: usize, at: u64, read: Instant, beat: Option<Instant>, raft_message: &'a ConfigLogMessage },
    /// A voter has sent a vote or acknowledged entries that are not on its disk.
    RaftStateNotDurable { node: usize, what: String },
    /// A node stores a record of a key for which it is not a replica.
    StrayRecord { node: usize, key: usize },

    /// Member `by` declares `node` dead, or alive again, at real time `at`.
    MemberStateChanged { at: u64, by: usize, node: usize, is_dead: bool },
    /// A member gossips membership updates.
    Gossiped { by: usize, updates: &'a [Rumour] },
    /// An event for the service level oracle, at real time `at`.
    Service { at: u64, event: ServiceEvent<'a> },
    /// Real time has advanced to `at`.
    Time { at: u64 },
    /// The run was made to deviate from its plan.
    PlanAbandoned,

    /// An intact frame was rejected, or a corrupt frame was accepted.
    FrameMishandled { reason: String },
    /// A check of an operator's command or of the layout has failed. No disk loss excuses that.
    OperationFailed { property: Property, reason: String },
    /// All faults had healed, but the run did not finish in time.
    TimedOut { property: Property, reason: String },
    /// The hint bytes on a node's disk, and the node's limit.
    HintUsage { node: usize, bytes: &'a HintBytes, bytes_max: usize },
    /// The Merkle hash that a node reports for a partition, and the hash computed from its disk.
    MerkleHash { node: usize, reported: u64, actual: u64 },
    /// A node tells a peer that their replicas are equal. `is_same` is whether they really are, in one partition that
    /// both store.
    ReportedEqual { node: usize, asker: usize, is_same: bool },
    /// Writes have stopped, but anti-entropy between two replicas still finds differing keys.
    DiffWhileIdle { node: usize, with: usize, keys: u64 },
    /// The cluster became quiescent `span` microseconds after healing. Has the number of operations, and the traffic
    /// since healing.
    Quiesced { span: u64, ops: u64, sent: MessageCounts },
    /// The traffic during an idle period of `span` microseconds that began `healed` microseconds after healing.
    /// `was_rebuilt` is true if a replica was rebuilt because a disk was lost or rolled back, or a node joined.
    IdleTraffic { span: u64, healed: u64, sent: MessageCounts, was_rebuilt: bool, comparisons: u64 },
    /// State that should have been cleaned up remains after a long idle period.
    LeftoverRemains(Leftover),
    /// In a healed cluster, one node has read a key twice, as a client would. Has the version returned, and the record
    /// on each in-sync replica afterwards.
    ReadTwice { key: usize, op: u32, read: Version, held: &'a [(usize, Option<&'a Record>)] },
    /// The record of a key on each in-sync replica at the end of a run with no reads since healing.
    FinalUnread { key: usize, held: &'a [(usize, Option<&'a Record>)] },
    /// The record of a key on each in-sync replica at the end of the run, and whether they must all be equal.
    Final { key: usize, held: &'a [(usize, Option<&'a Record>)], must_be_equal: bool },
    /// The run has ended in a quiescent state.
    RunEnded,
}

/// The record of a key on each of some nodes.
type Records<'a> = &'a [(usize, Option<&'a Record>)];

impl<'a> Observation<'a> {
    /// Returns the key and its records, if this is a check of the replicas after healing.
    pub(super) fn final_records(&self) -> Option<(usize, Records<'a>)> {
        match *self {
            Self::ReadTwice { key, held, .. } | Self::FinalUnread { key, held } | Self::Final { key, held, .. } => {
                Some((key, held))
            }
            _ => None,
        }
    }

    /// Replaces the records of [`Self::final_records`].
    pub(super) fn with_final_records(mut self, records: Records<'a>) -> Self {
        if let Self::ReadTwice { held, .. } | Self::FinalUnread { held, .. } | Self::Final { held, .. } = &mut self {
            *held = records;
        }
        self
    }

    /// Returns the node whose own disk and clock fully determine this observation, if there is one. A lie by another
    /// node's disk does not excuse a violation here.
    pub(super) fn local_node(&self) -> Option<usize> {
        match *self {
            Self::Started { node, .. }
            | Self::OpenFailed { node, .. }
            | Self::Recovered { node, .. }
            | Self::VersionsReported { node, .. }
            | Self::MergeCompleted { node, .. }
            | Self::Replayed { node, .. }
            | Self::MerkleHash { node, .. }
            | Self::HintUsage { node, .. }
            | Self::RaftStateNotDurable { node, .. }
            | Self::SentAs { node, .. }
            | Self::Clock { node, .. } => Some(node),
            _ => None,
        }
    }
}

/// What damage may cost a node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DamageExtent {
    /// Its hints, and the records that [`Observation::RecordDamaged`] names. It repairs rows in place.
    NamedKeys,
    /// Any row, but nothing in its WAL.
    Tree,
    Disk,
}
