//! Failure analysis: failure reports, shrinking, causal analysis, and finding where two runs diverge.

pub mod bisect;
pub mod causality;
mod difference;
pub(crate) mod failure;
pub mod shrink;
mod stale_read;

pub use difference::{Difference, differences};
