//! Request deduplication: decides whether a write is new, a retry, or another write that reuses a request id.
//!
//! A coordinator's resend has the same `RequestId`. A client's retry has the same `NamedRequest`, and must also match
//! the fingerprint of the recorded update. A result that release 0.2.0 recorded has no fingerprint, so the head compares
//! the request with the key's current record instead. If the key has been written since, the result is forgotten.
//!
//! Before cluster version 4, no fingerprint shows the operand of an addition, so any addition to the same key counts as a
//! retry. From that version on, such a result counts as forgotten.
//!
//! A request whose client or result is evicted is refused with that cause, so that its client can stop, or take a new id.
//! No later head may then apply a duplicate of it, although its own table can lag behind that of the head that refused.

use super::link::{Link, WriteRequest};
use crate::cluster::ClusterVersion;
use crate::state::context::Context;
use crate::types::dedup::{ClientChanges, RecordedResult, Verdict};
use crate::types::fingerprint::{Comparison, Fingerprint, UpdateHash};
use crate::types::id::{Key, NamedRequest};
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
    /// It has not been sequenced, and the result for its id is evicted or cannot be verified. Once that is final, it never
    /// will be.
    Forgotten { is_final: bool },
    /// It may have been sequenced, but its stub has been evicted.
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
            RequestStatus::New | RequestStatus::ClientEvicted { .. } | RequestStatus::Forgotten { .. }
                if is_forgotten =>
            {
                RequestStatus::Unknown
            }
            status => status,
        }
    }

    /// Looks up the status of a request by its client-chosen id alone.
    pub(super) fn client_id_status(&self, cx: &Context<'_>, order: &WriteRequest, key: &Key) -> RequestStatus {
        let Some(named) = &order.named else { return RequestStatus::New };
        let in_flight = self.client_requests.get(named).map(|verdict| &self.updates[&verdict.sequence()].update);
        let recorded = in_flight.map(RecordedResult::of).or_else(|| self.clients.result(named));
        match recorded {
            Some(RecordedResult { verdict, fingerprint: Fingerprint::Missing }) if verdict.is_met => {
                RequestStatus::Unverified(verdict)
            }
            Some(recorded) => self.compare(cx, order, key, recorded),
            None => self.unrecorded_status(cx, named),
        }
    }

    /// Returns the status of a request id that has no result.
    fn unrecorded_status(&self, cx: &Context<'_>, named: &NamedRequest) -> RequestStatus {
        let watermarks = &self.checkpoint.strangers;
        if self.clients.has_evicted(&named.client, &ClientChanges::new(), watermarks) {
            return RequestStatus::ClientEvicted { is_applied: true };
        }
        if self.clients.has_forgotten(named, &ClientChanges::new()) {
            return RequestStatus::Forgotten { is_final: true };
        }

        // An earlier head may have applied these updates, and refused this request.
        let unapplied = self.updates.values().map(|entry| &entry.update);
        let mut inherited = unapplied.take_while(|update| update.epoch() < self.chain.epoch).peekable();
        if inherited.peek().is_some() {
            let mut watermarks = watermarks.clone();
            let changes = self.clients.plan_changes(inherited, &mut watermarks, &cx.shared.config.limits);
            if self.clients.has_evicted(&named.client, &changes, &watermarks) {
                return RequestStatus::ClientEvicted { is_applied: false };
            }
            if self.clients.has_forgotten(named, &changes) {
                return RequestStatus::Forgotten { is_final: false };
            }
        }
        RequestStatus::New
    }

    /// Resolves [`RequestStatus::Unverified`], given the key's current record.
    pub(super) fn verify(
        &self,
        cx: &Context<'_>,
        order: &WriteRequest,
        key: &Key,
        (verdict, current): (Verdict, Option<&VersionedValue>),
    ) -> RequestStatus {
        let Some(written) = current.filter(|current| current.version == verdict.version) else {
            return RequestStatus::Forgotten { is_final: verdict.sequence() <= self.committed };
        };
        let fingerprint = Fingerprint::OfUpdate(UpdateHash::of(key, Some(written)));
        self.compare(cx, order, key, RecordedResult { verdict, fingerprint })
    }

    fn compare(&self, cx: &Context<'_>, order: &WriteRequest, key: &Key, recorded: RecordedResult) -> RequestStatus {
        let RecordedResult { verdict, fingerprint } = recorded;
        let is_committed = verdict.sequence() <= self.committed;
        match fingerprint.compare(verdict.is_met, key, &order.write.to_transaction(), cx.now.wall) {
            Comparison::Different => RequestStatus::Reused { is_committed },
            Comparison::Undecided if hashes_requests(cx) => RequestStatus::Forgotten { is_final: is_committed },
            Comparison::Same | Comparison::Undecided => RequestStatus::Sequenced(verdict),
        }
    }
}

/// Returns whether new updates have the hash of their request.
pub(super) fn hashes_requests(cx: &Context<'_>) -> bool {
    cx.shared.cluster.version() >= ClusterVersion(4)
}
