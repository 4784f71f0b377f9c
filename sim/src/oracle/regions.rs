//! Regional quorums: a local quorum sees what any earlier local quorum of its region acknowledged or returned, and what
//! any earlier `each_quorum` acknowledged.
//!
//! Reads are checked only while a key has its initial replicas. For a key that is moving, an `each_quorum` write must
//! reach its quorums in both the old and the new replica set.

use super::durable::Durable;
use super::property::{Judgement, Property, broken, show};
use crate::keys::KeyFacts;
use quorate_core::types::keyspace::{Need, Regional};
use quorate_core::types::version::Summary;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Regions {
    /// The number of regions. Nodes are assigned to them round-robin.
    count: u32,
    /// For each key and region, the versions that a quorum of that region is known to hold.
    settled: BTreeMap<(u32, u32), Summary>,
}

impl Regions {
    pub(crate) fn new(count: u32) -> Self {
        Self { count: count.max(1), settled: BTreeMap::new() }
    }

    /// Returns the replicas that count toward a request coordinated by `via`, grouped by region.
    fn shares(&self, homes: &[u32], level: Regional, via: u32) -> BTreeMap<u32, Vec<u32>> {
        let mut shares: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
        for &home in homes {
            if !level.is_local() || home % self.count == via % self.count {
                shares.entry(home % self.count).or_default().push(home);
            }
        }
        shares
    }

    /// Returns the minimum that a read must return if it starts now.
    pub(crate) fn floor(&self, key: u32, facts: &KeyFacts, need: Need, via: u32) -> Summary {
        let mut floor = Summary::ABSENT;
        if let Need::Regional(level @ (Regional::LocalQuorum | Regional::EachQuorum)) = need {
            for region in self.shares(&facts.homes, level, via).into_keys() {
                self.settled.get(&(key, region)).into_iter().for_each(|known| floor.join(known));
            }
        }
        floor
    }

    /// Records the versions of an acknowledged write or a completed read.
    pub(crate) fn settled(&mut self, key: u32, facts: &KeyFacts, need: Need, via: u32, seen: &Summary) {
        if let Need::Regional(level @ (Regional::LocalQuorum | Regional::EachQuorum)) = need {
            for region in self.shares(&facts.homes, level, via).into_keys() {
                self.settled.entry((key, region)).or_default().join(seen);
            }
        }
    }

    /// Checks that an acknowledged write is on disk on a quorum of each region that its level covers.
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
                    "{} was acknowledged at level {}, but region {region} has it on only {have} of the required \
                     {needed} disks",
                    show(write),
                    level.name()
                );
                return broken(Property::RegionQuorum, words);
            }
        }
        Ok(())
    }

    /// Checks that a read returned at least `floor`.
    pub(crate) fn returned(floor: &Summary, seen: &Summary) -> Judgement {
        if seen.covers(floor) {
            return Ok(());
        }
        let words = format!(
            "a read returned {} although a quorum of its region had already confirmed {}",
            show(seen),
            show(floor)
        );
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
