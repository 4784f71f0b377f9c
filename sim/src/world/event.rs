//! Simulator events, and the identities that determine their order and their digest.

use super::network::Name;
use crate::digest::value_hash;
use bytes::Bytes;
use quorate_core::io::effect::{ClientResponse, Outcome};
use quorate_core::types::id::LogPosition;
use quorate_traces::FaultRecord;
use serde::{Deserialize, Serialize};

/// An event in the simulator's queue.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Event {
    /// A frame arrives.
    Deliver { name: Name, bytes: Bytes, flipped: bool, repeated: bool, background: bool },
    /// A node's timer fires.
    Wake { node: u32, generation: u32 },
    /// A WAL batch has been written, and its sync completes.
    Sync { node: u32, generation: u32 },
    /// A node's WAL has been idle for a while.
    Idle { node: u32, generation: u32 },
    /// A new WAL segment is ready.
    Prepared { node: u32, generation: u32 },
    /// A flush of the tree completes.
    Flushed { node: u32, generation: u32, position: LogPosition },
    /// A machine that is down starts a process.
    Restart { node: u32, generation: u32 },
    /// A paused node resumes.
    Resume { node: u32 },
    /// A fault begins.
    Begin { fault: u32 },
    /// A fault ends.
    Finish { fault: u32 },
    /// A flapping partition disconnects or reconnects.
    Flap { fault: u32, cut: bool },
    /// A disk is backed up, to be restored later.
    BackUp { fault: u32 },
    /// A client's operation is due.
    Op { op: OpName },
    /// A client's call arrives at its node.
    Ask { call: Call },
    /// The result of a call, as its client receives it.
    Answer { call: Call, heard: Heard },
    /// A client times out.
    GaveUp { call: Call },
    /// A node learns that a client has disconnected.
    Gone { call: Call },
    /// A client retries an operation.
    Again { op: OpName },
    /// The configuration service checks whether it can proceed.
    Serve,
    /// The configuration service notifies a node of a change.
    Tell { node: u32 },
    /// The transports check which peers are reachable. `count` numbers these checks.
    LookAround { count: u32 },
    /// All faults are healed.
    Heal,
    /// The simulator checks whether the run is complete.
    Probe,
}

/// Identifies an operation by its index in the table and its number in the plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OpName {
    pub(crate) index: u32,
    pub(crate) number: u32,
}

/// Identifies a call: its index in the table, its target node, its operation and its attempt number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Call {
    pub(crate) index: u32,
    pub(crate) node: u32,
    pub(crate) op: u32,
    pub(crate) attempt: u32,
}

/// The result of a call, as its client receives it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Heard {
    /// The node's response.
    Response(Box<ClientResponse>),
    /// The connection broke while the call was open.
    Reset,
    /// No connection could be made, so the call never started.
    NoConnection,
}

impl Heard {
    fn fold(&self) -> u64 {
        match self {
            Self::Response(response) => {
                let kind = match &response.outcome {
                    Outcome::Values(values) => values.iter().fold(0, |sum, value| sum ^ value_hash(value)),
                    Outcome::Missing => 2,
                    Outcome::Stored | Outcome::Changed { .. } => 3,
                    Outcome::Unmet { .. } => 10,
                    Outcome::Unavailable(_) => 4,
                    Outcome::Overloaded { .. } => 5,
                    Outcome::Refused(_) => 6,
                    Outcome::Unknown => 7,
                };
                kind ^ response.version.hlc.as_ticks().rotate_left(17) ^ u64::from(response.acks)
            }
            Self::Reset => 8,
            Self::NoConnection => 9,
        }
    }
}

impl Event {
    /// Returns a number that identifies the event's kind and subject. It does not depend on any other event.
    pub(crate) fn identity(&self, faults: &[FaultRecord]) -> u64 {
        let of = |kind: u64, who: u64, what: u64| kind << 56 ^ who << 32 ^ what;
        let call = |call: &Call| u64::from(call.op) << 8 ^ u64::from(call.attempt);
        let fault = |fault: u32| fault_identity(&faults[fault as usize]);
        match self {
            Self::Deliver { name, repeated, .. } => {
                let link = u64::from(name.from) << 12 ^ u64::from(name.to);
                of(1 + u64::from(*repeated), link, u64::from(name.kind) << 28 ^ u64::from(name.count))
            }
            Self::Wake { node, generation } => of(3, u64::from(*node), u64::from(*generation)),
            Self::Sync { node, generation } => of(4, u64::from(*node), u64::from(*generation)),
            Self::Idle { node, generation } => of(5, u64::from(*node), u64::from(*generation)),
            Self::Prepared { node, generation } => of(6, u64::from(*node), u64::from(*generation)),
            Self::Flushed { node, generation, .. } => of(7, u64::from(*node), u64::from(*generation)),
            Self::Restart { node, generation } => of(8, u64::from(*node), u64::from(*generation)),
            Self::Resume { node } => of(9, u64::from(*node), 0),
            Self::Begin { fault: number } => of(10, fault(*number), 0),
            Self::Finish { fault: number } => of(11, fault(*number), 0),
            Self::Flap { fault: number, cut } => of(12 + u64::from(*cut), fault(*number), 0),
            Self::BackUp { fault: number } => of(14, fault(*number), 0),
            Self::Op { op } => of(15, 0, u64::from(op.number)),
            Self::Ask { call: asked } => of(16, 0, call(asked)),
            Self::Answer { call: asked, .. } => of(17, 0, call(asked)),
            Self::GaveUp { call: asked } => of(18, 0, call(asked)),
            Self::Gone { call: asked } => of(19, 0, call(asked)),
            Self::Again { op } => of(20, 0, u64::from(op.number)),
            Self::Heal => of(21, 0, 0),
            Self::Probe => of(22, 0, 0),
            Self::Serve => of(23, 0, 0),
            Self::Tell { node } => of(24, u64::from(*node), 0),
            Self::LookAround { count } => of(25, 0, u64::from(*count)),
        }
    }

    /// Hashes the event's payload, for the digest.
    pub(crate) fn content(&self) -> u64 {
        match self {
            Self::Deliver { bytes, flipped, .. } => xxhash_rust::xxh3::xxh3_64(bytes) ^ u64::from(*flipped),
            Self::Answer { heard, .. } => heard.fold(),
            Self::Flushed { position, .. } => position.0,
            Self::Wake { .. }
            | Self::Sync { .. }
            | Self::Idle { .. }
            | Self::Prepared { .. }
            | Self::Restart { .. }
            | Self::Resume { .. }
            | Self::Begin { .. }
            | Self::Finish { .. }
            | Self::Flap { .. }
            | Self::BackUp { .. }
            | Self::Op { .. }
            | Self::Ask { .. }
            | Self::GaveUp { .. }
            | Self::Gone { .. }
            | Self::Again { .. }
            | Self::Serve
            | Self::Tell { .. }
            | Self::LookAround { .. }
            | Self::Heal
            | Self::Probe => 0,
        }
    }

    /// Returns the node whose process handles the event, and the process generation if the event is tied to one. A
    /// paused process handles the event later, and an event for an earlier generation is dropped.
    pub(crate) fn taker(&self) -> Option<(usize, Option<u32>)> {
        match self {
            Self::Deliver { name, .. } => Some((name.to as usize, None)),
            Self::Wake { node, generation }
            | Self::Sync { node, generation }
            | Self::Idle { node, generation }
            | Self::Prepared { node, generation }
            | Self::Flushed { node, generation, .. } => Some((*node as usize, Some(*generation))),
            Self::Ask { call } | Self::Gone { call } => Some((call.node as usize, None)),
            Self::Tell { node } => Some((*node as usize, None)),
            Self::Restart { .. }
            | Self::Resume { .. }
            | Self::Begin { .. }
            | Self::Finish { .. }
            | Self::Flap { .. }
            | Self::BackUp { .. }
            | Self::Op { .. }
            | Self::Answer { .. }
            | Self::GaveUp { .. }
            | Self::Again { .. }
            | Self::Serve
            | Self::LookAround { .. }
            | Self::Heal
            | Self::Probe => None,
        }
    }
}

/// Identifies a fault by its kind and first node, not by its position in the plan.
fn fault_identity(record: &FaultRecord) -> u64 {
    let node = record.fault.nodes().first().map_or(0, |node| u64::from(node.0));
    (record.fault.kind() as u64) << 12 ^ node
}
