//! A run that is walked: step by step, in both directions, saved and loaded, stopped at an event, led into other futures.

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
