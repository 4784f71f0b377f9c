//! Wire codec for the anti-entropy messages in [`RepairMessage`].
//!
//! Lists can be long, so they are in the tail. Their elements are little-endian:
//!
//! ```text
//! root   group u8 | partition u16 | epoch u64 | hash u64
//! hash   u64
//! key    length u16 | bytes | hash u64
//! ```

use super::configuration::names_from;
use super::error::{Fault, FrameError};
use super::fields::{Outgoing, Payload, key_from, malformed, message_from};
use super::frame::Encoded;
use crate::io::message::{Body, Compared, Message, RepairKind, RepairMessage, Root};
use crate::types::id::{Epoch, GroupId, Key, PartitionId};
use alloc::vec::Vec;
use bytes::{Buf, BufMut, Bytes, BytesMut};

pub(super) fn seal(outgoing: &Outgoing, message: &RepairMessage) -> Encoded {
    let (head, mut tail) = (outgoing.head, BytesMut::new());
    let plain = meta::Repair { head, ..meta::Repair::default() };
    let of_meta = |of: &Compared| meta::Repair {
        group: of.group.0.into(),
        partition: of.partition.0.into(),
        epoch: of.epoch.0,
        ..plain.clone()
    };
    let meta = match message {
        RepairMessage::Compare { sums } => {
            put_sums(&mut tail, sums);
            plain
        }
        RepairMessage::Equal => plain,
        RepairMessage::Roots { roots, is_whole } => {
            for Root { of: Compared { group, partition, epoch }, sum } in roots {
                tail.put_u8(group.0);
                tail.put_u16_le(partition.0);
                tail.put_u64_le(epoch.0);
                tail.put_u64_le(*sum);
            }
            meta::Repair { is_whole: *is_whole, ..plain }
        }
        RepairMessage::Ask { of, sums } => {
            put_sums(&mut tail, sums);
            of_meta(of)
        }
        RepairMessage::Leaves { of, branches, sums } => {
            put_sums(&mut tail, sums);
            meta::Repair { branches: u32::from(*branches), ..of_meta(of) }
        }
        RepairMessage::Listed { of } => of_meta(of),
        RepairMessage::List { of, leaves, after, until, keys } => {
            for (key, number) in keys {
                tail.put_u16_le(key.bytes().len() as u16);
                tail.put_slice(key.bytes());
                tail.put_u64_le(*number);
            }
            let bytes = |key: &Option<Key>| key.as_ref().map(|key| key.bytes().clone());
            meta::Repair { leaves: leaves.to_vec(), after: bytes(after), until: bytes(until), ..of_meta(of) }
        }
    };
    outgoing.cut(&meta, tail.freeze())
}

fn put_sums(tail: &mut BytesMut, sums: &[u64]) {
    sums.iter().for_each(|&sum| tail.put_u64_le(sum));
}

pub(super) fn sums_to_bytes(sums: &[u64]) -> Bytes {
    let mut tail = BytesMut::with_capacity(8 * sums.len());
    put_sums(&mut tail, sums);
    tail.freeze()
}

pub(super) fn sums_from(tail: Bytes) -> Result<Vec<u64>, FrameError> {
    all(tail, |bytes| bytes.try_get_u64_le().ok()).ok_or(malformed("list", Fault::Unreadable))
}

pub(super) fn open(kind: RepairKind, payload: Payload) -> Result<Message, FrameError> {
    let (meta, tail) = payload.read::<meta::Repair>()?;
    if matches!(kind, RepairKind::Equal | RepairKind::Listed) && !tail.is_empty() {
        return Err(malformed("value", Fault::Unexpected));
    }
    let list = || malformed("list", Fault::Unreadable);
    let message = match kind {
        RepairKind::Compare => RepairMessage::Compare { sums: sums_from(tail)? },
        RepairKind::Equal => RepairMessage::Equal,
        RepairKind::Roots => {
            RepairMessage::Roots { roots: all(tail, take_root).ok_or_else(list)?, is_whole: meta.is_whole }
        }
        RepairKind::Ask => RepairMessage::Ask { of: of_from(&meta)?, sums: sums_from(tail)? },
        RepairKind::Leaves => {
            let branches = u16::try_from(meta.branches).map_err(|_| malformed("branches", Fault::OutOfRange))?;
            RepairMessage::Leaves { of: of_from(&meta)?, branches, sums: sums_from(tail)? }
        }
        RepairKind::List => {
            let of = of_from(&meta)?;
            let leaves = meta.leaves.try_into().map_err(|_| malformed("leaves", Fault::Length))?;
            let key = |bytes: Option<Bytes>| bytes.map(key_from).transpose();
            let keys = all(tail, take_key).ok_or_else(list)?;
            RepairMessage::List { of, leaves, after: key(meta.after)?, until: key(meta.until)?, keys }
        }
        RepairKind::Listed => RepairMessage::Listed { of: of_from(&meta)? },
    };
    message_from(meta.head, Body::Repair(message))
}

fn of_from(meta: &meta::Repair) -> Result<Compared, FrameError> {
    let (group, partition) = names_from(meta.group, meta.partition)?;
    Ok(Compared { group, partition, epoch: Epoch(meta.epoch) })
}

/// Decodes items until the input ends. Returns `None` if an item is invalid or incomplete.
fn all<T>(mut bytes: Bytes, take: impl Fn(&mut Bytes) -> Option<T>) -> Option<Vec<T>> {
    let mut items = Vec::new();
    while !bytes.is_empty() {
        items.push(take(&mut bytes)?);
    }
    Some(items)
}

fn take_root(bytes: &mut Bytes) -> Option<Root> {
    let (group, partition) = (GroupId(bytes.try_get_u8().ok()?), PartitionId(bytes.try_get_u16_le().ok()?));
    let of = Compared { group, partition, epoch: Epoch(bytes.try_get_u64_le().ok()?) };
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
        pub(super) is_whole: bool,
    }
}
