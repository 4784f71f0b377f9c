//! One simulated machine: a node, its store, its disk and its clocks, and what survives a crash.
//!
//! The disk, the durable part of the tree and the clocks belong to the machine and outlive the process. The node and
//! the store belong to the process and are lost in a crash. [`Host::start`] recreates them from the disk through the
//! same constructors as a real process: bootstrap, recovery, or a start without an identity.

use super::clock::HostClock;
use super::disk::SimDisk;
use super::tree::SimTree;
use crate::audit::Role;
use crate::oracle::KeyWrite;
use crate::pairs::Activities;
use crate::rng::{Purpose, Stream};
use crate::world::event::Event;
use crate::world::machine::votes::RaftPromise;
use quorate_core::cluster::{ClusterState, ClusterVersion};
use quorate_core::io::storage_op::{Step, StoreOp, StoreOutcome};
use quorate_core::storage::store::{MapTree, OpenError, Store};
use quorate_core::storage::wal::{self, Batch, DiskError, Prepare};
use quorate_core::types::config::{BootstrapConfig, Config};
use quorate_core::types::id::{Incarnation, LogPosition, NodeId, StoreToken};
use quorate_core::types::limits::Limits;
use quorate_core::types::row::Row;
use quorate_core::types::time::Duration;
use quorate_core::{Effect, IdentityStatus, Node};
use quorate_traces::{CrashPoint, DiskFate, DiskPlan, OperatorAction, Plan};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// A simulated machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Host {
    pub(crate) id: NodeId,
    pub(crate) clock: HostClock,
    pub(crate) disk: SimDisk,
    pub(crate) rng: Stream,
    pub(crate) process: Process,
    /// The number of processes that have ended on this machine. Events for an earlier generation are dropped.
    pub(crate) generation: u32,
    /// The configuration of the last process, and (`stopped_at`) the time at which that process ended.
    pub(crate) config: Option<Config>,
    pub(crate) stopped_at: u64,
    /// The end of the current pause, and (`backlog`) the events queued during a pause or while the machine is slow.
    pub(crate) paused_until: Option<u64>,
    pub(crate) backlog: VecDeque<Event>,
    /// The extra latency added to every disk operation.
    pub(crate) extra_disk_latency: u64,
    /// The time until which no disk operation completes.
    pub(crate) disk_hung_until: u64,
    /// Whether the node has issued a write since its disk last became slower, and so can know that.
    pub(crate) has_met_slow_disk: bool,
    /// The processing time per input, and the time until which the machine is busy with the last one.
    pub(crate) slow_inputs: (u64, u64),
    /// The number of inputs deferred since the last one was accepted.
    pub(crate) deferred_inputs: u32,
    /// The time from a disk error to the restart of the process.
    pub(crate) down_after_stop: u64,
    /// A crash that is waiting for its crash point.
    pub(crate) pending_crash: Option<PendingCrash>,
    /// Whether damage was injected into the disk. If so, the node may recover less than it had, and may be fenced.
    pub(crate) is_disk_damaged: bool,
    /// Whether it has only lost rows, and at a cluster version that repairs them in place.
    pub(super) repairs_all_damage: bool,
    /// Whether the disk was replaced by an empty one after its last damage.
    pub(crate) is_disk_new: bool,
    /// Whether bit rot may look like a torn WAL tail, because it hit a commit marker or there was none.
    pub(crate) may_hide_rot: bool,
    /// The durable WAL position when the last process died. Zero once the files were truncated or replaced.
    pub(crate) synced: LogPosition,
    /// The rows that the last process had, unless the disk has been replaced since.
    pub(crate) rows_at_crash: Option<MapTree>,
    /// The logged steps that failed on unreadable rows, with their positions. A replay may apply them.
    pub(crate) failed_steps: Vec<(LogPosition, Step)>,
    /// The incarnation that the node's peers know.
    pub(crate) incarnation: Incarnation,
    /// The number of consecutive failures to open the store.
    pub(crate) open_failures: u32,
    /// Whether the node has ever been a full member.
    pub(crate) was_member: bool,
    /// Whether the node is in the bootstrap configuration, and so bootstraps when its disk is empty.
    pub(crate) is_bootstrap_node: bool,
    /// Whether the first process has started. Before that, the machine does not exist.
    pub(crate) is_created: bool,
    /// Backups of the disk and tree, by the number of the fault that will restore them.
    pub(crate) backups: Vec<(u32, SimDisk, SimTree)>,
    pub(crate) versions: HostVersions,
    /// Zero while the node is to start no GC rounds.
    pub(crate) gc_delay: Duration,
    /// See [`Config::down_after`].
    pub(crate) down_after: Duration,
    /// See [`Config::slow_write`]. Runs that scale their timeouts have none.
    pub(crate) slow_write: Option<Duration>,
    /// See [`Config::chain_members_min`].
    pub(crate) chain_members_min: u8,
    /// The fixed limits of the node and its store, which record their crossings here.
    pub(crate) limits: Limits,
    /// The node's own limit on the size of a value.
    pub(crate) value_bytes_max: Option<usize>,
    /// See [`Config::has_partial_reads`].
    pub(crate) has_partial_reads: bool,
}

/// Returns the highest version that the builds of a plan support.
pub(crate) fn newest_build(plan: &Plan) -> ClusterVersion {
    if plan.version4_at.is_some() { ClusterVersion(4) } else { ClusterVersion::OLDEST_SERVED }
}

/// Returns the build with which a machine first starts. An earlier trace may name one that is no peer any more.
fn first_build(plan: &Plan, id: NodeId) -> ClusterVersion {
    let installed = plan.operator.iter().rev().find_map(|step| match step.action {
        OperatorAction::Install(node, version) if step.at == 0 && node == id => Some(ClusterVersion(version)),
        _ => None,
    });
    installed.unwrap_or(ClusterVersion::LATEST).clamp(ClusterVersion::OLDEST_SERVED, newest_build(plan))
}

/// Returns the version at which the metadata of a plan begins.
pub(crate) fn first_version(plan: &Plan) -> ClusterVersion {
    let builds = (1..=plan.shape.cluster.nodes).map(|id| first_build(plan, NodeId(id)));
    let common_build = builds.min().filter(|_| plan.version4_at == Some(0));
    plan.first_version.map(ClusterVersion).or(common_build).unwrap_or(ClusterVersion::OLDEST_SERVED)
}

/// The cluster versions of a machine.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct HostVersions {
    /// See [`Node::with_bootstrap_version`].
    pub(crate) first: ClusterVersion,
    /// The highest version that the installed build supports.
    pub(crate) build: ClusterVersion,
    /// The version that the disk's format allows, and (`disk_at_start`) the one that the process's hello announces.
    pub(crate) disk: ClusterVersion,
    pub(crate) disk_at_start: ClusterVersion,
    /// Whether even an empty or restored disk gets the format of the build before a process starts. An operator raises
    /// formats itself.
    is_raised_at_start: bool,
}

impl HostVersions {
    fn new(plan: &Plan, id: NodeId) -> Self {
        let (first, build) = (first_version(plan), first_build(plan, id));
        let disk = first.max(ClusterVersion::OLDEST_SERVED);
        Self { first, build, disk, disk_at_start: disk, is_raised_at_start: plan.operator.is_empty() }
    }
}

/// The state of a machine's process.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "a machine has one")]
pub(crate) enum Process {
    /// No process is running. Holds the durable part of the tree.
    Down { tree: SimTree },
    /// A process is running.
    Up(Box<Running>),
}

/// The Merkle hashes that a node sent to a peer, and the log position of its tree at that time.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SentHashes {
    pub(crate) peer: NodeId,
    pub(crate) hashes: Vec<u64>,
    pub(crate) at: LogPosition,
}

/// A running process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Running {
    #[serde(with = "crate::saved_node")]
    pub(crate) node: Node,
    pub(crate) store: Store<SimTree>,
    /// The batch in flight, and the result of writing it.
    pub(crate) batch: Option<(Batch, Result<(), DiskError>)>,
    pub(crate) preparing: Option<Prepare>,
    /// Whether a disk error has stopped all writes of this process.
    pub(crate) has_disk_failed: bool,
    /// For each operation buffered in the WAL, in order, the key that each of its steps merges, if any.
    pub(crate) keys_waiting: VecDeque<Vec<Option<(u32, KeyWrite)>>>,
    /// The slow reads and scans in progress.
    pub(crate) reads: BTreeMap<StoreToken, PendingRead>,
    /// The rows with a damaged value that the host has found, and is about to report.
    pub(crate) unreported_values: Vec<Row>,
    /// The number of the tree's losses that the node knows.
    pub(crate) reported_losses: usize,
    /// The time of the next scheduled wake-up.
    pub(crate) wake: Option<u64>,
    pub(crate) is_marker_scheduled: bool,
    /// Whether the newest synced batch is a commit marker.
    pub(crate) ends_with_marker: bool,
    pub(crate) flushing: bool,
    /// Whether this process has started to serve, if only its region.
    pub(crate) has_served: bool,
    pub(crate) activities: Activities,
    pub(crate) batches_unflushed: u32,
    /// The transport's state for each other machine.
    pub(crate) peers: Vec<PeerLink>,
    /// The Merkle hashes that the node last sent, if it had no pending disk writes at the time.
    pub(crate) sent_hashes: Option<SentHashes>,
}

/// A read or scan that has not completed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum PendingRead {
    /// It read its rows when it was submitted.
    /// The host reports the damaged values that it has met with the outcome.
    Early(StoreOutcome, Vec<Row>),
    /// It reads its row when it completes.
    Late(StoreOp),
}

/// A process's transport-level view of another machine.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PeerLink {
    /// The generation of the last process heard from on that machine.
    pub(in crate::world) process: Option<u32>,
    /// The number of consecutive checks that found the machine unreachable.
    pub(in crate::world) missed_checks: u8,
    /// Whether the node was told of a closed connection, and not yet of a new one.
    pub(in crate::world) is_closed: bool,
    /// When the node last received that machine's wall-clock reading, and how far ahead it was.
    pub(in crate::world) last_wall_clock_report: Option<(u64, i64)>,
}

/// A crash that is waiting for its crash point.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct PendingCrash {
    pub(crate) point: CrashPoint,
    pub(crate) disk: DiskFate,
    pub(crate) down: u64,
}

/// The way in which a process started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// It bootstrapped as a member of a new cluster, on an empty disk.
    Bootstrapped,
    /// It recovered its state from disk.
    Recovered,
    /// It started without an identity.
    Blank,
}

/// The action to take when a disk holds no identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EmptyDisk {
    Bootstrap,
    StayBlank,
}

impl Host {
    pub(crate) fn new(plan: &Plan, index: u32, gc_delay: Option<u64>) -> Self {
        let (shape, seed) = (&plan.shape, plan.shape.seed);
        Self {
            id: NodeId(index + 1),
            clock: HostClock::new(&shape.clocks[index as usize]),
            disk: SimDisk::new(u64::MAX),
            rng: Stream::new(seed, Purpose::Disk, u64::from(index)),
            process: Process::Down { tree: SimTree::default() },
            generation: 0,
            config: None,
            stopped_at: 0,
            paused_until: None,
            backlog: VecDeque::new(),
            extra_disk_latency: 0,
            disk_hung_until: 0,
            has_met_slow_disk: false,
            chain_members_min: 1,
            limits: Limits::default(),
            value_bytes_max: None,
            has_partial_reads: true,
            slow_inputs: (0, 0),
            deferred_inputs: 0,
            down_after_stop: 0,
            pending_crash: None,
            is_disk_damaged: false,
            repairs_all_damage: false,
            is_disk_new: false,
            gc_delay: Duration::from_micros(gc_delay.unwrap_or(0)),
            down_after: Duration::ZERO,
            slow_write: None,
            may_hide_rot: false,
            synced: LogPosition::ZERO,
            rows_at_crash: None,
            failed_steps: Vec::new(),
            incarnation: Incarnation(0),
            open_failures: 0,
            was_member: false,
            is_bootstrap_node: index < shape.cluster.nodes,
            is_created: false,
            backups: Vec::new(),
            versions: HostVersions::new(plan, NodeId(index + 1)),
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

    /// Returns the node's cluster state, if it is running and has an identity.
    pub(crate) fn cluster(&self) -> Option<&ClusterState> {
        self.running()?.node.cluster()
    }

    /// Returns the node's current role.
    pub(crate) fn role(&self) -> Role {
        match self.running().map(|running| &running.node) {
            Some(node) if node.leader().1 == Some(self.id) => Role::Leader,
            Some(node) if node.standing() == IdentityStatus::Member => Role::Member,
            Some(_) | None => Role::NotServing,
        }
    }

    /// Returns the tree below the WAL, whether or not a process is running.
    pub(crate) fn tree(&self) -> &SimTree {
        match &self.process {
            Process::Up(running) => running.store.tree(),
            Process::Down { tree } => tree,
        }
    }

    /// Returns the machine's rows. If it is down, the latest of them are only in its WAL.
    pub(crate) fn latest_rows(&self) -> &MapTree {
        self.rows_at_crash.as_ref().unwrap_or(self.tree().all())
    }

    pub(crate) fn tree_mut(&mut self) -> &mut SimTree {
        match &mut self.process {
            Process::Up(running) => running.store.tree_mut(),
            Process::Down { tree } => tree,
        }
    }

    /// Starts a process from the contents of the disk.
    ///
    /// # Errors
    /// Fails if the store cannot be opened. The machine then stays down.
    pub(crate) fn start(
        &mut self,
        bootstrap: &BootstrapConfig,
        config: &Config,
        plan: &DiskPlan,
        seed: u64,
        empty: EmptyDisk,
    ) -> Result<(Start, Vec<wal::Lost>), OpenError> {
        let Process::Down { tree } = &mut self.process else {
            panic!("a machine can be started only while it is down")
        };
        let options = log_options(plan, self.rng.next_u64(), config.counters_from);
        let (store, opened) = Store::open_with_limits(&mut self.disk, tree.clone(), options, self.limits.clone())?;
        self.open_failures = 0;
        self.is_created = true;
        // Each process gets its own random numbers, as a real one does. They distinguish two processes that claim the
        // same boot number.
        let node_seed = Stream::new(seed, Purpose::Node, u64::from(self.id.0)).next_u64();
        let node_seed = node_seed.wrapping_add(u64::from(self.generation));
        let config = Config {
            gc_delay: self.gc_delay,
            down_after: self.down_after,
            slow_write: self.slow_write,
            chain_members_min: self.chain_members_min,
            has_partial_reads: self.has_partial_reads,
            limits: self.limits.clone(),
            ..config.clone()
        };
        let (node, start) = if !opened.lost.is_empty() {
            (Node::fenced(), Start::Blank)
        } else if opened.facts.identity.is_some() {
            let node = Node::recover(config, node_seed, &opened.facts, opened.recovered);
            (node, Start::Recovered)
        } else {
            match empty {
                EmptyDisk::Bootstrap => {
                    (Node::bootstrap(self.id, bootstrap.clone(), config, node_seed), Start::Bootstrapped)
                }
                EmptyDisk::StayBlank => (Node::join(self.id, bootstrap.clone(), config, node_seed), Start::Blank),
            }
        };
        if start == Start::Bootstrapped || self.versions.is_raised_at_start {
            self.versions.disk = self.versions.build;
        }
        self.versions.disk_at_start = self.versions.disk;
        let node = node.with_bootstrap_version(self.versions.first).with_disk_version(self.versions.disk);
        // Keep the first incarnation. One that starts after a disk loss is not the one whose replies count.
        if let (Some(sender), false) = (node.sender(), self.was_member) {
            self.incarnation = sender.incarnation;
        }
        self.process = Process::Up(Box::new(Running {
            node,
            // Only a node that has an identity takes the losses from its store.
            reported_losses: if start == Start::Recovered { store.tree().losses() } else { 0 },
            store,
            batch: None,
            preparing: None,
            has_disk_failed: false,
            keys_waiting: VecDeque::new(),
            reads: BTreeMap::new(),
            unreported_values: Vec::new(),
            wake: None,
            is_marker_scheduled: false,
            ends_with_marker: false,
            activities: Activities::default(),
            flushing: false,
            has_served: false,
            batches_unflushed: 0,
            peers: Vec::new(),
            sent_hashes: None,
        }));
        Ok((start, opened.lost))
    }

    /// Lets a process that has been loaded from a snapshot use the machine's limits again.
    pub(crate) fn share_limits(&mut self) {
        if let Process::Up(running) = &mut self.process {
            running.node.set_limits(self.limits.clone());
            running.store.set_limits(self.limits.clone());
        }
    }

    /// Returns the previous durable WAL position and the recovered one, if this process recovered less than the last
    /// one had synced.
    pub(crate) fn lost_synced_range(&self) -> Option<(LogPosition, LogPosition)> {
        let recovered = self.running()?.store.synced();
        (recovered < self.synced).then_some((self.synced, recovered))
    }

    pub(crate) fn has_disk_failed(&self) -> bool {
        self.running().is_some_and(|running| running.has_disk_failed)
    }

    /// Returns the time at which a disk operation that is issued `now` begins.
    pub(crate) fn disk_ready_at(&self, now: u64) -> u64 {
        now.max(self.disk_hung_until)
    }

    pub(crate) fn mark_disk_damaged(&mut self) {
        (self.is_disk_damaged, self.is_disk_new, self.repairs_all_damage) = (true, false, false);
    }

    pub(crate) fn mark_rows_damaged(&mut self, repairs_in_place: bool) {
        let repairs_all_damage = repairs_in_place && (self.repairs_all_damage || !self.is_disk_damaged);
        self.mark_disk_damaged();
        self.repairs_all_damage = repairs_all_damage;
    }

    /// Returns whether its replicas may lack data although `cluster` has them in sync. Those of a new disk are rebuilt
    /// before they count again.
    pub(crate) fn may_lack_data(&self, cluster: &ClusterState) -> bool {
        let sender = self.running().and_then(|running| running.node.sender());
        let admitted = cluster.admitted_incarnation(self.id).map(|it| it.incarnation);
        self.is_disk_damaged
            && !self.repairs_all_damage
            && !(self.is_disk_new && sender.is_some_and(|it| Some(it.incarnation) == admitted))
    }

    /// Returns whether each input takes time to process.
    pub(crate) fn is_slow(&self) -> bool {
        self.slow_inputs.0 > 0
    }

    /// Returns the time at which a slow machine can accept its next input, if it is busy at `now`. Otherwise accepts
    /// the input.
    pub(crate) fn busy_until(&mut self, now: u64) -> Option<u64> {
        let (per_input, until) = &mut self.slow_inputs;
        if now < *until {
            self.deferred_inputs += 1;
            return Some(*until);
        }
        (*until, self.deferred_inputs) = (now + *per_input, 0);
        None
    }

    /// Kills the process. `fate` determines which unsynced WAL data and unflushed tree changes survive.
    pub(crate) fn die(&mut self, fate: DiskFate) {
        let Process::Up(running) = &mut self.process else { return };
        self.synced = running.store.synced();
        let mut tree = std::mem::take(running.store.tree_mut());
        self.rows_at_crash = Some(tree.all().clone());
        let rng = &mut self.rng;
        let kept = match fate {
            // The process died but the machine did not, so the tree's writes survive in the page cache.
            DiskFate::KeepUnsynced => tree.unflushed(),
            DiskFate::LoseUnsynced => 0,
            DiskFate::AnySubset => rng.below(tree.unflushed() as u64 + 1) as usize,
        };
        tree.roll_back(kept);
        match fate {
            DiskFate::LoseUnsynced => self.disk.crash_keeping(|_, _| false),
            DiskFate::KeepUnsynced => self.disk.crash_keeping(|_, _| true),
            DiskFate::AnySubset => self.disk.crash(|below| rng.below(below)),
        }
        self.process = Process::Down { tree };
        self.generation += 1;
        self.backlog.clear();
        self.paused_until = None;
        self.pending_crash = None;
    }

    /// Replaces the disk with an empty one. The machine must be down.
    pub(crate) fn wipe(&mut self) {
        self.disk.wipe();
        self.rows_at_crash = None;
        self.versions.disk = self.versions.first.max(ClusterVersion::OLDEST_SERVED);
        (self.open_failures, self.may_hide_rot, self.synced) = (0, false, LogPosition::ZERO);
        self.process = Process::Down { tree: SimTree::default() };
    }

    /// Restores the disk and tree from the backup taken for `fault`. The machine must be down. Returns `false` if there
    /// is no such backup.
    pub(crate) fn restore(&mut self, fault: u32, marked: bool) -> bool {
        let Some(at) = self.backups.iter().position(|(number, ..)| *number == fault) else { return false };
        let (_, disk, tree) = self.backups.swap_remove(at);
        if marked {
            // The restore command removes the node's identity, which leaves data that belongs to no node.
            self.wipe();
        } else {
            self.disk.restore(&disk);
            (self.synced, self.rows_at_crash) = (LogPosition::ZERO, None);
            self.process = Process::Down { tree };
        }
        true
    }

    /// Returns whether the disk is so damaged that the store cannot be opened, and the operator has stopped trying.
    pub(crate) fn is_given_up(&self) -> bool {
        const TRIES: u32 = 8;
        self.is_disk_damaged && self.open_failures >= TRIES
    }

    /// Backs up the data that is durable now, like a copy of the disk after a crash.
    pub(crate) fn back_up(&mut self, fault: u32) {
        let mut disk = self.disk.clone();
        disk.crash_keeping(|_, _| false);
        let tree = match &self.process {
            Process::Up(running) => {
                let mut tree = running.store.tree().clone();
                tree.roll_back(0);
                tree
            }
            Process::Down { tree } => tree.clone(),
        };
        self.backups.push((fault, disk, tree));
    }

    /// Returns the pending crash if it is set for `point` in the disk's work.
    pub(crate) fn crashes_at(&self, point: CrashPoint) -> Option<PendingCrash> {
        self.pending_crash.filter(|crash| crash.point == point)
    }

    /// Counts one input toward a pending crash. If the crash happens during this input, returns how many of its effects
    /// are still carried out.
    pub(crate) fn effects_before_crash(&mut self, effects: &[Effect]) -> Option<usize> {
        let crash = self.pending_crash.as_mut()?;
        match &mut crash.point {
            CrashPoint::Handling { after: 0, effects } => Some(*effects as usize),
            CrashPoint::Handling { after, .. } => {
                *after -= 1;
                None
            }
            CrashPoint::AfterPromise => {
                effects.iter().position(|effect| RaftPromise::of(effect).is_some()).map(|at| at + 1)
            }
            CrashPoint::Now | CrashPoint::BeforeWrite | CrashPoint::BeforeSync | CrashPoint::BeforeReport => None,
        }
    }
}

impl Running {
    pub(crate) fn find_damaged_values(&mut self) {
        let tree = self.store.tree();
        // A value is found through its row.
        self.unreported_values = tree.damaged_values().filter(|row| !tree.is_damaged(row)).cloned().collect();
    }

    /// Returns whether there are no pending disk operations and no requests in flight.
    pub(crate) fn is_idle(&self) -> bool {
        self.batch.is_none() && self.keys_waiting.is_empty() && self.reads.is_empty() && self.node.in_flight() == 0
    }

    /// Returns whether every WAL record is followed by a later batch, so that damage to it cannot be mistaken for a
    /// torn tail.
    pub(crate) fn is_damage_detectable(&self) -> bool {
        self.is_idle() && !self.store.is_commit_marker_due() && !self.has_disk_failed
    }

    /// Completes a flush of the tree, and deletes the WAL segments that it made obsolete.
    pub(crate) fn flushed(&mut self, position: LogPosition, disk: &mut SimDisk) {
        use quorate_core::storage::wal::Disk;
        self.flushing = false;
        self.store.tree_mut().flushed(position);
        for segment in self.store.flushed(position) {
            // An error can be ignored: a segment that is already gone needs no deletion.
            let _ = disk.delete(segment);
        }
    }
}

/// Returns the WAL's size settings.
pub(super) fn log_options(plan: &DiskPlan, salt: u64, counts_from: u64) -> wal::Options {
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
