//! Chain log oracle: linearizability and TTLs of chain keys, checked against the order of the committed updates.
//!
//! The history checker cannot explain a value that expires or is computed by the head. This oracle takes the chain's
//! log as the linearization instead, and verifies it. It notes each update as its head writes it, with that head's wall
//! clock, and replays it on a model (chain_model.rs) when a tail commits it:
//!
//! - A client's update must be what the model computes from the key's previous committed state.
//! - Any other update is an expiry. It must delete a value whose deadline the head's clock has reached, by the drift
//!   bound if another node set it. So no value expires early while the clocks are within that bound.
//! - A transaction that watches a missing key is not applied after any later write, even if that has been purged.
//! - A key's sequence numbers, which are its fencing tokens, only rise.
//! - A response must match a committed state that is at least as new as any that was reported before the request began.
//! - With accurate clocks, no request sees a value later than twice the drift bound after its deadline. A head that
//!   has just started and has not compared its clock with a majority is exempt, because it may expire nothing.
//!
//! The oracle runs only in plans with TTLs on chains or with workload steps, and only until a disk has lied.

use super::chain_model::{ChainRequest, Head, KeyModel};
use crate::oracle::property::{CheckResult, Property, describe_versions, fail_check, node_id_at};
use crate::table::Table;
use bytes::Bytes;
use quorate_core::cluster::ClusterState;
use quorate_core::io::effect::{ClientResponse, Outcome};
use quorate_core::types::chain_update::Update;
use quorate_core::types::id::{GroupId, PartitionRef, RequestId};
use quorate_core::types::time::Duration;
use quorate_core::types::version::{Content, Hlc, Record, Version, VersionedValue};
use quorate_traces::{ClockPlan, FaultKind, Plan};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ChainLogOracle {
    drift_max: Duration,
    value_bytes_max: usize,
    has_accurate_clocks: bool,
    /// The nodes whose running process has announced that it trusts its wall clock.
    trusting: BTreeSet<usize>,
    requests: BTreeMap<u32, RequestState>,
    ops_by_request_id: BTreeMap<RequestId, u32>,
    /// The updates that heads have written, committed or not. Any of those with one version may be the one that commits.
    sequenced: BTreeMap<(PartitionRef, Version), Vec<Sequenced>>,
    /// The last committed position of each chain.
    committed: BTreeMap<PartitionRef, u64>,
    /// The position after which the chains of a group start, unless it is zero.
    initial_sequences: BTreeMap<GroupId, u64>,
    keys: Table<KeyLog>,
    /// The last time at which an expiry was written or committed.
    last_expiry_at: Option<u64>,
}

/// An update as its head wrote it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Sequenced {
    pub(crate) key: usize,
    pub(crate) update: Update,
    pub(crate) head: Head,
    pub(crate) generation: u32,
    /// Whether a majority may have agreed with the head's wall clock, and (`claims_trust`) whether the head said so.
    may_be_trusted: bool,
    claims_trust: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct RequestState {
    key: usize,
    request: ChainRequest,
    /// The correct wall-clock time at the start of the operation.
    started_at: Hlc,
    /// The oldest state that the operation may see, as an index into [`KeyLog::states`].
    floor: usize,
    /// The committed updates of the operation: the index of the state that each saw, and whether it wrote the next.
    evaluations: Vec<(usize, bool)>,
    has_failed: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct KeyLog {
    /// Every committed state in order, starting with the absent one.
    states: Vec<(Version, KeyModel)>,
    /// The index of the newest state that a client was told about.
    reported: usize,
    /// Deletions up to this position may read as if the key had never been written.
    gc_floor: Hlc,
}

impl Sequenced {
    pub(crate) fn new(key: usize, update: Update, head: Head, generation: u32) -> Self {
        Self { key, update, head, generation, may_be_trusted: false, claims_trust: false }
    }
}

impl ChainLogOracle {
    pub(in crate::oracle) fn new(plan: &Plan, keys: usize) -> Self {
        let timeouts = &plan.shape.timeouts;
        // Two clocks agree if they are within a quarter of the drift bound.
        let is_close = |clock: &ClockPlan| {
            clock.drift_ppm == 0 && clock.skew.unsigned_abs().saturating_add(clock.tick) <= timeouts.drift_max / 8
        };
        let clock_faults = [FaultKind::ClockStep, FaultKind::ClockFreeze, FaultKind::ClockDrift, FaultKind::Suspend];
        Self {
            drift_max: Duration::from_micros(timeouts.drift_max),
            value_bytes_max: timeouts.value_bytes_max as usize,
            has_accurate_clocks: plan.shape.clocks.iter().all(is_close)
                && plan.faults.iter().all(|record| !clock_faults.contains(&record.fault.kind())),
            trusting: BTreeSet::new(),
            requests: BTreeMap::new(),
            ops_by_request_id: BTreeMap::new(),
            sequenced: BTreeMap::new(),
            committed: BTreeMap::new(),
            initial_sequences: BTreeMap::new(),
            keys: Table::filled(
                KeyLog { states: vec![(Version::ABSENT, KeyModel::default())], reported: 0, gc_floor: Hlc::ZERO },
                keys,
            ),
            last_expiry_at: None,
        }
    }

    /// Returns the last committed position of a chain.
    pub(crate) fn committed(&self, chain: PartitionRef) -> u64 {
        self.committed.get(&chain).or(self.initial_sequences.get(&chain.group)).copied().unwrap_or(0)
    }

    /// Returns whether `key` has a value whose deadline is at or before `time`.
    pub(crate) fn is_due(&self, key: usize, time: Hlc) -> bool {
        self.keys[key].newest().1.expires_at().is_some_and(|deadline| deadline <= time)
    }

    /// Returns whether sweeps must be punctual. A timer that was set under a wrong wall clock may fire much too late.
    pub(crate) fn has_accurate_clocks(&self) -> bool {
        self.has_accurate_clocks
    }

    pub(crate) fn has_expired_since(&self, at: u64) -> bool {
        self.last_expiry_at >= Some(at)
    }

    /// Returns the index of the oldest state of `key` that a request may see if it starts now.
    pub(in crate::oracle) fn floor(&self, key: usize) -> usize {
        self.keys[key].reported
    }

    /// Returns the number of committed states of `key`.
    pub(crate) fn state_count(&self, key: usize) -> usize {
        self.keys[key].states.len()
    }

    /// Returns the committed states of `key` from index `floor` on.
    pub(in crate::oracle) fn states_from(&self, key: usize, floor: usize) -> &[(Version, KeyModel)] {
        &self.keys[key].states[floor..]
    }

    pub(in crate::oracle) fn on_config_applied(&mut self, cluster: &ClusterState) {
        let sequences = cluster.groups().map(|(group, _)| (group, cluster.initial_sequence(group)));
        self.initial_sequences.extend(sequences.filter(|(_, sequence)| *sequence > 0));
    }

    pub(in crate::oracle) fn on_gc_floor(&mut self, key: usize, floor: Hlc) {
        if floor > self.keys[key].gc_floor {
            self.keys[key].gc_floor = floor;
        }
    }

    pub(in crate::oracle) fn on_trust_changed(&mut self, node: usize, is_trusted: bool) {
        if is_trusted {
            self.trusting.insert(node);
        } else {
            self.trusting.remove(&node);
        }
    }

    pub(in crate::oracle) fn on_op_started(&mut self, op: u32, key: usize, request: ChainRequest, started_at: Hlc) {
        let floor = self.floor(key);
        let state = RequestState { key, request, started_at, floor, evaluations: Vec::new(), has_failed: false };
        self.requests.insert(op, state);
    }

    /// Records the ID under which a coordinator runs a call of `op`.
    pub(in crate::oracle) fn on_accepted(&mut self, op: u32, request_id: RequestId) {
        self.ops_by_request_id.insert(request_id, op);
    }

    /// Records an update that its head is writing. `is_current` says whether the node is the head in that epoch.
    pub(in crate::oracle) fn on_sequenced(
        &mut self,
        chain: PartitionRef,
        new: Sequenced,
        is_current: bool,
        may_be_trusted: bool,
        at: u64,
    ) {
        let id = (chain, new.update.version);
        // A failed write is repeated later. A head gives a version to a second update only after a restart, or after its
        // full disk has rejected the first.
        let is_repeated = |known: &Sequenced| known.generation == new.generation && known.update == new.update;
        if self.sequenced.get(&id).is_some_and(|known| known.last().is_some_and(is_repeated) || !is_current) {
            return;
        }
        if !self.ops_by_request_id.contains_key(&new.update.request_id) {
            self.last_expiry_at = Some(at);
        }
        let claims_trust = self.trusting.contains(&new.head.node);
        self.sequenced.entry(id).or_default().push(Sequenced { may_be_trusted, claims_trust, ..new });
    }

    /// Checks the next committed update of a chain, given the one that the tail holds at that position. Returns
    /// its key and operation too.
    pub(in crate::oracle) fn on_committed(
        &mut self,
        chain: PartitionRef,
        held: Option<&Update>,
        at: u64,
    ) -> (CheckResult, Option<usize>, Option<u32>) {
        let position = self.committed(chain) + 1;
        self.committed.insert(chain, position);
        let find = |held: &Update| {
            self.sequenced.get(&(chain, held.version))?.iter().rfind(|sequenced| sequenced.update == *held)
        };
        let Some(sequenced) = held.and_then(find).cloned() else {
            let message = format!("chain update {position} is committed, but the tail holds none that a head wrote");
            return (fail_check(Property::DurableAck, message), None, None);
        };
        let op = self.ops_by_request_id.get(&sequenced.update.request_id).copied();
        let previous = self.keys[sequenced.key].newest().0;
        if previous.hlc >= sequenced.update.version.hlc {
            let message = format!("chain update {position} follows {} of the same key", describe_versions(previous));
            return (fail_check(Property::ChainModel, message), Some(sequenced.key), op);
        }
        let result = match op {
            Some(op) => self.apply_request(op, &sequenced),
            None => {
                self.last_expiry_at = Some(at);
                self.apply_expiry(&sequenced)
            }
        };
        (result, Some(sequenced.key), op)
    }

    fn apply_expiry(&mut self, Sequenced { key, update, head, may_be_trusted, .. }: &Sequenced) -> CheckResult {
        let (version, state) = self.keys[*key].newest().clone();
        let (name, version) = (node_id_at(head.node), describe_versions(version));
        if !update.record().is_some_and(|record| record.is_deleted()) {
            return fail_check(Property::OneEffect, format!("{name} ordered an update that no client requested"));
        }
        let Some(deadline) = state.deadline else {
            return fail_check(Property::ChainExpiry, format!("{name} expired {version}, which has no TTL"));
        };
        let due = if deadline.setter == head.node { deadline.at } else { deadline.at.later_by(self.drift_max) };
        if head.wall_clock < due {
            let (early, setter) = (due.since(head.wall_clock).as_micros(), node_id_at(deadline.setter));
            let message = format!("{name} expired {version} {early} µs too early for a deadline that {setter} set");
            return fail_check(Property::ChainExpiry, message);
        }
        self.keys[*key].states.push((update.version, KeyModel::default()));
        check_trust(*may_be_trusted, "expired a value", head)
    }

    fn apply_request(&mut self, op: u32, sequenced: &Sequenced) -> CheckResult {
        let Sequenced { key, update, head, .. } = sequenced;
        let (seen, (version, before)) = (self.keys[*key].states.len() - 1, self.keys[*key].newest().clone());
        let is_late = sequenced.claims_trust && self.is_long_overdue(&before, head.wall_clock);
        let state = self.requests.get_mut(&op).expect("a request is accepted only after its operation has started");
        let (name, seen_version) = (node_id_at(head.node), describe_versions(version));
        if is_late && !state.request.is_blind() {
            let message = format!("{name} evaluated a request on {seen_version}, long after its deadline");
            return fail_check(Property::ChainDeadlines, message);
        }
        let evaluate = |version| state.request.evaluate(version, &before, *head, self.value_bytes_max);
        let mut expected = evaluate(version);
        if self.keys[*key].is_collected(seen) && expected.is_some() != update.record().is_some() {
            expected = match (state.request.missing_at, update.is_met) {
                (None, _) => evaluate(Version::ABSENT),
                (Some(states), true) if states == seen + 1 => state.request.watched.and_then(evaluate),
                (Some(_), true) => {
                    let message = format!("{name} applied a transaction although {seen_version} followed its watch");
                    return fail_check(Property::ChainModel, message);
                }
                // The purge of another key may fail the watch.
                (Some(_), false) => None,
            };
        }
        let (written, wanted) = (update.record().as_ref().map(content_of), expected.as_ref().map(KeyModel::content));
        if written != wanted {
            let has_same_value = written.as_ref().map(|(value, _)| value) == wanted.as_ref().map(|(value, _)| value);
            let property = if has_same_value { Property::ChainDeadlines } else { Property::ChainModel };
            let [written, wanted] = [written, wanted].map(|content| content.map_or("nothing".into(), describe_content));
            return fail_check(property, format!("{name} wrote {written} after {seen_version}, instead of {wanted}"));
        }
        let has_written = state.evaluations.iter().any(|(_, has_written)| *has_written);
        state.evaluations.push((seen, expected.is_some()));
        let Some(after) = expected else { return Ok(()) };
        if state.has_failed {
            return fail_check(Property::NoInventedValue, "a write took effect after it was reported as failed");
        }
        if has_written && state.request.has_id {
            return fail_check(Property::OneEffect, "a write with a request ID took effect twice");
        }
        let is_deadline_new = after.deadline.is_some() && after.deadline != before.deadline;
        self.keys[*key].states.push((update.version, after));
        check_trust(sequenced.may_be_trusted || !is_deadline_new, "set a deadline", head)
    }

    fn is_long_overdue(&self, state: &KeyModel, now: Hlc) -> bool {
        let limit = |deadline: Hlc| deadline.later_by(self.drift_max + self.drift_max);
        self.has_accurate_clocks && state.expires_at().is_some_and(|deadline| limit(deadline) < now)
    }

    /// Checks a node's response to a call of `op`.
    pub(in crate::oracle) fn check_response(&mut self, op: u32, response: &ClientResponse) -> CheckResult {
        let state = &self.requests[&op];
        let (key, log) = (state.key, &self.keys[state.key]);
        let evaluation = |has_written: bool| state.evaluations.iter().filter(move |(_, wrote)| *wrote == has_written);
        let seen = match &response.outcome {
            Outcome::Page(_) => unreachable!("scans have their own calls"),
            Outcome::Values(values) => self.check_read(state, response, values.iter().next())?,
            Outcome::Missing if state.request.steps.is_empty() => self.check_read(state, response, None)?,
            Outcome::Stored | Outcome::Changed { .. } | Outcome::Evaluated { is_applied: true, .. } => {
                let own = evaluation(true).map(|(seen, _)| seen + 1).find(|at| log.states[*at].0 == response.version);
                let Some(written) = own else {
                    let version = describe_versions(response.version);
                    let message = format!("a write was acknowledged with {version}, which it has not committed");
                    return fail_check(Property::ChainModel, message);
                };
                written
            }
            Outcome::Missing | Outcome::Unmet { .. } | Outcome::Evaluated { is_applied: false, .. } => {
                let Some((seen, _)) = evaluation(false).next() else {
                    let message = "a condition was reported as unmet, but no such evaluation has committed";
                    return fail_check(Property::ChainModel, message);
                };
                *seen
            }
            Outcome::Unknown | Outcome::Unavailable(_) | Outcome::Overloaded { .. } | Outcome::Refused(_) => {
                return Ok(());
            }
        };
        self.keys[key].reported = seen.max(self.keys[key].reported);
        Ok(())
    }

    /// Checks a read's result, and returns the index of the state that it saw.
    fn check_read(
        &self,
        state: &RequestState,
        response: &ClientResponse,
        value: Option<&Bytes>,
    ) -> Result<usize, crate::oracle::PendingViolation> {
        let states = &self.keys[state.key].states;
        let is_collected = |index: &usize| response.version.is_absent() && self.keys[state.key].is_collected(*index);
        let by_version = || states.iter().rposition(|(version, _)| *version == response.version);
        let index = (state.floor..states.len()).find(is_collected).or_else(by_version);
        let (property, problem) = match index.map(|index| (index, &states[index].1)) {
            None => (Property::ChainModel, "which is not committed".to_owned()),
            Some((index, _)) if index < state.floor => {
                let newer = describe_versions(states[state.floor].0);
                (Property::ChainModel, format!("although {newer} was acknowledged or read before it began"))
            }
            Some((_, held)) if held.value.as_ref() != value => {
                (Property::ChainModel, format!("but not its content, {}", describe_content(held.content())))
            }
            Some((_, held)) if held.deadline.is_some() != response.ttl.is_some() => {
                let (ttl, content) = (response.ttl, describe_content(held.content()));
                (Property::ChainDeadlines, format!("with the TTL {ttl:?}, but it is {content}"))
            }
            // A read that went to the head was checked there.
            Some((_, held)) if state.evaluations.is_empty() && self.is_long_overdue(held, state.started_at) => {
                (Property::ChainDeadlines, "although it began long after the deadline".to_owned())
            }
            Some((index, _)) => return Ok(index),
        };
        let message = format!("a read returned {}, {problem}", describe_versions(response.version));
        fail_check(property, message).map(|()| state.floor)
    }

    /// Checks the end of an operation. `before` is the key's earlier value, if the client was shown it.
    pub(in crate::oracle) fn on_op_ended(
        &mut self,
        op: u32,
        has_failed: bool,
        before: Option<&Option<Bytes>>,
    ) -> CheckResult {
        let state = self.requests.get_mut(&op).expect("an operation ends only after it has started");
        state.has_failed = has_failed;
        if has_failed && state.evaluations.iter().any(|(_, has_written)| *has_written) {
            return fail_check(Property::NoInventedValue, "a write was reported as failed after it took effect");
        }
        let states = &self.keys[state.key].states;
        let was_seen = |before: &Option<Bytes>| state.evaluations.iter().any(|(at, _)| states[*at].1.value == *before);
        match before.is_none_or(was_seen) {
            true => Ok(()),
            false => fail_check(Property::ChainModel, "a write reported a previous value that it did not find"),
        }
    }

    /// Checks a record that a joining member stores.
    pub(in crate::oracle) fn check_copy(&self, node: usize, key: usize, record: &Record) -> CheckResult {
        let (version, copy) = (record.summary().newest(), content_of(record));
        let original = self.keys[key].states.iter().rfind(|(committed, _)| *committed == version);
        let (property, original) = match original.map(|(_, state)| state.content()) {
            Some(original) if original == copy => return Ok(()),
            Some(original) if original.0 == copy.0 => (Property::ChainDeadlines, describe_content(original)),
            Some(original) => (Property::WholeCopies, describe_content(original)),
            None => (Property::WholeCopies, "not committed".to_owned()),
        };
        let (name, version, copy) = (node_id_at(node), describe_versions(version), describe_content(copy));
        fail_check(property, format!("{name} copied {version} as {copy}, but it is {original}"))
    }
}

impl KeyLog {
    fn is_collected(&self, index: usize) -> bool {
        let (version, state) = &self.states[index];
        state.value.is_none() && version.hlc <= self.gc_floor
    }

    fn newest(&self) -> &(Version, KeyModel) {
        self.states.last().expect("the list starts with the absent state")
    }
}

impl KeyModel {
    fn content(&self) -> (Option<Bytes>, Option<Hlc>) {
        (self.value.clone(), self.expires_at())
    }
}

fn check_trust(may_be_trusted: bool, action: &str, head: &Head) -> CheckResult {
    if may_be_trusted {
        return Ok(());
    }
    let name = node_id_at(head.node);
    fail_check(Property::TrustedStamps, format!("{name} {action} by a wall clock that was never close to a majority's"))
}

fn content_of(record: &Record) -> (Option<Bytes>, Option<Hlc>) {
    match record {
        Record::Stamped(VersionedValue { content: Content::Value(value), .. }) => {
            (Some(value.clone()), record.earliest_expiry())
        }
        Record::Stamped(_) | Record::Siblings(_) => (None, None),
    }
}

fn describe_content((value, deadline): (Option<Bytes>, Option<Hlc>)) -> String {
    let content = value.map_or(Content::Tombstone, Content::Value);
    deadline.map_or(format!("{content:?}"), |deadline| format!("{content:?} until {deadline:?}"))
}
