//! Peer transport tests: two or three hosts on one thread, each with its own listener, whose member lists change at
//! runtime.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::io::message::{Body, IdentityMessage, Message, Sender};
use quorate_core::types::config::{BootstrapConfig, Member};
use quorate_core::types::id::{Boot, ClusterId, Epoch, Incarnation, LogPosition, NodeId};
use quorate_core::types::keyspace::{Keyspace, Mode};
use quorate_core::types::time::{self, WallTime};
use quorate_core::types::version::Hlc;
use quorate_core::wire::Hello;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{LocalSet, spawn_local};

use super::liveness::DROP_AFTER;
use super::{PeerHost, Peers, call, listen};
use crate::security::Security;
use crate::stream::Stream;

mod authentication;
mod replica_sets;

const TIMEOUT: Duration = Duration::from_secs(10);

/// A test host that records what it receives.
struct Host {
    id: NodeId,
    address: String,
    peers: RefCell<Peers>,
    received: RefCell<Vec<(NodeId, Message)>>,
    connected: RefCell<BTreeSet<NodeId>>,
    /// The peers that reported a wall-clock reading, each with the bound on the reading's age.
    clock_readings: RefCell<Vec<(NodeId, time::Duration)>>,
}

impl PeerHost for Host {
    fn peers<R>(&self, access: impl FnOnce(&mut Peers) -> R) -> R {
        access(&mut self.peers.borrow_mut())
    }
    fn heard(&self, from: NodeId, messages: &mut Vec<Message>) {
        self.received.borrow_mut().extend(messages.drain(..).map(|message| (from, message)));
    }
    fn lost(&self, peer: NodeId) {
        self.connected.borrow_mut().remove(&peer);
    }
    fn connected(&self, peer: NodeId) {
        self.connected.borrow_mut().insert(peer);
        self.peers.borrow_mut().flush();
    }
    fn on_heartbeat(&self, peer: NodeId, wall_clock: Option<(time::Duration, WallTime)>) {
        self.clock_readings.borrow_mut().extend(wall_clock.map(|(within, _)| (peer, within)));
        self.peers.borrow_mut().flush();
    }
}

/// Returns a bootstrap configuration with only nodes 1 and 2. Any other node joins later.
fn bootstrap_config() -> BootstrapConfig {
    let member = |id| Member::new(NodeId(id), "z", format!("r{id}"));
    let keyspace = Keyspace::new(Bytes::new(), Mode::Lww, [2, 1, 2]);
    BootstrapConfig::checked(ClusterId(7), vec![member(1), member(2)], 16, 2, vec![keyspace]).unwrap()
}

async fn start(id: u32) -> Rc<Host> {
    start_with(id, Security::with_password(None)).await
}

async fn start_with(id: u32, security: Arc<Security>) -> Rc<Host> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let peers = RefCell::new(Peers::new(NodeId(id), bootstrap_config(), 1 << 20));
    peers.borrow_mut().set_security(security);
    let (received, connected, clock_readings) = Default::default();
    let host = Rc::new(Host { id: NodeId(id), address, peers, received, connected, clock_readings });
    spawn_local(listen(Rc::clone(&host), listener));
    spawn_local(call(Rc::clone(&host), Duration::from_secs(1)));
    host
}

impl Host {
    /// Sets the member list, as a node does from its configuration or a notice.
    fn set_members(&self, members: &[&Host]) {
        let members = members.iter().map(|member| (member.id, member.address.as_str()));
        let lost = self.peers.borrow_mut().set_members(members);
        lost.into_iter().for_each(|peer| self.lost(peer));
    }

    fn send(&self, to: NodeId, boot: u64) {
        let mut peers = self.peers.borrow_mut();
        peers.send(to, &message(boot), quorate_core::types::time::Instant::ZERO);
        peers.flush();
    }

    fn has_problem(&self, text: &str) -> bool {
        self.peers.borrow().authentication_problems().iter().any(|problem| problem.contains(text))
    }

    fn is_connected(&self, to: &Host) -> bool {
        self.connected.borrow().contains(&to.id) && self.peers.borrow().is_connected(to.id)
    }
}

fn message(boot: u64) -> Message {
    let sender = Sender { incarnation: Incarnation(1), boot: Boot(1), position: LogPosition(0) };
    let body = Body::Identity(IdentityMessage::Stranger { boot: Boot(boot) });
    Message { sender, clock: Hlc::ZERO, epoch: Epoch(1), body }
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let end = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < end, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    LocalSet::new().block_on(&runtime, test);
}

#[test]
fn member_added_after_bootstrap_connects_and_can_be_removed() {
    run(async {
        let (one, two, nine) = (start(1).await, start(2).await, start(9).await);
        one.set_members(&[&one, &two]);
        two.set_members(&[&one, &two]);
        nine.set_members(&[&one, &two, &nine]);
        until("the initial members are connected", || one.is_connected(&two) && two.is_connected(&one)).await;
        one.send(NodeId(9), 1);
        assert_eq!(one.peers.borrow().counters().unreachable, 1, "a message to an unknown node is counted and dropped");
        // Node 1 now dials node 9, which accepts.
        one.set_members(&[&one, &two, &nine]);
        until("the new member is connected", || one.is_connected(&nine) && nine.is_connected(&one)).await;
        one.send(NodeId(9), 2);
        nine.send(NodeId(1), 3);
        until("both messages have arrived", || !nine.received.borrow().is_empty() && !one.received.borrow().is_empty())
            .await;
        assert_eq!(nine.received.borrow()[..], [(NodeId(1), message(2))]);
        assert_eq!(one.received.borrow()[..], [(NodeId(9), message(3))]);
        assert!(one.is_connected(&two), "other connections are unaffected");
        // Removing a member closes its connection. Later messages to it are dropped, and its own are refused.
        one.set_members(&[&one, &two]);
        assert!(!one.is_connected(&nine));
        until("the removed member sees the disconnect", || !nine.is_connected(&one)).await;
        one.send(NodeId(9), 4);
        assert_eq!(one.peers.borrow().counters().unreachable, 2);
        one.set_members(&[&one, &two, &nine]);
        until("the member has reconnected", || one.is_connected(&nine) && nine.is_connected(&one)).await;
        one.send(NodeId(9), 5);
        until("the member receives messages again", || nine.received.borrow().contains(&(NodeId(1), message(5)))).await;
        assert!(!nine.received.borrow().contains(&(NodeId(1), message(4))));
    });
}

#[test]
fn peer_is_dialed_at_its_new_address() {
    run(async {
        let (one, two) = (start(1).await, start(2).await);
        one.set_members(&[&one, &two]);
        two.set_members(&[&one, &two]);
        until("the two nodes are connected", || one.is_connected(&two)).await;
        // The same member at a new address: another process that took over its disk.
        let moved = start(2).await;
        moved.set_members(&[&one, &moved]);
        one.set_members(&[&one, &moved]);
        until("the new address is connected", || moved.is_connected(&one) && one.is_connected(&moved)).await;
        until("the old connection is closed", || !two.is_connected(&one)).await;
        one.send(NodeId(2), 1);
        until("the message has arrived at the new address", || {
            moved.received.borrow().contains(&(NodeId(1), message(1)))
        })
        .await;
        assert!(two.received.borrow().is_empty());
    });
}

#[test]
fn silent_connection_is_closed_and_dialed_again() {
    run(async {
        let (one, two) = (start(1).await, start(2).await);
        one.set_members(&[&one, &two]);
        two.set_members(&[&one, &two]);
        until("the first heartbeats are exchanged", || !one.clock_readings.borrow().is_empty()).await;
        let pass = |seconds| (0..seconds).for_each(|_| drop(one.peers.borrow_mut().send_heartbeats()));
        let connections = || one.peers.borrow().counters().connected;

        pass(DROP_AFTER - 1);
        assert!(!one.is_connected(&two));
        two.send(NodeId(1), 1);
        until("the short silence has ended", || one.is_connected(&two)).await;
        assert_eq!(connections(), 1);

        pass(DROP_AFTER + 1);
        until("there is a new connection", || connections() == 2 && one.is_connected(&two)).await;
    });
}

#[test]
fn non_member_is_refused_after_hello() {
    run(async {
        let two = start(2).await;
        let one = start(1).await;
        two.set_members(&[&one, &two]);
        // Unlike node 1, these ids are not in the bootstrap configuration or the member list.
        for unknown_id in [9, 3] {
            let mut stream = Stream::plain(TcpStream::connect(&two.address).await.unwrap()).unwrap();
            let hello = Hello::new(&bootstrap_config(), NodeId(unknown_id), NodeId(2));
            stream.write_all(&hello.encode()).await.unwrap();
            let mut answer = bytes::BytesMut::with_capacity(1_024);
            while stream.read(&mut answer).await.unwrap() > 0 {}
            assert!(!answer.is_empty(), "a refused node receives the hello before it is disconnected");
        }
        until("both refusals are counted", || two.peers.borrow().counters().refused == 2).await;
        // A removed bootstrap member is refused like any unknown node.
        two.set_members(&[&two]);
        one.set_members(&[&one, &two]);
        until("node 1 is refused", || two.peers.borrow().counters().refused >= 3).await;
        assert!(!one.is_connected(&two));
    });
}
