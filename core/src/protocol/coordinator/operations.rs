//! Operation ids: a retry at the same coordinator reuses the version that its first attempt chose.
//!
//! The table is bounded, and the oldest finished operations are evicted first. The highest evicted sequence number of
//! each client is kept, so a retry that arrives too late is rejected and not applied a second time. Those watermarks
//! are bounded too, by the operation limit or [`CLIENTS_MIN`], whichever is larger. Beyond that the client with the
//! lowest name is evicted, and its retries count as new operations, as they do at any other coordinator and after a
//! restart.

use super::forward::Delegate;
use crate::io::effect::RequestRefusal;
use crate::types::id::{Key, OperationId, RequestId};
use crate::types::version::{Content, Version};
use alloc::collections::{BTreeMap, VecDeque};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Minimum number of clients whose eviction watermark is kept, however low the operation limit is. Each takes a few
/// dozen bytes.
const CLIENTS_MIN: usize = 1_024;

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct Operations {
    known: BTreeMap<OperationId, Operation>,
    /// Finished operations, oldest first.
    finished: VecDeque<OperationId>,
    /// The highest evicted sequence number of each client.
    forgotten: BTreeMap<Bytes, u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Operation {
    key: Key,
    content_hash: u64,
    state: State,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum State {
    InFlight { request: RequestId, chosen: Option<Version> },
    Ended(Attempt),
}

/// The state that an attempt which may have taken effect leaves for a retry.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Attempt {
    /// The attempt's version; a retry repeats the store phase with it.
    Chosen(Version),
    /// The delegate that coordinated the attempt, and that alone knows its outcome.
    Forwarded(Delegate),
    /// The outcome can no longer be determined.
    Lost,
}

/// The result of looking up an operation id.
pub(super) enum Earlier {
    Never,
    InFlight(RequestId),
    Attempted(Attempt),
}

/// The action to take for a request with an operation id.
pub(super) enum Known {
    /// Execute it as a new operation.
    New,
    /// Continue from an earlier attempt.
    Attempted(Attempt),
    /// None: it has been answered, or joined to its first attempt.
    Handled,
}

fn hash(content: Option<&Content>) -> u64 {
    match content {
        Some(Content::Value(value)) => xxhash_rust::xxh3::xxh3_64_with_seed(value, 1),
        Some(Content::Tombstone) | None => 0,
    }
}

impl Operations {
    /// Looks up an operation.
    ///
    /// # Errors
    /// [`RequestRefusal::IdReused`] if the id was used for a different operation, [`RequestRefusal::IdTooOld`] if it
    /// may have been evicted.
    pub(super) fn find(
        &self,
        id: &OperationId,
        key: &Key,
        content: Option<&Content>,
    ) -> Result<Earlier, RequestRefusal> {
        let Some(operation) = self.known.get(id) else {
            let is_forgotten = self.forgotten.get(&id.client).is_some_and(|&highest| id.sequence <= highest);
            return if is_forgotten { Err(RequestRefusal::IdTooOld) } else { Ok(Earlier::Never) };
        };
        if operation.key != *key || operation.content_hash != hash(content) {
            return Err(RequestRefusal::IdReused);
        }
        Ok(match operation.state {
            State::InFlight { request, .. } => Earlier::InFlight(request),
            State::Ended(attempt) => Earlier::Attempted(attempt),
        })
    }

    /// Returns the version that the previous attempt chose, `Version::ABSENT` if that is not known or not chosen yet,
    /// and `None` if there was no attempt.
    pub(super) fn attempted(&self, id: &OperationId) -> Option<Version> {
        Some(match self.known.get(id)?.state {
            State::InFlight { chosen, .. } => chosen.unwrap_or(Version::ABSENT),
            State::Ended(Attempt::Chosen(version)) => version,
            State::Ended(Attempt::Forwarded(_) | Attempt::Lost) => Version::ABSENT,
        })
    }

    /// Records the start of an operation or of its retry.
    pub(super) fn begin(&mut self, id: OperationId, request: RequestId, key: &Key, content: Option<&Content>) {
        let state = State::InFlight { request, chosen: None };
        let operation = Operation { key: key.clone(), content_hash: hash(content), state };
        if self.known.insert(id.clone(), operation).is_some() {
            self.finished.retain(|finished| *finished != id);
        }
    }

    /// Records the version chosen for an operation.
    pub(super) fn chose(&mut self, id: &OperationId, version: Version) {
        let operation = self.known.get_mut(id).expect("an operation in flight is in the table");
        let State::InFlight { chosen, .. } = &mut operation.state else { unreachable!("the operation is in flight") };
        *chosen = Some(version);
    }

    /// Records that an operation has been answered. If `attempt` is `None` it had no effect, and a retry starts afresh.
    /// Returns true if an older operation was evicted.
    pub(super) fn end(&mut self, id: &OperationId, attempt: Option<Attempt>, limit: usize) -> bool {
        let operation = self.known.get_mut(id).expect("an operation in flight is in the table");
        match attempt {
            Some(attempt) => {
                operation.state = State::Ended(attempt);
                self.finished.push_back(id.clone());
            }
            None => {
                self.known.remove(id);
            }
        }
        let forgets = self.finished.len() > limit;
        while self.finished.len() > limit {
            let oldest = self.finished.pop_front().expect("the queue is over its limit, so it is not empty");
            self.known.remove(&oldest);
            let highest = self.forgotten.entry(oldest.client).or_default();
            *highest = oldest.sequence.max(*highest);
        }
        while self.forgotten.len() > limit.max(CLIENTS_MIN) {
            self.forgotten.pop_first();
        }
        forgets
    }
}
