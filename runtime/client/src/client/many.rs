//! Operations on many keys. Each key has a request of its own, with its own route, retries and timeout.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt, TryStreamExt};

use super::{Client, Write};
use crate::error::Error;
use crate::request::REQUESTS_MAX;
use crate::types::{Entry, Written};

/// Maximum number of keys in flight. It leaves room for the client's other requests.
const WINDOW: usize = REQUESTS_MAX / 2;

// These take their keys before they return a future. One that held the caller's iterator could often not be spawned.
impl Client {
    /// Reads keys concurrently, and returns their entries in the same order. It is not a snapshot.
    pub fn get_many(
        &self,
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> BoxFuture<'_, Result<Vec<Entry>, Error>> {
        let keys: Vec<_> = keys.into_iter().map(|key| key.as_ref().to_vec()).collect();
        Box::pin(stream::iter(keys).map(|key| self.get(key)).buffered(WINDOW).try_collect())
    }

    /// Writes keys concurrently, with an optional TTL, and returns their results in the same order.
    ///
    /// It is not atomic: each write can fail by itself, and two writes of one key take effect in any order.
    pub fn put_many(
        &self,
        pairs: impl IntoIterator<Item = (impl AsRef<[u8]>, impl Into<Vec<u8>>)>,
        ttl: Option<Duration>,
    ) -> BoxFuture<'_, Vec<Result<Written, Error>>> {
        let puts = pairs.into_iter().map(|(key, value)| ttl.into_iter().fold(self.put(key, value), Write::ttl));
        send_all(puts.collect())
    }

    /// Deletes keys concurrently, and returns their results in the same order. Each delete can fail by itself.
    pub fn delete_many(
        &self,
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> BoxFuture<'_, Vec<Result<Written, Error>>> {
        send_all(keys.into_iter().map(|key| self.delete(key)).collect())
    }
}

fn send_all(writes: Vec<Write<'_>>) -> BoxFuture<'_, Vec<Result<Written, Error>>> {
    Box::pin(stream::iter(writes).map(Write::into_future).buffered(WINDOW).collect())
}
