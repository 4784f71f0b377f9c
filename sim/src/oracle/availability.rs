//! Availability under a network partition: a request must succeed on any side that has enough replicas, or fallback
//! replicas, for its consistency level.
//!
//! Every node is assumed to have noticed the partition after one second. The property applies from then until the
//! partition heals. It is checked only in runs whose sole fault is one two-sided partition, because only there is it
//! known what each side can reach.

use super::property::{Judgement, Property, broken, node_name};
use crate::keys::KeyFacts;
use quorate_core::io::effect::{Outcome, Unavailable};
use quorate_core::types::keyspace::{Need, Regional};
use quorate_core::types::version::Hlc;
use quorate_traces::{Fault, Latency, Plan, Scheduler};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The time allowed for nodes to notice a partition, in microseconds.
const NOTICED_AFTER: u64 = 1_000_000;

/// Checks availability in runs whose only fault is one network partition.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Available {
    cut: Option<Cut>,
    regions: u32,
    /// The newest timestamp assigned to each key.
    newest: BTreeMap<usize, Hlc>,
    /// Whether the nodes' deduplication tables hold fewer writes than the run contains.
    is_forgetful: bool,
    /// The highest request counter forwarded between each pair of nodes, and (`late`) the operations that arrived out
    /// of order.
    handed: BTreeMap<(usize, usize), u64>,
    late: BTreeSet<u32>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Cut {
    /// Requests that start in `from..to` are checked.
    from: u64,
    to: u64,
    /// For each node, the side of the partition it is on.
    side: Vec<bool>,
}

impl Available {
    pub(crate) fn of(plan: &Plan) -> Self {
        let cluster = &plan.shape.cluster;
        let cut = match &plan.faults[..] {
            [only] if is_plain(plan) => {
                let side = |node: u32| match &only.fault {
                    Fault::Partition { a, .. } => a.iter().any(|id| id.0 == node + 1),
                    Fault::RegionCut { region, .. } => node % cluster.regions.max(1) == *region,
                    _ => false,
                };
                let is_whole = match &only.fault {
                    Fault::Partition { a, b, .. } => a.len() + b.len() == cluster.nodes as usize,
                    fault => matches!(fault, Fault::RegionCut { .. }),
                };
                let to = only.fault.until().map_or(0, |until| until.saturating_sub(plan.shape.patience.request));
                is_whole.then(|| Cut {
                    from: only.at + NOTICED_AFTER,
                    to,
                    side: (0..cluster.nodes).map(side).collect(),
                })
            }
            _ => None,
        };
        let is_forgetful = (plan.shape.patience.remembered_max as usize) < plan.ops.len();
        Self { cut, regions: cluster.regions.max(1), is_forgetful, ..Self::default() }
    }

    /// Returns whether a request that starts at `now` must be served by its coordinator `via`.
    pub(crate) fn must_serve(&self, now: u64, via: u32, facts: &KeyFacts, need: Need, is_sloppy: bool) -> bool {
        let Some(Cut { from, to, side }) = &self.cut else { return false };
        if !(*from..*to).contains(&now) {
            return false;
        }
        let region = |node: u32| node % self.regions;
        let reached = |node: &&u32| side.get(**node as usize) == side.get(via as usize);
        // The number of replicas in a region, and how many of them are reachable.
        let within = |of: u32| {
            let homes = facts.homes.iter().filter(|&&home| region(home) == of);
            (homes.clone().count(), homes.filter(reached).count())
        };
        let has_quorum = |(all, there): (usize, usize)| there > all / 2;
        match need {
            Need::Homes(homes) => {
                let stand_ins = facts.stand_ins.iter().filter(|_| is_sloppy);
                facts.homes.iter().chain(stand_ins).filter(reached).count() >= usize::from(homes)
            }
            Need::Regional(Regional::LocalOne) => within(region(via)).1 > 0,
            Need::Regional(Regional::LocalQuorum) => has_quorum(within(region(via))),
            Need::Regional(Regional::EachQuorum) => {
                (0..self.regions).map(within).filter(|&(all, _)| all > 0).all(has_quorum)
            }
        }
    }

    /// Records that a version was assigned to `key`.
    pub(crate) fn chose(&mut self, key: usize, stamp: Hlc) {
        if self.cut.is_some() {
            let newest = self.newest.entry(key).or_insert(stamp);
            *newest = stamp.max(*newest);
        }
    }

    /// Returns whether replicas may hold a version of `key` that appears to a writer to come from the future. That
    /// happens if it was written while the writer's own write had been in flight for longer than the clock skew bound.
    /// The writer then cannot tell whether its write was ever visible.
    pub(crate) fn is_overtaken(&self, key: usize, bound: Option<Hlc>) -> bool {
        bound.is_some_and(|bound| self.newest.get(&key).is_some_and(|newest| *newest > bound))
    }

    /// Records the arrival of a forwarded write. `counter` is its request number at the forwarding node.
    pub(crate) fn handed(&mut self, (from, to): (usize, usize), counter: u64, op: Option<u32>) {
        if self.cut.is_some() && self.is_forgetful {
            let highest = self.handed.entry((from, to)).or_default();
            self.late.extend(op.filter(|_| counter <= *highest));
            *highest = counter.max(*highest);
        }
    }

    /// Returns whether a write reached a replica after a duplicate or a later write, which the replica may have evicted
    /// from its deduplication table. The replica then cannot tell whether it already ran the write, and reports an
    /// unknown outcome.
    pub(crate) fn may_be_forgotten(&self, op: u32) -> bool {
        self.late.contains(&op)
    }

    /// Checks the response to a request that had to be served.
    pub(crate) fn answered(node: usize, outcome: &Outcome) -> Judgement {
        let why = match outcome {
            Outcome::Unknown => "returned an unknown outcome",
            Outcome::Unavailable(Unavailable::Behind) => return Ok(()),
            Outcome::Unavailable(_) | Outcome::Overloaded { .. } => "refused it",
            Outcome::Values(_)
            | Outcome::Missing
            | Outcome::Stored
            | Outcome::Changed { .. }
            | Outcome::Unmet { .. }
            | Outcome::Refused(_) => return Ok(()),
        };
        let words =
            format!("{} can reach all replicas that the request needs, but {why}: {outcome:?}", node_name(node));
        broken(Property::Available, words)
    }
}

/// Returns whether the listed faults are the only adversity in `plan`. A node may also rightly refuse a request because
/// of a wrong clock, a slow reply or overload.
fn is_plain(plan: &Plan) -> bool {
    let shape = &plan.shape;
    shape.service.is_none()
        && plan.directives.is_empty()
        && shape.clocks.iter().all(|clock| (clock.skew, clock.drift_ppm, clock.tick) == (0, 0, 1))
        && matches!((shape.net.latency, &shape.scheduler), (Latency::Uniform { .. }, Scheduler::Latency))
        && shape.patience.in_flight_max >= 1_024
        && shape.patience.waiting_bytes_max >= 64 << 20
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use quorate_core::types::id::Key;
    use quorate_core::types::keyspace::{Keyspace, Mode, Versions};

    #[test]
    fn a_side_must_serve_what_it_has_copies_for_while_the_cut_lasts() {
        // Nodes 0 and 1 are on one side, 2 to 4 on the other. The regions are {0, 2, 4} and {1, 3}.
        let cut = Cut { from: 100, to: 200, side: vec![true, true, false, false, false] };
        let mut available = Available { cut: Some(cut), regions: 2, ..Available::default() };
        let facts = KeyFacts {
            key: Key::new(Bytes::from_static(b"k")).unwrap(),
            place: Default::default(),
            name: "k".into(),
            homes: vec![0, 2, 3],
            stand_ins: vec![1, 4],
            register: false,
            versions: Versions::Clock,
            linearizable: false,
            space: Keyspace::new(Bytes::new(), Mode::Lww, [3, 2, 2]),
        };
        let must = |via, need, is_sloppy| available.must_serve(150, via, &facts, need, is_sloppy);
        let two = Need::Homes(2);
        assert_eq!([must(0, two, false), must(0, two, true), must(4, two, false)], [false, true, true]);
        assert!(!must(1, Need::Homes(3), true) && must(4, Need::Homes(3), true));
        let [one, local, each] = Regional::ALL.map(Need::Regional);
        assert_eq!([must(0, one, false), must(0, local, false), must(3, local, false)], [true, false, true]);
        assert!(
            !must(1, one, false) && !must(3, each, false),
            "neither a local replica nor a quorum in each region is reachable"
        );
        for now in [99, 200] {
            assert!(!available.must_serve(now, 4, &facts, two, false), "{now}");
        }
        assert!(
            !Available::default().must_serve(150, 4, &facts, two, false),
            "nothing is required unless a partition is the only fault"
        );
        let refused = Outcome::Unavailable(Unavailable::Silent { have: 1, need: 2 });
        assert!(Available::answered(0, &refused).is_err() && Available::answered(0, &Outcome::Unknown).is_err());
        assert!(Available::answered(0, &Outcome::Missing).is_ok());
        let stamp = |ticks| Hlc::from_ticks(ticks).unwrap();
        available.chose(3, stamp(70));
        assert!(available.is_overtaken(3, Some(stamp(60))) && !available.is_overtaken(3, Some(stamp(80))));
        assert!(!available.is_overtaken(3, None) && !available.is_overtaken(4, Some(stamp(60))));
        available.is_forgetful = true;
        for (to, counter, op) in [(1, 5, 0), (1, 7, 1), (1, 6, 2), (2, 4, 3), (2, 4, 3), (2, 8, 4)] {
            available.handed((0, to), counter, Some(op));
        }
        assert_eq!([0, 1, 2, 3, 4].map(|op| available.may_be_forgotten(op)), [false, false, true, true, false]);
    }
}
