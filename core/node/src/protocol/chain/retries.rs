//! Request deduplication: decides whether a write is new, a retry, or another write that reuses a request id.
//!
//! A coordinator's resend has the same `RequestId`. A client's retry has the same `NamedRequest`, and must also match
//! the fingerprint of the recorded update. A result that release 0.2.0 recorded has no fingerprint, so the head compares
//! the request with the key's current record instead. If the key has been written since, the outcome is unknown.
//!
//! A request of an evicted client is refused with that cause, so that a client on its first attempt can take a new id.
//! No later head may then apply a duplicate of it, although its own table can lag behind that of the head that refused.
//!
//! Before cluster version 3, the head answers `Unknown` to a reused id, and only a coordinator that is a member of the
//! chain finds the cause, in its own table.

use super::link::{Link, WriteRequest};
use crate::state::context::Context;
use crate::types::dedup::{ClientChanges, RecordedResult, Remembered, Verdict};
use crate::types::fingerprint::Fingerprint;
use crate::types::id::{Key, NamedRequest};
use crate::types::time::WallTime;
use crate::types::version::VersionedValue;

/// The status of an incoming request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestStatus {
    /// It has not been seen before.
    New,
    /// It is waiting for a sequence number.
    Queued,
    /// It has been sequenced, with this result.
    Sequenced(Verdict),
    /// Its id has this result, and only the key's record can show whether the result is of this request.
    Unverified(Verdict),
    /// Its id belongs to another write. Once that has committed, this request can never be applied.
    Reused { is_committed: bool },
    /// It has not been sequenced, and its client is evicted. Once the eviction is applied, it never will be.
    ClientEvicted { is_applied: bool },
    /// It may have been sequenced, but its result has been evicted or cannot be verified.
    Unknown,
}

impl Link {
    /// Looks up the status of a request.
    pub(super) fn request_status(&self, cx: &Context<'_>, order: &WriteRequest, key: &Key) -> RequestStatus {
        let WriteRequest { request_id, named, .. } = order;
        if let Some(verdict) = self.requests.get(request_id) {
            return RequestStatus::Sequenced(*verdict);
        }
        let is_same =
            |queued: &WriteRequest| queued.request_id == *request_id || named.is_some() && queued.named == *named;
        if self.awaiting_read.get(key).is_some_and(|orders| orders.iter().any(is_same)) {
            return RequestStatus::Queued;
        }
        let forgotten = self.checkpoint.forgotten.get(&request_id.incarnation);
        let is_forgotten = forgotten.is_some_and(|last| (request_id.boot, request_id.counter) <= *last);
        match self.client_id_status(cx, order, key) {
            RequestStatus::New | RequestStatus::ClientEvicted { .. } if is_forgotten => RequestStatus::Unknown,
            status => status,
        }
    }

    /// Looks up the status of a request by its client-chosen id alone.
    pub(super) fn client_id_status(&self, cx: &Context<'_>, order: &WriteRequest, key: &Key) -> RequestStatus {
        let Some(named) = &order.named else { return RequestStatus::New };
        let in_flight = self.client_requests.get(named).map(|verdict| &self.updates[&verdict.sequence()].update);
        let recorded = in_flight.map(RecordedResult::of).or_else(|| self.clients.result(named));
        let Some(RecordedResult { verdict, fingerprint }) = recorded else { return self.unrecorded_status(cx, named) };
        let now = cx.now.wall;
        match fingerprint {
            Some(fingerprint) => self.compare(order, key, (verdict, fingerprint), now),
            None if verdict.is_met => RequestStatus::Unverified(verdict),
            // The result says that nothing was written, which is true for any key.
            None => self.compare(order, key, (verdict, Fingerprint::of(key, None)), now),
        }
    }

    /// Returns the status of a request id that has no result.
    fn unrecorded_status(&self, cx: &Context<'_>, named: &NamedRequest) -> RequestStatus {
        let watermarks = &self.checkpoint.strangers;
        if self.clients.has_evicted(&named.client, &ClientChanges::new(), watermarks) {
            return RequestStatus::ClientEvicted { is_applied: true };
        }
        if self.clients.recall(named, watermarks) == Remembered::Forgotten {
            return RequestStatus::Unknown;
        }

        // An earlier head may have applied these updates, and refused this request.
        let unapplied = self.updates.values().map(|entry| &entry.update);
        let mut inherited = unapplied.take_while(|update| update.epoch() < self.chain.epoch).peekable();
        if inherited.peek().is_some() {
            let mut watermarks = watermarks.clone();
            let changes = self.clients.plan_changes(inherited, &mut watermarks, &cx.shared.limits);
            if self.clients.has_evicted(&named.client, &changes, &watermarks) {
                return RequestStatus::ClientEvicted { is_applied: false };
            }
        }
        RequestStatus::New
    }

    /// Resolves [`RequestStatus::Unverified`], given the key's current record.
    pub(super) fn verify(
        &self,
        order: &WriteRequest,
        key: &Key,
        (verdict, current): (Verdict, Option<&VersionedValue>),
        now: WallTime,
    ) -> RequestStatus {
        match current.filter(|current| current.version == verdict.version) {
            Some(written) => self.compare(order, key, (verdict, Fingerprint::of(key, Some(written))), now),
            None => RequestStatus::Unknown,
        }
    }

    fn compare(
        &self,
        order: &WriteRequest,
        key: &Key,
        (verdict, fingerprint): (Verdict, Fingerprint),
        now: WallTime,
    ) -> RequestStatus {
        match fingerprint.matches(verdict.is_met, key, &order.write.to_transaction(), now) {
            true => RequestStatus::Sequenced(verdict),
            false => RequestStatus::Reused { is_committed: verdict.sequence() <= self.committed },
        }
    }
}
