//! Summaries: the causal metadata of a record without its values, as exchanged by the protocols.
//!
//! Summaries are partially ordered. One *covers* another if it has seen everything the other has, and it is possible
//! that neither covers the other. Where each write supersedes all earlier ones, a summary is the newest write's version
//! and the order is total. In a `siblings` keyspace, a summary is the set of events seen.

use super::events::EventSet;
use super::siblings::{VERSION_BYTES, encode_version, take_version};
use super::{Expiry, Version};
use crate::types::keyspace::Versions;
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::{Buf, BufMut, Bytes};
use core::fmt;
use serde::{Deserialize, Serialize};

/// The writes of a key that a record has seen.
///
/// ```
/// use quorate_core::types::version::{Summary, Version};
/// let older = Summary::of("17.n2.i9.4".parse::<Version>().unwrap());
/// let mut known = Summary::ABSENT;
/// assert!(!known.covers(&older));
/// known.join(&older);
/// assert!(known.covers(&older) && older.covers(&Summary::ABSENT));
/// ```
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    newest: Version,
    /// Boxed to keep the common, version-only summary small.
    more: Option<Box<SummaryDetail>>,
}

/// The part of a summary beyond its newest version.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
enum SummaryDetail {
    /// All events seen. Used in `siblings` keyspaces, where a write supersedes only its context.
    Events(EventSet),
    /// The expiry of the newest write. A summary with an expiry is newer than one of the same version without.
    Expiry(Expiry),
}

impl Summary {
    /// The summary of a key that was never written.
    pub const ABSENT: Self = Self::of(Version::ABSENT);

    /// Returns the summary of a write that supersedes all lower versions.
    pub const fn of(newest: Version) -> Self {
        Self { newest, more: None }
    }

    /// Like [`Self::of`], with the write's expiry.
    #[inline]
    pub(super) fn with_expiry(newest: Version, expiry: Option<&Expiry>) -> Self {
        Self { newest, more: expiry.map(|expiry| Box::new(SummaryDetail::Expiry(*expiry))) }
    }

    /// Returns the summary of a single event that supersedes nothing, as for a write to a `siblings` keyspace.
    pub fn of_event(version: Version) -> Self {
        Self::of_events(version, EventSet::single(version.dot))
    }

    pub(super) fn of_events(newest: Version, events: EventSet) -> Self {
        let detail = (!events.is_empty()).then(|| Box::new(SummaryDetail::Events(events)));
        Self { newest, more: detail }
    }

    pub(crate) fn events(&self) -> Option<&EventSet> {
        match self.more.as_deref() {
            Some(SummaryDetail::Events(events)) => Some(events),
            Some(SummaryDetail::Expiry(_)) | None => None,
        }
    }

    /// Returns the expiry of the newest write, if one was ever set.
    pub fn expiry(&self) -> Option<&Expiry> {
        match self.more.as_deref() {
            Some(SummaryDetail::Expiry(expiry)) => Some(expiry),
            Some(SummaryDetail::Events(_)) | None => None,
        }
    }

    /// Returns whether this is [`Self::ABSENT`].
    pub fn is_absent(&self) -> bool {
        self.newest.is_absent()
    }

    /// Returns whether this summary has seen everything that `other` has.
    #[inline]
    pub fn covers(&self, other: &Self) -> bool {
        if self.more.is_none() && other.more.is_none() {
            self.newest >= other.newest
        } else {
            self.covers_detail(other)
        }
    }

    fn covers_detail(&self, other: &Self) -> bool {
        match (self.events(), other.events()) {
            (None, None) => (self.newest, self.expiry()) >= (other.newest, other.expiry()),
            (Some(own_events), Some(other_events)) => own_events.covers(other_events),
            (Some(_), None) => other.is_absent(),
            (None, Some(_)) => false,
        }
    }

    /// Merges `other` into this summary.
    pub fn join(&mut self, other: &Self) {
        if let (Some(SummaryDetail::Events(own_events)), Some(SummaryDetail::Events(other_events))) =
            (self.more.as_deref_mut(), other.more.as_deref())
        {
            own_events.join(other_events);
        } else if self.events().is_none() && !self.covers(other) {
            self.more.clone_from(&other.more);
        }
        self.newest = self.newest.max(other.newest);
    }

    /// Returns the highest version seen. A write that supersedes this summary must have a higher one.
    pub fn newest(&self) -> Version {
        self.newest
    }

    /// Returns a seeded 64-bit hash. Equal summaries have equal hashes.
    pub(crate) fn hash(&self, seed: u64) -> u64 {
        let newest = xxhash_rust::xxh3::xxh3_64_with_seed(&encode_version(self.newest), seed);
        match &self.more {
            None => newest,
            Some(_) => xxhash_rust::xxh3::xxh3_64_with_seed(&self.encode_detail(), newest),
        }
    }

    /// Encodes everything except [`Self::newest`]; usually the result is empty. An event set starts with its number of
    /// runs, and an expiry has 0 in that position.
    pub(crate) fn encode_detail(&self) -> Bytes {
        let mut bytes = Vec::new();
        match self.more.as_deref() {
            None => return Bytes::new(),
            Some(SummaryDetail::Events(events)) => {
                bytes.reserve_exact(events.encoded_bytes());
                events.encode_into(&mut bytes);
            }
            Some(SummaryDetail::Expiry(expiry)) => {
                bytes.reserve_exact(2 + Expiry::BYTES);
                bytes.put_u16_le(0);
                expiry.encode_into(&mut bytes);
            }
        }
        bytes.into()
    }

    /// Rebuilds a summary from its newest version and the output of [`Self::encode_detail`]. Returns `None` for
    /// malformed input.
    pub(crate) fn from_parts(newest: Version, mut detail: Bytes) -> Option<Self> {
        let summary = match detail.first_chunk() {
            _ if detail.is_empty() => Self::of(newest),
            Some([0, 0]) => {
                detail.advance(2);
                Self::with_expiry(newest, Some(&Expiry::decode_from(&mut detail)?))
            }
            _ => Self::of_events(newest, EventSet::decode_from(&mut detail)?),
        };
        detail.is_empty().then_some(summary)
    }
}

impl From<Version> for Summary {
    fn from(version: Version) -> Self {
        Self::of(version)
    }
}
impl From<&Self> for Summary {
    fn from(summary: &Self) -> Self {
        summary.clone()
    }
}
impl fmt::Debug for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}
impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.newest.fmt(f)?;
        match self.more.as_deref() {
            None => Ok(()),
            Some(SummaryDetail::Events(events)) => write!(f, " having seen {events}"),
            Some(SummaryDetail::Expiry(Expiry { ends: Some(expires_at), .. })) => {
                write!(f, " until {}", expires_at.as_ticks())
            }
            Some(SummaryDetail::Expiry(Expiry { ends: None, .. })) => f.write_str(" for ever"),
        }
    }
}

/// The writes of a key that a client has seen. Returned with replies, passed back with writes, and opaque to the
/// client.
///
/// A write supersedes the values that its context covers and leaves all others in place.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CausalContext(Summary);

/// The error returned when bytes are not a causal context that this build could have issued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotAContext;

impl fmt::Display for NotAContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("invalid causal context; pass the context from an earlier reply unchanged")
    }
}
impl core::error::Error for NotAContext {}

/// Tag values for the first byte of a context: a version alone, or a version and an event set.
const VERSION_ONLY: u8 = 1;
const EVENTS: u8 = 2;

/// Maximum size of an encoded context, which must fit in a frame. A genuine context lists at most each of a key's 1,024
/// values separately, so anything larger is forged.
const CONTEXT_BYTES_MAX: usize = 48 << 10;

impl CausalContext {
    /// The context of a client that has seen nothing.
    pub const EMPTY: Self = Self(Summary::ABSENT);

    /// Creates the context of a client that has seen `summary`.
    pub const fn of(summary: Summary) -> Self {
        Self(summary)
    }

    /// Returns the writes this context covers. Used to execute the write it accompanies, and by the checkers.
    pub fn summary(&self) -> &Summary {
        &self.0
    }

    /// Interprets the context for a key with the given versioning scheme. If replicas assign the dots, a context from
    /// another kind of key covers nothing.
    pub(crate) fn into_summary(self, versions: Versions) -> Summary {
        match (versions, self.0.events()) {
            (Versions::Replica, None) => Summary::ABSENT,
            (Versions::Replica, Some(_)) => self.0,
            (Versions::Clock | Versions::Quorum | Versions::Head, _) => Summary::of(self.0.newest),
        }
    }

    /// Encodes the context for a client endpoint. The expiry is omitted, because a later write does not need it.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(1 + VERSION_BYTES);
        let events = self.0.events();
        bytes.put_u8(if events.is_some() { EVENTS } else { VERSION_ONLY });
        bytes.extend(encode_version(self.0.newest));
        if let Some(events) = events {
            events.encode_into(&mut bytes);
        }
        bytes
    }

    /// Decodes the output of [`Self::to_bytes`].
    ///
    /// # Errors
    /// Returns [`NotAContext`] for any other input.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, NotAContext> {
        Self::decode(Bytes::copy_from_slice(bytes)).ok_or(NotAContext)
    }

    fn decode(mut bytes: Bytes) -> Option<Self> {
        if bytes.len() > CONTEXT_BYTES_MAX {
            return None;
        }
        let kind = bytes.try_get_u8().ok()?;
        let newest = take_version(&mut bytes)?;
        let matches_tag = match kind {
            VERSION_ONLY => bytes.is_empty(),
            EVENTS => !bytes.is_empty(),
            _ => false,
        };
        let summary = matches_tag.then(|| Summary::from_parts(newest, bytes))??;
        (summary.events().is_some() == (kind == EVENTS)).then_some(Self(summary))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn context_round_trips_and_malformed_bytes_are_rejected() {
        for text in ["17.n2.i9.4", "0.n0.i0.1", "9223372036854775807.n4294967295.i18446744073709551615.1"] {
            let version: Version = text.parse().unwrap();
            for summary in [Summary::of(version), Summary::of_event(version)] {
                let context = CausalContext::of(summary);
                let bytes = context.to_bytes();
                assert_eq!(CausalContext::from_bytes(&bytes), Ok(context));
                for length in 0..bytes.len() {
                    assert_eq!(CausalContext::from_bytes(&bytes[..length]), Err(NotAContext), "{length} bytes");
                }
                assert_eq!(CausalContext::from_bytes(&[&bytes[..], &[0]].concat()), Err(NotAContext), "trailing byte");
                let other = [&[3 - bytes[0]], &bytes[1..]].concat();
                assert_eq!(CausalContext::from_bytes(&other), Err(NotAContext), "wrong tag");
            }
        }
    }
}
