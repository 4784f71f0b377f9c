//! The simulation debugger: steps a run forward and backward, saves and loads it, stops at chosen events, and branches
//! it.

mod branch;
mod cluster_view;
mod edit;
mod event_info;
mod session;
mod snapshot;
mod step_report;
mod time_travel;

pub use branch::{Change, ChangeOutcome};
pub use cluster_view::summarize_node;
pub use event_info::{Condition, EventInfo};
pub(crate) use session::Propagation;
pub use session::Session;
pub use snapshot::{Rerun, SnapshotError};
pub use step_report::StepReport;
pub use time_travel::{Halt, TimeTravel};
