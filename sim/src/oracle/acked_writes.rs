//! The ledger: what was acknowledged must survive, and in the end be the same on every home.
//!
//! An acknowledged write enters with the homes that had it on disk at that moment. Harm done to a home's disk on purpose
//! strikes it from every entry, after asking which homes have come to hold the write since; an entry without homes may
//! be lost. Writes of unknown outcome never have to survive, and may win at any time.

use super::durable::Durable;
use super::property::{Judgement, Property, broken, node_name, show};
use crate::table::Table;
use quorate_core::types::id::NodeId;
use quorate_core::types::version::{Hlc, Record, Summary, Version};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Ledger {
    /// For each key: acknowledged writes and the homes (by place in the key's list) that have seen them.
    entries: Table<Vec<Entry>>,
    /// Nodes whose disks were harmed: nothing is expected of them any more.
    harmed: Vec<usize>,
    /// Of keys that have had other homes than those of the founding: whose copies are relied upon, by place.
    relied: BTreeMap<usize, u16>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Entry {
    write: Summary,
    homes: u16,
    op: u32,
    /// Others stood in for homes when it was acknowledged.
    is_hinted: bool,
}

/// Among the places of homes: somebody who is none keeps it for them.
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

    /// A write was acknowledged.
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

    /// A node's disk is about to be harmed on purpose. `homes`: for each key all that ever were its homes.
    pub(crate) fn harmed<'a>(&mut self, node: usize, homes: impl Iterator<Item = &'a [u32]>, durable: &Durable) {
        self.harmed.push(node);
        for (key, homes) in homes.enumerate() {
            let place = homes.iter().position(|&home| home as usize == node).map_or(0, |place| 1 << place);
            let mut entries = std::mem::take(&mut self.entries[key]);
            for entry in &mut entries {
                let kept = if durable.keepers(key, &entry.write).any(|keeper| keeper == node) { KEPT } else { 0 };
                if place | kept != 0 {
                    let holders = self.holders(durable, key, homes, &entry.write);
                    // What counts makes up for what is not relied upon any more.
                    entry.homes = if holders == 0 { entry.homes & !(place | kept) } else { holders };
                }
            }
            self.entries[key] = entries;
        }
    }

    /// A key is kept by some of the nodes that ever were its homes: a copy anywhere else is not relied upon, be it of a
    /// home that was replaced or of one that a move has not come to yet. What none of its homes has taken over is lost
    /// with the home that was replaced, and must not be: there the copy that was relied upon before stays.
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

    /// The end: what each counted home holds of a key. With the judgement comes the operation whose write is lost.
    pub(crate) fn settle(&self, key: usize, finals: &[(usize, Option<&Record>)]) -> (Judgement, Option<u32>) {
        self.is_everywhere(key, finals, true, |write, name, held| {
            broken(Property::NoLostAck, format!("{write} was acknowledged, but in the end {name} holds {held}"))
        })
    }

    /// The end, without any reads that would have brought back what was lost: every home that held an acknowledged write still
    /// does, unless its disk was harmed.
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
                    let words =
                        format!("{} was acknowledged and {name} held it; in the end it holds {held}", show(write));
                    return (broken(Property::NoLostAck, words), Some(*op));
                }
            }
        }
        (Ok(()), None)
    }

    /// Nothing is kept for anybody any more, and nobody has read: every home has what was acknowledged, or what others stood
    /// in for alone.
    pub(crate) fn arrived(&self, key: usize, held: &[(usize, Option<&Record>)], all: bool) -> (Judgement, Option<u32>) {
        self.is_everywhere(key, held, all, |write, name, held| {
            let words = format!("{write} was acknowledged, and {name} was never brought it: it holds {held}");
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

    /// The acknowledged writes of a key that must have survived: operation and version.
    pub(crate) fn survivors(&self, key: usize) -> impl Iterator<Item = (u32, Version)> + '_ {
        self.entries[key].iter().filter(|entry| entry.homes != 0).map(|entry| (entry.op, entry.write.newest()))
    }

    /// Whether every home holds what a read has returned.
    pub(crate) fn repaired(read: Version, held: &[(usize, Option<&Record>)]) -> Judgement {
        let newest = |record: Option<&Record>| record.map_or(Version::ABSENT, |record| record.summary().newest());
        let Some((home, record)) = held.iter().find(|(_, record)| newest(*record) < read) else { return Ok(()) };
        let words =
            format!("{} was read twice, and {} still holds {}", show(read), node_name(*home), show(newest(*record)));
        broken(Property::ReadsRepair, words)
    }

    /// The end, where convergence is demanded: all counted homes hold the same. That a version has one content is another
    /// promise (A1): of a version for which that one is known to be broken, homes may hold either content, and of a key of
    /// siblings either write.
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
            // Each home takes away what has ended when it comes to it.
            let lasting = |record: &Option<&Record>| record.map(|record| record.clone().without_ended(Hlc::MAX));
            record != expected && !is_excused && lasting(record) != lasting(expected)
        };
        match rest.iter().find(|(_, record)| differs(record)) {
            None => Ok(()),
            Some((other, record)) => {
                let held = |record: &Option<&Record>| record.map_or_else(|| "nothing".to_owned(), told);
                let words = format!(
                    "in the end {} holds {} and {} holds {}",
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

/// The versions under which it holds something, and the newest that it has seen.
fn versions(record: &Record) -> impl Iterator<Item = Version> + '_ {
    let several = match record {
        Record::Stamped(_) => &[][..],
        Record::Siblings(siblings) => siblings.values(),
    };
    std::iter::once(record.summary().newest()).chain(several.iter().map(|value| value.version))
}

/// What a home holds, in words. Of several values the writes: homes that have seen the same may still keep different ones.
fn told(record: &Record) -> String {
    let Record::Siblings(siblings) = record else { return show(record.summary()) };
    let values: Vec<String> = siblings.values().iter().map(|one| one.version.to_string()).collect();
    let seen = record.summary();
    match values.as_slice() {
        [] => format!("no value at {seen}"),
        [one] => format!("the value of {one} at {seen}"),
        several => format!("the values of {} at {seen}", several.join(" and ")),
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
        assert!(ledger.settle(0, &[(1, None)]).0.is_err(), "n3 still has it");
        ledger.harmed(2, [&HOMES[..]].into_iter(), &stored_on(&[], 0));
        assert!(ledger.settle(0, &[(1, None)]).0.is_ok());
    }

    #[test]
    fn a_home_that_no_longer_holds_what_it_had_is_seen_although_nobody_reads() {
        let mut ledger = Ledger::new(1);
        let durable = stored_on(&[0, 2], 5);
        ledger.acknowledged(0, &HOMES, &durable, version(5).into(), (1, 0));
        let (old, new) = (record(4), record(5));
        assert!(ledger.is_kept(0, &HOMES, &[(0, Some(&new)), (1, None), (2, Some(&new))]).0.is_ok(), "n2 never had it");
        assert!(ledger.is_kept(0, &HOMES, &[(0, Some(&new)), (2, Some(&old))]).0.is_err());
        assert!(ledger.is_kept(0, &HOMES, &[(0, None), (2, Some(&new))]).0.is_err());
        ledger.harmed(0, [&HOMES[..]].into_iter(), &durable);
        assert!(ledger.is_kept(0, &HOMES, &[(0, None), (2, Some(&new))]).0.is_ok(), "its disk was harmed");
    }

    #[test]
    fn what_a_replaced_home_held_must_have_been_taken_over() {
        let ever = [0, 1, 2];
        for (holders, is_taken_over) in [(&[0][..], false), (&[0, 2], true)] {
            let mut ledger = Ledger::new(1);
            let durable = stored_on(holders, 5);
            ledger.acknowledged(0, &ever[..2], &durable, version(5).into(), (1, 0));
            ledger.kept_by(0, &ever, &[1, 2], &durable);
            assert!(ledger.settle(0, &[(1, None), (2, None)]).0.is_err(), "nothing was harmed");
            ledger.harmed(2, [&ever[..]].into_iter(), &durable);
            // Of two copies the one that counts is gone; the other one was the only copy that there was.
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
