//! Dot assignment: a put to a `siblings` key becomes a durable event on one replica before any other node sees it.
//!
//! The replica assigns the put's version, and its own storage records the put as an event of the key
//! (`Siblings::mint`). The resulting record is sent to the other replicas only once that is durable. If it were sent
//! earlier, a crash could lose the event locally, and the replica's next event would appear to supersede it: a node
//! that received both would drop the first.
//!
//! Each put is exactly one event. A put issued to storage cannot be cancelled, so its request is kept until storage
//! completes, regardless of the client's timeout, and its version is not revealed before then. If storage definitely
//! rejects it, another replica may assign the dot.
//!
//! Sources: riak_kv#679 (a lost event whose counter was reused), #1046 and #1188 (sibling explosion from one put that
//! several replicas had assigned dots to).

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
    /// Returns the actor that assigns dots for the request's partition on this node: the local replica if it is in
    /// sync, or the node itself if it acts as a fallback because no replica is reachable.
    pub(super) fn minter(&mut self, cx: &mut Context<'_>, request: RequestId) -> Option<Actor> {
        let pending = self.pending(request).expect("only a request in flight can be assigned a dot");
        match cx.shared.cluster.replicas(pending.group, pending.partition).home(cx.shared.me) {
            Some(home) => home.counted.then(|| cx.actor().of_copy(home.life)),
            None => {
                let stands_in = sloppy::stands_in(cx, pending);
                sometimes!(cx, stands_in, "dots: a fallback assigns a dot because no replica is reachable");
                stands_in.then(|| cx.actor())
            }
        }
    }

    /// Stores a put that has its version. On a fallback, hints for the replicas must be written with it.
    pub(super) fn mint(&mut self, cx: &mut Context<'_>, request: RequestId, version: Version) {
        let pending = self.pending(request).expect("only a request in flight can be assigned a dot");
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

    /// Continues on a fallback with the hint steps, or forwards the put if the hint quota is exhausted.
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

    /// Issues a put to local storage, atomically with the steps in `more`.
    fn mint_with(&mut self, cx: &mut Context<'_>, request: RequestId, version: Version, more: Vec<Step>) {
        let pending = self.pending(request).expect("only a request in flight can be assigned a dot");
        let Goal::Write(write) = &pending.goal else { unreachable!("only writes are assigned a dot") };
        let ends = Self::ends(cx, write.lasts);
        let config = &cx.shared.config;
        let is_home = cx.shared.cluster.replicas(pending.group, pending.partition).home(cx.shared.me).is_some();
        // During a move, up to twice as many replicas may assign dots.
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

    /// Forwards a put that this node has no space for and has stored nothing of.
    fn mint_elsewhere(&mut self, cx: &mut Context<'_>, request: RequestId, version: Version) {
        cx.account(|| CoordinatorNotice::Withdrawn { request, version });
        let pending = self.pending(request).expect("a request is kept while its put is in storage");
        let need = pending.need.at_least();
        pending.phase = Phase::AwaitStamp { floor: Version::ABSENT };
        self.forward(cx, request, Unavailable::TooManyRefusals { have: 0, need });
    }

    /// Handles completion of a dot assignment in local storage.
    pub(crate) fn on_minted(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        let (request, version) = self.minting.remove(&token).expect("each storage operation completes exactly once");
        let minted = match outcome {
            StoreOutcome::Applied { done: Several { first: Done::Minted(minted), .. }, .. } => *minted,
            StoreOutcome::Failed { error: StoreError::Full } => {
                sometimes!(cx, "dots: the disk is full");
                return self.mint_elsewhere(cx, request, version);
            }
            // The put is in the log and may still appear after a restart.
            StoreOutcome::Failed { error: StoreError::Corrupt | StoreError::Io } => {
                sometimes!(cx, "dots: a storage error leaves a put's outcome unknown");
                let need =
                    self.pending(request).expect("a request is kept while its put is in storage").need.at_least();
                return self.fail(cx, request, Unavailable::TooManyRefusals { have: 0, need });
            }
            other => unreachable!("a dot assignment cannot have the outcome {other:?}"),
        };
        match minted.seen {
            Some(seen) => self.spread(cx, request, minted.record, seen),
            None => {
                sometimes!(cx, "dots: a key has too many siblings");
                cx.account(|| CoordinatorNotice::Withdrawn { request, version });
                let values = minted.record.values().len();
                let refusal = Outcome::Refused(RequestRefusal::TooManySiblings { values });
                self.answer(cx, request, rejection(refusal, None));
                self.end(cx, request);
            }
        }
    }

    /// Replicates a put that is now durable locally, by sending the key's whole record to the other replicas.
    fn spread(&mut self, cx: &mut Context<'_>, request: RequestId, record: Siblings, seen: Summary) {
        let pending = self.pending(request).expect("a request is kept while its put is in storage");
        let minted_under = pending.epoch;
        let mut tally = Self::tally(cx, pending);
        if pending.epoch == minted_under {
            tally.ack(cx.shared.me);
        } else {
            sometimes!(cx, "dots: the replicas changed during the assignment");
        }
        self.store_minted(cx, request, (seen.newest(), seen), tally, record.into());
    }

    /// Starts the store phase for a record that contains the put, sending it to the replicas that have not acked.
    fn store_minted(
        &mut self,
        cx: &mut Context<'_>,
        request: RequestId,
        minted: (Version, Summary),
        tally: Tally,
        record: Record,
    ) {
        let pending = self.pending(request).expect("only a request in flight can be stored");
        let Goal::Write(write) = &mut pending.goal else { unreachable!("only writes are assigned a dot") };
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

    /// Starts the retry of a put that already has a dot. The existing event is looked up, not recreated: the retry may
    /// lack the original causal context, and without it the put would supersede nothing.
    pub(super) fn find_again(&mut self, cx: &mut Context<'_>, request: RequestId, version: Version) {
        let pending = self.pending(request).expect("only a request in flight can be retried");
        let Goal::Write(write) = &mut pending.goal else { unreachable!("only writes have a version") };
        write.presented = Some(version);
        self.query(cx, request, Wanted::Record);
    }

    /// Continues a retry after its query phase. If a replica has the put, the merged record is stored on a quorum;
    /// otherwise the outcome is unknown.
    pub(super) fn found_again(&mut self, cx: &mut Context<'_>, request: RequestId, version: Version) {
        let pending = self.pending(request).expect("only a request in flight can finish a query");
        let Phase::Query(query) = &pending.phase else { unreachable!("the request is in its query phase") };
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

    /// Replies `Unknown` to the callers of a put whose deadline passed while it was in storage. The put itself
    /// continues.
    pub(super) fn tell_unminted(&mut self, cx: &mut Context<'_>, request: RequestId) {
        let pending = self.pending(request).expect("only a request in flight has a timer");
        let calls = core::mem::take(&mut pending.calls);
        for call in calls {
            self.respond(cx, call, ClientResponse::of(Outcome::Unknown, Version::ABSENT));
        }
    }
}

marks! {
    "dots: a key has too many siblings",
    "dots: a storage error leaves a put's outcome unknown",
    "dots: a fallback assigns a dot because no replica is reachable",
    "dots: the disk is full",
    "dots: the replicas changed during the assignment",
}
