//! The driver: the one place where a real node is fed, and where its effects are carried out.
//!
//! A switchboard with one operator. Calls come in on many lines; the operator takes from each lit line once, says
//! everything to the node in one go, then plugs all answers: peers first, because they start to work (and to sync) the
//! sooner, then clients, then the disk. That round is a *turn*.
//!
//! ```text
//! tasks of connections:   read once -> decode -> Node::handle -> effects: outboxes, sessions, log
//! the turn's end:         ends of storage -> timers -> one write per dirty peer -> one write per dirty client
//!                         -> one group commit (inline when few records wait, else on the sync thread) -> again
//! ```
//!
//! Everything runs on one thread, in local tasks over one [`Host`]: nothing is locked, and per message there is no task,
//! no channel and no allocation beyond the message itself. Tasks woken by one look at the sockets run before the turn's
//! end does, since that one is woken by the first of them and queues behind the rest.
//!
//! What storage ends at once (a read) comes back to the node through a queue, never by recursion. The clock is read for
//! each input, after the input is there ([`clock`]). After a failure of the disk nothing is fed, sent or answered any more: the process ends, and the node
//! recovers from what its disk remembers.

mod accept;
mod admission;
mod callers;
mod clients;
mod clock;
mod epoch_changes;
mod housekeeping;
mod leadership;
mod members;
mod notices;
mod replica_requests;
mod scans;
mod stalls;
mod traffic;

pub use accept::{accept_clients, accept_inside};

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::io;
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use quorate_core::durable::StoreOutcome;
use quorate_core::effect::{ClientResponse, Effect, Effects, Notice};
use quorate_core::id::{CallId, NodeId, Owner, StoreToken};
use quorate_core::input::Input;
use quorate_core::message::Message;
use quorate_core::time::{Duration, Instant, Now, WallTime};
use quorate_core::{Node, Standing};
use quorate_storage::disk::FileDisk;
use quorate_storage::{Engine, Failure, StorageFigures};
use tokio::sync::{Notify, watch};

use crate::join_request::Applicant;
use crate::observe::metrics::Direction;
use crate::peer::{PeerCounters, PeerHost, Peers};
use crate::recorder::Recorder;
use crate::resp::{CallRequest, Endpoint, SessionCall, SessionLimits};
use crate::stream::Stream;
use crate::view::{Cluster, ClusterView, MemberView};
use admission::Pace;
use callers::{Caller, ConnectionId};
use clients::Clients;
use clock::Clock;
use epoch_changes::Changes;
use leadership::Leadership;
use notices::Told;
use replica_requests::Questions;
use scans::Listings;
use stalls::Stalls;

/// An idle log is marked after this long, so that damage to its newest records is seen as loss.
const MARK_AFTER: Duration = Duration::from_millis(10);
/// A node that stops waits so long for somebody else to lead: several round trips and writes to a disk.
const HAND_OVER_MAX: std::time::Duration = std::time::Duration::from_secs(1);

/// What the driver lets other threads see.
#[derive(Debug, Default)]
pub struct Pulse {
    /// Turns that have ended: whoever sees it stand still for long knows that the driver hangs.
    turns: AtomicU64,
}

impl Pulse {
    /// Turns that have ended so far. At least one a second while the driver lives.
    pub fn turns(&self) -> u64 {
        self.turns.load(Ordering::Relaxed)
    }
}

/// A node's figures at one moment.
#[derive(Clone, Debug)]
pub struct NodeFigures {
    /// What the node may do.
    pub standing: Standing,
    /// Traffic with peers.
    pub peers: PeerCounters,
    /// The log and the tree.
    pub storage: StorageFigures,
    /// Client connections.
    pub clients: usize,
    /// Client requests at work.
    pub in_flight: usize,
    /// Turns so far.
    pub turns: u64,
    /// Inputs so far.
    pub inputs: u64,
}

/// The node and all that serves it. See the module's page.
struct Driver {
    clock: Clock,
    /// The newest reading.
    now: Now,
    /// A turn has begun, and its end is on the way.
    in_turn: bool,
    turn_began: Instant,
    pace: Pace,
    node: Node,
    engine: Engine<FileDisk>,
    peers: Peers,
    questions: Questions,
    listings: Listings,
    clients: Clients,
    cluster: Rc<Cluster>,
    effects: Effects,
    recorder: Option<Recorder>,
    /// Storage operations that have ended and the node does not know yet.
    ended: Vec<(StoreToken, StoreOutcome)>,
    ended_at_once: VecDeque<(StoreToken, StoreOutcome)>,
    /// Calls that a session made while the node was answering another.
    further: VecDeque<(CallId, CallRequest)>,
    scratch: Vec<SessionCall>,
    last_commit: Instant,
    next_housekeeping: Instant,
    log_bytes_seen: u64,
    inputs: u64,
    failed: bool,
    /// It is about to stop, and leads.
    hands_over: bool,
    /// After how long a member that has lost its disk gets its place back by itself; never, if zero.
    replace_after: Duration,
    /// The members that were last logged as having other lease settings.
    lease_mismatches: Vec<NodeId>,
    told: Told,
    changes: Changes,
    leadership: Leadership,
    stalls: Stalls,
    pulse: Arc<Pulse>,
}

/// The driver as the tasks of one node share it.
pub struct Host {
    driver: RefCell<Driver>,
    wakeup: Arc<Notify>,
    draining: Cell<bool>,
    clients_max: Cell<usize>,
    /// Connections that are closed from here, whose clients may still be sending.
    parting: Cell<usize>,
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Host")
    }
}

impl Host {
    /// A driver for `node`. `wakeup` is what the storage threads notify.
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

    /// From now on everything is written down that the node is told. Before the first of it.
    pub fn record(&self, path: &Path, bytes_max: u64) -> io::Result<()> {
        let driver = &mut *self.driver.borrow_mut();
        driver.recorder = Some(Recorder::start(path, bytes_max, &driver.node)?);
        // Whoever lives it again sees what each request went through as well.
        driver.effects = Effects::default();
        Ok(())
    }

    /// What other threads may watch.
    pub fn pulse(&self) -> Arc<Pulse> {
        Arc::clone(&self.driver.borrow().pulse)
    }

    /// The cluster as this node sees it, for other threads.
    pub fn watch_cluster(&self) -> watch::Receiver<Arc<ClusterView>> {
        self.driver.borrow().cluster.watch()
    }

    /// So many clients are let in at once from now on. Who is in stays.
    pub fn set_clients_max(&self, clients_max: usize) {
        self.clients_max.set(clients_max);
    }

    /// After how long a member that has lost its disk gets its place back by itself; never, if zero.
    pub fn set_replace_after(&self, after: Duration) {
        self.driver.borrow_mut().replace_after = after;
    }

    /// What each client connection may ask from now on, how many bytes of writes may wait here, and how many for one
    /// peer.
    pub fn set_limits(&self, session: SessionLimits, waiting_bytes_max: usize, outbox_bytes_max: usize) {
        let driver = &mut *self.driver.borrow_mut();
        driver.clients.set_limits(session);
        driver.node.set_waiting_bytes_max(waiting_bytes_max);
        driver.peers.set_outbox_bytes_max(outbox_bytes_max);
    }

    /// Figures of this moment.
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

    /// Ends turns for ever: whenever something was fed, a storage thread has finished, or a deadline has come.
    ///
    /// # Errors
    /// [`Failure`] of the storage. Nothing was acknowledged since, and nothing may be.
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
            // An alarm that is early does no harm, and moving it on every turn would cost more than waking once.
            if wake_at < set_for || alarm.is_elapsed() {
                set_for = wake_at;
                alarm.as_mut().reset(clock.to_std(wake_at).into());
            }
        }
    }

    /// Stops taking requests; resolves when those that were taken are answered and written, or never. A node that leads the
    /// configuration log has somebody else lead first, if there is anybody who can: otherwise nothing could be decided until the
    /// others had noticed that it is gone.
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

    /// Writes what the next start would otherwise have to replay.
    ///
    /// # Errors
    /// [`Failure`]: the next start replays the log instead.
    pub fn flush_storage(&self) -> Result<(), Failure> {
        let driver = &mut *self.driver.borrow_mut();
        if driver.failed { Ok(()) } else { driver.engine.flush_all() }
    }

    fn is_draining(&self) -> bool {
        self.draining.get()
    }

    fn client_refused(&self) {
        self.driver.borrow().cluster.metrics.connections_refused.inc();
    }

    fn client_count(&self) -> usize {
        self.driver.borrow().clients.len()
    }

    fn add_client(&self, stream: Stream, peer: String) -> ConnectionId {
        let driver = &mut *self.driver.borrow_mut();
        driver.begin_turn(&self.wakeup);
        driver.clients.add(stream, peer, driver.now)
    }

    fn poll_client(&self, id: ConnectionId, cx: &mut Context<'_>) -> Poll<()> {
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

    fn remove_client(&self, id: ConnectionId) -> Option<Stream> {
        let driver = &mut *self.driver.borrow_mut();
        driver.begin_turn(&self.wakeup);
        let (calls, stream) = driver.clients.remove(id);
        for sequence in calls {
            driver.feed(Input::ClientGone { call: Caller::Resp(id).call(sequence) });
        }
        stream
    }

    /// These are the members that the configuration of this node names; changes of the cluster may know better. `applicant`: what
    /// this node says of itself, if it has to ask to be let in.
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

    /// The kernel closes the connections of a process that has died: whoever waits for it in a chain need not wait for silence.
    /// One that is back within a moment has harmed nothing.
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
        // An answer may wait to be written.
        driver.begin_turn(&self.wakeup);
        if let Some((within, wall)) = wall {
            driver.feed(Input::PeerWall { peer, within, wall });
        }
    }
}

impl Driver {
    /// Looks at the calendar, and sees to it that the turn ends behind everybody who is ready now.
    fn begin_turn(&mut self, wakeup: &Notify) {
        if !self.in_turn {
            self.in_turn = true;
            self.clock.read_wall();
            self.now = self.clock.now();
            self.turn_began = self.now.monotonic;
            wakeup.notify_one();
        }
    }

    /// Lets clients know how much they may ask for.
    fn make_room(&self) {
        let requests = if self.node.has_room() { self.pace.requests() } else { 0 };
        self.clients.set_room(requests.saturating_sub(self.node.in_flight()));
        self.clients.set_sender(self.node.sender());
    }

    /// The one place where the node is spoken to. The time is that of the delivery: however long ago the turn began, or
    /// this process was stopped, what the node does now it does by the clock as it is now.
    fn feed(&mut self, input: Input) {
        if self.failed {
            return;
        }
        self.inputs += 1;
        self.now = self.clock.now();
        if let Input::Message { from, message } = &input {
            self.questions.on_message(*from, &message.body, self.now.monotonic, &self.cluster);
            traffic::count(&message.body, Direction::In, self.peers.me(), self.node.cluster(), &self.cluster.metrics);
        }
        match &mut self.recorder {
            Some(recorder) if recorder.is_on() => {
                self.node.handle(self.now, input.clone(), &mut self.effects);
                recorder.note(self.now, input, &self.effects);
            }
            Some(_) | None => self.node.handle(self.now, input, &mut self.effects),
        }
        self.carry_out();
    }

    fn carry_out(&mut self) {
        let mut effects = std::mem::take(&mut self.effects);
        for effect in effects.drain() {
            match effect {
                Effect::Send { to, message } => {
                    self.questions.on_send(to, &message.body, self.now.monotonic, &self.cluster);
                    traffic::count(&message.body, Direction::Out, to, self.node.cluster(), &self.cluster.metrics);
                    self.peers.send(to, &message);
                }
                Effect::Reply { call, response } => self.answer(call, response),
                Effect::Store { token, op } => {
                    if let Some(outcome) = self.engine.submit(token, op) {
                        self.ended_at_once.push_back((token, outcome));
                    }
                }
                Effect::Notice(notice) => {
                    match &notice {
                        Notice::Configuration(notice) => self.configured(notice),
                        Notice::Identity(notice) => self.identified(*notice),
                        _ => {}
                    }
                    self.told.notice(notice, self.now, &self.cluster);
                }
            }
        }
        self.effects = effects;
    }

    /// Brings an answer to whoever asked.
    fn answer(&mut self, call: CallId, response: ClientResponse) {
        match Caller::of(call) {
            Caller::Resp(id) => {
                let mut calls = Vec::new();
                self.clients.complete(self.now, id, call.sequence, response, &mut calls);
                self.ask_further(id, calls);
            }
        }
    }

    fn ask_further(&mut self, id: ConnectionId, calls: impl IntoIterator<Item = SessionCall>) {
        let name = |SessionCall { sequence, request }| (Caller::Resp(id).call(sequence), request);
        self.further.extend(calls.into_iter().map(name));
    }

    /// Feeds everything that came out of feeding, until nothing more does.
    fn work_off(&mut self) {
        if !self.ended.is_empty() {
            self.cluster.set_keys(self.engine.keys());
        }
        loop {
            for (token, outcome) in std::mem::take(&mut self.ended) {
                self.stored(token, outcome);
            }
            if let Some((token, outcome)) = self.ended_at_once.pop_front() {
                self.stored(token, outcome);
            } else if let Some((call, request)) = self.further.pop_front() {
                self.ask(call, request);
            } else {
                return;
            }
        }
    }

    fn ask(&mut self, call: CallId, request: CallRequest) {
        match request {
            CallRequest::Node(request) => self.feed(Input::Client { call, request }),
            CallRequest::Keys(wanted) => {
                let listing = self.listings.begin(call, wanted);
                self.list(listing);
            }
            CallRequest::Missed(key) => self.search(call, key),
        }
    }

    fn stored(&mut self, token: StoreToken, outcome: StoreOutcome) {
        if token.owner == Owner::Host {
            return self.listed_some(token, outcome);
        }
        let synced = self.engine.synced();
        self.feed(Input::Stored { token, outcome, synced });
    }

    /// Ends the turn: everything that was fed takes effect. Returns when the next one must end at the latest.
    fn end_turn(&mut self) -> Result<Instant, Failure> {
        if !self.in_turn {
            // Woken by a deadline or by a storage thread.
            self.clock.read_wall();
            self.turn_began = self.clock.now().monotonic;
        }
        self.now = self.clock.now();
        // Whatever is fed from here on is dealt with below.
        self.in_turn = true;
        let ended = self.finish();
        self.in_turn = false;
        self.pace.on_turn(self.clock.now().monotonic.since(self.turn_began));
        self.failed = ended.is_err();
        self.pulse.turns.fetch_add(1, Ordering::Relaxed);
        ended.map(|()| self.wake_at())
    }

    fn finish(&mut self) -> Result<(), Failure> {
        self.engine.collect(&mut self.ended)?;
        if self.node.next_deadline().is_some_and(|deadline| deadline <= self.now.monotonic) {
            self.feed(Input::Tick);
        }
        if std::mem::take(&mut self.hands_over) {
            self.feed(Input::HandOver);
        }
        if self.clients.take_comparison() {
            self.feed(Input::Compare);
        }
        if let Some(change) = self.clients.take_proposal() {
            self.feed(Input::Propose { change });
        }
        if self.now.monotonic >= self.next_housekeeping {
            self.keep_house();
        }
        let mut blocked = Vec::new();
        loop {
            self.work_off();
            self.make_room();
            if self.clients.advance_blocked(self.now, &mut blocked) {
                for (id, call) in blocked.drain(..) {
                    self.ask_further(id, [call]);
                }
                continue;
            }
            self.peers.flush();
            self.clients.write();
            self.commit()?;
            if self.ended.is_empty() && !self.clients.is_dirty() {
                break;
            }
        }
        self.mark_when_idle();
        self.leadership.observe(self.node.leader(), &self.cluster);
        Ok(())
    }

    /// The alarm of that moment has gone off: by how much too late.
    fn woken_late(&mut self, set_for: Instant) {
        let now = self.clock.now().monotonic;
        self.stalls.on_lag(now, now.since(set_for), &self.cluster.metrics);
    }

    fn commit(&mut self) -> Result<(), Failure> {
        self.engine.commit(true, &mut self.ended)?;
        if !self.ended.is_empty() {
            self.now = self.clock.now();
            self.last_commit = self.now.monotonic;
        }
        Ok(())
    }

    fn mark_when_idle(&mut self) {
        if self.engine.is_syncing() {
            self.last_commit = self.now.monotonic;
        } else if self.engine.mark_due() && self.now.monotonic >= self.last_commit + MARK_AFTER {
            self.engine.mark();
            self.last_commit = self.now.monotonic;
        }
    }

    fn wake_at(&self) -> Instant {
        let mark = self.engine.mark_due().then(|| self.last_commit + MARK_AFTER);
        let deadline = self.node.next_deadline();
        let pause = self.engine.pause();
        let commit =
            (!pause.is_zero()).then(|| self.now.monotonic + Duration::from_micros(pause.as_micros() as u64 + 1));
        [mark, deadline, commit].into_iter().flatten().fold(self.next_housekeeping, Instant::min)
    }
}

#[cfg(test)]
mod tests;
