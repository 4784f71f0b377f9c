//! B3: what is reported or acknowledged is durable, on as many homes as were asked for.
//!
//! The truth about durability is the disk's, not the node's. This oracle notes each operation that a node hands to its
//! log, how many of them each sealed batch takes along, and believes them durable when the simulated disk has carried
//! out that batch's sync. What a node reports before that is a lie, even if no crash ever finds it out.
//!
//! Across a restart: what was durable is there again (A3, B6), unless damage to that disk was injected.

use super::observation::Written;
use super::property::{Judgement, Property, broken, node_name, show};
use crate::table::Table;
use quorate_core::types::version::{Summary, Version};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Durable {
    nodes: usize,
    /// For each key and node what its disk holds.
    disks: Table<Held>,
    /// What nodes hold of keys in the place of homes, by node and key.
    hints: BTreeMap<(usize, usize), Summary>,
    /// What they held so when their disks were lost.
    lost_hints: BTreeMap<(usize, usize), Summary>,
    logs: Vec<LogTruth>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Held {
    /// What is there.
    now: Summary,
    /// And all that ever was: harm on purpose takes nothing back from what was promised before.
    ever: Summary,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct LogTruth {
    /// What the operations in the log's memory write, oldest first; those of the batch in flight come first.
    waiting: VecDeque<Vec<(u32, Written)>>,
    in_flight: usize,
    /// Writes that are on the disk and that the node's storage may say now that it has minted.
    minted: BTreeSet<(u32, Version)>,
}

impl Durable {
    pub(crate) fn new(nodes: usize, keys: usize) -> Self {
        let nothing = Held { now: Summary::ABSENT, ever: Summary::ABSENT };
        Self {
            nodes,
            disks: Table::of(nothing, nodes * keys),
            hints: BTreeMap::new(),
            lost_hints: BTreeMap::new(),
            logs: vec![LogTruth::default(); nodes],
        }
    }

    /// What a node's disk holds of a key.
    pub(crate) fn held(&self, node: usize, key: usize) -> &Summary {
        &self.disks[key * self.nodes + node].now
    }

    /// All that a node's disk ever held of a key.
    pub(crate) fn ever_held(&self, node: usize, key: usize) -> &Summary {
        &self.disks[key * self.nodes + node].ever
    }

    /// A node handed an operation to its log, with these writes of keys among its steps.
    pub(crate) fn submitted(&mut self, node: usize, writes: Vec<(u32, Written)>) {
        self.logs[node].waiting.push_back(writes);
    }

    /// A batch with so many of the oldest operations is on its way to the disk.
    pub(crate) fn sealed(&mut self, node: usize, records: u32) {
        let log = &mut self.logs[node];
        log.in_flight = records as usize;
        assert!(log.in_flight <= log.waiting.len(), "a batch holds what was submitted");
    }

    /// The disk has carried out the sync of the batch in flight. Returns the keys that the node keeps no more.
    pub(crate) fn synced(&mut self, node: usize) -> Vec<usize> {
        let mut vacated = Vec::new();
        let count = std::mem::take(&mut self.logs[node].in_flight);
        for _ in 0..count {
            for (key, written) in self.logs[node].waiting.pop_front().into_iter().flatten() {
                match written {
                    Written::Joined(summary) => self.holds(node, key as usize, &summary),
                    Written::Minted(version) => drop(self.logs[node].minted.insert((key, version))),
                    Written::Kept(summary) => self.hints.entry((node, key as usize)).or_default().join(&summary),
                    Written::Dropped => drop(self.hints.remove(&(node, key as usize))),
                    Written::Vacated => {
                        self.disks[key as usize * self.nodes + node].now = Summary::ABSENT;
                        vacated.push(key as usize);
                    }
                }
            }
        }
        vacated
    }

    fn holds(&mut self, node: usize, key: usize, summary: &Summary) {
        let held = &mut self.disks[key * self.nodes + node];
        held.now.join(summary);
        held.ever.join(summary);
    }

    /// A node's storage says that it has minted a write, and holds this now.
    pub(crate) fn minted(&mut self, node: usize, key: usize, version: Version, held: &Summary) -> Judgement {
        if self.logs[node].minted.remove(&(key as u32, version)) {
            self.holds(node, key, held);
            return Ok(());
        }
        let words = format!("{} calls {} minted, which is not on its disk", node_name(node), show(version));
        broken(Property::DurableAck, words)
    }

    /// Everything that was not durable is gone: a crash, or a full disk. Returns the keys that the node was about to clear: they
    /// may be gone all the same.
    pub(crate) fn forgotten(&mut self, node: usize) -> Vec<usize> {
        let log = std::mem::take(&mut self.logs[node]);
        let is_cleared = |(key, written): (u32, Written)| matches!(written, Written::Vacated).then_some(key as usize);
        let cleared: Vec<usize> = log.waiting.into_iter().flatten().filter_map(is_cleared).collect();
        cleared.iter().for_each(|key| self.disks[key * self.nodes + node].now = Summary::ABSENT);
        cleared
    }

    /// A node reports something as stored or found.
    pub(crate) fn reported(&self, node: usize, key: usize, summary: &Summary) -> Judgement {
        if self.held(node, key).covers(summary) {
            return Ok(());
        }
        let (name, held) = (node_name(node), self.held(node, key));
        broken(Property::DurableAck, format!("{name} shows {}, but its disk holds {}", show(summary), show(held)))
    }

    /// Nodes that hold a write in the place of homes.
    pub(crate) fn keepers(&self, key: usize, write: &Summary) -> impl Iterator<Item = usize> + '_ {
        let write = write.clone();
        let of_key = self.hints.iter().filter(move |((_, of), held)| *of == key && held.covers(&write));
        of_key.map(|((node, _), _)| *node)
    }

    /// A coordinator acknowledged a write of a key as durable on `needed` of its homes, and as many of those that it
    /// moves to. Which homes it has follows from the change that the coordinator has heard of last: `sets` are all so far.
    pub(crate) fn acknowledged<'a>(
        &self,
        key: usize,
        sets: impl Iterator<Item = (&'a [u32], &'a [u32])>,
        write: &Summary,
        (needed, hints): (u8, u8),
    ) -> Judgement {
        let holds = |home: &&u32| self.disks[key * self.nodes + **home as usize].ever.covers(write);
        let have = |homes: &[u32]| homes.iter().filter(holds).count();
        let both = |(old, new): (&[u32], &[u32])| match new {
            [] => have(old),
            new => have(old).min(have(new)),
        };
        let have = sets.map(both).max().unwrap_or(0);
        // Others count only where the answer says so. Harm on purpose takes nothing back from what they had said before.
        let lost = self.lost_hints.iter().filter(|((_, of), held)| *of == key && held.covers(write)).count();
        let others = (self.keepers(key, write).count() + lost).min(usize::from(hints));
        if have + others >= usize::from(needed) {
            return Ok(());
        }
        let words = format!(
            "{} was acknowledged as durable on {needed} homes, others standing in for {hints} of them; {have} homes and \
             {others} others have it on disk",
            show(write)
        );
        broken(Property::DurableAck, words)
    }

    /// A node has recovered, and its disk holds this of a key. `damaged`: its disk was harmed on purpose.
    pub(crate) fn recovered(&mut self, node: usize, key: usize, found: &Summary, damaged: bool) -> Judgement {
        let held = &mut self.disks[key * self.nodes + node];
        let before = std::mem::replace(&mut held.now, found.clone());
        held.ever.join(found);
        if damaged || found.covers(&before) {
            return Ok(());
        }
        let (name, before) = (node_name(node), show(&before));
        broken(Property::NothingVanishes, format!("{name} had {before} on disk and recovered {}", show(found)))
    }

    /// A disk is lost, or counts as lost.
    pub(crate) fn lost(&mut self, node: usize) {
        (node..self.disks.len()).step_by(self.nodes).for_each(|at| self.disks[at].now = Summary::ABSENT);
        let lost: Vec<_> = self.hints.keys().copied().filter(|&(keeper, _)| keeper == node).collect();
        for at in lost {
            let held = self.hints.remove(&at).expect("it was just seen");
            self.lost_hints.entry(at).or_default().join(&held);
        }
        self.forgotten(node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::version::Hlc;

    fn write(ticks: u64) -> Summary {
        Summary::of(Version { hlc: Hlc::from_ticks(ticks).unwrap(), ..Version::ABSENT })
    }

    fn joined(ticks: u64) -> Written {
        Written::Joined(write(ticks))
    }

    fn settled(homes: &[u32]) -> impl Iterator<Item = (&[u32], &[u32])> {
        std::iter::once((homes, &[][..]))
    }

    #[test]
    fn while_a_key_moves_both_sets_of_homes_must_have_it() {
        let mut durable = Durable::new(4, 1);
        for node in [0, 1] {
            durable.submitted(node, vec![(0, joined(5))]);
            durable.sealed(node, 1);
            durable.synced(node);
        }
        let moving = || std::iter::once((&[0, 1, 2][..], &[1, 2, 3][..]));
        assert!(durable.acknowledged(0, moving(), &write(5), (2, 0)).is_err(), "one of the new homes has it");
        assert!(
            durable.acknowledged(0, settled(&[0, 1, 2]).chain(moving()), &write(5), (2, 0)).is_ok(),
            "it began before"
        );
        durable.submitted(3, vec![(0, joined(5))]);
        durable.sealed(3, 1);
        durable.synced(3);
        assert!(durable.acknowledged(0, moving(), &write(5), (2, 0)).is_ok());
    }

    #[test]
    fn an_acknowledgement_before_the_sync_is_seen() {
        let mut durable = Durable::new(3, 1);
        for node in [0, 1] {
            durable.submitted(node, Vec::new());
            durable.submitted(node, vec![(0, joined(5))]);
            durable.submitted(node, vec![(0, joined(9))]);
            durable.sealed(node, 2);
        }
        durable.synced(0);
        assert!(durable.reported(0, 0, &write(5)).is_ok());
        assert!(durable.reported(0, 0, &write(9)).is_err(), "it was not in the batch");
        assert!(durable.acknowledged(0, settled(&[0, 1, 2]), &write(5), (2, 0)).is_err(), "one disk has it");
        durable.synced(1);
        assert!(durable.acknowledged(0, settled(&[0, 1, 2]), &write(5), (2, 0)).is_ok());
    }

    #[test]
    fn what_was_durable_must_be_recovered() {
        let mut durable = Durable::new(1, 1);
        durable.submitted(0, vec![(0, joined(5))]);
        durable.sealed(0, 1);
        durable.synced(0);
        durable.submitted(0, vec![(0, joined(7))]);
        durable.forgotten(0);
        assert!(durable.recovered(0, 0, &write(5), false).is_ok());
        assert!(durable.recovered(0, 0, &write(4), false).is_err());
        durable.recovered(0, 0, &write(7), false).unwrap_or_else(|_| panic!("more than was known is welcome"));
        assert!(durable.recovered(0, 0, &write(1), true).is_ok(), "its disk was harmed");
    }
}
