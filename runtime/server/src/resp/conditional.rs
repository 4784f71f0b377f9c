//! Replies to atomic read-modify-write commands.

use super::reply::Writer;
use bytes::Bytes;
use quorate_core::io::effect::Outcome;
use quorate_core::types::chain_update::number_of;

/// The kind of reply that a command expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Told {
    /// `OK`, or null if the condition does not hold.
    Done,
    /// The previous value.
    Before,
    /// 1, or 0 if the condition does not hold.
    Flag,
    /// The new number: the previous one plus this increment.
    Sum(i64),
    /// The new length: the previous one plus this many bytes.
    Length(usize),
}

impl Told {
    /// Returns whether the reply depends on the previous value.
    pub(super) const fn needs_value(self) -> bool {
        match self {
            Self::Before | Self::Sum(_) | Self::Length(_) => true,
            Self::Done | Self::Flag => false,
        }
    }
}

/// Writes the reply or error for `outcome` and returns `None`. If the reply is the previous value, returns that
/// instead, for the caller to append without copying.
pub(super) fn tell(told: Told, outcome: Outcome, writer: &mut Writer<'_>) -> Option<Option<Bytes>> {
    let (is_done, there) = match outcome {
        Outcome::Stored => (true, None),
        Outcome::Changed { before } => (true, before),
        Outcome::Unmet { held } => (false, held),
        other => unreachable!("{other:?} is not an outcome of a conditional write"),
    };
    match told {
        Told::Before => return Some(there),
        Told::Done if is_done => writer.ok(),
        Told::Done => writer.null(),
        Told::Flag => writer.integer(i64::from(is_done)),
        Told::Sum(by) if is_done => {
            let before = there.map_or(0, |value| {
                number_of(&value).expect("the increment succeeded, so the previous value was an integer")
            });
            writer.integer(before + by);
        }
        Told::Sum(_) => writer.error("ERR value is not an integer or out of range"),
        Told::Length(more) if is_done => writer.integer((there.map_or(0, |value| value.len()) + more) as i64),
        Told::Length(_) => writer.error("ERR the resulting value would exceed storage.max_value; nothing was written"),
    }
    None
}
