//! The handle through which the tasks of a node share its driver: connections, limits, the main loop and draining.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{fmt, io};

use quorate_core::Node;
use quorate_core::io::effect::Effects;
use quorate_core::io::input::Input;
use quorate_core::io::message::Message;
use quorate_core::types::id::{Incarnation, NodeId};
use quorate_core::types::time::{Duration, Instant, WallTime};
use quorate_storage::disk::FileDisk;
use quorate_storage::{Engine, Failure};
use tokio::sync::{Notify, watch};

use super::admission::AdmissionControl;
use super::clock::Clock;
use super::epoch_changes::ChangeReporter;
use super::leadership::LeaderTracker;
use super::notices::NoticeLogger;
use super::replica_requests::ReplicaRequestTracker;
use super::script_threads::Pool;
use super::service_calls::ServiceCalls;
use super::stalls::StallMonitor;
use super::upgrade::Upgrade;
use super::{Driver, LoopProgress, NodeFigures, OwnAddress};
use crate::cluster_identity::ClusterIdentity;
use crate::frontend::{ConnectionId, Frontend};
use crate::join_request::JoinRequest;
use crate::peer::{PeerHost, Peers};
use crate::recorder::Recorder;
use crate::resp::{Arrival, Endpoint, SessionLimits};
use crate::secret::random_seed;
use crate::security::Remote;
use crate::service::Service;
use crate::stream::Stream;
use crate::view::{ClusterView, MemberView};

/// How long a leader that is shutting down waits for leadership transfer. It allows for a few round trips and disk
/// writes.
const LEADERSHIP_TRANSFER_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);
/// How long a node that is shutting down waits for its last write. Its disk may hang.
const LAST_WRITE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);

/// The shared handle through which all tasks of one node access the driver.
pub struct Host {
    driver: RefCell<Driver>,
    wakeup: Arc<Notify>,
    pub(super) service: Arc<Service>,
    /// Number of connections in lingering close: shut down by this node while their clients may still be sending.
    pub(super) lingering: Cell<usize>,
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Host")
    }
}

impl Host {
    /// Creates the driver for `node`. The storage threads notify `wakeup`.
    ///
    /// Clients and peers must authenticate as the settings of `endpoint` demand.
    pub fn new(
        node: Node,
        engine: Engine<FileDisk>,
        mut peers: Peers,
        endpoint: Rc<Endpoint>,
        wakeup: Arc<Notify>,
    ) -> Rc<Self> {
        peers.set_security(Arc::clone(&endpoint.security));
        let (service, queue) = Service::new(
            &endpoint.cluster,
            endpoint.tokens.clone(),
            Arc::clone(&endpoint.security),
            Arc::clone(&endpoint.memory),
            Arc::clone(&wakeup),
        );
        if let Some(clients_max) = endpoint.facts.get().clients_max {
            service.slots.set_max(clients_max);
        }
        let SessionLimits { batch_max, all_bytes_max, idle, .. } = endpoint.limits.get();
        service.set_limits(batch_max, all_bytes_max, idle);
        let (clock, cluster) = (Clock::start(), Rc::clone(&endpoint.cluster));
        let script_threads = Box::new(Pool::new(Arc::clone(&wakeup)));
        let frontend = Frontend::new(endpoint, script_threads, random_seed());
        let mut driver = Driver {
            clock,
            now: clock.now(),
            in_iteration: false,
            iteration_started_at: Instant::ZERO,
            admission: AdmissionControl::default(),
            changes: ChangeReporter::starting_from(node.cluster()),
            leadership: LeaderTracker::default(),
            node,
            engine,
            peers,
            replica_requests: ReplicaRequestTracker::default(),
            cluster,
            frontend,
            client_slots: Arc::clone(&service.slots),
            service_calls: ServiceCalls::new(queue),
            effects: Effects::without_tracing(),
            recorder: None,
            completions: Vec::new(),
            immediate_completions: Vec::new(),
            actions: Vec::new(),
            last_commit: Instant::ZERO,
            delayed_commit: None,
            next_housekeeping: Instant::ZERO,
            log_bytes_seen: 0,
            streamed_bytes_seen: (0, 0),
            rebuild_progress: Default::default(),
            inputs: 0,
            failed: false,
            is_disk_failure_reported: false,
            should_transfer_leadership: false,
            replace_after: Duration::ZERO,
            lease_mismatches: Vec::new(),
            upgrade: Upgrade::default(),
            default_count_prefixes: Vec::new(),
            known_admissions: Default::default(),
            own_address: None,
            notice_logger: NoticeLogger::default(),
            stalls: StallMonitor::default(),
            loop_progress: Arc::clone(&service.loop_progress),
        };
        if let Some(state) = driver.node.cluster() {
            driver.cluster.set_state(state.clone());
        }
        driver.publish_versions();
        driver.frontend.endpoint.update_facts(|facts| facts.is_durable = matches!(driver.engine, Engine::Disk(_)));
        Rc::new(Self { driver: RefCell::new(driver), wakeup, service, lingering: Cell::new(0) })
    }

    /// Sets the directory that records the disk version.
    pub(crate) fn set_data_dir(&self, data_dir: &Path) {
        self.driver.borrow_mut().upgrade.data_dir = Some(data_dir.to_owned());
    }

    /// Makes this node tell the cluster if its addresses have changed. Must be called before the first handshake.
    pub(crate) fn set_own_address(&self, own_address: OwnAddress) {
        let driver = &mut *self.driver.borrow_mut();
        driver.own_address = Some(own_address);
        driver.publish_own_address();
    }

    /// Restores the cluster identity of a node that was a member before this start, from the incarnations that it has
    /// recorded of its peers and from the identity that it saved. Must be called before the first handshake.
    pub(crate) fn restore_cluster_identity(&self, peers: Vec<(NodeId, Incarnation)>, saved: &ClusterIdentity) {
        self.driver.borrow_mut().restore_cluster_identity(peers, saved);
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
    pub fn loop_progress(&self) -> Arc<LoopProgress> {
        Arc::clone(&self.driver.borrow().loop_progress)
    }

    /// Subscribes to this node's view of the cluster, for use by other threads.
    pub fn watch_cluster(&self) -> watch::Receiver<Arc<ClusterView>> {
        self.driver.borrow().cluster.watch()
    }

    /// Sets the maximum number of concurrent clients. Existing connections stay open.
    pub fn set_clients_max(&self, clients_max: usize) {
        self.service.slots.set_max(clients_max);
        self.driver.borrow().frontend.endpoint.update_facts(|facts| facts.clients_max = Some(clients_max));
    }

    pub(crate) fn configure_slowlog(&self, threshold: Duration, entries_max: usize) {
        self.driver.borrow().frontend.endpoint.slowlog.configure(threshold, entries_max);
    }

    /// Announces the port of this node's listener for cluster clients. Must be called before the first handshake.
    pub(crate) fn set_cluster_port(&self, port: Option<u16>) {
        let driver = &mut *self.driver.borrow_mut();
        driver.peers.set_cluster_port(port);
        driver.cluster.set_cluster_port(driver.peers.me(), port);
    }

    /// Delay after which a member that lost its disk is readmitted automatically. Zero disables this.
    pub fn set_replace_after(&self, after: Duration) {
        self.driver.borrow_mut().replace_after = after;
    }

    /// Names the keyspaces whose replica count rises to the default as the cluster grows.
    pub(crate) fn set_default_counts(&self, prefixes: Vec<bytes::Bytes>) {
        self.driver.borrow_mut().default_count_prefixes = prefixes;
    }

    /// Updates the per-connection limits, the maximum bytes of pending writes on this node, and the maximum bytes
    /// queued per peer.
    pub fn set_limits(&self, session: SessionLimits, waiting_bytes_max: usize, outbox_bytes_max: usize) {
        let driver = &mut *self.driver.borrow_mut();
        driver.frontend.clients.set_limits(session);
        self.service.set_limits(session.batch_max, session.all_bytes_max, session.idle);
        driver.node.set_waiting_bytes_max(waiting_bytes_max);
        driver.peers.set_outbox_bytes_max(outbox_bytes_max);
    }

    /// Returns the current statistics.
    pub fn stats(&self) -> NodeFigures {
        let driver = self.driver.borrow();
        NodeFigures {
            standing: driver.node.standing(),
            peers: driver.peers.counters(),
            storage: driver.engine.stats(),
            clients: driver.frontend.clients.len(),
            in_flight: driver.node.in_flight(),
            turns: driver.loop_progress.iterations(),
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
        let mut timer = pin!(tokio::time::sleep_until(tokio::time::Instant::now()));
        let mut set_for = Instant::ZERO;
        loop {
            {
                let mut woken = pin!(self.wakeup.notified());
                poll_fn(|cx| match woken.as_mut().poll(cx) {
                    Poll::Ready(()) => Poll::Ready(()),
                    Poll::Pending => timer.as_mut().poll(cx),
                })
                .await;
            }
            if timer.is_elapsed() {
                self.driver.borrow_mut().record_timer_lag(set_for);
            }
            let wake_at = self.driver.borrow_mut().end_iteration()?;
            // A timer that fires early is harmless, and resetting it in every iteration would cost more than one extra
            // wakeup.
            if wake_at < set_for || timer.is_elapsed() {
                set_for = wake_at;
                timer.as_mut().reset(clock.to_std(wake_at).into());
            }
            if self.driver.borrow().has_queued_work() {
                // The iteration ran out of time. The runtime polls the sockets before it resumes a task that yields.
                tokio::task::yield_now().await;
                self.wakeup.notify_one();
            }
        }
    }

    /// Stops accepting requests, and resolves once all accepted ones have been answered and the replies written. It has
    /// no timeout of its own.
    ///
    /// A Raft leader first transfers leadership if another voter can take over. Otherwise no change could be committed
    /// until the others detected that it is gone.
    pub async fn drain(&self) {
        self.service.slots.drain();
        let deadline = {
            let driver = &mut *self.driver.borrow_mut();
            driver.frontend.clients.drain();
            driver.should_transfer_leadership = driver.node.can_transfer_leadership();
            std::time::Instant::now() + LEADERSHIP_TRANSFER_TIMEOUT
        };
        while self.service.slots.taken() + self.lingering.get() > 0
            || self.driver.borrow().node.can_transfer_leadership() && std::time::Instant::now() < deadline
        {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        self.save_positions().await;
    }

    /// Lets the node save its peers' log positions, by which it detects an old disk after a restart of all members.
    async fn save_positions(&self) {
        {
            let driver = &mut *self.driver.borrow_mut();
            if driver.failed {
                return;
            }
            driver.begin_iteration(&self.wakeup);
            driver.feed(quorate_core::Input::Stopping);
        }

        let deadline = std::time::Instant::now() + LAST_WRITE_TIMEOUT;
        while self.driver.borrow().node.is_saving_positions() && std::time::Instant::now() < deadline {
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        }
    }

    /// Flushes the data that the next start would otherwise have to replay from the WAL.
    ///
    /// # Errors
    /// Returns the storage [`Failure`]. The next start then replays the WAL.
    pub fn flush_storage(&self) -> Result<(), Failure> {
        let driver = &mut *self.driver.borrow_mut();
        if driver.failed {
            return Ok(());
        }
        // The batch at the sync thread will be in the WAL, so the flush must include it.
        while driver.engine.is_syncing() {
            std::thread::sleep(std::time::Duration::from_millis(1));
            driver.engine.collect(&mut driver.completions)?;
        }
        driver.engine.flush_all()
    }

    /// Returns the request path, for use by other threads.
    pub(crate) fn service(&self) -> Arc<Service> {
        Arc::clone(&self.service)
    }

    pub(super) fn add_client(&self, stream: Stream, remote: Remote, arrival: Arrival) -> ConnectionId {
        let driver = &mut *self.driver.borrow_mut();
        driver.begin_iteration(&self.wakeup);
        driver.frontend.clients.add(stream, remote, arrival, driver.now)
    }

    pub(super) fn poll_client(&self, id: ConnectionId, cx: &mut Context<'_>) -> Poll<()> {
        let driver = &mut *self.driver.borrow_mut();
        driver.begin_iteration(&self.wakeup);
        driver.update_request_quota();
        let polled = driver.frontend.poll_connection(&driver.node, driver.now, id, cx);
        driver.execute_actions();
        polled
    }

    pub(super) fn remove_client(&self, id: ConnectionId) -> Option<Stream> {
        let driver = &mut *self.driver.borrow_mut();
        driver.begin_iteration(&self.wakeup);
        let stream = driver.frontend.disconnect(driver.now, id);
        driver.execute_actions();
        stream
    }

    /// Sets the members listed in this node's configuration. Committed membership changes take precedence over them.
    /// `join_request` describes this node in case it has to send a join request.
    pub fn set_members(&self, mut members: Vec<MemberView>, join_request: &JoinRequest) {
        let driver = &mut *self.driver.borrow_mut();
        driver.begin_iteration(&self.wakeup);
        if let Some(cluster) = driver.node.cluster() {
            let me = driver.peers.me();
            // A joining node knows later members only from its invitation, and the initial ones may all have left.
            let is_unknown = |node| driver.node.is_awaiting_admission() && cluster.member_row(node).is_none();
            members.retain(|member| member.id == me || cluster.is_member(member.id) || is_unknown(member.id));
            for member in cluster.members().filter_map(|member| cluster.member_row(member.id)) {
                if let Some(view) = MemberView::from_address(member.member.id, &member.address) {
                    members.retain(|member| member.id != view.id);
                    members.push(view);
                }
            }
        }
        if driver.node.is_awaiting_admission() {
            driver.peers.set_join_request(join_request.to_string());
        }
        driver.set_members(members);
    }

    /// Returns whether this node has been admitted, and reaches no majority of the members that it knows.
    pub(crate) fn lacks_majority(&self) -> bool {
        let Driver { node, peers, .. } = &*self.driver.borrow();
        node.cluster().filter(|_| !node.is_awaiting_admission()).is_some_and(|state| {
            2 * (state.members().filter(|member| peers.is_connected(member.id)).count() + 1) <= state.members_len()
        })
    }

    /// Returns whether this node awaits admission, and does not reach a member that its invitation named.
    pub(crate) fn lacks_invited_member(&self) -> bool {
        let Driver { node, peers, cluster, .. } = &*self.driver.borrow();
        let is_missing = |member: &MemberView| member.id != peers.me() && !peers.is_connected(member.id);
        node.is_awaiting_admission() && cluster.view().members().iter().any(is_missing)
    }

    /// Takes a seed's addresses for the members that a node that awaits admission does not reach. Such a node follows no
    /// Raft log, so it would not learn that a member has moved.
    pub(crate) fn update_invited_members(&self, invited: &[MemberView]) {
        let driver = &mut *self.driver.borrow_mut();
        let known = driver.cluster.view().members().to_vec();
        let newest = |member: &MemberView| {
            let is_missing = member.id != driver.peers.me() && !driver.peers.is_connected(member.id);
            invited.iter().find(|other| is_missing && other.id == member.id).unwrap_or(member).clone()
        };
        let members: Vec<MemberView> = known.iter().map(newest).collect();
        if driver.node.is_awaiting_admission() && members != known {
            driver.begin_iteration(&self.wakeup);
            driver.set_members(members);
        }
    }

    /// Connects to those of a seed's members whose admission this node has missed.
    pub(crate) fn add_later_members(&self, mut later: Vec<MemberView>) {
        let driver = &mut *self.driver.borrow_mut();
        let Some(state) = driver.node.cluster() else { return };
        later.retain(|member| {
            !state.is_member(member.id)
                && state.member_row(member.id).is_none()
                && !driver.peers.is_known_member(member.id)
        });
        if !later.is_empty() {
            driver.begin_iteration(&self.wakeup);
            let members = [driver.cluster.view().members(), &later].concat();
            driver.set_members(members);
        }
    }
}

impl PeerHost for Host {
    fn peers<R>(&self, access: impl FnOnce(&mut Peers) -> R) -> R {
        access(&mut self.driver.borrow_mut().peers)
    }

    fn heard(&self, from: NodeId, messages: &mut Vec<Message>) {
        let driver = &mut *self.driver.borrow_mut();
        driver.begin_iteration(&self.wakeup);
        driver.feed_messages(from, messages);
    }

    /// Reports a closed peer connection immediately. The kernel closes the connections of a dead process, so a chain
    /// waiting for that peer need not wait for a timeout. A peer that reconnects right away causes no harm.
    fn lost(&self, peer: NodeId) {
        let driver = &mut *self.driver.borrow_mut();
        driver.begin_iteration(&self.wakeup);
        driver.cluster.on_disconnected(peer);
        driver.cluster.set_peers(driver.peers.link_stats());
        driver.feed(Input::PeerLost { peer });
    }

    fn connected(&self, peer: NodeId) {
        let driver = &mut *self.driver.borrow_mut();
        driver.begin_iteration(&self.wakeup);
        driver.cluster.set_peers(driver.peers.link_stats());
        driver.cluster.set_supported_version(peer, driver.peers.supported_version_of(peer));
        driver.cluster.set_cluster_port(peer, driver.peers.cluster_port_of(peer));
        // The node would accept committed changes from this peer, which must not be one that only asks to join.
        if driver.peers.is_known_member(peer) {
            driver.feed(Input::PeerBack { peer });
        }
    }

    fn on_heartbeat(&self, peer: NodeId, wall_clock: Option<(Duration, WallTime)>) {
        let driver = &mut *self.driver.borrow_mut();
        // A heartbeat reply may be waiting to be written.
        driver.begin_iteration(&self.wakeup);
        if let Some((within, wall_clock)) = wall_clock {
            driver.feed(Input::PeerWallClock { peer, within, wall: wall_clock });
        }
    }
}
