//! The released client requests and responses.
//!
//! A released outcome does not say whether its bytes are a value, a page or an observation. Only the caller knows
//! which request it answers.

use super::attempt::{Envelope, placeholder_key};
use super::mirror::mirror;
use crate::io::effect::{self, Unavailable};
use crate::io::input::{self, Lifetime, Request, ScanRequest};
use crate::io::scan::{ScanError, ScanPage, ScanQuery};
use crate::types::chain_update::Attempt;
use crate::types::codec;
use crate::types::id::{Key, NodeId, OperationId};
use crate::types::keyspace::{Consistency, NoSuchLevel};
use crate::types::non_empty::NonEmpty;
use crate::types::time::Duration;
use crate::types::transaction::ChainWrite;
use crate::types::version::{CausalContext, ClockAhead, Values, Version};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A client request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientRequest {
    /// The client's operation id. A retry with the same id at the same coordinator is matched to the first attempt.
    pub id: Option<OperationId>,
    /// The key.
    pub key: Key,
    /// The coordinator's time limit, at most 60 s. Defaults to the configured `request_timeout`.
    pub timeout: Option<Duration>,
    /// The consistency level.
    pub consistency: Consistency,
    /// The operation.
    pub command: Command,
}

mirror!(struct ClientRequest { id, key, timeout, consistency, command } = input::KeyRequest);

/// An operation on a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Reads the key.
    Get {
        /// The causal context from an earlier reply. The result is never older than it: replicas are queried until
        /// their responses cover the context or the request times out.
        context: Option<CausalContext>,
        /// Return only the newest value if there are siblings. The returned context does not cover the other siblings,
        /// so a write with it leaves them in place.
        newest_only: bool,
    },
    /// Writes a value.
    Put {
        /// The value, at most `value_bytes_max` bytes.
        value: Bytes,
        /// The value's time to live (TTL).
        lasts: Lifetime,
        /// The causal context from an earlier reply. The write supersedes everything that it covers.
        context: Option<CausalContext>,
        /// For a retry, the version returned with an indeterminate outcome. Only the store phase is repeated.
        presented: Option<Version>,
    },
    /// Deletes the key by writing a tombstone, under the same rules as a put.
    Delete {
        /// As for a put.
        context: Option<CausalContext>,
        /// As for a put.
        presented: Option<Version>,
    },
    /// Changes the TTL of the current value. A concurrent write is not lost: the value keeps its version, except in a
    /// chain, which orders the change like any write. The outcome is `Outcome::Missing` if there is no value, or no TTL to remove.
    Expire {
        /// The new TTL, counted from now. `None` removes the TTL.
        after: Option<Duration>,
    },
    /// An atomic conditional write, supported only by chain keyspaces. The outcome is `Outcome::Changed` or
    /// `Outcome::Unmet`. A [`crate::types::transaction::Transaction`] is sent in this form too.
    Attempt(Attempt),
}

mirror! {
    enum Command = input::Command {
        Get { context, newest_only },
        Put { value, lasts, context, presented } => Put { value, ttl: lasts, context, presented },
        Delete { context, presented },
        Expire { after },
    }
    from_released {
        Old::Attempt(attempt) => New::from(ChainWrite::from(attempt)),
    }
    to_released {
        New::GetMetadata { context, newest_only } => Old::Get { context, newest_only },
        New::Remove { context } => Old::Delete { context, presented: None },
        New::PutAt { value, version, context } => Old::Put { value, lasts: Lifetime::Forever, context, presented: Some(version) },
        New::Attempt(attempt) => Old::Attempt(attempt),
        New::Transaction(transaction) => Old::Attempt(transaction.to_attempt()),
    }
}

impl From<ClientRequest> for Request {
    fn from(request: ClientRequest) -> Self {
        match ScanQuery::of_request(&request) {
            Some(query) => {
                Self::Scan(ScanRequest { query, consistency: request.consistency, timeout: request.timeout })
            }
            None => Self::Key(request.into()),
        }
    }
}

impl From<Request> for ClientRequest {
    fn from(request: Request) -> Self {
        match request {
            Request::Key(request) => request.into(),
            Request::Scan(ScanRequest { query, consistency, timeout }) => query.into_request(consistency, timeout),
        }
    }
}

/// The response to a client call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientResponse {
    /// The request's outcome.
    pub outcome: Outcome,
    /// The version that was read (also for a miss) or chosen (also for an indeterminate write); `Version::ABSENT` if
    /// there is none.
    pub version: Version,
    /// The causal context of this response. A later write that carries it supersedes exactly the versions that it
    /// covers.
    pub context: CausalContext,
    /// Number of distinct replicas whose responses support this result.
    pub acks: u8,
    /// For a read, the replicas that responded.
    pub via: Vec<NodeId>,
    /// Number of unreachable replicas that fallbacks substituted for. If it is not 0, the result is not a strict
    /// quorum, and a read of the true replicas alone may not see it yet.
    pub hints: u8,
    /// For a write, set if a replica holds a newer version that is too far ahead of this node's clock, so that the
    /// write may not be visible. This node's next write to the key supersedes that version.
    pub superseded: Option<ClockAhead>,
    /// For a read, the remaining TTL of the newest value, if it has one.
    pub lasts: Option<Duration>,
}

impl From<ClientResponse> for effect::ClientResponse {
    fn from(response: ClientResponse) -> Self {
        let ClientResponse { outcome, version, context, acks, via, hints, superseded, lasts: ttl } = response;
        Self { outcome: outcome.into(), version, context, acks, via, hints, superseded, ttl, ttl_max: None }
    }
}

impl From<effect::ClientResponse> for ClientResponse {
    fn from(response: effect::ClientResponse) -> Self {
        let effect::ClientResponse { outcome, version, context, acks, via, hints, superseded, ttl, .. } = response;
        Self { outcome: outcome.into(), version, context, acks, via, hints, superseded, lasts: ttl }
    }
}

impl ClientResponse {
    /// Creates a response with only an outcome and a version.
    pub fn of(outcome: Outcome, version: Version) -> Self {
        let context = CausalContext::EMPTY;
        Self { outcome, version, context, acks: 0, via: Vec::new(), hints: 0, superseded: None, lasts: None }
    }
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The key's value, or its siblings if there were concurrent writes.
    Values(Values),
    /// The key has no value, or it was deleted.
    Missing,
    /// The write is durable on the requested number of replicas.
    Stored,
    /// The conditional write was applied and is durable on all chain members.
    Changed {
        /// The previous value.
        before: Option<Bytes>,
    },
    /// Nothing was changed: the condition failed, or the result would not be a valid value.
    Unmet {
        /// The current value, if the request asked for it.
        held: Option<Bytes>,
    },
    /// The request had no effect and never will, because too few replicas are available.
    Unavailable(Unavailable),
    /// The request had no effect because the node is overloaded.
    Overloaded {
        /// The suggested delay before a retry.
        retry_after: Duration,
    },
    /// The request had no effect because it is invalid.
    Refused(RequestRefusal),
    /// The write may have taken effect, or may still do so. A retry that presents the response's version counts as the
    /// same write.
    Unknown,
}

mirror! {
    enum Outcome = effect::Outcome {
        Values(inner),
        Missing,
        Stored,
        Changed { before },
        Unmet { held },
        Unavailable(inner),
        Overloaded { retry_after },
        Refused(inner),
        Unknown,
    }
    to_released {
        New::Refused(effect::RequestRefusal::ClientEvicted) => Old::Unknown,
        New::Page(page) => Old::Values(NonEmpty::one(codec::encode(&page))),
        New::Evaluated { is_applied: true, observation } => Old::Changed { before: Some(observation.encode()) },
        New::Evaluated { is_applied: false, observation } => Old::Unmet { held: Some(observation.encode()) },
    }
}

/// The reason why a request is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestRefusal {
    /// No keyspace's prefix matches the key.
    NoKeyspace,
    /// The value is too large.
    ValueTooLarge {
        /// Its size in bytes.
        bytes: usize,
        /// The maximum size in bytes.
        bytes_max: usize,
    },
    /// The number of replicas requested is zero or greater than the keyspace's N.
    HomesOutOfRange {
        /// The number requested.
        asked: u8,
        /// The keyspace's N.
        n: u8,
    },
    /// The request asserted `linearizable`, but the keyspace is not.
    NotLinearizable,
    /// The keyspace has one fixed consistency level, and the request specified another.
    LevelFixed,
    /// The context or presented version is too far in the future to have come from this cluster.
    VersionAhead {
        /// How far it is ahead of this node's wall clock, in microseconds.
        by_micros: u64,
    },
    /// The key has reached its sibling limit. Read the siblings, then write with the context of that read.
    TooManySiblings {
        /// The current number of siblings.
        values: usize,
    },
    /// The keyspace does not support TTLs, or it is a chain and the cluster is still at version 1, which also has no
    /// transactions.
    NoExpiry,
    /// The level counts only replicas in the coordinator's region, and the key has none there.
    NoLocalCopies,
    /// Atomic conditional writes are supported only by chain keyspaces.
    NotAChain,
    /// Chains recognize a retry only by a `ClientId` that a node has issued, and the request used another kind of id,
    /// one from a boot that has not happened, or a version.
    NotRegistered,
    /// The operation id was already used for a different operation.
    IdReused,
    /// The operation id is at or below this coordinator's eviction watermark, so the operation may already have been
    /// executed.
    IdTooOld,
}

mirror! {
    enum RequestRefusal = effect::RequestRefusal {
        NoKeyspace,
        ValueTooLarge { bytes, bytes_max },
        HomesOutOfRange { asked, n } => ReplicasOutOfRange { asked, n },
        NotLinearizable,
        LevelFixed,
        VersionAhead { by_micros },
        TooManySiblings { values },
        NoExpiry,
        NoLocalCopies => NoLocalReplicas,
        NotAChain,
        NotRegistered,
        IdReused,
        IdTooOld,
    }
    to_released {
        New::ScanNeedsUpgrade => Old::NotAChain,
        New::InvalidCursor => Old::NoKeyspace,
        New::ClientEvicted => Old::IdTooOld,
    }
}

impl From<NoSuchLevel> for RequestRefusal {
    fn from(level: NoSuchLevel) -> Self {
        effect::RequestRefusal::from(level).into()
    }
}

/// Converts the released response to a scan.
pub(super) fn scan_response(response: ClientResponse) -> effect::ClientResponse {
    let refused = |refusal| Some(effect::Outcome::Refused(refusal));
    let opened = match &response.outcome {
        Outcome::Values(values) => postcard::from_bytes(&values.first).ok().map(effect::Outcome::Page),
        Outcome::Refused(RequestRefusal::NotAChain) => refused(effect::RequestRefusal::ScanNeedsUpgrade),
        Outcome::Refused(RequestRefusal::NoKeyspace) => refused(effect::RequestRefusal::InvalidCursor),
        _ => None,
    };
    let plain = effect::ClientResponse::from(response);
    effect::ClientResponse { outcome: opened.unwrap_or(plain.outcome), ..plain }
}

impl ScanQuery {
    /// Returns the request to pass to a node. Its key is a placeholder: rights must be checked on the keys of the page.
    ///
    /// The level applies to `lww` and `siblings` keyspaces, and never counts fallback replicas. A register is read from
    /// a majority, or from every replica at [`Consistency::All`]. A chain is read from one serving member at any level,
    /// because each has every acknowledged write. `Linearizable` and `Own` are refused.
    pub fn into_request(self, consistency: Consistency, timeout: Option<Duration>) -> ClientRequest {
        let command = Command::Attempt(Envelope::Scan.seal(&self));
        ClientRequest { id: None, key: placeholder_key(), timeout, consistency, command }
    }

    /// Returns the query that a request carries, if it is a scan.
    pub fn of_request(request: &ClientRequest) -> Option<Self> {
        let Command::Attempt(attempt) = &request.command else { return None };
        let query: Self = Envelope::Scan.open(attempt)?;
        // The payload may come from a file, so the bounds of the builders are applied again.
        let (limit, prefix) = (query.limit, query.prefix.clone());
        Some(query.with_limit(limit).with_prefix(prefix))
    }
}

impl ScanPage {
    /// Decodes the response to [`ScanQuery::into_request`].
    ///
    /// # Errors
    /// [`ScanError`] if the response holds no page.
    pub fn from_response(response: &ClientResponse) -> Result<Self, ScanError> {
        scan_response(response.clone()).outcome.page().cloned()
    }
}
