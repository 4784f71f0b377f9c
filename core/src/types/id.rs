//! Names for things: one newtype each, so that no two `u64` can be swapped by accident.
//!
//! Nothing here decides anything. The only checks are those without which a value of the type would make no sense
//! (a key has 1 to 4,096 bytes, a client id at most 64).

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
    /// One member of the cluster, as the founding record numbers it. Printed `n3`.
    NodeId(u32), "n"
}
number! {
    /// Which life of a member this is: drawn when it is founded, new again when it has lost its disk.
    Incarnation(u64), "i"
}
number! {
    /// How often this incarnation has started. Durable before the first message of that boot leaves.
    Boot(u64), "b"
}
number! {
    /// LogPosition in the history of cluster configurations. A partition's is that of the change that made its homes what
    /// they are, and every data message carries it.
    Epoch(u64), "e"
}
number! {
    /// Counts elections of the configuration log: in each there is one leader at most.
    Term(u64), "t"
}
number! {
    /// Which cluster a frame belongs to, so that two clusters can never merge by a wrong address.
    ClusterId(u64), "cluster-"
}
number! {
    /// One of the Q equal parts of the slot space: the unit of replication.
    PartitionId(u16), "p"
}
number! {
    /// Keyspaces that keep equally many copies in the same places, and so share their homes. Partitions belong to one.
    GroupId(u8), "g"
}
number! {
    /// Where a record stands in a node's own log: the first record ever is 1, the next 2; 0 is "nothing yet".
    ///
    /// Dense and monotone across segments and restarts. Only positions up to [`crate::wal::Log::synced`] are final: what
    /// is refused or cut gives its positions back.
    LogPosition(u64), "@"
}

/// Names an entry of the configuration log: two entries of one name are the same, and so is all that stands before them. They
/// compare as voters compare logs, by term first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct EntryId {
    /// In which term it was written; 0 where the host brings committed changes itself.
    pub term: Term,
    /// Its place.
    pub epoch: Epoch,
}

impl Epoch {
    /// The one behind this one.
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl LogPosition {
    /// Before the first record.
    pub const ZERO: Self = Self(0);

    /// The position behind this one.
    pub fn next(self) -> Self {
        Self(self.0.checked_add(1).expect("a log that writes a million records a second ends in 580,000 years"))
    }
}

/// The name of one request of one coordinator. Never repeated: lives are drawn, and the boot counter is durable before
/// first use. A new life counts its boots from 1 again, so an answer to the old one must not pass for one to the new.
///
/// `slot` only tells the coordinator where it keeps the request; it takes no part in what the name means.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId {
    /// The coordinator's life.
    pub incarnation: Incarnation,
    /// The coordinator's boot.
    pub boot: Boot,
    /// Counts the requests of that boot from 1.
    pub counter: u64,
    /// Index into the coordinator's table of requests in flight.
    pub slot: u32,
}

/// Which protocol of a node asked for a storage operation, and so whom its end concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Owner {
    /// The replica: merges and reads of records.
    Replica,
    /// Identity: founding record, boot counter, peers.
    Identity,
    /// Configuration: what the cluster is.
    Configuration,
    /// Leases of stamps: clock bound and dot sequence.
    Stamps,
    /// The coordinator: puts that this node mints.
    Coordinator,
    /// Hints: what is kept for homes that were away.
    Hints,
    /// Repair: what homes compare.
    Repair,
    /// Expiry: values that have ended.
    Expiry,
    /// The configuration log: votes and entries.
    ConfigLog,
    /// What was left behind where partitions have moved away.
    Vacate,
    /// Chains: updates, and the rows of those who join.
    Chain,
    /// Rows that the disk has lost.
    Losses,
    /// The host itself: the node never hears of the end.
    Host,
}

/// Names one storage operation, so that its completion finds whoever asked for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StoreToken {
    /// Who asked.
    pub owner: Owner,
    /// Counts the storage operations of this boot from 1.
    pub number: u64,
}

/// Names one client call: the host's connection and the call's number on it. Never reused within a boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CallId {
    /// The host's number for the connection.
    pub connection: u64,
    /// The call's number on that connection.
    pub sequence: u64,
}

/// A client's own name for one of its operations, so that a retry can be recognised.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OperationId {
    /// Who asks; 1 to [`OperationId::CLIENT_BYTES_MAX`] bytes.
    pub client: Bytes,
    /// The client's own count; a client never uses one number for two operations.
    pub sequence: u64,
}

impl OperationId {
    /// The longest client name, in bytes.
    pub const CLIENT_BYTES_MAX: usize = 64;

    /// An id, or `None` when the client's name is empty or longer than [`Self::CLIENT_BYTES_MAX`].
    pub fn checked(client: Bytes, sequence: u64) -> Option<Self> {
        (1..=Self::CLIENT_BYTES_MAX).contains(&client.len()).then_some(Self { client, sequence })
    }
}

/// Who a client of chains is, wherever it asks: a node gives each such name once. Written `i71.b2.9`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClientId {
    /// The life of the node that gave it.
    pub incarnation: Incarnation,
    /// The boot of that node.
    pub boot: Boot,
    /// Counts the names of that boot.
    pub number: u64,
}

impl ClientId {
    /// The name that these bytes write, if they do.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let mut parts = core::str::from_utf8(bytes).ok()?.splitn(3, '.');
        let mut number = |prefix: &str| parts.next()?.strip_prefix(prefix)?.parse().ok();
        let client = Self { incarnation: Incarnation(number("i")?), boot: Boot(number("b")?), number: number("")? };
        // One name is written in one way.
        (alloc::format!("{client}").as_bytes() == bytes).then_some(client)
    }
}

impl fmt::Display for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.incarnation, self.boot, self.number)
    }
}

/// A client's own name for a write that chains carry out once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Named {
    /// Whose.
    pub client: ClientId,
    /// The client's count: it never uses a number for two writes.
    pub sequence: u64,
}

/// The name of a record: 1 to [`Key::BYTES_MAX`] bytes, any bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "Vec<u8>", into = "Vec<u8>")]
pub struct Key(Bytes);

/// A key is empty or too long. Nothing was stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyLength {
    /// How long it was, in bytes.
    pub bytes: usize,
}

impl fmt::Display for KeyLength {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a key has 1 to {} bytes, not {}", Key::BYTES_MAX, self.bytes)
    }
}
impl core::error::Error for KeyLength {}

impl Key {
    /// The longest key, in bytes.
    pub const BYTES_MAX: usize = 4096;

    /// A key of these bytes.
    ///
    /// # Errors
    /// [`KeyLength`] when empty or longer than [`Self::BYTES_MAX`].
    pub fn new(bytes: Bytes) -> Result<Self, KeyLength> {
        let length = bytes.len();
        if (1..=Self::BYTES_MAX).contains(&length) { Ok(Self(bytes)) } else { Err(KeyLength { bytes: length }) }
    }

    /// The key as bytes.
    pub fn into_bytes(self) -> Bytes {
        self.0
    }

    /// The key's bytes, without a copy.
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
/// A long key is cut short.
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
