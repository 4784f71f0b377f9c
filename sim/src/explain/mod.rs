//! Failure analysis: failure reports, shrinking, causal analysis, and finding where two runs diverge.

pub mod bisect;
pub(crate) mod calls;
pub mod causality;
mod difference;
pub(crate) mod failure;
pub(crate) mod fault_periods;
pub mod shrink;
mod stale_read;

pub use difference::{Difference, differences};
