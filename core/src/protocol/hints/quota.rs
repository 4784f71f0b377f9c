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

use crate::io::storage_op::{DurableState, Fact, HintTarget, Step};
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
pub(super) struct HintQuota {
    /// Bytes stored per replica and partition. The next two fields are the totals per replica and overall.
    bytes_by_target: BTreeMap<HintTarget, usize>,
    bytes_by_replica: BTreeMap<NodeId, usize>,
    total_bytes: usize,
    backlog_since: BTreeMap<NodeId, Hlc>,
}

impl HintQuota {
    /// Restores the quota from durable state, ignoring replicas that no longer have a backlog.
    pub(super) fn recover(durable: &DurableState) -> Self {
        let has_backlog = |replica: NodeId| durable.hints.keys().any(|target| target.replica == replica);
        let since = durable.hints_since.iter().filter(|(replica, _)| has_backlog(**replica));
        let mut quota =
            Self { backlog_since: since.map(|(replica, since)| (*replica, *since)).collect(), ..Self::default() };
        for (&target, &bytes) in durable.hint_bytes.iter().filter(|(target, _)| durable.hints.contains_key(target)) {
            quota.add_bytes(target, bytes as usize);
        }
        quota
    }

    pub(super) fn bytes(&self) -> usize {
        self.total_bytes
    }

    /// Returns the start time of the oldest backlog.
    pub(super) fn oldest(&self) -> Option<Hlc> {
        self.backlog_since.values().min().copied()
    }

    /// Returns whether `more` bytes can be stored for a replica.
    pub(super) fn has_space(&self, config: &Config, replica: NodeId, more: usize) -> bool {
        let used = self.bytes_by_replica.get(&replica).copied().unwrap_or_default();
        self.total_bytes + more <= config.hint_bytes_max && used + more <= config.hint_bytes_max / 2
    }

    /// Returns whether a replica's backlog has reached the maximum age, after which no more keys are hinted for it.
    pub(super) fn is_too_old(&self, config: &Config, replica: NodeId, wall_clock: WallTime) -> bool {
        self.backlog_since
            .get(&replica)
            .is_some_and(|since| Hlc::of_wall_clock(wall_clock).since(*since) >= config.hint_age_max)
    }

    /// Charges `bytes` to a backlog, and appends the steps that persist the change.
    pub(super) fn charge(&mut self, target: HintTarget, bytes: usize, wall_clock: WallTime, steps: &mut Vec<Step>) {
        self.add_bytes(target, bytes);
        steps.push(Step::Fact(Box::new(self.usage_fact(target))));
        if let Entry::Vacant(first) = self.backlog_since.entry(target.replica) {
            let since = *first.insert(Hlc::of_wall_clock(wall_clock));
            steps.push(Step::Fact(Box::new(Fact::HintsSince { replica: target.replica, since })));
        }
    }

    fn add_bytes(&mut self, target: HintTarget, bytes: usize) {
        *self.bytes_by_target.entry(target).or_default() += bytes;
        *self.bytes_by_replica.entry(target.replica).or_default() += bytes;
        self.total_bytes += bytes;
    }

    fn usage_fact(&self, target: HintTarget) -> Fact {
        Fact::HintBytes { of: target, bytes: self.bytes_by_target.get(&target).map_or(0, |bytes| *bytes as u64) }
    }

    /// Releases the quota of delivered hints. The new count is persisted with the next hint.
    pub(super) fn release(&mut self, target: HintTarget, bytes: usize) {
        let Some(used) = self.bytes_by_target.get_mut(&target) else { return };
        let bytes = bytes.min(*used);
        *used -= bytes;
        self.total_bytes -= bytes;
        *self.bytes_by_replica.get_mut(&target.replica).expect("a replica with a backlog has a per-replica total") -=
            bytes;
    }

    /// Releases a partition's whole backlog for a replica, and appends the steps that persist the change. `is_last`
    /// means that the replica has no other backlog. Fallback records that stay for another replica are charged to
    /// `successor`.
    pub(super) fn release_partition(
        &mut self,
        target: HintTarget,
        successor: Option<HintTarget>,
        is_last: bool,
        steps: &mut Vec<Step>,
    ) {
        if let Some(&bytes) = self.bytes_by_target.get(&target) {
            steps.push(Step::Delete { row: self.usage_fact(target).row() });
            self.release(target, bytes);
            self.bytes_by_target.remove(&target);
            if let Some(successor) = successor {
                self.add_bytes(successor, bytes);
                steps.push(Step::Fact(Box::new(self.usage_fact(successor))));
            }
        }
        if is_last {
            self.bytes_by_replica.remove(&target.replica);
            let since = self.backlog_since.remove(&target.replica);
            steps.extend(
                since.map(|since| Step::Delete { row: Fact::HintsSince { replica: target.replica, since }.row() }),
            );
        }
    }
}
