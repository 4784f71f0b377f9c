//! Fields shared by the messages of all protocols (head, versions, contents), and their validation.
//!
//! Encoding cannot fail, because the domain types hold nothing that the format cannot represent. Decoding checks every
//! field and names the first invalid one in the error. Semantic checks, such as whether the epoch is right or the
//! receiver is a replica of the key, are left to the protocols.
//!
//! Protobuf tags are part of the format: a tag is never reused, and a new field gets the next free one. Timestamps,
//! incarnations and nonces use all 64 bits, so they are fixed-width. Counters stay small for years, so they are
//! varints. An absent scalar decodes as 0 (unlike a nested message), which is why enum values start at 1.
//!
//! Most incarnations, boots and epochs in a message equal those in its head. They are XORed with the head's values, so
//! they are usually 0 and take no space.

use super::error::{Fault, FrameError};
use super::frame::{Encoded, FrameKind, split_into_frames};
use crate::io::message::{Body, Message, Sender};
use crate::types::config::Config;
use crate::types::id::{Boot, ClusterId, Epoch, Incarnation, Key, LogPosition, NodeId};
use crate::types::version::{self, Actor, Content, Dot, Hlc, Record, Summary, VersionedValue};
use bytes::Bytes;

/// Tag 1 of every message: the sender's identity, log position, clock and epoch.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct Head {
    #[prost(fixed64, tag = "1")]
    pub(super) incarnation: u64,
    #[prost(uint64, tag = "2")]
    pub(super) boot: u64,
    #[prost(uint64, tag = "3")]
    position: u64,
    #[prost(fixed64, tag = "4")]
    clock: u64,
    #[prost(uint64, tag = "5")]
    pub(super) epoch: u64,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct Version {
    #[prost(fixed64, tag = "1")]
    hlc: u64,
    #[prost(uint32, tag = "2")]
    node: u32,
    #[prost(fixed64, tag = "3")]
    incarnation: u64,
    #[prost(uint64, tag = "4")]
    sequence: u64,
}

/// The protocol-independent part of a message being encoded.
pub(super) struct Outgoing {
    cluster: ClusterId,
    stream: u32,
    kind: FrameKind,
    pub(super) head: Option<Head>,
}

impl Outgoing {
    pub(super) fn of(cluster: ClusterId, stream: u32, message: &Message) -> Self {
        let Message { sender: Sender { incarnation, boot, position }, clock, epoch, ref body } = *message;
        let head = Some(Head {
            incarnation: incarnation.0,
            boot: boot.0,
            position: position.0,
            clock: clock.as_ticks(),
            epoch: epoch.0,
        });
        Self { cluster, stream, kind: FrameKind::Message(body.kind().in_frames()), head }
    }

    /// Encodes `meta` and `tail` as frames.
    pub(super) fn to_frames(&self, meta: &impl prost::Message, tail: Bytes) -> Encoded {
        split_into_frames(self.cluster, self.stream, self.kind, meta, tail)
    }
}

/// The bytes of a received message: the meta, followed by the tail.
pub(super) struct Payload {
    pub(super) meta_bytes: u32,
    pub(super) bytes: Bytes,
}

impl Payload {
    /// Decodes the meta and returns it with the tail.
    pub(super) fn read<M: prost::Message + Default>(mut self) -> Result<(M, Bytes), FrameError> {
        let tail = self.bytes.split_off(self.meta_bytes as usize);
        let meta = M::decode(self.bytes).map_err(|_| malformed("meta", Fault::Unreadable))?;
        Ok((meta, tail))
    }

    /// Decodes the meta of a message that must not have a tail.
    pub(super) fn read_without_tail<M: prost::Message + Default>(self) -> Result<M, FrameError> {
        if self.bytes.len() != self.meta_bytes as usize {
            return Err(malformed("value", Fault::Unexpected));
        }
        M::decode(self.bytes).map_err(|_| malformed("meta", Fault::Unreadable))
    }
}

pub(super) fn malformed(field: &'static str, fault: Fault) -> FrameError {
    FrameError::Malformed { field, fault }
}

pub(super) fn build_message(head: Option<Head>, body: Body) -> Result<Message, FrameError> {
    let Head { incarnation, boot, position, clock, epoch } = head.ok_or(malformed("head", Fault::Absent))?;
    let sender = Sender { incarnation: Incarnation(incarnation), boot: Boot(boot), position: LogPosition(position) };
    Ok(Message { sender, clock: decode_hlc(clock, "head.clock")?, epoch: Epoch(epoch), body })
}

/// Decodes a required enum field.
pub(super) fn decode_enum<T: TryFrom<i32>>(value: Option<i32>, field: &'static str) -> Result<T, FrameError> {
    let value = value.ok_or(malformed(field, Fault::Absent))?;
    T::try_from(value).map_err(|_| malformed(field, Fault::UnknownNumber))
}

/// Decodes a field that must be present exactly if `is_expected`. Returns 0 if it is correctly absent.
pub(super) fn conditional_field(value: Option<u64>, is_expected: bool, field: &'static str) -> Result<u64, FrameError> {
    match (value, is_expected) {
        (Some(value), true) => Ok(value),
        (None, false) => Ok(0),
        (None, true) => Err(malformed(field, Fault::Absent)),
        (Some(_), false) => Err(malformed(field, Fault::Unexpected)),
    }
}

pub(super) fn decode_key(bytes: Bytes) -> Result<Key, FrameError> {
    Key::new(bytes).map_err(|_| malformed("key", Fault::Length))
}

pub(super) fn decode_hlc(ticks: u64, field: &'static str) -> Result<Hlc, FrameError> {
    Hlc::from_ticks(ticks).ok_or(malformed(field, Fault::OutOfRange))
}

pub(super) fn encode_version(head: Option<Head>, version: version::Version) -> Option<Version> {
    let version::Version { hlc, dot: Dot { actor: Actor { node, incarnation }, sequence } } = version;
    let incarnation = incarnation.0 ^ head.unwrap_or_default().incarnation;
    Some(Version { hlc: hlc.as_ticks(), node: node.0, incarnation, sequence })
}

pub(super) fn decode_version(
    head: Option<Head>,
    meta: Option<Version>,
    field: &'static str,
    hlc_field: &'static str,
) -> Result<version::Version, FrameError> {
    let Version { hlc, node, incarnation, sequence } = meta.ok_or(malformed(field, Fault::Absent))?;
    let actor =
        Actor { node: NodeId(node), incarnation: Incarnation(incarnation ^ head.unwrap_or_default().incarnation) };
    Ok(version::Version { hlc: decode_hlc(hlc, hlc_field)?, dot: Dot { actor, sequence } })
}

/// Returns the value's length, whether the content is a tombstone, and the tail.
pub(super) fn encode_content(content: Option<&Content>) -> (Option<u32>, bool, Bytes) {
    match content {
        Some(Content::Value(value)) => {
            (Some(u32::try_from(value.len()).expect("value lengths are bounded")), false, value.clone())
        }
        Some(Content::Tombstone) => (None, true, Bytes::new()),
        None => (None, false, Bytes::new()),
    }
}

pub(super) fn decode_content(
    value_bytes: Option<u32>,
    tombstone: bool,
    tail: Bytes,
) -> Result<Option<Content>, FrameError> {
    match (value_bytes, tombstone) {
        (Some(_), true) => Err(malformed("tombstone", Fault::Unexpected)),
        (Some(bytes), false) if bytes as usize > Config::VALUE_BYTES_LIMIT => {
            Err(malformed("value_bytes", Fault::OutOfRange))
        }
        (Some(bytes), false) if bytes as usize != tail.len() => Err(malformed("value", Fault::Length)),
        (Some(_), false) => Ok(Some(Content::Value(tail))),
        (None, _) if !tail.is_empty() => Err(malformed("value", Fault::Unexpected)),
        (None, true) => Ok(Some(Content::Tombstone)),
        (None, false) => Ok(None),
    }
}

/// Encodes a tail with postcard, as on disk.
pub(super) fn encode_tail(value: &impl serde::Serialize) -> Bytes {
    crate::types::codec::encode(value)
}

/// Decodes a tail written by `tail`.
pub(super) fn decode_tail<T: serde::de::DeserializeOwned>(tail: &[u8], field: &'static str) -> Result<T, FrameError> {
    postcard::from_bytes_exact(tail).map_err(|_| malformed(field, Fault::Unreadable))
}

/// The wire form of a record: its newest version in the meta, and either its value or the whole record in the tail.
pub(super) struct WireRecord {
    pub(super) version: version::Version,
    /// Length of the value. `None` if there is no value, or if the tail is the whole record.
    pub(super) value_bytes: Option<u32>,
    pub(super) tombstone: bool,
    /// The tail is the whole record in its on-disk encoding.
    pub(super) whole: bool,
    pub(super) tail: Bytes,
}

impl WireRecord {
    pub(super) fn of(record: &Record) -> Self {
        match record {
            Record::Stamped(VersionedValue { version, content, expiry: None }) => {
                let (value_bytes, tombstone, tail) = encode_content(Some(content));
                Self { version: *version, value_bytes, tombstone, whole: false, tail }
            }
            Record::Stamped(_) | Record::Siblings(_) => {
                let (version, tail) = (record.summary().newest(), record.encode());
                Self { version, value_bytes: None, tombstone: false, whole: true, tail }
            }
        }
    }

    /// Decodes the record, if the message has one.
    pub(super) fn into_record(self) -> Result<Option<Record>, FrameError> {
        let Self { version, value_bytes, tombstone, whole, tail } = self;
        if !whole {
            let content = decode_content(value_bytes, tombstone, tail)?;
            return Ok(content.map(|content| Record::versioned(version, content)));
        }
        if value_bytes.is_some() || tombstone {
            return Err(malformed("whole", Fault::Unexpected));
        }
        match Record::decode(tail) {
            // A record without an expiry or siblings is never sent in the whole-record form.
            Some(Record::Stamped(VersionedValue { expiry: None, .. })) | None => {
                Err(malformed("record", Fault::Unreadable))
            }
            Some(record) if record.summary().newest() == version => Ok(Some(record)),
            Some(_) => Err(malformed("record", Fault::Unreadable)),
        }
    }
}

/// Decodes a summary from its newest version and its event set, if any.
pub(super) fn decode_summary(version: version::Version, events: Bytes) -> Result<Summary, FrameError> {
    Summary::from_parts(version, events).ok_or(malformed("events", Fault::Unreadable))
}
