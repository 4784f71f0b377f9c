//! Later writes win: once a write of an `lww` key has been acknowledged, no read returns one that had been acknowledged
//! before it began. That needs quorums that meet, but no clock.
//!
//! It judges by real time and by values, never by versions. Values repeat, so a read is wrong only if every write that
//! could have given its result is overwritten in this sense.

use crate::digest::value_hash;
use crate::history::{Ending, OpRecord};
use crate::keys::Keys;
use crate::oracle::property::{PendingViolation, Property, fail_check};
use crate::oracle::{Oracles, ViolationSink};
use quorate_core::types::keyspace::{Need, Regional};
use quorate_traces::OpKind;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::oracle) struct LaterWriteOracle {
    keys: BTreeMap<usize, KeyHistory>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct KeyHistory {
    /// The writes that have not failed, by operation.
    writes: BTreeMap<u32, Write>,
    /// Whether a value may vanish without a delete.
    may_expire: bool,
    /// Whether the key has moved off a member that may still acknowledge a write alone.
    has_former_replica: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Write {
    /// The hash of the value, or `None` for a delete.
    value: Option<u64>,
    began: u64,
    acknowledged: Option<Acknowledgement>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Acknowledgement {
    at: u64,
    quorum: Quorum,
    /// False if the client has sent it several times. Another attempt may then still be running.
    is_only_attempt: bool,
}

/// The replicas that a request has waited for.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Quorum {
    Any(u8),
    /// A majority in the coordinator's region, or with `None` in each.
    Regional(Option<u32>),
}

impl Quorum {
    fn meets(self, other: Self, replicas: u8) -> bool {
        match (self, other) {
            (Self::Any(one), Self::Any(other)) => one + other > replicas,
            (Self::Regional(one), Self::Regional(other)) => one.zip(other).is_none_or(|(one, other)| one == other),
            (Self::Any(count), Self::Regional(_)) | (Self::Regional(_), Self::Any(count)) => count >= replicas,
        }
    }
}

impl LaterWriteOracle {
    pub(in crate::oracle) fn on_op_started(&mut self, op: u32, record: &OpRecord, has_ttl: bool) {
        let history = self.keys.entry(record.key as usize).or_default();
        history.may_expire |= has_ttl || record.what == OpKind::Expire;
        if matches!(record.what, OpKind::Put | OpKind::Delete) {
            let value = (record.what == OpKind::Put).then(|| value_hash(record.value.as_deref().unwrap_or_default()));
            history.writes.insert(op, Write { value, began: record.invoke, acknowledged: None });
        }
    }

    /// Records that `copies` replicas of a key were lost. A write that no more had to hold may be gone.
    pub(in crate::oracle) fn on_replicas_lost(&mut self, key: usize, copies: usize) {
        for write in self.keys.get_mut(&key).into_iter().flat_map(|history| history.writes.values_mut()) {
            write.acknowledged.take_if(|it| !matches!(it.quorum, Quorum::Any(count) if usize::from(count) > copies));
        }
    }

    /// Records that a key has moved off a member without reading it.
    pub(in crate::oracle) fn on_source_skipped(&mut self, key: usize) {
        self.on_replicas_lost(key, 1);
        self.keys.entry(key).or_default().has_former_replica = true;
    }
}

impl KeyHistory {
    /// Returns a write that a read which began at `read_at` must prefer to `earlier`.
    fn overwriter(&self, earlier: &Write, (read_at, read): (u64, Quorum), replicas: u8) -> Option<u32> {
        let earlier = earlier.acknowledged.filter(|it| it.is_only_attempt)?;
        let wins = |later: &Write| {
            later.acknowledged.is_some_and(|Acknowledgement { at, quorum, .. }| {
                let is_ordered = earlier.at < later.began && at < read_at;
                is_ordered && earlier.quorum.meets(quorum, replicas) && quorum.meets(read, replicas)
            })
        };
        self.writes.iter().rfind(|(_, later)| wins(later)).map(|(op, _)| *op)
    }
}

impl Oracles {
    /// Records or checks an operation on an `lww` key that has ended.
    pub(in crate::oracle) fn check_later_write_wins(
        &mut self,
        keys: &Keys,
        op: u32,
        record: &OpRecord,
        violations: &mut ViolationSink,
    ) {
        let key = record.key as usize;
        let state = &self.ops[op as usize];
        // A retry may have gone to another region, and a move may have changed the regions' shares.
        let is_regional = state.attempts == 1 && !self.moved.contains_key(&key) && state.lost_replicas == 0;
        let history = self.later_writes.keys.entry(key).or_default();
        let quorum = match state.need {
            _ if record.hints > 0 || state.may_read_former_replicas => None,
            Need::Replicas(1) if history.has_former_replica => None,
            Need::Replicas(count) => (usize::from(count) > state.lost_replicas).then_some(Quorum::Any(count)),
            Need::Regional(Regional::LocalOne) => None,
            Need::Regional(Regional::LocalQuorum) => {
                is_regional.then(|| Quorum::Regional(Some(self.regions.region_of(state.via))))
            }
            Need::Regional(Regional::EachQuorum) => is_regional.then_some(Quorum::Regional(None)),
        };

        let (Ending::Ok, Some(quorum), Some(at)) = (record.ending, quorum, record.ret) else {
            if record.ending == Ending::Failed {
                history.writes.remove(&op);
            }
            return;
        };
        if let Some(write) = history.writes.get_mut(&op) {
            write.acknowledged = Some(Acknowledgement { at, quorum, is_only_attempt: state.attempts == 1 });
        }
        let value = record.value.as_deref().map(value_hash);
        if record.what != OpKind::Get || value.is_none() && history.may_expire || state.lost_replicas > 0 {
            return;
        }

        violations.checked.insert(Property::LaterWriteWins);
        let replicas = keys[key].replication_factor();
        let sources = history.writes.iter().rev().filter(|(_, write)| write.value == value);
        let overwritten: Option<Vec<(u32, u32)>> = sources
            .map(|(op, write)| Some((*op, history.overwriter(write, (record.invoke, quorum), replicas)?)))
            .collect();
        // Without any source, the read is for other oracles to judge.
        let Some(&(earlier, later)) = overwritten.as_ref().and_then(|pairs| pairs.first()) else { return };
        let message = format!(
            "a read returned what op {} wrote, although op {} began after that was acknowledged, and ended before the read",
            self.number_of(earlier),
            self.number_of(later)
        );
        let result = fail_check(Property::LaterWriteWins, message);
        violations.record(key, op, result.map_err(|found| PendingViolation { other: Some(later), ..found }));
    }
}
