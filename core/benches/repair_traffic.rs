//! Anti-entropy benchmark: the bytes, messages, rounds and time that two replicas need to converge, by number of
//! differing keys.
//!
//! ```text
//! cargo bench -p quorate-core --bench repair_traffic -- [KEYS [DIFFERENCES…]]
//! ```
//!
//! Both replicas hold KEYS keys of 16 bytes with 100-byte values. The second has a newer version of DIFFERENCES of
//! them. Messages are measured in their wire encoding and delivered without delay. Time is measured on the nodes'
//! clocks from the first comparison.

use bytes::Bytes;
use quorate_node::cluster::ClusterState;
use quorate_node::io::effect::{Notice, RepairNotice};
use quorate_node::io::message::{Body, Message, RepairMessage};
use quorate_node::io::storage_op::{Step, StoreOp};
use quorate_node::memory_host::MemoryHost;
use quorate_node::storage::store;
use quorate_node::types::config::{BootstrapConfig, Config, Member};
use quorate_node::types::id::{ClusterId, Key, NodeId};
use quorate_node::types::keyspace::{Keyspace, Mode};
use quorate_node::types::row::Row;
use quorate_node::types::time::{Duration, Instant, Now, WallTime};
use quorate_node::types::version::{Content, Hlc, Record, Version};
use quorate_node::wire;
use quorate_node::{Effect, Input, Node};
use std::collections::VecDeque;

const CLUSTER: ClusterId = ClusterId(1);
const PARTITIONS: u16 = 256;
const WALL_CLOCK_START_MICROS: u64 = 1_700_000_000_000_000;

fn main() {
    let numbers: Vec<u64> = std::env::args()
        .skip(1)
        .filter(|argument| argument != "--bench")
        .map(|text| text.parse().expect("the arguments must be numbers"))
        .collect();
    let keys = numbers.first().copied().unwrap_or(100_000);
    let differences = numbers.get(1..).filter(|given| !given.is_empty()).unwrap_or(&[0, 1, 100, 10_000]);
    println!(
        "{:>9} {:>11} {:>14} {:>14} {:>9} {:>7} {:>8}",
        "keys", "differences", "diff bytes", "repair bytes", "messages", "rounds", "seconds"
    );
    for &differing in differences {
        let mut pair = Pair::with_keys(keys, differing);
        let seconds = pair.run();
        let Pair { diff_bytes, repair_bytes, messages, rounds, .. } = pair;
        println!(
            "{keys:>9} {differing:>11} {diff_bytes:>14} {repair_bytes:>14} {messages:>9} {rounds:>7} {seconds:>8.1}"
        );
    }
}

struct Pair {
    hosts: [MemoryHost; 2],
    in_flight: VecDeque<(usize, Message)>,
    now: Instant,
    is_equal: bool,
    /// Bytes of Merkle hashes and key lists. `repair_bytes` counts the resulting repair traffic.
    diff_bytes: usize,
    repair_bytes: usize,
    messages: usize,
    /// Comparisons started by either node, including the final one that finds no difference.
    rounds: usize,
}

impl Pair {
    fn with_keys(keys: u64, differing: u64) -> Self {
        let member = |id: u32| Member::new(NodeId(id), "z", format!("r{id}"));
        let all = Keyspace::new(Bytes::new(), Mode::Lww, [2, 1, 1]);
        let bootstrap = BootstrapConfig::checked(CLUSTER, vec![member(1), member(2)], PARTITIONS, 2, vec![all]);
        let bootstrap = bootstrap.expect("the bootstrap configuration is valid");
        let config = Config::default();
        let nodes = [1, 2].map(|id| Node::bootstrap(NodeId(id), bootstrap.clone(), config.clone(), u64::from(id)));
        let mut pair = Self {
            hosts: nodes.map(MemoryHost::new),
            in_flight: VecDeque::new(),
            now: Instant::ZERO,
            is_equal: false,
            diff_bytes: 0,
            repair_bytes: 0,
            messages: 0,
            rounds: 0,
        };
        pair.advance(Duration::from_secs(5));
        let cluster = ClusterState::bootstrapped(bootstrap);
        let value = Bytes::from(vec![7; 100]);
        for number in 0..keys {
            let key = Key::new(format!("user:{number:011}").into()).expect("the key is short enough");
            let place = cluster.locate(&key).expect("every key has a partition");
            let row = Row::data(place.group, place.partition, key);
            for (at, host) in pair.hosts.iter_mut().enumerate() {
                let ticks = 1 + u64::from(at == 1 && number < differing);
                let version =
                    Version { hlc: Hlc::from_ticks(ticks).expect("the timestamp is in range"), ..Version::ABSENT };
                let record = Record::versioned(version, Content::Value(value.clone()));
                host.disk.execute(StoreOp::step(Step::Merge { row: row.clone(), record }));
            }
        }
        for (at, MemoryHost { node, disk }) in pair.hosts.iter_mut().enumerate() {
            let facts = store::facts(&*disk).expect("the node's stored state is readable");
            *node = Node::recover(config.clone(), at as u64, &facts, disk.applied());
        }
        pair
    }

    /// Runs anti-entropy until the replicas converge, and returns the elapsed time in seconds.
    fn run(&mut self) -> f64 {
        (self.is_equal, self.diff_bytes, self.repair_bytes, self.messages, self.rounds) = (false, 0, 0, 0, 0);
        let started_at = self.now;
        while !self.is_equal {
            self.advance(Duration::from_millis(10));
            assert!(
                self.now.since(started_at) < Duration::from_secs(3_600),
                "the replicas did not converge within an hour"
            );
        }
        self.now.since(started_at).as_micros() as f64 / 1e6
    }

    fn advance(&mut self, span: Duration) {
        let until = self.now + span;
        while self.now < until {
            self.now = self.now + Duration::from_millis(10);
            for at in 0..2 {
                let (peer, within, wall_clock) = (NodeId(2 - at as u32), Duration::ZERO, self.wall_clock());
                self.handle(at, Input::PeerWallClock { peer, within, wall: wall_clock });
                self.handle(at, Input::Tick);
            }
            while let Some((to, message)) = self.in_flight.pop_front() {
                let bytes = wire::encode(CLUSTER, 0, &message).into_bytes().len();
                self.rounds += usize::from(matches!(message.body, Body::Repair(RepairMessage::Compare { .. })));
                let counter = match message.body {
                    Body::Repair(_) => Some(&mut self.diff_bytes),
                    Body::Hint(_) => Some(&mut self.repair_bytes),
                    // Identity handshake and other traffic is not counted.
                    _ => None,
                };
                if let Some(counter) = counter {
                    *counter += bytes;
                    self.messages += 1;
                }
                self.handle(to, Input::Message { from: NodeId(2 - to as u32), message });
            }
        }
    }

    fn wall_clock(&self) -> WallTime {
        WallTime::from_micros(WALL_CLOCK_START_MICROS + self.now.as_micros())
    }

    fn handle(&mut self, at: usize, input: Input) {
        let now = Now { monotonic: self.now, wall: self.wall_clock() };
        for effect in self.hosts[at].handle(now, input) {
            match effect {
                Effect::Send { to, message } => self.in_flight.push_back((to.0 as usize - 1, message)),
                Effect::Notice(Notice::Repair(RepairNotice::Equal { .. })) => self.is_equal = true,
                Effect::Store { .. } | Effect::Reply { .. } | Effect::Notice(_) => {}
            }
        }
    }
}
