//! Wire codec for [`HintMessage`].

use super::configuration::{names_from, partition_from, partition_meta};
use super::error::{Fault, FrameError};
use super::fields::{
    Head, Outgoing, Payload, Travelling, key_from, malformed, message_from, version_from, version_meta,
};
use super::frame::Encoded;
use super::repair::{sums_from, sums_to_bytes};
use super::replica::{route_from, route_meta};
use crate::io::message::{Body, Compared, HintKind, HintMessage, Message};
use crate::types::id::{Epoch, GroupId, NodeId, PartitionId};
use alloc::vec::Vec;
use bytes::Bytes;

pub(super) fn seal(outgoing: &Outgoing, message: &HintMessage) -> Encoded {
    let head = outgoing.head;
    match message {
        HintMessage::Keep { key, homes } => {
            let homes = homes.iter().map(|home| home.0).collect();
            outgoing.cut(&meta::Keep { head, key: key.bytes().clone(), homes }, Bytes::new())
        }
        HintMessage::Offer => outgoing.cut(&meta::Offer { head }, Bytes::new()),
        HintMessage::Grant { bytes } => outgoing.cut(&meta::Grant { head, bytes: *bytes }, Bytes::new()),
        HintMessage::Bring { number, epoch, key, record, route } => {
            let Travelling { version, value_bytes, tombstone, whole, tail } = Travelling::of(record);
            let (key, version) = (key.bytes().clone(), version_meta(head, version));
            let (number, epoch, (hand_on, coordinator)) = (*number, epoch.0, route_meta(route));
            let what =
                meta::Bring { head, number, key, version, value_bytes, tombstone, whole, epoch, hand_on, coordinator };
            outgoing.cut(&what, tail)
        }
        HintMessage::Taken { number } => outgoing.cut(&meta::Taken { head, number: *number }, Bytes::new()),
        HintMessage::Done => outgoing.cut(&meta::Done { head }, Bytes::new()),
        HintMessage::Moved { config } => {
            outgoing.cut(&meta::Moved { head, config: Some(partition_meta(config)) }, Bytes::new())
        }
        HintMessage::Weigh { of } => outgoing.cut(&weighed_meta(head, of, Vec::new()), Bytes::new()),
        HintMessage::Weighed { of, leaves, sums } => {
            outgoing.cut(&weighed_meta(head, of, leaves.to_vec()), sums_to_bytes(sums))
        }
        HintMessage::Fill { group, partition, life } | HintMessage::Filled { group, partition, life } => {
            outgoing.cut(&copy_meta(head, (*group, *partition), *life), Bytes::new())
        }
    }
}

fn copy_meta(head: Option<Head>, (group, partition): (GroupId, PartitionId), life: Epoch) -> meta::Copy {
    meta::Copy { head, group: group.0.into(), partition: partition.0.into(), life: life.0 }
}

fn weighed_meta(head: Option<Head>, of: &Compared, leaves: Vec<u64>) -> meta::Weighed {
    let Compared { group, partition, epoch } = *of;
    meta::Weighed { head, group: group.0.into(), partition: partition.0.into(), epoch: epoch.0, leaves }
}

pub(super) fn open(kind: HintKind, payload: Payload) -> Result<Message, FrameError> {
    match kind {
        HintKind::Keep => {
            let meta::Keep { head, key, homes } = payload.read_alone()?;
            let (key, homes) = (key_from(key)?, homes.into_iter().map(NodeId).collect());
            message_from(head, Body::Hint(HintMessage::Keep { key, homes }))
        }
        HintKind::Offer => {
            let meta::Offer { head } = payload.read_alone()?;
            message_from(head, Body::Hint(HintMessage::Offer))
        }
        HintKind::Grant => {
            let meta::Grant { head, bytes } = payload.read_alone()?;
            message_from(head, Body::Hint(HintMessage::Grant { bytes }))
        }
        HintKind::Bring => {
            let (meta, tail) = payload.read::<meta::Bring>()?;
            let version = version_from(meta.head, meta.version, "version", "version.hlc")?;
            let meta::Bring { head, number, key, value_bytes, tombstone, whole, epoch, .. } = meta;
            let route = route_from(meta.hand_on, meta.coordinator)?;
            let record = Travelling { version, value_bytes, tombstone, whole, tail }.record()?;
            let (key, record) = (key_from(key)?, record.ok_or(malformed("content", Fault::Absent))?);
            message_from(head, Body::Hint(HintMessage::Bring { number, epoch: Epoch(epoch), key, record, route }))
        }
        HintKind::Taken => {
            let meta::Taken { head, number } = payload.read_alone()?;
            message_from(head, Body::Hint(HintMessage::Taken { number }))
        }
        HintKind::Done => {
            let meta::Done { head } = payload.read_alone()?;
            message_from(head, Body::Hint(HintMessage::Done))
        }
        HintKind::Moved => {
            let meta::Moved { head, config } = payload.read_alone()?;
            let config = partition_from(config.ok_or(malformed("config", Fault::Absent))?)?;
            message_from(head, Body::Hint(HintMessage::Moved { config }))
        }
        HintKind::Weigh | HintKind::Weighed => {
            let (meta::Weighed { head, group, partition, epoch, leaves }, tail) = payload.read()?;
            let (group, partition) = names_from(group, partition)?;
            let of = Compared { group, partition, epoch: Epoch(epoch) };
            let message = match kind {
                HintKind::Weigh if tail.is_empty() => HintMessage::Weigh { of },
                HintKind::Weigh => return Err(malformed("value", Fault::Unexpected)),
                _ => {
                    let leaves = leaves.try_into().map_err(|_| malformed("leaves", Fault::Length))?;
                    HintMessage::Weighed { of, leaves, sums: sums_from(tail)? }
                }
            };
            message_from(head, Body::Hint(message))
        }
        HintKind::Fill | HintKind::Filled => {
            let meta::Copy { head, group, partition, life } = payload.read_alone()?;
            let ((group, partition), life) = (names_from(group, partition)?, Epoch(life));
            let message = match kind {
                HintKind::Fill => HintMessage::Fill { group, partition, life },
                _ => HintMessage::Filled { group, partition, life },
            };
            message_from(head, Body::Hint(message))
        }
    }
}

/// Protobuf types. No validation happens here.
mod meta {
    use super::super::configuration::Partition;
    use super::super::fields::{Head, Version};
    use alloc::vec::Vec;
    use bytes::Bytes;
    use prost::Message;

    /// One generation of a partition's replica, the subject of `Fill` and `Filled`.
    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct Copy {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(uint32, tag = "2")]
        pub(super) group: u32,
        #[prost(uint32, tag = "3")]
        pub(super) partition: u32,
        #[prost(uint64, tag = "4")]
        pub(super) life: u64,
    }

    /// A request for Merkle leaf hashes, or its reply. The tail holds the hashes.
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Weighed {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(uint32, tag = "2")]
        pub(super) group: u32,
        #[prost(uint32, tag = "3")]
        pub(super) partition: u32,
        #[prost(uint64, tag = "4")]
        pub(super) epoch: u64,
        #[prost(fixed64, repeated, tag = "5")]
        pub(super) leaves: Vec<u64>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Keep {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(bytes = "bytes", tag = "2")]
        pub(super) key: Bytes,
        #[prost(uint32, repeated, tag = "3")]
        pub(super) homes: Vec<u32>,
    }

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct Offer {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
    }

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct Grant {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(uint32, tag = "2")]
        pub(super) bytes: u32,
    }

    /// The tail is the value.
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Bring {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(uint64, tag = "2")]
        pub(super) number: u64,
        #[prost(bytes = "bytes", tag = "3")]
        pub(super) key: Bytes,
        #[prost(message, optional, tag = "4")]
        pub(super) version: Option<Version>,
        /// Length of the tail. Absent for a tombstone.
        #[prost(uint32, optional, tag = "5")]
        pub(super) value_bytes: Option<u32>,
        #[prost(bool, tag = "6")]
        pub(super) tombstone: bool,
        /// The tail is the whole record in its on-disk encoding, not a value.
        #[prost(bool, tag = "7")]
        pub(super) whole: bool,
        #[prost(uint64, tag = "9")]
        pub(super) epoch: u64,
        /// The replicas that the receiver forwards the record to.
        #[prost(uint32, repeated, tag = "10")]
        pub(super) hand_on: Vec<u32>,
        /// The original sender, if the record was forwarded by another replica.
        #[prost(uint32, optional, tag = "11")]
        pub(super) coordinator: Option<u32>,
    }

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct Taken {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(uint64, tag = "2")]
        pub(super) number: u64,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Moved {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(message, optional, tag = "2")]
        pub(super) config: Option<Partition>,
    }

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct Done {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
    }
}
