//! Full disks: reads, deletes and moves continue in every mode.

use std::assert_matches;

use super::harness::{TestCluster, delete, get, put, value};
use super::online_changes::amend;
use quorate_core::Input;
use quorate_core::cluster::Amendment;
use quorate_core::io::effect::{ClientResponse, Outcome, Unavailable};
use quorate_core::io::input::KeyRequest;
use quorate_core::types::config::{BootstrapConfig, Config, Member, server_defaults};
use quorate_core::types::id::{ClusterId, NodeId};
use quorate_core::types::keyspace::{Keyspace, Mode};
use quorate_core::types::time::Duration;

const KEYS: [&str; 4] = ["lww/k", "sib/k", "reg/k", "cas/k"];

fn cluster(size: u32) -> TestCluster {
    let n = size.min(3) as u8;
    let members = (1..=size).map(|id| Member::new(NodeId(id), "z", "r")).collect();
    let keyspace = |(key, mode): (&'static str, Mode)| Keyspace::new(key[..4].into(), mode, [n, n / 2 + 1, n / 2 + 1]);
    let modes = [Mode::Lww, Mode::Siblings, Mode::Register, Mode::Chain];
    let keyspaces = KEYS.into_iter().zip(modes).map(keyspace).collect();
    let bootstrap = BootstrapConfig::checked(ClusterId(7), members, 8, n, keyspaces).unwrap();
    let mut cluster = TestCluster::from_bootstrap_config(bootstrap, server_defaults(false));
    cluster.settle();
    cluster.run_for(Duration::from_secs(2));
    for key in KEYS {
        assert_eq!(complete(&mut cluster, put(key, "old")).outcome, Outcome::Stored);
    }
    cluster
}

fn complete(cluster: &mut TestCluster, request: KeyRequest) -> ClientResponse {
    let call = cluster.submit(1, request);
    cluster.run_for(Duration::from_secs(3));
    cluster.responses[&call].clone()
}

fn set_full(cluster: &mut TestCluster, ids: &[u32], is_full: bool) {
    for id in ids {
        cluster.hosts.get_mut(id).unwrap().is_full = is_full;
        cluster.handle(*id, Input::DiskFull(is_full));
    }
    cluster.deliver();
}

#[test]
fn full_disks_refuse_values_and_serve_reads_and_deletes() {
    for size in [1, 3] {
        let mut cluster = cluster(size);
        let all = cluster.ids();
        for _ in 0..2 {
            set_full(&mut cluster, &all, true);
            for key in KEYS {
                let refusal = complete(&mut cluster, put(key, "new")).outcome;
                assert_matches!(refusal, Outcome::Unavailable(Unavailable::TooManyRefusals { .. }));
                assert_eq!(value(&complete(&mut cluster, get(key))), "old");
                assert_eq!(complete(&mut cluster, delete(key)).outcome, Outcome::Stored, "{key}");
            }
            set_full(&mut cluster, &all, false);
            for key in KEYS {
                assert_eq!(complete(&mut cluster, put(key, "old")).outcome, Outcome::Stored, "{key}");
            }
        }
    }
}

#[test]
fn value_that_a_chain_has_failed_to_store_does_not_block_deletes() {
    for size in [1, 3] {
        let mut cluster = cluster(size);
        cluster.hosts.values_mut().for_each(|host| host.is_full = true);
        let call = cluster.submit(1, put("cas/k", "new"));
        let all = cluster.ids();
        set_full(&mut cluster, &all, true);
        cluster.run_for(Duration::from_secs(5));
        assert_eq!(cluster.responses[&call].outcome, Outcome::Unknown);
        assert_eq!(value(&complete(&mut cluster, get("cas/k"))), "old");
        assert_eq!(complete(&mut cluster, delete("cas/k")).outcome, Outcome::Stored);
    }
}

#[test]
fn key_whose_last_write_reached_one_replica_is_still_read() {
    let mut cluster = cluster(3);
    [2, 3].iter().for_each(|id| cluster.hosts.get_mut(id).unwrap().is_full = true);
    for key in ["lww/k", "reg/k"] {
        assert_eq!(complete(&mut cluster, put(key, "new")).outcome, Outcome::Unknown);
        assert_eq!(value(&complete(&mut cluster, get(key))), "old");
    }
}

#[test]
fn excluded_replica_frees_deleted_keys_and_rejoins_when_it_has_space() {
    let mut cluster = cluster(3);
    set_full(&mut cluster, &[3], true);
    assert_eq!(complete(&mut cluster, put("cas/{cas/k}", "v")).outcome, Outcome::Stored);
    assert_eq!(complete(&mut cluster, put("cas/k", "new")).outcome, Outcome::Stored);
    assert!(cluster.stored_record(3, "cas/k").is_some());
    assert_eq!(complete(&mut cluster, delete("cas/k")).outcome, Outcome::Stored);
    assert!(cluster.stored_record(3, "cas/k").is_none());
    set_full(&mut cluster, &[3], false);
    cluster.run_for(Duration::from_secs(3));
    assert_eq!(cluster.hosts[&3].node.rebuilding_partitions(), 0);
    assert!(cluster.stored_record(3, "cas/k").unwrap().is_deleted());
    assert!(cluster.stored_record(3, "cas/{cas/k}").is_some());
}

#[test]
#[ignore = "slow"]
fn any_member_is_drained_while_one_is_full_and_out_of_its_chains() {
    for drained in [5, 4] {
        let mut cluster = cluster(5);
        set_full(&mut cluster, &[5], true);
        let keys: Vec<String> = (0..24).map(|number| format!("cas/{number}")).collect();
        for key in &keys {
            assert_eq!(complete(&mut cluster, put(key, "v")).outcome, Outcome::Stored);
        }
        assert!(cluster.hosts[&5].node.rebuilding_partitions() > 0);
        amend(&mut cluster, Amendment::SetWeight { node: NodeId(drained), weight: 0 });
        let state = cluster.hosts[&1].node.cluster().unwrap();
        assert!(state.each_partition().all(|it| state.replicas(it.group, it.id).replica_on(NodeId(drained)).is_none()));
        keys.iter().for_each(|key| assert_eq!(value(&complete(&mut cluster, get(key))), "v"));
    }
}

#[test]
fn report_expires_when_its_sender_stops() {
    let mut cluster = cluster(3);
    set_full(&mut cluster, &[3], true);
    cluster.run_for(Duration::from_secs(10));
    assert_eq!(cluster.hosts[&1].node.full_disks(), [NodeId(3)]);
    cluster.crash(3);
    cluster.run_for(Duration::from_secs(6));
    assert_eq!(cluster.hosts[&1].node.full_disks(), []);
}

#[test]
fn report_is_repeated_and_expires_without_probes() {
    let mut cluster = TestCluster::with(3, Config { probe_interval: Duration::ZERO, ..server_defaults(false) });
    set_full(&mut cluster, &[3], true);
    cluster.run_for(Duration::from_secs(10));
    assert_eq!(cluster.hosts[&1].node.full_disks(), [NodeId(3)]);

    // The report that there is space again is lost.
    cluster.block(3, 1);
    set_full(&mut cluster, &[3], false);
    cluster.heal();
    cluster.run_for(Duration::from_secs(5));
    assert_eq!(cluster.hosts[&1].node.full_disks(), []);
}

#[test]
fn read_expires_with_its_request() {
    let mut cluster = cluster(3);
    cluster.hosts.get_mut(&2).unwrap().is_storage_stalled = true;
    cluster.submit(1, get("lww/k"));
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(cluster.hosts[&2].node.expired_reads(), []);
    cluster.run_for(Duration::from_secs(3));
    assert_eq!(cluster.hosts[&2].node.expired_reads().len(), 1);
}
