//! The order of value repairs: the damaged keys that clients have asked for, and those that wait for a source.
//!
//! Keys whose source does not answer back off together. One of them probes the source per interval, and when that
//! succeeds all are due at once. See `protocol/value_repair.rs`.

use crate::types::id::{Key, NodeId, PartitionRef};
use crate::types::time::Instant;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use serde::{Deserialize, Serialize};

pub(crate) type DamagedKey = (PartitionRef, Key);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ValueWaits {
    /// Each gets an extra attempt, and keeps its place in the other queues.
    requested: BTreeSet<DamagedKey>,
    /// By missing source. A node that cannot write the value yet waits for itself.
    backlogs: BTreeMap<NodeId, Backlog>,
    /// The reason for the current attempt, or the last one.
    origin: Origin,
    /// A source that the current attempt has missed.
    missing: Option<NodeId>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Backlog {
    probe_at: Instant,
    /// Never empty.
    keys: VecDeque<DamagedKey>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Origin {
    #[default]
    Queue,
    Request,
    Probe(NodeId),
}

impl ValueWaits {
    pub(crate) fn request(&mut self, key: DamagedKey) {
        self.requested.insert(key);
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        match self.requested.is_empty() {
            true => self.backlogs.values().map(|backlog| backlog.probe_at).min(),
            false => Some(Instant::ZERO),
        }
    }

    /// Begins an attempt, and returns its key unless that is to come from the caller's queue. Requests get every other
    /// attempt at most, so that a busy key without an intact copy does not starve the rest.
    pub(crate) fn begin(&mut self, now: Instant, is_queue_due: bool) -> Option<DamagedKey> {
        self.missing = None;
        let due = self.backlogs.iter().find(|(_, backlog)| backlog.probe_at <= now).map(|(source, _)| *source);
        let must_yield = self.origin == Origin::Request && (is_queue_due || due.is_some());
        if !must_yield && let Some(key) = self.requested.pop_first() {
            self.origin = Origin::Request;
            return Some(key);
        }

        self.origin = due.map_or(Origin::Queue, Origin::Probe);
        let keys = &mut self.backlogs.get_mut(&due?)?.keys;
        let key = keys.pop_front();
        self.backlogs.retain(|_, backlog| !backlog.keys.is_empty());
        key
    }

    pub(crate) fn on_missing(&mut self, source: NodeId) {
        if self.missing.is_none() || self.origin == Origin::Probe(source) {
            self.missing = Some(source);
        }
    }

    pub(crate) fn has_missed_source(&self) -> bool {
        self.missing.is_some()
    }

    /// Returns the keys that need not wait any longer, because the attempt was a probe and has not missed its source.
    pub(crate) fn release(&mut self, is_repaired: bool) -> VecDeque<DamagedKey> {
        match self.origin {
            Origin::Probe(source) if is_repaired || self.missing != Some(source) => {
                self.backlogs.remove(&source).map_or_default(|backlog| backlog.keys)
            }
            Origin::Probe(_) | Origin::Queue | Origin::Request => VecDeque::new(),
        }
    }

    /// Takes the key of a failed attempt, or returns it if every source has answered.
    pub(crate) fn on_failed(&mut self, key: DamagedKey, probe_at: Instant) -> Option<DamagedKey> {
        if self.origin == Origin::Request {
            return None;
        }
        let Some(source) = self.missing else { return Some(key) };

        let backlog = self.backlogs.entry(source).or_insert_with(|| Backlog { probe_at, keys: VecDeque::new() });
        backlog.keys.push_back(key);
        if self.origin == Origin::Probe(source) {
            backlog.probe_at = probe_at;
        }
        None
    }
}
