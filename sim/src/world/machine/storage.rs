//! The simulated host's disk path: group commit, commit markers, segment allocation and flushes. Also process crashes
//! and restarts.
//!
//! A batch is written when it is sealed, and synced some time later. A crash in between may lose or tear it.

use super::deletions::{report_range_deletions, waiting_deletions};
use super::host::{EmptyDisk, Host, PendingCrash, Process, Start};
use super::hosts::Hosts;
use super::replay::{check_exact_replay, check_replay_with_read_faults, report_failed_step};
use super::stale_batches::check_stale_batches;
use super::tree::{ReadFault, SimTree, TreeChanges};
use crate::exemption::Exemption;
use crate::node_settings;
use crate::oracle::{KeyWrite, NodeEvent, Observation};
use crate::world::context::{Context, NodeOutput};
use crate::world::event::Event;
use quorate_core::Input;
use quorate_core::cluster::{ClusterState, ClusterVersion};
use quorate_core::io::storage_op::{Step, StepOutcome, StoreError, StoreOutcome};
use quorate_core::storage::store::OpenError;
use quorate_core::storage::wal::{self, DiskError};
use quorate_core::types::config::Config;
use quorate_core::types::id::{LogPosition, NodeId, StoreToken};
use quorate_core::types::non_empty::NonEmpty;
use quorate_core::types::scaling::FixedLimit;
use quorate_core::types::version::{Record, Summary};
use quorate_traces::{CrashPoint, DiskFate, FaultKind};

/// The time that the WAL must be idle before a commit marker is written after its newest batch.
const COMMIT_MARKER_DELAY: u64 = 10_000;
/// The delay before a machine retries opening its store.
const REOPEN_DELAY: u64 = 20_000;

impl Hosts {
    /// Seals the pending operations into a batch and writes it, unless a batch is already in flight.
    pub(crate) fn seal_batch(&mut self, cx: &mut Context, node: usize) {
        let Some(running) = self.all[node].running_mut() else { return };
        if running.batch.is_some() || running.has_disk_failed {
            return;
        }
        if let Some(batch) = running.store.seal() {
            self.write_batch(cx, node, batch);
        }
        self.prepare_segment(cx, node);
    }

    fn write_batch(&mut self, cx: &mut Context, node: usize, batch: wal::Batch) {
        let host = &mut self.all[node];
        if host.crashes_at(CrashPoint::BeforeWrite).is_some() {
            return self.crash_as_planned(cx, node);
        }
        let plan = &cx.plan.shape.disk;
        let wait = host.rng.latency(&plan.write) + host.rng.latency(cx.sync_latency()) + 2 * host.extra_disk_latency;
        let begins_at = host.disk_ready_at(cx.now);
        if host.extra_disk_latency > 0 || begins_at > cx.now {
            cx.fault_had_effect(FaultKind::SlowDisk);
        }
        let written = batch.write(&mut host.disk);
        cx.observe(Observation::Sealed { node, records: batch.records() });
        let generation = host.generation;
        if host.crashes_at(CrashPoint::BeforeSync).is_some() {
            // Crash between the write and the sync.
            let crash = host.pending_crash.take().expect("a crash is pending, as checked above");
            host.pending_crash = Some(PendingCrash { point: CrashPoint::Now, ..crash });
        }
        let Process::Up(running) = &mut host.process else { unreachable!("the process is running, as checked above") };
        running.batch = Some((batch, written));
        cx.schedule_at(begins_at + wait, node, Event::Sync { node: node as u32, generation });
    }

    fn prepare_segment(&mut self, cx: &mut Context, node: usize) {
        let host = &mut self.all[node];
        let Process::Up(running) = &mut host.process else { return };
        if let Some(prepare) = running.store.prepare() {
            running.preparing = Some(prepare);
            // A new file is first filled with zeros, which takes much longer than a sync.
            let wait = 3 * host.rng.latency(cx.sync_latency()) + host.extra_disk_latency;
            let generation = host.generation;
            cx.schedule_at(host.disk_ready_at(cx.now) + wait, node, Event::Prepared { node: node as u32, generation });
        }
    }

    /// Passes the coverage points reached by a node's store, and the disk faults that have struck, to the audit.
    pub(crate) fn collect_coverage(&mut self, cx: &mut Context, node: usize) {
        let host = &mut self.all[node];
        if let Process::Up(running) = &mut host.process {
            let reached = running.store.take_reached();
            if !reached.is_empty() {
                let role = host.role();
                reached.names().for_each(|point| cx.hit_coverage_point_as(role, point));
            }
        }
        host.limits.take_crossed().for_each(|limit| cx.hit_coverage_point_as(host.role(), limit.coverage_point()));
        for fault in host.disk.take_triggered() {
            cx.fault_had_effect(fault_kind_of(&fault));
        }
    }

    pub(crate) fn on_segment_prepared(&mut self, cx: &mut Context, node: usize) {
        let Host { process: Process::Up(running), disk, .. } = &mut self.all[node] else { return };
        let Some(prepare) = running.preparing.take().filter(|_| !running.has_disk_failed) else { return };
        let result = prepare.execute(disk);
        if result == Err(DiskError::Full) {
            cx.fault_had_effect(FaultKind::DiskFull);
            running.store.set_full(disk.is_full());
        }
        match running.store.prepared(result) {
            wal::Prepared::Ready | wal::Prepared::Full => self.seal_batch(cx, node),
            wal::Prepared::Stopped => return self.stop_writing(cx, node),
        }
        self.collect_coverage(cx, node);
    }

    /// Syncs the batch in flight and reports the results to the node.
    pub(crate) fn sync_batch(&mut self, cx: &mut Context, node: usize) {
        let host = &mut self.all[node];
        if host.crashes_at(CrashPoint::Now).is_some() {
            return self.crash_as_planned(cx, node);
        }
        let crashes_before_report = host.crashes_at(CrashPoint::BeforeReport).is_some();
        let Process::Up(running) = &mut host.process else { return };
        let (batch, written) = running.batch.take().expect("a batch is written before it is synced");
        let result = written.and_then(|()| batch.sync(&mut host.disk));
        if running.has_disk_failed {
            return;
        }
        if result == Ok(()) {
            running.ends_with_marker = batch.records() == 0;
        }
        if crashes_before_report {
            if result == Ok(()) {
                cx.observe(Observation::Synced { node });
            }
            return self.crash_as_planned(cx, node);
        }
        self.apply_batch(cx, node, Some(batch.id()), result);
    }

    /// Applies the durable operations, whose reads may fail, and reports the results to the node. Without a
    /// `batch`, this is the retry of a stalled store.
    fn apply_batch(
        &mut self,
        cx: &mut Context,
        node: usize,
        batch: Option<wal::BatchId>,
        result: Result<(), DiskError>,
    ) {
        let host = &mut self.all[node];
        let Process::Up(running) = &mut host.process else { return };
        let fails = self.read_errors > 0 && host.rng.below(2_000_000) < u64::from(self.read_errors);
        let (first, tree) = (running.store.applied().next(), running.store.tree_mut());
        tree.read_fault = fails.then(|| Box::new(ReadFault::Transient(host.rng.next_u64())));
        tree.changes = Some(TreeChanges::default());
        let operations: Vec<_> = running.store.waiting().take_while(|_| host.is_disk_damaged).cloned().collect();
        let deletions = waiting_deletions(running.store.waiting());

        let mut completed = Vec::new();
        let committed = match batch {
            Some(batch) => running.store.committed(batch, result, &mut completed),
            None => running.store.retry(&mut completed),
        };
        running.store.tree_mut().read_fault = None;
        let TreeChanges { records, has_raft_rows, .. } = running.store.tree_mut().changes.take().unwrap_or_default();
        if committed.is_err() {
            return self.stop_writing(cx, node);
        }

        if result == Ok(()) {
            report_range_deletions(cx, node, &deletions, &completed);
            // Reads do not see the stalled operations, so to the oracles the others are a batch of their own.
            cx.observe(Observation::Sealed { node, records: completed.len() as u32 });
            cx.observe(Observation::Synced { node });
            let stalled = running.store.waiting().next().filter(|_| running.store.is_stalled());
            if stalled.is_some_and(|steps| matches!(steps.first, Step::WriteOff(_))) {
                cx.observe(Observation::WriteOffStalled { node });
            }
        }
        for ((at, steps), (_, outcome)) in (first.0..).zip(operations).zip(&completed) {
            if *outcome == (StoreOutcome::Failed { error: StoreError::Corrupt }) {
                running.find_damaged_values();
                steps.iter().for_each(|step| report_failed_step(cx, node, step));
                host.failed_steps.extend(steps.iter().map(|step| (LogPosition(at), step.clone())));
            }
        }
        if result == Err(DiskError::Full) {
            // Space may have been freed since the batch was written, and that would not be signalled again.
            running.store.set_full(host.disk.is_full());
            cx.fault_had_effect(FaultKind::DiskFull);
            cx.observe(Observation::UnsyncedRefused { node });
        }
        if let Some(stored) = cx.frontend.as_mut().and_then(|calls| calls.stored.as_mut()) {
            stored.on_written(cx.now, &records);
        }
        self.report_node_event(cx, node, NodeEvent::Wrote { records: &records, has_raft_rows });
        self.report_completed(cx, node, completed);
        self.maybe_damage_value(cx, node);
        self.maybe_flush(cx, node);
        self.schedule_commit_marker(cx, node);
    }

    fn report_completed(&mut self, cx: &mut Context, node: usize, completed: Vec<(StoreToken, StoreOutcome)>) {
        let generation = self.all[node].generation;
        let keys: Vec<Vec<Option<(u32, KeyWrite)>>> = match self.all[node].running_mut() {
            Some(running) => running.keys_waiting.drain(..completed.len()).collect(),
            None => return,
        };
        // Report all operations to the oracles first. They are all applied, so a read made while the node handles the
        // first result may already see the last.
        for ((_, outcome), keys) in completed.iter().zip(&keys) {
            match outcome {
                StoreOutcome::Applied { done, .. } => report_completed_writes(cx, node, keys, done),
                StoreOutcome::Failed { error } => on_store_error(cx, *error),
                StoreOutcome::Found { .. } | StoreOutcome::Scanned { .. } => {}
            }
        }
        let count = completed.len();
        for (number, (token, outcome)) in (1..).zip(completed) {
            let Some(running) = self.all[node].running() else { return };
            if self.all[node].generation != generation || cx.has_violation() {
                return;
            }
            let synced = running.store.synced();
            self.feed_in_batch(cx, node, Input::Stored { token, outcome, synced }, number == count);
        }
        if self.all[node].generation == generation {
            self.seal_batch(cx, node);
        }
    }

    /// Flushes the tree periodically, so that the WAL can release segments.
    fn maybe_flush(&mut self, cx: &mut Context, node: usize) {
        let Some(running) = self.all[node].running_mut() else { return };
        running.batches_unflushed += 1;
        if running.batches_unflushed >= cx.plan.shape.disk.flush_after_batches || running.store.needs_flush() {
            self.start_flush(cx, node);
        }
    }

    /// Starts a flush of the tree, unless one is running.
    pub(in crate::world) fn start_flush(&mut self, cx: &mut Context, node: usize) {
        let plan = &cx.plan.shape.disk;
        let host = &mut self.all[node];
        let (generation, at) = (host.generation, host.disk_ready_at(cx.now) + plan.flush + host.extra_disk_latency);
        let Some(running) = host.running_mut().filter(|running| !running.flushing && !running.has_disk_failed) else {
            return;
        };
        running.batches_unflushed = 0;
        running.flushing = true;
        let position = running.store.tree().applied();

        cx.schedule_at(at, node, Event::Flushed { node: node as u32, generation, position });
    }

    /// Returns the input that tells a node whether its disk is full, if it does not know yet.
    pub(in crate::world) fn unreported_disk_state(&self, node: usize) -> Option<Input> {
        let running = self.all[node].running().filter(|running| running.node.sender().is_some())?;
        let (is_full, me) = (running.store.is_full(), NodeId(node as u32 + 1));
        (running.node.full_disks().contains(&me) != is_full).then_some(Input::DiskFull(is_full))
    }

    /// Takes away the disk's free space. A server soon notices that, and other runs only when they need space.
    pub(crate) fn fill_disk(&mut self, cx: &Context, node: usize) {
        self.all[node].disk.set_capacity(0);
        if let Some(running) = self.all[node].running_mut().filter(|_| cx.oracles.has_service_level()) {
            running.store.set_full(true);
        }
    }

    /// Frees the disk's space, and tells the store that it can write again.
    pub(crate) fn free_disk_space(&mut self, cx: &mut Context, node: usize) {
        self.all[node].disk.set_capacity(u64::MAX);
        // A real node that is fenced after a loss has closed its WAL: a commit marker after the gap would claim that
        // nothing is missing.
        if let Some(running) = self.all[node].running_mut().filter(|running| running.node.sender().is_some()) {
            running.store.set_full(false);
            self.schedule_commit_marker(cx, node);
        }
    }

    /// Schedules the next commit marker, or the retry of a stalled store.
    fn schedule_commit_marker(&mut self, cx: &mut Context, node: usize) {
        let generation = self.all[node].generation;
        let Some(running) = self.all[node].running_mut() else { return };
        if running.is_marker_scheduled || !(running.store.is_commit_marker_due() || running.store.is_stalled()) {
            return;
        }
        running.is_marker_scheduled = true;
        cx.schedule_at(cx.now + COMMIT_MARKER_DELAY, node, Event::Idle { node: node as u32, generation });
    }

    pub(crate) fn write_commit_marker(&mut self, cx: &mut Context, node: usize) {
        let Some(running) = self.all[node].running_mut() else { return };
        running.is_marker_scheduled = false;
        if running.store.is_stalled() {
            return self.apply_batch(cx, node, None, Ok(()));
        }
        if running.batch.is_some() || running.has_disk_failed {
            return;
        }
        if let Some(batch) = running.store.seal_commit_marker() {
            self.write_batch(cx, node, batch);
        }
    }

    /// Handles a disk error as a server does: the node runs on, and all its writes fail until it is restarted.
    pub(in crate::world) fn stop_writing(&mut self, cx: &mut Context, node: usize) {
        cx.hit_coverage_point("host: the disk failed and the node runs on");
        let host = &mut self.all[node];
        let generation = host.generation;
        cx.schedule_at(
            cx.now.saturating_add(host.down_after_stop),
            node,
            Event::Restart { node: node as u32, generation },
        );

        let Some(running) = host.running_mut() else { return };
        running.has_disk_failed = true;
        let mut completed = Vec::new();
        running.store.abort_pending(&mut completed);
        self.report_conditions(cx);
        self.feed_input(cx, node, Input::DiskFailed);
        self.report_completed(cx, node, completed);
    }

    pub(crate) fn crash_as_planned(&mut self, cx: &mut Context, node: usize) {
        let crash = self.all[node].pending_crash.take().expect("a crash was planned");
        cx.fault_had_effect(FaultKind::Crash);
        self.crash(cx, node, crash.disk, crash.down);
    }

    /// Kills a node's process, and schedules its restart after `down` microseconds.
    pub(crate) fn crash(&mut self, cx: &mut Context, node: usize, fate: DiskFate, down: u64) {
        if self.all[node].running().is_none() {
            return;
        }
        self.collect_coverage(cx, node);
        for event in &self.all[node].backlog {
            if let Event::Deliver { background, .. } = event {
                *self.in_flight.counter_mut(*background) -= 1;
            }
        }
        self.all[node].die(fate);
        (0..self.len()).for_each(|peer| self.close_connection(cx, node, peer));
        self.all[node].stopped_at = cx.now;
        cx.observe(Observation::UnsyncedLost { node });
        cx.outputs.push(NodeOutput::Reset { node: node as u32 });
        // Only the last process is recorded.
        self.restart_recording(node);
        let generation = self.all[node].generation;
        let at = cx.now.saturating_add(down.max(1));
        cx.schedule_at(at, node, Event::Restart { node: node as u32, generation });
    }

    /// Starts a process.
    pub(crate) fn start(&mut self, cx: &mut Context, node: usize) {
        self.network.on_process_started(node as u32);
        let (bootstrap, shape) = (&self.bootstrap, &cx.plan.shape);
        let host = &mut self.all[node];
        // A host may change the settings only after the leases of the last process have expired.
        let is_binding = |last: &Config| cx.now < host.stopped_at + last.lease_horizon().as_micros();
        let last = host.config.take().filter(is_binding);
        let config = last.unwrap_or_else(|| node_settings::generate(shape, &self.config, node, host.generation));
        let config = Config { value_bytes_max: host.value_bytes_max.unwrap_or(config.value_bytes_max), ..config };
        host.config = Some(config.clone());
        // A former member with an empty disk may be started as a new node by mistake, and its peers must detect that.
        let mistaken = host.was_member && host.rng.one_in(2);
        let empty = match host.is_bootstrap_node && !mistaken {
            true => EmptyDisk::Bootstrap,
            false => EmptyDisk::StayBlank,
        };
        let flushed = host.tree().clone();
        host.failed_steps.retain(|(at, _)| *at > flushed.applied());
        match host.start(bootstrap, &config, &shape.disk, shape.seed, empty) {
            Ok((start, lost)) => self.on_started(cx, node, start, &lost, &flushed),
            Err(error) => self.on_start_failed(cx, node, error),
        }
    }

    /// Handles a process that has replayed its WAL on top of `flushed`.
    fn on_started(&mut self, cx: &mut Context, node: usize, start: Start, lost: &[wal::Lost], flushed: &SimTree) {
        let rows_at_crash = self.all[node].rows_at_crash.take();
        if self.all[node].tree().losses() > flushed.losses() && lost.is_empty() {
            self.on_replay_losses(cx, node, flushed);
        }
        if self.all[node].disk.has_undetected_loss() {
            // A disk that lies can lose an update from the middle of a log.
            cx.on_undetected_disk_loss(node, false);
        } else if start == Start::Recovered {
            self.check_recovered_wal(cx, node);
            check_stale_batches(cx, node, &self.all[node]);
            rows_at_crash.iter().for_each(|before| check_exact_replay(cx, node, &self.all[node], before));
            check_replay_with_read_faults(cx, node, &self.all[node], flushed);
        }
        let sender = self.all[node].running().and_then(|running| running.node.sender());
        if let Some(detection) = &mut self.rollback_detection {
            let version = self.all[node].cluster().map_or(ClusterVersion::INITIAL, ClusterState::version);
            detection.on_started(node, self.all.len(), sender, version);
        }
        cx.observe(Observation::Started { node, lost, recovered: start == Start::Recovered });
        if start == Start::Recovered {
            self.report_recovered_records(cx, node);
            self.all[node].check_indexes(cx, 0, usize::MAX);
        }
        self.report_node_event(cx, node, NodeEvent::Started);
        match start {
            Start::Bootstrapped => cx.hit_coverage_point("host: bootstrapped"),
            Start::Recovered => cx.hit_coverage_point("host: recovered"),
            Start::Blank => cx.hit_coverage_point("host: started without an identity"),
        }
        cx.outputs.push(NodeOutput::Started { node: node as u32 });
        // The first tick starts the boot sequence.
        self.feed_input(cx, node, Input::Tick);
        self.scrub(node);
        self.report_lost_rows(cx, node);
    }

    /// Flushes a tree in which replay has marked rows as lost, as a server does.
    fn on_replay_losses(&mut self, cx: &mut Context, node: usize, before: &SimTree) {
        let Host { process: Process::Up(running), disk, is_disk_damaged, .. } = &mut self.all[node] else { return };
        if !*is_disk_damaged {
            cx.observe(Observation::OpenFailed { node, reason: "replay reports rows as lost".to_owned() });
        }
        running.flushed(running.store.applied(), disk);
        for key in 0..cx.keys.len() {
            let row = cx.keys[key].row();
            if running.store.tree().is_damaged(&row) && !before.is_damaged(&row) {
                cx.observe(Observation::RecordDamaged { node, key });
            }
        }
    }

    /// Checks that a WAL that reports no loss reaches its last durable position. Bit rot excuses a shorter WAL only if
    /// no commit marker distinguished the newest batch from a torn tail. The disk then counts as rolled back.
    fn check_recovered_wal(&mut self, cx: &mut Context, node: usize) {
        let Some((synced, recovered)) = self.all[node].lost_synced_range() else { return };
        if !(self.all[node].may_hide_rot && cx.is_exempt(Exemption::TailRot)) {
            return cx.observe(Observation::WalTruncated { node, synced, recovered });
        }
        cx.hit_coverage_point("host: bit rot truncated a WAL without detection");
        self.rollback_detection.iter_mut().for_each(|detection| detection.on_rolled_back(node));
        cx.observe(Observation::DiskReplaced { node, is_empty: false });
    }

    /// Reports the recovered records to the oracles, which check that nothing durable was lost.
    fn report_recovered_records(&self, cx: &mut Context, node: usize) {
        let Some(running) = self.all[node].running() else { return };
        let tree = running.store.tree();
        let readable = |key: &usize| !tree.is_damaged(&cx.keys[*key].row());
        for key in (0..cx.keys.len()).filter(readable).collect::<Vec<_>>() {
            let found = tree.record(&cx.keys[key].row());
            let held = found.map_or(Summary::ABSENT, Record::summary);
            cx.observe(Observation::Recovered { node, key, held: &held });
        }
    }

    fn on_start_failed(&mut self, cx: &mut Context, node: usize, error: OpenError) {
        let is_transient = matches!(error, OpenError::Log(wal::OpenError::Disk(_)));
        if !is_transient {
            cx.observe(Observation::OpenFailed { node, reason: error.to_string() });
        }
        self.collect_coverage(cx, node);
        let host = &mut self.all[node];
        cx.hit_coverage_point("host: the store could not be opened");
        host.open_failures += 1;
        if host.is_given_up() {
            return;
        }
        let generation = host.generation;
        let at = cx.now + REOPEN_DELAY;
        cx.schedule_at(at, node, Event::Restart { node: node as u32, generation });
    }
}

/// Returns the kind of planned fault that armed a disk fault.
fn fault_kind_of(fault: &super::disk::Fault) -> FaultKind {
    use super::disk::Fault;
    match fault {
        Fault::CreateFails => FaultKind::CreateFails,
        Fault::WriteFails { .. } => FaultKind::WriteFails,
        Fault::SyncFails { .. } => FaultKind::SyncFails,
        Fault::ReadFails => FaultKind::ReadFails,
        Fault::WriteMisdirected { .. } | Fault::ReadMisdirected { .. } => FaultKind::Misdirect,
    }
}

/// Handles an error from the store.
pub(in crate::world) fn on_store_error(cx: &mut Context, error: StoreError) {
    if error == StoreError::Corrupt && cx.audit.of_kind(FaultKind::TreeRot).fired > 0 {
        cx.fault_had_effect(FaultKind::TreeRot);
    }
}

/// Reports the completed writes of an operation to the oracles. `keys` has one entry per step.
pub(in crate::world) fn report_completed_writes(
    cx: &mut Context,
    node: usize,
    keys: &[Option<(u32, KeyWrite)>],
    done: &NonEmpty<StepOutcome>,
) {
    for (key, done) in keys.iter().zip(done.iter()) {
        let Some((key, write)) = key.as_ref().map(|(key, write)| (*key as usize, write)) else { continue };
        match done {
            StepOutcome::Merged { old, new } | StepOutcome::Deleted { old, new } => {
                if let KeyWrite::Merged(incoming) = write {
                    cx.observe(Observation::MergeCompleted { node, key, old, incoming, new });
                }
                cx.observe(Observation::VersionsReported { node, key, held: new });
            }
            StepOutcome::Minted(minted) => {
                let held = minted.record.summary();
                if let (Some(_), &KeyWrite::DotAssigned(version)) = (&minted.seen, write) {
                    cx.observe(Observation::DotAssigned { node, key, version, held: &held });
                }
                cx.observe(Observation::VersionsReported { node, key, held: &held });
            }
            StepOutcome::Written | StepOutcome::Cleared { .. } | StepOutcome::Expired { .. } => {}
        }
    }
}
