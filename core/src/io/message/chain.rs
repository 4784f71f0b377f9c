//! Messages of chain replication.

use super::kind::kinds;
use crate::cluster::ClusterVersion;
use crate::types::chain_update::{Forgotten, Update};
use crate::types::dedup::Results;
use crate::types::id::{ClientId, Epoch, GroupId, Key, NamedRequest, PartitionId, RequestId};
use crate::types::time::Duration;
use crate::types::transaction::{ChainWrite, Observation};
use crate::types::version::{Record, Version};
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A chain replication message.
///
/// | message | from | to | when |
/// |---|---|---|---|
/// | `Order` | coordinator | head | a client writes; retried until answered |
/// | | coordinator, then relay | relay, then head | the coordinator cannot reach the head; the `Answer` returns the same way |
/// | `Read` | coordinator | serving member | a client reads and the coordinator is not a serving member |
/// | `Answer` | head or member | coordinator | the update is committed, or the value is known to be current |
/// | `Append` | member | successor | an update is durable locally; retried until committed |
/// | `Committed` | tail | other members | an update is durable at the tail, and so on all members |
/// | `Ready` | member | predecessor | the member has started or joined, and needs the next updates |
/// | `Confirm` | serving member | other members | it serves a read without a lease |
/// | | coordinator | second member | the head is unresponsive, and only members can exclude it |
/// | | any node | member | it probes the link; a successor also replies with `Committed` and `Ready` |
/// | `Confirmed` | recipient of `Confirm` | its sender | it knows of no later epoch |
/// | `Knock` | excluded replica | last serving member | it wants to rejoin |
/// | `Fetch` | joining member | last serving member | it lacks the writes made while it was excluded |
/// | `Rows` | last serving member | joining member | in reply to `Fetch` |
/// | `Behind` | any node | sender of a message | the message has an unknown epoch, or is a retry |
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChainMessage {
    /// Asks the head to execute a write at most once.
    Order {
        /// The chain.
        of: ChainId,
        /// The deduplication ID. Retries use the same one.
        request_id: RequestId,
        /// The client's own request ID, if it supplied one.
        named: Option<NamedRequest>,
        /// The time remaining until the request's deadline.
        within: Duration,
        /// The key.
        key: Key,
        /// The write to apply.
        write: Box<ChainWrite>,
    },
    /// Asks a serving member for the current value of a key.
    Read {
        /// The chain.
        of: ChainId,
        /// The request ID.
        request: RequestId,
        /// The key.
        key: Key,
        /// Whether the value in the answer may be empty. Earlier releases ignore this.
        is_for_metadata: bool,
    },
    /// The reply to `Order` or `Read`.
    Answer {
        /// The ID of the request being answered.
        request: RequestId,
        /// The outcome.
        answer: ChainAnswer,
    },
    /// Passes the next update to the successor.
    Append {
        /// The chain.
        of: ChainId,
        /// The write to apply.
        update: Box<Update>,
    },
    /// Reports that all members hold every update up to `up_to`.
    Committed {
        /// The chain.
        of: ChainId,
        /// The sequence number of the last such update.
        up_to: u64,
    },
    /// Reports that the sender has every update up to `up_to`, and asks for the following ones.
    Ready {
        /// The chain.
        of: ChainId,
        /// The sequence number of the last such update.
        up_to: u64,
        /// The sequence number up to which the updates are durable on the sender.
        stored: u64,
    },
    /// Asks whether this epoch of the chain is still current.
    Confirm {
        /// The chain.
        of: ChainId,
        /// The sequence number of the sender's confirmation round.
        round: u64,
    },
    /// Confirms that the sender knows of no later epoch.
    Confirmed {
        /// The chain.
        of: ChainId,
        /// Echoed from the request.
        round: u64,
    },
    /// Asks to rejoin the chain.
    Knock {
        /// The chain of which the sender is an excluded replica.
        of: ChainId,
    },
    /// Requests the rows written while the sender was excluded.
    Fetch {
        /// The chain.
        of: ChainId,
        /// Only rows written after this sequence number are requested.
        above: u64,
        /// Only keys after this one are requested.
        after: Option<Key>,
    },
    /// One page of rows, in reply to `Fetch`.
    Rows {
        /// The chain.
        of: ChainId,
        /// Echoed from the request.
        after: Option<Key>,
        /// The keys and their records.
        rows: Vec<(Key, Record)>,
        /// The key after which to resume, if more rows may follow.
        resume: Option<Key>,
        /// The point from which the joining member takes updates.
        base: JoinBase,
    },
    /// Reports the latest epoch that the sender knows, and shows that the sender is alive.
    Behind {
        /// The chain, with the sender's epoch.
        of: ChainId,
    },
}

kinds! {
    /// Kinds of [`ChainMessage`].
    ChainKind of ChainMessage
    144 Order "Order" Data,
    145 Read "ChainRead" Data,
    146 Answer "ChainAnswer" Data,
    147 Append "AppendUpdate" Data,
    148 Committed "Committed" Data,
    149 Ready "Ready" Data,
    150 Confirm "Confirm" Data,
    151 Confirmed "Confirmed" Data,
    152 Knock "Knock" Data background,
    153 Fetch "FetchRows" Data,
    154 Rows "Rows" Data,
    155 Behind "Behind" Data,
}

/// A partition's chain in one epoch. Members accept each other's messages only in the same epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ChainId {
    /// The group.
    pub group: GroupId,
    /// The partition within the group.
    pub partition: PartitionId,
    /// The partition's epoch.
    pub epoch: Epoch,
}

impl ChainMessage {
    /// Returns the lowest cluster version that understands this message.
    pub fn min_version(&self) -> ClusterVersion {
        let has_request_hash = matches!(self, Self::Append { update, .. } if update.request_hash.is_some())
            || matches!(self, Self::Rows { base, .. } if base.clients.iter().any(|(_, it)| it.has_request_hash()));
        if has_request_hash { ClusterVersion(4) } else { ClusterVersion::OLDEST_SERVED }
    }

    /// Returns whether the message shows that its sender receives messages. Other messages may come from a node that
    /// can send but not receive.
    pub fn proves_sender_receives(&self) -> bool {
        match self {
            Self::Answer { .. }
            | Self::Committed { .. }
            | Self::Ready { .. }
            | Self::Confirmed { .. }
            | Self::Rows { .. }
            | Self::Behind { .. } => true,
            Self::Order { .. }
            | Self::Read { .. }
            | Self::Append { .. }
            | Self::Confirm { .. }
            | Self::Knock { .. }
            | Self::Fetch { .. } => false,
        }
    }

    /// Returns the chain that the message belongs to, or `None` for an `Answer`, which belongs to a request.
    pub fn of(&self) -> Option<ChainId> {
        match self {
            Self::Answer { .. } => None,
            Self::Order { of, .. }
            | Self::Read { of, .. }
            | Self::Append { of, .. }
            | Self::Committed { of, .. }
            | Self::Ready { of, .. }
            | Self::Confirm { of, .. }
            | Self::Confirmed { of, .. }
            | Self::Knock { of }
            | Self::Fetch { of, .. }
            | Self::Rows { of, .. }
            | Self::Behind { of } => Some(*of),
        }
    }
}

/// The state from which a joining member starts to take updates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinBase {
    /// All updates up to this sequence number are reflected in the accompanying rows or in later pages.
    pub settled: u64,
    /// Updates up to this sequence number may have been acknowledged without the sender knowing. The joining member
    /// must have them before it serves.
    pub stored: u64,
    /// Bounds on the request IDs whose outcomes are no longer remembered.
    pub forgotten: Forgotten,
    /// Bounds on the clients whose results are no longer remembered.
    pub strangers: Forgotten,
    /// The remembered results of all other clients. Sent only with the first page.
    pub clients: Vec<(ClientId, Results)>,
}

/// The outcome of a chain request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChainAnswer {
    /// The write was applied.
    Done {
        /// The version of the write.
        version: Version,
        /// The previous value, if the head read it. It is not available when a retry is answered later.
        before: Option<ObservedValue>,
    },
    /// The write's condition did not hold, so nothing was changed.
    Unmet {
        /// The current value, if it is still known.
        held: Option<ObservedValue>,
    },
    /// The result of a read.
    Found {
        /// The version of the key.
        version: Version,
        /// The value, if there is one.
        value: Option<Bytes>,
    },
    /// Nothing was done; the request must go to another node.
    Elsewhere,
    /// The outcome is indeterminate: the write may have been applied.
    Unknown,
    /// The result of a read that found a value with a TTL. The coordinator decides whether to ask the head.
    Expiring(Observation),
    /// The request's id belongs to another write that has committed, so nothing was changed.
    IdReused,
    /// The request's client has been evicted, so nothing was changed. Earlier releases read this as `Unknown`.
    ClientEvicted,
    /// The result for the request's id is no longer known, so nothing was changed. Earlier releases read this as `Unknown`.
    ResultForgotten,
}

/// The contents of a key when the head read it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedValue {
    /// The version of the last write.
    pub version: Version,
    /// The value, if there was one. For a transaction, the encoded observation of the head.
    pub value: Option<Bytes>,
}
