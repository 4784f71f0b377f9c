//! The handle through which the tasks of a node share its driver: connections, limits, the main loop and draining.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::io;
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use quorate_core::Node;
use quorate_core::io::effect::Effects;
use quorate_core::io::input::Input;
use quorate_core::io::message::Message;
use quorate_core::types::id::NodeId;
use quorate_core::types::time::{Duration, Instant, WallTime};
use quorate_storage::disk::FileDisk;
use quorate_storage::{Engine, Failure};
use tokio::sync::{Notify, watch};

use super::admission::Pace;
use super::callers::{Caller, ConnectionId};
use super::clients::Clients;
use super::clock::Clock;
use super::epoch_changes::Changes;
use super::leadership::Leadership;
use super::notices::Told;
use super::replica_requests::Questions;
use super::scans::Listings;
use super::stalls::Stalls;
use super::{Driver, NodeFigures, Pulse};
use crate::join_request::Applicant;
use crate::peer::{PeerHost, Peers};
use crate::recorder::Recorder;
use crate::resp::{Endpoint, SessionCall, SessionLimits};
use crate::stream::Stream;
use crate::view::{ClusterView, MemberView};

/// How long a leader that is shutting down waits for leadership transfer. It allows for a few round trips and disk
/// writes.
const HAND_OVER_MAX: std::time::Duration = std::time::Duration::from_secs(1);

/// The shared handle through which all tasks of one node access the driver.
pub struct Host {
    driver: RefCell<Driver>,
    wakeup: Arc<Notify>,
    draining: Cell<bool>,
    pub(super) clients_max: Cell<usize>,
    /// Number of connections in lingering close: shut down by this node while their clients may still be sending.
    pub(super) parting: Cell<usize>,
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Host")
    }
}

impl Host {
    /// Creates the driver for `node`. The storage threads notify `wakeup`.
    pub fn new(
        node: Node,
        engine: Engine<FileDisk>,
        peers: Peers,
        endpoint: Rc<Endpoint>,
        wakeup: Arc<Notify>,
    ) -> Rc<Self> {
        let clock = Clock::start();
        let driver = Driver {
            clock,
            now: clock.now(),
            in_turn: false,
            turn_began: Instant::ZERO,
            pace: Pace::default(),
            changes: Changes::since(node.cluster()),
            leadership: Leadership::default(),
            node,
            engine,
            peers,
            questions: Questions::default(),
            listings: Listings::default(),
            cluster: Rc::clone(&endpoint.cluster),
            clients: Clients::new(endpoint),
            effects: Effects::of_results(),
            recorder: None,
            ended: Vec::new(),
            ended_at_once: VecDeque::new(),
            further: VecDeque::new(),
            scratch: Vec::new(),
            last_commit: Instant::ZERO,
            next_housekeeping: Instant::ZERO,
            log_bytes_seen: 0,
            inputs: 0,
            failed: false,
            hands_over: false,
            replace_after: Duration::ZERO,
            lease_mismatches: Vec::new(),
            told: Told::default(),
            stalls: Stalls::default(),
            pulse: Arc::default(),
        };
        Rc::new(Self {
            driver: RefCell::new(driver),
            wakeup,
            draining: Cell::new(false),
            clients_max: Cell::new(usize::MAX),
            parting: Cell::new(0),
        })
    }

    /// Starts recording all inputs of the node. Must be called before the first input.
    pub fn record(&self, path: &Path, bytes_max: u64) -> io::Result<()> {
        let driver = &mut *self.driver.borrow_mut();
        driver.recorder = Some(Recorder::start(path, bytes_max, &driver.node)?);
        // Collect all effects, not only results, so that a replay also shows the steps of each request.
        driver.effects = Effects::default();
        Ok(())
    }

    /// Returns the progress counter, for use by other threads.
    pub fn pulse(&self) -> Arc<Pulse> {
        Arc::clone(&self.driver.borrow().pulse)
    }

    /// Subscribes to this node's view of the cluster, for use by other threads.
    pub fn watch_cluster(&self) -> watch::Receiver<Arc<ClusterView>> {
        self.driver.borrow().cluster.watch()
    }

    /// Sets the maximum number of concurrent clients. Existing connections stay open.
    pub fn set_clients_max(&self, clients_max: usize) {
        self.clients_max.set(clients_max);
    }

    /// Delay after which a member that lost its disk is readmitted automatically. Zero disables this.
    pub fn set_replace_after(&self, after: Duration) {
        self.driver.borrow_mut().replace_after = after;
    }

    /// Updates the per-connection limits, the maximum bytes of pending writes on this node, and the maximum bytes
    /// queued per peer.
    pub fn set_limits(&self, session: SessionLimits, waiting_bytes_max: usize, outbox_bytes_max: usize) {
        let driver = &mut *self.driver.borrow_mut();
        driver.clients.set_limits(session);
        driver.node.set_waiting_bytes_max(waiting_bytes_max);
        driver.peers.set_outbox_bytes_max(outbox_bytes_max);
    }

    /// Returns the current statistics.
    pub fn figures(&self) -> NodeFigures {
        let driver = self.driver.borrow();
        NodeFigures {
            standing: driver.node.standing(),
            peers: driver.peers.counters(),
            storage: driver.engine.figures(),
            clients: driver.clients.len(),
            in_flight: driver.node.in_flight(),
            turns: driver.pulse.turns(),
            inputs: driver.inputs,
        }
    }

    /// Runs the event loop forever. An iteration ends whenever an input was delivered, a storage thread has finished or
    /// a deadline has passed.
    ///
    /// # Errors
    /// Returns the storage [`Failure`]. Nothing has been acknowledged since the failure, and nothing may be.
    pub async fn run(&self) -> Result<(), Failure> {
        let clock = self.driver.borrow().clock;
        let mut alarm = pin!(tokio::time::sleep_until(tokio::time::Instant::now()));
        let mut set_for = Instant::ZERO;
        loop {
            {
                let mut woken = pin!(self.wakeup.notified());
                poll_fn(|cx| match woken.as_mut().poll(cx) {
                    Poll::Ready(()) => Poll::Ready(()),
                    Poll::Pending => alarm.as_mut().poll(cx),
                })
                .await;
            }
            if alarm.is_elapsed() {
                self.driver.borrow_mut().woken_late(set_for);
            }
            let wake_at = self.driver.borrow_mut().end_turn()?;
            // A timer that fires early is harmless, and resetting it in every iteration would cost more than one extra
            // wakeup.
            if wake_at < set_for || alarm.is_elapsed() {
                set_for = wake_at;
                alarm.as_mut().reset(clock.to_std(wake_at).into());
            }
        }
    }

    /// Stops accepting requests, and resolves once all accepted ones have been answered and the replies written. It has
    /// no timeout of its own.
    ///
    /// A Raft leader first transfers leadership if another voter can take over. Otherwise no change could be committed
    /// until the others detected that it is gone.
    pub async fn drain(&self) {
        self.draining.set(true);
        let waits_until = {
            let driver = &mut *self.driver.borrow_mut();
            driver.clients.drain();
            driver.hands_over = driver.node.leads_others();
            std::time::Instant::now() + HAND_OVER_MAX
        };
        while self.driver.borrow().clients.len() + self.parting.get() > 0
            || self.driver.borrow().node.leads_others() && std::time::Instant::now() < waits_until
        {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    }

    /// Flushes the data that the next start would otherwise have to replay from the WAL.
    ///
    /// # Errors
    /// Returns the storage [`Failure`]. The next start then replays the WAL.
    pub fn flush_storage(&self) -> Result<(), Failure> {
        let driver = &mut *self.driver.borrow_mut();
        if driver.failed { Ok(()) } else { driver.engine.flush_all() }
    }

    pub(super) fn is_draining(&self) -> bool {
        self.draining.get()
    }

    pub(super) fn client_refused(&self) {
        self.driver.borrow().cluster.metrics.connections_refused.inc();
    }

    pub(super) fn client_count(&self) -> usize {
        self.driver.borrow().clients.len()
    }

    pub(super) fn add_client(&self, stream: Stream, peer: String) -> ConnectionId {
        let driver = &mut *self.driver.borrow_mut();
        driver.begin_turn(&self.wakeup);
        driver.clients.add(stream, peer, driver.now)
    }

    pub(super) fn poll_client(&self, id: ConnectionId, cx: &mut Context<'_>) -> Poll<()> {
        let driver = &mut *self.driver.borrow_mut();
        driver.begin_turn(&self.wakeup);
        driver.make_room();
        let mut calls = std::mem::take(&mut driver.scratch);
        let polled = driver.clients.poll(id, driver.now, cx, &mut calls);
        for SessionCall { sequence, request } in calls.drain(..) {
            driver.ask(Caller::Resp(id).call(sequence), request);
        }
        driver.scratch = calls;
        polled
    }

    pub(super) fn remove_client(&self, id: ConnectionId) -> Option<Stream> {
        let driver = &mut *self.driver.borrow_mut();
        driver.begin_turn(&self.wakeup);
        let (calls, stream) = driver.clients.remove(id);
        for sequence in calls {
            driver.feed(Input::ClientGone { call: Caller::Resp(id).call(sequence) });
        }
        stream
    }

    /// Sets the members listed in this node's configuration. Committed membership changes take precedence over them.
    /// `applicant` describes this node in case it has to send a join request.
    pub fn set_members(&self, mut members: Vec<MemberView>, applicant: &Applicant) {
        let driver = &mut *self.driver.borrow_mut();
        driver.begin_turn(&self.wakeup);
        if let Some(cluster) = driver.node.cluster() {
            let me = driver.peers.me();
            members.retain(|member| member.id == me || cluster.names(member.id));
            for member in cluster.members().filter_map(|member| cluster.member_row(member.id)) {
                if let Some(view) = MemberView::from_address(member.member.id, &member.address) {
                    members.retain(|member| member.id != view.id);
                    members.push(view);
                }
            }
        }
        if driver.node.asks_in() {
            driver.peers.set_applicant(applicant.to_string());
        }
        driver.set_members(members);
    }
}

impl PeerHost for Host {
    fn peers<R>(&self, access: impl FnOnce(&mut Peers) -> R) -> R {
        access(&mut self.driver.borrow_mut().peers)
    }

    fn heard(&self, from: NodeId, messages: &mut Vec<Message>) {
        let driver = &mut *self.driver.borrow_mut();
        driver.begin_turn(&self.wakeup);
        for message in messages.drain(..) {
            driver.feed(Input::Message { from, message });
        }
    }

    /// Reports a closed peer connection immediately. The kernel closes the connections of a dead process, so a chain
    /// waiting for that peer need not wait for a timeout. A peer that reconnects right away causes no harm.
    fn lost(&self, peer: NodeId) {
        let driver = &mut *self.driver.borrow_mut();
        driver.begin_turn(&self.wakeup);
        driver.cluster.asks_no_more(peer);
        driver.cluster.set_peers(driver.peers.figures());
        driver.feed(Input::PeerLost { peer });
    }

    fn connected(&self, peer: NodeId) {
        let driver = &mut *self.driver.borrow_mut();
        driver.begin_turn(&self.wakeup);
        driver.cluster.set_peers(driver.peers.figures());
        driver.feed(Input::PeerBack { peer });
    }

    fn on_heartbeat(&self, peer: NodeId, wall: Option<(Duration, WallTime)>) {
        let driver = &mut *self.driver.borrow_mut();
        // A heartbeat reply may be waiting to be written.
        driver.begin_turn(&self.wakeup);
        if let Some((within, wall)) = wall {
            driver.feed(Input::PeerWall { peer, within, wall });
        }
    }
}
