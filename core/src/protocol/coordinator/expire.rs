//! The expire command: changes the TTL of an existing value.
//!
//! The record is read first and then stored again with its original version and a new expiry time. A concurrent write
//! therefore has a higher version and wins, and of two TTL changes the later one wins.
//!
//! In a `siblings` keyspace the expiry time is part of the write event. There the value is rewritten with a context
//! that covers it, and a concurrent write becomes its sibling.

use super::pending::{Goal, Phase, Write};
use super::{Coordinator, admission};
use crate::io::effect::{ClientResponse, Outcome, RequestRefusal};
use crate::io::input::Lifetime;
use crate::io::message::StampRule;
use crate::state::context::Context;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::RequestId;
use crate::types::keyspace::Versions;
use crate::types::non_empty::Several;
use crate::types::time::Duration;
use crate::types::version::{Content, Expiry, Record, Version};
use alloc::vec::Vec;

impl Coordinator {
    /// Continues an expire after its query phase: sets the TTL to `after`, or removes it.
    pub(super) fn ends_anew(&mut self, cx: &mut Context<'_>, request: RequestId, after: Option<Duration>) {
        let at = cx.time();
        let pending = self.pending(request).expect("only a request in flight can finish a query");
        let Phase::Query(query) = &pending.phase else { unreachable!("the request is in its query phase") };
        let (record, seen) = (query.record.clone(), query.seen.clone());
        let (acks, hints) = (query.tally.acks(), query.tally.hints());
        let values = record.as_ref().and_then(|record| record.values(at));
        let is_endless = record.as_ref().is_some_and(|record| record.newest_ends(at).is_none());
        let (Some(record), Some(values)) = (record.clone(), values.filter(|_| after.is_some() || !is_endless)) else {
            sometimes!(cx, "expire: there is no value, or no TTL to remove");
            // The client was shown no value, so it gets no context that would overwrite one.
            let response = ClientResponse { acks, hints, ..ClientResponse::of(Outcome::Missing, Version::ABSENT) };
            self.answer(cx, request, response);
            return self.end(cx, request);
        };
        let ends = after.map(|after| at.later_by(after));
        if let Record::Stamped(stamped) = &record {
            let before = stamped.expiry.as_ref().map_or(stamped.version.hlc, |expiry| expiry.said);
            let record = record.ending(Some(Expiry { said: at.max(before.successor()), ends }));
            let tally = Self::tally(cx, pending);
            return self.begin(cx, request, Phase::Store { tally, record, write_back: false });
        }
        let Several { first: value, more } = values;
        if !more.is_empty() {
            sometimes!(cx, "expire: the key has multiple siblings");
            let refusal = Outcome::Refused(RequestRefusal::TooManySiblings { values: 1 + more.len() });
            self.answer(cx, request, admission::rejection(refusal, None));
            return self.end(cx, request);
        }
        let floor = seen.newest();
        pending.goal = Goal::Write(Write {
            content: Content::Value(value),
            lasts: after.map_or(Lifetime::Forever, Lifetime::For),
            seen,
            versions: Versions::Home,
            stamp: StampRule::Existing,
            declined_by: Vec::new(),
            bound: None,
            presented: None,
            has_seen_far: false,
            has_asked: true,
            superseded: None,
            minted: None,
        });
        self.written_bytes += self.pending(request).expect("checked above").written_bytes();
        self.choose(cx, request, floor);
    }

    /// Gives a write that keeps the existing TTL the remaining lifetime found by its query phase.
    pub(super) fn lasts_as_before(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let at = cx.time();
        let pending = self.pending(request).expect("only a request in flight can finish a query");
        let (Phase::Query(query), Goal::Write(write)) = (&pending.phase, &mut pending.goal) else {
            unreachable!("the request is a write in its query phase")
        };
        let ends = query.record.as_ref().and_then(|record| record.newest_ends(at));
        sometimes!(cx, ends.is_some(), "expire: a write inherits the previous value's TTL");
        write.lasts = ends.map_or(Lifetime::Forever, |ends| Lifetime::For(ends.since(at)));
    }

    /// Returns the expiry time of a value that gets its version now.
    pub(super) fn ends(cx: &mut Context<'_>, lasts: Lifetime) -> Option<crate::types::version::Hlc> {
        match lasts {
            Lifetime::Forever => None,
            Lifetime::For(span) => Some(cx.time().later_by(span)),
            Lifetime::AsBefore => unreachable!("an inherited TTL is resolved before the version is chosen"),
        }
    }
}

marks! {
    "expire: a write inherits the previous value's TTL",
    "expire: there is no value, or no TTL to remove",
    "expire: the key has multiple siblings",
}
