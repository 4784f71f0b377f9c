//! Value expiry (TTL).
//!
//! An expiry belongs to one write and can be changed without rewriting the value. Concurrent changes of an expiry
//! resolve by last-write-wins among themselves, and never overwrite a value written concurrently.
//!
//! Only the coordinator of a read decides whether a value has expired, using its own clock. Replicas remove expired
//! values much later, when no correct clock could still consider them live. The value is then replaced by a tombstone
//! with the same version. Chains differ: their head deletes an expired value (`protocol/chain/expiry.rs`).

use super::Hlc;
use crate::types::time::{Duration, WallTime};
use bytes::{Buf, BufMut, Bytes};
use serde::{Deserialize, Serialize};

/// The most recently set expiry of a write's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Expiry {
    /// The HLC timestamp at which this expiry was set. Of two expiries of one write, the later one wins. In a chain
    /// keyspace it is the id of the node that set it.
    pub said: Hlc,
    /// The expiry time, or `None` if the TTL was removed.
    pub ends: Option<Hlc>,
}

/// The encoding of an expiry time of "never".
const NEVER: u64 = u64::MAX;

/// Timestamps end in the year 2262. Expiry times from this one on, in August 2261, count milliseconds instead of
/// nanoseconds, so that every [`WallTime`] has one.
const COARSE_FROM_MICROS: u64 = 9_203_000_000_000_000;
const COARSE_FROM: Hlc = Hlc::of_wall_clock(WallTime::from_micros(COARSE_FROM_MICROS));

/// Conversions of timestamps that are expiry times.
impl Hlc {
    /// Returns the expiry time for a wall-clock time.
    pub(crate) fn of_expiry_time(time: WallTime) -> Self {
        let Some(beyond) = time.as_micros().checked_sub(COARSE_FROM_MICROS) else { return Self::of_wall_clock(time) };
        Self::from_ticks(COARSE_FROM.as_ticks() + beyond / 1_000).expect("the remaining ticks cover all of `WallTime`")
    }

    /// Returns the wall-clock time of this expiry time.
    pub fn expiry_time(self) -> WallTime {
        WallTime::from_micros(match self.as_ticks().checked_sub(COARSE_FROM.as_ticks()) {
            Some(millis) => COARSE_FROM_MICROS.saturating_add(millis.saturating_mul(1_000)),
            None => self.since(Self::ZERO).as_micros(),
        })
    }

    /// Returns the expiry time of a value that gets a TTL at this time.
    #[must_use]
    pub fn expiry_after(self, ttl: Duration) -> Self {
        let micros = self.since(Self::ZERO).as_micros().saturating_add(ttl.as_micros());
        Self::of_expiry_time(WallTime::from_micros(micros))
    }

    /// Returns the TTL that remains of this expiry time at `now`, or zero if it has passed.
    pub fn ttl_at(self, now: Self) -> Duration {
        Duration::from_micros(self.expiry_time().as_micros().saturating_sub(now.since(Self::ZERO).as_micros()))
    }
}

impl Expiry {
    pub(super) const BYTES: usize = 16;

    /// Appends the encoding: the time it was set, then the expiry time (all ones for never).
    pub(super) fn encode_into(self, out: &mut impl BufMut) {
        out.put_u64_le(self.said.as_ticks());
        out.put_u64_le(self.ends.map_or(NEVER, Hlc::as_ticks));
    }

    /// Decodes an expiry written by [`Self::encode_into`] from the front of `bytes`.
    pub(super) fn decode_from(bytes: &mut Bytes) -> Option<Self> {
        let set_at = Hlc::from_ticks(bytes.try_get_u64_le().ok()?)?;
        let expires_at = match bytes.try_get_u64_le().ok()? {
            NEVER => None,
            ticks => Some(Hlc::from_ticks(ticks)?),
        };
        Some(Self { said: set_at, ends: expires_at })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn expiry_times_keep_their_order_and_millisecond(left: u64, right: u64, shift in 0..20) {
            let (left, right) = (left >> shift, right >> shift);
            let encode = |micros| Hlc::of_expiry_time(WallTime::from_micros(micros));
            prop_assert_eq!(encode(left).expiry_time().as_micros() / 1_000, left / 1_000);
            prop_assert!(encode(left.min(right)) <= encode(left.max(right)));
        }
    }
}
