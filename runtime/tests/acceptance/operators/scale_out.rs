//! Tests of adding multiple nodes: each gets a unique ID, in whatever order they are started and added.

use super::start;
use crate::support::{Cluster, wait_until};

fn ids(cluster: &Cluster) -> Vec<u64> {
    let report = cluster[0].json("/v1/members");
    report["members"].as_array().unwrap().iter().map(|member| member["id"].as_u64().unwrap()).collect()
}

fn add(cluster: &Cluster, name: &str) {
    // If different seeds offered the same ID to two nodes, each node is visible to only some members.
    let sees_join_request = |at: usize| cluster[at].get("/v1/members").contains(&format!("\"{name}\""));
    wait_until("the node has requested to join", || (0..3).any(sees_join_request));
    let (code, output) = cluster[0].cluster_command(&format!("add {name} --within 60s"));
    assert_eq!(code, 0, "{output}");
}

#[test]
fn nodes_added_one_after_another_all_join() {
    let mut cluster = start(3);
    for name in ["n4", "n5", "n6"] {
        cluster.join(name, 0);
        add(&cluster, name);
    }
    wait_until("all nodes are members", || ids(&cluster) == [1, 2, 3, 4, 5, 6]);
}

#[test]
fn add_fails_while_the_new_member_cannot_get_its_share() {
    let mut cluster = start(3);
    wait_until("rebalancing is paused", || cluster[0].cluster_command("rebalance pause").0 == 0);
    cluster.join("n4", 0);
    let (code, output) = cluster[0].cluster_command("add n4 --within 60s");
    assert!(code == 75 && output.contains("lacks its share") && output.contains("paused"), "{output}");
}

#[test]
fn nodes_started_together_all_join() {
    let mut cluster = start(3);

    for (name, seed) in ["n4", "n5", "n6"].into_iter().zip([0, 0, 1]) {
        cluster.join(name, seed);
    }
    ["n5", "n4", "n6"].into_iter().for_each(|name| add(&cluster, name));
    wait_until("all nodes are members", || ids(&cluster).len() == 6);
}

#[test]
fn node_that_was_stopped_while_another_took_its_id_joins_with_a_new_one() {
    let mut cluster = start(3);
    let late = cluster.join("late", 0);
    cluster.wait_for_status("the node has requested to join", |_, output| output.contains("quorate cluster add late"));
    cluster[late].kill();
    cluster.join("early", 0);
    add(&cluster, "early");
    cluster[late].spawn();
    add(&cluster, "late");
    wait_until("both nodes are members", || ids(&cluster).len() == 5);
}
