//! Node state that several protocols share: clocks, the members' health, read leases and Merkle hashes.

pub(crate) mod clock_skew;
pub(crate) mod clocks;
pub(crate) mod context;
mod damage;
pub(crate) mod health;
pub(crate) mod history;
pub(crate) mod lease_guard;
pub(crate) mod local_partitions;
pub(crate) mod losses;
pub(crate) mod merkle;
pub(crate) mod next_expiry;
pub(crate) mod read_lease;
pub(crate) mod rebuilds;
pub(crate) mod restart;
pub(crate) mod stragglers;
pub(crate) mod timestamps;
pub(crate) mod value_waits;
pub(crate) mod window;
