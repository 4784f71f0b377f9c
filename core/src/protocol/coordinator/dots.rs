//! Minting: a put of a `siblings` key becomes an event at one home, before anybody else hears of it.
//!
//! A notary stamps the deed before copies of it are handed out. The home names the put, and its own storage makes the put
//! an event of the key ([`crate::version::Siblings::mint`]); only once that is durable the record that came of it goes to the
//! other homes. Were it sent before, a crash could forget the event, and the home's next one would seem to come after it:
//! whoever then heard of both would drop the first as replaced.
//!
//! One put is one event. A put that has gone to the disk cannot be called off, so it is kept until the disk has spoken,
//! however long its client may wait; until then its version is told to nobody. Where the disk refused it for good, another
//! home may mint it.
//!
//! Sources: riak_kv#679 (an event forgotten and its number given out again), #1046 and #1188 (siblings by the dozen from one
//! put that several homes had minted).

use super::{Coordinator, Goal, Phase, sloppy};
use crate::cluster::quorum::{Tally, Verdict};
use crate::io::effect::{ClientResponse, CoordinatorNotice, Outcome, RequestRefusal, Unavailable};
use crate::io::message::Wanted;
use crate::io::storage_op::{Done, Step, StoreError, StoreOp, StoreOutcome};
use crate::state::context::{Context, Held, ToSelf};
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{NodeId, Owner, RequestId, StoreToken};
use crate::types::non_empty::Several;
use crate::types::row::{RowKind, RowRange};
use crate::types::version::{Actor, Put, Record, Siblings, Summary, Version};
use alloc::boxed::Box;
use alloc::vec::Vec;

use super::admission::rejection;

impl Coordinator {
    /// Who names puts of this request's partition here: the copy that this node has of it, if it counts; or the node itself,
    /// where it stands in for homes of which none can be reached.
    pub(super) fn minter(&mut self, cx: &mut Context<'_>, request: RequestId) -> Option<Actor> {
        let pending = self.pending(request).expect("only a request in flight is minted");
        match cx.shared.cluster.replicas(pending.group, pending.partition).home(cx.shared.me) {
            Some(home) => home.counted.then(|| cx.actor().of_copy(home.life)),
            None => {
                let stands_in = sloppy::stands_in(cx, pending);
                sometimes!(cx, stands_in, "mint: no home can be reached");
                stands_in.then(|| cx.actor())
            }
        }
    }

    /// A put has its version. Where this node stands in for its homes, it has to be noted with it that they lack it.
    pub(super) fn mint(&mut self, cx: &mut Context<'_>, request: RequestId, version: Version) {
        let pending = self.pending(request).expect("only a request in flight is minted");
        let place = (pending.group, pending.partition);
        let replicas = cx.shared.cluster.replicas(place.0, place.1);
        pending.epoch = replicas.epoch;
        pending.phase = Phase::Mint;
        if replicas.home(cx.shared.me).is_some() {
            return self.mint_with(cx, request, version, Vec::new());
        }
        let homes = replicas.homes().map(|home| home.node).collect();
        let held = Held { place, key: pending.key.clone(), bytes: pending.written_bytes(), homes };
        cx.shared.to_self.push_back(ToSelf::Mint { request, version, held });
    }

    /// The notes are ready, unless there is no room for them.
    pub(crate) fn mint_for_homes(
        &mut self,
        cx: &mut Context<'_>,
        request: RequestId,
        version: Version,
        notes: Option<Vec<Step>>,
    ) {
        match notes {
            Some(notes) => self.mint_with(cx, request, version, notes),
            None => self.mint_elsewhere(cx, request, version),
        }
    }

    /// Hands a put to our storage, with what belongs to it.
    fn mint_with(&mut self, cx: &mut Context<'_>, request: RequestId, version: Version, more: Vec<Step>) {
        let pending = self.pending(request).expect("only a request in flight is minted");
        let Goal::Write(write) = &pending.goal else { unreachable!("only writes are minted") };
        let ends = Self::ends(cx, write.lasts);
        let config = &cx.shared.config;
        let is_home = cx.shared.cluster.replicas(pending.group, pending.partition).home(cx.shared.me).is_some();
        // While a partition moves, twice as many homes may mint.
        let copies = cx.shared.cluster.place(&pending.key).map_or(1, |place| u32::from(place.keyspace.n));
        let put = Put {
            version,
            content: write.content.clone(),
            ends,
            seen: write.seen.clone(),
            values_max: config.siblings_max,
            bytes_max: config.record_bytes_max / (2 * copies),
            is_alone: !is_home,
        };
        let kind = if is_home { RowKind::Data } else { RowKind::Hint };
        let (group, partition) = (pending.group, pending.partition);
        let row = RowRange { kind, group, partition }.row(pending.key.bytes().clone());
        let steps = Several { first: Step::Mint { row, put: Box::new(put) }, more };
        let token = cx.store(Owner::Coordinator, StoreOp::Apply { steps });
        self.minting.insert(token, (request, version));
    }

    /// This node has no room for a put, and has stored nothing of it: another may take it.
    fn mint_elsewhere(&mut self, cx: &mut Context<'_>, request: RequestId, version: Version) {
        cx.account(|| CoordinatorNotice::Withdrawn { request, version });
        let pending = self.pending(request).expect("a put at the disk is kept");
        let need = pending.need.at_least();
        pending.phase = Phase::AwaitStamp { floor: Version::ABSENT };
        self.forward(cx, request, Unavailable::TooManyRefusals { have: 0, need });
    }

    /// Our storage has spoken.
    pub(crate) fn on_minted(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        let (request, version) = self.minting.remove(&token).expect("storage ends what was asked for, once");
        let minted = match outcome {
            StoreOutcome::Applied { done: Several { first: Done::Minted(minted), .. }, .. } => *minted,
            StoreOutcome::Failed { error: StoreError::Full } => {
                sometimes!(cx, "mint: the disk is full");
                return self.mint_elsewhere(cx, request, version);
            }
            // It is in the log: a restart may bring it to light.
            StoreOutcome::Failed { error: StoreError::Corrupt | StoreError::Io } => {
                sometimes!(cx, "mint: damage hides what became of a put");
                let need = self.pending(request).expect("a put at the disk is kept").need.at_least();
                return self.fail(cx, request, Unavailable::TooManyRefusals { have: 0, need });
            }
            other => unreachable!("a mint cannot end as {other:?}"),
        };
        match minted.seen {
            Some(seen) => self.spread(cx, request, minted.record, seen),
            None => {
                sometimes!(cx, "mint: a key has too many values for one more");
                cx.account(|| CoordinatorNotice::Withdrawn { request, version });
                let values = minted.record.values().len();
                let refusal = Outcome::Refused(RequestRefusal::TooManySiblings { values });
                self.answer(cx, request, rejection(refusal, None));
                self.end(cx, request);
            }
        }
    }

    /// The put is durable here: the other homes hear of it, each of them all that this one holds of the key.
    fn spread(&mut self, cx: &mut Context<'_>, request: RequestId, record: Siblings, seen: Summary) {
        let pending = self.pending(request).expect("a put at the disk is kept");
        let minted_under = pending.epoch;
        let mut tally = Self::tally(cx, pending);
        if pending.epoch == minted_under {
            tally.ack(cx.shared.me);
        } else {
            sometimes!(cx, "mint: the homes have changed meanwhile");
        }
        self.store_minted(cx, request, (seen.newest(), seen), tally, record.into());
    }

    /// Sends a record with a put in it to the homes that lack some of it.
    fn store_minted(
        &mut self,
        cx: &mut Context<'_>,
        request: RequestId,
        minted: (Version, Summary),
        tally: Tally,
        record: Record,
    ) {
        let pending = self.pending(request).expect("only a request in flight is stored");
        let Goal::Write(write) = &mut pending.goal else { unreachable!("only writes are minted") };
        let version = minted.0;
        write.minted = Some(Box::new(minted));
        if let Some(id) = pending.id.clone() {
            self.operations.chose(&id, version);
        }
        let is_enough = tally.verdict() == Verdict::Reached;
        self.begin(cx, request, Phase::Store { tally, record, write_back: false });
        if is_enough {
            self.store_done(cx, request);
        }
    }

    /// A put is tried again that was minted before. What its home made of it is asked for and not made once more: whoever
    /// tries again need not know what the write had seen, and without that it would replace nothing.
    pub(super) fn find_again(&mut self, cx: &mut Context<'_>, request: RequestId, version: Version) {
        let pending = self.pending(request).expect("only a request in flight is tried again");
        let Goal::Write(write) = &mut pending.goal else { unreachable!("only writes have a version") };
        write.presented = Some(version);
        self.query(cx, request, Wanted::Record);
    }

    /// The homes have told what they hold: where one has heard of the put, all of it goes to as many as must have it.
    pub(super) fn found_again(&mut self, cx: &mut Context<'_>, request: RequestId, version: Version) {
        let pending = self.pending(request).expect("only a request in flight is done asking");
        let Phase::Query(query) = &pending.phase else { unreachable!("the homes were asked") };
        let event = Summary::of_event(version);
        let found = query.record.clone().filter(|record| record.summary().covers(&event));
        let Some(Record::Siblings(record)) = found else {
            let rejection = rejection(Outcome::Unknown, Some(version));
            self.answer(cx, request, rejection);
            return self.end(cx, request);
        };
        let holders: Vec<NodeId> = query.holders().collect();
        let mut tally = Self::tally(cx, pending);
        for holder in holders {
            tally.ack(holder);
        }
        let Goal::Write(write) = &mut pending.goal else { unreachable!("only writes have a version") };
        let seen = record.seen_by(version, &write.seen);
        self.store_minted(cx, request, (version, seen), tally, Record::Siblings(record));
    }

    /// The time of a put is over while it is at the disk: its clients are told that nobody knows, and it goes on.
    pub(super) fn tell_unminted(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let pending = self.pending(request).expect("only a request in flight has a timer");
        let calls = core::mem::take(&mut pending.calls);
        for call in calls {
            self.respond(cx, call, ClientResponse::of(Outcome::Unknown, Version::ABSENT));
        }
    }
}

marks! {
    "mint: a key has too many values for one more",
    "mint: damage hides what became of a put",
    "mint: no home can be reached",
    "mint: the disk is full",
    "mint: the homes have changed meanwhile",
}
