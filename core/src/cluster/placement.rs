//! Replica placement: key -> slot -> partition -> replicas. All functions are pure.
//!
//! A *slot* is the CRC16 of the key (or of its hashtag) modulo 16,384. This is Redis Cluster's rule, so every
//! cluster-aware Redis client already computes it. The slots are divided into Q equal partitions, and an explicit table
//! gives each partition's preference list. The table is balanced: where failure domains allow, the number of partitions
//! for which a node is a replica, and for which it is the *first* replica, is within one of the mean. The replicas of a
//! partition are in distinct regions, or failing that distinct zones, or failing that distinct racks. Explicit
//! per-region replica counts are honoured exactly.
//!
//! The bootstrap table is a function of the member list alone, so nodes need not exchange it. Later changes are tracked
//! in the cluster metadata.

use crate::types::config::Member;
use crate::types::id::{NodeId, PartitionId};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Number of hash slots.
pub const SLOTS: u16 = 16_384;

/// Lookup tables for CRC16/XMODEM, the checksum of Redis Cluster (slicing-by-8). `CRC16[n]` holds the CRC of each byte
/// followed by `n` zero bytes, so eight bytes take eight independent lookups. Speed matters because keys may be long
/// and every message needs a slot.
const CRC16: [[u16; 256]; 8] = {
    let mut tables = [[0u16; 256]; 8];
    let mut index = 0;
    while index < 256 {
        let mut crc = (index as u16) << 8;
        let mut bit = 0;
        while bit < 8 {
            crc = if crc & 0x8000 != 0 { (crc << 1) ^ 0x1021 } else { crc << 1 };
            bit += 1;
        }
        tables[0][index] = crc;
        index += 1;
    }
    let mut zeros = 1;
    while zeros < 8 {
        let mut index = 0;
        while index < 256 {
            let before = tables[zeros - 1][index];
            tables[zeros][index] = (before << 8) ^ tables[0][(before >> 8) as usize];
            index += 1;
        }
        zeros += 1;
    }
    tables
};

fn crc16(bytes: &[u8]) -> u16 {
    let (chunks, rest) = bytes.as_chunks::<8>();
    let crc = chunks.iter().fold(0u16, |crc, bytes| {
        let [high, low] = crc.to_be_bytes();
        let mixed = [bytes[0] ^ high, bytes[1] ^ low, bytes[2], bytes[3], bytes[4], bytes[5], bytes[6], bytes[7]];
        mixed.iter().zip(CRC16.iter().rev()).fold(0, |crc, (&byte, table)| crc ^ table[usize::from(byte)])
    });
    rest.iter().fold(crc, |crc, &byte| (crc << 8) ^ CRC16[0][usize::from((crc >> 8) as u8 ^ byte)])
}

/// Returns the slot of a key. If the key has a non-empty hashtag (the text in the first pair of braces), only that is
/// hashed, so `{user42}.a` and `{user42}.b` share a slot.
pub fn slot(key: &[u8]) -> u16 {
    let hashed = hashtag(key).unwrap_or(key);
    crc16(hashed) % SLOTS
}

fn hashtag(key: &[u8]) -> Option<&[u8]> {
    // Most keys have no hashtag. This test takes eight bytes at a time, which `contains` does only for longer keys.
    let has_brace = |word: &[u8; 8]| word.iter().fold(false, |found, byte| found | (*byte == b'{'));
    if key.last_chunk().is_some_and(|last| !has_brace(last)) && !key.as_chunks().0.iter().any(has_brace) {
        return None;
    }
    let open = key.iter().position(|&byte| byte == b'{')?;
    let rest = &key[open + 1..];
    let close = rest.iter().position(|&byte| byte == b'}')?;
    (close > 0).then(|| &rest[..close])
}

/// The table that maps each partition to its replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// N: replicas per partition.
    n: u8,
    /// The concatenated preference lists, `n` entries per partition.
    replicas: Vec<NodeId>,
}

impl Placement {
    /// Builds a balanced table with `n` replicas per partition. If `regions` is not empty, it gives the number of
    /// replicas in each region.
    pub fn of(members: &[Member], partitions: u16, n: u8, regions: &BTreeMap<String, u8>) -> Self {
        assert!((1..=members.len()).contains(&usize::from(n)), "n must be between 1 and the number of members");
        let domains = domains(members);
        let racks_in = |region: &String| Rack::all(&domains, |at| members[at].region == *region);
        let mut quotas: Vec<(Vec<Rack>, u8)> =
            regions.iter().map(|(region, &copies)| (racks_in(region), copies)).collect();
        if quotas.is_empty() {
            quotas.push((Rack::all(&domains, |_| true), n));
        }
        let mut first_replicas = alloc::vec![0u32; members.len()];
        let mut replicas = Vec::with_capacity(usize::from(partitions) * usize::from(n));
        let (mut chosen, mut taken) = (Vec::new(), Vec::new());
        for partition in 0..partitions {
            chosen.clear();
            // Rotate the tie-break, so that adjacent members do not always share partitions.
            let offset = usize::from(partition) % members.len();
            for (racks, copies) in &mut quotas {
                racks.iter_mut().for_each(|rack| rack.conflicts = Domains::default());
                taken.extend((0..*copies).map(|_| take_replica(racks, offset)));
                for (rack, (load, index)) in taken.drain(..) {
                    chosen.push(index);
                    let free = &mut racks[rack].free;
                    free.insert(free.partition_point(|other| *other < (load + 1, index)), (load + 1, index));
                }
            }
            assert!(chosen.len() == usize::from(n), "the per-region replica counts must add up to n");
            // Put first the chosen member that has been first least often.
            let preferred =
                (0..chosen.len()).min_by_key(|&at| (first_replicas[chosen[at]], at)).expect("n is at least 1");
            chosen.swap(0, preferred);
            first_replicas[chosen[0]] += 1;
            replicas.extend(chosen.iter().map(|&index| members[index].id));
        }
        Self { n, replicas }
    }

    /// Returns the replicas of a partition in order of preference.
    pub fn replicas(&self, partition: PartitionId) -> &[NodeId] {
        let n = usize::from(self.n);
        let start = usize::from(partition.0) * n;
        &self.replicas[start..start + n]
    }
}

/// Returns the partition that contains a slot, given the number of partitions.
pub fn partition_of_slot(slot: u16, partitions: u16) -> PartitionId {
    assert!(slot < SLOTS);
    PartitionId((u32::from(slot) * u32::from(partitions) / u32::from(SLOTS)) as u16)
}

/// The members of one rack. They have the same conflicts, so a choice costs one search per rack.
#[derive(Default)]
struct Rack {
    domains: Domains,
    /// The number of the partition's chosen replicas that share its region, zone and rack.
    conflicts: Domains,
    /// The replica count and index of each member that has not been chosen for the partition, sorted.
    free: Vec<(u32, usize)>,
}

impl Rack {
    fn all(domains: &[Domains], includes: impl Fn(usize) -> bool) -> Vec<Self> {
        let mut racks = BTreeMap::new();
        for (index, &domains) in domains.iter().enumerate().filter(|(index, _)| includes(*index)) {
            racks.entry(domains).or_insert(Self { domains, ..Self::default() }).free.push((0, index));
        }
        racks.into_values().collect()
    }

    /// Returns the position in `free` of the least loaded member. Ties go to the next index from `offset`, cyclically.
    fn least_loaded(&self, offset: usize) -> Option<usize> {
        let (least, _) = *self.free.first()?;
        let at = self.free.partition_point(|member| *member < (least, offset));
        Some(if self.free.get(at).is_some_and(|(load, _)| *load == least) { at } else { 0 })
    }
}

/// The failure domains of a member, widest first.
type Domains = [usize; 3];

/// Numbers each member's region, zone and rack, so that names are compared once and not for every replica of every
/// partition.
fn domains(members: &[Member]) -> Vec<Domains> {
    let mut numbers = BTreeMap::new();
    let mut number = |name: [&str; 3]| {
        let next = numbers.len();
        *numbers.entry(name.map(String::from)).or_insert(next)
    };
    let domain = |member: &Member| {
        let Member { region, zone, rack, .. } = member;
        [number([region, "", ""]), number([region, zone, ""]), number([region, zone, rack])]
    };
    members.iter().map(domain).collect()
}

/// Takes the next replica: the least loaded of the members with the fewest failure-domain conflicts. A domain may be
/// shared if necessary, but never a node. Returns its rack and its entry.
fn take_replica(racks: &mut [Rack], offset: usize) -> (usize, (u32, usize)) {
    let offers = racks.iter().enumerate().filter_map(|(number, rack)| Some((number, rack.least_loaded(offset)?)));
    let rank = |&(number, at): &(usize, usize)| {
        let (load, index) = racks[number].free[at];
        (racks[number].conflicts, load, index.wrapping_sub(offset))
    };
    let (number, at) = offers.min_by_key(rank).expect("there are at least as many members as replicas");
    let taken = racks[number].domains;
    for Rack { domains, conflicts, .. } in racks.iter_mut() {
        (0..taken.len()).for_each(|level| conflicts[level] += usize::from(domains[level] == taken[level]));
    }
    (number, racks[number].free.remove(at))
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;
    use alloc::string::ToString;

    fn members(members: usize, racks: usize) -> Vec<Member> {
        (0..members).map(|index| Member::new(NodeId(index as u32 + 1), "z", format!("r{}", index % racks))).collect()
    }

    #[test]
    fn slots_match_redis_cluster() {
        // From the Redis Cluster specification and `CLUSTER KEYSLOT`.
        assert_eq!(slot(b"123456789"), 0x31c3 % SLOTS);
        assert_eq!(slot(b"foo"), 12_182);
        // Compare the table-driven CRC with a bit-by-bit reference.
        let text: Vec<u8> = (0..200u8).map(|at| at.wrapping_mul(37) ^ 0x5a).collect();
        for length in 0..text.len() {
            let reference = text[..length].iter().fold(0u16, |crc, &byte| {
                let mixed = crc ^ u16::from(byte) << 8;
                (0..8).fold(mixed, |crc, _| if crc & 0x8000 != 0 { (crc << 1) ^ 0x1021 } else { crc << 1 })
            });
            assert_eq!(crc16(&text[..length]), reference, "{length} bytes");
        }
        assert_eq!(slot(b"{foo}.a"), slot(b"foo"));
        assert_eq!(slot(b"{}foo"), slot(b"{}foo"));
        assert_ne!(slot(b"{}foo"), slot(b"foo"));
        assert_eq!(slot(b"a{foo}{bar}"), slot(b"foo"));
        assert_eq!(slot(b"a{foo"), slot(b"a{foo"));
    }

    #[test]
    fn replicas_and_first_replicas_are_balanced() {
        for (count, racks, n, partitions) in
            [(3, 3, 3, 16), (5, 5, 3, 256), (5, 5, 2, 256), (6, 3, 3, 4096), (7, 7, 5, 64)]
        {
            let table = Placement::of(&members(count, racks), partitions, n, &BTreeMap::new());
            let mut replicas = alloc::vec![0u32; count];
            let mut first_replicas = alloc::vec![0u32; count];
            for partition in 0..partitions {
                let list = table.replicas(PartitionId(partition));
                let distinct: alloc::collections::BTreeSet<_> = list.iter().collect();
                assert_eq!(distinct.len(), usize::from(n), "replicas must be distinct nodes");
                for replica in list {
                    replicas[replica.0 as usize - 1] += 1;
                }
                first_replicas[list[0].0 as usize - 1] += 1;
            }
            let spread = |counts: &[u32]| counts.iter().max().unwrap() - counts.iter().min().unwrap();
            assert!(spread(&replicas) <= 1, "{count} nodes: unbalanced replica counts {replicas:?}");
            assert!(spread(&first_replicas) <= 2, "{count} nodes: unbalanced first-replica counts {first_replicas:?}");
        }
    }

    #[test]
    fn replicas_use_distinct_racks_when_possible() {
        let table = Placement::of(&members(9, 3), 256, 3, &BTreeMap::new());
        for partition in 0..256 {
            let racks: alloc::collections::BTreeSet<_> =
                table.replicas(PartitionId(partition)).iter().map(|replica| (replica.0 - 1) % 3).collect();
            assert_eq!(racks.len(), 3);
        }
    }

    #[test]
    fn replicas_follow_region_counts_or_spread_over_all_regions() {
        let mut members = members(9, 9);
        for (at, member) in members.iter_mut().enumerate() {
            member.region = ["a", "b", "c"][at % 3].to_string();
        }
        for (regions, expected) in [(alloc::vec![("a", 3), ("c", 2)], [3, 0, 2]), (Vec::new(), [2, 2, 1])] {
            let regions = regions.into_iter().map(|(region, copies)| (region.to_string(), copies)).collect();
            let table = Placement::of(&members, 64, 5, &regions);
            for partition in 0..64 {
                let mut copies = [0; 3];
                table
                    .replicas(PartitionId(partition))
                    .iter()
                    .for_each(|replica| copies[(replica.0 as usize - 1) % 3] += 1);
                if regions.is_empty() {
                    copies.sort_unstable_by(|a, b| b.cmp(a));
                }
                assert_eq!(copies, expected, "partition {partition}");
            }
        }
    }

    #[test]
    fn placement_table_is_stable() {
        // Nodes of different builds must agree: changing this table changes the layout of every cluster.
        let table = Placement::of(&members(5, 5), 16, 3, &BTreeMap::new());
        let text: alloc::vec::Vec<_> = (0..16)
            .map(|partition| {
                let replicas: alloc::vec::Vec<_> =
                    table.replicas(PartitionId(partition)).iter().map(|replica| replica.0.to_string()).collect();
                replicas.concat()
            })
            .collect();
        assert_eq!(
            text.join(" "),
            "123 452 345 541 213 123 452 345 541 213 123 452 345 541 213 123",
            "the placement table changed"
        );
    }

    #[test]
    fn equal_partitions_cover_all_slots() {
        let mut counts = [0u32; 64];
        for slot in 0..SLOTS {
            counts[usize::from(partition_of_slot(slot, 64).0)] += 1;
        }
        assert!(counts.iter().all(|&count| count == 256));
    }

    /// The frozen definition of the table, which compares all members for every replica.
    fn reference_table(members: &[Member], quotas: &[(Option<&str>, u8)]) -> Vec<NodeId> {
        let (domains, count) = (domains(members), members.len());
        let (mut load, mut first, mut table) = (alloc::vec![0; count], alloc::vec![0; count], Vec::new());
        for partition in 0..64 {
            let mut chosen: Vec<usize> = Vec::new();
            for region in quotas.iter().flat_map(|&(region, copies)| (0..copies).map(move |_| region)) {
                let is_free = |at: &usize| !chosen.contains(at) && region.is_none_or(|it| members[*at].region == it);
                let rank = |&at: &usize| {
                    let conflicts =
                        |level: usize| chosen.iter().filter(|it| domains[**it][level] == domains[at][level]).count();
                    ([0, 1, 2].map(conflicts), load[at], (at + count - partition % count) % count)
                };
                let next = (0..count).filter(is_free).min_by_key(rank).unwrap();
                load[next] += 1;
                chosen.push(next);
            }
            let preferred = (0..chosen.len()).min_by_key(|&at| first[chosen[at]]).unwrap();
            chosen.swap(0, preferred);
            first[chosen[0]] += 1;
            table.extend(chosen.iter().map(|&at| members[at].id));
        }
        table
    }

    proptest::proptest! {
        #[test]
        fn table_equals_its_definition(
            places in proptest::collection::vec([0..2usize, 0..3, 0..3], 1..40),
            copies in 1..6usize,
            is_pinned: bool,
        ) {
            let names = ["", "a", "b"];
            let member = |(id, [region, zone, rack]): (u32, [usize; 3])| Member {
                region: names[region].into(),
                ..Member::new(NodeId(id), names[zone], names[rack])
            };
            let members: Vec<Member> = (1..).zip(places).map(member).collect();
            let quota = |region: Option<&'static str>| {
                let available = members.iter().filter(|it| region.is_none_or(|region| it.region == region)).count();
                (available > 0).then_some((region, copies.min(available) as u8))
            };
            let scopes = if is_pinned { &[Some(""), Some("a")][..] } else { &[None] };
            let quotas: Vec<_> = scopes.iter().copied().filter_map(quota).collect();
            let regions = quotas.iter().filter_map(|&(region, n)| Some((region?.into(), n))).collect();
            let table = Placement::of(&members, 64, quotas.iter().map(|(_, n)| n).sum(), &regions);
            proptest::prop_assert_eq!(table.replicas, reference_table(&members, &quotas));
        }
    }
}
