//! Bringing one home what it has missed, partition by partition.
//!
//! Of each partition the notes are read in order, then the record of each noted key, and that is sent: as much at a time as
//! the home has granted. When all of it is durable there, the notes go. A key that is noted once more meanwhile keeps its
//! note, and the partition is gone through once more: what was sent may be older than what the home has missed since.
//!
//! Of a partition that is needed as a whole all records are brought first, but for those that its home has already
//! ([`super::weighing`]), and then what was noted meanwhile; where copies are compared, what was noted, and comparing finds the rest.
//! Where the home keeps the partition no more, notes go without being read; but what this node keeps in the place of homes is noted
//! for those of now first, since it may be nowhere else.

use super::region_fanout::named;
use super::transfer::{Leg, Next, Pass};
use super::{Comparison, Hints, NOTE_BYTES, Note, Purpose, Stands};
use crate::io::effect::HintNotice;
use crate::io::message::{Body, HintMessage};
use crate::io::storage_op::{Done, Fact, Lacking, SCAN_BYTES_MAX, Step, StoreError, StoreOp, StoreOutcome};
use crate::state::context::{Context, is_durable};
use crate::state::merkle::has;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{Key, NodeId, Owner, StoreToken};
use crate::types::non_empty::Several;
use crate::types::row::{RowRange, RowValue};
use crate::types::time::{Duration, Instant};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// So many records are on their way at most: small ones cost their home more by their number than by their size.
const ON_THEIR_WAY_MAX: usize = 128;
/// Bytes of notes that are read at a time.
const NOTES_BYTES: u32 = 64 << 10;
/// Notes are taken away so many at a time, or fewer where the log takes no record of so many.
const FORGET_TOGETHER: usize = 64;

/// What is being brought to one home.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Handoff {
    /// Bytes that may be on their way at a time; nothing before the home has said so.
    window: u32,
    /// When it last got on.
    pub(super) last: Instant,
    sent: BTreeMap<u64, Sent>,
    pub(super) leg: Option<Leg>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Sent {
    note: Note,
    bytes: usize,
    /// It was noted once more since it was read.
    is_old: bool,
}

impl Handoff {
    fn new(last: Instant) -> Self {
        Self { window: 0, last, sent: BTreeMap::new(), leg: None }
    }

    pub(super) fn is_stuck(&self, now: Instant, patience: Duration) -> bool {
        now > self.last + patience
    }

    /// The partition that is being brought.
    pub(super) fn at_hand(&self) -> Option<Lacking> {
        self.leg.as_ref().map(|leg| leg.of)
    }

    /// A key of a partition is noted. True if that partition is at hand.
    pub(super) fn note(&mut self, of: Lacking, note: &Note) -> bool {
        let Some(leg) = self.leg.as_mut().filter(|leg| leg.of == of) else { return false };
        leg.once_more = true;
        leg.settled.retain(|settled| settled != note);
        self.sent.values_mut().filter(|sent| sent.note == *note).for_each(|sent| sent.is_old = true);
        if leg.pass == Pass::Notes {
            leg.next.iter_mut().filter(|next| next.note == *note).for_each(|next| next.record = None);
        }
        true
    }

    /// A home has missed something of a partition that could not be noted.
    pub(super) fn passes_over(&mut self, of: Lacking) {
        if let Some(leg) = self.leg.as_mut().filter(|leg| leg.of == of) {
            leg.passed_over = true;
            leg.once_more = true;
        }
    }

    /// A home beside this one has missed something of a key.
    pub(super) fn hands_on_no_more(&mut self, of: Lacking, key: &Key) {
        if let Some(leg) = &mut self.leg
            && leg.of != of
            && leg.of == (Lacking { home: leg.of.home, ..of })
        {
            leg.apart.insert((of.home, key.clone()));
        }
    }

    /// Whether what it is brought goes on to homes beside it.
    pub(super) fn hands_on(&self) -> bool {
        self.window > 0 && self.leg.as_ref().is_none_or(|leg| leg.pass == Pass::Notes)
    }

    fn has_room_for(&self, bytes: usize) -> bool {
        let on_their_way: usize = self.sent.values().map(|sent| sent.bytes).sum();
        self.sent.is_empty() || self.sent.len() < ON_THEIR_WAY_MAX && on_their_way + bytes <= self.window as usize
    }
}

impl Hints {
    /// Offers a home what it has missed, if it is there. What it keeps no more is forgotten without asking.
    pub(super) fn begin(&mut self, cx: &mut Context<'_>, home: NodeId) {
        self.handoffs.insert(home, Handoff::new(cx.instant()));
        if cx.shared.cluster.names(home) && cx.shared.liveness.reachable(home) {
            cx.send(home, Body::Hint(HintMessage::Offer));
        }
        self.go_on(cx, home);
    }

    pub(super) fn granted(&mut self, cx: &mut Context<'_>, home: NodeId, bytes: u32) {
        let is_served = self.is_served_by_another(cx, home);
        let Some(handoff) = self.handoffs.get_mut(&home).filter(|handoff| handoff.window == 0) else { return };
        if is_served {
            self.handoffs.remove(&home);
            return cx.send(home, Body::Hint(HintMessage::Done));
        }
        (handoff.window, handoff.last) = (bytes.max(1), cx.instant());
        self.go_on(cx, home);
    }

    /// All that was noted of the partition at hand before it was is durable.
    pub(super) fn begun(&mut self, cx: &mut Context<'_>, home: NodeId, token: StoreToken, outcome: &StoreOutcome) {
        if self.waiting_leg(home, token).is_none() {
            return;
        }
        if is_durable(outcome) {
            self.weigh(cx, home);
            return self.go_on(cx, home);
        }
        // The disk is failing; whoever looks again later begins anew.
        self.handoffs.remove(&home);
    }

    /// Begins with the next partition of which a home lacks something.
    fn take_up(&mut self, cx: &mut Context<'_>, home: NodeId) {
        // One that its disk has lost is in nobody's way: the others come first.
        let behind = |of: &Lacking| self.refused.get(&home).is_some_and(|refused| of > refused);
        let open = || self.kept_for(home).filter(|(of, _)| !self.waits_for_comparison(of));
        let next = open().find(|(of, _)| behind(of));
        let next = next.or_else(|| self.first_of_fills(cx, home)).or_else(|| open().next());
        let Some((&of, &kept)) = next else { return self.drained(cx, home) };
        let is_void = cx.shared.cluster.replicas(of.group, of.partition).home(home).is_none();
        if !is_void && self.handoffs[&home].window == 0 {
            return;
        }
        let is_compared = !is_void && self.leaves_to_comparing(cx, of, kept);
        let handoff = self.handoffs.get_mut(&home).expect("seen above");
        handoff.leg = Some(Leg::of(of, kept, is_void, is_compared));
        // A scan shows what is durable, and what was noted just now may not be. Storage does one thing after the other: once this
        // is said again, whatever was noted before it is there.
        let mark = Step::Fact(Box::new(Fact::Hints { of, kept }));
        let token = self.apply(cx, Several::one(mark), Purpose::Begin { home });
        self.wait(home, token);
    }

    /// Does all that can be done now.
    pub(super) fn go_on(&mut self, cx: &mut Context<'_>, home: NodeId) {
        loop {
            let Some(handoff) = self.handoffs.get_mut(&home) else { return };
            let Some(leg) = &mut handoff.leg else { return self.take_up(cx, home) };
            if leg.waits.is_some() || leg.same.is_none() {
                return;
            }
            match leg.next.pop_front() {
                Some(Next { note, .. }) if leg.is_void => {
                    let of = leg.of;
                    leg.settled.push(note.clone());
                    self.pass_on(cx, of, &note);
                }
                Some(next @ Next { record: None, .. }) => {
                    let row = next.note.record(leg.of);
                    let token = cx.store(Owner::Hints, StoreOp::Read { row });
                    leg.waits = Some(token);
                    self.at_disk.insert(token, Purpose::Read { home, next });
                    return;
                }
                Some(Next { note, mut beside, record: Some(record) }) => {
                    let bytes = note.key.bytes().len() + record.encoded_bytes();
                    let of @ Lacking { group, partition, .. } = leg.of;
                    beside.retain(|&home| !leg.apart.contains(&(home, note.key.clone())));
                    if !handoff.has_room_for(bytes) {
                        let leg = handoff.leg.as_mut().expect("seen above");
                        return leg.next.push_front(Next { note, beside, record: Some(record) });
                    }
                    self.brought += 1;
                    let (number, key) = (self.brought, note.key.clone());
                    let epoch = cx.shared.cluster.partition_epoch(group, partition);
                    let route = self.handed_on.route(cx, &self.kept, (of, number), &note, beside);
                    handoff.sent.insert(number, Sent { note, bytes, is_old: false });
                    cx.send(home, Body::Hint(HintMessage::Bring { number, epoch, key, record, route }));
                }
                None if !leg.is_read => return self.read_on(cx, home),
                None if !handoff.sent.is_empty() => return,
                None => self.finish(cx, home),
            }
        }
    }

    /// A home keeps a partition no more, of which it has missed something: whoever does now may lack it.
    fn pass_on(&mut self, cx: &mut Context<'_>, of: Lacking, note: &Note) {
        if note.stands == Stands::AsHint {
            sometimes!(cx, "handoff: what was kept for a home goes to those of now");
            let replicas = cx.shared.cluster.replicas(of.group, of.partition);
            let homes: Vec<NodeId> = replicas.homes().map(|home| home.node).collect();
            self.keep_for(cx, (of.group, of.partition), &homes, note);
        }
    }

    /// Reads the next notes of the partition at hand, or the next records where all are needed.
    fn read_on(&mut self, cx: &mut Context<'_>, home: NodeId) {
        let leg = self.handoffs.get_mut(&home).and_then(|handoff| handoff.leg.as_mut()).expect("the caller saw it");
        let (range, after, bytes_max) = match leg.pass {
            Pass::Everything(stands) => (stands.range(leg.of), leg.after.clone(), SCAN_BYTES_MAX),
            Pass::Notes => {
                // Behind the home's number alone, with which the names of its notes begin.
                let first = || Bytes::copy_from_slice(&home.0.to_be_bytes());
                (leg.of.notes(), Some(leg.after.clone().unwrap_or_else(first)), NOTES_BYTES)
            }
        };
        let token = cx.store(Owner::Hints, StoreOp::Scan { range, after, bytes_max });
        leg.waits = Some(token);
        self.at_disk.insert(token, Purpose::Scan { home });
    }

    pub(super) fn scanned(&mut self, cx: &mut Context<'_>, home: NodeId, token: StoreToken, outcome: StoreOutcome) {
        let Some(leg) = self.waiting_leg(home, token) else { return };
        let StoreOutcome::Scanned { rows, resume, .. } = outcome else {
            sometimes!(cx, "handoff: what is kept cannot be read");
            // It is in the way of none of the others.
            let of = leg.of;
            self.refused.insert(home, of);
            drop(self.handoffs.remove(&home));
            return;
        };
        leg.is_read = resume.is_none();
        leg.after = resume;
        let same = leg.same.unwrap_or_default();
        for (name, value) in rows {
            match (leg.pass, value) {
                (Pass::Everything(Stands::AmongData), _) if has(&same, cx.shared.hashes.leaf(&name)) => {}
                (Pass::Everything(stands), RowValue::Record(record)) => {
                    let key = Key::new(name).expect("records are named by keys");
                    leg.next.push_back(Next { note: Note { stands, key }, beside: Vec::new(), record: Some(record) });
                }
                (_, value) => match Note::of_row(home, &name) {
                    Some(note) => {
                        let beside = if let RowValue::Bytes(names) = value { named(&names) } else { Vec::new() };
                        leg.next.push_back(Next { note, beside, record: None });
                    }
                    // Those for the next home.
                    None => {
                        leg.is_read = true;
                        break;
                    }
                },
            }
        }
        self.go_on(cx, home);
    }

    /// The partition at hand, if storage was asked for something; it has done it.
    fn waiting_leg(&mut self, home: NodeId, token: StoreToken) -> Option<&mut Leg> {
        let leg = self.handoffs.get_mut(&home)?.leg.as_mut()?;
        leg.waits.take_if(|waits| *waits == token).map(|_| leg)
    }

    /// The partition at hand goes on when storage has done this.
    fn wait(&mut self, home: NodeId, token: StoreToken) {
        let leg = self.handoffs.get_mut(&home).and_then(|handoff| handoff.leg.as_mut());
        leg.expect("the caller saw it").waits = Some(token);
    }

    pub(super) fn read(
        &mut self,
        cx: &mut Context<'_>,
        (home, next): (NodeId, Next),
        token: StoreToken,
        outcome: StoreOutcome,
    ) {
        let Some(leg) = self.waiting_leg(home, token) else { return };
        match outcome {
            StoreOutcome::Found { value: Some(RowValue::Record(record)) } => {
                leg.next.push_front(Next { record: Some(record), ..next });
            }
            // It is damaged here, or gone: there is nothing to bring.
            _ => {
                sometimes!(cx, "handoff: a noted record is not there");
                leg.settled.push(next.note);
            }
        }
        self.go_on(cx, home);
    }

    /// A home has durably taken what was brought.
    pub(super) fn taken(&mut self, cx: &mut Context<'_>, home: NodeId, number: u64) {
        self.taken_from_another(cx, home, number);
        let Some(handoff) = self.handoffs.get_mut(&home) else { return };
        let Some(Sent { note, is_old, .. }) = handoff.sent.remove(&number) else { return };
        handoff.last = cx.instant();
        cx.notice(HintNotice::Taken { home });
        sometimes!(cx, is_old, "handoff: a key is noted again while it is brought");
        let leg = handoff.leg.as_mut().expect("something of it was on its way");
        if !is_old && leg.pass == Pass::Notes {
            leg.settled.push(note);
        }
        if leg.settled.len() >= FORGET_TOGETHER {
            let of = leg.of;
            let settled = core::mem::take(&mut leg.settled);
            self.forget(cx, of, settled);
        }
        self.go_on(cx, home);
    }

    /// The home has all that was read for it of the partition at hand.
    fn finish(&mut self, cx: &mut Context<'_>, home: NodeId) {
        let handoff = self.handoffs.get_mut(&home).expect("the caller saw it");
        let mut leg = handoff.leg.take().expect("the caller saw it");
        let of = leg.of;
        self.forget(cx, of, core::mem::take(&mut leg.settled));
        match leg.pass {
            Pass::Everything(Stands::AmongData) => leg.begin(Pass::Everything(Stands::AsHint)),
            Pass::Everything(Stands::AsHint) if leg.passed_over => {
                sometimes!(cx, "handoff: everything has to be brought once more");
                return;
            }
            Pass::Everything(Stands::AsHint) => {
                sometimes!(cx, "handoff: a home has got everything of a partition");
                // What was noted before and since is still to be looked at.
                let kept = self.kept.get_mut(&of).expect("it is being brought");
                kept.everything = false;
                let mark = Step::Fact(Box::new(Fact::Hints { of, kept: *kept }));
                self.apply(cx, Several::one(mark), Purpose::Tidy(of));
                leg.begin(Pass::Notes);
            }
            Pass::Notes if leg.once_more => {
                sometimes!(cx, "handoff: a partition is gone through once more");
                return;
            }
            Pass::Notes if leg.is_compared => {
                // Where a copy has begun anew meanwhile nobody compares it, and all of it has to be brought.
                if cx.shared.cluster.replicas(of.group, of.partition).are_compared(cx.shared.me, home) {
                    sometimes!(cx, "handoff: comparing has to find what else a home lacks");
                    self.compared.insert(of, Comparison::Waits(cx.instant()));
                    self.to_compare.insert(home);
                }
                return;
            }
            Pass::Notes if self.may_clear(cx, of) && leg.clears != Some(None) => {
                let after = leg.clears.take().flatten();
                let range = Stands::AsHint.range(of);
                let step = Step::DeleteRange { range, after, bytes_max: SCAN_BYTES_MAX };
                leg.waits = Some(self.apply(cx, Several::one(step), Purpose::Clear { home }));
            }
            Pass::Notes => {
                self.lacks_nothing(cx, of);
                if leg.is_void {
                    self.fills.remove(&of);
                }
                return self.has_all(cx, of);
            }
        }
        self.handoffs.get_mut(&home).expect("seen above").leg = Some(leg);
    }

    /// Whether nobody needs what this node keeps of a partition in the place of its homes, once this home has it.
    fn may_clear(&self, cx: &Context<'_>, of: Lacking) -> bool {
        !is_home(cx, of) && self.beside(of).is_none()
    }

    /// Another home for which something of the same partition is kept.
    fn beside(&self, of: Lacking) -> Option<Lacking> {
        self.kept.keys().copied().find(|other| *other != of && *other == Lacking { home: other.home, ..of })
    }

    /// A part of what was kept is gone.
    pub(super) fn cleared(&mut self, cx: &mut Context<'_>, home: NodeId, token: StoreToken, outcome: StoreOutcome) {
        let Some(leg) = self.waiting_leg(home, token) else { return };
        let (of, is_full) = (leg.of, matches!(outcome, StoreOutcome::Failed { error: StoreError::Full }));
        let resume = match outcome {
            StoreOutcome::Applied { done: Several { first: Done::Cleared { resume }, .. }, .. } => resume,
            _ => None,
        };
        leg.clears = Some(resume);
        if is_full {
            self.tidy_later(cx, of);
        }
        self.go_on(cx, home);
    }

    /// Takes away notes that have done their work.
    fn forget(&mut self, cx: &mut Context<'_>, of: Lacking, settled: Vec<Note>) {
        let (mut steps, mut bytes) = (Vec::new(), 0);
        for note in settled {
            let more = NOTE_BYTES + note.key.bytes().len();
            self.room.give_back(of, more);
            if bytes + more > cx.shared.config.record_bytes_max as usize {
                bytes = 0;
                if let Some(steps) = Several::of(core::mem::take(&mut steps)) {
                    self.apply(cx, steps, Purpose::Tidy(of));
                }
            }
            bytes += more;
            steps.push(Step::Delete { row: note.row(of) });
        }
        if let Some(steps) = Several::of(steps) {
            self.apply(cx, steps, Purpose::Tidy(of));
        }
    }

    pub(super) fn apply(&mut self, cx: &mut Context<'_>, steps: Several<Step>, purpose: Purpose) -> StoreToken {
        let token = cx.store(Owner::Hints, StoreOp::Apply { steps });
        self.at_disk.insert(token, purpose);
        token
    }

    /// Nothing of a partition is kept for a home any more.
    pub(super) fn lacks_nothing(&mut self, cx: &mut Context<'_>, of: Lacking) {
        self.kept.remove(&of);
        self.compared.remove(&of);
        let heir = if is_home(cx, of) { None } else { self.beside(of) };
        let mut more = Vec::new();
        self.room.free(of, heir, !self.is_kept_for(of.home), &mut more);
        self.apply(cx, Several { first: Step::Delete { row: of.mark() }, more }, Purpose::Tidy(of));
    }

    fn drained(&mut self, cx: &mut Context<'_>, home: NodeId) {
        let handoff = self.handoffs.remove(&home).expect("the caller saw it");
        self.refused.remove(&home);
        if !self.is_kept_for(home) {
            cx.notice(HintNotice::Drained { home });
        }
        if handoff.window > 0 {
            cx.send(home, Body::Hint(HintMessage::Done));
        }
    }
}

/// Whether this node keeps the partition itself.
fn is_home(cx: &Context<'_>, of: Lacking) -> bool {
    cx.shared.cluster.replicas(of.group, of.partition).home(cx.shared.me).is_some()
}

impl Stands {
    /// Where such records of a partition stand.
    fn range(self, Lacking { group, partition, .. }: Lacking) -> RowRange {
        RowRange { kind: self.kind(), group, partition }
    }
}

marks! {
    "handoff: a home has got everything of a partition",
    "handoff: a key is noted again while it is brought",
    "handoff: a noted record is not there",
    "handoff: a partition is gone through once more",
    "handoff: comparing has to find what else a home lacks",
    "handoff: everything has to be brought once more",
    "handoff: what is kept cannot be read",
    "handoff: what was kept for a home goes to those of now",
}
