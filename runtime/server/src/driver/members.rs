//! Membership changes: propagates the node's configuration and identity notices to peer connections, client sessions
//! and metrics.

use quorate_core::io::effect::{ConfigurationNotice, IdentityNotice};
use tracing::warn;

use super::Driver;
use crate::descriptors::Budget;
use crate::join_request::JoinRequest;
use crate::view::MemberView;

impl Driver {
    /// Handles a change of the cluster configuration: of the members, or of replica placement.
    pub(super) fn on_configuration_notice(&mut self, notice: &ConfigurationNotice) {
        if let Some(state) = self.node.cluster() {
            self.changes.observe(state, &self.cluster);
            // Update the state before the members, because the id offered to the next joining node is derived from it.
            self.cluster.set_state(state.clone());
        }
        self.publish_versions();
        match notice {
            // A removed node stays in its own member list, so that it can report its removal.
            ConfigurationNotice::Member { node, present: false, .. } if *node == self.peers.me() => {}
            ConfigurationNotice::Member { node, address, present } => {
                let mut members = self.cluster.view().members().to_vec();
                let index = members.iter().position(|member| member.id == *node);
                match (MemberView::from_address(*node, address), index) {
                    (_, Some(at)) if !present => drop(members.remove(at)),
                    (Some(view), Some(at)) => members[at] = view,
                    (Some(view), None) if *present => members.push(view),
                    // A bootstrap member keeps the address from this node's own configuration.
                    (None, _) | (Some(_), None) => return,
                }
                self.set_members(members);
            }
            ConfigurationNotice::Configured { .. }
            | ConfigurationNotice::Learned { .. }
            | ConfigurationNotice::Gap { .. }
            | ConfigurationNotice::Unfit { .. } => {}
        }
    }

    pub(super) fn set_members(&mut self, members: Vec<MemberView>) {
        // A request may be that of another node, which was offered the same id as the one that is now a member.
        for disconnected in self.peers.set_members(members.iter().map(|member| (member.id, member.peer.as_str()))) {
            self.cluster.on_disconnected(disconnected);
        }
        self.peers.set_member_names(members.iter().map(|member| (member.id, member.name.clone())).collect());
        if let Some(state) = self.node.cluster() {
            let rows = state.member_rows().map(|row| row.member.id);
            self.peers.set_former_members(rows.filter(|node| !state.is_member(*node)).collect());
        }
        self.reserve_descriptors(members.len());
        self.cluster.set_members(members);
        self.replica_requests.on_members_changed();
        self.cluster.set_peers(self.peers.link_stats());
        self.peers.set_invitation(self.cluster.view().invitation().encode());
    }

    /// Lowers the limit on clients if the members need their file descriptors. A reload or restart raises it again.
    fn reserve_descriptors(&self, members: usize) {
        let allowed = Budget::current().clients(members);
        self.frontend.endpoint.update_facts(|facts| {
            if facts.clients_max.is_some_and(|current| current > allowed) {
                warn!(ev = "client.limit", allowed, "fewer clients may connect now; raise the open file limit");
                facts.clients_max = Some(allowed);
                self.client_slots.set_max(allowed);
            }
        });
    }

    /// Handles an identity notice: another node has sent a join request, or this node has been admitted.
    pub(super) fn on_identity_notice(&mut self, notice: IdentityNotice) {
        self.cluster.set_standing(self.node.standing());
        match notice {
            IdentityNotice::AsksIn { node, incarnation } => {
                let join_request = self.peers.join_request(node).to_owned();
                if !self.cluster.record_join_request(node, incarnation, &join_request) {
                    return;
                }
                let view = self.cluster.view();
                match (view.member(node), JoinRequest::read(&join_request)) {
                    (Some(MemberView { name, .. }), _) => {
                        warn!(ev = "node.asks", peer = %node, life = %incarnation, "a node with no data asks to replace member {name}; to allow it, run quorate cluster \
                             replace {name}");
                    }
                    (None, Some(JoinRequest { name, peer: address, .. })) => {
                        warn!(ev = "node.asks", peer = %node, life = %incarnation, address, "{name} asks to join the cluster; to admit it, run quorate cluster add {name}");
                    }
                    (None, None) => {}
                }
            }
            IdentityNotice::Ready => {
                self.peers.set_join_request(String::new());
                self.publish_cluster_identity();
            }
            IdentityNotice::Blank(_) | IdentityNotice::PeerRefused { .. } => {}
        }
    }
}
