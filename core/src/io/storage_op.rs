//! Storage operations that a node issues, their outcomes, and the facts that it persists about itself.
//!
//! This module only defines the types; the store executes the operations.

use crate::cluster::{ClusterRow, ClusterRows, Entry};
use crate::types::config::BootstrapConfig;
use crate::types::id::{Boot, Epoch, GroupId, Incarnation, LogPosition, NodeId, PartitionId, PartitionRef, Term};
use crate::types::non_empty::NonEmpty;
use crate::types::row::{Row, RowKind, RowRange, RowValue};
use crate::types::shared::Shared;
use crate::types::span::Span;
use crate::types::version::{Hlc, Put, PutResult, Record, Summary};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A storage operation. Writes take effect and complete in the order in which they were issued. Reads and scans may
/// complete in any order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreOp {
    /// Reads the durable value of a row. It reflects every write that had completed when the read was issued, and
    /// possibly later ones.
    Read {
        /// The row to read.
        row: Row,
    },
    /// Reads one chunk of a range, in key order.
    Scan {
        /// The range of rows.
        range: RowRange,
        /// Exclusive start key: the end of the previous chunk.
        after: Option<Bytes>,
        /// Target size of the chunk in bytes of keys and values, capped at [`SCAN_BYTES_MAX`]. A chunk has at least one
        /// row if any is left.
        bytes_max: u32,
    },
    /// Changes rows and completes when the change is durable. The steps form one log record, so they are atomic even
    /// across a crash. They may touch one partition of one group, the node's own rows, or both.
    Apply {
        /// The steps, in order. Each sees the effects of the earlier ones.
        steps: NonEmpty<Step>,
    },
    /// Like `Read`, but the values of a record may be empty. It needs no blob, and so succeeds if one is damaged.
    ReadMetadata {
        /// The row to read.
        row: Row,
    },
    /// Like `Scan`, with records as for `ReadMetadata`. Values that are left out may count toward the chunk's size.
    ScanMetadata {
        /// The range of rows.
        range: RowRange,
        /// As for `Scan`.
        after: Option<Bytes>,
        /// As for `Scan`.
        bytes_max: u32,
    },
    /// Like `ScanMetadata`, for the first chunk of a span. Rows beyond the span cannot make it fail.
    ScanSpan {
        /// The rows to examine.
        span: Box<Span>,
        /// Those to return. The others count toward the chunk too, so it may be empty although more follow.
        rows: SpanRows,
        /// As for `Scan`. Values that are left out count toward it.
        bytes_max: u32,
    },
}

/// The rows that a [`StoreOp::ScanSpan`] returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SpanRows {
    /// All of them. The scan fails if one may be lost.
    All,
    /// Those that are known not to be lost.
    Intact,
    /// The *remains*: what the tree still holds in the place of lost rows. They may be stale, or deleted long ago.
    Remains,
}

/// Maximum bytes of keys and values in one chunk of a scan or range deletion; a chunk may exceed it by one row. This
/// bounds the memory of an outcome.
pub const SCAN_BYTES_MAX: u32 = 1 << 20;

/// One step of a [`StoreOp::Apply`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Merges a record into the stored one ([`Record::joined`]).
    Merge {
        /// The row, which must be of a kind that holds records.
        row: Row,
        /// The incoming record.
        record: Record,
    },
    /// Assigns a dot to a put, making it a new event of its key that originates on this node (see `Siblings::apply_put`).
    /// Log replay gives the same result because the version was chosen beforehand.
    AssignDot {
        /// The row, which must be of a kind that holds records.
        row: Row,
        /// The put. Boxed to keep the enum small.
        put: Box<Put>,
    },
    /// Overwrites a row.
    Put {
        /// The row, which must be of a kind that holds bytes.
        row: Row,
        /// The new value.
        value: Bytes,
    },
    /// Deletes a row if it exists.
    Delete {
        /// The row to delete.
        row: Row,
    },
    /// Deletes one chunk of a range, in key order. Rows written afterwards are unaffected, whatever their key. To
    /// continue, pass the end of this chunk as `after`.
    DeleteRange {
        /// The range of rows.
        range: RowRange,
        /// Exclusive start key.
        after: Option<Bytes>,
        /// Chunk size, as for a scan. For [`RowKind::Hint`], whose total size is limited, `u32::MAX` deletes all rows,
        /// or none if some are corrupt.
        bytes_max: u32,
    },
    /// Removes one chunk of expired values, in order of expiry. The store maintains the [`RowKind::Expiry`] index
    /// itself, so writers need not update it.
    Expire {
        /// The data range of the partition.
        range: RowRange,
        /// Values that have expired by this time are removed.
        by: Hlc,
        /// Chunk size, as for a scan, counted in expiry index rows.
        bytes_max: u32,
    },
    /// Applies chain updates that every chain member holds. Their results are written to the data rows, and the updates
    /// are reduced to stubs, of which the last `STUBS` are kept.
    Settle {
        /// The update range of the partition.
        range: RowRange,
        /// Exclusive first sequence number.
        after: u64,
        /// Inclusive last sequence number. All updates up to it must be present.
        up_to: u64,
    },
    /// Persists a fact about this node. Boxed because facts are rare and large, and would enlarge every operation.
    Fact(Box<Fact>),
    /// Accepts the loss of rows in some partitions: their remaining rows become readable, as if the lost ones had never
    /// existed. Must be the first step of its operation. A replica that stays in sync must have restored its records.
    WriteOff(Box<WrittenOff>),
    /// Deletes a data row if it holds this record, apart from the bytes of its values. The outcome is
    /// [`StepOutcome::Merged`].
    Purge {
        /// The data row.
        row: Row,
        /// The record that the row must hold.
        expected: Record,
    },
    /// Indexes the next chunk of a partition. The outcome is [`StepOutcome::Cleared`], without a resume key once the
    /// index is complete.
    Backfill(Backfill),
    /// Ends the loss of the rows in a span, if the other steps succeed. Those see the remains, and must correct them.
    /// Must be the first step of its operation. It needs cluster version 4.
    Restore(Box<Restored>),
}

/// The arguments of a [`Step::Restore`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// The number of the last loss covered. Losses discovered later are unaffected.
    pub up_to: u32,
    /// The rows.
    pub span: Span,
}

/// The arguments of a [`Step::Backfill`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backfill {
    /// The partition.
    pub partition: PartitionRef,
    /// The seed of the Merkle hashes, or `None` for an index without them.
    pub seed: Option<u64>,
    /// Chunk size, as for a scan.
    pub bytes_max: u32,
}

/// A range of rows that the disk has found to be lost. Both bounds are inclusive, and the range may
/// never have held any rows. Requests for a row in the range fail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostRows {
    /// Identifies this loss among all losses known to the disk. The parts of a partly restored loss share it.
    pub number: u32,
    /// The first encoded row key; see [`Row::encode`].
    pub first: Bytes,
    /// The last encoded row key.
    pub last: Bytes,
}

impl LostRows {
    /// Returns the parts of a loss that have not been restored. If there is none, one without rows stands for the loss
    /// until it is written off.
    pub fn of_parts(number: u32, parts: &[[Bytes; 2]]) -> impl Iterator<Item = Self> {
        let without_rows = parts.is_empty().then(<[Bytes; 2]>::default);
        parts.iter().cloned().chain(without_rows).map(move |[first, last]| Self { number, first, last })
    }

    /// Returns whether the lost range includes a row from `first` to `last`.
    pub(crate) fn intersects(&self, first: &Row, last: &Row) -> bool {
        self.first <= last.encode() && first.encode() <= self.last
    }

    /// Returns whether the lost range may include rows of the partition, of any kind.
    pub fn overlaps(&self, (group, partition): (GroupId, PartitionId)) -> bool {
        RowKind::ALL.into_iter().filter(|kind| !kind.is_own()).any(|kind| {
            let range = RowRange { kind, group, partition }.encode();
            // All encoded keys of a range share this prefix.
            self.last[..] >= range[..] && self.first[..self.first.len().min(range.len())] <= range[..]
        })
    }
}

/// The lost rows that a [`Step::WriteOff`] gives up on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenOff {
    /// The number of the last loss covered. Losses discovered later are unaffected.
    pub up_to: u32,
    /// The partitions whose lost rows are written off.
    pub partitions: Vec<(GroupId, PartitionId)>,
    /// Whether these are all the partitions with lost rows.
    pub is_all: bool,
}

/// The outcome of a storage operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreOutcome {
    /// The result of a read.
    Found {
        /// The row's value, if the row exists.
        value: Option<RowValue>,
    },
    /// The result of a scan.
    Scanned {
        /// Keys and values, in key order.
        rows: Vec<(Bytes, RowValue)>,
        /// The key to resume after, or `None` at the end of the range.
        resume: Option<Bytes>,
        /// The log position of the snapshot that was read: it includes everything that had completed when the scan was
        /// issued, and nothing later.
        at: LogPosition,
    },
    /// All steps are durable.
    Applied {
        /// The result of each step, in order.
        done: NonEmpty<StepOutcome>,
        /// The log position of the write. A scan at a later position includes it.
        at: LogPosition,
    },
    /// The operation is not known to have taken effect. A write that failed on corrupt data is already in the log and
    /// may still appear after a restart, so it must not be reported as definitely not applied.
    Failed {
        /// The cause.
        error: StoreError,
    },
}

/// The result of one step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepOutcome {
    /// The result of a merge.
    Merged {
        /// Summary of the previous record, or [`Summary::ABSENT`] if there was none.
        old: Summary,
        /// Summary of the resulting record.
        new: Summary,
    },
    /// The result of a dot assignment.
    Minted(Box<PutResult>),
    /// A put, delete, fact, settle, write-off or restore step completed.
    Written,
    /// Expired values were removed.
    Expired {
        /// Number of records that had expired values.
        records: u32,
        /// The earliest expiry time among the remaining values.
        next: Option<Hlc>,
    },
    /// One chunk of a range was deleted.
    Cleared {
        /// The key to resume after, or `None` at the end of the range.
        resume: Option<Bytes>,
    },
    /// The result of a merge in which a newer tombstone has replaced a single value.
    Deleted {
        /// Summary of the value.
        old: Summary,
        /// Summary of the tombstone.
        new: Summary,
    },
}

impl StoreOp {
    /// Returns the cheapest read of a row that has what is needed.
    pub(crate) const fn read(row: Row, needs_values: bool) -> Self {
        if needs_values { Self::Read { row } } else { Self::ReadMetadata { row } }
    }

    /// Creates an operation with a single step.
    pub const fn step(step: Step) -> Self {
        Self::Apply { steps: NonEmpty::one(step) }
    }
}

impl StepOutcome {
    /// Returns the key after which a range deletion continues, or `None` at the end of its range.
    pub(crate) fn into_resume_key(self) -> Option<Bytes> {
        match self {
            Self::Cleared { resume } => resume,
            Self::Merged { .. } | Self::Deleted { .. } | Self::Minted(_) | Self::Written | Self::Expired { .. } => {
                unreachable!("a range deletion has the outcome `Cleared`")
            }
        }
    }
}

impl Step {
    /// Returns the row range that the step affects.
    pub fn range(&self) -> RowRange {
        match self {
            Self::Merge { row, .. }
            | Self::AssignDot { row, .. }
            | Self::Put { row, .. }
            | Self::Delete { row }
            | Self::Purge { row, .. } => row.range,
            Self::DeleteRange { range, .. } | Self::Expire { range, .. } | Self::Settle { range, .. } => *range,
            Self::Backfill(Backfill { partition: PartitionRef { group, id: partition }, .. }) => {
                RowRange { kind: RowKind::Index, group: *group, partition: *partition }
            }
            Self::Restore(restored) => restored.span.range,
            Self::Fact(_) | Self::WriteOff(_) => RowRange::own(RowKind::Fact),
        }
    }
}

/// The cause of a failed storage operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreError {
    /// The disk is full. Reads still work, and writes resume once space is freed.
    Full,
    /// The data read failed its checksum.
    Corrupt,
    /// The disk returned an I/O error. A read or scan may succeed if it is repeated.
    Io,
}

/// A fact about a node itself that must survive a crash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fact {
    /// The node's identity, its bootstrap configuration and its membership stage.
    Identity(IdentityRecord),
    /// The node's boot counter.
    Boot(Boot),
    /// Upper bounds on the timestamps and dots that may have been issued.
    Leases(Leases),
    /// A peer's incarnation and latest boot.
    Peer {
        /// The peer.
        peer: NodeId,
        /// The peer's recorded identity.
        known: KnownPeer,
    },
    /// Cluster metadata that has changed since bootstrap.
    Cluster(ClusterRow),
    /// This node holds hints for a replica that missed writes to a partition.
    Hints {
        /// The target replica and partition.
        of: HintTarget,
        /// The kind of backlog held.
        kept: HintBacklog,
    },
    /// The value by which peers recognize this disk.
    Lineage(Lineage),
    /// This node's Raft term and vote.
    Vote(Vote),
    /// A Raft log entry, committed or not.
    Entry {
        /// The entry's log index.
        epoch: Epoch,
        /// The log entry.
        entry: Entry,
    },
    /// The time since which this node has continuously held hints for a replica.
    HintsSince {
        /// The target replica.
        replica: NodeId,
        /// The start time, by this node's wall clock.
        since: Hlc,
    },
    /// An upper bound on the space used by the hints for one replica and partition.
    HintBytes {
        /// The target replica and partition.
        of: HintTarget,
        /// Bytes of key-only hints and records.
        bytes: u64,
    },
    /// The oldest lineage that has served its region and that no majority has confirmed since.
    UnconfirmedLineage(Option<Lineage>),
    /// The durable log positions that the other members have advertised.
    PeerPositions(Vec<PeerPosition>),
}

/// A node's persistent Raft election state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    /// The latest term that the node has seen.
    pub term: Term,
    /// The candidate that it voted for in that term.
    pub given_to: Option<NodeId>,
}

/// Identifies a disk to peers between two boots in which the node served. A disk restored from a backup has a different
/// lineage from the original, however often it is restarted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// A random value, generated by the first boot after one that served; 0 before the first boot.
    pub mark: u64,
    /// The end of the log when `mark` was generated. Writes made before a boot starts serving do not make up for lost
    /// ones.
    pub since: LogPosition,
    /// Whether the latest boot reached the serving state. If so, the next boot generates a new `mark`.
    pub has_counted: bool,
}

impl Lineage {
    /// Returns whether the next boot starts a new lineage.
    pub(crate) fn needs_renewal(self) -> bool {
        self.has_counted || self.mark == 0
    }
}

/// A log position that a peer has advertised as durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerPosition {
    /// The peer.
    pub peer: NodeId,
    /// The incarnation whose log this is.
    pub incarnation: Incarnation,
    /// The position.
    pub position: LogPosition,
}

/// The kind of hint backlog held for one replica and partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HintBacklog {
    /// The key-only hints are incomplete, so the target needs everything that this node has of the partition.
    pub everything: bool,
    /// This node acted as a fallback replica: the records are stored with its hints, and may exist nowhere else.
    pub stands_in: bool,
}

/// The target of hints: a replica and the partition whose writes it missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HintTarget {
    /// The target replica.
    #[serde(rename = "home")]
    pub replica: NodeId,
    /// The partition's placement group.
    pub group: GroupId,
    /// The partition.
    pub partition: PartitionId,
}

impl HintTarget {
    /// Returns the row key of a fact about this target.
    fn fact_key(self, prefix: &[u8]) -> Bytes {
        let (replica, partition) = (self.replica.0.to_be_bytes(), self.partition.0.to_be_bytes());
        [prefix, &replica, &[self.group.0], &partition].concat().into()
    }
}

/// Size of the stack buffer for encoding facts; most facts fit.
const FACT_BUFFER_BYTES: usize = 256;

impl Fact {
    /// Returns the row that stores this fact. A later fact about the same subject overwrites it.
    pub fn row(&self) -> Row {
        let name = |name: &'static [u8]| Bytes::from_static(name);
        let numbered = |name: &[u8], node: NodeId| Bytes::from([name, &node.0.to_be_bytes()].concat());
        if let Self::Entry { epoch, .. } = self {
            return Self::entry_row(*epoch);
        }
        RowRange::own(RowKind::Fact).row(match self {
            Self::Vote(_) => name(b"vote"),
            Self::Entry { .. } => unreachable!("Raft log entries have their own row kind and are handled above"),
            Self::Identity(_) => name(b"identity"),
            Self::Boot(_) => name(b"boot"),
            Self::Lineage(_) => name(b"lineage"),
            Self::UnconfirmedLineage(_) => name(b"unconfirmed"),
            Self::PeerPositions(_) => name(b"positions"),
            Self::Leases(_) => name(b"leases"),
            Self::Peer { peer, .. } => numbered(b"peer", *peer),
            Self::Cluster(row) => row.row_key(),
            Self::Hints { of, .. } => of.fact_key(b"hints"),
            Self::HintBytes { of, .. } => of.fact_key(b"room"),
            Self::HintsSince { replica, .. } => numbered(b"since", *replica),
        })
    }

    /// Returns the row of a Raft log entry. The rows sort in log order.
    pub fn entry_row(epoch: Epoch) -> Row {
        RowRange::own(RowKind::Config).row(Bytes::copy_from_slice(&epoch.0.to_be_bytes()))
    }

    /// Returns whether this stored fact is kept when `later` is written to the same row.
    pub(crate) fn takes_precedence_over(&self, later: &Self) -> bool {
        match (self, later) {
            (Self::Cluster(stored), Self::Cluster(incoming)) => stored.is_newer_than(incoming),
            _ => false,
        }
    }

    /// Encodes the fact as a row value.
    pub fn encode(&self) -> Bytes {
        match postcard::to_slice(self, &mut [0; FACT_BUFFER_BYTES]) {
            Ok(bytes) => Bytes::copy_from_slice(bytes),
            Err(_) => postcard::to_vec(self).expect("a fact always serializes").into(),
        }
    }

    /// Decodes a row value. Returns `None` if the bytes are not a valid fact.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}

/// A node's persistent identity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityRecord {
    /// The node id.
    pub me: NodeId,
    /// The node's incarnation.
    pub incarnation: Incarnation,
    /// The cluster's bootstrap configuration.
    #[serde(rename = "founding")]
    pub bootstrap: BootstrapConfig,
    /// The membership stage of this incarnation. The node does not serve or count toward quorums until it is a member.
    pub stage: IdentityStage,
}

/// The membership stage of an incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentityStage {
    /// A bootstrap member that has not yet been durably recorded by every other bootstrap member.
    #[serde(rename = "Founding")]
    Bootstrapping,
    /// Waiting to be admitted: no configuration change names this incarnation yet.
    Joining,
    /// A full member.
    Member,
}

/// Upper bounds on the timestamps and dots that may have been issued. A recovering node starts above them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leases {
    /// No timestamp above this one has been issued.
    pub hlc: Hlc,
    /// No dot with this sequence number or a higher one has been issued.
    pub sequence: u64,
}

/// The persistent record of a peer's identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownPeer {
    /// The node's incarnation.
    pub incarnation: Incarnation,
    /// The peer's latest boot.
    pub boot: Boot,
    /// The nonce of that boot.
    pub nonce: u64,
}

/// All persisted facts: the state that a node recovers from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DurableState {
    /// `None` on a disk where no node has been initialized.
    pub identity: Option<IdentityRecord>,
    /// The last boot that was made durable.
    pub boot: Boot,
    /// See [`Lineage`].
    pub lineage: Lineage,
    /// See [`Leases`].
    pub leases: Leases,
    /// The recorded identity of each peer.
    pub peers: BTreeMap<NodeId, KnownPeer>,
    /// Cluster metadata that has changed since bootstrap.
    pub cluster: Shared<ClusterRows>,
    /// The hint backlog of each target.
    pub hints: BTreeMap<HintTarget, HintBacklog>,
    /// For each target replica, the time since which hints have been held for it.
    pub hints_since: BTreeMap<NodeId, Hlc>,
    /// The space used by each target's hints.
    pub hint_bytes: BTreeMap<HintTarget, u64>,
    /// See [`Vote`].
    pub vote: Vote,
    /// Raft log entries, not necessarily committed. Entries that have already been applied are obsolete.
    pub entries: BTreeMap<Epoch, Entry>,
    /// Row ranges that the disk has lost.
    pub lost: Vec<LostRows>,
    /// See [`Fact::UnconfirmedLineage`].
    pub unconfirmed_lineage: Option<Lineage>,
    /// See [`Fact::PeerPositions`].
    pub peer_positions: Vec<PeerPosition>,
}

impl DurableState {
    /// Returns whether a node can start from these facts. A valid checksum does not show that a node has written them.
    pub fn is_well_formed(&self) -> bool {
        let is_valid = |IdentityRecord { me, bootstrap, stage, .. }: &IdentityRecord| {
            bootstrap.is_well_formed() && (*stage != IdentityStage::Bootstrapping || bootstrap.has_member(*me))
        };
        self.identity.iter().all(is_valid) && self.cluster.has_valid_members()
    }

    /// Applies a fact, replacing any earlier fact about the same subject.
    pub fn learn(&mut self, fact: Fact) {
        match fact {
            Fact::Identity(identity) => self.identity = Some(identity),
            Fact::Boot(boot) => self.boot = boot,
            Fact::Lineage(lineage) => self.lineage = lineage,
            Fact::Leases(leases) => self.leases = leases,
            Fact::UnconfirmedLineage(lineage) => self.unconfirmed_lineage = lineage,
            Fact::PeerPositions(positions) => self.peer_positions = positions,
            Fact::Peer { peer, known } => {
                self.peers.insert(peer, known);
            }
            Fact::Cluster(row) => self.cluster.make_mut().merge_row(row),
            Fact::Hints { of, kept } => {
                self.hints.insert(of, kept);
            }
            Fact::HintsSince { replica, since } => {
                self.hints_since.insert(replica, since);
            }
            Fact::HintBytes { of, bytes } => {
                self.hint_bytes.insert(of, bytes);
            }
            Fact::Vote(vote) => self.vote = vote,
            Fact::Entry { epoch, entry } => {
                self.entries.insert(epoch, entry);
            }
        }
    }
}

impl core::fmt::Display for StoreError {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(match self {
            Self::Full => "no space left on the disk",
            Self::Corrupt => "data read from the disk failed its checksum",
            Self::Io => "the disk failed",
        })
    }
}
impl core::error::Error for StoreError {}
