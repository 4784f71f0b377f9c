//! The machines as an operator meets them: their names, their status reports, their answers to instructions, and their
//! builds. This is the part of a real host that the core's decisions rely on.

use crate::oracle::{Observation, node_id_at};

use crate::world::context::Context;
use crate::world::faults::{mark_disk_damaged, wipe};
use crate::world::machine::hosts::Hosts;
use quorate_core::cluster::Change;
use quorate_core::cluster::{ClusterState, ClusterVersion};
use quorate_core::operator::{
    Action, Condition, Instruction, Joiner, Link, MemberReport, Newcomer, NodeReport, NodeView, Order, Peer, Reply,
    Survey,
};
use quorate_core::types::id::NodeId;
use quorate_core::{IdentityStatus, Input, Node};
use quorate_traces::{DiskFate, OperatorAction, OperatorStep};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The downtime of a restart by the operator, in microseconds.
const RESTART_DOWNTIME: u64 = 1_000;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Fleet {
    /// The highest version that any build of this plan supports.
    pub(super) newest_build: ClusterVersion,
    /// The nodes that have the name, or (`addresses`) the address, of another.
    names: BTreeMap<NodeId, NodeId>,
    addresses: BTreeMap<NodeId, NodeId>,
    destroyed: BTreeSet<usize>,
    /// The machines that the operator presumes lost, and that will return with their disks.
    abandoned: BTreeSet<usize>,
    /// The machines that have been told to force a recovery.
    survivors: BTreeSet<usize>,
    /// The disk formats that are being raised, by machine and process generation.
    raising: BTreeMap<(usize, u32), ClusterVersion>,
    /// Whether the operator has given up the possibility of a rollback.
    has_begun_upgrade: bool,
    /// The members that the operator has declared lost.
    pub(super) declared_lost: BTreeSet<NodeId>,
}

impl Fleet {
    pub(super) fn new(steps: &[OperatorStep], newest_build: ClusterVersion) -> Self {
        let mut fleet = Self { newest_build, ..Self::default() };
        for step in steps {
            match step.action {
                OperatorAction::ReuseName(node, other) => drop(fleet.names.insert(node, other)),
                OperatorAction::ReuseAddress(node, other) => drop(fleet.addresses.insert(node, other)),
                _ => {}
            }
        }
        fleet
    }

    pub(super) fn name(&self, node: NodeId) -> String {
        self.names.get(&node).unwrap_or(&node).to_string()
    }

    fn address(&self, node: NodeId) -> String {
        format!("{}:7400", self.addresses.get(&node).unwrap_or(&node))
    }

    pub(super) fn member_named(&self, cluster: &ClusterState, name: &str) -> Option<NodeId> {
        cluster.members().map(|member| member.id).find(|node| self.name(*node) == name)
    }

    /// Merges the reports of the nodes that a tool beside machine `origin` reaches.
    pub(super) fn survey(&self, hosts: &Hosts, origin: usize) -> Option<Survey> {
        let report = |node| Some(self.report(hosts, node, reach(hosts, origin, node)?));
        Survey::merge(&(0..hosts.len()).filter_map(report).collect::<Vec<_>>())
    }

    fn report(&self, hosts: &Hosts, at: usize, node: &Node) -> Survey {
        let (me, versions, state) = (node_id_at(at), hosts.all[at].versions, metadata(hosts, node));
        let mut own = NodeReport::new(node.standing().into(), state.epoch());
        own.pending_voters = node.pending_voters();
        own.serving_peers = serving_peers(hosts, &state, at).collect();
        let limits = node.write_limits();
        (own.is_disk_broken, own.is_slow) = (limits.broken_disks.contains(&me), limits.is_degraded(me));
        own.lost_keys = node.lost_keys().map(ToString::to_string).collect();
        own.rebalances = hosts.config.moves_max > 0;
        own.leader = node.leader().1.map(|leader| self.name(leader));
        (own.supported_version, own.disk_version) = (versions.build, versions.disk);
        let mut survey = Survey::default();
        survey.seen_by = self.name(me);
        for id in known_nodes(&state, me) {
            let mut entry = MemberReport::new(id, self.name(id), self.address(id), link(hosts, &state, at, id));
            entry.node = (id == me).then(|| own.clone());
            survey.members.push(entry);
        }
        let newcomers = joiners(hosts, &state, at).filter(|id| !state.is_member(*id));
        survey.newcomers = newcomers.map(|id| Newcomer::new(self.name(id), self.address(id))).collect();
        survey.set_state(state);
        survey
    }

    fn view(&self, cx: &Context, hosts: &Hosts, at: usize, node: &Node) -> NodeView {
        let state = metadata(hosts, node);
        let mut view = NodeView::new(node_id_at(at), node.standing(), state.clone());
        view.has_leader = node.leader().1.is_some();
        for id in known_nodes(&state, view.me) {
            let mut peer = Peer::new(id, self.name(id), self.address(id), link(hosts, &state, at, id) == Link::Up);
            peer.supported_version = Some(hosts.all[index(id)].versions.build);
            view.members.push(peer);
        }
        for id in joiners(hosts, &state, at) {
            let host = &hosts.all[index(id)];
            let sender = host.running().and_then(|running| running.node.sender()).expect("a joiner has an identity");
            let member = cx.layout.member(id.0 - 1);
            let mut joiner = Joiner::new(member, sender.incarnation, self.name(id), host.versions.build);
            joiner.address = self.address(id);
            view.joiners.push(joiner);
        }
        view
    }

    /// Delivers an order from a tool beside machine `origin`, and carries out the node's decision.
    pub(super) fn deliver(
        &mut self,
        cx: &mut Context,
        hosts: &mut Hosts,
        (survey, origin): (&Survey, usize),
        order: &Order,
    ) -> Reply {
        let recipient = survey.member(&order.to).map(|member| index(member.id));
        let Some((at, node)) = recipient.and_then(|at| Some((at, reach(hosts, origin, at)?))) else {
            return Reply::Unreachable;
        };
        let view = self.view(cx, hosts, at, node);
        let action = match view.decide(&order.instruction) {
            Ok(action) => action,
            Err(refusal) => return Reply::Refused(refusal.to_string()),
        };
        cx.record_action(|_| crate::action::Action::by_node(at, format!("accepts {:?}", order.instruction)));
        match &order.instruction {
            Instruction::RemoveLost(name) => {
                let lost = self.member_named(&view.state, name).expect("the node has found the member");
                if self.declared_lost.insert(lost) {
                    mark_disk_damaged(cx, hosts, index(lost));
                }
            }
            Instruction::VoteAlone | Instruction::AcceptDataLoss | Instruction::GiveUpLostKeys => {
                self.survivors.extend((order.instruction == Instruction::VoteAlone).then_some(at));
                cx.observe(Observation::DataLossAccepted { node: at })
            }
            _ => {}
        }
        match action {
            Action::Propose(change) => hosts.feed_input(cx, at, Input::Propose { change }),
            Action::GiveUpLostKeys => hosts.feed_input(cx, at, Input::GiveUpLostKeys),
            Action::Rejoin => start_empty(cx, hosts, at),
            Action::RaiseDiskVersion(version) => {
                self.has_begun_upgrade = true;
                self.raising.insert((at, hosts.generation(at)), version);
            }
        }
        Reply::Accepted
    }

    /// Does what hosts do by themselves: raises disk formats, connects joining and isolated nodes to the members that a
    /// seed names, finalizes a new cluster, and records their settings.
    pub(super) fn run_housekeeping(&mut self, cx: &mut Context, hosts: &mut Hosts) {
        for at in 0..hosts.len() {
            let Some(node) = reach(hosts, at, at) else { continue };
            let (process, state) = ((at, hosts.generation(at)), metadata(hosts, node));
            let mut inputs = Vec::new();
            let is_connected = |peer: usize| peer != at && hosts.are_connected(at, peer);
            let is_isolated = !state.members().any(|member| is_connected(index(member.id)));
            if node.standing() == IdentityStatus::Joining || is_isolated {
                let peers = (0..hosts.len()).filter(|&peer| hosts.is_member(peer) && is_connected(peer));
                inputs.extend(peers.map(|peer| Input::PeerBack { peer: node_id_at(peer) }));
            }
            if node.leader().1 == Some(node_id_at(at)) {
                let announced =
                    |id| (link(hosts, &state, at, id) == Link::Up).then(|| hosts.all[index(id)].versions.disk_at_start);
                let finalization = state.finalization(|id| Some(announced(id)?.min(hosts.all[at].versions.build)));
                let change = finalization.map(|amendment| Change::amend(amendment, state.epoch()));
                inputs.extend(change.map(|change| Input::Propose { change }));
            }
            inputs.extend(hosts.settings_change(at, &state).map(|change| Input::Propose { change }));
            let wanted = node.wanted_disk_version();
            if let Some(version) = self.raising.remove(&process) {
                hosts.all[at].versions.disk = version;
                inputs.push(Input::DiskVersionRaised(version));
            } else {
                self.raising.extend(wanted.map(|version| (process, version)));
            }
            for input in inputs {
                if hosts.is_running(at, process.1) {
                    hosts.feed_input(cx, at, input);
                }
            }
        }
    }

    /// Restarts a node with another build. There is no rollback once `cluster upgrade` has raised a disk format.
    pub(super) fn install(&self, cx: &mut Context, hosts: &mut Hosts, node: usize, build: ClusterVersion) {
        let build = build.clamp(ClusterVersion::OLDEST_SERVED, self.newest_build);
        let versions = &mut hosts.all[node].versions;
        if build > versions.build || build < versions.build && build >= versions.disk && !self.has_begun_upgrade {
            versions.build = build;
            hosts.crash(cx, node, DiskFate::KeepUnsynced, RESTART_DOWNTIME);
        }
    }

    pub(super) fn destroy(&mut self, cx: &mut Context, hosts: &mut Hosts, node: usize) {
        start_empty(cx, hosts, node);
        cancel_restart(hosts, node);
        self.abandoned.remove(&node);
        self.destroyed.insert(node);
    }

    pub(super) fn abandon(&mut self, cx: &mut Context, hosts: &mut Hosts, node: usize) {
        if hosts.all[node].is_created {
            // The cluster may give up this disk's data.
            mark_disk_damaged(cx, hosts, node);
            hosts.crash(cx, node, DiskFate::LoseUnsynced, RESTART_DOWNTIME);
            cancel_restart(hosts, node);
            self.abandoned.insert(node);
        }
    }

    pub(super) fn has_abandoned_machines(&self) -> bool {
        !self.abandoned.is_empty()
    }

    /// Starts up to `count` of the abandoned machines on their disks.
    pub(super) fn bring_back(&mut self, cx: &mut Context, hosts: &mut Hosts, count: usize) {
        for node in std::iter::from_fn(|| self.abandoned.pop_first()).take(count) {
            cx.count_event("operator: a machine that was presumed lost returns");
            if hosts.all[node].running().is_none() {
                hosts.start(cx, node);
            }
        }
    }

    /// Starts an empty machine in the place of the member `name`, if its own is gone.
    pub(super) fn provide_spare(&mut self, cx: &mut Context, hosts: &mut Hosts, cluster: &ClusterState, name: &str) {
        if let Some(node) = self.member_named(cluster, name).map(index).filter(|node| self.destroyed.remove(node)) {
            hosts.start(cx, node);
        }
    }

    /// Empties the disk of the member `name` if it leads a second forced recovery. Any other node must find its way.
    pub(super) fn give_up_recovery(&self, cx: &mut Context, hosts: &mut Hosts, cluster: &ClusterState, name: &str) {
        let has_recovered = |node: &usize| self.survivors.contains(node) && self.survivors.len() > 1;
        if let Some(node) = self.member_named(cluster, name).map(index).filter(has_recovered) {
            start_empty(cx, hosts, node);
        }
    }

    pub(super) fn stop_joiner(&mut self, cx: &mut Context, hosts: &mut Hosts, cluster: &ClusterState, name: &str) {
        let is_joiner = |node: &usize| reach(hosts, *node, *node).is_some_and(Node::is_awaiting_admission);
        let is_meant = |node: &usize| self.name(node_id_at(*node)) == name && !cluster.is_member(node_id_at(*node));
        if let Some(node) = (0..hosts.len()).filter(is_joiner).find(is_meant) {
            self.destroy(cx, hosts, node);
        }
    }

    /// Returns whether the operator expects a machine that is down to return.
    pub(super) fn is_restarting(&self, hosts: &Hosts) -> bool {
        let is_gone = |node: usize| self.destroyed.contains(&node) || self.abandoned.contains(&node);
        (0..hosts.len()).any(|node| hosts.all[node].running().is_none() && !is_gone(node))
    }
}

fn cancel_restart(hosts: &mut Hosts, node: usize) {
    hosts.all[node].generation += 1;
    hosts.all[node].is_created = false;
}

fn start_empty(cx: &mut Context, hosts: &mut Hosts, node: usize) {
    hosts.all[node].is_bootstrap_node = false;
    wipe(cx, hosts, node, RESTART_DOWNTIME);
}

/// Returns the node on machine `to`, if it answers a connection from machine `from`.
fn reach(hosts: &Hosts, from: usize, to: usize) -> Option<&Node> {
    let is_blocked =
        hosts.all[to].paused_until.is_some() || from != to && hosts.network.is_partitioned(from as u32, to as u32);
    hosts.all[to].running().filter(|_| !is_blocked).map(|running| &running.node)
}

fn metadata(hosts: &Hosts, node: &Node) -> ClusterState {
    node.cluster().cloned().unwrap_or_else(|| ClusterState::bootstrapped(hosts.bootstrap.clone()))
}

fn known_nodes(state: &ClusterState, me: NodeId) -> BTreeSet<NodeId> {
    state.members().map(|member| member.id).chain([me]).collect()
}

/// Returns the connection from machine `from`, which has the metadata `state`, to a node.
fn link(hosts: &Hosts, state: &ClusterState, from: usize, to: NodeId) -> Link {
    // A fenced node closes its connections.
    let connected = |at| reach(hosts, from, at).filter(|node| Condition::from(node.standing()) != Condition::Refused);
    let Some(node) = connected(from).and(connected(index(to))).filter(|_| from != index(to)) else {
        return if from == index(to) { Link::Up } else { Link::Down };
    };
    let is_admitted = node.sender().is_some_and(|sender| state.was_admitted(to, sender.incarnation));
    match node.standing() {
        IdentityStatus::Joining if !is_admitted => Link::Rejoining,
        // The first sends nothing yet. The second, after bootstrap, is about to be fenced.
        IdentityStatus::Starting | IdentityStatus::Bootstrapping => Link::Down,
        _ => Link::Up,
    }
}

/// Returns the members for which the transport of machine `at` would have `ServingEvidence`.
fn serving_peers<'a>(hosts: &'a Hosts, state: &'a ClusterState, at: usize) -> impl Iterator<Item = NodeId> + 'a {
    state.members().map(|member| member.id).filter(move |&id| {
        let running = reach(hosts, at, index(id)).and_then(Node::sender).map(|sender| sender.incarnation);
        let is_current = state.admitted_incarnation(id).is_none_or(|admitted| Some(admitted.incarnation) == running);
        index(id) != at && is_current && hosts.is_member(index(id)) && link(hosts, state, at, id) == Link::Up
    })
}

fn joiners<'a>(hosts: &'a Hosts, state: &'a ClusterState, at: usize) -> impl Iterator<Item = NodeId> + 'a {
    (0..hosts.len()).map(node_id_at).filter(move |id| link(hosts, state, at, *id) == Link::Rejoining)
}

pub(super) fn index(node: NodeId) -> usize {
    node.0 as usize - 1
}
