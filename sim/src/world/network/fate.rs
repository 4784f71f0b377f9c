//! Message identifiers and delivery outcomes.

use quorate_core::io::message::{Body, Kind};
use quorate_traces::FaultKind;
use serde::{Deserialize, Serialize};

/// The names of the message kinds, indexed by [`Kind::index`].
pub(crate) const KINDS: [&str; Kind::COUNT] = Kind::NAMES;

/// Returns the index of the kind by which traces address a message.
pub(crate) fn kind_of(body: &Body) -> u8 {
    body.kind().in_frames().index() as u8
}

/// The stable identifier of a message: its link, its kind, and its number among that kind on that link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct MessageId {
    /// The sender's zero-based index.
    pub(crate) from: u32,
    /// The receiver's zero-based index.
    pub(crate) to: u32,
    /// An index into [`KINDS`].
    pub(crate) kind: u8,
    /// The message's number, starting at 1.
    pub(crate) count: u32,
}

impl MessageId {
    /// Converts the identifier to the form used in traces.
    pub(crate) fn to_trace_name(self) -> quorate_traces::MessageName {
        quorate_traces::MessageName {
            from: quorate_core::types::id::NodeId(self.from + 1),
            to: quorate_core::types::id::NodeId(self.to + 1),
            kind: KINDS[usize::from(self.kind)].to_owned(),
            count: self.count,
        }
    }
}

/// The delivery outcome of one message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DeliveryOutcome {
    /// The arrival time, or `None` if it is lost.
    pub(crate) first: Option<u64>,
    /// The arrival time of a duplicate, if any.
    pub(crate) second: Option<u64>,
    /// The bit that is flipped in the first copy, modulo the message length.
    pub(crate) flipped_bit: Option<u64>,
    /// The fault with the greatest effect on the message.
    pub(crate) cause: Option<FaultKind>,
}
