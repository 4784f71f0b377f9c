//! Which nodes may join a cluster or take a member's place.

use std::time::Duration;

use quorate_server::tls::Role;

use super::users::{ALL_KEYS, PASSWORD, certificate_user};
use super::{members, start_all};
use crate::support::client::assert_refused;
use crate::support::pki::Ca;
use crate::support::{Client, Node, Protocol, wait_until};

const SECRET: &str = "the cluster secret";
const REPLACE_AFTER: Duration = Duration::from_secs(1);

fn read(client: &Client, node: &Node) -> Result<String, String> {
    client.open(Protocol::Resp, &node.addresses)?.get("k")
}

/// Starts `candidate`, which claims to be n3, and checks that `member` refuses it.
fn assert_kept_out(member: &Node, mut candidate: Node, secret: Option<&str>) {
    if let Some(secret) = secret {
        candidate.set_file("cluster.secret_file", secret);
        // Otherwise the candidate could be the side that refuses.
        candidate.set("cluster.peer_auth", "optional");
    }
    candidate.spawn();
    let cause = if secret.is_some() { "n3 has a different cluster secret" } else { "n3 has no cluster secret" };
    candidate.wait_for_log(&format!("refused by the peer: {cause}"));
    member.wait_for_log(cause);
    // Give a wrongly accepted candidate the time to be admitted.
    std::thread::sleep(REPLACE_AFTER);
    assert!(!member.sees("n3") && candidate.page("/readyz").is_none());
    let error = read(&Client::default(), &candidate).unwrap_err();
    assert!(error.starts_with("LOADING") || error.starts_with("CLUSTERDOWN"), "{error}");
}

/// Runs `Q.ADMIT` on `member` until it succeeds, and waits until `candidate` serves the key.
fn admit(client: &Client, member: &Node, candidate: &Node) {
    let mut resp = client.resp(&member.addresses).unwrap();
    wait_until("the node is admitted", || {
        candidate.page("/readyz").is_some() || {
            // This fails until the join request has arrived, and while another change is in progress.
            let _ = resp.try_run(&format!("Q.ADMIT {}", candidate.name));
            false
        }
    });
    wait_until("the new member serves the key", || read(client, candidate).as_deref() == Ok("v"));
}

#[test]
fn only_a_node_with_the_secret_replaces_a_stopped_member() {
    let mut nodes = members::<3>();
    for node in &mut nodes {
        node.set_file("cluster.secret_file", SECRET);
        node.set("cluster.replace_after", REPLACE_AFTER.as_secs().to_string() + "s");
    }
    start_all(&mut nodes);
    Client::default().assert_served(&nodes[0].addresses);
    let [n1, _, n3] = &mut nodes;
    n3.stop();
    wait_until("n3 is down", || !n1.sees("n3"));
    for secret in [None, Some("another secret")] {
        assert_kept_out(n1, Node::joining("n3", n1), secret);
        assert_kept_out(n1, n3.substitute(), secret);
    }

    for secret in [None, Some("another secret")] {
        // A node that bootstraps presents itself as a member, and does not ask to join.
        let mut candidate = n3.substitute();
        candidate.set("cluster.bootstrap", true);
        assert_kept_out(n1, candidate, secret);
    }

    let mut successor = Node::joining("n3", n1);
    successor.set_file("cluster.secret_file", SECRET);
    successor.spawn();
    wait_until("the successor serves the key", || read(&Client::default(), &successor).as_deref() == Ok("v"));
}

#[test]
fn optional_peer_auth_accepts_and_names_a_member_with_another_secret() {
    let mut nodes = members::<2>();
    for (node, secret) in nodes.iter_mut().zip([SECRET, "another secret"]) {
        node.set_file("cluster.secret_file", secret);
        node.set("cluster.peer_auth", "optional");
    }
    start_all(&mut nodes);
    let [n1, n2] = &mut nodes;
    Client::default().assert_served(&n1.addresses);
    n1.wait_for_report("authentication: n2 has a different cluster secret");
    n2.wait_for_report("authentication: n1 has a different cluster secret");

    n1.set("cluster.peer_auth", "require");
    n1.reload();
    n1.wait_for_report("no connection with n2: n2 has a different cluster secret");
}

#[test]
fn node_without_a_password_cannot_join_a_cluster_that_has_one() {
    let [mut member] = members();
    member.set_file("auth.password_file", PASSWORD);
    member.start();
    let client = Client::default().with_login("default", PASSWORD);
    client.assert_served(&member.addresses);

    let mut candidate = Node::joining("n2", &member);
    candidate.spawn();
    for node in [&member, &candidate] {
        node.wait_for_log("n2 would serve clients without authentication");
    }
    assert_refused(client.resp(&member.addresses).unwrap().try_run("Q.ADMIT n2"), "no node named 'n2' is waiting");
    drop(candidate);

    let mut candidate = Node::joining("n2", &member);
    candidate.set_file("auth.password_file", PASSWORD);
    candidate.spawn();
    admit(&client, &member, &candidate);
}

#[test]
fn two_nodes_join_over_tls_and_a_denied_one_does_not() {
    let (ca, [mut member]) = (Ca::new(), members());
    let spawn = |node: &mut Node| {
        ca.secure(node);
        node.set_file("auth.users_file", &certificate_user("admin", &format!("{ALL_KEYS}\nadmin = true")));
        node.set_file("tls.deny_file", "node/n9");
        node.spawn();
    };
    spawn(&mut member);
    member.wait_until_healthy();
    let client = ca.presenting(&ca.issue(Role::User, "admin"));
    client.assert_served(&member.addresses);

    let mut denied = Node::joining("n9", &member);
    spawn(&mut denied);
    denied.wait_for_log("refused by the peer: the certificate of quorate://shop/node/n9 is on the deny list");
    drop(denied);

    let joined = ["n2", "n3"].map(|name| {
        let mut node = Node::joining(name, &member);
        spawn(&mut node);
        admit(&client, &member, &node);
        node
    });
    wait_until("the new members are connected to each other", || joined[0].sees("n3") && joined[1].sees("n2"));
}
