//! CA rotation and the migration from plaintext to TLS, under load and without a failed request.

use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use quorate_server::tls::Role;

use super::users::{ALL_KEYS, PASSWORD, certificate_user};
use super::{members, start_all};
use crate::support::client::assert_refused;
use crate::support::pki::{Ca, info, install};
use crate::support::{Addresses, Client, KEYSPACES, Node, Protocol, wait_until};

/// Longer than a node keeps a peer connection that is no longer acceptable, so that the load runs through its end.
const PEER_GRACE: Duration = Duration::from_secs(5);
/// Leaves CPU time for the nodes on a small machine.
const PAUSE: Duration = Duration::from_millis(10);

/// One thread per node and protocol, each writing to all keyspaces and reading back. Nothing is retried.
struct Load {
    /// The client to use, or `None` to stop. Workers reconnect only when it is replaced.
    client: Arc<Mutex<Option<Arc<Client>>>>,
    workers: Vec<Worker>,
}

struct Worker {
    thread: JoinHandle<()>,
    rounds: Arc<Mutex<u64>>,
}

impl Load {
    fn start(nodes: &[Node], client: Client) -> Self {
        let mut load = Self { client: Arc::new(Mutex::new(Some(Arc::new(client)))), workers: Vec::new() };
        for (node, protocol) in nodes.iter().flat_map(|node| Protocol::ALL.map(|protocol| (node, protocol))) {
            let (rounds, client, addresses) = (Arc::default(), Arc::clone(&load.client), node.addresses);
            let counter = Arc::clone(&rounds);
            let thread = std::thread::spawn(move || work(&client, protocol, &addresses, &counter));
            load.workers.push(Worker { thread, rounds });
        }
        load.wait_for_progress();
        load
    }

    /// Waits until every worker has started and completed another round.
    #[track_caller]
    fn wait_for_progress(&self) {
        let targets: Vec<_> = self.workers.iter().map(|worker| *worker.rounds.lock().unwrap() + 2).collect();
        wait_until("the load has progressed", || {
            assert!(self.workers.iter().all(|worker| !worker.thread.is_finished()), "a request failed");
            self.workers.iter().zip(&targets).all(|(worker, target)| *worker.rounds.lock().unwrap() >= *target)
        });
    }

    #[track_caller]
    fn switch_to(&self, client: Client) {
        *self.client.lock().unwrap() = Some(Arc::new(client));
        self.wait_for_progress();
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        *self.client.lock().unwrap() = None;
        let failures = self.workers.drain(..).filter_map(|worker| worker.thread.join().err()).count();
        assert!(failures == 0 || std::thread::panicking(), "a request failed");
    }
}

fn work(wanted: &Mutex<Option<Arc<Client>>>, protocol: Protocol, node: &Addresses, rounds: &Mutex<u64>) {
    let current = || wanted.lock().unwrap().clone();
    while let Some(client) = current() {
        let mut session = client.open(protocol, node).unwrap();
        while current().is_some_and(|current| Arc::ptr_eq(&current, &client)) {
            let round = rounds.lock().unwrap().to_string();
            for (prefix, _) in KEYSPACES {
                let key = format!("{prefix}{protocol:?}-{}-{round}", node.client);
                assert_eq!(session.put(&key, &round), Ok(()), "{key}");
                assert_eq!(session.get(&key).as_ref(), Ok(&round), "{key}");
                std::thread::sleep(PAUSE);
            }
            *rounds.lock().unwrap() += 1;
        }
    }
}

/// Applies `change` to one node at a time, and waits for each to load its new TLS configuration.
#[track_caller]
fn roll(nodes: &mut [Node], load: &Load, mut change: impl FnMut(&mut Node)) {
    for node in nodes {
        let reloads = |node: &Node| node.log().matches("loaded the TLS configuration").count();
        let before = reloads(node);
        change(node);
        wait_until("the TLS configuration is reloaded", || reloads(node) > before);
        load.wait_for_progress();
    }
}

#[test]
fn ca_is_rotated_twice_without_a_failed_request() {
    let (mut old, mut nodes) = (Ca::new(), members::<3>());
    for node in &mut nodes {
        old.secure(node);
        node.set_file("auth.users_file", &certificate_user("app", ALL_KEYS));
    }
    start_all(&mut nodes);
    let load = Load::start(&nodes, old.user("app"));
    for _ in 0..2 {
        let new = Ca::new();
        let both = format!("{}{}", old.certificate, new.certificate);
        roll(&mut nodes, &load, |node| node.set_file("tls.ca_file", &both));
        let user = new.issue(Role::User, "app");
        load.switch_to(Client::with_tls(&both, Some((&user.certificate, &user.key))));
        roll(&mut nodes, &load, |node| {
            let issued = new.issue(Role::Node, &node.name);
            install(node, &issued);
            node.wait_for_log(&info(&issued.certificate).serial);
            node.monitor = new.anonymous();
        });
        let outdated = new.presenting(&old.issue(Role::User, "app"));
        outdated.assert_served(&nodes[0].addresses);
        roll(&mut nodes, &load, |node| node.set_file("tls.ca_file", &new.certificate));
        std::thread::sleep(PEER_GRACE);
        load.wait_for_progress();
        for node in &nodes {
            node.wait_until_healthy();
            assert_refused(outdated.read_after_handshake(node.addresses.client), "does not trust the CA");
        }
        old = new;
    }
}

#[test]
fn plaintext_cluster_moves_to_tls_without_a_failed_request() {
    let (ca, mut nodes) = (Ca::new(), members::<3>());
    for node in &mut nodes {
        node.set_file("auth.password_file", PASSWORD);
        node.set_file("cluster.secret_file", "the cluster secret");
    }
    start_all(&mut nodes);
    let plaintext = Client::default().with_login("default", PASSWORD);
    let load = Load::start(&nodes, plaintext.clone());
    let enter = |mode: &'static str, node: &mut Node| {
        node.set("tls.mode", mode);
        node.reload();
    };
    roll(&mut nodes, &load, |node| {
        ca.secure(node);
        enter("accept", node);
    });
    load.switch_to(ca.anonymous().with_login("default", PASSWORD));
    for node in &nodes {
        assert!(node.metric("quorate_plaintext_connections{port=\"peer\"}") >= 2.0);
    }
    roll(&mut nodes, &load, |node| enter("prefer", node));
    plaintext.write(Protocol::Resp, &nodes[0].addresses).unwrap();
    let is_encrypted = |node: &Node| node.metric("quorate_plaintext_connections") == 0.0;
    wait_until("all connections use TLS", || nodes.iter().all(is_encrypted));
    roll(&mut nodes, &load, |node| enter("require", node));
    std::thread::sleep(PEER_GRACE);
    load.wait_for_progress();
    for node in &nodes {
        node.wait_until_healthy();
        assert!(is_encrypted(node));
        assert_eq!(node.metric("quorate_auth_refused_connections_total"), 0.0);
        plaintext.assert_refused(&node.addresses, "requires TLS");
    }
}
