//! The collector's side of a GC round: a list of tasks that run one at a time, so GC has one page in flight.
//!
//! The partitions of a round share its fences. A partition leaves the round if a member does not answer in time, or if
//! its epoch changes other than by a fence.

use super::pacing::{Pace, bytes_of};
use super::selection::{Batch, is_sloppy};
use crate::cluster::{Change, Fence, ReplicaSlot};
use crate::io::message::Body;
use crate::io::message::gc::{Action, GcMessage, Request};
use crate::state::context::{Context, NodeState};
use crate::state::health::round_trips::remote_transfer_time;
use crate::types::coverage::sometimes;
use crate::types::id::{Epoch, NodeId, PartitionRef, RequestId};
use crate::types::limits::Limit;
use crate::types::time::{Duration, Instant};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Rounds {
    partitions: BTreeMap<PartitionRef, Progress>,
    tasks: VecDeque<Task>,
    /// The first task, once it has started.
    attempt: Option<Attempt>,
    /// When to start or repeat the first task. `None` between rounds.
    wake_at: Option<Instant>,
    request_counter: u64,
    /// The members that let a task time out, in this pass and in the one before.
    silent: [BTreeSet<NodeId>; 2],
    /// The partitions that have left a round before its end. The owner takes them.
    pub(super) abandoned: Vec<PartitionRef>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Progress {
    batch: Batch,
    /// The replicas that confirm the batch, with their generations.
    replicas: Vec<ReplicaSlot>,
    /// The epoch at the start of the round, or of the last fence.
    epoch: Epoch,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Task {
    Ask(PartitionRef, Question),
    /// Holds the partitions whose fence has not taken effect yet.
    Fence(BTreeSet<PartitionRef>),
}

/// A request and its recipients. The numbers are pages of the batch.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Question {
    Drain,
    Confirm(usize),
    PurgeOthers(usize),
    /// The collector purges last, so that it finds the tombstones again if the round is abandoned.
    PurgeOwn(usize),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Attempt {
    id: RequestId,
    awaited: BTreeSet<NodeId>,
    started_at: Instant,
    deadline: Instant,
}

impl Rounds {
    pub(super) fn is_idle(&self) -> bool {
        self.wake_at.is_none()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.wake_at
    }

    pub(super) fn check_invariants(&self) {
        let is_empty = self.tasks.is_empty() && self.partitions.is_empty();
        assert!(is_empty || !self.is_idle(), "a round with work left keeps its timer");
        assert!(self.attempt.is_none() || !self.tasks.is_empty(), "an attempt belongs to the first task");
        for Progress { batch, .. } in self.partitions.values() {
            assert!(!batch.pages.is_empty(), "a partition without tombstones is not fenced");
        }
    }

    pub(super) fn on_new_pass(&mut self) {
        self.silent[1] = core::mem::take(&mut self.silent[0]);
    }

    pub(super) fn silent_members(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.silent.iter().flatten().copied()
    }

    pub(super) fn begin(&mut self, cx: &Context<'_>, batches: BTreeMap<PartitionRef, Batch>) {
        let (mut fenced, mut sloppy, mut purges) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
        for (partition, batch) in batches {
            let replicas = cx.shared.cluster.replicas(partition.group, partition.id);
            let (pages, ask) = (0..batch.pages.len(), |question| Task::Ask(partition, question));
            if is_sloppy(cx.shared, partition) {
                // Not needed for safety. It keeps the floor from passing a hinted write, which sessions could then miss.
                self.tasks.push_back(ask(Question::Drain));
                sloppy.insert(partition);
            }
            if cx.shared.cluster.is_chain(partition.group) {
                fenced.extend((batch.newest > replicas.floor()).then_some(partition));
                purges.extend(pages.map(Question::PurgeOwn).map(ask));
            } else {
                self.tasks.extend(pages.clone().map(Question::Confirm).map(ask));
                fenced.insert(partition);
                purges.extend(pages.flat_map(|page| [Question::PurgeOthers(page), Question::PurgeOwn(page)]).map(ask));
            }
            let progress = Progress { batch, replicas: replicas.replicas().collect(), epoch: replicas.epoch };
            self.partitions.insert(partition, progress);
        }
        self.tasks.push_back(Task::Fence(fenced));
        self.tasks.extend(sloppy.iter().map(|partition| Task::Ask(*partition, Question::Drain)));
        self.tasks.push_back(Task::Fence(sloppy));
        self.tasks.extend(purges);
        self.wake_at = Some(cx.instant());
    }

    /// Starts or repeats the first unfinished task. Returns the fence to propose, if that is the task.
    pub(super) fn on_timeout(&mut self, cx: &mut Context<'_>, is_serving: bool) -> Option<Change> {
        let now = cx.instant();
        self.wake_at.take_if(|at| *at <= now)?;
        if !is_serving {
            self.abandoned.extend(core::mem::take(&mut self.partitions).into_keys());
        }
        // The list of members is complete only once the log has reached a partition's epoch.
        if self.partitions.values().any(|progress| progress.epoch > cx.shared.cluster.epoch()) {
            self.wake_at = Some(now + cx.shared.config.resend_interval);
            return None;
        }
        if self.attempt.as_ref().is_some_and(|attempt| now >= attempt.deadline) {
            self.on_task_timeout(cx);
        }
        while self.is_first_task_over(cx) {
            self.tasks.pop_front();
            self.attempt = None;
        }
        let Some((task, attempt)) = self.tasks.front().zip(self.attempt.as_ref()) else {
            self.partitions.clear();
            return None;
        };
        let resend = cx.shared.config.resend_interval;
        let replies = attempt.awaited.iter().map(|node| cx.shared.health.reply_timeout(*node, resend));
        self.wake_at = Some(now + replies.fold(resend, Duration::max) + page_allowance(cx, &self.partitions, task));
        match task {
            Task::Ask(partition, question) => {
                let Progress { batch, epoch, .. } = &self.partitions[partition];
                let action = match *question {
                    Question::Drain => Action::Drain,
                    Question::Confirm(page) => Action::Confirm(batch.pages[page].clone()),
                    Question::PurgeOthers(page) | Question::PurgeOwn(page) => Action::Purge(batch.pages[page].clone()),
                };
                let body =
                    Body::Gc(GcMessage::Request(attempt.id, Request { partition: *partition, epoch: *epoch, action }));
                attempt.awaited.iter().for_each(|node| cx.send(*node, body.clone()));
                None
            }
            Task::Fence(partitions) => {
                let fence = |&partition: &PartitionRef| {
                    let Progress { batch, epoch, .. } = &self.partitions[&partition];
                    Fence { partition, epoch: *epoch, floor: batch.newest }
                };
                Some(Change::RaiseFloors(partitions.iter().map(fence).collect()))
            }
        }
    }

    /// Starts the attempt at the first task if necessary, and returns whether that task has nothing left to do.
    fn is_first_task_over(&mut self, cx: &Context<'_>) -> bool {
        let Some(task) = self.tasks.front_mut() else { return false };
        let attempt = self.attempt.get_or_insert_with(|| {
            self.request_counter += 1;
            let (sender, timeout) = (cx.shared.sender, cx.shared.config.request_timeout);
            let id = RequestId {
                incarnation: sender.incarnation,
                boot: sender.boot,
                counter: self.request_counter,
                slot: 0,
            };
            let awaited = recipients(cx.shared, task);
            let timeout = awaited.iter().map(|node| cx.link(*node).timeout()).fold(timeout, Duration::max);
            let timeout = timeout + page_allowance(cx, &self.partitions, task);
            Attempt { id, awaited, started_at: cx.instant(), deadline: cx.instant() + timeout + timeout }
        });
        match task {
            Task::Ask(partition, _) => attempt.awaited.is_empty() || !self.partitions.contains_key(partition),
            Task::Fence(partitions) => {
                partitions.retain(|partition| self.partitions.contains_key(partition));
                partitions.is_empty()
            }
        }
    }

    fn on_task_timeout(&mut self, cx: &mut Context<'_>) {
        match self.tasks.front().zip(self.attempt.as_ref()).expect("an attempt belongs to the first task") {
            (Task::Ask(_, _), attempt) if attempt.awaited.is_empty() => {}
            (Task::Ask(partition, _), attempt) => {
                sometimes!(cx, "gc: a member does not answer in time");
                self.silent[0].extend(&attempt.awaited);
                self.partitions.remove(partition);
                self.abandoned.push(*partition);
            }
            (Task::Fence(partitions), _) => {
                self.partitions.retain(|partition, _| !partitions.contains(partition));
                self.abandoned.extend(partitions);
            }
        }
    }

    pub(super) fn on_done(&mut self, cx: &Context<'_>, from: NodeId, id: RequestId, pace: Pace) {
        // A reply to an earlier task needs no action.
        let Some(attempt) = self.attempt.as_mut().filter(|attempt| attempt.id == id) else { return };
        if attempt.awaited.remove(&from) && attempt.awaited.is_empty() {
            let is_large = |Progress { batch, .. }: &Progress| {
                batch.pages.len() > 1 || batch.pages[0].len() > cx.shared.config.limits.get(Limit::GcSteps)
            };
            let pace = if self.partitions.values().any(is_large) { pace } else { Pace::Full };
            // Nobody works while the messages cross regions.
            let transit = if cx.shared.is_in_region(from) { Duration::ZERO } else { cx.shared.health.round_trip(from) };
            self.wake_at = Some(pace.end_of_pause(cx, attempt.started_at + transit));
        }
    }

    pub(super) fn on_reconfigured(&mut self, cx: &mut Context<'_>) {
        let mut awaited = match self.tasks.front_mut() {
            Some(Task::Fence(partitions)) => Some(partitions),
            Some(Task::Ask(..)) | None => None,
        };
        self.partitions.retain(|partition, progress| {
            let replicas = cx.shared.cluster.replicas(partition.group, partition.id);
            if replicas.epoch == progress.epoch {
                return true;
            }
            // Whichever entry began the new epoch, it is a fence if every replica has held the batch since it confirmed.
            let is_fence = awaited.as_mut().is_some_and(|awaited| awaited.remove(partition))
                && replicas.floor() >= progress.batch.newest
                && replicas.replicas().eq(progress.replicas.iter().copied());
            (progress.epoch, self.wake_at) = (replicas.epoch, Some(cx.instant()));
            sometimes!(cx, is_fence, "gc: a fence takes effect");
            sometimes!(cx, !is_fence, "gc: a partition changes during its round");
            self.abandoned.extend((!is_fence).then_some(*partition));
            is_fence
        });
    }
}

/// Returns the time that a page gets to cross a thin link, and for the syncs of the storage operations after its first.
fn page_allowance(cx: &Context<'_>, partitions: &BTreeMap<PartitionRef, Progress>, task: &Task) -> Duration {
    let Task::Ask(partition, Question::Confirm(page) | Question::PurgeOthers(page) | Question::PurgeOwn(page)) = task
    else {
        return Duration::ZERO;
    };
    let Some(progress) = partitions.get(partition) else { return Duration::ZERO };
    let page = &progress.batch.pages[*page];

    let is_local = progress.replicas.iter().all(|slot| cx.shared.is_in_region(slot.node));
    let transfer = if is_local { Duration::ZERO } else { remote_transfer_time(bytes_of(page)) };
    let syncs = (page.len() / cx.shared.config.limits.get(Limit::GcSteps)) as u64;
    transfer + Duration::from_micros(cx.shared.config.resend_interval.as_micros() * syncs)
}

fn recipients(NodeState { cluster, me, .. }: &NodeState, task: &Task) -> BTreeSet<NodeId> {
    let Task::Ask(PartitionRef { group, id: partition }, question) = task else { return BTreeSet::new() };
    let replicas = cluster.replicas(*group, *partition).replicas().map(|slot| slot.node);
    match question {
        Question::Drain => cluster.members().map(|member| member.id).collect(),
        Question::Confirm(_) => replicas.collect(),
        Question::PurgeOthers(_) => replicas.filter(|node| node != me).collect(),
        Question::PurgeOwn(_) => [*me].into(),
    }
}
