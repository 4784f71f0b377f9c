//! Tests of removing members: what the removed node learns, what a blocked removal says, and shrinking after a loss.

use std::net::TcpStream;

use super::harness::{ProcessCluster, quorate, wait_until};

fn wait_until_it_knows(machines: &ProcessCluster, at: usize) {
    wait_until("the node has learned of its removal", || {
        TcpStream::connect(&machines.admins[at]).is_ok() && {
            let response = machines.request(at, "GET", "/readyz");
            response.status == 503 && response.text().contains("it was removed from the cluster")
        }
    });
    assert!(machines.send_command(at, "GET k").starts_with("-CLUSTERDOWN"));
}

#[test]
fn removed_node_learns_of_its_removal_and_disconnects() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3", "n4", "n5"]);
    // The first member dials all others, and the last one dials none.
    for (at, name) in [(0, "n1"), (4, "n5")] {
        let peer = machines.peer_address_of(name);
        let (code, output) = machines.run_cluster_command(1, &format!("remove {name} --within 60s"));
        assert_eq!(code, 0, "{output}");
        for _ in 0..2 {
            wait_until_it_knows(&machines, at);
            wait_until("it has closed its peer port", || TcpStream::connect(&peer).is_err());
            machines.kill(at);
            machines.serve_with(at, name, &[]);
        }
    }
}

#[test]
fn leaving_node_refuses_clients_before_it_is_removed() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3", "n4"]);
    // A leaving node proposes its removal only once per request timeout.
    machines.kill(3);
    machines.serve_with(3, "n4", &["--set", "timeouts.request=60s"]);
    wait_until("it serves again", || {
        TcpStream::connect(&machines.clients[3]).is_ok() && machines.send_command(3, "SET k v") == "+OK"
    });
    wait_until("it has handed over", || {
        machines.run_cluster_command(0, "remove n4 --within 1s");
        machines.request(3, "GET", "/readyz").text().contains("not-draining failed")
    });
    for command in ["GET k", "SET k w", "SET lin:k w", "SET sib:k w", "SET cas:k w"] {
        assert!(machines.send_command(3, command).starts_with("-CLUSTERDOWN"), "{command}");
    }
    assert_eq!(machines.request(3, "GET", "/v1/kv/k").status, 503);
}

#[test]
fn removal_of_a_dead_member_names_the_obstacle_and_the_member_learns_on_its_return() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3", "n4"]);
    machines.kill(3);
    machines.wait_for_status("n4 is down", |_, output| output.contains("n4 down"));
    let (code, output) = machines.run_cluster_command(0, "remove n4 --within 1s");
    assert!(code == 75 && output.contains("quorate cluster remove n4 --lost"), "{output}");
    let (code, output) = machines.run_cluster_command(0, "remove n4 --lost --within 60s");
    assert_eq!(code, 0, "{output}");
    machines.serve_with(3, "n4", &[]);
    wait_until_it_knows(&machines, 3);
}

#[test]
fn members_that_were_removed_together_learn_of_it_although_they_reach_each_other() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3", "n4", "n5"]);
    for (at, name) in [(3, "n4"), (4, "n5")] {
        machines.kill(at);
        machines.wait_for_status("the member is down", |_, output| output.contains(&format!("{name} down")));
        let (code, output) = machines.run_cluster_command(0, &format!("remove {name} --lost --within 60s"));
        assert_eq!(code, 0, "{output}");
    }
    machines.serve_with(3, "n4", &[]);
    machines.serve_with(4, "n5", &[]);
    wait_until_it_knows(&machines, 3);
    wait_until_it_knows(&machines, 4);
}

#[test]
fn cluster_shrinks_to_its_survivors_by_following_the_advice() {
    let mut machines = ProcessCluster::start_small(&["n1", "n2", "n3", "n4", "n5"]);
    let folder = machines.folder.path().to_owned();
    let keys: Vec<String> =
        (0..16).flat_map(|at| ["", "lin:", "sib:", "cas:"].map(|prefix| format!("{prefix}k{at}"))).collect();
    for key in &keys {
        wait_until("the key is written", || machines.send_command(0, &format!("SET {key} v")) == "+OK");
    }
    let (code, output) = machines.run_cluster_command(0, "repair");
    assert_eq!(code, 0, "{output}");
    machines.kill(3);
    machines.kill(4);
    for name in ["n4", "n5"] {
        wait_until("the member is declared lost", || {
            machines.run_cluster_command(0, &format!("remove {name} --lost --within 1s"));
            machines.status().1.contains(&format!("{name} is being removed as lost"))
        });
    }
    machines.wait_for_status("recovery is advised", |_, output| output.contains("is left: quorate cluster recover n1"));
    let (code, output) = machines.run_cluster_command(0, "recover n1 --accept-loss --within 90s");
    assert_eq!(code, 0, "{output}");
    machines.wait_for_status("three members are left", |_, output| {
        output.starts_with("OK") && output.contains("all 3 members")
    });
    for (key, at) in keys.iter().zip((0..3).cycle()) {
        assert_eq!(quorate(&folder, &["get", key, "--addr", &machines.clients[at]]), (0, "v".to_owned()), "{key}");
    }
}
