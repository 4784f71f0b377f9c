//! A cluster for tests of moves and background work in partition 0, which holds the keys tagged `{p64}`.

use super::harness::{TestCluster, key};
use bytes::Bytes;
use quorate_core::cluster::{Amendment, Change, PartitionChange, Step};
use quorate_core::io::message::{Body, HintMessage};
use quorate_core::types::config::{BootstrapConfig, Config, Member};
use quorate_core::types::id::{ClusterId, GroupId, NodeId, PartitionId};
use quorate_core::types::keyspace::{Keyspace, Mode};
use quorate_core::types::time::Duration;

/// The size of a batch in a transfer.
pub(crate) const BATCH_BYTES: u32 = 2_000;

impl TestCluster {
    /// Creates four nodes and three replicas. The rebalancer is paused, and there is no anti-entropy.
    pub(crate) fn one_partition(mode: Mode, sloppy: bool) -> Self {
        Self::one_partition_with(mode, sloppy, Config::default())
    }

    pub(crate) fn one_partition_with(mode: Mode, sloppy: bool, config: Config) -> Self {
        let members = (1..=4).map(|id| Member::new(NodeId(id), "z", format!("r{id}"))).collect();
        let keyspace = Keyspace { sloppy, ..Keyspace::new(Bytes::new(), mode, [3, 2, 2]) };
        let bootstrap = BootstrapConfig::checked(ClusterId(7), members, 16, 3, vec![keyspace]).unwrap();
        let config = Config { hint_window_bytes: BATCH_BYTES, repair_interval: Duration::from_secs(3_600), ..config };
        let mut cluster = Self::from_bootstrap_config(bootstrap, config);
        cluster.settle();
        cluster.run_for(Duration::from_secs(1));
        cluster.propose(1, &Change::amend(Amendment::Pause, cluster.hosts[&1].node.cluster().unwrap().epoch()));
        cluster.run_for(Duration::from_secs(2));
        cluster
    }

    /// Returns the initial replicas in order, and then the other node.
    pub(crate) fn roles(&self) -> [u32; 4] {
        let [a, b, c] = self.replicas("{p64}k")[..] else { panic!("there are three replicas") };
        [a, b, c, (1..=4).find(|id| ![a, b, c].contains(id)).unwrap()]
    }

    /// Commits a step through node `on`, and waits until that node has applied it.
    pub(crate) fn change_partition(&mut self, on: u32, step: Step) {
        let (group, partition) = (GroupId(0), PartitionId(0));
        let epoch = |cluster: &Self| cluster.hosts[&on].node.cluster().unwrap().partition_epoch(group, partition);
        let before = epoch(self);
        self.propose(on, &Change::Partitions(vec![PartitionChange { group, partition, step }]));
        self.run_until(|cluster| epoch(cluster) > before);
    }

    pub(crate) fn move_to(&mut self, replicas: [u32; 3]) {
        self.change_partition(replicas[0], Step::WriteBoth { replicas: replicas.map(NodeId).into() });
    }

    /// Returns whether node `on` sees no move and no rebuild.
    pub(crate) fn is_settled(&self, on: u32) -> bool {
        self.hosts[&on].node.cluster().unwrap().replicas(GroupId(0), PartitionId(0)).is_collectable()
    }

    /// Makes `holder` record that `target` has missed a write to a key.
    pub(crate) fn request_hint(&mut self, holder: u32, target: u32, k: &str) {
        self.inject(target, holder, Body::Hint(HintMessage::Keep { key: key(k), replicas: vec![NodeId(target)] }));
    }

    /// Runs until a condition holds, and returns the milliseconds that this took.
    #[track_caller]
    pub(crate) fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) -> u64 {
        let mut millis = 0;
        while !is_done(self) {
            assert!(millis < 60_000, "the condition does not hold within a minute");
            self.run_for(Duration::from_millis(10));
            millis += 10;
        }
        millis
    }
}
