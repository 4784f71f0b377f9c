//! Fault injection for the demo, while clients keep running.
//!
//! The faults are killed, paused and partitioned processes, unread logs, full disks, flipped bits and wall-clock jumps.
//! A seed determines the schedule, but the exact timing depends on the machine.
//!
//! | file | contents |
//! |---|---|
//! | `kinds` | the kinds of faults, and which are available on this machine |
//! | `partitions` | network partitions |
//! | `regions` | partitions between regions, and restarts during them |
//! | `failover` | one fault at a time, to measure the impact of losing the leader |
//! | `impact` | the summary of the measured impact |
//! | `corruption` | bit flips in data files |
//! | `memory` | the memory use of the processes, early in the run and at its end |
//!
//! No fault may make a process exit unless it was killed. The only exception is a node with corrupted files, which may
//! refuse to serve with an explicit error. The bit is then restored, and the node must serve all its data again.

mod corruption;
mod failover;
mod impact;
mod kinds;
mod memory;
mod partitions;
mod regions;

use std::cell::{Cell, RefCell};
use std::process::ExitStatus;
use std::rc::Rc;
use std::time::{Duration, Instant};

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::task::spawn_local;

use super::availability::ImpactMonitor;
use super::certificates::CLOCK_BEHIND_SECONDS_MAX;
use super::cluster::{Cluster, ProcessState, is_ready};
use super::log::ReaderState;
use super::regions::node_names;
use crate::shared::exit::Exit;
use corruption::BitFlip;
use failover::MeasuredFault;
use impact::FaultCosts;
pub(super) use kinds::{ActiveFaults, Kind, Kinds, find_libfaketime};
use memory::MemoryMonitor;

/// The condition that ends the fault injection.
#[derive(Clone, Copy, Debug)]
pub(super) enum Until {
    Time(Duration),
    Kills(u32),
}

/// Time after the last fault within which all nodes must be ready again.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// The file size limit that simulates a full disk. All of a node's important files are larger.
const FULL_DISK_FILE_BYTES: u64 = 4_096;

/// The faults that were injected, and their results.
#[derive(Clone, Debug, Default)]
pub(super) struct ChaosResults {
    counts: [u32; Kind::ALL.len()],
    /// The time from each restart of a killed process until it reported ready.
    pub(super) restarts: Vec<Duration>,
    /// The problems that no injected fault explains.
    pub(super) findings: Vec<String>,
    /// The node whose files were corrupted, if any were.
    pub(super) corrupted_node: Option<usize>,
    pub(super) memory: MemoryMonitor,
    /// The impact of each fault, if faults were injected one at a time.
    pub(super) costs: FaultCosts,
}

impl ChaosResults {
    pub(super) fn count(&self, kind: Kind) -> u32 {
        self.counts[kind as usize]
    }

    /// Describes the injected faults, such as `6 kills, 8 pauses`.
    pub(super) fn describe(&self) -> String {
        let injected = Kind::ALL.into_iter().filter(|kind| self.count(*kind) > 0);
        let parts: Vec<String> = injected.map(|kind| format!("{} {}", self.count(kind), kind.plural_label())).collect();
        if parts.is_empty() { "no faults".to_owned() } else { parts.join(", ") }
    }

    /// Returns the number of kills. If faults come one at a time, returns the lowest count of any selected kind.
    pub(super) fn kills(&self, kinds: &Kinds) -> u32 {
        let turns = kinds.iter().filter(|_| kinds.is_sequential()).map(|kind| self.count(kind));
        turns.min().unwrap_or(self.count(Kind::Kill))
    }

    pub(super) fn slowest_restart(&self) -> Option<Duration> {
        self.restarts.iter().max().copied()
    }
}

/// The action that ends a fault.
#[derive(Clone, Debug)]
enum Undo {
    Restart(usize),
    Resume(usize),
    Heal,
    ResumeLogReader(usize),
    FreeDisk(Vec<usize>),
    ResetClock(usize),
}

pub(super) struct Chaos<'a> {
    cluster: &'a mut Cluster,
    rng: ChaCha8Rng,
    kinds: Kinds,
    results: ChaosResults,
    restarts: Rc<RefCell<Vec<Duration>>>,
    /// The number of starts of each node, so that a readiness wait can tell when it has been superseded.
    starts: Vec<Rc<Cell<u32>>>,
    undo: Vec<(Instant, Undo)>,
    next_victim: usize,
    /// The earliest time for the next partition between regions.
    next_region_fault: Instant,
    /// The only node whose files are corrupted. No guarantee covers corruption on more than a minority of the disks.
    corrupted_node: usize,
    /// The bits that are currently flipped on that node.
    flips: Vec<BitFlip>,
    current_fault: Option<MeasuredFault>,
    monitor: &'a ImpactMonitor,
    log_event: &'a dyn Fn(&str),
}

impl<'a> Chaos<'a> {
    pub(super) fn new(
        cluster: &'a mut Cluster,
        monitor: &'a ImpactMonitor,
        (kinds, seed): (Kinds, u64),
        log_event: &'a dyn Fn(&str),
    ) -> Self {
        let starts = cluster.nodes.iter().map(|_| Rc::default()).collect();
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let corrupted_node = rng.random_range(0..cluster.nodes.len());
        let (results, restarts, undo, next_victim) = (ChaosResults::default(), Rc::default(), Vec::new(), 0);
        let (flips, current_fault) = (Vec::new(), None);
        Chaos {
            cluster,
            rng,
            kinds,
            results,
            restarts,
            starts,
            undo,
            next_victim,
            next_region_fault: Instant::now(),
            corrupted_node,
            flips,
            current_fault,
            monitor,
            log_event,
        }
    }

    /// Injects and heals faults until `until` is reached or `is_stopped` returns `true`, and leaves all nodes running
    /// and connected.
    ///
    /// `on_tick` is called on every iteration with the results so far, the cluster and the active faults.
    pub(super) async fn run(
        mut self,
        until: Until,
        is_stopped: impl Fn() -> bool,
        mut on_tick: impl FnMut(&ChaosResults, &Cluster, ActiveFaults),
    ) -> anyhow::Result<ChaosResults> {
        let started = Instant::now();
        let mut next = started + Duration::from_millis(500);
        loop {
            self.finish_measured_fault();
            let is_limit_reached = match until {
                Until::Time(time) => started.elapsed() >= time,
                Until::Kills(kills) => self.results.kills(&self.kinds) >= kills,
            };
            let is_over = is_stopped() || is_limit_reached && self.current_fault.is_none();
            if is_over && self.undo.is_empty() {
                break;
            }
            let now = Instant::now();
            self.undo_faults(|due| is_over || due <= now)?;
            if !is_over && !is_limit_reached && now >= next {
                match self.kinds.is_sequential() {
                    true => self.start_measured_fault().await?,
                    false => self.inject_random_fault().await?,
                }
                next = Instant::now() + self.random_duration(200, 1_200);
            }
            self.supervise().await?;
            self.results.memory.sample(started.elapsed(), self.cluster);
            on_tick(&self.results, self.cluster, self.active_faults());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        self.recover().await?;
        self.results.findings.extend(self.results.memory.finding());
        self.results.restarts = self.restarts.borrow().clone();
        Ok(self.results)
    }

    fn active_faults(&self) -> ActiveFaults {
        ActiveFaults::of(self.undo.iter().map(|(_, undo)| match undo {
            Undo::Restart(_) => Kind::Kill,
            Undo::Resume(_) => Kind::Pause,
            Undo::Heal => Kind::Cut,
            Undo::ResumeLogReader(_) => Kind::Log,
            Undo::FreeDisk(_) => Kind::Full,
            Undo::ResetClock(_) => Kind::Clock,
        }))
    }

    async fn recover(&mut self) -> anyhow::Result<()> {
        self.cluster.heal()?;
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        while !self.cluster.is_ready().await && Instant::now() < deadline {
            self.supervise().await?;
            // A node that has only now refused its corrupted files is due for a restart.
            self.undo_faults(|due| due <= Instant::now())?;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        // If a node is still not ready, this reports which one and why.
        self.cluster.wait_until_ready(Duration::ZERO).await
    }

    fn random_duration(&mut self, low_ms: u64, high_ms: u64) -> Duration {
        Duration::from_millis(self.rng.random_range(low_ms..high_ms))
    }

    fn undo_in(&mut self, time: Duration, undo: Undo) {
        self.undo.push((Instant::now() + time, undo));
    }

    async fn inject_random_fault(&mut self) -> anyhow::Result<()> {
        let nodes = self.cluster.nodes.len();
        let unavailable = self.cluster.nodes.iter().filter(|node| node.state != ProcessState::Up).count();
        // Usually at most a minority is unavailable, so that the cluster makes progress that it could lose.
        // Occasionally more are.
        let unavailable_max = if self.rng.random_range(0..6) == 0 { nodes - 1 } else { (nodes - 1) / 2 };
        let may_lose_one = unavailable < unavailable_max.max(1);
        let is_active = |undo: fn(&Undo) -> bool| self.undo.iter().any(|(_, pending)| undo(pending));
        let is_possible = |kind: &Kind| match kind {
            Kind::Kill | Kind::Pause => may_lose_one,
            Kind::Cut => nodes > 1 && !is_active(|undo| matches!(undo, Undo::Heal)),
            Kind::Region | Kind::RegionLink | Kind::RegionRestart => {
                self.is_next_region_fault(*kind) && !is_active(|undo| matches!(undo, Undo::Heal))
            }
            Kind::Log => unavailable < nodes,
            Kind::Full => unavailable < nodes && !is_active(|undo| matches!(undo, Undo::FreeDisk(_))),
            Kind::Flip => nodes > 2 && may_lose_one && self.is_up(self.corrupted_node),
            // Only one clock is wrong at a time: if two were wrong by the same amount, the nodes could not tell which
            // are right.
            Kind::Clock => unavailable < nodes && !is_active(|undo| matches!(undo, Undo::ResetClock(_))),
            Kind::Leader | Kind::LeaderPause | Kind::LeaderCut => false,
        };
        let mut possible: Vec<Kind> =
            Kind::ALL.into_iter().filter(|kind| self.kinds.has(*kind)).filter(is_possible).collect();
        // Prefer the common faults that a cluster is designed for; the others come on top of them.
        let is_common = |kind: &Kind| matches!(kind, Kind::Kill | Kind::Pause | Kind::Cut) || kind.regions_min() > 1;
        if self.rng.random_range(0..3) > 0 && possible.iter().any(is_common) {
            possible.retain(is_common);
        }
        if possible.is_empty() {
            return Ok(());
        }
        let kind = possible[self.rng.random_range(0..possible.len())];
        match kind {
            Kind::Kill => self.kill().await?,
            Kind::Pause => self.pause()?,
            Kind::Cut => self.partition(),
            Kind::Region => self.isolate_region(),
            Kind::RegionLink => self.cut_region_link(),
            Kind::RegionRestart => self.restart_in_isolated_region().await?,
            Kind::Log => self.disrupt_log_reader(),
            Kind::Full => self.fill_disks()?,
            Kind::Flip => self.flip_bit().await?,
            Kind::Clock => self.shift_clock()?,
            Kind::Leader | Kind::LeaderPause | Kind::LeaderCut => {
                unreachable!("leader faults are injected one at a time")
            }
        }
        self.results.counts[kind as usize] += 1;
        Ok(())
    }

    fn is_up(&self, node: usize) -> bool {
        self.cluster.nodes[node].state == ProcessState::Up
    }

    /// Returns the next running node in round-robin order, so that every node is affected.
    fn pick_victim(&mut self) -> usize {
        loop {
            let victim = self.next_victim % self.cluster.nodes.len();
            self.next_victim += 1;
            if self.is_up(victim) {
                return victim;
            }
        }
    }

    async fn kill(&mut self) -> anyhow::Result<()> {
        let victim = self.pick_victim();
        self.cluster.nodes[victim].kill().await?;
        let down = self.random_duration(50, 1_500);
        (self.log_event)(&format!("kill -9 n{}, restart after {} ms", victim + 1, down.as_millis()));
        self.undo_in(down, Undo::Restart(victim));
        Ok(())
    }

    fn pause(&mut self) -> anyhow::Result<()> {
        let victim = self.pick_victim();
        self.cluster.nodes[victim].pause()?;
        let time = self.random_duration(50, 3_000);
        (self.log_event)(&format!("pause n{} for {} ms", victim + 1, time.as_millis()));
        self.undo_in(time, Undo::Resume(victim));
        Ok(())
    }

    fn disrupt_log_reader(&mut self) {
        let victim = self.pick_victim();
        if self.rng.random_range(0..2) == 0 {
            (self.log_event)(&format!("close the log pipe of n{}", victim + 1));
            self.cluster.nodes[victim].set_log_reading(ReaderState::Closed);
            return;
        }
        let time = self.random_duration(500, 5_000);
        (self.log_event)(&format!("stop reading the log of n{} for {} ms", victim + 1, time.as_millis()));
        self.cluster.nodes[victim].set_log_reading(ReaderState::Paused);
        self.undo_in(time, Undo::ResumeLogReader(victim));
    }

    /// Simulates a full disk on one node, or occasionally on all.
    fn fill_disks(&mut self) -> anyhow::Result<()> {
        let all = (0..self.cluster.nodes.len()).filter(|node| self.is_up(*node)).collect();
        let full = if self.rng.random_range(0..4) == 0 { all } else { vec![self.pick_victim()] };
        for node in &full {
            self.cluster.nodes[*node].limit_files(Some(FULL_DISK_FILE_BYTES))?;
        }
        let time = self.random_duration(200, 3_000);
        (self.log_event)(&format!("fill the disk of {} for {} ms", node_names(&full), time.as_millis()));
        self.undo_in(time, Undo::FreeDisk(full));
        Ok(())
    }

    /// Flips a bit on a node that is running or was shut down gracefully. After a kill, corruption of the newest
    /// records could be indistinguishable from a torn write.
    async fn flip_bit(&mut self) -> anyhow::Result<()> {
        let victim = self.corrupted_node;
        let is_running = self.rng.random_range(0..2) == 0;
        if !is_running {
            self.cluster.nodes[victim].shut_down().await?;
            let down = self.random_duration(50, 1_000);
            self.undo_in(down, Undo::Restart(victim));
        }
        let folder = self.cluster.nodes[victim].folder.join("data");
        // A running node may have deleted the file in the meantime.
        if let Some(flip) = BitFlip::generate(&folder, &mut self.rng)?.filter(|flip| flip.apply().is_ok()) {
            let file = flip.file.strip_prefix(&folder).unwrap_or(&flip.file).display();
            let when = if is_running { "while it is running" } else { "while it is down" };
            (self.log_event)(&format!("flip a bit in n{}'s {file} at byte {}, {when}", victim + 1, flip.byte));
            self.flips.push(flip);
            self.results.corrupted_node = Some(victim);
        }
        Ok(())
    }

    fn shift_clock(&mut self) -> anyhow::Result<()> {
        let victim = self.pick_victim();
        let behind_max = if self.cluster.certificates.is_some() { CLOCK_BEHIND_SECONDS_MAX } else { 7_200 };
        let by = self.rng.random_range(-behind_max..7_200);
        self.cluster.nodes[victim].set_clock_offset(by)?;
        let time = self.random_duration(1_000, 5_000);
        (self.log_event)(&format!("shift the clock of n{} by {by} s for {} ms", victim + 1, time.as_millis()));
        self.undo_in(time, Undo::ResetClock(victim));
        Ok(())
    }

    fn undo_faults(&mut self, is_due: impl Fn(Instant) -> bool) -> anyhow::Result<()> {
        while let Some(at) = self.undo.iter().position(|(due, _)| is_due(*due)) {
            let (_, undo) = self.undo.remove(at);
            self.undo_fault(undo)?;
        }
        Ok(())
    }

    fn undo_fault(&mut self, undo: Undo) -> anyhow::Result<()> {
        match undo {
            // The node may already have been restarted.
            Undo::Restart(node) if self.cluster.nodes[node].state == ProcessState::Down => {
                self.cluster.nodes[node].start()?;
                self.measure_restart(node);
            }
            Undo::Restart(_) => {}
            Undo::Resume(node) => self.cluster.nodes[node].resume()?,
            Undo::Heal => self.cluster.links.heal(),
            Undo::ResumeLogReader(node) => self.cluster.nodes[node].set_log_reading(ReaderState::Active),
            Undo::FreeDisk(nodes) => {
                // A node that was killed in the meantime no longer has a limit.
                for node in nodes {
                    let node = &mut self.cluster.nodes[node];
                    if node.state != ProcessState::Down {
                        node.limit_files(None)?;
                    }
                }
            }
            Undo::ResetClock(node) => self.cluster.nodes[node].set_clock_offset(0)?,
        }
        Ok(())
    }

    /// Restarts nodes that are fenced or have exited on their own, and records unexpected exits.
    async fn supervise(&mut self) -> anyhow::Result<()> {
        if !self.flips.is_empty() && self.cluster.nodes[self.corrupted_node].is_fenced_for_data_loss().await {
            self.cluster.nodes[self.corrupted_node].kill().await?;
            self.restore_flipped_bits()?;
            self.undo_fault(Undo::Restart(self.corrupted_node))?;
        }
        for node in 0..self.cluster.nodes.len() {
            let Some((status, log_tail)) = self.cluster.nodes[node].check_exited().await? else { continue };
            let is_refusal = status.code() == Some(i32::from(Exit::Io.code()));
            if node == self.corrupted_node && is_refusal && !self.flips.is_empty() {
                self.restore_flipped_bits()?;
            } else if !log_tail.contains("in use") {
                self.results.findings.push(describe_unexpected_exit(node, status, &log_tail));
            }
            let pause = self.random_duration(50, 200);
            self.undo_in(pause, Undo::Restart(node));
        }
        Ok(())
    }

    fn restore_flipped_bits(&mut self) -> std::io::Result<()> {
        (self.log_event)(&format!(
            "n{} refuses to serve corrupted data; restoring the flipped bits",
            self.corrupted_node + 1
        ));
        self.flips.drain(..).try_for_each(|flip| flip.revert())
    }

    /// Measures in the background how long a node that has just started takes to become ready.
    fn measure_restart(&mut self, node: usize) {
        let start = self.starts[node].get() + 1;
        self.starts[node].set(start);
        let (starts, restarts) = (Rc::clone(&self.starts[node]), Rc::clone(&self.restarts));
        let endpoint = self.cluster.nodes[node].endpoint.clone();
        spawn_local(async move {
            let started = Instant::now();
            while starts.get() == start && started.elapsed() < Duration::from_secs(30) {
                if is_ready(&endpoint).await {
                    restarts.borrow_mut().push(started.elapsed());
                    return;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        });
    }
}

fn describe_unexpected_exit(node: usize, status: ExitStatus, log_tail: &str) -> String {
    let last = log_tail.lines().last().unwrap_or("no log output");
    format!("n{} exited unexpectedly ({status}): {last}", node + 1)
}
