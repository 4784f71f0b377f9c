//! Simulator events, and the identities that determine their order and their digest.

use super::network::MessageId;
use crate::digest::value_hash;
use bytes::Bytes;
use quorate_core::io::effect::{ClientResponse, Outcome};
use quorate_core::types::id::{LogPosition, PartitionRef, StoreToken};
use quorate_traces::{FaultRecord, TriggeredFault};
use serde::{Deserialize, Serialize};

/// An event in the simulator's queue.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Event {
    /// A frame arrives.
    Deliver { name: MessageId, bytes: Bytes, flipped: bool, repeated: bool, background: bool },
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
    /// The store gives up the rows that have become unreadable.
    Scrubbed { node: u32, generation: u32 },
    /// A slow read or scan completes.
    Read { node: u32, generation: u32, token: StoreToken },
    /// A machine that is down starts a process.
    Restart { node: u32, generation: u32 },
    /// A paused node resumes.
    Resume { node: u32 },
    /// A fault begins.
    FaultBegins { fault: u32 },
    /// A fault ends.
    FaultEnds { fault: u32 },
    /// A flapping partition disconnects or reconnects.
    Flap { fault: u32, cut: bool },
    /// A disk is backed up, to be restored later.
    BackUp { fault: u32 },
    /// A client's operation is due.
    Op { op: OpId },
    /// A client's call arrives at its node.
    CallArrives { call: Call },
    /// The result of a call, as its client receives it.
    CallReturns { call: Call, result: CallResult },
    /// A client times out.
    ClientTimeout { call: Call },
    /// A node learns that a client has disconnected.
    ClientGone { call: Call },
    /// A client retries an operation.
    Retry { op: OpId },
    /// A step of one request of a scan. `planned_at` identifies the scan even if others are removed from the plan.
    Scan { scan: u32, planned_at: u64, request: u32, step: ScanStep },
    /// The configuration service checks whether it can proceed.
    ServiceStep,
    /// The cluster tries to finalize version 4.
    Finalize,
    /// The configuration service notifies a node of a change.
    Notify { node: u32 },
    /// The transports check which peers are reachable. `count` numbers these checks.
    CheckReachability { count: u32 },
    /// A transition of `node` starts a burst of operations and a fault.
    Triggered { node: u32, partition: Option<PartitionRef>, ops: u8, fault: Option<(TriggeredFault, u32)> },
    /// A triggered fault ends after `micros`.
    TriggerEnds { node: u32, fault: TriggeredFault, micros: u32 },
    /// All faults are healed.
    Heal,
    /// The simulator checks whether the run is complete.
    CheckDone,
    /// A process finds its connection to `peer` closed.
    Closed { node: u32, generation: u32, peer: u32 },
    /// A node gets the run's input with this index from its front end.
    FrontendInput { index: u32, node: u32 },
    /// The clients of the front ends have finished. `traffic` is a hash of what they sent and received.
    FrontendEnd { traffic: u64 },
}

/// A step of a request for one page of a scan.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum ScanStep {
    /// The client sends the request.
    Send,
    /// The request arrives at its coordinator.
    Arrive { node: u32 },
    /// The client stops waiting, unless it has its response.
    Timeout,
}

/// Identifies an operation by its index in the table and its number in the plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OpId {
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
pub(crate) enum CallResult {
    /// The node's response.
    Response(Box<ClientResponse>),
    /// The connection broke while the call was open.
    Reset,
    /// No connection could be made, so the call never started.
    NoConnection,
}

impl CallResult {
    fn hash_for_digest(&self) -> u64 {
        match self {
            Self::Response(response) => {
                let kind = match &response.outcome {
                    Outcome::Values(values) => values.iter().fold(0, |sum, value| sum ^ value_hash(value)),
                    Outcome::Missing => 2,
                    Outcome::Page(_) => 11,
                    Outcome::Stored | Outcome::Changed { .. } | Outcome::Evaluated { is_applied: true, .. } => 3,
                    Outcome::Unmet { .. } | Outcome::Evaluated { is_applied: false, .. } => 10,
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
        let encode = |kind: u64, subject: u64, detail: u64| kind << 56 ^ subject << 32 ^ detail;
        let call = |call: &Call| u64::from(call.op) << 8 ^ u64::from(call.attempt);
        let fault = |fault: u32| fault_identity(&faults[fault as usize]);
        match self {
            Self::Deliver { name, repeated, .. } => {
                let link = u64::from(name.from) << 12 ^ u64::from(name.to);
                encode(1 + u64::from(*repeated), link, u64::from(name.kind) << 28 ^ u64::from(name.count))
            }
            Self::Wake { node, generation } => encode(3, u64::from(*node), u64::from(*generation)),
            Self::Sync { node, generation } => encode(4, u64::from(*node), u64::from(*generation)),
            Self::Idle { node, generation } => encode(5, u64::from(*node), u64::from(*generation)),
            Self::Prepared { node, generation } => encode(6, u64::from(*node), u64::from(*generation)),
            Self::Flushed { node, generation, .. } => encode(7, u64::from(*node), u64::from(*generation)),
            Self::Scrubbed { node, generation } => encode(43, u64::from(*node), u64::from(*generation)),
            Self::Restart { node, generation } => encode(8, u64::from(*node), u64::from(*generation)),
            Self::Resume { node } => encode(9, u64::from(*node), 0),
            Self::FaultBegins { fault: number } => encode(10, fault(*number), 0),
            Self::FaultEnds { fault: number } => encode(11, fault(*number), 0),
            Self::Flap { fault: number, cut } => encode(12 + u64::from(*cut), fault(*number), 0),
            Self::BackUp { fault: number } => encode(14, fault(*number), 0),
            Self::Op { op } => encode(15, 0, u64::from(op.number)),
            Self::CallArrives { call: this_call } => encode(16, 0, call(this_call)),
            Self::CallReturns { call: this_call, .. } => encode(17, 0, call(this_call)),
            Self::ClientTimeout { call: this_call } => encode(18, 0, call(this_call)),
            Self::ClientGone { call: this_call } => encode(19, 0, call(this_call)),
            Self::Retry { op } => encode(20, 0, u64::from(op.number)),
            Self::Heal => encode(21, 0, 0),
            Self::CheckDone => encode(22, 0, 0),
            Self::ServiceStep => encode(23, 0, 0),
            Self::Notify { node } => encode(24, u64::from(*node), 0),
            Self::CheckReachability { count } => encode(25, 0, u64::from(*count)),
            Self::Closed { node, peer, .. } => encode(40, u64::from(*node), u64::from(*peer)),
            Self::Finalize => encode(26, 0, 0),
            Self::FrontendInput { index, node } => encode(41, u64::from(*node), u64::from(*index)),
            Self::FrontendEnd { .. } => encode(42, 0, 0),
            Self::Triggered { node, ops, .. } => encode(31, u64::from(*node), u64::from(*ops)),
            Self::TriggerEnds { node, micros, .. } => encode(32, u64::from(*node), u64::from(*micros)),
            Self::Read { node, token, .. } => encode(30, u64::from(*node), token.number),
            Self::Scan { planned_at, request, step, .. } => {
                let kind = match step {
                    ScanStep::Send => 27,
                    ScanStep::Arrive { .. } => 28,
                    ScanStep::Timeout => 29,
                };
                encode(kind, u64::from(*request), *planned_at)
            }
        }
    }

    /// Hashes the event's payload, for the digest.
    pub(crate) fn content(&self) -> u64 {
        match self {
            Self::Deliver { bytes, flipped, .. } => xxhash_rust::xxh3::xxh3_64(bytes) ^ u64::from(*flipped),
            Self::CallReturns { result, .. } => result.hash_for_digest(),
            Self::Flushed { position, .. } => position.0,
            Self::FrontendEnd { traffic } => *traffic,
            Self::Wake { .. }
            | Self::Scrubbed { .. }
            | Self::Sync { .. }
            | Self::Idle { .. }
            | Self::Prepared { .. }
            | Self::Read { .. }
            | Self::Closed { .. }
            | Self::Restart { .. }
            | Self::Resume { .. }
            | Self::FaultBegins { .. }
            | Self::FaultEnds { .. }
            | Self::Flap { .. }
            | Self::BackUp { .. }
            | Self::Op { .. }
            | Self::CallArrives { .. }
            | Self::ClientTimeout { .. }
            | Self::ClientGone { .. }
            | Self::Retry { .. }
            | Self::ServiceStep
            | Self::Notify { .. }
            | Self::CheckReachability { .. }
            | Self::Heal
            | Self::Finalize
            | Self::Scan { .. }
            | Self::Triggered { .. }
            | Self::TriggerEnds { .. }
            | Self::FrontendInput { .. }
            | Self::CheckDone => 0,
        }
    }

    /// Returns the node whose process handles the event, and the process generation if the event is tied to one. A
    /// paused process handles the event later, and an event for an earlier generation is dropped.
    pub(crate) fn recipient(&self) -> Option<(usize, Option<u32>)> {
        match self {
            Self::Deliver { name, .. } => Some((name.to as usize, None)),
            Self::Wake { node, generation }
            | Self::Sync { node, generation }
            | Self::Idle { node, generation }
            | Self::Prepared { node, generation }
            | Self::Read { node, generation, .. }
            | Self::Closed { node, generation, .. }
            | Self::Scrubbed { node, generation }
            | Self::Flushed { node, generation, .. } => Some((*node as usize, Some(*generation))),
            Self::CallArrives { call } | Self::ClientGone { call } => Some((call.node as usize, None)),
            Self::Notify { node } | Self::Scan { step: ScanStep::Arrive { node }, .. } => Some((*node as usize, None)),
            Self::Restart { .. }
            | Self::Resume { .. }
            | Self::FaultBegins { .. }
            | Self::FaultEnds { .. }
            | Self::Flap { .. }
            | Self::BackUp { .. }
            | Self::Op { .. }
            | Self::CallReturns { .. }
            | Self::ClientTimeout { .. }
            | Self::Retry { .. }
            | Self::ServiceStep
            | Self::CheckReachability { .. }
            | Self::Heal
            | Self::Finalize
            | Self::Scan { .. }
            | Self::Triggered { .. }
            | Self::TriggerEnds { .. }
            | Self::FrontendInput { .. }
            | Self::FrontendEnd { .. }
            | Self::CheckDone => None,
        }
    }
}

/// Identifies a fault by its kind and first node, not by its position in the plan.
fn fault_identity(record: &FaultRecord) -> u64 {
    let node = record.fault.nodes().first().map_or(0, |node| u64::from(node.0));
    (record.fault.kind() as u64) << 12 ^ node
}
