//! Messages that bring a lagging replica up to date on a partition's configuration.

use super::kind::kinds;
use crate::cluster::PartitionConfig;
use crate::types::id::{Epoch, GroupId, PartitionId};
use serde::{Deserialize, Serialize};

/// A message about the configuration of one partition.
///
/// | message | from | to | when |
/// |---|---|---|---|
/// | `Newer` | coordinator | lagging replica | the replica reported an older epoch |
/// | `Configured` | replica | sender of `Newer` | that configuration, or a newer one, is durable |
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigurationMessage {
    /// Delivers the current configuration of a partition.
    Newer {
        /// The complete partition configuration.
        config: PartitionConfig,
    },
    /// Confirms that the replica now operates in this epoch, so the request can be retried.
    Configured {
        /// The group.
        group: GroupId,
        /// The partition within the group.
        partition: PartitionId,
        /// The epoch in which the replica now operates.
        epoch: Epoch,
    },
}

kinds! {
    /// Kinds of [`ConfigurationMessage`].
    ConfigurationKind of ConfigurationMessage
    24 Newer "Newer" Control,
    25 Configured "Configured" Control,
}
