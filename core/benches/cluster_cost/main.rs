//! The cost per node by cluster size: messages, bytes and memory, and the simulated time for one join.
//!
//! ```text
//! cargo bench -p quorate-core --bench cluster_cost -- [NODES…]
//! ```
//!
//! Every node is a complete `Node` with the default configuration, at the latest cluster version. The cluster has ten
//! racks, one `lww` keyspace with three replicas, and as many partitions as `quorate config new` would choose. It holds
//! four keys per partition on average, so a join shows the cost of coordination, not of copying.

mod host;

use bytes::Bytes;
use host::{CLUSTER, Host, Traffic};
use quorate_core::cluster::{Amendment, Change, ClusterState, ClusterVersion};
use quorate_core::io::input::{Command, KeyRequest, Lifetime};
use quorate_core::memory_host::MemoryHost;
use quorate_core::types::config::{BootstrapConfig, Config, Member};
use quorate_core::types::id::{CallId, Key, NodeId};
use quorate_core::types::keyspace::{Consistency, Keyspace, Mode};
use quorate_core::types::row::RowKind;
use quorate_core::types::time::Duration;
use quorate_core::wire::Heartbeat;
use quorate_core::{IdentityStatus, Input, Node};
use std::mem::take;

const VERSION: ClusterVersion = ClusterVersion::LATEST;
const IDLE_SECONDS: usize = 20;

fn main() {
    let sizes: Vec<u32> = std::env::args()
        .skip(1)
        .filter(|argument| argument != "--bench")
        .map(|text| text.parse().expect("the arguments must be numbers"))
        .collect();
    for size in if sizes.is_empty() { vec![10, 100, 1_000] } else { sizes } {
        let mut host = bootstrap(size);
        write_keys(&mut host);
        idle(&mut host);
        join(&mut host);
        memory(host);
    }
}

fn bootstrap(size: u32) -> Host {
    let partitions = (16 * size).clamp(256, 16_384).next_power_of_two() as u16;
    println!("{size} nodes, {partitions} partitions");
    let keyspaces = vec![Keyspace::new(Bytes::new(), Mode::Lww, [3, 2, 2])];
    let bootstrap = BootstrapConfig::checked(CLUSTER, (1..=size).map(member).collect(), partitions, 3, keyspaces)
        .expect("a cluster has 3 to 4,096 nodes");
    let mut host = Host::default();
    for id in 1..=size {
        host.start(
            Node::bootstrap(NodeId(id), bootstrap.clone(), Config::default(), id.into()).with_disk_version(VERSION),
        );
    }
    host.run_until("all nodes serve", |nodes| nodes.iter().all(is_serving));
    print_traffic("bootstrap, per node", take(&mut host.traffic), host.nodes.len());
    host.run_for(Duration::from_secs(3));
    let planned_at = state(&host.nodes[leader(&host.nodes)]).epoch();
    let finalize = Change::Amend { planned_at, amendment: Amendment::Finalize { version: VERSION } };
    host.handle(leader(&host.nodes), Input::Propose { change: finalize });
    let seconds = host.run_until("all have the version", |nodes| nodes.iter().all(|it| state(it).version() == VERSION));
    println!("  a change reaches all nodes after {seconds:.1} s");
    host
}

/// Writes through the first node.
fn write_keys(host: &mut Host) {
    exchange_clocks(host, 0);
    host.traffic = Traffic::default();
    let keys = 4 * usize::from(state(&host.nodes[0]).partitions());
    for sequence in 1..=keys as u64 {
        let key = Key::new(format!("user:{sequence:011}").into()).expect("the key is short enough");
        let value = Bytes::from_static(&[7; 100]);
        let command = Command::Put { value, ttl: Lifetime::Forever, context: None, presented: None };
        let request = KeyRequest { id: None, key, timeout: None, consistency: Consistency::Keyspace, command };
        host.handle(0, Input::Client { call: CallId { connection: 1, sequence }, request: request.into() });
        if sequence % 1_024 == 0 {
            host.run_for(Duration::from_millis(2));
        }
    }
    let copies: usize = host.nodes.iter().map(|it| it.disk.count(RowKind::Data)).sum();
    assert_eq!(copies, 3 * keys, "every write reaches three replicas");
    print_traffic("one write of 100 bytes, all nodes", take(&mut host.traffic), keys);
}

fn idle(host: &mut Host) {
    host.run_for(Duration::from_secs(IDLE_SECONDS as u64));
    print_traffic("idle, per node and second", take(&mut host.traffic), host.nodes.len() * IDLE_SECONDS);
    // The server's transport sends one to every peer each second.
    let (now, peers) = (host.now(), host.nodes.len() - 1);
    let heartbeat =
        Heartbeat { sent: now.monotonic, heard: now.monotonic, kept: Duration::from_millis(500), wall: now.wall };
    let bytes = peers * heartbeat.encode(CLUSTER).len();
    print_traffic("heartbeats (calculated), per node and second", Traffic { messages: peers, bytes }, 1);
}

fn join(host: &mut Host) {
    let at = host.nodes.len();
    let (member, bootstrap) = (member(at as u32 + 1), state(&host.nodes[0]).bootstrap().clone());
    let id = member.id;
    host.start(Node::join(id, bootstrap, Config::default(), 0).with_disk_version(VERSION));
    let incarnation = host.nodes[at].node.sender().expect("a joining node has an identity").incarnation;
    host.handle(
        leader(&host.nodes),
        Input::Propose { change: Change::Admit { member, address: String::new(), incarnation } },
    );
    let serving = host.run_until("the node serves", |nodes| is_serving(&nodes[at]));
    let balanced = serving + host.run_until("the moves end", |nodes| state(&nodes[leader(nodes)]).is_balanced());
    let last = state(&host.nodes[leader(&host.nodes)]).clone();
    let known = balanced + host.run_until("all know", |nodes| nodes.iter().all(|it| state(it).epoch() >= last.epoch()));
    let held =
        last.all_partitions().filter(|&(group, partition)| last.replicas(group, partition).replica_on(id).is_some());
    println!(
        "  join: serves after {serving:.1} s, holds {} replicas after {balanced:.1} s, all know after {known:.1} s",
        held.count()
    );
    print_traffic("during the join, per node", take(&mut host.traffic), host.nodes.len());
}

/// Measures the heap that the last bootstrap member frees when it is dropped, once it shares nothing with the others.
fn memory(mut host: Host) {
    let at = host.nodes.len() - 2;
    exchange_clocks(&mut host, at);
    let node = host.nodes.swap_remove(at).node;
    drop(host);
    println!("  heap of one node: {} kB", -allocation_counter::measure(|| drop(node)).bytes_current / 1_000);
}

/// Gives one node the clock readings that heartbeats would carry.
fn exchange_clocks(host: &mut Host, at: usize) {
    for peer in (0..host.nodes.len()).filter(|peer| *peer != at) {
        host.handle(
            at,
            Input::PeerWallClock { peer: NodeId(peer as u32 + 1), within: Duration::ZERO, wall: host.now().wall },
        );
    }
}

fn print_traffic(what: &str, Traffic { messages, bytes }: Traffic, divisor: usize) {
    println!("  {what}: {:.1} messages, {} B", messages as f64 / divisor as f64, bytes / divisor);
}

fn member(id: u32) -> Member {
    Member::new(NodeId(id), "z", format!("r{}", id % 10))
}

fn is_serving(host: &MemoryHost) -> bool {
    host.node.standing() == IdentityStatus::Member
}

fn state(host: &MemoryHost) -> &ClusterState {
    host.node.cluster().expect("no node is fenced")
}

fn leader(nodes: &[MemoryHost]) -> usize {
    (1..).zip(nodes).position(|(id, it)| it.node.leader().1 == Some(NodeId(id))).expect("a leader has been elected")
}
