//! Address changes: a member whose configured addresses differ from those that the cluster knows proposes them until
//! they are in effect. Only the member itself does so, and only once a majority has confirmed its identity.

use quorate_core::IdentityStatus;
use quorate_core::cluster::Amendment;
use quorate_core::cluster::Change;
use quorate_core::io::input::Input;
use tracing::warn;

use super::Driver;
use crate::view::MemberView;

/// This node's addresses, and what it knows about their past.
#[derive(Debug)]
pub(crate) struct OwnAddress {
    pub(crate) configured: MemberView,
    /// The addresses that this node first had, if its configuration has others now. They stand for the other members'
    /// files while the cluster state has no address for this node.
    pub(crate) original: Option<MemberView>,
    /// Whether this node has ever run at other addresses.
    pub(crate) has_moved: bool,
}

impl Driver {
    /// Announces and proposes a changed address, and reports what keeps it from taking effect.
    pub(super) fn publish_own_address(&mut self) {
        let note = self.propose_own_address();
        if self.cluster.metrics.set_address_note(note.clone())
            && let Some(note) = note
        {
            warn!(ev = "node.address", "{note}");
        }
    }

    /// Returns a note for the operator while the change is not in effect.
    fn propose_own_address(&mut self) -> Option<String> {
        let (own, state, me) = (self.own_address.as_mut()?, self.node.cluster()?, self.peers.me());
        if self.node.is_awaiting_admission() || matches!(self.node.standing(), IdentityStatus::Blank(_)) {
            return None;
        }
        let stored = state.member_row(me).and_then(|row| MemberView::from_address(me, &row.address));
        let known = stored.as_ref().or(own.original.as_ref()).unwrap_or(&own.configured).clone();
        let wanted =
            MemberView { name: stored.as_ref().unwrap_or(&own.configured).name.clone(), ..own.configured.clone() };
        let difference = describe_difference(&known, &wanted);
        own.has_moved |= difference.is_some();
        if own.has_moved {
            self.peers.set_moved(&wanted.peer, difference.is_some());
        }
        let difference = difference?;
        if let Some((address, holder)) = self.address_conflict(&known, &wanted) {
            return Some(format!("{difference}. {address} belongs to {holder}; configure another address"));
        }
        let amendment = Amendment::SetAddress { node: me, address: wanted.address() };
        if state.has_served_version()
            && let Err(error) = state.check_amendment(&amendment, state.epoch())
        {
            return Some(format!("{difference}. The change is refused: {error}"));
        }
        if self.node.standing() == IdentityStatus::Member {
            let change = Change::amend(amendment, state.epoch());
            self.feed(Input::Propose { change });
        }
        Some(format!("{difference}. The change takes effect once this node reaches a majority of the members"))
    }

    /// Returns a new peer or client address of this node that another member has, and that member's name. Admin ports
    /// are often at the same loopback address on every machine.
    fn address_conflict(&self, known: &MemberView, wanted: &MemberView) -> Option<(String, String)> {
        let public = |member: &MemberView| [member.peer.clone(), member.client()];
        let mut new = public(wanted).into_iter().filter(|address| !public(known).contains(address));
        let view = self.cluster.view();
        new.find_map(|address| {
            // Two members may swap their addresses.
            let stays = |member: &&MemberView| member.id != wanted.id && !self.peers.has_left_its_address(member.id);
            let has_it = |member: &&MemberView| public(member).iter().any(|its| its.eq_ignore_ascii_case(&address));
            let holder = view.members().iter().filter(stays).find(has_it)?;
            Some((address, holder.name.escape_debug().to_string()))
        })
    }
}

/// Describes the first address that differs.
fn describe_difference(known: &MemberView, wanted: &MemberView) -> Option<String> {
    let addresses = |member: &MemberView| [member.peer.clone(), member.client(), member.admin.clone()];
    let pairs = addresses(known).into_iter().zip(addresses(wanted));
    let (kind, (known, wanted)) = ["peer", "client", "admin"].into_iter().zip(pairs).find(|(_, (a, b))| a != b)?;
    let shown =
        |address: String| if address.is_empty() { "(none)".to_owned() } else { address.escape_debug().to_string() };
    Some(format!("this node's {kind} address has changed from {} to {}", shown(known), shown(wanted)))
}
