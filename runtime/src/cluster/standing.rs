//! How this node itself stands in the cluster.
//!
//! Only a node knows that it stays out for good: one peer's refusal is enough, the others need not have heard of it, and whoever
//! has refused somebody cannot tell an old copy from a twin beside the sound member, or from a late word of an earlier boot. So no
//! peer draws conclusions from a refusal. The refused node hangs up, and is away for all of them like one that does not run.

use quorate_core::Standing;
use quorate_core::effect::BlankReason;

use super::Cluster;

impl Cluster {
    /// This node stands so from now on.
    pub fn set_standing(&self, standing: Standing) {
        if self.standing.send_replace(standing) != standing {
            self.count_reachable();
        }
    }

    /// Resolves once this node is refused.
    pub async fn until_refused(&self) {
        let mut standing = self.standing.subscribe();
        standing.wait_for(|standing| is_refused(*standing)).await.expect("the sender is ours");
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
