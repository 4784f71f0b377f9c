//! A lock with a TTL on a chain key. The key's value is a random name of the holder, and its version the fencing token.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use super::Client;
use crate::error::{Cause, Error};
use crate::sender::Deletion;
use crate::types::Expected;

/// The pauses between the reads of a lock that is held.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// A lock that was taken with [`Client::try_lock`] or [`Client::lock`]. If it is dropped, it stays taken until its TTL ends.
#[derive(Debug)]
#[must_use]
pub struct Lock {
    claim: Claim,
    fencing_token: u64,
    /// When the request that set the TTL was sent, and that TTL.
    lease: (Instant, Duration),
    /// Whether [`Self::renew`] has reported that the lock was lost.
    is_known_lost: bool,
}

/// One holder's name for a lock.
#[derive(Debug)]
struct Claim {
    client: Client,
    key: Vec<u8>,
    owner: Vec<u8>,
    /// A claim can be dropped outside the runtime.
    runtime: Handle,
    /// Set while the lock may be taken and the caller has no [`Lock`] to release it with.
    releases_on_drop: bool,
}

impl Lock {
    pub(super) async fn acquire(client: &Client, key: &[u8], ttl: Duration) -> Result<Option<Self>, Error> {
        let random = || client.sender.cluster.connector.random();
        let claim = Claim {
            client: client.clone(),
            key: key.to_vec(),
            owner: format!("{:016x}{:016x}", random()?, random()?).into_bytes(),
            runtime: Handle::current(),
            releases_on_drop: false,
        };

        // The task goes on if the caller does not, because a release must not overtake the write that takes the lock.
        let joined = tokio::spawn(Self::take(claim, ttl)).await;
        let lock = joined.map_err(|error| Error::Indeterminate { message: error.to_string() })??;
        let mut lock = lock.filter(|lock| !lock.remaining().is_zero());
        if let Some(lock) = &mut lock {
            lock.claim.releases_on_drop = false;
        }
        Ok(lock)
    }

    pub(super) async fn wait_for(
        client: &Client,
        key: &[u8],
        ttl: Duration,
        wait: Duration,
    ) -> Result<Option<Self>, Error> {
        let started = Instant::now();
        let mut pause = PAUSE_MIN;
        let mut result = Self::acquire(client, key, ttl).await;
        loop {
            let may_succeed_later = match &result {
                Ok(lock) => lock.is_none(),
                Err(error) => error.has_cause(Cause::Unavailable) || matches!(error, Error::Indeterminate { .. }),
            };
            let left = wait.saturating_sub(started.elapsed());
            if !may_succeed_later || left.is_zero() {
                return result;
            }

            // The random part keeps waiters from all trying at once.
            let percent = 50 + (client.sender.cluster.connector.random()? % 51) as u32;
            sleep((pause * percent / 100).min(left)).await;
            pause = (2 * pause).min(PAUSE_MAX);

            // A refused attempt is a synced update of the chain, whereas a read writes nothing.
            result = match client.get(key).await {
                Ok(entry) if entry.has_value => Ok(None),
                Ok(_) => Self::acquire(client, key, ttl).await,
                Err(error) => Err(error),
            };
        }
    }

    async fn take(mut claim: Claim, ttl: Duration) -> Result<Option<Self>, Error> {
        let sent = Instant::now();
        let is_taken = claim.client.compare_and_set(&claim.key, Expected::Missing, &claim.owner, Some(ttl)).await;
        claim.releases_on_drop = matches!(is_taken, Ok(true) | Err(Error::Indeterminate { .. }));
        if !is_taken? {
            return Ok(None);
        }

        let taken = |problem: &str| Error::Indeterminate { message: format!("the lock was taken, but {problem}") };
        let entry = claim.client.get(&claim.key).await;
        let entry = entry.map_err(|error| taken(&format!("its token could not be read: {error}")))?;
        let sequence = entry.version.split('.').next().and_then(|sequence| sequence.parse().ok());
        let fencing_token = sequence.ok_or_else(|| taken("its version has an unexpected form"))?;
        // The lock may have expired before the read.
        let is_held = entry.value() == Some(&claim.owner);
        Ok(is_held.then_some(Self { claim, fencing_token, lease: (sent, ttl), is_known_lost: false }))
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

    /// Sets a new TTL. Returns false if the lock was no longer held, or if `ttl` has passed before the reply.
    pub async fn renew(&mut self, ttl: Duration) -> Result<bool, Error> {
        let sent = Instant::now();
        // Even a failed request may have shortened the TTL.
        self.lease = (sent, self.remaining().min(ttl));
        let Claim { client, key, owner, .. } = &self.claim;
        let is_held = client.compare_and_set(key, Expected::Value(owner), owner, Some(ttl)).await?;
        self.lease.1 = if is_held { ttl } else { Duration::ZERO };
        self.is_known_lost = self.remaining().is_zero();
        Ok(!self.is_known_lost)
    }

    /// Releases the lock. Fails with [`Cause::Conflict`] if it was no longer held, so that another holder may have
    /// overlapped with this one, unless [`Self::renew`] has already reported that.
    ///
    /// If the future is dropped, a background task releases the lock.
    pub fn release(mut self) -> impl Future<Output = Result<(), Error>> {
        self.claim.releases_on_drop = !self.is_known_lost;
        self.delete()
    }

    async fn delete(mut self) -> Result<(), Error> {
        if self.is_known_lost {
            return Ok(());
        }
        let Claim { client, key, owner, .. } = &self.claim;
        let deletion = client.sender.delete_if(key, [b"IFEQ", owner]).await;
        self.claim.releases_on_drop = false;
        match deletion? {
            Deletion::Applied => Ok(()),
            Deletion::Unmet => Err(Error::not_applied(Cause::Conflict, "the lock had expired or been deleted")),
            // The lock cannot have expired yet, so the earlier attempt has released it.
            Deletion::UnmetOnRetry(_) if !self.remaining().is_zero() => Ok(()),
            Deletion::UnmetOnRetry(error) => Err(error),
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if !self.releases_on_drop {
            return;
        }
        let client = self.client.clone();
        let key = std::mem::take(&mut self.key);
        let owner = std::mem::take(&mut self.owner);
        // No caller is left for an error. The lock then ends with its TTL.
        self.runtime.spawn(async move { client.sender.delete_if(&key, [b"IFEQ", &owner]).await });
    }
}
