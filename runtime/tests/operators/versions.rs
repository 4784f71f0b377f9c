//! Tests of the cluster version in clusters that this build bootstraps.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::ops::Range;

use quorate_node::types::id::ClusterId;
use quorate_node::wire::{Hello, Names};
use xxhash_rust::xxh3::xxh3_64;

use super::harness::{ProcessCluster, TIMEOUT, wait_until};

pub(crate) fn wait_until_finalized(machines: &ProcessCluster, nodes: Range<usize>) {
    for at in nodes {
        wait_until("the cluster version is 3", || machines.metric(at, "quorate_cluster_version") == 3.0);
        assert_eq!(machines.metric(at, "quorate_disk_version"), 3.0);
    }
}

#[test]
fn new_cluster_finalizes_by_itself_and_gives_an_older_release_no_invitation() {
    let machines = ProcessCluster::start_small(&["n1", "n2", "n3"]);
    wait_until_finalized(&machines, 0..3);
    assert!(machines.http_get(0, "/v1/epochs").contains("the cluster version is 3"));

    let names = Names { cluster: "quorate".to_owned(), node: "n4".to_owned(), applicant: String::new() };
    let (mut stream, mut answer) = (TcpStream::connect(machines.peer_address(0)).unwrap(), Vec::new());
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(&Hello::anonymous(ClusterId(xxh3_64(b"quorate"))).encode_with(&names)).unwrap();
    stream.read_to_end(&mut answer).unwrap();
    assert!(!String::from_utf8_lossy(&answer).contains("members"));
    let note = "refused a joining node: n4 runs a release that supports only cluster version 1";
    machines
        .wait_for_status("the status names the node", |_, output| output.starts_with("OK") && output.contains(note));
}

#[test]
fn joining_node_raises_its_disk_version_in_a_cluster_with_the_memory_engine() {
    let mut machines = ProcessCluster::start_with(&["n1"], |file| {
        format!("storage.engine = 'memory'\n{}", file.replace("partitions = 256", "partitions = 16"))
    });
    wait_until_finalized(&machines, 0..1);
    machines.join("n2", &machines.peer_address(0));
    let (code, output) = machines.run_cluster_command(0, "add n2 --within 60s");
    assert_eq!(code, 0, "{output}");
    wait_until_finalized(&machines, 1..2);
    assert_eq!(fs::read_to_string(machines.folder.path().join("n2.1/FORMAT")).unwrap(), "log 2, tree 3, cluster 3\n");
}

#[test]
fn version_max_holds_a_new_cluster_back() {
    let machines = ProcessCluster::start_with(&["n1"], |file| {
        file.replace("partitions = 256", "partitions = 16\nversion_max = 2")
    });
    wait_until("the cluster version is 2", || machines.metric(0, "quorate_cluster_version") == 2.0);
    let (code, output) = machines.run_cluster_command(0, "upgrade");
    assert!(code == 75 && output.contains("n1"), "{output}");
    assert_eq!(machines.metric(0, "quorate_disk_version"), 2.0);
}
