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

use super::chaos::{AtWork, Kind};
use super::cluster::Cluster;
use super::proxy::Flow;
use crate::cli::units::grouped;

/// Time after a partition by which every node has detected its unreachable peers.
const NOTICED: Duration = Duration::from_secs(1);
/// Time after any other fault during which a node may still be recovering.
const CALM: Duration = Duration::from_secs(3);

/// The availability guarantee, which determines the nodes that must serve during a partition.
#[derive(Clone, Copy, Debug)]
pub(super) enum Promise {
    /// Every node that reaches at least `w` nodes, the write quorum for siblings.
    Sloppy { w: usize },
    /// The nodes of a region that is isolated from all others.
    Local,
}

/// Counts the requests that must be served during a partition, and those that were.
#[derive(Debug)]
pub(super) struct Behind {
    promise: Promise,
    sight: RefCell<Sight>,
    counted: Cell<Served>,
}

/// Counts of the requests made during partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Served {
    pub(super) asked: u64,
    pub(super) answered: u64,
}

impl Served {
    /// Formats the counts for the verdict line. Returns `None` if there were no requests.
    pub(super) fn words(self, what: &str) -> Option<String> {
        (self.asked > 0).then(|| format!("{} of {} {what} served", grouped(self.answered), grouped(self.asked)))
    }

    pub(super) fn object(self) -> Value {
        json!({ "asked": self.asked, "served": self.answered })
    }
}

#[derive(Debug)]
struct Sight {
    /// The blocked links, empty if there is no partition. `since` is the time of their last change.
    cut: Vec<(usize, usize, Flow)>,
    since: Instant,
    /// The last time at which another kind of fault was active.
    harmed: Option<Instant>,
    /// For each node, whether it must serve requests.
    must_serve: Vec<bool>,
}

/// The start time of a request that must be served.
pub(super) struct Begun(Instant);

impl Behind {
    pub(super) fn new(promise: Promise) -> Self {
        let sight = Sight { cut: Vec::new(), since: Instant::now(), harmed: None, must_serve: Vec::new() };
        Self { promise, sight: RefCell::new(sight), counted: Cell::default() }
    }

    /// Updates the tracker with the current partition and faults.
    pub(super) fn look(&self, cluster: &Cluster, faults: AtWork) {
        let (now, cut) = (Instant::now(), cluster.links.closed());
        let mut sight = self.sight.borrow_mut();
        if faults != AtWork::default() && faults != AtWork::of([Kind::Cut]) {
            sight.harmed = Some(now);
        }
        if sight.cut != cut {
            let must_serve = (0..cluster.nodes.len()).map(|node| match self.promise {
                Promise::Sloppy { w } => cluster.reaches(node) >= w,
                Promise::Local => cluster.is_region_cut_off(node),
            });
            *sight = Sight { cut, since: now, harmed: sight.harmed, must_serve: must_serve.collect() };
        }
    }

    /// Starts tracking a request to node `via`. Returns `None` if that node is allowed to reject it.
    pub(super) fn begin(&self, via: usize) -> Option<Begun> {
        let (now, sight) = (Instant::now(), self.sight.borrow());
        let is_calm = sight.harmed.is_none_or(|harmed| now > harmed + CALM);
        let must = !sight.cut.is_empty() && now > sight.since + NOTICED && is_calm && sight.must_serve[via];
        must.then_some(Begun(now))
    }

    /// Records the outcome of a request. A failure is excused if another fault began within a second of the request's
    /// start.
    pub(super) fn end(&self, Begun(at): Begun, is_served: bool) {
        let sight = self.sight.borrow();
        let new_cut = (!sight.cut.is_empty()).then_some(sight.since);
        let is_excused =
            [new_cut, sight.harmed].into_iter().flatten().any(|struck| struck > at && struck < at + NOTICED);
        if is_served || !is_excused {
            let Served { asked, answered } = self.counted.get();
            self.counted.set(Served { asked: asked + 1, answered: answered + u64::from(is_served) });
        }
    }

    pub(super) fn counted(&self) -> Served {
        self.counted.get()
    }
}
