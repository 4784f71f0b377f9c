//! One simulated machine: a node, its store, its disk and its clocks; and what a crash leaves of them.
//!
//! The disk, the tree's durable part and the clocks belong to the machine and outlive the process. The node and the
//! store are the process: a crash takes them away, and [`Host::start`] makes new ones from what the disk holds, through
//! the same doors as a real process: found, recover, or blank.

use super::clock::HostClock;
use super::disk::SimDisk;
use super::tree::SimTree;
use crate::audit::Role;
use crate::rng::{Purpose, Stream};
use crate::world::event::Event;
use crate::world::machine::votes::Promise;
use quorate_core::cluster::ClusterState;
use quorate_core::storage::store::{OpenError, Store};
use quorate_core::storage::wal::{self, Batch, DiskError, Prepare};
use quorate_core::types::config::{Config, Founding};
use quorate_core::types::id::{Incarnation, LogPosition, NodeId};
use quorate_core::{Effect, Node, Standing};
use quorate_traces::{CrashPoint, DiskFate, DiskPlan, Shape};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// A machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Host {
    pub(crate) id: NodeId,
    pub(crate) clock: HostClock,
    pub(crate) disk: SimDisk,
    pub(crate) stream: Stream,
    pub(crate) process: Process,
    /// Counts processes: what was meant for an earlier one is dropped.
    pub(crate) generation: u32,
    /// The configuration of its last process, and when that process ended.
    pub(crate) config: Option<Config>,
    pub(crate) stopped_at: u64,
    /// Until when it stands still, and what has come in meanwhile; or what waits in line while it is slow.
    pub(crate) paused_until: Option<u64>,
    pub(crate) backlog: VecDeque<Event>,
    /// Added to every disk operation.
    pub(crate) slow_by: u64,
    /// How long it takes for each input, and until when it is at the last one.
    pub(crate) slow_inputs: (u64, u64),
    /// How many inputs were put off since it took that one.
    pub(crate) put_off: u32,
    /// How long it stays down when its disk has failed it.
    pub(crate) down_after_stop: u64,
    /// A crash that waits for its moment.
    pub(crate) pending_crash: Option<PendingCrash>,
    /// Its disk was harmed on purpose: it may recover less than it had, and stay out.
    pub(crate) harmed: bool,
    /// Rot may pass for a torn end of its log: it has taken a mark, or there was none.
    pub(crate) may_hide_rot: bool,
    /// How far that log was durable when its last process died; zero once its files were cut or replaced.
    pub(crate) synced: LogPosition,
    /// The life that its peers know it by.
    pub(crate) incarnation: Incarnation,
    /// How often in a row its store could not be opened.
    pub(crate) open_failures: u32,
    /// It has been a member at least once.
    pub(crate) was_member: bool,
    /// The founding names it: on an empty disk it founds.
    pub(crate) is_founder: bool,
    /// Its first process has been started; before that there is no such machine.
    pub(crate) is_created: bool,
    /// The disk and tree of an earlier time, by the number of the fault that will put them back.
    pub(crate) backups: Vec<(u32, SimDisk, SimTree)>,
}

/// Whether a process runs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Process {
    /// No: this is what its tree had on disk.
    Down { tree: SimTree },
    /// Yes.
    Up(Box<Running>),
}

/// What a node has told another that it holds, and up to where its tree had come.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Compared {
    pub(crate) with: NodeId,
    pub(crate) sums: Vec<u64>,
    pub(crate) at: LogPosition,
}

/// A process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Running {
    pub(crate) node: Node,
    pub(crate) store: Store<SimTree>,
    /// The batch in flight, and how its write ended.
    pub(crate) batch: Option<(Batch, Result<(), DiskError>)>,
    pub(crate) preparing: Option<Prepare>,
    /// For each operation in the log's memory, in order, and each of its steps the key that it merges, if any.
    pub(crate) keys_waiting: VecDeque<Vec<Option<u32>>>,
    /// When it is to be woken.
    pub(crate) wake: Option<u64>,
    pub(crate) mark_asked: bool,
    /// The newest batch that it has synced is a mark.
    pub(crate) is_marked: bool,
    pub(crate) flushing: bool,
    pub(crate) batches_unflushed: u32,
    /// What its transport knows of each machine.
    pub(crate) acquaintances: Vec<Acquaintance>,
    /// What it has last told a node that it holds, if nothing was on its way to its disk then.
    pub(crate) compared: Option<Compared>,
}

/// What a process knows of another machine.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Acquaintance {
    /// The process there that was heard: how many that machine had before it.
    pub(in crate::world) process: Option<u32>,
    /// Looks in a row that found no way to it.
    pub(in crate::world) quiet: u8,
    /// When the process was told last what the wall there shows, and how far that was ahead then.
    pub(in crate::world) told: Option<(u64, i64)>,
}

/// A crash that waits for its moment.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct PendingCrash {
    pub(crate) point: CrashPoint,
    pub(crate) disk: DiskFate,
    pub(crate) down: u64,
}

/// How a process began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// A member of a new cluster, on an empty disk.
    Founded,
    /// From what its disk held.
    Recovered,
    /// Without an identity.
    Blank,
}

/// What to do with a disk that holds no identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EmptyDisk {
    Found,
    StayBlank,
}

impl Host {
    pub(crate) fn new(shape: &Shape, index: u32) -> Self {
        let seed = shape.seed;
        Self {
            id: NodeId(index + 1),
            clock: HostClock::new(&shape.clocks[index as usize]),
            disk: SimDisk::new(u64::MAX),
            stream: Stream::new(seed, Purpose::Disk, u64::from(index)),
            process: Process::Down { tree: SimTree::default() },
            generation: 0,
            config: None,
            stopped_at: 0,
            paused_until: None,
            backlog: VecDeque::new(),
            slow_by: 0,
            slow_inputs: (0, 0),
            put_off: 0,
            down_after_stop: 0,
            pending_crash: None,
            harmed: false,
            may_hide_rot: false,
            synced: LogPosition::ZERO,
            incarnation: Incarnation(0),
            open_failures: 0,
            was_member: false,
            is_founder: index < shape.cluster.nodes,
            is_created: false,
            backups: Vec::new(),
        }
    }

    pub(crate) fn running(&self) -> Option<&Running> {
        match &self.process {
            Process::Up(running) => Some(running),
            Process::Down { .. } => None,
        }
    }

    pub(crate) fn running_mut(&mut self) -> Option<&mut Running> {
        match &mut self.process {
            Process::Up(running) => Some(running),
            Process::Down { .. } => None,
        }
    }

    /// What its node acts under, if one runs and has a life.
    pub(crate) fn cluster(&self) -> Option<&ClusterState> {
        self.running()?.node.cluster()
    }

    /// What its node is to the others just now.
    pub(crate) fn role(&self) -> Role {
        match self.running().map(|running| &running.node) {
            Some(node) if node.leader().1 == Some(self.id) => Role::Leader,
            Some(node) if node.standing() == Standing::Member => Role::Member,
            Some(_) | None => Role::Outsider,
        }
    }

    /// The table below the log, whether a process runs or not.
    pub(crate) fn tree(&self) -> &SimTree {
        match &self.process {
            Process::Up(running) => running.store.tree(),
            Process::Down { tree } => tree,
        }
    }

    pub(crate) fn tree_mut(&mut self) -> &mut SimTree {
        match &mut self.process {
            Process::Up(running) => running.store.tree_mut(),
            Process::Down { tree } => tree,
        }
    }

    /// Starts a process on what the disk holds.
    ///
    /// # Errors
    /// The store cannot be opened; the machine stays down.
    pub(crate) fn start(
        &mut self,
        founding: &Founding,
        config: &Config,
        plan: &DiskPlan,
        seed: u64,
        empty: EmptyDisk,
    ) -> Result<(Start, Vec<wal::Lost>), OpenError> {
        let Process::Down { tree } = &mut self.process else { panic!("only a machine that is down is started") };
        let options = log_options(plan, self.stream.word(), config.counters_from);
        let (store, opened) = Store::open(&mut self.disk, tree.clone(), options)?;
        self.open_failures = 0;
        self.is_created = true;
        // Each process draws its own numbers, as real ones do: two that claim one boot are told apart by that.
        let node_seed = Stream::new(seed, Purpose::Node, u64::from(self.id.0)).word();
        let node_seed = node_seed.wrapping_add(u64::from(self.generation));
        let (node, start) = if !opened.lost.is_empty() {
            (Node::shut_out(), Start::Blank)
        } else if opened.facts.identity.is_some() {
            let node = Node::recover(config.clone(), node_seed, &opened.facts, opened.recovered);
            (node, Start::Recovered)
        } else {
            match empty {
                EmptyDisk::Found => (Node::found(self.id, founding.clone(), config.clone(), node_seed), Start::Founded),
                EmptyDisk::StayBlank => {
                    (Node::blank(self.id, founding.clone(), config.clone(), node_seed), Start::Blank)
                }
            }
        };
        // A life that begins after the disk was lost is not the one whose answers count.
        if let (Some(sender), false) = (node.sender(), self.was_member) {
            self.incarnation = sender.incarnation;
        }
        self.process = Process::Up(Box::new(Running {
            node,
            store,
            batch: None,
            preparing: None,
            keys_waiting: VecDeque::new(),
            wake: None,
            mark_asked: false,
            is_marked: false,
            flushing: false,
            batches_unflushed: 0,
            acquaintances: Vec::new(),
            compared: None,
        }));
        Ok((start, opened.lost))
    }

    /// Up to where its log was durable and up to where it reaches now, if this process began on less than the last one left.
    pub(crate) fn fallen_back(&self) -> Option<(LogPosition, LogPosition)> {
        let recovered = self.running()?.store.synced();
        (recovered < self.synced).then_some((self.synced, recovered))
    }

    /// Whether each input takes it time.
    pub(crate) fn is_slow(&self) -> bool {
        self.slow_inputs.0 > 0
    }

    /// When a slow machine can take its next input, if that is later than now. Otherwise it takes this one.
    pub(crate) fn busy(&mut self, now: u64) -> Option<u64> {
        let (each, until) = &mut self.slow_inputs;
        if now < *until {
            self.put_off += 1;
            return Some(*until);
        }
        (*until, self.put_off) = (now + *each, 0);
        None
    }

    /// The process dies. What was not synced survives as `fate` says, the tree as its stream says.
    pub(crate) fn die(&mut self, fate: DiskFate) {
        let Process::Up(running) = &mut self.process else { return };
        self.synced = running.store.synced();
        let mut tree = std::mem::take(running.store.tree_mut());
        let stream = &mut self.stream;
        let kept = match fate {
            // The process died and the machine did not: what the tree had written is in the page cache.
            DiskFate::KeepUnsynced => tree.unflushed(),
            DiskFate::LoseUnsynced => 0,
            DiskFate::AnySubset => stream.below(tree.unflushed() as u64 + 1) as usize,
        };
        tree.throw_back(kept);
        match fate {
            DiskFate::LoseUnsynced => self.disk.crash_keeping(|_, _| false),
            DiskFate::KeepUnsynced => self.disk.crash_keeping(|_, _| true),
            DiskFate::AnySubset => self.disk.crash(|below| stream.below(below)),
        }
        self.process = Process::Down { tree };
        self.generation += 1;
        self.backlog.clear();
        self.paused_until = None;
        self.pending_crash = None;
    }

    /// The disk is replaced by an empty one. Only while down.
    pub(crate) fn wipe(&mut self) {
        self.disk.wipe();
        (self.open_failures, self.may_hide_rot, self.synced) = (0, false, LogPosition::ZERO);
        self.process = Process::Down { tree: SimTree::default() };
    }

    /// Disk and tree are put back to an earlier time. Only while down. False if there is no such copy.
    pub(crate) fn restore(&mut self, fault: u32, marked: bool) -> bool {
        let Some(at) = self.backups.iter().position(|(number, ..)| *number == fault) else { return false };
        let (_, disk, tree) = self.backups.swap_remove(at);
        if marked {
            // The restore command removes the identity; what is left is data without an owner.
            self.wipe();
        } else {
            self.disk.restore(&disk);
            self.synced = LogPosition::ZERO;
            self.process = Process::Down { tree };
        }
        true
    }

    /// A disk that was harmed so that its store cannot be opened: its operator gives it up.
    pub(crate) fn is_given_up(&self) -> bool {
        const TRIES: u32 = 8;
        self.harmed && self.open_failures >= TRIES
    }

    /// Takes a copy, as a backup of a crashed disk would be: what is durable now.
    pub(crate) fn back_up(&mut self, fault: u32) {
        let mut disk = self.disk.clone();
        disk.crash_keeping(|_, _| false);
        let tree = match &self.process {
            Process::Up(running) => {
                let mut tree = running.store.tree().clone();
                tree.throw_back(0);
                tree
            }
            Process::Down { tree } => tree.clone(),
        };
        self.backups.push((fault, disk, tree));
    }

    /// Whether the current moment is a crash's moment: for points of the disk's work.
    pub(crate) fn crashes_at(&self, point: CrashPoint) -> Option<PendingCrash> {
        self.pending_crash.filter(|crash| crash.point == point)
    }

    /// One input passes: how many of its effects are still carried out, if it is the fatal one.
    pub(crate) fn fatal_effects(&mut self, effects: &[Effect]) -> Option<usize> {
        let crash = self.pending_crash.as_mut()?;
        match &mut crash.point {
            CrashPoint::Handling { after: 0, effects } => Some(*effects as usize),
            CrashPoint::Handling { after, .. } => {
                *after -= 1;
                None
            }
            CrashPoint::AfterPromise => {
                effects.iter().position(|effect| Promise::of(effect).is_some()).map(|at| at + 1)
            }
            CrashPoint::Now | CrashPoint::BeforeWrite | CrashPoint::BeforeSync | CrashPoint::BeforeReport => None,
        }
    }
}

impl Running {
    /// Whether nothing is on its way to the disk and no request is worked on.
    pub(crate) fn is_idle(&self) -> bool {
        self.batch.is_none() && self.keys_waiting.is_empty() && self.node.in_flight() == 0
    }

    /// Whether every record of the log is proven by a later batch, so that damage to one is seen as such.
    pub(crate) fn is_proven(&self) -> bool {
        self.is_idle() && !self.store.mark_due()
    }

    /// The tree's flush has ended.
    pub(crate) fn flushed(&mut self, position: LogPosition, disk: &mut SimDisk) {
        use quorate_core::storage::wal::Disk;
        self.flushing = false;
        self.store.tree_mut().flushed(position);
        for segment in self.store.flushed(position) {
            // A segment that is gone already is as good as deleted.
            let _ = disk.delete(segment);
        }
    }
}

/// The log's sizes.
fn log_options(plan: &DiskPlan, salt: u64, counts_from: u64) -> wal::Options {
    wal::Options {
        segment_bytes: plan.segment_bytes,
        batch_bytes_max: plan.batch_bytes_max,
        record_bytes_max: plan.batch_bytes_max / 2,
        batch_records_max: 1_024,
        block_bytes: plan.block_bytes,
        spare_segments_max: 1,
        salt,
        counts_from,
    }
}
