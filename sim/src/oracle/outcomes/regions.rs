//! Regional quorums: a local quorum sees what any earlier local quorum of its region acknowledged or returned, and what
//! any earlier `each_quorum` acknowledged.
//!
//! Reads are checked only while a key has its initial replicas. For a key that is moving, an `each_quorum` write must
//! reach its quorums in both the old and the new replica set.

use super::durable::DurabilityOracle;
use crate::keys::KeyInfo;
use crate::layout::Layout;
use crate::oracle::property::{CheckResult, Property, describe_versions, fail_check};
use quorate_core::types::keyspace::{Need, Regional};
use quorate_core::types::version::Summary;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RegionOracle {
    layout: Layout,
    /// For each key and region, the versions that a quorum of that region is known to hold.
    confirmed: BTreeMap<(u32, u32), Summary>,
}

impl RegionOracle {
    pub(crate) fn new(layout: Layout) -> Self {
        Self { layout, confirmed: BTreeMap::new() }
    }

    pub(crate) fn region_of(&self, node: u32) -> u32 {
        self.layout.region(node)
    }

    /// Returns the replicas that count toward a request coordinated by `via`, grouped by region.
    fn replicas_by_region(&self, replicas: &[u32], level: Regional, via: u32) -> BTreeMap<u32, Vec<u32>> {
        let mut by_region: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
        for &replica in replicas {
            if !level.is_local() || self.layout.region(replica) == self.layout.region(via) {
                by_region.entry(self.layout.region(replica)).or_default().push(replica);
            }
        }
        by_region
    }

    /// Returns the minimum that a read must return if it starts now.
    pub(crate) fn floor(&self, key: u32, info: &KeyInfo, need: Need, via: u32) -> Summary {
        let mut floor = Summary::ABSENT;
        if let Need::Regional(level @ (Regional::LocalQuorum | Regional::EachQuorum)) = need {
            for region in self.replicas_by_region(&info.replicas, level, via).into_keys() {
                self.confirmed.get(&(key, region)).into_iter().for_each(|known| floor.join(known));
            }
        }
        floor
    }

    /// Records the versions of an acknowledged write or a completed read.
    pub(crate) fn confirmed(&mut self, key: u32, info: &KeyInfo, need: Need, via: u32, seen: &Summary) {
        if let Need::Regional(level @ (Regional::LocalQuorum | Regional::EachQuorum)) = need {
            for region in self.replicas_by_region(&info.replicas, level, via).into_keys() {
                self.confirmed.entry((key, region)).or_default().join(seen);
            }
        }
    }

    /// Checks that an acknowledged write is on disk on a quorum of each region that its level covers.
    pub(crate) fn check_acknowledged(
        &self,
        (key, replicas): (usize, &[u32]),
        need: Need,
        via: u32,
        write: &Summary,
        durable: &DurabilityOracle,
    ) -> CheckResult {
        let Need::Regional(level) = need else { return Ok(()) };
        for (region, replicas) in self.replicas_by_region(replicas, level, via) {
            let needed = if level == Regional::LocalOne { 1 } else { replicas.len() / 2 + 1 };
            let have =
                replicas.iter().filter(|&&replica| durable.ever_held(replica as usize, key).covers(write)).count();
            if have < needed {
                let message = format!(
                    "{} was acknowledged at level {}, but region {region} has it on only {have} of the required \
                     {needed} disks",
                    describe_versions(write),
                    level.name()
                );
                return fail_check(Property::RegionQuorum, message);
            }
        }
        Ok(())
    }

    /// Checks that a read returned at least `floor`.
    pub(crate) fn check_read(floor: &Summary, seen: &Summary) -> CheckResult {
        if seen.covers(floor) {
            return Ok(());
        }
        let message = format!(
            "a read returned {} although a quorum of its region had already confirmed {}",
            describe_versions(seen),
            describe_versions(floor)
        );
        fail_check(Property::RegionQuorum, message)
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
    fn region_floor_includes_local_and_each_quorum_writes() {
        let seen = |ticks| Summary::of(Version { hlc: Hlc::from_ticks(ticks).unwrap(), ..Version::ABSENT });
        let info = KeyInfo {
            key: Key::new(Bytes::from_static(b"k")).unwrap(),
            partition: Default::default(),
            name: "k".into(),
            replicas: (0..5).collect(),
            fallbacks: Vec::new(),
            is_register: false,
            versions: Versions::Clock,
            linearizable: false,
            keyspace: Keyspace::new(Bytes::new(), Mode::Lww, [5, 1, 1]),
        };
        let [one, local, each] = Regional::ALL.map(Need::Regional);
        let mut regions = RegionOracle::new(Layout::in_turn(1, 2));
        regions.confirmed(0, &info, local, 0, &seen(5));
        regions.confirmed(0, &info, one, 1, &seen(9));
        assert_eq!([0, 1, 2].map(|via| regions.floor(0, &info, local, via)), [seen(5), Summary::ABSENT, seen(5)]);
        regions.confirmed(0, &info, each, 0, &seen(7));
        assert_eq!(regions.floor(0, &info, local, 1), seen(7));
        assert_eq!(regions.floor(0, &info, one, 1), Summary::ABSENT);
        assert!(
            RegionOracle::check_read(&seen(7), &seen(5)).is_err()
                && RegionOracle::check_read(&seen(7), &seen(8)).is_ok()
        );
        let nothing = DurabilityOracle::new(5, 1);
        assert!(regions.check_acknowledged((0, &info.replicas), each, 0, &seen(7), &nothing).is_err());
    }
}
