//! Library workload: users of `quorate-client` work on the keys of the main workload, and record into its history.
//!
//! The library chooses the nodes and retries by itself, so a write that it applies twice, or wrongly reports as not
//! applied, makes the history invalid.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use futures::future::join_all;
use quorate_client::{Client, Error, Expected};
use quorate_server::client::Verb;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::task::{JoinHandle, spawn_local};

use super::load::Load;
use super::transport::Endpoint;
use crate::store::history_writer::{ClientName, OpOutcome, Operation};

/// Number of users. It is small, so that this workload takes little capacity from the main one.
const USERS: u32 = 3;
const THINK_TIME: Duration = Duration::from_millis(30);
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct LibraryWorkload {
    load: Rc<Load>,
    client: Client,
    /// The number of operations with a definite result.
    completed: Cell<u64>,
    stopped: Cell<bool>,
    running: RefCell<Vec<JoinHandle<()>>>,
}

/// The result of an operation that got a reply.
struct Completed {
    is_applied: bool,
    read: Option<Vec<u8>>,
    version: Option<String>,
}

impl LibraryWorkload {
    pub(super) async fn start(load: Rc<Load>, endpoints: &[Endpoint], seed: u64) -> Result<Rc<Self>, Error> {
        let builder = endpoints[0].access.client(endpoints.iter().map(|endpoint| &endpoint.client));
        let (client, (completed, stopped, running)) = (builder.timeout(TIMEOUT).connect().await?, Default::default());
        let workload = Rc::new(Self { load, client, completed, stopped, running });
        workload
            .running
            .replace((0..USERS).map(|number| spawn_local(Rc::clone(&workload).run(number, seed))).collect());
        Ok(workload)
    }

    /// Stops the users after their current operations. Returns the number of completed ones.
    pub(super) async fn stop(&self) -> u64 {
        self.stopped.set(true);
        for joined in join_all(self.running.take()).await {
            joined.expect("a user of the library does not panic");
        }
        self.completed.get()
    }

    async fn run(self: Rc<Self>, number: u32, seed: u64) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        rng.set_stream(u64::MAX / 4 + u64::from(number));
        let (mut name, keys) = (ClientName::new(format!("r{number}")), Vec::from_iter(self.load.keys()));
        for round in (0..).take_while(|_| !self.stopped.get()) {
            let (key, value) = (keys.choose(&mut rng).expect("there are keys"), format!("r{number}-{round}"));
            let seen = self.execute(&mut name, Verb::Get, key, (None, None)).await;
            let (verb, value) = match rng.random_range(0..10) {
                0 => (Verb::Delete, None),
                1..6 if self.load.keyspaces.is_chain(key) => (Verb::Cas, Some(value.as_bytes())),
                _ => (Verb::Put, Some(value.as_bytes())),
            };
            self.execute(&mut name, verb, key, (seen.as_deref(), value)).await;
            tokio::time::sleep(THINK_TIME).await;
        }
    }

    /// Executes and records one operation. Returns the value that it has read.
    async fn execute(
        &self,
        name: &mut ClientName,
        verb: Verb,
        key: &str,
        (expected, value): (Option<&[u8]>, Option<&[u8]>),
    ) -> Option<Vec<u8>> {
        let invoked_us = self.load.recorder.borrow().now_us();
        let result = self.send(verb, key, expected, value.unwrap_or_default()).await;
        self.completed.set(self.completed.get() + u64::from(result.is_ok()));
        let (ending, read, version) = match result {
            Ok(Completed { is_applied: true, read, version }) => (OpOutcome::Ok, read, version),
            // In the history, a failed compare-and-set means that the key held another value.
            Err(Error::NotApplied { .. }) if verb == Verb::Cas => return None,
            Ok(_) | Err(Error::NotApplied { .. }) => (OpOutcome::Fail, None, None),
            Err(_) => (OpOutcome::Unknown, None, None),
        };
        let mut recorder = self.load.recorder.borrow_mut();
        let (returned_us, value, version) = (recorder.now_us(), value.or(read.as_deref()), version.as_deref());
        let (client, via, level) = (name.current(), None, None);
        recorder.add(&Operation {
            client,
            verb,
            key,
            expected,
            value,
            invoked_us,
            returned_us,
            ending,
            version,
            via,
            level,
        });
        if ending == OpOutcome::Unknown {
            name.renew();
        }
        read
    }

    async fn send(&self, verb: Verb, key: &str, expected: Option<&[u8]>, value: &[u8]) -> Result<Completed, Error> {
        let applied = |read, version| Completed { is_applied: true, read, version: Some(version) };
        Ok(match verb {
            Verb::Get => {
                self.client.get(key).await.map(|entry| applied(entry.values.first().cloned(), entry.version))?
            }
            Verb::Put => applied(None, self.client.put(key, value).await?.version),
            Verb::Delete => applied(None, self.client.delete(key).await?.version),
            Verb::Cas => {
                let expected = expected.map_or(Expected::Missing, Expected::Value);
                let is_applied = self.client.compare_and_set(key, expected, value, None).await?;
                Completed { is_applied, read: None, version: None }
            }
        })
    }
}
