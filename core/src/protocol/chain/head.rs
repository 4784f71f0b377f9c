//! The head: it gives each request its place, and says what comes of it.
//!
//! A notary with one book. Requests are entered in the order in which he takes them, each with its verdict, and what he has
//! entered he judges no more. Who must know what a key holds waits until that is looked up, and whoever wants the same key waits
//! behind him; all others go past.
//!
//! A request that comes again finds its entry, here or at whoever is the head after this one: the entries went down the chain. What
//! is older than the entries that are kept may have been carried out, and is not carried out again.

use super::link::{Held, Known, Link, Order, Stage};
use super::read::held_in;
use super::{Asking, Chain, Storing, chain_id};
use crate::io::effect::ChainNotice;
use crate::io::message::{Body, ChainAnswer, ChainMessage, There};
use crate::io::storage_op::{StoreOp, StoreOutcome};
use crate::state::context::Context;
use crate::state::merkle::Place;
use crate::types::chain_update::Update;
use crate::types::coverage::{marks, sometimes};
use crate::types::dedup::Verdict;
use crate::types::id::{Key, NodeId, Owner};
use crate::types::row::Row;
use crate::types::version::{Content, Version};

impl Chain {
    /// A coordinator wants something done.
    pub(super) fn order(&mut self, cx: &mut Context<'_>, place: Place, key: Key, order: Order) {
        let me = cx.shared.me;
        let open = self.links.get_mut(&place).filter(|link| link.stage == Stage::Open);
        let Some(link) = open.filter(|link| link.members.head() == Some(me)) else {
            // Whoever asks looks for the head again.
            return Self::be_there(cx, place, order.from);
        };
        match link.known(&order, &key) {
            Known::New => {}
            Known::Waits => return Self::be_there(cx, place, order.from),
            Known::Ordered(outcome) => return Self::answer_again(cx, link, &order, outcome),
            Known::Forgotten => {
                return Self::answer(cx, order.from, order.once, ChainAnswer::Unknown);
            }
        }
        let bytes = order.attempt.bytes() + key.bytes().len();
        if self.bytes + bytes > cx.shared.config.waiting_bytes_max {
            // It is asked again, and by then there may be room.
            return Self::be_there(cx, place, order.from);
        }
        let waiting = link.looking.entry(key.clone()).or_default();
        waiting.push_back(order);
        if waiting.len() == 1 {
            self.go_on(cx, place, key, None);
        }
    }

    /// A request that has its place already.
    fn answer_again(cx: &mut Context<'_>, link: &mut Link, order: &Order, verdict: Verdict) {
        let place = verdict.version.hlc.as_ticks();
        if place <= link.committed {
            sometimes!(cx, "chain: a request comes again after it was carried out");
            sometimes!(cx, order.named.is_some(), "chain: a client asks again for what was carried out");
            let answer = answer_of(verdict, None);
            return Self::answer(cx, order.from, order.once, answer);
        }
        let held = link.updates.get_mut(&place).expect("it is not committed");
        let asks = (order.from, order.once);
        if held.update.once != order.once {
            if !held.also.contains(&asks) {
                held.also.push(asks);
            }
        } else if held.asked_by.is_none() {
            sometimes!(cx, "chain: another head has given a request its place");
            held.asked_by = Some((order.from, None));
        }
        Self::be_there(cx, (link.of.group, link.of.partition), order.from);
    }

    /// Whoever asks again wants to know at least whether anybody is there.
    fn be_there(cx: &mut Context<'_>, place: Place, to: NodeId) {
        cx.send(to, Body::Chain(ChainMessage::Behind { of: chain_id(&cx.shared.cluster, place) }));
    }

    /// It is known what a key holds, or cannot be.
    pub(super) fn on_looked(&mut self, cx: &mut Context<'_>, place: Place, key: Key, outcome: StoreOutcome) {
        match held_in(outcome) {
            Ok(held) => self.go_on(cx, place, key, Some(held)),
            Err(()) => self.damaged(cx, place),
        }
    }

    /// Gives all who wait for a key their places, as far as it is known what it holds.
    fn go_on(&mut self, cx: &mut Context<'_>, place: Place, key: Key, mut found: Option<Option<(Version, Content)>>) {
        loop {
            let link = self.links.get_mut(&place).expect("seen by the caller");
            let waiting = link.looking.get_mut(&key).expect("somebody waits");
            let Some(order) = waiting.front() else {
                link.looking.remove(&key);
                return;
            };
            let (born, looks) = (link.born, order.attempt.looks());
            let held = link.newest(&key).map(Link::held_by).or(found.take());
            if looks && held.is_none() {
                let row = Row::data(place.0, place.1, key.clone());
                let token = cx.store(Owner::Chain, StoreOp::Read { row });
                self.storing.insert(token, (Asking { place, born }, Storing::Look(key)));
                return;
            }
            let waiting = link.looking.get_mut(&key).expect("seen above");
            let order = waiting.pop_front().expect("seen above");
            self.give_place(cx, place, &key, order, held.clone());
            found = held;
        }
    }

    fn give_place(
        &mut self,
        cx: &mut Context<'_>,
        place: Place,
        key: &Key,
        order: Order,
        held: Option<Option<(Version, Content)>>,
    ) {
        let link = self.links.get_mut(&place).expect("seen by the caller");
        let version = Update::version_at(link.last() + 1, cx.actor(), link.of.epoch);
        let Order { from, once, named, attempt } = order;
        let known = held.as_ref().and_then(Option::as_ref);
        let content = attempt.on(known, cx.shared.config.value_bytes_max);
        let is_met = content.is_some();
        sometimes!(cx, !is_met, "chain: a condition does not hold");
        let there = held.filter(|_| attempt.tells).map(|held| match held {
            Some((version, Content::Value(value))) => There { version, value: Some(value) },
            Some((version, Content::Tombstone)) => There { version, value: None },
            None => There { version: Version::ABSENT, value: None },
        });
        cx.account(|| ChainNotice::Ordered { once, key: key.clone(), version, is_met });
        let update = Update { version, once, named, key: key.clone(), content, is_met };
        self.take(cx, place, update, Some((from, there)));
    }

    /// Tells coordinators what came of their request.
    pub(super) fn answer_done(cx: &mut Context<'_>, held: &mut Held) {
        let verdict = Verdict::of(&held.update);
        if let Some((to, there)) = held.asked_by.take() {
            Self::answer(cx, to, held.update.once, answer_of(verdict, there));
        }
        for (to, once) in core::mem::take(&mut held.also) {
            Self::answer(cx, to, once, answer_of(verdict, None));
        }
    }
}

fn answer_of(Verdict { version, is_met }: Verdict, there: Option<There>) -> ChainAnswer {
    match is_met {
        true => ChainAnswer::Done { version, before: there },
        false => ChainAnswer::Unmet { held: there },
    }
}

marks! {
    "chain: a client asks again for what was carried out",
    "chain: a condition does not hold",
    "chain: a request comes again after it was carried out",
    "chain: another head has given a request its place",
}
