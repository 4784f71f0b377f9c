//! Counter workload: clients increment a chain key with a script that reads it and writes it back.
//!
//! The history must be that of a linearizable counter. No request is retried, and an increment without a definite reply
//! is recorded as unknown.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use quorate_checker::{KeyId, Verdict, read_jsonl};
use quorate_server::client::Reply;
use serde_json::json;
use tokio::task::{JoinHandle, spawn_local};

use super::transport::{Endpoint, SendError, Transport};
use super::verify::check_linearizable;
use crate::store::history_writer::ClientName;

/// Number of clients. It is small, so that this workload takes little capacity from the main one.
const CLIENTS: usize = 3;
const THINK_TIME: Duration = Duration::from_millis(30);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const READ: &str = "return tonumber(redis.call('get', KEYS[1]) or 0)";
const INCREMENT: &str = "local n = (redis.call('get', KEYS[1]) or 0) + 1 redis.call('set', KEYS[1], n) return n";

pub(super) struct CounterWorkload {
    endpoints: Vec<Endpoint>,
    key: String,
    started: Instant,
    /// The lines of the history, without its header.
    history: RefCell<String>,
    increments: Cell<u64>,
    stopped: Cell<bool>,
    running: RefCell<Vec<JoinHandle<()>>>,
}

/// The result of checking the counter.
pub(super) struct CounterResults {
    pub(super) verdict: Verdict,
    /// The number of acknowledged increments.
    pub(super) increments: u64,
    pub(super) findings: Vec<String>,
}

impl CounterWorkload {
    /// Starts the clients. `prefix` selects a chain keyspace.
    pub(super) fn start(endpoints: Vec<Endpoint>, prefix: &str) -> Rc<Self> {
        let (key, started) = (format!("{prefix}scripted-counter"), Instant::now());
        let (history, increments, stopped, running) = Default::default();
        let workload = Rc::new(Self { endpoints, key, started, history, increments, stopped, running });
        workload.running.replace((0..CLIENTS).map(|number| spawn_local(Rc::clone(&workload).run(number))).collect());
        workload
    }

    /// Stops the clients after their current operations.
    pub(super) async fn stop(&self) {
        self.stopped.set(true);
        for joined in join_all(self.running.take()).await {
            joined.expect("a counter client does not panic");
        }
    }

    /// Increments and reads the counter once more, when all nodes are available again, and checks its history.
    pub(super) async fn check(&self, timeout: Duration) -> CounterResults {
        let (deadline, mut name) = (Instant::now() + timeout, ClientName::new("last".to_owned()));
        let (mut transport, mut is_complete) = (Transport::new(&self.endpoints[0], CONNECT_TIMEOUT), false);
        while !is_complete && Instant::now() < deadline {
            tokio::time::sleep(THINK_TIME).await;
            is_complete = self.send(&mut transport, &mut name, INCREMENT).await
                && self.send(&mut transport, &mut name, READ).await;
        }
        let text =
            format!("{}\n{}", json!({"quorate_history": 1, "model": "counter", "clock": "us"}), self.history.take());
        let (history, mut findings) = (read_jsonl(text.as_bytes()).expect("the history is well formed"), Vec::new());
        let keys: Vec<KeyId> = (0..history.by_key().keys() as u32).map(KeyId).collect();
        let verdict = check_linearizable(&history, &keys, &mut findings);
        let verdict = if is_complete { verdict } else { Verdict::Unknown };
        CounterResults { verdict, increments: self.increments.get(), findings }
    }

    async fn run(self: Rc<Self>, number: usize) {
        let mut name = ClientName::new(format!("s{number}"));
        let mut transports: Vec<_> = self.endpoints.iter().map(|node| Transport::new(node, CONNECT_TIMEOUT)).collect();
        for round in (0..).take_while(|_| !self.stopped.get()) {
            let transport = &mut transports[(number + round / 2) % self.endpoints.len()];
            self.send(transport, &mut name, if round % 2 == 0 { INCREMENT } else { READ }).await;
            tokio::time::sleep(THINK_TIME).await;
        }
    }

    /// Runs a script and records it. Returns whether it succeeded.
    async fn send(&self, transport: &mut Transport, name: &mut ClientName, script: &str) -> bool {
        let now = || self.started.elapsed().as_micros() as u64;
        let mut line = json!({"p": name.current(), "k": self.key, "inv": now(), "f": "add", "v": 1, "r": "ok"});
        let reply = transport.command(&["EVAL", script, "1", &self.key]).await;
        line["ret"] = json!(now());
        match &reply {
            Ok(Reply::Integer(count)) if script == READ => (line["f"], line["v"]) = (json!("get"), json!(count)),
            Ok(Reply::Integer(_)) => self.increments.set(self.increments.get() + 1),
            Ok(Reply::Error(text)) if !text.contains("indeterminate") => return false,
            Err(SendError::NotSent) => return false,
            _ if script == READ => return false,
            _ => {
                (line["ret"], line["r"]) = (json!(null), json!("info"));
                name.renew();
            }
        }
        *self.history.borrow_mut() += &format!("{line}\n");
        matches!(reply, Ok(Reply::Integer(_)))
    }
}
