//! The rule of `cluster/region_sync.rs`: one `local_quorum` write, while up to three disks are lost and rebuilt.
//!
//! The last replica is in another region. The write may reach any replica at any time or never.

use super::{search, with};

const LOSSES: u8 = 3;

#[derive(Clone, Copy, PartialEq)]
enum Rule {
    Intersecting,
    OneSourceFewer,
    /// Only replicas that are fully in sync are read.
    SkipsRegionalSources,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    #[default]
    InSync,
    InSyncForRegion,
    OutOfSync,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Replica {
    stage: Stage,
    has_write: bool,
    /// A bit for each node that has sent all its data.
    has_read: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct State<const N: usize> {
    replicas: [Replica; N],
    is_acknowledged: bool,
    losses: u8,
}

impl<const N: usize> State<N> {
    const LOCAL: usize = N - 1;
    const MAJORITY: usize = Self::LOCAL / 2 + 1;

    /// Returns how many local replicas count, and have or lack the write.
    fn counting(&self, has_write: bool) -> usize {
        let local = self.replicas[..Self::LOCAL].iter();
        local.filter(|replica| replica.stage != Stage::OutOfSync && replica.has_write == has_write).count()
    }

    fn steps_of(self, rule: Rule, at: usize) -> Vec<Self> {
        let replica = self.replicas[at];
        let mut next = Vec::new();
        if !self.is_acknowledged {
            next.push(with(self, |it| it.replicas[at].has_write = true));
        }
        let lost = with(self, |it| it.replicas[at] = Replica { stage: Stage::OutOfSync, ..Replica::default() });
        // No rule saves a write whose holders are all lost.
        if self.losses < LOSSES && (!self.is_acknowledged || lost.counting(true) > 0) {
            next.push(Self { losses: self.losses + 1, ..lost });
        }
        if replica.stage == Stage::InSync {
            return next;
        }
        let is_source = |other: &usize| match self.replicas[*other].stage {
            Stage::InSync => true,
            Stage::InSyncForRegion => *other != at && rule != Rule::SkipsRegionalSources,
            Stage::OutOfSync => false,
        };
        for source in (0..N).filter(is_source) {
            let has_write = replica.has_write || self.replicas[source].has_write;
            let has_read = replica.has_read | 1 << source;
            next.push(with(self, |it| it.replicas[at] = Replica { has_write, has_read, ..replica }));
        }
        let is_read = |source: &usize| replica.has_read & 1 << source != 0;
        let local: Vec<usize> = (0..Self::LOCAL).filter(is_source).collect();
        let needed = Self::LOCAL - Self::LOCAL / 2;
        let has_read_region = match rule {
            Rule::OneSourceFewer => local.iter().copied().filter(is_read).count() >= needed - 1,
            Rule::Intersecting | Rule::SkipsRegionalSources => local.len() >= needed && local.iter().all(is_read),
        };
        if at < Self::LOCAL && has_read_region {
            next.push(with(self, |it| it.replicas[at].stage = Stage::InSyncForRegion));
        }
        let has_full_source = self.replicas.iter().any(|other| other.stage == Stage::InSync);
        if has_full_source && (0..N).filter(is_source).all(|source| is_read(&source)) {
            next.push(with(self, |it| it.replicas[at] = Replica { stage: Stage::InSync, has_read: 0, ..replica }));
        }
        next
    }

    fn check(rule: Rule) -> Result<usize, &'static str> {
        let successors = |state: Self| {
            let acknowledged =
                (state.counting(true) >= Self::MAJORITY).then_some(Self { is_acknowledged: true, ..state });
            (0..N).flat_map(|at| state.steps_of(rule, at)).chain(acknowledged).collect()
        };
        let violation = |state: Self| {
            (state.is_acknowledged && state.counting(false) >= Self::MAJORITY)
                .then_some("a local quorum misses the write")
        };
        search(Self { replicas: [Replica::default(); N], is_acknowledged: false, losses: 0 }, successors, violation)
    }
}

#[test]
#[ignore = "slow"]
fn replica_in_sync_for_its_region_hides_no_local_quorum_write() {
    assert!(State::<3>::check(Rule::Intersecting).unwrap() > 100);
    assert!(State::<4>::check(Rule::Intersecting).unwrap() > 1_000);
}

#[test]
fn every_condition_of_the_regional_rule_is_needed() {
    for rule in [Rule::OneSourceFewer, Rule::SkipsRegionalSources] {
        assert_eq!(State::<4>::check(rule), Err("a local quorum misses the write"));
    }
}
