//! Measures availability during network partitions.
//!
//! Sibling keyspaces use sloppy quorums, so every node that reaches W nodes, including itself, must serve their keys
//! regardless of the rest of the cluster. An isolated region must serve requests at a local consistency level.
//!
//! Only requests that start more than a second after the partition, while no other fault is active, are counted. Before
//! that, a node may still be waiting for the peers that it has just lost.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::chaos::{ActiveFaults, Kind};
use super::cluster::Cluster;
use super::proxy::Flow;
use crate::shared::units::grouped;

/// Time after a partition by which every node has detected its unreachable peers.
const DETECTION_TIME: Duration = Duration::from_secs(1);
/// Time after any other fault during which a node may still be recovering.
const RECOVERY_TIME: Duration = Duration::from_secs(3);

/// The availability guarantee, which determines the nodes that must serve during a partition.
#[derive(Clone, Copy, Debug)]
pub(super) enum Guarantee {
    /// Every node that reaches at least `w` nodes, the write quorum for siblings.
    Sloppy { w: usize },
    /// The nodes of a region that is isolated from all others.
    Local,
}

/// Counts the requests that must be served during a partition, and those that were.
#[derive(Debug)]
pub(super) struct AvailabilityTracker {
    guarantee: Guarantee,
    state: RefCell<PartitionState>,
    counts: Cell<AvailabilityCounts>,
}

/// Counts of the requests made during partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct AvailabilityCounts {
    pub(super) requested: u64,
    pub(super) served: u64,
}

impl AvailabilityCounts {
    /// Formats the counts for the verdict line. Returns `None` if there were no requests.
    pub(super) fn describe(self, label: &str) -> Option<String> {
        (self.requested > 0).then(|| format!("{} of {} {label} served", grouped(self.served), grouped(self.requested)))
    }

    pub(super) fn to_json(self) -> Value {
        json!({ "asked": self.requested, "served": self.served })
    }
}

#[derive(Debug)]
struct PartitionState {
    /// The blocked links, empty if there is no partition. `since` is the time of their last change.
    blocked_links: Vec<(usize, usize, Flow)>,
    since: Instant,
    /// The last time at which another kind of fault was active.
    last_other_fault: Option<Instant>,
    /// For each node, whether it must serve requests.
    must_serve: Vec<bool>,
}

/// The start time of a request that must be served.
pub(super) struct TrackedRequest(Instant);

impl AvailabilityTracker {
    pub(super) fn new(guarantee: Guarantee) -> Self {
        let state = PartitionState {
            blocked_links: Vec::new(),
            since: Instant::now(),
            last_other_fault: None,
            must_serve: Vec::new(),
        };
        Self { guarantee, state: RefCell::new(state), counts: Cell::default() }
    }

    /// Updates the tracker with the current partition and faults.
    pub(super) fn observe(&self, cluster: &Cluster, faults: ActiveFaults) {
        let (now, blocked_links) = (Instant::now(), cluster.links.closed());
        let mut state = self.state.borrow_mut();
        if faults != ActiveFaults::default() && faults != ActiveFaults::of([Kind::Cut]) {
            state.last_other_fault = Some(now);
        }
        if state.blocked_links != blocked_links {
            let must_serve = (0..cluster.nodes.len()).map(|node| match self.guarantee {
                Guarantee::Sloppy { w } => cluster.reachable_count(node) >= w,
                Guarantee::Local => cluster.is_region_cut_off(node),
            });
            *state = PartitionState {
                blocked_links,
                since: now,
                last_other_fault: state.last_other_fault,
                must_serve: must_serve.collect(),
            };
        }
    }

    /// Starts tracking a request to node `via`. Returns `None` if that node is allowed to reject it.
    pub(super) fn begin(&self, via: usize) -> Option<TrackedRequest> {
        let (now, state) = (Instant::now(), self.state.borrow());
        let is_recovered = state.last_other_fault.is_none_or(|last_other_fault| now > last_other_fault + RECOVERY_TIME);
        let is_required = !state.blocked_links.is_empty()
            && now > state.since + DETECTION_TIME
            && is_recovered
            && state.must_serve[via];
        is_required.then_some(TrackedRequest(now))
    }

    /// Records the outcome of a request. A failure is excused if another fault began within a second of the request's
    /// start.
    pub(super) fn end(&self, TrackedRequest(at): TrackedRequest, is_served: bool) {
        let state = self.state.borrow();
        let partition_start = (!state.blocked_links.is_empty()).then_some(state.since);
        let is_excused = [partition_start, state.last_other_fault]
            .into_iter()
            .flatten()
            .any(|fault_time| fault_time > at && fault_time < at + DETECTION_TIME);
        if is_served || !is_excused {
            let AvailabilityCounts { requested, served } = self.counts.get();
            self.counts.set(AvailabilityCounts { requested: requested + 1, served: served + u64::from(is_served) });
        }
    }

    pub(super) fn counts(&self) -> AvailabilityCounts {
        self.counts.get()
    }
}
