//! Benchmark of the core alone, with only an event queue around it.
//!
//! Five nodes with three replicas serve a closed loop of clients. The workload is half gets and half puts of 8-byte
//! values over 10,000 keys at QUORUM. Messages take 1 to 10 ms and are not encoded, and storage completes immediately.
//! The workload and the output line match those of the hand-written loops and simulators that it is compared with.
//!
//! ```text
//! cargo bench -p quorate-sim --bench bench_host -- --clients 64 --ops 400000
//! ```
//!
//! As in those programs, each operation counts as 8 deliveries: the client's request and response, and a request and
//! reply for each replica. A node's message to itself bypasses the network but still counts.
#![allow(clippy::disallowed_types, reason = "the benchmark's hash table is never iterated")]

use bytes::Bytes;
use quorate_node::io::input::{Command, KeyRequest, Lifetime};
use quorate_node::io::storage_op::StoreError;
use quorate_node::storage::store::{Piece, Tree, TreeBatch, execute};
use quorate_node::types::config::{BootstrapConfig, Config, Member};
use quorate_node::types::id::{CallId, ClusterId, Key, LogPosition, NodeId};
use quorate_node::types::keyspace::{Consistency, Keyspace, Mode};
use quorate_node::types::row::{Row, RowKind, RowRange, RowValue};
use quorate_node::types::time::{Duration, Instant, Now, WallTime};
use quorate_node::{Effect, Effects, IdentityStatus, Input, Node};
use slab::Slab;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::hash::{BuildHasherDefault, Hasher};

const SERVERS: u32 = 5;
const KEYS: u64 = 10_000;

/// A hash table, as in the programs it is compared with. It is never iterated, so its order has no effect.
#[derive(Default)]
struct HashTree {
    all: HashMap<Row, RowValue, BuildHasherDefault<FoldedMultiplyHasher>>,
    applied: LogPosition,
}

impl Tree for HashTree {
    fn get(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        Ok(self.all.get(row).cloned())
    }

    fn scan(&self, range: RowRange, _: Option<&Bytes>, _: u32) -> Result<Piece, StoreError> {
        assert!(range.kind != RowKind::Data, "this benchmark never scans data rows");
        Ok(Piece::default())
    }

    fn apply(&mut self, batch: TreeBatch) -> Result<(), StoreError> {
        for (row, value) in batch.rows {
            match value {
                Some(value) => self.all.insert(row, value),
                None => self.all.remove(&row),
            };
        }
        self.applied = batch.applied;
        Ok(())
    }

    fn cut(&self) -> Result<LogPosition, StoreError> {
        Ok(self.applied)
    }
}

/// A hasher with one multiplication per 8 bytes. The keys here are not adversarial.
#[derive(Default)]
struct FoldedMultiplyHasher(u64);

impl Hasher for FoldedMultiplyHasher {
    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.write_u64(u64::from_le_bytes(word));
        }
    }
    fn write_u8(&mut self, byte: u8) {
        self.write_u64(u64::from(byte));
    }
    fn write_u64(&mut self, word: u64) {
        let wide = u128::from(self.0 ^ word) * 0x9e37_79b9_7f4a_7c15;
        self.0 = wide as u64 ^ (wide >> 64) as u64;
    }
    fn write_usize(&mut self, word: usize) {
        self.write_u64(word as u64);
    }
    fn finish(&self) -> u64 {
        self.0
    }
}

struct Host {
    node: Node,
    rows: HashTree,
    wake: Option<Instant>,
}

struct Event {
    to: u32,
    input: Input,
}

struct World {
    hosts: Vec<Host>,
    /// Time, sequence number and slot packed into one integer, so that one comparison orders two events.
    heap: BinaryHeap<Reverse<u128>>,
    events: Slab<Event>,
    sequence: u64,
    now: u64,
    random: u64,
    deliveries: u64,
    done: u64,
    ops: u64,
    effects: Effects,
    keys: Vec<Key>,
}

impl World {
    fn random(&mut self) -> u64 {
        // SplitMix64, independent of the simulator's random streams.
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.random;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn schedule(&mut self, delay: u64, to: u32, input: Input) {
        let slot = self.events.insert(Event { to, input });
        self.sequence += 1;
        self.heap.push(Reverse(u128::from(self.now + delay) << 64 | u128::from(self.sequence << 24 | slot as u64)));
    }

    fn latency(&mut self) -> u64 {
        1_000 + self.random() % 9_000
    }

    fn submit_request(&mut self, client: u64) {
        let bits = self.random();
        let key = self.keys[(bits >> 8) as usize % self.keys.len()].clone();
        let to = (bits >> 40) as u32 % SERVERS;
        let command = if bits & 1 == 0 {
            Command::Put {
                value: Bytes::copy_from_slice(&bits.to_le_bytes()),
                ttl: Lifetime::Forever,
                context: None,
                presented: None,
            }
        } else {
            Command::Get { context: None, newest_only: false }
        };
        self.ops += 1;
        let call = CallId { connection: client, sequence: self.ops };
        let request = KeyRequest { id: None, key, timeout: None, consistency: Consistency::Quorum, command };
        let delay = self.latency();
        self.schedule(delay, to, Input::Client { call, request: request.into() });
    }

    fn step(&mut self) -> bool {
        let Some(Reverse(key)) = self.heap.pop() else { return false };
        let Event { to, input } = self.events.remove(key as usize & 0xff_ffff);
        self.now = (key >> 64) as u64;
        self.handle(to, input);
        true
    }

    fn handle(&mut self, to: u32, input: Input) {
        let now = Now {
            monotonic: Instant::from_micros(self.now),
            wall: WallTime::from_micros(1_700_000_000_000_000 + self.now),
        };
        let mut effects = std::mem::take(&mut self.effects);
        self.hosts[to as usize].node.handle(now, input, &mut effects);
        for effect in effects.drain() {
            match effect {
                Effect::Send { to: peer, message } => {
                    let delay = self.latency();
                    let from = NodeId(to + 1);
                    self.schedule(delay, peer.0 - 1, Input::Message { from, message });
                }
                Effect::Store { token, op } => {
                    let host = &mut self.hosts[to as usize];
                    let outcome = execute(&mut host.rows, op);
                    let synced = host.rows.applied;
                    self.schedule(0, to, Input::Stored { token, outcome, synced });
                }
                Effect::Reply { call, .. } => {
                    self.done += 1;
                    self.submit_request(call.connection);
                }
                Effect::Notice(_) => {}
            }
        }
        self.effects = effects;
        let host = &mut self.hosts[to as usize];
        if let Some(deadline) = host.node.next_deadline()
            && host.wake.is_none_or(|wake| deadline < wake || wake <= now.monotonic)
        {
            host.wake = Some(deadline);
            let delay = deadline.as_micros().saturating_sub(self.now);
            self.schedule(delay, to, Input::Tick);
        }
    }
}

fn world() -> World {
    let member = |id: u32| Member::new(NodeId(id), "z", format!("r{id}"));
    let all = Keyspace::new(Bytes::new(), Mode::Lww, [3, 2, 2]);
    let members = (1..=SERVERS).map(member).collect();
    let bootstrap = BootstrapConfig::checked(ClusterId(1), members, 256, 3, vec![all])
        .expect("the bootstrap configuration is valid");
    // Disable anti-entropy, which needs ordered scans.
    let config = Config { repair_interval: Duration::ZERO, ..Config::default() };
    let hosts = (1..=SERVERS)
        .map(|id| Host {
            node: Node::bootstrap(NodeId(id), bootstrap.clone(), config.clone(), u64::from(id)),
            rows: HashTree::default(),
            wake: None,
        })
        .collect();
    let keys = (0..KEYS)
        .map(|key| Key::new(Bytes::copy_from_slice(&key.to_be_bytes())).expect("an 8-byte key is valid"))
        .collect();
    World {
        hosts,
        heap: BinaryHeap::new(),
        events: Slab::new(),
        sequence: 0,
        now: 0,
        random: 7,
        deliveries: 0,
        done: 0,
        ops: 0,
        effects: Effects::without_tracing(),
        keys,
    }
}

/// Returns all ordered pairs of distinct servers.
fn pairs() -> impl Iterator<Item = (u32, u32)> {
    let pairs = (0..SERVERS).flat_map(|server| (0..SERVERS).map(move |peer| (server, peer)));
    pairs.filter(|(server, peer)| server != peer)
}

fn argument(name: &str, default: u64) -> u64 {
    let all: Vec<String> = std::env::args().collect();
    let at = all.iter().position(|argument| argument == name);
    at.and_then(|at| all.get(at + 1)?.parse().ok()).unwrap_or(default)
}

/// Returns this thread's CPU time in seconds, which is robust on a busy machine.
fn cpu_seconds() -> f64 {
    let text = std::fs::read_to_string("/proc/self/schedstat").expect("Linux provides /proc/self/schedstat");
    text.split_whitespace()
        .next()
        .expect("schedstat has three fields")
        .parse::<f64>()
        .expect("the first field is a number of nanoseconds")
        / 1e9
}

fn main() {
    let (ops, clients) = (argument("--ops", 400_000), argument("--clients", 64));
    let mut world = world();
    for server in 0..SERVERS {
        world.handle(server, Input::Tick);
    }
    while world.hosts.iter().any(|host| host.node.standing() != IdentityStatus::Member) {
        assert!(world.step(), "bootstrap completes");
    }
    // All clocks agree.
    for (server, peer) in pairs() {
        let wall_clock = WallTime::from_micros(1_700_000_000_000_000 + world.now);
        let (peer, within) = (NodeId(peer + 1), Duration::ZERO);
        world.handle(server, Input::PeerWallClock { peer, within, wall: wall_clock });
    }
    for client in 0..clients {
        world.submit_request(client);
    }
    let (start, start_at) = (cpu_seconds(), world.now);
    while world.done < ops {
        assert!(world.step(), "the closed loop always has pending events");
    }
    let cpu = cpu_seconds() - start;
    world.deliveries = world.done * 8;
    let simulated = (world.now - start_at) as f64 / 1e6;
    println!(
        "quorate-core\tops={}\tmsgs={}\twall_s={cpu:.4}\tcpu_s={cpu:.4}\tmsgs/cpu_s={:.0}\tops/cpu_s={:.0}\tsim_s={simulated:.2}\tsim/cpu={:.1}\tVmHWM_kB=0\t",
        world.done,
        world.deliveries,
        world.deliveries as f64 / cpu,
        world.done as f64 / cpu,
        simulated / cpu,
    );
}
