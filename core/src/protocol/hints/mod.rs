//! Hinted handoff: replays missed writes to a replica when it becomes reachable again, without waiting for a read.
//!
//! A write completes once a quorum has it, so a replica that was down misses it. One replica that has the write records
//! a *key-only hint* for each that does not. When the target returns, the holder sends its current record of each
//! hinted key, so a key is sent once however often it was written. The hint needs no value, because the record is in
//! the holder's own data.
//!
//! | file | contents |
//! |---|---|
//! | mod | recording of hints, and the check for targets that have returned |
//! | handoff | replay to one target, partition by partition, at the rate that it grants |
//! | transfer | replay of one partition |
//! | region_fanout | one replica in a remote region receives a write for all of them |
//! | overflow | targets that missed more than their hints record |
//! | receiver | the receiving side, which admits few senders at a time |
//! | quota | limits on the size and age of hints |
//! | leaf_filter | skipping of matching Merkle leaves in a full transfer |
//!
//! With sloppy quorums, a fallback replica stores the record itself, with a hint for each replica that lacks it. That
//! may be the only copy, so the write is rejected if there is no space, and the record is never dropped before the
//! replicas have it.
//!
//! Hints are rows, as is the list of targets and partitions that have any, so they survive a restart. A hint is deleted
//! once its target has durably stored the replayed record.
//!
//! Hint storage is bounded in size, and no hints are added for a replica that has been down for hours. When a hint is
//! refused, its partition is marked as overflowed: the target may lack anything. On its return, the recorded hints are
//! replayed and anti-entropy then runs until the two copies are equal, so the target is not sent data that it already
//! has. The whole partition is sent only where anti-entropy does not apply.
//!
//! Limits: if a coordinator crashes, or its request to the hint holder is lost, no hint is recorded. Anti-entropy and
//! read repair cover those cases.
//!
//! State: the backlog list, the outgoing replays, the pending comparisons, the incoming replays and the storage
//! operations in flight.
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
    /// Overflowed targets that are reachable again.
    compared: BTreeMap<Lacking, Comparison>,
    to_compare: BTreeSet<NodeId>,
    /// The replays in progress, by target replica.
    handoffs: BTreeMap<NodeId, Handoff>,
    /// For each replica, the partition at which its last replay stopped, because the replica did not accept it or it is
    /// unreadable here.
    refused: BTreeMap<NodeId, Lacking>,
    /// Targets whose hints could not be deleted because the disk was full. They are processed again.
    untidy: BTreeSet<Lacking>,
    /// Sequence number of replayed records, across all targets. Each boot starts at a different offset.
    brought: u64,
    handed_on: HandedOn,
    intake: Intake,
    at_disk: BTreeMap<StoreToken, Purpose>,
    /// Replicas being rebuilt from this node: the generation of each, and whether it has been sent all local data.
    fills: BTreeMap<Lacking, (Epoch, bool)>,
}

/// Information in a hint message that other protocols need.
pub(crate) enum Heard {
    Nothing,
    /// The partition has a newer configuration.
    Moved(PartitionConfig),
    /// The sender has streamed all its data to this node's replica of the partition, of the given generation.
    Filled((GroupId, PartitionId), Epoch),
}

/// The purpose of a storage operation in flight.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Purpose {
    /// Recording hints for a target.
    Keep(Lacking),
    /// Deleting a target's hints, or updating the backlog list.
    Tidy(Lacking),
    /// Starting the replay of one partition to a replica, covering the hints recorded so far.
    Begin { home: NodeId },
    /// Scanning the next hints or records for a replica.
    Scan { home: NodeId },
    /// Reading a record that a replica missed.
    Read { home: NodeId, next: Next },
    /// Deleting records that were held as a fallback.
    Clear { home: NodeId },
    /// Storing a record that another node replayed, directly or through a relay.
    Take { from: NodeId, number: u64, bytes: usize },
}

/// A key-only hint: a replica has missed a write to this key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Note {
    stands: Stands,
    key: Key,
}

/// The location of the record to replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Stands {
    /// In the data rows: this node is a replica.
    AmongData,
    /// In the hint rows: this node is a fallback.
    AsHint,
}

/// Size of a hint, excluding its key.
const NOTE_BYTES: usize = 32;

impl Hints {
    pub(crate) fn recover(durable: &DurableState, boot: Boot) -> Self {
        // Start from a per-boot offset, so that a late ack for an earlier boot matches nothing.
        let brought = boot.0 << 20;
        Self { kept: durable.hints.clone(), room: Room::recover(durable), brought, ..Self::default() }
    }

    /// Handles a hint message and returns what other protocols need to know of it.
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

    /// Handles a rebuild request: sends the replica all local data of the partition.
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
        // The progress of a transfer to an earlier generation does not apply to this one.
        if self.handoffs.get(&home).is_some_and(|handoff| handoff.at_hand() == Some(of)) {
            self.handoffs.remove(&home);
        }
        if !self.handoffs.contains_key(&home) {
            self.begin(cx, home);
        }
        self.look_later(cx);
    }

    /// Completes a pending rebuild request, now that the target has everything held for it.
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

    /// Marks the backlogs of these partitions as overflowed, because some of their hints may have been lost. Returns
    /// the steps that persist this.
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

    /// Handles changed replica sets. If this node holds fallback records for a partition, its new replicas may lack all
    /// of them.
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
            sometimes!(cx, "hints: a partition moves while this node holds fallback records for it");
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

    /// Records hints for replicas that may lack this node's record of a key.
    fn keep(&mut self, cx: &mut Context<'_>, key: &Key, homes: &[NodeId]) {
        let Some(Place { group, partition, .. }) = cx.shared.cluster.place(key) else { return };
        let replicas = cx.shared.cluster.replicas(group, partition);
        if replicas.home(cx.shared.me).is_none() {
            return sometimes!(cx, "hints: a non-replica is asked to hold a hint");
        }
        let me = cx.shared.me;
        let homes = homes.iter().copied().filter(|&home| home != me && replicas.home(home).is_some());
        let homes: Vec<NodeId> = homes.collect();
        let note = Note { stands: Stands::AmongData, key: key.clone() };
        self.keep_for(cx, (group, partition), &homes, &note);
        self.look_later(cx);
    }

    /// Returns the hint steps to apply atomically with a replica request, or `None` if there is no space for them.
    pub(crate) fn hold(&mut self, cx: &mut Context<'_>, asked: &Admitted) -> Option<Vec<Step>> {
        match &asked.asked {
            ReplicaRequest::Store { key, record, keep_for, .. } if !keep_for.is_empty() => {
                let (key, homes) = (key.clone(), keep_for.clone());
                self.stand_in(cx, &Held { place: asked.place, key, bytes: record.value_bytes(), homes })
            }
            ReplicaRequest::Store { .. } | ReplicaRequest::Query { .. } => Some(Vec::new()),
        }
    }

    /// Accepts a record as a fallback. Returns the hint steps to apply atomically with it, so that no record is stored
    /// without its targets. Returns `None` if there is no space or this node is leaving.
    pub(crate) fn stand_in(&mut self, cx: &mut Context<'_>, held: &Held) -> Option<Vec<Step>> {
        let Held { place: (group, partition), key, bytes, homes } = held;
        let &first = homes.first().expect("a fallback record has at least one target");
        let notes = homes.len() * (NOTE_BYTES + key.bytes().len());
        let config = &cx.shared.config;
        if cx.shared.cluster.is_leaving(cx.shared.me) {
            // The coordinator does not know yet that this node is leaving.
            return None;
        }
        let bytes = key.bytes().len() + bytes;
        let has_room = homes.iter().all(|&home| self.room.has(config, home, notes + bytes));
        if !has_room || notes > config.record_bytes_max as usize {
            sometimes!(cx, "hints: a fallback write exceeds the hint quota");
            return None;
        }
        let note = Note { stands: Stands::AsHint, key: key.clone() };
        let of = |home| Lacking { home, group: *group, partition: *partition };
        let mut steps = Vec::new();
        for of in homes.iter().copied().map(of) {
            self.note(cx, of, &note, homes, &mut steps);
            // Write the fact every time, since an earlier write of it may have failed.
            let kept = self.kept.get_mut(&of).expect("the backlog was just recorded");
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

    /// Records that a target missed a write, as all the given replicas did. Appends the steps for a key-only hint,
    /// unless the backlog has overflowed.
    fn note(&mut self, cx: &mut Context<'_>, of: Lacking, note: &Note, homes: &[NodeId], steps: &mut Vec<Step>) {
        self.handed_on.missed_again(of.home, &note.key);
        self.handoffs.values_mut().for_each(|handoff| handoff.hands_on_no_more(of, &note.key));
        let at_work = self.handoffs.get_mut(&of.home).is_some_and(|handoff| handoff.note(of, note));
        let is_there = self.compare_again(of) || at_work;
        if self.kept.get(&of).is_some_and(|kept| kept.everything) && !is_there {
            return sometimes!(cx, "hints: an overflowed target misses another write");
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
        let purpose = self.at_disk.remove(&token).expect("each storage operation completes exactly once");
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
                sometimes!(cx, "hints: a replayed record could not be stored");
                self.intake.stored(cx, None);
            }
        }
    }

    /// Retries a deletion on the next check. An immediate retry would spin on the full disk.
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

    /// Drops stuck replays and starts replays to the targets that have hints. A node that is not serving yet starts
    /// none.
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

    /// Schedules the next check with jitter, so that hint holders do not all replay to a returning replica at once.
    fn look_later(&self, cx: &mut Context<'_>) {
        let has_work = !self.kept.is_empty() || !self.untidy.is_empty();
        if has_work && !cx.shared.timers.is_set(HintTimer::Look) {
            let wait = cx.shared.config.request_timeout.as_micros();
            let wait = Duration::from_micros(wait / 2 + cx.draw() % wait);
            let at = cx.instant() + wait;
            cx.shared.timers.set(HintTimer::Look, at);
        }
    }

    /// Returns whether any hints for a partition are still to be replayed.
    pub(crate) fn keeps_of(&self, place: (GroupId, PartitionId)) -> bool {
        self.kept.keys().any(|of| (of.group, of.partition) == place)
    }

    /// Returns whether this node holds any records as a fallback.
    pub(crate) fn stands_in_for_some(&self) -> bool {
        self.kept.values().any(|kept| kept.stands_in)
    }

    /// Returns the bytes used by hints, and the start time of the oldest backlog.
    pub(crate) fn room(&self) -> (usize, Option<Hlc>) {
        (self.room.bytes(), self.room.oldest())
    }

    /// Returns the replicas that hints are held for, each with its number of affected partitions.
    pub(crate) fn waiting(&self) -> BTreeMap<NodeId, usize> {
        let mut waiting = BTreeMap::new();
        self.kept.keys().for_each(|of| *waiting.entry(of.home).or_default() += 1);
        waiting
    }

    pub(crate) fn invariants(&self, shared: &NodeState) {
        assert!(self.kept.is_empty() || shared.timers.is_set(HintTimer::Look), "pending hints have a timer set");
        self.intake.invariants(shared);
    }
}

impl Lacking {
    /// Returns the lowest target of a replica, as a range bound.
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
    /// Returns the row of the record to replay.
    fn record(&self, Lacking { group, partition, .. }: Lacking) -> Row {
        RowRange { kind: self.stands.kind(), group, partition }.row(self.key.bytes().clone())
    }

    /// Returns the hint's row. Its key is the target's id, the record's row kind and the key, so one target's hints are
    /// contiguous.
    fn row(&self, of: Lacking) -> Row {
        let mut name = BytesMut::with_capacity(5 + self.key.bytes().len());
        name.put_u32(of.home.0);
        name.put_u8(self.stands.kind() as u8);
        name.put_slice(self.key.bytes());
        of.notes().row(name.freeze())
    }

    /// Decodes a hint row. Returns `None` if it is for another replica.
    fn of_row(home: NodeId, name: &Bytes) -> Option<Self> {
        let (head, key) = name.split_at_checked(5)?;
        let stands = if head[4] == RowKind::Hint as u8 { Stands::AsHint } else { Stands::AmongData };
        let key = Key::new(name.slice(name.len() - key.len()..)).ok()?;
        (head[..4] == home.0.to_be_bytes()).then_some(Self { stands, key })
    }
}

/// Returns the target replica of a [`RowKind::Missed`] row, given the row's key, or `None` if the hint is for another
/// key. For hosts that inspect hints.
pub fn who_missed(name: &[u8], key: &[u8]) -> Option<NodeId> {
    let (home, about) = name.split_first_chunk::<4>()?;
    (about.get(1..)? == key).then(|| NodeId(u32::from_be_bytes(*home)))
}

marks! {
    "hints: a partition moves while this node holds fallback records for it",
    "hints: a non-replica is asked to hold a hint",
    "hints: a fallback write exceeds the hint quota",
    "hints: an overflowed target misses another write",
    "hints: a replayed record could not be stored",
}

/// The coverage tables of this module.
pub(crate) const TABLES: &[&Marks] =
    &[&MARKS, &overflow::MARKS, &handoff::MARKS, &receiver::MARKS, &region_fanout::MARKS, &leaf_filter::MARKS];
