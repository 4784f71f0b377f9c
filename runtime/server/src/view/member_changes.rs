//! Pending join requests, and the host's side of operator instructions. `quorate_core::operator` decides on them.

use std::time::{Duration, Instant};

use quorate_core::IdentityStatus;
use quorate_core::Input;
use quorate_core::cluster::{Change, ClusterVersion};
use quorate_core::operator::{Action, Instruction, Joiner, NodeView, Peer, Refusal};
use quorate_core::types::id::{Incarnation, NodeId};

use super::Cluster;
use crate::join_request::JoinRequest;

/// Time after which a join request expires. A node that is waiting for admission repeats its request at least every
/// eight seconds.
const JOIN_REQUEST_TTL: Duration = Duration::from_secs(20);

/// A pending request to join or rejoin the cluster.
#[derive(Clone, Debug)]
pub(super) struct PendingJoin {
    incarnation: Incarnation,
    /// The announced addresses and failure domains. `None` if the node connects under the identity of the member it
    /// replaces.
    request: Option<JoinRequest>,
    received_at: Instant,
}

impl Cluster {
    /// Records a join or rejoin request, with `request` in the text encoding of `JoinRequest`. Returns `true` if no
    /// request was recorded for this incarnation.
    pub(crate) fn record_join_request(&self, node: NodeId, incarnation: Incarnation, request: &str) -> bool {
        let pending = PendingJoin { incarnation, request: JoinRequest::read(request), received_at: Instant::now() };
        let before = self.pending_joins.borrow_mut().insert(node, pending);
        let is_new = before.is_none_or(|before| before.incarnation != incarnation);
        if is_new {
            self.publish();
        }
        is_new
    }

    /// Discards a node's join request when its connection closes. The next connection with the same ID may come from a
    /// different node, which must send its own request.
    pub(crate) fn clear_join_request(&self, node: NodeId) {
        self.pending_joins.borrow_mut().remove(&node);
    }

    /// Returns a node's join request, unless it has expired or that incarnation is already admitted.
    pub(super) fn pending_join(&self, node: NodeId) -> Option<PendingJoin> {
        let pending = self.pending_joins.borrow().get(&node)?.clone();
        let view = self.view();
        let is_admitted =
            view.state.admitted_incarnation(node).is_some_and(|current| current.incarnation == pending.incarnation);
        (!is_admitted && pending.received_at.elapsed() < JOIN_REQUEST_TTL).then_some(pending)
    }

    /// Returns the pending join requests of nodes that are not members.
    pub(super) fn newcomers(&self) -> Vec<JoinRequest> {
        let pending: Vec<NodeId> = self.pending_joins.borrow().keys().copied().collect();
        let new = pending.into_iter().filter(|&node| self.view().index_of(node).is_none());
        new.filter_map(|node| self.pending_join(node)?.request).collect()
    }

    /// Carries out an operator's instruction. Returns what the caller must pass to the node, if anything.
    pub(crate) fn carry_out(&self, instruction: &Instruction) -> Result<Option<Input>, Refusal> {
        // A host that embeds the endpoints may report readiness only through its statistics.
        let is_member = self.stats().is_ready && !self.is_fenced_or_joining();
        let mut node = self.node_view(if is_member { IdentityStatus::Member } else { self.standing() });
        node.has_leader = self.metrics.copies().leader.is_some();
        match node.decide(instruction)? {
            Action::Propose(change) => return Ok(Some(Input::Propose { change })),
            Action::GiveUpLostKeys => return Ok(Some(Input::GiveUpLostKeys)),
            Action::Rejoin => self.rejoin_requested.notify_one(),
            Action::RaiseDiskVersion(version) => self.request_disk_version(version),
        }
        Ok(None)
    }

    /// Returns the change for a membership instruction, whether or not this node may propose it now.
    pub(crate) fn change_for(&self, instruction: &Instruction) -> Result<Change, Refusal> {
        match self.node_view(IdentityStatus::Member).decide(instruction)? {
            Action::Propose(change) => Ok(change),
            other => unreachable!("a membership instruction yields a proposal, not {other:?}"),
        }
    }

    fn node_view(&self, standing: IdentityStatus) -> NodeView {
        let view = self.view();
        let mut node = NodeView::new(view.members[view.me].id, standing, view.state.clone());
        for member in &view.members {
            let is_reachable = self.is_reachable(member.id) && self.pending_join(member.id).is_none();
            let mut peer = Peer::new(member.id, member.name.clone(), member.peer.clone(), is_reachable);
            peer.supported_version = self.supported_version_of(member.id);
            node.members.push(peer);
        }
        node.joiners = self.pending_joins.borrow().keys().filter_map(|&id| self.joiner(id)).collect();
        node
    }

    fn joiner(&self, id: NodeId) -> Option<Joiner> {
        let PendingJoin { incarnation, request, .. } = self.pending_join(id)?;
        let view = self.view();
        let known = view.member(id);
        let (member, name, address) = match &request {
            Some(request) => (view.domains_of_joiner(id, request).member, &request.name, &request.peer),
            None => (view.state.members().find(|member| member.id == id)?.clone(), &known?.name, &known?.peer),
        };
        // The id of an initial member comes from the configuration files, so it cannot be another node's by accident.
        let name = known.filter(|_| view.bootstrap().has_member(id)).map_or(name, |known| &known.name);
        let version = self.supported_version_of(id).unwrap_or(ClusterVersion::OLDEST_SERVED);
        let mut joiner = Joiner::new(member, incarnation, name.clone(), version);
        joiner.address.clone_from(address);
        // A rejoining member may have moved to another machine.
        let has_moved = |request: &JoinRequest| {
            known.is_none_or(|known| {
                request.peer != known.peer || request.client != format!("{}:{}", known.host, known.port)
            })
        };
        joiner.row_address = request.filter(has_moved).map(|request| request.address());
        Some(joiner)
    }
}
