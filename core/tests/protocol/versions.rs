//! Cluster version tests: finalization, and the version gate of a disk that is behind.

use super::harness::TestCluster;
use super::online_changes::{amend, finalized, restart_all};
use quorate_core::Input;
use quorate_core::cluster::{Amendment, ClusterVersion};
use quorate_core::types::time::Duration;

fn versions(cluster: &TestCluster) -> Vec<u32> {
    cluster.hosts.values().map(|host| host.node.cluster().unwrap().version().0).collect()
}

#[test]
fn newest_version_is_stored_only_on_a_disk_that_was_raised_to_it() {
    let mut from_1 = TestCluster::with_raft(3);
    from_1.run_for(Duration::from_secs(1));
    for (mut cluster, before) in [(from_1, 1), (finalized(3), 2)] {
        (1..=2).for_each(|id| cluster.handle(id, Input::DiskVersionRaised(ClusterVersion::LATEST)));
        amend(&mut cluster, Amendment::Finalize { version: ClusterVersion::LATEST });
        // A leader whose own disk is behind drops the proposal.
        if cluster.hosts[&1].node.leader().1.is_some_and(|leader| leader.0 != 3) {
            assert_eq!(versions(&cluster), [4, 4, before]);
            assert_eq!(cluster.hosts[&3].node.wanted_disk_version(), Some(ClusterVersion::LATEST));
        }
        assert_eq!(versions(&cluster)[2], before);
        cluster.handle(3, Input::DiskVersionRaised(ClusterVersion::LATEST));
        amend(&mut cluster, Amendment::Finalize { version: ClusterVersion::LATEST });
        restart_all(&mut cluster);
        assert_eq!(versions(&cluster), [4, 4, 4]);
    }
}
