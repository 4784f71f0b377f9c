//! Wire codec for [`ConfigurationMessage`], and for partition configurations in any message.

use super::error::{Fault, FrameError};
use super::fields::{Outgoing, Payload, build_message, malformed};
use super::frame::Encoded;
use crate::cluster::{PartitionConfig, ReplicaSlot};
use crate::io::message::{Body, ConfigurationKind, ConfigurationMessage, Message};
use crate::stored::cluster_row::StoredConfig;
use crate::types::config::BootstrapConfig;
use crate::types::id::{Epoch, GroupId, NodeId, PartitionId};
use alloc::vec::Vec;
use bytes::Bytes;

pub(super) use meta::Partition;

pub(super) fn encode(outgoing: &Outgoing, message: &ConfigurationMessage) -> Encoded {
    let head = outgoing.head;
    match message {
        ConfigurationMessage::Newer { config } => {
            outgoing.to_frames(&meta::Newer { head, config: Some(encode_partition_config(config)) }, Bytes::new())
        }
        ConfigurationMessage::Configured { group, partition, epoch } => {
            let (group, partition, epoch) = (group.0.into(), partition.0.into(), epoch.0);
            outgoing.to_frames(&meta::Configured { head, group, partition, epoch }, Bytes::new())
        }
    }
}

pub(super) fn decode(kind: ConfigurationKind, payload: Payload) -> Result<Message, FrameError> {
    match kind {
        ConfigurationKind::Newer => {
            let meta::Newer { head, config } = payload.read_without_tail()?;
            let config = decode_partition_config(config.ok_or(malformed("config", Fault::Absent))?)?;
            build_message(head, Body::Configuration(ConfigurationMessage::Newer { config }))
        }
        ConfigurationKind::Configured => {
            let meta::Configured { head, group, partition, epoch } = payload.read_without_tail()?;
            let (group, partition) = decode_partition_ids(group, partition)?;
            let message = ConfigurationMessage::Configured { group, partition, epoch: Epoch(epoch) };
            build_message(head, Body::Configuration(message))
        }
    }
}

pub(super) fn encode_partition_config(config: &PartitionConfig) -> Partition {
    let config = StoredConfig::from(config.clone());
    let replicas = |replicas: &[ReplicaSlot]| {
        let meta = |replica: &ReplicaSlot| meta::ReplicaSlot {
            node: replica.node.0,
            generation: replica.generation.0,
            is_in_sync: replica.counted,
        };
        replicas.iter().map(meta).collect()
    };
    Partition {
        group: config.group.0.into(),
        partition: config.partition.0.into(),
        epoch: config.epoch.0,
        old: replicas(&config.old),
        new: replicas(&config.new),
    }
}

/// Decodes a peer's partition configuration. Does not check that it is valid for this cluster.
pub(super) fn decode_partition_config(meta: Partition) -> Result<PartitionConfig, FrameError> {
    let (group, partition) = decode_partition_ids(meta.group, meta.partition)?;
    let replicas = |replicas: Vec<meta::ReplicaSlot>| {
        let replica = |replica: meta::ReplicaSlot| ReplicaSlot {
            node: NodeId(replica.node),
            generation: Epoch(replica.generation),
            counted: replica.is_in_sync,
        };
        replicas.into_iter().map(replica).collect()
    };
    let (old, new) = (replicas(meta.old), replicas(meta.new));
    let config = PartitionConfig::from(StoredConfig { group, partition, epoch: Epoch(meta.epoch), old, new });
    if config.old.len().max(config.new.len()) > usize::from(BootstrapConfig::RF_LIMIT) {
        return Err(malformed("config.replicas", Fault::OutOfRange));
    }
    Ok(config)
}

pub(super) fn decode_partition_ids(group: u32, partition: u32) -> Result<(GroupId, PartitionId), FrameError> {
    let group = u8::try_from(group).map_err(|_| malformed("group", Fault::OutOfRange))?;
    let partition = u16::try_from(partition).map_err(|_| malformed("partition", Fault::OutOfRange))?;
    Ok((GroupId(group), PartitionId(partition)))
}

/// Protobuf types. No validation happens here.
mod meta {
    use super::super::fields::Head;
    use alloc::vec::Vec;
    use prost::Message;

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(in crate::wire) struct ReplicaSlot {
        #[prost(uint32, tag = "1")]
        pub(in crate::wire) node: u32,
        #[prost(uint64, tag = "2")]
        pub(in crate::wire) generation: u64,
        #[prost(bool, tag = "3")]
        pub(in crate::wire) is_in_sync: bool,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(in crate::wire) struct Partition {
        #[prost(uint32, tag = "1")]
        pub(in crate::wire) group: u32,
        #[prost(uint32, tag = "2")]
        pub(in crate::wire) partition: u32,
        #[prost(uint64, tag = "3")]
        pub(in crate::wire) epoch: u64,
        #[prost(message, repeated, tag = "4")]
        pub(in crate::wire) old: Vec<ReplicaSlot>,
        /// Empty unless the partition is being moved.
        #[prost(message, repeated, tag = "5")]
        pub(in crate::wire) new: Vec<ReplicaSlot>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Newer {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(message, optional, tag = "2")]
        pub(super) config: Option<Partition>,
    }

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct Configured {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(uint32, tag = "2")]
        pub(super) group: u32,
        #[prost(uint32, tag = "3")]
        pub(super) partition: u32,
        #[prost(uint64, tag = "4")]
        pub(super) epoch: u64,
    }
}
