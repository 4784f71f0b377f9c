//! Sweeps: runs many seeds on all cores and summarizes the results.

pub(crate) mod report;
pub(crate) mod runner;
