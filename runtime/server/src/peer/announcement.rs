//! The versions, the changed address, the port for cluster clients, the cluster identity and the DNS name that a node
//! announces in its hello.

use quorate_core::cluster::ClusterVersion;

use super::dns_name::DnsNameHash;
use crate::cluster_identity::ClusterIdentity;

/// A node's description of itself at the time of a handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Announcement {
    /// The highest cluster version that its release supports.
    pub(super) supported_version: ClusterVersion,
    pub(super) disk_version: ClusterVersion,
    /// Its peer address, if it has ever changed an address.
    pub(super) moved_to: Option<String>,
    /// The port of its listener for cluster clients, if it has one.
    pub(super) cluster_port: Option<u16>,
    pub(super) cluster_identity: ClusterIdentity,
    /// `None` without `cluster.dns_name`, and from release 0.3.0 or earlier.
    pub(super) dns_name: Option<DnsNameHash>,
}

impl Announcement {
    /// The announcement of this release on an empty data directory.
    pub(super) const EMPTY_NODE: Self = Self {
        supported_version: ClusterVersion::LATEST,
        disk_version: ClusterVersion::OLDEST_SERVED,
        moved_to: None,
        cluster_port: None,
        cluster_identity: ClusterIdentity::UNKNOWN,
        dns_name: None,
    };
}
