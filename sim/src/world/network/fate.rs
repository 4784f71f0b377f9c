//! What a message is called, and what becomes of it.

use quorate_core::io::message::{Body, Kind};
use quorate_traces::FaultKind;
use serde::{Deserialize, Serialize};

/// The kinds of messages, by their [`Kind::index`].
pub(crate) const KINDS: [&str; Kind::COUNT] = Kind::NAMES;

/// The number of a message's kind.
pub(crate) fn kind_of(body: &Body) -> u8 {
    body.kind().index() as u8
}

/// The stable name of a message: link, kind, and number of that kind on that link from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Name {
    /// Who sent it; nodes count from 0 here.
    pub(crate) from: u32,
    /// To whom.
    pub(crate) to: u32,
    /// See [`KINDS`].
    pub(crate) kind: u8,
    /// Which of that kind on that link.
    pub(crate) count: u32,
}

impl Name {
    /// As traces write it.
    pub(crate) fn public(&self) -> quorate_traces::MessageName {
        quorate_traces::MessageName {
            from: quorate_core::types::id::NodeId(self.from + 1),
            to: quorate_core::types::id::NodeId(self.to + 1),
            kind: KINDS[usize::from(self.kind)].to_owned(),
            count: self.count,
        }
    }
}

/// What becomes of one message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Fate {
    /// When it arrives.
    pub(crate) first: Option<u64>,
    /// When a copy of it arrives.
    pub(crate) second: Option<u64>,
    /// Which bit of the first turns on the way, modulo its length.
    pub(crate) flipped: Option<u64>,
    /// The fault that mattered most.
    pub(crate) because: Option<FaultKind>,
}
