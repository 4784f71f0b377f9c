//! Totals over all members. Requests need them, so they are computed once per change of a member.

use super::ClusterState;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Census {
    pub(super) members: usize,
    pub(super) has_regions: bool,
}

impl Census {
    pub(super) fn of(cluster: &ClusterState) -> Self {
        let mut regions = cluster.members().map(|member| &member.region);
        let first = regions.next();
        let has_regions = cluster.base.has_regions || regions.any(|region| Some(region) != first);
        Self { members: cluster.members().count(), has_regions }
    }
}
