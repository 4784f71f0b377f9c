//! Coverage audit: for each fault kind, how many faults were planned, how many fired, and how often one affected the
//! run.
//!
//! A fault that is enabled but never has an effect tests nothing, and a sweep reports it. Rare branches are
//! instrumented as coverage points and counted here too: those of the core and a few of the simulator's own. All of
//! them are known in advance, so a sweep can list those it never reached.
//!
//! A few thousand seeds reach every coverage point while bugs remain hidden. The audit therefore also counts the
//! *situations* in which each was reached: pairs of an active fault kind and the node's role. That number keeps growing
//! with more seeds.

use crate::exemption::{Exemption, ExemptionSet};
use crate::generate::{GenerateOptions, Scenario};
use crate::oracle::{Property, RequestCounts, UNDETECTED_DISK_LOSS};
use crate::pairs::PairCounts;
use quorate_core::types::coverage::ALL_COVERAGE_POINTS;
use quorate_core::types::limits::Limit;
use quorate_core::types::scaling::FixedLimit;
use quorate_traces::{Fault, FaultKind, Plan};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The simulator's own coverage points: machine lifecycle events, rare notices, and the scans that were checked.
const SIM_COVERAGE_POINTS: &[&str] = include!(concat!(env!("OUT_DIR"), "/coverage_points.rs"));

/// The counts for one fault kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultCounts {
    /// The number of faults in the plan.
    pub planned: u64,
    /// The number of faults that fired.
    pub fired: u64,
    /// The number of times that a fault affected the run.
    pub mattered: u64,
}

/// A node's role in the cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Role {
    /// The Raft leader.
    Leader,
    Member,
    /// A node that is not serving yet, or is fenced.
    NotServing,
}

/// A bitmask of fault kinds.
type FaultKindMask = u64;
const _: () = assert!(FaultKind::ALL.len() <= FaultKindMask::BITS as usize);

/// The faults that have fired, with the end time of each.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ActiveFaults(Vec<(FaultKindMask, u64)>);

impl ActiveFaults {
    /// Returns the initial state, in which clock skew is active if the plan has any.
    pub(crate) fn of(plan: &Plan) -> Self {
        let is_skewed = plan.shape.clocks.iter().any(|clock| clock.skew != 0);
        Self(is_skewed.then_some((1 << FaultKind::ClockSkew as u32, u64::MAX)).into_iter().collect())
    }

    /// Records that a fault fired. A fault without an end time counts as active for the node's downtime plus one
    /// request timeout.
    pub(crate) fn begin(&mut self, mut fault: Fault, now: u64, request_timeout: u64) {
        let down = fault.down_mut().map_or(0, |down| *down);
        let until = fault.until().unwrap_or(now.saturating_add(down).saturating_add(request_timeout));
        self.0.retain(|(_, until)| now < *until);
        self.0.push((1 << fault.kind() as u32, until));
    }

    pub(crate) fn active_at(&self, now: u64) -> FaultKindMask {
        self.0.iter().filter(|(_, until)| now < *until).fold(0, |kinds, (kind, _)| kinds | kind)
    }
}

/// The number of times a coverage point was reached and, for each role, the fault kinds active at the time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct PointCoverage {
    #[serde(rename = "times")]
    hits: u64,
    #[serde(rename = "under")]
    faults_by_role: [FaultKindMask; 3],
    /// The number of runs that reached it.
    #[serde(default)]
    runs: u64,
}

/// The fault and coverage counts of one or more runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audit {
    counts: Vec<FaultCounts>,
    #[serde(rename = "marks")]
    points: BTreeMap<Cow<'static, str>, PointCoverage>,
    /// The number of runs that tested each property.
    #[serde(default)]
    checked: BTreeMap<Property, u64>,
    #[serde(default)]
    pub(crate) pairs: PairCounts,
    /// The number of runs that used each exemption, by name.
    #[serde(default)]
    exemptions: BTreeMap<Cow<'static, str>, u64>,
    #[serde(default)]
    pub(crate) requests: RequestCounts,
}

impl Default for Audit {
    fn default() -> Self {
        Self {
            counts: vec![FaultCounts::default(); FaultKind::ALL.len()],
            points: BTreeMap::new(),
            checked: BTreeMap::new(),
            pairs: PairCounts::default(),
            exemptions: BTreeMap::new(),
            requests: RequestCounts::default(),
        }
    }
}

impl Audit {
    /// Creates an audit with the planned counts of `plan`.
    pub fn of(plan: &Plan) -> Self {
        let mut audit = Self::default();
        let mut planned = |kind: FaultKind, count: usize| audit.counts[kind as usize].planned += count as u64;
        plan.faults.iter().for_each(|record| planned(record.fault.kind(), 1));
        let skewed = plan.shape.clocks.iter().filter(|clock| clock.skew != 0).count();
        planned(FaultKind::ClockSkew, skewed);
        planned(FaultKind::ClientForged, plan.ops.iter().filter(|op| op.forged.is_some()).count());
        planned(FaultKind::ClientGone, plan.ops.iter().filter(|op| op.gone.is_some()).count());
        planned(FaultKind::ClientRetry, plan.ops.iter().filter(|op| op.retry.is_some()).count());
        // Initial clock skew has no event, so it counts as fired from the start.
        audit.counts[FaultKind::ClockSkew as usize].fired = skewed as u64;
        audit
    }

    pub(crate) fn fired(&mut self, kind: FaultKind) {
        self.counts[kind as usize].fired += 1;
    }

    pub(crate) fn mattered(&mut self, kind: FaultKind) {
        self.counts[kind as usize].mattered += 1;
    }

    pub(crate) fn record_hit(&mut self, point: Cow<'static, str>) {
        self.record_hit_in_situation(point, Role::Member, 0);
    }

    pub(crate) fn record_hit_in_situation(&mut self, point: Cow<'static, str>, role: Role, faults: FaultKindMask) {
        let coverage = self.points.entry(point).or_default();
        coverage.hits += 1;
        coverage.runs = 1;
        coverage.faults_by_role[role as usize] |= faults;
    }

    pub(crate) fn record_checked(&mut self, properties: impl Iterator<Item = Property>) {
        self.checked.extend(properties.map(|property| (property, 1)));
    }

    pub(crate) fn record_exemptions(&mut self, used: ExemptionSet) {
        self.exemptions.extend(used.iter().map(|exemption| (exemption.name().into(), 1)));
    }

    /// Returns the number of runs in which a property was checked in a situation where it could have failed.
    pub fn runs_that_checked(&self, property: Property) -> u64 {
        self.checked.get(&property).copied().unwrap_or(0)
    }

    /// Adds another run's counts.
    pub fn add(&mut self, other: &Self) {
        for (own, added) in self.counts.iter_mut().zip(&other.counts) {
            own.planned += added.planned;
            own.fired += added.fired;
            own.mattered += added.mattered;
        }
        self.pairs.add(&other.pairs);
        self.requests.all += other.requests.all;
        self.requests.with_deadline += other.requests.with_deadline;
        other.exemptions.iter().for_each(|(name, runs)| *self.exemptions.entry(name.clone()).or_default() += runs);
        other.checked.iter().for_each(|(property, runs)| *self.checked.entry(*property).or_default() += runs);
        for (point, added) in &other.points {
            let own = self.points.entry(point.clone()).or_default();
            own.hits += added.hits;
            own.runs += added.runs;
            own.faults_by_role.iter_mut().zip(added.faults_by_role).for_each(|(own, added)| *own |= added);
        }
    }

    /// Returns the counts of each kind, in the order of [`FaultKind::ALL`].
    pub fn kinds(&self) -> impl Iterator<Item = (FaultKind, FaultCounts)> + '_ {
        FaultKind::ALL.iter().map(|&kind| (kind, self.counts[kind as usize]))
    }

    /// The counts for one fault kind.
    pub fn of_kind(&self, kind: FaultKind) -> FaultCounts {
        self.counts[kind as usize]
    }

    /// Returns the hit count of each coverage point that was reached, by name.
    pub fn coverage_points(&self) -> BTreeMap<&str, u64> {
        self.points.iter().map(|(point, coverage)| (&**point, coverage.hits)).collect()
    }

    /// Returns the number of situations in which each coverage point was reached. A situation is a pair of an active
    /// fault kind and the node's role (leader, other member, or not serving). The simulator's own coverage points have
    /// none.
    pub fn situations(&self) -> BTreeMap<&str, u64> {
        let count =
            |coverage: &PointCoverage| coverage.faults_by_role.iter().map(|kinds| u64::from(kinds.count_ones())).sum();
        self.points.iter().map(|(point, coverage)| (&**point, count(coverage))).collect()
    }

    /// Returns all coverage points in a fixed order: the core's, the simulator's, and one for each fixed limit.
    pub fn all_coverage_points() -> impl Iterator<Item = &'static str> {
        let limits = Limit::ALL.iter().map(|limit| limit.coverage_point());
        ALL_COVERAGE_POINTS.iter().chain(&[UNDETECTED_DISK_LOSS]).chain(SIM_COVERAGE_POINTS).copied().chain(limits)
    }

    /// Returns the coverage points that were never reached.
    pub fn never_reached(&self) -> Vec<&'static str> {
        Self::all_coverage_points().filter(|point| !self.points.contains_key(*point)).collect()
    }

    /// Returns the coverage gaps of a sweep with these options: fault kinds that were planned but never fired. With the
    /// default options, this includes kinds that were never planned and coverage points that were never reached, except
    /// those that need the request path.
    pub fn uncovered(&self, options: &GenerateOptions) -> Vec<&'static str> {
        let is_default_sweep = *options == GenerateOptions::of(Scenario::Default);
        let is_uncovered = |count: FaultCounts| count.fired == 0 && (is_default_sweep || count.planned > 0);
        let faults = self.kinds().filter(|(_, count)| is_uncovered(*count)).map(|(kind, _)| kind.name());
        let points = self.never_reached().into_iter().filter(|point| is_default_sweep && !needs_request_path(point));
        faults.chain(points).collect()
    }

    /// Returns the coverage gaps of a sweep of the scenario `resp`: fault kinds that were planned but never fired, and the
    /// coverage points that only it can reach.
    pub fn uncovered_in_request_path(&self) -> Vec<&'static str> {
        let points = self.never_reached().into_iter().filter(|point| needs_request_path(point));
        self.never_fired().into_iter().map(FaultKind::name).chain(points).collect()
    }

    /// Returns the fault kinds that were planned but never fired. A sweep that has any should not be trusted.
    pub fn never_fired(&self) -> Vec<FaultKind> {
        self.kinds().filter(|(_, count)| count.planned > 0 && count.fired == 0).map(|(kind, _)| kind).collect()
    }

    /// Returns how often each kind of event happened during each activity, as (activity, event, count).
    pub fn pair_counts(&self) -> impl Iterator<Item = (&'static str, &'static str, u64)> + '_ {
        self.pairs.cells()
    }

    /// Returns how many requests the runs had, and how many of them had a deadline.
    pub fn request_counts(&self) -> RequestCounts {
        self.requests
    }

    /// Returns each coverage point with the number of runs that reached it.
    pub fn coverage_counts(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        Self::all_coverage_points().map(|point| (point, self.points.get(point).map_or(0, |coverage| coverage.runs)))
    }

    /// Returns each counted exemption with the number of runs that used it.
    pub fn exemption_counts(&self) -> impl Iterator<Item = (Exemption, u64)> + '_ {
        let counted = Exemption::ALL.iter().filter(|it| it.is_counted());
        counted.map(|it| (*it, self.exemptions.get(it.name()).copied().unwrap_or(0)))
    }

    /// Returns whether the search for an order of a key's operations has used up its budget, which leaves a run without a
    /// verdict.
    pub fn has_undecided_history(&self) -> bool {
        self.exemptions.contains_key(Exemption::SearchBudget.name())
    }
}

/// Returns whether a coverage point belongs to `Command::Remove`, which only the request path sends.
fn needs_request_path(point: &str) -> bool {
    point.starts_with("removal: ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generate;
    use std::collections::BTreeSet;

    /// Returns an audit in which every fault kind fired and every coverage point was reached.
    fn fully_covered() -> Audit {
        let mut audit = Audit::default();
        audit.counts.fill(FaultCounts { planned: 3, fired: 2, mattered: 1 });
        Audit::all_coverage_points().for_each(|point| audit.record_hit(point.into()));
        audit
    }

    #[test]
    fn unfired_fault_kind_and_unreached_point_are_reported() {
        let options = GenerateOptions::default();
        assert_eq!(fully_covered().uncovered(&options), Vec::<&str>::new());
        let mut audit = fully_covered();
        audit.counts[FaultKind::Rot as usize].fired = 0;
        assert_eq!(audit.uncovered(&options), ["rot"]);
        audit.counts[FaultKind::Rot as usize].planned = 0;
        assert_eq!(audit.uncovered(&options), ["rot"], "a default sweep must cover kinds that were never planned");
        assert_eq!(audit.uncovered(&GenerateOptions::of(Scenario::Network)), Vec::<&str>::new());
        let mut audit = fully_covered();
        let point = ALL_COVERAGE_POINTS[7];
        audit.points.remove(point);
        assert_eq!(audit.uncovered(&options), [point]);
        assert_eq!(audit.uncovered(&GenerateOptions { nodes: Some(3), ..options }), Vec::<&str>::new());
    }

    #[test]
    fn each_point_is_required_of_exactly_one_kind_of_sweep() {
        let audit = Audit { counts: fully_covered().counts, ..Audit::default() };
        let (default, resp) = (audit.uncovered(&GenerateOptions::default()), audit.uncovered_in_request_path());
        assert!(!resp.is_empty() && resp.iter().all(|point| !default.contains(point)));
        assert_eq!(default.len() + resp.len(), Audit::all_coverage_points().count());
    }

    #[test]
    fn small_sweep_reports_coverage_gaps() {
        let mut audit = Audit::default();
        (0..3).for_each(|seed| audit.add(&crate::run(&generate(seed, &GenerateOptions::default())).audit));
        assert!(audit.uncovered(&GenerateOptions::default()).len() > 10);
    }

    #[test]
    fn situation_counts_once_and_only_while_fault_is_active() {
        let mut faults = ActiveFaults::default();
        faults.begin(Fault::Loss { per_million: 1, until: 50 }, 10, 100);
        faults.begin(Fault::ClockStep { n: quorate_core::types::id::NodeId(1), by: 1 }, 20, 100);
        let of = |role, at| {
            let mut audit = Audit::default();
            audit.record_hit_in_situation("m".into(), role, faults.active_at(at));
            audit
        };
        assert_eq!([49, 50, 120].map(|at| of(Role::Member, at).situations()["m"]), [2, 1, 0]);
        let mut all = of(Role::Member, 49);
        [of(Role::Member, 50), of(Role::Leader, 50)].iter().for_each(|other| all.add(other));
        assert_eq!((all.coverage_points()["m"], all.situations()["m"]), (3, 3));
    }

    #[test]
    fn coverage_points_are_collected_from_both_crates_once() {
        let all: BTreeSet<&str> = Audit::all_coverage_points().collect();
        assert_eq!(all.len(), Audit::all_coverage_points().count());
        assert!(all.contains("host: bootstrapped"));
        assert!(all.contains("clocks: a runaway HLC is set back"));
    }
}
