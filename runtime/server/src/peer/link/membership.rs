//! The set of links: members, former members, nodes that request admission, and which of them to dial.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use quorate_core::types::id::NodeId;
use tokio::sync::Notify;

use super::{Connection, Link, Peers};
use crate::peer::Outbox;

/// Heartbeat intervals without a connection after which a peer is not merely reconnecting.
const OUT_OF_REACH_AFTER: u8 = 2;

impl Peers {
    /// Replaces the member list. Each member comes with its advertised `host:port`; the list may include this node.
    ///
    /// New members can be dialed and may connect. Removed members are disconnected. A member whose address
    /// changed is dialed at the new one. Returns the peers whose connection was closed as a result.
    pub(crate) fn set_members<'a>(&mut self, members: impl IntoIterator<Item = (NodeId, &'a str)>) -> Vec<NodeId> {
        let me = self.me;
        let members: BTreeMap<NodeId, &str> = members.into_iter().filter(|&(id, _)| id != me).collect();
        let mut lost = Vec::new();
        let mut disconnect = |peer, connection: Connection| {
            connection.wake();
            lost.push(peer);
        };
        self.links.retain(|peer, link| {
            let Some(&address) = members.get(peer) else {
                if link.is_non_member {
                    return true;
                }
                link.connection.take().into_iter().for_each(|connection| disconnect(*peer, connection));
                return false;
            };
            link.is_non_member = false;
            if link.address != address && link.moved_to() != Some(address) {
                link.outbox.clear();
                link.connection.take().into_iter().for_each(|connection| disconnect(*peer, connection));
            }
            address.clone_into(&mut link.address);
            true
        });
        self.counters.lost += lost.len() as u64;
        for (peer, address) in members {
            let (cluster, bytes_max, number) = (self.bootstrap.cluster(), self.outbox_bytes_max, self.last_number + 1);
            self.links.entry(peer).or_insert_with(|| {
                self.last_number = number;
                Link::new(number, address, Outbox::new(cluster, bytes_max, &self.queue_budget))
            });
        }
        self.changed.notify_one();
        lost
    }

    /// Returns whether `peer` is a known member.
    pub(crate) fn is_known_member(&self, peer: NodeId) -> bool {
        self.links.get(&peer).is_some_and(|link| !link.is_non_member)
    }

    pub(crate) fn set_former_members(&mut self, former_members: BTreeSet<NodeId>) {
        self.former_members = former_members;
    }

    pub(crate) fn set_leaving(&mut self, is_leaving: bool) {
        self.is_leaving = is_leaving;
    }

    pub(in crate::peer) fn is_former_member(&self, peer: NodeId) -> bool {
        self.former_members.contains(&peer)
    }

    /// Sets the description that this node sends to request admission; an empty string ends the request. No member
    /// dials a node that has not been admitted, so such a node dials all members itself.
    pub(crate) fn set_join_request(&mut self, join_request: String) {
        self.names.applicant = join_request;
    }

    /// Registers a connecting node that requests admission or readmission, or a former member, which has no request.
    pub(in crate::peer) fn register_outsider(&mut self, peer: NodeId, join_request: &str) {
        let (cluster, bytes_max, number) = (self.bootstrap.cluster(), self.outbox_bytes_max, self.last_number + 1);
        let link = self.links.entry(peer).or_insert_with(|| {
            self.last_number = number;
            Link { is_non_member: true, ..Link::new(number, "", Outbox::new(cluster, bytes_max, &self.queue_budget)) }
        });
        join_request.clone_into(&mut link.join_request);
    }

    /// Returns the description that `peer` sent with its join request, or an empty string if it sent none.
    pub fn join_request(&self, peer: NodeId) -> &str {
        self.links.get(&peer).map_or("", |link| &link.join_request)
    }

    /// The encoded invitation sent to nodes that request the member list.
    pub(crate) fn set_invitation(&mut self, invitation: Vec<u8>) {
        self.invitation = invitation;
    }

    /// Returns the names of the connected nodes that await admission, keyed by the id that each requests.
    pub(in crate::peer) fn newcomers(&self) -> BTreeMap<u32, &str> {
        let non_members = self.links.iter().filter(|(_, link)| link.is_non_member);
        non_members.filter_map(|(id, link)| Some((id.0, link.join_request.split(' ').next()?))).collect()
    }

    pub(in crate::peer) fn invitation(&self) -> &[u8] {
        &self.invitation
    }

    /// Returns the `Notify` that fires whenever [`Self::set_members`] is called.
    pub(in crate::peer) fn changed(&self) -> Rc<Notify> {
        Rc::clone(&self.changed)
    }

    /// Returns the members that this node may have to dial, each with its link number.
    pub(in crate::peer) fn dial_targets(&self) -> BTreeMap<NodeId, u64> {
        let members = self.links.iter().filter(|(_, link)| !link.is_non_member);
        members.map(|(&peer, link)| (peer, link.number)).collect()
    }

    /// Returns whether to dial a peer with a lower id, which normally dials this node. No member dials a node that
    /// awaits admission or was removed. A node suspects the latter if it is leaving or reaches no majority.
    pub(in crate::peer) fn should_dial_lower(&self, peer: NodeId) -> bool {
        let Some(link) = self.links.get(&peer).filter(|link| link.connection.is_none()) else { return false };
        let members = || self.links.values().filter(|link| !link.is_non_member);
        let has_majority =
            || 2 * (members().filter(|link| link.connection.is_some()).count() + 1) > members().count() + 1;
        !self.names.applicant.is_empty()
            || self.should_announce_move(peer)
            || self.is_out_of_reach(peer) && link.refusal.is_none() && (self.is_leaving || !has_majority())
    }

    /// Returns whether `peer` has been disconnected for longer than a reconnection takes.
    pub(in crate::peer) fn is_out_of_reach(&self, peer: NodeId) -> bool {
        self.links.get(&peer).is_some_and(|link| link.disconnected_ticks >= OUT_OF_REACH_AFTER)
    }

    /// Returns the address of a peer.
    pub(in crate::peer) fn address(&self, peer: NodeId) -> Option<String> {
        self.links.get(&peer).map(|link| link.address.clone())
    }
}
