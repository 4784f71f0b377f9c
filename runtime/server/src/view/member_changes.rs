//! Pending join requests, and the configuration changes that admit, remove or recover members.

use std::time::{Duration, Instant};

use quorate_core::cluster::{Change, ChangeError};
use quorate_core::types::id::{EntryId, Incarnation, NodeId};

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
    pub fn record_join_request(&self, node: NodeId, incarnation: Incarnation, request: &str) -> bool {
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
    pub fn clear_join_request(&self, node: NodeId) {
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

    /// Returns the configuration change that admits the node called `name`: a new member, or a member that lost its
    /// data and asks to rejoin. Returns `None` if no such node has a pending request.
    pub fn admit_change(&self, name: &str) -> Option<Change> {
        let pending: Vec<NodeId> = self.pending_joins.borrow().keys().copied().collect();
        pending.into_iter().find_map(|node| {
            let PendingJoin { incarnation, request, .. } = self.pending_join(node)?;
            let view = self.view();
            let known = view.member(node);
            let requested_name = known.map(|known| &known.name).or(request.as_ref().map(|request| &request.name));
            if requested_name.is_none_or(|requested_name| requested_name != name) {
                return None;
            }
            // A new node that was offered the same ID as a member that joined before it is not that member.
            if !view.bootstrap().has_member(node) && request.as_ref().is_some_and(|request| request.name != name) {
                return None;
            }
            // A rejoining member may have moved to another machine.
            let address = match (&request, known) {
                (Some(request), Some(known))
                    if request.peer == known.peer && request.client == format!("{}:{}", known.host, known.port) =>
                {
                    None
                }
                (request, _) => request.as_ref().map(JoinRequest::address),
            };
            let before = || view.state.member_row(node).map(|row| row.address.clone()).unwrap_or_default();
            let member = view.state.members().find(|member| member.id == node).cloned();
            let member = member.or_else(|| request.as_ref().map(|request| request.member(node)))?;
            Some(Change::Admit { member, address: address.unwrap_or_else(before), incarnation })
        })
    }

    /// Returns the configuration change for disaster recovery, or `None` if none is needed.
    ///
    /// With `accept_data_loss`, the change marks replicas as in sync even though they can never be proven complete.
    /// Otherwise it makes this node the only voter.
    pub fn recovery_change(&self, accept_data_loss: bool) -> Option<Change> {
        let view = self.view();
        match accept_data_loss {
            true => view.state.accept_data_loss(|node| self.is_reachable(node)),
            false => view.state.as_voter(view.members[view.me].id).map(Change::Alone),
        }
    }

    /// Returns the configuration change that removes the member called `name`, or the reason why it cannot be removed.
    /// `is_lost` means that the member will never return, so the cluster does not wait for it.
    pub fn remove_change(&self, name: &str, is_lost: bool) -> Result<Change, String> {
        let view = self.view();
        let member = view.members.iter().find(|member| member.name == name);
        let Some(node) = member.map(|member| member.id) else { return Err(format!("no member is named '{name}'")) };
        if is_lost && self.is_reachable(node) && !view.is_lost(node) {
            return Err(format!(
                "{name} is still running and cannot be removed as lost; nothing was changed. Remove it without \
                 LOST, or stop it first"
            ));
        }
        let change = Change::Leave { node, is_lost };
        let next = EntryId { epoch: view.state.epoch().next(), ..view.state.last_applied() };
        match view.state.rows_of(next, view.state.epoch(), &change).1 {
            None | Some(ChangeError::Leaving { .. }) => Ok(change),
            Some(error) => Err(error.to_string()),
        }
    }
}
