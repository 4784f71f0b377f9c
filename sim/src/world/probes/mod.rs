//! Probes that inspect the disks of simulated nodes and report their contents to the oracles.

pub(super) mod backlog;
pub(crate) mod chain;
pub(super) mod chain_log;
mod conditions;
pub(crate) mod garbage;
mod gc;
mod index;
pub(crate) mod layout;
pub(crate) mod merkle;
