//! Operation ids: a retry at the same coordinator reuses the version that its first attempt chose.
//!
//! The table is bounded, and the oldest finished operations are evicted first. The highest evicted sequence number of
//! each client is kept, so a retry that arrives too late is rejected and not applied a second time. Those watermarks
//! are bounded too, by the operation limit or [`CLIENTS_MIN`], whichever is larger. Beyond that the client with the
//! lowest name is evicted, and its retries count as new operations, as they do at any other coordinator and after a
//! restart.

use super::pending::Delegate;
use crate::io::effect::RequestRefusal;
use crate::types::id::{Key, OperationId, RequestId};
use crate::types::version::Version;
use alloc::collections::{BTreeMap, VecDeque};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Minimum number of clients whose eviction watermark is kept, however low the operation limit is. Each takes a few
/// dozen bytes.
const CLIENTS_MIN: usize = 1_024;

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct Operations {
    by_id: BTreeMap<OperationId, Operation>,
    /// Finished operations, oldest first.
    finished: VecDeque<OperationId>,
    /// The highest evicted sequence number of each client.
    evicted_up_to: BTreeMap<Bytes, u64>,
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
    Ended(PriorAttempt),
}

/// The state that an attempt which may have taken effect leaves for a retry.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum PriorAttempt {
    /// The attempt's version; a retry repeats the store phase with it.
    Chosen(Version),
    /// The delegate that coordinated the attempt, and that alone knows its outcome.
    Forwarded(Delegate),
    /// The outcome can no longer be determined.
    Lost,
    /// Like `Chosen`, for a version that is known to be above every write that was acknowledged before the operation.
    Final(Version),
}

/// The result of looking up an operation id.
pub(super) enum OperationStatus {
    Unseen,
    InFlight(RequestId),
    Attempted(PriorAttempt),
}

/// The action to take for a request with an operation id.
pub(super) enum RetryAction {
    /// Execute it as a new operation.
    New,
    /// Continue from an earlier attempt.
    Attempted(PriorAttempt),
    /// None: it has been answered, or joined to its first attempt.
    Handled,
}

impl Operation {
    fn is(&self, key: &Key, content_hash: u64) -> bool {
        self.key == *key && self.content_hash == content_hash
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
        content_hash: u64,
    ) -> Result<OperationStatus, RequestRefusal> {
        let Some(operation) = self.by_id.get(id) else {
            let is_evicted = self.evicted_up_to.get(&id.client).is_some_and(|&highest| id.sequence <= highest);
            return if is_evicted { Err(RequestRefusal::IdTooOld) } else { Ok(OperationStatus::Unseen) };
        };
        if !operation.is(key, content_hash) {
            return Err(RequestRefusal::IdReused);
        }
        Ok(match operation.state {
            State::InFlight { request, .. } => OperationStatus::InFlight(request),
            State::Ended(attempt) => OperationStatus::Attempted(attempt),
        })
    }

    /// Returns the version that the previous attempt chose, `Version::ABSENT` if that is not known or not chosen yet,
    /// and `None` if there was no attempt. Another operation with the same id is no attempt of this one.
    pub(super) fn attempt_version(&self, id: &OperationId, key: &Key, content_hash: u64) -> Option<Version> {
        Some(match self.by_id.get(id).filter(|operation| operation.is(key, content_hash))?.state {
            State::InFlight { chosen, .. } => chosen.unwrap_or(Version::ABSENT),
            State::Ended(PriorAttempt::Chosen(version) | PriorAttempt::Final(version)) => version,
            State::Ended(PriorAttempt::Forwarded(_) | PriorAttempt::Lost) => Version::ABSENT,
        })
    }

    /// Records the start of an operation or of its retry.
    pub(super) fn begin(&mut self, id: OperationId, request: RequestId, key: &Key, content_hash: u64) {
        let state = State::InFlight { request, chosen: None };
        let operation = Operation { key: key.clone(), content_hash, state };
        if self.by_id.insert(id.clone(), operation).is_some() {
            self.finished.retain(|finished| *finished != id);
        }
    }

    /// Records the version chosen for an operation. It must be the last, because a client may retry with it.
    pub(super) fn set_version(&mut self, id: &OperationId, version: Version) {
        let operation = self.by_id.get_mut(id).expect("an operation in flight is in the table");
        let State::InFlight { chosen, .. } = &mut operation.state else { unreachable!("the operation is in flight") };
        *chosen = Some(version);
    }

    /// Records that an operation has been answered. If `attempt` is `None` it had no effect, and a retry starts afresh.
    /// Returns true if an older operation was evicted.
    pub(super) fn finish(&mut self, id: &OperationId, attempt: Option<PriorAttempt>, limit: usize) -> bool {
        let operation = self.by_id.get_mut(id).expect("an operation in flight is in the table");
        match attempt {
            Some(attempt) => {
                operation.state = State::Ended(attempt);
                self.finished.push_back(id.clone());
            }
            None => {
                self.by_id.remove(id);
            }
        }
        let has_evicted = self.finished.len() > limit;
        while self.finished.len() > limit {
            let oldest = self.finished.pop_front().expect("the queue is over its limit, so it is not empty");
            self.by_id.remove(&oldest);
            let highest = self.evicted_up_to.entry(oldest.client).or_default();
            *highest = oldest.sequence.max(*highest);
        }
        while self.evicted_up_to.len() > limit.max(CLIENTS_MIN) {
            self.evicted_up_to.pop_first();
        }
        has_evicted
    }
}
