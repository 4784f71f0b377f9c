//! Read ordering: a connection has one read of a key in flight, and queues the later ones.
//!
//! Concurrent reads may be answered by different replicas, so the later one could return the older value. A queued read
//! keeps its slot and delays no other key. When its turn comes, it shares its call with the identical reads queued
//! directly behind it. That is safe because all of them arrived before the call starts, and it means that any number of
//! pipelined `GET`s of one key take two round trips.
//!
//! Keys are compared by a 32-bit hash. A collision only delays a read.

use quorate_core::io::input::KeyRequest;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A read with the sequence number of its call.
type Read = (u64, KeyRequest);

/// The unanswered reads of one connection.
#[derive(Debug, Default)]
pub(in crate::resp) struct ReadOrder {
    /// The key hashes of the reads in flight, oldest first. They are apart from `calls` so that the search is vectorized.
    hashes: VecDeque<u32>,
    /// The sequence numbers of the same reads.
    calls: VecDeque<u64>,
    /// The reads that wait for one in flight, by key hash. No queue is empty.
    queues: BTreeMap<u32, VecDeque<Read>>,
    /// The reads that share a call in flight, by its sequence number.
    followers: BTreeMap<u64, Vec<u64>>,
}

impl ReadOrder {
    /// Returns whether a new read may be sent now. If not, it must be passed to [`Self::enqueue`].
    pub(super) fn try_begin(&mut self, sequence: u64, request: &KeyRequest) -> bool {
        let hash = hash_of(request);
        let (front, back) = self.hashes.as_slices();
        if front.contains(&hash) || back.contains(&hash) {
            return false;
        }

        self.hashes.push_back(hash);
        self.calls.push_back(sequence);
        true
    }

    pub(super) fn enqueue(&mut self, sequence: u64, request: KeyRequest) {
        self.queues.entry(hash_of(&request)).or_default().push_back((sequence, request));
    }

    /// Removes and returns the reads that get the same response as this call.
    pub(in crate::resp) fn take_followers(&mut self, sequence: u64) -> Vec<u64> {
        self.followers.remove(&sequence).unwrap_or_default()
    }

    /// Records that a call was answered. If it was a read, returns the next read of its key, which must be sent now.
    pub(super) fn on_answered(&mut self, sequence: u64) -> Option<Read> {
        if self.queues.is_empty() && self.calls.front() == Some(&sequence) {
            self.hashes.pop_front();
            self.calls.pop_front();
            return None;
        }

        let index = self.calls.iter().position(|call| *call == sequence)?;
        let hash = self.hashes[index];
        let Some(mut queue) = self.queues.remove(&hash) else {
            self.hashes.remove(index);
            self.calls.remove(index);
            return None;
        };

        let (next, request) = queue.pop_front().expect("no queue is empty");
        let identical = queue.iter().take_while(|(_, later)| *later == request).count();
        if identical > 0 {
            self.followers.insert(next, queue.drain(..identical).map(|(follower, _)| follower).collect());
        }
        if !queue.is_empty() {
            self.queues.insert(hash, queue);
        }
        self.calls[index] = next;
        Some((next, request))
    }

    /// Returns the sequence numbers of the unanswered reads that the node does not know.
    pub(super) fn unsent(&self) -> BTreeSet<u64> {
        let queued = self.queues.values().flatten().map(|(sequence, _)| sequence);
        queued.chain(self.followers.values().flatten()).copied().collect()
    }
}

fn hash_of(request: &KeyRequest) -> u32 {
    xxhash_rust::xxh3::xxh3_64(request.key.bytes()) as u32
}
