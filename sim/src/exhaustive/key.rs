//! Model of a few operations on one register or chain key: explores every interleaving of invocations, deliveries,
//! losses and completions.
//!
//! Time does not advance and nothing is random. In each state, any in-flight message may be delivered or, up to a
//! limit, lost; any node's oldest storage operation may complete; any operation may start; and a node may crash
//! permanently. The head of a chain may be removed, which each node learns at its own time. The linearizability checker
//! runs after every response.
//!
//! The nodes are real core nodes. Storage is a map that completes one operation at a time, in order.

use super::{Explored, Limits, StateSpace, search_breadth_first};
use crate::oracle::Property;
use bytes::Bytes;
use quorate_checker::{self as checker, Kind, Operation, Verdict};
use quorate_core::cluster::{Change, ClusterVersion, PartitionChange, Step as ClusterStep};
use quorate_core::io::effect::{ClientResponse, Outcome};
use quorate_core::io::input::{Command, KeyRequest, Lifetime};
use quorate_core::io::message::Message;
use quorate_core::io::storage_op::StoreOp;
use quorate_core::node::saved;
use quorate_core::storage::store::MapTree;
use quorate_core::types::chain_update::{Attempt, Condition, Edit};
use quorate_core::types::config::{BootstrapConfig, Config, Member};
use quorate_core::types::id::{CallId, ClusterId, Epoch, Key, LogPosition, NodeId, StoreToken};
use quorate_core::types::keyspace::{Consistency, Keyspace, Mode};
use quorate_core::types::time::{Duration, Instant, Now, WallTime};
use quorate_core::{Effect, Effects, IdentityStatus, Input, Node};
use quorate_traces::OpKind;
use std::collections::VecDeque;

/// The bounds of the model.
#[derive(Clone, Debug)]
pub struct Scope {
    /// The number of nodes, each of them a replica of the key.
    pub nodes: u32,
    /// Whether the nodes form a chain whose head is removed. Otherwise the key is a register.
    pub chain: bool,
    /// The coordinator and kind of each operation. Each operation has its own client.
    pub ops: Vec<(NodeId, OpKind)>,
    /// The maximum number of lost messages.
    pub losses: u8,
    /// The maximum number of nodes that crash permanently.
    pub crashes: u8,
}

#[derive(Clone)]
pub(super) struct State {
    nodes: Vec<Option<Node>>,
    rows: Vec<MapTree>,
    pending_stores: Vec<VecDeque<(StoreToken, StoreOp)>>,
    completed_stores: Vec<u64>,
    in_flight: Vec<(NodeId, NodeId, Message)>,
    calls: Vec<Call>,
    losses: u8,
    crashes: u8,
    /// For each node, whether it has yet to learn that the head was removed.
    unaware: Vec<bool>,
    step: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Call {
    invoked_at: Option<u32>,
    completed_at: Option<u32>,
    response: Option<ClientResponse>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Invoke(usize),
    Deliver(usize),
    Lose(usize),
    CompleteStore(usize),
    Crash(usize),
    LearnHeadRemoved(usize),
}

const NOW: Now = Now { monotonic: Instant::from_micros(1_000_000), wall: WallTime::from_micros(1_700_000_000_000_000) };

fn key(name: &'static str) -> Key {
    Key::new(Bytes::from_static(name.as_bytes())).expect("the key name is short enough")
}

/// Explores every schedule within `scope`, breadth first.
pub fn explore(scope: &Scope, limits: Limits) -> Explored {
    search_breadth_first(&mut scope.clone(), limits)
}

impl StateSpace for Scope {
    type State = State;
    type Step = Step;

    fn initial_state(&mut self) -> State {
        State::bootstrapped(self)
    }
    fn enabled_steps(&self, state: &State) -> Vec<Step> {
        state.enabled_steps(self)
    }
    fn successor(&mut self, state: &State, step: Step) -> Option<State> {
        let mut after = state.clone();
        after.apply_step(step, self);
        Some(after)
    }
    fn fingerprint(&self, state: &State) -> u64 {
        state.fingerprint()
    }
    fn check(&self, state: &State) -> Option<(Property, String)> {
        state.check(self)
    }
    fn describe_step(&self, state: &State, step: Step) -> String {
        state.describe_step(step, self)
    }
}

impl State {
    /// Creates a bootstrapped cluster in which all nodes know each other and hold a timestamp lease.
    fn bootstrapped(scope: &Scope) -> Self {
        let count = scope.nodes;
        let member = |id: u32| Member::new(NodeId(id), "z", "r");
        let n = count as u8;
        let mode = if scope.chain { Mode::Chain } else { Mode::Register };
        let keyspace = Keyspace::new(Bytes::new(), mode, [n, 1, 1]);
        let bootstrap =
            BootstrapConfig::checked(ClusterId(1), (1..=count).map(member).collect(), 16, n, vec![keyspace]);
        let bootstrap = bootstrap.expect("the bootstrap configuration is valid");
        // Disable elections for chains: the schedule decides when the head is removed.
        let election_timeout = if scope.chain { Duration::ZERO } else { Config::default().election_timeout };
        let config = Config { election_timeout, has_partial_reads: false, ..Config::default() };
        let node = |id: u32| {
            let node = Node::bootstrap(NodeId(id), bootstrap.clone(), config.clone(), u64::from(id));
            Some(node.with_bootstrap_version(ClusterVersion::LATEST))
        };
        let empty = || vec![VecDeque::new(); count as usize];
        let mut state = Self {
            nodes: (1..=count).map(node).collect(),
            rows: vec![MapTree::default(); count as usize],
            pending_stores: empty(),
            completed_stores: vec![0; count as usize],
            in_flight: Vec::new(),
            calls: vec![Call::default(); scope.ops.len()],
            losses: scope.losses,
            crashes: scope.crashes,
            unaware: vec![scope.chain; count as usize],
            step: 0,
        };
        (0..count as usize).for_each(|node| state.handle_input(node, Input::Tick));
        state.settle();
        let pairs = (1..=count).flat_map(|node| (1..=count).map(move |peer| (node, peer)));
        for (node, peer) in pairs.filter(|(node, peer)| node != peer) {
            let (peer, within) = (NodeId(peer), Duration::ZERO);
            state.handle_input(node as usize - 1, Input::PeerWallClock { peer, within, wall: NOW.wall });
        }
        // Write another key through each node, so that the node acquires its timestamp lease.
        for node in 0..count as usize {
            let call = CallId { connection: u64::MAX, sequence: node as u64 };
            let request = request(key("warm"), OpKind::Put, Bytes::from_static(b"w"));
            state.handle_input(node, Input::Client { call, request: request.into() });
            state.settle();
        }
        let all_are_members = state.nodes.iter().flatten().all(|node| node.standing() == IdentityStatus::Member);
        assert!(all_are_members, "a fault-free cluster must finish bootstrap");
        state
    }

    /// Delivers all in-flight messages and completes all storage operations, until none are left.
    fn settle(&mut self) {
        loop {
            if let Some((from, to, message)) = (!self.in_flight.is_empty()).then(|| self.in_flight.remove(0)) {
                self.handle_input(to.0 as usize - 1, Input::Message { from, message });
            } else if let Some(node) = self.pending_stores.iter().position(|stores| !stores.is_empty()) {
                self.complete_storage_op(node);
            } else {
                return;
            }
        }
    }

    fn enabled_steps(&self, scope: &Scope) -> Vec<Step> {
        let mut steps = Vec::new();
        let not_invoked = (0..scope.ops.len()).filter(|&op| self.calls[op].invoked_at.is_none());
        steps.extend(not_invoked.filter(|&op| self.nodes[scope.ops[op].0.0 as usize - 1].is_some()).map(Step::Invoke));
        // Identical messages count as one choice.
        let distinct = (0..self.in_flight.len()).filter(|&at| !self.in_flight[..at].contains(&self.in_flight[at]));
        steps.extend(distinct.clone().map(Step::Deliver));
        if self.losses > 0 {
            steps.extend(distinct.map(Step::Lose));
        }
        steps.extend(
            (0..self.pending_stores.len())
                .filter(|&node| !self.pending_stores[node].is_empty())
                .map(Step::CompleteStore),
        );
        let may_learn = |&node: &usize| self.unaware[node] && self.nodes[node].is_some();
        steps.extend((0..self.nodes.len()).filter(may_learn).map(Step::LearnHeadRemoved));
        if self.crashes > 0 {
            steps.extend((0..self.nodes.len()).filter(|&node| self.nodes[node].is_some()).map(Step::Crash));
        }
        steps
    }

    fn apply_step(&mut self, step: Step, scope: &Scope) {
        self.step += 1;
        match step {
            Step::Invoke(op) => {
                self.calls[op].invoked_at = Some(self.step);
                let (via, what) = scope.ops[op];
                let call = CallId { connection: op as u64, sequence: 0 };
                let request = request(key("k"), what, value(op));
                self.handle_input(via.0 as usize - 1, Input::Client { call, request: request.into() });
            }
            Step::Deliver(at) => {
                let (from, to, message) = self.in_flight.swap_remove(at);
                if self.nodes[to.0 as usize - 1].is_some() {
                    self.handle_input(to.0 as usize - 1, Input::Message { from, message });
                }
            }
            Step::Lose(at) => {
                self.losses -= 1;
                self.in_flight.swap_remove(at);
            }
            Step::CompleteStore(node) => self.complete_storage_op(node),
            Step::LearnHeadRemoved(node) => {
                self.unaware[node] = false;
                let cluster = self.nodes[node].as_ref().and_then(Node::cluster).expect("the node is running");
                let partition_ref = cluster.locate(&key("k")).expect("the only keyspace covers every key");
                let (group, partition) = (partition_ref.group, partition_ref.partition);
                // Every node must get the same change, even if a peer has already sent it the result.
                let head = cluster
                    .without_learned()
                    .replicas(group, partition)
                    .chain()
                    .head()
                    .expect("no other member has been removed from the chain");
                let step = PartitionChange { group, partition, step: ClusterStep::Out { node: head } };
                let change = Change::Partitions(vec![step]);
                self.handle_input(node, Input::Committed { epoch: Epoch(2), change });
            }
            Step::Crash(node) => {
                self.crashes -= 1;
                self.nodes[node] = None;
                self.pending_stores[node].clear();
                self.in_flight.retain(|(_, to, _)| to.0 as usize - 1 != node);
            }
        }
        self.in_flight.sort_by_cached_key(message_fingerprint);
    }

    fn describe_step(&self, step: Step, scope: &Scope) -> String {
        let message = |at: usize| {
            let (from, to, message) = &self.in_flight[at];
            format!("{from}>{to}/{}", message.body.kind().name())
        };
        match step {
            Step::Invoke(op) => format!("{:?} {} begins at {}", scope.ops[op].1, op + 1, scope.ops[op].0),
            Step::Deliver(at) => format!("{} arrives", message(at)),
            Step::Lose(at) => format!("{} is lost", message(at)),
            Step::CompleteStore(node) => format!("n{}'s oldest storage operation completes", node + 1),
            Step::Crash(node) => format!("n{} crashes", node + 1),
            Step::LearnHeadRemoved(node) => format!("n{} learns that the head was removed", node + 1),
        }
    }

    fn handle_input(&mut self, node: usize, input: Input) {
        let mut inputs = VecDeque::from([input]);
        let mut effects = Effects::default();
        while let Some(input) = inputs.pop_front() {
            let Some(running) = &mut self.nodes[node] else { return };
            running.handle(NOW, input, &mut effects);
            for effect in effects.drain() {
                match effect {
                    Effect::Send { to, message } => self.in_flight.push((NodeId(node as u32 + 1), to, message)),
                    Effect::Store { token, op: op @ StoreOp::Apply { .. } } => {
                        self.pending_stores[node].push_back((token, op))
                    }
                    Effect::Store {
                        token,
                        op:
                            op @ (StoreOp::Read { .. }
                            | StoreOp::Scan { .. }
                            | StoreOp::ReadMetadata { .. }
                            | StoreOp::ScanMetadata { .. }
                            | StoreOp::ScanSpan { .. }),
                    } => {
                        let outcome = self.rows[node].execute(op);
                        let synced = LogPosition(self.completed_stores[node]);
                        inputs.push_back(Input::Stored { token, outcome, synced });
                    }
                    Effect::Reply { call, response } => {
                        if let Some(waiting) = self.calls.get_mut(call.connection as usize) {
                            waiting.completed_at = Some(self.step);
                            waiting.response = Some(response);
                        }
                    }
                    Effect::Notice(_) => {}
                }
            }
        }
    }

    fn complete_storage_op(&mut self, node: usize) {
        let Some((token, op)) = self.pending_stores[node].pop_front() else { return };
        self.completed_stores[node] += 1;
        let outcome = self.rows[node].execute(op);
        let synced = LogPosition(self.completed_stores[node]);
        self.handle_input(node, Input::Stored { token, outcome, synced });
    }

    /// Hashes the state that can affect future behaviour. Of the history, that is the responses and the real-time order
    /// of the operations.
    fn fingerprint(&self) -> u64 {
        let in_flight: Vec<u64> = self.in_flight.iter().map(message_fingerprint).collect();
        let before = |a: &Call, b: &Call| a.completed_at.zip(b.invoked_at).is_some_and(|(ended, begun)| ended < begun);
        let order: Vec<bool> = self.calls.iter().flat_map(|a| self.calls.iter().map(move |b| before(a, b))).collect();
        let calls: Vec<_> = self.calls.iter().map(|call| (call.invoked_at.is_some(), &call.response)).collect();
        let past = (&calls, &order, self.losses, self.crashes, &self.unaware, &in_flight);
        let nodes: Vec<_> = self.nodes.iter().map(|node| Some(saved::encode(node.as_ref()?, Vec::new()))).collect();
        let present = (nodes, &self.rows, &self.pending_stores);
        let bytes = postcard::to_vec(&(past, present)).expect("the state is serializable");
        xxhash_rust::xxh3::xxh3_64(&bytes)
    }

    /// Checks that the history so far is linearizable.
    fn check(&self, scope: &Scope) -> Option<(Property, String)> {
        if self.calls.iter().all(|call| call.completed_at != Some(self.step)) {
            return None;
        }
        let mut history = checker::History::new();
        let name = history.key("k");
        for (op, call) in self.calls.iter().enumerate() {
            let Some(begun) = call.invoked_at else { continue };
            let client = history.client(&format!("c{}", op + 1));
            let written = checker::Value::bytes(&value(op));
            let is_swap = scope.ops[op].1 == OpKind::Swap;
            let (kind, wrote) = match scope.ops[op].1 {
                OpKind::Get => (Kind::Read, checker::Value::Any),
                OpKind::Put | OpKind::Swap => (Kind::Write, written),
                OpKind::Delete | OpKind::Expire => (Kind::Write, checker::Value::Absent),
            };
            let at = |step: u32| i64::from(step);
            let ended = at(call.completed_at.unwrap_or(begun));
            let operation = |value| match is_swap {
                true => Operation::cas(client, name, checker::Value::Absent, value, at(begun), ended),
                false => Operation::new(client, name, kind, value, at(begun), ended),
            };
            history.push(match call.response.as_ref().map(|answer| &answer.outcome) {
                Some(Outcome::Values(seen)) => operation(checker::Value::bytes(&seen.first)),
                Some(Outcome::Missing) => operation(checker::Value::Absent),
                Some(Outcome::Page(_) | Outcome::Evaluated { .. }) => {
                    unreachable!("the search sends no scans or transactions")
                }
                Some(Outcome::Stored | Outcome::Changed { .. }) => operation(wrote),
                Some(
                    Outcome::Unavailable(_) | Outcome::Overloaded { .. } | Outcome::Refused(_) | Outcome::Unmet { .. },
                ) => operation(wrote).failed(),
                Some(Outcome::Unknown) | None => operation(wrote).unknown(),
            });
        }
        let report = checker::check_history(&history, &checker::Options::deterministic(1_000_000));
        let violation = report.first_violation(&history).map(|violation| violation.words.clone());
        violation.filter(|_| report.verdict == Verdict::Violation).map(|message| (Property::Linearizable, message))
    }
}

fn message_fingerprint((from, to, message): &(NodeId, NodeId, Message)) -> u64 {
    let bytes = postcard::to_vec(&(from, to, message)).expect("the state is serializable");
    xxhash_rust::xxh3::xxh3_64(&bytes)
}

fn value(op: usize) -> Bytes {
    Bytes::from(vec![b'a' + op as u8])
}

fn request(key: Key, what: OpKind, value: Bytes) -> KeyRequest {
    let command = match what {
        OpKind::Get => Command::Get { context: None, newest_only: false },
        OpKind::Put => Command::Put { value, ttl: Lifetime::Forever, context: None, presented: None },
        OpKind::Delete => Command::Delete { context: None, presented: None },
        OpKind::Expire => Command::Expire { after: None },
        // Set the value only if the key is absent.
        OpKind::Swap => Command::Attempt(Attempt { when: Condition::Absent, then: Edit::Put(value), tells: true }),
    };
    KeyRequest { id: None, key, timeout: None, consistency: Consistency::Keyspace, command }
}
