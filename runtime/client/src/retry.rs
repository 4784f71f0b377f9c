//! Sends a request to one node after another, until it succeeds, times out, or could be applied twice.
//!
//! A request that was not applied can always be repeated. After an indeterminate attempt, a write is repeated only in a
//! form that the cluster recognizes as the same write: with its request ID on a chain, and otherwise with the retry token
//! from the node's error. If the reply of such another write is lost, there is no token, and the outcome stays open.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::error::{Cause, Error};
use crate::internal::connection::Reply;
use crate::pool::lock;
use crate::reply::bytes;
use crate::topology::Mode;

/// The longest wait for one node. It is above the default `timeouts.request`, after which the node itself answers.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// The way in which a request may be repeated after an indeterminate attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// It has no effect.
    Read,
    /// A second application changes nothing.
    Idempotent,
    /// It accepts the options `ID` and `VERSION`.
    Write,
}

pub(crate) struct Sender {
    pub(crate) cluster: Arc<Cluster>,
    timeout: Duration,
    /// Client ids that no request is using, with their last sequence numbers. A chain remembers only the latest writes
    /// of an id, so each has one in flight.
    idle_ids: Mutex<Vec<(Vec<u8>, u64)>>,
}

impl Sender {
    pub(crate) fn new(cluster: Arc<Cluster>, timeout: Duration) -> Self {
        Self { cluster, timeout, idle_ids: Mutex::default() }
    }

    /// Sends a request for `key`, and reads its reply with `parse`.
    pub(crate) async fn send<T>(
        &self,
        (kind, key): (Kind, Option<&[u8]>),
        request: &[&[u8]],
        parse: impl Fn(&Reply) -> Option<T>,
    ) -> Result<T, Error> {
        let deadline = Instant::now() + self.timeout;
        let reply = if kind == Kind::Write && self.is_chain(key) {
            let (id, sequence) = self.take_id(deadline).await?;
            let number = (sequence + 1).to_string();
            let result = self.repeat((kind, key), request, &[b"ID", &id, number.as_bytes()], deadline).await;
            // An id is refused after the cluster secret has changed.
            if !result.as_ref().is_err_and(|error| error.to_string().contains("Q.REGISTER")) {
                lock(&self.idle_ids).push((id, sequence + 1));
            }
            result?
        } else {
            self.repeat((kind, key), request, &[], deadline).await?
        };
        parse(&reply).ok_or_else(|| open_outcome(kind, "the reply has an unexpected form".to_owned()))
    }

    fn is_chain(&self, key: Option<&[u8]>) -> bool {
        key.and_then(|key| self.cluster.mode(key)) == Some(Mode::Chain)
    }

    async fn take_id(&self, deadline: Instant) -> Result<(Vec<u8>, u64), Error> {
        if let Some(idle) = lock(&self.idle_ids).pop() {
            return Ok(idle);
        }
        let reply = self.repeat((Kind::Read, None), &[b"Q.REGISTER"], &[], deadline).await?;
        Ok((bytes(&reply).unwrap_or_default().to_vec(), 0))
    }

    async fn repeat(
        &self,
        (kind, key): (Kind, Option<&[u8]>),
        request: &[&[u8]],
        id: &[&[u8]],
        deadline: Instant,
    ) -> Result<Reply, Error> {
        // Once an attempt is indeterminate, the refusal of a later one says nothing about it.
        let (mut open, mut token) = (None, None::<String>);
        let (mut untried, mut backoff) = (Vec::new(), BACKOFF_MIN);
        loop {
            if untried.is_empty() {
                untried.extend(self.cluster.route(key).await.into_iter().rev());
            }
            let address = untried.pop().expect("a topology has a member");
            let version = token.iter().flat_map(|token| [&b"VERSION"[..], token.as_bytes()]);
            let words: Vec<&[u8]> = request.iter().chain(id).copied().chain(version).collect();
            let attempt_deadline = deadline.min(Instant::now() + ATTEMPT_TIMEOUT.max(self.timeout / 3));
            let (error, may_repeat) = match self.cluster.pool.send(&address, &words, attempt_deadline).await {
                Ok(reply) => return Ok(reply),
                Err(Error::Indeterminate { message }) => {
                    if id.is_empty() && kind == Kind::Write {
                        token = token.or_else(|| retry_token(&message));
                    }
                    // A new keyspace can take the key out of its chain.
                    let has_id = !id.is_empty() && self.is_chain(key);
                    let error = open_outcome(kind, message);
                    open = open.or((kind != Kind::Read).then(|| error.clone()));
                    (error, kind != Kind::Write || has_id || token.is_some())
                }
                Err(error) => (error.clone(), error.has_cause(Cause::Unavailable)),
            };
            let pause = if untried.is_empty() { backoff } else { Duration::ZERO };
            if !may_repeat || Instant::now() + pause >= deadline {
                return Err(open.unwrap_or(error));
            }
            if untried.is_empty() {
                tokio::time::sleep(pause).await;
                backoff = (2 * backoff).min(BACKOFF_MAX);
            }
        }
    }
}

fn open_outcome(kind: Kind, message: String) -> Error {
    if kind == Kind::Read { Error::not_applied(Cause::Unavailable, message) } else { Error::Indeterminate { message } }
}

fn retry_token(message: &str) -> Option<String> {
    message.split_once(" version=")?.1.split([' ', ';']).next().map(str::to_owned)
}
