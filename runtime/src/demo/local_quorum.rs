//! Clients that ask for no more than their own region: LOCAL_QUORUM.
//!
//! One stands at each node, and writes and reads a key of its own in turn. Whatever becomes of the other regions, it has to be
//! served; [`super::behind`] counts whether it is.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use futures::future::join_all;
use tokio::task::{JoinHandle, spawn_local};

use super::partition_probe::{Behind, Promise, Served};
use quorate_server::client::{Asked, Connection, Verb, ask};

const PAUSE: Duration = Duration::from_millis(50);
const PATIENCE: Duration = Duration::from_millis(2_500);
/// Each goes through so many keys, and so through several partitions.
const KEYS: u64 = 16;

/// See the module's page.
pub(super) struct Locals {
    pub(super) behind: Behind,
    stopped: Cell<bool>,
    running: RefCell<Vec<JoinHandle<()>>>,
}

impl Locals {
    /// Sends a client to each of these nodes.
    pub(super) fn open(addresses: Vec<String>) -> Rc<Self> {
        let (stopped, running) = Default::default();
        let locals = Rc::new(Locals { behind: Behind::new(Promise::Local), stopped, running });
        for (via, address) in addresses.into_iter().enumerate() {
            locals.running.borrow_mut().push(spawn_local(Rc::clone(&locals).run(via, address)));
        }
        locals
    }

    /// Lets every client finish what it is at; returns how they were served behind cuts.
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
