//! When values end.
//!
//! The date on a carton of milk. It belongs to the write that it came with, and whoever changes it writes nothing else: two
//! who do so at once settle it between themselves, and a value that is written meanwhile is not lost to either.
//!
//! Nobody judges a date but the coordinator of a read, by its clock. Homes take ended values away much later, when no clock
//! that is right can call them fresh any more; what is left then is a deletion under the same version.

use super::Hlc;
use bytes::{Buf, BufMut, Bytes};
use serde::{Deserialize, Serialize};

/// When the value of a write ends, as it was said last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Expiry {
    /// When that was said: of two expiries of one write the later word holds.
    pub said: Hlc,
    /// Absent where it was said that the value does not end after all.
    pub ends: Option<Hlc>,
}

/// Where an expiry stands in bytes, and "never" in its place.
const NEVER: u64 = u64::MAX;

impl Expiry {
    pub(super) const BYTES: usize = 16;

    /// Appends its bytes: when it was said, and when the value ends; all ones for never.
    pub(super) fn put(self, out: &mut impl BufMut) {
        out.put_u64_le(self.said.as_ticks());
        out.put_u64_le(self.ends.map_or(NEVER, Hlc::as_ticks));
    }

    /// Takes what [`Self::put`] wrote from the front of `bytes`.
    pub(super) fn take(bytes: &mut Bytes) -> Option<Self> {
        let said = Hlc::from_ticks(bytes.try_get_u64_le().ok()?)?;
        let ends = match bytes.try_get_u64_le().ok()? {
            NEVER => None,
            ticks => Some(Hlc::from_ticks(ticks)?),
        };
        Some(Self { said, ends })
    }
}
