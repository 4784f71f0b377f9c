//! Aliases that keep programs written for release 0.1.0 compiling. New code uses the names that they point to.
#![allow(missing_docs)]

use crate::disk::{Fault, SimDisk};
use crate::{Audit, EventInfo, Session, StepReport};
use quorate_node::types::id::NodeId;
use std::collections::BTreeMap;

pub use crate::generate::generate as draw;
pub use crate::{
    Action as Deed, ChangeOutcome as Met, EventInfo as Moment, FaultCounts as Count, GenerateOptions as DrawOptions,
    StepReport as Told, TimeTravel as Journey, UNDETECTED_DISK_LOSS as DECEIVED,
};

pub mod hunt {
    pub use crate::runner::*;
    pub use crate::runner::{ElapsedMicros as Took, SweepEvent as News};
}

pub mod plan {
    pub use crate::generate::*;
    pub use crate::generate::{GenerateOptions as DrawOptions, generate as draw};
}

pub mod tally {
    pub use crate::summary::SweepSpec as Swept;
    pub use crate::summary::*;
}

/// Re-exported by `bisect`.
pub(crate) mod bisect_aliases {
    pub use crate::bisect::Divergence as Parting;
}

/// Re-exported by `causality`.
pub(crate) mod causality_aliases {
    pub use crate::causality::{CausalAnalysis as Why, analyze_causes as why};
}

/// Re-exported by `failure`.
pub(crate) mod failure_aliases {
    pub use crate::failure::{FailureContext as Circumstances, format_failure as block};
}

#[doc(hidden)]
impl Audit {
    #[deprecated(note = "renamed to `coverage_points`")]
    pub fn marks(&self) -> BTreeMap<&str, u64> {
        self.coverage_points()
    }

    #[deprecated(note = "renamed to `all_coverage_points`")]
    pub fn all_marks() -> impl Iterator<Item = &'static str> {
        Self::all_coverage_points()
    }
}

#[doc(hidden)]
impl Session {
    #[deprecated(note = "renamed to `node_status`")]
    pub fn condition(&self, node: NodeId) -> &'static str {
        self.node_status(node)
    }

    #[deprecated(note = "renamed to `blocked_links`")]
    pub fn cuts(&self) -> Vec<(NodeId, NodeId)> {
        self.blocked_links()
    }

    #[deprecated(note = "renamed to `disable_digest`")]
    pub fn unfold(&mut self) {
        self.disable_digest()
    }

    #[deprecated(note = "renamed to `run_to_event`")]
    pub fn walk_to(&mut self, events: u64) {
        self.run_to_event(events)
    }

    #[deprecated(note = "renamed to `next_event`")]
    pub fn next_moment(&self) -> Option<EventInfo> {
        self.next_event()
    }

    #[deprecated(note = "renamed to `step_with_report`")]
    pub fn tell_next(&mut self) -> Option<StepReport> {
        self.step_with_report()
    }
}

#[doc(hidden)]
impl SimDisk {
    #[deprecated(note = "renamed to `take_triggered`")]
    pub fn take_struck(&mut self) -> Vec<Fault> {
        self.take_triggered()
    }

    #[deprecated(note = "renamed to `has_undetected_loss`")]
    pub fn has_broken_its_word(&self) -> bool {
        self.has_undetected_loss()
    }
}
