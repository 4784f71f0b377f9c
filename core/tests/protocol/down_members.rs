//! `down_after`: the replicas of a member that stays down are restored, and a second fault meanwhile costs nothing.

use super::chain;
use super::harness::{TestCluster, get, key, put, value};
use super::region_faults::{replace_disk, run, started};
use bytes::Bytes;
use quorate_core::cluster::{Change, ClusterState, PartitionChange, Replicas, Stage, Step};
use quorate_core::io::effect::Outcome;
use quorate_core::io::message::Body;
use quorate_core::types::config::{BootstrapConfig, Config, Member};
use quorate_core::types::id::{ClusterId, NodeId};
use quorate_core::types::keyspace::{Keyspace, Mode};
use quorate_core::types::time::Duration;

const DOWN_AFTER: Duration = Duration::from_secs(10);
/// The seconds within which a member is declared down, and `DOWN_AFTER` passes.
const ABANDONED: u64 = 25;
/// One key of each mode with quorums, all in one partition.
const KEYS: [&str; 3] = ["{k}", "reg/{k}", "sib/{k}"];

/// Five members, by their part in the partition of [`KEYS`].
struct Scene {
    cluster: TestCluster,
    /// The replica that stays down.
    down: u32,
    /// The other two replicas.
    second: u32,
    third: u32,
    spares: Vec<u32>,
}

fn keyspace(prefix: &'static str, mode: Mode) -> Keyspace {
    Keyspace::new(Bytes::from_static(prefix.as_bytes()), mode, [3, 2, 2])
}

impl Scene {
    fn new() -> Self {
        let modes = [("", Mode::Lww), ("reg/", Mode::Register), ("sib/", Mode::Siblings)];
        Self::with(modes.map(|(prefix, mode)| keyspace(prefix, mode)).into(), Config::default())
    }

    fn with(keyspaces: Vec<Keyspace>, config: Config) -> Self {
        let members = (1..=5).map(|id| Member::new(NodeId(id), "z", format!("r{id}"))).collect();
        let bootstrap = BootstrapConfig::checked(ClusterId(7), members, 8, 3, keyspaces).unwrap();
        let config = Config { down_after: DOWN_AFTER, ..config };
        let cluster = started(TestCluster::from_bootstrap_config(bootstrap, config));
        let replicas = cluster.replicas(KEYS[0]);
        let spares = (1..=5).filter(|id| !replicas.contains(id)).collect();
        Self { cluster, down: replicas[0], second: replicas[1], third: replicas[2], spares }
    }

    fn wait(&mut self, seconds: u64) {
        self.cluster.run_for(Duration::from_secs(seconds));
    }

    fn state(&self) -> &ClusterState {
        self.cluster.hosts[&self.third].node.cluster().unwrap()
    }

    fn replicas(&self) -> Replicas<'_> {
        let location = self.state().locate(&key(KEYS[0])).unwrap();
        self.state().replicas(location.group, location.partition)
    }

    fn in_sync(&self) -> Vec<u32> {
        self.replicas().old_replicas().filter(|slot| slot.counted).map(|slot| slot.node.0).collect()
    }

    fn target(&self) -> u32 {
        self.replicas().move_targets().next().expect("the partition is moving").node.0
    }

    fn propose(&mut self, step: Step) {
        let (group, partition) = self.state().locate(&key(KEYS[0])).map(|at| (at.group, at.partition)).unwrap();
        self.cluster.propose(self.third, &Change::Partitions(vec![PartitionChange { group, partition, step }]));
        self.wait(1);
    }

    /// Keeps hints, anti-entropy, rebuilds and moves from copying anything.
    fn block_transfers(&mut self) {
        self.cluster.hold(|_, body| matches!(body, Body::Hint(_) | Body::Repair(_) | Body::Stream(_)));
    }

    fn allow_transfers(&mut self) {
        self.cluster.held.clear();
        self.cluster.hold(|_, _| false);
    }

    /// Writes the keys without the third replica, stops the first one, and runs until its restore has begun.
    fn begin_restore(&mut self) {
        self.block_transfers();
        self.cluster.crash(self.third);
        for name in KEYS {
            assert_eq!(run(&mut self.cluster, self.second, put(name, "v")).outcome, Outcome::Stored);
        }
        self.cluster.crash(self.down);
        self.cluster.restart(self.third);
        self.wait(ABANDONED);
        assert_eq!(self.replicas().stage(), Stage::WriteBoth);
    }

    fn assert_served(&mut self) {
        for name in KEYS {
            assert_eq!(value(&run(&mut self.cluster, self.third, get(name))), "v", "{name}");
        }
    }
}

#[test]
fn restored_replica_has_the_writes_of_the_member_which_later_gets_its_share_back() {
    let mut scene = Scene::new();
    scene.begin_restore();
    let target = scene.target();
    scene.allow_transfers();
    scene.wait(20);
    assert_eq!(scene.in_sync(), [target, scene.second, scene.third]);
    assert!(KEYS.iter().all(|name| scene.cluster.stored_record(target, name).is_some()));

    scene.cluster.restart(scene.down);
    scene.wait(20);
    assert!(scene.state().is_balanced());
    scene.assert_served();
}

#[test]
fn member_that_returns_during_its_restore_counts_at_once() {
    let mut scene = Scene::new();
    scene.begin_restore();
    scene.cluster.crash(scene.second);
    scene.cluster.restart(scene.down);
    scene.wait(10);
    scene.assert_served();
}

#[test]
fn restore_waits_for_the_member_once_another_replica_has_lost_its_disk() {
    let mut scene = Scene::new();
    scene.begin_restore();
    replace_disk(&mut scene.cluster, scene.second, scene.third);
    scene.allow_transfers();
    scene.wait(20);
    assert_eq!((scene.replicas().stage(), scene.in_sync()), (Stage::Settled, vec![scene.down, scene.third]));

    scene.cluster.restart(scene.down);
    scene.wait(20);
    assert_eq!(scene.in_sync().len(), 3);
    scene.assert_served();
}

#[test]
fn target_that_has_lost_its_disk_costs_no_quorum() {
    let mut scene = Scene::new();
    scene.begin_restore();
    let target = scene.target();
    replace_disk(&mut scene.cluster, target, scene.third);
    scene.cluster.crash(scene.second);
    scene.cluster.restart(scene.down);
    assert!(scene.replicas().replicas().all(|slot| slot.counted));
    scene.wait(10);
    scene.assert_served();
}

#[test]
fn target_without_the_setting_waits_for_the_member() {
    let mut scene = Scene::new();
    scene.begin_restore();
    let target = scene.target();
    scene.cluster.restart_with(target, Config::default());
    scene.allow_transfers();
    scene.wait(15);
    assert_eq!((scene.target(), scene.in_sync()), (target, vec![scene.down, scene.second, scene.third]));

    scene.cluster.restart(scene.down);
    scene.wait(20);
    assert!(scene.state().is_balanced());
    scene.assert_served();
}

#[test]
fn move_that_waits_for_the_member_gives_way_to_its_restore() {
    let mut scene = Scene::new();
    scene.block_transfers();
    scene.propose(Step::WriteBoth { replicas: [scene.down, scene.spares[0], scene.third].map(NodeId).into() });
    assert_eq!(scene.target(), scene.spares[0]);
    scene.cluster.crash(scene.down);
    scene.allow_transfers();
    scene.wait(ABANDONED + 10);
    assert_eq!((scene.in_sync().len(), scene.replicas().replica_on(NodeId(scene.down))), (3, None));
}

/// Earlier releases began a restore with this step.
#[test]
fn replica_that_is_already_out_of_sync_is_restored() {
    let mut scene = Scene::new();
    for name in KEYS {
        scene.cluster.put(scene.second, name, "v");
    }
    scene.cluster.crash(scene.down);
    scene.wait(5);
    scene.propose(Step::Out { node: NodeId(scene.down) });
    assert_eq!(scene.in_sync(), [scene.second, scene.third]);
    scene.wait(ABANDONED + 5);
    assert_eq!((scene.in_sync().len(), scene.replicas().replica_on(NodeId(scene.down))), (3, None));
    scene.assert_served();
}

#[test]
fn restores_count_against_the_limit_on_moves() {
    let mut scene = Scene::with(vec![keyspace("", Mode::Lww)], Config { moves_max: 2, ..Config::default() });
    scene.block_transfers();
    scene.cluster.crash(scene.down);
    scene.wait(ABANDONED + 5);
    let moves = scene.state().all_partitions().map(|(group, id)| scene.state().replicas(group, id));
    let restores = moves.filter(|it| it.stage() == Stage::WriteBoth && it.replica_on(NodeId(scene.down)).is_some());
    assert_eq!(restores.count(), 2);
}

#[test]
fn every_mode_is_restored_unless_a_fallback_may_have_the_second_copy() {
    for (mode, sloppy) in [(Mode::Register, false), (Mode::Chain, false), (Mode::Lww, true)] {
        let mut scene = Scene::with(vec![Keyspace { sloppy, ..keyspace("", mode) }], Config::default());
        // An idle chain learns of a crash from the transport.
        chain::crash(&mut scene.cluster, scene.down);
        scene.wait(ABANDONED + 5);
        assert_eq!((scene.in_sync().len(), scene.in_sync().contains(&scene.down)), (3, sloppy), "{mode:?}");
    }
}
