//! Cluster metadata: the members, the placement groups and the replicas of each partition.

pub use quorate_node::cluster::{
    AdmittedIncarnation, Amendment, AmendmentError, ChainMembers, ChangeError, ClusterRows, ClusterState,
    ClusterVersion, KeyLocation, MemberRow, MemberStage, Preview, ReplicaSlot, Replicas, Reservation, Stage, Voter,
    Voters,
};
pub use quorate_node::v2::cluster::{Change, ClusterRow, Entry, PartitionChange, PartitionConfig, Step};

/// Replica placement: key -> slot -> partition -> replicas. All functions are pure.
pub mod placement {
    pub use quorate_node::cluster::placement::{Placement, SLOTS, partition_of_slot, slot};
}

/// Quorum counting: tallies distinct responses until a quorum is reached or becomes impossible.
pub mod quorum {
    pub use quorate_node::cluster::quorum::{Requirement, Tally, Target, Verdict};
}
