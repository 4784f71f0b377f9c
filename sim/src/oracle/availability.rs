//! Whoever asks on a side of a cut that has the copies which a request needs, or others who may stand in for them, is served.
//!
//! A second after the cut everybody has noticed it. From then on until it ends this is demanded of every request, in runs that
//! fall apart into two sides and in which nothing else goes wrong: of these alone it can be said what each side has.

use super::property::{Judgement, Property, broken, node_name};
use crate::keys::KeyFacts;
use quorate_core::io::effect::{Outcome, Unavailable};
use quorate_core::types::keyspace::{Need, Regional};
use quorate_core::types::version::Hlc;
use quorate_traces::{Fault, Latency, Plan, Scheduler};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Until a cut is noticed.
const NOTICED_AFTER: u64 = 1_000_000;

/// The only thing that goes wrong in a run, if it is that.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Available {
    cut: Option<Cut>,
    regions: u32,
    /// The newest stamp that was chosen for each key.
    newest: BTreeMap<usize, Hlc>,
    /// Nodes remember fewer writes than the run has.
    is_forgetful: bool,
    /// The highest number of a write that each node has handed to each other, and the operations that came behind it.
    handed: BTreeMap<(usize, usize), u64>,
    late: BTreeSet<u32>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Cut {
    /// Requests that begin within these times are judged.
    from: u64,
    to: u64,
    /// Which nodes are on one side; all others are on the other.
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

    /// Whether a request that begins now must be served by the node that it goes to.
    pub(crate) fn must_serve(&self, now: u64, via: u32, facts: &KeyFacts, need: Need, is_sloppy: bool) -> bool {
        let Some(Cut { from, to, side }) = &self.cut else { return false };
        if !(*from..*to).contains(&now) {
            return false;
        }
        let region = |node: u32| node % self.regions;
        let reached = |node: &&u32| side.get(**node as usize) == side.get(via as usize);
        // How many homes a region has, and how many of them can be reached.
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

    /// A version was chosen for a key.
    pub(crate) fn chose(&mut self, key: usize, stamp: Hlc) {
        if self.cut.is_some() {
            let newest = self.newest.entry(key).or_insert(stamp);
            *newest = stamp.max(*newest);
        }
    }

    /// Whether homes may hold a version of a key that looks to a writer as if it came from the future: one that was written while his own
    /// was under way, for longer than clocks may differ. Then he cannot say whether his was ever seen.
    pub(crate) fn is_overtaken(&self, key: usize, bound: Option<Hlc>) -> bool {
        bound.is_some_and(|bound| self.newest.get(&key).is_some_and(|newest| *newest > bound))
    }

    /// A write that one node hands to another arrives; `counter` is its number with the first.
    pub(crate) fn handed(&mut self, (from, to): (usize, usize), counter: u64, op: Option<u32>) {
        if self.cut.is_some() && self.is_forgetful {
            let highest = self.handed.entry((from, to)).or_default();
            self.late.extend(op.filter(|_| counter <= *highest));
            *highest = counter.max(*highest);
        }
    }

    /// Whether a write has reached a home behind itself or a later one, which that home may have forgotten: then it cannot tell
    /// it from one that it has done, and calls it unknown.
    pub(crate) fn may_be_forgotten(&self, op: u32) -> bool {
        self.late.contains(&op)
    }

    /// How such a request was answered.
    pub(crate) fn answered(node: usize, outcome: &Outcome) -> Judgement {
        let why = match outcome {
            Outcome::Unknown => "cannot say whether it has done it",
            Outcome::Unavailable(Unavailable::Behind) => return Ok(()),
            Outcome::Unavailable(_) | Outcome::Overloaded { .. } => "refuses",
            Outcome::Values(_)
            | Outcome::Missing
            | Outcome::Stored
            | Outcome::Changed { .. }
            | Outcome::Unmet { .. }
            | Outcome::Refused(_) => return Ok(()),
        };
        let words = format!("{} reaches all that this request needs, and {why}: {outcome:?}", node_name(node));
        broken(Property::Available, words)
    }
}

/// Whether its faults are all that a plan has in store: a node rightly refuses for a wrong clock, a late answer or a lack of room too.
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
        // Nodes 0 and 1 on one side, 2 to 4 on the other; regions are {0, 2, 4} and {1, 3}.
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
        assert!(!must(1, one, false) && !must(3, each, false), "no copy of its region, and not of each");
        for now in [99, 200] {
            assert!(!available.must_serve(now, 4, &facts, two, false), "{now}");
        }
        assert!(!Available::default().must_serve(150, 4, &facts, two, false), "more goes wrong, or nothing");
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
