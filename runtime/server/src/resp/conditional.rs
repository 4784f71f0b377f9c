//! Replies to atomic read-modify-write commands.

use super::reply::Writer;
use crate::service::checks;
use bytes::Bytes;
use quorate_core::io::effect::Outcome;

/// The kind of reply that a command expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConditionalReply {
    /// `OK`, or null if the condition does not hold.
    OkOrNull,
    /// The previous value.
    PreviousValue,
    /// 1, or 0 if the condition does not hold.
    Flag,
    /// The new number: the previous one plus this increment.
    Sum(i64),
    /// The new length: the previous one plus this many bytes.
    Length(usize),
}

impl ConditionalReply {
    /// Returns whether the reply depends on the previous value.
    pub(super) const fn needs_value(self) -> bool {
        match self {
            Self::PreviousValue | Self::Sum(_) | Self::Length(_) => true,
            Self::OkOrNull | Self::Flag => false,
        }
    }
}

/// Writes the reply or error for `outcome` and returns `None`. If the reply is the previous value, returns that
/// instead, for the caller to append without copying.
pub(super) fn write_reply(
    reply_kind: ConditionalReply,
    outcome: Outcome,
    writer: &mut Writer<'_>,
) -> Option<Option<Bytes>> {
    let (is_applied, previous) = match outcome {
        Outcome::Stored => (true, None),
        Outcome::Changed { before } => (true, before),
        Outcome::Unmet { held } => (false, held),
        other => unreachable!("{other:?} is not an outcome of a conditional write"),
    };
    match reply_kind {
        ConditionalReply::PreviousValue => return Some(previous),
        ConditionalReply::OkOrNull if is_applied => writer.ok(),
        ConditionalReply::OkOrNull => writer.null(),
        ConditionalReply::Flag => writer.integer(i64::from(is_applied)),
        ConditionalReply::Sum(by) => match checks::sum(is_applied, previous.as_deref(), by) {
            Ok(sum) => writer.integer(sum),
            Err(error) => writer.error(error),
        },
        ConditionalReply::Length(appended) if is_applied => {
            writer.integer((previous.map_or(0, |value| value.len()) + appended) as i64)
        }
        ConditionalReply::Length(_) => {
            writer.error("ERR the resulting value would exceed storage.max_value; nothing was written")
        }
    }
    None
}
