//! What is known of a key, without the values: the question that protocols ask of one another.
//!
//! A library card instead of the books. Two records of a key are never compared by "greater": each is asked whether it
//! *covers* what the other says, and both may say no. Where one write replaces all before it, a summary is that write's
//! version and of two one always covers the other. In a `siblings` keyspace it is the set of events that were seen.

use super::events::EventSet;
use super::siblings::{VERSION_BYTES, put_version, take_version};
use super::{Expiry, Version};
use crate::types::keyspace::Versions;
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::{Buf, BufMut, Bytes};
use core::fmt;
use serde::{Deserialize, Serialize};

/// What a record has seen of its key.
///
/// ```
/// use quorate_core::version::{Summary, Version};
/// let older = Summary::of("17.n2.i9.4".parse::<Version>().unwrap());
/// let mut known = Summary::ABSENT;
/// assert!(!known.covers(&older));
/// known.join(&older);
/// assert!(known.covers(&older) && older.covers(&Summary::ABSENT));
/// ```
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    newest: Version,
    /// Boxed, so that it costs those nothing that need none.
    more: Option<Box<More>>,
}

/// What a version alone does not say.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
enum More {
    /// Where writes do not replace what they have not seen: all that were seen.
    Events(EventSet),
    /// When the value of the newest write ends. Never empty: who has heard of it has seen more than who has not.
    Expiry(Expiry),
}

impl Summary {
    /// Of a key that was never written.
    pub const ABSENT: Self = Self::of(Version::ABSENT);

    /// Of one write and all that it buried.
    pub const fn of(newest: Version) -> Self {
        Self { newest, more: None }
    }

    /// The same, and when its value ends.
    pub(super) fn ending(newest: Version, expiry: Option<&Expiry>) -> Self {
        Self { newest, more: expiry.map(|expiry| Box::new(More::Expiry(*expiry))) }
    }

    /// Of one write that buries nothing by itself: what is known of a write to a `siblings` keyspace.
    pub fn of_event(version: Version) -> Self {
        Self::of_events(version, EventSet::one(version.dot))
    }

    pub(super) fn of_events(newest: Version, events: EventSet) -> Self {
        let more = (!events.is_empty()).then(|| Box::new(More::Events(events)));
        Self { newest, more }
    }

    pub(super) fn events(&self) -> Option<&EventSet> {
        match self.more.as_deref() {
            Some(More::Events(events)) => Some(events),
            Some(More::Expiry(_)) | None => None,
        }
    }

    /// When the value of the newest write ends, where that was ever said.
    pub fn expiry(&self) -> Option<&Expiry> {
        match self.more.as_deref() {
            Some(More::Expiry(expiry)) => Some(expiry),
            Some(More::Events(_)) | None => None,
        }
    }

    /// Whether this is [`Self::ABSENT`].
    pub fn is_absent(&self) -> bool {
        self.newest.is_absent()
    }

    /// Whether everything that `other` has seen has been seen here too.
    pub fn covers(&self, other: &Self) -> bool {
        match (self.events(), other.events()) {
            (None, None) => (self.newest, self.expiry()) >= (other.newest, other.expiry()),
            (Some(ours), Some(theirs)) => ours.covers(theirs),
            (Some(_), None) => other.is_absent(),
            (None, Some(_)) => false,
        }
    }

    /// Takes in what `other` has seen.
    pub fn join(&mut self, other: &Self) {
        if let (Some(More::Events(ours)), Some(More::Events(theirs))) =
            (self.more.as_deref_mut(), other.more.as_deref())
        {
            ours.join(theirs);
        } else if self.events().is_none() && !self.covers(other) {
            self.more.clone_from(&other.more);
        }
        self.newest = self.newest.max(other.newest);
    }

    /// The newest write among what was seen: whoever buries all of it chooses a version above.
    pub fn newest(&self) -> Version {
        self.newest
    }

    /// A number that equal summaries share, and hardly any others.
    pub(crate) fn hash(&self, seed: u64) -> u64 {
        let mut newest = [0; VERSION_BYTES];
        put_version(&mut &mut newest[..], self.newest);
        let newest = xxhash_rust::xxh3::xxh3_64_with_seed(&newest, seed);
        match &self.more {
            None => newest,
            Some(_) => xxhash_rust::xxh3::xxh3_64_with_seed(&self.more_to_bytes(), newest),
        }
    }

    /// What it says beside [`Self::newest`], as bytes; mostly there is nothing. Events begin with how many runs they are, an
    /// expiry with 0 in its place.
    pub(crate) fn more_to_bytes(&self) -> Bytes {
        let mut bytes = Vec::new();
        match self.more.as_deref() {
            None => return Bytes::new(),
            Some(More::Events(events)) => {
                bytes.reserve_exact(events.encoded_bytes());
                events.put(&mut bytes);
            }
            Some(More::Expiry(expiry)) => {
                bytes.reserve_exact(2 + Expiry::BYTES);
                bytes.put_u16_le(0);
                expiry.put(&mut bytes);
            }
        }
        bytes.into()
    }

    /// The summary of a newest version and of what [`Self::more_to_bytes`] made; `None` for other bytes.
    pub(crate) fn from_parts(newest: Version, mut more: Bytes) -> Option<Self> {
        let summary = match more.first_chunk() {
            _ if more.is_empty() => Self::of(newest),
            Some([0, 0]) => {
                more.advance(2);
                Self::ending(newest, Some(&Expiry::take(&mut more)?))
            }
            _ => Self::of_events(newest, EventSet::take(&mut more)?),
        };
        more.is_empty().then_some(summary)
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
            Some(More::Events(events)) => write!(f, " having seen {events}"),
            Some(More::Expiry(Expiry { ends: Some(ends), .. })) => write!(f, " until {}", ends.as_ticks()),
            Some(More::Expiry(Expiry { ends: None, .. })) => f.write_str(" for ever"),
        }
    }
}

/// What a client had seen of a key when it writes: handed out with answers, handed back with writes, opaque between.
///
/// What a write with a context covers, it buries; anything else it leaves standing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CausalContext(Summary);

/// The bytes are no context that this build hands out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotAContext;

impl fmt::Display for NotAContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not a context that an answer carried")
    }
}
impl core::error::Error for NotAContext {}

/// The first byte of a context says what follows: the version of one write, or that and the events seen.
const ONE_WRITE: u8 = 1;
const EVENTS: u8 = 2;

/// A context names at most each value of a key by itself, of which there are 1,024: who brings more has made it up, and what he
/// has seen must fit a frame.
const CONTEXT_BYTES_MAX: usize = 48 << 10;

impl CausalContext {
    /// Of whoever has seen nothing.
    pub const EMPTY: Self = Self(Summary::ABSENT);

    /// The context of whoever has seen what `summary` says.
    pub const fn of(summary: Summary) -> Self {
        Self(summary)
    }

    /// What it covers: for whoever carries out the write that it came with, and for those who judge it.
    pub fn summary(&self) -> &Summary {
        &self.0
    }

    /// What it says of a key whose versions come from there. One of another kind of key says nothing where homes mint.
    pub(crate) fn seen_by(self, versions: Versions) -> Summary {
        match (versions, self.0.events()) {
            (Versions::Home, None) => Summary::ABSENT,
            (Versions::Home, Some(_)) => self.0,
            (Versions::Clock | Versions::Quorum | Versions::Head, _) => Summary::of(self.0.newest),
        }
    }

    /// As bytes, for a front door to hand out. When a value ends is nothing that a later write need know.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(1 + VERSION_BYTES);
        let events = self.0.events();
        bytes.put_u8(if events.is_some() { EVENTS } else { ONE_WRITE });
        put_version(&mut bytes, self.0.newest);
        if let Some(events) = events {
            events.put(&mut bytes);
        }
        bytes
    }

    /// Takes back what [`Self::to_bytes`] made.
    ///
    /// # Errors
    /// [`NotAContext`] for any other bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, NotAContext> {
        Self::read(Bytes::copy_from_slice(bytes)).ok_or(NotAContext)
    }

    fn read(mut bytes: Bytes) -> Option<Self> {
        if bytes.len() > CONTEXT_BYTES_MAX {
            return None;
        }
        let kind = bytes.try_get_u8().ok()?;
        let newest = take_version(&mut bytes)?;
        let fits = match kind {
            ONE_WRITE => bytes.is_empty(),
            EVENTS => !bytes.is_empty(),
            _ => false,
        };
        let summary = fits.then(|| Summary::from_parts(newest, bytes))??;
        (summary.events().is_some() == (kind == EVENTS)).then_some(Self(summary))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_context_comes_back_from_its_own_bytes_and_from_no_others() {
        for text in ["17.n2.i9.4", "0.n0.i0.1", "9223372036854775807.n4294967295.i18446744073709551615.1"] {
            let version: Version = text.parse().unwrap();
            for summary in [Summary::of(version), Summary::of_event(version)] {
                let context = CausalContext::of(summary);
                let bytes = context.to_bytes();
                assert_eq!(CausalContext::from_bytes(&bytes), Ok(context));
                for length in 0..bytes.len() {
                    assert_eq!(CausalContext::from_bytes(&bytes[..length]), Err(NotAContext), "{length} bytes");
                }
                assert_eq!(CausalContext::from_bytes(&[&bytes[..], &[0]].concat()), Err(NotAContext), "one more");
                let other = [&[3 - bytes[0]], &bytes[1..]].concat();
                assert_eq!(CausalContext::from_bytes(&other), Err(NotAContext), "another kind");
            }
        }
    }
}
