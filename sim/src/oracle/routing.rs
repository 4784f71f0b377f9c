//! Dispatches each [`Observation`] to the oracles that need it.

use super::DamageExtent;
use super::outcomes::acked_writes::AckedWriteOracle;
use super::outcomes::availability::AvailabilityOracle;
use super::outcomes::election::ElectionOracle;
use super::outcomes::wal_loss::WalLossOracle;
use super::outcomes::{epochs, garbage, raft_safety, whole_states};
use super::property::{PendingViolation, Property, fail_check, node_id_at};
use super::{Observation, OpState, Oracles, ViolationSink};
use crate::exemption::Exemption;
use crate::history::Ending;
use crate::keys::Keys;
use quorate_core::io::effect::PhaseKind;
use quorate_core::types::keyspace::Versions;
use quorate_traces::OpKind;

const WRONG_TOPIC: &str = "`dispatch` gave an observation to a topic that has no arm for it";

impl Oracles {
    /// Handles observations about chain-replicated keys, and returns whether it did. Chains order their updates instead
    /// of merging them, so most oracles do not apply: these keys are checked through their history and for convergence
    /// at the end.
    fn dispatch_chain(&mut self, keys: &Keys, observation: &Observation<'_>, violations: &mut ViolationSink) -> bool {
        let is_chained = |key: usize| keys[key].is_chained();
        match observation {
            Observation::OpStarted { op, record, need, context: _, is_sloppy: _, ttl: _ }
                if is_chained(record.key as usize) =>
            {
                while self.ops.len() <= *op as usize {
                    self.ops.push(OpState::default());
                }
                let (number, what, need) = (record.op, Some(record.what), *need);
                self.ops[*op as usize] = OpState { number, key: record.key, what, need, ..OpState::default() };
            }
            Observation::OpEnded { op, record, .. } if is_chained(record.key as usize) => {
                self.ops[*op as usize].outcome = Some(record.ending);
                if let (Ending::Ok, Some(version)) =
                    (record.ending, record.version.filter(|_| record.what != OpKind::Get))
                {
                    self.chains.acknowledged(record.key as usize, version.hlc.as_ticks(), *op);
                }
            }
            Observation::Answered { node, call, response, .. } => {
                let op = self.answers.op_of_call(*call);
                if op.is_none_or(|op| !is_chained(self.ops[op as usize].key as usize)) {
                    return false;
                }
                violations.record(None, op, self.answers.check_reply(*node, *call));
                let op = op.expect("checked above");
                violations.record(self.ops[op as usize].key as usize, op, self.check_request_id(op, true, response));
            }
            Observation::Final { key, held, must_be_equal: alike } if is_chained(*key) => {
                if *alike {
                    // No anti-entropy finds an update that a member's disk has dropped.
                    let relies_on_disks = self.rollbacks.has_lying_disk;
                    let result = self.check_converged(*key, held);
                    violations.record(
                        *key,
                        None,
                        result.map_err(|found| PendingViolation { relies_on_disks, ..found }),
                    );
                }
            }
            Observation::Recovered { key, .. } | Observation::FinalUnread { key, .. } => {
                return is_chained(*key);
            }
            _ => return false,
        }
        true
    }

    /// Dispatches one observation by its topic. The match has no wildcard, so a new observation must be given a topic.
    pub(super) fn dispatch(&mut self, keys: &Keys, seen: Observation<'_>, violations: &mut ViolationSink) {
        if self.dispatch_chain(keys, &seen, violations) {
            return;
        }
        match seen {
            Observation::Node { .. } | Observation::Clock { .. } => unreachable!("`observe` handles these"),
            Observation::Checked(_) => {}
            Observation::Service { at, event } => self.on_service_event(keys, at, event, violations),
            Observation::Chain(_) if !self.has_operations => {}
            Observation::Chain(event) => self.on_chain_event(keys, event, violations),
            Observation::OpStarted { .. }
            | Observation::WrongId { .. }
            | Observation::CallSent { .. }
            | Observation::CallArrived { .. }
            | Observation::CallReset { .. }
            | Observation::CallAbandoned { .. }
            | Observation::OpEnded { .. }
            | Observation::PageRequested { .. }
            | Observation::PageAnswered { .. } => self.dispatch_client(keys, seen, violations),
            Observation::RequestAccepted { .. }
            | Observation::Forwarded { .. }
            | Observation::ForwardedWriteAccepted { .. }
            | Observation::ForwardedWriteArrived { .. }
            | Observation::Answered { .. }
            | Observation::AnsweredOnEpochMismatch { .. }
            | Observation::VersionAssigned { .. }
            | Observation::VersionWithdrawn { .. }
            | Observation::PhaseDone { .. }
            | Observation::Queried { .. }
            | Observation::QuorumReached { .. } => self.dispatch_coordinator(keys, seen, violations),
            Observation::HintUsage { .. }
            | Observation::RoundTripMeasured { .. }
            | Observation::WindowGranted { .. }
            | Observation::RecordSent { .. }
            | Observation::RecordAcked { .. }
            | Observation::MerkleHash { .. }
            | Observation::ReportedEqual { .. }
            | Observation::DiffWhileIdle { .. } => self.dispatch_repair(seen, violations),
            Observation::ClockReceived { .. }
            | Observation::ClockRead { .. }
            | Observation::ClockDistrusted
            | Observation::TrustsRegion { .. }
            | Observation::ClockReset { .. } => self.dispatch_clock(seen, violations),
            Observation::Merging { .. }
            | Observation::Logged { .. }
            | Observation::DotAssigned { .. }
            | Observation::Sealed { .. }
            | Observation::Synced { .. }
            | Observation::RangeDeleted { .. }
            | Observation::UnsyncedRefused { .. }
            | Observation::WriteOffStalled { .. }
            | Observation::UnsyncedLost { .. }
            | Observation::Purging { .. }
            | Observation::RecordHeld { .. }
            | Observation::VersionsReported { .. }
            | Observation::MergeCompleted { .. }
            | Observation::StrayRecord { .. } => self.dispatch_storage(seen, violations),
            Observation::DiskDamaged { .. }
            | Observation::WriteFailed { .. }
            | Observation::RecordDamaged { .. }
            | Observation::DiskReplaced { .. }
            | Observation::Started { .. }
            | Observation::WalTruncated { .. }
            | Observation::StaleBatchesReturned { .. }
            | Observation::Replayed { .. }
            | Observation::Recovered { .. }
            | Observation::UndetectedDiskLoss { .. }
            | Observation::DataLossAccepted { .. }
            | Observation::ServingFromStaleDisk { .. }
            | Observation::OpenFailed { .. }
            | Observation::Fenced { .. }
            | Observation::SentAs { .. } => self.dispatch_recovery(keys, seen, violations),
            Observation::ReplicasChanged { .. }
            | Observation::ConfigApplied { .. }
            | Observation::LocalChainRead { .. }
            | Observation::ChainUpdateMissing { .. }
            | Observation::ServingChain { .. }
            | Observation::Elected { .. }
            | Observation::RaftLogEnd { .. }
            | Observation::RaftMessageSent { .. }
            | Observation::RaftStateNotDurable { .. }
            | Observation::MemberStateChanged { .. }
            | Observation::Gossiped { .. } => self.dispatch_cluster(keys, seen, violations),
            Observation::Time { .. }
            | Observation::PlanAbandoned
            | Observation::OperationFailed { .. }
            | Observation::FrameMishandled { .. }
            | Observation::TimedOut { .. }
            | Observation::Quiesced { .. }
            | Observation::IdleTraffic { .. }
            | Observation::LeftoverRemains(_)
            | Observation::ReadTwice { .. }
            | Observation::FinalUnread { .. }
            | Observation::Final { .. }
            | Observation::RunEnded => self.dispatch_run(keys, seen, violations),
        }
    }

    /// Handles the operations, calls and scans of clients.
    fn dispatch_client(&mut self, keys: &Keys, seen: Observation<'_>, violations: &mut ViolationSink) {
        match seen {
            Observation::OpStarted { op, record, need, is_sloppy, context, ttl } => {
                let info = &keys[record.key as usize];
                let must_serve = self.available.must_serve(record.invoke, record.via.0 - 1, info, need, is_sloppy);
                self.on_op_started(keys, op, record, OpState { need, must_serve, context, ttl, ..OpState::default() });
            }
            Observation::WrongId { op, reused } => self.on_wrong_id(op, reused),
            Observation::CallSent { op } => {
                self.ops[op as usize].attempts += 1;
                self.answers.on_call_sent(op);
            }
            Observation::CallArrived { call } => {
                self.requests.all += 1;
                self.answers.on_call_arrived(call);
            }
            Observation::CallReset { call } => {
                self.answers.on_call_lost(call);
                self.load.on_call_finished(call);
            }
            Observation::CallAbandoned { call } => {
                self.answers.on_call_abandoned(call);
                self.load.on_call_finished(call);
            }
            Observation::OpEnded { op, record, seen, values } => {
                self.on_op_ended(keys, op, record, seen, violations);
                if keys[record.key as usize].versions == Versions::Replica {
                    self.siblings.on_op_ended(op, record, values);
                }
            }
            Observation::PageRequested { scan, level } => self.on_page_requested(keys, scan, level),
            Observation::PageAnswered { scan, answer } => self.on_page_answered(keys, scan, &answer, violations),
            _ => unreachable!("{WRONG_TOPIC}"),
        }
    }

    /// Handles the steps of a request at its coordinator.
    fn dispatch_coordinator(&mut self, keys: &Keys, seen: Observation<'_>, violations: &mut ViolationSink) {
        match seen {
            Observation::RequestAccepted { node, call, counter } => {
                self.answers.accepted(node, call);
                self.clocks.on_request_started(node, counter);
                if let Some(op) = self.answers.op_of_call(call) {
                    let result = self.load.accepted(node, call, self.ops[op as usize].bytes);
                    violations.record(None, op, result);
                }
                self.on_request_started(keys, (node, counter));
            }
            Observation::Forwarded { node, generation, counter, request_id } => {
                self.answers.forwarded((node, generation), counter, request_id);
            }
            Observation::ForwardedWriteAccepted { node, counter, request_id } => {
                violations.record(None, None, self.answers.on_forwarded_write_accepted(node, request_id));
                self.clocks.on_request_started(node, counter);
                self.on_request_started(keys, (node, counter));
            }
            Observation::ForwardedWriteArrived { from, to, counter } => {
                self.available.forwarded((from, to), counter, self.answers.op_of(from, counter));
            }
            Observation::Answered { node, call, response, cluster } => {
                self.on_response(keys, (node, call), response, cluster, violations)
            }
            Observation::AnsweredOnEpochMismatch { node, call, outcome } => {
                violations.record(None, self.answers.op_of_call(call), epochs::report_reply_on_mismatch(node, outcome));
            }
            Observation::VersionAssigned { node, generation, counter, key, version } => {
                self.rollbacks.on_version_assigned(node, key);
                self.on_version_assigned(keys, (node, generation, counter), key, version, violations);
            }
            Observation::VersionWithdrawn { node, counter, version } => {
                self.on_version_withdrawn(node, counter, version)
            }
            Observation::PhaseDone { by, key, phase, summary, repliers } => match phase {
                PhaseKind::Store | PhaseKind::WriteBack => self.quorums.on_store_done(key, summary, repliers),
                PhaseKind::Query => {
                    let found = self.purges.restore_summary(key, &summary);
                    violations.record(key, None, self.quorums.check_query(by, key, &found, repliers))
                }
            },
            Observation::Queried { by, found } => self.on_queried(by, found),
            Observation::QuorumReached { by: (node, counter), phase, config, regional, repliers } => {
                if let Some(op) = self.answers.op_of(node, counter) {
                    let key = self.ops[op as usize].key as usize;
                    violations.record(key, op, self.check_quorums(keys, op, phase, (config, regional), repliers));
                }
            }
            _ => unreachable!("{WRONG_TOPIC}"),
        }
    }

    /// Handles hinted handoff and anti-entropy.
    fn dispatch_repair(&mut self, seen: Observation<'_>, violations: &mut ViolationSink) {
        match seen {
            Observation::HintUsage { node, bytes, bytes_max } => {
                violations.record(None, None, bytes.check_limit(node, bytes_max))
            }
            Observation::RoundTripMeasured { node, peer, micros } => self.pace.on_round_trip(node, peer, micros),
            Observation::WindowGranted { node, replica } => self.pace.on_granted(node, replica),
            Observation::RecordSent { node, replica, number, bytes } => {
                violations.record(None, None, self.pace.on_record_sent(node, replica, number, bytes));
            }
            Observation::RecordAcked { node, replica, number } => self.pace.on_record_acked(node, replica, number),
            Observation::MerkleHash { node, reported: says, actual: holds } if says != holds => {
                let message = format!(
                    "{} reports Merkle hash {says:x} for a partition, but its disk hashes to {holds:x}",
                    node_id_at(node)
                );
                violations.record(None, None, fail_check(Property::HonestSums, message));
            }
            Observation::ReportedEqual { node, asker, is_same: false } => {
                let (node, asker) = (node_id_at(node), node_id_at(asker));
                let message = format!("{node} told {asker} that their replicas are equal, but they differ");
                violations.record(None, None, fail_check(Property::HonestSums, message));
            }
            Observation::MerkleHash { .. } | Observation::ReportedEqual { .. } => {}
            Observation::DiffWhileIdle { node, with, keys } => {
                let (node, with) = (node_id_at(node), node_id_at(with));
                let message = format!(
                    "writes have stopped, but {node} still finds {keys} keys that differ between it and {with}"
                );
                violations.record(None, None, fail_check(Property::QuietAtRest, message));
            }
            _ => unreachable!("{WRONG_TOPIC}"),
        }
    }

    /// Handles the nodes' clocks.
    fn dispatch_clock(&mut self, seen: Observation<'_>, violations: &mut ViolationSink) {
        match seen {
            Observation::ClockReceived { node, read, clock } => self.clocks.on_clock_received(node, read, clock),
            Observation::TrustsRegion { node, peers } => self.clocks.on_trusts_region(node, peers),
            Observation::ClockRead { node, at, read, round_trip } => {
                self.clocks.on_round_trip(round_trip);
                self.clocks.record_reading(node, at, read);
            }
            Observation::ClockDistrusted => self.clocks.on_distrust(),
            Observation::ClockReset { node, read } => {
                violations.record(None, None, self.clocks.check_reset(node, read))
            }
            _ => unreachable!("{WRONG_TOPIC}"),
        }
    }

    /// Handles the records that replicas store, report and purge.
    fn dispatch_storage(&mut self, seen: Observation<'_>, violations: &mut ViolationSink) {
        match seen {
            Observation::Merging { key, version, content } => {
                violations.record(key, None, self.dots.check_content(key, version, content));
            }
            Observation::Logged { node, writes } => self.durable.on_submitted(node, writes),
            Observation::DotAssigned { node, key, version, held } => {
                violations.record(key, None, self.durable.check_dot_assigned(node, key, version, held));
            }
            Observation::Sealed { node, records } => self.durable.on_sealed(node, records),
            Observation::Synced { node } => {
                self.durable.on_synced(node).into_iter().for_each(|key| self.values.on_record_dropped(node, key));
            }
            Observation::RangeDeleted { node, operation, keys } => self.durable.on_range_deleted(node, operation, keys),
            Observation::WriteOffStalled { node } => {
                self.durable.next_dropped(node).for_each(|key| self.values.on_record_dropped(node, key));
            }
            Observation::UnsyncedRefused { node } => self.durable.on_refused(node),
            Observation::UnsyncedLost { node } => {
                self.durable
                    .discard_unsynced(node)
                    .into_iter()
                    .for_each(|key| self.values.on_record_dropped(node, key));
            }
            Observation::Purging { key, epoch, tombstone } => {
                self.purges.on_purge(key, epoch, tombstone);
                self.durable.on_purged(key, &tombstone.summary());
            }
            Observation::RecordHeld { node, key, epoch, record } => {
                violations.record(key, None, self.purges.check_record(node, key, epoch, record))
            }
            Observation::VersionsReported { node, key, held } => {
                let held = &self.purges.restore_summary(key, held);
                violations.record(key, None, self.durable.check_reported(node, key, held));
                violations.record(key, None, self.values.check_reported(node, key, held));
            }
            Observation::MergeCompleted { node, key, old, incoming, new } => {
                violations.record(key, None, whole_states::check_merge(node, old, incoming, new));
            }
            Observation::StrayRecord { node, key } => violations.record(key, None, garbage::report_stray_record(node)),
            _ => unreachable!("{WRONG_TOPIC}"),
        }
    }

    /// Handles disk faults, restarts and node identity.
    fn dispatch_recovery(&mut self, keys: &Keys, seen: Observation<'_>, violations: &mut ViolationSink) {
        match seen {
            Observation::DiskDamaged { node, extent } => {
                let Self { acked_writes: ledger, moved, durable, .. } = self;
                let replicas = keys.iter().enumerate().map(|(key, info)| match moved.get(&key) {
                    Some(moved) => &moved.replicas[..],
                    None => &info.replicas[..],
                });
                match extent {
                    DamageExtent::NamedKeys => ledger.on_hints_damaged(node, replicas, durable),
                    DamageExtent::Tree | DamageExtent::Disk => ledger.damaged(node, replicas, durable),
                }
                match extent {
                    DamageExtent::NamedKeys | DamageExtent::Tree => self.wal_loss.on_rows_damaged(node),
                    DamageExtent::Disk => self.wal_loss.on_disk_damaged(node),
                }
                self.copies.on_disk_damaged(node);
                self.forget_single_copies(keys, node);
                if !matches!(extent, DamageExtent::NamedKeys) {
                    (0..keys.len()).for_each(|key| self.forget_last_copy(keys, node, key));
                }
            }
            Observation::RecordDamaged { node, key } => {
                let replicas = self.moved.get(&key).map_or(&keys[key].replicas[..], |moved| &moved.replicas);
                self.acked_writes.on_key_damaged(node, key, replicas, &self.durable);
                self.forget_last_copy(keys, node, key);
                self.values.damaged(node, key);
                self.durable.on_uncertain(node, key);
            }
            Observation::WriteFailed { node, key } => self.durable.on_uncertain(node, key),
            Observation::DiskReplaced { node, is_empty } => {
                self.wal_loss.on_disk_replaced(node, is_empty);
                self.values.on_disk_replaced(node);
            }
            Observation::Started { node, lost, recovered } => {
                violations.record(None, None, self.wal_loss.check_reported_losses(node, lost));
                self.on_node_started(node, recovered);
            }
            Observation::WalTruncated { node, synced, recovered } => {
                violations.record(None, None, WalLossOracle::report_silent_truncation(node, synced, recovered));
            }
            Observation::StaleBatchesReturned { node, expected, found, has_new_loss, is_ambiguous } => {
                let result = WalLossOracle::check_stale_batches(node, expected, found, has_new_loss, is_ambiguous);
                violations.record(None, None, result);
            }
            Observation::Replayed { node, before, after, lost, damaged, failed } => {
                let faults = whole_states::ReplayFaults { lost, damaged, failed };
                violations.record(None, None, whole_states::check_replay(node, before, after, &faults));
            }
            Observation::Recovered { node, key, held } => {
                let held = &self.purges.restore_summary(key, held);
                let is_uncertain = self.durable.take_uncertain(node, key);
                if is_uncertain {
                    self.values.on_record_dropped(node, key);
                }
                let may_be_older = is_uncertain || self.wal_loss.has_started_on_older_disk(node);
                violations.record(key, None, self.durable.check_recovered(node, key, held, may_be_older));
                violations.record(key, None, self.values.check_reported(node, key, held));
            }
            Observation::UndetectedDiskLoss { node, has_leases, compares_chains } => {
                if self.exemptions.apply(Exemption::UndetectedLoss) {
                    self.rollbacks.chains.on_old_disk(keys, &self.chains, node, compares_chains && !has_leases);
                    self.rollbacks.on_rolled_back(keys, node, has_leases, |key| self.durable.has_ever_held(node, key));
                }
            }
            Observation::DataLossAccepted { node } => {
                if self.exemptions.apply(Exemption::ForcedRecovery) {
                    self.rollbacks.on_loss_accepted(node, &self.ops);
                }
            }
            Observation::ServingFromStaleDisk { node, vouchers } => {
                let message = format!(
                    "{} became a full member on a stale copy of its disk, although all but {vouchers} peers \
                     remember a later state of it",
                    node_id_at(node)
                );
                violations.record(None, None, fail_check(Property::RollbackDetection, message));
            }
            Observation::OpenFailed { node, reason: why } => {
                violations.record(None, None, self.wal_loss.check_open_failure(node, &why))
            }
            Observation::Fenced { node, reason } => {
                violations.record(None, None, self.wal_loss.check_fenced(node, reason))
            }
            Observation::SentAs { node, generation, incarnation, boot } => {
                let is_damaged = self.wal_loss.is_wal_damaged(node);
                violations.record(None, None, self.dots.announced(node, generation, (incarnation, boot), is_damaged));
            }
            _ => unreachable!("{WRONG_TOPIC}"),
        }
    }

    /// Handles Raft, the cluster configuration, chain membership and SWIM.
    fn dispatch_cluster(&mut self, keys: &Keys, seen: Observation<'_>, violations: &mut ViolationSink) {
        match seen {
            Observation::ReplicasChanged { key, old, new } => self.on_replicas_changed(keys, key, old, new),
            Observation::ConfigApplied { node, cluster } => self.on_config_applied(keys, node, cluster, violations),
            Observation::LocalChainRead { node, place: partition } => {
                violations.record(None, None, self.chains.check_local_read(node, partition))
            }
            Observation::ChainUpdateMissing { node, member, place } => {
                violations.record(None, None, self.chains.report_missing_update(node, member, place))
            }
            // It is listed as serving while it compares its log. What clients see shows whether it answers them.
            Observation::ServingChain { node, .. } if self.rollbacks.chains.has_old_disk(node) => {}
            Observation::ServingChain { node, key, held } => {
                let (result, op) = self.chains.check_serving(node, key, held);
                violations.record(key, op, result);
            }
            Observation::Elected { node, generation, term } => {
                violations.record(None, None, self.order.check_leader(node, generation, term))
            }
            Observation::RaftLogEnd { node, read, last } => {
                violations.record(None, None, raft_safety::check_log_end(node, read, last))
            }
            Observation::RaftMessageSent { node, at, read, beat, raft_message } => {
                violations.record(None, None, self.election.on_raft_message(at, raft_message));
                violations.record(None, None, self.votes.check_message(node, read, beat, raft_message));
                violations.record(None, None, self.order.check_message(node, raft_message));
            }
            Observation::RaftStateNotDurable { node, what } => {
                violations.record(None, None, raft_safety::report_not_durable(node, &what))
            }
            Observation::MemberStateChanged { at, by, node, is_dead: is_gone } => {
                violations.record(None, None, self.detection.on_state_changed(at, by, node, is_gone))
            }
            Observation::Gossiped { by, updates: rumours } => {
                violations.record(None, None, self.detection.check_gossip(by, rumours))
            }
            _ => unreachable!("{WRONG_TOPIC}"),
        }
    }

    /// Handles the run as a whole: its deadlines, the findings of probes, and the final checks.
    fn dispatch_run(&mut self, keys: &Keys, seen: Observation<'_>, violations: &mut ViolationSink) {
        match seen {
            Observation::Time { at } => {
                violations.record(None, None, self.detection.check_views(at).and(self.election.check_deadline(at)))
            }
            Observation::PlanAbandoned => {
                // These oracles rely on the plan to know that no other faults occur.
                self.election = ElectionOracle::default();
                self.detection.on_plan_abandoned();
                self.available = AvailabilityOracle::default();
                self.service_level = None;
                self.ops.iter_mut().for_each(|op_state| op_state.must_serve = false);
            }
            Observation::OperationFailed { property, reason } => {
                let unexcused = |violation| PendingViolation { relies_on_disks: false, ..violation };
                violations.record(None, None, fail_check(property, reason).map_err(unexcused));
            }
            Observation::FrameMishandled { reason: why } => {
                violations.record(None, None, fail_check(Property::SoundFrames, why))
            }
            Observation::TimedOut { property, reason } => violations.record(None, None, fail_check(property, reason)),
            Observation::Quiesced { span, ops, sent } => {
                violations.record(None, None, self.traffic.check_convergence(span, ops, sent))
            }
            Observation::IdleTraffic { span, healed, sent, was_rebuilt, comparisons } => {
                violations.record(None, None, self.traffic.check_idle(span, healed, sent, was_rebuilt, comparisons))
            }
            Observation::LeftoverRemains(leftover) => {
                let (key, result) = garbage::report_leftover(leftover);
                violations.record(key, None, result);
            }
            Observation::ReadTwice { key, op, read, held } => {
                if !keys[key].is_chained() {
                    violations.record(key, op, AckedWriteOracle::check_read_repair(read, held));
                }
            }
            Observation::FinalUnread { key, held } => {
                let replicas = &keys[key].replicas;
                let (result, op) = self.acked_writes.check_still_held(key, replicas, held);
                violations.record(key, op, result);
            }
            Observation::Final { key, held, must_be_equal: alike } => {
                let (result, op) = self.acked_writes.check_final_state(key, held);
                // This requires only the writes that an intact disk has held, so a forced recovery is no excuse.
                let relies_on_disks = self.rollbacks.has_lying_disk;
                let result = result.map_err(|violation| PendingViolation { relies_on_disks, ..violation });
                violations.record(key, op, result);
                if keys[key].versions == Versions::Replica {
                    let survivors = self.acked_writes.survivors(key);
                    let wall_clocks = self.clocks.wall_clock_range(held.first().map_or(0, |(node, _)| *node));
                    let (result, op) = self.siblings.check_final_state(
                        held,
                        survivors,
                        |op| self.answers.versions_of(op),
                        |op| self.ttl.may_have_expired(op, wall_clocks),
                    );
                    violations.record(key, op, result);
                }
                if alike {
                    violations.record(key, None, self.check_converged(key, held));
                }
            }
            Observation::RunEnded => self.check_all_calls_answered(violations),
            _ => unreachable!("{WRONG_TOPIC}"),
        }
    }
}
