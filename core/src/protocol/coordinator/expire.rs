//! The expire command: changes the TTL of an existing value.
//!
//! The record is read first and then stored again with its original version and a new expiry time. A concurrent write
//! therefore has a higher version and wins, and of two TTL changes the later one wins.
//!
//! In a `siblings` keyspace the expiry time is part of the write event. There the value is rewritten with a context
//! that covers it, and a concurrent write becomes its sibling.

use super::pending::{PendingRequest, Phase, Purpose, RequestKind, Write};
use super::{Coordinator, admission};
use crate::io::effect::{ClientResponse, Outcome, RequestRefusal};
use crate::io::input::Lifetime;
use crate::io::message::TimestampRule;
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::keyspace::Versions;
use crate::types::non_empty::NonEmpty;
use crate::types::time::Duration;
use crate::types::version::{Content, Expiry, Record, Version};
use alloc::vec::Vec;

impl Coordinator {
    /// Continues an expire after its query phase: sets the TTL to `after`, or removes it.
    pub(super) fn update_expiry(
        &mut self,
        cx: &mut Context<'_>,
        pending: &mut PendingRequest,
        after: Option<Duration>,
    ) {
        let now = cx.ttl_now();
        let Phase::Query(query) = &pending.phase else { unreachable!("the request is in its query phase") };
        let record = query.record.clone();
        let seen = query.seen.clone();
        let acks = query.tally.acks();
        let hints = query.tally.hints();
        let values = record.as_ref().and_then(|record| record.values(now));
        // Of several siblings, an older one may have a TTL although the newest has none.
        let has_no_ttl = record.clone().is_some_and(|record| record.without_expired(now).earliest_expiry().is_none());
        let (Some(record), Some(values)) = (record.clone(), values.filter(|_| after.is_some() || !has_no_ttl)) else {
            sometimes!(cx, "expire: there is no value, or no TTL to remove");
            // The client was shown no value, so it gets no context that would overwrite one.
            let response = ClientResponse { acks, hints, ..ClientResponse::of(Outcome::Missing, Version::ABSENT) };
            self.answer(cx, pending, response);
            return self.finish(cx, pending);
        };
        let expires_at = after.map(|after| now.expiry_after(after));
        if let Record::Stamped(versioned) = &record {
            let previous_change = versioned.expiry.as_ref().map_or(versioned.version.hlc, |expiry| expiry.said);
            let record =
                record.with_expiry(Some(Expiry { said: now.max(previous_change.successor()), ends: expires_at }));
            if !pending.may_store_result(cx) {
                return self.store_or_verify(cx, pending, record, false);
            }
            let tally = Self::new_tally(cx, pending);
            return self.begin_phase(cx, pending, Phase::Store { tally, record, write_back: false });
        }
        let NonEmpty { first: value, more } = values;
        if !more.is_empty() {
            sometimes!(cx, "expire: the key has multiple siblings");
            let refusal = Outcome::Refused(RequestRefusal::TooManySiblings { values: 1 + more.len() });
            self.answer(cx, pending, admission::rejection(refusal, None));
            return self.finish(cx, pending);
        }
        let floor = seen.newest();
        pending.kind = RequestKind::Write(Write {
            content: Content::Value(value),
            lifetime: after.map_or(Lifetime::Forever, Lifetime::For),
            keeps_ttl: false,
            seen,
            versions: Versions::Replica,
            timestamp_rule: TimestampRule::Existing,
            declined_by: Vec::new(),
            future_bound: None,
            presented: None,
            has_future_context: false,
            has_queried: true,
            superseded: None,
            assigned: None,
            purpose: Purpose::Plain,
            is_version_final: false,
            sent: None,
        });
        self.write_bytes += pending.write_bytes();
        self.choose_version(cx, pending, floor);
    }

    /// Gives a write that keeps the existing TTL the remaining lifetime found by its query phase.
    pub(super) fn inherit_lifetime(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        let now = cx.ttl_now();
        let (Phase::Query(query), RequestKind::Write(write)) = (&pending.phase, &mut pending.kind) else {
            unreachable!("the request is a write in its query phase")
        };
        let expires_at = query.record.as_ref().and_then(|record| record.newest_value_expiry(now));
        sometimes!(cx, expires_at.is_some(), "expire: a write inherits the previous value's TTL");
        write.lifetime = expires_at.map_or(Lifetime::Forever, |expires_at| Lifetime::For(expires_at.ttl_at(now)));
    }

    /// Returns the expiry time of a value that gets its version now.
    pub(super) fn expiry_time(cx: &mut Context<'_>, lifetime: Lifetime) -> Option<crate::types::version::Hlc> {
        match lifetime {
            Lifetime::Forever => None,
            Lifetime::For(ttl) => Some(cx.ttl_now().expiry_after(ttl)),
            Lifetime::AsBefore => unreachable!("an inherited TTL is resolved before the version is chosen"),
        }
    }
}
