//! Cluster version tests: the migration of older disks, finalization, and the version gate of a disk that is behind.

use super::gc::call;
use super::harness::{TestCluster, get, put, value};
use super::online_changes::{amend, restart_all};
use super::recovery::{assert_recovers, forced_recovery, node, wipe_the_others};
use super::regions::at_level;
use bytes::Bytes;
use quorate_core::cluster::{Amendment, Change, ClusterVersion};
use quorate_core::io::effect::{IdentityNotice, Notice, Outcome, Unavailable};
use quorate_core::io::input::{KeyRequest, Request};
use quorate_core::io::message::{Body, ConfigLogMessage, Kind};
use quorate_core::io::scan::{ScanCursor, ScanQuery};
use quorate_core::types::config::{BootstrapConfig, Config, ConfigError, Member};
use quorate_core::types::id::{ClusterId, NodeId};
use quorate_core::types::keyspace::{Consistency, Keyspace, Mode, Regional};
use quorate_core::types::row::RowKind;
use quorate_core::types::time::Duration;
use quorate_core::{IdentityStatus, Input, Service};

const SECOND: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_millis(10);
const KEYS: [&str; 4] = ["plain", "reg/x", "sib/x", "cas/x"];
const STARTING: Outcome = Outcome::Unavailable(Unavailable::Starting);

fn bootstrap(members: Vec<Member>) -> Result<BootstrapConfig, ConfigError> {
    let modes = [("", Mode::Lww), ("reg/", Mode::Register), ("sib/", Mode::Siblings), ("cas/", Mode::Chain)];
    let keyspaces = modes.map(|(prefix, mode)| Keyspace::new(Bytes::from(prefix), mode, [3, 2, 2]));
    BootstrapConfig::checked(ClusterId(7), members, 4, 3, keyspaces.into())
}

fn member(id: u32) -> Member {
    Member::new(NodeId(id), "z", format!("r{id}"))
}

/// Returns three stopped nodes whose disks hold [`KEYS`], with no index and no finalized version.
fn old_disks() -> TestCluster {
    let bootstrap = bootstrap((1..=3).map(member).collect()).unwrap();
    let mut cluster = TestCluster::starting_at(bootstrap, Config::default(), ClusterVersion(3));
    cluster.settle();
    for k in KEYS {
        assert_eq!(call(&mut cluster, 1, put(k, "v")).outcome, Outcome::Stored);
    }

    // No disk has recorded the version that the cluster started from.
    cluster.bootstrap_version = ClusterVersion::INITIAL;
    for id in 1..=3 {
        cluster.crash(id);
        cluster.remove_indexes(id);
        cluster.hosts.get_mut(&id).unwrap().notices.clear();
    }
    cluster.delivered.clear();
    cluster
}

/// Starts these nodes, and lets them confirm each other. No time passes, so there is no election.
fn start(cluster: &mut TestCluster, ids: &[u32]) {
    ids.iter().for_each(|&id| cluster.restart(id));
    cluster.settle();
}

fn versions(cluster: &TestCluster) -> Vec<u32> {
    cluster.hosts.values().map(|host| host.node.cluster().unwrap().version().0).collect()
}

fn is_serving(cluster: &TestCluster, id: u32) -> bool {
    node(cluster, id).standing() == IdentityStatus::Member
}

fn all_serve(cluster: &TestCluster) -> bool {
    cluster.ids().into_iter().all(|id| is_serving(cluster, id))
}

fn ready_notices(cluster: &TestCluster, id: u32) -> usize {
    cluster.hosts[&id].notices.iter().filter(|notice| matches!(notice, Notice::Identity(IdentityNotice::Ready))).count()
}

fn read_keys(cluster: &mut TestCluster, on: u32) -> [String; 4] {
    KEYS.map(|k| value(&call(cluster, on, get(k))))
}

#[test]
fn only_identity_swim_and_raft_run_below_version_3() {
    let mut cluster = old_disks();
    // Without these messages, no leader commits an entry.
    cluster.hold(|_, body| matches!(body, Body::ConfigLog(ConfigLogMessage::Append { .. })));
    start(&mut cluster, &[1, 2, 3]);
    cluster.run_for(Duration::from_secs(15));

    for id in 1..=3 {
        assert_eq!(node(&cluster, id).standing(), IdentityStatus::Finalizing);
        assert_eq!((node(&cluster, id).service(), ready_notices(&cluster, id)), (Service::None, 0));
        let scan = Request::scan(ScanQuery::new(ScanCursor::START), Consistency::Keyspace, None);
        let requests = KEYS.into_iter().flat_map(|k| [get(k), put(k, "new")]).map(Request::from);
        for request in requests.chain([scan]) {
            assert_eq!(cluster.execute(id, request).unwrap().outcome, STARTING);
        }
        cluster.start_anti_entropy(id);
        cluster.deliver();
        assert_eq!(cluster.hosts[&id].disk.count(RowKind::Index), 0);
    }
    let is_allowed = |kind: &&Kind| matches!(kind, Kind::Identity(_) | Kind::Membership(_) | Kind::ConfigLog(_));
    assert_eq!(cluster.delivered.iter().find(|kind| !is_allowed(kind)), None);

    cluster.hold(|_, _| false);
    cluster.run_until(all_serve);
    assert_eq!([1, 2, 3].map(|id| ready_notices(&cluster, id)), [1; 3]);
    assert_eq!(versions(&cluster), [3; 3]);
    assert_eq!(read_keys(&mut cluster, 1), ["v"; 4]);
}

#[test]
fn node_that_has_not_learned_of_version_3_handles_no_data_message() {
    let mut cluster = old_disks();
    cluster.hold(|to, body| to == 3 && matches!(body, Body::ConfigLog(_)));
    start(&mut cluster, &[1, 2, 3]);
    cluster.run_until(|cluster| is_serving(cluster, 1) && is_serving(cluster, 2));

    cluster.delivered_routes.clear();
    assert_eq!(cluster.put(1, "new", "v").outcome, Outcome::Stored);
    assert_eq!(node(&cluster, 3).standing(), IdentityStatus::Finalizing);
    assert!(cluster.delivered_routes.iter().any(|(kind, _, to)| *to == 3 && matches!(kind, Kind::Replica(_))));
    assert!(cluster.delivered_routes.iter().all(|(_, from, _)| *from != 3));
    assert!(cluster.stored_record(3, "new").is_none());

    cluster.hold(|_, _| false);
    cluster.run_until(|cluster| cluster.stored_record(3, "new").is_some());
}

#[test]
fn version_3_is_finalized_without_an_absent_member_which_serves_after_its_return() {
    for absent in 1..=3 {
        let mut cluster = old_disks();
        let present = [absent % 3 + 1, (absent + 1) % 3 + 1];
        start(&mut cluster, &present);
        present.iter().for_each(|&id| cluster.lose_connection(id, absent));
        cluster.run_until(|cluster| present.iter().all(|&id| is_serving(cluster, id)));
        cluster.run_for(Duration::from_secs(3));
        assert_eq!(read_keys(&mut cluster, present[0]), ["v"; 4], "without n{absent}");

        cluster.restart(absent);
        cluster.heal();
        cluster.run_until(all_serve);
        assert_eq!(versions(&cluster), [3; 3]);
        assert_eq!(read_keys(&mut cluster, absent), ["v"; 4], "on n{absent}");
    }
}

#[test]
fn cluster_at_version_2_does_not_serve_until_it_has_finalized_version_3() {
    let mut cluster = old_disks();
    start(&mut cluster, &[1, 2, 3]);
    cluster.run_until(|cluster| node(cluster, 1).leader().1.is_some());
    let finalization = Amendment::Finalize { version: ClusterVersion(2) };
    cluster.propose(1, &Change::amend(finalization, node(&cluster, 1).cluster().unwrap().epoch()));

    (1..=3).for_each(|id| cluster.crash(id));
    start(&mut cluster, &[1, 2, 3]);
    assert_eq!(versions(&cluster), [2; 3]);
    assert_eq!(cluster.get(1, "plain").outcome, STARTING);

    cluster.run_until(all_serve);
    assert_eq!(versions(&cluster), [3; 3]);
    assert_eq!(read_keys(&mut cluster, 1), ["v"; 4]);
}

/// Starts a migration, and stops it after this many storage operations. Returns `None` if it takes fewer.
fn migrate_partly(operations: usize) -> Option<TestCluster> {
    let mut cluster = old_disks();
    cluster.hosts.values_mut().for_each(|host| host.is_storage_stalled = true);
    (1..=3).for_each(|id| cluster.restart(id));

    let mut completed = 0;
    while completed < operations {
        if all_serve(&cluster) {
            return None;
        }
        match (1..=3).find(|id| !cluster.hosts[id].pending_storage.is_empty()) {
            Some(id) => {
                completed += usize::from(!is_serving(&cluster, id));
                cluster.complete_next_storage_op(id);
                cluster.deliver();
            }
            None => cluster.run_for(TICK),
        }
    }
    Some(cluster)
}

fn assert_migration_survives_a_crash_at_any_step(victims: &[u32]) {
    let mut steps = 0;
    while let Some(mut cluster) = migrate_partly(steps) {
        victims.iter().for_each(|&id| cluster.crash(id));
        cluster.hosts.values_mut().for_each(|host| host.is_storage_stalled = false);
        victims.iter().for_each(|&id| cluster.restart(id));

        cluster.run_until(all_serve);
        assert_eq!(versions(&cluster), [3; 3]);
        assert_eq!(read_keys(&mut cluster, victims[0]), ["v"; 4], "{victims:?} after {steps} steps");
        steps += 1;
    }
    assert!(steps > 12, "each node stores its boot, a vote, and two entries");
}

#[test]
fn migration_completes_after_a_crash_of_all_nodes_at_any_step() {
    assert_migration_survives_a_crash_at_any_step(&[1, 2, 3]);
}

#[test]
#[ignore = "slow"]
fn migration_completes_after_a_crash_of_any_node_at_any_step() {
    (1..=3).for_each(|id| assert_migration_survives_a_crash_at_any_step(&[id]));
}

#[test]
fn restarted_node_gives_no_limited_service_below_version_3() {
    let member = |id| Member { region: if id <= 2 { "a" } else { "b" }.into(), ..member(id) };
    let bootstrap = bootstrap((1..=5).map(member).collect()).unwrap();
    for (restarted, limited) in [(&[1][..], Service::LocalReads), (&[1, 2], Service::Region)] {
        for (version, expected) in [(ClusterVersion::INITIAL, Service::None), (ClusterVersion(3), limited)] {
            let mut cluster = TestCluster::starting_at(bootstrap.clone(), Config::default(), version);
            cluster.settle();
            (1..=5).for_each(|id| cluster.crash(id));
            start(&mut cluster, restarted);
            cluster.run_for(Duration::from_secs(8));

            assert_eq!(node(&cluster, 1).service(), expected);
            if expected == Service::None {
                let at_one = KeyRequest { consistency: Consistency::One, ..get("plain") };
                for request in [at_one, at_level(Regional::LocalQuorum, put("plain", "v"))] {
                    assert_eq!(call(&mut cluster, 1, request).outcome, STARTING);
                }
            }
        }
    }
}

#[test]
fn forced_recovery_works_below_version_3() {
    for (started, status) in [(&[1][..], IdentityStatus::Returning), (&[1, 2, 3], IdentityStatus::Finalizing)] {
        let mut cluster = old_disks();
        start(&mut cluster, started);
        wipe_the_others(&mut cluster);
        cluster.run_for(Duration::from_secs(3));
        assert_eq!((node(&cluster, 1).standing(), versions(&cluster)[0]), (status, 1));

        cluster.propose(1, &forced_recovery(&cluster));
        cluster.run_until(|cluster| is_serving(cluster, 1));
        assert_eq!(versions(&cluster)[0], 3);
        assert_recovers(cluster);
    }
}

#[test]
fn newest_version_is_stored_only_on_a_disk_that_was_raised_to_it() {
    let mut cluster = TestCluster::at_version(3, Config::default(), ClusterVersion::INITIAL);
    cluster.run_until(all_serve);
    // A leader whose own disk is behind would drop the proposal.
    let behind = node(&cluster, 1).leader().1.unwrap().0 % 3 + 1;
    for id in (1..=3).filter(|id| *id != behind) {
        cluster.handle(id, Input::DiskVersionRaised(ClusterVersion::LATEST));
    }

    let finalization = Amendment::Finalize { version: ClusterVersion::LATEST };
    cluster.propose(behind % 3 + 1, &Change::amend(finalization, node(&cluster, 1).cluster().unwrap().epoch()));
    cluster.run_for(SECOND);
    assert_eq!(versions(&cluster), [1, 2, 3].map(|id| if id == behind { 3 } else { 4 }));
    assert_eq!(node(&cluster, behind).wanted_disk_version(), Some(ClusterVersion::LATEST));

    cluster.handle(behind, Input::DiskVersionRaised(ClusterVersion::LATEST));
    cluster.run_for(SECOND);
    restart_all(&mut cluster);
    assert_eq!(versions(&cluster), [4; 3]);
}

#[test]
fn leader_whose_disk_is_behind_drops_the_finalization() {
    let mut cluster = TestCluster::at_version(3, Config::default(), ClusterVersion::INITIAL);
    cluster.run_until(all_serve);
    let leader = node(&cluster, 1).leader().1.unwrap().0;
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.handle(id, Input::DiskVersionRaised(ClusterVersion::LATEST));
    }

    amend(&mut cluster, Amendment::Finalize { version: ClusterVersion::LATEST });
    assert_eq!((versions(&cluster), node(&cluster, leader).wanted_disk_version()), (vec![3; 3], None));
}

#[test]
fn member_id_0_is_refused() {
    let refusal = ConfigError::OutOfRange { field: "member id", range: "1 or more" };
    assert_eq!(bootstrap([2, 0, 1].map(member).into()), Err(refusal));
}
