//! An in-memory cluster for scripted protocol tests. The test controls message delivery, storage completion and time.
//!
//! This is not the simulator: it has no randomness and no disk model, and time advances only on request. Storage
//! operations become durable immediately unless the test stalls them. A crash discards stalled operations.
//!
//! A cluster starts at the latest cluster version, unless the test names another.

use super::blob_tree::{BlobTree, Blobs};
use bytes::Bytes;
use quorate_core::cluster::{Change, ClusterState, ClusterVersion, PartitionConfig, chain_minimum_change};
use quorate_core::io::effect::{ClientResponse, Notice, Outcome};
use quorate_core::io::input::Request;
use quorate_core::io::input::{Command, KeyRequest, Lifetime};
use quorate_core::io::message::{Body, ConfigurationMessage, HintMessage, Kind, Message};
use quorate_core::io::storage_op::{LostRows, Step, StoreError, StoreOp, StoreOutcome};
use quorate_core::storage::store::{self, MapTree, Tree, TreeBatch};
use quorate_core::types::chain_update::Update;
use quorate_core::types::config::{BootstrapConfig, Config, Member};
use quorate_core::types::id::{CallId, ClusterId, Epoch, Key, LogPosition, NodeId, OperationId, Owner, StoreToken};
use quorate_core::types::keyspace::{Consistency, Keyspace, Mode};
use quorate_core::types::row::{Row, RowKind, RowValue};
use quorate_core::types::time::{Duration, Instant, Now, WallTime};
use quorate_core::types::version::{CausalContext, Content, Hlc, Record, Version};
use quorate_core::{Effect, Effects, IdentityStatus, Input, Node};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub(crate) struct Host {
    pub(crate) node: Node,
    /// The node's durable state.
    pub(crate) disk: MapTree,
    pub(crate) blobs: Blobs,
    pub(crate) pending_storage: VecDeque<(StoreToken, StoreOp)>,
    pub(crate) notices: Vec<Notice>,
    /// The number of rows that scans have returned.
    pub(crate) rows_scanned: BTreeMap<RowKind, usize>,
    pub(crate) is_storage_stalled: bool,
    /// Stalled storage operations complete on the next tick.
    pub(crate) is_slow: bool,
    /// Hint deletions fail with a full-disk error.
    pub(crate) fails_hint_deletes: bool,
    /// The deletion of a partition that has moved away fails with a full-disk error.
    pub(crate) fails_cleanup: bool,
    /// Steps that store a value fail with a full-disk error.
    pub(crate) is_full: bool,
    /// The rows that the disk rejects until they are restored or written off.
    pub(crate) lost: Vec<LostRows>,
    /// Reads and scans of this kind of row fail with this error.
    pub(crate) failing_reads: Option<(RowKind, StoreError)>,
    /// The number of records that were merged into the disk.
    pub(crate) merges: usize,
    pub(crate) wall_clock_offset_micros: i64,
    /// The inputs queued while the process is paused, or `None` if it is running.
    queued_inputs: Option<Vec<Input>>,
    is_releasing: bool,
    up: bool,
    starts: u64,
}

impl Host {
    fn new(node: Node) -> Self {
        let (pending_storage, notices) = (VecDeque::new(), Vec::new());
        Self {
            node,
            disk: MapTree::default(),
            blobs: Blobs::default(),
            lost: Vec::new(),
            pending_storage,
            notices,
            rows_scanned: BTreeMap::new(),
            is_storage_stalled: false,
            is_slow: false,
            fails_hint_deletes: false,
            fails_cleanup: false,
            is_full: false,
            failing_reads: None,
            merges: 0,
            wall_clock_offset_micros: 0,
            queued_inputs: None,
            is_releasing: false,
            up: true,
            starts: 0,
        }
    }

    fn execute(&mut self, op: StoreOp) -> StoreOutcome {
        match (&op, self.failing_reads) {
            (
                StoreOp::Read { row: Row { range, .. } }
                | StoreOp::ReadMetadata { row: Row { range, .. } }
                | StoreOp::Scan { range, .. }
                | StoreOp::ScanMetadata { range, .. },
                Some((kind, error)),
            ) if range.kind == kind => StoreOutcome::Failed { error },
            _ => store::execute(&mut self.tree(), op),
        }
    }

    fn tree(&mut self) -> BlobTree<'_> {
        BlobTree { rows: &mut self.disk, blobs: &mut self.blobs, lost: &mut self.lost }
    }
}

/// A condition on the receiver and the body of a message.
type MessageFilter = dyn Fn(u32, &Body) -> bool;

pub(crate) struct TestCluster {
    pub(crate) hosts: BTreeMap<u32, Host>,
    pub(crate) bootstrap: BootstrapConfig,
    config: Config,
    /// The version that every node starts from. With [`ClusterVersion::INITIAL`], only the Raft log finalizes one.
    pub(crate) bootstrap_version: ClusterVersion,
    now: Instant,
    in_flight: VecDeque<(u32, u32, Message)>,
    /// The time that a message takes from one region to another.
    pub(crate) remote_latency: Duration,
    /// The messages between regions, each with the time at which it can be delivered.
    delayed: VecDeque<(Instant, (u32, u32, Message))>,
    partition: BTreeSet<(u32, u32)>,
    lost_connections: BTreeSet<(u32, u32)>,
    /// Replay messages for this key are dropped.
    pub(crate) blocked_replay_key: Option<Key>,
    /// Messages of the kind with this name are dropped.
    pub(crate) dropped_kind: Option<&'static str>,
    /// Selects the messages that go to `held` instead of their receivers.
    holds: Box<MessageFilter>,
    pub(crate) held: Vec<(u32, u32, Message)>,
    /// The kinds of all delivered messages.
    pub(crate) delivered: Vec<Kind>,
    /// The kind, sender and receiver of all delivered messages.
    pub(crate) delivered_routes: Vec<(Kind, u32, u32)>,
    pub(crate) responses: BTreeMap<u64, ClientResponse>,
    calls: u64,
}

const WALL_CLOCK_START_MICROS: u64 = 1_700_000_000_000_000;

/// Returns a configuration without Raft elections or failure detection, for tests that commit changes themselves.
/// Its reads ask every replica.
pub(crate) fn scripted_config() -> Config {
    let (election_timeout, probe_interval) = (Duration::ZERO, Duration::ZERO);
    Config { election_timeout, probe_interval, has_partial_reads: false, ..Config::default() }
}

impl TestCluster {
    /// Creates a cluster of `n` nodes with N = 3 and R = W = 2.
    ///
    /// Keys under `reg/` are registers, `sib/` keeps siblings, `cas/` uses chains, and all others are `lww`. `any/` and
    /// `anysib/` use sloppy quorums.
    pub(crate) fn new(n: u32) -> Self {
        Self::with(n, scripted_config())
    }

    pub(crate) fn with(n: u32, config: Config) -> Self {
        let mut cluster = Self::from_bootstrap_config(Self::default_bootstrap(n), config);
        cluster.settle();
        for host in cluster.hosts.values() {
            assert_eq!(host.node.standing(), IdentityStatus::Member);
        }
        cluster
    }

    /// Creates a cluster that commits configuration changes through Raft. With `new`, the test commits them.
    pub(crate) fn with_raft(n: u32) -> Self {
        Self::with(n, Config::default())
    }

    /// Like [`Self::with_raft`], and runs until there is a leader.
    pub(crate) fn with_leader(n: u32) -> Self {
        let mut cluster = Self::with_raft(n);
        cluster.run_for(Duration::from_secs(1));
        cluster
    }

    /// Like [`Self::with`], at an earlier cluster version.
    pub(crate) fn at_version(n: u32, config: Config, version: ClusterVersion) -> Self {
        let mut cluster = Self::starting_at(Self::default_bootstrap(n), config, version);
        cluster.settle();
        cluster
    }

    pub(crate) fn starting(n: u32) -> Self {
        Self::from_bootstrap_config(Self::default_bootstrap(n), scripted_config())
    }

    fn default_bootstrap(n: u32) -> BootstrapConfig {
        let members = (1..=n).map(|id| Member::new(NodeId(id), "z", format!("r{id}"))).collect();
        let copies = n.min(3) as u8;
        let keyspace = |prefix: &'static str, mode| {
            Keyspace::new(Bytes::from_static(prefix.as_bytes()), mode, [copies, copies / 2 + 1, copies / 2 + 1])
        };
        let sloppy = |prefix, mode| Keyspace { sloppy: true, ..keyspace(prefix, mode) };
        let keyspaces = vec![
            keyspace("", Mode::Lww),
            keyspace("reg/", Mode::Register),
            keyspace("sib/", Mode::Siblings),
            sloppy("any/", Mode::Lww),
            sloppy("anysib/", Mode::Siblings),
            keyspace("cas/", Mode::Chain),
        ];
        BootstrapConfig::checked(ClusterId(7), members, 16, copies, keyspaces).unwrap()
    }

    /// Creates a three-node Raft cluster with 256 chain partitions.
    pub(crate) fn with_many_partitions() -> Self {
        let members = (1..=3).map(|id| Member::new(NodeId(id), "z", format!("r{id}"))).collect();
        let chains = Keyspace::new(Bytes::new(), Mode::Chain, [3, 2, 2]);
        let bootstrap = BootstrapConfig::checked(ClusterId(7), members, 256, 3, vec![chains]).unwrap();
        let mut cluster = Self::from_bootstrap_config(bootstrap, Config::default());
        cluster.settle();
        cluster
    }

    /// Creates nine nodes, assigned round-robin to the regions a, b and c.
    ///
    /// Most keys have three replicas in a, three in b and two in c. `sib/` keeps siblings, `two/` has no replicas in c,
    /// and `any/` uses sloppy quorums.
    pub(crate) fn in_regions() -> Self {
        Self::in_regions_with(scripted_config())
    }

    pub(crate) fn in_regions_with(config: Config) -> Self {
        let region = |id: u32| ["a", "b", "c"][(id as usize - 1) % 3].to_owned();
        let member = |id| Member { region: region(id), ..Member::new(NodeId(id), "z", format!("r{id}")) };
        let keyspace = |prefix: &'static str, mode, regions: [u8; 3], sloppy| {
            let n: u8 = regions.iter().sum();
            let regions = ["a", "b", "c"].map(str::to_owned).into_iter().zip(regions).filter(|(_, copies)| *copies > 0);
            let regions = regions.collect();
            Keyspace {
                sloppy,
                regions,
                ..Keyspace::new(Bytes::from_static(prefix.as_bytes()), mode, [n, n / 2 + 1, n / 2 + 1])
            }
        };
        let keyspaces = vec![
            keyspace("", Mode::Lww, [3, 3, 2], false),
            keyspace("sib/", Mode::Siblings, [2, 2, 2], false),
            keyspace("two/", Mode::Lww, [2, 2, 0], false),
            keyspace("any/", Mode::Lww, [1, 1, 1], true),
        ];
        let bootstrap =
            BootstrapConfig::checked(ClusterId(7), (1..=9).map(member).collect(), 16, 8, keyspaces).unwrap();
        let mut cluster = Self::from_bootstrap_config(bootstrap, config);
        cluster.settle();
        cluster
    }

    pub(crate) fn from_bootstrap_config(bootstrap: BootstrapConfig, config: Config) -> Self {
        Self::starting_at(bootstrap, config, ClusterVersion::LATEST)
    }

    pub(crate) fn starting_at(bootstrap: BootstrapConfig, config: Config, bootstrap_version: ClusterVersion) -> Self {
        let config = config.checked().unwrap();
        let new_node = |id: u32| Node::bootstrap(NodeId(id), bootstrap.clone(), config.clone(), 40 + u64::from(id));
        let ids = bootstrap.members().iter().map(|member| member.id.0);
        let hosts = ids.map(|id| (id, Host::new(new_node(id).with_bootstrap_version(bootstrap_version)))).collect();
        Self {
            hosts,
            bootstrap,
            config,
            bootstrap_version,
            now: Instant::ZERO,
            in_flight: VecDeque::new(),
            remote_latency: Duration::ZERO,
            delayed: VecDeque::new(),
            partition: BTreeSet::new(),
            lost_connections: BTreeSet::new(),
            blocked_replay_key: None,
            dropped_kind: None,
            holds: Box::new(|_, _| false),
            held: Vec::new(),
            delivered: Vec::new(),
            delivered_routes: Vec::new(),
            responses: BTreeMap::new(),
            calls: 0,
        }
    }

    pub(crate) fn handle(&mut self, id: u32, input: Input) {
        if !self.hosts[&id].up {
            return;
        }
        let now = Now { monotonic: self.now, wall: self.wall_clock(id) };
        let host = self.hosts.get_mut(&id).unwrap();
        if let Some(queued_inputs) = &mut host.queued_inputs {
            return if !matches!(input, Input::Tick) {
                queued_inputs.push(input)
            };
        }
        let (mut effects, mut scans) = (Effects::default(), Vec::new());
        host.node.handle(now, input, &mut effects);
        for effect in effects.drain() {
            match effect {
                Effect::Send { to, message } => match self.latency(id, to.0) {
                    Duration::ZERO => self.in_flight.push_back((id, to.0, message)),
                    latency => self.delayed.push_back((self.now + latency, (id, to.0, message))),
                },
                Effect::Reply { call, response } => {
                    assert!(self.responses.insert(call.sequence, response).is_none(), "a call completes only once");
                }
                // As on a real disk, a scan sees what is durable now, regardless of pending writes.
                Effect::Store {
                    token,
                    op: ref op @ (StoreOp::Scan { range, .. } | StoreOp::ScanMetadata { range, .. }),
                } => scans.push((token, op.clone(), range.kind)),
                Effect::Store { token, op } => self.hosts.get_mut(&id).unwrap().pending_storage.push_back((token, op)),
                Effect::Notice(notice) => self.hosts.get_mut(&id).unwrap().notices.push(notice),
            }
        }
        for (token, op, kind) in scans {
            let host = self.hosts.get_mut(&id).unwrap();
            let (outcome, synced) = (host.execute(op), LogPosition(host.disk.applied().0));
            if let StoreOutcome::Scanned { rows, .. } = &outcome {
                *host.rows_scanned.entry(kind).or_default() += rows.len();
            }
            self.handle(id, Input::Stored { token, outcome, synced });
        }
        if !self.hosts[&id].is_storage_stalled {
            self.release_storage(id);
        }
    }

    fn latency(&self, from: u32, to: u32) -> Duration {
        let region = |id| self.bootstrap.members().iter().find(|member| member.id.0 == id).map(|member| &member.region);
        if region(from) == region(to) { Duration::ZERO } else { self.remote_latency }
    }

    /// Pauses a process: time passes, but it handles no input.
    pub(crate) fn pause(&mut self, id: u32) {
        self.hosts.get_mut(&id).unwrap().queued_inputs = Some(Vec::new());
    }

    /// Returns the inputs queued for a paused process.
    pub(crate) fn queued_inputs(&self, id: u32) -> &[Input] {
        self.hosts[&id].queued_inputs.as_deref().expect("the process is paused")
    }

    /// Resumes a paused process. It handles a tick first, and then the queued inputs.
    pub(crate) fn resume(&mut self, id: u32) {
        let queued_inputs = self.hosts.get_mut(&id).unwrap().queued_inputs.take().expect("the process is paused");
        self.handle(id, Input::Tick);
        queued_inputs.into_iter().for_each(|input| self.handle(id, input));
    }

    /// Returns the wall-clock time of node `id`.
    pub(crate) fn wall_clock(&self, id: u32) -> WallTime {
        let ahead = self.hosts[&id].wall_clock_offset_micros;
        WallTime::from_micros(WALL_CLOCK_START_MICROS.wrapping_add_signed(ahead) + self.now.as_micros())
    }

    /// Sets the wall-clock offset of these nodes in microseconds, and runs until all nodes have noticed.
    pub(crate) fn set_wall_clock_offsets(&mut self, ids: &[u32], ahead: i64) {
        for id in ids {
            self.hosts.get_mut(id).unwrap().wall_clock_offset_micros = ahead;
        }
        self.run_for(Duration::from_secs(10));
    }

    /// Completes all pending storage operations of node `id`, in order.
    pub(crate) fn release_storage(&mut self, id: u32) {
        // Each completion is an input, which would otherwise complete the next one in a deeper call.
        if std::mem::replace(&mut self.hosts.get_mut(&id).unwrap().is_releasing, true) {
            return;
        }
        while !self.hosts[&id].pending_storage.is_empty() {
            self.complete_next_storage_op(id);
        }
        self.hosts.get_mut(&id).unwrap().is_releasing = false;
    }

    /// Completes the oldest pending storage operation of node `id`.
    pub(crate) fn complete_next_storage_op(&mut self, id: u32) {
        let (token, op) =
            self.hosts.get_mut(&id).unwrap().pending_storage.pop_front().expect("an operation is pending");
        let deletes_hint = |step: &Step| matches!(step, Step::Delete { row } if row.range.kind == RowKind::Missed);
        let drops_data = |step: &Step| matches!(step, Step::DeleteRange { range, .. } if range.kind == RowKind::Data);
        let host = self.hosts.get_mut(&id).unwrap();
        let is_rejected = host.is_full && count_steps(&op, |step| stores_value(&host.disk, step)) > 0
            || host.fails_hint_deletes && count_steps(&op, deletes_hint) > 0
            || host.fails_cleanup && token.owner == Owner::Cleanup && count_steps(&op, drops_data) > 0;
        host.merges += count_steps(&op, is_merge);
        let outcome = if is_rejected { StoreOutcome::Failed { error: StoreError::Full } } else { host.execute(op) };
        let synced = LogPosition(host.disk.applied().0);
        self.handle(id, Input::Stored { token, outcome, synced });
    }

    /// Completes the pending storage operations of node `id` that precede its first merge.
    pub(crate) fn complete_storage_before_merge(&mut self, id: u32) {
        while self.hosts[&id].pending_storage.front().is_some_and(|(_, op)| count_steps(op, is_merge) == 0) {
            self.complete_next_storage_op(id);
        }
    }

    /// Delivers messages until none is left, without advancing time.
    pub(crate) fn deliver(&mut self) {
        let delivered_before = self.delivered.len();
        while let Some((from, to, message)) = self.in_flight.pop_front() {
            if (self.holds)(to, &message.body) {
                self.held.push((from, to, message));
                continue;
            }
            let is_lost = matches!(&message.body, Body::Hint(HintMessage::Bring { key, .. })
                if Some(key) == self.blocked_replay_key.as_ref());
            let is_lost = is_lost || self.dropped_kind == Some(message.body.kind().name());
            if !self.partition.contains(&(from, to)) && !is_lost && self.hosts.contains_key(&to) {
                self.delivered.push(message.body.kind());
                self.delivered_routes.push((message.body.kind(), from, to));
                assert!(self.delivered.len() < delivered_before + 100_000, "endless message loop");
                self.handle(to, Input::Message { from: NodeId(from), message });
            }
        }
    }

    /// Holds back the matching messages from now on. Sends on those that were held so far, and returns copies of them.
    pub(crate) fn hold(&mut self, filter: impl Fn(u32, &Body) -> bool + 'static) -> Vec<(u32, u32, Message)> {
        self.holds = Box::new(filter);
        self.in_flight.extend(self.held.clone());
        std::mem::take(&mut self.held)
    }

    pub(crate) fn is_holding(&self) -> bool {
        !self.held.is_empty()
    }

    /// Delivers only the messages from one node to another.
    pub(crate) fn deliver_between(&mut self, from: u32, to: u32) {
        let waiting = std::mem::take(&mut self.in_flight);
        let (chosen, rest): (VecDeque<_>, VecDeque<_>) = waiting.into_iter().partition(|m| (m.0, m.1) == (from, to));
        self.in_flight = rest;
        for (from, to, message) in chosen {
            self.handle(to, Input::Message { from: NodeId(from), message });
        }
    }

    /// Removes and returns the messages in flight from one node to another.
    pub(crate) fn take_in_flight(&mut self, from: u32, to: u32) -> Vec<Message> {
        let waiting = std::mem::take(&mut self.in_flight);
        let (taken, rest): (VecDeque<_>, VecDeque<_>) = waiting.into_iter().partition(|m| (m.0, m.1) == (from, to));
        self.in_flight = rest;
        taken.into_iter().map(|(.., message)| message).collect()
    }

    /// Notifies node `id` that its connection to `peer` is lost.
    pub(crate) fn lose_connection(&mut self, id: u32, peer: u32) {
        self.lost_connections.insert((id, peer));
        self.handle(id, Input::PeerLost { peer: NodeId(peer) });
    }

    /// Requests an immediate anti-entropy comparison on node `id`.
    pub(crate) fn start_anti_entropy(&mut self, id: u32) {
        self.handle(id, Input::Compare);
    }

    /// Delivers the given message, whenever it was sent.
    pub(crate) fn receive(&mut self, id: u32, from: u32, message: Message) {
        self.handle(id, Input::Message { from: NodeId(from), message });
    }

    /// Injects a message from `from` to `to`, and delivers all resulting messages.
    pub(crate) fn inject(&mut self, from: u32, to: u32, body: Body) {
        let sender = self.hosts[&from].node.sender().unwrap();
        self.receive(to, from, Message { sender, clock: Hlc::ZERO, epoch: Epoch(1), body });
        self.deliver();
    }

    /// Sends node `id` a partition configuration from node `from`.
    pub(crate) fn send_partition_config(&mut self, id: u32, from: u32, config: PartitionConfig) {
        let sender = self.hosts[&from].node.sender().unwrap();
        let body = Body::Configuration(ConfigurationMessage::Newer { config });
        self.receive(id, from, Message { sender, clock: Hlc::ZERO, epoch: Epoch(1), body });
    }

    /// Adds a node that is not in the bootstrap configuration.
    pub(crate) fn add(&mut self, id: u32, seed: u64) {
        let node = Node::join(NodeId(id), self.bootstrap.clone(), self.config.clone(), seed);
        self.hosts.insert(id, Host::new(node.with_bootstrap_version(self.bootstrap_version)));
        self.handle(id, Input::Tick);
    }

    /// Returns the sender and receiver of each in-flight message of this kind.
    pub(crate) fn routes_in_flight(&self, kind: Kind) -> Vec<(u32, u32)> {
        let waiting = self.in_flight.iter().filter(|(.., message)| message.body.kind() == kind);
        waiting.map(|(from, to, _)| (*from, *to)).collect()
    }

    pub(crate) fn drop_in_flight(&mut self) {
        self.in_flight.clear();
    }

    /// Ticks and delivers until the cluster is quiescent.
    pub(crate) fn settle(&mut self) {
        for _ in 0..20 {
            for id in self.ids() {
                self.handle(id, Input::Tick);
            }
            self.deliver();
        }
        self.exchange_wall_clocks();
    }

    /// Reports the wall clock of each reachable peer to every node, as the transport would.
    fn exchange_wall_clocks(&mut self) {
        let ids = self.ids();
        for (id, peer) in ids.iter().flat_map(|&id| ids.iter().map(move |&peer| (id, peer))) {
            // A paused process measures nothing. A queued reading would make its own clock seem ahead.
            let is_running = self.hosts[&id].queued_inputs.is_none();
            if id != peer && is_running && self.hosts[&peer].up && !self.partition.contains(&(peer, id)) {
                let round_trip = self.latency(id, peer) + self.latency(peer, id);
                let (within, wall_clock) = (round_trip.max(Duration::from_millis(1)), self.wall_clock(peer));
                self.handle(id, Input::PeerWallClock { peer: NodeId(peer), within, wall: wall_clock });
            }
        }
    }

    pub(crate) fn run_for(&mut self, span: Duration) {
        let until = self.now + span;
        while self.now < until {
            self.now = (self.now + Duration::from_millis(10)).min(until);
            let arrived = self.delayed.iter().take_while(|(at, _)| *at <= self.now).count();
            self.in_flight.extend(self.delayed.drain(..arrived).map(|(_, message)| message));
            for id in self.ids() {
                if self.hosts[&id].is_slow {
                    self.release_storage(id);
                }
                self.handle(id, Input::Tick);
            }
            self.deliver();
            if self.now.as_micros().is_multiple_of(1_000_000) {
                self.exchange_wall_clocks();
            }
        }
    }

    pub(crate) fn ids(&self) -> Vec<u32> {
        self.hosts.keys().copied().collect()
    }

    pub(crate) fn partition(&mut self, a: &[u32], b: &[u32]) {
        for &a in a {
            for &b in b {
                self.partition.insert((a, b));
                self.partition.insert((b, a));
            }
        }
    }

    /// Drops the messages of one direction of a link.
    pub(crate) fn block(&mut self, from: u32, to: u32) {
        self.partition.insert((from, to));
    }

    /// Drops all messages to node `id`, but not those from it.
    pub(crate) fn block_incoming(&mut self, id: u32) {
        let others = self.ids().into_iter().filter(|other| *other != id);
        self.partition.extend(others.map(|other| (other, id)));
    }

    pub(crate) fn heal(&mut self) {
        self.partition.clear();
        for (id, peer) in std::mem::take(&mut self.lost_connections) {
            self.handle(id, Input::PeerBack { peer: NodeId(peer) });
        }
    }

    pub(crate) fn crash(&mut self, id: u32) {
        let host = self.hosts.get_mut(&id).unwrap();
        host.up = false;
        host.is_storage_stalled = false;
        host.pending_storage.clear();
    }

    /// Removes the index rows from the disk of a stopped node.
    pub(crate) fn remove_indexes(&mut self, id: u32) {
        let disk = &mut self.hosts.get_mut(&id).unwrap().disk;
        let rows = disk.of_kind(RowKind::Index).map(|(range, key, _)| (range.row(key.clone()), None)).collect();
        disk.change(TreeBatch { rows, applied: disk.applied(), keys_more: 0 });
    }

    pub(crate) fn restart(&mut self, id: u32) {
        self.restart_with(id, self.config.clone());
    }

    pub(crate) fn restart_with(&mut self, id: u32, config: Config) {
        let host = self.hosts.get_mut(&id).unwrap();
        let (facts, position) = (store::facts(&host.tree()).unwrap(), LogPosition(host.disk.applied().0));
        // Give every process a different seed.
        host.starts += 1;
        let node = Node::recover(config, 40 + u64::from(id) + 100 * host.starts, &facts, position);
        // All processes share one monotonic clock, which a restart does not reset.
        self.start(id, node);
    }

    /// Starts a process and exchanges wall-clock readings with its peers.
    pub(crate) fn start(&mut self, id: u32, node: Node) {
        let host = self.hosts.get_mut(&id).unwrap();
        host.node = node.with_bootstrap_version(self.bootstrap_version);
        host.up = true;
        self.handle(id, Input::Tick);
        self.exchange_wall_clocks();
    }

    /// Bootstraps a node again on an empty disk, as an operator might by mistake.
    pub(crate) fn bootstrap_again(&mut self, id: u32) {
        self.hosts.get_mut(&id).unwrap().disk = MapTree::default();
        let node = Node::bootstrap(NodeId(id), self.bootstrap.clone(), self.config.clone(), 4_000 + u64::from(id));
        self.start(id, node);
    }

    /// Restarts a node on an empty disk, without bootstrapping.
    pub(crate) fn restart_wiped(&mut self, id: u32, seed: u64) {
        self.hosts.get_mut(&id).unwrap().disk = MapTree::default();
        let node = Node::join(NodeId(id), self.bootstrap.clone(), self.config.clone(), seed);
        self.start(id, node);
    }

    /// Delivers a committed change to the given nodes.
    pub(crate) fn commit(&mut self, ids: &[u32], epoch: u64, change: &Change) {
        for &id in ids {
            self.handle(id, Input::Committed { epoch: Epoch(epoch), change: change.clone() });
        }
    }

    /// Proposes a configuration change on node `on`.
    pub(crate) fn propose(&mut self, on: u32, change: &Change) {
        self.handle(on, Input::Propose { change: change.clone() });
        self.deliver();
    }

    /// Records every node's `chain_members_min` in the Raft log, as a host does. It needs a leader.
    pub(crate) fn record_chain_minimum(&mut self) {
        for id in self.ids() {
            let state = self.hosts[&id].node.cluster().unwrap();
            if let Some(change) = chain_minimum_change(state, NodeId(id), self.config.chain_members_min) {
                self.propose(id, &change);
            }
        }
    }

    pub(crate) fn submit(&mut self, on: u32, request: impl Into<Request>) -> u64 {
        self.calls += 1;
        let call = CallId { connection: u64::from(on), sequence: self.calls };
        self.handle(on, Input::Client { call, request: request.into() });
        self.calls
    }

    /// Submits a request and delivers messages. Returns the response if it arrives without time advancing.
    pub(crate) fn execute(&mut self, on: u32, request: impl Into<Request>) -> Option<ClientResponse> {
        let call = self.submit(on, request);
        self.deliver();
        self.responses.get(&call).cloned()
    }

    pub(crate) fn put(&mut self, on: u32, k: &str, value: &str) -> ClientResponse {
        self.execute(on, put(k, value)).expect("the put completes without time advancing")
    }

    pub(crate) fn get(&mut self, on: u32, k: &str) -> ClientResponse {
        self.execute(on, get(k)).expect("the get completes without time advancing")
    }

    pub(crate) fn replicas(&self, k: &str) -> Vec<u32> {
        let cluster = ClusterState::bootstrapped(self.bootstrap.clone());
        let key = key(k);
        let place = cluster.locate(&key).unwrap();
        cluster.replicas(place.group, place.partition).replicas().map(|replica| replica.node.0).collect()
    }

    pub(crate) fn stored_record(&self, id: u32, k: &str) -> Option<&Record> {
        let cluster = ClusterState::bootstrapped(self.bootstrap.clone());
        let place = cluster.locate(&key(k)).unwrap();
        let row = Row::data(place.group, place.partition, key(k));
        self.hosts[&id].disk.value(&row)?.record()
    }
}

fn count_steps(op: &StoreOp, is_counted: impl Fn(&Step) -> bool) -> usize {
    if let StoreOp::Apply { steps } = op { steps.iter().filter(|step| is_counted(step)).count() } else { 0 }
}

fn stores_value(disk: &MapTree, step: &Step) -> bool {
    match step {
        Step::Merge { row, record } => {
            let stored = disk.get(row).unwrap().and_then(RowValue::into_record);
            !record.is_deleted() && stored.is_none_or(|stored| !stored.summary().covers(&record.summary()))
        }
        Step::AssignDot { put, .. } => put.content != Content::Tombstone,
        Step::Put { value, .. } => {
            Update::decode(value).is_some_and(|it| matches!(it.content, Some(Content::Value(_))))
        }
        _ => false,
    }
}

fn is_merge(step: &Step) -> bool {
    matches!(step, Step::Merge { .. })
}

pub(crate) fn key(k: &str) -> Key {
    Key::new(Bytes::copy_from_slice(k.as_bytes())).unwrap()
}

pub(crate) fn get(k: &str) -> KeyRequest {
    let (timeout, consistency) = (None, Consistency::Keyspace);
    KeyRequest {
        id: None,
        key: key(k),
        timeout,
        consistency,
        command: Command::Get { context: None, newest_only: false },
    }
}

pub(crate) fn put(k: &str, value: &str) -> KeyRequest {
    let value = Bytes::copy_from_slice(value.as_bytes());
    KeyRequest { command: Command::Put { value, ttl: Lifetime::Forever, context: None, presented: None }, ..get(k) }
}

/// Sets the TTL of a put.
pub(crate) fn with_ttl(mut request: KeyRequest, lifetime: Lifetime) -> KeyRequest {
    let Command::Put { ttl, .. } = &mut request.command else { panic!("only a put has a TTL") };
    *ttl = lifetime;
    request
}

/// Returns a request that changes the TTL of a key.
pub(crate) fn expire(k: &str, after: Option<Duration>) -> KeyRequest {
    KeyRequest { command: Command::Expire { after }, ..get(k) }
}

pub(crate) fn delete(k: &str) -> KeyRequest {
    KeyRequest { command: Command::Delete { context: None, presented: None }, ..get(k) }
}

/// Turns a write into a retry that presents `version`.
pub(crate) fn with_version(mut request: KeyRequest, version: Version) -> KeyRequest {
    match &mut request.command {
        Command::Get { .. }
        | Command::GetMetadata { .. }
        | Command::Expire { .. }
        | Command::Attempt(_)
        | Command::Transaction(_)
        | Command::Remove { .. }
        | Command::PutAt { .. } => {
            panic!("only writes have a version")
        }
        Command::Put { presented, .. } | Command::Delete { presented, .. } => *presented = Some(version),
    }
    request
}

/// Adds a causal context to a request.
pub(crate) fn with_context(mut request: KeyRequest, seen: CausalContext) -> KeyRequest {
    match &mut request.command {
        Command::Expire { .. } | Command::Attempt(_) | Command::Transaction(_) => {
            panic!("this command takes no context")
        }
        Command::Get { context, .. }
        | Command::GetMetadata { context, .. }
        | Command::Put { context, .. }
        | Command::PutAt { context, .. }
        | Command::Remove { context }
        | Command::Delete { context, .. } => {
            *context = Some(seen);
        }
    }
    request
}

/// Adds a client request ID to a request.
pub(crate) fn with_request_id(request: KeyRequest, sequence: u64) -> KeyRequest {
    KeyRequest { id: OperationId::checked(Bytes::from_static(b"client"), sequence), ..request }
}

pub(crate) fn value(response: &ClientResponse) -> String {
    match &response.outcome {
        Outcome::Values(values) => {
            values.iter().map(|value| str::from_utf8(value).unwrap()).collect::<Vec<_>>().join(" | ")
        }
        Outcome::Missing => "(missing)".into(),
        other => format!("{other:?}"),
    }
}
