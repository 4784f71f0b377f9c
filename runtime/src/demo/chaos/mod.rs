//! Fault injection for the demo, while clients keep running.
//!
//! The faults are killed, paused and partitioned processes, unread logs, full disks, flipped bits and wall-clock jumps.
//! A seed determines the schedule, but the exact timing depends on the machine.
//!
//! | file | contents |
//! |---|---|
//! | `kinds` | the kinds of faults, and which are available on this machine |
//! | `cuts` | network partitions |
//! | `turns` | one fault at a time, to measure the impact of losing the leader |
//! | `cost` | the summary of the measured impact |
//! | `harm` | bit flips in data files |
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

use std::cell::{Cell, RefCell};
use std::process::ExitStatus;
use std::rc::Rc;
use std::time::{Duration, Instant};

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::task::spawn_local;

use super::availability::Witness;
use super::cluster::{Cluster, State, is_ready};
use super::log::Reading;
use crate::cli::exit::Exit;
use corruption::Flip;
use failover::Turn;
use impact::Costs;
pub(super) use kinds::{AtWork, Kind, Kinds, clock_library};
use memory::Memory;

/// The condition that ends the fault injection.
#[derive(Clone, Copy, Debug)]
pub(super) enum Until {
    Time(Duration),
    Kills(u32),
}

/// Time after the last fault within which all nodes must be ready again.
const HEALING_PATIENCE: Duration = Duration::from_secs(30);
/// The file size limit that simulates a full disk. All of a node's important files are larger.
const FULL_FROM: u64 = 4_096;

/// The faults that were injected, and their results.
#[derive(Clone, Debug, Default)]
pub(super) struct Done {
    counts: [u32; Kind::ALL.len()],
    /// The time from each restart of a killed process until it reported ready.
    pub(super) restarts: Vec<Duration>,
    /// The problems that no injected fault explains.
    pub(super) findings: Vec<String>,
    pub(super) memory: Memory,
    /// The impact of each fault, if faults were injected one at a time.
    pub(super) costs: Costs,
}

impl Done {
    pub(super) fn count(&self, kind: Kind) -> u32 {
        self.counts[kind as usize]
    }

    /// Describes the injected faults, such as `6 kills, 8 pauses`.
    pub(super) fn words(&self) -> String {
        let been = Kind::ALL.into_iter().filter(|kind| self.count(*kind) > 0);
        let words: Vec<String> = been.map(|kind| format!("{} {}", self.count(kind), kind.counted())).collect();
        if words.is_empty() { "no faults".to_owned() } else { words.join(", ") }
    }

    /// Returns the number of kills. If faults come one at a time, returns the lowest count of any selected kind.
    pub(super) fn kills(&self, kinds: &Kinds) -> u32 {
        let turns = kinds.iter().filter(|_| kinds.take_turns()).map(|kind| self.count(kind));
        turns.min().unwrap_or(self.count(Kind::Kill))
    }

    pub(super) fn slowest_restart(&self) -> Option<Duration> {
        self.restarts.iter().max().copied()
    }
}

/// The action that ends a fault.
#[derive(Clone, Debug)]
enum Undo {
    Start(usize),
    Continue(usize),
    Heal,
    Read(usize),
    Grow(Vec<usize>),
    Calendar(usize),
}

pub(super) struct Chaos<'a> {
    cluster: &'a mut Cluster,
    rng: ChaCha8Rng,
    kinds: Kinds,
    done: Done,
    restarts: Rc<RefCell<Vec<Duration>>>,
    /// The number of starts of each node, so that a readiness wait can tell when it has been superseded.
    starts: Vec<Rc<Cell<u32>>>,
    undo: Vec<(Instant, Undo)>,
    next_victim: usize,
    /// The only node whose files are corrupted. No guarantee covers corruption on more than a minority of the disks.
    harmed: usize,
    /// The bits that are currently flipped on that node.
    flips: Vec<Flip>,
    turn: Option<Turn>,
    witness: &'a Witness,
    said: &'a dyn Fn(&str),
}

impl<'a> Chaos<'a> {
    pub(super) fn new(
        cluster: &'a mut Cluster,
        witness: &'a Witness,
        (kinds, seed): (Kinds, u64),
        said: &'a dyn Fn(&str),
    ) -> Self {
        let starts = cluster.nodes.iter().map(|_| Rc::default()).collect();
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let harmed = rng.random_range(0..cluster.nodes.len());
        let (done, restarts, undo, next_victim) = (Done::default(), Rc::default(), Vec::new(), 0);
        let (flips, turn) = (Vec::new(), None);
        Chaos { cluster, rng, kinds, done, restarts, starts, undo, next_victim, harmed, flips, turn, witness, said }
    }

    /// Injects and heals faults until `until` is reached or `is_stopped` returns `true`, and leaves all nodes running
    /// and connected.
    ///
    /// `on_tick` is called on every iteration with the results so far, the cluster and the active faults.
    pub(super) async fn run(
        mut self,
        until: Until,
        is_stopped: impl Fn() -> bool,
        mut each: impl FnMut(&Done, &Cluster, AtWork),
    ) -> anyhow::Result<Done> {
        let started = Instant::now();
        let mut next = started + Duration::from_millis(500);
        loop {
            self.end_turn();
            let is_enough = match until {
                Until::Time(time) => started.elapsed() >= time,
                Until::Kills(kills) => self.done.kills(&self.kinds) >= kills,
            };
            let over = is_stopped() || is_enough && self.turn.is_none();
            if over && self.undo.is_empty() {
                break;
            }
            let now = Instant::now();
            while let Some(at) = self.undo.iter().position(|(due, _)| over || *due <= now) {
                let (_, undo) = self.undo.remove(at);
                self.mend(undo)?;
            }
            if !over && !is_enough && now >= next {
                match self.kinds.take_turns() {
                    true => self.take_turn().await?,
                    false => self.strike().await?,
                }
                next = Instant::now() + self.between(200, 1_200);
            }
            self.look_after().await?;
            self.done.memory.sample(started.elapsed(), self.cluster);
            each(&self.done, self.cluster, self.at_work());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        self.recover().await?;
        self.done.findings.extend(self.done.memory.finding());
        self.done.restarts = self.restarts.borrow().clone();
        Ok(self.done)
    }

    fn at_work(&self) -> AtWork {
        AtWork::of(self.undo.iter().map(|(_, undo)| match undo {
            Undo::Start(_) => Kind::Kill,
            Undo::Continue(_) => Kind::Pause,
            Undo::Heal => Kind::Cut,
            Undo::Read(_) => Kind::Log,
            Undo::Grow(_) => Kind::Full,
            Undo::Calendar(_) => Kind::Clock,
        }))
    }

    async fn recover(&mut self) -> anyhow::Result<()> {
        self.cluster.heal()?;
        let deadline = Instant::now() + HEALING_PATIENCE;
        while !self.cluster.is_ready().await && Instant::now() < deadline {
            self.look_after().await?;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        // If a node is still not ready, this reports which one and why.
        self.cluster.ready(Duration::ZERO).await
    }

    fn between(&mut self, low_ms: u64, high_ms: u64) -> Duration {
        Duration::from_millis(self.rng.random_range(low_ms..high_ms))
    }

    fn undo_in(&mut self, time: Duration, undo: Undo) {
        self.undo.push((Instant::now() + time, undo));
    }

    async fn strike(&mut self) -> anyhow::Result<()> {
        let nodes = self.cluster.nodes.len();
        let away = self.cluster.nodes.iter().filter(|node| node.state != State::Up).count();
        // Usually at most a minority is unavailable, so that the cluster makes progress that it could lose.
        // Occasionally more are.
        let most = if self.rng.random_range(0..6) == 0 { nodes - 1 } else { (nodes - 1) / 2 };
        let may_lose_one = away < most.max(1);
        let goes_on = |undo: fn(&Undo) -> bool| self.undo.iter().any(|(_, pending)| undo(pending));
        let is_possible = |kind: &Kind| match kind {
            Kind::Kill | Kind::Pause => may_lose_one,
            Kind::Cut => nodes > 1 && !goes_on(|undo| matches!(undo, Undo::Heal)),
            Kind::Region => self.cluster.regions.len() > 1 && !goes_on(|undo| matches!(undo, Undo::Heal)),
            Kind::Log => away < nodes,
            Kind::Full => away < nodes && !goes_on(|undo| matches!(undo, Undo::Grow(_))),
            Kind::Flip => nodes > 2 && may_lose_one && self.is_up(self.harmed),
            // Only one clock is wrong at a time: if two were wrong by the same amount, the nodes could not tell which
            // are right.
            Kind::Clock => away < nodes && !goes_on(|undo| matches!(undo, Undo::Calendar(_))),
            Kind::Leader | Kind::LeaderPause | Kind::LeaderCut => false,
        };
        let mut possible: Vec<Kind> =
            Kind::ALL.into_iter().filter(|kind| self.kinds.has(*kind)).filter(is_possible).collect();
        // Prefer the common faults that a cluster is designed for; the others come on top of them.
        let is_usual = |kind: &Kind| matches!(kind, Kind::Kill | Kind::Pause | Kind::Cut | Kind::Region);
        if self.rng.random_range(0..3) > 0 && possible.iter().any(is_usual) {
            possible.retain(is_usual);
        }
        if possible.is_empty() {
            return Ok(());
        }
        let kind = possible[self.rng.random_range(0..possible.len())];
        match kind {
            Kind::Kill => self.kill().await?,
            Kind::Pause => self.pause()?,
            Kind::Cut => self.cut(),
            Kind::Region => self.cut_region(),
            Kind::Log => self.leave_log(),
            Kind::Full => self.fill_disks()?,
            Kind::Flip => self.flip_bit().await?,
            Kind::Clock => self.move_clock()?,
            Kind::Leader | Kind::LeaderPause | Kind::LeaderCut => {
                unreachable!("leader faults are injected one at a time")
            }
        }
        self.done.counts[kind as usize] += 1;
        Ok(())
    }

    fn is_up(&self, node: usize) -> bool {
        self.cluster.nodes[node].state == State::Up
    }

    /// Returns the next running node in round-robin order, so that every node is affected.
    fn victim(&mut self) -> usize {
        loop {
            let victim = self.next_victim % self.cluster.nodes.len();
            self.next_victim += 1;
            if self.is_up(victim) {
                return victim;
            }
        }
    }

    async fn kill(&mut self) -> anyhow::Result<()> {
        let victim = self.victim();
        self.cluster.nodes[victim].kill().await?;
        let down = self.between(50, 1_500);
        (self.said)(&format!("kill -9 n{}, restart after {} ms", victim + 1, down.as_millis()));
        self.undo_in(down, Undo::Start(victim));
        Ok(())
    }

    fn pause(&mut self) -> anyhow::Result<()> {
        let victim = self.victim();
        self.cluster.nodes[victim].stop()?;
        let time = self.between(50, 3_000);
        (self.said)(&format!("pause n{} for {} ms", victim + 1, time.as_millis()));
        self.undo_in(time, Undo::Continue(victim));
        Ok(())
    }

    fn leave_log(&mut self) {
        let victim = self.victim();
        if self.rng.random_range(0..2) == 0 {
            (self.said)(&format!("close the log pipe of n{}", victim + 1));
            self.cluster.nodes[victim].read_log(Reading::Gone);
            return;
        }
        let time = self.between(500, 5_000);
        (self.said)(&format!("stop reading the log of n{} for {} ms", victim + 1, time.as_millis()));
        self.cluster.nodes[victim].read_log(Reading::Stopped);
        self.undo_in(time, Undo::Read(victim));
    }

    /// Simulates a full disk on one node, or occasionally on all.
    fn fill_disks(&mut self) -> anyhow::Result<()> {
        let all = (0..self.cluster.nodes.len()).filter(|node| self.is_up(*node)).collect();
        let full = if self.rng.random_range(0..4) == 0 { all } else { vec![self.victim()] };
        for node in &full {
            self.cluster.nodes[*node].limit_files(Some(FULL_FROM))?;
        }
        let time = self.between(200, 3_000);
        (self.said)(&format!("fill the disk of {} for {} ms", names(&full), time.as_millis()));
        self.undo_in(time, Undo::Grow(full));
        Ok(())
    }

    /// Flips a bit on a node that is running or was shut down gracefully. After a kill, corruption of the newest
    /// records could be indistinguishable from a torn write.
    async fn flip_bit(&mut self) -> anyhow::Result<()> {
        let victim = self.harmed;
        let is_running = self.rng.random_range(0..2) == 0;
        if !is_running {
            self.cluster.nodes[victim].end().await?;
            let down = self.between(50, 1_000);
            self.undo_in(down, Undo::Start(victim));
        }
        let folder = self.cluster.nodes[victim].folder.join("data");
        // A running node may have deleted the file in the meantime.
        if let Some(flip) = Flip::draw(&folder, &mut self.rng)?.filter(|flip| flip.turn().is_ok()) {
            let file = flip.file.strip_prefix(&folder).unwrap_or(&flip.file).display();
            let when = if is_running { "while it is running" } else { "while it is down" };
            (self.said)(&format!("flip a bit in n{}'s {file} at byte {}, {when}", victim + 1, flip.byte));
            self.flips.push(flip);
        }
        Ok(())
    }

    fn move_clock(&mut self) -> anyhow::Result<()> {
        let victim = self.victim();
        let by = self.rng.random_range(-7_200..7_200);
        self.cluster.nodes[victim].move_clock(by)?;
        let time = self.between(1_000, 5_000);
        (self.said)(&format!("shift the clock of n{} by {by} s for {} ms", victim + 1, time.as_millis()));
        self.undo_in(time, Undo::Calendar(victim));
        Ok(())
    }

    fn mend(&mut self, undo: Undo) -> anyhow::Result<()> {
        match undo {
            // The node may already have been restarted.
            Undo::Start(node) if self.cluster.nodes[node].state == State::Down => {
                self.cluster.nodes[node].start()?;
                self.watch(node);
            }
            Undo::Start(_) => {}
            Undo::Continue(node) => self.cluster.nodes[node].proceed()?,
            Undo::Heal => self.cluster.links.heal(),
            Undo::Read(node) => self.cluster.nodes[node].read_log(Reading::On),
            Undo::Grow(nodes) => {
                // A node that was killed in the meantime no longer has a limit.
                for node in nodes {
                    let node = &mut self.cluster.nodes[node];
                    if node.state != State::Down {
                        node.limit_files(None)?;
                    }
                }
            }
            Undo::Calendar(node) => self.cluster.nodes[node].move_clock(0)?,
        }
        Ok(())
    }

    /// Restarts nodes that are fenced or have exited on their own, and records unexpected exits.
    async fn look_after(&mut self) -> anyhow::Result<()> {
        if !self.flips.is_empty() && self.cluster.nodes[self.harmed].is_shut_out().await {
            self.cluster.nodes[self.harmed].kill().await?;
            self.turn_bits_back()?;
            self.mend(Undo::Start(self.harmed))?;
        }
        for node in 0..self.cluster.nodes.len() {
            let Some((status, last_words)) = self.cluster.nodes[node].ended().await? else { continue };
            let is_refusal = status.code() == Some(i32::from(Exit::Io.code()));
            if node == self.harmed && is_refusal && !self.flips.is_empty() {
                self.turn_bits_back()?;
            } else if !last_words.contains("in use") {
                self.done.findings.push(ended_by_itself(node, status, &last_words));
            }
            let pause = self.between(50, 200);
            self.undo_in(pause, Undo::Start(node));
        }
        Ok(())
    }

    fn turn_bits_back(&mut self) -> std::io::Result<()> {
        (self.said)(&format!("n{} refuses to serve corrupted data; restoring the flipped bits", self.harmed + 1));
        self.flips.drain(..).try_for_each(|flip| flip.turn_back())
    }

    /// Measures in the background how long a node that has just started takes to become ready.
    fn watch(&mut self, node: usize) {
        let start = self.starts[node].get() + 1;
        self.starts[node].set(start);
        let (starts, restarts) = (Rc::clone(&self.starts[node]), Rc::clone(&self.restarts));
        let admin = self.cluster.nodes[node].admin.clone();
        spawn_local(async move {
            let started = Instant::now();
            while starts.get() == start && started.elapsed() < Duration::from_secs(30) {
                if is_ready(&admin).await {
                    restarts.borrow_mut().push(started.elapsed());
                    return;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        });
    }
}

fn ended_by_itself(node: usize, status: ExitStatus, last_words: &str) -> String {
    let last = last_words.lines().last().unwrap_or("no log output");
    format!("n{} exited unexpectedly ({status}): {last}", node + 1)
}

fn names(nodes: &[usize]) -> String {
    nodes.iter().map(|node| format!("n{}", node + 1)).collect::<Vec<_>>().join(", ")
}
