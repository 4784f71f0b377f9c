//! Wire codec for [`ConfigurationMessage`], and for partition configurations in any message.

use super::error::{Fault, FrameError};
use super::fields::{Outgoing, Payload, malformed, message_from};
use super::frame::Encoded;
use crate::cluster::{Home, PartitionConfig};
use crate::io::message::{Body, ConfigurationKind, ConfigurationMessage, Message};
use crate::types::config::Founding;
use crate::types::id::{Epoch, GroupId, NodeId, PartitionId};
use alloc::vec::Vec;
use bytes::Bytes;

pub(super) use meta::Partition;

pub(super) fn seal(outgoing: &Outgoing, message: &ConfigurationMessage) -> Encoded {
    let head = outgoing.head;
    match message {
        ConfigurationMessage::Newer { config } => {
            outgoing.cut(&meta::Newer { head, config: Some(partition_meta(config)) }, Bytes::new())
        }
        ConfigurationMessage::Configured { group, partition, epoch } => {
            let (group, partition, epoch) = (group.0.into(), partition.0.into(), epoch.0);
            outgoing.cut(&meta::Configured { head, group, partition, epoch }, Bytes::new())
        }
    }
}

pub(super) fn open(kind: ConfigurationKind, payload: Payload) -> Result<Message, FrameError> {
    match kind {
        ConfigurationKind::Newer => {
            let meta::Newer { head, config } = payload.read_alone()?;
            let config = partition_from(config.ok_or(malformed("config", Fault::Absent))?)?;
            message_from(head, Body::Configuration(ConfigurationMessage::Newer { config }))
        }
        ConfigurationKind::Configured => {
            let meta::Configured { head, group, partition, epoch } = payload.read_alone()?;
            let (group, partition) = names_from(group, partition)?;
            let message = ConfigurationMessage::Configured { group, partition, epoch: Epoch(epoch) };
            message_from(head, Body::Configuration(message))
        }
    }
}

pub(super) fn partition_meta(config: &PartitionConfig) -> Partition {
    let homes = |homes: &[Home]| {
        let meta = |home: &Home| meta::Home { node: home.node.0, life: home.life.0, counted: home.counted };
        homes.iter().map(meta).collect()
    };
    Partition {
        group: config.group.0.into(),
        partition: config.partition.0.into(),
        epoch: config.epoch.0,
        old: homes(&config.old),
        new: homes(&config.new),
    }
}

/// Decodes a peer's partition configuration. Does not check that it is valid for this cluster.
pub(super) fn partition_from(meta: Partition) -> Result<PartitionConfig, FrameError> {
    let (group, partition) = names_from(meta.group, meta.partition)?;
    let homes = |homes: Vec<meta::Home>| {
        let home = |home: meta::Home| Home { node: NodeId(home.node), life: Epoch(home.life), counted: home.counted };
        if homes.len() > usize::from(Founding::RF_LIMIT) {
            return Err(malformed("config.replicas", Fault::OutOfRange));
        }
        Ok(homes.into_iter().map(home).collect())
    };
    let (old, new) = (homes(meta.old)?, homes(meta.new)?);
    Ok(PartitionConfig { group, partition, epoch: Epoch(meta.epoch), old, new })
}

pub(super) fn names_from(group: u32, partition: u32) -> Result<(GroupId, PartitionId), FrameError> {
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
    pub(in crate::io::wire) struct Home {
        #[prost(uint32, tag = "1")]
        pub(in crate::io::wire) node: u32,
        #[prost(uint64, tag = "2")]
        pub(in crate::io::wire) life: u64,
        #[prost(bool, tag = "3")]
        pub(in crate::io::wire) counted: bool,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(in crate::io::wire) struct Partition {
        #[prost(uint32, tag = "1")]
        pub(in crate::io::wire) group: u32,
        #[prost(uint32, tag = "2")]
        pub(in crate::io::wire) partition: u32,
        #[prost(uint64, tag = "3")]
        pub(in crate::io::wire) epoch: u64,
        #[prost(message, repeated, tag = "4")]
        pub(in crate::io::wire) old: Vec<Home>,
        /// Empty unless the partition is being moved.
        #[prost(message, repeated, tag = "5")]
        pub(in crate::io::wire) new: Vec<Home>,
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
