//! Tests of removing members: what the removed node learns, what a blocked removal says, and shrinking after a loss.

use std::net::TcpStream;

use super::start;
use crate::support::{Cluster, Reply, wait_until};

fn wait_until_it_knows(cluster: &Cluster, at: usize) {
    wait_until("the node has learned of its removal", || {
        let response = cluster[at].monitor.request(cluster[at].addresses.admin, "GET /readyz", &[], b"");
        response.is_ok_and(|it| it.status == 503 && it.text().contains("it was removed from the cluster"))
    });
    assert!(cluster[at].ask("GET k").starts_with("-CLUSTERDOWN"));
}

#[test]
fn removed_node_learns_of_its_removal_and_disconnects() {
    let mut cluster = start(5);
    // The first member dials all others, and the last one dials none.
    for (at, name) in [(0, "n1"), (4, "n5")] {
        let peer = cluster[at].addresses.peer;
        let (code, output) = cluster[1].cluster_command(&format!("remove {name} --within 60s"));
        assert_eq!(code, 0, "{output}");
        for _ in 0..2 {
            wait_until_it_knows(&cluster, at);
            wait_until("it has closed its peer port", || TcpStream::connect(peer).is_err());
            cluster[at].kill();
            cluster[at].spawn();
        }
    }
}

#[test]
fn leaving_node_refuses_clients_before_it_is_removed() {
    let mut cluster = start(4);
    // A leaving node proposes its removal only once per request timeout.
    cluster[3].kill();
    cluster[3].spawn_with(&["timeouts.request=60s"]);
    cluster[3].wait_for_reply(&["SET", "k", "v"], &Reply::ok());
    wait_until("it has handed over", || {
        cluster[0].cluster_command("remove n4 --within 1s");
        cluster[3].http("GET /readyz").text().contains("not-draining failed")
    });
    for command in ["GET k", "SET k w", "SET lin:k w", "SET sib:k w", "SET cas:k w"] {
        assert!(cluster[3].ask(command).starts_with("-CLUSTERDOWN"), "{command}");
    }
    assert_eq!(cluster[3].http("GET /v1/kv/k").status, 503);
}

#[test]
fn removal_of_a_dead_member_names_the_obstacle_and_the_member_learns_on_its_return() {
    let mut cluster = start(4);
    cluster[3].kill();
    cluster.wait_for_status("n4 is down", |_, output| output.contains("n4 down"));
    let (code, output) = cluster[0].cluster_command("remove n4 --within 1s");
    assert!(code == 75 && output.contains("quorate cluster remove n4 --lost"), "{output}");
    let (code, output) = cluster[0].cluster_command("remove n4 --lost --within 60s");
    assert_eq!(code, 0, "{output}");
    cluster[3].spawn();
    wait_until_it_knows(&cluster, 3);
}

#[test]
fn members_that_were_removed_together_learn_of_it_although_they_reach_each_other() {
    let mut cluster = start(5);
    for (at, name) in [(3, "n4"), (4, "n5")] {
        cluster[at].kill();
        cluster.wait_for_status("the member is down", |_, output| output.contains(&format!("{name} down")));
        let (code, output) = cluster[0].cluster_command(&format!("remove {name} --lost --within 60s"));
        assert_eq!(code, 0, "{output}");
    }
    cluster[3].spawn();
    cluster[4].spawn();
    wait_until_it_knows(&cluster, 3);
    wait_until_it_knows(&cluster, 4);
}

#[test]
fn cluster_shrinks_to_its_survivors_by_following_the_advice() {
    let mut cluster = start(5);
    let keys: Vec<String> =
        (0..16).flat_map(|at| ["", "lin:", "sib:", "cas:"].map(|prefix| format!("{prefix}k{at}"))).collect();
    for key in &keys {
        wait_until("the key is written", || cluster[0].ask(&format!("SET {key} v")) == "OK");
    }
    let (code, output) = cluster[0].cluster_command("repair");
    assert_eq!(code, 0, "{output}");
    cluster[3].kill();
    cluster[4].kill();
    for name in ["n4", "n5"] {
        wait_until("the member is declared lost", || {
            cluster[0].cluster_command(&format!("remove {name} --lost --within 1s"));
            cluster.status().1.contains(&format!("{name} is being removed as lost"))
        });
    }
    cluster.wait_for_status("recovery is advised", |_, output| output.contains("is left: quorate cluster recover n1"));
    let (code, output) = cluster[0].cluster_command("recover n1 --accept-loss --within 90s");
    assert_eq!(code, 0, "{output}");
    cluster.wait_for_status("three members are left", |_, output| {
        output.starts_with("OK") && output.contains("all 3 members")
    });
    for (key, at) in keys.iter().zip((0..3).cycle()) {
        assert_eq!(cluster[at].client_command(&format!("get {key}")), (0, "v".to_owned()), "{key}");
    }
}
