//! Durability oracle: every version that a node reports is on its disk, and every acknowledged write is durable on as
//! many replicas as required.
//!
//! The simulated disk, not the node, is the source of truth. The oracle records each operation that a node submits to
//! its WAL and how many operations each sealed batch contains, and considers them durable once the disk has completed
//! that batch's sync. Reporting them earlier is a violation, even if no crash ever exposes it.
//!
//! After a restart, everything that was durable must be recovered, except on a disk that has just been replaced or
//! rolled back, and for the keys that were unreadable or whose write has failed on unreadable rows.

use crate::oracle::property::{CheckResult, Property, describe_versions, fail_check, node_id_at};
use crate::table::Table;
use quorate_core::types::version::{Summary, Version};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The effect of a storage step on a key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum KeyWrite {
    /// The incoming versions are merged with the stored record.
    Merged(Summary),
    /// A write with this version gets a dot and is added as a sibling, unless the key already has too many.
    DotAssigned(Version),
    /// A fallback replica stores the incoming versions as a hint.
    HintStored(Summary),
    /// A fallback replica deletes its hint.
    HintDeleted,
    /// A node deletes its record because it is no longer a replica.
    ReplicaDropped,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DurabilityOracle {
    nodes: usize,
    /// The contents of the disks, for each key and node.
    disks: Table<DiskContents>,
    /// The versions that nodes hold as fallback replicas, by node and key.
    hints: BTreeMap<(usize, usize), Summary>,
    /// The versions that fallback replicas held when their disks were lost.
    lost_hints: BTreeMap<(usize, usize), Summary>,
    /// The nodes and keys that have ever been in `hints`.
    ever_hinted: BTreeSet<(usize, usize)>,
    logs: Vec<WalState>,
    /// The nodes and keys for which damage leaves open what the next recovery finds.
    uncertain: BTreeSet<(usize, usize)>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct DiskContents {
    /// The versions on disk now.
    now: Summary,
    /// All versions that were ever on disk. Injected damage does not invalidate earlier acknowledgements.
    ever: Summary,
    /// The purged tombstones, which count as held by every disk.
    purged: Summary,
}

impl DiskContents {
    fn clear(&mut self) {
        self.now.clone_from(&self.purged);
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct WalState {
    /// The writes of each operation that is not yet durable, oldest first. The operations of the batch in flight come
    /// first.
    waiting: VecDeque<Vec<(u32, KeyWrite)>>,
    in_flight: usize,
    /// Durable writes whose dot assignment the node's storage may now report.
    assigned: BTreeSet<(u32, Version)>,
}

impl DurabilityOracle {
    pub(crate) fn new(nodes: usize, keys: usize) -> Self {
        let nothing = DiskContents { now: Summary::ABSENT, ever: Summary::ABSENT, purged: Summary::ABSENT };
        Self {
            nodes,
            disks: Table::filled(nothing, nodes * keys),
            hints: BTreeMap::new(),
            lost_hints: BTreeMap::new(),
            ever_hinted: BTreeSet::new(),
            uncertain: BTreeSet::new(),
            logs: vec![WalState::default(); nodes],
        }
    }

    pub(in crate::oracle) fn on_key_added(&mut self) {
        let nothing = DiskContents { now: Summary::ABSENT, ever: Summary::ABSENT, purged: Summary::ABSENT };
        (0..self.nodes).for_each(|_| self.disks.push(nothing.clone()));
    }

    /// Returns the versions of `key` on the disk of `node`.
    pub(crate) fn held(&self, node: usize, key: usize) -> &Summary {
        &self.disks[key * self.nodes + node].now
    }

    /// Returns all versions of `key` that were ever on the disk of `node`.
    pub(crate) fn ever_held(&self, node: usize, key: usize) -> &Summary {
        &self.disks[key * self.nodes + node].ever
    }

    /// Returns whether `node` has ever stored a version of `key`, as a replica or as a fallback.
    pub(crate) fn has_ever_held(&self, node: usize, key: usize) -> bool {
        *self.ever_held(node, key) != Summary::ABSENT || self.ever_hinted.contains(&(node, key))
    }

    /// Records that `node` submitted an operation with these key writes to its WAL.
    pub(crate) fn on_submitted(&mut self, node: usize, writes: Vec<(u32, KeyWrite)>) {
        self.logs[node].waiting.push_back(writes);
    }

    /// Records that a batch of the oldest `records` operations is being written to disk.
    pub(crate) fn on_sealed(&mut self, node: usize, records: u32) {
        let log = &mut self.logs[node];
        log.in_flight = records as usize;
        assert!(log.in_flight <= log.waiting.len(), "a batch can contain only submitted operations");
    }

    /// Replaces the keys that a waiting range deletion was expected to drop with those that it did drop. They differ if
    /// rows were written, damaged or written off while it waited.
    pub(crate) fn on_range_deleted(&mut self, node: usize, operation: usize, keys: &[u32]) {
        let writes = &mut self.logs[node].waiting[operation];
        writes.retain(|(_, written)| !matches!(written, KeyWrite::ReplicaDropped));
        writes.extend(keys.iter().map(|&key| (key, KeyWrite::ReplicaDropped)));
    }

    /// Records that the disk has synced the batch in flight. Returns the keys that the batch dropped from the node.
    pub(crate) fn on_synced(&mut self, node: usize) -> Vec<usize> {
        let mut dropped = Vec::new();
        let count = std::mem::take(&mut self.logs[node].in_flight);
        for _ in 0..count {
            for (key, written) in self.logs[node].waiting.pop_front().into_iter().flatten() {
                match written {
                    KeyWrite::Merged(summary) => self.record_held(node, key as usize, &summary),
                    KeyWrite::DotAssigned(version) => drop(self.logs[node].assigned.insert((key, version))),
                    KeyWrite::HintStored(summary) => {
                        self.ever_hinted.insert((node, key as usize));
                        self.hints.entry((node, key as usize)).or_default().join(&summary);
                    }
                    KeyWrite::HintDeleted => drop(self.hints.remove(&(node, key as usize))),
                    KeyWrite::ReplicaDropped => {
                        self.disks[key as usize * self.nodes + node].clear();
                        dropped.push(key as usize);
                    }
                }
            }
        }
        dropped
    }

    /// Returns the keys that the oldest waiting operation of `node` drops.
    pub(crate) fn next_dropped(&self, node: usize) -> impl Iterator<Item = usize> {
        let writes = self.logs[node].waiting.front().into_iter().flatten();
        writes.filter(|(_, written)| matches!(written, KeyWrite::ReplicaDropped)).map(|(key, _)| *key as usize)
    }

    pub(crate) fn on_purged(&mut self, key: usize, tombstone: &Summary) {
        for node in 0..self.nodes {
            self.disks[key * self.nodes + node].purged.join(tombstone);
            self.record_held(node, key, tombstone);
        }
    }

    fn record_held(&mut self, node: usize, key: usize, summary: &Summary) {
        let held = &mut self.disks[key * self.nodes + node];
        held.now.join(summary);
        held.ever.join(summary);
    }

    /// Checks that a write is durable when the node's storage reports that it assigned its dot, and records that the
    /// disk now holds `held`.
    pub(crate) fn check_dot_assigned(
        &mut self,
        node: usize,
        key: usize,
        version: Version,
        held: &Summary,
    ) -> CheckResult {
        if self.logs[node].assigned.remove(&(key as u32, version)) {
            self.record_held(node, key, held);
            return Ok(());
        }
        let message = format!(
            "{} reports that it assigned and stored {}, which is not on its disk",
            node_id_at(node),
            describe_versions(version)
        );
        fail_check(Property::DurableAck, message)
    }

    /// Discards all operations that were not durable, because a full disk refused them. None of them has an effect.
    pub(crate) fn on_refused(&mut self, node: usize) {
        self.logs[node] = WalState::default();
    }

    /// Discards all operations that were not durable, after a crash. Returns the keys that the node was about to drop,
    /// since they may be gone anyway.
    pub(crate) fn discard_unsynced(&mut self, node: usize) -> Vec<usize> {
        let log = std::mem::take(&mut self.logs[node]);
        let is_cleared =
            |(key, written): (u32, KeyWrite)| matches!(written, KeyWrite::ReplicaDropped).then_some(key as usize);
        let cleared: Vec<usize> = log.waiting.into_iter().flatten().filter_map(is_cleared).collect();
        cleared.iter().for_each(|key| self.disks[key * self.nodes + node].clear());
        cleared
    }

    /// Checks that a version that `node` reports as stored or read is on its disk.
    pub(crate) fn check_reported(&self, node: usize, key: usize, summary: &Summary) -> CheckResult {
        if self.held(node, key).covers(summary) {
            return Ok(());
        }
        let (name, held) = (node_id_at(node), self.held(node, key));
        fail_check(
            Property::DurableAck,
            format!("{name} reports {}, but its disk holds {}", describe_versions(summary), describe_versions(held)),
        )
    }

    /// Checks that no stored causal context covers a new sibling, which it would then remove.
    pub(crate) fn check_unseen(&self, key: usize, version: Version) -> CheckResult {
        let event = Summary::of_event(version);
        let Some(node) = (0..self.nodes).find(|node| self.held(*node, key).covers(&event)) else { return Ok(()) };
        let message =
            format!("{} has stored a context that covers {version} before that was written", node_id_at(node));
        fail_check(Property::UniqueDots, message)
    }

    /// Returns the nodes that hold `write` as fallback replicas.
    pub(crate) fn hint_holders(&self, key: usize, write: &Summary) -> impl Iterator<Item = usize> + '_ {
        let write = write.clone();
        let of_key = self.hints.iter().filter(move |((_, of), held)| *of == key && held.covers(&write));
        of_key.map(|((node, _), _)| *node)
    }

    /// Checks that an acknowledged write is durable on `needed` of the key's replicas and, during a move, on as many of
    /// its new replicas. The replica set depends on the coordinator's epoch, so any of `sets`, the replica sets so far,
    /// may satisfy the check.
    pub(crate) fn check_acknowledged<'a>(
        &self,
        key: usize,
        sets: impl Iterator<Item = (&'a [u32], &'a [u32])>,
        write: &Summary,
        (needed, hints): (u8, u8),
    ) -> CheckResult {
        let holds = |replica: &&u32| self.disks[key * self.nodes + **replica as usize].ever.covers(write);
        let mut sets = sets.peekable();
        let (initial, count) = (sets.peek().map_or(0, |(old, _)| old.len()), usize::from(needed));
        // `needed` refers to the initial replica count. In a resized set, a majority stays a majority and all stay all.
        let needed_of = |size: usize| match count {
            _ if size == initial || count == 1 => count,
            _ if count == initial / 2 + 1 => size / 2 + 1,
            _ if count == initial => size,
            _ => count,
        };
        let have = |replicas: &[u32]| {
            (replicas.iter().filter(holds).count() + count).saturating_sub(needed_of(replicas.len()))
        };
        let both = |(old, new): (&[u32], &[u32])| match new {
            [] => have(old),
            new => have(old).min(have(new)),
        };
        let have = sets.map(both).max().unwrap_or(0);
        // Fallback replicas count only as far as the response says. Injected damage does not invalidate their earlier
        // acknowledgements.
        let lost = self.lost_hints.iter().filter(|((_, of), held)| *of == key && held.covers(write)).count();
        let fallbacks = (self.hint_holders(key, write).count() + lost).min(usize::from(hints));
        if have + fallbacks >= usize::from(needed) {
            return Ok(());
        }
        let message = format!(
            "{} was acknowledged as durable on {needed} replicas, {hints} of them fallbacks, but only {have} \
             replicas and {fallbacks} fallbacks have it on disk",
            describe_versions(write)
        );
        fail_check(Property::DurableAck, message)
    }

    pub(crate) fn on_uncertain(&mut self, node: usize, key: usize) {
        self.uncertain.insert((node, key));
    }

    pub(crate) fn take_uncertain(&mut self, node: usize, key: usize) -> bool {
        self.uncertain.remove(&(node, key))
    }

    /// Checks that the versions `found` after recovery include everything that was durable, unless the key is `damaged`.
    pub(crate) fn check_recovered(&mut self, node: usize, key: usize, found: &Summary, damaged: bool) -> CheckResult {
        let held = &mut self.disks[key * self.nodes + node];
        let before = std::mem::replace(&mut held.now, found.clone());

        held.ever.join(found);
        if damaged || found.covers(&before) {
            return Ok(());
        }
        let (name, before) = (node_id_at(node), describe_versions(&before));
        fail_check(
            Property::NothingVanishes,
            format!("{name} had {before} on disk but recovered {}", describe_versions(found)),
        )
    }

    /// Records that the disk of `node` is lost, or is treated as lost.
    pub(crate) fn on_disk_lost(&mut self, node: usize) {
        (node..self.disks.len()).step_by(self.nodes).for_each(|at| self.disks[at].clear());
        let lost: Vec<_> = self.hints.keys().copied().filter(|&(holder, _)| holder == node).collect();
        for at in lost {
            let held = self.hints.remove(&at).expect("the key was just listed");
            self.lost_hints.entry(at).or_default().join(&held);
        }
        self.discard_unsynced(node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::version::Hlc;

    fn write(ticks: u64) -> Summary {
        Summary::of(Version { hlc: Hlc::from_ticks(ticks).unwrap(), ..Version::ABSENT })
    }

    fn joined(ticks: u64) -> KeyWrite {
        KeyWrite::Merged(write(ticks))
    }

    fn stable_set(replicas: &[u32]) -> impl Iterator<Item = (&[u32], &[u32])> {
        std::iter::once((replicas, &[][..]))
    }

    #[test]
    fn ack_during_move_needs_both_replica_sets() {
        let mut durable = DurabilityOracle::new(4, 1);
        for node in [0, 1] {
            durable.on_submitted(node, vec![(0, joined(5))]);
            durable.on_sealed(node, 1);
            durable.on_synced(node);
        }
        let moving = || std::iter::once((&[0, 1, 2][..], &[1, 2, 3][..]));
        assert!(
            durable.check_acknowledged(0, moving(), &write(5), (2, 0)).is_err(),
            "only one of the new replicas has the write"
        );
        assert!(
            durable.check_acknowledged(0, stable_set(&[0, 1, 2]).chain(moving()), &write(5), (2, 0)).is_ok(),
            "the write may have started before the move"
        );
        durable.on_submitted(3, vec![(0, joined(5))]);
        durable.on_sealed(3, 1);
        durable.on_synced(3);
        assert!(durable.check_acknowledged(0, moving(), &write(5), (2, 0)).is_ok());
    }

    #[test]
    fn ack_before_sync_is_detected() {
        let mut durable = DurabilityOracle::new(3, 1);
        for node in [0, 1] {
            durable.on_submitted(node, Vec::new());
            durable.on_submitted(node, vec![(0, joined(5))]);
            durable.on_submitted(node, vec![(0, joined(9))]);
            durable.on_sealed(node, 2);
        }
        durable.on_synced(0);
        assert!(durable.check_reported(0, 0, &write(5)).is_ok());
        assert!(durable.check_reported(0, 0, &write(9)).is_err(), "the write was not in the batch");
        assert!(
            durable.check_acknowledged(0, stable_set(&[0, 1, 2]), &write(5), (2, 0)).is_err(),
            "only one disk has the write"
        );
        durable.on_synced(1);
        assert!(durable.check_acknowledged(0, stable_set(&[0, 1, 2]), &write(5), (2, 0)).is_ok());
    }

    /// Returns a node that holds two keys, and has submitted a deletion that is expected to drop the first.
    fn with_waiting_deletion() -> DurabilityOracle {
        let mut durable = DurabilityOracle::new(1, 2);
        durable.on_submitted(0, vec![(0, joined(5)), (1, joined(5))]);
        durable.on_sealed(0, 1);
        durable.on_synced(0);
        durable.on_submitted(0, vec![(0, KeyWrite::ReplicaDropped)]);
        durable
    }

    #[test]
    fn range_deletion_drops_exactly_the_keys_of_its_outcome() {
        let mut durable = with_waiting_deletion();
        durable.on_range_deleted(0, 0, &[1]);
        durable.on_sealed(0, 1);
        assert_eq!(durable.on_synced(0), [1]);
        assert!(durable.check_reported(0, 0, &write(5)).is_ok());
        assert!(durable.check_reported(0, 1, &write(5)).is_err());
    }

    #[test]
    fn refused_deletion_drops_nothing() {
        let mut durable = with_waiting_deletion();
        durable.on_refused(0);
        assert!(durable.check_reported(0, 0, &write(5)).is_ok());
        assert!(durable.check_recovered(0, 0, &Summary::ABSENT, false).is_err());
    }

    #[test]
    fn durable_writes_must_be_recovered() {
        let mut durable = DurabilityOracle::new(1, 1);
        durable.on_submitted(0, vec![(0, joined(5))]);
        durable.on_sealed(0, 1);
        durable.on_synced(0);
        durable.on_submitted(0, vec![(0, joined(7))]);
        durable.discard_unsynced(0);
        assert!(durable.check_recovered(0, 0, &write(5), false).is_ok());
        assert!(durable.check_recovered(0, 0, &write(4), false).is_err());
        durable
            .check_recovered(0, 0, &write(7), false)
            .unwrap_or_else(|_| panic!("recovering a newer version is allowed"));
        assert!(durable.check_recovered(0, 0, &write(1), true).is_ok(), "the disk was damaged");
    }
}
