//! Wire codec for [`ForwardMessage`].

use super::error::{Fault, FrameError};
use super::fields::{
    Head, Outgoing, Payload, build_message, decode_content, decode_enum, decode_key, decode_summary, decode_version,
    encode_content, encode_version, malformed,
};
use super::frame::Encoded;
use crate::io::message::{Body, ForwardKind, ForwardMessage, ForwardOutcome, Message};
use crate::types::id::{Boot, Incarnation, RequestId};
use crate::types::keyspace::{Need, Regional};
use crate::types::time::Duration;
use crate::types::version::Version;
use alloc::boxed::Box;
use bytes::Bytes;

pub(super) fn encode(outgoing: &Outgoing, message: &ForwardMessage) -> Encoded {
    let head = outgoing.head;
    match message {
        ForwardMessage::Write {
            request,
            request_id,
            incarnation,
            boot,
            within,
            key,
            content,
            ttl,
            seen,
            need,
            is_sloppy,
        } => {
            let (value_bytes, tombstone, tail) = encode_content(Some(content));
            let meta = meta::Write {
                head,
                request: encode_request_id(head, *request),
                once: encode_request_id(head, *request_id),
                incarnation: incarnation.0,
                boot: boot.0,
                timeout_micros: within.as_micros(),
                key: key.bytes().clone(),
                value_bytes,
                tombstone,
                seen: encode_version(head, seen.newest()),
                need: encode_need((*need).into()),
                events: seen.encode_detail(),
                sloppy: *is_sloppy,
                ttl: ttl.map(Duration::as_micros),
            };
            outgoing.to_frames(&meta, tail)
        }
        ForwardMessage::Remove { request, incarnation, boot, within, key, seen, need, is_sloppy } => {
            let meta = meta::Write {
                head,
                request: encode_request_id(head, *request),
                incarnation: incarnation.0,
                boot: boot.0,
                timeout_micros: within.as_micros(),
                key: key.bytes().clone(),
                seen: encode_version(head, seen.newest()),
                need: encode_need((*need).into()),
                events: seen.encode_detail(),
                sloppy: *is_sloppy,
                ..meta::Write::default()
            };
            outgoing.to_frames(&meta, Bytes::new())
        }
        ForwardMessage::Ended { request, end } => {
            let values = if let ForwardOutcome::TooManySiblings { values } = end { *values } else { 0 };
            let (end, version, [acks, hints], events) = match end {
                ForwardOutcome::Stored { held, acks, hints } => {
                    (meta::End::Stored, held.newest(), [*acks, *hints], held.encode_detail())
                }
                ForwardOutcome::NothingRemoved { held, acks, hints } => {
                    (meta::End::NothingRemoved, held.newest(), [*acks, *hints], held.encode_detail())
                }
                ForwardOutcome::Unknown { version } => (meta::End::Unknown, *version, [0; 2], Bytes::new()),
                ForwardOutcome::NotDone => (meta::End::NotDone, Version::ABSENT, [0; 2], Bytes::new()),
                ForwardOutcome::TooManySiblings { .. } => {
                    (meta::End::TooManySiblings, Version::ABSENT, [0; 2], Bytes::new())
                }
            };
            let (request, version) = (encode_request_id(head, *request), encode_version(head, version));
            let (acks, hints) = (acks.into(), hints.into());
            let meta =
                meta::WriteOutcome { head, request, end: Some(end.into()), version, acks, events, hints, values };
            outgoing.to_frames(&meta, Bytes::new())
        }
    }
}

pub(super) fn decode(kind: ForwardKind, payload: Payload) -> Result<Message, FrameError> {
    match kind {
        ForwardKind::Write => {
            let (meta, tail) = payload.read::<meta::Write>()?;
            build_message(meta.head, Body::Forward(decode_write(meta, tail)?))
        }
        ForwardKind::Remove => {
            let meta: meta::Write = payload.read_without_tail()?;
            build_message(meta.head, Body::Forward(decode_remove(meta)?))
        }
        ForwardKind::Ended => {
            let meta: meta::WriteOutcome = payload.read_without_tail()?;
            let request = decode_request_id(meta.head, meta.request, "request")?;
            let version = decode_version(meta.head, meta.version, "version", "version.hlc")?;
            let (acks, hints) = (decode_u8(meta.acks, "acks")?, decode_u8(meta.hints, "hints")?);
            let end = match decode_enum(meta.end, "end")? {
                meta::End::Stored => {
                    ForwardOutcome::Stored { held: decode_summary(version, meta.events)?, acks, hints }
                }
                meta::End::NothingRemoved => {
                    ForwardOutcome::NothingRemoved { held: decode_summary(version, meta.events)?, acks, hints }
                }
                meta::End::Unknown => ForwardOutcome::Unknown { version },
                meta::End::NotDone => ForwardOutcome::NotDone,
                meta::End::TooManySiblings => ForwardOutcome::TooManySiblings { values: meta.values },
            };
            build_message(meta.head, Body::Forward(ForwardMessage::Ended { request, end }))
        }
    }
}

fn decode_write(meta: meta::Write, tail: Bytes) -> Result<ForwardMessage, FrameError> {
    let content = decode_content(meta.value_bytes, meta.tombstone, tail)?;
    Ok(ForwardMessage::Write {
        request: decode_request_id(meta.head, meta.request, "request")?,
        request_id: decode_request_id(meta.head, meta.once, "once")?,
        incarnation: Incarnation(meta.incarnation),
        boot: Boot(meta.boot),
        within: Duration::from_micros(meta.timeout_micros),
        key: decode_key(meta.key)?,
        content: content.ok_or(malformed("content", Fault::Absent))?,
        ttl: meta.ttl.map(Duration::from_micros),
        seen: Box::new(decode_summary(decode_version(meta.head, meta.seen, "seen", "seen.hlc")?, meta.events)?),
        need: decode_need(meta.need)?.into(),
        is_sloppy: meta.sloppy,
    })
}

fn decode_remove(meta: meta::Write) -> Result<ForwardMessage, FrameError> {
    Ok(ForwardMessage::Remove {
        request: decode_request_id(meta.head, meta.request, "request")?,
        incarnation: Incarnation(meta.incarnation),
        boot: Boot(meta.boot),
        within: Duration::from_micros(meta.timeout_micros),
        key: decode_key(meta.key)?,
        seen: Box::new(decode_summary(decode_version(meta.head, meta.seen, "seen", "seen.hlc")?, meta.events)?),
        need: decode_need(meta.need)?.into(),
        is_sloppy: meta.sloppy,
    })
}

/// Offset of the regional consistency levels in the encoding of `need`. A level is this plus its index in
/// [`Regional::ALL`].
const REGIONAL_LEVEL_BASE: u32 = 0x100;

fn encode_need(need: Need) -> u32 {
    match need {
        Need::Replicas(replicas) => replicas.into(),
        Need::Regional(level) => {
            REGIONAL_LEVEL_BASE
                + Regional::ALL
                    .iter()
                    .position(|candidate| *candidate == level)
                    .expect("Regional::ALL lists every level") as u32
        }
    }
}

fn decode_need(number: u32) -> Result<Need, FrameError> {
    match number.checked_sub(REGIONAL_LEVEL_BASE) {
        None => Ok(Need::Replicas(number as u8)),
        Some(index) => {
            let level = Regional::ALL.get(index as usize).ok_or(malformed("need", Fault::OutOfRange))?;
            Ok(Need::Regional(*level))
        }
    }
}

fn decode_u8(number: u32, field: &'static str) -> Result<u8, FrameError> {
    u8::try_from(number).map_err(|_| malformed(field, Fault::OutOfRange))
}

fn encode_request_id(head: Option<Head>, request: RequestId) -> Option<meta::Request> {
    let RequestId { incarnation, boot, counter, slot } = request;
    let base = head.unwrap_or_default();
    let (incarnation, boot) = (incarnation.0 ^ base.incarnation, boot.0 ^ base.boot);
    Some(meta::Request { incarnation, boot, counter, slot })
}

fn decode_request_id(
    head: Option<Head>,
    meta: Option<meta::Request>,
    field: &'static str,
) -> Result<RequestId, FrameError> {
    let meta::Request { incarnation, boot, counter, slot } = meta.ok_or(malformed(field, Fault::Absent))?;
    let base = head.unwrap_or_default();
    let (incarnation, boot) = (incarnation ^ base.incarnation, boot ^ base.boot);
    Ok(RequestId { incarnation: Incarnation(incarnation), boot: Boot(boot), counter, slot })
}

/// Protobuf types. No validation happens here.
mod meta {
    use super::super::fields::{Head, Version};
    use bytes::Bytes;
    use prost::{Enumeration, Message};

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct Request {
        #[prost(fixed64, tag = "1")]
        pub(super) incarnation: u64,
        #[prost(uint64, tag = "2")]
        pub(super) boot: u64,
        #[prost(uint64, tag = "3")]
        pub(super) counter: u64,
        #[prost(uint32, tag = "4")]
        pub(super) slot: u32,
    }

    /// The tail is the value. A `Remove` has the same fields, without `once`, the content and `ttl`.
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Write {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(message, optional, tag = "2")]
        pub(super) request: Option<Request>,
        #[prost(message, optional, tag = "3")]
        pub(super) once: Option<Request>,
        #[prost(fixed64, tag = "4")]
        pub(super) incarnation: u64,
        #[prost(uint64, tag = "5")]
        pub(super) boot: u64,
        /// In microseconds.
        #[prost(uint64, tag = "6")]
        pub(super) timeout_micros: u64,
        #[prost(bytes = "bytes", tag = "7")]
        pub(super) key: Bytes,
        /// Length of the tail. Absent for a tombstone.
        #[prost(uint32, optional, tag = "8")]
        pub(super) value_bytes: Option<u32>,
        #[prost(bool, tag = "9")]
        pub(super) tombstone: bool,
        #[prost(message, optional, tag = "10")]
        pub(super) seen: Option<Version>,
        /// The number of replicas required or, from [`super::REGIONAL_LEVEL_BASE`] upward, a regional consistency level.
        #[prost(uint32, tag = "11")]
        pub(super) need: u32,
        /// The event set of the client's causal context, for a key with siblings.
        #[prost(bytes = "bytes", tag = "12")]
        pub(super) events: Bytes,
        #[prost(bool, tag = "13")]
        pub(super) sloppy: bool,
        /// In microseconds.
        #[prost(uint64, optional, tag = "14")]
        pub(super) ttl: Option<u64>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct WriteOutcome {
        #[prost(message, optional, tag = "1")]
        pub(super) head: Option<Head>,
        #[prost(message, optional, tag = "2")]
        pub(super) request: Option<Request>,
        #[prost(enumeration = "End", optional, tag = "3")]
        pub(super) end: Option<i32>,
        /// `Version::ABSENT` if the outcome has no version.
        #[prost(message, optional, tag = "4")]
        pub(super) version: Option<Version>,
        #[prost(uint32, tag = "5")]
        pub(super) acks: u32,
        /// The event set, as in `Write`.
        #[prost(bytes = "bytes", tag = "6")]
        pub(super) events: Bytes,
        #[prost(uint32, tag = "7")]
        pub(super) hints: u32,
        #[prost(uint32, tag = "8")]
        pub(super) values: u32,
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
    #[repr(i32)]
    pub(super) enum End {
        Stored = 1,
        Unknown = 2,
        NotDone = 3,
        TooManySiblings = 4,
        NothingRemoved = 5,
    }
}
