//! How this node itself stands in the cluster.
//!
//! Only a node knows that it stays out for good: one peer's refusal is enough, the others need not have heard of it, and whoever
//! has refused somebody cannot tell an old copy from a twin beside the sound member, or from a late word of an earlier boot. So no
//! peer draws conclusions from a refusal. The refused node hangs up, and is away for all of them like one that does not run.
//!
//! From there one way leads back, and only on an operator's word: to give up that life, and to ask for the place with a new one.

use quorate_core::Standing;
use quorate_core::io::effect::BlankReason;

use super::Cluster;

impl Cluster {
    /// This node stands so from now on.
    pub fn set_standing(&self, standing: Standing) {
        if self.standing.send_replace(standing) != standing {
            self.count_reachable();
        }
    }

    pub(crate) fn standing(&self) -> Standing {
        *self.standing.borrow()
    }

    /// Resolves once this node is refused.
    pub async fn until_refused(&self) {
        let mut standing = self.standing.subscribe();
        standing.wait_for(|standing| is_refused(*standing)).await.expect("the sender is ours");
    }

    /// Has this node begin a new life, if it is called so and is refused; why not, otherwise.
    pub fn rejoin(&self, name: &str) -> Result<(), String> {
        let view = self.view();
        let own = &view.members[view.me].name;
        if own != name {
            return Err(format!("this node is called '{own}'"));
        }
        if !self.is_refused() {
            return Err(format!("nobody refuses {own}: it keeps its data"));
        }
        self.rejoins.notify_one();
        Ok(())
    }

    /// Resolves once this node is to begin a new life.
    pub async fn until_told_to_rejoin(&self) {
        self.rejoins.notified().await;
    }

    /// Whether this node is a member that will never count on the data that it has.
    pub(super) fn is_refused(&self) -> bool {
        is_refused(*self.standing.borrow())
    }

    /// Whether this node answers for none of its copies until somebody does something about it.
    pub(super) fn stays_out(&self) -> bool {
        matches!(*self.standing.borrow(), Standing::Joining | Standing::Blank(_))
    }
}

fn is_refused(standing: Standing) -> bool {
    matches!(standing, Standing::Blank(BlankReason::NoIdentity | BlankReason::Refused { .. }))
}
