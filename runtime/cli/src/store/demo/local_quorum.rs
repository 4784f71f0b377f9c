//! Workload for region isolation, using the `local_quorum` consistency level.
//!
//! One client per node alternately writes and reads its own keys. These requests must be served whatever happens to the
//! other regions, and an `AvailabilityTracker` counts whether they are.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use futures::future::join_all;
use tokio::task::{JoinHandle, spawn_local};

use super::partition_probe::{AvailabilityCounts, AvailabilityTracker, Guarantee};
use super::transport::{Endpoint, Protocol, Transport};
use quorate_server::client::{KeyRequest, Verb};

const THINK_TIME: Duration = Duration::from_millis(50);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(2_500);
/// Number of keys per client, so that its requests cover several partitions.
const KEYS_PER_CLIENT: u64 = 16;

/// The `local_quorum` clients and their availability counts.
pub(super) struct LocalQuorumWorkload {
    pub(super) availability: AvailabilityTracker,
    stopped: Cell<bool>,
    running: RefCell<Vec<JoinHandle<()>>>,
}

impl LocalQuorumWorkload {
    /// Starts one client for each node. `prefix` selects an lww keyspace.
    pub(super) fn start(endpoints: Vec<Endpoint>, prefix: &'static str) -> Rc<Self> {
        let (stopped, running) = Default::default();
        let workload =
            Rc::new(LocalQuorumWorkload { availability: AvailabilityTracker::new(Guarantee::Local), stopped, running });
        for (via, endpoint) in endpoints.into_iter().enumerate() {
            workload.running.borrow_mut().push(spawn_local(Rc::clone(&workload).run(via, endpoint, prefix)));
        }
        workload
    }

    /// Stops the clients after their current operations, and returns their availability during partitions.
    pub(super) async fn stop(&self) -> AvailabilityCounts {
        self.stopped.set(true);
        for joined in join_all(self.running.take()).await {
            joined.expect("a client does not panic");
        }
        self.availability.counts()
    }

    async fn run(self: Rc<Self>, via: usize, endpoint: Endpoint, prefix: &str) {
        let mut transport = Transport::new(&endpoint, CONNECT_TIMEOUT);
        for count in (0..).take_while(|_| !self.stopped.get()) {
            let (key, value) = (format!("{prefix}local:{via}:{}", count / 2 % KEYS_PER_CLIENT), count.to_string());
            let (verb, level) = (if count % 2 == 0 { Verb::Put } else { Verb::Get }, Some("local_quorum"));
            let request = KeyRequest { key: key.as_bytes(), value: value.as_bytes(), level, ..KeyRequest::default() };
            let tracked = self.availability.begin(via);
            let response = transport.send(Protocol::Resp, verb, &request).await;
            if let Some(tracked) = tracked {
                self.availability.end(tracked, response.is_ok_and(|response| response.is_served()));
            }
            tokio::time::sleep(THINK_TIME).await;
        }
    }
}
