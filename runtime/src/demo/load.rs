//! The demo's main workload: clients read and write through any node and record the results.
//!
//! A missing reply or an "indeterminate" error leaves the outcome of a write open. If its version is known, the write
//! is retried on another node with that version and still counts as one operation. The same holds for a chain write,
//! which is identified by its request ID. A write that stays open is recorded as unknown, and its client continues
//! under a new name.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::task::{JoinHandle, spawn_local};

use super::availability::{Witness, is_chained};
use super::chaos::AtWork;
use crate::cli::history_writer::{Ending, Names, Operation, Recorder};
use quorate_server::client::{Answer, Answered, Asked, Connection, Verb, ask, word};

/// The key prefixes for registers, chains and the default keyspace.
const PREFIXES: [&str; 3] = ["lin:", "cas:", ""];
/// Number of keys per prefix. It is small, so that clients contend.
const KEYS: u32 = 12;
/// Client timeout for a reply. Coordinators time out after two seconds.
const PATIENCE: Duration = Duration::from_millis(2_500);
const CONNECT_PATIENCE: Duration = Duration::from_millis(500);
/// Maximum number of attempts per write, including the first.
const ATTEMPTS: u32 = 4;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Cumulative statistics of the clients.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Done {
    pub(super) operations: u64,
    pub(super) acknowledged_writes: u64,
    pub(super) failed: u64,
    pub(super) unknown: u64,
    pub(super) retried: u64,
    /// The longest time without an acknowledged write, counting only periods with load and an available quorum.
    pub(super) longest_gap: Duration,
    /// The faults that were active during that gap.
    pub(super) longest_gap_faults: AtWork,
}

/// The clients and their shared state.
pub(super) struct Load {
    pub(super) recorder: RefCell<Recorder>,
    addresses: Vec<String>,
    /// Total operations per second; 0 pauses the clients.
    rate: Cell<u64>,
    stopped: Cell<bool>,
    done: Cell<Done>,
    /// The time of the last acknowledged write; `None` while writes cannot succeed.
    last_write: Cell<Option<Instant>>,
    /// The faults that have been active since that write.
    faults: Cell<AtWork>,
    running: RefCell<Vec<JoinHandle<()>>>,
    /// The keys used at the prompt.
    named: RefCell<BTreeSet<String>>,
    pub(super) witness: Witness,
}

impl Load {
    pub(super) fn new(recorder: Recorder, addresses: Vec<String>) -> Rc<Self> {
        Rc::new(Load {
            recorder: RefCell::new(recorder),
            addresses,
            rate: Cell::new(0),
            stopped: Cell::new(false),
            done: Cell::default(),
            last_write: Cell::new(None),
            faults: Cell::default(),
            running: RefCell::default(),
            named: RefCell::default(),
            witness: Witness::default(),
        })
    }

    /// Starts `clients` clients, with one pinned to each node.
    ///
    /// When the impact of single faults is measured, every client is pinned to one node and one kind of key, so that a
    /// client waiting for a chain does not delay other kinds of operations.
    pub(super) fn start(self: &Rc<Self>, clients: u32, is_measured: bool, seed: u64) {
        for number in 0..clients {
            let mut client = Client::new(Rc::clone(self), number, clients, seed);
            let (node, turn) = (number as usize % self.addresses.len(), number as usize / self.addresses.len());
            client.bound_to = (is_measured || turn == 0).then_some(node);
            client.keeps_to = is_measured.then_some(turn % PREFIXES.len());
            self.running.borrow_mut().push(spawn_local(client.run()));
        }
    }

    pub(super) fn set_rate(&self, rate: u64) {
        self.rate.set(rate);
        self.expect_writes(false, AtWork::default());
    }

    /// Records whether writes can currently be acknowledged (a majority of nodes is running, has disk space and is
    /// connected), and which faults are active.
    pub(super) fn expect_writes(&self, is_possible: bool, faults: AtWork) {
        if !is_possible || self.last_write.get().is_none() {
            self.last_write.set(is_possible.then(Instant::now));
            self.faults.take();
        }
        self.faults.set(self.faults.get().and(faults));
    }

    pub(super) fn done(&self) -> Done {
        self.done.get()
    }

    /// Stops the clients after their current operations.
    pub(super) async fn stop(&self) {
        self.stopped.set(true);
        let running = self.running.take();
        for ended in join_all(running).await {
            ended.expect("a client does not panic");
        }
    }

    fn count(&self, change: impl FnOnce(&mut Done)) {
        let mut done = self.done.get();
        change(&mut done);
        self.done.set(done);
    }

    fn acknowledged(&self) {
        let last = self.last_write.get();
        let gap = last.map_or(Duration::ZERO, |last| last.elapsed());
        self.last_write.set(last.map(|_| Instant::now()));
        let faults = self.faults.take();
        self.count(|done| {
            done.acknowledged_writes += 1;
            if gap > done.longest_gap {
                (done.longest_gap, done.longest_gap_faults) = (gap, faults);
            }
        });
    }

    /// Returns all keys that clients have used.
    pub(super) fn keys(&self) -> BTreeSet<String> {
        let own = (0..KEYS).flat_map(|number| PREFIXES.map(|prefix| format!("{prefix}k{number}")));
        own.chain(self.named.borrow().iter().cloned()).collect()
    }
}

/// One logical operation, which may take several attempts.
struct Wish<'a> {
    verb: Verb,
    key: &'a str,
    value: String,
    /// The value that a compare-and-set expects.
    expected: Option<Vec<u8>>,
    level: Option<&'a str>,
}

/// One client.
pub(super) struct Client {
    load: Rc<Load>,
    names: Names,
    /// The prefix of the values that this client writes.
    mark: String,
    /// The number of clients that share the rate. This client sends one of every `client_count` operations.
    share: u32,
    rng: ChaCha8Rng,
    connections: Vec<Option<Connection>>,
    written: u64,
    /// The last value seen for each chain key, used as the expected value of a compare-and-set.
    held: BTreeMap<String, Option<Vec<u8>>>,
    /// The client ID that a node assigned for request IDs. `sequence` is the last sequence number used.
    name: Option<String>,
    sequence: u64,
    /// The node that this client is pinned to; unpinned clients pick a node for each operation. Without pinned clients,
    /// all would soon be waiting for a paused node, and none would observe that the others are still available.
    bound_to: Option<usize>,
    /// The kind of key that this client is restricted to, as an index into `PREFIXES`.
    keeps_to: Option<usize>,
}

impl Client {
    /// Creates one of `clients` clients that generate random operations.
    fn new(load: Rc<Load>, number: u32, clients: u32, seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        rng.set_stream(u64::from(number) + 1);
        let names = Names::new(format!("c{number}"));
        let mark = number.to_string();
        Client { names, mark, share: clients, rng, ..Client::idle(load) }
    }

    /// Creates a client that is driven by its caller, one operation at a time.
    pub(super) fn named(load: Rc<Load>, name: &str) -> Self {
        Client { names: Names::new(name.to_string()), mark: name.to_string(), ..Client::idle(load) }
    }

    fn idle(load: Rc<Load>) -> Self {
        Client {
            names: Names::new(String::new()),
            mark: String::new(),
            share: 1,
            rng: ChaCha8Rng::seed_from_u64(0),
            connections: load.addresses.iter().map(|_| None).collect(),
            written: 0,
            held: BTreeMap::new(),
            name: None,
            sequence: 0,
            bound_to: None,
            keeps_to: None,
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
            due = Instant::now().max(due + Duration::from_secs_f64(f64::from(self.share) / rate as f64));
            self.random_operation().await;
        }
    }

    async fn random_operation(&mut self) {
        let number = self.rng.random_range(0..KEYS);
        let any = self.rng.random_range(0..PREFIXES.len());
        let kind = self.keeps_to.unwrap_or(any);
        let key = format!("{}k{number}", PREFIXES[kind]);
        let any = self.rng.random_range(0..self.connections.len());
        let via = self.bound_to.unwrap_or(any);
        let verb = match self.rng.random_range(0..20) {
            0..9 => Verb::Get,
            9..15 if is_chained(&key) => Verb::Cas,
            9..19 => Verb::Put,
            _ => Verb::Delete,
        };
        self.operation(verb, &key, via, None).await;
    }

    /// Reads a key, or writes `value` to it, on behalf of the prompt. The operation is part of the checked history.
    pub(super) async fn by_hand(&mut self, key: &str, value: Option<&str>, via: usize) -> Option<Answered> {
        self.load.named.borrow_mut().insert(key.to_owned());
        let verb = if value.is_some() { Verb::Put } else { Verb::Get };
        let value = value.unwrap_or_default().to_owned();
        self.carry_out(&Wish { verb, key, value, expected: None, level: None }, via).await
    }

    /// Executes one operation with retries, and records it. Written values are unique. Returns `None` if there was no
    /// definite reply.
    pub(super) async fn operation(
        &mut self,
        verb: Verb,
        key: &str,
        via: usize,
        level: Option<&str>,
    ) -> Option<Answered> {
        self.written += u64::from(matches!(verb, Verb::Put | Verb::Cas));
        let value = format!("{}-{}", self.mark, self.written);
        let expected = self.held.get(key).cloned().flatten();
        let wish = Wish { verb, key, value, expected, level };
        let answered = self.carry_out(&wish, via).await;
        if let Some(answered) = answered.as_ref().filter(|_| is_chained(key)) {
            let held = match (verb, &answered.answer) {
                (_, Answer::Value(value)) => Some(value.clone()),
                (Verb::Put | Verb::Cas, Answer::Stored) => Some(wish.value.into_bytes()),
                _ => None,
            };
            self.held.insert(key.to_owned(), held);
        }
        answered
    }

    async fn carry_out(&mut self, wish: &Wish<'_>, via: usize) -> Option<Answered> {
        let Wish { verb, key, value, expected, level } = wish;
        let invoked_us = self.load.recorder.borrow().now_us();
        let when = expected.as_ref().map_or(vec![&b"NIL"[..]], |held| vec![&b"VALUE"[..], held]);
        let asked =
            Asked { key: key.as_bytes(), value: value.as_bytes(), when: &when, level: *level, ..Asked::default() };
        let name = if is_chained(key) && *verb != Verb::Get { Some(self.name(via).await?) } else { None };
        self.sequence += 1;
        let id = name.as_deref().map(|name| (name, self.sequence));
        let (mut via, mut open, mut presented) = (via, false, None::<String>);
        for attempt in 0..ATTEMPTS {
            if attempt > 0 {
                self.load.count(|done| done.retried += 1);
                tokio::time::sleep(RETRY_PAUSE).await;
                via = self.rng.random_range(0..self.connections.len());
            }
            let Some(connection) = self.connection(via).await else {
                // This attempt sent nothing.
                if open {
                    continue;
                } else {
                    return None;
                };
            };
            let asked = Asked { presented: presented.as_deref(), id, ..asked };
            let answer = ask(connection, *verb, &asked, PATIENCE).await;
            let is_served = answer.as_ref().is_ok_and(Answered::is_served);
            self.load.witness.heard((self.bound_to, via), *verb, key, is_served);
            match answer {
                Err(_) => {
                    self.connections[via] = None;
                    open = true;
                }
                Ok(Answered { answer: Answer::Unknown(_), version, .. }) => {
                    open = true;
                    presented = version.or(presented).filter(|_| id.is_none());
                }
                // The rejection of a retry says nothing about the outcome of the earlier attempt.
                Ok(Answered { answer: Answer::Failed(_), .. }) if open => {}
                Ok(answered) => {
                    let is_done = !matches!(answered.answer, Answer::Failed(_) | Answer::Unmet);
                    self.record(wish, invoked_us, if is_done { Ending::Ok } else { Ending::Fail }, &answered, via);
                    return Some(answered);
                }
            }
            // An unanswered read observed nothing. A write without a version or request ID cannot be retried as the
            // same write.
            if *verb == Verb::Get || presented.is_none() && id.is_none() {
                break;
            }
        }
        let answered = Answered { version: presented, ..Answered::plain(Answer::Unknown(String::new())) };
        let ending = if *verb == Verb::Get { Ending::Fail } else { Ending::Unknown };
        self.record(wish, invoked_us, ending, &answered, via);
        if ending == Ending::Unknown {
            self.names.renew();
        }
        None
    }

    /// Returns the client ID for the request IDs of chain writes, registering one on first use.
    async fn name(&mut self, via: usize) -> Option<String> {
        if self.name.is_none() {
            let Ok(told) = self.connection(via).await?.call(&[b"Q.REGISTER"], PATIENCE).await else {
                self.connections[via] = None;
                return None;
            };
            self.name = word(&told);
        }
        self.name.clone()
    }

    async fn connection(&mut self, via: usize) -> Option<&mut Connection> {
        if self.connections[via].is_none() {
            self.connections[via] = Connection::open(&self.load.addresses[via], CONNECT_PATIENCE).await.ok();
        }
        self.connections[via].as_mut()
    }

    fn record(&mut self, wish: &Wish<'_>, invoked_us: u64, ending: Ending, answered: &Answered, via: usize) {
        let Wish { verb, key, value: written, expected, level } = wish;
        self.load.count(|done| {
            done.operations += 1;
            done.failed += u64::from(matches!(answered.answer, Answer::Failed(_)));
            done.unknown += u64::from(ending == Ending::Unknown);
        });
        if ending == Ending::Unknown {
            self.load.witness.is_unknown(key);
        }
        if *verb != Verb::Get && ending == Ending::Ok {
            self.load.acknowledged();
        }
        if *verb == Verb::Cas && matches!(answered.answer, Answer::Failed(_)) {
            // In the history, a failed compare-and-set means that the key held another value. This one was rejected
            // without a comparison, so it is not recorded.
            return;
        }
        let value = match (verb, &answered.answer) {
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
            version: answered.version.as_deref(),
            via: Some(&format!("n{}", via + 1)),
            level: *level,
        });
    }
}
