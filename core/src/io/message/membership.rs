//! The words of [`crate::membership`].

use super::kind::kinds;
use crate::types::id::NodeId;
use crate::types::member_state::Rumour;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// | message   | from      | to         | when                                                      |
/// |-----------|-----------|------------|-----------------------------------------------------------|
/// | `Ping`    | a node    | another    | its turn has come, or somebody asks through this node     |
/// | `Ack`     | the other | the first  | it was asked; and from there to whoever asked through it  |
/// | `PingFor` | a node    | some more  | one does not answer                                       |
/// | `Asking`  | these     | that node  | they will                                                 |
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembershipMessage {
    /// "Are you there?"
    Ping {
        /// Counts the asker's questions.
        number: u64,
        /// What is said of others, and of the one that is asked.
        rumours: Vec<Rumour>,
    },
    /// "I am", or "he is".
    Ack {
        /// That of the question.
        number: u64,
        /// What is said of others.
        rumours: Vec<Rumour>,
    },
    /// "Ask him for me."
    PingFor {
        /// Counts the asker's questions.
        number: u64,
        /// Whom.
        node: NodeId,
    },
    /// "I do."
    Asking {
        /// That of the question.
        number: u64,
    },
}

kinds! {
    /// Kinds of [`MembershipMessage`].
    MembershipKind of MembershipMessage
    128 Ping "Ping" Control background,
    129 Ack "Ack" Control background,
    130 PingFor "PingFor" Control background,
    131 Asking "Asking" Control background,
}
