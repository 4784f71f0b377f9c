//! A request, and the rules for which requests may share a connection.
//!
//! After `Q.OVERLAP`, a node works on the requests of a connection at the same time. But it replies in order, and stops
//! reading while a request waits for an earlier one on its key. Requests that would hold each other up therefore use
//! different connections.

use std::hash::{DefaultHasher, Hasher};

use crate::error::{Cause, Error};
use crate::topology::Mode;
use crate::types::Level;

/// Maximum number of requests in flight.
pub(crate) const REQUESTS_MAX: usize = 256;
/// The transfer of a larger request would delay the others.
const SHARED_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    pub(crate) kind: Kind,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) level: Level,
    pub(crate) words: &'a [&'a [u8]],
}

/// The way in which a request may be repeated after an indeterminate attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// It has no effect.
    Read,
    /// A read that a node runs alone on its connection.
    Scan,
    /// A second application changes nothing.
    Idempotent,
    /// It accepts the options `ID` and `VERSION`.
    Write,
    /// The cluster cannot recognize a second attempt.
    Unrepeatable,
}

/// The requests that one connection carries. Those of different lanes wait for different replicas: when a node fails,
/// a chain or the level `all` stalls, while a quorum does not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lane {
    is_chain: bool,
    /// Also the connection's default, for the commands that have no option `LEVEL`.
    pub(crate) level: Level,
}

/// A request's use of its connection. The number is a hash of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Keyless,
    Read(u64),
    /// A write that its timestamp orders.
    Overwrite(u64),
    Update(u64),
    Exclusive,
}

impl<'a> Request<'a> {
    pub(crate) fn new(kind: Kind, key: Option<&'a [u8]>, words: &'a [&'a [u8]]) -> Self {
        Self { kind, key, level: Level::Keyspace, words }
    }

    /// `mode` is that of the key.
    pub(crate) fn lane(&self, mode: Option<Mode>) -> Lane {
        let has_levels = matches!(mode, Some(Mode::Lww | Mode::Siblings));
        Lane { is_chain: mode == Some(Mode::Chain), level: if has_levels { self.level } else { Level::Keyspace } }
    }

    pub(crate) fn access(&self, mode: Option<Mode>) -> Access {
        if self.kind == Kind::Scan || self.words.iter().map(|word| word.len()).sum::<usize>() > SHARED_BYTES_MAX {
            return Access::Exclusive;
        }
        let Some(key) = self.key else { return Access::Keyless };
        let mut hasher = DefaultHasher::new();
        hasher.write(key);
        match self.kind {
            Kind::Read | Kind::Scan => Access::Read(hasher.finish()),
            Kind::Write if mode == Some(Mode::Lww) => Access::Overwrite(hasher.finish()),
            Kind::Write | Kind::Idempotent | Kind::Unrepeatable => Access::Update(hasher.finish()),
        }
    }
}

impl Kind {
    pub(crate) fn is_read(self) -> bool {
        matches!(self, Self::Read | Self::Scan)
    }

    /// Returns the error of a request that may have been executed.
    pub(crate) fn open_outcome(self, message: impl Into<String>) -> Error {
        let message = message.into();
        if self.is_read() { Error::not_applied(Cause::Unavailable, message) } else { Error::Indeterminate { message } }
    }
}

impl Access {
    pub(crate) fn conflicts_with(self, other: Self) -> bool {
        use Access::{Exclusive, Keyless, Overwrite, Read, Update};
        match (self, other) {
            (Exclusive, _) | (_, Exclusive) => true,
            (Keyless, _) | (_, Keyless) | (Read(_), Read(_)) | (Overwrite(_), Overwrite(_)) => false,
            (Read(ours) | Overwrite(ours) | Update(ours), Read(theirs) | Overwrite(theirs) | Update(theirs)) => {
                ours == theirs
            }
        }
    }
}
