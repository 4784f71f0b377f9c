//! Tests of adding multiple nodes: each gets a unique ID, in whatever order they are started and added.

use serde_json::Value;

use super::harness::{ProcessCluster, quorate, wait_until};

fn ids(machines: &ProcessCluster) -> Vec<u64> {
    let report: Value = serde_json::from_str(&machines.http_get(0, "/v1/members")).unwrap();
    report["members"].as_array().unwrap().iter().map(|member| member["id"].as_u64().unwrap()).collect()
}

fn add(machines: &ProcessCluster, name: &str) {
    // If different seeds offered the same ID to two nodes, each node is visible to only some members.
    let sees_join_request = |at| machines.http_get(at, "/v1/members").contains(&format!("\"{name}\""));
    wait_until("the node has requested to join", || (0..3).any(sees_join_request));
    let arguments = ["cluster", "add", name, "--within", "60s", "--admin", &machines.admins[0]];
    let (code, output) = quorate(machines.folder.path(), &arguments);
    assert_eq!(code, 0, "{output}");
}

#[test]
fn nodes_added_one_after_another_all_join() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3"]);
    let seed = machines.peer_address(0);
    for name in ["n4", "n5", "n6"] {
        machines.join(name, &seed);
        add(&machines, name);
    }
    wait_until("all nodes are members", || ids(&machines) == [1, 2, 3, 4, 5, 6]);
}

#[test]
fn nodes_started_together_all_join() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3"]);
    let seeds = [0, 0, 1].map(|at| machines.peer_address(at));
    for (name, seed) in ["n4", "n5", "n6"].into_iter().zip(&seeds) {
        machines.join(name, seed);
    }
    ["n5", "n4", "n6"].into_iter().for_each(|name| add(&machines, name));
    wait_until("all nodes are members", || ids(&machines).len() == 6);
}

#[test]
fn node_that_was_stopped_while_another_took_its_id_joins_with_a_new_one() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3"]);
    let seed = machines.peer_address(0);
    let late = machines.join("late", &seed);
    machines.wait_for_status("the node has requested to join", |_, output| output.contains("quorate cluster add late"));
    machines.kill(late);
    machines.join("early", &seed);
    add(&machines, "early");
    machines.restart(late);
    add(&machines, "late");
    wait_until("both nodes are members", || ids(&machines).len() == 5);
}
