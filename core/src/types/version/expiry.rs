//! Value expiry (TTL).
//!
//! An expiry belongs to one write and can be changed without rewriting the value. Concurrent changes of an expiry
//! resolve by last-write-wins among themselves, and never overwrite a value written concurrently.
//!
//! Only the coordinator of a read decides whether a value has expired, using its own clock. Replicas remove expired
//! values much later, when no correct clock could still consider them live. The value is then replaced by a tombstone
//! with the same version.

use super::Hlc;
use bytes::{Buf, BufMut, Bytes};
use serde::{Deserialize, Serialize};

/// The most recently set expiry of a write's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Expiry {
    /// The HLC timestamp at which this expiry was set. Of two expiries of one write, the later one wins.
    pub said: Hlc,
    /// The expiry time, or `None` if the TTL was removed.
    pub ends: Option<Hlc>,
}

/// The encoding of an expiry time of "never".
const NEVER: u64 = u64::MAX;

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
