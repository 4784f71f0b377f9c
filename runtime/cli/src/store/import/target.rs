//! Writes keys to the cluster.
//!
//! In a `siblings` keyspace, a write replaces only the values that were read before it. An indeterminate write, of this
//! run or an earlier one, may be on a single replica, so that read asks all replicas. Once it has failed, the rest of the
//! run reads at the keyspace's level, and reports those keys.

use std::cell::Cell;
use std::time::Duration;

use quorate_client::{Cause, Client, Entry, Error, Level, Write};

use super::executor::Executor;
use super::pages::{Content, TOO_LARGE};
use crate::shared::exit::Failure;
use crate::store::error_reply::client_failure;
use crate::store::transfer::sentinel::{Keys, Replicas};

/// How long a read waits for all replicas. It covers a short stall or a restart.
const ALL_REPLICAS_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Target {
    client: Client,
    reads_all_replicas: Cell<bool>,
}

/// The target, for callers that are not asynchronous.
struct Blocking<'a> {
    target: &'a Target,
    executor: &'a Executor,
}

pub(super) enum KeyResult {
    Copied,
    /// The key is copied, but a replica that was not read may hold an earlier value, which then stays as a sibling.
    CopiedWithoutAllReplicas,
    Vanished,
    Skipped(String),
}

impl Target {
    pub(super) fn new(client: Client) -> Self {
        Self { client, reads_all_replicas: Cell::new(true) }
    }

    pub(super) fn keys<'a>(&'a self, executor: &'a Executor) -> impl Keys + 'a {
        Blocking { target: self, executor }
    }

    pub(super) async fn write(&self, key: &[u8], content: Content) -> Result<KeyResult, Failure> {
        let (value, expires_at) = match content {
            Content::String { value, expires_at } => (value, expires_at),
            Content::Missing => return Ok(KeyResult::Vanished),
            Content::Unsupported(reason) => return Ok(KeyResult::Skipped(reason)),
        };
        let put = || expires_at.into_iter().fold(self.client.put(key, &value[..]), Write::expires_at);
        match self.replace(key, put).await {
            // A new cluster raises its version within seconds.
            Err(Error::NotApplied { cause: Cause::Invalid, message, .. }) if !message.contains("cluster version") => {
                let is_size = message.contains("storage.max_value");
                let reason = message.trim_start_matches("ERR ").split(';').next().unwrap_or_default();
                Ok(KeyResult::Skipped(if is_size { TOO_LARGE } else { reason }.to_owned()))
            }
            result => result.map_err(|error| client_failure(&error)),
        }
    }

    /// Sends a write that replaces all values of its key, and repeats it once if it is indeterminate.
    async fn replace<'a>(&self, key: &[u8], write: impl Fn() -> Write<'a>) -> Result<KeyResult, Error> {
        match self.replace_once(key, write()).await {
            Err(Error::Indeterminate { .. }) => self.replace_once(key, write()).await,
            result => result,
        }
    }

    async fn replace_once(&self, key: &[u8], write: Write<'_>) -> Result<KeyResult, Error> {
        let (write, result) = if !self.client.keeps_siblings(key) {
            (write, KeyResult::Copied)
        } else if let Some(entry) = self.read_all_replicas(key).await? {
            (write.replacing(&entry), KeyResult::Copied)
        } else {
            (write.replacing(&self.client.get(key).await?), KeyResult::CopiedWithoutAllReplicas)
        };
        write.await.map(|_| result)
    }

    /// Returns `None` if some replica does not answer, or has not answered earlier.
    async fn read_all_replicas(&self, key: &[u8]) -> Result<Option<Entry>, Error> {
        if !self.reads_all_replicas.get() {
            return Ok(None);
        }
        match tokio::time::timeout(ALL_REPLICAS_TIMEOUT, self.client.with_level(Level::All).get(key)).await {
            Ok(Err(Error::NotApplied { cause: Cause::Unavailable, .. })) | Err(_) => {
                self.reads_all_replicas.set(false);
                Ok(None)
            }
            Ok(result) => result.map(Some),
        }
    }
}

impl Keys for Blocking<'_> {
    fn read(&mut self, key: &[u8], replicas: Replicas) -> Result<Vec<Vec<u8>>, Failure> {
        self.executor.run(async {
            let entry = match replicas {
                Replicas::Usual => self.target.client.get(key).await.map(Some),
                // If a replica is down, the key counts as missing. That only repeats work.
                Replicas::All => self.target.read_all_replicas(key).await,
            };
            Ok(entry.map_err(|error| client_failure(&error))?.map_or_default(|entry| entry.values))
        })
    }

    fn write(&mut self, key: &[u8], value: Option<&str>) -> Result<(), Failure> {
        let client = &self.target.client;
        let write = || value.map_or_else(|| client.delete(key), |value| client.put(key, value));
        self.executor
            .run(async { self.target.replace(key, write).await.map(drop).map_err(|error| client_failure(&error)) })
    }
}
