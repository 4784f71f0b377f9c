//! The released storage operations and durable state.

use super::carrier;
use super::cluster::{ClusterRow, Entry};
use super::mirror::mirror;
use super::row::{Row, RowKind, RowRange};
use crate::cluster::ClusterRows;
use crate::io::storage_op::{
    self as new, Backfill, HintBacklog, HintTarget, IdentityRecord, KnownPeer, Leases, Lineage, LostRows, Vote,
    WrittenOff,
};
use crate::types::codec;
use crate::types::id::PartitionRef;
use crate::types::id::{self, Boot, Epoch, NodeId};
use crate::types::non_empty::NonEmpty;
use crate::types::shared::Shared;
use crate::types::version::{Hlc, Put, Record, RecordMetadata};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The first byte of a backfill's start key, which sorts after every index row.
const BACKFILL: u8 = 0xff;

/// The protocol that issued a storage operation and receives its completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Owner {
    /// The replica: merges and reads of records.
    Replica,
    /// Identity: bootstrap configuration, boot counter and known peers.
    Identity,
    /// Configuration: cluster metadata.
    Configuration,
    /// Timestamp leases: the clock bound and the dot sequence.
    Stamps,
    /// The coordinator: puts to which this node assigns a dot.
    Coordinator,
    /// Hinted handoff: hints for unreachable replicas.
    Hints,
    /// Anti-entropy: comparison of replicas.
    Repair,
    /// TTL expiry: removal of expired values.
    Expiry,
    /// The Raft log: votes and entries.
    ConfigLog,
    /// Cleanup of partitions that have moved to other nodes.
    Vacate,
    /// Chain replication: updates, and the rows streamed to joining members.
    Chain,
    /// Data-loss handling: rows that the disk has lost.
    Losses,
    /// The host itself. The node never sees the completion.
    Host,
}

mirror! {
    enum Owner = id::Owner {
        Replica,
        Identity,
        Configuration,
        Stamps => Timestamps,
        Coordinator,
        Hints,
        Repair,
        Expiry,
        ConfigLog,
        Vacate => Cleanup,
        Chain,
        Losses => DataLoss,
        Host,
    }
    to_released {
        New::ChainGc | New::ChainValueRepair => Old::Chain,
        New::Scan => Old::Replica,
        New::Backfill | New::ValueRepair => Old::Repair,
        New::Gc | New::Stream | New::PrefixCheck => Old::Vacate,
    }
}

/// Identifies a storage operation, so that its completion reaches the protocol that issued it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StoreToken {
    /// The issuing protocol.
    pub owner: Owner,
    /// The operation's number within this boot, starting at 1.
    pub number: u64,
}

mirror!(struct StoreToken { owner, number } = id::StoreToken);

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
        /// Target size of the chunk in bytes of keys and values, capped at [`new::SCAN_BYTES_MAX`]. A chunk has at least one
        /// row if any is left.
        bytes_max: u32,
    },
    /// Changes rows and completes when the change is durable. The steps form one log record, so they are atomic even
    /// across a crash. They may touch one partition of one group, the node's own rows, or both.
    Apply {
        /// The steps, in order. Each sees the effects of the earlier ones.
        steps: NonEmpty<Step>,
    },
}

mirror! {
    enum StoreOp = new::StoreOp {
        Read { row },
        Scan { range, after, bytes_max },
    }
    from_released {
        Old::Apply { steps } => New::Apply { steps: each_step(steps) },
    }
    to_released {
        New::Apply { steps } => Old::Apply { steps: each_step(steps) },
        New::ReadMetadata { row } => Old::Read { row: row.into() },
        New::ScanMetadata { range, after, bytes_max } => Old::Scan { range: range.into(), after, bytes_max },
    }
}

impl StoreOp {
    /// Creates an operation with a single step.
    pub const fn step(step: Step) -> Self {
        Self::Apply { steps: NonEmpty::one(step) }
    }
}

/// Converts each step of an operation, in either direction.
pub fn each_step<A, B: From<A>>(NonEmpty { first, more }: NonEmpty<A>) -> NonEmpty<B> {
    NonEmpty { first: first.into(), more: more.into_iter().map(B::from).collect() }
}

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
    Mint {
        /// The row, which must be of a kind that holds records.
        row: Row,
        /// The put. Boxed to keep the enum small.
        put: Box<Put>,
    },
    /// Overwrites a row.
    Put {
        /// The row, which must be of a kind that holds bytes, except in a [`Step::purge`].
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
    /// existed. Must be the first step of its operation, and is allowed only for replicas that are out of sync.
    WriteOff(Box<WrittenOff>),
}

mirror! {
    enum Step = new::Step {
        Merge { row, record },
        Mint { row, put } => AssignDot { row, put },
        Delete { row },
        Expire { range, by, bytes_max },
        Settle { range, after, up_to },
        WriteOff(inner),
    }
    from_released {
        Old::Put { row, value } => {
            open_carrier(&row, &value).unwrap_or_else(|| New::Put { row: row.into(), value }.opened())
        },
        Old::DeleteRange { range, after, bytes_max } => New::DeleteRange { range: range.into(), after, bytes_max }.opened(),
        Old::Fact(fact) => New::Fact(Box::new((*fact).into())),
    }
    to_released {
        step if carrier::is_later_step(&step) => seal_carrier(&step),
        New::Put { row, value } => Old::Put { row: row.into(), value },
        New::DeleteRange { range, after, bytes_max } => Old::DeleteRange { range: range.into(), after, bytes_max },
        New::Fact(fact) => Old::Fact(Box::new((*fact).into())),
        step @ (New::Purge { .. } | New::Backfill(_)) => step.sealed().into(),
    }
}

impl Step {
    /// Returns a step that deletes a data row if it holds exactly this record. Its outcome is [`new::StepOutcome::Merged`].
    pub fn purge(row: Row, record: Record) -> Self {
        Self::Put { row, value: record.with_empty_values().encode() }
    }

    /// Returns the row that a [`Self::purge`] may delete, or `None` for any other step.
    pub fn purged_row(&self) -> Option<&Row> {
        match self {
            Self::Put { row, .. } if row.range.kind == RowKind::Data => Some(row),
            _ => None,
        }
    }

    /// Returns the row range that the step affects.
    pub fn range(&self) -> RowRange {
        match self {
            Self::Merge { row, .. } | Self::Mint { row, .. } | Self::Put { row, .. } | Self::Delete { row } => {
                row.range
            }
            Self::DeleteRange { range, .. } | Self::Expire { range, .. } | Self::Settle { range, .. } => *range,
            Self::Fact(_) | Self::WriteOff(_) => RowRange::own(RowKind::Fact),
        }
    }
}

impl new::Step {
    /// Returns the step of version 1 that encodes this one in the log.
    pub(crate) fn sealed(&self) -> Self {
        match self {
            Self::Purge { row, expected } => {
                Self::Put { row: row.clone(), value: expected.clone().with_empty_values().encode() }
            }
            Self::Backfill(Backfill { seed, bytes_max, .. }) => {
                let after = Some(codec::encode(&(BACKFILL, seed)));
                Self::DeleteRange { range: self.range(), after, bytes_max: *bytes_max }
            }
            plain => plain.clone(),
        }
    }

    /// Reverses [`Self::sealed`].
    pub(crate) fn opened(self) -> Self {
        let opened = match &self {
            Self::Put { row, value } if row.range.kind == RowKind::Data.into() => {
                Record::decode(value.clone()).map(|expected| Self::Purge { row: row.clone(), expected })
            }
            Self::DeleteRange { range, after: Some(after), bytes_max } if range.kind == RowKind::Floor.into() => {
                let (partition, bytes_max) = (PartitionRef::new(range.group, range.partition), *bytes_max);
                let payload = postcard::from_bytes::<(u8, _)>(after).ok().filter(|(tag, _)| *tag == BACKFILL);
                payload.map(|(_, seed)| Self::Backfill(Backfill { partition, seed, bytes_max }))
            }
            _ => None,
        };
        opened.unwrap_or(self)
    }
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
        home: NodeId,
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
}

mirror! {
    enum Fact = new::Fact {
        Identity(inner),
        Boot(inner),
        Leases(inner),
        Peer { peer, known },
        Cluster(inner),
        Hints { of, kept },
        Lineage(inner),
        Vote(inner),
        Entry { epoch, entry },
        HintsSince { home, since } => HintsSince { replica: home, since },
        HintBytes { of, bytes },
    }
    to_released {
        New::UnconfirmedLineage(_) | New::PeerPositions(_) => unreachable!("views omit it, and its step has a carrier"),
    }
}

impl Fact {
    /// Returns the row that stores this fact. A later fact about the same subject overwrites it.
    pub fn row(&self) -> Row {
        new::Fact::from(self.clone()).row().into()
    }

    /// Returns the row of a Raft log entry. The rows sort in log order.
    pub fn entry_row(epoch: Epoch) -> Row {
        new::Fact::entry_row(epoch).into()
    }

    /// Encodes the fact as a row value.
    pub fn encode(&self) -> Bytes {
        codec::encode(&new::Fact::from(self.clone()))
    }

    /// Decodes a row value. Returns `None` if the bytes are not a valid fact.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        match new::Fact::decode(bytes)? {
            // These have no released form.
            new::Fact::UnconfirmedLineage(_) | new::Fact::PeerPositions(_) => None,
            fact => Some(fact.into()),
        }
    }
}

fn seal_carrier(step: &new::Step) -> Step {
    let row =
        crate::types::row::RowRange::own(crate::types::row::RowKind::Fact).row(Bytes::from_static(&carrier::MAGIC));
    Step::Put { row: row.into(), value: carrier::seal(step) }
}

fn open_carrier(row: &Row, value: &[u8]) -> Option<new::Step> {
    (row.range.kind == super::row::RowKind::Fact && row.key == carrier::MAGIC[..])
        .then(|| carrier::open(value))
        .flatten()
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
}

impl DurableState {
    /// Applies a fact, replacing any earlier fact about the same subject.
    pub fn learn(&mut self, fact: Fact) {
        let mut state = new::DurableState::from(core::mem::take(self));
        state.learn(fact.into());
        *self = state.into();
    }
}

impl From<DurableState> for new::DurableState {
    fn from(state: DurableState) -> Self {
        let DurableState {
            identity,
            boot,
            lineage,
            leases,
            peers,
            cluster,
            hints,
            hints_since,
            hint_bytes,
            vote,
            entries,
            lost,
        } = state;
        let entries = entries.into_iter().map(|(epoch, entry)| (epoch, entry.into())).collect();
        Self {
            identity,
            boot,
            lineage,
            leases,
            peers,
            cluster,
            hints,
            hints_since,
            hint_bytes,
            vote,
            entries,
            lost,
            unconfirmed_lineage: None,
            peer_positions: Vec::new(),
        }
    }
}

impl From<new::DurableState> for DurableState {
    fn from(state: new::DurableState) -> Self {
        let new::DurableState {
            identity,
            boot,
            lineage,
            leases,
            peers,
            cluster,
            hints,
            hints_since,
            hint_bytes,
            vote,
            entries,
            lost,
            unconfirmed_lineage: _,
            peer_positions: _,
        } = state;
        let entries = entries.into_iter().map(|(epoch, entry)| (epoch, entry.into())).collect();
        Self { identity, boot, lineage, leases, peers, cluster, hints, hints_since, hint_bytes, vote, entries, lost }
    }
}
