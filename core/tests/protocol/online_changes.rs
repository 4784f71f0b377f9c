//! Online change tests: amendments on a running cluster, across restarts.

use super::harness::{TestCluster, delete, get, put, value};
use bytes::Bytes;
use quorate_core::cluster::Change;
use quorate_core::cluster::{Amendment, ClusterState};
use quorate_core::types::keyspace::{Keyspace, Mode};
use quorate_core::types::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn state(cluster: &TestCluster) -> &ClusterState {
    cluster.hosts[&1].node.cluster().unwrap()
}

pub(crate) fn amend(cluster: &mut TestCluster, amendment: Amendment) {
    cluster.propose(1, &Change::amend(amendment, state(cluster).epoch()));
    cluster.run_for(Duration::from_secs(8));
}

fn write(cluster: &mut TestCluster, on: u32, key: &str) {
    cluster.submit(on, put(key, "v"));
    cluster.run_for(SECOND);
}

fn read(cluster: &mut TestCluster, on: u32, key: &str) -> String {
    let call = cluster.submit(on, get(key));
    cluster.run_for(SECOND);
    value(&cluster.responses[&call])
}

pub(crate) fn restart_all(cluster: &mut TestCluster) {
    cluster.ids().into_iter().for_each(|id| cluster.crash(id));
    cluster.ids().into_iter().for_each(|id| cluster.restart(id));
    cluster.run_for(Duration::from_secs(3));
}

pub(crate) fn addition(prefix: &str, mode: Mode) -> Amendment {
    Amendment::AddKeyspace(Keyspace::new(Bytes::from(prefix.to_owned()), mode, [3, 2, 2]))
}

#[test]
fn keyspace_of_any_mode_is_added_inside_one_of_any_other() {
    for enclosing in ["", "reg/", "sib/", "cas/"] {
        let mut cluster = TestCluster::with_leader(4);
        let mut keys = vec![format!("{enclosing}old")];
        write(&mut cluster, 2, &keys[0]);
        for &mode in Mode::ALL {
            let prefix = format!("{enclosing}{mode:?}/");
            amend(&mut cluster, addition(&prefix, mode));
            assert!(state(&cluster).is_in_effect(&addition(&prefix, mode)), "{prefix}");
            write(&mut cluster, 3, &prefix);
            keys.push(prefix);
        }
        restart_all(&mut cluster);
        keys.iter().for_each(|key| assert_eq!(read(&mut cluster, 4, key), "v", "{key}"));
    }
}

#[test]
fn prefix_with_a_key_or_a_tombstone_is_refused() {
    let mut cluster = TestCluster::with_leader(4);
    for (prefix, key, is_deleted) in
        [("a", "a", false), ("b", "b1", true), ("cas/c", "cas/c1", false), ("sib/d", "sib/d1", false)]
    {
        write(&mut cluster, 2, key);
        if is_deleted {
            cluster.execute(2, delete(key));
        }
        amend(&mut cluster, addition(prefix, Mode::Register));
        assert_eq!(state(&cluster).occupied_prefix().unwrap().0, prefix);
        assert_eq!(read(&mut cluster, 3, key), if is_deleted { "(missing)" } else { "v" });
    }
    // The keys under `sib/` keep their longer prefix.
    amend(&mut cluster, addition("s", Mode::Register));
    assert!(state(&cluster).is_in_effect(&addition("s", Mode::Register)));
}

#[test]
#[ignore = "slow"]
fn data_survives_every_replica_count() {
    let mut cluster = TestCluster::with_leader(5);
    let mut keys = Vec::new();
    for n in [5, 1, 4, 2] {
        for prefix in ["", "reg/", "sib/", "any/", "cas/"] {
            keys.push(format!("{prefix}{n}"));
            write(&mut cluster, 2, &keys[keys.len() - 1]);
        }
        for prefix in ["", "reg/", "cas/"] {
            amend(&mut cluster, Amendment::SetReplicas { prefix: prefix.into(), n, regions: [].into() });
        }
        cluster.run_for(Duration::from_secs(10));
        let state = state(&cluster);
        let size = |(group, partition)| state.replicas(group, partition).replicas().count();
        assert!(state.all_partitions().all(|at| size(at) == usize::from(n)), "{n}");
        restart_all(&mut cluster);
        keys.iter().for_each(|key| assert_eq!(read(&mut cluster, 4, key), "v", "{key} with {n} replicas"));
    }
}
