//! Changed TLS and users files take effect without a restart or a signal, also on open connections.

use quorate_server::tls::Role;

use super::users::{ALL_KEYS, PASSWORD, certificate_user, password_user};
use super::{members, start_all};
use crate::support::client::assert_refused;
use crate::support::pki::{Ca, YEAR, info, install};
use crate::support::{CLUSTER_NAME, Client, Protocol, wait_until};

#[test]
fn deny_list_closes_open_client_connections() {
    let (ca, [mut node]) = (Ca::new(), members());
    ca.secure(&mut node);
    node.set_file("auth.users_file", &["ann", "bob"].map(|name| certificate_user(name, ALL_KEYS)).concat());
    node.start();
    let addresses = node.addresses;
    let open = |client: &Client| {
        let mut sessions = Protocol::ALL.map(|protocol| client.open(protocol, &addresses).unwrap());
        sessions.iter_mut().for_each(|session| session.put("k", "v").unwrap());
        sessions
    };
    let (stolen, mut unaffected) = (ca.issue(Role::User, "bob"), open(&ca.user("bob")));
    for (client, entry, name) in [
        (ca.user("ann"), "user/ann".to_owned(), "ann"),
        (ca.presenting(&stolen), format!("serial={}", info(&stolen.certificate).serial), "bob"),
    ] {
        let (mut sessions, mut idle) = (open(&client), client.resp(&addresses).unwrap());
        node.set_file("tls.deny_file", &entry);
        let cause = format!("user/{name} is on the deny list");
        assert_refused(idle.try_receive_text(), &cause);
        assert_refused(idle.try_receive_text(), "end of file");
        for session in &mut sessions {
            wait_until("the open connection is refused", || session.get("k").is_err());
        }
        client.assert_refused(&addresses, &cause);
        node.wait_for_log(&cause);
        unaffected.iter_mut().for_each(|session| session.put("k", "v").unwrap());
    }
}

#[test]
fn deny_list_closes_open_peer_connections() {
    let (ca, mut nodes) = (Ca::new(), members::<2>());
    let [first, _] = nodes.each_mut().map(|node| ca.secure(node));
    start_all(&mut nodes);
    // n1 dials n2, so this covers both ends of a connection.
    let by_serial = format!("serial={}", info(&first.certificate).serial);
    for (at, entry, denied) in [(0, "node/n2", "n2"), (1, &by_serial, "n1")] {
        let node = &mut nodes[at];
        node.set_file("tls.deny_file", entry);
        let cause = format!("node/{denied} is on the deny list");
        node.wait_for_log(&cause);
        node.wait_for_report(&cause);
        wait_until("the peer is disconnected", || !node.sees(denied));
        node.set_file("tls.deny_file", "");
        wait_until("the peer is connected again", || node.sees(denied));
        nodes.iter().for_each(|node| node.wait_until_healthy());
    }
}

#[test]
fn invalid_file_leaves_the_previous_contents_in_force() {
    let (ca, [mut node]) = (Ca::new(), members());
    let own = ca.secure(&mut node);
    let users = ["app", "revoked"].map(|name| certificate_user(name, ALL_KEYS)).concat();
    node.set_file("auth.users_file", &users);
    node.set_file("tls.deny_file", "user/revoked");
    node.start();
    assert_eq!(node.metric("quorate_auth_reload_failed"), 0.0);
    for (key, invalid, valid, cause) in [
        ("tls.deny_file", "revoked", "user/revoked", "line 1: expected node/NAME"),
        ("tls.key_file", &ca.issue(Role::Node, "n1").key, &own.key, "tls.key_file"),
        ("tls.ca_file", &Ca::new().certificate, &ca.certificate, "is not signed by a trusted CA"),
        ("auth.users_file", "[[user]]\nname = 'app'\nreed = []", &users, "unknown key"),
    ] {
        node.set_file(key, invalid);
        wait_until("the failure is exported", || node.metric("quorate_auth_reload_failed") == 1.0);
        let is_reported = |line: &str| line.contains(cause) && line.contains("previous contents stay in effect");
        wait_until("the failure is logged", || node.log().lines().any(is_reported));
        node.wait_for_report("its previous contents are in effect");
        ca.user("app").assert_served(&node.addresses);
        ca.user("revoked").assert_refused(&node.addresses, "is on the deny list");
        node.set_file(key, valid);
        wait_until("the failure is cleared", || node.metric("quorate_auth_reload_failed") == 0.0);
    }
}

#[test]
fn expiry_metric_follows_a_reload() {
    let (ca, [mut node]) = (Ca::new(), members());
    let own = ca.secure(&mut node);
    node.start();
    let series = |kind| format!("quorate_tls_certificate_expiry_timestamp_seconds{{kind=\"{kind}\"}}");
    let expiry = |certificate: &str| info(certificate).expires_at as f64;
    assert_eq!(node.metric(&series("node")), expiry(&own.certificate));
    assert_eq!(node.metric(&series("ca")), expiry(&ca.certificate));
    assert!(!node.page("/v1/status").unwrap().contains("expires in"));
    let short = ca.issue_for(CLUSTER_NAME, Role::Node, "n1", YEAR / 365);
    install(&mut node, &short);
    wait_until("the metric has changed", || node.metric(&series("node")) == expiry(&short.certificate));
    node.wait_for_report("a certificate in tls.cert_file expires in");
}

#[test]
fn changed_rights_apply_to_open_connections() {
    let [mut node] = members();
    node.set_file("auth.users_file", &password_user("app", ALL_KEYS));
    node.start();
    let client = Client::default().with_login("app", PASSWORD);
    let mut sessions = Protocol::ALL.map(|protocol| client.open(protocol, &node.addresses).unwrap());
    sessions.iter_mut().for_each(|session| session.put("k", "v").unwrap());

    node.set_file("auth.users_file", &password_user("app", "read = ['']"));
    node.wait_for_log("loaded the users");
    for session in &mut sessions {
        assert_refused(session.put("k", "other"), "user app may not write this key");
        assert_eq!(session.get("k").unwrap(), "v");
    }

    node.set_file("auth.users_file", &password_user("other", ALL_KEYS));
    wait_until("the users are reloaded", || node.log().matches("loaded the users").count() == 2);
    for (protocol, session) in Protocol::ALL.into_iter().zip(&mut sessions) {
        assert_refused(session.get("k"), if protocol == Protocol::Resp { "NOAUTH" } else { "WRONGPASS" });
    }
}
