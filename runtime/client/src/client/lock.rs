//! A lock with a TTL on a chain key. The key's value is a random name of the holder, and its version the fencing token.

use std::time::{Duration, Instant};

use super::Client;
use crate::error::{Cause, Error};
use crate::retry::Deletion;
use crate::types::Expected;

/// A lock that was taken with [`Client::try_lock`]. If it is dropped, it stays taken until its TTL ends.
#[derive(Debug)]
#[must_use]
pub struct Lock {
    client: Client,
    key: Vec<u8>,
    owner: Vec<u8>,
    fencing_token: u64,
    /// When the request that set the TTL was sent, and that TTL.
    lease: (Instant, Duration),
    /// Whether [`Self::renew`] has reported that the lock was lost.
    is_known_lost: bool,
}

impl Lock {
    pub(super) async fn acquire(client: &Client, key: &[u8], ttl: Duration) -> Result<Option<Self>, Error> {
        let random = || getrandom::u64().map_err(|error| Error::not_applied(Cause::Unavailable, error.to_string()));
        let (owner, sent) = (format!("{:016x}{:016x}", random()?, random()?).into_bytes(), Instant::now());
        if !client.compare_and_set(key, Expected::Missing, &owner, Some(ttl)).await? {
            return Ok(None);
        }
        let taken = |problem: &str| Error::Indeterminate { message: format!("the lock was taken, but {problem}") };
        let entry = client.get(key).await.map_err(|error| taken(&format!("its token could not be read: {error}")))?;
        let sequence = entry.version.split('.').next().and_then(|sequence| sequence.parse().ok());
        let fencing_token = sequence.ok_or_else(|| taken("its version has an unexpected form"))?;
        // The lock may have expired before the read.
        let is_held = entry.value() == Some(&owner);
        Ok(is_held.then(|| Self {
            client: client.clone(),
            key: key.to_vec(),
            owner,
            fencing_token,
            lease: (sent, ttl),
            is_known_lost: false,
        }))
    }

    /// Returns a number above those of all earlier holders. A holder can be paused for longer than the TTL, so the
    /// protected resource must refuse tokens below the highest that it has seen.
    pub fn fencing_token(&self) -> u64 {
        self.fencing_token
    }

    /// Returns the time for which the lock is still held, unless a node's clock is stepped.
    pub fn remaining(&self) -> Duration {
        self.lease.1.saturating_sub(self.lease.0.elapsed())
    }

    /// Sets a new TTL. Returns false if the lock was no longer held.
    pub async fn renew(&mut self, ttl: Duration) -> Result<bool, Error> {
        let sent = Instant::now();
        // Even a failed request may have shortened the TTL.
        self.lease = (sent, self.remaining().min(ttl));
        let is_held =
            self.client.compare_and_set(&self.key, Expected::Value(&self.owner), &self.owner, Some(ttl)).await?;
        self.lease.1 = if is_held { ttl } else { Duration::ZERO };
        self.is_known_lost = !is_held;
        Ok(is_held)
    }

    /// Releases the lock. Fails with [`Cause::Conflict`] if it was no longer held, so that another holder may have
    /// overlapped with this one, unless [`Self::renew`] has already reported that.
    pub async fn release(self) -> Result<(), Error> {
        if self.is_known_lost {
            return Ok(());
        }
        match self.client.sender.delete_if(&self.key, [b"IFEQ", &self.owner]).await? {
            Deletion::Applied => Ok(()),
            Deletion::Unmet => Err(Error::not_applied(Cause::Conflict, "the lock had expired or been deleted")),
            // The lock cannot have expired yet, so the earlier attempt has released it.
            Deletion::UnmetOnRetry(_) if !self.remaining().is_zero() => Ok(()),
            Deletion::UnmetOnRetry(error) => Err(error),
        }
    }
}
