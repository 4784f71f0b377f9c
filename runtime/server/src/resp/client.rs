//! Per-connection client state: name, protocol version and reply mode.

use super::reply::Protocol;
use super::transaction::TransactionState;
use quorate_core::types::keyspace::Consistency;

/// A connection's default consistency levels, for requests that specify none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ConnectionLevels {
    pub(super) read: Consistency,
    pub(super) write: Consistency,
}

/// A client's self-reported identity and its connection settings.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) protocol: Protocol,
    pub(super) id: u64,
    pub(super) name: String,
    pub(super) lib_name: String,
    pub(super) lib_version: String,
    pub(super) wants_replies: bool,
    /// Default levels for reads and writes, in keyspaces that support levels.
    pub(super) levels: ConnectionLevels,
    /// Whether to suppress the reply to the next request.
    pub(super) skips_next: bool,
    pub(super) transaction: TransactionState,
    /// Whether the client has sent `Q.OVERLAP`.
    pub(super) wants_overlap: bool,
    /// Whether the client has sent `Q.GOAWAY`.
    pub(super) wants_goaway: bool,
    skips_this: bool,
}

impl Client {
    pub(super) fn new(id: u64) -> Self {
        Self {
            protocol: Protocol::Resp2,
            id,
            name: String::new(),
            lib_name: String::new(),
            lib_version: String::new(),
            wants_replies: true,
            levels: ConnectionLevels::default(),
            skips_next: false,
            transaction: TransactionState::default(),
            wants_overlap: false,
            wants_goaway: false,
            skips_this: false,
        }
    }

    /// Marks the start of the next request.
    pub(super) fn begin_request(&mut self) {
        // The commands of a transaction share the reply of their `EXEC`.
        if let Some(left) = self.transaction.replays_left.checked_sub(1) {
            self.transaction.replays_left = left;
            return;
        }
        self.skips_this = std::mem::take(&mut self.skips_next);
    }

    /// Returns whether the reply to the current request is suppressed.
    pub(super) fn is_reply_suppressed(&self) -> bool {
        self.skips_this || !self.wants_replies
    }

    /// Resets the connection to its initial state.
    pub(super) fn reset(&mut self) {
        *self = Self::new(self.id);
    }
}
