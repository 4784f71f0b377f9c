//! Aliases that keep programs written for release 0.1.0 compiling. New code uses the names that they point to.
#![allow(missing_docs)]

use crate::levels::{CheckMethod, Level, Object};
use crate::{Kind, ModelKind, Online, OnlineStatus, Operation, Value};

pub use crate::{
    CertificateError as Refusal, CheckedHistory as Judged, OnlineStatus as Standing, RequestedLevel as Asked,
};

pub mod weaker {
    pub use crate::levels::CheckMethod as How;
    pub use crate::levels::*;
}

/// Re-exported by `txn`.
pub(crate) mod txn_aliases {
    pub use crate::txn::{Evidence as Why, TxnQuery as TxnAsked};
}

#[doc(hidden)]
impl Kind {
    #[deprecated(note = "renamed to `value_comes_from_result`")]
    pub fn learns_its_value(self) -> bool {
        self.value_comes_from_result()
    }
}

#[doc(hidden)]
impl Operation {
    #[deprecated(note = "renamed to `implies_mismatch`")]
    pub fn tells_mismatch(&self) -> bool {
        self.implies_mismatch()
    }
}

#[doc(hidden)]
impl Object {
    #[deprecated(note = "renamed to `check_method`")]
    pub fn how(self, level: Level) -> Option<CheckMethod> {
        self.check_method(level)
    }
}

#[doc(hidden)]
impl Online {
    #[deprecated(note = "renamed to `with_announced_versions`")]
    pub fn with_versions_told(self, init: Value) -> Self {
        self.with_announced_versions(init)
    }

    #[deprecated(note = "renamed to `status`")]
    pub fn standing(&self) -> OnlineStatus {
        self.status()
    }
}

#[doc(hidden)]
impl ModelKind {
    #[deprecated(note = "renamed to `supports`")]
    pub fn knows(self, kind: Kind) -> bool {
        self.supports(kind)
    }
}
