//! Sweeps: runs many seeds on all cores and summarizes the results.

pub mod runner;
pub mod summary;
