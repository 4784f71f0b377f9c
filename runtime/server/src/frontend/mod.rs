//! The front end: all that lies between the bytes of RESP clients and a node, without I/O.
//!
//! The server's driver and `quorate-testing` both host it. The host provides the connections, the clocks, a seed and a place
//! to run scripts, and carries out the [`Action`]s. Nothing here reads a clock, starts a thread or uses entropy.
//!
//! ```text
//! a connection is ready:   poll_connection -> take_actions
//! the node answers:        on_response
//! end of an iteration:     poll -> (take_actions -> advance_blocked)* -> write
//! ```
//!
//! | file | contents |
//! |---|---|
//! | `transport` | the host's side of a connection |
//! | `callers` | the connection behind each call id |
//! | `clients` | the table of sessions, and their reads and writes |
//! | `scans` | the listings that read the node's own storage |
//! | `simulated` | the parts that a simulated process has in place of a server's |

mod callers;
mod clients;
mod scans;
mod simulated;
mod transport;

pub(crate) use callers::CallOrigin;
pub use callers::ConnectionId;
pub use transport::Transport;

use std::rc::Rc;
use std::task::{Context, Poll};

use quorate_core::Node;
use quorate_core::io::effect::{ClientResponse, Outcome, Unavailable};
use quorate_core::io::input::{Command, Input, Request};
use quorate_core::io::storage_op::StoreOp;
use quorate_core::types::id::{CallId, ClientId, NodeId, StoreToken};
use quorate_core::types::time::{Duration, Instant, Now};
use quorate_core::types::version::Version;

use crate::resp::{Endpoint, HostCall, HostRequest, ScriptEffect, ScriptRunner, Scripts};
use crate::service::memory;
use clients::Clients;
use scans::Listings;

/// The RESP connections of one node, with their scripts and listings.
#[derive(Debug)]
pub struct Frontend<T> {
    pub(crate) clients: Clients<T>,
    pub(crate) endpoint: Rc<Endpoint>,
    scripts: Scripts,
    listings: Listings,
    /// The calls that a session made while another was being answered, or once it was no longer blocked.
    follow_up_calls: Vec<(ConnectionId, HostCall)>,
    actions: Vec<Action>,
    /// A reusable buffer. Empty between calls.
    calls: Vec<HostCall>,
}

/// Something that the host must do, in the order given.
#[derive(Debug)]
pub enum Action {
    /// Pass an input to the node, and its reply, if it has one, to [`Frontend::on_response`].
    Input(Input),
    /// Read from storage, and pass the outcome to [`Frontend::on_read`].
    Read(StoreToken, StoreOp),
}

impl<T: Transport> Frontend<T> {
    pub(crate) fn new(endpoint: Rc<Endpoint>, runner: Box<dyn ScriptRunner>, seed: u64) -> Self {
        Self {
            clients: Clients::new(Rc::clone(&endpoint)),
            scripts: Scripts::new(Rc::clone(&endpoint), runner, seed),
            listings: Listings::new(endpoint.frontend_limits.clone()),
            endpoint,
            follow_up_calls: Vec::new(),
            actions: Vec::new(),
            calls: Vec::new(),
        }
    }

    /// Tells the sessions and scripts whether the wall clock is right. Must follow each reading of it.
    pub fn on_clock(&self, node: &Node, now: Now) {
        self.endpoint.clock.set(node.clock_status(now));
    }

    /// Tells the sessions how many more requests they may submit.
    pub fn set_request_quota(&self, node: &Node, requests: usize) {
        self.clients.set_request_quota(requests);
        self.clients.set_sender(node.sender());
    }

    /// Reads from a connection once. Returns `Ready` when it is finished, and must be passed to [`Self::disconnect`].
    pub fn poll_connection(&mut self, node: &Node, now: Now, id: ConnectionId, cx: &mut Context<'_>) -> Poll<()> {
        let mut calls = std::mem::take(&mut self.calls);
        let polled = self.clients.poll(id, now, cx, &mut calls);
        for call in calls.drain(..) {
            self.route(node, now, id, call);
        }
        self.calls = calls;
        polled
    }

    /// Removes a finished connection, and cancels its calls. Returns its transport unless that has failed.
    pub fn disconnect(&mut self, now: Now, id: ConnectionId) -> Option<T> {
        let (abandoned, transport) = self.clients.remove(id);
        let origin = CallOrigin::Resp(id);
        if !abandoned.is_empty() {
            self.scripts.on_disconnected(now, origin.call_id(0).connection);
        }

        let cancel = |sequence| Action::Input(Input::ClientGone { call: origin.call_id(sequence) });
        self.actions.extend(abandoned.into_iter().map(cancel));
        transport
    }

    /// Delivers the node's response to the session or the script that made the call.
    pub fn on_response(&mut self, node: &Node, now: Now, call: CallId, response: ClientResponse) {
        match CallOrigin::from_call_id(call) {
            CallOrigin::Resp(id) => {
                self.clients.complete((node, now), id, call.sequence, response, &mut self.calls);
                if !self.calls.is_empty() {
                    self.follow_up_calls.extend(self.calls.drain(..).map(|call| (id, call)));
                }
            }
            CallOrigin::Scripts => self.scripts.on_response(now, call.sequence, response),
            CallOrigin::Service => unreachable!("the driver answers its own calls"),
        }
    }

    /// Collects the operator's commands and the finished scripts. Must be called in each iteration.
    pub fn poll(&mut self, now: Now) {
        self.actions.extend(self.clients.take_inputs().into_iter().map(Action::Input));
        self.scripts.poll(now);
    }

    /// Checks the timeouts of every connection. Must be called about once per second.
    pub fn on_tick(&mut self, now: Now) {
        self.clients.on_tick(now.monotonic);
    }

    /// Returns whether [`Self::take_actions`] has something to do.
    pub fn has_actions(&self) -> bool {
        !(self.actions.is_empty() && self.follow_up_calls.is_empty() && self.scripts.effects.is_empty())
    }

    /// Routes the queued calls, and puts what the host must do into `actions`, which must be empty.
    pub fn take_actions(&mut self, node: &Node, now: Now, actions: &mut Vec<Action>) {
        for (id, call) in std::mem::take(&mut self.follow_up_calls) {
            self.route(node, now, id, call);
        }

        while let Some(effect) = self.scripts.effects.pop_front() {
            match effect {
                ScriptEffect::Request(number, request) => {
                    self.submit(node, now, CallOrigin::Scripts.call_id(number), request.into());
                }
                ScriptEffect::Reply(call, reply) => {
                    let CallOrigin::Resp(id) = CallOrigin::from_call_id(call) else {
                        unreachable!("only RESP has scripts")
                    };
                    self.clients.complete_script(now, id, call.sequence, reply);
                }
            }
        }
        std::mem::swap(actions, &mut self.actions);
    }

    /// Retries the requests that backpressure has blocked. Returns whether any was accepted. The host must then take the
    /// actions before it reads again, or the connections' next requests could overtake them.
    pub fn advance_blocked(&mut self, now: Now) -> bool {
        self.clients.advance_blocked(now, &mut self.follow_up_calls)
    }

    /// Writes the pending replies.
    pub fn write(&mut self) {
        self.clients.write();
    }

    /// Returns whether a connection can go on without any event.
    pub fn has_work(&self) -> bool {
        self.clients.has_work()
    }

    /// Returns the time by which the next iteration must begin.
    pub fn next_deadline(&self, now: Now) -> Option<Instant> {
        let poll = Duration::from_micros(memory::POLL_INTERVAL.as_micros() as u64);
        let memory = self.clients.waits_for_memory().then(|| now.monotonic + poll);
        memory.into_iter().chain(self.scripts.next_deadline()).min()
    }

    /// Takes the next client id, which is not signed yet.
    pub(crate) fn next_client_id(&self) -> Option<ClientId> {
        self.clients.next_client_id()
    }

    /// Refuses a request if the node's removal is imminent. The members drop a removed node's connections before it learns
    /// of that, so requests in flight would fail with errors that clients do not retry elsewhere.
    pub(crate) fn refusal(&self, request: &Request) -> Option<ClientResponse> {
        // Only the node can tell whether an earlier attempt may have taken effect.
        let may_be_retry = request.as_key().is_some_and(|request| {
            request.id.is_some()
                || matches!(
                    request.command,
                    Command::Put { presented: Some(_), .. } | Command::Delete { presented: Some(_), .. }
                )
        });
        (self.endpoint.cluster.view().has_handed_over() && !may_be_retry)
            .then(|| ClientResponse::of(Outcome::Unavailable(Unavailable::Blank), Version::ABSENT))
    }

    fn route(&mut self, node: &Node, now: Now, id: ConnectionId, HostCall { sequence, request }: HostCall) {
        let call = CallOrigin::Resp(id).call_id(sequence);
        match request {
            HostRequest::Node(request) => self.submit(node, now, call, request),
            HostRequest::Keys(wanted) => self.begin_listing(node, now, call, wanted),
            HostRequest::Missed(key) => self.search_hints(node, now, call, key),
            HostRequest::Script(script) => self.scripts.submit(now, call, script),
        }
    }

    fn submit(&mut self, node: &Node, now: Now, call: CallId, request: Request) {
        match self.refusal(&request) {
            Some(response) => self.on_response(node, now, call, response),
            None => self.actions.push(Action::Input(Input::Client { call, request })),
        }
    }

    fn me(&self) -> NodeId {
        let view = self.endpoint.cluster.view();
        view.members()[view.me()].id
    }
}
