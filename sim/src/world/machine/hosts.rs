//! All simulated machines and the network between them.
//!
//! Other modules add methods to `Hosts` for handling one input on one node, for disk I/O and process restarts, and for
//! message delivery. They share one type because a crash affects all three.

use super::host::{Host, Process};
use crate::exemption::Exemption;
use crate::oracle::{MessageCounts, NodeEvent, NodeView, Observation};
use crate::table::Table;
use crate::world::context::Context;
use crate::world::event::Event;
use crate::world::load::Load;
use crate::world::network::Network;
use crate::world::rollback_detection::RollbackDetection;
use quorate_core::types::config::{BootstrapConfig, Config, SLOW_WRITE_DEFAULT};
use quorate_core::types::id::{Epoch, NodeId, Term};
use quorate_core::types::row::{Row, RowKind, RowRange};
use quorate_core::types::time::Duration;
use quorate_core::types::version::Hlc;
use quorate_core::{Effects, IdentityStatus};
use quorate_traces::{
    DiskFate, Fault, FaultKind, FaultRecord, LastReads, Latency, NodeTrace, Plan, Shape, TriggerPlan,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The retry delay for a flush that found the disk full.
const FLUSH_RETRY_DELAY: u64 = 20_000;
/// The maximum number of inputs that compete for a slow machine's next turn; all but one are deferred again. Further
/// inputs wait in a queue, or a flood of n messages would take n² events.
const DEFERRED_INPUTS_MAX: u32 = 256;

/// The machines of a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Hosts {
    pub(crate) all: Table<Host, 1>,
    pub(crate) network: Network,
    pub(crate) bootstrap: BootstrapConfig,
    pub(crate) config: Config,
    pub(crate) in_flight: InFlightCounts,
    /// The queries of the final reads that have already been dropped once, by link, boot and request. `None` while no
    /// queries are to be dropped.
    pub(crate) dropped_queries: Option<BTreeSet<(u32, u32, u64, u64)>>,
    /// The pairs of members that have found their replicas equal since the cluster became idle. `None` before then.
    pub(in crate::world) equal_when_idle: Option<BTreeSet<(u32, NodeId)>>,
    /// Tracks which peers would detect a disk rollback, in runs where one can happen.
    pub(in crate::world) rollback_detection: Option<RollbackDetection>,
    /// The number of messages delivered.
    pub(crate) deliveries: u64,
    pub(crate) load: Load,
    /// The counts of messages sent, whether or not they arrived.
    pub(crate) sent: MessageCounts,
    /// The time of healing, and the message counts at that time.
    pub(crate) healed: (u64, MessageCounts),
    /// The arrival time of the last message sent before healing. A fault's effects can last until then.
    pub(crate) last_delayed_arrival: u64,
    /// A reusable buffer for a node's effects. Empty between inputs.
    #[serde(skip)]
    pub(crate) effects: Effects,
    /// Whether a configuration service admits joining nodes. Without one, such a node never becomes a member.
    admits_joiners: bool,
    /// The latency of a read that misses the cache. `None` if all reads complete at once.
    pub(super) miss_latency: Option<Latency>,
    /// The share of reads and scans that fail, per million.
    pub(super) read_errors: u32,
    /// The share of syncs after which a value is damaged, per million.
    pub(in crate::world) value_damage: u32,
    /// Whether the plan has operator steps, which decide the disks that are lost.
    pub(in crate::world) has_operator: bool,
    /// The `chain_members_min` of each machine.
    chain_minimums: Vec<u8>,
    /// Whether the files of the initial members name no replica count.
    pub(in crate::world) has_default_counts: bool,
    /// The GC delay in microseconds, if the plan has tombstone GC.
    pub(crate) gc_delay: Option<u64>,
    /// The triggers that have not fired.
    pub(in crate::world) triggers: Vec<TriggerPlan>,
    /// The node being recorded, and its trace so far.
    #[serde(skip)]
    pub(crate) recording: Option<(usize, Option<NodeTrace>)>,
}

/// Counts of the messages in flight.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InFlightCounts {
    /// Messages that a request waits for, or that change a node's data.
    pub(crate) foreground: u64,
    /// Messages that periodic protocols send even when the cluster is idle.
    pub(crate) background: u64,
}

impl InFlightCounts {
    pub(crate) fn counter_mut(&mut self, background: bool) -> &mut u64 {
        if background { &mut self.background } else { &mut self.foreground }
    }
}

/// Returns whether a node may start on an earlier state of its disk without noticing.
fn may_roll_back(faults: &[FaultRecord]) -> bool {
    faults.iter().any(|record| matches!(record.fault, Fault::Rot { .. } | Fault::Restore { marked: false, .. }))
}

impl Hosts {
    /// Creates the machines, all of them down, and a fault-free network.
    pub(crate) fn new(cx: &mut Context, plan: &Plan, bootstrap: BootstrapConfig, config: Config) -> Self {
        // Such a run requires two reads to repair every replica.
        let checks_read_repair = cx.plan.shape.phases.last_reads == LastReads::OneNode;
        let has_partial_reads = !(checks_read_repair && cx.is_exempt(Exemption::SpareReplicas));

        let shape = &cx.plan.shape;
        let (nodes, seed) = (shape.cluster.machines(), shape.seed);
        // GC needs the Raft log.
        let gc_delay = plan.gc_delay.filter(|delay| *delay > 0 && shape.timeouts.election > 0);
        let down_after = Duration::from_micros(plan.effective_down_after());
        // A node measures a slow disk until it recovers, so a run whose disks are always slow would never become idle.
        let slow_write = SLOW_WRITE_DEFAULT.max(Duration::from_micros(2 * longest_batch(shape)));
        let chain_minimums: Vec<u8> = (1..=nodes).map(|id| plan.chain_minimum(NodeId(id))).collect();

        Self {
            all: (0..nodes)
                .map(|node| Host {
                    down_after,
                    slow_write: plan.realistic.map(|_| slow_write),
                    chain_members_min: chain_minimums[node as usize],
                    limits: plan.fixed_limits().expect("the plan has been checked"),
                    value_bytes_max: plan.value_limit(NodeId(node + 1)),
                    has_partial_reads,
                    ..Host::new(plan, node, gc_delay)
                })
                .collect(),
            network: Network::new(seed, nodes, cx.layout.clone(), &shape.net, &shape.scheduler, &plan.directives)
                .with_connections(plan)
                .with_delays(plan.experiment.as_ref().map(|it| it.delays.clone())),
            bootstrap,
            config,
            in_flight: InFlightCounts::default(),
            dropped_queries: None,
            equal_when_idle: None,
            rollback_detection: may_roll_back(&cx.plan.faults).then(RollbackDetection::default),
            deliveries: 0,
            load: Load::new(nodes),
            sent: MessageCounts::default(),
            healed: (0, MessageCounts::default()),
            last_delayed_arrival: 0,
            effects: Effects::default(),
            admits_joiners: shape.service.is_some(),
            miss_latency: plan.slow_reads,
            read_errors: plan.read_errors_per_million.unwrap_or(0),
            value_damage: plan.value_damage_per_million.unwrap_or(0),
            has_operator: !plan.operator.is_empty(),
            chain_minimums,
            has_default_counts: plan.has_default_counts,
            gc_delay,
            triggers: plan.triggers.clone(),
            recording: None,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    /// Returns the generation of a machine's current or next process.
    pub(crate) fn generation(&self, node: usize) -> u32 {
        self.all[node].generation
    }

    /// Returns whether the process with this generation is running.
    pub(crate) fn is_running(&self, node: usize, generation: u32) -> bool {
        self.all[node].running().is_some() && self.all[node].generation == generation
    }

    /// Reports a step of a running node to the step oracles.
    pub(in crate::world) fn report_node_event(&self, cx: &mut Context, index: usize, event: NodeEvent<'_>) {
        let host = &self.all[index];
        let (Some(running), Some(config)) = (host.running(), &host.config) else { return };
        let view = &NodeView {
            index,
            node: &running.node,
            config,
            tree: host.tree().all(),
            now: host.clock.read(cx.now),
            at: cx.now,
            gc_delay: host.gc_delay.as_micros(),
            chain_minimums: &self.chain_minimums,
            is_disk_damaged: host.is_disk_damaged,
            has_lost_rows: host.tree().has_lost_rows(),
            has_disk_failed: running.has_disk_failed,
        };
        cx.observe(Observation::Node { view, event });
    }

    /// Returns whether a node is currently a full member.
    pub(crate) fn is_member(&self, node: usize) -> bool {
        let running = self.all[node].running();
        running.is_some_and(|running| running.node.standing() == IdentityStatus::Member)
    }

    /// Returns whether a node may be permanently unavailable.
    pub(crate) fn may_be_lost(&self, node: usize) -> bool {
        let standing = self.all[node].running().map(|running| running.node.standing());
        // A node restored from a backup taken before bootstrap waits for all bootstrap nodes again, one of which may be
        // gone.
        let waits_for_bootstrap = standing == Some(IdentityStatus::Bootstrapping) && self.all[node].is_disk_damaged;
        self.is_gone(node) || waits_for_bootstrap && (0..self.len()).any(|other| self.is_gone(other))
    }

    fn is_gone(&self, node: usize) -> bool {
        let host = &self.all[node];
        match host.running().map(|running| running.node.standing()) {
            Some(IdentityStatus::Joining) => !self.admits_joiners,
            Some(IdentityStatus::Blank(_)) => true,
            Some(
                IdentityStatus::Starting
                | IdentityStatus::Bootstrapping
                | IdentityStatus::Returning
                | IdentityStatus::Finalizing
                | IdentityStatus::Member,
            ) => false,
            None => host.is_given_up() || !host.is_created,
        }
    }

    /// Returns whether a replica can serve `row`: neither the node nor the row is permanently lost.
    pub(crate) fn can_serve_row(&self, replica: usize, row: &Row) -> bool {
        let is_chained = self.is_chain(replica, row.range);
        // A chain's data is unusable without its update log.
        let updates = RowRange { kind: RowKind::Chain, ..row.range };
        let tree = self.all[replica].tree();
        let is_damaged = tree.is_damaged(row) || is_chained && tree.is_damaged_in(updates);
        !(self.may_be_lost(replica) || is_damaged || self.is_screening_blocked(replica, row.range))
    }

    /// Returns whether damage keeps a new replica from screening its rows against the GC floor, which it must do before
    /// it answers any request.
    fn is_screening_blocked(&self, replica: usize, range: RowRange) -> bool {
        let host = &self.all[replica];
        let needs_screening = host.cluster().is_some_and(|cluster| {
            cluster.gc_floor(range.group, range.partition) > Hlc::ZERO
                && !cluster.is_chain(range.group)
                && cluster.replicas(range.group, range.partition).needs_rebuild(host.id)
        });
        needs_screening && self.is_partition_incomplete(replica, range)
    }

    /// Returns whether a replica will never hold a complete partition, because the node is permanently unavailable or
    /// rows of any kind are damaged.
    pub(crate) fn is_partition_incomplete(&self, replica: usize, range: RowRange) -> bool {
        let is_chained = self.is_chain(replica, range);
        let kinds = RowKind::ALL.into_iter().filter(|kind| *kind != RowKind::Chain || is_chained);
        let tree = self.all[replica].tree();
        self.may_be_lost(replica) || kinds.map(|kind| RowRange { kind, ..range }).any(|range| tree.is_damaged_in(range))
    }

    fn is_chain(&self, replica: usize, range: RowRange) -> bool {
        let cluster = self.all[replica].cluster();
        cluster.is_some_and(|cluster| cluster.is_chain(range.group))
    }

    /// Returns the epoch of a running node, or `None` if it is down or has no cluster state.
    pub(crate) fn epoch(&self, node: usize) -> Option<Epoch> {
        self.all[node].cluster().map(|cluster| cluster.epoch())
    }

    /// Returns the node that considers itself Raft leader in the highest term.
    pub(crate) fn leader(&self) -> Option<u32> {
        let leaders = self.all.iter().filter_map(|host| {
            let (term, leader) = host.running()?.node.leader();
            (leader == Some(host.id)).then_some((term, host.id.0 - 1))
        });
        leaders.max().map(|(_, leader)| leader)
    }

    /// Returns whether the nodes run Raft elections, even if there is no leader at the moment.
    pub(crate) fn uses_elections(&self) -> bool {
        self.all.iter().filter_map(Host::running).any(|running| running.node.leader().0 > Term(self.config.epochs_from))
    }

    /// Returns whether every bootstrap node has been a full member. Before that, disk damage would block bootstrap
    /// forever.
    pub(crate) fn is_bootstrapped(&self) -> bool {
        self.all.iter().all(|host| host.was_member || !host.is_bootstrap_node)
    }

    /// Returns the first full member at or after index `from`, wrapping around. Other nodes cannot coordinate requests.
    pub(crate) fn next_member(&self, from: usize) -> Option<NodeId> {
        let nodes = self.len();
        let around = (0..nodes).map(|step| (from + step) % nodes);
        around.into_iter().find(|&node| self.is_member(node)).map(|node| NodeId(node as u32 + 1))
    }

    /// Returns `event` if its machine can handle it now. Otherwise drops it if its process is gone, or queues or
    /// reschedules it.
    pub(crate) fn admit(&mut self, cx: &mut Context, event: Event) -> Option<Event> {
        let Some((node, generation)) = event.recipient() else { return Some(event) };
        let host = &self.all[node];
        if generation.is_some_and(|generation| host.generation != generation) {
            return None;
        }
        // A paused node handles all its events when it resumes.
        if host.paused_until.is_some() {
            cx.fault_had_effect(FaultKind::Pause);
            self.all[node].backlog.push_back(event);
            return None;
        }
        if host.is_slow()
            && let Some(later) = self.all[node].busy_until(cx.now)
        {
            cx.fault_had_effect(FaultKind::SlowNode);
            let host = &mut self.all[node];
            match host.deferred_inputs > DEFERRED_INPUTS_MAX && host.running().is_some() {
                true => host.backlog.push_back(event),
                false => cx.schedule_at(later, node, event),
            }
            return None;
        }
        if !self.all[node].backlog.is_empty() {
            // Release one queued event for each one accepted, or all of them once the machine is no longer slow.
            let host = &mut self.all[node];
            let count = if host.is_slow() { 1 } else { host.backlog.len() };
            host.backlog.drain(..count).for_each(|event| cx.schedule_at(cx.now, node, event));
        }
        Some(event)
    }

    pub(crate) fn pause(&mut self, cx: &mut Context, node: usize, until: u64) {
        let host = &mut self.all[node];
        host.paused_until = Some(host.paused_until.unwrap_or(0).max(until));
        cx.schedule_at(until, node, Event::Resume { node: node as u32 });
    }

    pub(crate) fn resume(&mut self, cx: &mut Context, node: usize) {
        let host = &mut self.all[node];
        if host.paused_until.is_none_or(|until| until > cx.now) {
            return;
        }
        host.paused_until = None;
        // The queued events all become due at once, in arbitrary order.
        for event in std::mem::take(&mut host.backlog) {
            cx.schedule_at(cx.now, node, event);
        }
    }

    /// Starts the bootstrap nodes, and schedules the first start of the machines that join later.
    pub(crate) fn start_all(&mut self, cx: &mut Context) {
        let bootstrap_nodes = cx.plan.shape.cluster.nodes as usize;
        for node in bootstrap_nodes..self.len() {
            let at = cx.plan.shape.cluster.joins[node - bootstrap_nodes];
            cx.schedule_at(at, node, Event::Restart { node: node as u32, generation: 0 });
        }
        (0..bootstrap_nodes).for_each(|node| self.start(cx, node));
    }

    /// Starts a process on a machine that is down, or replaces one whose disk has failed, unless its generation has changed
    /// since the restart was scheduled.
    pub(crate) fn restart(&mut self, cx: &mut Context, node: usize, generation: u32) {
        let host = &self.all[node];
        if host.generation == generation && host.running().is_none() {
            self.start(cx, node);
        } else if host.generation == generation && host.has_disk_failed() {
            self.crash(cx, node, DiskFate::AnySubset, 0);
        }
    }

    /// Completes a flush of a node's tree.
    pub(crate) fn flushed(&mut self, cx: &mut Context, node: usize, position: quorate_core::types::id::LogPosition) {
        let Host { process, disk, generation, .. } = &mut self.all[node];
        if let Process::Up(running) = process {
            if disk.is_full() {
                // Tables need disk space too. Their data stays in memory and in the WAL, and the flush is retried.
                cx.count_event("host: flush postponed because the disk is full");
                running.store.set_full(true);
                let retry = Event::Flushed { node: node as u32, generation: *generation, position };
                return cx.schedule_at(cx.now + FLUSH_RETRY_DELAY, node, retry);
            }
            running.flushed(position, disk);
        }
        self.collect_coverage(cx, node);
    }

    /// Ends all faults on machines and links, and schedules a restart of the machines that are down.
    pub(crate) fn heal(&mut self, cx: &mut Context) {
        self.network.heal();
        self.triggers.clear();
        self.value_damage = 0;
        self.read_errors = 0;
        for node in 0..self.len() {
            self.scrub(node);
            self.free_disk_space(cx, node);
            let host = &mut self.all[node];
            host.disk.set_lying(false);
            host.disk.disarm();
            host.extra_disk_latency = 0;
            host.slow_inputs = (0, 0);
            host.pending_crash = None;
            host.clock.correct(cx.now);
            // A write may have failed without the process knowing yet.
            host.down_after_stop = 0;
            if host.has_disk_failed() {
                self.crash(cx, node, DiskFate::AnySubset, 0);
            }
            let host = &mut self.all[node];
            if host.paused_until.is_some() {
                host.paused_until = Some(cx.now);
                self.resume(cx, node);
            }
            let host = &mut self.all[node];
            if host.running().is_none() && host.is_created {
                let (generation, later) = (host.generation, host.rng.below(10_000));
                cx.schedule_at(cx.now + later, node, Event::Restart { node: node as u32, generation });
            }
        }
    }

    /// Returns whether `node` is a running member with no hints left to replay.
    pub(crate) fn has_replayed_all_hints(&self, node: NodeId) -> bool {
        let node = node.0 as usize - 1;
        self.is_member(node) && self.all[node].running().is_some_and(|running| running.node.hints().is_empty())
    }

    /// Returns whether the cluster is quiescent: no foreground messages are in flight, and no node has work pending.
    /// Periodic traffic does not count.
    pub(crate) fn is_quiescent(&self) -> bool {
        let idle = |host: &Host| {
            host.running().is_none_or(|running| running.is_idle() && !running.node.gc_status().is_collecting)
        };
        self.in_flight.foreground == 0 && self.all.iter().all(idle) && !self.has_pending_hints()
    }

    /// Returns whether any node holds hints for a replica that could accept them, or may still have to store some.
    fn has_pending_hints(&self) -> bool {
        // A node that is fenced at its start, or is not admitted, never opens its chains.
        let mut nodes = self.all.iter().filter_map(Host::running).map(|running| &running.node);
        if nodes.any(|node| {
            node.has_background_writes()
                && !matches!(node.standing(), IdentityStatus::Blank(_) | IdentityStatus::Joining)
        }) {
            return true;
        }
        let holders = self.all.iter().enumerate().filter(|(holder, _)| self.is_intact_member(*holder));
        let replicas = holders.filter_map(|(_, host)| Some(host.running()?.node.hints())).flatten();
        replicas.into_iter().any(|(replica, _)| self.is_intact_member(replica.0 as usize - 1))
    }

    /// Returns whether a node is a full member with no damaged rows.
    pub(crate) fn is_intact_member(&self, node: usize) -> bool {
        self.is_member(node) && !self.all[node].tree().is_damaged_anywhere()
    }

    /// Discards what has been recorded of `node`. The recording starts again with its next input.
    pub(in crate::world) fn restart_recording(&mut self, node: usize) {
        if let Some((recorded, trace)) = &mut self.recording
            && *recorded == node
        {
            *trace = None;
        }
    }

    /// Draws random choices from another seed from now on.
    pub(crate) fn reseed(&mut self, seed: u64) {
        use crate::rng::{Purpose, Stream};
        self.network.reseed(seed);
        for (index, host) in self.all.iter_mut().enumerate() {
            host.rng = Stream::new(seed, Purpose::Disk, index as u64);
        }
    }
}

/// Returns the longest time that a disk without a fault takes to write and sync one batch.
pub(crate) fn longest_batch(shape: &Shape) -> u64 {
    let longest = |latency: Latency| match latency {
        Latency::Uniform { max, .. } | Latency::HeavyTail { max, .. } => max,
        Latency::Exponential { min, mean } => min + 20 * mean,
    };
    longest(shape.disk.write) + longest(shape.disk.sync)
}
