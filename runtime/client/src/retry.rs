//! Sends a request to one node after another, until it succeeds, times out, or could be applied twice.
//!
//! A request that was not applied can always be repeated. After an indeterminate attempt, a write is repeated only in a
//! form that the cluster recognizes as the same write: with its request ID on a chain, and otherwise with the retry token
//! from the node's error. If the reply of such another write is lost, there is no token, and the outcome stays open.
//!
//! A slow attempt is hedged, not given up: the next node is asked too, and the first success counts. A write that cannot be
//! repeated waits until the cluster declares its node down, and without the permit that other requests need.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use crate::cluster::Cluster;
use crate::error::{Cause, Error, IdRefusal};
use crate::internal::connection::Reply;
use crate::pool::{Call, Pool, first_finished};
use crate::request::{Kind, REQUESTS_MAX, Request};
use crate::topology::{Mode, Range};

const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

pub(crate) const TOO_MANY_REQUESTS: &str = "too many requests are in flight";

/// The limits on the requests in flight.
pub(crate) struct Permits {
    timely: Semaphore,
    /// For the requests that wait for a silent node, which must not keep the others from the nodes that answer.
    late: Semaphore,
}

/// The attempts of one request.
pub(crate) struct Attempts<'a> {
    cluster: &'a Arc<Cluster>,
    request: Request<'a>,
    /// The option `ID` with its arguments, or nothing.
    id: &'a [&'a [u8]],
    token: Option<String>,
    deadline: Instant,
    calls: Vec<Call>,
    /// The addresses of the current round.
    tried: Vec<Arc<Pool>>,
    /// It doubles with each hedge, so that a slow cluster gets little more load.
    hedge_delay: Duration,
    backoff: Duration,
    /// The error of the first attempt that may have been applied. The refusal of a later one says nothing about it.
    open: Option<Error>,
    last_error: Option<Error>,
    pub(crate) id_refusal: Option<IdRefusal>,
}

/// The next thing to do, unless a call finishes first.
#[derive(Clone, Copy)]
enum Step {
    Send,
    /// Wait for the latest call, which is late after that.
    Await,
    Pause(Duration),
    GiveUp,
}

impl Permits {
    pub(crate) fn new() -> Self {
        Self { timely: Semaphore::new(REQUESTS_MAX), late: Semaphore::new(REQUESTS_MAX) }
    }
}

impl<'a> Attempts<'a> {
    pub(crate) fn new(cluster: &'a Arc<Cluster>, request: Request<'a>, id: &'a [&'a [u8]], deadline: Instant) -> Self {
        Self {
            cluster,
            request,
            id,
            token: None,
            deadline,
            calls: Vec::new(),
            tried: Vec::new(),
            hedge_delay: cluster.timers.attempt,
            backoff: BACKOFF_MIN,
            open: None,
            last_error: None,
            id_refusal: None,
        }
    }

    /// Returns the reply, and the error of another attempt that may have been applied. Holds one of `permits` while it
    /// has a call.
    pub(crate) async fn run(&mut self, permits: &Permits) -> Result<(Reply, Option<Error>), Error> {
        let mut permit = None;
        let mut range = None;
        let mut step = Step::Send;
        loop {
            let wait = match step {
                Step::Send => {
                    if permit.is_none() {
                        let Ok(acquired) = timeout_at(self.deadline, permits.timely.acquire()).await else {
                            return Err(self.give_up(TOO_MANY_REQUESTS));
                        };
                        permit = acquired.ok();
                    }
                    if let (None, Some(key)) = (range, self.request.key) {
                        range = self.cluster.locate(key, self.deadline).await;
                    }
                    step = self.send(range);
                    continue;
                }
                Step::Await => self.hedge_delay,
                Step::Pause(pause) => pause,
                Step::GiveUp => return Err(self.give_up("timed out")),
            };

            permit = permit.filter(|_| !self.calls.is_empty());
            step = match timeout_at(self.deadline.min(Instant::now() + wait), first_finished(&mut self.calls)).await {
                Ok((_, Ok(reply))) => {
                    self.abandon_calls();
                    return Ok((reply, self.open.take()));
                }
                Ok((_, Err(error))) => self.on_error(error),
                Err(_) if matches!(step, Step::Await) => {
                    permit = permits.late.try_acquire().ok().or(permit);
                    self.on_late()
                }
                Err(_) => Step::Send,
            };
        }
    }

    fn send(&mut self, range: Option<Range>) -> Step {
        if Instant::now() >= self.deadline {
            return Step::GiveUp;
        }
        if !self.calls.is_empty() && !self.is_repeatable() {
            return Step::Pause(self.cluster.timers.request);
        }
        if self.open.is_some() && !self.is_repeatable() {
            return Step::GiveUp;
        }
        let Some(pool) = self.cluster.choose(range, &self.tried) else { return self.end_round() };

        let version = self.token.iter().flat_map(|token| [&b"VERSION"[..], token.as_bytes()]);
        let words: Vec<&[u8]> = self.request.words.iter().chain(self.id).copied().chain(version).collect();
        let mode = self.mode();
        self.calls.push(pool.call(&words, self.request.lane(mode), self.request.access(mode)));
        self.tried.push(pool);
        Step::Await
    }

    fn end_round(&mut self) -> Step {
        if self.cluster.is_fully_replaced() {
            return Step::GiveUp;
        }
        // A node that still has the request gets it again only if all have, since their connections may be dead.
        let are_all_pending = self.calls.len() >= self.tried.len();
        self.tried.retain(|pool| !are_all_pending && self.calls.iter().any(|call| Arc::ptr_eq(&call.pool, pool)));

        let pause = self.backoff.min(self.cluster.timers.attempt);
        self.backoff = (2 * self.backoff).min(BACKOFF_MAX);
        Step::Pause(pause)
    }

    fn on_late(&mut self) -> Step {
        if Instant::now() >= self.deadline {
            return Step::GiveUp;
        }
        let call = self.calls.pop().expect("a call was awaited");
        self.cluster.on_silence(&call.pool);
        if call.withdraw() {
            self.on_withdrawn(&call);
            return Step::Send;
        }
        self.calls.push(call);
        self.hedge_delay *= 2;
        if self.request.kind.is_read() { Step::Send } else { Step::Pause(self.cluster.timers.write) }
    }

    fn on_error(&mut self, error: Error) -> Step {
        self.id_refusal = error.id_refusal();
        if self.id_refusal == Some(IdRefusal::Evicted) {
            // The node cannot know of earlier attempts, but this client does: they are in `open` and `calls`.
            self.last_error = Some(Error::not_applied(Cause::Unavailable, "newer clients have evicted the client id"));
            return Step::GiveUp;
        }
        if error.is_forgotten() {
            self.open = Some(error);
            return Step::GiveUp;
        }
        if let Error::Indeterminate { message } = error {
            if self.id.is_empty() && self.request.kind == Kind::Write && self.token.is_none() {
                self.token = retry_token(&message);
            }
            self.on_open_outcome(message);
            return Step::Send;
        }
        if self.last_error.insert(error).has_cause(Cause::Unavailable) { Step::Send } else { Step::GiveUp }
    }

    fn on_withdrawn(&mut self, call: &Call) {
        let message = format!("{}: timed out before the request was sent", call.pool.address);
        self.last_error.get_or_insert(Error::not_applied(Cause::Unavailable, message));
    }

    fn on_open_outcome(&mut self, message: String) {
        let slot = if self.request.kind.is_read() { &mut self.last_error } else { &mut self.open };
        slot.get_or_insert(self.request.kind.open_outcome(message));
    }

    fn abandon_calls(&mut self) {
        for call in std::mem::take(&mut self.calls) {
            match call.withdraw() {
                true => self.on_withdrawn(&call),
                false => self.on_open_outcome(format!("{}: no reply: timed out", call.pool.address)),
            }
        }
    }

    /// Returns the request's error. `reason` is for a request that no node was asked for.
    fn give_up(&mut self, reason: &str) -> Error {
        self.abandon_calls();
        let error = self.open.take().or(self.last_error.take());
        let error = error.unwrap_or_else(|| Error::not_applied(Cause::Unavailable, reason));
        if error.has_cause(Cause::Unavailable) { self.cluster.replacement_error().unwrap_or(error) } else { error }
    }

    /// Returns whether the request may be sent although an earlier attempt may be applied.
    fn is_repeatable(&self) -> bool {
        match self.request.kind {
            Kind::Read | Kind::Scan | Kind::Idempotent => true,
            // A new keyspace can take the key out of its chain.
            Kind::Write => self.token.is_some() || !self.id.is_empty() && self.mode() == Some(Mode::Chain),
            Kind::Unrepeatable => false,
        }
    }

    fn mode(&self) -> Option<Mode> {
        self.cluster.mode(self.request.key?)
    }
}

fn retry_token(message: &str) -> Option<String> {
    message.split_once(" version=")?.1.split([' ', ';']).next().map(str::to_owned)
}
