//! Inputs: every event that the host can deliver to a node.

use crate::cluster::{Change, ClusterVersion, Extension};
use crate::io::message::Message;
use crate::io::storage_op::StoreOutcome;
use crate::types::chain_update::Attempt;
use crate::types::id::{CallId, Epoch, Key, LogPosition, NodeId, OperationId, StoreToken};
use crate::types::keyspace::Consistency;
use crate::types::time::{Duration, WallTime};
use crate::types::version::{CausalContext, Version};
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
        request: ClientRequest,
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
    PeerWall {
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
}

impl Input {
    /// Returns the input that reports a durably raised disk format. Builds below that version now refuse the disk.
    pub fn disk_version_raised(version: ClusterVersion) -> Self {
        Self::Propose { change: Extension::DiskRaised(version).into_change() }
    }
}

/// A client request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientRequest {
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
        lasts: Lifetime,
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
    /// `Outcome::Unmet`. A [`crate::types::transaction::Transaction`] is sent in this form too.
    Attempt(Attempt),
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
