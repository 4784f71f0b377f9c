//! The request IDs of writes on chains: a client id from `Q.REGISTER`, and a sequence number.
//!
//! A partition remembers the last [`RESULTS_MAX`] results of each of its last 512 client ids. The writes of a client
//! therefore share as few ids as they can: an id takes another write for a partition unless that could evict the result
//! of an open one there. A partition has at most [`REQUESTS_MAX`] open writes, which also bounds the number of ids.
//!
//! An id that the cluster refuses is retired. Its open writes keep it, because a retry under another id would be a new write.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::Error;
use crate::mutex::lock;
use crate::request::REQUESTS_MAX;

/// The number of results that a partition keeps for one client id.
const RESULTS_MAX: usize = 16;

#[derive(Default)]
pub(crate) struct RequestIds {
    clients: Mutex<Vec<Registration>>,
    /// The permits for the open writes of each partition.
    permits: Mutex<BTreeMap<u64, Arc<Semaphore>>>,
    /// Held during a registration, so that the writes that wait for an id share the new one.
    registering: tokio::sync::Mutex<()>,
}

struct Registration {
    client: Arc<[u8]>,
    last_sequence: u64,
    /// For each partition, the sequence numbers from its oldest open write on, and whether each is open.
    windows: BTreeMap<u64, VecDeque<(u64, bool)>>,
}

/// The ID of an open write. Dropping it closes the write.
pub(crate) struct RequestId<'a> {
    pub(crate) client: Arc<[u8]>,
    pub(crate) sequence: u64,
    /// Whether the client id was registered for this write.
    pub(crate) is_new: bool,
    partition: u64,
    ids: &'a RequestIds,
    _permit: OwnedSemaphorePermit,
}

impl RequestIds {
    /// Returns the ID for a new write. Awaits `register` if that needs another client id.
    pub(crate) async fn take(
        &self,
        partition: u64,
        register: impl Future<Output = Result<Vec<u8>, Error>>,
    ) -> Result<RequestId<'_>, Error> {
        let permits =
            Arc::clone(lock(&self.permits).entry(partition).or_insert_with(|| Semaphore::new(REQUESTS_MAX).into()));
        let _permit = permits.acquire_owned().await.expect("the semaphore is never closed");
        let open = || lock(&self.clients).iter_mut().find_map(|client| client.open(partition));

        let mut is_new = false;
        let mut opened = open();
        if opened.is_none() {
            let _registering = self.registering.lock().await;
            opened = open();
            if opened.is_none() {
                let mut new =
                    Registration { client: register.await?.into(), last_sequence: 0, windows: BTreeMap::new() };
                (opened, is_new) = (new.open(partition), true);
                lock(&self.clients).push(new);
            }
        }
        let (client, sequence) = opened.expect("a new client id has no open write");
        Ok(RequestId { client, sequence, is_new, partition, ids: self, _permit })
    }
}

impl Registration {
    fn open(&mut self, partition: u64) -> Option<(Arc<[u8]>, u64)> {
        let window = self.windows.entry(partition).or_default();
        if window.len() == RESULTS_MAX {
            return None;
        }
        self.last_sequence += 1;
        window.push_back((self.last_sequence, true));
        Some((Arc::clone(&self.client), self.last_sequence))
    }

    fn close(&mut self, partition: u64, sequence: u64) {
        let window = self.windows.get_mut(&partition).expect("an open write is in its window");
        window.iter_mut().for_each(|(own, is_open)| *is_open &= *own != sequence);
        window.drain(..window.iter().take_while(|(_, is_open)| !is_open).count());
        if window.is_empty() {
            self.windows.remove(&partition);
        }
    }
}

impl RequestId<'_> {
    /// Gives no further write this client id.
    pub(crate) fn retire(&self) {
        lock(&self.ids.clients).retain(|it| !Arc::ptr_eq(&it.client, &self.client));
    }
}

impl Drop for RequestId<'_> {
    fn drop(&mut self) {
        if let Some(client) = lock(&self.ids.clients).iter_mut().find(|it| Arc::ptr_eq(&it.client, &self.client)) {
            client.close(self.partition, self.sequence);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn take(ids: &RequestIds, partition: u64) -> Option<RequestId<'_>> {
        ids.take(partition, async { Ok(Vec::new()) }).now_or_never().map(Result::unwrap)
    }

    #[test]
    fn open_write_keeps_its_result_among_the_last_of_its_partition() {
        let ids = RequestIds::default();
        let stalled = take(&ids, 1).unwrap();
        let is_shared = |partition| Arc::ptr_eq(&take(&ids, partition).unwrap().client, &stalled.client);
        assert!((0..1_000).all(|_| is_shared(2)));
        assert_eq!((0..1_000).filter(|_| is_shared(1)).count(), RESULTS_MAX - 1);
        assert_eq!(lock(&ids.clients).len(), 2);
    }

    #[test]
    fn ids_are_bounded_and_return_when_their_writes_are_dropped() {
        let ids = RequestIds::default();
        for _ in 0..3 {
            let open: Vec<_> = std::iter::from_fn(|| take(&ids, 1)).collect();
            assert_eq!((open.len(), lock(&ids.clients).len()), (REQUESTS_MAX, REQUESTS_MAX / RESULTS_MAX));
            assert!(take(&ids, 2).is_some(), "a stalled partition holds up no other");
        }
    }
}
