//! Writes keys to the cluster.
//!
//! In a `siblings` keyspace, a write replaces only the values that were read before it. An indeterminate write, of this
//! run or an earlier one, may be on a single replica, so that read asks all replicas. Once it has failed, the rest of the
//! run reads at the keyspace's level, and reports those keys.

use std::cell::Cell;
use std::time::{Duration, SystemTime};

use quorate_client::{Cause, Client, Entry, Error, Level};

use super::source::{Content, TOO_LARGE};
use crate::cli::error_reply::client_failure;
use crate::cli::exit::Failure;

/// How long a read waits for all replicas. It covers a short stall or a restart.
const ALL_REPLICAS_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Target {
    client: Client,
    reads_all_replicas: Cell<bool>,
}

pub(super) enum KeyResult {
    Copied,
    /// The key is copied, but a replica that was not read may hold an earlier value, which then stays as a sibling.
    CopiedWithoutAllReplicas,
    /// The key has expired or was deleted since it was listed.
    Gone,
    Skipped(String),
}

impl Target {
    pub(super) fn new(client: Client) -> Self {
        Self { client, reads_all_replicas: Cell::new(true) }
    }

    pub(super) async fn write(&self, key: &[u8], content: Content) -> Result<KeyResult, Failure> {
        let (value, expires_at) = match content {
            Content::String { value, expires_at } => (value, expires_at),
            Content::Missing => return Ok(KeyResult::Gone),
            Content::Unsupported(reason) => return Ok(KeyResult::Skipped(reason)),
        };
        let mut result = self.put(key, &value, expires_at).await;
        if let Err(Error::Indeterminate { .. }) = result {
            result = self.put(key, &value, expires_at).await;
        }
        match result {
            // A new cluster raises its version within seconds.
            Err(Error::NotApplied { cause: Cause::Invalid, message, .. }) if !message.contains("cluster version") => {
                let is_size = message.contains("storage.max_value");
                let reason = message.trim_start_matches("ERR ").split(';').next().unwrap_or_default();
                Ok(KeyResult::Skipped(if is_size { TOO_LARGE } else { reason }.to_owned()))
            }
            result => result.map_err(|error| client_failure(&error)),
        }
    }

    async fn put(&self, key: &[u8], value: &[u8], expires_at: Option<SystemTime>) -> Result<KeyResult, Error> {
        let write = self.client.put(key, value);
        let write = expires_at.into_iter().fold(write, quorate_client::Write::expires_at);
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
