//! Checks that acknowledged writes survive, and that all replicas converge.
//!
//! Each acknowledged write is recorded with the replicas that had it on disk at that moment. When damage is injected
//! into a replica's disk, the holders of each write are recomputed without that replica; a write with no holders left
//! may be lost. Writes with an unknown outcome are never required to survive, but may win at any time.

use super::durable::Durable;
use super::property::{Judgement, Property, broken, node_name, show};
use crate::table::Table;
use quorate_core::types::id::NodeId;
use quorate_core::types::version::{Hlc, Record, Summary, Version};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Ledger {
    /// For each key, the acknowledged writes and their holders, as a bit mask over the key's replica list.
    entries: Table<Vec<Entry>>,
    /// Nodes whose disks were damaged. Nothing is required of them any more.
    harmed: Vec<usize>,
    /// For each key whose replica set has changed since bootstrap, the bit mask of the replicas that are relied on.
    relied: BTreeMap<usize, u16>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Entry {
    write: Summary,
    homes: u16,
    op: u32,
    /// Whether fallback replicas counted toward the acknowledgement.
    is_hinted: bool,
}

/// The bit in a holder mask that stands for any fallback replica.
const KEPT: u16 = 1 << 15;

impl Ledger {
    pub(crate) fn new(keys: usize) -> Self {
        Self { entries: Table::of(Vec::new(), keys), harmed: Vec::new(), relied: BTreeMap::new() }
    }

    fn holders(&self, durable: &Durable, key: usize, homes: &[u32], write: &Summary) -> u16 {
        let sound = homes.iter().enumerate().filter(|(_, home)| !self.harmed.contains(&(**home as usize)));
        let holding = sound.filter(|(_, home)| durable.held(**home as usize, key).covers(write));
        let holders = holding.fold(0, |mask, (place, _)| mask | 1 << place);
        let kept = durable.keepers(key, write).any(|keeper| !self.harmed.contains(&keeper));
        let relied = self.relied.get(&key).copied().unwrap_or(u16::MAX);
        holders & relied | if kept { KEPT } else { 0 }
    }

    /// Records an acknowledged write.
    pub(crate) fn acknowledged(
        &mut self,
        key: usize,
        homes: &[u32],
        durable: &Durable,
        write: Summary,
        (op, hints): (u32, u8),
    ) {
        let homes = self.holders(durable, key, homes, &write);
        self.entries[key].push(Entry { write, homes, op, is_hinted: hints > 0 });
    }

    /// Records that the disk of `node` is about to be damaged. `replicas` yields, for each key, every node that has
    /// been its replica.
    pub(crate) fn harmed<'a>(&mut self, node: usize, homes: impl Iterator<Item = &'a [u32]>, durable: &Durable) {
        self.harmed.push(node);
        for (key, homes) in homes.enumerate() {
            let place = homes.iter().position(|&home| home as usize == node).map_or(0, |place| 1 << place);
            let mut entries = std::mem::take(&mut self.entries[key]);
            for entry in &mut entries {
                let kept = if durable.keepers(key, &entry.write).any(|keeper| keeper == node) { KEPT } else { 0 };
                if place | kept != 0 {
                    let holders = self.holders(durable, key, homes, &entry.write);
                    // If other reliable nodes hold the write by now, they replace the damaged one.
                    entry.homes = if holders == 0 { entry.homes & !(place | kept) } else { holders };
                }
            }
            self.entries[key] = entries;
        }
    }

    /// Records the current replicas of a key, a subset of `ever`. Other copies, on a replaced replica or on a move
    /// target that is not yet in sync, are not relied on. If no current replica holds a write, it keeps its previous
    /// holders and so stays required: it must not be lost with the replaced replica.
    pub(crate) fn kept_by(&mut self, key: usize, ever: &[u32], homes: &[u32], durable: &Durable) {
        let at_home = |(_, home): &(usize, &u32)| homes.contains(home);
        let relied = ever.iter().enumerate().filter(at_home).fold(0, |mask, (place, _)| mask | 1 << place);
        self.relied.insert(key, relied);
        let mut entries = std::mem::take(&mut self.entries[key]);
        for entry in &mut entries {
            let holders = self.holders(durable, key, ever, &entry.write);
            entry.homes = if holders == 0 { entry.homes } else { holders };
        }
        self.entries[key] = entries;
    }

    /// Checks at the end of the run that every in-sync replica holds the key's acknowledged writes. Also returns the
    /// operation whose write was lost, if any.
    pub(crate) fn settle(&self, key: usize, finals: &[(usize, Option<&Record>)]) -> (Judgement, Option<u32>) {
        self.is_everywhere(key, finals, true, |write, name, held| {
            broken(
                Property::NoLostAck,
                format!("{write} was acknowledged, but at the end of the run {name} holds {held}"),
            )
        })
    }

    /// Checks, at the end of a run in which no read repair could hide a loss, that every replica that held an
    /// acknowledged write still holds it, unless its disk was damaged.
    pub(crate) fn is_kept(
        &self,
        key: usize,
        homes: &[u32],
        held: &[(usize, Option<&Record>)],
    ) -> (Judgement, Option<u32>) {
        for Entry { write, homes: holders, op, .. } in &self.entries[key] {
            let place = |node: usize| homes.iter().position(|&home| home as usize == node);
            let has_held = |node: usize| place(node).is_some_and(|place| holders & 1 << place != 0);
            let sound = held.iter().filter(|(node, _)| has_held(*node) && !self.harmed.contains(node));
            for (node, record) in sound {
                let held = summary_of(*record);
                if !held.covers(write) {
                    let (name, held) = (node_name(*node), show(&held));
                    let words = format!(
                        "{} was acknowledged and {name} held it, but at the end of the run that node holds {held}",
                        show(write)
                    );
                    return (broken(Property::NoLostAck, words), Some(*op));
                }
            }
        }
        (Ok(()), None)
    }

    /// Checks, once all hints are replayed and before any read, that every replica holds the acknowledged writes.
    /// Unless `all` is set, only writes acknowledged by fallback replicas are checked.
    pub(crate) fn arrived(&self, key: usize, held: &[(usize, Option<&Record>)], all: bool) -> (Judgement, Option<u32>) {
        self.is_everywhere(key, held, all, |write, name, held| {
            let words = format!("{write} was acknowledged but never replayed to {name}, which holds {held}");
            broken(Property::HintsArrive, words)
        })
    }

    fn is_everywhere(
        &self,
        key: usize,
        homes: &[(usize, Option<&Record>)],
        all: bool,
        lost: impl Fn(String, NodeId, String) -> Judgement,
    ) -> (Judgement, Option<u32>) {
        for (node, record) in homes {
            let held = summary_of(*record);
            let must_be_there = self.entries[key].iter().filter(|entry| entry.homes != 0 && (all || entry.is_hinted));
            let missing =
                must_be_there.filter(|entry| !held.covers(&entry.write)).max_by_key(|entry| entry.write.newest());
            if let Some(Entry { write, op, .. }) = missing {
                return (lost(show(write), node_name(*node), show(&held)), Some(*op));
            }
        }
        (Ok(()), None)
    }

    /// Returns the operation and version of each acknowledged write of `key` that must have survived.
    pub(crate) fn survivors(&self, key: usize) -> impl Iterator<Item = (u32, Version)> + '_ {
        self.entries[key].iter().filter(|entry| entry.homes != 0).map(|entry| (entry.op, entry.write.newest()))
    }

    /// Checks that every replica holds the version that a read returned.
    pub(crate) fn repaired(read: Version, held: &[(usize, Option<&Record>)]) -> Judgement {
        let newest = |record: Option<&Record>| record.map_or(Version::ABSENT, |record| record.summary().newest());
        let Some((home, record)) = held.iter().find(|(_, record)| newest(*record) < read) else { return Ok(()) };
        let words =
            format!("{} was read twice, but {} still holds {}", show(read), node_name(*home), show(newest(*record)));
        broken(Property::ReadsRepair, words)
    }

    /// Checks that all in-sync replicas are equal, at the end of a run that must converge.
    ///
    /// That each version has one content is a separate property. For a version known to violate it, replicas may hold
    /// either content or, for a key with siblings, either write.
    pub(crate) fn converged(finals: &[(usize, Option<&Record>)], is_doubled: impl Fn(Version) -> bool) -> Judgement {
        let Some(((first, expected), rest)) = finals.split_first() else { return Ok(()) };
        let differs = |record: &Option<&Record>| {
            let alike = |record: &Record, expected: &Record| match record {
                Record::Stamped(_) => record.summary() == expected.summary(),
                Record::Siblings(_) => true,
            };
            let is_excused = record.zip(*expected).is_some_and(|(record, expected)| {
                alike(record, expected) && versions(record).chain(versions(expected)).any(&is_doubled)
            });
            // Each replica removes expired values at its own pace.
            let lasting = |record: &Option<&Record>| record.map(|record| record.clone().without_ended(Hlc::MAX));
            record != expected && !is_excused && lasting(record) != lasting(expected)
        };
        match rest.iter().find(|(_, record)| differs(record)) {
            None => Ok(()),
            Some((other, record)) => {
                let held = |record: &Option<&Record>| record.map_or_else(|| "nothing".to_owned(), told);
                let words = format!(
                    "at the end of the run {} holds {} but {} holds {}",
                    node_name(*first),
                    held(expected),
                    node_name(*other),
                    held(record)
                );
                broken(Property::Converges, words)
            }
        }
    }
}

/// Returns the newest version that `record` has seen, and the versions of its siblings.
fn versions(record: &Record) -> impl Iterator<Item = Version> + '_ {
    let several = match record {
        Record::Stamped(_) => &[][..],
        Record::Siblings(siblings) => siblings.values(),
    };
    std::iter::once(record.summary().newest()).chain(several.iter().map(|value| value.version))
}

/// Describes a replica's record. For siblings it lists the versions, since replicas with equal contexts may still hold
/// different siblings.
fn told(record: &Record) -> String {
    let Record::Siblings(siblings) = record else { return show(record.summary()) };
    let values: Vec<String> = siblings.values().iter().map(|one| one.version.to_string()).collect();
    let seen = record.summary();
    match values.as_slice() {
        [] => format!("no value, with context {seen}"),
        [one] => format!("the value of {one}, with context {seen}"),
        several => format!("the values of {}, with context {seen}", several.join(" and ")),
    }
}

fn summary_of(record: Option<&Record>) -> Summary {
    record.map_or(Summary::ABSENT, Record::summary)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::observation::Written;
    use bytes::Bytes;
    use quorate_core::types::version::Content;

    fn version(ticks: u64) -> Version {
        Version { hlc: Hlc::from_ticks(ticks).unwrap(), ..Version::ABSENT }
    }
    const HOMES: [u32; 3] = [2, 0, 1];

    fn stored_on(nodes: &[usize], ticks: u64) -> Durable {
        let mut durable = Durable::new(3, 1);
        for &node in nodes {
            durable.submitted(node, vec![(0, Written::Joined(version(ticks).into()))]);
            durable.sealed(node, 1);
            durable.synced(node);
        }
        durable
    }
    fn record(ticks: u64) -> Record {
        Record::stamped(version(ticks), Content::Tombstone)
    }

    #[test]
    fn a_lost_acknowledged_write_is_seen_unless_all_its_homes_were_harmed() {
        let mut ledger = Ledger::new(1);
        let durable = stored_on(&[0, 2], 5);
        ledger.acknowledged(0, &HOMES, &durable, version(5).into(), (1, 0));
        let (old, new) = (record(4), record(5));
        assert!(ledger.settle(0, &[(0, Some(&new)), (1, Some(&new))]).0.is_ok());
        assert!(ledger.settle(0, &[(0, Some(&new)), (1, Some(&old))]).0.is_err());
        assert!(ledger.settle(0, &[(0, None)]).0.is_err());
        ledger.harmed(0, [&HOMES[..]].into_iter(), &durable);
        assert!(ledger.settle(0, &[(1, None)]).0.is_err(), "n3 still has the write");
        ledger.harmed(2, [&HOMES[..]].into_iter(), &stored_on(&[], 0));
        assert!(ledger.settle(0, &[(1, None)]).0.is_ok());
    }

    #[test]
    fn a_home_that_no_longer_holds_what_it_had_is_seen_although_nobody_reads() {
        let mut ledger = Ledger::new(1);
        let durable = stored_on(&[0, 2], 5);
        ledger.acknowledged(0, &HOMES, &durable, version(5).into(), (1, 0));
        let (old, new) = (record(4), record(5));
        assert!(
            ledger.is_kept(0, &HOMES, &[(0, Some(&new)), (1, None), (2, Some(&new))]).0.is_ok(),
            "n2 never had the write"
        );
        assert!(ledger.is_kept(0, &HOMES, &[(0, Some(&new)), (2, Some(&old))]).0.is_err());
        assert!(ledger.is_kept(0, &HOMES, &[(0, None), (2, Some(&new))]).0.is_err());
        ledger.harmed(0, [&HOMES[..]].into_iter(), &durable);
        assert!(ledger.is_kept(0, &HOMES, &[(0, None), (2, Some(&new))]).0.is_ok(), "the disk was damaged");
    }

    #[test]
    fn what_a_replaced_home_held_must_have_been_taken_over() {
        let ever = [0, 1, 2];
        for (holders, is_taken_over) in [(&[0][..], false), (&[0, 2], true)] {
            let mut ledger = Ledger::new(1);
            let durable = stored_on(holders, 5);
            ledger.acknowledged(0, &ever[..2], &durable, version(5).into(), (1, 0));
            ledger.kept_by(0, &ever, &[1, 2], &durable);
            assert!(ledger.settle(0, &[(1, None), (2, None)]).0.is_err(), "no disk was damaged");
            ledger.harmed(2, [&ever[..]].into_iter(), &durable);
            // If a current replica took the write over, damaging its disk excuses the loss. If only the replaced
            // replica had it, nothing does.
            assert_eq!(ledger.settle(0, &[(1, None)]).0.is_ok(), is_taken_over);
        }
    }

    #[test]
    fn homes_that_differ_in_the_end_are_seen() {
        let (old, new) = (record(4), record(5));
        let other = Record::stamped(version(5), Content::Value(Bytes::from_static(b"v")));
        for doubled in [false, true] {
            let judge = |finals: &[_]| Ledger::converged(finals, |version| doubled && new.summary() == version.into());
            assert!(judge(&[(0, Some(&new)), (1, Some(&new))]).is_ok());
            assert!(judge(&[(0, Some(&new)), (1, Some(&old))]).is_err());
            assert!(judge(&[(0, None), (1, None)]).is_ok());
            assert!(judge(&[(0, None), (1, Some(&old))]).is_err());
            assert_eq!(judge(&[(0, Some(&new)), (1, Some(&other))]).is_ok(), doubled);
        }
    }
}
