//! The released inputs and effects.

use super::carrier;
use super::client::{ClientRequest, ClientResponse};
use super::cluster::{Change, Extension};
use super::message::Message;
use super::mirror::mirror;
use super::notice::Notice;
use super::storage::{StoreOp, StoreToken};
use crate::cluster::ClusterVersion;
use crate::io::storage_op::StoreOutcome;
use crate::io::{effect, input};
use crate::types::id::{CallId, Epoch, LogPosition, NodeId};
use crate::types::time::{Duration, WallTime};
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

mirror! {
    enum Input = input::Input {
        Message { from, message },
        Client { call, request },
        Committed { epoch, change },
        ClientGone { call },
        Stored { token, outcome, synced },
        PeerLost { peer },
        Tick,
        PeerBack { peer },
        PeerWall { peer, within, wall } => PeerWallClock { peer, within, wall },
        HandOver,
        Compare,
    }
    from_released {
        Old::Propose { change } => proposal(change),
    }
    to_released {
        input if carrier::is_later_input(&input) => Old::Propose { change: Extension::Input(carrier::seal(&input)).seal() },
        New::ValueDamaged { .. } | New::RowsLost(_) | New::Stopping => unreachable!("the carrier takes these inputs"),
        New::Propose { change } => Old::Propose { change: change.into() },
        New::DiskVersionRaised(version) => Old::disk_version_raised(version),
        New::DiskFull(is_full) => Old::Propose { change: Extension::DiskFull(is_full).seal() },
        New::DiskFailed => Old::Propose { change: Extension::DiskFailed.seal() },
    }
}

impl Input {
    /// Returns the input that reports a durably raised disk format. Builds below that version now refuse the disk.
    pub fn disk_version_raised(version: ClusterVersion) -> Self {
        Self::Propose { change: Extension::DiskRaised(version).seal() }
    }
}

fn proposal(change: Change) -> input::Input {
    let extension = if let Change::Partitions(steps) = &change { Extension::open(steps) } else { None };
    match extension {
        Some(Extension::DiskRaised(version)) => input::Input::DiskVersionRaised(version),
        Some(Extension::DiskFull(is_full)) => input::Input::DiskFull(is_full),
        Some(Extension::DiskFailed) => input::Input::DiskFailed,
        Some(Extension::Input(bytes)) => carrier::open(&bytes)
            .filter(carrier::is_later_input)
            .unwrap_or_else(|| input::Input::Propose { change: change.into() }),
        Some(Extension::Amend { .. } | Extension::Confirm { .. } | Extension::Fence(_)) | None => {
            input::Input::Propose { change: change.into() }
        }
    }
}

/// An action for the host to execute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    /// Sends a message: at most once, in any order, possibly never.
    Send {
        /// The recipient.
        to: NodeId,
        /// The message.
        message: Message,
    },
    /// Replies to a client call. Each call gets exactly one reply, unless the client has gone or the node crashes.
    Reply {
        /// The call.
        call: CallId,
        /// The response.
        response: ClientResponse,
    },
    /// Executes a storage operation, which results in exactly one `Stored` with the same token.
    Store {
        /// The operation's token.
        token: StoreToken,
        /// The operation.
        op: StoreOp,
    },
    /// An event for logs, metrics and oracles. The host may drop it.
    Notice(Notice),
}

mirror! {
    enum Effect = effect::Effect {
        Send { to, message },
        Reply { call, response },
        Store { token, op },
        Notice(inner),
    }
}
