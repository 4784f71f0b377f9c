//! The handle through which a test reaches its simulated cluster.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};
use std::{fmt, io, iter};

use quorate_client::internal::connection::Reply;
use quorate_client::internal::{ByteStream, Environment, WithEnvironment};
use quorate_client::{Builder, Client, Error};
use quorate_sim::internal::{CLIENTS_START, WALL_CLOCK_START};
use quorate_traces::{Connections, Plan, TaskFault, TaskFaultKind};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinHandle;
use tokio::time::{sleep, sleep_until};

use crate::config::address;
use crate::journal::{Origin, text};
use crate::network::{Network, lock};
use crate::process::Process;
use crate::random::{Purpose, Random};
use crate::socket::Socket;

/// The time after a fault within which the manual promises service in every mode, in microseconds.
const SETTLE_TIME: u64 = 15_000_000;
const CONNECT_PAUSE: Duration = Duration::from_millis(100);

/// The simulated cluster of one seed. Clones are cheap, and can be moved to other tasks.
#[derive(Clone)]
pub struct Sim {
    pub(crate) shared: Arc<Shared>,
    /// The task of [`Self::spawn`] that this handle was given to.
    process: Option<Arc<Process>>,
}

pub(crate) struct Shared {
    pub(crate) network: Arc<Network>,
    /// The time from the first fault until the cluster has recovered from the last.
    pub(crate) unstable: std::ops::Range<u64>,
    pub(crate) heal_at: u64,
    task_faults: Vec<TaskFault>,
    nodes: u32,
    /// Those nodes, and the ones that join later.
    machines: u32,
    /// The clients, streams and tasks so far, which take the machines in turn.
    placed: AtomicU32,
    /// The clients outside those tasks.
    clients: AtomicU32,
    random: Mutex<Random>,
}

/// The surroundings of one Rust client.
struct Machine {
    sim: Sim,
    origin: Origin,
}

impl Sim {
    pub(crate) fn new(plan: &Plan, network: Arc<Network>) -> Self {
        let mut task_faults = plan.task_faults.clone();
        task_faults.sort_by_key(|fault| fault.at);
        let removal = plan.shape.service.iter().filter(|service| service.leaves > 0).map(|service| service.at);
        let faults = plan.faults.iter().map(|it| it.at).chain(plan.connection_faults.iter().map(|it| it.at));
        let first_fault = faults.chain(removal).min();
        let shared = Shared {
            network,
            unstable: first_fault
                .map_or(CLIENTS_START..CLIENTS_START, |at| at..plan.shape.phases.heal_at + SETTLE_TIME),
            heal_at: plan.shape.phases.heal_at,
            task_faults,
            nodes: plan.shape.cluster.nodes,
            machines: plan.shape.cluster.machines(),
            placed: AtomicU32::new(0),
            clients: AtomicU32::new(0),
            random: Mutex::new(Random::new(plan.shape.seed, Purpose::Test)),
        };
        Self { shared: Arc::new(shared), process: None }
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
        let index = self.next_place();
        let origin =
            self.origin(index, false, || format!("client {}", self.shared.clients.fetch_add(1, Ordering::Relaxed) + 1));
        // The first address decides the client's region.
        let addresses = (0..self.shared.nodes).map(|offset| address((index + offset) % self.shared.nodes + 1));
        Client::builder(addresses).environment(Arc::new(Machine { sim: self.clone(), origin }))
    }

    /// Opens a connection for RESP to the node with this number, counted from 1. If the node is down, its first read ends it.
    ///
    /// # Panics
    /// Panics if the cluster has no such node.
    #[track_caller]
    pub fn stream(&self, node: u32) -> impl AsyncRead + AsyncWrite + Send + Unpin + use<> {
        assert!(
            (1..=self.shared.nodes).contains(&node),
            "there is no node {node}; the nodes are 1 to {}",
            self.shared.nodes
        );
        let origin = self.origin(self.next_place(), true, || format!("stream to n{node}"));
        Socket::dial(&self.shared.network, &origin, self.process.clone(), node as usize - 1)
    }

    /// Starts a task that stands for a process of the application. The simulator may pause it at any `await`, or drop it
    /// and call `start` again. The result is that of the attempt that finishes.
    ///
    /// Connect through the [`Sim`] that `start` gets, so that the connections stop and end with the task. What it starts
    /// with `tokio::spawn` goes on, although without those connections; use `join!` or `select!` instead.
    pub fn spawn<F>(&self, name: impl Into<String>, start: impl Fn(Sim) -> F + Send + 'static) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let name = self.register_task(&text::message(&name.into()));
        let machine = self.next_place() % Connections::MACHINES;
        let shared = Arc::clone(&self.shared);
        let start_process = move |shared: &Arc<Shared>, name: &str| {
            let process = Arc::new(Process::new(name.to_owned(), machine));
            (Box::pin(start(Self { shared: Arc::clone(shared), process: Some(Arc::clone(&process)) })), process)
        };

        tokio::spawn(async move {
            let network = &shared.network;
            let (mut work, mut process) = start_process(&shared, &name);
            for fault in shared.task_faults.iter().filter(|fault| fault.task == name) {
                tokio::select! {
                    biased;
                    () = sleep_until(network.instant_of(fault.at)) => {}
                    output = &mut work => return output,
                }
                let end = sleep_until(network.instant_of(fault.until));
                if fault.kind == TaskFaultKind::Pause {
                    process.pause();
                    end.await;
                    process.resume();
                } else {
                    // The connections end first, because a killed process runs no destructors.
                    process.kill(network);
                    drop(work);
                    end.await;
                    (work, process) = start_process(&shared, &name);
                }
            }
            work.await
        })
    }

    /// Adds a line to the report and the diagram of a failure, with its simulated time. Unlike `println!`, it prints only
    /// in the run that is reported.
    pub fn log(&self, line: impl fmt::Display) {
        let line = line.to_string();
        let client = self.process.as_ref().map_or("test", |process| &process.name).to_owned();
        self.shared.network.journal(|journal, now| journal.on_log(now, client, &line));
    }

    /// Returns a number that follows from the seed.
    pub fn random(&self) -> u64 {
        lock(&self.shared.random).next()
    }

    /// Returns what a correct wall clock of the simulation reads. Use it in place of `SystemTime::now`.
    pub fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_micros(WALL_CLOCK_START + self.shared.network.now())
    }

    /// Waits until all faults have ended, and then for 15 s, also in a run without faults. With the default timeouts,
    /// requests then succeed.
    pub async fn healed(&self) {
        let network = &self.shared.network;
        let until = network.now().max(self.shared.heal_at) + SETTLE_TIME;
        network.journal(|journal, now| journal.healing = journal.healing.or(Some((now, until))));
        sleep_until(network.instant_of(until)).await;
    }

    /// Waits until the cluster has recovered from its faults, if it has not yet.
    pub(crate) async fn stable(&self) {
        sleep_until(self.shared.network.instant_of(self.shared.unstable.end)).await;
    }

    fn next_place(&self) -> u32 {
        self.shared.placed.fetch_add(1, Ordering::Relaxed)
    }

    /// The clients of a task have its name and its machine.
    fn origin(&self, place: u32, is_stream: bool, name: impl FnOnce() -> String) -> Origin {
        match &self.process {
            Some(process) => Origin { client: process.name.clone(), machine: process.machine, is_stream },
            None => Origin { client: name(), machine: place % Connections::MACHINES, is_stream },
        }
    }

    /// Returns a name that no other task has.
    fn register_task(&self, wanted: &str) -> String {
        let mut names = iter::once(wanted.to_owned()).chain((2..).map(|number| format!("{wanted} {number}")));
        let name = self.shared.network.journal(|journal, _| names.find(|name| journal.tasks.insert(name.clone())));
        name.flatten().unwrap_or_default()
    }
}

impl fmt::Debug for Sim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sim").field("nodes", &self.shared.nodes).finish_non_exhaustive()
    }
}

impl Environment for Machine {
    fn dial(&self, wanted: &str) -> io::Result<Box<dyn ByteStream>> {
        let node = (1..=self.sim.shared.machines)
            .position(|id| address(id) == wanted)
            .ok_or(io::ErrorKind::HostUnreachable)?;
        Ok(Box::new(Socket::dial(&self.sim.shared.network, &self.origin, self.sim.process.clone(), node)))
    }

    fn random(&self) -> u64 {
        self.sim.random()
    }

    fn on_call(&self, words: &[&[u8]]) -> Option<usize> {
        if self.sim.process.as_ref().is_some_and(|process| process.is_dead()) {
            return None;
        }
        self.sim.shared.network.journal(|journal, now| journal.on_call(now, &self.origin, words))
    }

    fn on_result(&self, call: usize, result: Option<Result<&Reply, &Error>>) {
        self.sim.shared.network.journal(|journal, now| journal.on_result(now, call, result));
    }
}
