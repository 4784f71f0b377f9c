//! Merkle diff: narrows a mismatch with one peer from partitions to leaves to keys.

use super::{Purpose, Repair, compared, knows_all, scan};
use crate::io::effect::RepairNotice;
use crate::io::message::{Body, Compared, HintMessage, RepairMessage, Root};
use crate::io::timers::RepairTimer;
use crate::state::context::Context;
use crate::state::merkle::{BRANCHES, LEAVES, Place, has};
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{Key, NodeId};
use crate::types::row::RowValue;
use crate::types::time::{Duration, Instant};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// State of a Merkle diff that this node initiated.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Sifting {
    pub(super) with: NodeId,
    pub(super) began: Instant,
    /// Time of the last progress, used to detect a stalled diff.
    last: Instant,
    /// Partitions whose roots differ. The first one is being compared.
    differ: VecDeque<Compared>,
    /// True if both nodes have hashes for every shared partition and every difference so far was transient, caused by a
    /// write in flight.
    is_same: bool,
    /// XOR of the local and remote leaf hashes in the first of the two passes.
    first_look: Option<Vec<u64>>,
    /// Bitmap of the leaves that still differ. `after` is the last key listed so far.
    leaves: [u64; 4],
    after: Option<Bytes>,
}

/// A peer's key list, held while this node scans the same key range to compare it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Matching {
    from: NodeId,
    of: Compared,
    leaves: [u64; 4],
    until: Option<Key>,
    theirs: BTreeMap<Key, u64>,
    /// Keys that are missing or different on the peer.
    they_lack: Vec<Key>,
    /// Keys that are missing or different on this node.
    we_lack: Vec<Key>,
}

impl Sifting {
    pub(super) fn new(with: NodeId, began: Instant) -> Self {
        Self {
            with,
            began,
            last: began,
            differ: VecDeque::new(),
            is_same: true,
            first_look: None,
            leaves: [0; 4],
            after: None,
        }
    }

    pub(super) fn is_stuck(&self, now: Instant, patience: Duration) -> bool {
        now > self.last + patience
    }
}

impl Matching {
    pub(super) fn new(from: NodeId, of: Compared, leaves: [u64; 4], until: Option<Key>, keys: Vec<(Key, u64)>) -> Self {
        let theirs = keys.into_iter().collect();
        Self { from, of, leaves, until, theirs, they_lack: Vec::new(), we_lack: Vec::new() }
    }

    pub(super) fn place(&self) -> Place {
        (self.of.group, self.of.partition)
    }
}

impl Repair {
    fn sifting(&mut self, cx: &Context<'_>, with: NodeId) -> Option<&mut Sifting> {
        let sifting = self.sifting.as_mut().filter(|sifting| sifting.with == with)?;
        sifting.last = cx.instant();
        Some(sifting)
    }

    pub(super) fn on_roots(&mut self, cx: &mut Context<'_>, from: NodeId, roots: &[Root], is_whole: bool) {
        let differ =
            roots.iter().filter(|root| compared(cx, from, root.of).is_some_and(|tree| tree.root() != root.sum));
        let differ: VecDeque<Compared> = differ.map(|root| root.of).collect();
        let is_whole = is_whole && knows_all(cx, from);
        let Some(sifting) = self.sifting(cx, from) else { return };
        sifting.differ = differ;
        sifting.is_same = is_whole;
        self.next_partition(cx);
    }

    fn next_partition(&mut self, cx: &mut Context<'_>) {
        let Some(sifting) = &mut self.sifting else { return };
        (sifting.first_look, sifting.after) = (None, None);
        if sifting.differ.is_empty() {
            // Any differences were caused by writes in flight.
            if sifting.is_same {
                self.found_equal(cx);
            }
            self.ended(cx);
        } else {
            self.ask_leaves(cx);
        }
    }

    pub(super) fn ask_leaves(&mut self, cx: &mut Context<'_>) {
        if let Some(Sifting { with, differ, .. }) = &self.sifting
            && let Some(&of) = differ.front()
            && let Some(tree) = compared(cx, *with, of)
        {
            let sums = tree.branches();
            cx.send(*with, Body::Repair(RepairMessage::Ask { of, sums }));
        }
    }

    pub(super) fn on_leaves(&mut self, cx: &mut Context<'_>, from: NodeId, of: Compared, branches: u16, sums: &[u64]) {
        let Some(tree) = compared(cx, from, of) else { return };
        let mut theirs = sums.chunks(LEAVES / BRANCHES);
        let mut differences = Vec::with_capacity(LEAVES);
        for branch in 0..BRANCHES {
            // The peer omits branches that match.
            let told = if branches & 1 << branch != 0 { theirs.next() } else { None };
            let difference =
                |(at, ours): (usize, u64)| told.map_or(0, |told| ours ^ told.get(at).copied().unwrap_or(0));
            differences.extend(tree.branch(branch).enumerate().map(difference));
        }
        let again = cx.instant() + cx.shared.config.resend_interval;
        let Some(sifting) = self.sifting(cx, from).filter(|sifting| sifting.differ.front() == Some(&of)) else {
            return;
        };
        let Some(before) = sifting.first_look.take() else {
            if differences.iter().all(|&difference| difference == 0) {
                sifting.differ.pop_front();
                return self.next_partition(cx);
            }
            sifting.first_look = Some(differences);
            return cx.shared.timers.set(RepairTimer::LookAgain, again);
        };
        sifting.is_same &= (0..LEAVES).all(|leaf| differences[leaf] == 0 || before[leaf] == 0);
        // A difference that changed between the passes comes from a write in flight. The next round checks that leaf
        // again.
        let lasts = |leaf: &usize| differences[*leaf] != 0 && differences[*leaf] == before[*leaf];
        let mut leaves = [0; 4];
        (0..LEAVES).filter(lasts).for_each(|leaf| leaves[leaf / 64] |= 1 << (leaf % 64));
        sifting.leaves = leaves;
        if leaves == [0; 4] {
            sifting.differ.pop_front();
            sometimes!(cx, "merkle diff: a difference disappeared without repair");
            return self.next_partition(cx);
        }
        self.equal.remove(&from);
        self.list_on(cx, of, None);
    }

    /// Skips the current partition because it cannot be read locally.
    pub(super) fn pass_over(&mut self, cx: &mut Context<'_>) {
        let Some(sifting) = &mut self.sifting else { return };
        let Some(of) = sifting.differ.pop_front() else { return };
        sifting.is_same = false;
        cx.shared.hashes.give_up((of.group, of.partition));
        self.next_partition(cx);
    }

    /// Scans the next page of keys for the leaves that differ.
    fn list_on(&mut self, cx: &mut Context<'_>, of: Compared, after: Option<Bytes>) {
        let token = scan(cx, of, after);
        self.at_disk.insert(token, Purpose::List);
    }

    pub(super) fn list(&mut self, cx: &mut Context<'_>, rows: &[(Bytes, RowValue)], resume: Option<Bytes>) {
        let Some(Sifting { with, differ, leaves, after, last, .. }) = &mut self.sifting else { return };
        let Some(&of) = differ.front() else { return };
        let hashes = &cx.shared.hashes;
        let numbered = rows.iter().map(|(key, value)| (key, hashes.number(key, value)));
        let listed = numbered.filter(|(_, (leaf, _))| has(leaves, *leaf));
        let key = |bytes: &Bytes| Key::new(bytes.clone()).expect("a data row has a valid key");
        let keys = listed.map(|(name, (_, number))| (key(name), number)).collect();
        let list = RepairMessage::List {
            of,
            leaves: *leaves,
            after: after.as_ref().map(key),
            until: resume.as_ref().map(key),
            keys,
        };
        (*after, *last) = (resume, cx.instant());
        cx.send(*with, Body::Repair(list));
    }

    pub(super) fn on_listed(&mut self, cx: &mut Context<'_>, from: NodeId, of: Compared) {
        let Some(sifting) = self.sifting(cx, from).filter(|sifting| sifting.differ.front() == Some(&of)) else {
            return;
        };
        match sifting.after.clone() {
            Some(after) => self.list_on(cx, of, Some(after)),
            None => {
                sifting.differ.pop_front();
                self.next_partition(cx);
            }
        }
    }

    /// Scans the next page of local records to compare with a peer's key list.
    pub(super) fn read_on(&mut self, cx: &mut Context<'_>, matching: Matching, after: Option<Bytes>) {
        let token = scan(cx, matching.of, after);
        self.at_disk.insert(token, Purpose::Match(Box::new(matching)));
    }

    pub(super) fn matched(
        &mut self,
        cx: &mut Context<'_>,
        mut matching: Matching,
        rows: Vec<(Bytes, RowValue)>,
        resume: Option<Bytes>,
    ) {
        let is_listed = |key: &Bytes| matching.until.as_ref().is_none_or(|until| key <= until.bytes());
        for (name, value) in rows.into_iter().take_while(|(key, _)| is_listed(key)) {
            let (leaf, number) = cx.shared.hashes.number(&name, &value);
            if !has(&matching.leaves, leaf) {
                continue;
            }
            let key = Key::new(name).expect("a data row has a valid key");
            match matching.theirs.remove(&key) {
                Some(theirs) if theirs == number => {}
                Some(_) => {
                    matching.we_lack.push(key.clone());
                    matching.they_lack.push(key);
                }
                None => matching.they_lack.push(key),
            }
        }
        match resume.filter(is_listed) {
            Some(after) => self.read_on(cx, matching, Some(after)),
            None => conclude(cx, matching),
        }
    }
}

/// Creates a hint for each key that differs, so that hinted handoff repairs it, and acknowledges the key list.
fn conclude(cx: &mut Context<'_>, matching: Matching) {
    let Matching { from, of, theirs, they_lack, mut we_lack, .. } = matching;
    we_lack.extend(theirs.into_keys());
    sometimes!(cx, !we_lack.is_empty(), "merkle diff: the local replica is missing a write");
    sometimes!(cx, !they_lack.is_empty(), "merkle diff: the remote replica is missing a write");
    cx.notice(RepairNotice::Differed { with: from, keys: (we_lack.len() + they_lack.len()) as u64 });
    let me = cx.shared.me;
    for (keeper, lacks, keys) in [(from, me, we_lack), (me, from, they_lack)] {
        for key in keys {
            cx.send(keeper, Body::Hint(HintMessage::Keep { key, homes: Vec::from([lacks]) }));
        }
    }
    cx.send(from, Body::Repair(RepairMessage::Listed { of }));
}

marks! {
    "merkle diff: a difference disappeared without repair",
    "merkle diff: the remote replica is missing a write",
    "merkle diff: the local replica is missing a write",
}
