//! What the messages of several protocols have in common: their head, versions, contents, and how a field is judged.
//!
//! Outward nothing can fail: the domain types cannot hold what the format cannot. Inward every field is looked at, and
//! the first one that holds what no peer of ours writes is named in the error. Whether a well-formed message makes
//! *sense* (is the epoch right, is this a home of the key) is the protocols' business, not ours.
//!
//! Tags are the format: a tag is never used again for something else, and a field that a later version adds gets the
//! next free one. Stamps, lives and nonces are spread over 64 bits, so they are fixed-width; counters are small for
//! years, so they are varints. A message inside a message is there or absent; a plain number that is absent reads as 0,
//! which is why enum numbers begin at 1. Most lives, boots and epochs in a message are those of its head: they are written as
//! what tells them apart, bit by bit, which is 0 then and takes no bytes.

use super::error::{Fault, FrameError};
use super::frame::{Encoded, FrameKind, cut};
use crate::io::message::{Body, Message, Sender};
use crate::types::config::Config;
use crate::types::id::{Boot, ClusterId, Epoch, Incarnation, Key, LogPosition, NodeId};
use crate::types::version::{self, Actor, Content, Dot, Hlc, Record, Stamped, Summary};
use bytes::Bytes;

/// Tag 1 of every message: who speaks, when, and under which epoch.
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

/// A message on its way out: all but what its protocol knows.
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
        Self { cluster, stream, kind: FrameKind::Message(body.kind()), head }
    }

    /// The message as frames.
    pub(super) fn cut(&self, meta: &impl prost::Message, tail: Bytes) -> Encoded {
        cut(self.cluster, self.stream, self.kind, meta, tail)
    }
}

/// What came: the meta, and the tail behind it.
pub(super) struct Payload {
    pub(super) meta_bytes: u32,
    pub(super) bytes: Bytes,
}

impl Payload {
    /// The meta of a message, and what stands behind it.
    pub(super) fn read<M: prost::Message + Default>(mut self) -> Result<(M, Bytes), FrameError> {
        let tail = self.bytes.split_off(self.meta_bytes as usize);
        let meta = M::decode(self.bytes).map_err(|_| malformed("meta", Fault::Unreadable))?;
        Ok((meta, tail))
    }

    /// The meta of a message that carries no value.
    pub(super) fn read_alone<M: prost::Message + Default>(self) -> Result<M, FrameError> {
        if self.bytes.len() != self.meta_bytes as usize {
            return Err(malformed("value", Fault::Unexpected));
        }
        M::decode(self.bytes).map_err(|_| malformed("meta", Fault::Unreadable))
    }
}

pub(super) fn malformed(field: &'static str, fault: Fault) -> FrameError {
    FrameError::Malformed { field, fault }
}

pub(super) fn message_from(head: Option<Head>, body: Body) -> Result<Message, FrameError> {
    let Head { incarnation, boot, position, clock, epoch } = head.ok_or(malformed("head", Fault::Absent))?;
    let sender = Sender { incarnation: Incarnation(incarnation), boot: Boot(boot), position: LogPosition(position) };
    Ok(Message { sender, clock: hlc_from(clock, "head.clock")?, epoch: Epoch(epoch), body })
}

/// The variant of an enum that must be there.
pub(super) fn number<T: TryFrom<i32>>(number: Option<i32>, field: &'static str) -> Result<T, FrameError> {
    let number = number.ok_or(malformed(field, Fault::Absent))?;
    T::try_from(number).map_err(|_| malformed(field, Fault::UnknownNumber))
}

/// A number that belongs to one reason: there with that reason, absent (and 0) with every other.
pub(super) fn detail(number: Option<u64>, belongs: bool, field: &'static str) -> Result<u64, FrameError> {
    match (number, belongs) {
        (Some(number), true) => Ok(number),
        (None, false) => Ok(0),
        (None, true) => Err(malformed(field, Fault::Absent)),
        (Some(_), false) => Err(malformed(field, Fault::Unexpected)),
    }
}

pub(super) fn key_from(bytes: Bytes) -> Result<Key, FrameError> {
    Key::new(bytes).map_err(|_| malformed("key", Fault::Length))
}

fn hlc_from(ticks: u64, field: &'static str) -> Result<Hlc, FrameError> {
    Hlc::from_ticks(ticks).ok_or(malformed(field, Fault::OutOfRange))
}

pub(super) fn version_meta(head: Option<Head>, version: version::Version) -> Option<Version> {
    let version::Version { hlc, dot: Dot { actor: Actor { node, incarnation }, sequence } } = version;
    let incarnation = incarnation.0 ^ head.unwrap_or_default().incarnation;
    Some(Version { hlc: hlc.as_ticks(), node: node.0, incarnation, sequence })
}

pub(super) fn version_from(
    head: Option<Head>,
    meta: Option<Version>,
    field: &'static str,
    hlc_field: &'static str,
) -> Result<version::Version, FrameError> {
    let Version { hlc, node, incarnation, sequence } = meta.ok_or(malformed(field, Fault::Absent))?;
    let actor =
        Actor { node: NodeId(node), incarnation: Incarnation(incarnation ^ head.unwrap_or_default().incarnation) };
    Ok(version::Version { hlc: hlc_from(hlc, hlc_field)?, dot: Dot { actor, sequence } })
}

/// Length of the tail, whether it is a tombstone, and the tail.
pub(super) fn content_meta(content: Option<&Content>) -> (Option<u32>, bool, Bytes) {
    match content {
        Some(Content::Value(value)) => {
            (Some(u32::try_from(value.len()).expect("values are bounded")), false, value.clone())
        }
        Some(Content::Tombstone) => (None, true, Bytes::new()),
        None => (None, false, Bytes::new()),
    }
}

pub(super) fn content_from(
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

/// Plain data behind a meta, as it stands on disks.
pub(super) fn page(what: &impl serde::Serialize) -> Bytes {
    crate::types::codec::encode(what)
}

/// What [`page`] wrote.
pub(super) fn page_from<T: serde::de::DeserializeOwned>(page: &[u8], field: &'static str) -> Result<T, FrameError> {
    match postcard::take_from_bytes(page) {
        Ok((read, [])) => Ok(read),
        Ok(_) | Err(_) => Err(malformed(field, Fault::Unreadable)),
    }
}

/// How a record travels: its newest version in the meta, and behind the meta its value, or all of it.
pub(super) struct Travelling {
    pub(super) version: version::Version,
    /// Length of the value; absent where there is none, and where the record stands behind the meta as a whole.
    pub(super) value_bytes: Option<u32>,
    pub(super) tombstone: bool,
    /// It stands there as a whole, as it does on disks.
    pub(super) whole: bool,
    pub(super) tail: Bytes,
}

impl Travelling {
    pub(super) fn of(record: &Record) -> Self {
        match record {
            Record::Stamped(Stamped { version, content, expiry: None }) => {
                let (value_bytes, tombstone, tail) = content_meta(Some(content));
                Self { version: *version, value_bytes, tombstone, whole: false, tail }
            }
            Record::Stamped(_) | Record::Siblings(_) => {
                let (version, tail) = (record.summary().newest(), record.encode());
                Self { version, value_bytes: None, tombstone: false, whole: true, tail }
            }
        }
    }

    /// The record that came, if one did.
    pub(super) fn record(self) -> Result<Option<Record>, FrameError> {
        let Self { version, value_bytes, tombstone, whole, tail } = self;
        if !whole {
            let content = content_from(value_bytes, tombstone, tail)?;
            return Ok(content.map(|content| Record::stamped(version, content)));
        }
        if value_bytes.is_some() || tombstone {
            return Err(malformed("whole", Fault::Unexpected));
        }
        match Record::decode(tail) {
            // One that could have come without is not written so by us.
            Some(Record::Stamped(Stamped { expiry: None, .. })) | None => Err(malformed("record", Fault::Unreadable)),
            Some(record) if record.summary().newest() == version => Ok(Some(record)),
            Some(_) => Err(malformed("record", Fault::Unreadable)),
        }
    }
}

/// What was seen of a key, from its newest version and, where there are any, its events.
pub(super) fn summary_from(version: version::Version, events: Bytes) -> Result<Summary, FrameError> {
    Summary::from_parts(version, events).ok_or(malformed("events", Fault::Unreadable))
}
