//! An in-memory cluster for scripted protocol tests. The test controls message delivery, storage completion and time.
//!
//! This is not the simulator: it has no randomness and no disk model, and time advances only on request. Storage
//! operations become durable immediately unless the test stalls them. A crash discards stalled operations.

use bytes::Bytes;
use quorate_core::cluster::{Change, ClusterState, PartitionConfig};
use quorate_core::io::effect::{ClientResponse, Notice, Outcome};
use quorate_core::io::input::{ClientRequest, Command, Lifetime};
use quorate_core::io::message::{Body, ConfigurationMessage, HintMessage, Kind, Message};
use quorate_core::io::storage_op::{Step, StoreError, StoreOp, StoreOutcome};
use quorate_core::storage::store::{self, MapTree};
use quorate_core::types::config::{Config, Founding, Member};
use quorate_core::types::id::{CallId, ClusterId, Epoch, Key, LogPosition, NodeId, OperationId, StoreToken};
use quorate_core::types::keyspace::{Consistency, Keyspace, Mode};
use quorate_core::types::row::{Row, RowKind};
use quorate_core::types::time::{Duration, Instant, Now, WallTime};
use quorate_core::types::version::{CausalContext, Hlc, Record, Version};
use quorate_core::{Effect, Effects, Input, Node, Standing};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub(crate) struct Host {
    pub(crate) node: Node,
    /// The node's durable state.
    pub(crate) disk: MapTree,
    held_back: VecDeque<(StoreToken, StoreOp)>,
    pub(crate) notices: Vec<Notice>,
    pub(crate) holds_back: bool,
    /// Stalled storage operations complete on the next tick.
    pub(crate) is_slow: bool,
    /// Hint deletions fail with a full-disk error.
    pub(crate) keeps_notes: bool,
    pub(crate) wall_ahead: i64,
    /// The inputs queued while the process is paused, or `None` if it is running.
    unheard: Option<Vec<Input>>,
    up: bool,
    starts: u64,
}

impl Host {
    fn new(node: Node) -> Self {
        let (held_back, notices) = (VecDeque::new(), Vec::new());
        Self {
            node,
            disk: MapTree::default(),
            held_back,
            notices,
            holds_back: false,
            is_slow: false,
            keeps_notes: false,
            wall_ahead: 0,
            unheard: None,
            up: true,
            starts: 0,
        }
    }
}

pub(crate) struct Cluster {
    pub(crate) hosts: BTreeMap<u32, Host>,
    pub(crate) founding: Founding,
    config: Config,
    now: Instant,
    waiting: VecDeque<(u32, u32, Message)>,
    cut: BTreeSet<(u32, u32)>,
    lost: BTreeSet<(u32, u32)>,
    /// Replay messages for this key are dropped.
    pub(crate) cannot_be_brought: Option<Key>,
    /// Messages of the kind with this name are dropped.
    pub(crate) lost_kind: Option<&'static str>,
    /// The kinds of all delivered messages.
    pub(crate) heard: Vec<Kind>,
    /// The kind, sender and receiver of all delivered messages.
    pub(crate) ways: Vec<(Kind, u32, u32)>,
    pub(crate) answers: BTreeMap<u64, ClientResponse>,
    calls: u64,
}

const START_OF_WALLS: u64 = 1_700_000_000_000_000;

/// Returns a configuration without Raft elections or failure detection, for tests that commit changes themselves.
pub(crate) fn told_of_changes() -> Config {
    Config { election_timeout: Duration::ZERO, probe_interval: Duration::ZERO, ..Config::default() }
}

impl Cluster {
    /// Creates a cluster of `n` nodes with N = 3 and R = W = 2.
    ///
    /// Keys under `reg/` are registers, `sib/` keeps siblings, `cas/` uses chains, and all others are `lww`. `any/` and
    /// `anysib/` use sloppy quorums.
    pub(crate) fn new(n: u32) -> Self {
        Self::with(n, told_of_changes())
    }

    pub(crate) fn with(n: u32, config: Config) -> Self {
        let mut cluster = Self::founded_with(n, config);
        cluster.settle();
        for host in cluster.hosts.values() {
            assert_eq!(host.node.standing(), Standing::Member);
        }
        cluster
    }

    /// Creates a cluster that commits configuration changes through Raft. With `new`, the test commits them.
    pub(crate) fn deciding(n: u32) -> Self {
        Self::with(n, Config::default())
    }

    pub(crate) fn unfounded(n: u32) -> Self {
        Self::founded_with(n, told_of_changes())
    }

    fn founded_with(n: u32, config: Config) -> Self {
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
        Self::founded_by(Founding::checked(ClusterId(7), members, 16, copies, keyspaces).unwrap(), config)
    }

    /// Creates a three-node Raft cluster with 256 chain partitions.
    pub(crate) fn finely_divided() -> Self {
        let members = (1..=3).map(|id| Member::new(NodeId(id), "z", format!("r{id}"))).collect();
        let chains = Keyspace::new(Bytes::new(), Mode::Chain, [3, 2, 2]);
        let founding = Founding::checked(ClusterId(7), members, 256, 3, vec![chains]).unwrap();
        let mut cluster = Self::founded_by(founding, Config::default());
        cluster.settle();
        cluster
    }

    /// Creates nine nodes, assigned round-robin to the regions a, b and c.
    ///
    /// Most keys have three replicas in a, three in b and two in c. `sib/` keeps siblings, `two/` has no replicas in c,
    /// and `any/` uses sloppy quorums.
    pub(crate) fn in_regions() -> Self {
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
        let founding = Founding::checked(ClusterId(7), (1..=9).map(member).collect(), 16, 8, keyspaces).unwrap();
        let mut cluster = Self::founded_by(founding, told_of_changes());
        cluster.settle();
        cluster
    }

    fn founded_by(founding: Founding, config: Config) -> Self {
        let config = config.checked().unwrap();
        let found = |id: u32| Node::found(NodeId(id), founding.clone(), config.clone(), 40 + u64::from(id));
        let ids = founding.members().iter().map(|member| member.id.0);
        let hosts = ids.map(|id| (id, Host::new(found(id)))).collect();
        Self {
            hosts,
            founding,
            config,
            now: Instant::ZERO,
            waiting: VecDeque::new(),
            cut: BTreeSet::new(),
            lost: BTreeSet::new(),
            cannot_be_brought: None,
            lost_kind: None,
            heard: Vec::new(),
            ways: Vec::new(),
            answers: BTreeMap::new(),
            calls: 0,
        }
    }

    pub(crate) fn handle(&mut self, id: u32, input: Input) {
        if !self.hosts[&id].up {
            return;
        }
        let now = Now { monotonic: self.now, wall: self.wall(id) };
        let host = self.hosts.get_mut(&id).unwrap();
        if let Some(unheard) = &mut host.unheard {
            return if !matches!(input, Input::Tick) {
                unheard.push(input)
            };
        }
        let (mut effects, mut scans) = (Effects::default(), Vec::new());
        host.node.handle(now, input, &mut effects);
        for effect in effects.drain() {
            match effect {
                Effect::Send { to, message } => self.waiting.push_back((id, to.0, message)),
                Effect::Reply { call, response } => {
                    assert!(self.answers.insert(call.sequence, response).is_none(), "a call completes only once");
                }
                // As on a real disk, a scan sees what is durable now, regardless of pending writes.
                Effect::Store { token, op: op @ StoreOp::Scan { .. } } => scans.push((token, op)),
                Effect::Store { token, op } => self.hosts.get_mut(&id).unwrap().held_back.push_back((token, op)),
                Effect::Notice(notice) => self.hosts.get_mut(&id).unwrap().notices.push(notice),
            }
        }
        for (token, op) in scans {
            let disk = &mut self.hosts.get_mut(&id).unwrap().disk;
            let (outcome, synced) = (disk.carry_out(op), LogPosition(disk.applied().0));
            self.handle(id, Input::Stored { token, outcome, synced });
        }
        if !self.hosts[&id].holds_back {
            self.release_storage(id);
        }
    }

    /// Pauses a process: time passes, but it handles no input.
    pub(crate) fn stand_still(&mut self, id: u32) {
        self.hosts.get_mut(&id).unwrap().unheard = Some(Vec::new());
    }

    /// Returns the inputs queued for a paused process.
    pub(crate) fn unheard(&self, id: u32) -> &[Input] {
        self.hosts[&id].unheard.as_deref().expect("the process is paused")
    }

    /// Resumes a paused process. It handles a tick first, and then the queued inputs.
    pub(crate) fn proceed(&mut self, id: u32) {
        let unheard = self.hosts.get_mut(&id).unwrap().unheard.take().expect("the process is paused");
        self.handle(id, Input::Tick);
        unheard.into_iter().for_each(|input| self.handle(id, input));
    }

    /// Returns the wall-clock time of node `id`.
    pub(crate) fn wall(&self, id: u32) -> WallTime {
        let ahead = self.hosts[&id].wall_ahead;
        WallTime::from_micros(START_OF_WALLS.wrapping_add_signed(ahead) + self.now.as_micros())
    }

    /// Sets the wall-clock offset of these nodes in microseconds, and runs until all nodes have noticed.
    pub(crate) fn set_walls(&mut self, ids: &[u32], ahead: i64) {
        for id in ids {
            self.hosts.get_mut(id).unwrap().wall_ahead = ahead;
        }
        self.run_for(Duration::from_secs(10));
    }

    /// Completes all pending storage operations of node `id`, in order.
    pub(crate) fn release_storage(&mut self, id: u32) {
        while let Some((token, op)) = self.hosts.get_mut(&id).unwrap().held_back.pop_front() {
            let deletes_note = |step: &Step| matches!(step, Step::Delete { row } if row.range.kind == RowKind::Missed);
            let is_refused = self.hosts[&id].keeps_notes
                && matches!(&op, StoreOp::Apply { steps } if steps.iter().any(deletes_note));
            let disk = &mut self.hosts.get_mut(&id).unwrap().disk;
            let outcome =
                if is_refused { StoreOutcome::Failed { error: StoreError::Full } } else { disk.carry_out(op) };
            let synced = LogPosition(disk.applied().0);
            self.handle(id, Input::Stored { token, outcome, synced });
        }
    }

    /// Delivers messages until none is left, without advancing time.
    pub(crate) fn deliver(&mut self) {
        let heard = self.heard.len();
        while let Some((from, to, message)) = self.waiting.pop_front() {
            let is_lost = matches!(&message.body, Body::Hint(HintMessage::Bring { key, .. })
                if Some(key) == self.cannot_be_brought.as_ref());
            let is_lost = is_lost || self.lost_kind == Some(message.body.kind().name());
            if !self.cut.contains(&(from, to)) && !is_lost && self.hosts.contains_key(&to) {
                self.heard.push(message.body.kind());
                self.ways.push((message.body.kind(), from, to));
                assert!(self.heard.len() < heard + 100_000, "endless message loop");
                self.handle(to, Input::Message { from: NodeId(from), message });
            }
        }
    }

    /// Delivers only the messages from one node to another.
    pub(crate) fn deliver_between(&mut self, from: u32, to: u32) {
        let waiting = std::mem::take(&mut self.waiting);
        let (chosen, rest): (VecDeque<_>, VecDeque<_>) = waiting.into_iter().partition(|m| (m.0, m.1) == (from, to));
        self.waiting = rest;
        for (from, to, message) in chosen {
            self.handle(to, Input::Message { from: NodeId(from), message });
        }
    }

    /// Removes and returns the messages in flight from one node to another.
    pub(crate) fn take_waiting(&mut self, from: u32, to: u32) -> Vec<Message> {
        let waiting = std::mem::take(&mut self.waiting);
        let (taken, rest): (VecDeque<_>, VecDeque<_>) = waiting.into_iter().partition(|m| (m.0, m.1) == (from, to));
        self.waiting = rest;
        taken.into_iter().map(|(.., message)| message).collect()
    }

    /// Notifies node `id` that its connection to `peer` is lost.
    pub(crate) fn lose(&mut self, id: u32, peer: u32) {
        self.lost.insert((id, peer));
        self.handle(id, Input::PeerLost { peer: NodeId(peer) });
    }

    /// Requests an immediate anti-entropy comparison on node `id`.
    pub(crate) fn compare(&mut self, id: u32) {
        self.handle(id, Input::Compare);
    }

    /// Delivers the given message, whenever it was sent.
    pub(crate) fn hear(&mut self, id: u32, from: u32, message: Message) {
        self.handle(id, Input::Message { from: NodeId(from), message });
    }

    /// Injects a message from `from` to `to`, and delivers all resulting messages.
    pub(crate) fn say(&mut self, from: u32, to: u32, body: Body) {
        let sender = self.hosts[&from].node.sender().unwrap();
        self.hear(to, from, Message { sender, clock: Hlc::ZERO, epoch: Epoch(1), body });
        self.deliver();
    }

    /// Sends node `id` a partition configuration from node `from`.
    pub(crate) fn tell(&mut self, id: u32, from: u32, config: PartitionConfig) {
        let sender = self.hosts[&from].node.sender().unwrap();
        let body = Body::Configuration(ConfigurationMessage::Newer { config });
        self.hear(id, from, Message { sender, clock: Hlc::ZERO, epoch: Epoch(1), body });
    }

    /// Adds a node that is not in the bootstrap configuration.
    pub(crate) fn add(&mut self, id: u32, seed: u64) {
        let node = Node::blank(NodeId(id), self.founding.clone(), self.config.clone(), seed);
        self.hosts.insert(id, Host::new(node));
        self.handle(id, Input::Tick);
    }

    /// Returns the sender and receiver of each in-flight message of this kind.
    pub(crate) fn on_the_way(&self, kind: Kind) -> Vec<(u32, u32)> {
        let waiting = self.waiting.iter().filter(|(.., message)| message.body.kind() == kind);
        waiting.map(|(from, to, _)| (*from, *to)).collect()
    }

    pub(crate) fn drop_waiting(&mut self) {
        self.waiting.clear();
    }

    /// Ticks and delivers until the cluster is quiescent.
    pub(crate) fn settle(&mut self) {
        for _ in 0..20 {
            for id in self.ids() {
                self.handle(id, Input::Tick);
            }
            self.deliver();
        }
        self.tell_walls();
    }

    /// Reports the wall clock of each reachable peer to every node, as the transport would.
    fn tell_walls(&mut self) {
        let ids = self.ids();
        for (id, peer) in ids.iter().flat_map(|&id| ids.iter().map(move |&peer| (id, peer))) {
            if id != peer && self.hosts[&peer].up && !self.cut.contains(&(peer, id)) {
                let (within, wall) = (Duration::from_millis(1), self.wall(peer));
                self.handle(id, Input::PeerWall { peer: NodeId(peer), within, wall });
            }
        }
    }

    pub(crate) fn run_for(&mut self, span: Duration) {
        let until = self.now + span;
        while self.now < until {
            self.now = (self.now + Duration::from_millis(10)).min(until);
            for id in self.ids() {
                if self.hosts[&id].is_slow {
                    self.release_storage(id);
                }
                self.handle(id, Input::Tick);
            }
            self.deliver();
            if self.now.as_micros().is_multiple_of(1_000_000) {
                self.tell_walls();
            }
        }
    }

    pub(crate) fn ids(&self) -> Vec<u32> {
        self.hosts.keys().copied().collect()
    }

    pub(crate) fn cut(&mut self, a: &[u32], b: &[u32]) {
        for &a in a {
            for &b in b {
                self.cut.insert((a, b));
                self.cut.insert((b, a));
            }
        }
    }

    /// Drops all messages to node `id`, but not those from it.
    pub(crate) fn deafen(&mut self, id: u32) {
        let others = self.ids().into_iter().filter(|other| *other != id);
        self.cut.extend(others.map(|other| (other, id)));
    }

    pub(crate) fn heal(&mut self) {
        self.cut.clear();
        for (id, peer) in std::mem::take(&mut self.lost) {
            self.handle(id, Input::PeerBack { peer: NodeId(peer) });
        }
    }

    pub(crate) fn crash(&mut self, id: u32) {
        let host = self.hosts.get_mut(&id).unwrap();
        host.up = false;
        host.holds_back = false;
        host.held_back.clear();
    }

    pub(crate) fn restart(&mut self, id: u32) {
        self.restart_with(id, self.config.clone());
    }

    pub(crate) fn restart_with(&mut self, id: u32, config: Config) {
        let host = self.hosts.get_mut(&id).unwrap();
        let (facts, position) = (store::facts(&host.disk).unwrap(), LogPosition(host.disk.applied().0));
        // Give every process a different seed.
        host.starts += 1;
        host.node = Node::recover(config, 40 + u64::from(id) + 100 * host.starts, &facts, position);
        host.up = true;
        // All processes share one monotonic clock, which a restart does not reset.
        self.begin(id);
    }

    /// Starts a process and exchanges wall-clock readings with its peers.
    fn begin(&mut self, id: u32) {
        self.handle(id, Input::Tick);
        self.tell_walls();
    }

    /// Starts the node that the test has installed, without recovering it from disk.
    pub(crate) fn restart_as_is(&mut self, id: u32) {
        self.hosts.get_mut(&id).unwrap().up = true;
        self.begin(id);
    }

    /// Bootstraps a node again on an empty disk, as an operator might by mistake.
    pub(crate) fn found_again(&mut self, id: u32) {
        let host = self.hosts.get_mut(&id).unwrap();
        host.disk = MapTree::default();
        host.node = Node::found(NodeId(id), self.founding.clone(), self.config.clone(), 4_000 + u64::from(id));
        host.up = true;
        self.begin(id);
    }

    /// Restarts a node on an empty disk, without bootstrapping.
    pub(crate) fn come_back_blank(&mut self, id: u32, seed: u64) {
        let host = self.hosts.get_mut(&id).unwrap();
        host.disk = MapTree::default();
        host.node = Node::blank(NodeId(id), self.founding.clone(), self.config.clone(), seed);
        host.up = true;
        self.begin(id);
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

    pub(crate) fn ask(&mut self, on: u32, request: ClientRequest) -> u64 {
        self.calls += 1;
        let call = CallId { connection: u64::from(on), sequence: self.calls };
        self.handle(on, Input::Client { call, request });
        self.calls
    }

    /// Submits a request and delivers messages. Returns the response if it arrives without time advancing.
    pub(crate) fn answer(&mut self, on: u32, request: ClientRequest) -> Option<ClientResponse> {
        let call = self.ask(on, request);
        self.deliver();
        self.answers.get(&call).cloned()
    }

    pub(crate) fn put(&mut self, on: u32, k: &str, value: &str) -> ClientResponse {
        self.answer(on, put(k, value)).expect("the put completes without time advancing")
    }

    pub(crate) fn get(&mut self, on: u32, k: &str) -> ClientResponse {
        self.answer(on, get(k)).expect("the get completes without time advancing")
    }

    pub(crate) fn homes(&self, k: &str) -> Vec<u32> {
        let cluster = ClusterState::founded(self.founding.clone());
        let key = key(k);
        let place = cluster.place(&key).unwrap();
        cluster.replicas(place.group, place.partition).homes().map(|home| home.node.0).collect()
    }

    pub(crate) fn held(&self, id: u32, k: &str) -> Option<&Record> {
        let cluster = ClusterState::founded(self.founding.clone());
        let place = cluster.place(&key(k)).unwrap();
        let row = Row::data(place.group, place.partition, key(k));
        self.hosts[&id].disk.value(&row)?.record()
    }
}

pub(crate) fn key(k: &str) -> Key {
    Key::new(Bytes::copy_from_slice(k.as_bytes())).unwrap()
}

pub(crate) fn get(k: &str) -> ClientRequest {
    let (timeout, consistency) = (None, Consistency::Keyspace);
    ClientRequest {
        id: None,
        key: key(k),
        timeout,
        consistency,
        command: Command::Get { context: None, newest_only: false },
    }
}

pub(crate) fn put(k: &str, value: &str) -> ClientRequest {
    let value = Bytes::copy_from_slice(value.as_bytes());
    ClientRequest {
        command: Command::Put { value, lasts: Lifetime::Forever, context: None, presented: None },
        ..get(k)
    }
}

/// Sets the TTL of a put.
pub(crate) fn lasting(mut request: ClientRequest, lifetime: Lifetime) -> ClientRequest {
    let Command::Put { lasts, .. } = &mut request.command else { panic!("only a put has a TTL") };
    *lasts = lifetime;
    request
}

/// Returns a request that changes the TTL of a key.
pub(crate) fn expire(k: &str, after: Option<Duration>) -> ClientRequest {
    ClientRequest { command: Command::Expire { after }, ..get(k) }
}

pub(crate) fn delete(k: &str) -> ClientRequest {
    ClientRequest { command: Command::Delete { context: None, presented: None }, ..get(k) }
}

/// Turns a write into a retry that presents `version`.
pub(crate) fn presenting(mut request: ClientRequest, version: Version) -> ClientRequest {
    match &mut request.command {
        Command::Get { .. } | Command::Expire { .. } | Command::Attempt(_) => panic!("only writes have a version"),
        Command::Put { presented, .. } | Command::Delete { presented, .. } => *presented = Some(version),
    }
    request
}

/// Adds a causal context to a request.
pub(crate) fn with_context(mut request: ClientRequest, seen: CausalContext) -> ClientRequest {
    match &mut request.command {
        Command::Expire { .. } | Command::Attempt(_) => panic!("this command takes no context"),
        Command::Get { context, .. } | Command::Put { context, .. } | Command::Delete { context, .. } => {
            *context = Some(seen);
        }
    }
    request
}

/// Adds a client request ID to a request.
pub(crate) fn named(request: ClientRequest, sequence: u64) -> ClientRequest {
    ClientRequest { id: OperationId::checked(Bytes::from_static(b"client"), sequence), ..request }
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
