//! A node's notices: turns them into observations for the oracles, and into coverage points.

use super::context::{Context, NodeOutput};
use super::machine::hosts::Hosts;
use crate::action::Action;
use crate::oracle::{ChainEvent, Observation, ServiceEvent};
use quorate_core::io::effect::{
    ChainNotice, ClockNotice, ConfigLogNotice, ConfigurationNotice, CoordinatorNotice, IdentityNotice,
    MembershipNotice, Notice, PhaseKind,
};
use quorate_core::types::id::{Key, NodeId, PartitionRef};
use quorate_core::types::version::Actor;
use quorate_traces::FaultKind;

impl Hosts {
    pub(super) fn on_notice(&mut self, cx: &mut Context, node: usize, notice: Notice) {
        match notice {
            Notice::CoveragePoint(point) => cx.hit_coverage_point_as(self.all[node].role(), point),
            Notice::Identity(notice) => {
                if notice == IdentityNotice::Ready {
                    self.on_became_member(cx, node);
                }
                on_identity_notice(cx, node, notice);
            }
            Notice::Coordinator(_) if cx.frontend.is_some() => {}
            Notice::Coordinator(notice) => self.on_coordinator_notice(cx, node, notice),
            Notice::Configuration(notice) => self.on_configuration_notice(cx, node, &notice),
            Notice::ConfigLog(ConfigLogNotice::Leads { term, .. }) => {
                cx.count_event("notice: a leader was elected");
                cx.observe(Observation::Elected { node, generation: self.all[node].generation, term });
            }
            Notice::Clock(notice) => on_clock_notice(cx, node, &notice),
            // Coverage points report these.
            Notice::Hints(_) | Notice::Membership(MembershipNotice::Suspected { .. }) => {}
            Notice::Membership(
                found @ (MembershipNotice::Down { node: peer } | MembershipNotice::Alive { node: peer }),
            ) => {
                let is_dead = matches!(found, MembershipNotice::Down { .. });
                cx.observe(Observation::MemberStateChanged {
                    at: cx.now,
                    by: node,
                    node: peer.0 as usize - 1,
                    is_dead,
                });
            }
            Notice::Chain(ChainNotice::Begun { call, request_id }) => {
                let call = call.sequence as usize;
                cx.observe(Observation::Chain(ChainEvent::Accepted { call, request_id }));
            }
            Notice::Chain(ChainNotice::Ordered { key, version, is_met, .. }) => {
                let description = if is_met {
                    "orders the update at the position"
                } else {
                    "finds a different value at the position"
                };
                cx.record_action(|_| Action::by_node(node, format!("{description} of version {version}, key {key:?}")));
            }
            Notice::Chain(ChainNotice::Committed { of, up_to }) => {
                self.check_chain_commit(cx, node, of, up_to);
                self.report_chain_commit(cx, node, of, up_to);
            }
            Notice::Chain(ChainNotice::AnsweredAlone { of }) => {
                cx.observe(Observation::LocalChainRead { node, place: PartitionRef::new(of.group, of.partition) });
            }
            Notice::Repair(notice) => self.on_repair_notice(cx, node, notice),
            Notice::ClockRefused { .. } => {
                cx.hit_coverage_point("notice: a peer's clock was rejected");
                cx.fault_had_effect(FaultKind::ClockSkew);
            }
        }
    }

    fn on_coordinator_notice(&self, cx: &mut Context, node: usize, notice: CoordinatorNotice) {
        match notice {
            CoordinatorNotice::Begun { call, request } => {
                let op = cx.oracles.op_of_call(call.sequence as usize);
                cx.record_action(|_| {
                    let request = Some(format!("{request:?}"));
                    Action { request, op, ..Action::by_node(node, "starts coordinating the request".to_owned()) }
                });
                cx.observe(Observation::RequestAccepted {
                    node,
                    call: call.sequence as usize,
                    counter: request.counter,
                });
            }
            // The call joined an existing request, which already represents its operation.
            CoordinatorNotice::Joined { .. } => {}
            CoordinatorNotice::RepairedInBackground => {
                cx.hit_coverage_point_as(
                    self.all[node].role(),
                    "notice: a lagging replica is repaired in the background",
                );
            }
            CoordinatorNotice::Forwarded { request, request_id } => {
                let generation = self.all[node].generation;
                cx.observe(Observation::Forwarded { node, generation, counter: request.counter, request_id });
            }
            CoordinatorNotice::TakenOver { request_id, request } => {
                cx.observe(Observation::ForwardedWriteAccepted { node, counter: request.counter, request_id });
            }
            CoordinatorNotice::Chosen { request, key, version } => {
                let (generation, key) = (self.all[node].generation, key_number(cx, &key));
                cx.observe(Observation::VersionAssigned { node, generation, counter: request.counter, key, version });
            }
            CoordinatorNotice::Withdrawn { request, version } => {
                cx.observe(Observation::VersionWithdrawn { node, counter: request.counter, version });
            }
            CoordinatorNotice::PhaseDone { request, key, phase, summary, replicas } => {
                let by = (node, request.counter);
                let cluster = self.all[node].cluster().expect("a coordinator has a cluster state");
                if let Some(location) = cluster.locate(&key) {
                    let config = &cluster.config_of(location.group, location.partition);
                    let partition = PartitionRef::new(location.group, location.partition);
                    let is_regional = |node: &NodeId| cluster.is_in_sync_for_region(partition, *node);
                    let regional: &Vec<NodeId> = &replicas.iter().copied().filter(is_regional).collect();
                    cx.observe(Observation::QuorumReached { by, phase, config, regional, repliers: &replicas });
                }
                if phase == PhaseKind::Query {
                    cx.observe(Observation::Queried { by, found: &summary });
                }
                let key = key_number(cx, &key);
                if cx.keys[key].is_register {
                    let repliers = &self.actors_of(&replicas);
                    cx.observe(Observation::PhaseDone { by, key, phase, summary, repliers });
                }
            }
        }
    }

    fn on_configuration_notice(&self, cx: &mut Context, node: usize, notice: &ConfigurationNotice) {
        match *notice {
            ConfigurationNotice::Configured { epoch } => {
                let cluster = self.all[node].cluster();
                let cluster = cluster.expect("a node that applied a change has a cluster state").without_learned();
                cx.observe(Observation::ConfigApplied { node, cluster: &cluster });
                cx.observe(Observation::Service {
                    at: cx.now,
                    event: ServiceEvent::Configured { node, cluster: &cluster },
                });
                if let Some(last) = self.all[node].running().and_then(|running| running.node.last_entry()) {
                    cx.observe(Observation::RaftLogEnd { node, read: cluster.last_applied(), last });
                }
                self.check_chains_served(cx, node, &cluster);
                self.report_purged_keys(cx, node);
                cx.outputs.push(NodeOutput::Configured { node: node as u32, epoch, cluster });
            }
            // Information from peers runs ahead of the changes that this node has applied, and the service relies only
            // on those.
            ConfigurationNotice::Learned { .. }
            | ConfigurationNotice::Member { .. }
            | ConfigurationNotice::Gap { .. }
            | ConfigurationNotice::Unfit { .. } => {}
        }
    }

    /// Handles a node becoming a full member, and checks whether it did so on a rolled-back disk.
    fn on_became_member(&mut self, cx: &mut Context, node: usize) {
        let Some(running) = self.all[node].running() else { return };
        let (Some(sender), Some(cluster)) = (running.node.sender(), running.node.cluster()) else { return };
        // Members that have left are not consulted, whatever they remember.
        let has_left = |id: &u32| cluster.member_row(NodeId(*id)).is_some_and(|row| !row.is_member());
        let members = self.all.len() - (1..=self.all.len() as u32).filter(has_left).count();
        let compares_chains = self.rollback_detection.as_ref().is_some_and(|it| it.compares_chains(node));
        let rollback =
            self.rollback_detection.as_mut().and_then(|detection| detection.on_became_member(node, sender.incarnation));
        if let Some((vouchers, known_epoch)) = rollback {
            // Nor is a member that is unknown both to this node and to all peers that accepted it.
            let members = if cluster.epoch() >= known_epoch { members.min(cluster.members_len()) } else { members };
            if 2 * (vouchers + 1) > members {
                cx.on_undetected_disk_loss(node, compares_chains);
            } else {
                cx.observe(Observation::ServingFromStaleDisk { node, vouchers });
            }
        }
    }

    /// Returns each of these nodes with the incarnation whose replies count.
    fn actors_of(&self, replicas: &[NodeId]) -> Vec<Actor> {
        let actor = |&node: &NodeId| Actor { node, incarnation: self.all[node.0 as usize - 1].incarnation };
        replicas.iter().map(actor).collect()
    }
}

fn key_number(cx: &Context, key: &Key) -> usize {
    cx.keys.index_of(key.bytes())
}

fn on_identity_notice(cx: &mut Context, node: usize, notice: IdentityNotice) {
    match notice {
        IdentityNotice::Ready => cx.hit_coverage_point("notice: ready"),
        IdentityNotice::AsksIn { node, incarnation } => {
            cx.hit_coverage_point("notice: a node asks to join");
            cx.outputs.push(NodeOutput::JoinRequest { node, incarnation });
        }
        IdentityNotice::PeerRefused { .. } => cx.hit_coverage_point("notice: a peer was refused"),
        IdentityNotice::Blank(reason) => {
            cx.hit_coverage_point("notice: a node is fenced");
            cx.observe(Observation::Fenced { node, reason });
        }
    }
}

fn on_clock_notice(cx: &mut Context, node: usize, notice: &ClockNotice) {
    let ClockNotice::Trust { is_trusted, .. } = *notice else { return };
    cx.observe(Observation::Chain(ChainEvent::TrustChanged { node, is_trusted }));
    if !is_trusted {
        cx.observe(Observation::ClockDistrusted);
        [FaultKind::ClockSkew, FaultKind::ClockStep].into_iter().for_each(|kind| cx.fault_had_effect(kind));
    }
}
