//! The configuration service that a run plays, in place of a replicated log: it commits changes, tells each node of them
//! at that node's own time, and waits where a real one would have to.
//!
//! A registrar with a messenger for each address, some of them slow. Whoever asks to be let in is let in, a wiped node
//! under its new life, whose copies do not count. Once, one home of every partition is replaced:
//!
//! | step | what happens | goes on when |
//! |---|---|---|
//! | waiting | the cluster is founded, and who joined has been let in | all of them are members |
//! | both | `WriteBoth` is committed: every phase needs both sets of homes | a quorum of the old and of the new homes acts under it |
//! | copying | every key is read and written back, since nothing streams yet | each has been: at ALL of both sets, a register at the joint quorum |
//! | done | `UseNew` is committed; `Abort` where a home is out for good | |
//!
//! In some runs the cluster decides itself. Then this is its operator: what is wanted is proposed to one node after the other, until
//! the cluster is as it should be, and what was decided is seen when the first node acts by it. It begins the replacement, and
//! the new homes complete it; and it looks after disks that were harmed (mending.rs).
//!
//! State: what was committed, what the cluster is by that, and how far each node says to have come. A node that comes
//! back is told from what its disk holds on: the service keeps all changes.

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

/// How often the service looks whether it can go on.
const LOOKS_EVERY: u64 = 5_000;
/// How often an operator proposes what is wanted.
const PROPOSES_EVERY: u64 = 50_000;
/// How long it waits before it tells a node again that has not taken what it was told.
const TELLS_AGAIN: u64 = 20_000;

/// See the module's page.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Service {
    plan: Option<ServicePlan>,
    /// What the changes so far make of the cluster.
    pub(crate) cluster: ClusterState,
    /// Committed changes; the first has the epoch after the founding's.
    changes: Vec<Change>,
    /// Up to which epoch each node acts, by its own word.
    configured: Vec<Epoch>,
    /// Nodes that are being told something.
    telling: Vec<bool>,
    stage: Replacement,
    /// What the cluster is to decide.
    wanted: Vec<Change>,
    /// Whoever was to leave has been told so, or cannot.
    has_dismissed: bool,
    mending: Option<Mending>,
}

/// How far the replacement has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Replacement {
    Waiting,
    Both {
        moving: Vec<(GroupId, PartitionId)>,
    },
    /// Each key that moves, and the operation that reads it.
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

    /// Puts its first look on the agenda.
    pub(crate) fn schedule(&self, cx: &mut Context) {
        if let Some(plan) = &self.plan {
            cx.at(plan.at, 0, Event::Serve);
        }
    }

    /// Whether it wants nothing more, and every node that runs and may know acts under its last word.
    pub(crate) fn is_done(&self, hosts: &Hosts) -> bool {
        // Where the cluster decides itself, nobody tells those who stay out.
        let is_told = |node: usize| !self.is_decided_there() || hosts.is_member(node);
        let knows = |node: usize| !is_told(node) || hosts.epoch(node).is_none_or(|epoch| epoch >= self.cluster.epoch());
        let goes =
            |member: &Member| self.cluster.has_handed_over(member.id) && hosts.keeps_nothing_for_others(member.id);
        let is_settled =
            self.wanted.is_empty() && (self.has_dismissed || !self.proposes()) && !self.cluster.members().any(goes);
        let is_mended = self.mending.as_ref().is_none_or(|mending| mending.is_done(hosts, &self.cluster));
        self.stage == Replacement::Done && is_settled && is_mended && (0..hosts.len()).all(knows) && self.is_full(hosts)
    }

    /// What it still waits for, in words.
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
        let words = format!("replacement {stage:?}, wanted {wanted:?}, behind {behind:?}, open {open:?}");
        (!self.is_done(hosts)).then_some(words)
    }

    /// Somebody leaves, if that was drawn and enough others stay.
    fn dismiss(&mut self, cx: &mut Context, hosts: &Hosts) {
        // Whoever leaves votes no more: together with disks that are harmed later too few might be left to decide anything.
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
            cx.mark("service: somebody is to leave");
            self.decide(cx, change);
        }
    }

    /// Whether every copy counts that was lost and can be brought back, and nothing moves any more.
    fn is_full(&self, hosts: &Hosts) -> bool {
        // Who has lost something of a partition for good takes nothing in, and can give nobody all of it.
        let waits = |home: &Home, homes: &[Home], range: RowRange| {
            let counts = |other: &&Home| other.node != home.node && other.counted;
            let is_whole = |home: &Home| !hosts.lacks(index(*home), range);
            !home.counted
                && hosts.is_member(index(*home))
                && is_whole(home)
                && homes.iter().filter(counts).all(is_whole)
                // Of the registers some must be left in every majority; of a chain anybody.
                && homes.iter().filter(counts).count()
                    >= if self.cluster.is_chain(range.group) { 1 } else { homes.len() - homes.len() / 2 }
        };
        // Whoever leaves keeps something until the last of it has moved.
        let is_stuck = |at: &(GroupId, PartitionId)| {
            self.cluster.replicas(at.0, at.1).stage() == Stage::WriteBoth && self.is_hopeless(*at, hosts)
        };
        // As many as may move at a time wait for copies that cannot be read: no other begins to.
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
                // Copies are brought back once a move has ended, and whoever cannot take one over never ends it.
                let is_held_up =
                    self.cluster.replicas(group, partition).newcomers().any(|home| hosts.lacks(index(home), range));
                (is_held_up || !homes.iter().any(|home| waits(home, &homes, range)))
                    && !self.is_to_be_given_up((group, partition), &homes, hosts)
            })
    }

    /// Whether a home has found that it lost some of a copy, and all others are there to make up for it.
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

    /// Whether the cluster decides on its changes itself, whoever wants them.
    fn is_decided_there(&self) -> bool {
        self.plan.as_ref().is_none_or(|plan| plan.proposes)
    }

    /// Whether the cluster decides itself, and this is its operator.
    fn proposes(&self) -> bool {
        self.plan.as_ref().is_some_and(|plan| plan.proposes)
    }

    /// The homes of a key that hold all of it, from 0.
    pub(crate) fn counted_homes(&self, key: &Key) -> Vec<usize> {
        let place = self.cluster.place(key).expect("every key of a run lies in a keyspace");
        let replicas = self.cluster.replicas(place.group, place.partition);
        replicas.homes().filter(|home| !replicas.is_filled_later(home.node)).map(index).collect()
    }

    /// Whether a key's partition waits for good for a home that cannot give what it had: while it moves nobody compares copies.
    pub(crate) fn moves(&self, key: &Key) -> bool {
        let place = self.cluster.place(key).expect("every key of a run lies in a keyspace");
        self.cluster.replicas(place.group, place.partition).stage() == Stage::WriteBoth
    }

    /// How many of a key's homes can answer; while it moves, on the side where there are fewer.
    pub(crate) fn answering(&self, key: &Key, answers: impl Fn(usize) -> bool) -> usize {
        let place = self.cluster.place(key).expect("every key of a run lies in a keyspace");
        let replicas = self.cluster.replicas(place.group, place.partition);
        let count = |homes: Vec<Home>| homes.into_iter().filter(|home| home.counted && answers(index(*home))).count();
        let old = count(replicas.old_homes().collect());
        match replicas.stage() {
            Stage::Settled => old,
            Stage::WriteBoth => old.min(count(replicas.new_homes().collect())),
        }
    }

    /// A node has told something that concerns the service.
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
                // What it was about to be told died with the process before.
                self.telling[node as usize] = false;
                self.tell_later(cx, node as usize);
            }
            Said::Answer { .. } | Said::Reset { .. } => unreachable!("clients hear that"),
        }
    }

    /// Whoever asks is let in, each life once.
    fn admit(&mut self, cx: &mut Context, node: NodeId, incarnation: Incarnation) {
        if self.plan.is_none() || self.cluster.was_admitted(node, incarnation) {
            return;
        }
        cx.mark("service: a node was let in");
        let member = member(&cx.plan.shape.cluster, node.0 - 1);
        self.configured[node.0 as usize - 1] = ClusterState::FOUNDED;
        self.decide(cx, Change::Admit { member, address: String::new(), incarnation });
    }

    /// Something is to change: at once, or when the cluster has decided so.
    fn decide(&mut self, cx: &mut Context, change: Change) {
        match self.proposes() {
            true if self.wanted.contains(&change) => {}
            true => self.wanted.push(change),
            false => self.commit(cx, change),
        }
    }

    /// The first node acts by something that the cluster has decided.
    fn decided(&mut self, cx: &mut Context, cluster: ClusterState) {
        let before = std::mem::replace(&mut self.cluster, cluster).epoch();
        self.place_keys(cx, before);
        let next = EntryId { term: Term(0), epoch: self.cluster.epoch().next() };
        let Self { wanted, cluster, .. } = self;
        // None of these can be done twice.
        wanted.retain(|change| cluster.rows_of(next, cluster.epoch(), change).1.is_none());
    }

    /// How often something is to be decided that changes nothing, if it is now.
    fn chores(&self, cx: &Context) -> Option<u64> {
        let every = self.plan.as_ref().map_or(0, |plan| plan.chores);
        (every > 0 && cx.now < cx.plan.shape.phases.heal_at).then_some(every)
    }

    /// Looks for a member to propose something to.
    fn propose(&self, cx: &mut Context, hosts: &Hosts, every: u64) {
        let turn = (cx.now / every) as usize;
        if let Some(member) = hosts.coordinator(turn % hosts.len()) {
            cx.at(cx.now + 1, member.0 as usize - 1, Event::Tell { node: member.0 - 1 });
        }
    }

    /// A change is decided: the oracles know at once, nodes when they are told.
    fn commit(&mut self, cx: &mut Context, change: Change) {
        let epoch = Epoch(self.cluster.epoch().0 + 1);
        let (rows, unfit) = self.cluster.rows_of(EntryId { term: Term(0), epoch }, self.cluster.epoch(), &change);
        assert!(unfit.is_none(), "the service decides what fits: {unfit:?}");
        rows.into_iter().for_each(|row| self.cluster.learn(row));
        self.changes.push(change);
        self.place_keys(cx, Epoch(epoch.0 - 1));
        (0..self.telling.len()).for_each(|node| self.tell_later(cx, node));
    }

    /// The oracles learn whose homes have changed since.
    fn place_keys(&self, cx: &mut Context, since: Epoch) {
        for key in 0..cx.keys.len() {
            let place = self.cluster.place(&cx.keys[key].key).expect("every key of a run lies in a keyspace");
            let config = self.cluster.partition_config(place.group, place.partition);
            if config.epoch > since && config.epoch > ClusterState::FOUNDED {
                let numbers = |homes: Vec<Home>| homes.into_iter().map(|home| index(home) as u32).collect();
                let (old, new) = (numbers(config.old), numbers(config.new));
                cx.see(Seen::Placed { key, old, new });
            }
        }
    }

    /// The last epoch that a node may be told of now.
    fn last_for(&self, node: usize, hosts: &Hosts) -> Epoch {
        // Who is back has to know who the members are before it counts again.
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

    /// The messenger reaches a node: the next change that it does not act under yet, if it listens.
    pub(crate) fn tell(&mut self, cx: &mut Context, hosts: &Hosts, node: usize) -> Option<Input> {
        if self.proposes() {
            hosts.all[node].running()?;
            let chore = self.chores(cx).map(|_| Change::Nothing);
            return Some(Input::Propose { change: self.wanted.first().cloned().or(chore)? });
        }
        self.telling[node] = false;
        // One that is down, or that nobody may tell anything, is told when it starts.
        let epoch = hosts.epoch(node).filter(|epoch| *epoch < self.last_for(node, hosts))?;
        self.telling[node] = true;
        cx.at(cx.now + TELLS_AGAIN, node, Event::Tell { node: node as u32 });
        let next = Epoch(epoch.0 + 1);
        let change = self.changes[(epoch.0 - ClusterState::FOUNDED.0) as usize].clone();
        Some(Input::Committed { epoch: next, change })
    }

    /// Looks whether the replacement can go on.
    pub(crate) fn serve(&mut self, cx: &mut Context, clients: &mut Clients, hosts: &mut Hosts) {
        if let Some(mending) = &mut self.mending {
            mending.look(cx, hosts, &self.cluster);
        }
        if self.proposes() {
            // Nodes may ask to be let in until the end.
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
            // The new homes ask for what they lack, and say when they have it.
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
            // Whoever was to learn of it late learns of it now.
            (0..self.telling.len()).for_each(|node| self.tell_later(cx, node));
        } else if !self.proposes() {
            cx.at(cx.now + LOOKS_EVERY, 0, Event::Serve);
        }
    }

    /// One home of every partition that has somebody to go to begins to move.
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
                // The leader may be moving it already, and a wish that cannot be met would hold up all behind it.
                let moves = replicas.stage() != Stage::Settled;
                if free.is_empty() || moves || self.is_hopeless((group, partition), hosts) {
                    continue;
                }
                // Which one goes and who comes follows from the partition, as any choice would do.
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
        cx.mark("service: a home of every partition begins to move");
        let moving = steps.iter().map(|step| (step.group, step.partition)).collect();
        self.stage = Replacement::Both { moving };
        self.decide(cx, Change::Partitions(steps));
    }

    /// Whether a quorum of the old homes and one of the new ones act under the epoch of a move, or it cannot go on anyway.
    fn quorums_act(&self, (group, partition): (GroupId, PartitionId), hosts: &Hosts) -> bool {
        let since = self.cluster.partition_epoch(group, partition);
        let config = self.cluster.partition_config(group, partition);
        let acts = |home: &&Home| self.configured[index(**home)] >= since;
        let quorum = |homes: &[Home]| homes.iter().filter(acts).count() > homes.len() / 2;
        let both = quorum(&config.old) && quorum(&config.new);
        both || self.is_hopeless((group, partition), hosts)
    }

    /// A home of a partition is out for good, or its copy does not count or is damaged: no move can be completed.
    fn is_hopeless(&self, (group, partition): (GroupId, PartitionId), hosts: &Hosts) -> bool {
        let lacks = |home| hosts.lacks(index(home), RowRange::data(group, partition));
        self.cluster.replicas(group, partition).homes().any(|home| !home.counted || lacks(home))
    }

    /// Every key that moves is read once, so that what any home of both sets holds is on all of them.
    fn copy(
        &self,
        cx: &mut Context,
        clients: &mut Clients,
        hosts: &Hosts,
        moving: &[(GroupId, PartitionId)],
    ) -> Vec<(u32, u32)> {
        let moves = |key: &u32| {
            let place = self.cluster.place(&cx.keys[*key as usize].key).expect("every key lies in a keyspace");
            moving.contains(&(place.group, place.partition))
        };
        let keys: Vec<u32> = (0..cx.keys.len() as u32).filter(moves).collect();
        keys.into_iter().map(|key| (key, read(cx, clients, hosts, key, 0))).collect()
    }

    /// Reads that failed are repeated; when all is copied, the new homes are the homes.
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
            let place = self.cluster.place(&cx.keys[*key as usize].key).expect("every key lies in a keyspace");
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
            cx.mark("service: a move was given up");
        }
        self.decide(cx, Change::Partitions(steps));
    }
}

/// A read that writes back what it finds: of eventual keys at ALL of both sets, of a register at the joint quorum.
fn read(cx: &mut Context, clients: &mut Clients, hosts: &Hosts, key: u32, attempt: usize) -> u32 {
    let level = if cx.keys[key as usize].register { Level::Keyspace } else { Level::All };
    let via = hosts.coordinator(key as usize + attempt).unwrap_or(NodeId(1));
    clients.add(cx, hosts, key, via, level, None)
}

fn index(home: Home) -> usize {
    home.node.0 as usize - 1
}
