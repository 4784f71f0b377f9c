//! Availability under a network partition: a request must succeed on any side that has enough replicas, or fallback
//! replicas, for its consistency level.
//!
//! Every node is assumed to have noticed the partition after one second. The property applies from then until the
//! partition heals. It is checked only in runs whose sole fault is one two-sided partition, because only there is it
//! known what each side can reach.

use super::request_time::longest_round_trips;
use crate::keys::KeyInfo;
use crate::layout::Layout;
use crate::oracle::property::{CheckResult, Property, fail_check, node_id_at};
use quorate_core::io::effect::{Effect, Outcome};
use quorate_core::types::coverage::CoveragePoint;
use quorate_core::types::keyspace::{Need, Regional, Versions};
use quorate_traces::{Fault, Latency, Plan, Scheduler};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The calls that have reached a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestCounts {
    /// All of them, including retries and the probes at the end of a run.
    pub all: u64,
    /// Those that had to succeed within one timeout, or to be refused at once.
    pub with_deadline: u64,
}

/// The time allowed for nodes to notice a partition, in microseconds.
const DETECTION_DELAY: u64 = 1_000_000;
/// A coordinator that is its own fallback refuses without a message, so only this coverage point shows it.
const QUOTA_EXCEEDED: CoveragePoint = CoveragePoint::named("hints: a fallback write exceeds the hint quota");

/// Checks availability in runs whose only fault is one network partition.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct AvailabilityOracle {
    split: Option<NetworkSplit>,
    /// Whether the partition began before the cluster could serve.
    precedes_service: bool,
    layout: Layout,
    /// Whether the nodes' deduplication tables hold fewer writes than the run contains.
    dedup_may_evict: bool,
    /// Whether the hint quota is so small that a fallback replica may refuse a write.
    hints_may_fill: bool,
    /// The sloppy operations that were in progress when one did.
    over_hint_quota: BTreeSet<u32>,
    /// The highest request counter forwarded between each pair of nodes, and (`late`) the operations that arrived out
    /// of order.
    forwarded: BTreeMap<(usize, usize), u64>,
    late: BTreeSet<u32>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct NetworkSplit {
    /// Requests that start in `from..to` are checked.
    from: u64,
    to: u64,
    /// For each node, the side of the partition it is on.
    side: Vec<bool>,
    delays: Delays,
}

/// The request timeout, and the longest round trips within a region and anywhere, in microseconds.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Delays {
    timeout: u64,
    local_round_trip: u64,
    round_trip: u64,
}

impl AvailabilityOracle {
    pub(crate) fn new(plan: &Plan) -> Self {
        let cluster = &plan.shape.cluster;
        let layout = Layout::of(plan);
        let split = match (&plan.faults[..], longest_round_trips(&plan.shape.net, &layout)) {
            ([only], Some((local_round_trip, round_trip))) if has_no_other_faults(plan) => {
                let side = |node: u32| match &only.fault {
                    Fault::Partition { a, .. } => a.iter().any(|id| id.0 == node + 1),
                    Fault::RegionCut { region, .. } => layout.region(node) == *region,
                    _ => false,
                };
                let covers_all_nodes = match &only.fault {
                    Fault::Partition { a, b, .. } => a.len() + b.len() == cluster.nodes as usize,
                    fault => matches!(fault, Fault::RegionCut { .. }),
                };
                let timeout = plan.shape.timeouts.request;
                let to = only.fault.until().map_or(0, |until| until.saturating_sub(timeout));
                covers_all_nodes.then(|| NetworkSplit {
                    from: only.at + DETECTION_DELAY,
                    to,
                    side: (0..cluster.nodes).map(side).collect(),
                    delays: Delays { timeout, local_round_trip, round_trip },
                })
            }
            _ => None,
        };
        let dedup_may_evict = (plan.shape.timeouts.remembered_max as usize) < plan.ops.len();
        let hints_may_fill = plan.shape.timeouts.hint_bytes_max < 64 << 20;
        Self { split, layout, dedup_may_evict, hints_may_fill, ..Self::default() }
    }

    pub(in crate::oracle) fn has_deadline(&self) -> bool {
        self.split.is_some()
    }

    /// Returns whether a request that starts at `now` must be served by its coordinator `via`.
    pub(crate) fn must_serve(&self, now: u64, via: u32, info: &KeyInfo, need: Need, is_sloppy: bool) -> bool {
        let Some(NetworkSplit { from, to, side, .. }) = &self.split else { return false };
        if !(*from..*to).contains(&now) {
            return false;
        }
        let region = |node: u32| self.layout.region(node);
        let is_reachable = |node: &&u32| side.get(**node as usize) == side.get(via as usize);
        // The number of replicas in a region, and how many of them are reachable.
        let count_in_region = |of: u32| {
            let replicas = info.replicas.iter().filter(|&&replica| region(replica) == of);
            (replicas.clone().count(), replicas.filter(is_reachable).count())
        };
        let has_quorum = |(all, reachable): (usize, usize)| reachable > all / 2;
        match need {
            Need::Replicas(replicas) => {
                let fallbacks = info.fallbacks.iter().filter(|_| is_sloppy);
                info.replicas.iter().chain(fallbacks).filter(is_reachable).count() >= usize::from(replicas)
            }
            Need::Regional(Regional::LocalOne) => count_in_region(region(via)).1 > 0,
            Need::Regional(Regional::LocalQuorum) => has_quorum(count_in_region(region(via))),
            Need::Regional(Regional::EachQuorum) => {
                (0..self.layout.regions()).map(count_in_region).filter(|&(all, _)| all > 0).all(has_quorum)
            }
        }
    }

    /// Returns whether a request has used up its timeout after `elapsed`, and its round trips alone can take that long.
    pub(crate) fn is_too_slow(&self, info: &KeyInfo, need: Need, is_read: bool, elapsed: u64) -> bool {
        let Some(NetworkSplit { delays, .. }) = &self.split else { return false };
        let phases = match info.versions {
            // Query, fetch and repair.
            _ if is_read => 3,
            Versions::Clock => 1,
            // Query and store.
            Versions::Quorum => 2,
            // Forward, query and store.
            Versions::Replica | Versions::Head => 3,
        };

        let is_local = matches!(need, Need::Regional(level) if level.is_local());
        let round_trip = if is_local { delays.local_round_trip } else { delays.round_trip };
        elapsed >= delays.timeout && phases * round_trip > delays.timeout
    }

    /// Records that a node has not finished the bootstrap, or the first finalization, at time `at`. The one needs every
    /// member and the other a leader, so a partition can stop either.
    pub(crate) fn on_bootstrapping(&mut self, at: u64) {
        self.precedes_service |= self.split.as_ref().is_some_and(|split| at + DETECTION_DELAY >= split.from);
    }

    pub(crate) fn precedes_service(&self) -> bool {
        self.precedes_service
    }

    /// Records the arrival of a forwarded write. `counter` is its request number at the forwarding node.
    pub(crate) fn forwarded(&mut self, (from, to): (usize, usize), counter: u64, op: Option<u32>) {
        if self.split.is_some() && self.dedup_may_evict {
            let highest = self.forwarded.entry((from, to)).or_default();
            self.late.extend(op.filter(|_| counter <= *highest));
            *highest = counter.max(*highest);
        }
    }

    /// Returns whether a write reached a replica after a duplicate or a later write, which the replica may have evicted
    /// from its deduplication table. The replica then cannot tell whether it already ran the write, and reports an
    /// unknown outcome.
    pub(crate) fn may_be_evicted(&self, op: u32) -> bool {
        self.late.contains(&op)
    }

    /// Excuses the operations that may have needed a fallback replica, if `effects` show that its quota is used up.
    pub(crate) fn on_step(&mut self, effects: &[Effect], open_sloppy_ops: impl Iterator<Item = u32>) {
        let is_refusal =
            |effect: &Effect| matches!(effect, Effect::Notice(notice) if notice.is_coverage_point(QUOTA_EXCEEDED));
        if self.hints_may_fill && self.split.is_some() && effects.iter().any(is_refusal) {
            self.over_hint_quota.extend(open_sloppy_ops);
        }
    }

    pub(crate) fn is_over_hint_quota(&self, op: u32) -> bool {
        self.over_hint_quota.contains(&op)
    }

    /// Checks the response to a request that had to be served.
    pub(crate) fn check_response(node: usize, outcome: &Outcome) -> CheckResult {
        let reason = match outcome {
            Outcome::Unknown => "returned an unknown outcome",
            Outcome::Unavailable(_) | Outcome::Overloaded { .. } => "refused it",
            Outcome::Values(_)
            | Outcome::Missing
            | Outcome::Stored
            | Outcome::Changed { .. }
            | Outcome::Unmet { .. }
            | Outcome::Evaluated { .. }
            | Outcome::Page(_)
            | Outcome::Refused(_) => return Ok(()),
        };
        let message =
            format!("{} can reach all replicas that the request needs, but {reason}: {outcome:?}", node_id_at(node));
        fail_check(Property::Available, message)
    }
}

/// Returns whether the listed faults are the only adversity in `plan`. A node may also rightly refuse a request because
/// of a wrong clock, a slow reply or overload.
fn has_no_other_faults(plan: &Plan) -> bool {
    let shape = &plan.shape;
    shape.service.is_none()
        && plan.is_workload_only()
        && plan.read_errors_per_million.is_none()
        && plan.value_damage_per_million.is_none()
        && shape.clocks.iter().all(|clock| (clock.skew, clock.drift_ppm, clock.tick) == (0, 0, 1))
        && matches!((shape.net.latency, &shape.scheduler), (Latency::Uniform { .. }, Scheduler::Latency))
        && shape.timeouts.in_flight_max >= 1_024
        && shape.timeouts.waiting_bytes_max >= 64 << 20
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use quorate_core::io::effect::Notice;
    use quorate_core::types::id::Key;
    use quorate_core::types::keyspace::{Keyspace, Mode};

    /// Nodes 0 and 1 are on one side, 2 to 4 on the other. The regions are {0, 2, 4} and {1, 3}.
    fn oracle_with_split() -> AvailabilityOracle {
        let delays = Delays { timeout: 100, local_round_trip: 10, round_trip: 40 };
        let split = NetworkSplit { from: 100, to: 200, side: vec![true, true, false, false, false], delays };
        AvailabilityOracle { split: Some(split), layout: Layout::in_turn(1, 2), ..AvailabilityOracle::default() }
    }

    fn key_info(versions: Versions) -> KeyInfo {
        KeyInfo {
            key: Key::new(Bytes::from_static(b"k")).unwrap(),
            partition: Default::default(),
            name: "k".into(),
            replicas: vec![0, 2, 3],
            fallbacks: vec![1, 4],
            is_register: false,
            versions,
            linearizable: false,
            keyspace: Keyspace::new(Bytes::new(), Mode::Lww, [3, 2, 2]),
        }
    }

    #[test]
    fn timeout_is_excused_only_if_it_has_passed_and_the_round_trips_can_exceed_it() {
        let available = oracle_with_split();
        let register = key_info(Versions::Quorum);
        let two = Need::Replicas(2);

        assert!(available.is_too_slow(&register, two, true, 100));
        assert!(!available.is_too_slow(&register, two, true, 99), "the request was given up early");
        assert!(!available.is_too_slow(&register, two, false, 100), "two round trips fit");
        assert!(!available.is_too_slow(&register, Need::Regional(Regional::LocalQuorum), true, 100));
    }

    #[test]
    fn bootstrap_excuses_only_a_partition_that_began_before_its_end() {
        let mut available = oracle_with_split();
        available.split.as_mut().unwrap().from = 500 + DETECTION_DELAY;
        available.on_bootstrapping(499);
        assert!(!available.precedes_service());
        available.on_bootstrapping(500);
        assert!(available.precedes_service());
    }

    #[test]
    fn side_with_enough_replicas_must_serve_during_partition() {
        let mut available = oracle_with_split();
        let info = key_info(Versions::Clock);
        let must = |via, need, is_sloppy| available.must_serve(150, via, &info, need, is_sloppy);
        let two = Need::Replicas(2);
        assert_eq!([must(0, two, false), must(0, two, true), must(4, two, false)], [false, true, true]);
        assert!(!must(1, Need::Replicas(3), true) && must(4, Need::Replicas(3), true));
        let [one, local, each] = Regional::ALL.map(Need::Regional);
        assert_eq!([must(0, one, false), must(0, local, false), must(3, local, false)], [true, false, true]);
        assert!(
            !must(1, one, false) && !must(3, each, false),
            "neither a local replica nor a quorum in each region is reachable"
        );
        for now in [99, 200] {
            assert!(!available.must_serve(now, 4, &info, two, false), "{now}");
        }
        assert!(
            !AvailabilityOracle::default().must_serve(150, 4, &info, two, false),
            "nothing is required unless a partition is the only fault"
        );
        let over_quota = [Effect::Notice(Notice::CoveragePoint(QUOTA_EXCEEDED.name.into()))];
        available.on_step(&over_quota, 1..2);
        available.hints_may_fill = true;
        available.on_step(&[], 2..3);
        available.on_step(&over_quota, 3..4);
        assert_eq!([1, 2, 3].map(|op| available.is_over_hint_quota(op)), [false, false, true]);
        let refused = Outcome::Unavailable(quorate_core::io::effect::Unavailable::Silent { have: 1, need: 2 });
        assert!(
            AvailabilityOracle::check_response(0, &refused).is_err()
                && AvailabilityOracle::check_response(0, &Outcome::Unknown).is_err()
        );
        assert!(AvailabilityOracle::check_response(0, &Outcome::Missing).is_ok());
        available.dedup_may_evict = true;
        for (to, counter, op) in [(1, 5, 0), (1, 7, 1), (1, 6, 2), (2, 4, 3), (2, 4, 3), (2, 8, 4)] {
            available.forwarded((0, to), counter, Some(op));
        }
        assert_eq!([0, 1, 2, 3, 4].map(|op| available.may_be_evicted(op)), [false, false, true, true, false]);
    }
}
