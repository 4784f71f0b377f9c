//! Node state that several protocols share: clocks, reachability, read leases and Merkle hashes.

pub(crate) mod clock_skew;
pub(crate) mod clocks;
pub(crate) mod context;
pub(crate) mod faulty_disks;
pub(crate) mod full_disks;
pub(crate) mod history;
pub(crate) mod lease_guard;
pub(crate) mod link_queues;
pub(crate) mod local_partitions;
pub(crate) mod merkle;
pub(crate) mod next_expiry;
pub(crate) mod one_way_peers;
pub(crate) mod outages;
pub(crate) mod reachability;
pub(crate) mod read_lease;
pub(crate) mod rebuilds;
pub(crate) mod restart;
pub(crate) mod round_trips;
mod slow_links;
pub(crate) mod stragglers;
pub(crate) mod timestamps;
pub(crate) mod value_waits;
pub(crate) mod window;
pub(crate) mod write_times;
