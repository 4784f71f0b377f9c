//! Aliases that keep programs written for release 0.1.0 compiling. New code uses the names that they point to.
#![allow(missing_docs)]

use crate::FaultKind;

pub use crate::{OpKind as Do, Timeouts as Patience, Ttl as Lasts};

#[doc(hidden)]
impl FaultKind {
    #[deprecated(note = "renamed to `can_lose_durable_data`")]
    pub fn harms_disk(self) -> bool {
        self.can_lose_durable_data()
    }
}
