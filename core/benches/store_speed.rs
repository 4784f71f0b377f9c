//! Instruction-count benchmark of a put in the core: encoding and decoding its store message, the coordinator, a
//! replica, and the WAL batch.
//!
//! ```text
//! runner='target."cfg(all())".runner = "valgrind --tool=callgrind --callgrind-out-file=/dev/null"'
//! for what in encode decode coordinator replica batch; do
//!     cargo bench --config "$runner" -p quorate-core --bench store_speed -- $what 1000
//! done
//! ```
//!
//! Run it with two different counts. The cost of one iteration is the difference in instructions divided by the
//! difference in counts. The disk and the tree are stubs, so only the core is measured.

use bytes::Bytes;
use quorate_node::io::input::{Command, KeyRequest, Lifetime};
use quorate_node::io::message::{Body, Message, ReplicaReply, ReplicaRequest};
use quorate_node::io::storage_op::{Step, StoreError, StoreOp, StoreOutcome};
use quorate_node::memory_host::MemoryHost;
use quorate_node::storage::store::{MapTree, Piece, Store, Tree, TreeBatch};
use quorate_node::storage::wal::{Disk, DiskError, Options, SegmentId};
use quorate_node::types::config::{BootstrapConfig, Config, Member};
use quorate_node::types::id::{CallId, ClusterId, GroupId, Key, LogPosition, NodeId, Owner, PartitionId, StoreToken};
use quorate_node::types::keyspace::{Consistency, Keyspace, Mode};
use quorate_node::types::row::{Row, RowRange, RowValue};
use quorate_node::types::time::{Duration, Instant, Now, WallTime};
use quorate_node::types::version::{Content, Hlc, Record, Version};
use quorate_node::wire;
use quorate_node::{Effect, Effects, Input, Node};
use std::collections::VecDeque;
use std::hint::black_box;

const CLUSTER: ClusterId = ClusterId(1);
const BATCH: u64 = 64;
const NOW: Now = Now { monotonic: Instant::from_micros(1), wall: WallTime::from_micros(1_700_000_000_000_000) };

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let benchmark = arguments.next().unwrap_or_default();
    let count = arguments.next().and_then(|count| count.parse().ok()).unwrap_or(1_000);
    match &benchmark[..] {
        "encode" => encode(count),
        "decode" => decode(count),
        "coordinator" => coordinator(count),
        "replica" => replica(count),
        "batch" => batches(count),
        _ => eprintln!("usage: store_speed encode|decode|coordinator|replica|batch [COUNT]"),
    }
}

/// A stub disk and tree that discard all writes.
struct NullStorage;

impl Disk for NullStorage {
    fn list(&mut self) -> Result<Vec<SegmentId>, DiskError> {
        Ok(Vec::new())
    }
    fn create(&mut self, _: SegmentId) -> Result<(), DiskError> {
        Ok(())
    }
    fn recycle(&mut self, _: SegmentId, _: SegmentId) -> Result<(), DiskError> {
        Ok(())
    }
    fn delete(&mut self, _: SegmentId) -> Result<(), DiskError> {
        Ok(())
    }
    fn len(&mut self, _: SegmentId) -> Result<u64, DiskError> {
        Ok(0)
    }
    fn read(&mut self, _: SegmentId, _: u64, _: usize) -> Result<Bytes, DiskError> {
        Ok(Bytes::new())
    }
    fn write(&mut self, _: SegmentId, _: u64, _: &[Bytes]) -> Result<(), DiskError> {
        Ok(())
    }
    fn sync(&mut self, _: SegmentId) -> Result<(), DiskError> {
        Ok(())
    }
}

impl Tree for NullStorage {
    fn get(&self, _: &Row) -> Result<Option<RowValue>, StoreError> {
        Ok(None)
    }
    fn scan(&self, _: RowRange, _: Option<&Bytes>, _: u32) -> Result<Piece, StoreError> {
        Ok(Piece::default())
    }
    fn apply(&mut self, batch: TreeBatch) -> Result<(), StoreError> {
        black_box(batch);
        Ok(())
    }
    fn cut(&self) -> Result<LogPosition, StoreError> {
        Ok(LogPosition::ZERO)
    }
}

/// Commits `count` batches of 64 merges with 100-byte values.
fn batches(count: u64) {
    let (mut store, _) =
        Store::open(&mut NullStorage, NullStorage, Options::default()).expect("an empty disk can be opened");
    let value = Bytes::from(vec![7; 100]);
    let keys: Vec<Key> =
        (0..BATCH).map(|key| Key::new(format!("user:{key:016}").into()).expect("the key is short enough")).collect();
    let mut completed = Vec::new();
    for round in 1..=count {
        for (key, number) in keys.iter().zip(1..) {
            let version =
                Version { hlc: Hlc::from_ticks(round).expect("the timestamp is in range"), ..Version::ABSENT };
            let record = Record::versioned(version, Content::Value(value.clone()));
            let row = Row::data(GroupId(0), PartitionId(number as u16), key.clone());
            let token = StoreToken { owner: Owner::Replica, number: round * BATCH + number };
            assert_eq!(store.submit(token, StoreOp::step(Step::Merge { row, record })), None);
        }
        let batch = store.seal().expect("records are pending");
        store.committed(batch.id(), Ok(()), &mut completed).expect("the stub disk never fails");
        assert_eq!(completed.len() as u64, BATCH);
        completed.clear();
        store.flushed(store.synced());
    }
}

fn encode(count: u64) {
    let message = Cluster::bootstrapped().store_message();
    for _ in 0..count {
        black_box(wire::encode(CLUSTER, 0, black_box(&message)));
    }
}

fn decode(count: u64) {
    let bytes = wire::encode(CLUSTER, 0, &Cluster::bootstrapped().store_message()).into_bytes();
    for _ in 0..count {
        black_box(wire::decode_whole(CLUSTER, black_box(bytes.clone())).expect("an encoded message decodes"));
    }
}

/// Runs `count` puts on a coordinator that is not a replica of the key, including the replies of all three replicas.
fn coordinator(count: u64) {
    let mut cluster = Cluster::bootstrapped();
    let template = cluster.store_message();
    let mut effects = Effects::without_tracing();
    for sequence in 0..count {
        cluster.nodes[0].handle(NOW, put(sequence + 3), &mut effects);
        let requests: Vec<(NodeId, Message)> = effects.drain().filter_map(as_sent_message).collect();
        assert_eq!(requests.len(), 3, "the coordinator sends to exactly three replicas");
        let mut replies = 0;
        for (from, message) in requests {
            let Body::Replica(ReplicaRequest::Store { round, record, .. }) = message.body else {
                panic!("a put sends store requests")
            };
            let sender = cluster.nodes[from.0 as usize - 1].sender().expect("a member has an incarnation");
            let body = Body::ReplicaReply(ReplicaReply::Stored { round, held: record.summary() });
            cluster.nodes[0].handle(
                NOW,
                Input::Message { from, message: Message { sender, body, ..template } },
                &mut effects,
            );
            replies += black_box(effects.drain()).filter(|effect| matches!(effect, Effect::Reply { .. })).count();
        }
        assert_eq!(replies, 1, "every put is answered");
    }
}

/// Handles the same store message and the completion of its merge `count` times.
fn replica(count: u64) {
    let mut cluster = Cluster::bootstrapped();
    let (to, message) = cluster.first_put();
    let replica = &mut cluster.nodes[to.0 as usize - 1];
    let mut rows = MapTree::default();
    let mut effects = Effects::without_tracing();
    let mut outcome: Option<StoreOutcome> = None;
    for _ in 0..count {
        replica.handle(NOW, Input::Message { from: NodeId(1), message: message.clone() }, &mut effects);
        let Some(Effect::Store { token, op }) = effects.drain().next() else {
            panic!("a store request causes a storage operation")
        };
        let outcome = outcome.get_or_insert_with(|| rows.execute(op)).clone();
        let synced = LogPosition(1 << 40);
        replica.handle(NOW, Input::Stored { token, outcome, synced }, &mut effects);
        assert_eq!(black_box(effects.drain()).count(), 1);
    }
}

/// Four bootstrapped nodes with a replication factor of 3.
struct Cluster {
    nodes: Vec<Node>,
}

impl Cluster {
    fn bootstrapped() -> Self {
        let member = |id: u32| Member::new(NodeId(id), "z", format!("r{id}"));
        let all = Keyspace::new(Bytes::new(), Mode::Lww, [3, 2, 2]);
        let bootstrap = BootstrapConfig::checked(CLUSTER, (1..=4).map(member).collect(), 256, 3, vec![all]);
        let bootstrap = bootstrap.expect("the bootstrap configuration is valid");
        let node = |id: u32| Node::bootstrap(NodeId(id), bootstrap.clone(), Config::default(), u64::from(id));
        let mut hosts: Vec<MemoryHost> = (1..=4).map(node).map(MemoryHost::new).collect();
        let mut inputs: VecDeque<(usize, Input)> = (0..hosts.len()).map(|at| (at, Input::Tick)).collect();
        // All clocks agree.
        let others = |at: usize| (0..4).filter(move |&peer| peer != at).map(move |peer| (at, NodeId(peer as u32 + 1)));
        let peer_clock_input = |(at, peer)| (at, Input::PeerWallClock { peer, within: Duration::ZERO, wall: NOW.wall });
        inputs.extend((0..4).flat_map(others).map(peer_clock_input));
        let mut has_put = false;
        loop {
            let Some((at, input)) = inputs.pop_front() else {
                // The first put waits for a durable timestamp reservation. Later puts reuse it.
                if std::mem::replace(&mut has_put, true) {
                    return Self { nodes: hosts.into_iter().map(|host| host.node).collect() };
                }
                inputs.push_back((0, put(1)));
                continue;
            };
            for (to, message) in hosts[at].handle(NOW, input).into_iter().filter_map(as_sent_message) {
                inputs.push_back((to.0 as usize - 1, Input::Message { from: NodeId(at as u32 + 1), message }));
            }
        }
    }

    /// Returns the first store message that node 1 sends for a put, and its destination.
    fn first_put(&mut self) -> (NodeId, Message) {
        let mut effects = Effects::default();
        self.nodes[0].handle(NOW, put(2), &mut effects);
        effects.drain().find_map(as_sent_message).expect("a put sends store messages")
    }

    fn store_message(&mut self) -> Message {
        self.first_put().1
    }
}

/// Returns a put of 100 bytes for a key that node 1 does not replicate.
fn put(sequence: u64) -> Input {
    let (key, value) = (Key::new(Bytes::from_static(b"user:2")).expect("the key is short enough"), vec![7; 100].into());
    let command = Command::Put { value, ttl: Lifetime::Forever, context: None, presented: None };
    let request = KeyRequest { id: None, key, timeout: None, consistency: Consistency::Keyspace, command };
    Input::Client { call: CallId { connection: 1, sequence }, request: request.into() }
}

fn as_sent_message(effect: Effect) -> Option<(NodeId, Message)> {
    match effect {
        Effect::Send { to, message } => Some((to, message)),
        Effect::Reply { .. } | Effect::Store { .. } | Effect::Notice(_) => None,
    }
}
