//! Pending join requests, and the configuration changes that admit, remove or recover members.

use std::time::{Duration, Instant};

use quorate_core::cluster::{Change, ChangeError};
use quorate_core::types::id::{EntryId, Incarnation, NodeId};

use super::Cluster;
use crate::join_request::Applicant;

/// A node that has no place asks for one every eight seconds at least; one that was not heard for so long asks no more.
const ASKS_FOR: Duration = Duration::from_secs(20);

/// Somebody who asks for a place in the cluster.
#[derive(Clone, Debug)]
pub(super) struct Asking {
    incarnation: Incarnation,
    /// What it says of itself; nothing where it calls as the member whose place it wants.
    card: Option<Applicant>,
    heard: Instant,
}

impl Cluster {
    /// A node asks for a place in the cluster, and says this of itself. True if that is news.
    pub fn asks_in(&self, node: NodeId, incarnation: Incarnation, card: &str) -> bool {
        let asking = Asking { incarnation, card: Applicant::read(card), heard: Instant::now() };
        let before = self.asking.borrow_mut().insert(node, asking);
        let is_news = before.is_none_or(|before| before.incarnation != incarnation);
        if is_news {
            self.publish();
        }
        is_news
    }

    /// The connection to a node is gone: whoever comes under its number next may be another, and has to ask itself.
    pub fn asks_no_more(&self, node: NodeId) {
        self.asking.borrow_mut().remove(&node);
    }

    /// Whoever asks for a place now, and does not have it.
    pub(super) fn asks_for_place(&self, node: NodeId) -> Option<Asking> {
        let asking = self.asking.borrow().get(&node)?.clone();
        let view = self.view();
        let has_it = view.state.life(node).is_some_and(|life| life.incarnation == asking.incarnation);
        (!has_it && asking.heard.elapsed() < ASKS_FOR).then_some(asking)
    }

    /// Those of whom asks for a place that nobody ever had.
    pub(super) fn newcomers(&self) -> Vec<Applicant> {
        let asking: Vec<NodeId> = self.asking.borrow().keys().copied().collect();
        let new = asking.into_iter().filter(|&node| self.view().index_of(node).is_none());
        new.filter_map(|node| self.asks_for_place(node)?.card).collect()
    }

    /// The change that lets somebody of that name in: a new member, or one that lost its data and asks for its place. `None`
    /// while nobody of that name asks.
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
            // A newcomer that was offered the same id as a member that joined before it is not that member.
            if !view.founding().names(node) && card.as_ref().is_some_and(|card| card.name != name) {
                return None;
            }
            // It may have come back on another machine.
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

    /// What this node's operator wants who has lost too much: that it decides alone, or that copies count which can never be proven
    /// whole. `None` where nothing of the kind is needed.
    pub fn recovering(&self, copies: bool) -> Option<Change> {
        let view = self.view();
        match copies {
            true => view.state.accepting_loss(|node| self.is_reachable(node)),
            false => view.state.as_voter(view.members[view.me].id).map(Change::Alone),
        }
    }

    /// The change by which a member leaves; why not, if it cannot. `is_lost`: it will not come back, and nobody waits for it.
    pub fn removing(&self, name: &str, is_lost: bool) -> Result<Change, String> {
        let view = self.view();
        let member = view.members.iter().find(|member| member.name == name);
        let Some(node) = member.map(|member| member.id) else { return Err(format!("no member is called '{name}'")) };
        if is_lost && self.is_reachable(node) && !view.is_lost(node) {
            return Err(format!(
                "{name} is running, so it is not lost; nothing was changed. Remove it without LOST, or stop it first"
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
