//! Connections with members that have changed their address.
//!
//! The other members dial a moved member's old address until they have applied the change, so the moved member dials
//! them, whatever their ids. A node that has moved once keeps doing so, because a member may have been down ever since.
//!
//! A copy of a member's data directory at another address looks like a move. It is refused while the member is
//! connected, and for as long afterwards as the member would need to reconnect.

use std::collections::BTreeMap;

use quorate_core::types::id::NodeId;

use super::{Link, Peers};
use crate::peer::PeerState;

#[derive(Debug, Default)]
pub(super) struct Relocation {
    /// This node's peer address, if it has ever changed an address.
    moved_to: Option<String>,
    /// Whether the cluster state still has this node's old addresses.
    is_pending: bool,
    /// The peer addresses in this node's `[[member]]` list.
    listed: BTreeMap<NodeId, String>,
    seeds: Vec<String>,
}

impl Link {
    /// Returns the address that the peer announced on its current connection.
    pub(super) fn moved_to(&self) -> Option<&str> {
        self.connection.as_ref()?.credentials.announcement.moved_to.as_deref()
    }
}

impl Peers {
    /// Sets the peer addresses in this node's configuration, at which it finds members that moved together with it.
    pub(crate) fn set_configured_addresses(&mut self, listed: BTreeMap<NodeId, String>, seeds: Vec<String>) {
        (self.relocation.listed, self.relocation.seeds) = (listed, seeds);
    }

    /// Announces `address` in all later hellos.
    pub(crate) fn set_moved(&mut self, address: &str, is_pending: bool) {
        (self.relocation.moved_to, self.relocation.is_pending) = (Some(address.to_owned()), is_pending);
    }

    /// Returns whether a connected member has announced a peer address other than its known one.
    pub(crate) fn has_left_its_address(&self, peer: NodeId) -> bool {
        self.links.get(&peer).is_some_and(|link| link.moved_to().is_some_and(|address| address != link.address))
    }

    pub(in crate::peer) fn is_move_pending(&self) -> bool {
        self.relocation.is_pending
    }

    /// Returns whether `peer` is connected, and either side may have dialed because one of them has moved.
    pub(in crate::peer) fn is_connected_after_move(&self, peer: NodeId) -> bool {
        let has_moved = |link: &Link| link.moved_to().is_some() || self.own_moved_to().is_some();
        self.is_connected(peer) && self.links.get(&peer).is_some_and(has_moved)
    }

    /// Returns the other addresses at which to look for `peer` while this node's own move is pending.
    pub(in crate::peer) fn alternative_addresses(&self, peer: NodeId) -> Vec<String> {
        let Relocation { moved_to, is_pending: true, listed, seeds } = &self.relocation else { return Vec::new() };
        let is_in_use = |address: &String| {
            let is_at = |link: &Link| link.moved_to().unwrap_or(&link.address) == address;
            let mut links = self.links.iter().filter(|(id, link)| **id == peer || link.connection.is_some());
            moved_to.as_ref() == Some(address) || links.any(|(_, link)| is_at(link))
        };
        listed.get(&peer).into_iter().chain(seeds).filter(|address| !is_in_use(address)).cloned().collect()
    }

    /// Returns whether a hello from `peer` that announces `address` may come from a copy of a running member.
    pub(in crate::peer) fn may_be_copy(&self, peer: NodeId, address: &str) -> bool {
        let Some(link) = self.links.get(&peer).filter(|link| !link.is_non_member) else { return false };
        let is_gone = link.state() == PeerState::Silent || self.is_out_of_reach(peer);
        link.moved_to().unwrap_or(&link.address) != address && !is_gone
    }

    /// Returns whether to dial a disconnected peer with a lower id, because it may not know this node's address.
    pub(super) fn should_announce_move(&self, peer: NodeId) -> bool {
        self.own_moved_to().is_some() && (self.relocation.is_pending || self.is_out_of_reach(peer))
    }

    /// Returns the address for this node's hello. A join request has its own.
    pub(super) fn own_moved_to(&self) -> Option<&String> {
        self.relocation.moved_to.as_ref().filter(|_| self.names.applicant.is_empty())
    }
}
