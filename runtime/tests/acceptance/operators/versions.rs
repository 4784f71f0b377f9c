//! Tests of the cluster version in clusters that this build bootstraps.

use std::fs;
use std::io::{Read, Write};

use quorate_core::types::id::ClusterId;
use quorate_core::wire::{Hello, Names};
use xxhash_rust::xxh3::xxh3_64;

use super::{configure, start, start_with};
use crate::support::{CLUSTER_NAME, Node, stream, wait_until};

#[test]
fn new_cluster_finalizes_by_itself_and_gives_an_older_release_no_invitation() {
    let cluster = start(3);
    cluster.iter().for_each(Node::wait_until_finalized);
    let epochs = cluster[0].get("/v1/epochs");
    assert!(epochs.contains("the cluster version is 4") && !epochs.contains("the cluster version is 3"), "{epochs}");

    let names = Names { cluster: CLUSTER_NAME.to_owned(), node: "n4".to_owned(), applicant: String::new() };
    let (mut stream, mut answer) = (stream::connect(cluster[0].addresses.peer), Vec::new());
    stream.write_all(&Hello::anonymous(ClusterId(xxh3_64(CLUSTER_NAME.as_bytes()))).encode_with(&names)).unwrap();
    stream.read_to_end(&mut answer).unwrap();
    assert!(!String::from_utf8_lossy(&answer).contains("members"));
    cluster[0].wait_for_log("runs release 0.1.0, which has no rolling upgrade; stop all nodes");
}

#[test]
fn joining_node_raises_its_disk_version_in_a_cluster_with_the_memory_engine() {
    let mut cluster = start_with(configure(1).set("storage.engine", "memory"));
    cluster[0].wait_until_finalized();
    cluster.join("n2", 0);
    let (code, output) = cluster[0].cluster_command("add n2 --within 60s");
    assert_eq!(code, 0, "{output}");
    cluster[1].wait_until_finalized();
    assert_eq!(fs::read_to_string(cluster[1].path("data/FORMAT")).unwrap(), "log 2, tree 3, cluster 4\n");
}

#[test]
fn version_max_of_2_holds_a_new_cluster_at_3_with_a_warning() {
    let cluster = start_with(configure(1).set("cluster.version_max", 2));
    wait_until("the cluster version is 3", || cluster[0].metric("quorate_cluster_version") == 3.0);
    cluster[0].wait_for_log("cluster.version_max = 2 acts as 3");
    let (code, output) = cluster[0].cluster_command("upgrade");
    assert!(code == 75 && output.contains("n1"), "{output}");
    assert_eq!(cluster[0].metric("quorate_disk_version"), 3.0);
}
