//! Dispatches the steps of a client operation to the oracles: invocation, version assignment, response and completion.

use super::outcomes::availability::AvailabilityOracle;
use super::outcomes::dots::DotOracle;
use super::outcomes::monotonic::MonotonicReadOracle;
use super::outcomes::regions::RegionOracle;
use super::outcomes::ttl::TtlOracle;
use super::property::{CheckResult, Excusable, PendingViolation, Property, fail_check, node_id_at};
use super::{OpState, Oracles, ViolationSink};
use crate::digest::value_hash;
use crate::exemption::Exemption;
use crate::history::{Ending, OpRecord};
use crate::keys::Keys;
use quorate_core::cluster::{ClusterState, PartitionConfig, ReplicaSlot};
use quorate_core::io::effect::{ClientResponse, Outcome, PhaseKind, RequestRefusal, Unavailable};
use quorate_core::types::id::NodeId;
use quorate_core::types::id::PartitionRef;
use quorate_core::types::keyspace::{Need, Regional, Versions};
use quorate_core::types::time::Duration;
use quorate_core::types::version::{Summary, Version};
use quorate_traces::OpKind;

impl Oracles {
    pub(super) fn on_op_started(&mut self, keys: &Keys, op: u32, record: &OpRecord, op_state: OpState) {
        let (key, info) = (record.key as usize, &keys[record.key as usize]);
        let value = (record.what == OpKind::Put).then(|| value_hash(record.value.as_deref().unwrap_or_default()));
        if let Some(value) = value {
            self.values.attempted(key, value);
        }
        if record.what == OpKind::Expire {
            self.steps.records.on_ttl_change_started(key, op, op_state.ttl);
        }
        if info.versions == Versions::Clock {
            self.later_writes.on_op_started(op, record, op_state.ttl.is_some());
        }
        if info.versions == Versions::Replica {
            self.siblings.on_op_started(op, record, op_state.context.is_some());
        }
        let via = record.via.0 - 1;
        let needed = match op_state.need {
            Need::Replicas(replicas) => replicas,
            // The region oracle checks the per-region quorums.
            Need::Regional(_) => 1,
        };
        let (floor, region_floor) =
            (self.monotonic.floor(key, info, needed), self.regions.floor(record.key, info, op_state.need, via));
        while self.ops.len() <= op as usize {
            self.ops.push(OpState::default());
        }
        let (number, what) = (record.op, Some(record.what));
        let bytes = match record.what {
            OpKind::Put | OpKind::Swap | OpKind::Delete => {
                info.key.bytes().len() + record.value.as_ref().map_or(0, bytes::Bytes::len)
            }
            OpKind::Get | OpKind::Expire => 0,
        };
        let bytes = bytes as u64;
        self.ops[op as usize] = OpState {
            number,
            key: record.key,
            invoke: record.invoke,
            bytes,
            value,
            what,
            needed,
            via,
            floor,
            region_floor,
            may_read_former_replicas: self.may_read_only_former_replicas(keys, key, needed),
            ..op_state
        };
        if self.must_be_linearizable(keys, record.key) {
            self.linear.on_invoked(op, record);
        }
    }

    /// Records that a coordinator has started a request.
    pub(super) fn on_request_started(&mut self, keys: &Keys, by: (usize, u64)) {
        if let Some(op) = self.answers.op_of(by.0, by.1) {
            let key = self.ops[op as usize].key as usize;
            if keys[key].is_register {
                self.quorums.on_request_started(by, key);
            }
        }
    }

    pub(super) fn on_op_ended(
        &mut self,
        keys: &Keys,
        op: u32,
        record: &OpRecord,
        seen: Option<Summary>,
        violations: &mut ViolationSink,
    ) {
        let key = record.key as usize;
        let op_state = &mut self.ops[op as usize];
        op_state.outcome = Some(record.ending);
        let (needed, floor, region_floor) = (op_state.needed, op_state.floor.clone(), op_state.region_floor.clone());
        let (need, via) = (op_state.need, op_state.via);
        let context = op_state.context.as_ref().filter(|context| !context.is_absent());
        let context = context.map_or(Summary::ABSENT, |context| keys[key].summary_of(context.newest()));
        // Skip the region checks after a retry, whose coordinator may be in another region, and for a key that has
        // moved.
        let is_regional = op_state.attempts == 1 && !self.moved.contains_key(&key);
        if keys[key].versions == Versions::Clock {
            self.check_later_write_wins(keys, op, record, violations);
        }
        match (record.ending, record.version.zip(seen)) {
            (Ending::Ok, Some((version, seen))) => {
                // A response that counts fallback replicas is not from a strict quorum, and guarantees nothing about
                // later reads.
                let is_strict = record.hints == 0 && record.what != OpKind::Expire;
                // A single value that was read stands for itself, and must not borrow the version of a later tombstone.
                let is_single_value = record.value.is_some() && keys[key].versions != Versions::Replica;
                let seen = if is_single_value { seen } else { self.purges.restore_summary(key, &seen) };
                if record.what == OpKind::Get {
                    violations.record(
                        key,
                        op,
                        self.attach_writer(key, &context, MonotonicReadOracle::check_session_read(&context, &seen)),
                    );
                    let hash = record.value.as_ref().map(|value| value_hash(value));
                    violations.record(key, op, self.values.check_read(key, version, hash));
                    let returned = if is_strict { MonotonicReadOracle::check_read(&floor, &seen) } else { Ok(()) };
                    let returned =
                        returned.excused_by(Exemption::UnawareReplica, self.ops[op as usize].may_read_former_replicas);
                    violations.record(key, op, self.attach_writer(key, &floor, returned));
                }
                if record.hints == 0
                    && record.what == OpKind::Expire
                    && is_regional
                    && keys[key].versions == Versions::Clock
                {
                    self.regions.confirmed(record.key, &keys[key], need, via, &seen);
                }
                if is_strict && is_regional {
                    let returned = if record.what == OpKind::Get {
                        RegionOracle::check_read(&region_floor, &seen)
                    } else {
                        Ok(())
                    };
                    violations.record(key, op, self.attach_writer(key, &region_floor, returned));
                    self.regions.confirmed(record.key, &keys[key], need, via, &seen);
                }
                if is_strict && (record.what != OpKind::Get || needed >= keys[key].majority()) {
                    self.record_confirmed(op, &seen);
                }
            }
            (Ending::Failed, _) => {
                let Self { answers, values, .. } = self;
                answers.versions_of(op).for_each(|version| values.failed(key, version));
                if record.what == OpKind::Expire {
                    self.steps.records.on_ttl_change_failed(key, op);
                }
            }
            (Ending::Ok | Ending::Unknown, _) => {}
        }
        if violations.found.is_empty() && self.must_be_linearizable(keys, record.key) {
            self.linear.on_completed(op, record);
        }
    }

    /// Adds to a violation the operation that wrote the newest version in `missed`.
    fn attach_writer(&self, key: usize, missed: &Summary, result: CheckResult) -> CheckResult {
        let wrote = |op: &u32| {
            let is_of_key = self.ops[*op as usize].key as usize == key;
            is_of_key && self.answers.versions_of(*op).any(|version| version == missed.newest())
        };
        result.map_err(|violation| PendingViolation { other: (0..self.ops.len() as u32).find(wrote), ..violation })
    }

    pub(super) fn on_response(
        &mut self,
        keys: &Keys,
        (node, call): (usize, usize),
        response: &ClientResponse,
        cluster: Option<&ClusterState>,
        violations: &mut ViolationSink,
    ) {
        let op = self.answers.op_of_call(call);
        violations.record(None, op, self.answers.check_reply(node, call));
        self.load.on_call_finished(call);
        let Some(op) = op else { return };
        let hints = response.hints;
        violations.record(self.ops[op as usize].key as usize, op, self.check_ttl(keys, node, op, response));
        let OpState { key, must_serve, attempts: calls, .. } = self.ops[op as usize];
        self.check_queried_value(keys, (node, op), response, violations);
        if hints > 0 && !keys[key as usize].keyspace.sloppy {
            let message =
                format!("fallback replicas acknowledged for {hints} replicas in a keyspace with strict quorums");
            violations.record(key as usize, op, fail_check(Property::DurableAck, message));
        }
        violations.record(key as usize, op, self.check_request_id(op, false, response));
        let is_wrongly_refused = match response.outcome {
            Outcome::Refused(RequestRefusal::TooManySiblings { values }) => {
                // Only a write that has been given a version can meet the sibling limit.
                values < 2 && !self.ops[op as usize].has_had_version
            }
            _ => false,
        };
        if is_wrongly_refused {
            let message = format!("a valid request ended as {:?}", response.outcome);
            violations.record(key as usize, op, fail_check(Property::Available, message));
        }
        if must_serve && calls == 1 {
            self.requests.with_deadline += 1;
            let is_unknown = response.outcome == Outcome::Unknown;
            let is_timeout =
                is_unknown || matches!(response.outcome, Outcome::Unavailable(Unavailable::TimedOut { .. }));
            let OpState { need, what, invoke, .. } = self.ops[op as usize];
            let elapsed = self.clocks.now(node).saturating_sub(invoke);
            let is_too_slow = self.available.is_too_slow(&keys[key as usize], need, what == Some(OpKind::Get), elapsed);

            let result = AvailabilityOracle::check_response(node, &response.outcome)
                .excused_by(Exemption::SessionBehind, response.outcome == Outcome::Unavailable(Unavailable::Behind))
                .excused_by(Exemption::Bootstrap, self.available.precedes_service())
                .excused_by(Exemption::HintQuota, self.available.is_over_hint_quota(op))
                .excused_by(Exemption::EvictedRetry, is_unknown && self.available.may_be_evicted(op))
                .excused_by(Exemption::SlowHardware, is_timeout && is_too_slow);
            violations.record(key as usize, op, result);
        }
        if let Outcome::Values(_) | Outcome::Missing = response.outcome {
            self.steps.records.on_read(key as usize, self.clocks.wall_clock_range(node).max);
            self.check_read_is_durable(keys, op, response, violations);
        } else if response.outcome == Outcome::Stored {
            self.on_write_acknowledged(
                keys,
                (node, op),
                response,
                cluster.expect("a node that acknowledges a write is a cluster member"),
                violations,
            );
        }
    }

    /// Checks that the last phase of a request had its quorum among the in-sync replicas of each set of the
    /// coordinator's configuration. The replicas in `regional` count only toward regional levels.
    pub(super) fn check_quorums(
        &self,
        keys: &Keys,
        op: u32,
        phase: PhaseKind,
        (config, regional): (&PartitionConfig, &[NodeId]),
        repliers: &[NodeId],
    ) -> CheckResult {
        let OpState { key, what, need, needed, .. } = self.ops[op as usize];
        let info = &keys[key as usize];
        let is_last = phase == if what == Some(OpKind::Get) { PhaseKind::Query } else { PhaseKind::Store };
        let counts =
            |slot: &ReplicaSlot| slot.counted || matches!(need, Need::Regional(_)) && regional.contains(&slot.node);
        let has_quorum = |set: &[ReplicaSlot]| {
            let replies = set.iter().filter(|slot| counts(slot) && repliers.contains(&slot.node)).count();
            match info.is_register {
                true => set.is_empty() || 2 * replies > set.len(),
                // `needed` refers to the initial replica count, and does not tell fallback replicas from others.
                false => {
                    !is_last || info.keyspace.sloppy || set.len() != info.replicas.len() || replies >= needed.into()
                }
            }
        };
        if has_quorum(&config.old) && has_quorum(&config.new) {
            return Ok(());
        }
        fail_check(
            Property::JointQuorum,
            format!("a phase ended with the answers of {repliers:?}, which are no quorum in {config:?}"),
        )
    }

    /// Checks a write that `node` acknowledges under the configuration `cluster`.
    fn on_write_acknowledged(
        &mut self,
        keys: &Keys,
        (node, op): (usize, u32),
        response: &ClientResponse,
        cluster: &ClusterState,
        violations: &mut ViolationSink,
    ) {
        let &ClientResponse { version, hints, .. } = response;
        let OpState { key, need, needed, via, floor, attempts: calls, future_bound: bound, .. } =
            &self.ops[op as usize];
        let (key, need, needed, via, calls) = (*key, *need, *needed, *via, *calls);
        // Skip retries: a timestamp that was far in the future for the first attempt may be current by now.
        // Skip sloppy writes too: a fallback replica does not know what the replicas hold.
        if let (1, Some(bound), Versions::Clock, 0) = (calls, *bound, keys[key as usize].versions, hints) {
            // A version that the coordinator's clock has come close to since may be that of a later write.
            let elapsed = Duration::from_micros(self.clocks.now(node).saturating_sub(self.ops[op as usize].invoke));
            let bound = bound.later_by(elapsed).max(self.clocks.future_bound(node));
            let result = MonotonicReadOracle::check_not_hidden(floor, bound, version)
                .excused_by(Exemption::UnawareReplica, self.ops[op as usize].may_read_former_replicas);
            violations.record(key as usize, op, self.attach_writer(key as usize, floor, result));
        }
        let (key, initial_replicas) = (key as usize, &keys[key as usize].replicas[..]);
        let write = match (keys[key].versions, self.ops[op as usize].what) {
            (Versions::Clock, Some(OpKind::Expire)) => {
                let write = response.context.summary().clone();
                if hints == 0 {
                    self.record_confirmed(op, &write);
                }
                write
            }
            (Versions::Clock, _) => {
                violations.record(key, op, self.answers.check_reply_version(op, version));
                // The context adds the expiry, but the write is required even if the context leaves it out.
                let mut write = response.context.summary().clone();
                write.join(&Summary::of(version));
                write
            }
            (Versions::Quorum | Versions::Replica, _) => {
                violations.record(key, op, self.answers.check_reply_version(op, version));
                keys[key].summary_of(version)
            }
            (Versions::Head, _) => unreachable!("chain keys are handled separately"),
        };
        violations.record(
            key,
            op,
            self.durable.check_acknowledged(key, self.replica_sets_of(keys, key), &write, (needed, hints)),
        );
        let moved = self.moved.get(&key);
        if (calls, hints, moved) == (1, 0, None) {
            if matches!(need, Need::Regional(_)) {
                violations.checked.insert(Property::RegionQuorum);
            }
            violations.record(
                key,
                op,
                self.regions.check_acknowledged((key, initial_replicas), need, via, &write, &self.durable),
            );
        } else if (calls, hints, need, version.dot.actor.node)
            == (1, 0, Need::Regional(Regional::EachQuorum), node_id_at(node))
        {
            // A phase restarts on every configuration change, so it used the current replicas, unless another node
            // coordinated it.
            let PartitionRef { group, id: partition } = keys[key].partition;
            let config = cluster.config_of(group, partition);
            for side in [config.old, config.new] {
                let replicas: Vec<u32> = side.iter().map(|replica| replica.node.0 - 1).collect();
                violations.record(
                    key,
                    op,
                    self.regions.check_acknowledged((key, &replicas), need, via, &write, &self.durable),
                );
            }
        }
        let replicas = moved.map_or(initial_replicas, |moved| &moved.replicas);
        self.acked_writes.on_acknowledged(key, replicas, &self.durable, write, op);
    }

    /// Checks that the versions a read returns are durable.
    ///
    /// If the read needed a majority of more than one replica, that many replicas must hold them, so that the next read
    /// finds them too. Otherwise one replica, old or new, must hold them. That case is skipped for siblings, where each
    /// queried replica may hold a different one.
    fn check_read_is_durable(&self, keys: &Keys, op: u32, response: &ClientResponse, violations: &mut ViolationSink) {
        let OpState { key, needed, .. } = self.ops[op as usize];
        let (key, seen, versions) = (key as usize, response.context.summary(), keys[key as usize].versions);
        // A read of only the newest sibling has no event in its context if all siblings have expired.
        let has_no_event = versions == Versions::Replica && *seen == Summary::of(seen.newest());
        if response.hints > 0 || versions == Versions::Head || has_no_event {
            return;
        }
        if needed > 1 && needed >= keys[key].majority() {
            violations.record(
                key,
                op,
                self.durable.check_acknowledged(key, self.replica_sets_of(keys, key), seen, (needed, 0)),
            );
        } else if versions != Versions::Replica {
            let any = self.replica_sets_of(keys, key).flat_map(|(old, new)| [(old, &[][..]), (new, &[][..])]);
            violations.record(key, op, self.durable.check_acknowledged(key, any, seen, (1, 0)));
        }
    }

    /// Returns every replica set that `key` has had, each with the target set of its move, if any.
    fn replica_sets_of<'a>(&'a self, keys: &'a Keys, key: usize) -> impl Iterator<Item = (&'a [u32], &'a [u32])> {
        let later = self.moved.get(&key).into_iter().flat_map(|moved| &moved.sets);
        std::iter::once((&keys[key].replicas[..], &[][..])).chain(later.map(|(old, new)| (&old[..], &new[..])))
    }

    /// Checks that a response is consistent with the values' TTLs.
    fn check_ttl(&self, keys: &Keys, node: usize, op: u32, response: &ClientResponse) -> CheckResult {
        let OpState { key, invoke, what, ttl, attempts: calls, .. } = &self.ops[op as usize];
        let (seen, version, wall_clocks) =
            (response.context.summary(), response.version, self.clocks.wall_clock_range(node));
        match (keys[*key as usize].versions, what, &response.outcome) {
            (Versions::Clock, Some(OpKind::Put), Outcome::Stored) if *calls == 1 => {
                self.ttl.check_stored(op, version, seen.expiry())
            }
            (Versions::Clock, Some(OpKind::Expire), Outcome::Stored) => {
                TtlOracle::check_ttl_update(*ttl, seen.expiry(), self.clocks.now(node) - invoke, wall_clocks)
            }
            (Versions::Clock | Versions::Quorum, Some(OpKind::Get), Outcome::Values(_)) => {
                TtlOracle::check_read(version, seen.expiry(), true, wall_clocks)?;
                TtlOracle::check_remaining(response.ttl, seen.expiry(), wall_clocks)
            }
            (Versions::Clock | Versions::Quorum, Some(OpKind::Get), Outcome::Missing)
                if self.dots.is_value(*key as usize, version) =>
            {
                TtlOracle::check_read(version, seen.expiry(), false, wall_clocks)
            }
            (Versions::Replica, Some(OpKind::Get), Outcome::Values(values)) => {
                let puts = values.iter().filter_map(|value| self.siblings.put_of_value(*key, value));
                match puts.into_iter().find(|put| self.ttl.must_have_expired(*put, wall_clocks)) {
                    Some(put) => fail_check(
                        Property::EndsOnTime,
                        format!("a read returned the value of op {}, which has expired", self.number_of(put)),
                    ),
                    None => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    /// Returns whether a read of `quorum` replicas can be answered by former ones that cannot know of their removal.
    fn may_read_only_former_replicas(&self, keys: &Keys, key: usize, quorum: u8) -> bool {
        let Some((moved, (old, new))) = self.moved.get(&key).and_then(|moved| Some((moved, moved.sets.last()?))) else {
            return false;
        };
        let former = moved.replicas.iter().filter(|replica| !old.contains(replica) && !new.contains(replica));
        let unaware = former.filter(|replica| self.former_replicas.is_unaware(key, **replica));
        quorum <= keys[key].replication_factor() / 2 && unaware.count() >= usize::from(quorum)
    }

    /// Records that as many replicas as `op` required hold `seen`.
    fn record_confirmed(&mut self, op: u32, seen: &Summary) {
        let OpState { key, needed, lost_replicas: lost, .. } = self.ops[op as usize];
        if usize::from(needed) > lost {
            self.monotonic.record_confirmed(key as usize, needed, seen);
        }
    }

    pub(super) fn on_version_assigned(
        &mut self,
        keys: &Keys,
        by: (usize, u32, u64),
        key: usize,
        version: Version,
        violations: &mut ViolationSink,
    ) {
        let (node, generation, counter) = by;
        let op = self.answers.op_of(node, counter);
        violations.record(key, op, self.dots.on_version_assigned(version));
        let by_wall_clock = !keys[key].is_register;
        violations.record(key, op, self.clocks.on_timestamp_issued(node, by_wall_clock));
        violations.record(key, op, self.clocks.check_timestamp_order(node, counter, version.hlc));
        let Some(op) = op else {
            let name = node_id_at(node);
            let message = format!("{name} assigned version {version} to request {counter}, which no client made");
            return violations.record(key, None, fail_check(Property::OneEffect, message));
        };
        self.steps.records.on_version_assigned(key, version, op);
        if keys[key].versions == Versions::Replica {
            violations.record(key, op, self.durable.check_unseen(key, version));
        }
        let op_state = &mut self.ops[op as usize];
        assert_eq!(op_state.key as usize, key, "the oracle's request numbering must match the coordinator's");
        op_state.has_had_version = true;
        op_state.future_bound = by_wall_clock.then(|| self.clocks.future_bound(node));
        let responsible = self.answers.forwarder_of(node, counter).unwrap_or((node as u32, generation));
        let highest = self.highest_versions.entry(key).or_default();
        let highest_before = std::mem::replace(highest, version.max(*highest));
        let may_replace = |first| keys[key].versions == Versions::Clock && highest_before > first;
        let is_single = self.answers.on_version_assigned(responsible, (op, (node, counter)), version, may_replace);
        violations.record(key, op, is_single);
        if let Some(service_level) = &mut self.service_level
            && self.answers.replaced_versions_of(op).next().is_some()
        {
            service_level.on_second_version(op, key);
        }
        if self.must_be_linearizable(keys, key as u32) && violations.found.is_empty() {
            self.linear.on_version_assigned(op, key as u32, self.answers.versions_of(op).next());
        }
        let op_state = &self.ops[op as usize];
        // Once an operation has ended, its client may have seen newer versions.
        let seen = op_state.context.as_ref().filter(|_| op_state.outcome.is_none());
        if let Some(seen) = seen.filter(|seen| seen.newest() >= version) {
            violations.record(key, op, DotOracle::report_context_not_superseded(seen, version));
        }
        if op_state.outcome == Some(Ending::Failed) {
            self.values.failed(key, version);
        }
        if let Some(ttl) = op_state.ttl.filter(|_| op_state.what == Some(OpKind::Put)) {
            self.ttl.on_version_assigned(op, ttl, self.clocks.wall_clock(node));
        }
        if keys[key].versions == Versions::Replica {
            if self.siblings.on_version_assigned(op, key as u32, op_state.what) && op_state.what == Some(OpKind::Expire)
            {
                self.ttl.mark_unknown(self.siblings.puts(key as u32));
            }
        } else if op_state.what == Some(OpKind::Expire) {
            let message = format!("version {version} was assigned to a TTL change, which must not create a version");
            violations.record(key, op, fail_check(Property::OneEffect, message));
        }
    }

    pub(super) fn on_version_withdrawn(&mut self, node: usize, counter: u64, version: Version) {
        if let Some(op) = self.answers.op_of(node, counter) {
            self.answers.on_version_withdrawn(op, version);
            self.values.failed(self.ops[op as usize].key as usize, version);
        }
    }
}
