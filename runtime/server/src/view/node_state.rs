//! This node's own membership status (`IdentityStatus`), and rejoining after it has been fenced.
//!
//! Only the node itself knows that it is permanently fenced. One peer's refusal is enough, and the other peers may
//! never learn of it. The refusing peer cannot distinguish a node restored from an old disk image from a duplicate
//! running next to the healthy member, or from a delayed message of an earlier boot. Peers therefore draw no
//! conclusions from a refusal: the refused node closes its connections and looks like a stopped node to all of them.
//!
//! The only way back requires an operator's command: the node abandons its incarnation and asks to be admitted with a
//! new one.

use quorate_core::IdentityStatus;
use quorate_core::io::effect::Unavailable;
use quorate_core::operator::Condition;

use super::Cluster;

impl Cluster {
    /// Updates this node's membership status.
    pub(crate) fn set_standing(&self, standing: IdentityStatus) {
        if self.standing.send_replace(standing) != standing {
            self.update_health();
        }
    }

    pub(crate) fn standing(&self) -> IdentityStatus {
        *self.standing.borrow()
    }

    /// Returns the reason for which the node refuses all client requests, if it does.
    pub(crate) fn unavailability(&self) -> Option<Unavailable> {
        match self.standing() {
            IdentityStatus::Member => None,
            IdentityStatus::Starting
            | IdentityStatus::Bootstrapping
            | IdentityStatus::Returning
            | IdentityStatus::Finalizing => Some(Unavailable::Starting),
            IdentityStatus::Joining | IdentityStatus::Blank(_) => Some(Unavailable::Blank),
        }
    }

    /// Resolves once this node has been refused.
    pub(crate) async fn until_refused(&self) {
        let mut standing = self.standing.subscribe();
        standing.wait_for(|standing| is_refused(*standing)).await.expect("`self` owns the sender");
    }

    /// Resolves once an operator has told this node to rejoin.
    pub(crate) async fn until_rejoin_requested(&self) {
        self.rejoin_requested.notified().await;
    }

    /// Returns whether this node can never serve with its current data: it has no identity, a peer refused it, or it
    /// was replaced or removed.
    pub(super) fn is_refused(&self) -> bool {
        is_refused(*self.standing.borrow())
    }

    /// Returns whether this node is fenced or awaiting admission, and so serves none of its replicas until an operator
    /// acts.
    pub(super) fn is_fenced_or_joining(&self) -> bool {
        matches!(*self.standing.borrow(), IdentityStatus::Joining | IdentityStatus::Blank(_))
    }
}

fn is_refused(standing: IdentityStatus) -> bool {
    Condition::from(standing) == Condition::Refused
}
