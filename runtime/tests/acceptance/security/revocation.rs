//! Access that has been withdrawn ends: whatever state the other files are in, and also for requests that have begun.

use std::fs;
use std::io::{Read, Write};
use std::time::Duration;

use quorate_server::tls::Role;

use super::members;
use super::users::{ALL_KEYS, PASSWORD, certificate_user, change_users, password_user};
use crate::support::client::{assert_refused, basic_login};
use crate::support::http::Response;
use crate::support::pki::{Ca, install};
use crate::support::{CLUSTER_NAME, Client, Protocol, http, wait_until};

#[test]
fn emptied_users_file_gives_default_no_rights() {
    let [mut node] = members();
    node.set_file("auth.password_file", PASSWORD);
    node.set_file("auth.users_file", "[[user]]\nname = 'default'\nwrite = ['k']\n");
    node.start();
    let client = Client::default().with_login("default", PASSWORD);
    let mut sessions = Protocol::ALL.map(|protocol| client.open(protocol, &node.addresses).unwrap());
    sessions.iter_mut().for_each(|session| session.put("k", "v").unwrap());
    change_users(&mut node, "");
    for session in &mut sessions {
        assert!(session.get("k").is_err() && session.put("other", "v").is_err(), "{session:?}");
    }
    client.assert_refused(&node.addresses, "WRONGPASS");
    node.wait_for_report("the user default has lost its entry");
    node.stop();
    node.spawn();
    assert_ne!(node.wait_for_exit(), Some(0));
    let log = node.log();
    let (_, advice) = log.split_once("restore the entry, or delete ").expect("the node refuses to start");
    std::fs::remove_file(node.path(advice.split(' ').next().unwrap())).unwrap();
    node.start();
    client.open(Protocol::ALL[0], &node.addresses).unwrap().put("other", "v").unwrap();
}

#[test]
fn configuration_that_has_lost_its_keys_weakens_neither_tls_nor_peer_authentication() {
    let (ca, [mut node]) = (Ca::new(), members());
    ca.secure(&mut node);
    node.set_file("cluster.secret_file", "the cluster secret");
    node.set("cluster.peer_auth", "require");
    node.start();
    for key in
        ["tls.cert_file", "tls.key_file", "tls.ca_file", "tls.deny_file", "cluster.secret_file", "cluster.peer_auth"]
    {
        node.unset(key);
    }
    node.reload();
    node.wait_for_log("no changes in the keys that can be reloaded");
    node.wait_for_log("these changes need a restart");
    Client::default().assert_refused(&node.addresses, "requires TLS");
    node.set("tls.mode", "off");
    node.reload();
    node.wait_for_log("loaded the TLS configuration");
    Client::default().assert_served(&node.addresses);
}

#[test]
fn deny_list_is_loaded_while_another_file_is_broken() {
    let (ca, [mut node]) = (Ca::new(), members());
    let own = ca.secure(&mut node);
    let users: String = (0..5).map(|at| certificate_user(&format!("u{at}"), ALL_KEYS)).collect();
    node.set_file("auth.users_file", &users);
    node.start();
    let faults = [
        ("tls.key_file", Some(ca.issue(Role::Node, "n1").key), &own.key),
        ("tls.cert_file", None, &own.certificate),
        ("tls.ca_file", Some(Ca::new().certificate), &ca.certificate),
        ("auth.users_file", Some("[[user".to_owned()), &users),
    ];
    for (at, (key, broken, valid)) in faults.into_iter().enumerate() {
        match broken {
            Some(contents) => node.set_file(key, &contents),
            None => fs::remove_file(node.path(key)).unwrap(),
        }
        wait_until("the failure is exported", || node.metric("quorate_auth_reload_failed") == 1.0);
        let client = ca.user(&format!("u{at}"));
        let mut open = client.resp(&node.addresses).unwrap();
        open.try_run("PING").unwrap();
        node.set_file("tls.deny_file", &format!("user/u{at}"));
        assert_refused(open.try_receive_text(), "is on the deny list");
        client.assert_refused(&node.addresses, "is on the deny list");
        ca.user("u4").assert_served(&node.addresses);
        assert_eq!(node.metric("quorate_auth_reload_failed"), 1.0, "{key}");
        node.set_file(key, valid);
        wait_until("the failure is cleared", || node.metric("quorate_auth_reload_failed") == 0.0);
    }
}

#[test]
fn sighup_applies_a_new_deny_file_and_ca_bundle_while_the_key_is_broken() {
    let (ca, other, [mut node]) = (Ca::new(), Ca::new(), members());
    ca.secure(&mut node);
    node.unset("tls.deny_file");
    node.set_file("tls.ca_file", &format!("{}{}", ca.certificate, other.certificate));
    node.start();
    let outdated = ca.presenting(&other.issue(Role::User, "bob"));
    [&ca.user("ann"), &outdated].iter().for_each(|client| client.assert_served(&node.addresses));
    node.set_file("tls.key_file", "");
    node.set_file("tls.deny_file", "user/ann");
    node.set_file("tls.ca_file", &ca.certificate);
    node.reload();
    node.wait_for_log("configuration reloaded");
    ca.user("ann").assert_refused(&node.addresses, "is on the deny list");
    assert_refused(outdated.read_after_handshake(node.addresses.client), "does not trust the CA");
    ca.user("bob").assert_served(&node.addresses);
    assert_eq!(node.metric("quorate_auth_reload_failed"), 1.0);
}

#[test]
fn certificate_is_renewed_while_the_deny_list_and_ca_bundle_are_broken() {
    let (ca, [mut node]) = (Ca::new(), members());
    ca.secure(&mut node);
    node.set_file("tls.deny_file", "user/ann");
    node.start();
    node.set_file("tls.deny_file", "ann");
    node.set_file("tls.ca_file", &Ca::new().certificate);
    install(&mut node, &ca.issue_for(CLUSTER_NAME, Role::Node, "n1", Duration::from_hours(24)));
    node.wait_for_report("a certificate in tls.cert_file expires in");
    ca.user("ann").assert_refused(&node.addresses, "is on the deny list");
}

#[test]
fn put_is_refused_if_access_ends_before_its_body_has_arrived() {
    let (ca, [mut node]) = (Ca::new(), members());
    ca.secure(&mut node);
    let owner = certificate_user("owner", ALL_KEYS) + &certificate_user("denied", ALL_KEYS);
    let others = ["removed", "narrowed"].map(|name| password_user(name, ALL_KEYS)).concat();
    node.set_file("auth.users_file", &format!("{owner}{others}"));
    node.start();
    let begin = |client: Client, user: Option<&str>| {
        let login = user.map(|user| basic_login(user, PASSWORD));
        let mut headers = vec![("Host", "n1"), ("Expect", "100-continue")];
        headers.extend(login.as_deref().map(|login| ("Authorization", login)));
        let head = http::head("PUT /v1/kv/k", &headers, 1);
        let (mut socket, mut interim) = (client.connect(node.addresses.admin).unwrap(), [0; 25]);
        socket.write_all(head.as_bytes()).unwrap();
        // The node asks for the body only after the login.
        socket.read_exact(&mut interim).unwrap();
        assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");
        socket
    };
    let uploads = [
        (begin(ca.anonymous(), Some("removed")), "WRONGPASS"),
        (begin(ca.anonymous(), Some("narrowed")), "may not write this key"),
        (begin(ca.user("denied"), None), "is on the deny list"),
    ];
    node.set_file("tls.deny_file", "user/denied");
    node.set_file("auth.users_file", &(owner + &password_user("narrowed", "read = ['']")));
    node.reload();
    node.wait_for_log("configuration reloaded");
    for (mut socket, cause) in uploads {
        socket.write_all(b"v").unwrap();
        let response = Response::read(&mut socket).unwrap().text();
        assert!(response.contains(cause), "{cause}: {response}");
    }
    assert_eq!(ca.user("owner").resp(&node.addresses).unwrap().try_run("GET k").unwrap(), "nil");
}

#[test]
fn connections_of_a_removed_user_give_up_their_slots() {
    let [mut node] = members();
    let owner = password_user("owner", ALL_KEYS);
    node.set_file("auth.users_file", &(password_user("app", ALL_KEYS) + &owner));
    node.set("limits.max_clients", 3);
    node.start();
    let addresses = node.addresses;
    let open = |user, protocol| {
        let mut session = Client::default().with_login(user, PASSWORD).open(protocol, &addresses)?;
        session.put("k", "v").map(|()| session)
    };
    let _removed = [Protocol::Resp, Protocol::Grpc].map(|protocol| open("app", protocol).unwrap());
    let mut kept = vec![open("owner", Protocol::Grpc).unwrap()];
    assert_refused(open("owner", Protocol::Resp), "max number of clients");
    change_users(&mut node, &owner);
    wait_until("both slots are free", || {
        kept.extend(open("owner", Protocol::Resp));
        kept.len() == 3
    });
    kept.iter_mut().for_each(|session| session.put("k", "v").unwrap());
}
