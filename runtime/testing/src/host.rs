//! Hosts the server's front end in each simulated process, as the server's driver does in a real one.
//!
//! A front end starts with its process's first connection, waits while the process is paused, and ends with it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};

use quorate_core::Node;
use quorate_core::io::effect::Outcome;
use quorate_core::types::id::NodeId;
use quorate_server::config::Sections;
use quorate_server::internal::{Action, ConnectionId, Frontend, FrontendLimits};
use quorate_sim::internal::LiveRun;
use quorate_traces::Plan;
use tokio::sync::Notify;

use crate::network::{End, Network, lock};
use crate::random::{Purpose, Random};
use crate::socket::Socket;

/// The interval between the checks of the connections' timeouts, in microseconds.
const TICK_INTERVAL: u64 = 1_000_000;

/// The settings that the nodes take in turn, and the fixed limits of their front ends.
pub(crate) type Settings<'a> = (&'a [Sections], &'a FrontendLimits);

pub(crate) struct Host<'a> {
    pub(crate) cluster: LiveRun,
    pub(crate) requests: RequestCounts,
    sections: &'a [Sections],
    limits: &'a FrontendLimits,
    network: Arc<Network>,
    /// By node.
    processes: Vec<Option<Process>>,
    now: u64,
    random: Random,
}

/// The requests that nodes have answered.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RequestCounts {
    pub(crate) answered: u64,
    pub(crate) succeeded: u64,
    /// The writes that one replica alone has acknowledged.
    pub(crate) single_copies: u64,
}

struct Process {
    frontend: Frontend<Socket>,
    generation: u32,
    /// The requests in flight above which sessions wait. A server derives that from the duration of its iterations.
    in_flight_max: usize,
    /// By the number of their link.
    connections: BTreeMap<usize, (ConnectionId, Waker)>,
    ready: Arc<Mutex<BTreeSet<usize>>>,
    next_tick: u64,
    /// The time of the next iteration, unless a connection becomes ready before it.
    due_at: u64,
}

/// Stands for the task of a connection.
struct ConnectionWaker {
    link: usize,
    ready: Arc<Mutex<BTreeSet<usize>>>,
    wakeup: Arc<Notify>,
}

impl Wake for ConnectionWaker {
    fn wake(self: Arc<Self>) {
        lock(&self.ready).insert(self.link);
        self.wakeup.notify_one();
    }
}

impl<'a> Host<'a> {
    pub(crate) fn new(plan: &Plan, (sections, limits): Settings<'a>, network: Arc<Network>) -> Result<Self, String> {
        Ok(Self {
            cluster: LiveRun::new(plan)?,
            requests: RequestCounts::default(),
            sections,
            limits,
            network,
            processes: (0..plan.shape.cluster.machines()).map(|_| None).collect(),
            now: 0,
            random: Random::new(plan.shape.seed, Purpose::Frontends),
        })
    }

    /// Runs the cluster, the network and the front ends up to the time `until`. Returns the time of their next event.
    pub(crate) fn advance(&mut self, until: u64) -> u64 {
        loop {
            let others = [self.cluster.next_event_at(), self.network.links().next_arrival()];
            let next = (0..self.processes.len()).map(|node| self.due_at(node)).chain(others).flatten().min();
            let next = next.unwrap_or(u64::MAX).max(self.now);
            self.now = next.min(until);
            self.cluster.advance(self.now);
            if next > until || self.cluster.is_over() {
                return next;
            }

            let opened = self.network.links().deliver(self.now);
            self.follow_cluster();
            for (node, end) in opened {
                self.accept(node, end);
            }
            for node in 0..self.processes.len() {
                if self.due_at(node).is_some_and(|at| at <= self.now) {
                    self.iterate(node);
                }
            }
        }
    }

    fn due_at(&self, node: usize) -> Option<u64> {
        let process = self.processes[node].as_ref()?;
        let at = if lock(&process.ready).is_empty() { process.due_at } else { self.now };
        (!self.cluster.process(node)?.is_paused).then_some(at)
    }

    /// Drops the front ends whose processes have ended, and passes the nodes' responses to the others.
    fn follow_cluster(&mut self) {
        for (node, process) in self.processes.iter_mut().enumerate() {
            process.take_if(|own| self.cluster.process(node).is_none_or(|live| live.generation != own.generation));
        }

        for (node, call, response) in self.cluster.take_responses() {
            let has_failed = matches!(
                response.outcome,
                Outcome::Unavailable(_) | Outcome::Overloaded { .. } | Outcome::Refused(_) | Outcome::Unknown
            );
            self.requests.answered += 1;
            self.requests.succeeded += u64::from(!has_failed);
            if matches!(
                response.outcome,
                Outcome::Stored | Outcome::Changed { .. } | Outcome::Evaluated { is_applied: true, .. }
            ) {
                self.requests.single_copies += u64::from(response.acks == 1);
                self.network.journal(|journal, _| journal.stored.on_acknowledged(response.version));
            }

            let now = self.cluster.clock(node);
            let Some((process, state)) = self.parts(node) else { continue };
            process.frontend.on_clock(state, now);
            process.frontend.on_response(state, now, call, response);
            process.due_at = 0;
        }
    }

    fn accept(&mut self, node: usize, end: End) {
        let socket = Socket::new(&self.network, end);
        // Dropping the socket refuses the connection.
        let Some(live) = self.cluster.process(node) else { return };
        let machines = self.processes.len() as u32;
        let process = self.processes[node].get_or_insert_with(|| Process {
            frontend: Frontend::simulated(
                &self.sections[node % self.sections.len()],
                self.cluster.bootstrap(),
                (NodeId(node as u32 + 1), machines),
                self.limits.clone(),
                self.random.next(),
            ),
            generation: live.generation,
            in_flight_max: if self.random.below(8) == 0 { 8 } else { 1_024 },
            connections: BTreeMap::new(),
            ready: Arc::default(),
            next_tick: self.now,
            due_at: self.now,
        });

        let wakeup = Arc::clone(&self.network.wakeup);
        let waker =
            Waker::from(Arc::new(ConnectionWaker { link: end.link, ready: Arc::clone(&process.ready), wakeup }));
        waker.wake_by_ref();
        process.connections.insert(end.link, (process.frontend.connect(self.cluster.clock(node), socket), waker));
    }

    /// Runs one iteration of a process's event loop. Returns `None` if the process ends meanwhile.
    fn iterate(&mut self, node: usize) -> Option<()> {
        let now = self.cluster.clock(node);
        let state = self.cluster.process(node)?.node;
        let process = self.processes[node].as_mut()?;
        process.frontend.on_clock(state, now);
        process.frontend.refresh_view(state, |peer| self.cluster.reaches(node, peer.0 as usize - 1));
        if process.next_tick <= self.now {
            process.next_tick = self.now + TICK_INTERVAL;
            process.frontend.on_tick(now);
        }

        let ready = std::mem::take(&mut *lock(&process.ready));
        for link in ready {
            let (process, state) = self.parts(node)?;
            let Some((id, waker)) = process.connections.get(&link) else { continue };
            process.update_request_quota(state);
            if process.frontend.poll_connection(state, now, *id, &mut Context::from_waker(waker)).is_ready() {
                process.frontend.disconnect(now, *id);
                process.connections.remove(&link);
            }
            self.execute_actions(node)?;
        }

        let (process, state) = self.parts(node)?;
        process.frontend.poll(now);
        process.frontend.resume_listings(state, now);
        loop {
            self.execute_actions(node)?;
            let (process, state) = self.parts(node)?;
            process.update_request_quota(state);
            if !process.frontend.advance_blocked(now) {
                break;
            }
        }

        let process = self.processes[node].as_mut()?;
        process.frontend.write();
        let deadline = process.frontend.next_deadline(now).map_or(u64::MAX, |at| self.cluster.time_of(node, at));
        process.due_at = if process.frontend.has_work() { self.now + 1 } else { deadline.min(process.next_tick) };
        Some(())
    }

    fn execute_actions(&mut self, node: usize) -> Option<()> {
        let now = self.cluster.clock(node);
        let mut actions = Vec::new();
        loop {
            let (process, state) = self.parts(node)?;
            if !process.frontend.has_actions() {
                return Some(());
            }
            process.frontend.take_actions(state, now, &mut actions);

            for action in actions.drain(..) {
                match action {
                    Action::Input(input) => {
                        self.cluster.submit(node, input);
                        self.follow_cluster();
                        self.parts(node)?;
                    }
                    Action::Read(token, op) => {
                        let outcome = self.cluster.read(node, token, op)?;
                        let (process, state) = self.parts(node)?;
                        process.frontend.on_read(state, now, token, outcome);
                    }
                }
            }
        }
    }

    fn parts(&mut self, node: usize) -> Option<(&mut Process, &Node)> {
        Some((self.processes[node].as_mut()?, self.cluster.process(node)?.node))
    }
}

impl Process {
    fn update_request_quota(&self, node: &Node) {
        let limit = if node.has_capacity() { self.in_flight_max } else { 0 };
        self.frontend.set_request_quota(node, limit.saturating_sub(node.in_flight()));
    }
}
