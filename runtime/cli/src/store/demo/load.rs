//! The demo's main workload: clients read and write through any node and record the results.
//!
//! A missing reply or an "indeterminate" error leaves the outcome of a write open. If its version is known, the write
//! is retried on another node with that version and still counts as one operation. The same holds for a chain write,
//! which is identified by its request ID. A write that stays open is recorded as unknown, and its client continues
//! under a new name.
//!
//! Each client uses one protocol. HTTP and gRPC have no request IDs, so their chain writes are never retried.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use quorate_core::types::keyspace::Mode;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::task::{JoinHandle, spawn_local};

use super::availability::ImpactMonitor;
use super::chaos::ActiveFaults;
use super::keyspaces::Keyspaces;
use super::transport::{Endpoint, Protocol, SendError, Transport};
use crate::store::history_writer::{ClientName, OpOutcome, Operation, Recorder};
use quorate_server::client::{Answer, KeyRequest, KeyResponse, Verb};

/// The modes of the keys that the clients use.
const MODES: [Mode; 3] = [Mode::Register, Mode::Chain, Mode::Lww];
/// Number of keys per mode. It is small, so that clients contend.
const KEYS_PER_MODE: u32 = 12;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of attempts per write, including the first.
const ATTEMPTS_MAX: u32 = 4;
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Cumulative statistics of the clients.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LoadStats {
    pub(super) operations: u64,
    pub(super) acknowledged_writes: u64,
    pub(super) failed: u64,
    pub(super) unknown: u64,
    pub(super) retried: u64,
    /// The longest time without an acknowledged write, counting only periods with load and an available quorum.
    pub(super) longest_gap: Duration,
    /// The faults that were active during that gap.
    pub(super) longest_gap_faults: ActiveFaults,
}

/// The clients and their shared state.
pub(super) struct Load {
    pub(super) recorder: RefCell<Recorder>,
    endpoints: Vec<Endpoint>,
    pub(super) keyspaces: Keyspaces,
    /// The protocols over which the clients are spread.
    protocols: Vec<Protocol>,
    /// The number of random operations with a definite result, indexed by protocol. `None` until one has been tried.
    completed: Cell<Option<[u64; Protocol::ALL.len()]>>,
    /// Total operations per second; 0 pauses the clients.
    rate: Cell<u64>,
    stopped: Cell<bool>,
    stats: Cell<LoadStats>,
    /// The time of the last acknowledged write; `None` while writes cannot succeed.
    last_write: Cell<Option<Instant>>,
    /// The faults that have been active since that write.
    faults: Cell<ActiveFaults>,
    running: RefCell<Vec<JoinHandle<()>>>,
    /// The keys used at the prompt.
    manual_keys: RefCell<BTreeSet<String>>,
    pub(super) witness: ImpactMonitor,
}

impl Load {
    pub(super) fn new(
        recorder: Recorder,
        endpoints: Vec<Endpoint>,
        keyspaces: Keyspaces,
        protocols: Vec<Protocol>,
    ) -> Rc<Self> {
        Rc::new(Load {
            recorder: RefCell::new(recorder),
            endpoints,
            keyspaces,
            protocols,
            completed: Cell::new(None),
            rate: Cell::new(0),
            stopped: Cell::new(false),
            stats: Cell::default(),
            last_write: Cell::new(None),
            faults: Cell::default(),
            running: RefCell::default(),
            manual_keys: RefCell::default(),
            witness: ImpactMonitor::default(),
        })
    }

    /// Starts `clients` clients, with one pinned to each node.
    ///
    /// When the impact of single faults is measured, every client is pinned to one node and one kind of key, so that a
    /// client waiting for a chain does not delay other kinds of operations.
    pub(super) fn start(self: &Rc<Self>, clients: u32, is_measured: bool, seed: u64) {
        for number in 0..clients {
            let mut client = Client::new(Rc::clone(self), number, clients, seed);
            let (node, round) = (number as usize % self.endpoints.len(), number as usize / self.endpoints.len());
            client.pinned_node = (is_measured || round == 0).then_some(node);
            client.pinned_mode = is_measured.then_some(round % MODES.len());
            self.running.borrow_mut().push(spawn_local(client.run()));
        }
    }

    pub(super) fn set_rate(&self, rate: u64) {
        self.rate.set(rate);
        self.expect_writes(false, ActiveFaults::default());
    }

    /// Records whether writes can currently be acknowledged (a majority of nodes is running, has disk space and is
    /// connected), and which faults are active.
    pub(super) fn expect_writes(&self, is_possible: bool, faults: ActiveFaults) {
        if !is_possible || self.last_write.get().is_none() {
            self.last_write.set(is_possible.then(Instant::now));
            self.faults.take();
        }
        self.faults.set(self.faults.get().union(faults));
    }

    pub(super) fn stats(&self) -> LoadStats {
        self.stats.get()
    }

    /// Returns the number of operations that the load completed over each of its protocols, or `None` if it has not run.
    /// Operations from the prompt and the final reads do not count.
    pub(super) fn completed_by_protocol(&self) -> Option<Vec<(Protocol, u64)>> {
        let completed = self.completed.get()?;
        Some(self.protocols.iter().map(|&protocol| (protocol, completed[protocol as usize])).collect())
    }

    fn count_completed(&self, protocol: Protocol, is_completed: bool) {
        let mut completed = self.completed.get().unwrap_or_default();
        completed[protocol as usize] += u64::from(is_completed);
        self.completed.set(Some(completed));
    }

    /// Stops the clients after their current operations.
    pub(super) async fn stop(&self) {
        self.stopped.set(true);
        let running = self.running.take();
        for joined in join_all(running).await {
            joined.expect("a client does not panic");
        }
    }

    fn update_stats(&self, change: impl FnOnce(&mut LoadStats)) {
        let mut stats = self.stats.get();
        change(&mut stats);
        self.stats.set(stats);
    }

    fn on_write_acknowledged(&self) {
        let last = self.last_write.get();
        let gap = last.map_or(Duration::ZERO, |last| last.elapsed());
        self.last_write.set(last.map(|_| Instant::now()));
        let faults = self.faults.take();
        self.update_stats(|stats| {
            stats.acknowledged_writes += 1;
            if gap > stats.longest_gap {
                (stats.longest_gap, stats.longest_gap_faults) = (gap, faults);
            }
        });
    }

    fn key(&self, mode: Mode, number: u32) -> String {
        format!("{}k{number}", self.keyspaces.prefix_of(mode))
    }

    /// Returns all keys that clients have used.
    pub(super) fn keys(&self) -> BTreeSet<String> {
        let generated = (0..KEYS_PER_MODE).flat_map(|number| MODES.map(|mode| self.key(mode, number)));
        generated.chain(self.manual_keys.borrow().iter().cloned()).collect()
    }
}

/// One logical operation, which may take several attempts.
struct PlannedOp<'a> {
    verb: Verb,
    key: &'a str,
    value: String,
    /// The value that a compare-and-set expects.
    expected: Option<Vec<u8>>,
    level: Option<&'a str>,
    /// Whether the operation comes from the prompt. It is then sent only once, because a retry on another node would
    /// hide the fault that the user wants to observe.
    is_manual: bool,
}

/// One client.
pub(super) struct Client {
    load: Rc<Load>,
    names: ClientName,
    /// The prefix of the values that this client writes.
    value_prefix: String,
    /// The number of clients that share the rate. This client sends one of every `client_count` operations.
    client_count: u32,
    rng: ChaCha8Rng,
    protocol: Protocol,
    transports: Vec<Transport>,
    written: u64,
    /// The last value seen for each chain key, used as the expected value of a compare-and-set.
    last_seen: BTreeMap<String, Option<Vec<u8>>>,
    /// The client ID that a node assigned for request IDs. `sequence` is the last sequence number used.
    client_id: Option<String>,
    sequence: u64,
    /// The node that this client is pinned to; unpinned clients pick a node for each operation. Without pinned clients,
    /// all would soon be waiting for a paused node, and none would observe that the others are still available.
    pinned_node: Option<usize>,
    /// The kind of key that this client is restricted to, as an index into `MODES`.
    pinned_mode: Option<usize>,
}

impl Client {
    /// Creates one of `clients` clients that generate random operations.
    fn new(load: Rc<Load>, number: u32, clients: u32, seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        rng.set_stream(u64::from(number) + 1);
        let names = ClientName::new(format!("c{number}"));
        let value_prefix = number.to_string();
        let protocol = Protocol::of_client(&load.protocols, number);
        Client { names, value_prefix, client_count: clients, rng, protocol, ..Client::idle(load) }
    }

    /// Creates a client that is driven by its caller, one operation at a time.
    pub(super) fn named(load: Rc<Load>, name: &str) -> Self {
        Client { names: ClientName::new(name.to_string()), value_prefix: name.to_string(), ..Client::idle(load) }
    }

    fn idle(load: Rc<Load>) -> Self {
        Client {
            names: ClientName::new(String::new()),
            value_prefix: String::new(),
            client_count: 1,
            rng: ChaCha8Rng::seed_from_u64(0),
            protocol: Protocol::Resp,
            transports: load.endpoints.iter().map(|endpoint| Transport::new(endpoint, CONNECT_TIMEOUT)).collect(),
            written: 0,
            last_seen: BTreeMap::new(),
            client_id: None,
            sequence: 0,
            pinned_node: None,
            pinned_mode: None,
            load,
        }
    }

    async fn run(mut self) {
        let mut due = Instant::now();
        while !self.load.stopped.get() {
            let rate = self.load.rate.get();
            if rate == 0 || due > Instant::now() {
                tokio::time::sleep(Duration::from_millis(1)).await;
                continue;
            }
            // A delayed client does not catch up: this load is for finding bugs, not for benchmarking.
            due = Instant::now().max(due + Duration::from_secs_f64(f64::from(self.client_count) / rate as f64));
            self.random_operation().await;
        }
    }

    async fn random_operation(&mut self) {
        let number = self.rng.random_range(0..KEYS_PER_MODE);
        let random = self.rng.random_range(0..MODES.len());
        let kind = self.pinned_mode.unwrap_or(random);
        let key = self.load.key(MODES[kind], number);
        let random = self.rng.random_range(0..self.transports.len());
        let via = self.pinned_node.unwrap_or(random);
        let verb = match self.rng.random_range(0..20) {
            0..9 => Verb::Get,
            9..15 if self.load.keyspaces.is_chain(&key) => Verb::Cas,
            9..19 => Verb::Put,
            _ => Verb::Delete,
        };
        let protocol = self.protocol_for(verb, &key);
        let response = self.operation(verb, &key, via, None).await;
        self.load.count_completed(protocol, response.is_some_and(|response| response.is_served()));
    }

    /// Returns this client's protocol, or RESP if that protocol has no equivalent for the next operation.
    fn protocol_for(&self, verb: Verb, key: &str) -> Protocol {
        match (self.protocol, verb) {
            // HTTP cannot compare by value.
            (Protocol::Http, Verb::Cas) if self.last_seen.get(key).is_some_and(Option::is_some) => Protocol::Resp,
            // The response to an HTTP delete has no version, which the checks of lww keys need.
            (Protocol::Http, Verb::Delete) if !self.load.keyspaces.is_linearizable(key) => Protocol::Resp,
            (protocol, _) => protocol,
        }
    }

    /// Reads a key, or writes `value` to it, on behalf of the prompt. The operation is part of the checked history.
    pub(super) async fn manual_operation(&mut self, key: &str, value: Option<&str>, via: usize) -> Option<KeyResponse> {
        self.load.manual_keys.borrow_mut().insert(key.to_owned());
        let verb = if value.is_some() { Verb::Put } else { Verb::Get };
        let value = value.unwrap_or_default().to_owned();
        self.execute(&PlannedOp { verb, key, value, expected: None, level: None, is_manual: true }, via).await
    }

    /// Executes one operation with retries, and records it. Written values are unique. Returns `None` if there was no
    /// definite reply.
    pub(super) async fn operation(
        &mut self,
        verb: Verb,
        key: &str,
        via: usize,
        level: Option<&str>,
    ) -> Option<KeyResponse> {
        self.written += u64::from(matches!(verb, Verb::Put | Verb::Cas));
        let value = format!("{}-{}", self.value_prefix, self.written);
        let expected = self.last_seen.get(key).cloned().flatten();
        let planned = PlannedOp { verb, key, value, expected, level, is_manual: false };
        let response = self.execute(&planned, via).await;
        if let Some(response) = response.as_ref().filter(|_| self.load.keyspaces.is_chain(key)) {
            let seen = match (verb, &response.answer) {
                (_, Answer::Value(value)) => Some(value.clone()),
                (Verb::Put | Verb::Cas, Answer::Stored) => Some(planned.value.into_bytes()),
                _ => None,
            };
            self.last_seen.insert(key.to_owned(), seen);
        }
        response
    }

    async fn execute(&mut self, planned: &PlannedOp<'_>, via: usize) -> Option<KeyResponse> {
        let PlannedOp { verb, key, value, expected, level, is_manual } = planned;
        let invoked_us = self.load.recorder.borrow().now_us();
        let when = expected.as_ref().map_or(vec![&b"NIL"[..]], |seen| vec![&b"VALUE"[..], seen]);
        let request = KeyRequest {
            key: key.as_bytes(),
            value: value.as_bytes(),
            when: &when,
            level: *level,
            ..KeyRequest::default()
        };
        let protocol = self.protocol_for(*verb, key);
        let has_id = protocol == Protocol::Resp && self.load.keyspaces.is_chain(key) && *verb != Verb::Get;
        let client_id = if has_id { Some(self.client_id(via).await?) } else { None };
        self.sequence += 1;
        let id = client_id.as_deref().map(|client_id| (client_id, self.sequence));
        let (mut via, mut is_open, mut presented) = (via, false, None::<String>);
        let mut last_error = None;
        for attempt in 0..ATTEMPTS_MAX {
            if attempt > 0 {
                self.load.update_stats(|stats| stats.retried += 1);
                tokio::time::sleep(RETRY_DELAY).await;
                via = self.rng.random_range(0..self.transports.len());
            }
            let request = KeyRequest { presented: presented.as_deref(), id, ..request };
            let answer = self.transports[via].send(protocol, *verb, &request).await;
            if answer == Err(SendError::NotSent) {
                if is_open {
                    continue;
                }
                return None;
            }
            let is_served = answer.as_ref().is_ok_and(KeyResponse::is_served);
            self.load.witness.on_reply((self.pinned_node, via), *verb, self.load.keyspaces.mode_of(key), is_served);
            match answer {
                Err(_) => is_open = true,
                Ok(KeyResponse { answer: Answer::Unknown(text), version, .. }) => {
                    is_open = true;
                    last_error = Some(text);
                    // A chain recognizes a retry only by its request ID.
                    presented = version.or(presented).filter(|_| !self.load.keyspaces.is_chain(key));
                }
                // The rejection of a retry says nothing about the outcome of the earlier attempt.
                Ok(KeyResponse { answer: Answer::Failed(_), .. }) if is_open => {}
                Ok(response) => {
                    let is_applied = !matches!(response.answer, Answer::Failed(_) | Answer::Unmet);
                    self.record(
                        planned,
                        invoked_us,
                        if is_applied { OpOutcome::Ok } else { OpOutcome::Fail },
                        &response,
                        via,
                    );
                    return Some(response);
                }
            }
            // An unanswered read observed nothing. A write without a version or request ID cannot be retried as the
            // same write.
            if *verb == Verb::Get || *is_manual || presented.is_none() && id.is_none() {
                break;
            }
        }
        let response =
            KeyResponse { version: presented, ..KeyResponse::without_metadata(Answer::Unknown(String::new())) };
        let ending = if *verb == Verb::Get { OpOutcome::Fail } else { OpOutcome::Unknown };
        self.record(planned, invoked_us, ending, &response, via);
        if ending == OpOutcome::Unknown {
            self.names.renew();
        }
        last_error.filter(|_| *is_manual).map(|text| KeyResponse::without_metadata(Answer::Unknown(text)))
    }

    /// Returns the client ID for the request IDs of chain writes, registering one on first use.
    async fn client_id(&mut self, via: usize) -> Option<String> {
        if self.client_id.is_none() {
            self.client_id = self.transports[via].register().await;
        }
        self.client_id.clone()
    }

    fn record(
        &mut self,
        planned: &PlannedOp<'_>,
        invoked_us: u64,
        ending: OpOutcome,
        response: &KeyResponse,
        via: usize,
    ) {
        let PlannedOp { verb, key, value: written, expected, level, .. } = planned;
        self.load.update_stats(|stats| {
            stats.operations += 1;
            stats.failed += u64::from(matches!(response.answer, Answer::Failed(_)));
            stats.unknown += u64::from(ending == OpOutcome::Unknown);
        });
        if ending == OpOutcome::Unknown {
            self.load.witness.on_unknown_outcome(self.load.keyspaces.mode_of(key));
        }
        if *verb != Verb::Get && ending == OpOutcome::Ok {
            self.load.on_write_acknowledged();
        }
        if *verb == Verb::Cas && matches!(response.answer, Answer::Failed(_)) {
            // In the history, a failed compare-and-set means that the key held another value. This one was rejected
            // without a comparison, so it is not recorded.
            return;
        }
        let value = match (verb, &response.answer) {
            (Verb::Put | Verb::Cas, _) => Some(written.as_bytes()),
            (Verb::Get, Answer::Value(value)) => Some(value.as_slice()),
            (Verb::Get | Verb::Delete, _) => None,
        };
        let mut recorder = self.load.recorder.borrow_mut();
        let returned_us = recorder.now_us();
        recorder.add(&Operation {
            client: self.names.current(),
            verb: *verb,
            key,
            expected: expected.as_deref(),
            value,
            invoked_us,
            returned_us,
            ending,
            version: response.version.as_deref(),
            via: Some(&format!("n{}", via + 1)),
            level: *level,
        });
    }
}
