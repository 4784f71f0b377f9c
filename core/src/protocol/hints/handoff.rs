//! Hint replay, sender side: sends one replica the writes it missed, partition by partition.
//!
//! For each partition the hints are scanned in order, and the current record of each hinted key is read and sent,
//! within the window that the replica has granted. A hint is deleted once the replica has its record durably. If a key
//! is hinted again during replay, its hint is kept and the partition is scanned again, because the record already sent
//! may be older than the new write.
//!
//! If the replica needs the whole partition, all records are sent first, except for Merkle leaves that already match,
//! and then the hints. If anti-entropy covers the two replicas, only the hints are replayed, and anti-entropy repairs
//! the rest.
//!
//! If the target is no longer a replica of the partition, its hints are deleted without reading their records. Records
//! that this node holds as a fallback replica are first hinted for the current replicas, because they may exist nowhere
//! else.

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

/// Maximum number of unacknowledged records. For small records, the receiver's cost depends more on their number than
/// on their size.
const ON_THEIR_WAY_MAX: usize = 128;
/// Bytes of hints read per scan.
const NOTES_BYTES: u32 = 64 << 10;
/// Number of delivered hints deleted per batch. A batch is split if it would exceed the maximum log record size.
const FORGET_TOGETHER: usize = 64;

/// The state of hint replay to one replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Handoff {
    /// Maximum bytes in flight, as granted by the replica. 0 until the grant arrives.
    window: u32,
    /// The time of the last progress.
    pub(super) last: Instant,
    sent: BTreeMap<u64, Sent>,
    pub(super) leg: Option<Leg>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Sent {
    note: Note,
    bytes: usize,
    /// Whether the key was hinted again after this record was read.
    is_old: bool,
}

impl Handoff {
    fn new(last: Instant) -> Self {
        Self { window: 0, last, sent: BTreeMap::new(), leg: None }
    }

    pub(super) fn is_stuck(&self, now: Instant, patience: Duration) -> bool {
        now > self.last + patience
    }

    /// Returns the partition being replayed.
    pub(super) fn at_hand(&self) -> Option<Lacking> {
        self.leg.as_ref().map(|leg| leg.of)
    }

    /// Handles a new hint, which must outlive any replay of an older record. Returns true if its partition is being
    /// replayed.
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

    /// Records that the replica missed a write for which no hint could be stored.
    pub(super) fn passes_over(&mut self, of: Lacking) {
        if let Some(leg) = self.leg.as_mut().filter(|leg| leg.of == of) {
            leg.passed_over = true;
            leg.once_more = true;
        }
    }

    /// Records that another replica missed a write to `key`, so that the record read earlier is not forwarded to it.
    pub(super) fn hands_on_no_more(&mut self, of: Lacking, key: &Key) {
        if let Some(leg) = &mut self.leg
            && leg.of != of
            && leg.of == (Lacking { home: leg.of.home, ..of })
        {
            leg.apart.insert((of.home, key.clone()));
        }
    }

    /// Returns whether this replay may be forwarded to other replicas in the target's region.
    pub(super) fn hands_on(&self) -> bool {
        self.window > 0 && self.leg.as_ref().is_none_or(|leg| leg.pass == Pass::Notes)
    }

    fn has_room_for(&self, bytes: usize) -> bool {
        let on_their_way: usize = self.sent.values().map(|sent| sent.bytes).sum();
        self.sent.is_empty() || self.sent.len() < ON_THEIR_WAY_MAX && on_their_way + bytes <= self.window as usize
    }
}

impl Hints {
    /// Starts a handoff, and sends the replica an offer if it is reachable. Hints for partitions that it no longer
    /// replicates are deleted without waiting for a grant.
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

    /// Handles the completion of the barrier write: all earlier hints for the partition are now durable, so the scan
    /// can start.
    pub(super) fn begun(&mut self, cx: &mut Context<'_>, home: NodeId, token: StoreToken, outcome: &StoreOutcome) {
        if self.waiting_leg(home, token).is_none() {
            return;
        }
        if is_durable(outcome) {
            self.weigh(cx, home);
            return self.go_on(cx, home);
        }
        // The disk is failing. Drop the handoff; the next periodic check restarts it.
        self.handoffs.remove(&home);
    }

    /// Starts the next partition for which the replica has a backlog.
    fn take_up(&mut self, cx: &mut Context<'_>, home: NodeId) {
        // Resume after the partition that failed last time, so that it does not block the others.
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
        let handoff = self.handoffs.get_mut(&home).expect("the handoff and its transfer were looked up above");
        handoff.leg = Some(Leg::of(of, kept, is_void, is_compared));
        // A scan sees only durable rows, and the latest hints may not be durable yet. Storage is ordered, so rewriting
        // the backlog row acts as a barrier for all earlier hints.
        let mark = Step::Fact(Box::new(Fact::Hints { of, kept }));
        let token = self.apply(cx, Several::one(mark), Purpose::Begin { home });
        self.wait(home, token);
    }

    /// Advances the handoff until it has to wait for storage or for the replica.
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
                        let leg = handoff.leg.as_mut().expect("the handoff and its transfer were looked up above");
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

    /// Re-hints a fallback record for the current replicas, after its original target has stopped replicating the
    /// partition.
    fn pass_on(&mut self, cx: &mut Context<'_>, of: Lacking, note: &Note) {
        if note.stands == Stands::AsHint {
            sometimes!(cx, "handoff: fallback record is retargeted to the current replicas");
            let replicas = cx.shared.cluster.replicas(of.group, of.partition);
            let homes: Vec<NodeId> = replicas.homes().map(|home| home.node).collect();
            self.keep_for(cx, (of.group, of.partition), &homes, note);
        }
    }

    /// Scans the partition's next hints, or its next records in a full transfer.
    fn read_on(&mut self, cx: &mut Context<'_>, home: NodeId) {
        let leg = self
            .handoffs
            .get_mut(&home)
            .and_then(|handoff| handoff.leg.as_mut())
            .expect("the caller checked that the handoff has a transfer");
        let (range, after, bytes_max) = match leg.pass {
            Pass::Everything(stands) => (stands.range(leg.of), leg.after.clone(), SCAN_BYTES_MAX),
            Pass::Notes => {
                // Hint rows are keyed by target node id first, so start after the bare id.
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
            sometimes!(cx, "handoff: scan of the backlog fails");
            // Remember the failed partition, so that the next attempt starts with the others.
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
                    let key = Key::new(name).expect("the key of a record row is a valid key");
                    leg.next.push_back(Next { note: Note { stands, key }, beside: Vec::new(), record: Some(record) });
                }
                (_, value) => match Note::of_row(home, &name) {
                    Some(note) => {
                        let beside = if let RowValue::Bytes(names) = value { named(&names) } else { Vec::new() };
                        leg.next.push_back(Next { note, beside, record: None });
                    }
                    // The scan has reached the hints of the next replica.
                    None => {
                        leg.is_read = true;
                        break;
                    }
                },
            }
        }
        self.go_on(cx, home);
    }

    /// Returns the current transfer if it is waiting for `token`, and clears the wait.
    fn waiting_leg(&mut self, home: NodeId, token: StoreToken) -> Option<&mut Leg> {
        let leg = self.handoffs.get_mut(&home)?.leg.as_mut()?;
        leg.waits.take_if(|waits| *waits == token).map(|_| leg)
    }

    /// Suspends the current transfer until the storage operation `token` completes.
    fn wait(&mut self, home: NodeId, token: StoreToken) {
        let leg = self.handoffs.get_mut(&home).and_then(|handoff| handoff.leg.as_mut());
        leg.expect("the caller checked that the handoff has a transfer").waits = Some(token);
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
            // The local record is corrupt or gone, so there is nothing to replay.
            _ => {
                sometimes!(cx, "handoff: hinted record is missing");
                leg.settled.push(next.note);
            }
        }
        self.go_on(cx, home);
    }

    /// Handles a replica's acknowledgement that a replayed record is durable.
    pub(super) fn taken(&mut self, cx: &mut Context<'_>, home: NodeId, number: u64) {
        self.taken_from_another(cx, home, number);
        let Some(handoff) = self.handoffs.get_mut(&home) else { return };
        let Some(Sent { note, is_old, .. }) = handoff.sent.remove(&number) else { return };
        handoff.last = cx.instant();
        cx.notice(HintNotice::Taken { home });
        sometimes!(cx, is_old, "handoff: key is hinted again during replay");
        let leg = handoff.leg.as_mut().expect("a record in flight belongs to a transfer");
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

    /// Ends the current pass, once the replica has acknowledged everything in it, and starts the next one if needed.
    fn finish(&mut self, cx: &mut Context<'_>, home: NodeId) {
        let handoff = self.handoffs.get_mut(&home).expect("the caller checked that the handoff has a transfer");
        let mut leg = handoff.leg.take().expect("the caller checked that the handoff has a transfer");
        let of = leg.of;
        self.forget(cx, of, core::mem::take(&mut leg.settled));
        match leg.pass {
            Pass::Everything(Stands::AmongData) => leg.begin(Pass::Everything(Stands::AsHint)),
            Pass::Everything(Stands::AsHint) if leg.passed_over => {
                sometimes!(cx, "handoff: full transfer must be repeated");
                return;
            }
            Pass::Everything(Stands::AsHint) => {
                sometimes!(cx, "handoff: full transfer of a partition completes");
                // The hints from before and during the full transfer still have to be replayed.
                let kept = self.kept.get_mut(&of).expect("a partition in transfer has a backlog");
                kept.everything = false;
                let mark = Step::Fact(Box::new(Fact::Hints { of, kept: *kept }));
                self.apply(cx, Several::one(mark), Purpose::Tidy(of));
                leg.begin(Pass::Notes);
            }
            Pass::Notes if leg.once_more => {
                sometimes!(cx, "handoff: partition is scanned again for new hints");
                return;
            }
            Pass::Notes if leg.is_compared => {
                // If a replica has started rebuilding meanwhile, anti-entropy does not cover it, and a full transfer is
                // needed.
                if cx.shared.cluster.replicas(of.group, of.partition).are_compared(cx.shared.me, home) {
                    sometimes!(cx, "handoff: remaining differences are left to anti-entropy");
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
        self.handoffs.get_mut(&home).expect("the handoff and its transfer were looked up above").leg = Some(leg);
    }

    /// Returns whether this node's fallback records for the partition can be deleted once this target has them.
    fn may_clear(&self, cx: &Context<'_>, of: Lacking) -> bool {
        !is_home(cx, of) && self.beside(of).is_none()
    }

    /// Returns another replica that has a backlog for the same partition.
    fn beside(&self, of: Lacking) -> Option<Lacking> {
        self.kept.keys().copied().find(|other| *other != of && *other == Lacking { home: other.home, ..of })
    }

    /// Handles the deletion of one range of fallback records.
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

    /// Deletes delivered hints and releases their quota.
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

    /// Removes a replica's backlog for one partition.
    pub(super) fn lacks_nothing(&mut self, cx: &mut Context<'_>, of: Lacking) {
        self.kept.remove(&of);
        self.compared.remove(&of);
        let heir = if is_home(cx, of) { None } else { self.beside(of) };
        let mut more = Vec::new();
        self.room.free(of, heir, !self.is_kept_for(of.home), &mut more);
        self.apply(cx, Several { first: Step::Delete { row: of.mark() }, more }, Purpose::Tidy(of));
    }

    fn drained(&mut self, cx: &mut Context<'_>, home: NodeId) {
        let handoff = self.handoffs.remove(&home).expect("the caller checked that the handoff has a transfer");
        self.refused.remove(&home);
        if !self.is_kept_for(home) {
            cx.notice(HintNotice::Drained { home });
        }
        if handoff.window > 0 {
            cx.send(home, Body::Hint(HintMessage::Done));
        }
    }
}

/// Returns whether this node is itself a replica of the partition.
fn is_home(cx: &Context<'_>, of: Lacking) -> bool {
    cx.shared.cluster.replicas(of.group, of.partition).home(cx.shared.me).is_some()
}

impl Stands {
    /// Returns the row range that holds the partition's records of this kind.
    fn range(self, Lacking { group, partition, .. }: Lacking) -> RowRange {
        RowRange { kind: self.kind(), group, partition }
    }
}

marks! {
    "handoff: full transfer of a partition completes",
    "handoff: key is hinted again during replay",
    "handoff: hinted record is missing",
    "handoff: partition is scanned again for new hints",
    "handoff: remaining differences are left to anti-entropy",
    "handoff: full transfer must be repeated",
    "handoff: scan of the backlog fails",
    "handoff: fallback record is retargeted to the current replicas",
}
