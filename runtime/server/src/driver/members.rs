//! Members that come and go: what the node says of its configuration reaches peers, sessions and figures.

use quorate_console::warn;
use quorate_core::io::effect::{ConfigurationNotice, IdentityNotice};

use super::Driver;
use crate::join_request::Applicant;
use crate::view::MemberView;

impl Driver {
    /// The node acts under another configuration: who is a member, and who keeps what.
    pub(super) fn configured(&mut self, notice: &ConfigurationNotice) {
        if let Some(state) = self.node.cluster() {
            self.changes.observe(state, &self.cluster);
            // Before the members change: the id that is offered to the next newcomer follows from the state.
            self.cluster.set_state(state.clone());
        }
        match notice {
            // Whoever has left is still there, to say so.
            ConfigurationNotice::Member { node, present: false, .. } if *node == self.peers.me() => {}
            ConfigurationNotice::Member { node, address, present } => {
                let mut members = self.cluster.view().members().to_vec();
                let known = members.iter().position(|member| member.id == *node);
                match (MemberView::from_address(*node, address), known) {
                    (_, Some(at)) if !present => drop(members.remove(at)),
                    (Some(view), Some(at)) => members[at] = view,
                    (Some(view), None) if *present => members.push(view),
                    // A founder keeps the address that this node's own configuration gives it.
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
        self.peers.set_members(members.iter().map(|member| (member.id, member.peer.as_str())));
        self.cluster.set_members(members);
        self.questions.on_members();
        self.cluster.set_peers(self.peers.figures());
        self.peers.set_invitation(self.cluster.view().invitation().encode());
    }

    /// Somebody asks to be let in, or this node need not ask any more.
    pub(super) fn identified(&mut self, notice: IdentityNotice) {
        self.cluster.set_standing(self.node.standing());
        match notice {
            IdentityNotice::AsksIn { node, incarnation } => {
                let card = self.peers.applicant(node).to_owned();
                if !self.cluster.asks_in(node, incarnation, &card) {
                    return;
                }
                let view = self.cluster.view();
                match (view.member(node), Applicant::read(&card)) {
                    (Some(MemberView { name, .. }), _) => {
                        warn!(ev = "node.asks", peer = %node, life = %incarnation, "a node without its data asks for the \
                              place of {name}; to give it that: quorate cluster replace {name}");
                    }
                    (None, Some(Applicant { name, peer: address, .. })) => {
                        warn!(ev = "node.asks", peer = %node, life = %incarnation, address, "{name} asks to become a \
                              member; to let it in: quorate cluster add {name}");
                    }
                    (None, None) => {}
                }
            }
            IdentityNotice::Ready => self.peers.set_applicant(String::new()),
            IdentityNotice::Blank(_) | IdentityNotice::PeerRefused { .. } => {}
        }
    }
}
