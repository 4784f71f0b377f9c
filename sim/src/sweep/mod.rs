//! Many seeds on all cores, and the sum of what they found.

pub mod runner;
pub mod summary;
