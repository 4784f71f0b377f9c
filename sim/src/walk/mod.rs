//! A run that is walked: step by step, in both directions, saved and loaded, stopped at an event, led into other futures.

mod branch;
mod edit;
mod journey;
mod moment;
mod scene;
mod session;
mod snapshot;
mod told;

pub use branch::{Change, Met};
pub use journey::{Halt, Journey};
pub use moment::{Condition, Moment};
pub(crate) use session::Reach;
pub use session::Session;
pub use snapshot::{Rerun, SnapshotError};
pub use told::Told;
