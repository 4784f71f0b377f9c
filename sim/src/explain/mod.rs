//! Failure analysis: failure reports, shrinking, causal analysis, and finding where two runs diverge.

pub mod bisect;
pub mod causality;
mod difference;
mod fact;
pub mod failure;
pub mod shrink;

pub use difference::{Difference, differences};
