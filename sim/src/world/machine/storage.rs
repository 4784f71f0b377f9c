//! The simulated host's disk path: group commit, commit markers, segment allocation and flushes. Also process crashes
//! and restarts.
//!
//! A batch is written when it is sealed, and synced some time later. A crash in between may lose or tear it.

use super::host::{EmptyDisk, Host, PendingCrash, Process, Start};
use super::hosts::Hosts;
use crate::node_settings;
use crate::oracle::Seen;
use crate::world::context::{Context, Said};
use crate::world::event::Event;
use quorate_core::Input;
use quorate_core::io::storage_op::{Done, StoreError, StoreOutcome};
use quorate_core::storage::store::OpenError;
use quorate_core::storage::wal::{self, DiskError};
use quorate_core::types::config::Config;
use quorate_core::types::id::StoreToken;
use quorate_core::types::non_empty::Several;
use quorate_core::types::version::{Record, Summary};
use quorate_traces::{CrashPoint, DiskFate, FaultKind};

/// The time that the WAL must be idle before a commit marker is written after its newest batch.
const MARK_AFTER: u64 = 10_000;
/// The delay before a machine retries opening its store.
const REOPEN_AFTER: u64 = 20_000;

impl Hosts {
    /// Seals the pending operations into a batch and writes it, unless a batch is already in flight.
    pub(crate) fn seal(&mut self, cx: &mut Context, node: usize) {
        let Some(running) = self.all[node].running_mut() else { return };
        if running.batch.is_some() {
            return;
        }
        if let Some(batch) = running.store.seal() {
            self.write(cx, node, batch);
        }
        self.prepare(cx, node);
    }

    fn write(&mut self, cx: &mut Context, node: usize, batch: wal::Batch) {
        let host = &mut self.all[node];
        if host.crashes_at(CrashPoint::BeforeWrite).is_some() {
            return self.crash_as_planned(cx, node);
        }
        let plan = &cx.plan.shape.disk;
        let wait = host.stream.latency(&plan.write) + host.stream.latency(&plan.sync) + 2 * host.slow_by;
        if host.slow_by > 0 {
            cx.mattered(FaultKind::SlowDisk);
        }
        let written = batch.write(&mut host.disk);
        cx.see(Seen::Sealed { node, records: batch.records() });
        let generation = host.generation;
        if host.crashes_at(CrashPoint::BeforeSync).is_some() {
            // Crash between the write and the sync.
            let crash = host.pending_crash.take().expect("a crash is pending, as checked above");
            host.pending_crash = Some(PendingCrash { point: CrashPoint::Now, ..crash });
        }
        let Process::Up(running) = &mut host.process else { unreachable!("the process is running, as checked above") };
        running.batch = Some((batch, written));
        cx.at(cx.now + wait, node, Event::Sync { node: node as u32, generation });
    }

    fn prepare(&mut self, cx: &mut Context, node: usize) {
        let host = &mut self.all[node];
        let Process::Up(running) = &mut host.process else { return };
        if let Some(prepare) = running.store.prepare() {
            running.preparing = Some(prepare);
            // A new file is first filled with zeros, which takes much longer than a sync.
            let wait = 3 * host.stream.latency(&cx.plan.shape.disk.sync) + host.slow_by;
            let generation = host.generation;
            cx.at(cx.now + wait, node, Event::Prepared { node: node as u32, generation });
        }
    }

    /// Passes the coverage points reached by a node's store, and the disk faults that have struck, to the audit.
    pub(crate) fn note_reached(&mut self, cx: &mut Context, node: usize) {
        let host = &mut self.all[node];
        if let Process::Up(running) = &mut host.process {
            let reached = running.store.take_reached();
            if !reached.is_empty() {
                let role = host.role();
                reached.words().for_each(|words| cx.mark_by(role, words));
            }
        }
        for fault in host.disk.take_struck() {
            cx.mattered(kind_of(&fault));
        }
    }

    pub(crate) fn prepared(&mut self, cx: &mut Context, node: usize) {
        let Host { process: Process::Up(running), disk, .. } = &mut self.all[node] else { return };
        let Some(prepare) = running.preparing.take() else { return };
        let result = prepare.carry_out(disk);
        if result == Err(DiskError::Full) {
            cx.mattered(FaultKind::DiskFull);
            running.store.set_full(disk.is_full());
        }
        match running.store.prepared(result) {
            wal::Prepared::Ready | wal::Prepared::Full => self.seal(cx, node),
            wal::Prepared::Stopped => return self.fail_stop(cx, node),
        }
        self.note_reached(cx, node);
    }

    /// Syncs the batch in flight and reports the results to the node.
    pub(crate) fn sync(&mut self, cx: &mut Context, node: usize) {
        let host = &mut self.all[node];
        if host.crashes_at(CrashPoint::Now).is_some() {
            return self.crash_as_planned(cx, node);
        }
        let dies_unreported = host.crashes_at(CrashPoint::BeforeReport).is_some();
        let Process::Up(running) = &mut host.process else { return };
        let (batch, written) = running.batch.take().expect("a batch is written before it is synced");
        let result = written.and_then(|()| batch.sync(&mut host.disk));
        if result == Ok(()) {
            running.is_marked = batch.records() == 0;
            cx.see(Seen::Synced { node });
        }
        if dies_unreported {
            return self.crash_as_planned(cx, node);
        }
        let mut ended = Vec::new();
        if running.store.committed(batch.id(), result, &mut ended).is_err() {
            return self.fail_stop(cx, node);
        }
        if result == Err(DiskError::Full) {
            // Space may have been freed since the batch was written, and that would not be signalled again.
            running.store.set_full(host.disk.is_full());
            cx.mattered(FaultKind::DiskFull);
            cx.see(Seen::Forgot { node });
        }
        self.ended(cx, node, ended);
        self.flush(cx, node);
        self.idle_later(cx, node);
    }

    fn ended(&mut self, cx: &mut Context, node: usize, ended: Vec<(StoreToken, StoreOutcome)>) {
        let generation = self.all[node].generation;
        let keys: Vec<Vec<Option<u32>>> = match self.all[node].running_mut() {
            Some(running) => running.keys_waiting.drain(..ended.len()).collect(),
            None => return,
        };
        // Report all operations to the oracles first. They are all applied, so a read made while the node handles the
        // first result may already see the last.
        for ((_, outcome), keys) in ended.iter().zip(&keys) {
            match outcome {
                StoreOutcome::Applied { done, .. } => writes_shown(cx, node, keys, done),
                StoreOutcome::Failed { error } => refused(cx, *error),
                StoreOutcome::Found { .. } | StoreOutcome::Scanned { .. } => {}
            }
        }
        for (token, outcome) in ended {
            let Some(running) = self.all[node].running() else { return };
            if self.all[node].generation != generation || cx.is_broken() {
                return;
            }
            let synced = running.store.synced();
            self.feed(cx, node, Input::Stored { token, outcome, synced });
        }
        if self.all[node].generation == generation {
            self.seal(cx, node);
        }
    }

    /// Flushes the tree periodically, so that the WAL can release segments.
    fn flush(&mut self, cx: &mut Context, node: usize) {
        let plan = &cx.plan.shape.disk;
        let host = &mut self.all[node];
        let (generation, slow_by) = (host.generation, host.slow_by);
        let Process::Up(running) = &mut host.process else { return };
        running.batches_unflushed += 1;
        if running.flushing || running.batches_unflushed < plan.flush_after_batches {
            return;
        }
        running.batches_unflushed = 0;
        running.flushing = true;
        let position = running.store.tree().applied();
        let at = cx.now + plan.flush + slow_by;
        cx.at(at, node, Event::Flushed { node: node as u32, generation, position });
    }

    /// Frees the disk's space, and tells the store that it can write again.
    pub(crate) fn make_room(&mut self, cx: &mut Context, node: usize) {
        self.all[node].disk.set_capacity(u64::MAX);
        // A real node that is fenced after a loss has closed its WAL: a commit marker after the gap would claim that
        // nothing is missing.
        if let Some(running) = self.all[node].running_mut().filter(|running| running.node.sender().is_some()) {
            running.store.set_full(false);
            self.idle_later(cx, node);
        }
    }

    fn idle_later(&mut self, cx: &mut Context, node: usize) {
        let generation = self.all[node].generation;
        let Some(running) = self.all[node].running_mut() else { return };
        if running.mark_asked || !running.store.mark_due() {
            return;
        }
        running.mark_asked = true;
        cx.at(cx.now + MARK_AFTER, node, Event::Idle { node: node as u32, generation });
    }

    pub(crate) fn idle(&mut self, cx: &mut Context, node: usize) {
        let Some(running) = self.all[node].running_mut() else { return };
        running.mark_asked = false;
        if running.batch.is_some() {
            return;
        }
        if let Some(batch) = running.store.seal_mark() {
            self.write(cx, node, batch);
        }
    }

    /// Stops a node after a disk error. It acknowledges nothing more, and restarts from its disk.
    fn fail_stop(&mut self, cx: &mut Context, node: usize) {
        cx.mark("host: the disk failed and the node stopped");
        let down = self.all[node].down_after_stop;
        self.crash(cx, node, DiskFate::AnySubset, down);
    }

    pub(crate) fn crash_as_planned(&mut self, cx: &mut Context, node: usize) {
        let crash = self.all[node].pending_crash.take().expect("a crash was planned");
        cx.mattered(FaultKind::Crash);
        self.crash(cx, node, crash.disk, crash.down);
    }

    /// Kills a node's process, and schedules its restart after `down` microseconds.
    pub(crate) fn crash(&mut self, cx: &mut Context, node: usize, fate: DiskFate, down: u64) {
        if self.all[node].running().is_none() {
            return;
        }
        self.note_reached(cx, node);
        for event in &self.all[node].backlog {
            if let Event::Deliver { background, .. } = event {
                *self.flying.of(*background) -= 1;
            }
        }
        self.all[node].die(fate);
        self.all[node].stopped_at = cx.now;
        cx.see(Seen::Forgot { node });
        cx.said.push(Said::Reset { node: node as u32 });
        if let Some((recorded, trace)) = &mut self.recording
            && *recorded == node
        {
            // Only the last process is recorded.
            *trace = None;
        }
        let generation = self.all[node].generation;
        let at = cx.now.saturating_add(down.max(1));
        cx.at(at, node, Event::Restart { node: node as u32, generation });
    }

    /// Starts a process.
    pub(crate) fn start(&mut self, cx: &mut Context, node: usize) {
        let (founding, shape) = (&self.founding, &cx.plan.shape);
        let host = &mut self.all[node];
        // A host may change the settings only after the leases of the last process have expired.
        let is_binding = |last: &Config| cx.now < host.stopped_at + last.lease_horizon().as_micros();
        let last = host.config.take().filter(is_binding);
        let config = last.unwrap_or_else(|| node_settings::draw(shape, &self.config, node, host.generation));
        host.config = Some(config.clone());
        // A former member with an empty disk may be started as a new node by mistake, and its peers must detect that.
        let mistaken = host.was_member && host.stream.one_in(2);
        let empty = match host.is_founder && !mistaken {
            true => EmptyDisk::Found,
            false => EmptyDisk::StayBlank,
        };
        match host.start(founding, &config, &shape.disk, shape.seed, empty) {
            Ok((start, lost)) => self.started(cx, node, start, &lost),
            Err(error) => self.not_started(cx, node, error),
        }
    }

    fn started(&mut self, cx: &mut Context, node: usize, start: Start, lost: &[wal::Lost]) {
        if self.all[node].disk.has_broken_its_word() {
            cx.deceived(node);
        } else if start == Start::Recovered {
            self.compare_log(cx, node);
        }
        let sender = self.all[node].running().and_then(|running| running.node.sender());
        if let Some(witnesses) = &mut self.witnesses {
            witnesses.started(node, self.all.len(), sender);
        }
        cx.see(Seen::Started { node, lost, recovered: start == Start::Recovered });
        if start == Start::Recovered {
            self.compare_recovered(cx, node);
        }
        cx.mark(match start {
            Start::Founded => "host: bootstrapped",
            Start::Recovered => "host: recovered",
            Start::Blank => "host: started without an identity",
        });
        cx.said.push(Said::Started { node: node as u32 });
        // The first tick starts the boot sequence.
        self.feed(cx, node, Input::Tick);
    }

    /// Checks that a WAL that reports no loss reaches its last durable position. Bit rot excuses a shorter WAL only if
    /// no commit marker distinguished the newest batch from a torn tail. The disk then counts as rolled back.
    fn compare_log(&mut self, cx: &mut Context, node: usize) {
        let Some((synced, recovered)) = self.all[node].fallen_back() else { return };
        if !self.all[node].may_hide_rot {
            return cx.see(Seen::Shortened { node, synced, recovered });
        }
        cx.mark("host: bit rot truncated a WAL without detection");
        self.witnesses.iter_mut().for_each(|witnesses| witnesses.put_back(node));
        cx.see(Seen::Replaced { node, is_empty: false });
    }

    /// Reports the recovered records to the oracles, which check that nothing durable was lost.
    fn compare_recovered(&self, cx: &mut Context, node: usize) {
        let Some(running) = self.all[node].running() else { return };
        let tree = running.store.tree();
        let readable = |key: &usize| !tree.is_damaged(&cx.keys[*key].row());
        for key in (0..cx.keys.len()).filter(readable).collect::<Vec<_>>() {
            let found = tree.record(&cx.keys[key].row());
            let held = found.map_or(Summary::ABSENT, Record::summary);
            cx.see(Seen::Recovered { node, key, held: &held });
        }
    }

    fn not_started(&mut self, cx: &mut Context, node: usize, error: OpenError) {
        let is_passing = matches!(error, OpenError::Log(wal::OpenError::Disk(_)));
        if !is_passing {
            cx.see(Seen::NotOpened { node, why: error.to_string() });
        }
        self.note_reached(cx, node);
        let host = &mut self.all[node];
        cx.mark("host: the store could not be opened");
        host.open_failures += 1;
        if host.is_given_up() {
            return;
        }
        let generation = host.generation;
        let at = cx.now + REOPEN_AFTER;
        cx.at(at, node, Event::Restart { node: node as u32, generation });
    }
}

/// Returns the kind of planned fault that armed a disk fault.
fn kind_of(fault: &super::disk::Fault) -> FaultKind {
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
pub(in crate::world) fn refused(cx: &mut Context, error: StoreError) {
    if error == StoreError::Corrupt {
        cx.mattered(FaultKind::TreeRot);
    }
}

/// Reports the completed writes of an operation to the oracles. `keys` has one entry per step.
pub(in crate::world) fn writes_shown(cx: &mut Context, node: usize, keys: &[Option<u32>], done: &Several<Done>) {
    for (key, done) in keys.iter().zip(done.iter()) {
        let Some(key) = key.map(|key| key as usize) else { continue };
        match done {
            Done::Merged { new, .. } => cx.see(Seen::Shown { node, key, held: new }),
            Done::Minted(minted) => {
                let held = minted.record.summary();
                if let Some(seen) = &minted.seen {
                    cx.see(Seen::Minted { node, key, version: seen.newest(), held: &held });
                }
                cx.see(Seen::Shown { node, key, held: &held });
            }
            Done::Written | Done::Cleared { .. } | Done::Expired { .. } => {}
        }
    }
}
