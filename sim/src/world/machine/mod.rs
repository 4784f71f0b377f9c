//! A simulated machine: the host around one node, with its store, disk and clocks.

mod blobs;
pub(crate) mod clock;
mod deletions;
pub mod disk;
mod earlier_tables;
pub(crate) mod host;
pub(crate) mod hosts;
pub(crate) mod reads;
mod replay;
mod stale_batches;
pub(crate) mod storage;
pub(crate) mod tree;
#[cfg(test)]
pub(crate) mod tree_tests;
pub(crate) mod votes;
