//! Hint quota: limits the size and age of the hints stored for unreachable replicas.
//!
//! One replica may use at most half of the total quota, and a replica that has been away too long gets no new hints. A
//! replica that stays down for days therefore cannot use up the space for other replicas' hints or for the data.
//!
//! Writes missed beyond either limit are repaired by anti-entropy when the replica returns.
//!
//! State: the bytes stored, and the time of each replica's first hint. Both are durable, because in-memory values would
//! reset at each restart. The byte count errs on the high side: a key hinted twice counts twice until its partition is
//! replayed.

use crate::io::storage_op::{DurableState, Fact, Lacking, Step};
use crate::types::config::Config;
use crate::types::id::NodeId;
use crate::types::time::WallTime;
use crate::types::version::Hlc;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::collections::btree_map::Entry;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Room {
    /// Bytes stored per replica and partition. The next two fields are the totals per replica and overall.
    of: BTreeMap<Lacking, usize>,
    of_home: BTreeMap<NodeId, usize>,
    all: usize,
    since: BTreeMap<NodeId, Hlc>,
}

impl Room {
    /// Restores the quota from durable state, ignoring replicas that no longer have a backlog.
    pub(super) fn recover(durable: &DurableState) -> Self {
        let waits = |home: NodeId| durable.hints.keys().any(|of| of.home == home);
        let since = durable.hints_since.iter().filter(|(home, _)| waits(**home));
        let mut room = Self { since: since.map(|(home, since)| (*home, *since)).collect(), ..Self::default() };
        for (&of, &bytes) in durable.hint_bytes.iter().filter(|(of, _)| durable.hints.contains_key(of)) {
            room.count(of, bytes as usize);
        }
        room
    }

    pub(super) fn bytes(&self) -> usize {
        self.all
    }

    /// Returns the start time of the oldest backlog.
    pub(super) fn oldest(&self) -> Option<Hlc> {
        self.since.values().min().copied()
    }

    /// Returns whether `more` bytes can be stored for a replica.
    pub(super) fn has(&self, config: &Config, home: NodeId, more: usize) -> bool {
        let taken = self.of_home.get(&home).copied().unwrap_or_default();
        self.all + more <= config.hint_bytes_max && taken + more <= config.hint_bytes_max / 2
    }

    /// Returns whether a replica's backlog has reached the maximum age, after which no more keys are hinted for it.
    pub(super) fn is_late(&self, config: &Config, home: NodeId, wall: WallTime) -> bool {
        self.since.get(&home).is_some_and(|since| Hlc::of_wall(wall).since(*since) >= config.hint_age_max)
    }

    /// Charges `bytes` to a backlog, and appends the steps that persist the change.
    pub(super) fn take(&mut self, of: Lacking, bytes: usize, wall: WallTime, steps: &mut Vec<Step>) {
        self.count(of, bytes);
        steps.push(Step::Fact(Box::new(self.taken(of))));
        if let Entry::Vacant(first) = self.since.entry(of.home) {
            let since = *first.insert(Hlc::of_wall(wall));
            steps.push(Step::Fact(Box::new(Fact::HintsSince { home: of.home, since })));
        }
    }

    fn count(&mut self, of: Lacking, bytes: usize) {
        *self.of.entry(of).or_default() += bytes;
        *self.of_home.entry(of.home).or_default() += bytes;
        self.all += bytes;
    }

    fn taken(&self, of: Lacking) -> Fact {
        Fact::HintBytes { of, bytes: self.of.get(&of).map_or(0, |bytes| *bytes as u64) }
    }

    /// Releases the quota of delivered hints. The new count is persisted with the next hint.
    pub(super) fn give_back(&mut self, of: Lacking, bytes: usize) {
        let Some(held) = self.of.get_mut(&of) else { return };
        let bytes = bytes.min(*held);
        *held -= bytes;
        self.all -= bytes;
        *self.of_home.get_mut(&of.home).expect("a replica with a backlog has a per-replica total") -= bytes;
    }

    /// Releases a partition's whole backlog for a replica, and appends the steps that persist the change. `is_last`
    /// means that the replica has no other backlog. Fallback records that stay for another replica are charged to
    /// `successor`.
    pub(super) fn free(&mut self, of: Lacking, heir: Option<Lacking>, is_last: bool, steps: &mut Vec<Step>) {
        if let Some(&bytes) = self.of.get(&of) {
            steps.push(Step::Delete { row: self.taken(of).row() });
            self.give_back(of, bytes);
            self.of.remove(&of);
            if let Some(heir) = heir {
                self.count(heir, bytes);
                steps.push(Step::Fact(Box::new(self.taken(heir))));
            }
        }
        if is_last {
            self.of_home.remove(&of.home);
            let since = self.since.remove(&of.home);
            steps.extend(since.map(|since| Step::Delete { row: Fact::HintsSince { home: of.home, since }.row() }));
        }
    }
}
