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
use crate::reply::{UNEXPECTED_REPLY, bytes, flag};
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

/// The result of a conditional delete, which has no request ID.
pub(crate) enum Deletion {
    Applied,
    Unmet,
    /// The condition did not hold, possibly because the attempt with this error was applied.
    UnmetOnRetry(Error),
}

/// A client id and a sequence number.
type RequestId = (Vec<u8>, u64);

pub(crate) struct Sender {
    pub(crate) cluster: Arc<Cluster>,
    timeout: Duration,
    /// Client ids that no request is using, with their next sequence numbers. A chain remembers only the latest writes
    /// of an id, so each has one in flight.
    idle_ids: Mutex<Vec<RequestId>>,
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
            let id = self.take_id(deadline).await?;
            let result = self.repeat_with_id(key, request, &id, deadline).await;
            self.return_id(id, &result);
            result?
        } else {
            self.repeat((kind, key), request, &[], deadline).await?.0
        };
        parse(&reply).ok_or_else(|| open_outcome(kind, UNEXPECTED_REPLY.to_owned()))
    }

    /// Sends a `Q.CAS`. If it is applied, returns the reply to `put`, a `Q.PUT` of the same value, which says more.
    ///
    /// Both have one request ID, so the chain takes `put` for a retry, and answers it from the recorded result.
    pub(crate) async fn swap(&self, key: &[u8], swap: &[&[u8]], put: &[&[u8]]) -> Result<Option<Reply>, Error> {
        let deadline = Instant::now() + self.timeout;
        let id = self.take_id(deadline).await?;
        let result = async {
            match flag(&self.repeat_with_id(Some(key), swap, &id, deadline).await?) {
                None => Err(open_outcome(Kind::Write, UNEXPECTED_REPLY.to_owned())),
                Some(false) => Ok(None),
                Some(true) => {
                    let deadline = Instant::now() + self.timeout;
                    self.repeat_with_id(Some(key), put, &id, deadline).await.map(Some).map_err(|error| {
                        let message = format!("the write was applied, but its version could not be read: {error}");
                        Error::Indeterminate { message }
                    })
                }
            }
        }
        .await;
        self.return_id(id, &result);
        result
    }

    /// Sends a `DELEX` with a condition that cannot hold again once the key is deleted.
    pub(crate) async fn delete_if(&self, key: &[u8], [name, operand]: [&[u8]; 2]) -> Result<Deletion, Error> {
        let (request, deadline) = ([b"DELEX", key, name, operand], Instant::now() + self.timeout);
        let (reply, open) = self.repeat((Kind::Idempotent, Some(key)), &request, &[], deadline).await?;
        match flag(&reply) {
            None => Err(open_outcome(Kind::Idempotent, UNEXPECTED_REPLY.to_owned())),
            Some(true) => Ok(Deletion::Applied),
            Some(false) => Ok(open.map_or(Deletion::Unmet, Deletion::UnmetOnRetry)),
        }
    }

    pub(crate) fn is_chain(&self, key: Option<&[u8]>) -> bool {
        key.and_then(|key| self.cluster.mode(key)) == Some(Mode::Chain)
    }

    async fn take_id(&self, deadline: Instant) -> Result<RequestId, Error> {
        if let Some(idle) = lock(&self.idle_ids).pop() {
            return Ok(idle);
        }
        let (reply, _) = self.repeat((Kind::Read, None), &[b"Q.REGISTER"], &[], deadline).await?;
        Ok((bytes(&reply).unwrap_or_default().to_vec(), 1))
    }

    fn return_id<T>(&self, (client, sequence): RequestId, result: &Result<T, Error>) {
        // An id is refused after the cluster secret has changed.
        if !result.as_ref().is_err_and(|error| error.to_string().contains("Q.REGISTER")) {
            lock(&self.idle_ids).push((client, sequence + 1));
        }
    }

    async fn repeat_with_id(
        &self,
        key: Option<&[u8]>,
        request: &[&[u8]],
        (client, sequence): &RequestId,
        deadline: Instant,
    ) -> Result<Reply, Error> {
        let sequence = sequence.to_string();
        Ok(self.repeat((Kind::Write, key), request, &[b"ID", client, sequence.as_bytes()], deadline).await?.0)
    }

    /// Returns the reply, and the error of an earlier attempt that may have been applied.
    async fn repeat(
        &self,
        (kind, key): (Kind, Option<&[u8]>),
        request: &[&[u8]],
        id: &[&[u8]],
        deadline: Instant,
    ) -> Result<(Reply, Option<Error>), Error> {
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
                Ok(reply) => return Ok((reply, open)),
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
