//! A caller without credentials, from another account or machine, gets only probes and metrics.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;

use socket2::{Domain, Socket, Type};

use super::users::PASSWORD;
use crate::support::binary::run_line;
use crate::support::client::assert_refused;
use crate::support::pki::Ca;
use crate::support::{Addresses, Client, Cluster, Node, Protocol, eventually, free_address};

const TOKEN: &str = "the-token";
const NOBODY: u32 = 65_534;
const PORTS: [&str; 5] = ["listen.client", "listen.cluster_client", "listen.peer", "listen.admin", "listen.grpc"];
const PRIVATE_PATHS: [&str; 10] = [
    "/ui/",
    "/v1/status",
    "/v1/members",
    "/v1/ring",
    "/v1/metadata",
    "/v1/epochs",
    "/v1/events",
    "/v1/keys",
    "/v1/range?prefix=%7Bk%7D",
    "/v1/kv/k",
];

/// The settings of a node that decide who gets in.
#[derive(Clone, Copy, Debug)]
struct Setup {
    /// The listener that has the wildcard address.
    exposed: Option<&'static str>,
    tls_mode: &'static str,
    has_password: bool,
    has_token: bool,
    has_secret: bool,
}

/// The addresses of a node's listeners.
#[derive(Clone, Copy)]
struct Listeners {
    main: Addresses,
    cluster_client: SocketAddr,
}

#[test]
fn every_combination_of_port_address_and_credentials_is_closed_or_does_not_start() {
    let ca = Ca::new();
    thread::scope(|scope| {
        for tls_mode in ["auto", "off", "accept", "require"] {
            let ca = &ca;
            scope.spawn(move || {
                let own = Listeners { main: Addresses::unused(), cluster_client: free_address() };
                let relayed = own.via_other_account();
                for exposed in PORTS.map(Some).into_iter().chain([None]) {
                    for bits in 0..8 {
                        let [has_password, has_token, has_secret] = [1, 2, 4].map(|bit| bits & bit != 0);
                        Setup { exposed, tls_mode, has_password, has_token, has_secret }.check(ca, own, relayed);
                    }
                }
            });
        }
    });
}

#[test]
fn optional_peer_auth_opens_the_peer_port_alone() {
    let mut node = Node::standalone();
    node.set("cluster.peer_auth", "optional");
    node.start();

    let relayed = Listeners { main: node.addresses, cluster_client: node.addresses.client }.via_other_account();
    assert!(gets_member_list(&node, relayed.main.peer));
    Client::default().assert_refused(&relayed.main, "only its own account and root");
    assert_refused(Client::default().with_login("default", "any").resp(&relayed.main), "only its own account and root");
}

#[test]
fn commands_of_another_account_exit_with_77_and_name_the_next_step() {
    let cluster = Cluster::new(3).start_warm();
    let node = &cluster[0];
    let Addresses { client, admin, .. } = node.addresses;
    let [client, admin] = [client, admin].map(relay);

    for (line, advice) in [
        (format!("get k --addr {client}"), "sudo"),
        (format!("cluster status --admin {admin}"), "sudo"),
        (format!("cluster can-stop --admin {admin} --within 60s"), "--accept-unchecked"),
    ] {
        let (code, output) = run_line(node.folder(), &line);
        assert!(code == 77 && output.contains(advice), "{line}: {output}");
    }
}

impl Setup {
    fn has_tls(self) -> bool {
        matches!(self.tls_mode, "accept" | "require")
    }

    /// The rules of the manual.
    fn may_start(self) -> bool {
        let has_chosen_transport = self.tls_mode != "auto";
        match self.exposed {
            None => true,
            Some("listen.admin") => has_chosen_transport || !(self.has_password || self.has_token),
            Some("listen.peer") => has_chosen_transport && (self.has_secret || self.tls_mode == "require"),
            Some(_) => has_chosen_transport && self.has_password,
        }
    }

    fn node(self, ca: &Ca, Listeners { main, cluster_client }: Listeners) -> Node {
        let mut node = Node::standalone();
        node.addresses = main;
        node.set("storage.engine", "memory");
        for (key, address) in PORTS.into_iter().zip([main.client, cluster_client, main.peer, main.admin, main.grpc]) {
            let host = if self.exposed == Some(key) { "0.0.0.0" } else { "127.0.0.1" };
            node.set(key, format!("{host}:{}", address.port()));
        }

        node.set("tls.mode", self.tls_mode);
        if self.has_tls() {
            ca.secure(&mut node);
        }
        for (is_set, key, text) in [
            (self.has_password, "auth.password_file", PASSWORD),
            (self.has_token, "auth.admin_token_file", TOKEN),
            (self.has_secret, "cluster.secret_file", "the cluster secret"),
        ] {
            if is_set {
                node.set_file(key, text);
            }
        }
        node
    }

    fn check(self, ca: &Ca, own: Listeners, relayed: Listeners) {
        let mut node = self.node(ca, own);
        node.spawn();
        if !self.may_start() {
            assert_eq!(node.wait_for_exit(), Some(2), "{self:?}");
            return assert!(node.log().contains(self.exposed.unwrap()), "{self:?}: {}", node.log());
        }

        node.wait_until_healthy();
        let client = node.monitor.clone();
        if self.has_password {
            client.clone().with_login("default", PASSWORD).assert_served(&relayed.main);
        } else {
            client.assert_served(&own.main);
        }
        if self.has_token {
            // Without users, the token also covers the keys.
            let path = if self.has_password { "/v1/status" } else { "/v1/kv/k" };
            client.clone().with_login("any", TOKEN).http(&relayed.main, "GET", path, &[], "").unwrap();
        }
        for path in ["/livez", "/readyz", "/metrics"] {
            client.http(&relayed.main, "GET", path, &[], "").unwrap();
        }

        for anonymous in [Client::default()].into_iter().chain(self.has_tls().then_some(client)) {
            self.assert_closed(&anonymous, relayed);
        }
        assert!(!gets_member_list(&node, relayed.main.peer), "{self:?}");
    }

    fn assert_closed(self, anonymous: &Client, Listeners { main, cluster_client }: Listeners) {
        let second = Addresses { client: cluster_client, ..main };
        let read = |(protocol, addresses)| anonymous.open(protocol, &addresses)?.get("k");
        let keys =
            Protocol::ALL.map(|protocol| (protocol, main)).into_iter().chain([(Protocol::Resp, second)]).map(read);
        let pages = PRIVATE_PATHS.map(|path| anonymous.http(&main, "GET", path, &[], ""));

        for result in keys.chain(pages) {
            let is_denial = |error: &String| {
                ["NOAUTH", "NOPERM", "Unauthenticated", "PermissionDenied", "401", "403"]
                    .iter()
                    .any(|code| error.starts_with(code))
            };
            assert!(result.as_ref().is_err_and(is_denial), "{self:?}: {result:?}");
        }
    }
}

impl Listeners {
    /// Returns addresses through which the node sees another account.
    fn via_other_account(self) -> Self {
        let Addresses { client, peer, admin, grpc } = self.main;
        let [client, peer, admin, grpc, cluster_client] = [client, peer, admin, grpc, self.cluster_client].map(relay);
        Self { main: Addresses { client, peer, admin, grpc }, cluster_client }
    }
}

/// Points a node without credentials at `seed`.
fn gets_member_list(member: &Node, seed: SocketAddr) -> bool {
    let mut joiner = Node::joining("n2", member);
    joiner.seed = Some(seed);
    joiner.spawn();
    eventually("the seed has answered", || {
        let log = joiner.log();
        let has_list = log.contains("obtained the member list");
        (has_list || log.contains("refused by the peer")).then_some(has_list)
    })
}

/// Forwards connections to `target` from another account's sockets, until the tests end.
fn relay(target: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for caller in listener.incoming() {
            let (caller, node) = (caller.unwrap(), connect_as_other_account(target));
            caller.set_nodelay(true).unwrap();
            for (mut from, mut to) in [(caller.try_clone().unwrap(), node.try_clone().unwrap()), (node, caller)] {
                // Either side may reset its connection.
                thread::spawn(move || (io::copy(&mut from, &mut to), to.shutdown(Shutdown::Write)));
            }
        }
    });
    address
}

/// Only root can give a socket to another account. Otherwise the socket is bound to a device, which hides it from the
/// node's lookup as if it were on another machine.
fn connect_as_other_account(target: SocketAddr) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    if !rustix::process::geteuid().is_root() || std::os::unix::fs::fchown(&socket, Some(NOBODY), None).is_err() {
        socket.bind_device(Some(b"lo")).unwrap();
    }
    socket.set_tcp_nodelay(true).unwrap();
    socket.connect(&target.into()).unwrap();
    socket.into()
}
