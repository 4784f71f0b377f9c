//! Step oracles: check each rule of a protocol at the step where it applies.
//!
//! Hints, anti-entropy and read repair cover for one another, and a broken rule of Raft needs a long interleaving to
//! lose an entry. The outcome of a run therefore hides many bugs. These oracles see each input with its effects, and
//! each change of a disk. They measure time on the node's own clock, so they apply on any network.
//!
//! An oracle is called only for the steps that concern it: see [`Subscriber`] and `topics.rs`.
//!
//! | file | rules |
//! |---|---|
//! | records.rs | a stored record comes from clients' writes, and each removal has a reason |
//! | handoff.rs | a missed write gets a hint, which stays until its target has the write |
//! | fallbacks.rs | a fallback replica keeps a record until the replicas have it |
//! | repair.rs | a comparison of keys finds exactly those that differ |
//! | read_repair.rs | a read repairs each replica that replies with less |
//! | partial_reads.rs | a read that asks only a quorum turns to the other replicas in time |
//! | raft.rs | voting, log matching, truncation, commit and voter changes |
//! | raft_timing.rs | heartbeats, election timeouts and read leases |
//! | reconfiguration.rs | the steps of a move, and the epoch check of replicas |
//! | recovery.rs | which nodes may follow a forced recovery, and that the others are ignored |
//! | rebuild.rs | a new replica waits for enough sources |
//! | restore.rs | when the target of a move may do without a member that is down |
//! | swim.rs | probes, suspicions and refutations |
//! | refusals.rs | a coordinator refuses a request only for a true reason |
//! | slow_paths.rs | a node gives up, sheds load or falls back only for a cause |
//! | evidence.rs | each reply or grant that permits an answer belongs to the current request |
//! | renewals.rs | a write gets its timestamp from the first lease renewal that begins while it waits |
//! | requests.rs | slow peers, resent writes, late replies to a scan, and future timestamps |
//! | replay.rs | the bookkeeping of hint replay |
//! | streams.rs | a batch equals the rows of its source, and is stored whole |
//! | gc_rounds.rs | the order and the pace of a collector's requests |
//! | old_values.rs | values at or below the GC floor, and screening |
//! | handshake.rs | introductions, and when a restarted node serves |
//! | raft_progress.rs | committed entries are applied, and new voters can vote |
//! | lease_grants.rs | the waits for leases, and differing lease settings |
//! | exclusions.rs | a chain member blames another only if it can tell |
//! | chain_state.rs | the client table, watches, and scans that wait for a commit |
//! | chain_minimum.rs | a chain with too few members acknowledges no value |
//! | damaged_copies.rs | a chain member keeps a copy in which only values are damaged |
//! | cleanup.rs | the deletion of a moved partition goes on to its end |
//! | joins.rs | a joiner deletes the rows that it cannot keep |
//! | moves.rs | the limit on concurrent moves |
//! | move_restraint.rs | when the leader must neither start nor abort a move |
//! | move_abort.rs | when it must abort a move |
//! | voter_restraint.rs | when it must not replace a voter |
//! | peers.rs | what a node has heard of its peers, and the disks that it may take for faulty |
//! | write_back.rs | a read whose quorum agrees writes nothing back |

mod chain_minimum;
mod chain_state;
mod cleanup;
mod damaged_copies;
mod evidence;
mod exclusions;
mod fallbacks;
mod gc_rounds;
mod handoff;
mod handshake;
mod joins;
mod lease_grants;
mod move_abort;
mod move_restraint;
mod moves;
mod old_values;
mod partial_reads;
mod peers;
mod raft;
mod raft_progress;
mod raft_timing;
mod read_repair;
mod rebuild;
mod reconfiguration;
mod records;
mod recovery;
mod refusals;
mod renewals;
mod repair;
mod replay;
mod requests;
mod restore;
mod slow_paths;
mod streams;
mod swim;
mod topics;
mod voter_restraint;
mod write_back;

pub(crate) use rebuild::STRAGGLER_TIMEOUTS;

use super::observation::{NodeEvent, NodeView};
use super::outcomes::durable::DurabilityOracle;
use super::property::{PendingViolation, Property, fail_check, node_id_at};
use super::{Oracles, ViolationSink};
use crate::exemption::Exemption;
use crate::keys::Keys;
use quorate_core::cluster::{Change, ClusterState, Entry, Replicas};
use quorate_core::io::effect::Notice;
use quorate_core::io::message::{Body, IdentityMessage, Message};
use quorate_core::io::storage_op::{Fact, Step, StoreOp};
use quorate_core::types::coverage::CoveragePoint;
use quorate_core::types::id::{CallId, Epoch, NodeId, Owner, PartitionRef, Term};
use quorate_core::types::keyspace::Need;
use quorate_core::types::limits::Limit;
use quorate_core::types::row::{Row, RowValue};
use quorate_core::types::version::{Record, Summary};
use quorate_core::{Effect, IdentityStatus, Input};
use quorate_traces::OpKind;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;

/// A debug build also gives an oracle about one in this many of the other steps, and asserts that it ignores them.
const AUDIT_ONE_IN: u64 = 251;

/// An oracle that needs only some steps.
trait Subscriber: Serialize {
    const TOPICS: topics::Topics;

    /// Returns whether the oracle needs this step whatever its topics, for example because it waits for a deadline.
    fn needs_step(&self, _: &Check<'_>) -> bool {
        false
    }
}

/// The state of all step oracles.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct StepOracles {
    pub(super) records: records::RecordOracle,
    pub(super) restores: restore::RestoreOracle,
    pub(super) stragglers: rebuild::Stragglers,
    fallbacks: fallbacks::FallbackOracle,
    repair: repair::RepairOracle,
    raft: raft::RaftOracle,
    leases: raft_timing::LeaseOracle,
    reconfiguration: reconfiguration::ReconfigurationOracle,
    recovery: recovery::RecoveryOracle,
    streams: streams::StreamOracle,
    joins: joins::JoinOracle,
    across_boots: AcrossBoots,
    processes: Vec<ProcessOracles>,
}

/// What the oracles of a process need to know about other processes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct AcrossBoots {
    lineages: handshake::Lineages,
    settings: lease_grants::BootSettings,
    replay_numbers: replay::ReplayNumbers,
    used_rounds: evidence::UsedRounds,
}

/// The oracles that follow one process, and start again with the next.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct ProcessOracles {
    handoff: handoff::HandoffOracle,
    raft_timing: raft_timing::RaftTimingOracle,
    read_repair: read_repair::ReadRepairOracle,
    rebuild: rebuild::RebuildOracle,
    swim: swim::SwimOracle,
    refusals: refusals::RefusalOracle,
    slow_paths: slow_paths::SlowPathOracle,
    evidence: evidence::EvidenceOracle,
    renewals: renewals::RenewalOracle,
    requests: requests::RequestOracle,
    replay: replay::ReplayOracle,
    cleanup: cleanup::CleanupOracle,
    gc_rounds: gc_rounds::GcRoundOracle,
    old_values: old_values::OldValueOracle,
    handshake: handshake::HandshakeOracle,
    raft_progress: raft_progress::RaftProgressOracle,
    lease_grants: lease_grants::LeaseGrantOracle,
    exclusions: exclusions::ExclusionOracle,
    chain_state: chain_state::ChainStateOracle,
    chain_minimum: chain_minimum::ChainMinimumOracle,
    moves: moves::MoveOracle,
    partial_reads: partial_reads::PartialReadOracle,
    peers: peers::Peers,
    move_restraint: move_restraint::MoveRestraintOracle,
    move_abort: move_abort::MoveAbortOracle,
    voter_restraint: voter_restraint::VoterRestraintOracle,
    write_back: write_back::WriteBackOracle,
    avoided: Vec<NodeId>,
    /// The last Raft entry that the process has written as the leader.
    last_written: Option<(Term, Epoch)>,
}

/// The node whose step is checked, and what is known about the rest of the run.
struct Check<'a> {
    id: NodeId,
    view: &'a NodeView<'a>,
    cluster: &'a ClusterState,
    keys: &'a Keys,
    durable: &'a DurabilityOracle,
    /// The input that the node has handled, unless it was a successful storage result, and its effects.
    input: Option<&'a Input>,
    effects: &'a [Effect],
    topics: topics::Topics,
    has_forced_recovery: bool,
    /// The disks that the node has taken for faulty before or after this step.
    avoided: Vec<NodeId>,
    /// The last Raft entry that the node has written as the leader before this step.
    last_written: Option<(Term, Epoch)>,
    violations: RefCell<&'a mut ViolationSink>,
}

impl StepOracles {
    pub(super) fn new(nodes: usize, down_after: u64) -> Self {
        let restores = restore::RestoreOracle::new(down_after);
        Self { processes: vec![ProcessOracles::default(); nodes], restores, ..Self::default() }
    }
}

impl ProcessOracles {
    /// Runs the oracles that need nothing but the step and the records of other processes.
    fn on_step(&mut self, check: &Check<'_>, across_boots: &mut AcrossBoots, restores: &restore::RestoreOracle) {
        let config = check.view.config;
        if config.probe_interval.as_micros() > 0 {
            check.notify(&mut self.swim, |oracle| oracle.on_step(check));
        }
        check.notify(&mut self.refusals, |oracle| oracle.on_step(check));
        check.notify(&mut self.slow_paths, |oracle| oracle.on_step(check));
        check.notify(&mut self.evidence, |oracle| oracle.on_step(check, &mut across_boots.used_rounds));
        check.notify(&mut self.renewals, |oracle| oracle.on_step(check));
        check.notify(&mut self.requests, |oracle| oracle.on_step(check));
        check.notify(&mut self.partial_reads, |oracle| oracle.on_step(check));
        check.notify(&mut self.write_back, |oracle| oracle.on_step(check));
        check.notify(&mut self.cleanup, |oracle| oracle.on_step(check));
        check.notify(&mut self.replay, |oracle| oracle.on_step(check, &mut across_boots.replay_numbers));
        check.notify(&mut self.handshake, |oracle| oracle.on_step(check, &mut across_boots.lineages));
        if config.election_timeout.as_micros() == 0 {
            return;
        }
        check.notify(&mut self.raft_progress, |oracle| oracle.on_step(check));
        check.notify(&mut self.moves, |oracle| oracle.on_step(check));
        check.notify(&mut self.peers, |oracle| oracle.on_input(check));
        check.notify(&mut self.move_restraint, |oracle| oracle.on_step(check, &self.peers, &self.moves, restores));
        check.notify(&mut self.move_abort, |oracle| oracle.on_step(check, &self.peers));
        check.notify(&mut self.voter_restraint, |oracle| oracle.on_step(check, &self.peers));
        check.notify(&mut self.peers, |oracle| oracle.on_effects(check));
        check.notify(&mut self.gc_rounds, |oracle| oracle.on_step(check));
        check.notify(&mut self.old_values, |oracle| oracle.on_step(check));
        check.notify(&mut self.lease_grants, |oracle| oracle.on_step(check, &mut across_boots.settings));
        if check.cluster.has_chains() {
            check.notify(&mut self.chain_state, |oracle| oracle.on_step(check));
            self.exclusions.on_step(check);
            check.notify(&mut self.chain_minimum, |oracle| oracle.on_step(check));
            damaged_copies::on_step(check);
        }
    }
}

impl Oracles {
    pub(super) fn on_node_event(
        &mut self,
        keys: &Keys,
        view: &NodeView<'_>,
        event: NodeEvent<'_>,
        violations: &mut ViolationSink,
    ) {
        let Some(cluster) = view.node.cluster() else { return };
        let has_operations = self.has_operations;
        let Self { steps, durable, ops, answers, siblings, ttl, purges, clocks, wal_loss, available, .. } = self;
        let StepOracles {
            records,
            restores,
            stragglers,
            fallbacks,
            repair,
            raft,
            leases,
            reconfiguration,
            recovery,
            streams,
            joins,
            across_boots,
            processes,
        } = steps;
        let (input, effects) =
            if let NodeEvent::Handled { input, effects } = event { (input, effects) } else { (None, &[][..]) };
        let foreign = input.filter(|input| recovery::is_foreign(input, cluster));
        let input = input.filter(|_| foreign.is_none());
        let (id, violations) = (node_id_at(view.index), RefCell::new(violations));
        let has_forced_recovery = recovery.has_begun();
        let known = &mut processes[view.index].avoided;
        let mut avoided = std::mem::replace(known, view.node.avoided_members());
        avoided.extend_from_slice(known);
        let topics = topics::of_step(input, effects);
        let check = &Check {
            topics,
            avoided,
            last_written: processes[view.index].last_written,
            id,
            view,
            cluster,
            keys,
            durable,
            input,
            effects,
            has_forced_recovery,
            violations,
        };
        let nodes = processes.len();
        let is_any_disk_damaged = || (0..nodes).any(|node| wal_loss.is_damaged(node));
        let process = &mut processes[view.index];
        match event {
            NodeEvent::Started => {
                *process = ProcessOracles::default();
                process.handoff.on_started(check);
                process.handshake.on_started(check);
                process.lease_grants.on_started(check);
                repair.on_started(check);
                restores.on_started(check);
                if wal_loss.has_started_on_older_disk(view.index) {
                    raft.forget_disk(id);
                }
                raft.read_disk(check);
                leases.on_started(check);
                recovery.on_step(check);
            }
            NodeEvent::Handled { .. } => {
                check.notify(recovery, |oracle| oracle.on_step(check));
                foreign.into_iter().for_each(|input| recovery::check_foreign_message(check, input));
                check.notify(records, |oracle| oracle.on_step(check, clocks));
                if matches!(view.node.standing(), IdentityStatus::Bootstrapping | IdentityStatus::Finalizing) {
                    available.on_bootstrapping(view.at);
                }
                let open = (0..).zip(ops.iter()).filter(|(_, op)| op.what.is_some() && op.outcome.is_none());
                available
                    .on_step(effects, open.filter(|(_, op)| keys[op.key as usize].keyspace.sloppy).map(|(at, _)| at));
                check.notify(&mut process.handoff, |oracle| oracle.on_step(check));
                let has_local_read = |key: usize| {
                    let mut reads = ops.iter().filter(|op| (op.what, op.key as usize) == (Some(OpKind::Get), key));
                    reads.any(|read| matches!(read.need, Need::Regional(level) if level.is_local()))
                };
                check.notify(fallbacks, |oracle| oracle.on_step(check, has_local_read));
                check.notify(repair, |oracle| oracle.on_step(check, &process.handoff));
                let is_read = |call: CallId| {
                    answers
                        .op_of_call(call.sequence as usize)
                        .is_some_and(|op| ops[op as usize].what == Some(OpKind::Get))
                };
                check.notify(&mut process.read_repair, |oracle| oracle.on_step(check, is_read));
                if view.config.election_timeout.as_micros() > 0 {
                    check.notify(raft, |oracle| oracle.on_step(check));
                    check.notify(&mut process.raft_timing, |oracle| oracle.on_step(check));
                    check.notify(leases, |oracle| oracle.on_step(check));
                    check.notify(restores, |oracle| oracle.on_step(check));
                    check.notify(&mut process.rebuild, |oracle| oracle.on_step(check, restores, stragglers));
                }
                check.notify(reconfiguration, |oracle| oracle.on_step(check, raft, leases));
                check.notify(streams, |oracle| oracle.on_step(check));
                if cluster.has_chains() {
                    check.notify(joins, |oracle| oracle.on_step(check));
                }
                process.on_step(check, across_boots, restores);
                if let Some((epoch, entry)) = check.new_entries().last() {
                    process.last_written = Some((entry.term, epoch));
                }
            }
            NodeEvent::Wrote { records: changes, has_raft_rows } => {
                for change in changes {
                    records.on_change(
                        check,
                        change,
                        &records::History { has_operations, ops, answers, siblings, ttl, purges },
                    );
                    fallbacks.on_change(check, change, is_any_disk_damaged());
                    repair.on_change(check, change);
                }
                if has_raft_rows {
                    raft.read_disk(check);
                }
            }
            NodeEvent::HintsDrained { targets } => {
                process.handoff.on_drained(check, targets, fallbacks.stored_deliveries(check, is_any_disk_damaged()));
            }
        }
    }
}

impl<'a> Check<'a> {
    /// Runs `on_step` if the step concerns the oracle.
    fn notify<O: Subscriber>(&self, oracle: &mut O, on_step: impl FnOnce(&mut O)) {
        if self.topics & O::TOPICS != 0 || oracle.needs_step(self) {
            on_step(oracle);
        } else if cfg!(debug_assertions) && self.view.at.is_multiple_of(AUDIT_ONE_IN) {
            let state = |oracle: &O| (postcard::to_vec(oracle), self.violations.borrow().found.len());
            let before = state(oracle);
            on_step(oracle);
            assert!(state(oracle) == before, "{} lacks a topic of {:?}", std::any::type_name::<O>(), self.effects);
        }
    }

    /// Returns whether the node takes a member for slow, or its disk for broken. `peers.rs` and `service_level/status.rs` check that view.
    fn avoids(&self, member: NodeId) -> bool {
        self.avoided.contains(&member)
    }

    /// Returns whether a domain would get a majority of `set` that it lacks, if `to` took the place of `from`.
    fn gains_majority(&self, set: impl Iterator<Item = NodeId>, from: NodeId, to: NodeId) -> bool {
        let path = |node: NodeId| {
            let member = self.cluster.members().find(|member| member.id == node);
            member.map_or([""; 3], |member| [&member.region, &member.zone, &member.rack])
        };
        crate::layout::gains_majority(&set.map(path).collect::<Vec<_>>(), &path(from), &path(to))
    }

    /// Checks one rule. `problem` continues a sentence that starts with the node's name.
    fn require(
        &self,
        property: Property,
        key: impl Into<Option<usize>>,
        holds: bool,
        problem: impl FnOnce() -> String,
    ) {
        self.require_unless(None, property, key, holds, problem);
    }

    /// Like [`Self::require`], for a failure that an `exemption` may cover.
    fn require_unless(
        &self,
        exemption: Option<Exemption>,
        property: Property,
        key: impl Into<Option<usize>>,
        holds: bool,
        problem: impl FnOnce() -> String,
    ) {
        let mut violations = self.violations.borrow_mut();
        violations.checked.insert(property);
        if !holds {
            let result = fail_check(property, format!("{} {}", self.id, problem()));
            let relies_on_disks = !property.is_about_one_process() || self.view.is_disk_damaged;
            let result = result.map_err(|found| PendingViolation { relies_on_disks, exemption, ..found });
            violations.record(key, None, result);
        }
    }

    /// Like [`Self::require`], for a rule that no loss of data excuses.
    fn require_always(&self, property: Property, holds: bool, problem: impl FnOnce() -> String) {
        self.violations.borrow_mut().checked.insert(property);
        if !holds {
            let result = fail_check(property, format!("{} {}", self.id, problem()));
            let unexcused = |found| PendingViolation { relies_on_disks: false, ..found };
            self.violations.borrow_mut().record(None, None, result.map_err(unexcused));
        }
    }

    /// Returns whether the node has crossed a lowered limit in this batch of steps.
    fn has_crossed(&self, limit: Limit) -> bool {
        self.view.node.config().is_some_and(|config| config.limits.is_crossed(limit))
    }

    fn limit(&self, limit: Limit) -> usize {
        self.view.node.config().expect("a node with a cluster state has an identity").limits.get(limit)
    }

    fn is_serving(&self) -> bool {
        self.view.node.standing() == IdentityStatus::Member
    }

    /// Returns whether a serving node has just run all its due timers.
    fn has_run_timers(&self) -> bool {
        matches!(self.input, Some(Input::Tick)) && self.is_serving()
    }

    /// Returns the node's monotonic time in microseconds.
    fn now(&self) -> u64 {
        self.view.now.monotonic.as_micros()
    }

    fn received(&self) -> Option<(NodeId, &'a Body)> {
        if let Input::Message { from, message } = self.input? { Some((*from, &message.body)) } else { None }
    }

    /// Returns whether a serving node has received a message from the current incarnation of a member.
    fn is_from_current_member(&self) -> bool {
        let Some(Input::Message { from, message }) = self.input else { return false };
        let admitted = self.cluster.admitted_incarnation(*from);
        let is_current = admitted.is_none_or(|admitted| admitted.incarnation == message.sender.incarnation);
        self.is_serving() && self.cluster.is_member(*from) && is_current
    }

    /// Returns whether such a message was also from an accepted boot. Any other is asked to introduce itself.
    fn is_admitted_message(&self) -> bool {
        let is_rejection = |(_, body)| matches!(body, &Body::Identity(IdentityMessage::Stranger { .. }));
        self.is_from_current_member() && !self.sent().any(is_rejection)
    }

    fn messages(&self) -> impl Iterator<Item = (NodeId, &'a Message)> + use<'a> {
        self.effects.iter().filter_map(|effect| match effect {
            Effect::Send { to, message } => Some((*to, message)),
            _ => None,
        })
    }

    fn sent(&self) -> impl Iterator<Item = (NodeId, &'a Body)> + use<'a> {
        self.messages().map(|(to, message)| (to, &message.body))
    }

    fn notices(&self) -> impl Iterator<Item = &'a Notice> + use<'a> {
        self.effects.iter().filter_map(|effect| if let Effect::Notice(notice) = effect { Some(notice) } else { None })
    }

    fn has_reached(&self, point: CoveragePoint) -> bool {
        self.notices().any(|notice| notice.is_coverage_point(point))
    }

    /// Returns whether the node has applied or learned a change of the configuration.
    fn is_reconfigured(&self) -> bool {
        self.topics & topics::CONFIGURATION != 0
            && self.notices().any(|notice| matches!(notice, Notice::Configuration(_)))
    }

    fn storage_ops(&self) -> impl Iterator<Item = (Owner, &'a StoreOp)> + use<'a> {
        self.effects.iter().filter_map(|effect| match effect {
            Effect::Store { token, op } => Some((token.owner, op)),
            _ => None,
        })
    }

    /// Returns the Raft entries of its own term that a leader writes for the first time. After a failed write it repeats
    /// them, which is no new decision.
    fn new_entries(&self) -> impl Iterator<Item = (Epoch, &'a Entry)> + '_ {
        self.storage_steps().filter_map(|step| {
            let Step::Fact(fact) = step else { return None };
            let Fact::Entry { epoch, entry } = &**fact else { return None };
            let is_repeated = self.last_written.is_some_and(|(term, last)| term == entry.term && *epoch <= last);
            (self.view.node.leader() == (entry.term, Some(self.id)) && !is_repeated).then_some((*epoch, entry))
        })
    }

    /// Returns the change that a leader appends in this step, if the step also reaches a coverage point. That tells the
    /// leader's own decisions from the proposals of others.
    fn change_planned_at(&self, point: CoveragePoint) -> Option<&'a Change> {
        if !self.has_reached(point) {
            return None;
        }
        let (_, entry) = self.new_entries().find(|(index, _)| *index == self.cluster.epoch().next())?;
        Some(&entry.change)
    }

    fn storage_steps(&self) -> impl Iterator<Item = &'a Step> + use<'a> {
        let effects = if self.topics & topics::WRITE == 0 { &[] } else { self.effects };
        let writes = effects.iter().filter_map(|effect| match effect {
            Effect::Store { op: StoreOp::Apply { steps }, .. } => Some(steps.iter()),
            _ => None,
        });
        writes.flatten()
    }

    /// Returns the replicas of a key in the node's configuration, if that has the key's placement group yet.
    fn replicas(&self, key: usize) -> Option<Replicas<'a>> {
        let PartitionRef { group, id: partition } = self.keys[key].partition;
        self.cluster.has_partition(group, partition).then(|| self.cluster.replicas(group, partition))
    }

    fn keys_in(&self, partition: PartitionRef) -> impl Iterator<Item = usize> + '_ {
        (0..self.keys.len()).filter(move |key| self.keys[*key].partition == partition)
    }

    /// Returns the versions in one of the node's rows.
    fn stored(&self, row: &Row) -> Summary {
        self.view.tree.value(row).and_then(RowValue::record).map_or(Summary::ABSENT, Record::summary)
    }

    /// Returns whether these versions of a key have ever been durable on `node`.
    fn has_stored(&self, node: NodeId, key: usize, versions: &Summary) -> bool {
        versions.is_absent() || self.durable.ever_held(node.0 as usize - 1, key).covers(versions)
    }
}

fn is_in_sync(replicas: Replicas<'_>, node: NodeId) -> bool {
    replicas.old_replicas().any(|slot| slot.node == node && slot.counted)
}

fn fact_in(value: &RowValue) -> Option<Fact> {
    if let RowValue::Bytes(bytes) = value { Fact::decode(bytes) } else { None }
}
