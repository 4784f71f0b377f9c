//! Rejoining a chain: an excluded replica catches up and becomes the new tail.
//!
//! An excluded replica sends a rejoin request to the last serving member, which proposes that it joins. From then on
//! every update waits for the joiner, although it serves no reads yet. The joiner drops the updates that it never saw
//! committed, since the chain may have continued without them; its data rows contain only committed updates and stay.
//! It then fetches everything written since from the same member. The fetched rows cover all updates up to a sequence
//! number, the *base*; later updates arrive through the chain. The joiner starts serving once it has all rows and every
//! update that its predecessor held when it was asked, since those may have been acknowledged before all members
//! restarted.
//!
//! Source: the order of steps is that for adding a tail in van Renesse and Schneider, section 3.3.

use super::link::{Joining, Link, NextPage, OnDisk, Stage};
use super::{Asking, Chain, Storing, page_steps};
use crate::cluster::{Change, Stage as Move};
use crate::io::message::{Base, Body, ChainMessage};
use crate::io::storage_op::{Done, SCAN_BYTES_MAX, Step, StoreError, StoreOp, StoreOutcome};
use crate::io::timers::ChainTimer;
use crate::state::context::{Context, NodeState};
use crate::state::merkle::{Place, in_turn};
use crate::types::chain_update::{Forgotten, Page, Update, forget, row_at, updates};
use crate::types::coverage::{marks, sometimes};
use crate::types::dedup::NAME_BYTES;
use crate::types::id::{Key, NodeId, Owner};
use crate::types::non_empty::Several;
use crate::types::row::{Row, RowRange, RowValue};
use crate::types::time::{Duration, Instant};
use crate::types::version::Record;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// Maximum number of partitions to send rejoin requests for at once, round-robin. There may be thousands, and no more
/// than this could join concurrently.
const KNOCKS_TOGETHER: usize = 64;

impl Chain {
    /// Handles a change to the replica sets or replica states of some partitions.
    pub(crate) fn on_reconfigured(&mut self, cx: &mut Context<'_>, partitions: &BTreeSet<Place>) {
        for &place in partitions {
            if !cx.shared.cluster.is_chain(place.0) {
                continue;
            }
            self.proposed = None;
            self.adopt(cx.shared, place, cx.instant());
            self.begin(cx, place);
            self.ask_anew(cx, place);
        }
        self.look_later(cx);
    }

    /// Updates this node's role in a partition's chain to match the current epoch.
    pub(super) fn adopt(&mut self, shared: &NodeState, place: Place, now: Instant) {
        let replicas = shared.cluster.replicas(place.0, place.1);
        let (members, home) = (replicas.chain(), replicas.home(shared.me));
        self.knocks.remove(&place);
        let is_member = members.all().any(|member| member == shared.me);
        match home.is_some() && !is_member {
            true => self.out.insert(place),
            false => self.out.remove(&place),
        };
        let of = super::chain_id(&shared.cluster, place);
        match (self.links.get_mut(&place), home.filter(|_| is_member)) {
            (Some(link), Some(home)) if link.life == home.life => {
                link.forget_early();
                (link.of, link.members, link.heard) = (of, members, now);
                (link.handed, link.has, link.theirs, link.lags) = (0, 0, 0, None);
                let serves = link.members.serving.contains(&shared.me);
                match &link.stage {
                    Stage::Joining(_) if serves && link.is_whole() => link.stage = Stage::Open,
                    // Catch-up progress from an earlier epoch is no longer valid.
                    Stage::Joining(_) => self.renew(place, now),
                    Stage::Opening | Stage::Open | Stage::Damaged => {}
                }
            }
            (_, Some(home)) => {
                self.born += 1;
                let link = Link::new(self.born, home.life, of, members, now);
                self.replace(place, Some(link));
            }
            (_, None) => self.replace(place, None),
        }
    }

    /// Replaces a link with a new instance, to be reloaded from disk.
    fn renew(&mut self, place: Place, now: Instant) {
        self.born += 1;
        let Link { life, of, members, .. } = &self.links[&place];
        let link = Link::new(self.born, *life, *of, members.clone(), now);
        self.replace(place, Some(link));
    }

    fn replace(&mut self, place: Place, link: Option<Link>) {
        let before = match link {
            Some(link) => self.links.insert(place, link),
            None => self.links.remove(&place),
        };
        self.bytes -= before.map_or(0, |link| link.held_bytes);
    }

    /// Resumes work in a new epoch: loads a new link from disk, or forwards the uncommitted updates of an open one.
    fn begin(&mut self, cx: &mut Context<'_>, place: Place) {
        let Some(link) = self.links.get_mut(&place) else { return };
        match &link.stage {
            Stage::Opening => self.open(cx, place, None),
            Stage::Open => {
                link.reading.ask_anew();
                Self::confirm(cx, link);
                let committed = link.committed;
                self.hand_on(cx, place, committed);
            }
            Stage::Joining(_) | Stage::Damaged => {}
        }
    }

    fn open(&mut self, cx: &mut Context<'_>, place: Place, after: Option<bytes::Bytes>) {
        if cx.shared.clearing == Some(place) {
            // The partition moved away and back. Open it after cleanup has finished deleting the old copy.
            sometimes!(cx, "joining: a partition moves back before its old copy is deleted");
            return;
        }
        if cx.shared.lost.contains_key(&place) && self.links[&place].members.serving != [cx.shared.me] {
            // The other members exclude this damaged copy and then stream the whole partition to it.
            sometimes!(cx, "joining: a chain replica has lost rows");
            return;
        }
        let op = StoreOp::Scan { range: updates(place.0, place.1), after, bytes_max: SCAN_BYTES_MAX };
        let token = cx.store(Owner::Chain, op);
        self.storing.insert(token, (Asking { place, born: self.links[&place].born }, Storing::Open));
    }

    /// Handles one scanned chunk of the update log.
    pub(super) fn on_opened(&mut self, cx: &mut Context<'_>, place: Place, outcome: StoreOutcome) {
        let StoreOutcome::Scanned { rows, resume, .. } = outcome else { return self.damaged(cx, place) };
        let link = self.links.get_mut(&place).expect("the caller has checked that the link exists");
        let before = link.held_bytes;
        let mut gap = None;
        for (name, value) in rows {
            let at = name.first_chunk().map(|place| u64::from_be_bytes(*place));
            let RowValue::Bytes(bytes) = value else { return self.damaged(cx, place) };
            if name.len() == NAME_BYTES {
                if !link.clients.read(&name, &bytes) {
                    return self.damaged(cx, place);
                }
                continue;
            }
            match (at, Page::decode(&bytes), Update::decode(&bytes)) {
                (Some(0), Some(page), _) => link.page = page,
                (Some(at), _, Some(update)) if at == update.place() && at <= link.page.settled => {
                    link.remember(&update)
                }
                (Some(at), _, Some(update)) if at == update.place() && at == link.last() + 1 && gap.is_none() => {
                    link.take(update, None);
                    link.updates.get_mut(&at).expect("the update was just inserted").disk = OnDisk::Has;
                }
                // An earlier update was never written, so this one was never forwarded.
                (Some(at), _, Some(update)) if at == update.place() => gap = gap.or(Some(link.last())),
                _ => return self.damaged(cx, place),
            }
        }
        (link.committed, link.stored) = (link.page.settled, link.last());
        self.bytes += link.held_bytes - before;
        match (gap, resume) {
            (Some(last), _) => self.clear(cx, place, last),
            (None, Some(after)) => self.open(cx, place, Some(after)),
            (None, None) => self.opened(cx, place),
        }
    }

    /// Deletes the updates after sequence number `from`.
    fn clear(&mut self, cx: &mut Context<'_>, place: Place, from: u64) {
        let range = updates(place.0, place.1);
        let step = Step::DeleteRange { range, after: Some(row_at(range, from).key), bytes_max: SCAN_BYTES_MAX };
        let token = cx.store(Owner::Chain, StoreOp::step(step));
        self.storing.insert(token, (Asking { place, born: self.links[&place].born }, Storing::Clear { from }));
    }

    pub(super) fn on_cleared(&mut self, cx: &mut Context<'_>, place: Place, from: u64, outcome: StoreOutcome) {
        match outcome {
            StoreOutcome::Applied { done: Several { first: Done::Cleared { resume: Some(_) }, .. }, .. } => {
                self.clear(cx, place, from);
            }
            StoreOutcome::Applied { .. } => {
                match &mut self.links.get_mut(&place).expect("the caller has checked that the link exists").stage {
                    Stage::Joining(joining) => joining.is_cleared = true,
                    _ => self.opened(cx, place),
                }
            }
            _ => self.damaged(cx, place),
        }
    }

    /// Starts serving or joining, now that the whole update log has been loaded.
    fn opened(&mut self, cx: &mut Context<'_>, place: Place) {
        let me = cx.shared.me;
        let link = self.links.get_mut(&place).expect("the caller has checked that the link exists");
        if link.members.serving.contains(&me) {
            link.stage = Stage::Open;
            // A partition that was never written has no updates in flight.
            if link.last() > 0 {
                self.ready(cx, place);
            }
            return self.begin(cx, place);
        }
        let above = link.page.lacks.unwrap_or(link.page.settled);
        let is_based = link.page.joined == link.of.epoch;
        sometimes!(cx, is_based, "joining: a node restarts while joining");
        link.stage = Stage::Joining(Joining { above, is_cleared: is_based, is_based, ..Joining::default() });
        if is_based {
            return self.ready(cx, place);
        }
        // The latest updates were never seen committed here; the other members know their outcome.
        self.bytes -= link.held_bytes;
        link.drop_updates();
        self.clear(cx, place, 0);
    }

    fn ready(&self, cx: &mut Context<'_>, place: Place) {
        let link = &self.links[&place];
        if let Some(before) = link.members.before(cx.shared.me) {
            cx.send(before, Body::Chain(ChainMessage::Ready { of: link.of, up_to: link.stored, stored: link.stored }));
        }
    }

    /// Handles a joining member's request for the rows that it missed.
    pub(super) fn on_fetch(
        &mut self,
        cx: &mut Context<'_>,
        place: Place,
        from: NodeId,
        above: u64,
        after: Option<Key>,
    ) {
        let me = cx.shared.me;
        let open = self.links.get_mut(&place).filter(|link| link.stage == Stage::Open);
        let Some(link) = open.filter(|link| link.members.joins == Some(from)) else { return };
        if link.members.before(from) != Some(me) {
            return;
        }
        link.heard = cx.instant();
        link.fetched = Some((from, above, after));
        if link.page.settled < link.committed {
            // Committed updates must be applied to the data rows before the scan.
            return self.settle(cx, place);
        }
        self.go_on_fetching(cx, place);
    }

    /// Scans rows for a joining member, once all committed updates have been applied.
    pub(super) fn go_on_fetching(&mut self, cx: &mut Context<'_>, place: Place) {
        let link = self.links.get_mut(&place).expect("the caller has checked that the link exists");
        if link.page.settled < link.committed && link.fetched.is_some() {
            return self.settle(cx, place);
        }
        let Some((to, above, after)) = link.fetched.take() else { return };
        let born = link.born;
        let (range, from) = (RowRange::data(place.0, place.1), after.as_ref().map(|key| key.bytes().clone()));
        let bytes_max = cx.shared.config.hint_window_bytes;
        let token = cx.store(Owner::Chain, StoreOp::Scan { range, after: from, bytes_max });
        self.storing.insert(token, (Asking { place, born }, Storing::Fetch { to, above, after }));
    }

    pub(super) fn on_fetched(
        &mut self,
        cx: &mut Context<'_>,
        place: Place,
        to: NodeId,
        above: u64,
        after: Option<Key>,
        outcome: StoreOutcome,
    ) {
        let StoreOutcome::Scanned { rows, resume, .. } = outcome else { return self.damaged(cx, place) };
        let link = &self.links[&place];
        let key = |bytes| Key::new(bytes).expect("a data row has a valid key");
        let lacks = |record: &Record| record.summary().newest().hlc.as_ticks() > above;
        let rows = rows.into_iter().filter_map(|(name, value)| Some((key(name), value.into_record()?)));
        let rows: Vec<(Key, Record)> = rows.filter(|(_, record)| lacks(record)).collect();
        let mut forgotten: Forgotten = link.page.forgotten.clone();
        link.remembered().for_each(|once| forget(&mut forgotten, once));
        // The client table is sent only with the first chunk.
        let clients = if after.is_none() { link.clients.all() } else { Vec::new() };
        let (settled, stored, strangers) = (link.page.settled, link.stored, link.page.strangers.clone());
        let base = Base { settled, stored, forgotten, strangers, clients };
        let (of, resume) = (link.of, resume.map(key));
        cx.send(to, Body::Chain(ChainMessage::Rows { of, after, rows, resume, base }));
    }

    /// Handles a chunk of missed rows from the predecessor.
    pub(super) fn on_rows(
        &mut self,
        cx: &mut Context<'_>,
        place: Place,
        from: NodeId,
        (after, resume): (Option<Key>, Option<Key>),
        rows: Vec<(Key, Record)>,
        base: Base,
    ) {
        let me = cx.shared.me;
        let Some(link) = self.links.get_mut(&place).filter(|link| link.members.before(me) == Some(from)) else {
            return;
        };
        let Stage::Joining(joining) = &mut link.stage else { return };
        // Accept only one reply per request.
        if joining.after != after || joining.has_all || joining.asked.take().is_none() {
            return;
        }
        (joining.is_writing, joining.until) = (true, joining.until.max(base.stored));
        joining.patience = Duration::ZERO;
        let mut steps = Vec::new();
        let has_page = !joining.is_based;
        if has_page {
            let Base { settled, forgotten, strangers, clients, stored: _ } = base;
            let page = Page { settled, lacks: Some(joining.above), joined: link.of.epoch, forgotten, strangers };
            let clients = clients.into_iter().map(|(client, results)| (client, Some(results))).collect();
            let next = NextPage { page, clients };
            steps.extend(page_steps(link.of, &next));
            link.next_page = Some(next);
        }
        let merge = |(key, record): (Key, Record)| Step::Merge { row: Row::data(place.0, place.1, key), record };
        steps.extend(rows.into_iter().map(merge));
        let Some(steps) = Several::of(steps) else { return self.on_rows_stored(cx, place, resume, None) };
        let born = link.born;
        let token = cx.store(Owner::Chain, StoreOp::Apply { steps });
        self.storing.insert(token, (Asking { place, born }, Storing::Rows { resume, has_page }));
    }

    /// Handles completion of the base checkpoint's write. From then on this member accepts updates.
    pub(super) fn on_base(&mut self, cx: &mut Context<'_>, place: Place, failed: Option<StoreError>) {
        let link = self.links.get_mut(&place).expect("the caller has checked that the link exists");
        let NextPage { page, clients } = link.next_page.take().expect("a checkpoint write was in flight");
        let Stage::Joining(joining) = &mut link.stage else { return };
        if failed.is_none() {
            joining.is_based = true;
            (link.committed, link.stored, link.page) = (page.settled, page.settled, page);
            link.clients.take(clients);
            self.ready(cx, place);
        }
    }

    pub(super) fn on_rows_stored(
        &mut self,
        cx: &mut Context<'_>,
        place: Place,
        resume: Option<Key>,
        failed: Option<StoreError>,
    ) {
        let link = self.links.get_mut(&place).expect("the caller has checked that the link exists");
        if let Stage::Joining(joining) = &mut link.stage {
            joining.is_writing = false;
            if failed.is_some() {
                // Fetch the same chunk again, after a delay, because the disk may be full.
                (joining.asked, joining.patience) = (Some(cx.instant()), cx.shared.config.resend_interval);
                return;
            }
            (joining.has_all, joining.after) = (resume.is_none(), resume);
        }
        self.look_at(cx, place);
    }

    /// Runs the periodic check, which resends to silent peers. Returns the configuration change to propose, if any.
    pub(crate) fn on_timeout(
        &mut self,
        cx: &mut Context<'_>,
        ChainTimer::Look: ChainTimer,
        counts: bool,
    ) -> Option<Change> {
        self.note_delay(cx);
        // A node that is not serving sends no more requests, but still completes the open ones.
        self.look_at_requests(cx, counts);
        if !counts {
            self.look_soon(cx);
            return None;
        }
        let restless: Vec<Place> =
            self.links.iter().filter(|(_, link)| link.has_work()).map(|(place, _)| *place).collect();
        restless.into_iter().for_each(|place| self.look_at(cx, place));
        self.settle_some(cx);
        self.note_who_is_away(cx);
        self.knock(cx);
        let change = self.propose(cx);
        self.look_later(cx);
        change
    }

    /// Does the pending work of one link.
    fn look_at(&mut self, cx: &mut Context<'_>, place: Place) {
        let (now, resend) = (cx.instant(), cx.shared.config.resend_interval);
        let link = self.links.get_mut(&place).expect("the link exists");
        let of = link.of;
        let serves = link.members.serving.contains(&cx.shared.me);
        match &mut link.stage {
            // A member that is not serving is never excluded, so it retries itself. Its disk may have been full only
            // briefly.
            Stage::Damaged
                if !serves && link.failing.is_none_or(|since| now >= since + cx.shared.config.election_timeout) =>
            {
                self.renew(place, now);
            }
            Stage::Opening if !self.storing.values().any(|(asking, _)| asking.place == place) => {
                self.open(cx, place, None);
            }
            Stage::Joining(joining)
                if joining.is_cleared
                    && !joining.has_all
                    && !joining.is_writing
                    && joining.asked.is_none_or(|asked| now >= asked + joining.patience) =>
            {
                let longest = cx.shared.config.request_timeout.max(resend);
                joining.asked = Some(now);
                joining.patience = (joining.patience + joining.patience).clamp(resend, longest);
                let (above, after) = (joining.above, joining.after.clone());
                if let Some(before) = link.members.before(cx.shared.me) {
                    cx.send(before, Body::Chain(ChainMessage::Fetch { of, above, after }));
                }
            }
            _ => {}
        }
        let link = self.links.get_mut(&place).expect("the link exists");
        if matches!(link.stage, Stage::Opening | Stage::Damaged) {
            return;
        }
        link.take_failed().into_iter().for_each(|at| self.write(cx, place, at));
        let link = self.links.get_mut(&place).expect("the link exists");
        let committed = link.committed;
        if now >= link.again {
            link.again = now + resend;
            Self::confirm_again(cx, link);
            if link.stored > committed {
                sometimes!(cx, "chain: updates are resent");
                let from = committed.max(link.has);
                self.hand_on(cx, place, from);
            }
        } else if link.stored > committed && now >= link.heard + half(cx.shared.config.election_timeout) {
            // Probe the silent successor by resending one update.
            let next = link.members.behind(cx.shared.me).zip(link.updates.get(&(committed + 1)));
            if let Some((next, held)) = next {
                cx.send(next, Body::Chain(ChainMessage::Append { of, update: held.update.clone() }));
            }
        }
        self.links.get_mut(&place).expect("the link exists").note_lag(now);
        self.complete(cx, place);
    }

    /// Persists that a joining member has caught up, if it has.
    fn complete(&mut self, cx: &mut Context<'_>, place: Place) {
        let link = self.links.get_mut(&place).expect("the link exists");
        if link.has_joined() && link.page.lacks.is_some() && link.next_page.is_none() {
            let next = NextPage { page: Page { lacks: None, ..link.page.clone() }, ..NextPage::default() };
            let steps = Several::of(page_steps(link.of, &next).collect()).expect("a checkpoint has at least one step");
            link.next_page = Some(next);
            self.write_page(cx, place, steps);
        }
    }

    /// Sends rejoin requests for the chains that this node is excluded from.
    fn knock(&mut self, cx: &mut Context<'_>) {
        let (now, resend) = (cx.instant(), cx.shared.config.resend_interval);
        if self.knocked.is_some_and(|last| now < last + resend) {
            return;
        }
        self.knocked = Some(now);
        let turn = in_turn(self.knocked_for).into_iter().flat_map(|range| self.out.range(range));
        let turn = turn.filter(|place| !cx.shared.lost.contains_key(place)).copied().take(KNOCKS_TOGETHER);
        let turn: Vec<Place> = turn.collect();
        self.knocked_for = turn.last().copied().or(self.knocked_for);
        for place in turn {
            let replicas = cx.shared.cluster.replicas(place.0, place.1);
            let last = replicas.chain().serving.last().copied();
            if let Some(last) = last.filter(|_| replicas.stage() == Move::Settled) {
                let of = super::chain_id(&cx.shared.cluster, place);
                cx.send(last, Body::Chain(ChainMessage::Knock { of }));
            }
        }
    }
}

pub(super) fn half(span: Duration) -> Duration {
    Duration::from_micros(span.as_micros() / 2)
}

marks! {
    "chain: updates are resent",
    "joining: a chain replica has lost rows",
    "joining: a partition moves back before its old copy is deleted",
    "joining: a node restarts while joining",
}
