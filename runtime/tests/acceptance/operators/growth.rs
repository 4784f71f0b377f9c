//! Tests that a cluster which began with fewer than three members gets three replicas.

use super::{configure, start, start_with, wipe};
use crate::support::{Cluster, Reply};

fn keys() -> impl Iterator<Item = String> {
    ["", "lin:", "cas:"].into_iter().flat_map(|prefix| (0..40).map(move |number| format!("{prefix}{number}")))
}

fn run(cluster: &Cluster, at: usize, command: &str) {
    let (code, output) = cluster[at].cluster_command(&format!("{command} --within 60s"));
    assert_eq!(code, 0, "{output}");
}

fn replica_counts(cluster: &Cluster) -> Vec<u64> {
    let status = cluster[0].json("/v1/status");
    let keyspaces = status["keyspaces"].as_array().unwrap().iter();
    let mut counts: Vec<u64> = keyspaces.map(|keyspace| keyspace["n"].as_u64().unwrap()).collect();
    counts.dedup();
    counts
}

fn grow_and_lose_each_disk(initial: usize) {
    let mut cluster = start(initial);
    keys().for_each(|key| cluster[0].wait_for_reply(&["SET", &key, &key], &Reply::ok()));
    for size in initial + 1..=3 {
        cluster.join(&format!("n{size}"), 0);
        run(&cluster, 0, &format!("add n{size}"));
        assert_eq!(replica_counts(&cluster), [size as u64]);
    }

    for (lost, survivor) in [(2, 0), (1, 2), (0, 1)] {
        // A lost disk must not take the majority of the voters with it.
        cluster.wait_for_status("any member may fail", |_, output| output.contains("any one member may fail"));
        wipe(&mut cluster[lost]);
        keys().for_each(|key| cluster[survivor].wait_for_reply(&["GET", &key], &Reply::bulk(&key)));
        if lost > 0 {
            cluster[lost].spawn();
            run(&cluster, survivor, &format!("replace {}", cluster[lost].name));
        }
    }
}

#[test]
fn cluster_grown_from_one_member_survives_the_loss_of_each_disk() {
    grow_and_lose_each_disk(1);
}

#[test]
fn cluster_grown_from_two_members_survives_the_loss_of_each_disk() {
    grow_and_lose_each_disk(2);
}

#[test]
fn add_refuses_to_spread_single_copies_until_a_count_is_named() {
    let mut cluster = start_with(configure(1).set("cluster.rf", 1));
    cluster.join("n2", 0);
    let (code, output) = cluster[0].cluster_command("add n2 --within 60s");
    assert!(code == 2 && output.contains("keyspace replicas --all --n 1"), "{code}: {output}");

    run(&cluster, 0, "keyspace replicas --all --n 1");
    run(&cluster, 0, "add n2");
    assert_eq!(replica_counts(&cluster), [1]);
}

#[test]
fn cluster_grows_once_its_file_no_longer_names_a_count() {
    let mut cluster = start_with(configure(1).set("cluster.rf", 1));
    cluster[0].kill();
    cluster[0].unset("cluster.rf");
    cluster[0].restart();
    cluster.join("n2", 0);
    run(&cluster, 0, "add n2");
    assert_eq!(replica_counts(&cluster), [2]);
}
