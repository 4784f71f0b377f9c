//! Who is served behind a cut.
//!
//! In keys of siblings others stand in for homes that are away, so each node that reaches W nodes, itself included, has to
//! serve them, whatever the rest does. And a region that is cut off has to serve whoever asks for a local level. What is counted
//! here are requests that began later than a second after a cut, while nothing else was wrong: before that a node may still wait
//! for those whom it has just lost.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::chaos::{AtWork, Kind};
use super::cluster::Cluster;
use super::proxy::Flow;
use crate::cli::units::grouped;

/// So long after a cut every node knows whom it has lost.
const NOTICED: Duration = Duration::from_secs(1);
/// So long after any other fault a node may have its hands full.
const CALM: Duration = Duration::from_secs(3);

/// Which nodes have to serve behind a cut.
#[derive(Clone, Copy, Debug)]
pub(super) enum Promise {
    /// Each that reaches as many nodes as make a write of siblings.
    Sloppy { w: usize },
    /// Those of a region that is cut off from all others.
    Local,
}

/// See the module's page.
#[derive(Debug)]
pub(super) struct Behind {
    promise: Promise,
    sight: RefCell<Sight>,
    counted: Cell<Served>,
}

/// Requests behind cuts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Served {
    pub(super) asked: u64,
    pub(super) answered: u64,
}

impl Served {
    /// For the verdict's line; nothing where nobody asked.
    pub(super) fn words(self, what: &str) -> Option<String> {
        (self.asked > 0).then(|| format!("{} of {} {what} served", grouped(self.answered), grouped(self.asked)))
    }

    pub(super) fn object(self) -> Value {
        json!({ "asked": self.asked, "served": self.answered })
    }
}

#[derive(Debug)]
struct Sight {
    /// The directions that are cut, and since when; none while everything is whole.
    cut: Vec<(usize, usize, Flow)>,
    since: Instant,
    /// When something else was wrong last.
    harmed: Option<Instant>,
    /// Whether each node has to serve.
    must_serve: Vec<bool>,
}

/// A request that has to be served.
pub(super) struct Begun(Instant);

impl Behind {
    pub(super) fn new(promise: Promise) -> Self {
        let sight = Sight { cut: Vec::new(), since: Instant::now(), harmed: None, must_serve: Vec::new() };
        Self { promise, sight: RefCell::new(sight), counted: Cell::default() }
    }

    /// Looks at what is wrong now.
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

    /// A node is asked for something; absent where it may refuse.
    pub(super) fn begin(&self, via: usize) -> Option<Begun> {
        let (now, sight) = (Instant::now(), self.sight.borrow());
        let is_calm = sight.harmed.is_none_or(|harmed| now > harmed + CALM);
        let must = !sight.cut.is_empty() && now > sight.since + NOTICED && is_calm && sight.must_serve[via];
        must.then_some(Begun(now))
    }

    /// It has answered, or not. What else went wrong meanwhile excuses it, unless it had had a second before.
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
