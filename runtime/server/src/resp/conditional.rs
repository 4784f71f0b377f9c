//! What came of a command that looks at a key and writes it in one step, as its client is told.

use super::reply::Writer;
use bytes::Bytes;
use quorate_core::io::effect::Outcome;
use quorate_core::types::chain_update::number_of;

/// What the answer is made of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Told {
    /// `OK`, or nothing where the condition does not hold.
    Done,
    /// The value that was there.
    Before,
    /// 1, or 0 where the condition does not hold.
    Flag,
    /// The number that it is now: so much more than before.
    Sum(i64),
    /// How long the value is now: so many bytes longer than before.
    Length(usize),
}

impl Told {
    /// Whether the value that was there is a part of it.
    pub(super) const fn needs_value(self) -> bool {
        match self {
            Self::Before | Self::Sum(_) | Self::Length(_) => true,
            Self::Done | Self::Flag => false,
        }
    }
}

/// The answer, or why there is none: a value that comes as it is stands behind what the writer has written.
pub(super) fn tell(told: Told, outcome: Outcome, writer: &mut Writer<'_>) -> Option<Option<Bytes>> {
    let (is_done, there) = match outcome {
        Outcome::Stored => (true, None),
        Outcome::Changed { before } => (true, before),
        Outcome::Unmet { held } => (false, held),
        other => unreachable!("{other:?} is no end of an attempt"),
    };
    match told {
        Told::Before => return Some(there),
        Told::Done if is_done => writer.ok(),
        Told::Done => writer.null(),
        Told::Flag => writer.integer(i64::from(is_done)),
        Told::Sum(by) if is_done => {
            let before = there.map_or(0, |value| number_of(&value).expect("a number was added to it"));
            writer.integer(before + by);
        }
        Told::Sum(_) => writer.error("ERR value is not an integer or out of range"),
        Told::Length(more) if is_done => writer.integer((there.map_or(0, |value| value.len()) + more) as i64),
        Told::Length(_) => writer.error("ERR the value would be longer than storage.max_value; nothing was written"),
    }
    None
}
