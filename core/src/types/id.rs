//! Identifier types. Each is a newtype, so that two `u64` values cannot be swapped by accident.
//!
//! The module has no protocol logic. It only validates lengths: a key has 1 to 4,096 bytes, a client id at most 64.

use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;
use serde::{Deserialize, Serialize};

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty), $prefix:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub $inner);
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }
    };
}

number! {
    /// The id of a cluster member, as listed in the bootstrap configuration. Displayed as `n3`.
    NodeId(u32), "n"
}
number! {
    /// Identifies one incarnation of a member. It is generated randomly when the node is initialized, and again after
    /// the node loses its disk.
    Incarnation(u64), "i"
}
number! {
    /// The number of times that this incarnation has started. It is durable before the boot sends its first message.
    Boot(u64), "b"
}
number! {
    /// A position in the history of cluster configurations. A partition's epoch is that of the change that last set its
    /// replicas; every data message carries it.
    Epoch(u64), "e"
}
number! {
    /// A Raft term. Each term has at most one leader.
    Term(u64), "t"
}
number! {
    /// Identifies the cluster that a frame belongs to, so that a wrong address cannot merge two clusters.
    ClusterId(u64), "cluster-"
}
number! {
    /// One of the Q equal ranges of the slot space: the unit of replication.
    PartitionId(u16), "p"
}
number! {
    /// A placement group: keyspaces that have the same number of replicas in the same regions, and so share their
    /// replica sets. Every partition belongs to one group.
    GroupId(u8), "g"
}
number! {
    /// The position of a record in a node's write-ahead log. The first record is 1; 0 means "no record yet".
    ///
    /// Positions are dense and increase across segments and restarts. Only those up to `Log::synced` are final: the
    /// positions of rejected or truncated records are reused.
    LogPosition(u64), "@"
}

/// Identifies a Raft log entry. Two entries with the same id are identical, and so are all entries before them. Ids are
/// ordered as voters compare logs: by term first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct EntryId {
    /// The term in which the entry was written; 0 if the host delivers committed changes itself.
    pub term: Term,
    /// The entry's log index.
    pub epoch: Epoch,
}

impl Epoch {
    /// Returns the next epoch.
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl LogPosition {
    /// The position before the first record.
    pub const ZERO: Self = Self(0);

    /// Returns the next position.
    pub fn next(self) -> Self {
        Self(
            self.0
                .checked_add(1)
                .expect("log positions do not overflow: that takes 580,000 years at a million records per second"),
        )
    }
}

/// Identifies one request of one coordinator. Ids never repeat: incarnations are random, and the boot counter is
/// durable before its first use. The incarnation is included because a new one counts its boots from 1 again, and must
/// not accept replies meant for the old one.
///
/// `slot` only locates the request in the coordinator's table; it is not needed for uniqueness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId {
    /// The coordinator's incarnation.
    pub incarnation: Incarnation,
    /// The coordinator's boot.
    pub boot: Boot,
    /// The request's number within that boot, starting at 1.
    pub counter: u64,
    /// Index into the coordinator's table of requests in flight.
    pub slot: u32,
}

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
    Timestamps,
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
    Cleanup,
    /// Chain replication: updates, and the rows streamed to joining members.
    Chain,
    /// Data-loss handling: rows that the disk has lost.
    DataLoss,
    /// The host itself. The node never sees the completion.
    Host,
    /// The replica's side of a scan.
    Scan,
    /// Tombstone GC.
    Gc,
    /// Tombstone GC in a chain partition.
    ChainGc,
    /// Streaming: the bulk copy of a partition.
    Stream,
    /// The search for keys of a keyspace that is being added.
    PrefixCheck,
    /// The index backfill.
    Backfill,
    /// The repair of a damaged value.
    ValueRepair,
    /// The same in a chain, which has no Merkle hashes.
    ChainValueRepair,
    /// The repair of lost rows, on either side.
    RangeRepair,
}

/// Identifies a storage operation, so that its completion reaches the protocol that issued it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StoreToken {
    /// The issuing protocol.
    pub owner: Owner,
    /// The operation's number within this boot, starting at 1.
    pub number: u64,
}

/// Identifies a client call by the host's connection and the call's number on it. Never reused within a boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CallId {
    /// The host's number for the connection.
    pub connection: u64,
    /// The call's number on that connection.
    pub sequence: u64,
}

/// A client-chosen operation id, used to recognize retries.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OperationId {
    /// The client's name, 1 to [`OperationId::CLIENT_BYTES_MAX`] bytes.
    pub client: Bytes,
    /// The client's sequence number. A client must not use one number for two operations. Reuse is an error if the
    /// key, the value or the presence of a TTL differs; conditions and the operands of other edits are not compared.
    pub sequence: u64,
}

impl OperationId {
    /// Maximum length of a client name, in bytes.
    pub const CLIENT_BYTES_MAX: usize = 64;

    /// Creates an id. Returns `None` if the client name is empty or longer than [`Self::CLIENT_BYTES_MAX`].
    pub fn checked(client: Bytes, sequence: u64) -> Option<Self> {
        (1..=Self::CLIENT_BYTES_MAX).contains(&client.len()).then_some(Self { client, sequence })
    }
}

/// Identifies a client of chain keyspaces on every node. A node issues each id only once. Displayed as `i71.b2.9`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClientId {
    /// The incarnation of the node that issued the id.
    pub incarnation: Incarnation,
    /// The boot of that node.
    pub boot: Boot,
    /// The id's number within that boot.
    pub number: u64,
}

impl ClientId {
    /// Parses a client id. Returns `None` unless the bytes are its canonical form.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let mut parts = core::str::from_utf8(bytes).ok()?.splitn(3, '.');
        let mut number = |prefix: &str| parts.next()?.strip_prefix(prefix)?.parse().ok();
        let client = Self { incarnation: Incarnation(number("i")?), boot: Boot(number("b")?), number: number("")? };
        // Reject alternative spellings, such as leading zeros.
        (alloc::format!("{client}").as_bytes() == bytes).then_some(client)
    }
}

impl fmt::Display for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.incarnation, self.boot, self.number)
    }
}

/// A client-chosen id for a write that a chain applies at most once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NamedRequest {
    /// The client.
    pub client: ClientId,
    /// The client's sequence number. A client must not use one number for two writes.
    pub sequence: u64,
}

/// A key: 1 to [`Key::BYTES_MAX`] arbitrary bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "Vec<u8>", into = "Vec<u8>")]
pub struct Key(Bytes);

/// The error for a key that is empty or too long. Nothing was stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyLength {
    /// The length of the rejected key, in bytes.
    pub bytes: usize,
}

impl fmt::Display for KeyLength {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a key must be 1 to {} bytes long, but this one has {} bytes", Key::BYTES_MAX, self.bytes)
    }
}
impl core::error::Error for KeyLength {}

impl Key {
    /// Maximum length of a key, in bytes.
    pub const BYTES_MAX: usize = 4096;

    /// Creates a key.
    ///
    /// # Errors
    /// [`KeyLength`] if `bytes` is empty or longer than [`Self::BYTES_MAX`].
    pub fn new(bytes: Bytes) -> Result<Self, KeyLength> {
        let length = bytes.len();
        if (1..=Self::BYTES_MAX).contains(&length) { Ok(Self(bytes)) } else { Err(KeyLength { bytes: length }) }
    }

    /// Converts the key into its bytes.
    pub fn into_bytes(self) -> Bytes {
        self.0
    }

    /// Returns the key's bytes without copying.
    pub fn bytes(&self) -> &Bytes {
        &self.0
    }
}

impl TryFrom<Vec<u8>> for Key {
    type Error = KeyLength;
    fn try_from(bytes: Vec<u8>) -> Result<Self, KeyLength> {
        Self::new(bytes.into())
    }
}
impl From<Key> for Vec<u8> {
    fn from(key: Key) -> Self {
        key.0.into()
    }
}
/// Abbreviates long keys.
impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.len() {
            0..=64 => write!(f, "{self}"),
            length => write!(f, "{}…{length}", self.0[..24].escape_ascii()),
        }
    }
}
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0.escape_ascii())
    }
}

/// A partition within a placement group. Stored and sent as a pair.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "(GroupId, PartitionId)", into = "(GroupId, PartitionId)")]
pub struct PartitionRef {
    /// The placement group.
    pub group: GroupId,
    /// The partition's number within the group.
    pub id: PartitionId,
}

impl PartitionRef {
    /// Returns the partition with this number in this group.
    pub const fn new(group: GroupId, id: PartitionId) -> Self {
        Self { group, id }
    }
}

impl fmt::Debug for PartitionRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (self.group, self.id).fmt(f)
    }
}

impl From<(GroupId, PartitionId)> for PartitionRef {
    fn from((group, id): (GroupId, PartitionId)) -> Self {
        Self { group, id }
    }
}

impl From<PartitionRef> for (GroupId, PartitionId) {
    fn from(partition: PartitionRef) -> Self {
        (partition.group, partition.id)
    }
}
