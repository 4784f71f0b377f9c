//! Envelopes for requests: the encoding of cluster version 2 requests inside the released [`Attempt`].
//!
//! Programs match `Command`, [`Edit`] and the peer messages exhaustively, so those cannot gain a variant. An envelope
//! is a compare-and-set on a *marker* version, whose value is a postcard payload. A marker's timestamp is above
//! [`Hlc::MAX`], so no write has it and no client can name it. A node of version 1 would see a condition that fails.

use super::chain_update::{Attempt, Condition, Edit};
use super::codec;
use super::version::{Dot, Hlc, Version};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The kind of an envelope. The numbers are transmitted and never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Envelope {
    Transaction = 1,
    Scan = 2,
}

impl Envelope {
    /// Returns the version that marks this kind of envelope.
    pub(crate) const fn marker(self) -> Version {
        Version { hlc: Hlc::MARKER, dot: Dot { sequence: self as u64, ..Version::ABSENT.dot } }
    }

    /// Wraps a payload.
    pub(crate) fn seal(self, payload: &impl Serialize) -> Attempt {
        Attempt { when: Condition::Version(self.marker()), then: Edit::Put(codec::encode(payload)), tells: false }
    }

    /// Returns whether an attempt is an envelope of this kind.
    pub(crate) fn is(self, attempt: &Attempt) -> bool {
        attempt.when == Condition::Version(self.marker())
    }

    /// Returns the payload. Returns `None` if the attempt is not an envelope of this kind, or is malformed.
    pub(crate) fn open<T: DeserializeOwned>(self, attempt: &Attempt) -> Option<T> {
        match &attempt.then {
            Edit::Put(payload) if self.is(attempt) => postcard::from_bytes(payload).ok(),
            Edit::Put(_) | Edit::Delete | Edit::Add(_) | Edit::Append(_) => None,
        }
    }
}
