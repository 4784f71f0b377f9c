//! Wire codec for the anti-entropy messages in [`RepairMessage`].
//!
//! Lists can be long, so they are in the tail. Their elements are little-endian:
//!
//! ```text
//! root   group u8 | partition u16 | epoch u64 | hash u64
//! hash   u64
//! key    length u16 | bytes | hash u64
//! ```

use super::configuration::decode_partition_ids;
use super::error::{Fault, FrameError};
use super::fields::{Outgoing, Payload, build_message, decode_key, malformed};
use super::frame::Encoded;
use crate::io::message::{Body, Message, PartitionAtEpoch, RepairKind, RepairMessage, Root};
use crate::types::id::{Epoch, GroupId, Key, PartitionId};
use alloc::vec::Vec;
use bytes::{Buf, BufMut, Bytes, BytesMut};

pub(super) fn encode(outgoing: &Outgoing, message: &RepairMessage) -> Encoded {
    let (head, mut tail) = (outgoing.head, BytesMut::new());
    let base = meta::Repair { head, ..meta::Repair::default() };
    let with_partition = |of: &PartitionAtEpoch| meta::Repair {
        group: of.group.0.into(),
        partition: of.partition.0.into(),
        epoch: of.epoch.0,
        ..base.clone()
    };
    let meta = match message {
        RepairMessage::Compare { hashes } => {
            put_hashes(&mut tail, hashes);
            base
        }
        RepairMessage::Equal => base,
        RepairMessage::Roots { roots, is_whole } => {
            for Root { of: PartitionAtEpoch { group, partition, epoch }, sum: hash } in roots {
                tail.put_u8(group.0);
                tail.put_u16_le(partition.0);
                tail.put_u64_le(epoch.0);
                tail.put_u64_le(*hash);
            }
            meta::Repair { is_complete: *is_whole, ..base }
        }
        RepairMessage::Ask { of, hashes } => {
            put_hashes(&mut tail, hashes);
            with_partition(of)
        }
        RepairMessage::Leaves { of, branches, hashes } => {
            put_hashes(&mut tail, hashes);
            meta::Repair { branches: u32::from(*branches), ..with_partition(of) }
        }
        RepairMessage::Listed { of } => with_partition(of),
        RepairMessage::List { of, leaves, after, until, keys } => {
            for (key, key_hash) in keys {
                tail.put_u16_le(key.bytes().len() as u16);
                tail.put_slice(key.bytes());
                tail.put_u64_le(*key_hash);
            }
            let bytes = |key: &Option<Key>| key.as_ref().map(|key| key.bytes().clone());
            meta::Repair { leaves: leaves.to_vec(), after: bytes(after), until: bytes(until), ..with_partition(of) }
        }
    };
    outgoing.to_frames(&meta, tail.freeze())
}

fn put_hashes(tail: &mut BytesMut, hashes: &[u64]) {
    hashes.iter().for_each(|&hash| tail.put_u64_le(hash));
}

pub(super) fn encode_hashes(hashes: &[u64]) -> Bytes {
    let mut tail = BytesMut::with_capacity(8 * hashes.len());
    put_hashes(&mut tail, hashes);
    tail.freeze()
}

pub(super) fn decode_hashes(tail: Bytes) -> Result<Vec<u64>, FrameError> {
    decode_list(tail, |bytes| bytes.try_get_u64_le().ok()).ok_or(malformed("list", Fault::Unreadable))
}

pub(super) fn decode(kind: RepairKind, payload: Payload) -> Result<Message, FrameError> {
    let (meta, tail) = payload.read::<meta::Repair>()?;
    if matches!(kind, RepairKind::Equal | RepairKind::Listed) && !tail.is_empty() {
        return Err(malformed("value", Fault::Unexpected));
    }
    let invalid_list = || malformed("list", Fault::Unreadable);
    let message = match kind {
        RepairKind::Compare => RepairMessage::Compare { hashes: decode_hashes(tail)? },
        RepairKind::Equal => RepairMessage::Equal,
        RepairKind::Roots => RepairMessage::Roots {
            roots: decode_list(tail, take_root).ok_or_else(invalid_list)?,
            is_whole: meta.is_complete,
        },
        RepairKind::Ask => RepairMessage::Ask { of: decode_partition(&meta)?, hashes: decode_hashes(tail)? },
        RepairKind::Leaves => {
            let branches = u16::try_from(meta.branches).map_err(|_| malformed("branches", Fault::OutOfRange))?;
            RepairMessage::Leaves { of: decode_partition(&meta)?, branches, hashes: decode_hashes(tail)? }
        }
        RepairKind::List => {
            let of = decode_partition(&meta)?;
            let leaves = meta.leaves.try_into().map_err(|_| malformed("leaves", Fault::Length))?;
            let key = |bytes: Option<Bytes>| bytes.map(decode_key).transpose();
            let keys = decode_list(tail, take_key).ok_or_else(invalid_list)?;
            RepairMessage::List { of, leaves, after: key(meta.after)?, until: key(meta.until)?, keys }
        }
        RepairKind::Listed => RepairMessage::Listed { of: decode_partition(&meta)? },
    };
    build_message(meta.head, Body::Repair(message))
}

fn decode_partition(meta: &meta::Repair) -> Result<PartitionAtEpoch, FrameError> {
    let (group, partition) = decode_partition_ids(meta.group, meta.partition)?;
    Ok(PartitionAtEpoch { group, partition, epoch: Epoch(meta.epoch) })
}

/// Decodes items until the input ends. Returns `None` if an item is invalid or incomplete.
fn decode_list<T>(mut bytes: Bytes, take: impl Fn(&mut Bytes) -> Option<T>) -> Option<Vec<T>> {
    let mut items = Vec::new();
    while !bytes.is_empty() {
        items.push(take(&mut bytes)?);
    }
    Some(items)
}

fn take_root(bytes: &mut Bytes) -> Option<Root> {
    let (group, partition) = (GroupId(bytes.try_get_u8().ok()?), PartitionId(bytes.try_get_u16_le().ok()?));
    let of = PartitionAtEpoch { group, partition, epoch: Epoch(bytes.try_get_u64_le().ok()?) };
    Some(Root { of, sum: bytes.try_get_u64_le().ok()? })
}

fn take_key(bytes: &mut Bytes) -> Option<(Key, u64)> {
    let length = usize::from(bytes.try_get_u16_le().ok()?);
    let key = (length <= bytes.len()).then(|| bytes.split_to(length))?;
    Some((Key::new(key).ok()?, bytes.try_get_u64_le().ok()?))
}

/// Protobuf types. No validation happens here.
mod meta {
    use super::super::fields::Head;
    use alloc::vec::Vec;
    use bytes::Bytes;
    use prost::Message;

    /// The fields of all anti-entropy messages. Each message uses a subset.
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Repair {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(uint32, tag = "2")]
        pub(super) branches: u32,
        #[prost(uint32, tag = "3")]
        pub(super) group: u32,
        #[prost(uint32, tag = "4")]
        pub(super) partition: u32,
        #[prost(uint64, tag = "5")]
        pub(super) epoch: u64,
        #[prost(fixed64, repeated, tag = "6")]
        pub(super) leaves: Vec<u64>,
        #[prost(bytes = "bytes", optional, tag = "7")]
        pub(super) after: Option<Bytes>,
        #[prost(bytes = "bytes", optional, tag = "8")]
        pub(super) until: Option<Bytes>,
        #[prost(bool, tag = "9")]
        pub(super) is_complete: bool,
    }
}
