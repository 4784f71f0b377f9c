//! Wire codec for [`HintMessage`].

use super::configuration::{decode_partition_config, decode_partition_ids, encode_partition_config};
use super::error::{Fault, FrameError};
use super::fields::{
    Head, Outgoing, Payload, WireRecord, build_message, decode_key, decode_version, encode_version, malformed,
};
use super::frame::Encoded;
use super::repair::{decode_hashes, encode_hashes};
use super::replica::{decode_route, encode_route};
use crate::io::message::{Body, HintKind, HintMessage, Message, PartitionAtEpoch};
use crate::types::id::{Epoch, NodeId, PartitionRef};
use alloc::vec::Vec;
use bytes::Bytes;

pub(super) fn encode(outgoing: &Outgoing, message: &HintMessage) -> Encoded {
    let head = outgoing.head;
    match message {
        HintMessage::Keep { key, replicas } => {
            let replicas = replicas.iter().map(|replica| replica.0).collect();
            outgoing.to_frames(&meta::StoreHint { head, key: key.bytes().clone(), replicas }, Bytes::new())
        }
        HintMessage::Offer => outgoing.to_frames(&meta::Offer { head }, Bytes::new()),
        HintMessage::Grant { bytes } => outgoing.to_frames(&meta::Grant { head, bytes: *bytes }, Bytes::new()),
        HintMessage::Bring { number, epoch, key, record, route } => {
            let WireRecord { version, value_bytes, tombstone, whole, tail } = WireRecord::of(record);
            let (key, version) = (key.bytes().clone(), encode_version(head, version));
            let (number, epoch, (forward_to, coordinator)) = (*number, epoch.0, encode_route(route));
            let replay = meta::Replay {
                head,
                number,
                key,
                version,
                value_bytes,
                tombstone,
                whole,
                epoch,
                forward_to,
                coordinator,
            };
            outgoing.to_frames(&replay, tail)
        }
        HintMessage::Taken { number } => outgoing.to_frames(&meta::ReplayAck { head, number: *number }, Bytes::new()),
        HintMessage::Done => outgoing.to_frames(&meta::Done { head }, Bytes::new()),
        HintMessage::Moved { config } => {
            outgoing.to_frames(&meta::Moved { head, config: Some(encode_partition_config(config)) }, Bytes::new())
        }
        HintMessage::Weigh { of } => outgoing.to_frames(&leaf_hashes_meta(head, of, Vec::new()), Bytes::new()),
        HintMessage::Weighed { of, leaves, hashes } => {
            outgoing.to_frames(&leaf_hashes_meta(head, of, leaves.to_vec()), encode_hashes(hashes))
        }
        HintMessage::Fill { group, partition, generation } | HintMessage::Filled { group, partition, generation } => {
            outgoing.to_frames(
                &replica_generation_meta(head, PartitionRef::new(*group, *partition), *generation),
                Bytes::new(),
            )
        }
    }
}

fn replica_generation_meta(
    head: Option<Head>,
    PartitionRef { group, id: partition }: PartitionRef,
    generation: Epoch,
) -> meta::ReplicaGeneration {
    meta::ReplicaGeneration { head, group: group.0.into(), partition: partition.0.into(), generation: generation.0 }
}

fn leaf_hashes_meta(head: Option<Head>, of: &PartitionAtEpoch, leaves: Vec<u64>) -> meta::LeafHashes {
    let PartitionAtEpoch { group, partition, epoch } = *of;
    meta::LeafHashes { head, group: group.0.into(), partition: partition.0.into(), epoch: epoch.0, leaves }
}

pub(super) fn decode(kind: HintKind, payload: Payload) -> Result<Message, FrameError> {
    match kind {
        HintKind::Keep => {
            let meta::StoreHint { head, key, replicas } = payload.read_without_tail()?;
            let (key, replicas) = (decode_key(key)?, replicas.into_iter().map(NodeId).collect());
            build_message(head, Body::Hint(HintMessage::Keep { key, replicas }))
        }
        HintKind::Offer => {
            let meta::Offer { head } = payload.read_without_tail()?;
            build_message(head, Body::Hint(HintMessage::Offer))
        }
        HintKind::Grant => {
            let meta::Grant { head, bytes } = payload.read_without_tail()?;
            build_message(head, Body::Hint(HintMessage::Grant { bytes }))
        }
        HintKind::Bring => {
            let (meta, tail) = payload.read::<meta::Replay>()?;
            let version = decode_version(meta.head, meta.version, "version", "version.hlc")?;
            let meta::Replay { head, number, key, value_bytes, tombstone, whole, epoch, .. } = meta;
            let route = decode_route(meta.forward_to, meta.coordinator)?;
            let record = WireRecord { version, value_bytes, tombstone, whole, tail }.into_record()?;
            let (key, record) = (decode_key(key)?, record.ok_or(malformed("content", Fault::Absent))?);
            build_message(head, Body::Hint(HintMessage::Bring { number, epoch: Epoch(epoch), key, record, route }))
        }
        HintKind::Taken => {
            let meta::ReplayAck { head, number } = payload.read_without_tail()?;
            build_message(head, Body::Hint(HintMessage::Taken { number }))
        }
        HintKind::Done => {
            let meta::Done { head } = payload.read_without_tail()?;
            build_message(head, Body::Hint(HintMessage::Done))
        }
        HintKind::Moved => {
            let meta::Moved { head, config } = payload.read_without_tail()?;
            let config = decode_partition_config(config.ok_or(malformed("config", Fault::Absent))?)?;
            build_message(head, Body::Hint(HintMessage::Moved { config }))
        }
        HintKind::Weigh | HintKind::Weighed => {
            let (meta::LeafHashes { head, group, partition, epoch, leaves }, tail) = payload.read()?;
            let (group, partition) = decode_partition_ids(group, partition)?;
            let of = PartitionAtEpoch { group, partition, epoch: Epoch(epoch) };
            let message = match kind {
                HintKind::Weigh if tail.is_empty() => HintMessage::Weigh { of },
                HintKind::Weigh => return Err(malformed("value", Fault::Unexpected)),
                _ => {
                    let leaves = leaves.try_into().map_err(|_| malformed("leaves", Fault::Length))?;
                    HintMessage::Weighed { of, leaves, hashes: decode_hashes(tail)? }
                }
            };
            build_message(head, Body::Hint(message))
        }
        HintKind::Fill | HintKind::Filled => {
            let meta::ReplicaGeneration { head, group, partition, generation } = payload.read_without_tail()?;
            let ((group, partition), generation) = (decode_partition_ids(group, partition)?, Epoch(generation));
            let message = match kind {
                HintKind::Fill => HintMessage::Fill { group, partition, generation },
                _ => HintMessage::Filled { group, partition, generation },
            };
            build_message(head, Body::Hint(message))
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
    pub(super) struct ReplicaGeneration {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(uint32, tag = "2")]
        pub(super) group: u32,
        #[prost(uint32, tag = "3")]
        pub(super) partition: u32,
        #[prost(uint64, tag = "4")]
        pub(super) generation: u64,
    }

    /// A request for Merkle leaf hashes, or its reply. The tail holds the hashes.
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct LeafHashes {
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
    pub(super) struct StoreHint {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(bytes = "bytes", tag = "2")]
        pub(super) key: Bytes,
        #[prost(uint32, repeated, tag = "3")]
        pub(super) replicas: Vec<u32>,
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
    pub(super) struct Replay {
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
        pub(super) forward_to: Vec<u32>,
        /// The original sender, if the record was forwarded by another replica.
        #[prost(uint32, optional, tag = "11")]
        pub(super) coordinator: Option<u32>,
    }

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct ReplayAck {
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
