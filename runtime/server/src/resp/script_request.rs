//! The work that a session gives to the script threads: one script, or a transaction that contains scripts.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::types::id::Key;

use super::reply::Protocol;
use super::script::ScriptCall;
use super::step::{Step, Watched};

/// Work that takes effect as a whole, and has one reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ScriptRequest {
    Call(Arc<ScriptCall>),
    Transaction(Arc<ScriptTransaction>),
}

/// The commands of an `EXEC` on one chain key.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ScriptTransaction {
    pub(super) key: Key,
    pub(super) parts: Vec<Part>,
    pub(super) watched: Option<Watched>,
    pub(super) protocol: Protocol,
    /// The approximate memory of the commands as they were queued.
    pub(super) queued_bytes: usize,
}

/// One command of a transaction.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Part {
    Step(Step),
    Script(Arc<ScriptCall>),
}

/// The reply to a request.
#[derive(Debug)]
pub(crate) struct ScriptReply {
    pub(super) encoded: Bytes,
    /// Whether a transaction was discarded for the time or the reply of its commands together.
    pub(super) is_overrun: bool,
}

impl From<Bytes> for ScriptReply {
    fn from(encoded: Bytes) -> Self {
        Self { encoded, is_overrun: false }
    }
}

impl From<ScriptCall> for ScriptRequest {
    fn from(call: ScriptCall) -> Self {
        Self::Call(Arc::new(call))
    }
}

impl ScriptRequest {
    pub(super) fn key(&self) -> Option<&Key> {
        match self {
            Self::Call(call) => call.key.as_ref(),
            Self::Transaction(transaction) => Some(&transaction.key),
        }
    }

    pub(super) fn watched(&self) -> Option<Watched> {
        match self {
            Self::Call(_) => None,
            Self::Transaction(transaction) => transaction.watched,
        }
    }

    pub(super) fn protocol(&self) -> Protocol {
        match self {
            Self::Call(call) => call.protocol,
            Self::Transaction(transaction) => transaction.protocol,
        }
    }

    /// Returns the approximate memory that the request holds.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Call(call) => call.bytes(),
            Self::Transaction(transaction) => {
                // The calls of one cached script share its source.
                let mut counted = BTreeSet::new();
                let sources = transaction.parts.iter().map(|part| match part {
                    Part::Script(call) if counted.insert(&call.script.hash[..]) => call.script.source.len(),
                    Part::Script(_) | Part::Step(_) => 0,
                });
                transaction.queued_bytes + sources.sum::<usize>()
            }
        }
    }
}
