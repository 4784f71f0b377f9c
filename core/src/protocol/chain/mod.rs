//! Chain replication: linearizable keys that can be compared and set.
//!
//! A bucket brigade. The *head* gives each request of a partition its place in one order and a verdict; every member writes the
//! update down and hands it on to the next; what has come to the last one is *committed*: everybody has it. Only then the client
//! hears of it, and only then it goes to the data.
//!
//! ```text
//! client ─ coordinator ─ head ─ member ─ last       each on its disk before it is handed on
//!              └── answer ──┴── committed ──┘       one word from the last to all others
//! ```
//!
//! | file | what it knows |
//! |---|---|
//! | link | one member's copy: updates that are not among the data yet, and what came of the last requests |
//! | head | who gets which place, and what is done |
//! | reading | reads at any member that serves |
//! | requests | what clients of this node have asked for |
//! | leaving | who is left out, and let in again |
//! | joining | who comes back, and what he lacks |
//! | mod | updates on their way down, and what these share |
//!
//! Who the members are says [`crate::cluster`], and under each epoch they hear each other alone. Whoever stands before another has
//! all that the other has. So when a member is out the rest go on with what they hold: every update that was acknowledged is on all
//! of them, and whatever else they hold may as well be carried out.
//!
//! State: a copy for each partition; what storage is asked for; requests of clients; who does not answer. Updates, verdicts and how
//! far they are among the data are on the disk ([`crate::update`]), and read from there after a start.
//!
//! Sources: van Renesse and Schneider, *Chain Replication for Supporting High Throughput and Availability* (OSDI 2004); Terrace and
//! Freedman, *Object Storage on CRAQ* (USENIX ATC 2009), for reads at every member.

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

/// So long after the last read a member renews its lease.
const READ_FOR: Duration = Duration::from_secs(1);

/// Of so many partitions updates go to the data at a time that nothing else takes there.
const SETTLED_TOGETHER: usize = 16;

/// So many bytes of updates are sent again at a time.
const AGAIN_BYTES: usize = 1 << 20;

/// See the module's page.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Chain {
    links: BTreeMap<Place, Link>,
    born: u64,
    /// Partitions in whose chain this node has a place, and is out.
    out: BTreeSet<Place>,
    storing: BTreeMap<StoreToken, (Asking, Storing)>,
    /// Bytes of updates that are not among the data.
    bytes: usize,
    started: u64,
    requests: BTreeMap<u64, Request>,
    asked_bytes: usize,
    /// Since when members cannot be reached.
    away: BTreeMap<NodeId, Instant>,
    /// Heads that were asked again and have answered nothing since: when that was first, and last.
    mute: BTreeMap<NodeId, (Instant, Instant)>,
    /// When this node last asked to be let in again.
    knocked: Option<Instant>,
    /// And for which partition.
    knocked_for: Option<Place>,
    /// Whoever is out and wants to join, and when he was last heard.
    knocks: BTreeMap<Place, (NodeId, Instant)>,
    /// Whoever has begun to join, and did not answer: until then he is not let in again.
    shunned: BTreeMap<NodeId, Instant>,
    /// When somebody last read something here.
    read_at: Option<Instant>,
    /// When the cluster was last asked to change something.
    proposed: Option<Instant>,
    /// When it is to be looked again whether something is left to do.
    due: Option<Instant>,
}

/// For which copy storage was asked for something.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Asking {
    place: Place,
    born: u64,
}

/// What storage was asked for.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Storing {
    /// Rows of updates, from the beginning.
    Open,
    /// Updates that nobody has seen committed go, or lie behind a gap.
    Clear { from: u64 },
    /// An update, and perhaps a page with it.
    Update { at: u64, has_page: bool },
    /// A page.
    Page,
    /// What a key holds: somebody wants to change it.
    Look(Key),
    /// What a key holds: somebody wants to know.
    Read(Reader),
    /// Rows for somebody who joins.
    Fetch { to: NodeId, above: u64, after: Option<Key> },
    /// Rows that this node lacked.
    Rows { resume: Option<Key>, has_page: bool },
}

/// The chain of a partition as this node knows it.
fn chain_id(cluster: &ClusterState, (group, partition): Place) -> ChainId {
    ChainId { group, partition, epoch: cluster.partition_epoch(group, partition) }
}

/// How often it is looked whether something is left to do.
fn pause(cx: &Context<'_>) -> Duration {
    let patience = cx.shared.config.election_timeout.as_micros() / 4;
    match patience {
        0 => cx.shared.config.resend_interval,
        _ => cx.shared.config.resend_interval.min(Duration::from_micros(patience.max(1_000))),
    }
}

impl Chain {
    /// Its requests count from here.
    pub(crate) fn recover(shared: &NodeState, started: u64) -> Self {
        let mut chain = Self { started, ..Self::default() };
        if shared.cluster.has_chains() {
            let places: Vec<Place> =
                shared.cluster.places().filter(|(group, _)| shared.cluster.is_chain(*group)).collect();
            places.into_iter().for_each(|place| chain.adopt(shared, place, Instant::ZERO));
        }
        chain
    }

    /// Whether a key is kept by a chain.
    pub(crate) fn keeps(shared: &NodeState, key: &Key) -> bool {
        shared.cluster.has_chains()
            && shared.cluster.place(key).is_some_and(|place| shared.cluster.is_chain(place.group))
    }

    /// Whether something is left to do after a start.
    pub(crate) fn has_work(&self) -> bool {
        !self.links.is_empty() || !self.out.is_empty()
    }

    /// Whether something that it has taken is not among the data yet, or may not be.
    pub(crate) fn is_settling(&self) -> bool {
        self.links.values().any(|link| link.stage == Stage::Opening || !link.updates.is_empty())
    }

    /// See [`crate::Node::unapplied_keys`].
    pub(crate) fn unapplied_keys(&self, place: Place) -> Option<BTreeMap<Key, bool>> {
        self.links.get(&place).filter(|link| link.stage == Stage::Open).map(Link::unapplied_keys)
    }

    /// Requests of clients that have no answer yet.
    pub(crate) fn open_requests(&self) -> usize {
        self.requests.len()
    }

    /// Partitions that this node should serve, and does not yet.
    pub(crate) fn out(&self) -> usize {
        self.out.len() + self.links.values().filter(|link| matches!(link.stage, Stage::Joining(_))).count()
    }

    /// Whether this node needs another lease: not while nobody reads here.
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

    /// Members hear each other under the same epoch only. Whoever knows less than the other is told more.
    fn is_of_our_time(&self, cx: &mut Context<'_>, from: NodeId, of: ChainId, message: &ChainMessage) -> bool {
        let cluster = &cx.shared.cluster;
        if !cluster.could_name(of.group, of.partition) || !cluster.is_chain(of.group) {
            return false;
        }
        let known = chain_id(cluster, (of.group, of.partition));
        if of.epoch < known.epoch {
            sometimes!(cx, "chain: somebody speaks of an epoch that is over");
            let config = cx.shared.cluster.partition_config(of.group, of.partition);
            cx.send(from, Body::Configuration(ConfigurationMessage::Newer { config }));
        } else if of.epoch > known.epoch && !matches!(message, ChainMessage::Behind { .. }) {
            sometimes!(cx, "chain: somebody speaks of an epoch that is not known yet");
            cx.send(from, Body::Chain(ChainMessage::Behind { of: known }));
        }
        of.epoch == known.epoch
    }

    fn answer(cx: &mut Context<'_>, to: NodeId, request: RequestId, answer: ChainAnswer) {
        cx.send(to, Body::Chain(ChainMessage::Answer { request, answer }));
    }

    /// The member before this one hands something on.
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
                assert!(held.update.version == update.version, "one order, everywhere");
            }
            // It is asked whether this member is there.
            let of = link.of;
            let word = match at <= link.committed {
                true => ChainMessage::Committed { of, up_to: link.committed },
                false => ChainMessage::Ready { of, up_to: link.last(), stored: link.stored },
            };
            return cx.send(from, Body::Chain(word));
        }
        sometimes!(cx, at > link.last() + 1, "chain: an update comes before its turn");
        let mut next = link.in_turn(update);
        while let Some(update) = next {
            self.take(cx, place, update, None);
            next = self.links.get_mut(&place).expect("seen above").next_early();
        }
    }

    /// Writes the next update down; with it goes to the data what everybody has.
    fn take(&mut self, cx: &mut Context<'_>, place: Place, update: Update, asked_by: Option<(NodeId, Option<There>)>) {
        let link = self.links.get_mut(&place).expect("seen by the caller");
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
        let link = self.links.get_mut(&place).expect("seen by the caller");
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
            self.storing.remove(&token).expect("storage ends what was asked for, once");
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

    /// An update is on this disk, or could not be written.
    fn on_written(&mut self, cx: &mut Context<'_>, place: Place, at: u64, is_durable: bool) {
        let Some(link) = self.links.get_mut(&place).filter(|link| link.stage != Stage::Damaged) else { return };
        let held = link.updates.get_mut(&at).expect("it is not committed without this disk");
        if !is_durable {
            sometimes!(cx, "chain: a disk takes no update");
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

    /// Everything behind a place that is on this disk goes to the next member; where there is none, everybody has it.
    fn hand_on(&mut self, cx: &mut Context<'_>, place: Place, from: u64) {
        let link = self.links.get_mut(&place).expect("seen by the caller");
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
            // Whoever is behind says so when it has these.
            if bytes > AGAIN_BYTES {
                break;
            }
            bytes += update.bytes();
            link.handed = *at;
            cx.send(next, Body::Chain(ChainMessage::Append { of, update: update.clone() }));
        }
    }

    /// The last member has all up to a place.
    fn on_committed(&mut self, cx: &mut Context<'_>, place: Place, from: NodeId, up_to: u64) {
        let Some(link) = self.links.get_mut(&place) else { return };
        if Some(from) == link.members.behind(cx.shared.me) {
            link.heard = cx.instant();
        }
        // What a disk has lost unnoticed is not here, whatever the others say.
        let up_to = up_to.min(link.stored);
        if up_to > link.committed && matches!(link.stage, Stage::Open | Stage::Joining(_)) {
            self.commit(cx, place, up_to);
        }
    }

    /// Everybody has all updates up to a place.
    fn commit(&mut self, cx: &mut Context<'_>, place: Place, up_to: u64) {
        let link = self.links.get_mut(&place).expect("seen by the caller");
        let from = core::mem::replace(&mut link.committed, up_to);
        (link.heard, link.again) = (cx.instant(), cx.instant() + cx.shared.config.resend_interval);
        for (_, held) in link.updates.range_mut(from + 1..=up_to) {
            Self::answer_done(cx, held);
        }
        self.wake_readers(cx, place);
    }

    /// The member behind this one says how far it is.
    fn on_ready(&mut self, cx: &mut Context<'_>, place: Place, from: NodeId, (up_to, stored): (u64, u64)) {
        let Some(link) = self.links.get_mut(&place) else { return };
        if link.members.behind(cx.shared.me) == Some(from) && link.stage == Stage::Open {
            link.heard = cx.instant();
            (link.has, link.theirs) = (up_to, stored);
            // What it lacks is on its way, or will be sent again in its time. Sent at each such word it would come twice, and bring
            // two more of them.
            if up_to >= link.handed {
                let from = up_to.max(link.page.settled);
                self.hand_on(cx, place, from);
            }
        }
    }

    /// What everybody has goes to the data, though no update comes that could take it along: of few partitions at a time, since clients
    /// wait meanwhile.
    fn settle_some(&mut self, cx: &mut Context<'_>) {
        let (now, resend) = (cx.instant(), cx.shared.config.resend_interval);
        let waits = |link: &Link| link.committed > link.page.settled && now >= link.settled_at + resend;
        let waiting = self.links.iter().filter(|(_, link)| waits(link));
        let mut waiting: Vec<(Instant, Place)> = waiting.map(|(place, link)| (link.settled_at, *place)).collect();
        waiting.sort_unstable();
        waiting.into_iter().take(SETTLED_TOGETHER).for_each(|(_, place)| self.settle(cx, place));
    }

    /// What everybody has of one partition goes to the data.
    fn settle(&mut self, cx: &mut Context<'_>, place: Place) {
        let link = self.links.get_mut(&place).expect("seen by the caller");
        let Some(steps) = settling(link).and_then(Several::of) else { return };
        self.write_page(cx, place, steps);
    }

    fn write_page(&mut self, cx: &mut Context<'_>, place: Place, steps: Several<Step>) {
        let link = &self.links[&place];
        assert!(link.next_page.is_some(), "it is written what the page will be");
        let token = cx.store(Owner::Chain, StoreOp::Apply { steps });
        self.storing.insert(token, (Asking { place, born: link.born }, Storing::Page));
    }

    /// An operation has ended that may have written a page.
    fn on_page(&mut self, cx: &mut Context<'_>, place: Place, failed: Option<StoreError>) {
        let link = self.links.get_mut(&place).expect("seen by the caller");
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

    /// Something of a partition cannot be read. Its updates and what they made of the data may be gone: this copy serves no more.
    fn damaged(&mut self, cx: &mut Context<'_>, place: Place) {
        let link = self.links.get_mut(&place).expect("seen by the caller");
        // What storage is still busy with says nothing any more.
        self.born += 1;
        (link.born, link.stage) = (self.born, Stage::Damaged);
        (link.next_page, link.failing) = (None, Some(cx.instant()));
        let readers: Vec<Reader> = link.reading.take_readers().collect();
        link.looking.clear();
        for reader in readers {
            Self::answer(cx, reader.from, reader.request, ChainAnswer::Elsewhere);
        }
    }

    /// Somebody cannot be reached any more: perhaps he has to go.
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
        assert!(self.requests.is_empty() || shared.timers.is_set(ChainTimer::Look), "each request will end");
    }

    /// Looks at every copy.
    pub(crate) fn scan(&self) {
        self.links.values().for_each(Link::invariants);
        assert!(self.links.values().map(|link| link.held_bytes).sum::<usize>() == self.bytes);
    }
}

/// What takes everything to the data that everybody has, unless a page is being written already; the page will say so.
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

/// What writes a page, and the rows of clients that change with it.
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
    "chain: a disk takes no update",
    "chain: an update comes before its turn",
    "chain: somebody speaks of an epoch that is not known yet",
    "chain: somebody speaks of an epoch that is over",
}

/// The tables of marks of this folder.
pub(crate) const TABLES: &[&Marks] =
    &[&MARKS, &head::MARKS, &join::MARKS, &eviction::MARKS, &read::MARKS, &requests::MARKS];
