//! Hint replay, streams and anti-entropy over a link with a round trip of 200 ms and a limited rate.

use super::harness::{TestCluster, key};
use bytes::Bytes;
use quorate_core::cluster::Change;
use quorate_core::io::message::{Body, HintMessage, Message, PartitionAtEpoch};
use quorate_core::types::config::{BootstrapConfig, Config, Member};
use quorate_core::types::id::{ClusterId, Epoch, NodeId};
use quorate_core::types::keyspace::{Keyspace, Mode};
use quorate_core::types::time::Duration;
use quorate_core::{Input, wire};
use std::collections::VecDeque;

const SECOND: Duration = Duration::from_secs(1);
const TICK_MICROS: u64 = 10_000;
const ONE_WAY_MICROS: u64 = 100_000;
/// Bytes per second.
const FAST: u64 = 1_000_000_000;
const THIN: u64 = 1_250_000;

/// Three nodes. The transfers of node 3 cross the link; all other messages arrive at once.
struct Wan {
    cluster: TestCluster,
    keys: Vec<String>,
    now_micros: u64,
    rate: u64,
    /// The directions from and to node 3.
    directions: [Direction; 2],
}

#[derive(Default)]
struct Direction {
    /// The arrival time, sender and receiver of each message.
    in_transit: VecDeque<(u64, u32, u32, Message)>,
    busy_until_micros: u64,
    longest_queue_micros: u64,
    bytes: u64,
}

impl Wan {
    fn new(partitions: u16, rate: u64) -> Self {
        let members = (1..=3).map(|id| Member::new(NodeId(id), "z", format!("r{id}"))).collect();
        let keyspace = Keyspace::new(Bytes::new(), Mode::Lww, [3, 2, 2]);
        let bootstrap = BootstrapConfig::checked(ClusterId(7), members, partitions, 3, vec![keyspace]).unwrap();
        let config = Config { repair_interval: Duration::ZERO, ..Config::default() };
        let mut cluster = TestCluster::from_bootstrap_config(bootstrap, config);
        cluster.settle();
        cluster.run_for(SECOND + SECOND);
        Self { cluster, keys: Vec::new(), now_micros: 0, rate, directions: Default::default() }
    }

    fn write(&mut self, count: usize, value_bytes: usize) {
        self.keys = (0..count).map(|number| format!("k{number}")).collect();
        self.keys.iter().for_each(|k| drop(self.cluster.put(1, k, &"v".repeat(value_bytes))));
    }

    fn miss_writes(&mut self, count: usize, value_bytes: usize) {
        self.cluster.partition(&[3], &[1, 2]);
        self.write(count, value_bytes);
        self.cluster.run_for(SECOND + SECOND);
        self.cluster.heal();
    }

    fn lose_disk(&mut self, count: usize, value_bytes: usize) {
        self.write(count, value_bytes);
        self.cluster.crash(3);
        self.cluster.restart_wiped(3, 777);
        self.cluster.run_for(SECOND + SECOND);
        let incarnation = self.cluster.hosts[&3].node.sender().unwrap().incarnation;
        let member = Member::new(NodeId(3), "z", "r3".to_owned());
        self.cluster.hold(is_transfer);
        self.cluster.propose(1, &Change::Admit { member, address: String::new(), incarnation });
    }

    fn tick(&mut self) {
        // Two samples outvote the one that the test cluster reports.
        for (id, peer) in [(1, 3), (2, 3), (3, 1), (3, 2)].repeat(2) {
            let (within, wall) = (Duration::from_micros(2 * ONE_WAY_MICROS), self.cluster.wall_clock(peer));
            self.cluster.handle(id, Input::PeerWallClock { peer: NodeId(peer), within, wall });
        }
        for (from, to, message) in std::mem::take(&mut self.cluster.held) {
            if from != 3 && to != 3 {
                self.cluster.receive(to, from, message);
                continue;
            }
            let bytes = wire::encode(ClusterId(7), 0, &message).len() as u64;
            let link = &mut self.directions[usize::from(to == 3)];
            link.bytes += bytes;
            link.busy_until_micros = link.busy_until_micros.max(self.now_micros) + bytes * 1_000_000 / self.rate;
            link.longest_queue_micros = link.longest_queue_micros.max(link.busy_until_micros - self.now_micros);
            link.in_transit.push_back((link.busy_until_micros + ONE_WAY_MICROS, from, to, message));
        }
        self.now_micros += TICK_MICROS;
        for link in &mut self.directions {
            while let Some((_, from, to, message)) = link.in_transit.pop_front_if(|(at, ..)| *at <= self.now_micros) {
                if !matches!(&message.body, Body::Hint(HintMessage::Bring { key, .. })
                    if Some(key) == self.cluster.blocked_replay_key.as_ref())
                {
                    self.cluster.receive(to, from, message);
                }
            }
        }
        self.cluster.run_for(Duration::from_micros(TICK_MICROS));
    }

    /// Runs until node 3 has merged this many more records, and returns the milliseconds that this took.
    #[track_caller]
    fn run_until_merged(&mut self, count: usize) -> u64 {
        let wanted = self.cluster.hosts[&3].merges + count;
        self.run_until(|cluster| cluster.hosts[&3].merges >= wanted)
    }

    #[track_caller]
    fn run_until(&mut self, is_done: impl Fn(&TestCluster) -> bool) -> u64 {
        self.cluster.hold(is_transfer);
        let started = self.now_micros;
        while !is_done(&self.cluster) {
            assert!(self.now_micros < 30_000_000, "the transfer does not end within 30 s");
            self.tick();
        }
        (self.now_micros - started) / 1_000
    }

    #[track_caller]
    fn assert_complete(&self) {
        assert!(self.keys.iter().all(|k| self.cluster.stored_record(3, k).is_some()), "node 3 lacks a key");
    }
}

fn is_transfer(_: u32, body: &Body) -> bool {
    let is_hint_request = matches!(body, Body::Hint(HintMessage::Keep { .. }));
    matches!(body, Body::Hint(_) | Body::Stream(_) | Body::Repair(_)) && !is_hint_request
}

#[test]
fn hints_of_many_partitions_share_their_round_trips() {
    let mut wan = Wan::new(256, FAST);
    wan.miss_writes(1_000, 10);
    let millis = wan.run_until_merged(1_000);
    assert!(millis < 5_000, "{millis} ms");
    wan.assert_complete();
}

#[test]
fn refused_partition_does_not_block_a_distant_replay() {
    let mut wan = Wan::new(64, FAST);
    wan.miss_writes(100, 40_000);
    // While this record is in flight, no other fits in the initial window.
    let partition = |k: &&String| wan.cluster.hosts[&1].node.cluster().unwrap().locate(&key(k)).unwrap().partition;
    wan.cluster.blocked_replay_key = wan.keys.iter().min_by_key(partition).map(|k| key(k));
    wan.run_until(|cluster| {
        cluster.hosts.values().flat_map(|host| host.node.hints().into_values()).sum::<usize>() == 1
    });
}

#[test]
fn distant_stream_fills_the_link() {
    let mut wan = Wan::new(16, FAST);
    wan.lose_disk(600, 100_000);
    let millis = wan.run_until_merged(600);
    assert!(millis < 5_000, "{millis} ms");
    wan.assert_complete();
}

#[test]
fn distant_rebuild_reconciles_many_partitions_at_once() {
    let mut wan = Wan::new(256, FAST);
    wan.lose_disk(500, 10);
    wan.run_until_merged(500);
    let millis = wan.run_until(|cluster| cluster.hosts[&3].node.rebuilding_partitions() == 0);
    assert!(millis < 5_000, "{millis} ms");
}

#[test]
fn leaf_hashes_of_an_earlier_epoch_are_requested_again() {
    let mut wan = Wan::new(4, FAST);
    wan.lose_disk(20, 10);
    let cluster = &mut wan.cluster;
    let is_weighing =
        |_, body: &Body| matches!(body, Body::Hint(HintMessage::Weigh { .. } | HintMessage::Weighed { .. }));
    cluster.hold(is_weighing);
    for _ in 0..100 {
        if cluster.held.is_empty() {
            cluster.run_for(Duration::from_millis(100));
        }
    }
    let (source, target, request) = cluster.held.remove(0);
    cluster.held.clear();
    let Body::Hint(HintMessage::Weigh { of }) = request.body else { panic!("{request:?}") };
    let stale = PartitionAtEpoch { epoch: Epoch(of.epoch.0 - 1), ..of };
    cluster.inject(target, source, Body::Hint(HintMessage::Weighed { of: stale, leaves: [0; 4], hashes: Vec::new() }));
    assert!(cluster.held.iter().any(|(.., message)| message.body == request.body));
}

#[test]
#[ignore = "slow"]
fn transfers_keep_the_queue_of_a_thin_link_short() {
    for start in [Wan::miss_writes, Wan::lose_disk] {
        let mut wan = Wan::new(64, THIN);
        start(&mut wan, 1_000, 10_000);
        let millis = wan.run_until_merged(1_000);
        wan.assert_complete();
        let Direction { bytes, longest_queue_micros, .. } = wan.directions[1];
        // The values take 8 s.
        assert!(millis < 12_000 && bytes < 10_500_000, "{bytes} bytes in {millis} ms");
        assert!(longest_queue_micros < 600_000, "a message waited for {longest_queue_micros} µs");
    }
}

#[test]
fn merkle_passes_of_many_partitions_share_one_pause() {
    let mut wan = Wan::new(64, FAST);
    wan.cluster.partition(&[3], &[1, 2]);
    wan.write(300, 10);
    // The coordinator stops before it has recorded any hint.
    wan.cluster.crash(1);
    wan.cluster.heal();
    wan.cluster.hold(is_transfer);
    wan.cluster.lose_connection(2, 1);
    wan.cluster.start_anti_entropy(2);
    let millis = wan.run_until_merged(300);
    assert!(millis < 8_000, "{millis} ms");
    wan.assert_complete();
}
