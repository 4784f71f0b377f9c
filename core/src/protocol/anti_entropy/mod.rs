//! Repair in the background: homes find out what one has and another has not, whoever reads and however it was lost.
//!
//! Two copies of a ledger, compared by their page totals. In turn each home tells each other one what all comes to that
//! both keep, as sixteen sums. Where the other's are the same it says so, and that was the round. Where they are not, the
//! partition is found that differs, then its leaves, then the keys; and what one of the two lacks is noted for it as if it had been away
//! ([`crate::hints`]), which brings it.
//!
//! | file  | what it does                                                      |
//! |-------|-------------------------------------------------------------------|
//! | mod   | whose turn it is, and the answers of the other side               |
//! | sift  | one comparison, from the partitions that differ down to the keys  |
//!
//! Writes on their way make sums differ all the time. So leaves are looked at twice, and only a difference that is the same
//! after a write would have ended is followed.
//!
//! The sums are in memory ([`crate::hashes`]); after a restart they are read from the disk first, partition by partition.
//!
//! State: with whom a comparison goes on and how far it has come, what is at the disk, and with whom this node was found
//! equal.
//!
//! Source: DeCandia et al., *Dynamo* (SOSP 2007), section 4.7.

mod diff;

use crate::io::effect::RepairNotice;
use crate::io::message::{Body, Compared, RepairMessage, Root};
use crate::io::storage_op::{StoreOp, StoreOutcome};
use crate::io::timers::RepairTimer;
use crate::state::context::{Context, NodeState};
use crate::state::merkle::{BRANCHES, Place};
use crate::types::coverage::{Marks, marks, sometimes};
use crate::types::id::{Key, NodeId, Owner, StoreToken};
use crate::types::time::{Duration, Instant};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;
use diff::{Matching, Sifting};
use serde::{Deserialize, Serialize};

/// Bytes of records that are read at a time: of a disk that others wait for.
const PIECE_BYTES: u32 = 256 << 10;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Repair {
    /// Whom this node has compared itself with last.
    last: NodeId,
    /// Whom somebody wants it compared with now, whoever's turn it is.
    wanted: BTreeSet<NodeId>,
    /// The comparison that this node has begun.
    sifting: Option<Sifting>,
    at_disk: BTreeMap<StoreToken, Purpose>,
    /// Homes with which this node held the same of everything when they were compared last, and when that began.
    equal: BTreeMap<NodeId, Instant>,
}

/// What storage reads for.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Purpose {
    /// The sums of a partition, after a restart.
    Sums(Place),
    /// The keys of leaves that differ.
    List,
    /// What this node holds of the keys that another one has listed.
    Match(Box<Matching>),
}

impl Repair {
    /// The next round. A node that does not count yet compares itself with nobody.
    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, timer: RepairTimer, counts: bool) {
        match timer {
            RepairTimer::Round => {
                if counts {
                    self.round(cx);
                }
                self.later(cx);
            }
            RepairTimer::LookAgain => self.ask_leaves(cx),
        }
    }

    /// Compares this node with every other home, one after the other, whatever the schedule says; also where there is none.
    pub(crate) fn compare_now(&mut self, cx: &mut Context<'_>, counts: bool) {
        let me = cx.shared.me;
        self.wanted = cx.shared.cluster.members().map(|member| member.id).filter(|&node| node != me).collect();
        if counts {
            self.round(cx);
        }
        self.later(cx);
    }

    /// These are compared with this node next, whoever's turn it is.
    pub(crate) fn compare_with(&mut self, cx: &mut Context<'_>, homes: &BTreeSet<NodeId>) {
        if !self.wanted.is_superset(homes) {
            self.wanted.extend(homes);
            self.round(cx);
            self.later(cx);
        }
    }

    /// Homes do not all compare themselves at the same moment.
    pub(crate) fn later(&self, cx: &mut Context<'_>) {
        let interval = cx.shared.config.repair_interval.as_micros();
        let wait = match (self.wanted.is_empty(), interval) {
            // A word may be lost.
            (false, _) => cx.shared.config.request_timeout,
            (true, 0) => return,
            (true, _) => Duration::from_micros(interval / 2 + cx.draw() % interval),
        };
        let at = cx.instant() + wait;
        cx.shared.timers.set(RepairTimer::Round, at);
    }

    /// A comparison is over: whoever is wanted as well comes next.
    fn ended(&mut self, cx: &mut Context<'_>) {
        self.sifting = None;
        if !self.wanted.is_empty() {
            self.round(cx);
        }
    }

    fn round(&mut self, cx: &mut Context<'_>) {
        let (now, patience) = (cx.instant(), cx.shared.config.request_timeout);
        if self.sifting.as_ref().is_some_and(|sifting| !sifting.is_stuck(now, patience)) {
            return;
        }
        self.sifting = None;
        if !self.reads_sums() {
            self.read_sums(cx);
        }
        if self.reads_sums() {
            // It knows too little yet to ask.
            return;
        }
        let Some(peer) = self.next_peer(cx) else { return };
        if !self.wanted.remove(&peer) {
            self.last = peer;
        }
        let sums = sums(cx, peer);
        self.sifting = Some(Sifting::new(peer, now));
        cx.send(peer, Body::Repair(RepairMessage::Compare { sums }));
    }

    /// Whoever is wanted and there, or the member behind the one of the last round.
    fn next_peer(&mut self, cx: &Context<'_>) -> Option<NodeId> {
        let me = cx.shared.me;
        let there = |&node: &NodeId| node != me && cx.shared.liveness.reachable(node);
        let members: Vec<NodeId> = cx.shared.cluster.members().map(|member| member.id).filter(there).collect();
        self.wanted.retain(|node| members.contains(node));
        let wanted = self.wanted.first();
        wanted.or_else(|| members.iter().find(|&&node| node > self.last)).or(members.first()).copied()
    }

    fn reads_sums(&self) -> bool {
        self.at_disk.values().any(|purpose| matches!(purpose, Purpose::Sums(_)))
    }

    /// Reads the next piece of the first partition whose sums are not complete.
    fn read_sums(&mut self, cx: &mut Context<'_>) {
        let me = cx.shared.me;
        let is_open = |place: &Place| {
            let is_home = cx.shared.cluster.replicas(place.0, place.1).home(me).is_some();
            is_home && !cx.shared.cluster.is_chain(place.0) && cx.shared.hashes.is_open(*place)
        };
        let Some(place) = cx.shared.cluster.places().find(is_open) else { return };
        sometimes!(cx, "repair: sums are read from the disk");
        let op = cx.shared.hashes.next_piece(place, PIECE_BYTES);
        let token = cx.store(Owner::Repair, op);
        self.at_disk.insert(token, Purpose::Sums(place));
    }

    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        let purpose = self.at_disk.remove(&token).expect("storage ends what was asked for, once");
        let StoreOutcome::Scanned { rows, resume, at } = outcome else {
            sometimes!(cx, "repair: a partition cannot be read");
            // Nothing is told of it any more, or each comparison would end there, and what lies behind it would never be looked at.
            match purpose {
                Purpose::Sums(place) => {
                    cx.shared.hashes.give_up(place);
                    self.read_sums(cx);
                }
                Purpose::List => self.pass_over(cx),
                Purpose::Match(matching) => cx.shared.hashes.give_up(matching.place()),
            }
            return;
        };
        match purpose {
            Purpose::Sums(place) => {
                cx.shared.hashes.read(place, &rows, resume, at);
                self.read_sums(cx);
                if !self.reads_sums() {
                    self.ended(cx);
                }
            }
            Purpose::List => self.list(cx, &rows, resume),
            Purpose::Match(matching) => self.matched(cx, *matching, rows, resume),
        }
    }

    pub(crate) fn on_message(&mut self, cx: &mut Context<'_>, from: NodeId, message: RepairMessage) {
        match message {
            RepairMessage::Compare { sums: theirs } => {
                let ours = sums(cx, from);
                // What this node cannot tell of might differ, and the other may not be able to tell of it either.
                let is_whole = knows_all(cx, from);
                let differs = |root: &Root| theirs.get(share(root.of)) != Some(&ours[share(root.of)]);
                let answer = match is_whole && ours == theirs {
                    true => RepairMessage::Equal,
                    false => RepairMessage::Roots { roots: roots(cx, from).filter(differs).collect(), is_whole },
                };
                cx.send(from, Body::Repair(answer));
            }
            RepairMessage::Equal => {
                if self.sifting.as_ref().is_some_and(|sifting| sifting.with == from) {
                    self.found_equal(cx);
                    self.ended(cx);
                }
            }
            RepairMessage::Roots { roots, is_whole } => self.on_roots(cx, from, &roots, is_whole),
            RepairMessage::Ask { of, sums } => {
                if let Some(tree) = compared(cx, from, of) {
                    let ours = tree.branches();
                    let differing: Vec<usize> = (0..BRANCHES).filter(|&at| sums.get(at) != Some(&ours[at])).collect();
                    let branches = differing.iter().fold(0, |bits, at| bits | 1 << at);
                    let sums = differing.into_iter().flat_map(|at| tree.branch(at)).collect();
                    cx.send(from, Body::Repair(RepairMessage::Leaves { of, branches, sums }));
                }
            }
            RepairMessage::Leaves { of, branches, sums } => self.on_leaves(cx, from, of, branches, &sums),
            RepairMessage::List { of, leaves, after, until, keys } => {
                if compared(cx, from, of).is_some() {
                    let matching = Matching::new(from, of, leaves, until, keys);
                    self.read_on(cx, matching, after.map(Key::into_bytes));
                }
            }
            RepairMessage::Listed { of } => self.on_listed(cx, from, of),
        }
    }

    /// The comparison that is under way has found no difference.
    fn found_equal(&mut self, cx: &mut Context<'_>) {
        let &Sifting { with, began, .. } = self.sifting.as_ref().expect("it is under way");
        self.equal.insert(with, began);
        cx.notice(RepairNotice::Equal { with });
    }

    /// Homes with which this node held the same of everything, and when that was looked at.
    pub(crate) fn equal(&self) -> &BTreeMap<NodeId, Instant> {
        &self.equal
    }

    pub(crate) fn scan(&self, shared: &NodeState) {
        let is_on = shared.config.repair_interval > Duration::ZERO;
        assert!(!is_on || shared.timers.is_set(RepairTimer::Round), "the next round will come");
    }
}

/// The partitions that this node and a peer are homes of whose copies count, while nothing moves. What the members of a chain hold
/// follows from the places of its updates.
fn common<'a>(cx: &'a Context<'_>, peer: NodeId) -> impl Iterator<Item = Compared> + 'a {
    cx.shared.cluster.places().filter_map(move |(group, partition)| {
        let replicas = cx.shared.cluster.replicas(group, partition);
        let is_compared = !cx.shared.cluster.is_chain(group) && replicas.are_compared(cx.shared.me, peer);
        is_compared.then_some(Compared { group, partition, epoch: replicas.epoch })
    })
}

/// Whether this node can tell of all that it and a peer both keep.
fn knows_all(cx: &Context<'_>, peer: NodeId) -> bool {
    common(cx, peer).all(|of| cx.shared.hashes.tree((of.group, of.partition)).is_some())
}

/// Which of the sums of all that two homes keep a partition goes into.
fn share(of: Compared) -> usize {
    usize::from(of.partition.0) % BRANCHES
}

/// All that this node and a peer both keep, in a few numbers. What one of the two cannot tell of is left out, which makes the
/// numbers differ, and then they compare the rest.
fn sums(cx: &Context<'_>, peer: NodeId) -> Vec<u64> {
    let mut sums = Vec::from([0u64; BRANCHES]);
    for Root { of, sum } in roots(cx, peer) {
        let place = u64::from(of.group.0) << 16 | u64::from(of.partition.0);
        // Spread by odd numbers, so that equal partitions do not take each other out.
        let number = (sum ^ of.epoch.0).wrapping_mul(0x9e37_79b9_7f4a_7c15 ^ place << 1);
        let share = &mut sums[share(of)];
        *share = share.wrapping_add(number);
    }
    sums
}

fn roots<'a>(cx: &'a Context<'_>, peer: NodeId) -> impl Iterator<Item = Root> + 'a {
    let sum =
        move |of: Compared| cx.shared.hashes.tree((of.group, of.partition)).map(|tree| Root { of, sum: tree.root() });
    common(cx, peer).filter_map(sum)
}

/// The sums of a partition, if this node and a peer are to compare it.
fn compared<'a>(cx: &'a Context<'_>, peer: NodeId, of: Compared) -> Option<&'a crate::state::merkle::HashTree> {
    let is_known = cx.shared.cluster.groups().any(|(group, _)| group == of.group)
        && of.partition.0 < cx.shared.cluster.partitions();
    let replicas = is_known.then(|| cx.shared.cluster.replicas(of.group, of.partition))?;
    let are_homes = replicas.home(cx.shared.me).is_some() && replicas.home(peer).is_some();
    (are_homes && replicas.epoch == of.epoch).then(|| cx.shared.hashes.tree((of.group, of.partition)))?
}

/// Reads a piece of a partition's records.
fn scan(cx: &mut Context<'_>, of: Compared, after: Option<Bytes>) -> StoreToken {
    let range = crate::types::row::RowRange::data(of.group, of.partition);
    cx.store(Owner::Repair, StoreOp::Scan { range, after, bytes_max: PIECE_BYTES })
}

marks! {
    "repair: a partition cannot be read",
    "repair: sums are read from the disk",
}

/// The tables of marks of this folder.
pub(crate) const TABLES: &[&Marks] = &[&MARKS, &diff::MARKS];
