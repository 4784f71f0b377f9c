//! The chain head: assigns each write a sequence number and evaluates its condition.
//!
//! Requests are sequenced in the order in which the head accepts them, and a result is never re-evaluated. A request
//! that depends on the key's current value waits for that read, and later requests for the same key queue behind it.
//! Requests for other keys proceed.
//!
//! A retry is matched to its earlier update, on this head or any later one, because updates propagate down the chain. A
//! request that is older than the retained stubs may have been applied, and is not applied again.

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
    /// Handles a write request from a coordinator.
    pub(super) fn order(&mut self, cx: &mut Context<'_>, place: Place, key: Key, order: Order) {
        let me = cx.shared.me;
        let open = self.links.get_mut(&place).filter(|link| link.stage == Stage::Open);
        let Some(link) = open.filter(|link| link.members.head() == Some(me)) else {
            // This node is not the serving head; the coordinator will look up the head again.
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
            // The coordinator retries, and by then there may be space.
            return Self::be_there(cx, place, order.from);
        }
        let waiting = link.looking.entry(key.clone()).or_default();
        waiting.push_back(order);
        if waiting.len() == 1 {
            self.go_on(cx, place, key, None);
        }
    }

    /// Handles a retry of a request that already has a sequence number.
    fn answer_again(cx: &mut Context<'_>, link: &mut Link, order: &Order, verdict: Verdict) {
        let place = verdict.version.hlc.as_ticks();
        if place <= link.committed {
            sometimes!(cx, "chain: a request is retried after it committed");
            sometimes!(cx, order.named.is_some(), "chain: a client retries a request id that has committed");
            let answer = answer_of(verdict, None);
            return Self::answer(cx, order.from, order.once, answer);
        }
        let held = link.updates.get_mut(&place).expect("an uncommitted update is still in memory");
        let asks = (order.from, order.once);
        if held.update.once != order.once {
            if !held.also.contains(&asks) {
                held.also.push(asks);
            }
        } else if held.asked_by.is_none() {
            sometimes!(cx, "chain: a retried request was sequenced by an earlier head");
            held.asked_by = Some((order.from, None));
        }
        Self::be_there(cx, (link.of.group, link.of.partition), order.from);
    }

    /// Tells a coordinator that this node is alive, and at which epoch, when there is no result to send.
    fn be_there(cx: &mut Context<'_>, place: Place, to: NodeId) {
        cx.send(to, Body::Chain(ChainMessage::Behind { of: chain_id(&cx.shared.cluster, place) }));
    }

    /// Handles completion of the read of a key's current value, successful or not.
    pub(super) fn on_looked(&mut self, cx: &mut Context<'_>, place: Place, key: Key, outcome: StoreOutcome) {
        match held_in(outcome) {
            Ok(held) => self.go_on(cx, place, key, Some(held)),
            Err(()) => self.damaged(cx, place),
        }
    }

    /// Sequences the requests queued for a key, until one needs a read of the current value.
    fn go_on(&mut self, cx: &mut Context<'_>, place: Place, key: Key, mut found: Option<Option<(Version, Content)>>) {
        loop {
            let link = self.links.get_mut(&place).expect("the caller has checked that the link exists");
            let waiting = link.looking.get_mut(&key).expect("the key has queued requests");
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
            let waiting = link.looking.get_mut(&key).expect("checked above");
            let order = waiting.pop_front().expect("checked above");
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
        let link = self.links.get_mut(&place).expect("the caller has checked that the link exists");
        let version = Update::version_at(link.last() + 1, cx.actor(), link.of.epoch);
        let Order { from, once, named, attempt } = order;
        let known = held.as_ref().and_then(Option::as_ref);
        let content = attempt.on(known, cx.shared.config.value_bytes_max);
        let is_met = content.is_some();
        sometimes!(cx, !is_met, "chain: a condition fails");
        let there = held.filter(|_| attempt.tells).map(|held| match held {
            Some((version, Content::Value(value))) => There { version, value: Some(value) },
            Some((version, Content::Tombstone)) => There { version, value: None },
            None => There { version: Version::ABSENT, value: None },
        });
        cx.account(|| ChainNotice::Ordered { once, key: key.clone(), version, is_met });
        let update = Update { version, once, named, key: key.clone(), content, is_met };
        self.take(cx, place, update, Some((from, there)));
    }

    /// Sends a committed update's result to all coordinators waiting for it.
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
    "chain: a client retries a request id that has committed",
    "chain: a condition fails",
    "chain: a request is retried after it committed",
    "chain: a retried request was sequenced by an earlier head",
}
