//! Chain replication: linearizable keys with compare-and-set.
//!
//! The *head* assigns each request of a partition a sequence number and evaluates its condition. Every member persists
//! the resulting update and forwards it to its successor. An update that the *tail* has persisted is *committed*, since
//! all members have it. Only then is the client answered and the update applied to the data rows.
//!
//! ```text
//! client ─ coordinator ─ head ─ member ─ tail       each persists before it forwards
//!              └── reply ───┴── committed ──┘       the tail notifies all other members
//! ```
//!
//! | file | contents |
//! |---|---|
//! | link | one member's replica: unapplied updates and the results of recent requests |
//! | head | sequencing and evaluation of requests |
//! | reading | reads at any serving member |
//! | requests | requests from this node's clients |
//! | leaving | removal and readmission of members |
//! | joining | catch-up of a returning member |
//! | mod | propagation of updates, and shared state |
//!
//! The cluster metadata defines the members, and they accept only messages of their current epoch. A successor's
//! history is always a prefix of its predecessor's. When a member is removed, the rest can therefore continue with what
//! they hold: every acknowledged update is on all of them, and any other update that they hold is safe to apply.
//!
//! State: one replica per partition, storage operations in flight, client requests and unresponsive members. Updates,
//! their results and the checkpoint are on disk, and are reloaded after a restart.
//!
//! Sources: van Renesse and Schneider, *Chain Replication for Supporting High Throughput and Availability* (OSDI 2004);
//! Terrace and Freedman, *Object Storage on CRAQ* (USENIX ATC 2009), for reads at every member.

mod eviction;
mod head;
mod join;
mod link;
mod read;
mod read_queue;
mod requests;

use crate::cluster::ClusterState;
use crate::io::effect::ChainNotice;
use crate::io::message::{Body, ChainAnswer, ChainId, ChainMessage, ConfigurationMessage, There};
use crate::io::storage_op::{Step, StoreError, StoreOp, StoreOutcome};
use crate::io::timers::ChainTimer;
use crate::state::context::{Context, NodeState};
use crate::state::merkle::Place;
use crate::types::chain_update::{Update, row_at, updates};
use crate::types::coverage::{Marks, marks, sometimes};
use crate::types::dedup::row_of;
use crate::types::id::{Key, NodeId, Owner, RequestId, StoreToken};
use crate::types::non_empty::Several;
use crate::types::time::{Duration, Instant};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use link::{Held, Link, NextPage, OnDisk, Order, Stage};
use read_queue::Reader;
use requests::Request;
use serde::{Deserialize, Serialize};

/// How long after the last read a member keeps renewing its read lease.
const READ_FOR: Duration = Duration::from_secs(1);

/// Maximum number of idle partitions whose committed updates are applied per timer tick.
const SETTLED_TOGETHER: usize = 16;

/// Maximum bytes of updates sent to the successor in one burst.
const AGAIN_BYTES: usize = 1 << 20;

/// The chain replication state of this node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Chain {
    links: BTreeMap<Place, Link>,
    born: u64,
    /// Partitions whose chain this node is assigned to but currently excluded from.
    out: BTreeSet<Place>,
    storing: BTreeMap<StoreToken, (Asking, Storing)>,
    /// Bytes of updates not yet applied to the data rows.
    bytes: usize,
    started: u64,
    requests: BTreeMap<u64, Request>,
    asked_bytes: usize,
    /// The time since which each member has been unreachable.
    away: BTreeMap<NodeId, Instant>,
    /// Heads that have not responded to resent requests, with the times of the first and the last resend.
    mute: BTreeMap<NodeId, (Instant, Instant)>,
    /// The time of this node's last rejoin request.
    knocked: Option<Instant>,
    /// The partition of that request.
    knocked_for: Option<Place>,
    /// For each partition, the excluded member that wants to rejoin and the time of its last request.
    knocks: BTreeMap<Place, (NodeId, Instant)>,
    /// Members that failed to respond while joining, with the time until which they are not readmitted.
    shunned: BTreeMap<NodeId, Instant>,
    /// The time of the last read on this node.
    read_at: Option<Instant>,
    /// The time of the last proposed configuration change.
    proposed: Option<Instant>,
    /// The time for which the next check is scheduled.
    due: Option<Instant>,
}

/// Identifies the replica instance that issued a storage operation.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Asking {
    place: Place,
    born: u64,
}

/// The purpose of a storage operation in flight.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Storing {
    /// Loading the update rows from the start.
    Open,
    /// Deleting updates that are not known to be committed, or that follow a gap.
    Clear { from: u64 },
    /// Writing an update, possibly with a checkpoint.
    Update { at: u64, has_page: bool },
    /// Writing a checkpoint.
    Page,
    /// Reading a key to evaluate a write.
    Look(Key),
    /// Reading a key for a client.
    Read(Reader),
    /// Reading rows for a joining member.
    Fetch { to: NodeId, above: u64, after: Option<Key> },
    /// Writing rows fetched while joining.
    Rows { resume: Option<Key>, has_page: bool },
}

/// Returns the id of a partition's chain at this node's current epoch.
fn chain_id(cluster: &ClusterState, (group, partition): Place) -> ChainId {
    ChainId { group, partition, epoch: cluster.partition_epoch(group, partition) }
}

/// Returns the interval between checks for pending work.
fn pause(cx: &Context<'_>) -> Duration {
    let patience = cx.shared.config.election_timeout.as_micros() / 4;
    match patience {
        0 => cx.shared.config.resend_interval,
        _ => cx.shared.config.resend_interval.min(Duration::from_micros(patience.max(1_000))),
    }
}

impl Chain {
    /// Recovers the local chain replicas. Requests are numbered from `request_counter`.
    pub(crate) fn recover(shared: &NodeState, started: u64) -> Self {
        let mut chain = Self { started, ..Self::default() };
        if shared.cluster.has_chains() {
            let places: Vec<Place> =
                shared.cluster.places().filter(|(group, _)| shared.cluster.is_chain(*group)).collect();
            places.into_iter().for_each(|place| chain.adopt(shared, place, Instant::ZERO));
        }
        chain
    }

    /// Returns whether a key belongs to a chain keyspace.
    pub(crate) fn keeps(shared: &NodeState, key: &Key) -> bool {
        shared.cluster.has_chains()
            && shared.cluster.place(key).is_some_and(|place| shared.cluster.is_chain(place.group))
    }

    /// Returns whether there is work to do after a restart.
    pub(crate) fn has_work(&self) -> bool {
        !self.links.is_empty() || !self.out.is_empty()
    }

    /// Returns whether any accepted update is, or may be, not yet applied to the data rows.
    pub(crate) fn is_settling(&self) -> bool {
        self.links.values().any(|link| link.stage == Stage::Opening || !link.updates.is_empty())
    }

    /// See [`crate::Node::unapplied_keys`].
    pub(crate) fn unapplied_keys(&self, place: Place) -> Option<BTreeMap<Key, bool>> {
        self.links.get(&place).filter(|link| link.stage == Stage::Open).map(Link::unapplied_keys)
    }

    /// Returns the number of client requests awaiting a reply.
    pub(crate) fn open_requests(&self) -> usize {
        self.requests.len()
    }

    /// Returns the number of partitions that this node should serve but does not yet.
    pub(crate) fn out(&self) -> usize {
        self.out.len() + self.links.values().filter(|link| matches!(link.stage, Stage::Joining(_))).count()
    }

    /// Returns whether the read lease should be renewed. It is renewed only while this node serves reads.
    pub(crate) fn wants_lease(&self, cx: &Context<'_>) -> bool {
        self.is_read(cx) && cx.shared.lease.is_ending(cx.instant(), &cx.shared.config)
    }

    fn is_read(&self, cx: &Context<'_>) -> bool {
        self.read_at.is_some_and(|at| cx.instant() < at + READ_FOR)
    }

    pub(crate) fn on_message(&mut self, cx: &mut Context<'_>, from: NodeId, message: ChainMessage) {
        if message.shows_hearing() {
            self.mute.remove(&from);
        }
        if let Some(of) = message.of()
            && !self.is_of_our_time(cx, from, of, &message)
        {
            return;
        }
        let place = message.of().map_or_else(Default::default, |of| (of.group, of.partition));
        match message {
            ChainMessage::Order { once, named, key, attempt, .. } => {
                self.order(cx, place, key, Order { from, once, named, attempt });
            }
            ChainMessage::Read { request, key, .. } => self.read(cx, place, Reader { from, request, key }),
            ChainMessage::Answer { request, answer } => self.on_answer(cx, request, answer),
            ChainMessage::Append { update, .. } => self.on_append(cx, place, from, update),
            ChainMessage::Committed { up_to, .. } => self.on_committed(cx, place, from, up_to),
            ChainMessage::Ready { up_to, stored, .. } => self.on_ready(cx, place, from, (up_to, stored)),
            ChainMessage::Confirm { of, round } => {
                self.hear_doubt(cx, place, from);
                cx.send(from, Body::Chain(ChainMessage::Confirmed { of, round }));
            }
            ChainMessage::Confirmed { round, .. } => self.on_confirmed(cx, place, from, round),
            ChainMessage::Knock { .. } => drop(self.knocks.insert(place, (from, cx.instant()))),
            ChainMessage::Fetch { above, after, .. } => self.on_fetch(cx, place, from, above, after),
            ChainMessage::Rows { after, rows, resume, base, .. } => {
                self.on_rows(cx, place, from, (after, resume), rows, base);
            }
            ChainMessage::Behind { .. } => {}
        }
        self.look_later(cx);
    }

    /// Returns whether a message has this node's epoch for the chain. On a mismatch, the side that is behind gets the
    /// newer configuration.
    fn is_of_our_time(&self, cx: &mut Context<'_>, from: NodeId, of: ChainId, message: &ChainMessage) -> bool {
        let cluster = &cx.shared.cluster;
        if !cluster.could_name(of.group, of.partition) || !cluster.is_chain(of.group) {
            return false;
        }
        let known = chain_id(cluster, (of.group, of.partition));
        if of.epoch < known.epoch {
            sometimes!(cx, "chain: a message has a stale epoch");
            let config = cx.shared.cluster.partition_config(of.group, of.partition);
            cx.send(from, Body::Configuration(ConfigurationMessage::Newer { config }));
        } else if of.epoch > known.epoch && !matches!(message, ChainMessage::Behind { .. }) {
            sometimes!(cx, "chain: a message has an epoch that is not known yet");
            cx.send(from, Body::Chain(ChainMessage::Behind { of: known }));
        }
        of.epoch == known.epoch
    }

    fn answer(cx: &mut Context<'_>, to: NodeId, request: RequestId, answer: ChainAnswer) {
        cx.send(to, Body::Chain(ChainMessage::Answer { request, answer }));
    }

    /// Handles an update from the predecessor.
    fn on_append(&mut self, cx: &mut Context<'_>, place: Place, from: NodeId, update: Update) {
        let me = cx.shared.me;
        let Some(link) = self.links.get_mut(&place) else { return };
        let takes = match &link.stage {
            Stage::Open => true,
            Stage::Joining(joining) => joining.is_based,
            Stage::Opening | Stage::Damaged => false,
        };
        if !takes || link.members.before(me) != Some(from) {
            return;
        }
        let at = update.place();
        if at <= link.last() {
            if let Some(held) = link.updates.get(&at) {
                assert!(
                    held.update.version == update.version,
                    "all members must have the same update at a sequence number"
                );
            }
            // A duplicate means that the predecessor is waiting for a response: report progress.
            let of = link.of;
            let word = match at <= link.committed {
                true => ChainMessage::Committed { of, up_to: link.committed },
                false => ChainMessage::Ready { of, up_to: link.last(), stored: link.stored },
            };
            return cx.send(from, Body::Chain(word));
        }
        sometimes!(cx, at > link.last() + 1, "chain: an update arrives out of order");
        let mut next = link.in_turn(update);
        while let Some(update) = next {
            self.take(cx, place, update, None);
            next = self.links.get_mut(&place).expect("the link was found above").next_early();
        }
    }

    /// Accepts and persists the next update. The same write may apply committed updates to the data rows.
    fn take(&mut self, cx: &mut Context<'_>, place: Place, update: Update, asked_by: Option<(NodeId, Option<There>)>) {
        let link = self.links.get_mut(&place).expect("the caller has checked that the link exists");
        self.bytes += update.bytes();
        let at = update.place();
        if link.committed == link.last() {
            (link.heard, link.again) = (cx.instant(), cx.instant() + cx.shared.config.resend_interval);
        }
        link.take(update, asked_by);
        self.write(cx, place, at);
        self.look_later(cx);
    }

    fn write(&mut self, cx: &mut Context<'_>, place: Place, at: u64) {
        let link = self.links.get_mut(&place).expect("the caller has checked that the link exists");
        let row = row_at(updates(place.0, place.1), at);
        let value = link.updates[&at].update.encode();
        let mut steps = Several::one(Step::Put { row, value });
        if link.is_much_unsettled() {
            steps.more = settling(link).unwrap_or_default();
        }
        let has_page = !steps.more.is_empty();
        let token = cx.store(Owner::Chain, StoreOp::Apply { steps });
        self.storing.insert(token, (Asking { place, born: link.born }, Storing::Update { at, has_page }));
    }

    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        let (Asking { place, born }, storing) =
            self.storing.remove(&token).expect("each storage operation completes exactly once");
        if self.links.get(&place).is_none_or(|link| link.born != born) {
            if let Storing::Read(reader) = storing {
                Self::answer(cx, reader.from, reader.request, ChainAnswer::Elsewhere);
            }
            return;
        }
        let failed = if let StoreOutcome::Failed { error } = outcome { Some(error) } else { None };
        match storing {
            Storing::Open => self.on_opened(cx, place, outcome),
            Storing::Clear { from } => self.on_cleared(cx, place, from, outcome),
            Storing::Update { at, has_page } => {
                if has_page || failed == Some(StoreError::Corrupt) {
                    self.on_page(cx, place, failed);
                }
                self.on_written(cx, place, at, failed.is_none());
            }
            Storing::Page => self.on_page(cx, place, failed),
            Storing::Look(key) => self.on_looked(cx, place, key, outcome),
            Storing::Read(reader) => self.on_read(cx, place, reader, outcome),
            Storing::Fetch { to, above, after } => self.on_fetched(cx, place, to, above, after, outcome),
            Storing::Rows { resume, has_page } => {
                if has_page {
                    self.on_base(cx, place, failed);
                }
                self.on_rows_stored(cx, place, resume, failed);
            }
        }
        self.look_later(cx);
    }

    /// Handles completion of an update's write, successful or not.
    fn on_written(&mut self, cx: &mut Context<'_>, place: Place, at: u64, is_durable: bool) {
        let Some(link) = self.links.get_mut(&place).filter(|link| link.stage != Stage::Damaged) else { return };
        let held = link.updates.get_mut(&at).expect("an update cannot commit before it is durable here");
        if !is_durable {
            sometimes!(cx, "chain: writing an update fails");
            held.disk = OnDisk::Failed;
            link.failing.get_or_insert(cx.instant());
            return;
        }
        held.disk = OnDisk::Has;
        let from = link.stored;
        while link.updates.get(&(link.stored + 1)).is_some_and(|held| held.disk == OnDisk::Has) {
            link.stored += 1;
        }
        if link.stored == link.last() {
            link.failing = None;
        }
        self.hand_on(cx, place, from);
    }

    /// Forwards the durable updates after sequence number `from` to the successor. On the tail, commits them instead.
    fn hand_on(&mut self, cx: &mut Context<'_>, place: Place, from: u64) {
        let link = self.links.get_mut(&place).expect("the caller has checked that the link exists");
        let (of, me, up_to) = (link.of, cx.shared.me, link.stored);
        let Some(next) = link.members.behind(me) else {
            if link.members.all().next_back() == Some(me) && up_to > link.committed {
                cx.account(|| ChainNotice::Committed { of, up_to });
                let others = link.members.all().filter(|member| *member != me);
                others.for_each(|member| cx.send(member, Body::Chain(ChainMessage::Committed { of, up_to })));
                self.commit(cx, place, up_to);
            }
            return;
        };
        if from >= up_to {
            return;
        }
        let mut bytes = 0;
        for (at, Held { update, .. }) in link.updates.range(from + 1..=up_to) {
            // The successor reports its progress after these, which triggers the next burst.
            if bytes > AGAIN_BYTES {
                break;
            }
            bytes += update.bytes();
            link.handed = *at;
            cx.send(next, Body::Chain(ChainMessage::Append { of, update: update.clone() }));
        }
    }

    /// Handles the tail's notification that all updates up to `up_to` are committed.
    fn on_committed(&mut self, cx: &mut Context<'_>, place: Place, from: NodeId, up_to: u64) {
        let Some(link) = self.links.get_mut(&place) else { return };
        if Some(from) == link.members.behind(cx.shared.me) {
            link.heard = cx.instant();
        }
        // Never commit beyond the local log, which may have lost updates undetected.
        let up_to = up_to.min(link.stored);
        if up_to > link.committed && matches!(link.stage, Stage::Open | Stage::Joining(_)) {
            self.commit(cx, place, up_to);
        }
    }

    /// Marks all updates up to `up_to` as committed, and answers the requests waiting for them.
    fn commit(&mut self, cx: &mut Context<'_>, place: Place, up_to: u64) {
        let link = self.links.get_mut(&place).expect("the caller has checked that the link exists");
        let from = core::mem::replace(&mut link.committed, up_to);
        (link.heard, link.again) = (cx.instant(), cx.instant() + cx.shared.config.resend_interval);
        for (_, held) in link.updates.range_mut(from + 1..=up_to) {
            Self::answer_done(cx, held);
        }
        self.wake_readers(cx, place);
    }

    /// Handles a progress report from the successor.
    fn on_ready(&mut self, cx: &mut Context<'_>, place: Place, from: NodeId, (up_to, stored): (u64, u64)) {
        let Some(link) = self.links.get_mut(&place) else { return };
        if link.members.behind(cx.shared.me) == Some(from) && link.stage == Stage::Open {
            link.heard = cx.instant();
            (link.has, link.theirs) = (up_to, stored);
            // Missing updates are in flight or will be resent on a timer. Resending on every report would create
            // duplicates, each of which triggers another report.
            if up_to >= link.handed {
                let from = up_to.max(link.page.settled);
                self.hand_on(cx, place, from);
            }
        }
    }

    /// Applies committed updates on partitions that have no new write to carry them. Handles few partitions at a time,
    /// because clients wait meanwhile.
    fn settle_some(&mut self, cx: &mut Context<'_>) {
        let (now, resend) = (cx.instant(), cx.shared.config.resend_interval);
        let waits = |link: &Link| link.committed > link.page.settled && now >= link.settled_at + resend;
        let waiting = self.links.iter().filter(|(_, link)| waits(link));
        let mut waiting: Vec<(Instant, Place)> = waiting.map(|(place, link)| (link.settled_at, *place)).collect();
        waiting.sort_unstable();
        waiting.into_iter().take(SETTLED_TOGETHER).for_each(|(_, place)| self.settle(cx, place));
    }

    /// Applies one partition's committed updates to the data rows.
    fn settle(&mut self, cx: &mut Context<'_>, place: Place) {
        let link = self.links.get_mut(&place).expect("the caller has checked that the link exists");
        let Some(steps) = settling(link).and_then(Several::of) else { return };
        self.write_page(cx, place, steps);
    }

    fn write_page(&mut self, cx: &mut Context<'_>, place: Place, steps: Several<Step>) {
        let link = &self.links[&place];
        assert!(link.next_page.is_some(), "the next checkpoint must be set before it is written");
        let token = cx.store(Owner::Chain, StoreOp::Apply { steps });
        self.storing.insert(token, (Asking { place, born: link.born }, Storing::Page));
    }

    /// Handles completion of an operation that may have written a checkpoint.
    fn on_page(&mut self, cx: &mut Context<'_>, place: Place, failed: Option<StoreError>) {
        let link = self.links.get_mut(&place).expect("the caller has checked that the link exists");
        if failed == Some(StoreError::Corrupt) {
            return self.damaged(cx, place);
        }
        let Some(page) = link.next_page.take() else { return };
        link.settled_at = cx.instant();
        if failed.is_none() {
            let before = link.held_bytes;
            link.turn_page(page);
            self.bytes -= before - link.held_bytes;
            self.go_on_fetching(cx, place);
        }
    }

    /// Stops serving a partition after a read failed. Its updates and data rows may be lost.
    fn damaged(&mut self, cx: &mut Context<'_>, place: Place) {
        let link = self.links.get_mut(&place).expect("the caller has checked that the link exists");
        // A new instance id makes the storage operations still in flight obsolete.
        self.born += 1;
        (link.born, link.stage) = (self.born, Stage::Damaged);
        (link.next_page, link.failing) = (None, Some(cx.instant()));
        let readers: Vec<Reader> = link.reading.take_readers().collect();
        link.looking.clear();
        for reader in readers {
            Self::answer(cx, reader.from, reader.request, ChainAnswer::Elsewhere);
        }
    }

    /// Schedules a check after a peer became unreachable, since it may have to be removed from a chain.
    pub(crate) fn on_peer_lost(&mut self, cx: &mut Context<'_>) {
        self.look_later(cx);
    }

    fn look_later(&mut self, cx: &mut Context<'_>) {
        if !cx.shared.timers.is_set(ChainTimer::Look) && self.is_restless(cx) {
            self.look_soon(cx);
        }
    }

    fn look_soon(&mut self, cx: &mut Context<'_>) {
        let at = cx.instant() + pause(cx);
        self.due = Some(at);
        cx.shared.timers.set(ChainTimer::Look, at);
    }

    fn is_restless(&self, cx: &Context<'_>) -> bool {
        let is_away = |node: NodeId| !cx.shared.liveness.reachable(node);
        let lacks = |link: &Link| link.members.all().any(is_away) && link.members.all().count() > 1;
        !self.requests.is_empty()
            || self.is_read(cx)
            || !self.out.is_empty()
            || !self.knocks.is_empty()
            || !self.mute.is_empty()
            || self.links.values().any(|link| link.has_work() || lacks(link))
    }

    pub(crate) fn invariants(&self, shared: &NodeState) {
        assert!(
            self.requests.is_empty() || shared.timers.is_set(ChainTimer::Look),
            "pending requests have a timer set"
        );
    }

    /// Checks the invariants of every local replica.
    pub(crate) fn scan(&self) {
        self.links.values().for_each(Link::invariants);
        assert!(self.links.values().map(|link| link.held_bytes).sum::<usize>() == self.bytes);
    }
}

/// Returns the steps that apply all committed updates and advance the checkpoint. Returns `None` if there are none or a
/// checkpoint is already being written.
fn settling(link: &mut Link) -> Option<Vec<Step>> {
    let (from, up_to) = (link.page.settled, link.committed);
    if up_to == from || link.next_page.is_some() || !matches!(link.stage, Stage::Open | Stage::Joining(_)) {
        return None;
    }
    let next = link.page_at(up_to);
    let range = updates(link.of.group, link.of.partition);
    let mut steps = Vec::from([Step::Settle { range, after: from, up_to }]);
    steps.extend(page_steps(link.of, &next));
    link.next_page = Some(next);
    Some(steps)
}

/// Returns the steps that write a checkpoint and the client rows that change with it.
fn page_steps(of: ChainId, NextPage { page, clients }: &NextPage) -> impl Iterator<Item = Step> {
    let range = updates(of.group, of.partition);
    let page = Step::Put { row: row_at(range, 0), value: page.encode() };
    let clients = clients.iter().map(move |(client, results)| match (row_of(range, client), results) {
        (row, Some(results)) => Step::Put { row, value: results.encode() },
        (row, None) => Step::Delete { row },
    });
    core::iter::once(page).chain(clients)
}

marks! {
    "chain: writing an update fails",
    "chain: an update arrives out of order",
    "chain: a message has an epoch that is not known yet",
    "chain: a message has a stale epoch",
}

/// The coverage tables of this module.
pub(crate) const TABLES: &[&Marks] =
    &[&MARKS, &head::MARKS, &join::MARKS, &eviction::MARKS, &read::MARKS, &requests::MARKS];
