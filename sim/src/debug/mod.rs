//! The simulation debugger: steps a run forward and backward, saves and loads it, stops at chosen events, and branches
//! it.

mod branch;
mod cluster_view;
mod edit;
mod moment;
mod session;
mod snapshot;
mod step_report;
mod time_travel;

pub use branch::{Change, Met};
pub use moment::{Condition, Moment};
pub(crate) use session::Reach;
pub use session::Session;
pub use snapshot::{Rerun, SnapshotError};
pub use step_report::Told;
pub use time_travel::{Halt, Journey};
