//! Typed operations on keys, on behalf of one authenticated user.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use futures::StreamExt;
use quorate_core::io::effect::{ClientResponse, Outcome, RequestRefusal};
use quorate_core::io::input::{Command, KeyRequest, Lifetime};
use quorate_core::types::chain_update::{Attempt, Condition, Edit};
use quorate_core::types::id::{Key, OperationId};
use quorate_core::types::keyspace::{Consistency, Mode};
use quorate_core::types::operation::{Operation, Ttl};
use quorate_core::types::time::Duration;
use quorate_core::types::transaction::Transaction;
use quorate_core::types::version::{CausalContext, Version};

use super::error::{ErrorKind, ServiceError};
use super::outcome::{self, RequestContext};
use super::queue::Service;
use super::{checks, client_ids};
use crate::observe::metrics::{Api, Op};
use crate::security::{Login, Remote, Right, User};
use crate::tls::Port;

/// Maximum bytes of values in the result of a batch, which is one message.
pub(crate) const BATCH_BYTES_MAX: usize = 6 << 20;
/// The number of reads of one batch that run at a time, which bounds its memory.
const BATCH_READS_MAX: usize = 32;

/// The options of one operation.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Options<'a> {
    pub(crate) consistency: Consistency,
    /// The context token of an earlier result.
    pub(crate) context: Option<&'a [u8]>,
    /// For a put or delete, the retry token of an indeterminate attempt.
    pub(crate) retry_token: Option<&'a [u8]>,
}

/// The state of a key, as a read found it.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// The values, newest first; none if the key is missing.
    pub(crate) values: Vec<Bytes>,
    pub(crate) ttl: Option<Duration>,
    pub(crate) written: Written,
}

/// The metadata of a write that was made or read.
#[derive(Clone, Debug)]
pub(crate) struct Written {
    pub(crate) version: Version,
    /// The context token.
    pub(crate) context: String,
    pub(crate) acks: u8,
    /// The number of fallback replicas that took part.
    pub(crate) fallbacks: u8,
}

/// The result of a conditional write.
#[derive(Clone, Debug)]
pub(crate) struct Attempted {
    /// `None` if the condition did not hold.
    pub(crate) written: Option<Written>,
    /// The value that the condition was tested against.
    pub(crate) previous: Option<Bytes>,
}

/// A user's access to a node.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    pub(crate) service: Arc<Service>,
    pub(crate) api: Api,
    /// The login with which the request began. [`Self::user`] has its current rights.
    pub(crate) login: Login,
    pub(crate) remote: Arc<Remote>,
    /// When results are needed. Without it, `timeouts.request` applies to each operation.
    pub(crate) deadline: Option<Instant>,
}

impl Client {
    pub(crate) async fn get(&self, key: Bytes, options: Options<'_>) -> Result<Entry, ServiceError> {
        self.authorize(Right::Read(&key))?;
        let key = checks::key(key)?;
        let command = Command::Get { context: self.context(&key, options)?, newest_only: false };
        let response = self.execute(&key, options.consistency, command).await?;
        let values = match &response.outcome {
            Outcome::Values(values) => values.iter().cloned().collect(),
            _ => Vec::new(),
        };
        Ok(Entry { values, ttl: response.ttl, written: self.written(&key, &response) })
    }

    /// Reads the keys independently, and fails if any read fails. They must have passed [`Self::check_batch_size`].
    pub(crate) async fn batch_get(
        &self,
        keys: Vec<Bytes>,
        consistency: Consistency,
    ) -> Result<Vec<Entry>, ServiceError> {
        let (mut entries, mut bytes) = (Vec::with_capacity(keys.len()), 0);
        let reads = keys.into_iter().map(|key| self.get(key, Options { consistency, ..Options::default() }));
        let mut results = futures::stream::iter(reads).buffered(BATCH_READS_MAX);
        while let Some(entry) = results.next().await.transpose()? {
            bytes += entry.values.iter().map(Bytes::len).sum::<usize>();
            checks::batch_reply_size(bytes, BATCH_BYTES_MAX)?;
            entries.push(entry);
        }
        Ok(entries)
    }

    pub(crate) fn check_batch_size(&self, keys: usize) -> Result<(), ServiceError> {
        checks::batch_size(keys, self.service.batch_max.load(Ordering::Relaxed))
    }

    pub(crate) async fn put(
        &self,
        key: Bytes,
        value: Bytes,
        ttl: Option<Duration>,
        options: Options<'_>,
    ) -> Result<Written, ServiceError> {
        self.authorize(Right::Write(&key))?;
        let key = checks::key(key)?;
        let (context, presented) = (self.context(&key, options)?, self.retried(&key, Some(&value), options)?);
        let ttl = ttl.map_or(Lifetime::Forever, Lifetime::For);
        let command = Command::Put { value: owned(&value), ttl, context, presented };
        Ok(self.written(&key, &self.execute(&key, options.consistency, command).await?))
    }

    pub(crate) async fn delete(&self, key: Bytes, options: Options<'_>) -> Result<Written, ServiceError> {
        self.authorize(Right::Write(&key))?;
        let key = checks::key(key)?;
        let command =
            Command::Delete { context: self.context(&key, options)?, presented: self.retried(&key, None, options)? };
        Ok(self.written(&key, &self.execute(&key, options.consistency, command).await?))
    }

    /// Sets or removes the TTL of a value. Returns false if there is no value, or no TTL to remove.
    pub(crate) async fn expire(
        &self,
        key: Bytes,
        after: Option<Duration>,
        consistency: Consistency,
    ) -> Result<bool, ServiceError> {
        self.authorize(Right::Write(&key))?;
        let response = self.execute(&checks::key(key)?, consistency, Command::Expire { after }).await?;
        Ok(response.outcome == Outcome::Stored)
    }

    /// Fails unless this user can make conditional writes to `key`. They reveal the value, so they need both rights.
    pub(crate) fn check_conditional_write(&self, key: &[u8]) -> Result<(), ServiceError> {
        self.authorize(Right::Write(key))?;
        self.authorize(Right::Read(key))?;
        match self.service.view.borrow().keyspace(key) {
            Some((_, keyspace)) if keyspace.mode != Mode::Chain => {
                Err(outcome::refused(&RequestRefusal::NotAChain, ""))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Applies `edit` atomically if `condition` holds, and gives the value `ttl` if that is set.
    pub(crate) async fn write_if(
        &self,
        key: Bytes,
        condition: Condition,
        edit: Edit,
        ttl: Option<Duration>,
    ) -> Result<Attempted, ServiceError> {
        self.check_conditional_write(&key)?;
        let key = checks::key(key)?;
        let edit = if let Edit::Put(value) = &edit { Edit::Put(owned(value)) } else { edit };
        let command = match ttl {
            None => Command::Attempt(Attempt { when: condition, then: edit, tells: true }),
            Some(ttl) => {
                let write = Operation::Write { when: condition, then: edit, ttl: Ttl::After(ttl) };
                Transaction::new(vec![write]).with_results().into()
            }
        };
        let response = self.execute(&key, Consistency::Keyspace, command).await?;
        let written = self.written(&key, &response);
        Ok(match response.outcome {
            Outcome::Unmet { held } => Attempted { written: None, previous: held },
            Outcome::Changed { before } => Attempted { written: Some(written), previous: before },
            Outcome::Evaluated { is_applied, observation } => {
                Attempted { written: is_applied.then_some(written), previous: observation.value().cloned() }
            }
            _ => Attempted { written: Some(written), previous: None },
        })
    }

    /// Adds to an integer value. Returns the new value and its version.
    pub(crate) async fn increment(&self, key: Bytes, delta: i64) -> Result<(i64, Version), ServiceError> {
        let Attempted { written, previous } = self.write_if(key, Condition::Always, Edit::Add(delta), None).await?;
        let sum = checks::sum(written.is_some(), previous.as_deref(), delta)?;
        Ok((sum, written.map_or(Version::ABSENT, |written| written.version)))
    }

    /// Returns a new client id for [`Self::add`].
    pub(crate) async fn register(&self) -> Result<String, ServiceError> {
        let serial = self.service.next_client_id().await?;
        Ok(client_ids::issue(&self.service.tokens, &self.user()?.name, serial).to_string())
    }

    /// Adds to an integer value, at most once for each `id`.
    pub(crate) async fn add(&self, key: Bytes, delta: i64, id: OperationId) -> Result<Version, ServiceError> {
        self.check_conditional_write(&key)?;
        client_ids::verify(&self.service.tokens, &self.user()?.name, &id)?;

        let id = OperationId { client: owned(&id.client), ..id };
        let command = Command::Attempt(Attempt { when: Condition::Always, then: Edit::Add(delta), tells: false });
        let response = self.execute_with_id(&checks::key(key)?, Consistency::Keyspace, command, Some(id)).await?;
        match response.outcome {
            Outcome::Unmet { .. } => Err(ServiceError::new(ErrorKind::Unsupported, "ERR", checks::NOT_ADDED)),
            _ => Ok(response.version),
        }
    }

    /// Returns the user with the rights that it has now. A request can arrive long after its login, so this fails if
    /// the user has been removed since, or the connection is no longer acceptable.
    pub(crate) fn user(&self) -> Result<Arc<User>, ServiceError> {
        let security = &self.service.security;
        let port = if self.api == Api::Grpc { Port::Grpc } else { Port::Admin };
        security.check(&self.remote, port).map_err(|reason| {
            security.report_refusal(port, self.remote.ip(), &reason);
            ServiceError::refused_connection(&reason)
        })?;
        Ok(security.confirm(&self.login, &self.remote)?.user)
    }

    pub(super) fn authorize(&self, right: Right<'_>) -> Result<(), ServiceError> {
        checks::authorize(&self.service.security, &*self.user()?, right)
    }

    fn context(&self, key: &Key, options: Options<'_>) -> Result<Option<CausalContext>, ServiceError> {
        Ok(options.context.map(|token| self.service.tokens.decode(key.bytes(), token)).transpose()?)
    }

    fn retried(&self, key: &Key, value: Option<&[u8]>, options: Options<'_>) -> Result<Option<Version>, ServiceError> {
        let verify = |token| self.service.tokens.verify_retry_token(key.bytes(), token, value);
        Ok(options.retry_token.map(verify).transpose()?)
    }

    fn written(&self, key: &Key, response: &ClientResponse) -> Written {
        let context = self.service.tokens.encode(key.bytes(), &response.context);
        Written { version: response.version, context, acks: response.acks, fallbacks: response.hints }
    }

    async fn execute(
        &self,
        key: &Key,
        consistency: Consistency,
        command: Command,
    ) -> Result<ClientResponse, ServiceError> {
        self.execute_with_id(key, consistency, command, None).await
    }

    /// Runs one command on the node, records its response, and turns a failure into an error.
    async fn execute_with_id(
        &self,
        key: &Key,
        consistency: Consistency,
        command: Command,
        id: Option<OperationId>,
    ) -> Result<ClientResponse, ServiceError> {
        let Service { metrics, tokens, view, .. } = &*self.service;
        let (op, value) = match &command {
            Command::Get { .. } | Command::GetMetadata { .. } => (Op::Get, None),
            Command::Put { value, .. }
            | Command::PutAt { value, .. }
            | Command::Attempt(Attempt { then: Edit::Put(value), .. }) => (Op::Put, Some(value.clone())),
            Command::Delete { .. } | Command::Remove { .. } | Command::Attempt(Attempt { then: Edit::Delete, .. }) => {
                (Op::Del, None)
            }
            Command::Expire { .. } | Command::Attempt(_) | Command::Transaction(_) => (Op::Put, None),
        };
        let is_retriable = matches!(command, Command::Put { .. } | Command::Delete { .. });
        let context = RequestContext::new(view.borrow().keyspace(key.bytes()), consistency, op == Op::Get);
        let request = KeyRequest { id, key: checks::key(owned(key.bytes()))?, timeout: None, consistency, command };
        let started_at = Instant::now();
        let response = self.service.call(request.into(), self.deadline).await?;
        context.record(metrics, (self.api, op), &response, started_at.elapsed().as_micros() as u64);
        let Some(mut error) = outcome::error(&response, &context, metrics) else { return Ok(response) };
        if is_retriable {
            error.retry_token = outcome::retry_token(tokens, &response, key.bytes(), value.as_deref());
        }
        Err(error)
    }
}

/// Copies bytes that the node may keep. A slice of a receive buffer would keep the whole buffer alive.
fn owned(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}
