//! The released peer messages, except those of chains.

use super::carrier;
use super::chain::{ChainKind, ChainMessage};
use super::cluster::{Change, ClusterRow, Entry, PartitionConfig};
use super::mirror::{each, mirror};
use crate::cluster::{ClusterVersion, ForwardedLevel};
use crate::io::message::kind::{kinds, protocols};
use crate::io::message::{
    self as new, Class, ForwardOutcome, Found, IdentityRefusal, PartitionAtEpoch, Root, Round, Route, Sender,
    TimestampRule,
};
use crate::types::id::{
    Boot, EntryId, Epoch, GroupId, Incarnation, Key, LogPosition, NodeId, PartitionId, RequestId, Term,
};
use crate::types::keyspace::Need;
use crate::types::member_state::Rumour;
use crate::types::time::{Duration, Instant};
use crate::types::version::{Content, Hlc, Record, Summary};
use alloc::boxed::Box;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The levels that a forwarded write names by a replica count above any real one, from cluster version 2 on.
const FORWARDED_DEFAULT: u8 = 16;
const FORWARDED_MAJORITY: u8 = 17;
const FORWARDED_ALL: u8 = 18;

/// A message from one node to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// The sender's incarnation and boot.
    pub sender: Sender,
    /// The sender's hybrid logical clock at the time of sending.
    pub clock: Hlc,
    /// The last configuration epoch that the sender has applied.
    pub epoch: Epoch,
    /// The protocol message.
    pub body: Body,
}

mirror!(struct Message { sender, clock, epoch, body } = new::Message);

protocols! {
    /// Node identity and admission: see [`IdentityMessage`].
    Identity(IdentityMessage, IdentityKind),
    /// Distribution of partition configurations: see [`ConfigurationMessage`].
    Configuration(ConfigurationMessage, ConfigurationKind),
    /// A request from a coordinator to a replica.
    Replica(ReplicaRequest, ReplicaKind),
    /// A reply from a replica to a coordinator.
    ReplicaReply(ReplicaReply, ReplicaReplyKind),
    /// Forwarding of a write to another coordinator: see [`ForwardMessage`].
    Forward(ForwardMessage, ForwardKind),
    /// Hinted handoff and replica rebuild: see [`HintMessage`].
    Hint(HintMessage, HintKind),
    /// Anti-entropy: see [`RepairMessage`].
    Repair(RepairMessage, RepairKind),
    /// Raft, for the cluster configuration: see [`ConfigLogMessage`].
    ConfigLog(ConfigLogMessage, ConfigLogKind),
    /// SWIM failure detection: see [`MembershipMessage`].
    Membership(MembershipMessage, MembershipKind),
    /// Chain replication: see [`ChainMessage`].
    Chain(ChainMessage, ChainKind),
}

mirror! {
    enum Body = new::Body {
        Identity(inner),
        Configuration(inner),
        Replica(inner),
        ReplicaReply(inner),
        Forward(inner),
        Hint(inner),
        Repair(inner),
        ConfigLog(inner),
        Membership(inner),
    }
    from_released {
        Old::Chain(message) => carrier::open_body(&message).unwrap_or_else(|| message.into_body()),
    }
    to_released {
        body if carrier::is_later_body(&body) => Old::Chain(carrier::seal_body(&body)),
        New::Chain(message) => Old::Chain(message.into()),
        New::Scan(message) => Old::Chain(ChainMessage::of_scan(&message)),
        New::Gc(message) => Old::Chain(ChainMessage::of_gc(&message)),
        New::Stream(message) => Old::Chain(ChainMessage::of_stream(&message)),
        New::Region(_) | New::Disk(_) | New::Overlap(_) => unreachable!("the carrier takes the messages of later versions"),
    }
}

impl new::Kind {
    /// Returns the kind that frames and traces give a message of this kind.
    pub const fn in_frames(self) -> Self {
        match self {
            Self::Scan(new::ScanKind::Request) => Self::Chain(new::ChainKind::Order),
            Self::Scan(_) | Self::Gc(_) | Self::Stream(_) => Self::Chain(new::ChainKind::Answer),
            own => own,
        }
    }
}

/// An identity message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentityMessage {
    /// Introduces a new boot. The incarnation and boot are in the message's `Sender`.
    Introduce {
        /// A random number chosen at each boot, to distinguish two processes with the same identity.
        nonce: u64,
        /// Identifies the disk's history since a boot on it last served. A node that starts from a rejected disk is
        /// therefore rejected too.
        lineage: u64,
        /// The log position at which that lineage began. Later writes by boots that never served do not count. A
        /// position lower than a peer has seen means that state was lost.
        recovered: LogPosition,
        /// Hash of the bootstrap configuration. Its members and keyspaces must be equal on all nodes.
        founding: u64,
    },
    /// Accepts an introduction.
    Known {
        /// The accepted boot.
        boot: Boot,
        /// The nonce of its introduction.
        nonce: u64,
    },
    /// Rejects an introduction. The recipient must fence itself.
    Refused {
        /// The rejected boot.
        boot: Boot,
        /// The nonce of its introduction, so that a rejection of another boot can be ignored.
        nonce: u64,
        /// The reason.
        reason: IdentityRefusal,
    },
    /// Requests admission to the cluster. The requesting incarnation is in the message's `Sender`.
    AskIn {
        /// Hash of the bootstrap configuration of the cluster to join.
        founding: u64,
    },
    /// Reports that the recipient's boot is unknown and must introduce itself. The message that caused this was
    /// dropped.
    Stranger {
        /// The boot that sent the dropped message.
        boot: Boot,
    },
}

mirror! {
    enum IdentityMessage = new::IdentityMessage {
        Introduce { nonce, lineage, recovered, founding } => Introduce { nonce, lineage, recovered, bootstrap: founding },
        Known { boot, nonce },
        Refused { boot, nonce, reason },
        AskIn { founding } => AskIn { bootstrap: founding },
        Stranger { boot },
    }
}

kinds! {
    /// Kinds of [`IdentityMessage`].
    IdentityKind of IdentityMessage
    16 Introduce "Introduce" Control,
    17 Known "Known" Control,
    18 Refused "Refused" Control,
    19 Stranger "Stranger" Control,
    20 AskIn "AskIn" Control background,
}

/// A message about the configuration of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigurationMessage {
    /// Delivers the current configuration of a partition.
    Newer {
        /// The complete partition configuration.
        config: PartitionConfig,
    },
    /// Confirms that the replica now operates in this epoch, so the request can be retried.
    Configured {
        /// The group.
        group: GroupId,
        /// The partition within the group.
        partition: PartitionId,
        /// The epoch in which the replica now operates.
        epoch: Epoch,
    },
}

mirror! {
    enum ConfigurationMessage = new::ConfigurationMessage {
        Newer { config },
        Configured { group, partition, epoch },
    }
}

kinds! {
    /// Kinds of [`ConfigurationMessage`].
    ConfigurationKind of ConfigurationMessage
    24 Newer "Newer" Control,
    25 Configured "Configured" Control,
}

/// A request from a coordinator to a replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaRequest {
    /// Reads the replica's record for a key.
    Query {
        /// The request phase that this belongs to.
        round: Round,
        /// The time remaining until the request's deadline. A later reply is not awaited.
        within: Duration,
        /// The key.
        key: Key,
        /// Whether to return the whole record or only its summary.
        wanted: QueryDetail,
        /// Whether the recipient is a fallback replica, which must read from the hints that it holds.
        of_hints: bool,
    },
    /// Merges a record into the replica, which replies once it is durable.
    Store {
        /// The request phase that this belongs to.
        round: Round,
        /// The time remaining until the request's deadline. The write is applied even after it, because other replicas
        /// may already have it.
        within: Duration,
        /// The key.
        key: Key,
        /// The record to merge.
        record: Record,
        /// Whether the record's timestamp must be checked against the replica's wall clock.
        stamp: TimestampRule,
        /// Empty if the recipient is a replica. Otherwise the recipient is a fallback replica, and holds the record as
        /// a hint until these replicas have it.
        keep_for: Vec<NodeId>,
        /// How the record is routed.
        route: Route,
    },
}

/// How much of a record a query returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueryDetail {
    /// The whole record, with its values.
    Record,
    /// Only the version summary, without the values.
    Summary,
}

mirror! {
    enum QueryDetail = new::QueryDetail {
        Record,
        Summary,
    }
    to_released {
        New::Metadata => Old::Record,
    }
}

mirror! {
    enum ReplicaRequest = new::ReplicaRequest {
        Query { round, within, key, wanted, of_hints },
        Store { round, within, key, record, stamp, keep_for, route },
    }
}

kinds! {
    /// Kinds of [`ReplicaRequest`].
    ReplicaKind of ReplicaRequest
    32 Query "Query" Data,
    33 Store "Store" Data,
}

impl ReplicaRequest {
    /// Returns the round that the request belongs to.
    pub fn round(&self) -> Round {
        let (Self::Query { round, .. } | Self::Store { round, .. }) = self;
        *round
    }

    /// Returns the key.
    pub fn key(&self) -> &Key {
        let (Self::Query { key, .. } | Self::Store { key, .. }) = self;
        key
    }

    /// Adapts the request for a fallback replica. `missing` are the replicas for which a write must be held as a hint.
    pub fn address_to_fallback(&mut self, missing: impl Iterator<Item = NodeId>) {
        match self {
            Self::Query { of_hints, .. } => *of_hints = true,
            Self::Store { keep_for, .. } => keep_for.extend(missing),
        }
    }

    /// Returns whether the request is addressed to a fallback replica.
    pub fn is_hint(&self) -> bool {
        match self {
            Self::Query { of_hints, .. } => *of_hints,
            Self::Store { keep_for, .. } => !keep_for.is_empty(),
        }
    }

    /// Returns the time remaining until the request's deadline.
    pub fn within(&self) -> Duration {
        let (Self::Query { within, .. } | Self::Store { within, .. }) = self;
        *within
    }
}

/// A reply from a replica to a coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaReply {
    /// The replica's durable state for the key.
    Found {
        /// The request phase that this belongs to.
        round: Round,
        /// The record or its summary.
        found: Found,
    },
    /// Acknowledges that the record is durable.
    Stored {
        /// The request phase that this belongs to.
        round: Round,
        /// A summary of the replica's record after the merge. It covers the record that was sent.
        held: Summary,
    },
    /// Rejects the request.
    Refused {
        /// The request that this belongs to.
        round: Round,
        /// The reason.
        refusal: ReplicaRefusal,
    },
}

mirror! {
    enum ReplicaReply = new::ReplicaReply {
        Found { round, found },
        Stored { round, held },
        Refused { round, refusal },
    }
    to_released {
        New::Deleted { .. } => unreachable!("the carrier takes the messages of later versions"),
    }
}

kinds! {
    /// Kinds of [`ReplicaReply`].
    ReplicaReplyKind of ReplicaReply
    48 Found "Found" Data,
    49 Stored "Stored" Data,
    50 Refused "Refusal" Data,
}

impl ReplicaReply {
    /// Returns the round that this reply answers.
    pub fn round(&self) -> Round {
        let (Self::Found { round, .. } | Self::Stored { round, .. } | Self::Refused { round, .. }) = self;
        *round
    }
}

/// The reason a replica rejects a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaRefusal {
    /// The timestamp is too far ahead of the replica's wall clock. This is not final: a duplicate of the message that
    /// arrives late enough would be accepted, so the coordinator must not report the write as failed.
    ClockAhead {
        /// How far ahead the timestamp is, in microseconds.
        by_micros: u64,
    },
    /// The request's epoch is older than the replica's. The coordinator restarts the phase.
    StaleEpoch {
        /// The current partition configuration.
        config: PartitionConfig,
    },
    /// The request's epoch is newer than the replica's. The coordinator must send it the configuration and retry.
    Behind {
        /// The replica's epoch.
        current: Epoch,
    },
    /// The node is not a replica of this key, or the key belongs to none of its keyspaces.
    NotAHome,
    /// The replica's disk is full. It may accept the write later.
    DiskFull,
    /// The replica's storage failed or detected corruption.
    StorageFailed,
}

mirror! {
    enum ReplicaRefusal = new::ReplicaRefusal {
        ClockAhead { by_micros },
        StaleEpoch { config },
        Behind { current },
        NotAHome => NotAReplica,
        DiskFull,
        StorageFailed,
    }
}

/// A write forwarding message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ForwardMessage {
    /// Asks the recipient to coordinate a write, at most once regardless of retries.
    Write {
        /// The sender's request that is waiting for the outcome.
        request: RequestId,
        /// The deduplication ID of the write: the first request that forwarded it.
        once: RequestId,
        /// The recipient's expected incarnation. No other may execute the write, because only this one knows whether it
        /// already has.
        incarnation: Incarnation,
        /// The expected boot of that incarnation.
        boot: Boot,
        /// The time remaining until the request's deadline.
        within: Duration,
        /// The key.
        key: Key,
        /// The content to write.
        content: Content,
        /// The TTL of the value, or `None` if it never expires.
        lasts: Option<Duration>,
        /// The writer's causal context, which the write supersedes.
        seen: Summary,
        /// The replicas on which the write must be durable.
        need: Need,
        /// Whether fallback replicas may be used (sloppy quorum).
        is_sloppy: bool,
    },
    /// Reports the outcome of a forwarded write.
    Ended {
        /// The request that is waiting for it.
        request: RequestId,
        /// The outcome.
        end: ForwardOutcome,
    },
}

mirror! {
    enum ForwardMessage = new::ForwardMessage {
        Write { request, once, incarnation, boot, within, key, content, lasts, seen: Box, need, is_sloppy }
            => Write { request, request_id: once, incarnation, boot, within, key, content, ttl: lasts, seen, need, is_sloppy },
        Ended { request, end },
    }
    to_released {
        New::Remove { .. } => unreachable!("the carrier takes the messages of later versions"),
    }
}

kinds! {
    /// Kinds of [`ForwardMessage`].
    ForwardKind of ForwardMessage
    64 Write "Forward" Data,
    65 Ended "Forwarded" Data,
}

impl From<Need> for ForwardedLevel {
    fn from(need: Need) -> Self {
        match need {
            Need::Replicas(FORWARDED_DEFAULT) => Self::Default,
            Need::Replicas(FORWARDED_MAJORITY) => Self::Majority,
            Need::Replicas(FORWARDED_ALL) => Self::All,
            Need::Replicas(_) | Need::Regional(_) => Self::Fixed(need),
        }
    }
}

impl From<ForwardedLevel> for Need {
    fn from(level: ForwardedLevel) -> Self {
        match level {
            ForwardedLevel::Fixed(need) => need,
            ForwardedLevel::Default => Self::Replicas(FORWARDED_DEFAULT),
            ForwardedLevel::Majority => Self::Replicas(FORWARDED_MAJORITY),
            ForwardedLevel::All => Self::Replicas(FORWARDED_ALL),
        }
    }
}

/// A hinted handoff message. The *holder* is a node with hints, and the *target* is the replica that missed the writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HintMessage {
    /// Asks a replica that has the key to store hints for the replicas that may lack it.
    Keep {
        /// The key.
        key: Key,
        /// The replicas that may have missed the write.
        homes: Vec<NodeId>,
    },
    /// Announces that the sender holds hints for the recipient.
    Offer,
    /// Accepts an offer and sets the flow-control window.
    Grant {
        /// Maximum bytes of keys and values in flight.
        bytes: u32,
    },
    /// Requests the Merkle leaves of a partition before it is transferred, so that matching leaves can be skipped.
    Weigh {
        /// The partition and its epoch.
        of: PartitionAtEpoch,
    },
    /// The reply to `Weigh`, with the target's Merkle leaves.
    Weighed {
        /// The partition and its epoch.
        of: PartitionAtEpoch,
        /// Bitmap of the non-empty leaves, out of 256.
        leaves: [u64; 4],
        /// The hash of each non-empty leaf, in order.
        sums: Vec<u64>,
    },
    /// Delivers the sender's current record for a key.
    Bring {
        /// A sequence number over all records that this boot of the sender has sent to any target.
        number: u64,
        /// The epoch of the key's partition, as known to the sender.
        epoch: Epoch,
        /// The key.
        key: Key,
        /// The complete record.
        record: Record,
        /// How the record is routed.
        route: Route,
    },
    /// Acknowledges that a record is durable.
    Taken {
        /// The sequence number from `Bring`.
        number: u64,
    },
    /// Announces that no hints remain.
    Done,
    /// Requests a rebuild: the sender has a new, empty replica of this partition.
    Fill {
        /// The group.
        group: GroupId,
        /// The partition within the group.
        partition: PartitionId,
        /// The replica's generation: the epoch in which it was created.
        life: Epoch,
    },
    /// Reports that everything the sender held at the time of `Fill` has been delivered.
    Filled {
        /// Echoed from `Fill`.
        group: GroupId,
        /// Echoed from `Fill`.
        partition: PartitionId,
        /// Echoed from `Fill`.
        life: Epoch,
    },
    /// Reports that the partition's replica set has changed.
    Moved {
        /// The complete current configuration of the partition.
        config: PartitionConfig,
    },
}

mirror! {
    enum HintMessage = new::HintMessage {
        Keep { key, homes } => Keep { key, replicas: homes },
        Offer,
        Grant { bytes },
        Weigh { of },
        Weighed { of, leaves, sums } => Weighed { of, leaves, hashes: sums },
        Bring { number, epoch, key, record, route },
        Taken { number },
        Done,
        Fill { group, partition, life } => Fill { group, partition, generation: life },
        Filled { group, partition, life } => Filled { group, partition, generation: life },
        Moved { config },
    }
}

kinds! {
    /// Kinds of [`HintMessage`].
    HintKind of HintMessage
    80 Keep "KeepHint" Data,
    81 Offer "OfferHints" Data,
    82 Grant "GrantHints" Data,
    83 Bring "Hint" Data,
    84 Taken "HintTaken" Data,
    85 Done "HintsDone" Data,
    86 Moved "HintMoved" Data,
    87 Fill "Fill" Data background,
    88 Filled "Filled" Data,
    89 Weigh "Weigh" Data,
    90 Weighed "Weighed" Data,
}

/// An anti-entropy message. The *initiator* is the replica that starts the comparison.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepairMessage {
    /// Starts a comparison of all partitions that both nodes replicate.
    Compare {
        /// The roots of the shared partitions, combined into 16 bucket hashes by partition number modulo 16.
        sums: Vec<u64>,
    },
    /// Reports that all bucket hashes match.
    Equal,
    /// Reports a mismatch, with the sender's Merkle roots.
    Roots {
        /// The root of each shared partition in a bucket that differs.
        roots: Vec<Root>,
        /// Whether the sender has hashes for all shared partitions. A node that has just started does not.
        is_whole: bool,
    },
    /// Requests the leaves of a partition that differ.
    Ask {
        /// The partition and its epoch.
        of: PartitionAtEpoch,
        /// The hashes of the partition's 16 *branches*, each of which covers 16 consecutive leaves of the 256.
        sums: Vec<u64>,
    },
    /// The leaves of the branches that differ.
    Leaves {
        /// The partition and its epoch.
        of: PartitionAtEpoch,
        /// Bitmap of the branches that differ.
        branches: u16,
        /// The leaf hashes of those branches, in order.
        sums: Vec<u64>,
    },
    /// Lists the sender's keys in some leaves, within a key range.
    List {
        /// The partition and its epoch.
        of: PartitionAtEpoch,
        /// Bitmap of the listed leaves.
        leaves: [u64; 4],
        /// The exclusive start of the range, or `None` for the first page.
        after: Option<Key>,
        /// The inclusive end of the range, or `None` for the last page.
        until: Option<Key>,
        /// Each key with the hash of its record.
        keys: Vec<(Key, u64)>,
    },
    /// Acknowledges that the listed keys have been compared.
    Listed {
        /// The partition and its epoch.
        of: PartitionAtEpoch,
    },
}

mirror! {
    enum RepairMessage = new::RepairMessage {
        Compare { sums } => Compare { hashes: sums },
        Equal,
        Roots { roots, is_whole },
        Ask { of, sums } => Ask { of, hashes: sums },
        Leaves { of, branches, sums } => Leaves { of, branches, hashes: sums },
        List { of, leaves, after, until, keys },
        Listed { of },
    }
}

kinds! {
    /// Kinds of [`RepairMessage`].
    RepairKind of RepairMessage
    96 Compare "Compare" Data background,
    97 Equal "Equal" Data background,
    98 Roots "Roots" Data,
    99 Ask "AskLeaves" Data,
    100 Leaves "Leaves" Data,
    101 List "List" Data,
    102 Listed "Listed" Data,
}

/// A Raft message of the configuration service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigLogMessage {
    /// Requests a vote or a pre-vote.
    RequestVote {
        /// The term of the election.
        term: Term,
        /// The candidate's last log entry.
        last: EntryId,
        /// Whether this is a pre-vote, which casts no vote and changes no term.
        is_trial: bool,
        /// Whether the leader requested this election (leadership transfer). A live leader is then no reason to refuse.
        is_called: bool,
    },
    /// Tells a voter to start an election immediately, to transfer leadership to it.
    TimeoutNow {
        /// The leader's term.
        term: Term,
    },
    /// Grants or denies a vote.
    Vote {
        /// The voter's current term.
        term: Term,
        /// The term for which the vote was requested.
        asked: Term,
        /// Echoed from the request.
        is_trial: bool,
        /// Whether the vote is granted.
        is_given: bool,
    },
    /// Replicates log entries (Raft's `AppendEntries`).
    Append {
        /// The leader's term.
        term: Term,
        /// The entry that precedes the first of `entries`.
        before: EntryId,
        /// Consecutive log entries.
        entries: Vec<Entry>,
        /// The commit index: all entries up to this epoch are committed.
        committed: Epoch,
    },
    /// The reply to `Append`.
    Appended {
        /// The voter's term.
        term: Term,
        /// Whether the voter's log contained the preceding entry.
        is_fitting: bool,
        /// On success, the last index at which the voter's log matches the leader's. On rejection, the last at which it
        /// may match.
        up_to: Epoch,
    },
    /// Maintains the leader's authority while there is nothing to append.
    Heartbeat {
        /// The leader's term.
        term: Term,
        /// The commit index: all entries up to this epoch are committed.
        committed: Epoch,
        /// The time of sending, on the leader's clock.
        sent: Instant,
    },
    /// The reply to `Heartbeat`.
    Heard {
        /// The voter's term.
        term: Term,
        /// Echoed from the heartbeat.
        sent: Instant,
    },
    /// Requests a read lease, which allows serving chain reads locally.
    AskLease {
        /// Identifies the request.
        name: u64,
    },
    /// Grants a read lease, whose duration counts from the time of the request.
    Lease {
        /// Echoed from the request.
        name: u64,
        /// The lease is valid only once the holder has applied all entries up to this epoch.
        since: Epoch,
    },
    /// Proposes a configuration change.
    Propose {
        /// The last epoch that the proposer had applied.
        known: Epoch,
        /// The proposed change.
        change: Change,
        /// Whether a voter has already forwarded it. It is not forwarded again.
        is_passed_on: bool,
    },
    /// Requests the committed entries after an epoch.
    Fetch {
        /// The last epoch that the requester has applied.
        after: Epoch,
    },
    /// Committed entries, in reply to `Fetch`.
    Entries {
        /// Echoed from the request.
        after: Epoch,
        /// Consecutive log entries.
        entries: Vec<Entry>,
    },
    /// A snapshot of the cluster state.
    State {
        /// The last entry included in the snapshot.
        read: EntryId,
        /// The rows that have changed since bootstrap.
        rows: Vec<ClusterRow>,
    },
}

mirror! {
    enum ConfigLogMessage = new::ConfigLogMessage {
        RequestVote { term, last, is_trial, is_called } => RequestVote { term, last, pre_vote: is_trial, is_called },
        TimeoutNow { term },
        Vote { term, asked, is_trial, is_given } => Vote { term, asked, pre_vote: is_trial, is_given },
        Appended { term, is_fitting, up_to },
        Heartbeat { term, committed, sent },
        Heard { term, sent },
        AskLease { name },
        Lease { name, since },
        Propose { known, change, is_passed_on },
        Fetch { after },
    }
    from_released {
        Old::Append { term, before, entries, committed } => New::Append { term, before, entries: each(entries), committed },
        Old::Entries { after, entries } => New::Entries { after, entries: each(entries) },
        Old::State { read, rows } => New::State { read, rows: each(rows) },
    }
    to_released {
        New::Append { term, before, entries, committed } => Old::Append { term, before, entries: each(entries), committed },
        New::Entries { after, entries } => Old::Entries { after, entries: each(entries) },
        New::State { read, rows } => Old::State { read, rows: each(rows) },
    }
}

kinds! {
    /// Kinds of [`ConfigLogMessage`].
    ConfigLogKind of ConfigLogMessage
    112 RequestVote "RequestVote" Control,
    113 Vote "Vote" Control,
    114 Append "Append" Control,
    115 Appended "Appended" Control,
    116 Heartbeat "Heartbeat" Control background,
    117 Heard "Heard" Control background,
    118 Propose "Propose" Control,
    119 Fetch "Fetch" Control,
    120 Entries "Entries" Control,
    121 State "State" Control,
    122 TimeoutNow "TimeoutNow" Control,
    123 AskLease "AskLease" Control background,
    124 Lease "Lease" Control background,
}

impl ConfigLogMessage {
    /// Returns the lowest cluster version that understands the changes and rows in this message.
    pub fn version(&self) -> ClusterVersion {
        let highest = match self {
            Self::Append { entries, .. } | Self::Entries { entries, .. } => {
                entries.iter().map(|entry| entry.change.version()).max()
            }
            Self::Propose { change, .. } => Some(change.version()),
            Self::State { rows, .. } => rows.iter().map(ClusterRow::version).max(),
            Self::RequestVote { .. }
            | Self::TimeoutNow { .. }
            | Self::Vote { .. }
            | Self::Appended { .. }
            | Self::Heartbeat { .. }
            | Self::Heard { .. }
            | Self::AskLease { .. }
            | Self::Lease { .. }
            | Self::Fetch { .. } => None,
        };
        highest.unwrap_or_default()
    }
}

/// A SWIM message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembershipMessage {
    /// Probes the recipient.
    Ping {
        /// The prober's sequence number.
        number: u64,
        /// Piggybacked rumours about other members and about the recipient.
        rumours: Vec<Rumour>,
    },
    /// Answers a probe, directly or through a relay.
    Ack {
        /// The sequence number of the probe.
        number: u64,
        /// Piggybacked rumours.
        rumours: Vec<Rumour>,
    },
    /// Requests an indirect probe (SWIM's `ping-req`).
    PingFor {
        /// The prober's sequence number.
        number: u64,
        /// The target to probe.
        node: NodeId,
    },
    /// Confirms that the relay is probing the target.
    Asking {
        /// The sequence number of the probe.
        number: u64,
    },
}

mirror! {
    enum MembershipMessage = new::MembershipMessage {
        Ping { number, rumours },
        Ack { number, rumours },
        PingFor { number, node },
        Asking { number },
    }
}

kinds! {
    /// Kinds of [`MembershipMessage`].
    MembershipKind of MembershipMessage
    128 Ping "Ping" Control background,
    129 Ack "Ack" Control background,
    130 PingFor "PingFor" Control background,
    131 Asking "Asking" Control background,
}
