//! SWIM member states and the gossip updates that carry them. They are defined apart from `MembershipMessage` so that
//! they stay in a lower layer.

use crate::types::id::{Boot, Epoch, NodeId};
use serde::{Deserialize, Serialize};

/// The version of a member's state, which orders gossip updates about it. It plays the role of SWIM's incarnation
/// number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rank {
    /// The epoch at which the member's incarnation was admitted.
    #[serde(rename = "life")]
    pub admitted: Epoch,
    /// The member's boot.
    pub boot: Boot,
    /// The number of times that this boot has refuted a claim that it has failed.
    pub denials: u32,
}

/// A member's state according to the failure detector.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MemberState {
    /// The member responds.
    #[default]
    Alive,
    /// The member failed to respond, and may still refute the suspicion.
    Suspect,
    /// The member did not refute the suspicion in time.
    Down,
}

/// A gossip update about a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rumour {
    /// The member that the update is about.
    pub of: NodeId,
    /// The member's rank when the update was created.
    pub rank: Rank,
    /// The claimed state.
    pub presence: MemberState,
    /// The node that made the observation. Independent suspicions count for more than one suspicion relayed by many
    /// nodes.
    pub by: NodeId,
}
