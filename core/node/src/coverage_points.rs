//! The coverage points of this build and of earlier releases.

mod released;

pub use crate::types::coverage::ALL_COVERAGE_POINTS;
pub use released::{COVERAGE_POINTS, RELEASED_COVERAGE_POINTS};
