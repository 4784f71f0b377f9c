//! Pending join requests, and the configuration changes that admit, remove or recover members.

use std::time::{Duration, Instant};

use quorate_core::cluster::{Change, ChangeError};
use quorate_core::types::id::{EntryId, Incarnation, NodeId};

use super::Cluster;
use crate::join_request::Applicant;

/// Time after which a join request expires. A node that is waiting for admission repeats its request at least every
/// eight seconds.
const ASKS_FOR: Duration = Duration::from_secs(20);

/// A pending request to join or rejoin the cluster.
#[derive(Clone, Debug)]
pub(super) struct Asking {
    incarnation: Incarnation,
    /// The announced addresses and failure domains. `None` if the node connects under the identity of the member it
    /// replaces.
    card: Option<Applicant>,
    heard: Instant,
}

impl Cluster {
    /// Records a join or rejoin request, with `request` in the text encoding of `JoinRequest`. Returns `true` if no
    /// request was recorded for this incarnation.
    pub fn asks_in(&self, node: NodeId, incarnation: Incarnation, card: &str) -> bool {
        let asking = Asking { incarnation, card: Applicant::read(card), heard: Instant::now() };
        let before = self.asking.borrow_mut().insert(node, asking);
        let is_news = before.is_none_or(|before| before.incarnation != incarnation);
        if is_news {
            self.publish();
        }
        is_news
    }

    /// Discards a node's join request when its connection closes. The next connection with the same ID may come from a
    /// different node, which must send its own request.
    pub fn asks_no_more(&self, node: NodeId) {
        self.asking.borrow_mut().remove(&node);
    }

    /// Returns a node's join request, unless it has expired or that incarnation is already admitted.
    pub(super) fn asks_for_place(&self, node: NodeId) -> Option<Asking> {
        let asking = self.asking.borrow().get(&node)?.clone();
        let view = self.view();
        let has_it = view.state.life(node).is_some_and(|life| life.incarnation == asking.incarnation);
        (!has_it && asking.heard.elapsed() < ASKS_FOR).then_some(asking)
    }

    /// Returns the pending join requests of nodes that are not members.
    pub(super) fn newcomers(&self) -> Vec<Applicant> {
        let asking: Vec<NodeId> = self.asking.borrow().keys().copied().collect();
        let new = asking.into_iter().filter(|&node| self.view().index_of(node).is_none());
        new.filter_map(|node| self.asks_for_place(node)?.card).collect()
    }

    /// Returns the configuration change that admits the node called `name`: a new member, or a member that lost its
    /// data and asks to rejoin. Returns `None` if no such node has a pending request.
    pub fn admitting(&self, name: &str) -> Option<Change> {
        let asking: Vec<NodeId> = self.asking.borrow().keys().copied().collect();
        asking.into_iter().find_map(|node| {
            let Asking { incarnation, card, .. } = self.asks_for_place(node)?;
            let view = self.view();
            let known = view.member(node);
            let called = known.map(|known| &known.name).or(card.as_ref().map(|card| &card.name));
            if called.is_none_or(|called| called != name) {
                return None;
            }
            // A new node that was offered the same ID as a member that joined before it is not that member.
            if !view.founding().names(node) && card.as_ref().is_some_and(|card| card.name != name) {
                return None;
            }
            // A rejoining member may have moved to another machine.
            let address = match (&card, known) {
                (Some(card), Some(known)) if card.peer == known.peer => None,
                (card, _) => card.as_ref().map(Applicant::address),
            };
            let before = || view.state.member_row(node).map(|row| row.address.clone()).unwrap_or_default();
            let member = view.state.members().find(|member| member.id == node).cloned();
            let member = member.or_else(|| card.as_ref().map(|card| card.member(node)))?;
            Some(Change::Admit { member, address: address.unwrap_or_else(before), incarnation })
        })
    }

    /// Returns the configuration change for disaster recovery, or `None` if none is needed.
    ///
    /// With `accept_data_loss`, the change marks replicas as in sync even though they can never be proven complete.
    /// Otherwise it makes this node the only voter.
    pub fn recovering(&self, copies: bool) -> Option<Change> {
        let view = self.view();
        match copies {
            true => view.state.accepting_loss(|node| self.is_reachable(node)),
            false => view.state.as_voter(view.members[view.me].id).map(Change::Alone),
        }
    }

    /// Returns the configuration change that removes the member called `name`, or the reason why it cannot be removed.
    /// `is_lost` means that the member will never return, so the cluster does not wait for it.
    pub fn removing(&self, name: &str, is_lost: bool) -> Result<Change, String> {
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
        let next = EntryId { epoch: view.state.epoch().next(), ..view.state.last_read() };
        match view.state.rows_of(next, view.state.epoch(), &change).1 {
            None | Some(ChangeError::Leaving { .. }) => Ok(change),
            Some(error) => Err(error.to_string()),
        }
    }
}
