//! Tests of rows that a store gives up while its node runs.

use super::gc::call;
use super::harness::{TestCluster, get, key, put, value};
use quorate_core::Input;
use quorate_core::io::storage_op::LostRows;
use quorate_core::types::id::{GroupId, PartitionId};
use quorate_core::types::keyspace::Mode;
use quorate_core::types::row::Row;
use quorate_core::types::time::Duration;

const KEY: &str = "{p64}a";

fn lose_row(cluster: &mut TestCluster, id: u32) {
    let name = Row::data(GroupId(0), PartitionId(0), key(KEY)).encode();
    cluster.handle(id, Input::RowsLost(vec![LostRows { number: 0, first: name.clone(), last: name }]));
}

fn in_sync_replicas(cluster: &TestCluster, id: u32) -> usize {
    let state = cluster.hosts[&id].node.cluster().unwrap();
    state.replicas(GroupId(0), PartitionId(0)).old_replicas().filter(|replica| replica.counted).count()
}

#[test]
fn two_replicas_that_lose_rows_at_once_are_rebuilt_one_after_the_other() {
    for mode in [Mode::Lww, Mode::Siblings, Mode::Register] {
        let mut cluster = TestCluster::one_partition(mode, false);
        let [a, b, c, _] = cluster.roles();
        call(&mut cluster, a, put(KEY, "v"));
        cluster.run_for(Duration::from_secs(1));
        [a, b].into_iter().for_each(|id| lose_row(&mut cluster, id));

        cluster.run_until(|cluster| {
            assert!(in_sync_replicas(cluster, c) >= 2, "{mode:?}");
            let is_repaired = |id: &u32| cluster.hosts[id].node.damaged_partitions().next().is_none();
            [a, b].iter().all(is_repaired) && in_sync_replicas(cluster, c) == 3
        });
        assert_eq!(value(&call(&mut cluster, a, get(KEY))), "v");
    }
}
