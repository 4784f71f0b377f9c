//! Starts requests: gives each its deadline, a write on a chain its request ID, and limits how many are in flight.

use std::sync::Arc;

use tokio::time::{Instant, timeout_at};

use crate::cluster::Cluster;
use crate::error::{Cause, Error, IdRefusal};
use crate::internal::ObservedCall;
use crate::internal::connection::Reply;
use crate::reply::{UNEXPECTED_REPLY, bytes, flag};
use crate::request::{Kind, Request};
use crate::request_ids::{RequestId, RequestIds};
use crate::retry::{Attempts, Permits, TOO_MANY_REQUESTS};
use crate::topology::Mode;

/// The result of a conditional delete, which has no request ID.
pub(crate) enum Deletion {
    Applied,
    Unmet,
    /// The condition did not hold, possibly because the attempt with this error was applied.
    UnmetOnRetry(Error),
}

pub(crate) struct Sender {
    pub(crate) cluster: Arc<Cluster>,
    permits: Permits,
    ids: RequestIds,
}

impl Sender {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster, permits: Permits::new(), ids: RequestIds::default() }
    }

    /// Sends a request, and reads its reply with `parse`.
    pub(crate) async fn send<T>(&self, request: Request<'_>, parse: impl Fn(&Reply) -> Option<T>) -> Result<T, Error> {
        let Request { kind, key, words, .. } = request;
        let call = self.observe(words);
        let result = match key.filter(|_| kind == Kind::Write && self.is_chain(key)) {
            Some(key) => self.write_on_chain(key, words).await.map(|(reply, _)| reply),
            None => self.repeat(request, self.deadline()).await.map(|(reply, _)| reply),
        };
        call.end(result.as_ref());
        parse(&result?).ok_or_else(|| kind.open_outcome(UNEXPECTED_REPLY))
    }

    /// Sends a write that needs a request ID, even if the key is not known to be in a chain. Its reply is `OK`.
    pub(crate) async fn send_with_id(&self, key: &[u8], words: &[&[u8]]) -> Result<(), Error> {
        let call = self.observe(words);
        let result = self.write_on_chain(key, words).await.map(|(reply, _)| reply);
        call.end(result.as_ref());
        matches!(result?, Reply::SimpleString(_))
            .then_some(())
            .ok_or_else(|| Kind::Write.open_outcome(UNEXPECTED_REPLY))
    }

    /// Sends a `Q.CAS`. If it is applied, returns the reply to `put`, a `Q.PUT` of the same value, which says more.
    ///
    /// Both have one request ID, so the chain takes `put` for a retry, and answers it from the recorded result.
    pub(crate) async fn swap(&self, key: &[u8], swap: &[&[u8]], put: &[&[u8]]) -> Result<Option<Reply>, Error> {
        let call = self.observe(swap);
        let result = self.swap_and_read_result(key, swap, put).await;
        call.end(result.as_ref().map(|put| Reply::Integer(put.is_some().into())).as_ref().map_err(|error| *error));
        result
    }

    async fn swap_and_read_result(&self, key: &[u8], swap: &[&[u8]], put: &[&[u8]]) -> Result<Option<Reply>, Error> {
        let (reply, id) = self.write_on_chain(key, swap).await?;
        if !flag(&reply).ok_or_else(|| Kind::Write.open_outcome(UNEXPECTED_REPLY))? {
            return Ok(None);
        }
        self.repeat_with_id(key, put, &id, self.deadline()).await.0.map(Some).map_err(|error| {
            let message = format!("the write was applied, but its version could not be read: {error}");
            Error::Indeterminate { message }
        })
    }

    /// Sends a `DELEX` with a condition that cannot hold again once the key is deleted.
    pub(crate) async fn delete_if(&self, key: &[u8], [name, operand]: [&[u8]; 2]) -> Result<Deletion, Error> {
        let (request, deadline) = ([b"DELEX", key, name, operand], self.deadline());
        let call = self.observe(&request);
        let result = self.repeat(Request::new(Kind::Idempotent, Some(key), &request), deadline).await;
        call.end(result.as_ref().map(|(reply, _)| reply));
        let (reply, open) = result?;
        match flag(&reply) {
            None => Err(Kind::Idempotent.open_outcome(UNEXPECTED_REPLY)),
            Some(true) => Ok(Deletion::Applied),
            Some(false) => Ok(open.map_or(Deletion::Unmet, Deletion::UnmetOnRetry)),
        }
    }

    pub(crate) fn is_chain(&self, key: Option<&[u8]>) -> bool {
        key.and_then(|key| self.cluster.mode(key)) == Some(Mode::Chain)
    }

    /// Sends a write with a request ID. If the client id is refused before any attempt may have been applied, the write
    /// starts again with another.
    async fn write_on_chain(&self, key: &[u8], words: &[&[u8]]) -> Result<(Reply, RequestId<'_>), Error> {
        let deadline = self.deadline();
        loop {
            let taken = timeout_at(deadline, self.ids.take(self.cluster.partition(key), self.register(deadline))).await;
            let id = taken.map_err(|_| Error::not_applied(Cause::Unavailable, TOO_MANY_REQUESTS))??;
            match self.repeat_with_id(key, words, &id, deadline).await {
                // A node that refuses even a new id has another cluster secret, and would refuse the next too.
                (Err(error), Some(IdRefusal::NotIssued)) if id.is_new => return Err(error),
                (Err(Error::NotApplied { .. }), Some(_)) if Instant::now() < deadline => {}
                (result, _) => return result.map(|reply| (reply, id)),
            }
        }
    }

    async fn register(&self, deadline: Instant) -> Result<Vec<u8>, Error> {
        let (reply, _) = self.repeat(Request::new(Kind::Read, None, &[b"Q.REGISTER"]), deadline).await?;
        bytes(&reply).map(<[u8]>::to_vec).ok_or_else(|| Kind::Read.open_outcome(UNEXPECTED_REPLY))
    }

    /// Retires the client id if it is refused, and returns that refusal too.
    async fn repeat_with_id(
        &self,
        key: &[u8],
        words: &[&[u8]],
        id: &RequestId<'_>,
        deadline: Instant,
    ) -> (Result<Reply, Error>, Option<IdRefusal>) {
        let sequence = id.sequence.to_string();
        let option: [&[u8]; 3] = [b"ID", &id.client, sequence.as_bytes()];
        let mut attempts = Attempts::new(&self.cluster, Request::new(Kind::Write, Some(key), words), &option, deadline);
        let result = attempts.run(&self.permits).await.map(|(reply, _)| reply);
        // A node of release 0.4.0 or earlier reports an evicted id only as an indeterminate write.
        if attempts.id_refusal.is_some() || matches!(result, Err(Error::Indeterminate { .. })) {
            id.retire();
        }
        (result, attempts.id_refusal)
    }

    async fn repeat(&self, request: Request<'_>, deadline: Instant) -> Result<(Reply, Option<Error>), Error> {
        Attempts::new(&self.cluster, request, &[], deadline).run(&self.permits).await
    }

    fn observe(&self, words: &[&[u8]]) -> ObservedCall<'_> {
        ObservedCall::begin(self.cluster.connector.environment.as_deref(), words)
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.cluster.timers.request
    }
}
