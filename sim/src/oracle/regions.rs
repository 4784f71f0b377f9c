//! F1 and F3: a quorum of a region's homes finds what another quorum of that region has acknowledged or shown, and what a
//! quorum of every region has acknowledged each of them finds.
//!
//! Reads only while a key has the homes of its founding. Of one that moves, what is acknowledged in each region must be so on both
//! sides.

use super::durable::Durable;
use super::property::{Judgement, Property, broken, show};
use crate::keys::KeyFacts;
use quorate_core::types::keyspace::{Need, Regional};
use quorate_core::types::version::Summary;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Regions {
    /// How many there are; nodes are in them in turn.
    count: u32,
    /// What a quorum of a region is known to hold of a key.
    settled: BTreeMap<(u32, u32), Summary>,
}

impl Regions {
    pub(crate) fn new(count: u32) -> Self {
        Self { count: count.max(1), settled: BTreeMap::new() }
    }

    /// The homes that count, by region, of a request that `via` coordinates.
    fn shares(&self, homes: &[u32], level: Regional, via: u32) -> BTreeMap<u32, Vec<u32>> {
        let mut shares: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
        for &home in homes {
            if !level.is_local() || home % self.count == via % self.count {
                shares.entry(home % self.count).or_default().push(home);
            }
        }
        shares
    }

    /// What a read that begins now must see at least.
    pub(crate) fn floor(&self, key: u32, facts: &KeyFacts, need: Need, via: u32) -> Summary {
        let mut floor = Summary::ABSENT;
        if let Need::Regional(level @ (Regional::LocalQuorum | Regional::EachQuorum)) = need {
            for region in self.shares(&facts.homes, level, via).into_keys() {
                self.settled.get(&(key, region)).into_iter().for_each(|known| floor.join(known));
            }
        }
        floor
    }

    /// A write was acknowledged, or a read returned.
    pub(crate) fn settled(&mut self, key: u32, facts: &KeyFacts, need: Need, via: u32, seen: &Summary) {
        if let Need::Regional(level @ (Regional::LocalQuorum | Regional::EachQuorum)) = need {
            for region in self.shares(&facts.homes, level, via).into_keys() {
                self.settled.entry((key, region)).or_default().join(seen);
            }
        }
    }

    /// A coordinator acknowledged a write: a quorum of each region that it asked has it on disk.
    pub(crate) fn acknowledged(
        &self,
        (key, homes): (usize, &[u32]),
        need: Need,
        via: u32,
        write: &Summary,
        durable: &Durable,
    ) -> Judgement {
        let Need::Regional(level) = need else { return Ok(()) };
        for (region, homes) in self.shares(homes, level, via) {
            let needed = if level == Regional::LocalOne { 1 } else { homes.len() / 2 + 1 };
            let have = homes.iter().filter(|&&home| durable.ever_held(home as usize, key).covers(write)).count();
            if have < needed {
                let words = format!(
                    "{} was acknowledged at {}, but region {region} has it on {have} of {needed} disks",
                    show(write),
                    level.name()
                );
                return broken(Property::RegionQuorum, words);
            }
        }
        Ok(())
    }

    /// A read returned.
    pub(crate) fn returned(floor: &Summary, seen: &Summary) -> Judgement {
        if seen.covers(floor) {
            return Ok(());
        }
        let words = format!("a read returned {} although its region had settled {} before", show(seen), show(floor));
        broken(Property::RegionQuorum, words)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use quorate_core::types::id::Key;
    use quorate_core::types::keyspace::{Keyspace, Mode, Versions};
    use quorate_core::types::version::{Hlc, Version};

    #[test]
    fn a_region_knows_its_own_writes_and_those_of_all() {
        let seen = |ticks| Summary::of(Version { hlc: Hlc::from_ticks(ticks).unwrap(), ..Version::ABSENT });
        let facts = KeyFacts {
            key: Key::new(Bytes::from_static(b"k")).unwrap(),
            place: Default::default(),
            name: "k".into(),
            homes: (0..5).collect(),
            stand_ins: Vec::new(),
            register: false,
            versions: Versions::Clock,
            linearizable: false,
            space: Keyspace::new(Bytes::new(), Mode::Lww, [5, 1, 1]),
        };
        let [one, local, each] = Regional::ALL.map(Need::Regional);
        let mut regions = Regions::new(2);
        regions.settled(0, &facts, local, 0, &seen(5));
        regions.settled(0, &facts, one, 1, &seen(9));
        assert_eq!([0, 1, 2].map(|via| regions.floor(0, &facts, local, via)), [seen(5), Summary::ABSENT, seen(5)]);
        regions.settled(0, &facts, each, 0, &seen(7));
        assert_eq!(regions.floor(0, &facts, local, 1), seen(7));
        assert_eq!(regions.floor(0, &facts, one, 1), Summary::ABSENT);
        assert!(Regions::returned(&seen(7), &seen(5)).is_err() && Regions::returned(&seen(7), &seen(8)).is_ok());
        let nothing = Durable::new(5, 1);
        assert!(regions.acknowledged((0, &facts.homes), each, 0, &seen(7), &nothing).is_err());
    }
}
