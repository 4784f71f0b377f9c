//! Record oracle: everything in a stored record comes from a client's write, and each removal has a reason.
//!
//! It compares each row before and after a batch, so it trusts neither the node's requests nor the store's merge. A
//! value may go only if a write replaces it, its TTL has passed, or its replica is no longer in sync. A tombstone may
//! also be purged, which `purges.rs` checks.

use super::topics::{Topics, WRITE};
use super::{Check, Subscriber, is_in_sync};
use crate::digest::value_hash;
use crate::oracle::OpState;
use crate::oracle::observation::RecordChange;
use crate::oracle::outcomes::clocks::ClockOracle;
use crate::oracle::outcomes::purges::PurgeOracle;
use crate::oracle::outcomes::replies::ResponseOracle;
use crate::oracle::outcomes::siblings::SiblingOracle;
use crate::oracle::outcomes::ttl::TtlOracle;
use crate::oracle::property::Property::{EndsOnTime, NoInventedValue, NothingVanishes, TtlChange};
use crate::table::Table;
use bytes::Bytes;
use quorate_core::io::storage_op::Step;
use quorate_core::types::row::{Row, RowKind, RowRange};
use quorate_core::types::time::Duration;
use quorate_core::types::version::{Content, Expiry, Hlc, Record, Sibling, Summary, Version, VersionedValue};
use quorate_traces::{OpKind, Ttl};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::oracle) struct RecordOracle {
    /// The operation that each version of each key was assigned to.
    writes: BTreeMap<(usize, Version), u32>,
    /// The TTL changes of each key that have not failed, by operation. `None` removes the TTL.
    ttl_changes: BTreeMap<usize, BTreeMap<u32, Option<Duration>>>,
    /// For each key, the siblings that a disk has held and none has replaced yet, with their operations.
    siblings: BTreeMap<usize, BTreeMap<Version, (u32, Sibling)>>,
    /// The latest time up to which any node has removed expired values.
    expired_up_to: Hlc,
    /// For each key, the latest wall-clock time of a read. A read hides expired siblings, but its context covers them.
    read_up_to: BTreeMap<usize, Hlc>,
}

/// What the other oracles know about the clients' operations.
pub(super) struct History<'a> {
    /// Whether the oracles follow the operations at all.
    pub(super) has_operations: bool,
    pub(super) ops: &'a Table<OpState>,
    pub(super) answers: &'a ResponseOracle,
    pub(super) siblings: &'a SiblingOracle,
    pub(super) ttl: &'a TtlOracle,
    pub(super) purges: &'a PurgeOracle,
}

impl Subscriber for RecordOracle {
    const TOPICS: Topics = WRITE;
}

impl RecordOracle {
    pub(in crate::oracle) fn on_version_assigned(&mut self, key: usize, version: Version, op: u32) {
        self.writes.insert((key, version), op);
    }

    pub(in crate::oracle) fn on_ttl_change_started(&mut self, key: usize, op: u32, ttl: Option<Ttl>) {
        let span = if let Some(Ttl::For(micros)) = ttl { Some(Duration::from_micros(micros)) } else { None };
        self.ttl_changes.entry(key).or_default().insert(op, span);
    }

    pub(in crate::oracle) fn on_ttl_change_failed(&mut self, key: usize, op: u32) {
        self.ttl_changes.entry(key).or_default().remove(&op);
    }

    /// Returns the operation that a version was assigned to.
    pub(in crate::oracle) fn op_of(&self, key: usize, version: Version) -> Option<u32> {
        self.writes.get(&(key, version)).copied()
    }

    pub(in crate::oracle) fn on_read(&mut self, key: usize, wall_clock: Hlc) {
        self.read_up_to.insert(key, wall_clock);
    }

    /// Checks the requests of expiry and cleanup, whether or not they find anything to remove.
    pub(super) fn on_step(&mut self, check: &Check<'_>, clocks: &ClockOracle) {
        for step in check.storage_steps() {
            match *step {
                Step::Expire { by, .. } => {
                    let cutoff = Hlc::of_wall_clock(check.view.now.wall).earlier_by(check.view.config.clock_drift_max);
                    check.require(EndsOnTime, None, by <= cutoff && clocks.may_be_trusted(check.view.index), || {
                        format!("removes the values that expire by {by:?}, which a correct clock may not have reached")
                    });
                    self.expired_up_to = self.expired_up_to.max(by);
                }
                Step::DeleteRange { range: RowRange { kind: RowKind::Data, group, partition }, .. } => {
                    let replicas = check.cluster.replicas(group, partition);
                    // A chain member drops its rows before it joins again.
                    let is_joining = check.cluster.is_chain(group) && !is_in_sync(replicas, check.id);
                    check.require(NothingVanishes, None, is_joining || replicas.replica_on(check.id).is_none(), || {
                        format!("deletes partition {partition} of group {group}, of which it is a replica")
                    });
                }
                _ => {}
            }
        }
    }

    pub(super) fn on_change(&mut self, check: &Check<'_>, change: &RecordChange, history: &History<'_>) {
        let (row, key) = (&change.row, check.keys.index_of(&change.row.key));
        let after = change.after.as_ref().map_or(Summary::ABSENT, Record::summary);
        if let Some(before) = change.before.as_ref().filter(|_| row.range.kind == RowKind::Data) {
            let before = before.summary();
            let is_justified = after.covers(&before)
                || history.purges.restore_summary(key, &after).covers(&before)
                || !is_in_sync(check.cluster.replicas(row.range.group, row.range.partition), check.id);
            check.require(NothingVanishes, key, is_justified, || {
                format!("is an in-sync replica, but has replaced version {before} with {:?}", change.after)
            });
        }
        let Some(record) = &change.after else { return };
        check_expiry_index(check, row, key, record);
        // The chain log oracle checks the updates of chains.
        if check.cluster.is_chain(row.range.group) || !history.has_operations {
            return;
        }
        let Some(op) = self.writer(check, key, after.newest()) else { return };
        match record {
            Record::Stamped(stored) => self.check_single_value(check, (key, op), stored, history),
            Record::Siblings(stored) => self.check_siblings(check, key, stored.values(), &after, history),
        }
    }

    fn writer(&self, check: &Check<'_>, key: usize, version: Version) -> Option<u32> {
        let op = self.op_of(key, version);
        check.require(NoInventedValue, key, op.is_some(), || format!("stores version {version}, which no write has"));
        op
    }

    fn check_single_value(
        &self,
        check: &Check<'_>,
        (key, op): (usize, u32),
        stored: &VersionedValue,
        history: &History<'_>,
    ) {
        let (version, expires_at) = (stored.version, stored.expiry.as_ref().and_then(|expiry| expiry.ends));
        match &stored.content {
            Content::Value(value) => {
                self.check_value(check, (key, op), (version, value), history);
                match stored.expiry.as_deref().filter(|expiry| expiry.said != version.hlc) {
                    Some(changed) if self.ttl_changes.contains_key(&key) => {
                        self.check_ttl_change(check, (key, op), changed, history)
                    }
                    Some(_) | None => check_deadline(check, (key, op), (version, expires_at), history),
                }
            }
            Content::Tombstone => {
                let is_justified =
                    history.ops[op as usize].what == Some(OpKind::Delete) || self.has_expired(expires_at);
                check.require(NothingVanishes, key, is_justified, || {
                    format!("has removed the value of version {version}, which has not expired")
                });
            }
        }
    }

    fn check_siblings(
        &mut self,
        check: &Check<'_>,
        key: usize,
        stored: &[Sibling],
        context: &Summary,
        history: &History<'_>,
    ) {
        let mut known = self.siblings.remove(&key).unwrap_or_default();
        for sibling in stored {
            if known.get(&sibling.version).is_none_or(|(_, known)| known != sibling)
                && let Some(op) = self.writer(check, key, sibling.version)
            {
                self.check_value(check, (key, op), (sibling.version, &sibling.value), history);
                check_deadline(check, (key, op), (sibling.version, sibling.ends), history);
                known.insert(sibling.version, (op, sibling.clone()));
            }
        }
        // A context that covers a sibling removes it from every replica, even if this one never held it.
        known.retain(|&version, (op, sibling)| {
            if stored.iter().any(|kept| kept.version == version) || !context.covers(&Summary::of_event(version)) {
                return true;
            }
            // A read of a value that was written twice does not show which write the client saw.
            let is_repeated = || history.siblings.put_of_value(key as u32, &sibling.value) != Some(*op);
            let was_hidden = sibling.ends.zip(self.read_up_to.get(&key)).is_some_and(|(expiry, read)| expiry <= *read);
            let is_justified =
                self.has_expired(sibling.ends) || was_hidden || history.siblings.is_superseded(*op) || is_repeated();
            check.require(NothingVanishes, key, is_justified, || {
                format!("has removed the sibling {version}, which no write has seen and which has not expired")
            });
            false
        });
        self.siblings.insert(key, known);
    }

    fn check_value(
        &self,
        check: &Check<'_>,
        (key, op): (usize, u32),
        (version, value): (Version, &Bytes),
        history: &History<'_>,
    ) {
        let OpState { what, number, value: written, .. } = history.ops[op as usize];
        let is_written = match what {
            // A sibling gets a new TTL by being written again.
            Some(OpKind::Expire) => history.siblings.put_of_value(key as u32, value).is_some(),
            _ => written == Some(value_hash(value)),
        };
        check.require(NoInventedValue, key, is_written, || {
            format!("stores a value under version {version} that op {number} did not write")
        });
    }

    /// Checks that the expiry of a value is that of a TTL change which has not failed, or of a retry of its write.
    fn check_ttl_change(&self, check: &Check<'_>, (key, op): (usize, u32), stored: &Expiry, history: &History<'_>) {
        // A change that follows one from a clock which is ahead takes the successor of that one's timestamp.
        let is_requested = |span: &Option<Duration>| match span.zip(stored.ends) {
            Some((span, ends)) => ends <= stored.said.later_by(span),
            None => span.is_none() && stored.ends.is_none(),
        };
        let is_own = history.ops[op as usize].ttl.is_some() && stored.ends.is_some();
        check.require(TtlChange, key, is_own || self.ttl_changes[&key].values().any(is_requested), || {
            format!("stores {stored:?}, which no client has asked for, or whose request has failed")
        });
    }

    fn has_expired(&self, expires_at: Option<Hlc>) -> bool {
        expires_at.is_some_and(|expires_at| expires_at <= self.expired_up_to)
    }
}

/// Checks that a value expires when its write has asked for it.
fn check_deadline(
    check: &Check<'_>,
    (key, op): (usize, u32),
    (version, expires_at): (Version, Option<Hlc>),
    history: &History<'_>,
) {
    let OpState { what, number, attempts, ttl, .. } = history.ops[op as usize];
    // The TTL of a retry counts from its own attempt.
    let is_only_attempt = attempts == 1 && history.answers.versions_of(op).eq([version]);
    let is_requested = match ttl {
        None => expires_at.is_none(),
        Some(_) if is_only_attempt && what == Some(OpKind::Put) => history.ttl.is_requested(op, expires_at),
        Some(Ttl::For(_)) => expires_at.is_some(),
        Some(Ttl::AsBefore) => true,
    };
    if ttl.is_some() || expires_at.is_some() {
        check.require(EndsOnTime, key, is_requested, || {
            format!("stores version {version} with the expiry time {expires_at:?}, which op {number} did not ask for")
        });
    }
}

/// Checks that the expiry index has an entry for a value with a TTL. Its row name is the time, then the key.
fn check_expiry_index(check: &Check<'_>, row: &Row, key: usize, record: &Record) {
    let is_indexed = row.range.kind == RowKind::Data && !check.view.has_lost_rows;
    if let Some(expires_at) = record.earliest_expiry().filter(|_| is_indexed) {
        let name = [&expires_at.as_ticks().to_be_bytes()[..], &row.key].concat();
        let entry = RowRange { kind: RowKind::Expiry, ..row.range }.row(name.into());
        check.require(EndsOnTime, key, check.view.tree.value(&entry).is_some(), || {
            format!("stores a value that expires at {expires_at:?}, but its expiry index does not list it")
        });
    }
}
