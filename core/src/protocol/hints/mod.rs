//! Hinted handoff: what a home has missed is brought to it once it is back, without anybody reading.
//!
//! A neighbour who takes in the post. A write is done once enough homes hold it; whoever was away then lacks it. One of the
//! homes that hold it notes the key for each that does not, and when that one is there again it brings what it holds of
//! the noted keys by then: of many writes to a key the newest goes, once. Only the key is noted, since the record stands
//! here among the data.
//!
//! | file    | what it does                                                          |
//! |---------|-----------------------------------------------------------------------|
//! | mod     | what is noted for whom, and when it is looked whether he is back      |
//! | handoff | bringing it to one home: partition by partition, as fast as it grants |
//! | leg     | one partition of that                                                 |
//! | neighbours | one home of another region is brought it for all of them           |
//! | compared | homes that have missed more than was noted                           |
//! | intake  | taking it: from few at a time                                         |
//! | room    | how much is kept for whom, and for how long                           |
//! | weighing | what a home has already that is to have everything is left out      |
//!
//! Where too few homes can be reached, other members may stand in for them (`coordinator/sloppy.rs`): such a one keeps the
//! record itself, as a hint, with a note for each home that lacks it. It may be the only one who has it, so it is refused
//! where it has no room, and never dropped before the homes have it.
//!
//! Notes are rows, and so is the list of homes and partitions for which there are any, so a restart forgets nothing. A note
//! goes when its home has what was brought for it on its disk.
//!
//! There is room for so many, and none for a home that stays away for hours. Of a partition whose notes have no room it is noted that
//! its home may lack anything. Once that is back, what was noted is brought, and then the two compare their copies until they are
//! the same ([`crate::repair`]): a home that was away for a day is not sent what it has had for a year. Only where copies are not
//! compared it is brought everything.
//!
//! Where this ends: a coordinator that dies, or whose word to a home is lost, has noted nothing. Hints are the quick way and
//! not the only one: homes compare what they hold ([`crate::repair`]), and reads repair what they meet.
//!
//! State: the list, those that are being brought something, those that are being compared, those that bring us something, and what
//! is at the disk.
//!
//! Source: DeCandia et al., *Dynamo* (SOSP 2007), section 4.6.

mod handoff;
mod leaf_filter;
mod overflow;
mod quota;
mod receiver;
mod region_fanout;
mod transfer;

use crate::cluster::{PartitionConfig, Place};
use crate::io::effect::HintNotice;
use crate::io::message::{Body, HintMessage, ReplicaRequest};
use crate::io::storage_op::{DurableState, Fact, Kept, Lacking, Step, StoreError, StoreOp, StoreOutcome};
use crate::io::timers::HintTimer;
use crate::protocol::replica::Admitted;
use crate::state::context::{Context, Held, NodeState};
use crate::types::coverage::{Marks, marks, sometimes};
use crate::types::id::{Boot, Epoch, GroupId, Key, NodeId, Owner, PartitionId, StoreToken};
use crate::types::non_empty::Several;
use crate::types::row::{Row, RowKind, RowRange};
use crate::types::time::Duration;
use crate::types::version::Hlc;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::{BufMut, Bytes, BytesMut};
use handoff::Handoff;
use overflow::Comparison;
use quota::Room;
use receiver::Intake;
use region_fanout::Brought;
use region_fanout::HandedOn;
use serde::{Deserialize, Serialize};
use transfer::Next;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Hints {
    kept: BTreeMap<Lacking, Kept>,
    room: Room,
    /// Those that may lack anything, and are there again.
    compared: BTreeMap<Lacking, Comparison>,
    to_compare: BTreeSet<NodeId>,
    /// Homes that are there again and are brought what they have missed.
    handoffs: BTreeMap<NodeId, Handoff>,
    /// The partition that a home did not take in, or that cannot be read here, the last time that it was brought something.
    refused: BTreeMap<NodeId, Lacking>,
    /// Of these a full disk has kept what was to go: they are gone through once more.
    untidy: BTreeSet<Lacking>,
    /// Counts what was brought to anybody; each boot begins elsewhere.
    brought: u64,
    handed_on: HandedOn,
    intake: Intake,
    at_disk: BTreeMap<StoreToken, Purpose>,
    /// Copies that have just begun, by the epochs that made them, and whether they were brought all that is here.
    fills: BTreeMap<Lacking, (Epoch, bool)>,
}

/// What somebody has said that concerns others.
pub(crate) enum Heard {
    Nothing,
    /// The homes of a partition are others now.
    Moved(PartitionConfig),
    /// This node's copy of a partition, made by that epoch, has all that the speaker held.
    Filled((GroupId, PartitionId), Epoch),
}

/// What follows when storage has done something.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Purpose {
    /// It was noted that a home lacks something of a partition.
    Keep(Lacking),
    /// Notes of that were taken away, or the list was brought up to date.
    Tidy(Lacking),
    /// All that was noted so far for a home of one partition.
    Begin { home: NodeId },
    /// The next notes, or records, for a home.
    Scan { home: NodeId },
    /// A record that a home has missed.
    Read { home: NodeId, next: Next },
    /// What was kept in the place of homes is taken away.
    Clear { home: NodeId },
    /// What another node has brought, or had handed on.
    Take { from: NodeId, number: u64, bytes: usize },
}

/// That a home has missed something of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Note {
    stands: Stands,
    key: Key,
}

/// Where the record stands that is to be brought.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Stands {
    /// This node is a home.
    AmongData,
    /// It keeps the record in the place of one.
    AsHint,
}

/// A note takes so much beside its key.
const NOTE_BYTES: usize = 32;

impl Hints {
    pub(crate) fn recover(durable: &DurableState, boot: Boot) -> Self {
        // What a home signs for late was brought in an earlier boot.
        let brought = boot.0 << 20;
        Self { kept: durable.hints.clone(), room: Room::recover(durable), brought, ..Self::default() }
    }

    /// What concerns others is returned.
    pub(crate) fn on_message(&mut self, cx: &mut Context<'_>, from: NodeId, message: HintMessage) -> Heard {
        match message {
            HintMessage::Keep { key, homes } => self.keep(cx, &key, &homes),
            HintMessage::Offer => self.intake.offered(cx, from),
            HintMessage::Bring { number, epoch, key, record, route } => {
                self.brought(cx, from, number, Brought { epoch, key, record }, route);
            }
            HintMessage::Done => self.intake.done(cx, from),
            HintMessage::Weigh { of } => {
                if self.intake.is_heard(cx, from) {
                    leaf_filter::tell(cx, from, of);
                }
            }
            HintMessage::Weighed { of, leaves, sums } => self.weighed(cx, from, of, leaves, &sums),
            HintMessage::Grant { bytes } => self.granted(cx, from, bytes),
            HintMessage::Taken { number } => self.taken(cx, from, number),
            HintMessage::Moved { config } => return Heard::Moved(config),
            HintMessage::Fill { group, partition, life } => {
                self.fill(cx, Lacking { home: from, group, partition }, life)
            }
            HintMessage::Filled { group, partition, life } => return Heard::Filled((group, partition), life),
        }
        Heard::Nothing
    }

    /// A home has a new copy of a partition: it is brought all that stands here.
    fn fill(&mut self, cx: &mut Context<'_>, of: Lacking, life: Epoch) {
        let Lacking { home, group, partition } = of;
        if !cx.shared.cluster.could_name(group, partition) {
            return;
        }
        let replicas = cx.shared.cluster.replicas(group, partition);
        let is_its = replicas.is_filled_later(home) && replicas.home(home).is_some_and(|home| home.life == life);
        if !is_its || replicas.home(cx.shared.me).is_none() || replicas.is_filled_later(cx.shared.me) {
            return;
        }
        match self.fills.get(&of) {
            Some((known, true)) if *known == life => return self.say_filled(cx, of, life),
            Some((known, false)) if *known == life => return,
            Some(_) | None => {}
        }
        self.fills.insert(of, (life, false));
        let kept = self.kept.entry(of).or_default();
        kept.everything = true;
        let kept = *kept;
        let token = cx.persist(Owner::Hints, Fact::Hints { of, kept });
        self.at_disk.insert(token, Purpose::Keep(of));
        // What an earlier copy was brought says nothing of this one.
        if self.handoffs.get(&home).is_some_and(|handoff| handoff.at_hand() == Some(of)) {
            self.handoffs.remove(&home);
        }
        if !self.handoffs.contains_key(&home) {
            self.begin(cx, home);
        }
        self.look_later(cx);
    }

    /// All that was kept for a home of a partition is there.
    fn has_all(&mut self, cx: &mut Context<'_>, of: Lacking) {
        if let Some((life, is_full)) = self.fills.get_mut(&of).filter(|(_, is_full)| !is_full) {
            *is_full = true;
            let life = *life;
            self.say_filled(cx, of, life);
        }
    }

    fn say_filled(&self, cx: &mut Context<'_>, Lacking { home, group, partition }: Lacking, life: Epoch) {
        cx.send(home, Body::Hint(HintMessage::Filled { group, partition, life }));
    }

    /// Some of what was noted here of these partitions may be lost: whoever waits for some of it may lack anything. Returns what says
    /// so.
    pub(crate) fn have_holes(&mut self, partitions: &[(GroupId, PartitionId)]) -> Vec<Step> {
        let mut steps = Vec::new();
        let kept = self.kept.iter_mut().filter(|(of, _)| partitions.contains(&(of.group, of.partition)));
        for (&of, kept) in kept {
            kept.everything = true;
            steps.push(Step::Fact(Box::new(Fact::Hints { of, kept: *kept })));
            self.handoffs.get_mut(&of.home).into_iter().for_each(|handoff| handoff.passes_over(of));
        }
        steps
    }

    /// Partitions have other homes now. Where this node stood in for those before, whoever is new may lack all that it keeps.
    pub(crate) fn on_reconfigured(&mut self, cx: &mut Context<'_>, partitions: &BTreeSet<(GroupId, PartitionId)>) {
        self.compared.retain(|of, _| !partitions.contains(&(of.group, of.partition)));
        for &(group, partition) in partitions {
            let replicas = cx.shared.cluster.replicas(group, partition);
            self.fills.retain(|of, (life, _)| {
                let is_its = || {
                    replicas.is_filled_later(of.home) && replicas.home(of.home).is_some_and(|home| home.life == *life)
                };
                (of.group, of.partition) != (group, partition) || is_its()
            });
            let is_there =
                |(of, kept): (&Lacking, &Kept)| kept.stands_in && (of.group, of.partition) == (group, partition);
            if !self.kept.iter().any(is_there) {
                continue;
            }
            sometimes!(cx, "hints: a partition moves for whose homes this node stood in");
            let replicas = cx.shared.cluster.replicas(group, partition);
            let all = replicas.homes().map(|home| Lacking { home: home.node, group, partition });
            let new: Vec<Lacking> = all.filter(|of| !self.kept.contains_key(of)).collect();
            for of in new {
                let kept = Kept { everything: true, stands_in: true };
                self.kept.insert(of, kept);
                let token = cx.persist(Owner::Hints, Fact::Hints { of, kept });
                self.at_disk.insert(token, Purpose::Keep(of));
            }
            self.look_later(cx);
        }
    }

    /// Some homes of a key may lack what this one holds of it.
    fn keep(&mut self, cx: &mut Context<'_>, key: &Key, homes: &[NodeId]) {
        let Some(Place { group, partition, .. }) = cx.shared.cluster.place(key) else { return };
        let replicas = cx.shared.cluster.replicas(group, partition);
        if replicas.home(cx.shared.me).is_none() {
            return sometimes!(cx, "hints: asked to keep what is not here");
        }
        let me = cx.shared.me;
        let homes = homes.iter().copied().filter(|&home| home != me && replicas.home(home).is_some());
        let homes: Vec<NodeId> = homes.collect();
        let note = Note { stands: Stands::AmongData, key: key.clone() };
        self.keep_for(cx, (group, partition), &homes, &note);
        self.look_later(cx);
    }

    /// What else has to be done in the same step as what this node was asked for; absent where there is no room for it.
    pub(crate) fn hold(&mut self, cx: &mut Context<'_>, asked: &Admitted) -> Option<Vec<Step>> {
        match &asked.asked {
            ReplicaRequest::Store { key, record, keep_for, .. } if !keep_for.is_empty() => {
                let (key, homes) = (key.clone(), keep_for.clone());
                self.stand_in(cx, &Held { place: asked.place, key, bytes: record.value_bytes(), homes })
            }
            ReplicaRequest::Store { .. } | ReplicaRequest::Query { .. } => Some(Vec::new()),
        }
    }

    /// This node may store a record in the place of homes. Returns the notes that have to be made in the same step, so that
    /// none is kept of which nobody knows for whom; absent where there is no room, or this node leaves and takes nothing more.
    pub(crate) fn stand_in(&mut self, cx: &mut Context<'_>, held: &Held) -> Option<Vec<Step>> {
        let Held { place: (group, partition), key, bytes, homes } = held;
        let &first = homes.first().expect("it stands in for somebody");
        let notes = homes.len() * (NOTE_BYTES + key.bytes().len());
        let config = &cx.shared.config;
        if cx.shared.cluster.is_leaving(cx.shared.me) {
            // Whoever asks has not heard of that yet.
            return None;
        }
        let bytes = key.bytes().len() + bytes;
        let has_room = homes.iter().all(|&home| self.room.has(config, home, notes + bytes));
        if !has_room || notes > config.record_bytes_max as usize {
            sometimes!(cx, "hints: no room to stand in for a home");
            return None;
        }
        let note = Note { stands: Stands::AsHint, key: key.clone() };
        let of = |home| Lacking { home, group: *group, partition: *partition };
        let mut steps = Vec::new();
        for of in homes.iter().copied().map(of) {
            self.note(cx, of, &note, homes, &mut steps);
            // Said each time: what was said before may not have become durable.
            let kept = self.kept.get_mut(&of).expect("just noted");
            kept.stands_in = true;
            steps.push(Step::Fact(Box::new(Fact::Hints { of, kept: *kept })));
        }
        self.room.take(of(first), bytes, cx.now.wall, &mut steps);
        self.look_later(cx);
        Some(steps)
    }

    fn keep_for(&mut self, cx: &mut Context<'_>, place: (GroupId, PartitionId), homes: &[NodeId], note: &Note) {
        for of in homes.iter().map(|&home| Lacking { home, group: place.0, partition: place.1 }) {
            let known = self.kept.get(&of).copied();
            let mut steps = Vec::new();
            self.note(cx, of, note, homes, &mut steps);
            let kept = self.kept[&of];
            steps.extend((known != Some(kept)).then(|| Step::Fact(Box::new(Fact::Hints { of, kept }))));
            if let Some(steps) = Several::of(steps) {
                let token = cx.store(Owner::Hints, StoreOp::Apply { steps });
                self.at_disk.insert(token, Purpose::Keep(of));
            }
        }
    }

    /// Remembers that a home has missed something, as all of `homes` have. Adds what makes it durable by key, if it is noted so.
    fn note(&mut self, cx: &mut Context<'_>, of: Lacking, note: &Note, homes: &[NodeId], steps: &mut Vec<Step>) {
        self.handed_on.missed_again(of.home, &note.key);
        self.handoffs.values_mut().for_each(|handoff| handoff.hands_on_no_more(of, &note.key));
        let at_work = self.handoffs.get_mut(&of.home).is_some_and(|handoff| handoff.note(of, note));
        let is_there = self.compare_again(of) || at_work;
        if self.kept.get(&of).is_some_and(|kept| kept.everything) && !is_there {
            return sometimes!(cx, "hints: one more for a home that may lack anything");
        }
        let more = NOTE_BYTES + note.key.bytes().len();
        let is_late = !is_there && self.is_late(cx, of, note);
        if is_late || !self.room.has(&cx.shared.config, of.home, more) {
            return self.pass_over(cx, of, is_late);
        }
        let kept = self.kept.entry(of).or_default();
        kept.stands_in |= note.stands == Stands::AsHint;
        cx.notice(HintNotice::Kept { home: of.home });
        self.room.take(of, more, cx.now.wall, steps);
        steps.push(Step::Put { row: note.row(of), value: region_fanout::beside(cx, of.home, homes) });
    }

    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        let purpose = self.at_disk.remove(&token).expect("storage ends what was asked for, once");
        match (purpose, outcome) {
            (Purpose::Keep(of), StoreOutcome::Failed { .. }) => self.not_noted(cx, of),
            (Purpose::Tidy(of), StoreOutcome::Failed { error: StoreError::Full }) => self.tidy_later(cx, of),
            (Purpose::Keep(_) | Purpose::Tidy(_), _) => {}
            (Purpose::Begin { home }, outcome) => self.begun(cx, home, token, &outcome),
            (Purpose::Scan { home }, outcome) => self.scanned(cx, home, token, outcome),
            (Purpose::Read { home, next }, outcome) => self.read(cx, (home, next), token, outcome),
            (Purpose::Clear { home }, outcome) => self.cleared(cx, home, token, outcome),
            (Purpose::Take { from, number, .. }, StoreOutcome::Applied { .. }) => {
                self.intake.stored(cx, Some((from, number)));
            }
            (Purpose::Take { .. }, _) => {
                sometimes!(cx, "hints: what was brought could not be stored");
                self.intake.stored(cx, None);
            }
        }
    }

    /// Not at once: the disk would refuse it again, as fast as it is asked.
    fn tidy_later(&mut self, cx: &mut Context<'_>, of: Lacking) {
        self.untidy.insert(of);
        self.look_later(cx);
    }

    fn kept_for(&self, home: NodeId) -> impl Iterator<Item = (&Lacking, &Kept)> {
        self.kept.range(Lacking::first_of(home)..).take_while(move |(of, _)| of.home == home)
    }

    fn is_kept_for(&self, home: NodeId) -> bool {
        self.kept_for(home).next().is_some()
    }

    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, timer: HintTimer, counts: bool) {
        match timer {
            HintTimer::Look => self.look(cx, counts),
            HintTimer::Answer => self.intake.answer(cx),
        }
    }

    /// Is somebody back who has missed something? A node that does not count yet says nothing.
    fn look(&mut self, cx: &mut Context<'_>, counts: bool) {
        let patience = cx.shared.config.request_timeout;
        let now = cx.instant();
        self.handed_on.give_up(now);
        let Self { handoffs, refused, .. } = self;
        handoffs.retain(|&home, handoff| {
            let is_stuck = handoff.is_stuck(now, patience);
            refused.extend(handoff.at_hand().filter(|_| is_stuck).map(|of| (home, of)));
            !is_stuck
        });
        let done: Vec<Lacking> = self.untidy.iter().copied().filter(|of| !self.kept.contains_key(of)).collect();
        for of in done {
            self.untidy.remove(&of);
            self.kept.insert(of, Kept::default());
        }
        let mut after = None;
        while let Some(home) = self.next_home(after).filter(|_| counts) {
            after = Some(home);
            let has_some = self.kept_for(home).any(|(of, _)| !self.waits_for_comparison(of));
            if has_some && !self.handoffs.contains_key(&home) && !self.is_served_by_another(cx, home) {
                self.begin(cx, home);
            }
        }
        self.look_later(cx);
    }

    fn next_home(&self, after: Option<NodeId>) -> Option<NodeId> {
        let from = Lacking::first_of(after.map_or(NodeId(0), |home| NodeId(home.0.saturating_add(1))));
        self.kept.range(from..).next().map(|(of, _)| of.home).filter(|&home| Some(home) != after)
    }

    /// Homes do not all begin in the same moment to bring something to one that has just come back.
    fn look_later(&self, cx: &mut Context<'_>) {
        let has_work = !self.kept.is_empty() || !self.untidy.is_empty();
        if has_work && !cx.shared.timers.is_set(HintTimer::Look) {
            let wait = cx.shared.config.request_timeout.as_micros();
            let wait = Duration::from_micros(wait / 2 + cx.draw() % wait);
            let at = cx.instant() + wait;
            cx.shared.timers.set(HintTimer::Look, at);
        }
    }

    /// Whether something of a partition is still to be brought to somebody.
    pub(crate) fn keeps_of(&self, place: (GroupId, PartitionId)) -> bool {
        self.kept.keys().any(|of| (of.group, of.partition) == place)
    }

    /// Whether records are kept here in the place of homes.
    pub(crate) fn stands_in_for_some(&self) -> bool {
        self.kept.values().any(|kept| kept.stands_in)
    }

    /// Bytes of what is kept, and since when the home waits that has waited longest.
    pub(crate) fn room(&self) -> (usize, Option<Hlc>) {
        (self.room.bytes(), self.room.oldest())
    }

    /// Homes for which something is kept here, and of how many partitions.
    pub(crate) fn waiting(&self) -> BTreeMap<NodeId, usize> {
        let mut waiting = BTreeMap::new();
        self.kept.keys().for_each(|of| *waiting.entry(of.home).or_default() += 1);
        waiting
    }

    pub(crate) fn invariants(&self, shared: &NodeState) {
        assert!(self.kept.is_empty() || shared.timers.is_set(HintTimer::Look), "whoever is back will be seen");
        self.intake.invariants(shared);
    }
}

impl Lacking {
    /// Before everything that a home may lack.
    fn first_of(home: NodeId) -> Self {
        Self { home, group: GroupId(0), partition: PartitionId(0) }
    }

    fn notes(self) -> RowRange {
        RowRange { kind: RowKind::Missed, group: self.group, partition: self.partition }
    }

    fn mark(self) -> Row {
        Fact::Hints { of: self, kept: Kept::default() }.row()
    }
}

impl Stands {
    fn kind(self) -> RowKind {
        match self {
            Self::AmongData => RowKind::Data,
            Self::AsHint => RowKind::Hint,
        }
    }
}

impl Note {
    /// The row of the record that is to be brought.
    fn record(&self, Lacking { group, partition, .. }: Lacking) -> Row {
        RowRange { kind: self.stands.kind(), group, partition }.row(self.key.bytes().clone())
    }

    /// The row that says so. Those for one home stand together: its number, the kind of the record, the key.
    fn row(&self, of: Lacking) -> Row {
        let mut name = BytesMut::with_capacity(5 + self.key.bytes().len());
        name.put_u32(of.home.0);
        name.put_u8(self.stands.kind() as u8);
        name.put_slice(self.key.bytes());
        of.notes().row(name.freeze())
    }

    /// The note of a row; `None` for that of another home.
    fn of_row(home: NodeId, name: &Bytes) -> Option<Self> {
        let (head, key) = name.split_at_checked(5)?;
        let stands = if head[4] == RowKind::Hint as u8 { Stands::AsHint } else { Stands::AmongData };
        let key = Key::new(name.slice(name.len() - key.len()..)).ok()?;
        (head[..4] == home.0.to_be_bytes()).then_some(Self { stands, key })
    }
}

/// Which home has missed something of a key, as the name of a row of [`RowKind::Missed`] says; absent where that is about another
/// key. For a host that is asked.
pub fn who_missed(name: &[u8], key: &[u8]) -> Option<NodeId> {
    let (home, about) = name.split_first_chunk::<4>()?;
    (about.get(1..)? == key).then(|| NodeId(u32::from_be_bytes(*home)))
}

marks! {
    "hints: a partition moves for whose homes this node stood in",
    "hints: asked to keep what is not here",
    "hints: no room to stand in for a home",
    "hints: one more for a home that may lack anything",
    "hints: what was brought could not be stored",
}

/// The tables of marks of this folder.
pub(crate) const TABLES: &[&Marks] =
    &[&MARKS, &overflow::MARKS, &handoff::MARKS, &receiver::MARKS, &region_fanout::MARKS, &leaf_filter::MARKS];
