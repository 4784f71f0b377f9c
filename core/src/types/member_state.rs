//! What nodes say of each other's presence: the words of [`crate::message::MembershipMessage`], below it on purpose.

use crate::types::id::{Boot, Epoch, NodeId};
use serde::{Deserialize, Serialize};

/// Which word about a node is newer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rank {
    /// The epoch that admitted its life.
    pub life: Epoch,
    /// Its boot.
    pub boot: Boot,
    /// How often that boot has denied that it is gone.
    pub denials: u32,
}

/// Whether a node is there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Presence {
    /// It is.
    #[default]
    Alive,
    /// It does not answer, and may speak up.
    Suspect,
    /// It has not.
    Down,
}

/// A word about a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rumour {
    /// Which.
    pub of: NodeId,
    /// As it was when this was said.
    pub rank: Rank,
    /// What is said.
    pub presence: Presence,
    /// Who has found it out itself: several who suspect somebody weigh more than one whom many repeat.
    pub by: NodeId,
}
