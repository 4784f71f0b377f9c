//! Workload for region isolation, using the `local_quorum` consistency level.
//!
//! One client per node alternately writes and reads its own keys. These requests must be served whatever happens to the
//! other regions, and an `AvailabilityTracker` counts whether they are.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use futures::future::join_all;
use tokio::task::{JoinHandle, spawn_local};

use super::partition_probe::{Behind, Promise, Served};
use quorate_server::client::{Asked, Connection, Verb, ask};

const PAUSE: Duration = Duration::from_millis(50);
const PATIENCE: Duration = Duration::from_millis(2_500);
/// Number of keys per client, so that its requests cover several partitions.
const KEYS: u64 = 16;

/// The `local_quorum` clients and their availability counts.
pub(super) struct Locals {
    pub(super) behind: Behind,
    stopped: Cell<bool>,
    running: RefCell<Vec<JoinHandle<()>>>,
}

impl Locals {
    /// Starts one client for each node address.
    pub(super) fn open(addresses: Vec<String>) -> Rc<Self> {
        let (stopped, running) = Default::default();
        let locals = Rc::new(Locals { behind: Behind::new(Promise::Local), stopped, running });
        for (via, address) in addresses.into_iter().enumerate() {
            locals.running.borrow_mut().push(spawn_local(Rc::clone(&locals).run(via, address)));
        }
        locals
    }

    /// Stops the clients after their current operations, and returns their availability during partitions.
    pub(super) async fn close(&self) -> Served {
        self.stopped.set(true);
        for ended in join_all(self.running.take()).await {
            ended.expect("a client does not panic");
        }
        self.behind.counted()
    }

    async fn run(self: Rc<Self>, via: usize, address: String) {
        let mut connection = None;
        for count in (0..).take_while(|_| !self.stopped.get()) {
            let (key, value) = (format!("local:{via}:{}", count / 2 % KEYS), count.to_string());
            let (verb, level) = (if count % 2 == 0 { Verb::Put } else { Verb::Get }, Some("local_quorum"));
            let asked = Asked { key: key.as_bytes(), value: value.as_bytes(), level, ..Asked::default() };
            let begun = self.behind.begin(via);
            if connection.is_none() {
                connection = Connection::open(&address, PATIENCE).await.ok();
            }
            let answered = match &mut connection {
                Some(open) => ask(open, verb, &asked, PATIENCE).await.ok(),
                None => None,
            };
            if answered.is_none() {
                connection = None;
            }
            if let Some(begun) = begun {
                self.behind.end(begun, answered.is_some_and(|answered| answered.is_served()));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}
