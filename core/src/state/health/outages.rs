//! How long each member has been down, or has had a broken disk, by this node's clock.
//!
//! State: the time at which each outage began. It is volatile, so a restart begins every wait again.

use crate::types::id::NodeId;
use crate::types::time::{Duration, Instant};
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Outages {
    down_since: BTreeMap<NodeId, Instant>,
}

impl Outages {
    pub(super) fn on_down(&mut self, member: NodeId, now: Instant) {
        self.down_since.entry(member).or_insert(now);
    }

    pub(super) fn on_alive(&mut self, member: NodeId) {
        self.down_since.remove(&member);
    }

    /// Begins an outage for each of `members` that has none, and ends all others.
    pub(super) fn replace(&mut self, members: impl Iterator<Item = NodeId>, now: Instant) {
        self.down_since = members.map(|it| (it, self.down_since.get(&it).copied().unwrap_or(now))).collect();
    }

    pub(super) fn contains(&self, member: NodeId) -> bool {
        self.down_since.contains_key(&member)
    }

    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> {
        self.down_since.keys().copied()
    }

    /// Returns the members that have been down for `down_after`, or none if that is zero.
    pub(super) fn abandoned(&self, down_after: Duration, now: Instant) -> impl Iterator<Item = NodeId> {
        let is_overdue = move |since: Instant| down_after > Duration::ZERO && now >= since + down_after;
        self.down_since.iter().filter(move |(_, since)| is_overdue(**since)).map(|(member, _)| *member)
    }
}
