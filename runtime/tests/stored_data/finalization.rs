//! A start raises an older directory to version 3. The next version waits for every member's disk, and both keep every key.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr};

use bytes::BytesMut;
use quorate_core::types::id::{ClusterId, NodeId};
use quorate_core::wire::{Hello, Names};
use xxhash_rust::xxh3::xxh3_64;

use super::fixture::{Fixture, corrupt};
use crate::scaled::scaled;
use crate::support::{Node, stream, wait_until};

const NAMES: [&str; 4] = ["n1", "n2", "n3", "n4"];
const GUARD: &str = "log/cluster-version-4.new";
const MIGRATION_GUARD: &str = "log/cluster-version-3.new";
const RAISED_MARKER: &str = "log 2, tree 3, cluster 4\n";
const FINALIZED: &str = "the cluster version is 4";

fn raise(node: &Node) {
    node.call_until_ok(&[b"Q.UPGRADE", b"4"]);
    node.wait_for_log("raised the disk version to 4");
}

fn assert_raised(fixture: &Fixture, name: &str) {
    assert_eq!(fs::read_to_string(fixture.path(&format!("{name}.data/FORMAT"))).unwrap(), RAISED_MARKER);
    assert!(fixture.path(&format!("{name}.data/{GUARD}")).is_dir());
}

/// Connects as n1 with a hello that has no versions, as c59d46f does.
fn greet_as_old_member(peer: SocketAddr) {
    let exchange = |hello: Hello, node: &str| {
        let (mut stream, mut answer) = (stream::connect(peer), Vec::new());
        stream.write_all(&hello.encode_with(&Names { node: node.to_owned(), ..Names::default() })).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        stream.read_to_end(&mut answer).unwrap();
        Hello::take(&mut BytesMut::from(&answer[..])).unwrap().unwrap()
    };
    // The answer has the fingerprint of the bootstrap configuration.
    let theirs = exchange(Hello::anonymous(ClusterId(xxh3_64(b"fixture"))), "n9");
    exchange(Hello { from: NodeId(1), to: theirs.from, ..theirs }, "n1");
}

#[test]
#[ignore = "slow"]
fn cluster_finalizes_only_with_every_disk_and_keeps_every_key_across_two_restarts() {
    let fixture = Fixture::unpack("c59d46f", "cluster");
    let start = || NAMES.map(|name| fixture.start(name));
    start()[..3].iter().for_each(raise);

    // The new connections announce the three raised disks.
    let mut nodes = start();
    fixture.verify(&nodes[0]);
    nodes[0].wait_for_log("a new leader started");
    nodes[0].call_until_ok(&[b"SET", b"cas:new", b"v"]);
    assert!(nodes.iter().all(|node| !node.log().contains(FINALIZED)));
    assert!(!fixture.path(&format!("n4.data/{GUARD}")).exists());
    raise(&nodes[3]);
    nodes[3].stop();
    nodes[3] = fixture.start("n4");
    nodes[..3].iter().for_each(|node| node.wait_for_log(FINALIZED));

    for flushed in 0..2 {
        nodes[flushed].stop();
        drop(nodes);
        nodes = start();
        fixture.verify(&nodes[flushed]);
        assert_eq!(nodes[3].call_until_ok(&[b"GET", b"cas:new"]).text(), "v");
        assert!(nodes.iter().all(|node| !node.log().contains("disk.corrupt")));
        NAMES.into_iter().for_each(|name| assert_raised(&fixture, name));
    }
    nodes[1].wait_for_log("node.ready");
    greet_as_old_member(fixture.addresses("n2").peer);
    nodes[1].wait_for_log("runs release 0.1.0, which has no rolling upgrade; stop all nodes");
}

/// Starts the node with a fault in the calls that change paths which begin with `path`.
fn start_with_fault(fixture: &Fixture, path: &str, fault: &str) -> Node {
    let mut command = fixture.command("serve --config n1.toml");
    command.env("SHIM_FAULT", fault).env("SHIM_FAULT_FILE", fixture.path("fault"));
    command.env("SHIM_FAULT_DIR", fixture.path("n1.data").join(path));
    fixture.spawn("n1", command)
}

/// Returns the steps of a raise: it creates the guard, then creates, writes (three times), syncs and renames the marker's
/// copy, and then the marker.
fn steps(guard: &str) -> impl Iterator<Item = (&str, usize)> {
    [(guard, 1)].into_iter().chain((1..=10).step_by(scaled(10, 1)).map(|step| ("FORMAT", step)))
}

fn assert_migrated(fixture: &Fixture, node: &Node) {
    fixture.verify(node);
    assert_eq!(fs::read_to_string(fixture.path("n1.data/FORMAT")).unwrap(), "log 2, tree 3, cluster 3\n");
    assert!(fixture.path("n1.data").join(MIGRATION_GUARD).is_dir());
}

#[test]
fn migration_is_finished_after_a_crash_at_any_step() {
    for (path, step) in steps(MIGRATION_GUARD) {
        let fixture = Fixture::unpack("8616ce8", "single");
        assert_eq!(start_with_fault(&fixture, path, &format!("kill {step}")).wait_for_exit(), None);
        assert_migrated(&fixture, &fixture.start("n1"));
    }
}

#[test]
fn migration_waits_for_disk_space() {
    let fixture = Fixture::unpack("8616ce8", "single");
    let node = start_with_fault(&fixture, MIGRATION_GUARD, "full 1");
    node.wait_for_log("this node cannot start until its disk has free space");
    fs::remove_file(fixture.path("fault")).unwrap();
    assert_migrated(&fixture, &node);
}

#[test]
fn crash_at_any_step_of_the_raise_leaves_one_version_or_the_other() {
    for (path, step) in steps(GUARD) {
        let fixture = Fixture::unpack("c465294b", "single");
        let mut node = start_with_fault(&fixture, path, &format!("kill {step}"));
        node.wait_for_log("node.ready");
        let mut client = node.resp();
        client.send(&["Q.UPGRADE", "4"]);
        node.wait_for_exit();
        let node = fixture.start("n1");
        if path == GUARD {
            raise(&node);
        }
        node.wait_for_log(FINALIZED);
        assert_raised(&fixture, "n1");
        fixture.verify(&node);
    }
}

#[test]
fn raise_waits_for_disk_space_and_survives_the_repair_of_the_tree() {
    let fixture = Fixture::unpack("c465294b", "single");
    let mut node = start_with_fault(&fixture, GUARD, "full 1");
    node.call_until_ok(&[b"Q.UPGRADE", b"4"]);
    node.wait_for_log("cannot raise the disk version to 4");
    fixture.verify(&node);
    assert!(!node.log().contains(FINALIZED));
    fs::remove_file(fixture.path("fault")).unwrap();
    node.wait_for_log(FINALIZED);
    node.stop();

    corrupt(&fixture.path("n1.data/tree/current"), 10);
    // Some backup tools drop empty directories.
    fs::remove_dir(fixture.path("n1.data").join(GUARD)).unwrap();
    let node = fixture.start("n1");
    node.wait_for_log("node.ready");
    assert!(node.log().contains("disk.corrupt"), "{}", node.log());
    assert_raised(&fixture, "n1");
}

#[test]
fn member_may_change_its_address_during_the_migration() {
    let fixture = Fixture::unpack("c59d46f", "cluster");
    let seeds = ["n1", "n2", "n3"].map(|name| fixture.start(name));
    let _node =
        fixture.spawn("n4", fixture.command("serve --config n4.toml --set listen.advertise_client=127.0.0.1:9"));
    seeds[0].wait_for_log("node.ready");
    wait_until("n1 knows the address", || seeds[0].get("/v1/status").contains("\"127.0.0.1:9\""));
}
