//! Inputs: every event that the host can deliver to a node.

use crate::cluster::{Change, ClusterVersion};
use crate::io::message::Message;
use crate::io::scan::ScanQuery;
use crate::io::storage_op::{LostRows, StoreOutcome};
use crate::types::chain_update::Attempt;
use crate::types::id::{CallId, Epoch, Key, LogPosition, NodeId, OperationId, PartitionRef, StoreToken};
use crate::types::keyspace::Consistency;
use crate::types::time::{Duration, WallTime};
use crate::types::transaction::{self, ChainWrite, Transaction};
use crate::types::version::{CausalContext, Version};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// An event delivered to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Input {
    /// A message from a peer. It may be delayed or duplicated.
    Message {
        /// The sender, according to the transport.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// A client request.
    Client {
        /// The call to reply to.
        call: CallId,
        /// The request.
        request: Request,
    },
    /// A committed configuration change. Changes arrive in order and without gaps, starting after
    /// `ClusterState::epoch`. A duplicate is harmless; a change that arrives too early is rejected with a notice.
    Committed {
        /// The change's log index.
        epoch: Epoch,
        /// The change.
        change: Change,
    },
    /// A proposed configuration change. It may be committed later or never: the proposer must check the cluster state
    /// and retry.
    Propose {
        /// The proposed change.
        change: Change,
    },
    /// The client no longer waits for the reply to this call.
    ClientGone {
        /// The abandoned call.
        call: CallId,
    },
    /// A storage operation has completed.
    Stored {
        /// The operation's token.
        token: StoreToken,
        /// The operation's outcome.
        outcome: StoreOutcome,
        /// The position up to which the log is now durable.
        synced: LogPosition,
    },
    /// No bytes have arrived from a peer for a while, whether or not it is connected. This is advisory and does not
    /// prove a failure.
    PeerLost {
        /// The peer.
        peer: NodeId,
    },
    /// Time has passed. Early and extra ticks are harmless.
    Tick,
    /// The transport has reconnected to a peer, or receives data from it again. Also advisory. Report only members, including those
    /// that a seed has named: the node takes the changes that it has missed from such a peer.
    PeerBack {
        /// The peer.
        peer: NodeId,
    },
    /// A reading of a peer's wall clock. The transport delivers one soon after connecting, and then about once a
    /// second.
    PeerWallClock {
        /// The peer.
        peer: NodeId,
        /// The maximum age of the reading, usually one round trip.
        within: Duration,
        /// The wall-clock reading.
        wall: WallTime,
    },
    /// This node is about to stop. If it is the Raft leader, it transfers leadership, so that the cluster need not wait
    /// to detect its absence.
    HandOver,
    /// Starts anti-entropy now: this node compares its data with each other replica in turn, without waiting for their
    /// scheduled rounds.
    Compare,
    /// The host has durably raised the disk format. Builds below this version now refuse the disk.
    DiskVersionRaised(ClusterVersion),
    /// The disk has begun (`true`) or ceased to reject values for lack of space. A node starts with space.
    DiskFull(bool),
    /// The store has stopped writing after an I/O error. It fails every write until the node restarts.
    DiskFailed,
    /// A read or the scrub has found that a stored value is unreadable, although the metadata of its record is intact.
    /// Report it before the outcome of that read, which the node would otherwise take for a loss of rows.
    ValueDamaged {
        /// The partition of the data row.
        partition: PartitionRef,
        /// Its key.
        key: Key,
    },
    /// The store has given up unreadable rows. Report each loss once, and only when a restart would report it too.
    RowsLost(Vec<LostRows>),
    /// The host has answered its last request, and stops once [`crate::Node::is_saving_positions`] is false.
    Stopping,
    /// The state of a send queue that the connection does not take at once. Report it before each batch of inputs, and once
    /// more when it is empty. Without these reports, the node takes the wait in that queue for the peer's.
    PeerQueue {
        /// The peer.
        peer: NodeId,
        /// Its queue.
        queue: SendQueue,
    },
    /// An operator gives up the keys that [`crate::Node::lost_keys`] names.
    GiveUpLostKeys,
}

/// The data messages that wait to be sent to one peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SendQueue {
    /// Those of up to [`crate::io::message::Class::SMALL_BYTES_MAX`] bytes.
    pub small: Option<Backlog>,
    /// The larger ones.
    pub large: Option<Backlog>,
    /// The bytes that the connection has taken since the last report.
    pub sent_bytes: u64,
    /// Whether the queue is close to the size at which it drops messages.
    pub is_full: bool,
}

/// Messages that leave a send queue in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backlog {
    /// Their size.
    pub bytes: u64,
    /// How long the first has waited.
    pub age: Duration,
}

// See the same limit of `Effect`.
const _: () = assert!(size_of::<Input>() <= 256);

/// A client request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// A read or write of one key.
    Key(KeyRequest),
    /// One page of a scan.
    Scan(ScanRequest),
}

/// The request for one page of a scan. Its outcome is `Outcome::Page`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanRequest {
    /// The keys to list.
    pub query: ScanQuery,
    /// The level applies to `lww` and `siblings` keyspaces, and never counts fallback replicas. A register is read from
    /// a majority, or from every replica at [`Consistency::All`]. A chain is read from one serving member at any level,
    /// because each has every acknowledged write. `Linearizable` and `Own` are refused.
    pub consistency: Consistency,
    /// As for a [`KeyRequest`].
    pub timeout: Option<Duration>,
}

/// A request for one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRequest {
    /// The client's operation id. A retry with the same id at the same coordinator is matched to the first attempt.
    pub id: Option<OperationId>,
    /// The key.
    pub key: Key,
    /// The coordinator's time limit, at most 60 s. Defaults to the configured `request_timeout`.
    pub timeout: Option<Duration>,
    /// The consistency level.
    pub consistency: Consistency,
    /// The operation.
    pub command: Command,
}

/// An operation on a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Reads the key.
    Get {
        /// The causal context from an earlier reply. The result is never older than it: replicas are queried until
        /// their responses cover the context or the request times out.
        context: Option<CausalContext>,
        /// Return only the newest value if there are siblings. The returned context does not cover the other siblings,
        /// so a write with it leaves them in place.
        newest_only: bool,
    },
    /// Writes a value.
    Put {
        /// The value, at most `value_bytes_max` bytes.
        value: Bytes,
        /// The value's time to live (TTL).
        ttl: Lifetime,
        /// The causal context from an earlier reply. The write supersedes everything that it covers.
        context: Option<CausalContext>,
        /// For a retry, the version returned with an indeterminate outcome. Only the store phase is repeated.
        presented: Option<Version>,
    },
    /// Deletes the key by writing a tombstone, under the same rules as a put.
    Delete {
        /// As for a put.
        context: Option<CausalContext>,
        /// As for a put.
        presented: Option<Version>,
    },
    /// Changes the TTL of the current value. A concurrent write is not lost: the value keeps its version, except in a
    /// chain, which orders the change like any write. The outcome is `Outcome::Missing` if there is no value, or no TTL to remove.
    Expire {
        /// The new TTL, counted from now. `None` removes the TTL.
        after: Option<Duration>,
    },
    /// An atomic conditional write, supported only by chain keyspaces. The outcome is `Outcome::Changed` or
    /// `Outcome::Unmet`.
    Attempt(Attempt),
    /// Operations on a chain key that take effect together. `Outcome::results` gives the result of each.
    Transaction(#[serde(with = "transaction::whole")] Transaction),
    /// Like `Get`, for a client that does not use the values. Those in the outcome may be empty.
    GetMetadata {
        /// As for `Get`.
        context: Option<CausalContext>,
        /// As for `Get`.
        newest_only: bool,
    },
    /// Deletes the key, and reports whether that has removed a value: the outcome is `Outcome::Stored` if so, and otherwise
    /// `Outcome::Missing`, or on a chain `Outcome::Unmet`. At a majority, at most one request is told that it has removed a given value.
    Remove {
        /// As for a put.
        context: Option<CausalContext>,
    },
    /// Writes a value of an `lww` key with the version that a put of another key has just been given, so that both keys
    /// order these writes alike. The caller must not use a version twice for one key.
    ///
    /// The response has the highest version of the key that was met. If that is newer, the write may be hidden by one that was
    /// acknowledged before it. The outcome is `Outcome::Unmet` if the version is too old to be stored.
    PutAt {
        /// As for a put.
        value: Bytes,
        /// The version.
        version: Version,
        /// As for a put. The response's version is at least as new.
        context: Option<CausalContext>,
    },
}

impl Command {
    /// Returns whether the command only reads its key.
    pub const fn is_read(&self) -> bool {
        matches!(self, Self::Get { .. } | Self::GetMetadata { .. })
    }
}

/// The time to live (TTL) of a value. Expiry times saturate at the end of [`WallTime`], 584,000 years after 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lifetime {
    /// The value does not expire.
    #[default]
    Forever,
    /// The value expires this long after the write is assigned its version.
    For(Duration),
    /// The value keeps the expiry time of the value that it replaces, which is read first.
    AsBefore,
}

impl Request {
    /// Returns the request for one page of a scan.
    pub const fn scan(query: ScanQuery, consistency: Consistency, timeout: Option<Duration>) -> Self {
        Self::Scan(ScanRequest { query, consistency, timeout })
    }

    /// Sets the coordinator's time limit.
    pub const fn set_timeout(&mut self, limit: Option<Duration>) {
        let (Self::Key(KeyRequest { timeout, .. }) | Self::Scan(ScanRequest { timeout, .. })) = self;
        *timeout = limit;
    }

    /// Returns the request if it is for one key.
    pub const fn as_key(&self) -> Option<&KeyRequest> {
        match self {
            Self::Key(request) => Some(request),
            Self::Scan(_) => None,
        }
    }
}

impl From<KeyRequest> for Request {
    fn from(request: KeyRequest) -> Self {
        Self::Key(request)
    }
}

impl From<ChainWrite> for Command {
    fn from(write: ChainWrite) -> Self {
        match write {
            ChainWrite::Attempt(attempt) => Self::Attempt(attempt),
            ChainWrite::Transaction(transaction) => Self::Transaction(transaction),
            ChainWrite::Read => Self::Transaction(write.to_transaction()),
        }
    }
}

impl From<Transaction> for Command {
    /// Returns the simplest command that expresses the transaction.
    fn from(transaction: Transaction) -> Self {
        ChainWrite::of(transaction).into()
    }
}
