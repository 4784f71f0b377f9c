//! The words of [`crate::configuration`].

use super::kind::kinds;
use crate::cluster::PartitionConfig;
use crate::types::id::{Epoch, GroupId, PartitionId};
use serde::{Deserialize, Serialize};

/// | message      | from        | to                        | when                                              |
/// |--------------|-------------|---------------------------|---------------------------------------------------|
/// | `Newer`      | coordinator | a home that is behind     | the home said that it knows an older epoch        |
/// | `Configured` | a home      | whoever sent it `Newer`   | what it was sent, or something newer, is durable  |
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigurationMessage {
    /// "This is who keeps that partition now."
    Newer {
        /// All that there is to know of it.
        config: PartitionConfig,
    },
    /// "I act under that epoch now: ask me again."
    Configured {
        /// Which group.
        group: GroupId,
        /// Which partition of it.
        partition: PartitionId,
        /// The epoch that it acts under.
        epoch: Epoch,
    },
}

kinds! {
    /// Kinds of [`ConfigurationMessage`].
    ConfigurationKind of ConfigurationMessage
    24 Newer "Newer" Control,
    25 Configured "Configured" Control,
}
