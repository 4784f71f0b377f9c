//! Messages of hinted handoff and replica rebuild.

use super::kind::kinds;
use super::repair::PartitionAtEpoch;
use super::replica::Route;
use crate::cluster::PartitionConfig;
use crate::types::id::{Epoch, GroupId, Key, NodeId, PartitionId};
use crate::types::version::Record;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A hinted handoff message. The *holder* is a node with hints, and the *target* is the replica that missed the writes.
///
/// | message | from | to | when |
/// |---|---|---|---|
/// | `Keep` | coordinator | a replica with the write | other replicas did not acknowledge the write in time |
/// | `Offer` | holder | target | the target is reachable again; retried until answered |
/// | `Grant` | target | holder | the target can accept hints now |
/// | `Weigh` | holder | target | before the holder sends a whole partition |
/// | `Weighed` | target | holder | in reply to `Weigh` |
/// | `Bring` | holder | target | within the granted window |
/// | | target | replicas in its region | it was asked to forward a write that they also missed |
/// | `Moved` | target | sender of `Bring` | the key's replica set has changed |
/// | `Taken` | target | sender of `Bring` | the record is durable on the target |
/// | `Done` | holder | target | no hints remain |
/// | `Fill` | a replica | another replica | it has lost its copy; retried until the rebuild is complete |
/// | `Filled` | the other | the rebuilding replica | everything it held is durable on the rebuilding replica |
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HintMessage {
    /// Asks a replica that has the key to store hints for the replicas that may lack it.
    Keep {
        /// The key.
        key: Key,
        /// The replicas that may have missed the write.
        replicas: Vec<NodeId>,
    },
    /// Announces that the sender holds hints for the recipient.
    Offer,
    /// Accepts an offer and sets the flow-control window.
    Grant {
        /// Maximum bytes of keys and values in flight.
        bytes: u32,
    },
    /// Requests the Merkle leaves of a partition before it is transferred, so that matching leaves can be skipped.
    Weigh {
        /// The partition and its epoch.
        of: PartitionAtEpoch,
    },
    /// The reply to `Weigh`, with the target's Merkle leaves.
    Weighed {
        /// The partition and its epoch.
        of: PartitionAtEpoch,
        /// Bitmap of the non-empty leaves, out of 256.
        leaves: [u64; 4],
        /// The hash of each non-empty leaf, in order.
        hashes: Vec<u64>,
    },
    /// Delivers the sender's current record for a key.
    Bring {
        /// A sequence number over all records that this boot of the sender has sent to any target.
        number: u64,
        /// The epoch of the key's partition, as known to the sender.
        epoch: Epoch,
        /// The key.
        key: Key,
        /// The complete record.
        record: Record,
        /// How the record is routed.
        route: Route,
    },
    /// Acknowledges that a record is durable.
    Taken {
        /// The sequence number from `Bring`.
        number: u64,
    },
    /// Announces that no hints remain.
    Done,
    /// Requests a rebuild: the sender has a new, empty replica of this partition.
    Fill {
        /// The group.
        group: GroupId,
        /// The partition within the group.
        partition: PartitionId,
        /// The replica's generation: the epoch in which it was created.
        generation: Epoch,
    },
    /// Reports that everything the sender held at the time of `Fill` has been delivered.
    Filled {
        /// Echoed from `Fill`.
        group: GroupId,
        /// Echoed from `Fill`.
        partition: PartitionId,
        /// Echoed from `Fill`.
        generation: Epoch,
    },
    /// Reports that the partition's replica set has changed.
    Moved {
        /// The complete current configuration of the partition.
        config: PartitionConfig,
    },
}

kinds! {
    /// Kinds of [`HintMessage`].
    HintKind of HintMessage
    80 Keep "KeepHint" Data,
    81 Offer "OfferHints" Data,
    82 Grant "GrantHints" Data,
    83 Bring "Hint" Data,
    84 Taken "HintTaken" Data,
    85 Done "HintsDone" Data,
    86 Moved "HintMoved" Data,
    87 Fill "Fill" Data background,
    88 Filled "Filled" Data,
    89 Weigh "Weigh" Data,
    90 Weighed "Weighed" Data,
}
