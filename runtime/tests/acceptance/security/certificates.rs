//! Each port refuses a missing or unsuitable certificate and names the cause.

use std::io::{Read, Write};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::BytesMut;
use quorate_core::types::id::{ClusterId, NodeId};
use quorate_core::wire::{Hello, Names};
use quorate_server::tls::{Issued, Role};

use super::users::{ALL_KEYS, certificate_user};
use super::{members, start_all};
use crate::support::client::assert_refused;
use crate::support::pki::{Ca, YEAR, info, install};
use crate::support::{Addresses, CLUSTER_NAME, Client, Node, wait_until};

fn expired(ca: &Ca, role: Role, name: &str) -> Issued {
    let issued = ca.issue_for(CLUSTER_NAME, role, name, Duration::ZERO);
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() as i64;
    wait_until("the certificate has expired", || now() > info(&issued.certificate).expires_at);
    issued
}

/// Sends `hello` to the peer port. Returns the node's hello, and whether the node then accepted the connection.
fn greet(client: &Client, node: &Node, hello: Hello) -> (Hello, bool) {
    let names = Names { cluster: CLUSTER_NAME.to_owned(), node: "n1".to_owned(), applicant: String::new() };
    let mut socket = client.connect(node.addresses.peer).unwrap();
    // Field 5 of the offer announces cluster version 4. An empty handshake step has no proof and no refusal.
    socket.write_all(&[&hello.encode_with_extension(&names, vec![5 << 3, 4])[..], &[0, 0]].concat()).unwrap();
    let (mut buffer, mut byte, mut step) = (BytesMut::new(), [0], [0; 2]);
    loop {
        socket.read_exact(&mut byte).expect("the node sends a hello");
        buffer.extend(byte);
        if let Some(answer) = Hello::take(&mut buffer).unwrap() {
            return (answer, socket.read_exact(&mut step).is_ok() && step == [0, 0]);
        }
    }
}

#[test]
fn client_ports_refuse_unsuitable_certificates() {
    let (ca, other_ca, [mut node]) = (Ca::new(), Ca::new(), members());
    ca.secure(&mut node);
    node.set_file("auth.users_file", &certificate_user("app", ALL_KEYS));
    node.start();
    let addresses = &node.addresses;
    ca.user("app").assert_served(addresses);
    assert_eq!(node.metric("quorate_auth_refused_connections_total"), 0.0);
    for (client, cause) in [
        (Client::default(), "port of n1 requires TLS"),
        (ca.anonymous(), "Authentication required"),
        (ca.user("stranger"), "no user with certificate = true for quorate://shop/user/stranger"),
        (ca.presenting(&ca.issue_for("bank", Role::User, "app", YEAR)), "bank/user/app is for another cluster"),
        (ca.presenting(&ca.issue(Role::Node, "app")), "node/app has the wrong role"),
    ] {
        client.assert_refused(addresses, cause);
    }
    for (client, cause) in [
        (ca.presenting(&other_ca.issue(Role::User, "app")), "does not trust the CA"),
        (ca.presenting(&expired(&ca, Role::User, "app")), "certificate expired"),
        (other_ca.user("app"), "the other side's certificate is not signed by a trusted CA"),
    ] {
        for address in [addresses.client, addresses.admin, addresses.grpc] {
            assert_refused(client.read_after_handshake(address), cause);
        }
    }
    node.wait_for_log("certificate is not signed by a trusted CA");
    node.wait_for_log("certificate has expired");
    wait_until("the refusals are counted", || node.metric("quorate_auth_refused_connections_total") >= 18.0);
    ca.user("app").assert_served(addresses);
}

#[test]
fn peer_port_refuses_unsuitable_certificates() {
    let (ca, mut nodes) = (Ca::new(), members::<2>());
    nodes.iter_mut().for_each(|node| drop(ca.secure(node)));
    start_all(&mut nodes);
    let [n1, n2] = &mut nodes;
    n1.stop();
    for (client, reply, logged) in [
        (ca.anonymous(), "requires a certificate", "presented no certificate"),
        (ca.presenting(&Ca::new().issue(Role::Node, "n1")), "does not trust the CA", "not signed by a trusted CA"),
        (ca.presenting(&expired(&ca, Role::Node, "n1")), "certificate expired", "certificate has expired"),
    ] {
        assert_refused(client.read_after_handshake(n2.addresses.peer), reply);
        n2.wait_for_log(logged);
    }
    // A node answers any hello with its own, from which that of n1 follows.
    let genuine = ca.presenting(&ca.issue(Role::Node, "n1"));
    let (answer, _) = greet(&genuine, n2, Hello::anonymous(ClusterId(1)));
    let hello = Hello { from: NodeId(1), to: NodeId(2), ..answer };
    for (client, cause) in [
        (Client::default(), "the peer port of n2 requires TLS"),
        (ca.presenting(&ca.issue_for("bank", Role::Node, "n1", YEAR)), "bank/node/n1 is for another cluster"),
        (ca.user("n1"), "user/n1 has the wrong role"),
        (ca.presenting(&ca.issue(Role::Node, "n2")), "node/n2 has the wrong name for node n1"),
        (ca.presenting(&ca.issue(Role::Node, "n9")), "node/n9 has the wrong name for node n1"),
    ] {
        assert!(!greet(&client, n2, hello).1, "accepted although {cause}");
        n2.wait_for_log(cause);
    }
    assert!(greet(&genuine, n2, hello).1);
}

#[test]
fn dialing_node_refuses_a_peer_with_another_ca() {
    let (ca, [mut n1, mut n2]) = (Ca::new(), members());
    ca.secure(&mut n1);
    n1.spawn();
    let mut foreign = n2.substitute();
    Ca::new().secure(&mut foreign);
    foreign.spawn();
    n1.wait_for_log("the other side's certificate is not signed by a trusted CA");
    assert!(!n1.sees("n2"));
    drop(foreign);

    ca.secure(&mut n2);
    n2.start();
    n1.wait_until_healthy();
}

#[test]
fn expired_ca_in_the_bundle_admits_neither_clients_nor_peers() {
    let (ca, old, mut nodes) = (Ca::new(), Ca::valid_for(Duration::ZERO), members::<2>());
    // Wait until the second in which the CA was created has passed.
    expired(&old, Role::User, "app");
    for node in &mut nodes {
        ca.secure(node);
        node.set_file("tls.ca_file", &format!("{}{}", ca.certificate, old.certificate));
        node.set_file("auth.users_file", &certificate_user("app", ALL_KEYS));
    }
    start_all(&mut nodes);
    let ([n1, n2], cause) = (&mut nodes, "was issued under a CA in tls.ca_file that has expired");
    ca.user("app").assert_served(&n2.addresses);
    ca.presenting(&old.issue(Role::User, "app")).assert_refused(&n2.addresses, cause);
    n1.stop();
    let [genuine, outdated] = [&ca, &old].map(|issuer| ca.presenting(&issuer.issue(Role::Node, "n1")));
    let hello = Hello { from: NodeId(1), to: NodeId(2), ..greet(&genuine, n2, Hello::anonymous(ClusterId(1))).0 };
    assert!(!greet(&outdated, n2, hello).1);
    n2.wait_for_log(&format!("node/n1 {cause}"));
}

#[test]
fn tls_to_a_node_without_it_is_explained() {
    let [mut node] = members();
    node.start();
    let Addresses { client, admin, grpc, peer } = node.addresses;
    for address in [client, admin, grpc, peer] {
        let error = Ca::new().anonymous().read_after_handshake(address).unwrap_err();
        assert!(error.contains("does not speak TLS") || error.contains("is TLS enabled there?"), "{address}: {error}");
    }
    node.wait_for_log("the peer uses TLS, which is not enabled on this node");
    Client::default().assert_served(&node.addresses);
}

#[test]
fn node_does_not_start_with_an_unsuitable_certificate() {
    let (ca, [mut node]) = (Ca::new(), members());
    let own = ca.secure(&mut node);
    for (issued, cause) in [
        (ca.issue(Role::Node, "n2"), "is for quorate://shop/node/n2, but this node is quorate://shop/node/n1"),
        (ca.issue_for("bank", Role::Node, "n1", YEAR), "is for quorate://bank/node/n1, but this node is"),
        (ca.issue(Role::User, "n1"), "is for quorate://shop/user/n1, but this node is"),
        (Ca::new().issue(Role::Node, "n1"), "is not signed by a trusted CA"),
        (expired(&ca, Role::Node, "n1"), "has expired"),
    ] {
        install(&mut node, &issued);
        node.spawn();
        assert_eq!(node.wait_for_exit(), Some(2));
        assert!(node.log().contains(cause), "{cause}");
    }
    install(&mut node, &own);
    node.start();
}
