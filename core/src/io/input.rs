//! Everything the outside world can tell a node.

use crate::cluster::Change;
use crate::io::message::Message;
use crate::io::storage_op::StoreOutcome;
use crate::types::chain_update::Attempt;
use crate::types::id::{CallId, Epoch, Key, LogPosition, NodeId, OperationId, StoreToken};
use crate::types::keyspace::Consistency;
use crate::types::time::{Duration, WallTime};
use crate::types::version::{CausalContext, Version};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// One thing that happened to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Input {
    /// A message arrived from a peer: perhaps late, perhaps twice.
    Message {
        /// Who the transport says it is from.
        from: NodeId,
        /// What it says.
        message: Message,
    },
    /// A client asks for something.
    Client {
        /// Where the answer must go.
        call: CallId,
        /// What it asks.
        request: ClientRequest,
    },
    /// A change of the cluster is committed. They come in order and without gaps, from the one behind
    /// [`crate::cluster::ClusterState::epoch`] on; a repeat is harmless, and what comes too early is refused by a notice.
    Committed {
        /// Its place in the order.
        epoch: Epoch,
        /// What it changes.
        change: Change,
    },
    /// Somebody wants a change of the cluster. It is decided later, or never: whoever wants it looks at what the cluster is,
    /// and asks again.
    Propose {
        /// Which.
        change: Change,
    },
    /// Nobody waits for the answer of this call any more.
    ClientGone {
        /// Which call.
        call: CallId,
    },
    /// A storage operation has ended.
    Stored {
        /// Which.
        token: StoreToken,
        /// How.
        outcome: StoreOutcome,
        /// Up to where the log is durable now.
        synced: LogPosition,
    },
    /// Not a byte has come from a peer for a while, whether or not it is connected: a hint, never a proof.
    PeerLost {
        /// Which peer.
        peer: NodeId,
    },
    /// Time has passed. Early and extra ticks are harmless.
    Tick,
    /// The transport has a new connection to a peer, or the peer speaks again: a hint as well.
    PeerBack {
        /// Which peer.
        peer: NodeId,
    },
    /// The transport has learned what a peer's wall shows: soon after it has met a peer, and about once a second.
    PeerWall {
        /// Which peer.
        peer: NodeId,
        /// The wall was read at some time within this last span: mostly a round trip.
        within: Duration,
        /// What it showed.
        wall: WallTime,
    },
    /// This node is about to stop: should it lead the configuration log, somebody else is asked to, so that nobody has to find out
    /// that it is gone.
    HandOver,
    /// Somebody wants to know whether copies are the same: this node compares its own with every other home's now, one after
    /// the other, instead of each when its turn comes.
    Compare,
}

/// What a client asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientRequest {
    /// The client's name for this operation; a retry at the same coordinator that carries it finds its first attempt.
    pub id: Option<OperationId>,
    /// Which key.
    pub key: Key,
    /// How long the coordinator may take; the configuration's `request_timeout` when absent, never above 60 s.
    pub timeout: Option<Duration>,
    /// How many homes must answer.
    pub consistency: Consistency,
    /// What to do.
    pub command: Command,
}

/// What to do with a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Read it.
    Get {
        /// What the reader has seen, as an earlier answer said: it is never shown less. Homes are asked until they have told of
        /// all that, or until the time is over.
        context: Option<CausalContext>,
        /// The reader is shown the newest value alone, should there be several: the context that he gets covers none of the others,
        /// so that a write of his leaves these standing.
        newest_only: bool,
    },
    /// Write a value.
    Put {
        /// The value, at most `value_bytes_max` bytes.
        value: Bytes,
        /// How long it lasts.
        lasts: Lifetime,
        /// What the writer had seen, as an earlier answer said: the write buries it.
        context: Option<CausalContext>,
        /// A retry: the version that an indeterminate answer returned. Only the store phase is repeated.
        presented: Option<Version>,
    },
    /// Delete it: a write of "nothing", with the same rules.
    Delete {
        /// As for a put.
        context: Option<CausalContext>,
        /// As for a put.
        presented: Option<Version>,
    },
    /// Say anew how long the value lasts that is there. It stays the value of its write: one that is written meanwhile is not
    /// lost. Answered [`crate::effect::Outcome::Missing`] where there is none, or nothing to take back.
    Expire {
        /// For so long from now on; for ever if absent.
        after: Option<Duration>,
    },
    /// Look at what is there and write, with nothing in between. Only chains can do that. Answered
    /// [`crate::effect::Outcome::Changed`] or [`crate::effect::Outcome::Unmet`].
    Attempt(Attempt),
}

/// How long a value lasts. The longest time is a little below 292 years from 1970 on; what would end later never does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lifetime {
    /// Until it is replaced.
    #[default]
    Forever,
    /// So long, from when its write is given its version.
    For(Duration),
    /// As long as the value that it replaces: that is read first.
    AsBefore,
}
