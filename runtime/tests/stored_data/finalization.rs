//! Directories of c59d46f keep cluster version 1 until every member's disk version is raised, and every key afterwards.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr};

use bytes::BytesMut;
use quorate_core::types::id::{ClusterId, NodeId};
use quorate_core::wire::{Hello, Names};
use xxhash_rust::xxh3::xxh3_64;

use super::fixture::{Fixture, corrupt};
use crate::scaled::scaled;
use crate::support::{Node, stream};

const NAMES: [&str; 4] = ["n1", "n2", "n3", "n4"];
const GUARD: &str = "log/cluster-version-2.new";
const RAISED_MARKER: &str = "log 2, tree 3, cluster 2\n";
const FINALIZED: &str = "the cluster version is 2";

fn raise(node: &Node) {
    node.call_until_ok(&[b"Q.UPGRADE", b"2"]);
    node.wait_for_log("raised the disk version to 2");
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
    nodes[1].wait_for_log("n1 runs a release that supports only cluster version 1");
}

/// Starts the node with a fault in the calls that change paths which begin with `path`.
fn start_with_fault(fixture: &Fixture, path: &str, fault: &str) -> Node {
    // The first start writes the marker of version 1.
    fixture.start("n1").wait_for_log("\"serving\"");
    let mut command = fixture.command("serve --config n1.toml");
    command.env("SHIM_FAULT", fault).env("SHIM_FAULT_FILE", fixture.path("fault"));
    command.env("SHIM_FAULT_DIR", fixture.path("n1.data").join(path));
    let node = fixture.spawn("n1", command);
    node.wait_for_log("node.ready");
    node
}

#[test]
fn crash_at_any_step_of_the_raise_leaves_one_version_or_the_other() {
    // The steps create the guard, then create, write (three times), sync and rename the marker's copy, and then the marker.
    for (path, step) in [(GUARD, 1)].into_iter().chain((1..=10).step_by(scaled(10, 1)).map(|step| ("FORMAT", step))) {
        let fixture = Fixture::unpack("c59d46f", "single");
        let mut node = start_with_fault(&fixture, path, &format!("kill {step}"));
        let mut client = node.resp();
        client.send(&["Q.UPGRADE", "2"]);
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
    let fixture = Fixture::unpack("c59d46f", "single");
    let mut node = start_with_fault(&fixture, GUARD, "full 1");
    node.call_until_ok(&[b"Q.UPGRADE", b"2"]);
    node.wait_for_log("cannot raise the disk version to 2");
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
fn member_with_a_new_address_asks_for_the_upgrade() {
    let fixture = Fixture::unpack("c59d46f", "cluster");
    let _seeds = ["n1", "n2", "n3"].map(|name| fixture.start(name));
    let node = fixture.spawn("n4", fixture.command("serve --config n4.toml --set listen.advertise_client=127.0.0.1:9"));
    node.wait_for_log("to 127.0.0.1:9. A member can announce a new address only after quorate cluster upgrade");
}
