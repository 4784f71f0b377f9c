//! Checks that acknowledged writes survive, and that all replicas converge.
//!
//! Each acknowledged write is recorded with the replicas that had it on disk at that moment. When damage is injected
//! into a replica's disk, the holders of each write are recomputed without that replica; a write with no holders left
//! may be lost. Writes with an unknown outcome are never required to survive, but may win at any time.

use super::durable::DurabilityOracle;
use crate::oracle::property::{CheckResult, Property, describe_versions, fail_check, node_id_at};
use crate::table::Table;
use quorate_core::types::version::{Hlc, Record, Summary, Version};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AckedWriteOracle {
    /// For each key, the acknowledged writes and their holders, as a bit mask over the key's replica list.
    entries: Table<Vec<AckedWrite>>,
    /// Nodes whose disks were damaged. Nothing is required of them any more.
    damaged: Vec<usize>,
    /// The same for single keys, by node and key, and (`damaged_hints`) for the hints of a node.
    damaged_keys: BTreeSet<(usize, usize)>,
    damaged_hints: BTreeSet<usize>,
    /// For each key whose replica set has changed since bootstrap, the bit mask of the replicas that are relied on.
    relied: BTreeMap<usize, u16>,
    /// For each key, the replicas that its current move removes. The move need not copy what reaches them late.
    departing: BTreeMap<usize, u16>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct AckedWrite {
    write: Summary,
    holders: u16,
    op: u32,
}

/// The bit in a holder mask that stands for any fallback replica.
const FALLBACK_BIT: u16 = 1 << 15;

impl AckedWriteOracle {
    pub(crate) fn new(keys: usize) -> Self {
        Self {
            entries: Table::filled(Vec::new(), keys),
            damaged: Vec::new(),
            damaged_keys: BTreeSet::new(),
            damaged_hints: BTreeSet::new(),
            relied: BTreeMap::new(),
            departing: BTreeMap::new(),
        }
    }

    pub(in crate::oracle) fn on_key_added(&mut self) {
        self.entries.push(Vec::new());
    }

    fn is_damaged(&self, node: usize, key: usize) -> bool {
        self.damaged.contains(&node) || self.damaged_keys.contains(&(node, key))
    }

    fn holders(&self, durable: &DurabilityOracle, key: usize, replicas: &[u32], write: &Summary) -> u16 {
        let intact = replicas.iter().enumerate().filter(|(_, replica)| !self.is_damaged(**replica as usize, key));
        let holding = intact.filter(|(_, replica)| durable.held(**replica as usize, key).covers(write));
        let holders = holding.fold(0, |mask, (position, _)| mask | 1 << position);
        let on_fallback = durable.hint_holders(key, write).any(|holder| !self.damaged_hints.contains(&holder));
        let relied = self.relied.get(&key).copied().unwrap_or(u16::MAX);
        holders & relied | if on_fallback { FALLBACK_BIT } else { 0 }
    }

    /// Records an acknowledged write.
    pub(crate) fn on_acknowledged(
        &mut self,
        key: usize,
        replicas: &[u32],
        durable: &DurabilityOracle,
        write: Summary,
        op: u32,
    ) {
        let replicas = self.holders(durable, key, replicas, &write);
        self.entries[key].push(AckedWrite { write, holders: replicas, op });
    }

    /// Records that the disk of `node` is about to be damaged. `replicas` yields, for each key, every node that has
    /// been its replica.
    pub(crate) fn damaged<'a>(
        &mut self,
        node: usize,
        replicas: impl Iterator<Item = &'a [u32]>,
        durable: &DurabilityOracle,
    ) {
        self.damaged.push(node);
        self.on_hints_damaged(node, replicas, durable);
    }

    /// Like [`Self::damaged`], for a node that keeps its records unless [`Self::on_key_damaged`] names them.
    pub(crate) fn on_hints_damaged<'a>(
        &mut self,
        node: usize,
        replicas: impl Iterator<Item = &'a [u32]>,
        durable: &DurabilityOracle,
    ) {
        self.damaged_hints.insert(node);
        replicas.enumerate().for_each(|(key, replicas)| self.forget_holder(node, key, replicas, durable));
    }

    pub(crate) fn on_key_damaged(&mut self, node: usize, key: usize, replicas: &[u32], durable: &DurabilityOracle) {
        self.damaged_keys.insert((node, key));
        self.forget_holder(node, key, replicas, durable);
    }

    fn forget_holder(&mut self, node: usize, key: usize, replicas: &[u32], durable: &DurabilityOracle) {
        let position = replicas.iter().position(|&replica| replica as usize == node && self.is_damaged(node, key));
        let position = position.map_or(0, |position| 1 << position);
        let mut entries = std::mem::take(&mut self.entries[key]);
        for entry in &mut entries {
            let on_fallback =
                if durable.hint_holders(key, &entry.write).any(|holder| holder == node) { FALLBACK_BIT } else { 0 };
            if position | on_fallback != 0 {
                let late = self.departing.get(&key).map_or(0, |departing| departing & !entry.holders);
                let holders = self.holders(durable, key, replicas, &entry.write) & !late;
                // If other reliable nodes hold the write by now, they replace the damaged one.
                entry.holders = if holders == 0 { entry.holders & !(position | on_fallback) } else { holders };
            }
        }
        self.entries[key] = entries;
    }

    /// Returns whether the damage of `node` follows that of another replica, and takes the last copy of a version that
    /// a repair in place cannot know of.
    pub(crate) fn has_lost_last_copy(
        &self,
        node: usize,
        key: usize,
        replicas: &[u32],
        durable: &DurabilityOracle,
    ) -> bool {
        let replicas = || replicas.iter().map(|replica| *replica as usize);
        let (damaged, intact): (Vec<usize>, Vec<usize>) = replicas().partition(|it| self.is_damaged(*it, key));
        damaged.len() > 1
            && damaged.iter().any(|it| self.damaged_keys.contains(&(*it, key)))
            && !intact.iter().any(|it| durable.held(*it, key).covers(durable.held(node, key)))
    }

    /// Records the current replicas of a key, a subset of `ever`. Other copies, on a replaced replica or on a move
    /// target that is not yet in sync, are not relied on. If no current replica holds a write, it keeps its previous
    /// holders and so stays required: it must not be lost with the replaced replica.
    pub(crate) fn on_replicas_changed(
        &mut self,
        key: usize,
        ever: &[u32],
        [replicas, targets]: [&[u32]; 2],
        durable: &DurabilityOracle,
    ) {
        let mask_of =
            |set: &[u32]| (0..ever.len()).filter(|at| set.contains(&ever[*at])).fold(0, |mask, at| mask | 1 << at);
        self.relied.insert(key, mask_of(replicas));
        let departing = if targets.is_empty() { 0 } else { mask_of(replicas) & !mask_of(targets) };
        let still_departing = self.departing.insert(key, departing).unwrap_or(0) & departing;
        let mut entries = std::mem::take(&mut self.entries[key]);
        for entry in &mut entries {
            let holders = self.holders(durable, key, ever, &entry.write) & (entry.holders | !still_departing);
            entry.holders = if holders == 0 { entry.holders } else { holders };
        }
        self.entries[key] = entries;
    }

    /// Records that a key has moved off `node` without reading it. That may lose the writes for which `is_single`.
    pub(crate) fn on_source_skipped(&mut self, key: usize, ever: &[u32], node: u32, is_single: impl Fn(u32) -> bool) {
        let bit = ever.iter().position(|replica| *replica == node).map_or(0, |position| 1 << position);
        self.entries[key].iter_mut().filter(|entry| is_single(entry.op)).for_each(|entry| entry.holders &= !bit);
    }

    /// Checks at the end of the run that every in-sync replica holds the key's acknowledged writes. Also returns the
    /// operation whose write was lost, if any.
    pub(crate) fn check_final_state(
        &self,
        key: usize,
        finals: &[(usize, Option<&Record>)],
    ) -> (CheckResult, Option<u32>) {
        for (node, record) in finals {
            let held = summary_of(*record);
            let missing = self.entries[key].iter().filter(|entry| entry.holders != 0 && !held.covers(&entry.write));
            if let Some(AckedWrite { write, op, .. }) = missing.max_by_key(|entry| entry.write.newest()) {
                let (write, name, held) = (describe_versions(write), node_id_at(*node), describe_versions(&held));
                let message = format!("{write} was acknowledged, but at the end of the run {name} holds {held}");
                return (fail_check(Property::NoLostAck, message), Some(*op));
            }
        }
        (Ok(()), None)
    }

    /// Checks, at the end of a run in which no read repair could hide a loss, that every replica that held an
    /// acknowledged write still holds it, unless its disk was damaged.
    pub(crate) fn check_still_held(
        &self,
        key: usize,
        replicas: &[u32],
        held: &[(usize, Option<&Record>)],
    ) -> (CheckResult, Option<u32>) {
        for AckedWrite { write, holders, op, .. } in &self.entries[key] {
            let position = |node: usize| replicas.iter().position(|&replica| replica as usize == node);
            let has_held = |node: usize| position(node).is_some_and(|position| holders & 1 << position != 0);
            let intact = held.iter().filter(|(node, _)| has_held(*node) && !self.is_damaged(*node, key));
            for (node, record) in intact {
                let held = summary_of(*record);
                if !held.covers(write) {
                    let (name, held) = (node_id_at(*node), describe_versions(&held));
                    let message = format!(
                        "{} was acknowledged and {name} held it, but at the end of the run that node holds {held}",
                        describe_versions(write)
                    );
                    return (fail_check(Property::NoLostAck, message), Some(*op));
                }
            }
        }
        (Ok(()), None)
    }

    /// Returns the operation and version of each acknowledged write of `key` that must have survived.
    pub(crate) fn survivors(&self, key: usize) -> impl Iterator<Item = (u32, Version)> + '_ {
        self.entries[key].iter().filter(|entry| entry.holders != 0).map(|entry| (entry.op, entry.write.newest()))
    }

    /// Checks that every replica holds the version that a read returned.
    pub(crate) fn check_read_repair(read: Version, held: &[(usize, Option<&Record>)]) -> CheckResult {
        let newest = |record: Option<&Record>| record.map_or(Version::ABSENT, |record| record.summary().newest());
        let Some((replica, record)) = held.iter().find(|(_, record)| newest(*record) < read) else { return Ok(()) };
        let message = format!(
            "{} was read twice, but {} still holds {}",
            describe_versions(read),
            node_id_at(*replica),
            describe_versions(newest(*record))
        );
        fail_check(Property::ReadsRepair, message)
    }

    /// Checks that all in-sync replicas are equal, at the end of a run that must converge.
    ///
    /// That each version has one content is a separate property. For a version known to violate it, replicas may hold
    /// either content or, for a key with siblings, either write.
    pub(crate) fn check_converged(
        finals: &[(usize, Option<&Record>)],
        is_ambiguous: impl Fn(Version) -> bool,
    ) -> CheckResult {
        let Some(((first, expected), rest)) = finals.split_first() else { return Ok(()) };
        let differs = |record: &Option<&Record>| {
            let alike = |record: &Record, expected: &Record| match record {
                Record::Stamped(_) => record.summary() == expected.summary(),
                Record::Siblings(_) => true,
            };
            let is_excused = record.zip(*expected).is_some_and(|(record, expected)| {
                alike(record, expected) && versions(record).chain(versions(expected)).any(&is_ambiguous)
            });
            // Each replica removes expired values at its own pace.
            let unexpired = |record: &Option<&Record>| record.map(|record| record.clone().without_expired(Hlc::MAX));
            record != expected && !is_excused && unexpired(record) != unexpired(expected)
        };
        match rest.iter().find(|(_, record)| differs(record)) {
            None => Ok(()),
            Some((other, record)) => {
                let held = |record: &Option<&Record>| record.map_or_else(|| "nothing".to_owned(), describe_record);
                let message = format!(
                    "at the end of the run {} holds {} but {} holds {}",
                    node_id_at(*first),
                    held(expected),
                    node_id_at(*other),
                    held(record)
                );
                fail_check(Property::Converges, message)
            }
        }
    }
}

/// Returns the newest version that `record` has seen, and the versions of its siblings.
fn versions(record: &Record) -> impl Iterator<Item = Version> + '_ {
    let sibling_values = match record {
        Record::Stamped(_) => &[][..],
        Record::Siblings(siblings) => siblings.values(),
    };
    std::iter::once(record.summary().newest()).chain(sibling_values.iter().map(|value| value.version))
}

/// Describes a replica's record. For siblings it lists the versions, since replicas with equal contexts may still hold
/// different siblings.
fn describe_record(record: &Record) -> String {
    let Record::Siblings(siblings) = record else { return describe_versions(record.summary()) };
    let values: Vec<String> = siblings.values().iter().map(|one| one.version.to_string()).collect();
    let context = record.summary();
    match values.as_slice() {
        [] => format!("no value, with context {context}"),
        [one] => format!("the value of version {one}, with context {context}"),
        many => format!("the values of versions {}, with context {context}", many.join(" and ")),
    }
}

fn summary_of(record: Option<&Record>) -> Summary {
    record.map_or(Summary::ABSENT, Record::summary)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::outcomes::durable::KeyWrite;
    use bytes::Bytes;
    use quorate_core::types::version::Content;

    fn version(ticks: u64) -> Version {
        Version { hlc: Hlc::from_ticks(ticks).unwrap(), ..Version::ABSENT }
    }
    const REPLICAS: [u32; 3] = [2, 0, 1];

    fn stored_on(nodes: &[usize], ticks: u64) -> DurabilityOracle {
        let mut durable = DurabilityOracle::new(3, 1);
        for &node in nodes {
            durable.on_submitted(node, vec![(0, KeyWrite::Merged(version(ticks).into()))]);
            durable.on_sealed(node, 1);
            durable.on_synced(node);
        }
        durable
    }
    fn record(ticks: u64) -> Record {
        Record::versioned(version(ticks), Content::Tombstone)
    }

    #[test]
    fn lost_ack_is_detected_unless_all_holders_were_damaged() {
        let mut oracle = AckedWriteOracle::new(1);
        let durable = stored_on(&[0, 2], 5);
        oracle.on_acknowledged(0, &REPLICAS, &durable, version(5).into(), 1);
        let (old, new) = (record(4), record(5));
        assert!(oracle.check_final_state(0, &[(0, Some(&new)), (1, Some(&new))]).0.is_ok());
        assert!(oracle.check_final_state(0, &[(0, Some(&new)), (1, Some(&old))]).0.is_err());
        assert!(oracle.check_final_state(0, &[(0, None)]).0.is_err());
        oracle.damaged(0, [&REPLICAS[..]].into_iter(), &durable);
        assert!(oracle.check_final_state(0, &[(1, None)]).0.is_err(), "n3 still has the write");
        oracle.damaged(2, [&REPLICAS[..]].into_iter(), &stored_on(&[], 0));
        assert!(oracle.check_final_state(0, &[(1, None)]).0.is_ok());
    }

    #[test]
    fn replica_that_lost_a_write_is_detected_without_reads() {
        let mut oracle = AckedWriteOracle::new(1);
        let durable = stored_on(&[0, 2], 5);
        oracle.on_acknowledged(0, &REPLICAS, &durable, version(5).into(), 1);
        let (old, new) = (record(4), record(5));
        assert!(
            oracle.check_still_held(0, &REPLICAS, &[(0, Some(&new)), (1, None), (2, Some(&new))]).0.is_ok(),
            "n2 never had the write"
        );
        assert!(oracle.check_still_held(0, &REPLICAS, &[(0, Some(&new)), (2, Some(&old))]).0.is_err());
        assert!(oracle.check_still_held(0, &REPLICAS, &[(0, None), (2, Some(&new))]).0.is_err());
        oracle.damaged(0, [&REPLICAS[..]].into_iter(), &durable);
        assert!(oracle.check_still_held(0, &REPLICAS, &[(0, None), (2, Some(&new))]).0.is_ok(), "the disk was damaged");
    }

    #[test]
    fn writes_of_replaced_replica_must_be_taken_over() {
        let ever = [0, 1, 2];
        for (holders, is_taken_over) in [(&[0][..], false), (&[0, 2], true)] {
            let mut oracle = AckedWriteOracle::new(1);
            let durable = stored_on(holders, 5);
            oracle.on_acknowledged(0, &ever[..2], &durable, version(5).into(), 1);
            oracle.on_replicas_changed(0, &ever, [&[1, 2], &[]], &durable);
            assert!(oracle.check_final_state(0, &[(1, None), (2, None)]).0.is_err(), "no disk was damaged");
            oracle.damaged(2, [&ever[..]].into_iter(), &durable);
            // If a current replica took the write over, damaging its disk excuses the loss. If only the replaced
            // replica had it, nothing does.
            assert_eq!(oracle.check_final_state(0, &[(1, None)]).0.is_ok(), is_taken_over);
        }
    }

    #[test]
    fn departing_replica_is_relied_on_only_for_what_it_had_when_its_move_began() {
        let ever = [0, 1, 2];
        for (holders_at_start, is_required) in [(&[0][..], false), (&[0, 1], true)] {
            let mut oracle = AckedWriteOracle::new(1);
            oracle.on_acknowledged(0, &ever[..2], &stored_on(&[0], 5), version(5).into(), 1);
            oracle.on_replicas_changed(0, &ever, [&[0, 1], &[0, 2]], &stored_on(holders_at_start, 5));
            oracle.damaged(0, [&ever[..]].into_iter(), &stored_on(&[0, 1], 5));
            oracle.on_replicas_changed(0, &ever, [&[0, 1], &[0, 2]], &stored_on(&[1], 5));
            assert_eq!(oracle.check_final_state(0, &[(2, None)]).0.is_err(), is_required);
        }
    }

    #[test]
    fn diverged_replicas_are_detected() {
        let (old, new) = (record(4), record(5));
        let other = Record::versioned(version(5), Content::Value(Bytes::from_static(b"v")));
        for doubled in [false, true] {
            let check = |finals: &[_]| {
                AckedWriteOracle::check_converged(finals, |version| doubled && new.summary() == version.into())
            };
            assert!(check(&[(0, Some(&new)), (1, Some(&new))]).is_ok());
            assert!(check(&[(0, Some(&new)), (1, Some(&old))]).is_err());
            assert!(check(&[(0, None), (1, None)]).is_ok());
            assert!(check(&[(0, None), (1, Some(&old))]).is_err());
            assert_eq!(check(&[(0, Some(&new)), (1, Some(&other))]).is_ok(), doubled);
        }
    }
}
