//! Clusters below version 3 that were stopped during moves to n4, while n3 was down: it has hints, and the chains lack it.

use std::fs;

use quorate_core::cluster::ClusterRow;

use super::fixture::Fixture;
use super::releases::own_keys;
use crate::support::{Node, wait_until};

const VERSIONS: [u32; 2] = [1, 2];
const NAMES: [&str; 4] = ["n1", "n2", "n3", "n4"];
const WAIT: &str = "waits for a leader to finalize the cluster version";

fn unpack(version: u32) -> Fixture {
    Fixture::unpack("c465294b", &format!("unfinished-at-version-{version}"))
}

/// Returns whether a node knows of a move, and whether of a replica that is out of sync.
fn unfinished_work(node: &Node) -> (bool, bool) {
    let rows: Vec<ClusterRow> = serde_json::from_value(node.json("/v1/metadata")["rows"].take()).unwrap();
    let configs =
        || rows.iter().filter_map(|row| if let ClusterRow::Partition(config) = row { Some(config) } else { None });
    let is_moving = configs().any(|config| !config.new.is_empty());
    (is_moving, configs().flat_map(|config| &config.old).any(|replica| !replica.counted))
}

fn verify_and_write(fixture: &Fixture, node: &Node) {
    fixture.verify(node);
    for key in ["lww:new", "lin:new", "sib:new", "cas:new"] {
        node.call_until_ok(&[b"SET", key.as_bytes(), b"v"]);
    }
    assert_eq!(node.metric("quorate_cluster_version"), 3.0);
}

/// Waits until the moves, the chains and the hints are done, and reads every key through every node.
fn verify_settled(fixture: &Fixture, nodes: &[Node]) {
    nodes.iter().for_each(Node::wait_until_healthy);
    wait_until("all replicas are in place", || nodes.iter().all(|node| unfinished_work(node) == (false, false)));

    let n3 = nodes.iter().find(|node| node.name == "n3").unwrap();
    let is_replica = |key: &Vec<u8>| n3.call_until_ok(&[b"Q.EXPLAIN", key]).field("homes").to_string().contains("n3");
    let hinted = fixture.expected.hinted_for("n3").into_iter().filter(is_replica).collect();
    wait_until("n3 has the writes that it missed", || own_keys(n3).is_superset(&hinted));
    nodes.iter().for_each(|node| verify_and_write(fixture, node));
}

#[test]
fn node_keeps_its_unfinished_work_and_serves_nothing_without_a_majority() {
    for version in VERSIONS {
        let fixture = unpack(version);
        let node = fixture.start("n1");
        node.wait_for_log("raised the disk version to 3");
        node.wait_for_reply_containing(&["GET", "lww:early:1"], &["LOADING"]);
        wait_until("the node reports its version", || {
            node.try_metric("quorate_cluster_version") == Some(version.into())
        });
        assert_eq!(unfinished_work(&node), (true, true));
    }
}

#[test]
#[ignore = "slow"]
fn cluster_finishes_its_work_after_the_migration() {
    for version in VERSIONS {
        let fixture = unpack(version);
        // Without an election, the nodes confirm each other and then wait.
        let start = |name| {
            fixture.spawn(name, fixture.command(&format!("serve --config {name}.toml --set timeouts.election=60s")))
        };
        let waiting = ["n1", "n2", "n4"].map(start);
        for command in [&["GET", "lww:early:1"][..], &["SET", "cas:new", "v"], &["DBSIZE"]] {
            waiting[0].wait_for_reply_containing(command, &["LOADING", WAIT, "missing: n3"]);
        }
        let readiness = waiting[0].get("/readyz");
        assert!(readiness.contains(WAIT) && readiness.contains("not ready"), "{readiness}");
        waiting[0].wait_for_report(WAIT);
        assert!(!waiting[0].log().contains("node.ready"));
        drop(waiting);

        verify_settled(&fixture, &NAMES.map(|name| fixture.start(name)));
    }
}

#[test]
#[ignore = "slow"]
fn member_that_is_absent_at_the_migration_catches_up() {
    for version in VERSIONS {
        let fixture = unpack(version);
        let mut nodes = Vec::from(["n1", "n2", "n4"].map(|name| fixture.start(name)));
        verify_and_write(&fixture, &nodes[0]);

        nodes.push(fixture.start("n3"));
        verify_settled(&fixture, &nodes);
    }
}

#[test]
#[ignore = "slow"]
fn cluster_that_has_lost_its_majority_is_migrated_by_recover() {
    for version in VERSIONS {
        let fixture = unpack(version);
        // n2 is alone in its zone, so it has a replica of every partition.
        for name in ["n1", "n3", "n4"] {
            fs::remove_dir_all(fixture.path(&format!("{name}.data"))).unwrap();
        }
        let nodes = NAMES.map(|name| fixture.start(name));
        wait_until("the status recommends recovery", || {
            let status = fixture.run("cluster status --config n2.toml");
            status.stdout.contains("quorate cluster recover n2")
        });

        fixture.run("cluster recover n2 --accept-loss --config n2.toml").expect(0, "");
        verify_settled(&fixture, &nodes);
    }
}
