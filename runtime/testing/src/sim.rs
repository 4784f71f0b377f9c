//! The handle through which a test reaches its simulated cluster.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};
use std::{fmt, io};

use quorate_client::internal::{ByteStream, Environment, WithEnvironment};
use quorate_client::{Builder, Client};
use quorate_sim::internal::{CLIENTS_START, WALL_CLOCK_START};
use quorate_traces::Plan;
use quorate_traces::internal::{Connections, PlanSteps};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{sleep, sleep_until};

use crate::config::address;
use crate::network::{Network, lock};
use crate::random::{Purpose, Random};
use crate::socket::Socket;

/// The time after a fault within which the manual promises service in every mode, in microseconds.
const SETTLE_TIME: u64 = 15_000_000;
const CONNECT_PAUSE: Duration = Duration::from_millis(100);

/// The simulated cluster of one seed. Clones are cheap, and can be moved to other tasks.
#[derive(Clone)]
pub struct Sim(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) network: Arc<Network>,
    /// The time from the first fault until the cluster has recovered from the last.
    pub(crate) unstable: std::ops::Range<u64>,
    nodes: u32,
    clients: AtomicU32,
    random: Mutex<Random>,
}

/// The machine of a client.
struct Machine {
    sim: Sim,
    number: u32,
}

impl Sim {
    pub(crate) fn new(plan: &Plan, network: Arc<Network>) -> Self {
        let of_connections = PlanSteps::decode(&plan.directives).connection_faults;
        let first_fault = plan.faults.iter().map(|it| it.at).chain(of_connections.iter().map(|it| it.at)).min();
        Self(Arc::new(Shared {
            network,
            unstable: first_fault
                .map_or(CLIENTS_START..CLIENTS_START, |at| at..plan.shape.phases.heal_at + SETTLE_TIME),
            nodes: plan.shape.cluster.nodes,
            clients: AtomicU32::new(0),
            random: Mutex::new(Random::new(plan.shape.seed, Purpose::Test)),
        }))
    }

    /// Connects a new client with the default settings. While faults prevent that, it tries again.
    pub async fn connect(&self) -> Client {
        let builder = self.client();
        loop {
            match builder.clone().connect().await {
                Ok(client) => return client,
                Err(_) => sleep(CONNECT_PAUSE).await,
            }
        }
    }

    /// Starts the settings of a new client. Its login and TLS settings have no effect.
    pub fn client(&self) -> Builder {
        let index = self.next_client();
        // The first address decides the client's region.
        let addresses = (0..self.0.nodes).map(|offset| address((index + offset) % self.0.nodes + 1));
        Client::builder(addresses)
            .environment(Arc::new(Machine { sim: self.clone(), number: index % Connections::MACHINES }))
    }

    /// Opens a connection for RESP to the node with this number, counted from 1. If the node is down, its first read ends it.
    ///
    /// # Panics
    /// Panics if the cluster has no such node.
    #[track_caller]
    pub fn stream(&self, node: u32) -> impl AsyncRead + AsyncWrite + Send + Unpin + use<> {
        assert!((1..=self.0.nodes).contains(&node), "there is no node {node}; the nodes are 1 to {}", self.0.nodes);
        Socket::dial(&self.0.network, self.next_client() % Connections::MACHINES, node as usize - 1)
    }

    /// Returns a number that follows from the seed.
    pub fn random(&self) -> u64 {
        lock(&self.0.random).next()
    }

    /// Returns what a correct wall clock of the simulation reads. Use it in place of `SystemTime::now`.
    pub fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_micros(WALL_CLOCK_START + self.0.network.now())
    }

    /// Waits until all faults have ended, and for another 15 s. With the default timeouts, requests then succeed.
    pub async fn healed(&self) {
        sleep_until(self.0.network.instant_of(self.0.unstable.end)).await;
    }

    fn next_client(&self) -> u32 {
        self.0.clients.fetch_add(1, Ordering::Relaxed)
    }
}

impl fmt::Debug for Sim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sim").field("nodes", &self.0.nodes).finish_non_exhaustive()
    }
}

impl Environment for Machine {
    fn dial(&self, wanted: &str) -> io::Result<Box<dyn ByteStream>> {
        let node = (1..=self.sim.0.nodes).position(|id| address(id) == wanted).ok_or(io::ErrorKind::HostUnreachable)?;
        Ok(Box::new(Socket::dial(&self.sim.0.network, self.number, node)))
    }

    fn random(&self) -> u64 {
        self.sim.random()
    }
}
