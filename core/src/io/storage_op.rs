//! What a node asks of its storage, and what it gets back.
//!
//! The words only; [`crate::store`] is the storage that understands them.

use crate::cluster::{ClusterRow, ClusterRows, Entry};
use crate::types::config::Founding;
use crate::types::id::{Boot, Epoch, GroupId, Incarnation, LogPosition, NodeId, PartitionId, Term};
use crate::types::non_empty::Several;
use crate::types::row::{Row, RowKind, RowRange, RowValue};
use crate::types::shared::Shared;
use crate::types::version::{Hlc, Minted, Put, Record, Summary};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A storage operation. Operations take effect in the order in which they were asked for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreOp {
    /// Read what is durable.
    Read {
        /// Which row.
        row: Row,
    },
    /// Read rows of a range in order, one piece of it.
    Scan {
        /// Of which range.
        range: RowRange,
        /// Only rows behind this key: where the piece before ended.
        after: Option<Bytes>,
        /// End the piece when it has so many bytes of keys and values; it has at least one row where there is one. Above
        /// [`SCAN_BYTES_MAX`] it ends there.
        bytes_max: u32,
    },
    /// Change rows; ends when that is durable. All steps happen or none, a crash in between included: they are one record
    /// of the log. They lie in one partition of one group, or are about the node's own rows, or both.
    Apply {
        /// In order; later ones see what earlier ones did.
        steps: Several<Step>,
    },
}

/// No piece of a scan, and no step of a range deletion, has more bytes of keys and values than this and one row: what an
/// answer may hold in memory.
pub const SCAN_BYTES_MAX: u32 = 1 << 20;

/// One change of an `Apply`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Combine what is there with what came ([`Record::joined`]).
    Merge {
        /// Which row; of a kind that holds records.
        row: Row,
        /// What came.
        record: Record,
    },
    /// Make a put an event of its key, here first: see [`crate::version::Siblings::mint`]. A replay makes the same of it, since
    /// the version was chosen before.
    Mint {
        /// Which row; of a kind that holds records.
        row: Row,
        /// The put. Boxed, since every operation is as large as the largest.
        put: Box<Put>,
    },
    /// Replace what is there.
    Put {
        /// Which row; of a kind that holds bytes.
        row: Row,
        /// By what.
        value: Bytes,
    },
    /// Take a row away, if it is there.
    Delete {
        /// Which.
        row: Row,
    },
    /// Take rows of a range away in order, a piece of it. A row that comes later is not touched, wherever it stands:
    /// whoever goes on with the next piece names where this one ended.
    DeleteRange {
        /// Of which range.
        range: RowRange,
        /// Only rows behind this key.
        after: Option<Bytes>,
        /// As for a scan.
        bytes_max: u32,
    },
    /// Take values away that have ended, in the order in which they did, a piece of them. Whoever wrote a value that ends need
    /// not say so: the rows of [`RowKind::Expiry`] follow the data by themselves.
    Expire {
        /// The data of which partition.
        range: RowRange,
        /// Those that have ended by then.
        by: Hlc,
        /// As for a scan, of the rows that say so.
        bytes_max: u32,
    },
    /// Carry out updates of a chain that all of it holds: what they left comes to stand among the data, and of themselves stubs
    /// remain, the last [`crate::update::STUBS`].
    Settle {
        /// The updates of which partition.
        range: RowRange,
        /// Only those behind this place.
        after: u64,
        /// Up to this one; all of them are there.
        up_to: u64,
    },
    /// Remember a fact about this node itself. Boxed: facts are rare and large, and every operation is as large as one.
    Fact(Box<Fact>),
    /// Wait no longer for what the disk has lost of some partitions: what is left of them can be read from now on, as if the rest
    /// had never been there. The first step of its operation. Only for copies that do not count.
    WriteOff(Box<WrittenOff>),
}

/// Rows that a disk has lost, as it found when it was opened: all between two names, both included, whether anything stood there or
/// not. Who asks for one of them is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostRows {
    /// Names the loss, among all that the disk knows of.
    pub number: u32,
    /// The first of the names: see [`Row::encode`].
    pub first: Bytes,
    /// And the last.
    pub last: Bytes,
}

impl LostRows {
    /// Whether some of a partition's rows may be lost, of whatever kind.
    pub fn touch(&self, (group, partition): (GroupId, PartitionId)) -> bool {
        RowKind::ALL.into_iter().filter(|kind| !kind.is_own()).any(|kind| {
            let range = RowRange { kind, group, partition }.encode();
            // All names of a range begin with the same bytes.
            self.last[..] >= range[..] && self.first[..self.first.len().min(range.len())] <= range[..]
        })
    }
}

/// What is waited for no longer of what a disk has lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenOff {
    /// Of the losses up to this one: what came to light later is another matter.
    pub up_to: u32,
    /// The rows of these partitions.
    pub partitions: Vec<(GroupId, PartitionId)>,
    /// There are no others of which rows are lost.
    pub is_all: bool,
}

/// How a storage operation ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreOutcome {
    /// What a read found.
    Found {
        /// What the row holds, if it is there.
        value: Option<RowValue>,
    },
    /// What a scan met.
    Scanned {
        /// The rows' keys and what they hold, in order.
        rows: Vec<(Bytes, RowValue)>,
        /// More may follow behind this key; absent at the end of the range.
        resume: Option<Bytes>,
        /// The rows are those of this moment: everything that had ended when the scan was asked for, and nothing later.
        at: LogPosition,
    },
    /// All steps are durable.
    Applied {
        /// What each of them did, in their order.
        done: Several<Done>,
        /// Where in the log they stand: a scan of a later moment has seen them.
        at: LogPosition,
    },
    /// It is not known to have happened. What failed on damage may still come to light after a restart, since it is in the
    /// log: whoever asked must not call it undone.
    Failed {
        /// Why.
        error: StoreError,
    },
}

/// What one step did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Done {
    /// A merge.
    Merged {
        /// What was held before; [`Summary::ABSENT`] when there was nothing.
        old: Summary,
        /// What is held now.
        new: Summary,
    },
    /// A mint.
    Minted(Box<Minted>),
    /// A put, a deletion, a fact, updates that were carried out, or losses that were written off.
    Written,
    /// Values that have ended were taken away.
    Expired {
        /// How many records had some.
        records: u32,
        /// When the next value ends that is still there.
        next: Option<Hlc>,
    },
    /// A piece of a range deletion.
    Cleared {
        /// More may follow behind this key; absent at the end of the range.
        resume: Option<Bytes>,
    },
}

impl StoreOp {
    /// A single step.
    pub const fn step(step: Step) -> Self {
        Self::Apply { steps: Several::one(step) }
    }
}

impl Step {
    /// Where its rows stand.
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

/// Why a storage operation failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreError {
    /// No space is left; reads still work, and writes will when there is space again.
    Full,
    /// What was read fails its checksum.
    Corrupt,
    /// The disk refused.
    Io,
}

/// A fact about a node itself that must survive a crash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fact {
    /// Who it is, under which founding record, and whether all members know.
    Identity(IdentityRecord),
    /// How often it has started.
    Boot(Boot),
    /// Stamps up to here, and dots below there, may have been given out.
    Leases(Leases),
    /// A peer's life and latest boot.
    Peer {
        /// Which peer.
        peer: NodeId,
        /// What is known of it.
        known: KnownPeer,
    },
    /// What has changed in the cluster since its founding.
    Cluster(ClusterRow),
    /// A home has missed something of a partition, which is kept here for it.
    Hints {
        /// Which home, of which partition.
        of: Lacking,
        /// What is kept.
        kept: Kept,
    },
    /// By what its peers know this disk.
    Lineage(Lineage),
    /// Whom this node wants to decide on changes of the cluster.
    Vote(Vote),
    /// A change of the cluster, decided or not.
    Entry {
        /// Its place among all changes.
        epoch: Epoch,
        /// Which.
        entry: Entry,
    },
    /// Since when something has been kept for a home without a break.
    HintsSince {
        /// Which home.
        home: NodeId,
        /// By this node's wall.
        since: Hlc,
    },
    /// So much room is taken, at most, by what is kept of a partition for a home.
    HintBytes {
        /// For whom, and of which partition.
        of: Lacking,
        /// Of notes and records.
        bytes: u64,
    },
}

/// A node's vote in an election of the configuration log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    /// The latest that it has heard of.
    pub term: Term,
    /// For whom it has voted then.
    pub given_to: Option<NodeId>,
}

/// By what peers know a disk between two boots that counted: a copy that was put back has another one than the disk itself,
/// however often it is started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// Drawn by the first boot after one that counted; 0 before any.
    pub mark: u64,
    /// Where the log ended then. What is written before a boot counts makes up for nothing that was lost.
    pub since: LogPosition,
    /// The latest boot has counted: the next one draws another.
    pub has_counted: bool,
}

impl Lineage {
    /// Whether the next boot begins another one.
    pub(crate) fn is_over(self) -> bool {
        self.has_counted || self.mark == 0
    }
}

/// What is kept of a partition for a home that lacks something of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kept {
    /// More than is noted key by key: it needs all that is here.
    pub everything: bool,
    /// This node stood in for homes: the records stand among its hints, and perhaps nowhere else.
    pub stands_in: bool,
}

/// A home that lacks something of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Lacking {
    /// Which home.
    pub home: NodeId,
    /// Of which group.
    pub group: GroupId,
    /// Which partition of it.
    pub partition: PartitionId,
}

impl Lacking {
    /// The name of a fact about it.
    fn name(self, fact: &[u8]) -> Bytes {
        let (home, partition) = (self.home.0.to_be_bytes(), self.partition.0.to_be_bytes());
        [fact, &home, &[self.group.0], &partition].concat().into()
    }
}

/// Most facts are shorter, and are written down on the stack.
const FACT_BYTES: usize = 256;

impl Fact {
    /// The row that it stands in: a later fact about the same thing stands there instead.
    pub fn row(&self) -> Row {
        let name = |name: &'static [u8]| Bytes::from_static(name);
        let numbered = |name: &[u8], node: NodeId| Bytes::from([name, &node.0.to_be_bytes()].concat());
        if let Self::Entry { epoch, .. } = self {
            return Self::entry_row(*epoch);
        }
        RowRange::own(RowKind::Fact).row(match self {
            Self::Vote(_) => name(b"vote"),
            Self::Entry { .. } => unreachable!("entries stand by themselves"),
            Self::Identity(_) => name(b"identity"),
            Self::Boot(_) => name(b"boot"),
            Self::Lineage(_) => name(b"lineage"),
            Self::Leases(_) => name(b"leases"),
            Self::Peer { peer, .. } => numbered(b"peer", *peer),
            Self::Cluster(row) => row.name(),
            Self::Hints { of, .. } => of.name(b"hints"),
            Self::HintBytes { of, .. } => of.name(b"room"),
            Self::HintsSince { home, .. } => numbered(b"since", *home),
        })
    }

    /// The row of an entry of the configuration log: they stand in their order.
    pub fn entry_row(epoch: Epoch) -> Row {
        RowRange::own(RowKind::Config).row(Bytes::copy_from_slice(&epoch.0.to_be_bytes()))
    }

    /// Whether a row that holds this stays as it is when `later` comes to stand there.
    pub(crate) fn outlasts(&self, later: &Self) -> bool {
        match (self, later) {
            (Self::Cluster(held), Self::Cluster(came)) => held.is_newer_than(came),
            _ => false,
        }
    }

    /// What its row holds.
    pub fn encode(&self) -> Bytes {
        match postcard::to_slice(self, &mut [0; FACT_BYTES]) {
            Ok(bytes) => Bytes::copy_from_slice(bytes),
            Err(_) => postcard::to_allocvec(self).expect("a fact is plain data").into(),
        }
    }

    /// The fact of a row; `None` for bytes that no fact has.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}

/// Who a node is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityRecord {
    /// Its number among the members.
    pub me: NodeId,
    /// Its life.
    pub incarnation: Incarnation,
    /// The cluster's founding record.
    pub founding: Founding,
    /// How far it has come with that life: before it is a member it counts for nothing.
    pub stage: IdentityStage,
}

/// How far a node has come with its life.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentityStage {
    /// A founder that not every other founder has remembered yet.
    Founding,
    /// It asks to be let in: no change of the cluster names this life yet.
    Joining,
    /// It is one of the members.
    Member,
}

/// What may have been used already: whoever recovers starts above.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leases {
    /// No stamp above this was given out.
    pub hlc: Hlc,
    /// No dot with this sequence or a higher one was given out.
    pub sequence: u64,
}

/// What a node remembers of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownPeer {
    /// Its life.
    pub incarnation: Incarnation,
    /// Its latest boot.
    pub boot: Boot,
    /// The nonce of that boot.
    pub nonce: u64,
}

/// All facts together: what a node recovers from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DurableState {
    /// Absent on a disk that no node was ever founded on.
    pub identity: Option<IdentityRecord>,
    /// The last boot that was made durable.
    pub boot: Boot,
    /// See [`Lineage`].
    pub lineage: Lineage,
    /// See [`Leases`].
    pub leases: Leases,
    /// What is known of the peers.
    pub peers: BTreeMap<NodeId, KnownPeer>,
    /// What has changed in the cluster since its founding.
    pub cluster: Shared<ClusterRows>,
    /// Homes for which something is kept here.
    pub hints: BTreeMap<Lacking, Kept>,
    /// Since when there has been something for each of them.
    pub hints_since: BTreeMap<NodeId, Hlc>,
    /// How much room each of them takes.
    pub hint_bytes: BTreeMap<Lacking, u64>,
    /// See [`Vote`].
    pub vote: Vote,
    /// Changes of the cluster that need not be decided yet. Those that were read already mean nothing more.
    pub entries: BTreeMap<Epoch, Entry>,
    /// What the disk has lost beside them.
    pub lost: Vec<LostRows>,
}

impl DurableState {
    /// Learns a fact; a later one replaces an earlier one of its kind.
    pub fn learn(&mut self, fact: Fact) {
        match fact {
            Fact::Identity(identity) => self.identity = Some(identity),
            Fact::Boot(boot) => self.boot = boot,
            Fact::Lineage(lineage) => self.lineage = lineage,
            Fact::Leases(leases) => self.leases = leases,
            Fact::Peer { peer, known } => {
                self.peers.insert(peer, known);
            }
            Fact::Cluster(row) => self.cluster.change().learn(row),
            Fact::Hints { of, kept } => {
                self.hints.insert(of, kept);
            }
            Fact::HintsSince { home, since } => {
                self.hints_since.insert(home, since);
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
            Self::Full => "no space is left on the disk",
            Self::Corrupt => "what was read fails its checksum",
            Self::Io => "the disk failed",
        })
    }
}
impl core::error::Error for StoreError {}
