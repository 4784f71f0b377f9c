//! A simulated configuration service that can replace the Raft log. It commits changes, notifies each node after that
//! node's own delay, and waits wherever a real service would have to.
//!
//! Every node that asks to join is admitted. A wiped node is admitted under its new incarnation, with its replicas out
//! of sync. Once per run, one replica of every partition is replaced:
//!
//! | stage | action | continues when |
//! |---|---|---|
//! | waiting | the cluster bootstraps, and joining nodes are admitted | all of them are members |
//! | writing both | `WriteBoth` is committed: every phase needs both replica sets | quorums of the old and the new replicas have applied it |
//! | copying | every key is read and written back, in place of streaming | each read has succeeded: at ALL of both sets, or for a register at the joint quorum |
//! | done | `UseNew` is committed, or `Abort` if a replica is permanently unavailable | |
//!
//! In some runs the cluster has its own Raft log, and this module acts as its operator. It proposes each desired change
//! to one node after another until the change is committed, which it learns when the first node applies it. It starts
//! the replacement, which the new replicas complete, and it repairs damaged disks.
//!
//! The state consists of the committed changes, the resulting cluster state, and the epoch that each node has reported.
//! All changes are kept, so a restarted node is notified from the epoch on its disk onward.

use super::bootstrap::{MOVES_MAX, member};
use super::clients::Clients;
use super::context::{Context, Said};
use super::event::Event;
use super::machine::hosts::Hosts;
use super::operator::Mending;
use crate::history::Ending;
use crate::oracle::Seen;
use quorate_core::Input;
use quorate_core::cluster::{Change, ClusterState, Home, PartitionChange, Stage, Step};
use quorate_core::types::config::{Founding, Member};
use quorate_core::types::id::{EntryId, Epoch, GroupId, Incarnation, Key, NodeId, PartitionId, Term};
use quorate_core::types::row::RowRange;
use quorate_traces::{FaultRecord, Level, ServicePlan};
use serde::{Deserialize, Serialize};

/// The interval at which the service checks whether it can proceed.
const LOOKS_EVERY: u64 = 5_000;
/// The interval at which the operator proposes pending changes.
const PROPOSES_EVERY: u64 = 50_000;
/// The delay before a node is notified again of a change that it has not applied.
const TELLS_AGAIN: u64 = 20_000;

/// The state of the simulated configuration service.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Service {
    plan: Option<ServicePlan>,
    /// The cluster state after all committed changes.
    pub(crate) cluster: ClusterState,
    /// The committed changes. The first has the epoch that follows bootstrap.
    changes: Vec<Change>,
    /// The last epoch that each node has reported as applied.
    configured: Vec<Epoch>,
    /// For each node, whether a notification is scheduled.
    telling: Vec<bool>,
    stage: Replacement,
    /// The changes to propose to the cluster's Raft log.
    wanted: Vec<Change>,
    /// Whether the planned removal of a member has been requested, or found impossible.
    has_dismissed: bool,
    mending: Option<Mending>,
}

/// The stage of the replica replacement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Replacement {
    Waiting,
    Both {
        moving: Vec<(GroupId, PartitionId)>,
    },
    /// `reads` lists each moving key with the operation that reads it.
    Copying {
        moving: Vec<(GroupId, PartitionId)>,
        reads: Vec<(u32, u32)>,
    },
    Done,
}

impl Service {
    pub(crate) fn new(cx: &Context, founding: &Founding) -> Self {
        let plan = cx.plan.shape.service.clone();
        let machines = cx.plan.shape.cluster.machines() as usize;
        Self {
            stage: match plan.as_ref().is_some_and(|plan| !plan.moves_nothing) {
                true => Replacement::Waiting,
                false => Replacement::Done,
            },
            mending: plan.as_ref().is_some_and(|plan| plan.mends).then(Mending::default),
            plan,
            cluster: ClusterState::founded(founding.clone()),
            changes: Vec::new(),
            configured: vec![ClusterState::FOUNDED; machines],
            telling: vec![false; machines],
            wanted: Vec::new(),
            has_dismissed: false,
        }
    }

    /// Schedules the service's first step.
    pub(crate) fn schedule(&self, cx: &mut Context) {
        if let Some(plan) = &self.plan {
            cx.at(plan.at, 0, Event::Serve);
        }
    }

    /// Returns whether the service has no work left, and every running node that can know the latest epoch has applied
    /// it.
    pub(crate) fn is_done(&self, hosts: &Hosts) -> bool {
        // With a Raft log, nodes that are not members learn of no changes.
        let is_told = |node: usize| !self.is_decided_there() || hosts.is_member(node);
        let knows = |node: usize| !is_told(node) || hosts.epoch(node).is_none_or(|epoch| epoch >= self.cluster.epoch());
        let goes =
            |member: &Member| self.cluster.has_handed_over(member.id) && hosts.keeps_nothing_for_others(member.id);
        let is_settled =
            self.wanted.is_empty() && (self.has_dismissed || !self.proposes()) && !self.cluster.members().any(goes);
        let is_mended = self.mending.as_ref().is_none_or(|mending| mending.is_done(hosts, &self.cluster));
        self.stage == Replacement::Done && is_settled && is_mended && (0..hosts.len()).all(knows) && self.is_full(hosts)
    }

    /// Describes what the service is still waiting for, or returns `None` if it is done.
    pub(crate) fn unfinished(&self, hosts: &Hosts) -> Option<String> {
        let behind = (0..hosts.len()).filter(|&node| hosts.epoch(node).is_some_and(|at| at < self.cluster.epoch()));
        let behind: Vec<String> = behind.map(|node| format!("n{}", node + 1)).collect();
        let open = self.cluster.places().filter(|(group, partition)| {
            let replicas = self.cluster.replicas(*group, *partition);
            replicas.stage() == Stage::WriteBoth
                || replicas.homes().any(|home| !home.counted || self.cluster.is_leaving(home.node))
        });
        let open: Vec<String> = open.take(3).map(|(group, partition)| format!("{group} {partition}")).collect();
        let Self { stage, wanted, .. } = self;
        let words = format!(
            "replacement stage {stage:?}, pending changes {wanted:?}, lagging nodes {behind:?}, unsettled \
             partitions {open:?}"
        );
        (!self.is_done(hosts)).then_some(words)
    }

    /// Removes a member, if the plan calls for it and enough other members remain.
    fn dismiss(&mut self, cx: &mut Context, hosts: &Hosts) {
        // A removed member no longer votes. Combined with later disk damage, that could leave too few voters to commit
        // anything.
        let is_harm = |record: &FaultRecord| record.fault.kind().harms_disk();
        if cx.now < cx.plan.shape.phases.heal_at && cx.plan.faults.iter().any(is_harm) {
            return;
        }
        let leaves = self.plan.as_ref().map_or(0, |plan| plan.leaves);
        if std::mem::replace(&mut self.has_dismissed, true) || leaves == 0 {
            return;
        }
        let change = Change::Leave { node: NodeId(leaves), is_lost: hosts.is_out(leaves as usize - 1) };
        let next = EntryId { term: Term(0), epoch: self.cluster.epoch().next() };
        if self.cluster.rows_of(next, self.cluster.epoch(), &change).1.is_none() {
            cx.mark("service: a member is asked to leave");
            self.decide(cx, change);
        }
    }

    /// Returns whether every lost replica that can be rebuilt is in sync again, and no partition is still moving.
    fn is_full(&self, hosts: &Hosts) -> bool {
        // A node that has permanently lost part of a partition accepts no repairs, and cannot be a complete source.
        let waits = |home: &Home, homes: &[Home], range: RowRange| {
            let counts = |other: &&Home| other.node != home.node && other.counted;
            let is_whole = |home: &Home| !hosts.lacks(index(*home), range);
            !home.counted
                && hosts.is_member(index(*home))
                && is_whole(home)
                && homes.iter().filter(counts).all(is_whole)
                // A register needs a source in every majority; a chain needs any one source.
                && homes.iter().filter(counts).count()
                    >= if self.cluster.is_chain(range.group) { 1 } else { homes.len() - homes.len() / 2 }
        };
        // A leaving member keeps data until its last partition has moved.
        let is_stuck = |at: &(GroupId, PartitionId)| {
            self.cluster.replicas(at.0, at.1).stage() == Stage::WriteBoth && self.is_hopeless(*at, hosts)
        };
        // If all move slots are taken by moves with unreadable sources, no other move can start.
        let is_blocked = self.cluster.places().filter(is_stuck).count() >= usize::from(MOVES_MAX);
        let moves = |at: (GroupId, PartitionId)| {
            let replicas = self.cluster.replicas(at.0, at.1);
            let takes = |node: NodeId| {
                let is_sound = !self.cluster.is_leaving(node) && !hosts.is_out(node.0 as usize - 1);
                is_sound && replicas.home(node).is_none()
            };
            let goes = replicas.homes().any(|home| self.cluster.is_leaving(home.node))
                && self.cluster.members().any(|member| takes(member.id));
            let is_out = |home: Home| hosts.is_out(index(home)) && home.counted;
            (goes && !is_blocked || replicas.stage() == Stage::WriteBoth)
                && !self.is_hopeless(at, hosts)
                && !replicas.homes().any(is_out)
        };
        !self.is_decided_there()
            || self.cluster.places().all(|(group, partition)| {
                if moves((group, partition)) {
                    return false;
                }
                let homes: Vec<Home> = self.cluster.replicas(group, partition).old_homes().collect();
                let range = RowRange::data(group, partition);
                // Replicas are rebuilt only after a move ends, and a move to a damaged target never ends.
                let is_held_up =
                    self.cluster.replicas(group, partition).newcomers().any(|home| hosts.lacks(index(home), range));
                (is_held_up || !homes.iter().any(|home| waits(home, &homes, range)))
                    && !self.is_to_be_given_up((group, partition), &homes, hosts)
            })
    }

    /// Returns whether a replica has detected data loss in a partition, and all other replicas are available to rebuild
    /// it.
    fn is_to_be_given_up(&self, at: (GroupId, PartitionId), homes: &[Home], hosts: &Hosts) -> bool {
        let range = RowRange::data(at.0, at.1);
        let has_found = |home: &&Home| {
            let running = hosts.all[index(**home)].running();
            hosts.is_member(index(**home)) && running.is_some_and(|running| running.node.lost().any(|lost| lost == at))
        };
        let is_sound = |home: &Home| home.counted && hosts.is_member(index(*home)) && !hosts.lacks(index(*home), range);
        let Some(lacks) = homes.iter().find(has_found) else { return false };
        let mut others = homes.iter().filter(|home| home.node != lacks.node);
        let is_moving = self.cluster.replicas(at.0, at.1).stage() != Stage::Settled;
        hosts.elect() && !is_moving && homes.len() > 1 && others.all(is_sound)
    }

    /// Returns whether changes are committed by the cluster itself rather than by this service.
    fn is_decided_there(&self) -> bool {
        self.plan.as_ref().is_none_or(|plan| plan.proposes)
    }

    /// Returns whether the cluster has its own Raft log, with this service as its operator.
    fn proposes(&self) -> bool {
        self.plan.as_ref().is_some_and(|plan| plan.proposes)
    }

    /// Returns the replicas that hold all data of `key`, as zero-based node indexes.
    pub(crate) fn counted_homes(&self, key: &Key) -> Vec<usize> {
        let place = self.cluster.place(key).expect("every key of a run belongs to a keyspace");
        let replicas = self.cluster.replicas(place.group, place.partition);
        replicas.homes().filter(|home| !replicas.is_filled_later(home.node)).map(index).collect()
    }

    /// Returns whether the partition of `key` is still moving, which at the end of a run means that a source is
    /// permanently damaged. Anti-entropy does not run during a move.
    pub(crate) fn moves(&self, key: &Key) -> bool {
        let place = self.cluster.place(key).expect("every key of a run belongs to a keyspace");
        self.cluster.replicas(place.group, place.partition).stage() == Stage::WriteBoth
    }

    /// Returns the number of replicas of `key` that can answer. During a move, returns the smaller count of the two
    /// replica sets.
    pub(crate) fn answering(&self, key: &Key, answers: impl Fn(usize) -> bool) -> usize {
        let place = self.cluster.place(key).expect("every key of a run belongs to a keyspace");
        let replicas = self.cluster.replicas(place.group, place.partition);
        let count = |homes: Vec<Home>| homes.into_iter().filter(|home| home.counted && answers(index(*home))).count();
        let old = count(replicas.old_homes().collect());
        match replicas.stage() {
            Stage::Settled => old,
            Stage::WriteBoth => old.min(count(replicas.new_homes().collect())),
        }
    }

    /// Handles a node's output that concerns the service.
    pub(crate) fn told(&mut self, cx: &mut Context, said: Said) {
        match said {
            Said::AsksIn { node, incarnation } => self.admit(cx, node, incarnation),
            Said::Configured { node, epoch, cluster } => {
                self.configured[node as usize] = epoch;
                if self.is_decided_there() && epoch > self.cluster.epoch() {
                    self.decided(cx, cluster);
                }
            }
            Said::Started { node } => {
                // Any notification scheduled for the previous process is lost.
                self.telling[node as usize] = false;
                self.tell_later(cx, node as usize);
            }
            Said::Answer { .. } | Said::Reset { .. } => unreachable!("these outputs are routed to the clients"),
        }
    }

    /// Admits a node that asks to join, once per incarnation.
    fn admit(&mut self, cx: &mut Context, node: NodeId, incarnation: Incarnation) {
        if self.plan.is_none() || self.cluster.was_admitted(node, incarnation) {
            return;
        }
        cx.mark("service: a node was admitted");
        let member = member(&cx.plan.shape.cluster, node.0 - 1);
        self.configured[node.0 as usize - 1] = ClusterState::FOUNDED;
        self.decide(cx, Change::Admit { member, address: String::new(), incarnation });
    }

    /// Commits a change immediately, or queues it for proposal if the cluster has its own Raft log.
    fn decide(&mut self, cx: &mut Context, change: Change) {
        match self.proposes() {
            true if self.wanted.contains(&change) => {}
            true => self.wanted.push(change),
            false => self.commit(cx, change),
        }
    }

    /// Adopts the state of the first node that applies a change committed by the cluster.
    fn decided(&mut self, cx: &mut Context, cluster: ClusterState) {
        let before = std::mem::replace(&mut self.cluster, cluster).epoch();
        self.place_keys(cx, before);
        let next = EntryId { term: Term(0), epoch: self.cluster.epoch().next() };
        let Self { wanted, cluster, .. } = self;
        // Drop the changes that no longer apply: none of them can be applied twice.
        wanted.retain(|change| cluster.rows_of(next, cluster.epoch(), change).1.is_none());
    }

    /// Returns the interval for proposing no-op changes, if they are currently enabled.
    fn chores(&self, cx: &Context) -> Option<u64> {
        let every = self.plan.as_ref().map_or(0, |plan| plan.chores);
        (every > 0 && cx.now < cx.plan.shape.phases.heal_at).then_some(every)
    }

    /// Picks a member to receive the next proposal.
    fn propose(&self, cx: &mut Context, hosts: &Hosts, every: u64) {
        let turn = (cx.now / every) as usize;
        if let Some(member) = hosts.coordinator(turn % hosts.len()) {
            cx.at(cx.now + 1, member.0 as usize - 1, Event::Tell { node: member.0 - 1 });
        }
    }

    /// Commits a change. The oracles learn of it immediately, and each node when it is notified.
    fn commit(&mut self, cx: &mut Context, change: Change) {
        let epoch = Epoch(self.cluster.epoch().0 + 1);
        let (rows, unfit) = self.cluster.rows_of(EntryId { term: Term(0), epoch }, self.cluster.epoch(), &change);
        assert!(unfit.is_none(), "the service must commit only valid changes: {unfit:?}");
        rows.into_iter().for_each(|row| self.cluster.learn(row));
        self.changes.push(change);
        self.place_keys(cx, Epoch(epoch.0 - 1));
        (0..self.telling.len()).for_each(|node| self.tell_later(cx, node));
    }

    /// Reports to the oracles each key whose replica set has changed after epoch `since`.
    fn place_keys(&self, cx: &mut Context, since: Epoch) {
        for key in 0..cx.keys.len() {
            let place = self.cluster.place(&cx.keys[key].key).expect("every key of a run belongs to a keyspace");
            let config = self.cluster.partition_config(place.group, place.partition);
            if config.epoch > since && config.epoch > ClusterState::FOUNDED {
                let numbers = |homes: Vec<Home>| homes.into_iter().map(|home| index(home) as u32).collect();
                let (old, new) = (numbers(config.old), numbers(config.new));
                cx.see(Seen::Placed { key, old, new });
            }
        }
    }

    /// Returns the latest epoch that `node` may be notified of now.
    fn last_for(&self, node: usize, hosts: &Hosts) -> Epoch {
        // Delay only full members: a returning node must learn the membership before it can serve again.
        let is_late = self.plan.as_ref().is_some_and(|plan| plan.late.contains(&NodeId(node as u32 + 1)));
        let is_late = is_late && hosts.is_member(node);
        let moves = self.changes.iter().position(|change| matches!(change, Change::Partitions(_)));
        match moves.filter(|_| is_late && self.stage != Replacement::Done) {
            Some(before) => Epoch(ClusterState::FOUNDED.0 + before as u64),
            None => self.cluster.epoch(),
        }
    }

    fn tell_later(&mut self, cx: &mut Context, node: usize) {
        let Some(plan) = self.plan.as_ref().filter(|plan| !plan.proposes) else { return };
        if !self.changes.is_empty() && !std::mem::replace(&mut self.telling[node], true) {
            cx.at(cx.now + plan.told_after[node], node, Event::Tell { node: node as u32 });
        }
    }

    /// Returns the input that notifies `node` of the next change it has not applied, or that proposes a change to it.
    /// Returns `None` if there is nothing to send or the node cannot receive it.
    pub(crate) fn tell(&mut self, cx: &mut Context, hosts: &Hosts, node: usize) -> Option<Input> {
        if self.proposes() {
            hosts.all[node].running()?;
            let chore = self.chores(cx).map(|_| Change::Nothing);
            return Some(Input::Propose { change: self.wanted.first().cloned().or(chore)? });
        }
        self.telling[node] = false;
        // A node that is down or has no cluster state is notified when it next starts.
        let epoch = hosts.epoch(node).filter(|epoch| *epoch < self.last_for(node, hosts))?;
        self.telling[node] = true;
        cx.at(cx.now + TELLS_AGAIN, node, Event::Tell { node: node as u32 });
        let next = Epoch(epoch.0 + 1);
        let change = self.changes[(epoch.0 - ClusterState::FOUNDED.0) as usize].clone();
        Some(Input::Committed { epoch: next, change })
    }

    /// Runs one step of the service, and advances the replacement if possible.
    pub(crate) fn serve(&mut self, cx: &mut Context, clients: &mut Clients, hosts: &mut Hosts) {
        if let Some(mending) = &mut self.mending {
            mending.look(cx, hosts, &self.cluster);
        }
        if self.proposes() {
            // Keep stepping, because nodes may ask to join until the end of the run.
            let chores = self.chores(cx);
            let waits = self.stage == Replacement::Done || !self.wanted.is_empty();
            let again = chores.unwrap_or(if waits { PROPOSES_EVERY } else { LOOKS_EVERY });
            cx.at(cx.now + again, 0, Event::Serve);
            if chores.is_some() || !self.wanted.is_empty() {
                self.propose(cx, hosts, again);
            }
            if !self.wanted.is_empty() {
                return;
            }
            if self.stage == Replacement::Done {
                self.dismiss(cx, hosts);
            }
        }
        match std::mem::replace(&mut self.stage, Replacement::Done) {
            Replacement::Waiting => self.begin(cx, hosts),
            // The new replicas fetch their data and report completion themselves.
            Replacement::Both { moving } if self.proposes() => {
                let is_open = |at: &(GroupId, PartitionId)| {
                    self.cluster.replicas(at.0, at.1).stage() == Stage::WriteBoth && !self.is_hopeless(*at, hosts)
                };
                if moving.iter().any(is_open) {
                    self.stage = Replacement::Both { moving };
                } else {
                    cx.mark("service: a replacement is complete");
                }
            }
            Replacement::Both { moving } => {
                let is_known = moving.iter().all(|at| self.quorums_act(*at, hosts));
                let copies = self.plan.as_ref().is_some_and(|plan| plan.copies);
                self.stage = match (is_known, copies) {
                    (false, _) => Replacement::Both { moving },
                    (true, true) => {
                        let reads = self.copy(cx, clients, hosts, &moving);
                        Replacement::Copying { moving, reads }
                    }
                    (true, false) => Replacement::Copying { moving, reads: Vec::new() },
                };
            }
            Replacement::Copying { moving, reads } => self.complete(cx, clients, hosts, moving, reads),
            Replacement::Done => return,
        }
        if self.stage == Replacement::Done {
            // Nodes whose notification was held back are notified now.
            (0..self.telling.len()).for_each(|node| self.tell_later(cx, node));
        } else if !self.proposes() {
            cx.at(cx.now + LOOKS_EVERY, 0, Event::Serve);
        }
    }

    /// Starts moving one replica of every partition that has a possible target.
    fn begin(&mut self, cx: &mut Context, hosts: &Hosts) {
        let joined = (0..hosts.len()).filter(|&node| hosts.all[node].is_created);
        let all_in = joined.into_iter().all(|node| self.cluster.names(NodeId(node as u32 + 1)));
        if !hosts.is_founded() || !all_in {
            self.stage = Replacement::Waiting;
            return;
        }
        let members: Vec<NodeId> = self.cluster.members().map(|member| member.id).collect();
        let sound = |node: &NodeId| !hosts.is_out(node.0 as usize - 1);
        let mut steps = Vec::new();
        for (group, _) in self.cluster.groups() {
            for partition in (0..self.cluster.partitions()).map(PartitionId) {
                let replicas = self.cluster.replicas(group, partition);
                let old = self.cluster.partition_config(group, partition).old;
                let free: Vec<NodeId> =
                    members.iter().copied().filter(|node| replicas.home(*node).is_none() && sound(node)).collect();
                // The leader may already be moving the partition, and an invalid proposal would block all later ones.
                let moves = replicas.stage() != Stage::Settled;
                if free.is_empty() || moves || self.is_hopeless((group, partition), hosts) {
                    continue;
                }
                // Derive the outgoing and incoming replicas from the partition number; any choice would do.
                let mut homes: Vec<NodeId> = old.iter().map(|home| home.node).collect();
                let at = usize::from(partition.0);
                let goes = at % homes.len();
                homes[goes] = free[at / homes.len() % free.len()];
                steps.push(PartitionChange { group, partition, step: Step::WriteBoth { homes } });
            }
        }
        if steps.is_empty() {
            self.stage = Replacement::Done;
            return;
        }
        cx.mark("service: one replica of every partition starts to move");
        let moving = steps.iter().map(|step| (step.group, step.partition)).collect();
        self.stage = Replacement::Both { moving };
        self.decide(cx, Change::Partitions(steps));
    }

    /// Returns whether quorums of both the old and the new replicas have applied the epoch of a move, or the move
    /// cannot complete anyway.
    fn quorums_act(&self, (group, partition): (GroupId, PartitionId), hosts: &Hosts) -> bool {
        let since = self.cluster.partition_epoch(group, partition);
        let config = self.cluster.partition_config(group, partition);
        let acts = |home: &&Home| self.configured[index(**home)] >= since;
        let quorum = |homes: &[Home]| homes.iter().filter(acts).count() > homes.len() / 2;
        let both = quorum(&config.old) && quorum(&config.new);
        both || self.is_hopeless((group, partition), hosts)
    }

    /// Returns whether no move of a partition can complete, because a replica is permanently unavailable, out of sync
    /// or damaged.
    fn is_hopeless(&self, (group, partition): (GroupId, PartitionId), hosts: &Hosts) -> bool {
        let lacks = |home| hosts.lacks(index(home), RowRange::data(group, partition));
        self.cluster.replicas(group, partition).homes().any(|home| !home.counted || lacks(home))
    }

    /// Starts one read of every moving key, so that all replicas of both sets get every version that any of them holds.
    fn copy(
        &self,
        cx: &mut Context,
        clients: &mut Clients,
        hosts: &Hosts,
        moving: &[(GroupId, PartitionId)],
    ) -> Vec<(u32, u32)> {
        let moves = |key: &u32| {
            let place = self.cluster.place(&cx.keys[*key as usize].key).expect("every key belongs to a keyspace");
            moving.contains(&(place.group, place.partition))
        };
        let keys: Vec<u32> = (0..cx.keys.len() as u32).filter(moves).collect();
        keys.into_iter().map(|key| (key, read(cx, clients, hosts, key, 0))).collect()
    }

    /// Retries failed reads. Once all keys are copied, switches to the new replicas.
    fn complete(
        &mut self,
        cx: &mut Context,
        clients: &mut Clients,
        hosts: &Hosts,
        moving: Vec<(GroupId, PartitionId)>,
        mut reads: Vec<(u32, u32)>,
    ) {
        let mut waits = false;
        for (key, op) in &mut reads {
            let place = self.cluster.place(&cx.keys[*key as usize].key).expect("every key belongs to a keyspace");
            if self.is_hopeless((place.group, place.partition), hosts) {
                continue;
            }
            match clients.ending(*op) {
                Some(Ending::Ok) => {}
                None => waits = true,
                Some(Ending::Failed | Ending::Unknown) => {
                    waits = true;
                    *op = read(cx, clients, hosts, *key, *op as usize + 1);
                }
            }
        }
        let is_open = |at: &&(GroupId, PartitionId)| self.cluster.replicas(at.0, at.1).stage() == Stage::WriteBoth;
        let step = |&(group, partition): &(GroupId, PartitionId)| {
            let step = if self.is_hopeless((group, partition), hosts) { Step::Abort } else { Step::UseNew };
            PartitionChange { group, partition, step }
        };
        let steps: Vec<PartitionChange> = moving.iter().filter(is_open).map(step).collect();
        if waits || !steps.is_empty() {
            self.stage = Replacement::Copying { moving, reads };
        }
        if waits || steps.is_empty() {
            return;
        }
        cx.mark("service: a replacement is complete");
        if steps.iter().any(|change| change.step == Step::Abort) {
            cx.mark("service: a move was aborted");
        }
        self.decide(cx, Change::Partitions(steps));
    }
}

/// Starts a read that writes back what it finds: at ALL of both replica sets, or for a register at the joint quorum.
fn read(cx: &mut Context, clients: &mut Clients, hosts: &Hosts, key: u32, attempt: usize) -> u32 {
    let level = if cx.keys[key as usize].register { Level::Keyspace } else { Level::All };
    let via = hosts.coordinator(key as usize + attempt).unwrap_or(NodeId(1));
    clients.add(cx, hosts, key, via, level, None)
}

fn index(home: Home) -> usize {
    home.node.0 as usize - 1
}
