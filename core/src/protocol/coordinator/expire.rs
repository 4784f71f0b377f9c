//! Saying anew when a value ends.
//!
//! A new date on an old carton. The value is asked for first, and what was found is stored again under its own version with
//! another end. So a value that somebody writes meanwhile has a higher version and stays, and of two who say different ends
//! the later word holds.
//!
//! In a `siblings` keyspace a value's end belongs to its event. There the value is written anew, by somebody who has seen it:
//! what is written meanwhile stands beside it.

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
    /// The homes have told what they hold: it ends so long from now, or never.
    pub(super) fn ends_anew(&mut self, cx: &mut Context<'_>, request: RequestId, after: Option<Duration>) {
        let at = cx.time();
        let pending = self.pending(request).expect("only a request in flight is done asking");
        let Phase::Query(query) = &pending.phase else { unreachable!("the homes were asked") };
        let (record, seen) = (query.record.clone(), query.seen.clone());
        let (acks, hints) = (query.tally.acks(), query.tally.hints());
        let values = record.as_ref().and_then(|record| record.values(at));
        let is_endless = record.as_ref().is_some_and(|record| record.newest_ends(at).is_none());
        let (Some(record), Some(values)) = (record.clone(), values.filter(|_| after.is_some() || !is_endless)) else {
            sometimes!(cx, "expire: nothing is there that ends, or could");
            // Who was shown no value gets no context that replaces it.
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
            sometimes!(cx, "expire: which of several values is to end");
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
        self.written_bytes += self.pending(request).expect("seen above").written_bytes();
        self.choose(cx, request, floor);
    }

    /// A write whose value is to last as long as the one that it replaces: that is known now.
    pub(super) fn lasts_as_before(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let at = cx.time();
        let pending = self.pending(request).expect("only a request in flight is done asking");
        let (Phase::Query(query), Goal::Write(write)) = (&pending.phase, &mut pending.goal) else {
            unreachable!("a write has asked what there is")
        };
        let ends = query.record.as_ref().and_then(|record| record.newest_ends(at));
        sometimes!(cx, ends.is_some(), "expire: a value takes the end of the one before");
        write.lasts = ends.map_or(Lifetime::Forever, |ends| Lifetime::For(ends.since(at)));
    }

    /// When a value ends that is given its version now.
    pub(super) fn ends(cx: &mut Context<'_>, lasts: Lifetime) -> Option<crate::types::version::Hlc> {
        match lasts {
            Lifetime::Forever => None,
            Lifetime::For(span) => Some(cx.time().later_by(span)),
            Lifetime::AsBefore => unreachable!("a write that has a version has asked what there was"),
        }
    }
}

marks! {
    "expire: a value takes the end of the one before",
    "expire: nothing is there that ends, or could",
    "expire: which of several values is to end",
}
